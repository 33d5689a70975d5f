//! Saves snapshots of the datastore with the cluster's keys, and deletes old ones.
//!
//! | file | what it does |
//! |---|---|
//! | `policy.rs` | decides when to save, what to delete, and when to stop; no I/O |
//! | `files.rs` | the snapshot directory |
//! | `keys.rs` | chooses the keys that are saved with a snapshot |
//! | `content.rs` | distinguishes real changes from the writes of an idle cluster |
//! | `damage.rs`, `scrub.rs` | find damaged snapshots, and replace them |

mod content;
mod damage;
mod files;
mod keys;
mod policy;
mod scrub;
#[cfg(test)]
mod tests;

use std::{io, path::PathBuf, sync::Arc, time::Duration};

use minipod_apiserver_members::cluster_keys::KeyManager;
use minipod_apiserver_problems::LocalFailures;
use minipod_apiserver_storage::{StoreError, error::ApiError};
use minipod_apiserver_write::events::Recorder;
use minipod_proto::v1::Time;
use minipod_store::{
    remote::{RemoteError, SnapshotDownload},
    replica::run::{Replica, with_causes},
};
use tokio::{
    sync::Mutex,
    task::{JoinError, spawn_blocking},
};

pub(crate) use self::files::SnapshotDir;
use self::keys::KeyFile;
pub use self::policy::Timing;
use self::policy::{Continuity, Metadata, Position, Snapshot};

/// The delay between attempts to reach the datastore at startup.
const STARTUP_RETRY: Duration = Duration::from_millis(100);

/// When and where the server saves snapshots.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Schedule {
    /// When a snapshot is due.
    pub timing: Timing,
    /// The number of snapshots to keep, at least 1.
    pub keep: usize,
    /// The directory of the files.
    pub dir: PathBuf,
}

#[derive(Debug, thiserror::Error)]
enum SnapshotError {
    #[error(
        "rotation has stopped, because {reason} {newest}. Restore that snapshot (docs/guides/restore.md), or accept \
         the present data by moving all files out of that directory"
    )]
    Stopped { reason: &'static str, newest: String },
    #[error("its {0} bytes would leave too little free disk space; free some, or choose another --snapshot-dir")]
    NoRoom(u64),
    #[error("it belongs to another cluster, or needs a key that this server lacks")]
    Irreplaceable,
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Keys(#[from] ApiError),
    #[error(transparent)]
    Download(#[from] RemoteError),
    #[error(transparent)]
    Stream(#[from] Box<etcd_client::Error>),
    #[error(transparent)]
    File(#[from] io::Error),
    #[error(transparent)]
    Task(#[from] JoinError),
}

/// Takes the snapshots of one API server.
pub struct Snapshotter {
    schedule: Schedule,
    key_manager: Arc<KeyManager>,
    /// The embedded datastore; `None` with an etcd.
    replica: Option<Replica>,
    /// The lock also serializes access to the directory.
    progress: Mutex<Progress>,
}

#[derive(Default)]
struct Progress {
    /// The earliest revision that has not passed the comparison with the snapshots. Later writes would hide a rollback.
    unchecked_revision: Option<i64>,
    /// The last content digest and its revision. It saves the next scan if nothing was written.
    scanned: Option<(i64, String)>,
}

/// The datastore and its snapshots, after the check that they belong together.
struct Inventory {
    position: Position,
    /// Oldest first.
    snapshots: Vec<Snapshot>,
}

impl Snapshotter {
    /// `replica` is the embedded datastore, if the server has one.
    pub fn new(schedule: Schedule, key_manager: Arc<KeyManager>, replica: Option<Replica>) -> Arc<Self> {
        Arc::new(Self { schedule, key_manager, replica, progress: Mutex::default() })
    }

    /// Saves snapshots until the server stops. Start it before the tasks that write to the datastore.
    pub async fn run(self: Arc<Self>, recorder: Recorder, failures: Arc<LocalFailures>) {
        let timing = self.schedule.timing;
        let mut delay = self.initial_delay().await;
        self.key_manager.slot.wait().await;

        loop {
            tokio::time::sleep(delay).await;

            delay = match self.save_if_needed().await {
                Ok(delay) => {
                    failures.note_snapshot(None);
                    delay
                }
                // An unavailable datastore is reported as a problem of its own.
                Err(SnapshotError::Store(StoreError::Unavailable { .. })) if timing.is_automatic() => timing.retry(),
                Err(error) => {
                    let message = self.describe(&error);
                    tracing::warn!("{message}");
                    failures.note_snapshot(Some(message.clone()));
                    recorder.of_cluster(("Warning", "SnapshotFailed", message));
                    timing.retry()
                }
            };
        }
    }

    /// Replaces the automatic snapshots from before the last key rotation, which hold the former values of Secrets.
    ///
    /// # Errors
    /// When such snapshots remain. They are deleted only after a new one is complete.
    pub async fn purge(&self) -> Result<(), ApiError> {
        self.replace_outdated().await.map_err(|error| ApiError::Unavailable(self.describe(&error)))
    }

    async fn replace_outdated(&self) -> Result<(), SnapshotError> {
        let mut progress = self.progress.lock().await;
        let cluster = self.key_manager.storage.cluster().await?.unwrap_or_default();
        let (encryption, _) = self.key_manager.storage.encryption().await?;
        let keys = self.key_manager.slot.keys.borrow().clone();

        let mut outdated = self.in_dir(SnapshotDir::list).await?;
        outdated.retain(|old| policy::is_purged(old, &cluster, encryption.purge_revision, |id| keys.get(id).is_some()));
        if outdated.is_empty() {
            return Ok(());
        }

        self.replace(&mut progress, outdated.into_iter().map(|old| old.name).collect()).await
    }

    /// Saves a snapshot, and then deletes those with these names.
    async fn replace(&self, progress: &mut Progress, names: Vec<String>) -> Result<(), SnapshotError> {
        let inventory = self.take_inventory(progress).await?;
        let content = self.content_digest(progress, inventory.position.revision).await?;

        self.save(inventory, content, names).await.map(drop)
    }

    async fn initial_delay(&self) -> Duration {
        loop {
            let inventory = self.take_inventory(&mut *self.progress.lock().await).await;

            match inventory {
                Ok(Inventory { position, snapshots }) => {
                    return self.schedule.timing.initial_delay(snapshots.last(), &position, minipod_clock::now());
                }
                Err(SnapshotError::Store(_)) => tokio::time::sleep(STARTUP_RETRY).await,
                // The first attempt reports the error.
                Err(_) => return Duration::ZERO,
            }
        }
    }

    /// Returns the delay until the next attempt.
    async fn save_if_needed(&self) -> Result<Duration, SnapshotError> {
        let timing = self.schedule.timing;
        let mut progress = self.progress.lock().await;
        let inventory = self.take_inventory(&mut progress).await?;
        let content = self.content_digest(&mut progress, inventory.position.revision).await?;

        if timing.is_automatic()
            && let Some(newest) = inventory.snapshots.last()
            && newest.is_current(&inventory.position, &content)
        {
            return Ok(timing.idle_interval(newest));
        }

        let saved = self.save(inventory, content, Vec::new()).await?;
        Ok(timing.interval_after(&saved))
    }

    /// Fails if new snapshots would displace better ones.
    async fn take_inventory(&self, progress: &mut Progress) -> Result<Inventory, SnapshotError> {
        let position = self.position().await?;
        let unchecked_revision = *progress.unchecked_revision.get_or_insert(position.revision);
        let earliest = Position { revision: position.revision.min(unchecked_revision), ..position.clone() };

        let (snapshots, continuity) = self.in_dir(move |dir| dir.compare_with(&earliest)).await?;
        progress.unchecked_revision = None;

        let reason = match continuity {
            Continuity::Continues => return Ok(Inventory { position, snapshots }),
            Continuity::WentBack => "the datastore's revision has gone back behind",
            Continuity::Replaced => "the datastore is a new one, without the data of",
        };
        let newest = snapshots.last().map(|newest| newest.name.clone()).unwrap_or_default();
        Err(SnapshotError::Stopped { reason, newest })
    }

    async fn position(&self) -> Result<Position, StoreError> {
        Ok(Position {
            // This read fails on a member that is cut off from the others, and whose data may be outdated.
            revision: self.key_manager.storage.revision().await?,
            cluster: self.key_manager.storage.cluster().await?.unwrap_or_default(),
            raft_cluster: self.replica.as_ref().map_or(0, |replica| replica.identity().cluster_id),
        })
    }

    async fn content_digest(&self, progress: &mut Progress, revision: i64) -> Result<String, StoreError> {
        if !self.schedule.timing.is_automatic() {
            return Ok(String::new());
        }
        if let Some((scanned, digest)) = &progress.scanned
            && *scanned == revision
        {
            return Ok(digest.clone());
        }

        let digest = content::digest(&self.key_manager.storage).await?;
        progress.scanned = Some((revision, digest.clone()));
        Ok(digest)
    }

    /// The `replaced` snapshots are deleted before the rotation, so that they displace no other one.
    async fn save(
        &self,
        inventory: Inventory,
        content: String,
        replaced: Vec<String>,
    ) -> Result<Snapshot, SnapshotError> {
        // Without the keys, the download would be useless.
        KeyFile::export(&self.key_manager, self.schedule.timing)?;
        let (encryption, _) = self.key_manager.storage.encryption().await?;
        let download = self.download().await?;

        // The keys are read after the content, so that they include a key that was created meanwhile.
        let keys = KeyFile::export(&self.key_manager, self.schedule.timing)?;
        spawn_blocking(move || download.finish("the datastore")).await??;

        let Schedule { timing, keep, .. } = self.schedule;
        let sequence = inventory.snapshots.last().map_or(0, Snapshot::sequence).saturating_add(1);
        let metadata = Metadata {
            name: policy::file_name(timing, sequence, Time::from(minipod_clock::now())),
            sequence,
            position: inventory.position,
            content,
            keys_digest: content::sha256(keys.text.as_bytes()),
            secrets_key: encryption.key,
            purge_revision: encryption.purge_revision,
            is_ahead: false,
        };
        let saved = self.in_dir(move |dir| dir.commit_draft(metadata, &keys)).await?;
        tracing::info!(file = %self.schedule.dir.join(&saved.name).display(), "the server has saved a snapshot");

        self.in_dir(move |dir| replaced.iter().try_for_each(|name| dir.remove(name))).await?;
        self.in_dir(move |dir| dir.rotate(timing, keep)).await?;
        self.in_dir(SnapshotDir::reserve_for_next).await?;
        Ok(saved)
    }

    async fn download(&self) -> Result<SnapshotDownload, SnapshotError> {
        let draft = self.in_dir(SnapshotDir::prepare_draft).await?;
        let (reserve, reserved_bytes) = self.in_dir(SnapshotDir::reserve_for_draft).await?;
        let mut download = spawn_blocking(move || SnapshotDownload::create_in(&draft, &reserve)).await??;
        let space = self.in_dir(SnapshotDir::space).await?;
        let mut chunks = self.key_manager.members.snapshot().await?;

        while let Some(chunk) = chunks.message().await.map_err(Box::new)? {
            // The first chunk gives the size of the whole file, before anything is written.
            let bytes = chunk.remaining_bytes().saturating_add(chunk.blob().len() as u64);
            if bytes > reserved_bytes && !space.has_space(bytes, self.schedule.timing) {
                return Err(SnapshotError::NoRoom(bytes));
            }

            download = spawn_blocking(move || download.write_chunk(chunk.blob()).map(|()| download)).await??;
        }

        Ok(download)
    }

    /// Runs file operations on a thread that may block.
    async fn in_dir<T: Send + 'static>(
        &self,
        work: impl FnOnce(&SnapshotDir) -> io::Result<T> + Send + 'static,
    ) -> Result<T, SnapshotError> {
        let dir = SnapshotDir(self.schedule.dir.clone());

        Ok(spawn_blocking(move || work(&dir)).await??)
    }

    fn describe(&self, error: &SnapshotError) -> String {
        let server = &self.key_manager.identity.address;
        let dir = self.schedule.dir.display();

        format!("the API server at {server} cannot save a snapshot in {dir}: {}", with_causes(error))
    }
}
