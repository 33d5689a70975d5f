//! The procedures that make, check and delete backups. They reach the world only through [`Destination`] and [`BackupEnvironment`], so
//! a test plays months with them in seconds.
//!
//! | file | what it does |
//! |---|---|
//! | `attempt.rs` | one attempt of a plan, from its status to the next one |
//! | `part.rs` | saves the claims and objects of a namespace |
//! | `whole.rs` | saves all namespaces, and the cluster's store |
//! | `images.rs` | saves the loaded images, and reads them back |
//! | `hooks.rs` | chooses the pods of hooks, and the claims that a failed hook costs |
//! | `sleepers.rs` | wakes the workloads that hooks need |
//! | `expiry.rs` | deletes backups |
//! | `unknown.rs` | finds the claims that are newer than a restored store |
//! | `care.rs` | checks and prunes a destination each day |
//! | `report.rs` | tells claims, destinations and lists what the repositories have |
//!
//! In all functions the empty namespace stands for the cluster's repository.

mod attempt;
mod cluster_backup;
mod expiry;
mod hooks;
mod images;
mod maintenance;
mod namespace_backup;
mod report;
mod unknown;
mod wake;

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures_util::future::BoxFuture;
use minipod_api_types::ClusterView;
use minipod_apiserver_images::BlobStream;
use minipod_backup::{ClaimCopy, Manifest, Repository, SharedStorage};
use minipod_cluster_images::ImageBlob;
use minipod_proto::{
    claim_data::LastBackup,
    claim_work::Password,
    data_kinds::{Hook, PlanStatus},
    v1::{PersistentVolumeClaim as Claim, Pod, Time},
};

pub use self::{
    attempt::run_attempt,
    expiry::delete,
    images::read_saved_blob,
    maintenance::{maintain, prune, verify, verify_parts},
    report::{summaries, summary},
};
pub use crate::error::{JobError, JobResult};
use crate::{cluster::blocking, destination::used_bytes};

/// A destination, and the objects that say what it has.
pub trait Destination: Send + Sync {
    /// The name of the BackupDestination.
    fn name(&self) -> &str;
    /// The cluster's objects.
    fn view(&self) -> &(dyn ClusterView + Sync);
    /// The wall clock.
    fn now(&self) -> Time;
    /// Ends when this time has passed since the call.
    fn timer(&self, time: Duration) -> BoxFuture<'_, ()>;
    /// The namespaces that have a repository, in order.
    fn namespaces(&self) -> BoxFuture<'_, JobResult<Vec<String>>>;
    /// The backups in a repository, the oldest first. It needs no lock.
    fn backups<'a>(&'a self, namespace: &'a str) -> BoxFuture<'a, JobResult<Vec<Manifest>>>;
    /// Opens or creates a repository as its only writer. Waits at most `patience` for another writer.
    fn lock<'a>(&'a self, namespace: &'a str, timeout: Duration) -> BoxFuture<'a, JobResult<LockedRepository>>;
    /// Writes a claim's newest good backup and its problem into the claim's record.
    fn record_backup<'a>(&'a self, claim: &'a Claim, backup: Option<LastBackup>, problem: String) -> BoxFuture<'a, ()>;
    /// Writes the damage of a repository into the destination's record.
    fn record_damage<'a>(&'a self, namespace: &'a str, damage: Option<String>) -> BoxFuture<'a, ()>;
}

/// The nodes, the pods and the store, as the author of one plan may use them.
pub trait BackupEnvironment: Send + Sync {
    /// Whether the claim's node answers, and has the claim's directory.
    fn has_data<'a>(&'a self, claim: &'a Claim) -> BoxFuture<'a, bool>;
    /// Checks that the plan may save a namespace.
    ///
    /// # Errors
    /// When the author lacks a right, or the destination is not for this plan.
    fn permit(&self, namespace: &str) -> JobResult<()>;
    /// Stores the plan's status before the first byte is saved.
    fn begin(&self, status: PlanStatus) -> BoxFuture<'_, JobResult<()>>;
    /// Wakes the workload of a stand-in, and waits until its pods are ready.
    fn wake<'a>(&'a self, placeholder: &'a Pod) -> BoxFuture<'a, WakeOutcome>;
    /// Runs a hook in a pod.
    fn run_hook<'a>(&'a self, hook: &'a Hook, pod: &'a Pod) -> BoxFuture<'a, JobResult<()>>;
    /// Saves claims of one node as of one instant.
    fn save_claims<'a>(&'a self, job: ClaimsJob<'a>) -> BoxFuture<'a, JobResult<Vec<ClaimCopy>>>;
    /// Reads a blob of a loaded image from a node that keeps it.
    fn read_blob(&self, blob: &ImageBlob) -> BlobStream;
    /// Saves the namespace's objects or the cluster's store, and the manifest. Returns the manifest as it is written.
    fn finish<'a>(&'a self, into: &'a LockedRepository, manifest: Manifest) -> BoxFuture<'a, JobResult<Manifest>>;
}

/// The result of [`BackupEnvironment::wake`].
#[derive(Clone)]
pub struct WakeOutcome {
    /// The workload stays awake until this is dropped.
    pub guard: Arc<dyn Send + Sync>,
    /// The reason, if some pods are not ready.
    pub failure: Option<JobError>,
}

/// The arguments of [`BackupEnvironment::save_claims`].
pub struct ClaimsJob<'a> {
    /// The repository.
    pub into: &'a LockedRepository,
    /// The backup's name.
    pub backup: &'a str,
    /// The claims.
    pub claims: &'a [Claim],
    /// The backups in the repository, the oldest first.
    pub earlier: &'a [Manifest],
}

/// A repository that nobody else changes until this is dropped.
pub struct LockedRepository {
    /// The repository.
    pub repository: Arc<Repository>,
    /// Its files, for a node. They obey `limit_bytes`.
    pub files: SharedStorage,
    /// Its password.
    pub password: Password,
    /// The largest size that the destination allows.
    pub limit_bytes: Option<u64>,
    /// A write sets this when it finds no room.
    pub is_full: Arc<AtomicBool>,
    /// The lock, and the connection to the destination.
    pub guards: Box<dyn Send + Sync>,
}

impl LockedRepository {
    /// Makes blocking calls of the repository.
    ///
    /// # Errors
    /// Those of the calls.
    pub async fn call<T: Send + 'static>(
        &self,
        calls: impl FnOnce(&Repository) -> Result<T, minipod_backup::Error> + Send + 'static,
    ) -> JobResult<T> {
        let repository = Arc::clone(&self.repository);
        blocking(move || calls(&repository)).await
    }

    async fn used_bytes(&self) -> JobResult<u64> {
        used_bytes(Arc::clone(&self.files)).await
    }

    /// Frees the uploads of a save that has found no room, so that smaller claims still fit.
    async fn free_space(&self) {
        if self.is_full.swap(false, Ordering::Relaxed) {
            // The failed save is reported, and the daily care reports a prune that keeps failing.
            let _ = self.call(Repository::prune).await;
        }
    }
}

/// The patience of a job that keeps no other namespace waiting: a year.
const UNLIMITED: Duration = Duration::from_secs(365 * 86_400);
