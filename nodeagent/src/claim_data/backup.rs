//! Saves claims in a repository, and restores them. The API server gives access to the files of that one repository, so
//! a node never learns where backups are kept, nor the keys of S3.
//!
//! A plain directory is saved twice: first while its pods run, and then as of the instant at which they are frozen.
//! The freeze lasts only for a local copy of the files that have changed meanwhile. A disk needs only a snapshot.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant, SystemTime};

use minipod_backup::{Draft, Repository, Saved, Tree};
use minipod_component_base::blocking_pipe::Reader;
use minipod_podshim::file_error::file_error;
use minipod_proto::claim_work::{BackupSource, CopyName, Password, Report, SavedClaim};
use minipod_proto::v1::Time;
use minipod_tree_copy::SyncPoint;
use tonic::Status;

use super::link::{Link, Output, failed, report};
use super::places::{Places, rename_new};
use super::standby::while_frozen;
use crate::freezer::Freezer;
use crate::volumes::claims;
use crate::volumes::disk::Disk;

/// The snapshots for backups have this prefix, and then the time in milliseconds.
const SNAPSHOT_PREFIX: &str = "backup-";
/// A snapshot of this age is left over from an agent that has died.
const ABANDONED_MS: i64 = 24 * 3_600_000;

/// One backup of claims that belong together.
pub(super) struct Job<'a> {
    pub places: &'a Places,
    pub freezer: &'a Freezer,
    pub node: &'a str,
    /// The backup's name.
    pub name: String,
    pub max_pause: Duration,
}

/// A claim before the instant.
enum Prepared {
    Directory(Box<Draft>),
    Disk(Disk),
}

/// A claim as of the instant.
enum Captured {
    Directory(Box<minipod_backup::Instant>),
    Disk(Snapshot),
}

/// A snapshot that is deleted when this is dropped.
struct Snapshot {
    disk: Disk,
    name: String,
    sync: SyncPoint,
}

impl Drop for Snapshot {
    fn drop(&mut self) {
        if let Err(error) = self.disk.delete_subvolume(&self.name) {
            tracing::warn!(error = crate::report::chain(&error), "the snapshot for a backup stays");
        }
    }
}

fn now_ms() -> i64 {
    Time::from(SystemTime::now()).unix_ms()
}

fn open(input: Reader, output: Output, password: &Password) -> Result<Repository, Status> {
    let opened = Repository::open(minipod_backup::remote(input, output), &password.0).map_err(failed)?;
    opened.ok_or_else(|| Status::not_found("the destination has no repository for this namespace"))
}

impl Job<'_> {
    pub fn save(&self, sources: &[BackupSource], password: &Password, link: Link) -> Result<(), Status> {
        let Link { input, output, progress, .. } = link;
        let repository = open(input, output.clone(), password)?;
        let dirs = sources.iter().map(|source| self.places.existing(&source.claim)).collect::<Result<Vec<_>, _>>()?;
        let mut prepared = Vec::new();
        for (source, dir) in sources.iter().zip(&dirs) {
            prepared.push(self.prepare(&repository, source, dir, &progress)?);
        }
        let (time_ms, captured) = self.capture(prepared, &dirs)?;
        let mut snapshots = Vec::new();
        for (source, captured) in sources.iter().zip(captured) {
            let saved = match captured {
                // The first pass has counted these bytes.
                Captured::Directory(instant) => repository.save_instant(*instant, Arc::default()),
                Captured::Disk(snapshot) => {
                    let tree = self.tree(source, snapshot.disk.top.join(&snapshot.name), snapshot.sync);
                    let draft = repository.save_tree(&tree, source.parent.as_deref(), progress.clone());
                    draft.map(|draft| draft.saved().clone())
                }
            };
            let Saved { snapshot, bytes, files, .. } = saved.map_err(failed)?;
            snapshots.push(SavedClaim { snapshot, bytes, files });
        }
        report(&output, &Report::Saved { time_ms, snapshots })
    }

    fn tree(&self, source: &BackupSource, root: PathBuf, sync: SyncPoint) -> Tree {
        let claim = source.claim.name.clone();
        Tree { root, claim, backup: self.name.clone(), host: self.node.to_owned(), scratch: self.places.claims(), sync }
    }

    fn prepare(
        &self,
        repository: &Repository,
        source: &BackupSource,
        dir: &Path,
        progress: &Arc<AtomicU64>,
    ) -> Result<Prepared, Status> {
        let Some(disk) = Disk::of_directory(dir) else {
            let tree = self.tree(source, dir.to_owned(), SyncPoint::make(dir).map_err(failed)?);
            let draft = repository.save_tree(&tree, source.parent.as_deref(), progress.clone()).map_err(failed)?;
            return Ok(Prepared::Directory(Box::new(draft)));
        };
        for name in disk.subvolumes(SNAPSHOT_PREFIX) {
            if name[SNAPSHOT_PREFIX.len()..].parse().is_ok_and(|made_ms: i64| made_ms + ABANDONED_MS < now_ms()) {
                disk.delete_subvolume(&name).map_err(failed)?;
            }
        }
        Ok(Prepared::Disk(disk))
    }

    /// Captures all claims as of one instant. Returns its time too.
    fn capture(&self, prepared: Vec<Prepared>, dirs: &[PathBuf]) -> Result<(i64, Vec<Captured>), Status> {
        let needs_freeze = !matches!(prepared[..], [Prepared::Disk(_)]);
        let capture_all = || {
            let time_ms = now_ms();
            let deadline = Instant::now() + self.max_pause;
            let capture = |(prepared, dir): (Prepared, &PathBuf)| match prepared {
                Prepared::Directory(draft) => match draft.capture(deadline) {
                    Ok(instant) => Ok(Captured::Directory(Box::new(instant))),
                    Err(_) if Instant::now() >= deadline => Err(self.too_slow()),
                    Err(error) => Err(failed(error)),
                },
                Prepared::Disk(disk) => {
                    let snapshot =
                        Snapshot { disk, name: format!("{SNAPSHOT_PREFIX}{time_ms}"), sync: SyncPoint::now() };
                    snapshot.disk.snapshot(dir, &snapshot.name, true).map_err(failed)?;
                    Ok(Captured::Disk(snapshot))
                }
            };
            Ok((time_ms, prepared.into_iter().zip(dirs).map(capture).collect::<Result<_, _>>()?))
        };
        let dirs: Vec<&Path> = dirs.iter().map(PathBuf::as_path).collect();
        if needs_freeze { while_frozen(self.places, self.freezer, &dirs, capture_all) } else { capture_all() }
    }

    fn too_slow(&self) -> Status {
        Status::failed_precondition(format!(
            "the pods would be frozen for more than {} s while the changed files are copied: raise \
             spec.maxPauseSeconds, or use a class with a standby copy, whose backups need no pause",
            self.max_pause.as_secs()
        ))
    }
}

/// The place of a claim in a backup.
pub(super) struct Origin {
    pub snapshot: String,
    /// The name of the claim that was saved.
    pub source: String,
    pub password: Password,
}

pub(super) fn restore(places: &Places, claim: &CopyName, from: &Origin, link: Link) -> Result<(), Status> {
    let Link { input, output, mut orders, progress } = link;
    let repository = open(input, output.clone(), &from.password)?;
    let partial = places.partial(claim)?;
    let disk = places.partial_disk(claim)?;
    let discard = || claims::discard(&partial).and_then(|()| disk.delete()).map_err(failed);
    discard()?;
    let into = match claim.disk_bytes {
        Some(size) => disk.provide(size).and_then(|()| disk.create_subvolume(claims::LIVE)),
        None => std::fs::create_dir(&partial).map(|()| partial.clone()).map_err(file_error("create", &partial)),
    };
    let restored = repository.restore_tree(&from.snapshot, &from.source, &into.map_err(failed)?, progress);
    if let Err(error) = restored {
        discard()?;
        let advice = "if the repository is damaged, restic check --read-data shows it";
        return Err(Status::internal(format!("{} ({advice})", crate::report::chain(&error))));
    }
    report(&output, &Report::Passed { sent_bytes: 0 })?;
    let next = claim.at(orders.seal().map_err(failed)?);
    let dir = places.directory(&next)?;
    let sealed = match claim.disk_bytes {
        Some(size) => {
            let own = places.standby_disk(&next)?;
            let named = disk.rename(&own).and_then(|()| own.limit(&own.top.join(claims::LIVE), size));
            named.and_then(|()| own.link(claims::LIVE, &dir))
        }
        None => rename_new(&partial, &dir),
    };
    sealed.map_err(failed)?;
    report(&output, &Report::Sealed { path: dir.to_string_lossy().into_owned() })
}

pub(super) fn serve_directory(path: &Path, link: Link) -> Result<(), Status> {
    if !path.is_absolute() || !path.is_dir() {
        let advice = "create it, or mount its disk";
        return Err(Status::failed_precondition(format!("the directory {} does not exist: {advice}", path.display())));
    }
    link.report(&Report::Passed { sent_bytes: 0 })?;
    minipod_backup::serve_destination(&*minipod_backup::directory(path), link.input, link.output).map_err(failed)
}
