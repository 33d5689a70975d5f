//! The backup simulation's implementations of [`Destination`] (where backups are stored) and [`BackupEnvironment`]. Its
//! nodes save real files with the real backup library.

use std::{fs, io::Cursor, sync::Arc, time::Duration};

use futures_util::{
    StreamExt,
    future::{BoxFuture, pending, ready},
    stream,
};
use minipod_api_types::ClusterView;
use minipod_apiserver_image_replicas::BlobStream;
use minipod_apiserver_volumes::{
    RecordedClaim,
    backup::logic::{
        BackupEnvironment, BackupProblem, Destination, JobError, JobErrorKind, JobResult, LockedRepository,
        SaveClaimsRequest, WakeOutcome, keep_checks,
    },
};
use minipod_backup::{ClaimCopy, Manifest, Repository, SourceVolume};
use minipod_cluster_images::ImageBlob;
use minipod_proto::{
    Kind, Resource,
    data_kinds::{Hook, OBJECTS_FILE, PlanStatus, RepositoryContents},
    v1::{PersistentVolumeClaim as Claim, Pod, Time},
    volume_data::LastBackup,
};
use minipod_tree_copy::SyncPoint;
use tempfile::TempDir;

use super::world::{InjectedBug, World};

/// A directory in memory, because a restore syncs its file system.
pub fn scratch() -> TempDir {
    tempfile::tempdir_in("/dev/shm").unwrap()
}

/// A PVC's files at the given time. All backups share the first file, whose content equals restic's encoding of an
/// empty directory.
pub fn files_of(claim: &str, seconds: i64) -> [(&'static str, String); 2] {
    [("constant", "{\"nodes\":[]}\n".to_owned()), ("changing", format!("{claim} at {seconds}"))]
}

/// The directory of a repository.
pub fn dir_of(namespace: &str) -> String {
    format!("of-{namespace}-")
}

impl World {
    pub fn repository(&self, namespace: &str) -> Arc<Repository> {
        let files = minipod_backup::subdirectory(self.disk.clone(), &dir_of(namespace));
        let create = || Arc::new(Repository::open_or_create(files, "password").unwrap());
        Arc::clone(self.state().repositories.entry(namespace.to_owned()).or_insert_with(create))
    }

    fn is_stuck(&self) -> bool {
        let state = self.state();
        let held = state.locks.values().filter(|lock| Arc::strong_count(lock) > 1);
        !state.stuck.is_empty() && held.count() == state.stuck.len()
    }
}

impl Destination for World {
    fn name(&self) -> &str {
        "nas"
    }

    fn view(&self) -> &(dyn ClusterView + Sync) {
        self
    }

    fn now(&self) -> Time {
        Time::from_unix(self.clock_seconds(), 0)
    }

    /// Work takes no simulated time, so a timer fires only when all remaining work is blocked.
    fn timer(&self, _: Duration) -> BoxFuture<'_, ()> {
        Box::pin(async {
            loop {
                tokio::time::sleep(Duration::from_millis(5)).await;
                tokio::task::yield_now().await;
                if self.is_stuck() {
                    return;
                }
            }
        })
    }

    fn namespaces(&self) -> BoxFuture<'_, JobResult<Vec<String>>> {
        Box::pin(ready(Ok(self.state().repositories.keys().filter(|name| !name.is_empty()).cloned().collect())))
    }

    fn backups<'a>(&'a self, namespace: &'a str) -> BoxFuture<'a, JobResult<Vec<Manifest>>> {
        Box::pin(ready(self.repository(namespace).backups().map_err(JobError::from)))
    }

    fn lock<'a>(&'a self, namespace: &'a str, _: Duration) -> BoxFuture<'a, JobResult<LockedRepository>> {
        let lock = Arc::clone(self.state().locks.entry(namespace.to_owned()).or_default());
        if Arc::strong_count(&lock) > 2 {
            return Box::pin(ready(Err(JobError::wait("the repository is busy".to_owned()))));
        }

        let repository = self.repository(namespace);
        Box::pin(ready(Ok(LockedRepository {
            files: repository.for_node(),
            repository,
            password: Default::default(),
            limit_bytes: None,
            is_full: Arc::clone(&self.disk.is_full),
            guards: Box::new(lock),
        })))
    }

    fn record_backup<'a>(
        &'a self,
        claim: &'a RecordedClaim,
        backup: Option<LastBackup>,
        problem: BackupProblem,
    ) -> BoxFuture<'a, ()> {
        let mut claim = claim.stored().clone();
        claim.change_data(|data| problem.store(backup, data)).expect("a readable record");
        self.put(claim);
        Box::pin(ready(()))
    }

    fn record_damage<'a>(&'a self, namespace: &'a str, damage: Option<String>) -> BoxFuture<'a, ()> {
        let mut record = self.destination().care().expect("a readable record");
        record.damage.remove(namespace);
        record.damage.extend(damage.map(|sentence| (namespace.to_owned(), sentence)));
        self.set_maintenance(&record);
        Box::pin(ready(()))
    }

    fn record_contents<'a>(&'a self, namespace: &'a str, mut seen: RepositoryContents) -> BoxFuture<'a, ()> {
        let mut record = self.destination().care().expect("a readable record");
        let repository = record.contents.get_or_insert_default().repositories.entry(namespace.to_owned()).or_default();
        keep_checks(&mut seen, repository);
        *repository = seen;

        self.set_maintenance(&record);
        Box::pin(ready(()))
    }
}

pub struct ModelEnvironment {
    pub world: Arc<World>,
    /// The backup plan's namespace.
    pub namespace: String,
}

impl ModelEnvironment {
    fn save_claim(&self, request: &SaveClaimsRequest<'_>, claim: &Claim) -> JobResult<ClaimCopy> {
        let time_ms = self.world.now().unix_ms();
        let mut state = self.world.state();
        state.journal.push(claim.key());
        state.failures.get(&claim.key()).cloned().map_or(Ok(()), Err)?;
        let dir = scratch();
        let seconds = state.seconds;
        let root = dir.path().join("volume");
        fs::create_dir_all(root.join("empty")).unwrap();
        for (name, content) in files_of(&claim.key(), seconds) {
            fs::write(root.join(name), content).unwrap();
        }

        let tree = SourceVolume {
            entries: None,
            root,
            claim: claim.name().to_owned(),
            backup: request.backup.to_owned(),
            host: "node".to_owned(),
            scratch: dir.path().to_owned(),
            sync: SyncPoint::now(),
            exclude: Vec::new(),
            stop: Arc::default(),
        };
        let snapshot = request.target.repository.save_quiesced(&tree, None, Arc::default())?.snapshot;
        state.saved.insert(snapshot.clone(), (claim.key(), seconds));
        Ok(ClaimCopy { name: tree.claim, uid: claim.uid().to_owned(), snapshot, time_ms, ..ClaimCopy::default() })
    }

    fn write(&self, repository: &Repository, manifest: &Manifest) -> JobResult<Manifest> {
        if manifest.namespace.is_empty() {
            self.world.save_store(&manifest.name);
        }

        let objects = Box::new(Cursor::new(manifest.name.clone()));
        let written = repository.finish(manifest, vec![(OBJECTS_FILE.to_owned(), objects)])?;
        let injected_bug = self.world.state().injected_bug;
        if injected_bug == Some(InjectedBug::WrongUpload) {
            let mut disk = self.world.disk.state();
            let newest = disk.packs("").pop().unwrap();
            disk.flip_first_bit(&newest);
        } else if injected_bug == Some(InjectedBug::BlindRetention) {
            let names = repository.backups()?.into_iter().map(|backup| backup.name);
            repository.forget(&Vec::from_iter(names.filter(|name| *name != written.name)))?;
        }

        Ok(written)
    }
}

/// The pod of a scaled-to-zero workload that was woken for a backup. It stops when this is dropped.
struct WokenPod(Arc<World>, Pod);

impl Drop for WokenPod {
    fn drop(&mut self) {
        self.0.state().journal.push(format!("{} sleeps", self.1.name()));
        self.0.remove(Kind::Pod, &self.1.key());
    }
}

impl BackupEnvironment for ModelEnvironment {
    fn has_data<'a>(&'a self, claim: &'a RecordedClaim) -> BoxFuture<'a, bool> {
        Box::pin(ready(!matches!(
            self.world.state().failures.get(&claim.key()),
            Some(JobError { kind: JobErrorKind::Wait, .. })
        )))
    }

    fn permit(&self, _: &str) -> JobResult<()> {
        Ok(())
    }

    fn check_host_paths<'a>(&'a self, _: &'a RecordedClaim) -> BoxFuture<'a, JobResult<()>> {
        Box::pin(ready(Ok(())))
    }

    fn begin(&self, status: PlanStatus) -> BoxFuture<'_, JobResult<()>> {
        self.world.set_status(&self.namespace, &status);
        Box::pin(ready(Ok(())))
    }

    /// A workload with the image `gone` does not wake.
    fn wake<'a>(&'a self, placeholder: &'a Pod) -> BoxFuture<'a, WakeOutcome> {
        self.world.state().journal.push(format!("wake {}", placeholder.name()));
        let failure =
            (placeholder.spec().containers[0].image == "gone").then(|| JobError::retry("no image".to_owned()));
        let mut pod = placeholder.clone();
        pod.meta_mut().uid = "real".into();
        pod.status_mut().phase = if failure.is_some() { "Pending" } else { "Running" }.into();
        self.world.put(pod.clone());
        Box::pin(ready(WakeOutcome { guard: Arc::new(WokenPod(Arc::clone(&self.world), pod)), failure }))
    }

    /// The command `false` fails.
    fn run_hook<'a>(&'a self, hook: &'a Hook, pod: &'a Pod) -> BoxFuture<'a, JobResult<()>> {
        self.world.state().journal.push(format!("{} in {}", hook.command[0], pod.name()));
        Box::pin(ready(if hook.command[0] == "false" { Err(JobError::fail("exit code 1".to_owned())) } else { Ok(()) }))
    }

    fn save_claims<'a>(&'a self, request: SaveClaimsRequest<'a>) -> BoxFuture<'a, JobResult<Vec<ClaimCopy>>> {
        let deleted = std::mem::take(&mut self.world.state().deleted_by_next_save);
        self.world.remove(minipod_proto::Kind::Namespace, deleted);
        if request.claims.iter().any(|claim| self.world.state().hanging == claim.key()) {
            self.world.state().stuck.insert(request.claims[0].namespace().to_owned());
            return Box::pin(pending());
        }
        Box::pin(ready(request.claims.iter().map(|claim| self.save_claim(&request, claim)).collect()))
    }

    fn read_blob(&self, blob: &ImageBlob) -> BlobStream {
        let mut state = self.world.state();
        state.journal.push(blob.digest.clone());
        let content = state.blobs.get(&blob.digest).cloned().map(Into::into);
        stream::iter([content.ok_or_else(|| tonic::Status::unavailable("its keeper is unreachable"))]).boxed()
    }

    fn finish<'a>(&'a self, into: &'a LockedRepository, manifest: Manifest) -> BoxFuture<'a, JobResult<Manifest>> {
        Box::pin(ready(self.write(&into.repository, &manifest)))
    }
}
