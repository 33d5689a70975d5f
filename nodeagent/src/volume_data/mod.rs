//! Performs the operations ([`Work`]) that the API server requests on the data of PVCs: moves, replication, backups and
//! restores. The API server makes all decisions. The agent only rejects operations that would harm a directory that a
//! pod uses. All functions block, and each operation has its own thread.
//!
//! A *standby copy* is a volume's asynchronous replica on a second node, and *promotion* makes it the primary. A
//! volume's *epoch* is the generation number of its directory, which each move, promotion and restore increments.
//!
//! | file | what it does |
//! |---|---|
//! | `channel.rs` | the connection to the API server |
//! | `copies.rs` | the paths of a volume's copies; finalizes ("seals"), retires and deletes them |
//! | `transfer.rs` | sends and receives plain directories |
//! | `import_export.rs` | this node's end of `minictl volume import` and `export` |
//! | `standby.rs` | sends and receives btrfs snapshots, and promotes them |
//! | `idle.rs` | checks, without writing, that a standby copy is still up to date |
//! | `health.rs` | decides when to verify each btrfs image, and reports the results |
//! | `symptoms.rs`, `verify.rs` | detect corruption in a btrfs image: without reading it, and with a scrub |
//! | `disk_use.rs`, `damaged_files.rs` | tell whose data is damaged, and what to do about it |
//! | `deleted.rs` | remembers deleted PVCs, so that a late transfer creates no copy |
//! | `survey.rs` | lists all copies, and deletes one that no PVC owns |
//! | `pause.rs` | freezes the pods that use some PVCs, for a limited time |
//! | `backup.rs` | backs up and restores |
//! | `file_system.rs` | identifies the file system of a backup destination |
//! | `host_paths.rs` | finds, measures and restores the host paths that a PVC stands for |
//! | `part.rs` | restores one file or directory |
//! | `path_move.rs` | copies the host paths of an app that moves |

mod backup;
pub mod channel;
mod copies;
mod damaged_files;
mod deleted;
mod disk_use;
mod file_system;
mod health;
mod host_paths;
mod idle;
mod import_export;
mod part;
mod path_move;
mod pause;
mod standby;
#[cfg(test)]
mod standby_tests;
mod survey;
mod symptoms;
mod transfer;
mod verify;

use std::collections::HashSet;
use std::path::PathBuf;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};

use minipod_proto::deleted_volumes::DeletedVolume;
use minipod_proto::v1::ClaimRemoveRequest;
use minipod_proto::volume_data::{Role, split_copy_id};
use minipod_proto::volume_work::{CopyName, HostPathWork, Report, Work};
use minipod_scrub::{ScrubTarget, Scrubber};
use tonic::Status;

use self::channel::OperationChannel;
use self::copies::ClaimCopies;
use self::deleted::DeletedClaims;
use self::health::DiskMonitor;
use self::host_paths::{ExistingPaths, HostRestore};
use self::idle::Confirmations;
use crate::freezer::Freezer;
use crate::paths::Paths;
use crate::pod::state::PodStates;
use crate::volumes::claims;
use crate::volumes::disk::BtrfsDisk;
use crate::volumes::host_restore::Journals;
use crate::volumes::{quota, trash};

/// How long an operation waits for an earlier one on the same PVC. One that has lost its API server stops within 9 s.
const LOCK_TIMEOUT: Duration = Duration::from_secs(12);

/// The parts of the agent that volume operations need.
#[derive(Debug)]
pub struct ClaimData {
    node: String,
    claim_copies: ClaimCopies,
    freezer: Freezer,
    /// The uids of the PVCs that are locked by a running operation.
    busy: Mutex<HashSet<String>>,
    freed: Condvar,
    confirmations: Confirmations,
    deleted: DeletedClaims,
    monitor: Arc<DiskMonitor>,
}

/// An exclusive lock on a PVC's copies.
struct ClaimLock<'a> {
    data: &'a ClaimData,
    uid: String,
}

impl Drop for ClaimLock<'_> {
    fn drop(&mut self) {
        self.data.busy.lock().unwrap_or_else(PoisonError::into_inner).remove(&self.uid);
        self.data.freed.notify_all();
    }
}

impl ClaimData {
    /// `node` is this node's name.
    #[must_use]
    pub fn new(node: String, paths: Paths, pods: Arc<PodStates>, freezer: Freezer, scrubber: Arc<Scrubber>) -> Self {
        let claim_copies = ClaimCopies { paths, pods };
        Self {
            node,
            monitor: Arc::new(DiskMonitor::new(claim_copies.claims(), scrubber)),
            claim_copies,
            freezer,
            busy: Mutex::default(),
            freed: Condvar::new(),
            confirmations: Confirmations::default(),
            deleted: DeletedClaims::default(),
        }
    }

    /// The volumes that have a standby copy, and the standby copies on this node.
    #[must_use]
    pub fn scrub_target(&self) -> Arc<dyn ScrubTarget> {
        self.monitor.clone()
    }

    /// Performs an operation.
    ///
    /// # Errors
    /// UNAVAILABLE if a retry may succeed. Any other code fails the user's operation.
    pub fn perform(&self, work: Work, link: OperationChannel) -> Result<(), Status> {
        let changes_use_of_disk = matches!(
            work,
            Work::Promote { .. }
                | Work::Retire { .. }
                | Work::Revive { .. }
                | Work::Remove { .. }
                | Work::Recover { .. }
        );
        self.dispatch(work, link)?;

        if changes_use_of_disk {
            self.monitor.refresh_findings();
        }
        Ok(())
    }

    fn dispatch(&self, work: Work, link: OperationChannel) -> Result<(), Status> {
        let claim_copies = &self.claim_copies;
        match work {
            Work::Inspect { claims, measure_ms } => {
                link.report(&Report::Inspected(claim_copies.inspect(&claims, Duration::from_millis(measure_ms))?))
            }
            Work::Send { claim } => transfer::send(claim_copies, &claim, link),
            Work::Receive { claim } => self.receive(&CopyName { disk_bytes: None, ..claim }, link),
            Work::ReceiveIntoDisk { claim } => self.receive(&claim, link),
            Work::Snapshot { claims, recorded } => {
                let _guards = claims.iter().map(|claim| self.lock_claim(claim)).collect::<Result<Vec<_>, _>>()?;
                link.report(&Report::Snapshots(vec![standby::snapshot(
                    claim_copies,
                    &self.freezer,
                    &claims,
                    recorded,
                )?]))
            }
            Work::SendSnapshot { claim, snapshot, bases } => {
                standby::send(claim_copies, &claim, snapshot, &bases, link)
            }
            Work::ReceiveSnapshot { claim, snapshot, recorded } => self.with_lock(&claim, || {
                self.check_not_deleted(&claim)?;
                let disk = claim_copies.standby_disk(&claim)?;
                self.monitor.track_receive(&disk, || standby::receive(claim_copies, &claim, snapshot, recorded, link))
            }),
            Work::CompareSnapshot { claim, snapshot } => link.report(&self.compare(&claim, snapshot)?),
            Work::CheckStandby { claim, snapshot, current_at_ms } => {
                if let Some(time_ms) = current_at_ms {
                    self.with_lock(&claim, || self.confirmations.confirm(claim_copies, &claim, snapshot, time_ms))?;
                }
                link.report(&Report::Standby(self.confirmations.state(&claim_copies.standby_disk(&claim)?, snapshot)))
            }
            Work::VerifyStandby { claim } => {
                let disk = claim_copies.standby_disk(&claim)?;
                let is_intact = self.monitor.verify_now(&disk, &claim, &link.stop).map_err(channel::failed)?;
                link.report(&Report::Verified { is_intact })
            }
            Work::CheckHealth { claim } => link.report(&self.check_health(&claim)?),
            Work::Promote { claim, snapshot, next_epoch } => link.report(&sealed(
                self.with_lock(&claim, || standby::promote(claim_copies, &claim, snapshot, next_epoch))?,
            )),
            Work::Backup { claims, backup, password, max_pause_ms, is_synchronized } => {
                let max_pause = Duration::from_millis(max_pause_ms);
                let job = backup::BackupJob {
                    claim_copies,
                    freezer: &self.freezer,
                    node: &self.node,
                    sources: &claims,
                    name: backup,
                    max_pause,
                    is_synchronized,
                };
                job.save(&password, link)
            }
            Work::Restore { claim, snapshot, source, password } => {
                let from = backup::RestoreSource { snapshot, source, password };
                self.with_partial_lock(&claim, || {
                    self.check_not_deleted(&claim)?;
                    backup::restore(claim_copies, &claim, &from, link)
                })
            }
            Work::ServeDirectory { path } => backup::serve_directory(path.as_ref(), link),
            Work::DescribeDirectory { path } => link.report(&file_system::describe(path.as_ref())?),
            Work::Retire { claim } => link.report(&sealed(self.with_lock(&claim, || claim_copies.retire(&claim))?)),
            Work::Recover { claim, path } => {
                link.report(&sealed(self.with_lock(&claim, || claim_copies.recover(&claim, path.as_ref()))?))
            }
            Work::Remove { claim, role, present_epoch, keep } => {
                if present_epoch.is_none() && matches!(role, Role::Standby | Role::Partial) {
                    self.deleted.insert(&claim.uid, Instant::now());
                }

                self.with_partial_lock(&claim, || {
                    let _guard = self.lock_claim(&claim)?;
                    match keep.filter(|_| present_epoch != Some(claim.epoch)) {
                        Some(record) if claim_copies.keep_deleted(&claim, &record)? => Ok(()),
                        _ => claim_copies.remove(&claim, role, present_epoch),
                    }
                })
            }
            Work::Grow { claim } => self.with_lock(&claim, || standby::grow(claim_copies, &claim)),
            Work::Revive { claim, epochs, next_epoch } => {
                link.report(&sealed(self.with_lock(&claim, || claim_copies.revive(&claim, &epochs, next_epoch))?))
            }
            Work::ProvideImage(_) => Err(Status::invalid_argument("an image is no copy of a PVC")),
            Work::HostPaths(work) => self.perform_on_host_paths(work, link),
        }
    }

    fn compare(&self, claim: &CopyName, snapshot: u64) -> Result<Report, Status> {
        let _guard = self.lock_claim(claim)?;
        let dir = self.claim_copies.existing(claim)?;
        let is_unchanged = idle::compare(&dir, snapshot)?;

        if is_unchanged && let Some(size_bytes) = claim.disk_bytes {
            // This writes only if the stored limit is lost. For a busy volume, each snapshot does the same.
            quota::enforce(&standby::disk_of(&dir)?, &dir, size_bytes).map_err(channel::failed)?;
        }
        Ok(Report::Compared { is_unchanged })
    }

    fn check_health(&self, claim: &CopyName) -> Result<Report, Status> {
        let disk = match BtrfsDisk::of_directory(&self.claim_copies.directory(claim)?) {
            Some(disk) => disk,
            None => self.claim_copies.standby_disk(claim)?,
        };

        self.monitor.check(&disk, claim).map(Report::Health).map_err(channel::failed)
    }

    fn receive(&self, claim: &CopyName, link: OperationChannel) -> Result<(), Status> {
        self.with_partial_lock(claim, || {
            self.check_not_deleted(claim)?;
            transfer::receive(&self.claim_copies, claim, link)
        })
    }

    fn perform_on_host_paths(&self, work: HostPathWork, link: OperationChannel) -> Result<(), Status> {
        let claim_copies = &self.claim_copies;
        match work {
            HostPathWork::Locate { path, device, inode } => link.report(&host_paths::locate(&path, device, inode)),
            HostPathWork::Inspect { claim, paths, measure_ms } => {
                let existing = ExistingPaths::find(claim_copies, &claim, &paths)?;
                link.report(&Report::Inspected(existing.measure(Duration::from_millis(measure_ms))?))
            }
            HostPathWork::Restore { claim, paths, snapshot, source, password, needed_bytes, keeps_files } => {
                let restore = HostRestore {
                    claim_copies,
                    claim: &claim,
                    paths: &paths,
                    snapshot: &snapshot,
                    source: &source,
                    needed_bytes,
                    keeps_files,
                };
                self.with_partial_lock(&claim, || {
                    self.check_not_deleted(&claim)?;
                    backup::restore_host_paths(&restore, &password, link)
                })
            }
            HostPathWork::Undo { claim, next_epoch } => {
                self.with_lock(&claim, || host_paths::undo(claim_copies, &claim, next_epoch))
            }
            HostPathWork::Move { claim, step } => self.perform_path_move(&claim, step, link),
            HostPathWork::RestorePart(request) => self.with_partial_lock(&request.claim, || {
                self.check_not_deleted(&request.claim)?;
                part::restore(claim_copies, &request, link)
            }),
            HostPathWork::UndoPart { claim, by } => self.with_lock(&claim, || part::undo(claim_copies, &claim, by)),
            HostPathWork::Finish { claim } => link.report(&host_paths::finish(claim_copies, &claim)?),
        }
    }

    /// Removes the directory of a deleted PVC, or moves it to the trash. Waits for a running snapshot, which would
    /// otherwise recreate the volume's btrfs image.
    ///
    /// # Errors
    /// When the directory is still in use, or cannot be removed.
    pub fn remove_deleted(&self, request: &ClaimRemoveRequest) -> Result<(), Status> {
        let (uid, _) = split_copy_id(&request.uid);
        let _guard =
            self.lock_claim(&CopyName { name: request.name.clone(), uid: uid.to_owned(), ..CopyName::default() })?;

        // This also validates the uid.
        let paths = &self.claim_copies.paths;
        let dir = claims::unused_directory(paths, request).map_err(channel::refused)?;
        if let Some(record) = DeletedVolume::from_json(&request.keep) {
            let file_name = dir.file_name().unwrap_or_default().to_string_lossy();
            trash::keep(&dir, &file_name, &record).map_err(channel::refused)?;
        }

        claims::remove(paths, request).map_err(channel::refused)?;
        Journals::of(&self.claim_copies.claims(), uid).discard_all();
        self.monitor.refresh_findings();
        Ok(())
    }

    /// The caller holds the PVC's lock, so that a removal either is known here or waits for the transfer.
    fn check_not_deleted(&self, claim: &CopyName) -> Result<(), Status> {
        if self.deleted.contains(&claim.uid, Instant::now()) {
            return Err(Status::unavailable(format!("PVC {} has just been deleted", claim.name)));
        }

        Ok(())
    }

    fn with_lock<T>(&self, claim: &CopyName, work: impl FnOnce() -> Result<T, Status>) -> Result<T, Status> {
        let _guard = self.lock_claim(claim)?;
        work()
    }

    /// The incomplete copy of a move or a restore has its own lock, so that a long restore blocks neither snapshots nor
    /// a promotion.
    fn with_partial_lock<T>(&self, claim: &CopyName, work: impl FnOnce() -> Result<T, Status>) -> Result<T, Status> {
        self.with_lock(&CopyName { uid: format!("partial-{}", claim.uid), ..claim.clone() }, work)
    }

    fn lock_claim(&self, claim: &CopyName) -> Result<ClaimLock<'_>, Status> {
        let busy = self.busy.lock().unwrap_or_else(PoisonError::into_inner);
        let waited = self.freed.wait_timeout_while(busy, LOCK_TIMEOUT, |busy| busy.contains(&claim.uid));
        let (mut busy, _) = waited.unwrap_or_else(PoisonError::into_inner);
        if !busy.insert(claim.uid.clone()) {
            return Err(Status::unavailable(format!("an earlier work on PVC {} has not ended yet", claim.name)));
        }
        Ok(ClaimLock { data: self, uid: claim.uid.clone() })
    }
}

fn sealed(path: PathBuf) -> Report {
    Report::Sealed { path: path.to_string_lossy().into_owned() }
}
