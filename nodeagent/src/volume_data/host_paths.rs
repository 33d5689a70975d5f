//! Operations on the host paths that a PVC stands for: finds, measures and restores them.
//! `backup.rs` saves them, and [`crate::volumes::host_restore`] puts restored content in place.

use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

use minipod_backup::{Repository, open_without_links, path_of_handle};
use minipod_fs::file_error;
use minipod_proto::host_paths::HostPaths;
use minipod_proto::volume_work::{CopyName, InspectedClaim, Inspection, Report};
use minipod_tree_copy::{SyncPoint, Timestamp};
use tonic::Status;

use super::channel::{Output, failed, refused, report};
use super::copies::ClaimCopies;
use crate::node::machine::FileSystem;
use crate::volumes::claims;
use crate::volumes::claims::rename_new;
use crate::volumes::host_disks::{HostDisks, has_no_files};
use crate::volumes::host_restore::{Journal, JournalName, new_id};

pub(super) fn locate(path: &str, device: u64, inode: u64) -> Report {
    let found = Path::new("/").join(path).metadata();
    Report::Located { is_same_file: found.is_ok_and(|found| found.dev() == device && found.ino() == inode) }
}

/// The outermost entries that exist on this node.
pub(super) struct ExistingPaths {
    pub paths: HostPaths,
    /// Each entry's directory: the entry itself, or the parent of a file.
    directories: Vec<OwnedFd>,
    /// The size of each entry that is no directory.
    file_bytes: Vec<Option<u64>>,
}

impl ExistingPaths {
    /// Fails if there are none, because an empty backup would displace good ones.
    pub fn find(claim_copies: &ClaimCopies, claim: &CopyName, wanted: &HostPaths) -> Result<ExistingPaths, Status> {
        check(claim_copies, wanted)?;
        claim_copies.journals(claim)?.finish(claim.epoch).map_err(refused)?;

        let paths = HostPaths { root: wanted.root.clone(), entries: Vec::new() };
        let mut existing = ExistingPaths { paths, directories: Vec::new(), file_bytes: Vec::new() };
        for entry in wanted.outermost() {
            let path = wanted.path_of(entry);
            let path = Path::new(&path);
            HostDisks(claim_copies.paths.host_disks()).check(path, "").map_err(refused)?;
            let Some(handle) = open(path)? else { continue };

            let metadata = path_of_handle(&handle).metadata().map_err(failed)?;
            let directory = if metadata.is_dir() { Some(handle) } else { open(path.parent().unwrap_or(path))? };
            let Some(directory) = directory else { continue };

            existing.paths.entries.push(entry.to_owned());
            existing.directories.push(directory);
            existing.file_bytes.push((!metadata.is_dir()).then_some(metadata.len()));
        }

        if existing.directories.is_empty() {
            let listed = wanted.absolute().join(", ");
            return Err(Status::failed_precondition(format!("none of the PVC's host paths exists: {listed}")));
        }
        Ok(existing)
    }

    /// Syncs the file systems of all entries. If one of them has unreliable ctimes, the result trusts none.
    pub fn sync(&self) -> Result<SyncPoint, Status> {
        let mut point = SyncPoint::now();
        let mut synced = Vec::new();
        for directory in self.directories.iter().map(path_of_handle) {
            let device = directory.metadata().map_err(failed)?.dev();
            if synced.contains(&device) {
                continue;
            }

            synced.push(device);
            let own = SyncPoint::make(&directory).map_err(failed)?;
            if !own.trusts_ctime(Timestamp::default()) {
                point = own;
            }
        }

        Ok(point)
    }

    pub fn measure(&self, limit: Duration) -> Result<Inspection, Status> {
        let deadline = Instant::now() + limit;
        let mut total = InspectedClaim { exists: true, is_complete: true, ..InspectedClaim::default() };
        for (directory, file_bytes) in self.directories.iter().zip(&self.file_bytes) {
            let remaining = deadline.saturating_duration_since(Instant::now());
            let usage = match *file_bytes {
                Some(bytes) => minipod_tree_copy::Usage { bytes, files: 1, is_complete: true, ..Default::default() },
                // The backup reports an obstacle such as a mount point, unless its plan excludes that path.
                None => minipod_tree_copy::measure(&path_of_handle(directory), remaining).unwrap_or_default(),
            };

            total.bytes += usage.bytes;
            total.files += usage.files;
            total.is_complete &= usage.is_complete;
        }

        Ok(Inspection { claims: vec![total], ..Inspection::default() })
    }
}

/// A restore of host paths, up to the point where the API server may commit it.
pub(super) struct HostRestore<'a> {
    pub claim_copies: &'a ClaimCopies,
    pub claim: &'a CopyName,
    pub paths: &'a HostPaths,
    pub snapshot: &'a str,
    /// The name of the PVC that was backed up.
    pub source: &'a str,
    /// 0 if it is not known.
    pub needed_bytes: u64,
    /// Whether the paths that have files stay as they are.
    pub keeps_files: bool,
}

impl HostRestore<'_> {
    /// Writes the backup's content beside the paths. `output` gets a report of any corruption.
    pub fn stage(&self, repository: &Repository, progress: &Arc<AtomicU64>, output: &Output) -> Result<(), Status> {
        check_for_restore(self.claim_copies, self.paths)?;

        let journals = self.claim_copies.journals(self.claim)?;
        journals.discard(JournalName::Partial);

        let mut paths = self.paths.clone();
        let has_files = |entry: &mut String| self.keeps_files && !has_no_files(Path::new(&self.paths.path_of(entry)));
        let untouched = paths.entries.extract_if(.., has_files).map(|entry| self.paths.path_of(&entry)).collect();

        let mut journal = Journal::plan(&paths, &new_id()).map_err(refused)?;
        journal.untouched = untouched;
        check_space(&journal, &self.paths.root, self.needed_bytes)?;
        journals.write(JournalName::Partial, &journal).map_err(failed)?;

        for (base, entries) in journal.entries_by_base() {
            let staging = journal.make_staging(base).map_err(refused)?;
            let into = path_of_handle(&staging);
            let restored = repository.restore_entries(self.snapshot, self.source, &entries, &into, progress.clone());

            if let Err(error) = restored {
                if error.is_damage() {
                    report(output, &Report::Damaged { part: error.suspect_id_prefix() })?;
                }
                return Err(failed(error));
            }
        }

        journal.end_staging().map_err(refused)?;
        if journal.paths().is_empty() && journal.untouched.is_empty() {
            let listed = self.paths.absolute().join(", ");
            return Err(Status::failed_precondition(format!("the backup has none of these paths: {listed}")));
        }
        journals.write(JournalName::Partial, &journal).map_err(failed)
    }

    /// Creates the PVC's empty directory of this epoch, and ties the staged content to it.
    pub fn seal(&self, epoch: u64) -> Result<Report, Status> {
        let partial = self.claim_copies.partial(self.claim)?;
        let directory = self.claim_copies.directory(&self.claim.at(epoch))?;
        if directory.exists() {
            return Err(Status::unavailable(format!("{} exists already", directory.display())));
        }

        self.claim_copies.journals(self.claim)?.seal(epoch).map_err(failed)?;
        claims::discard(&partial).map_err(failed)?;
        std::fs::create_dir(&partial).map_err(file_error("create", &partial)).map_err(failed)?;
        rename_new(&partial, &directory).map_err(failed)?;
        Ok(Report::Sealed { path: directory.to_string_lossy().into_owned() })
    }
}

/// See [`minipod_proto::volume_work::HostPathWork::Undo`].
pub(super) fn undo(claim_copies: &ClaimCopies, claim: &CopyName, next_epoch: Option<u64>) -> Result<(), Status> {
    let journals = claim_copies.journals(claim)?;
    let Some(last) = journals.finish(claim.epoch).map_err(refused)? else {
        return Err(Status::not_found(format!("no restore has replaced the host paths of PVC {}", claim.name)));
    };

    let reversed = last.reversed(&new_id()).map_err(refused)?;
    match next_epoch {
        Some(epoch) => journals.write(JournalName::Epoch(epoch), &reversed).map_err(failed),
        None => Ok(()),
    }
}

/// See [`minipod_proto::volume_work::HostPathWork::Finish`].
pub(super) fn finish(claim_copies: &ClaimCopies, claim: &CopyName) -> Result<Report, Status> {
    let journal = claim_copies.journals(claim)?.finish(claim.epoch).map_err(refused)?;

    let paths = journal.as_ref().map(Journal::paths).unwrap_or_default();
    let kept_in = journal.as_ref().map(Journal::kept_in).unwrap_or_default();
    Ok(Report::Replaced { paths, kept_in, untouched: journal.map(|journal| journal.untouched).unwrap_or_default() })
}

/// Fails unless the staged content of a journal fits beside the present content.
pub(super) fn check_space(journal: &Journal, what: &str, needed_bytes: u64) -> Result<(), Status> {
    let nearest = |base: &Path| base.ancestors().find_map(FileSystem::of);
    let file_systems = journal.entries_by_base().into_keys().filter_map(nearest);
    let free_bytes: u64 = file_systems.map(|found| found.available_bytes).sum();

    if free_bytes < needed_bytes {
        return Err(Status::failed_precondition(format!(
            "the restore needs {} MiB beside the present content of {what}, but only {} MiB are free",
            needed_bytes.div_ceil(1 << 20),
            free_bytes >> 20
        )));
    }
    Ok(())
}

/// As [`check`]. It also fails if a disk of the paths is not mounted.
pub(super) fn check_for_restore(claim_copies: &ClaimCopies, paths: &HostPaths) -> Result<(), Status> {
    check(claim_copies, paths)?;

    let disks = HostDisks(claim_copies.paths.host_disks());
    paths.absolute().iter().try_for_each(|path| disks.check_for_restore(Path::new(path))).map_err(refused)
}

/// The agent's own volumes belong to other tenants, and a restore would move them aside.
pub(super) fn check(claim_copies: &ClaimCopies, paths: &HostPaths) -> Result<(), Status> {
    paths.validate().map_err(|problem| Status::invalid_argument(problem.to_string()))?;

    let own = claim_copies.claims();
    let own = own.canonicalize().unwrap_or(own);
    match paths.absolute().into_iter().find(|path| own.starts_with(path) || Path::new(path).starts_with(&own)) {
        Some(path) => {
            Err(Status::failed_precondition(format!("{path} overlaps the node's volumes in {}", own.display())))
        }
        None => Ok(()),
    }
}

pub(super) fn open(path: &Path) -> Result<Option<OwnedFd>, Status> {
    open_without_links(path).map_err(file_error("open", path)).map_err(refused)
}
