//! Backs up PVCs to a backup repository, and restores them. The API server proxies access to
//! the files of that one repository, so a node never learns the backup destination or its S3 keys.
//!
//! A plain directory is saved in two passes: first while its pods run, and then as of the moment when they are frozen.
//! The freeze lasts only as long as a local copy of the files that changed in between. A volume in a btrfs image (a
//! *disk*) needs only a snapshot, and is saved like a directory if it can no longer be written. So are the host paths
//! that a PVC stands for, and the PVC's own directory then only shows which pods to freeze.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::{Duration, Instant};

use minipod_backup::{PreCopy, Repository, SavedVolume, SourceVolume};
use minipod_component_base::blocking_pipe::Reader;
use minipod_proto::host_paths::RESTORE_DIRECTORY;
use minipod_proto::v1::Time;
use minipod_proto::volume_work::{BackupSource, CopyName, Order, Password, Report, SavedClaim};
use minipod_tree_copy::SyncPoint;
use tonic::Status;

use super::channel::{OperationChannel, Orders, Output, failed, report};
use super::copies::ClaimCopies;
use super::host_paths::{ExistingPaths, HostRestore};
use super::pause::ClaimPause;
use crate::freezer::Freezer;
use crate::volumes::backup_snapshot::BackupSnapshot;
use crate::volumes::disk::BtrfsDisk;
use crate::volumes::failed_disk::ReadableVolume;
use crate::volumes::host_restore::JournalName;

const PAUSE_ADVICE: &str = "while the changed files are copied: raise spec.maxPauseSeconds, or use a class with a \
                            standby copy, whose backups need no pause";

/// One backup of a group of PVCs that must be consistent with each other.
pub(super) struct BackupJob<'a> {
    pub claim_copies: &'a ClaimCopies,
    pub freezer: &'a Freezer,
    pub node: &'a str,
    pub sources: &'a [BackupSource],
    /// The backup's name.
    pub name: String,
    pub max_pause: Duration,
    /// Whether other nodes capture their volumes at the same instant.
    pub is_synchronized: bool,
}

/// A volume that is ready for the point-in-time capture.
enum PreparedVolume {
    Directory(Box<PreCopy>),
    Disk(BtrfsDisk),
}

/// A volume's point-in-time capture.
enum CapturedVolume {
    Directory(Box<minipod_backup::VolumeCapture>),
    Disk(SyncPoint, BackupSnapshot),
}

/// Converts a backup error to a gRPC status. Errors caused by the volume's own files are not retryable.
fn backup_error_status(error: minipod_backup::Error) -> Status {
    if error.is_about_volume() { Status::failed_precondition(crate::report::chain(&error)) } else { failed(error) }
}

pub(super) fn open(input: Reader, output: Output, password: &Password) -> Result<Repository, Status> {
    let opened = Repository::open(minipod_backup::remote(input, output), &password.0).map_err(failed)?;
    opened.ok_or_else(|| Status::not_found("the destination has no repository for this namespace"))
}

impl BackupJob<'_> {
    pub fn save(&self, password: &Password, link: OperationChannel) -> Result<(), Status> {
        let sources = self.sources;
        let OperationChannel { input, output, mut orders, progress, stop } = link;
        let repository = open(input, output.clone(), password)?;
        let dirs = sources.iter().map(|source| self.directory(source)).collect::<Result<Vec<_>, _>>()?;
        let mut prepared = Vec::new();
        let mut saved_paths = Vec::new();
        let mut volumes = Vec::new();
        for (source, dir) in sources.iter().zip(&dirs) {
            let Some(wanted) = &source.host_paths else {
                let volume = ReadableVolume::open(dir).map_err(failed)?;
                prepared.push(self.prepare(&repository, source, &volume, &progress, &stop)?);
                volumes.push(volume);
                saved_paths.push(None);
                continue;
            };

            let existing = ExistingPaths::find(self.claim_copies, &source.claim, wanted)?;
            let mut tree = self.tree(source, PathBuf::from(&wanted.root), existing.sync()?, &stop);
            tree.entries = Some(existing.paths.entries.clone());
            prepared.push(pre_copy(&repository, source, &tree, &progress)?);
            saved_paths.push(Some(existing.paths));
        }

        let (captured_ms, captured) = if !self.is_synchronized {
            self.capture(prepared, &dirs)?
        } else if volumes.iter().any(|volume| volume.complete_until_ms.is_some()) {
            return Err(Status::failed_precondition(format!("the disk of node {} has only older data", self.node)));
        } else {
            self.capture_with_other_nodes(prepared, &dirs, &output, &mut orders)?
        };
        let time_ms = volumes.iter().filter_map(|volume| volume.complete_until_ms).fold(captured_ms, i64::min);

        let mut snapshots = Vec::new();
        for ((source, captured), host_paths) in sources.iter().zip(captured).zip(saved_paths) {
            let saved = match captured {
                CapturedVolume::Directory(instant) => repository.save_capture(*instant, progress.clone()),
                CapturedVolume::Disk(sync, snapshot) => {
                    let tree = self.tree(source, snapshot.path(), sync, &stop);
                    repository.save_quiesced(&tree, source.parent.as_deref(), progress.clone())
                }
            };
            let SavedVolume { snapshot, bytes, files, disk_bytes, entry_bytes, .. } =
                saved.map_err(backup_error_status)?;
            snapshots.push(SavedClaim {
                snapshot,
                bytes,
                files,
                disk_bytes: Some(disk_bytes),
                host_paths,
                entry_bytes,
            });
        }

        report(&output, &Report::Saved { time_ms, snapshots })
    }

    /// A PVC that stands for host paths has data even before its first pod.
    fn directory(&self, source: &BackupSource) -> Result<PathBuf, Status> {
        match source.host_paths {
            Some(_) => self.claim_copies.directory(&source.claim),
            None => self.claim_copies.existing(&source.claim),
        }
    }

    fn tree(&self, source: &BackupSource, root: PathBuf, sync: SyncPoint, stop: &Arc<AtomicBool>) -> SourceVolume {
        let claim = source.claim.name.clone();
        let mut exclude = source.exclude.clone();
        exclude.push(RESTORE_DIRECTORY.to_owned());

        SourceVolume {
            root,
            entries: None,
            claim,
            backup: self.name.clone(),
            host: self.node.to_owned(),
            scratch: self.claim_copies.writable_directory(),
            sync,
            exclude,
            stop: stop.clone(),
        }
    }

    fn prepare(
        &self,
        repository: &Repository,
        source: &BackupSource,
        volume: &ReadableVolume,
        progress: &Arc<AtomicU64>,
        stop: &Arc<AtomicBool>,
    ) -> Result<PreparedVolume, Status> {
        let dir = &volume.root;
        let takes_snapshots = |disk: &BtrfsDisk| !disk.is_read_only() && !disk.is_on_failed_disk();
        let Some(disk) = BtrfsDisk::of_directory(dir).filter(takes_snapshots) else {
            let tree = self.tree(source, dir.to_owned(), SyncPoint::make(dir).map_err(failed)?, stop);
            return pre_copy(repository, source, &tree, progress);
        };
        BackupSnapshot::sweep(&disk);
        Ok(PreparedVolume::Disk(disk))
    }

    /// Captures all volumes at the same point in time, and also returns that time.
    fn capture(&self, prepared: Vec<PreparedVolume>, dirs: &[PathBuf]) -> Result<(i64, Vec<CapturedVolume>), Status> {
        if let [PreparedVolume::Disk(_)] = prepared[..] {
            return capture_all(prepared, dirs, Instant::now() + self.max_pause);
        }
        self.while_frozen(dirs, |deadline| capture_all(prepared, dirs, deadline))
    }

    /// As [`Self::capture`]. The pods stay frozen until those of all nodes are, so all captures show one instant.
    fn capture_with_other_nodes(
        &self,
        prepared: Vec<PreparedVolume>,
        dirs: &[PathBuf],
        output: &Output,
        orders: &mut Orders,
    ) -> Result<(i64, Vec<CapturedVolume>), Status> {
        report(output, &Report::Prepared)?;
        orders.expect(Order::Freeze, None).map_err(failed)?;

        self.while_frozen(dirs, |deadline| {
            report(output, &Report::Frozen)?;
            let captured = capture_all(prepared, dirs, deadline)?;
            orders.expect(Order::Thaw, Some(deadline)).map_err(failed)?;
            Ok(captured)
        })
    }

    fn while_frozen<T>(&self, dirs: &[PathBuf], work: impl FnOnce(Instant) -> Result<T, Status>) -> Result<T, Status> {
        let with_paths =
            self.sources.iter().filter_map(|source| Some((&*source.claim.namespace, source.host_paths.as_ref()?)));
        let pause = ClaimPause {
            host_paths: &Vec::from_iter(with_paths),
            claim_copies: self.claim_copies,
            freezer: self.freezer,
            limit: self.max_pause,
            advice: PAUSE_ADVICE,
        };
        let paths: Vec<&Path> = dirs.iter().map(PathBuf::as_path).collect();
        pause.run(&paths, work)
    }
}

fn pre_copy(
    repository: &Repository,
    source: &BackupSource,
    tree: &SourceVolume,
    progress: &Arc<AtomicU64>,
) -> Result<PreparedVolume, Status> {
    let draft = repository.save_pre_copy(tree, source.parent.as_deref(), progress.clone());
    Ok(PreparedVolume::Directory(Box::new(draft.map_err(backup_error_status)?)))
}

fn capture_all(
    prepared: Vec<PreparedVolume>,
    dirs: &[PathBuf],
    deadline: Instant,
) -> Result<(i64, Vec<CapturedVolume>), Status> {
    let time_ms = Time::from(minipod_clock::now()).unix_ms();
    let mut captured = Vec::new();
    for (prepared, dir) in prepared.into_iter().zip(dirs) {
        captured.push(match prepared {
            PreparedVolume::Directory(draft) => {
                CapturedVolume::Directory(Box::new(draft.capture(deadline).map_err(backup_error_status)?))
            }
            PreparedVolume::Disk(disk) => {
                CapturedVolume::Disk(SyncPoint::now(), BackupSnapshot::make(disk, dir).map_err(failed)?)
            }
        });
    }
    Ok((time_ms, captured))
}

/// Identifies a volume within a backup.
pub(super) struct RestoreSource {
    pub snapshot: String,
    /// The name of the PVC that was backed up.
    pub source: String,
    pub password: Password,
}

pub(super) fn restore(
    claim_copies: &ClaimCopies,
    claim: &CopyName,
    from: &RestoreSource,
    link: OperationChannel,
) -> Result<(), Status> {
    let OperationChannel { input, output, mut orders, progress, .. } = link;
    let repository = open(input, output.clone(), &from.password)?;
    claim_copies.discard_partial(claim)?;
    let into = claim_copies.provide_partial(claim)?;
    let restored = repository.restore_tree(&from.snapshot, &from.source, &into, progress);

    if let Err(error) = restored {
        claim_copies.discard_partial(claim)?;
        if error.is_damage() {
            report(&output, &Report::Damaged { part: error.suspect_id_prefix() })?;
        }
        let advice = "if the repository is damaged, minictl backup verify shows it";
        return Err(Status::internal(format!("{} ({advice})", crate::report::chain(&error))));
    }

    report(&output, &Report::Passed { sent_bytes: 0 })?;
    let dir = claim_copies.seal_partial(claim, orders.seal().map_err(failed)?)?;
    report(&output, &Report::Sealed { path: dir.to_string_lossy().into_owned() })
}

pub(super) fn restore_host_paths(
    restore: &HostRestore<'_>,
    password: &Password,
    link: OperationChannel,
) -> Result<(), Status> {
    let OperationChannel { input, output, mut orders, progress, .. } = link;
    let repository = open(input, output.clone(), password)?;

    let sealed = restore
        .stage(&repository, &progress, &output)
        .and_then(|()| report(&output, &Report::Passed { sent_bytes: 0 }))
        .and_then(|()| restore.seal(orders.seal().map_err(failed)?));

    // The next attempt stages everything again. After a seal, there is no partial journal.
    restore.claim_copies.journals(restore.claim)?.discard(JournalName::Partial);
    report(&output, &sealed?)
}

pub(super) fn serve_directory(path: &Path, link: OperationChannel) -> Result<(), Status> {
    if !path.is_absolute() || !path.is_dir() {
        let advice = "create it, or mount its disk";
        return Err(Status::failed_precondition(format!("the directory {} does not exist: {advice}", path.display())));
    }
    link.report(&Report::Passed { sent_bytes: 0 })?;
    minipod_backup::serve_destination(&*minipod_backup::directory(path), link.input, link.output).map_err(failed)
}
