//! Restores one file or directory (a *part*) into a PVC's directory or its host paths, and undoes that. The PVC keeps
//! its epoch. [`crate::volumes::host_restore`] stages the content and exchanges it.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use minipod_backup::{Repository, path_of_handle};
use minipod_fs::file_error;
use minipod_proto::host_paths::{HostPaths, RESTORE_DIRECTORY};
use minipod_proto::volume_work::{CopyName, PartPlacement, PartRestore, Report};
use tonic::Status;

use super::backup;
use super::channel::{OperationChannel, Orders, Output, failed, refused, report};
use super::copies::ClaimCopies;
use super::host_paths::{check_for_restore, check_space};
use crate::volumes::host_restore::{Journal, JournalName, Journals, exists, new_id};
use crate::volumes::quota::Quota;

/// One attempt at a [`PartRestore`].
struct PartJob<'a> {
    claim_copies: &'a ClaimCopies,
    request: &'a PartRestore,
    journals: Journals,
    repository: Repository,
    output: Output,
    progress: Arc<AtomicU64>,
}

pub(super) fn restore(claim_copies: &ClaimCopies, request: &PartRestore, link: OperationChannel) -> Result<(), Status> {
    let OperationChannel { input, output, mut orders, progress, .. } = link;
    let repository = backup::open(input, output.clone(), &request.password)?;
    let journals = claim_copies.journals(&request.claim)?;
    let job = PartJob { claim_copies, request, journals, repository, output, progress };

    job.journals.discard(JournalName::Partial);
    let last = job.journals.finish(request.claim.epoch).map_err(refused)?;
    let outcome = match &request.placement {
        PartPlacement::Replace { by } => job.replace(by, last.as_ref(), &mut orders),
        PartPlacement::Add { beside } => job.add(beside),
    };

    job.journals.discard(JournalName::Partial);
    report(&job.output, &outcome?)
}

impl PartJob<'_> {
    /// `last` is the PVC's last exchange. It is this request's own if the API server has failed before its commit.
    fn replace(&self, by: &str, last: Option<&Journal>, orders: &mut Orders) -> Result<Report, Status> {
        let claim = &self.request.claim;
        let is_done = last.is_some_and(|journal| journal.by == by);
        if !is_done {
            let mut journal = self.stage(&self.paths(&self.request.entry)?)?;
            by.clone_into(&mut journal.by);
            journal.end_staging().map_err(refused)?;
            if journal.paths().is_empty() {
                return Err(Status::unavailable("a pod has deleted the staged content"));
            }
            self.journals.write(JournalName::Partial, &journal).map_err(failed)?;
        }

        report(&self.output, &Report::Passed { sent_bytes: 0 })?;
        orders.seal().map_err(failed)?;

        let directory = self.claim_copies.directory(claim)?;
        if !is_done {
            self.claim_copies.check_unused(&directory)?;
            self.journals.seal(claim.epoch).map_err(failed)?;
            self.journals.finish(claim.epoch).map_err(refused)?;
        }
        Ok(Report::Sealed { path: directory.to_string_lossy().into_owned() })
    }

    fn add(&self, beside: &str) -> Result<Report, Status> {
        let entry = self.request.entry.as_str();
        let is_missing = !self.has(entry)?;
        if !is_missing && self.has(beside)? {
            let message = format!("{entry} has been restored already, as {beside}: for a new copy, delete that one");
            return Err(Status::failed_precondition(message));
        }

        let target = if is_missing { entry } else { beside };
        let paths = self.paths(target)?;
        let journal = self.stage(&paths)?;
        report(&self.output, &Report::Passed { sent_bytes: 0 })?;
        journal.add(entry).map_err(refused)?;

        let shown =
            |entry: &str| if self.request.host_root.is_some() { paths.path_of(entry) } else { entry.to_owned() };
        let untouched = if is_missing { Vec::new() } else { vec![shown(entry)] };
        Ok(Report::Replaced { paths: vec![shown(target)], kept_in: Vec::new(), untouched })
    }

    fn has(&self, entry: &str) -> Result<bool, Status> {
        exists(Path::new(&self.paths(entry)?.path_of(entry))).map_err(refused)
    }

    /// An entry of the PVC's host paths or of its directory, if it may be written.
    fn paths(&self, entry: &str) -> Result<HostPaths, Status> {
        let entries = vec![entry.to_owned()];
        if let Some(root) = &self.request.host_root {
            let paths = HostPaths { root: root.clone(), entries };
            return check_for_restore(self.claim_copies, &paths).map(|()| paths);
        }

        // The directory of a PVC with a standby copy is a link.
        let directory = self.claim_copies.existing(&self.request.claim)?;
        let root = directory.canonicalize().map_err(file_error("find", &directory)).map_err(failed)?;
        let paths = HostPaths { root: root.to_string_lossy().into_owned(), entries };
        paths.validate().map_err(|problem| Status::invalid_argument(problem.to_string()))?;
        Ok(paths)
    }

    /// Writes the backup's content to the file system of `target`.
    fn stage(&self, target: &HostPaths) -> Result<Journal, Status> {
        let PartRestore { entry, snapshot, source, whole_bytes, .. } = self.request;
        let measured = self.repository.measure_entry(snapshot, source, entry);
        let Some(bytes) = measured.map_err(|error| self.repository_error(error))? else {
            let message = format!("the backup has no {entry} in PVC {source}: check the path, or name another backup");
            return Err(Status::failed_precondition(message));
        };

        // Only the size of the whole snapshot leaves out holes and hard links.
        let needed_bytes = bytes.min(whole_bytes.unwrap_or(u64::MAX));
        let journal = Journal::plan(target, &new_id()).map_err(refused)?;
        check_space(&journal, entry, needed_bytes)?;
        self.check_quota(needed_bytes)?;
        self.journals.write(JournalName::Partial, &journal).map_err(failed)?;

        let entries = std::slice::from_ref(entry);
        for base in journal.entries_by_base().into_keys() {
            let staging = journal.make_staging(base).map_err(refused)?;
            let into = path_of_handle(&staging);
            let restored = self.repository.restore_entries(snapshot, source, entries, &into, self.progress.clone());
            restored.map_err(|error| self.repository_error(error))?;
        }

        Ok(journal)
    }

    /// Filling a volume up to its size would make the writes of its pods fail.
    fn check_quota(&self, needed_bytes: u64) -> Result<(), Status> {
        let claim = &self.request.claim;
        let Some(quota) = Quota::of_directory(&self.claim_copies.directory(claim)?).map_err(failed)? else {
            return Ok(());
        };

        let free_bytes = quota.limit_bytes.saturating_sub(quota.used_bytes);
        if free_bytes < needed_bytes {
            return Err(Status::failed_precondition(format!(
                "the restore needs {} MiB beside the present content, but PVC {} has only {} MiB free: raise its size",
                needed_bytes.div_ceil(1 << 20),
                claim.name,
                free_bytes >> 20
            )));
        }
        Ok(())
    }

    /// Also reports any corruption.
    fn repository_error(&self, error: minipod_backup::Error) -> Status {
        if error.is_damage()
            && let Err(status) = report(&self.output, &Report::Damaged { part: error.suspect_id_prefix() })
        {
            return status;
        }

        failed(error)
    }
}

/// See [`minipod_proto::volume_work::HostPathWork::UndoPart`].
pub(super) fn undo(claim_copies: &ClaimCopies, claim: &CopyName, by: Option<String>) -> Result<(), Status> {
    let journals = claim_copies.journals(claim)?;
    let last = journals.finish(claim.epoch).map_err(refused)?;
    // The move of an app leaves a journal too.
    let Some(last) = last.filter(|journal| !journal.by.is_empty()) else {
        return Err(Status::failed_precondition(format!(
            "PVC {} has moved since its restore: the replaced content is in its directory {RESTORE_DIRECTORY}",
            claim.name
        )));
    };

    let mut reversed = last.reversed(&new_id()).map_err(refused)?;
    match by {
        Some(by) if by != last.by => reversed.by = by,
        _ => return Ok(()),
    }

    claim_copies.check_unused(&claim_copies.directory(claim)?)?;
    journals.write_undo(claim.epoch, &reversed).map_err(failed)?;
    journals.finish(claim.epoch).map(drop).map_err(refused)
}
