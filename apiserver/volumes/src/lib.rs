//! Volumes and backups: binds PersistentVolumes, tracks the directories of PVCs, moves them between nodes, replicates
//! them to *standby copies* on a second node, and creates and restores backups. See `docs/design/data.md`.
//!
//! [`Volumes`] starts the feature. Every API server runs its controllers and gRPC services, and the leader its jobs:
//!
//! ```text
//!  cache ──▶ decide::agenda ──▶ runner ──▶ change | standby | backup | housekeeping ──tasks──▶ agents
//! ```
//!
//! | module | purpose |
//! |---|---|
//! | `persistent` | controllers: PersistentVolumes, attachments, ephemeral volumes, and the PVCs of host paths |
//! | `directories` | controller: notices that a PVC's directory exists or is lost, and finds orphans |
//! | `deletion` | controller: removes deleted PVCs and their data |
//! | `change` | job: performs a VolumeMove or VolumeRestore |
//! | `standby` | jobs: sync, check and expand standby copies |
//! | [`backup`] | jobs: backup plans, and the maintenance of a BackupDestination |
//! | `housekeeping` | jobs: delete leftover copies, and create the moves for drains and failovers |
//! | `services` | the gRPC services `Volumes`, `Backups` and `NodeVolumes` |
//! | `transfer` | `minictl volume import` and `export` |
//! | [`decide`] | the decisions of all of these, without I/O |
//! | `runner` | starts and cancels the jobs |
//! | [`jobs`], `job_error` | what jobs share, and their error type, which also says whether a job is retried |
//! | `recorded_claim` | [`RecordedClaim`]: a PVC with its data record, which is read once for each job |
//! | `host_paths`, `future_pods` | checks for PVCs that stand for host paths, and the pods that a PVC will get |
//! | [`metrics`] | metrics |
//!
//! The rules that the write chain needs are below it, in `minipod_volume_binding` and in `../recovery`.
#![forbid(unsafe_code)]

pub mod backup;
mod change;
pub mod decide;
mod deletion;
mod directories;
mod future_pods;
mod host_paths;
mod housekeeping;
mod job_error;
pub mod jobs;
pub mod metrics;
mod persistent;
mod recorded_claim;
mod runner;
mod services;
mod standby;
mod transfer;

use std::sync::Arc;

use minipod_apiserver_image_replicas::ImageReplicas;
use minipod_apiserver_members::cluster_keys::KeyManager;
use minipod_apiserver_pki::SharedPki;
use minipod_apiserver_runtime::Runtime;
use minipod_proto::v1::{
    backups_server::BackupsServer, node_volumes_server::NodeVolumesServer, volumes_server::VolumesServer,
};
use tokio::sync::mpsc;
use tonic::service::RoutesBuilder;

use self::{
    deletion::ClaimRemovalController,
    directories::DirectoryController,
    jobs::cluster::Cluster,
    persistent::{AttachmentController, EphemeralClaimController, HostClaimController, VolumeBindingController},
    services::{BackupsApi, NodeVolumesApi, VolumesApi},
};
pub use self::{recorded_claim::RecordedClaim, services::local_datastore};

/// The feature in one API server.
pub struct Volumes {
    cluster: Arc<Cluster>,
    pki: SharedPki,
}

impl Volumes {
    /// Starts nothing. Cluster backups contain the images of `image_replicas` and the keys of `key_manager`.
    #[must_use]
    pub fn new(runtime: &Runtime, image_replicas: &ImageReplicas, key_manager: &Arc<KeyManager>) -> Volumes {
        Volumes { cluster: Cluster::new(runtime, image_replicas, key_manager), pki: runtime.pki.clone() }
    }

    /// Starts the controllers and the job runner. `begun_sessions` yields each node whose agent connects to this
    /// server.
    pub fn start(&self, runtime: &Runtime, begun_sessions: mpsc::Receiver<String>) {
        let chain = || Arc::clone(&runtime.chain);

        runtime.start_controller(VolumeBindingController::new(chain()));
        runtime.start_controller(AttachmentController::new(chain()));
        runtime.start_controller(EphemeralClaimController::new(chain()));
        runtime.start_controller(HostClaimController { chain: chain() });
        runtime.start_controller(ClaimRemovalController::new(runtime));
        runtime.start_controller(DirectoryController::new(runtime, begun_sessions));

        runtime.spawn(runner::run(Arc::clone(&self.cluster), Arc::clone(&runtime.leader)));
    }

    /// Adds the gRPC services `Volumes`, `Backups` and `NodeVolumes`.
    pub fn add_services(&self, routes: &mut RoutesBuilder) {
        let for_nodes = NodeVolumesApi { chain: Arc::clone(&self.cluster.chain), pki: self.pki.clone() };

        routes.add_service(VolumesServer::new(VolumesApi(Arc::clone(&self.cluster))));
        routes.add_service(BackupsServer::new(BackupsApi(Arc::clone(&self.cluster))));
        routes.add_service(NodeVolumesServer::new(for_nodes));
    }
}
