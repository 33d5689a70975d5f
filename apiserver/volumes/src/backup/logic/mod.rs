//! The logic that creates, verifies and deletes backups. All I/O goes through the traits [`Destination`] and
//! [`BackupEnvironment`], so tests can simulate months in seconds.
//!
//! | file | purpose |
//! |---|---|
//! | `attempt.rs` | runs one attempt of a plan, and computes its next status |
//! | `namespace_backup.rs` | backs up a namespace's PVCs and objects |
//! | `cluster_backup.rs` | backs up all namespaces and the datastore |
//! | `images.rs` | backs up images from `minictl image load`, and reads them back |
//! | `hooks.rs` | runs pre- and post-backup hooks |
//! | `wake.rs` | wakes the sleeping (scaled-to-zero) workloads that hooks need |
//! | `expiry.rs` | deletes backups |
//! | `unknown.rs` | finds PVCs that are newer than a restored datastore |
//! | `maintenance.rs` | verifies and prunes a destination daily |
//! | `contents.rs` | summarizes what a repository could restore |
//! | `report.rs` | reports the repositories' state on PVCs and destinations, and in backup lists |
//!
//! A *destination* (a node directory or S3 bucket) has one repository per namespace, and one for the cluster. In all
//! functions, the empty namespace means the cluster repository.

mod attempt;
mod cluster_backup;
mod contents;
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
use minipod_apiserver_image_replicas::BlobStream;
use minipod_backup::{ClaimCopy, Manifest, Repository, SharedStorage};
use minipod_cluster_images::ImageBlob;
use minipod_proto::{
    data_kinds::{Hook, PlanStatus, RepositoryContents},
    v1::{Pod, Time},
    volume_data::LastBackup,
    volume_work::Password,
};

use crate::{RecordedClaim, backup::destination::used_bytes, jobs::cluster::blocking};

pub use self::{
    attempt::run_attempt,
    contents::{WantedContents, keep_checks},
    expiry::delete,
    images::read_saved_blob,
    maintenance::{maintain, prune, verify, verify_parts},
    report::{summaries, summary},
};
pub use crate::job_error::{JobError, JobErrorKind, JobResult};
pub use report::BackupProblem;
pub(crate) use report::owner;

/// A backup destination's repositories, and the API objects that record their state.
pub trait Destination: Send + Sync {
    /// The name of the BackupDestination.
    fn name(&self) -> &str;
    /// The cluster's objects.
    fn view(&self) -> &(dyn ClusterView + Sync);
    /// The wall clock.
    fn now(&self) -> Time;
    /// Sleeps for this long.
    fn timer(&self, time: Duration) -> BoxFuture<'_, ()>;
    /// The namespaces that have a repository, in order.
    fn namespaces(&self) -> BoxFuture<'_, JobResult<Vec<String>>>;
    /// The backups in a repository, the oldest first. It needs no lock.
    fn backups<'a>(&'a self, namespace: &'a str) -> BoxFuture<'a, JobResult<Vec<Manifest>>>;
    /// Opens or creates a repository as its only writer. Waits at most `timeout` for another writer.
    fn lock<'a>(&'a self, namespace: &'a str, timeout: Duration) -> BoxFuture<'a, JobResult<LockedRepository>>;
    /// Records a PVC's newest good backup and its backup error on the PVC.
    fn record_backup<'a>(
        &'a self,
        claim: &'a RecordedClaim,
        backup: Option<LastBackup>,
        problem: BackupProblem,
    ) -> BoxFuture<'a, ()>;
    /// Records a repository's corruption in the destination's maintenance status.
    fn record_damage<'a>(&'a self, namespace: &'a str, damage: Option<String>) -> BoxFuture<'a, ()>;
    /// Records there what a repository could restore. It keeps the times of earlier checks.
    fn record_contents<'a>(&'a self, namespace: &'a str, contents: RepositoryContents) -> BoxFuture<'a, ()>;
}

/// Access to nodes, pods and the datastore, with the permissions of a plan's author.
pub trait BackupEnvironment: Send + Sync {
    /// Whether the PVC's node responds, and has the PVC's directory.
    fn has_data<'a>(&'a self, claim: &'a RecordedClaim) -> BoxFuture<'a, bool>;
    /// Checks that the plan may save a namespace.
    ///
    /// # Errors
    /// When the author lacks a permission, or the plan may not use the destination.
    fn permit(&self, namespace: &str) -> JobResult<()>;
    /// Stores the plan's status before the first byte is saved.
    fn begin(&self, status: PlanStatus) -> BoxFuture<'_, JobResult<()>>;
    /// Wakes the sleeping workload that a placeholder pod represents, and waits until its pods are ready.
    fn wake<'a>(&'a self, placeholder: &'a Pod) -> BoxFuture<'a, WakeOutcome>;
    /// Runs a hook in a pod.
    fn run_hook<'a>(&'a self, hook: &'a Hook, pod: &'a Pod) -> BoxFuture<'a, JobResult<()>>;
    /// Checks that the host paths which a PVC stands for can be saved. Succeeds for any other PVC.
    fn check_host_paths<'a>(&'a self, claim: &'a RecordedClaim) -> BoxFuture<'a, JobResult<()>>;
    /// Backs up PVCs at a single point in time, also if they are on several nodes.
    fn save_claims<'a>(&'a self, request: SaveClaimsRequest<'a>) -> BoxFuture<'a, JobResult<Vec<ClaimCopy>>>;
    /// Reads a cluster image blob from a node that has a replica.
    fn read_blob(&self, blob: &ImageBlob) -> BlobStream;
    /// Saves the namespace's objects or the cluster's datastore, and the manifest. Returns the manifest as written.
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
pub struct SaveClaimsRequest<'a> {
    /// The repository that receives the data.
    pub target: &'a LockedRepository,
    /// The backup's name.
    pub backup: &'a str,
    /// The PVCs.
    pub claims: &'a [RecordedClaim],
    /// How long their pods may be frozen.
    pub max_pause_seconds: u32,
    /// The backups in the repository, the oldest first.
    pub earlier: &'a [Manifest],
}

/// A repository that nobody else changes until this is dropped.
pub struct LockedRepository {
    /// The repository.
    pub repository: Arc<Repository>,
    /// The storage to expose to a node. It enforces `limit_bytes`.
    pub files: SharedStorage,
    /// The repository's password.
    pub password: Password,
    /// The largest size that the destination allows.
    pub limit_bytes: Option<u64>,
    /// Set by a write that runs out of space.
    pub is_full: Arc<AtomicBool>,
    /// The lock, and the connection to the destination.
    pub guards: Box<dyn Send + Sync>,
}

impl LockedRepository {
    /// Runs blocking repository calls.
    ///
    /// # Errors
    /// When a call fails.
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

    /// Prunes the uploads of a backup that ran out of space, so that smaller PVCs still fit.
    async fn free_space(&self) {
        if self.is_full.swap(false, Ordering::Relaxed) {
            // The failed save is reported, and daily maintenance reports a prune that keeps failing.
            let _ = self.call(Repository::prune).await;
        }
    }
}

/// The lock timeout of a job that blocks no other namespace: one year.
const UNLIMITED: Duration = Duration::from_secs(365 * 86_400);
