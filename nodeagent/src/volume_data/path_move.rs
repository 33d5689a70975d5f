//! Copies the host paths of an app that moves to another node, see [`PathMoveWork`].
//!
//! The source only reads. The target stages the content beside the paths, and [`crate::volumes::host_restore`] puts it
//! in place after the commit.

use std::fs::Metadata;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};

use minipod_backup::path_of_handle;
use minipod_component_base::hash::fnv1a;
use minipod_fs::file_error;
use minipod_proto::host_paths::HostPaths;
use minipod_proto::volume_work::{CopyName, Ownership, PathKind, PathMoveWork, Report, SurveyedPath};
use minipod_tree_copy::Filter;
use tonic::Status;

use super::channel::{OperationChannel, failed, refused, report};
use super::copies::ClaimCopies;
use super::host_paths::{check, open};
use super::{ClaimData, transfer};
use crate::node::machine::FileSystem;
use crate::volumes::host_disks::{HostDisks, has_no_files};
use crate::volumes::host_restore::{Journal, JournalName, arrival, new_id};

const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

impl ClaimData {
    pub(super) fn perform_path_move(
        &self,
        claim: &CopyName,
        step: PathMoveWork,
        link: OperationChannel,
    ) -> Result<(), Status> {
        let claim_copies = &self.claim_copies;
        match step {
            PathMoveWork::ProvideDirectory => self.with_lock(claim, || {
                self.check_not_deleted(claim)?;
                claim_copies.journals(claim)?.finish(claim.epoch).map_err(refused)?;

                let directory = claim_copies.directory(claim)?;
                std::fs::create_dir_all(&directory).map_err(file_error("create", &directory)).map_err(failed)
            }),
            PathMoveWork::Survey { paths, is_source, measure_ms } => {
                let deadline = Instant::now() + Duration::from_millis(measure_ms);
                let found = paths.iter().map(|path| survey(claim_copies, path, is_source, deadline));
                link.report(&Report::Surveyed(found.collect::<Result<_, _>>()?))
            }
            PathMoveWork::Digest { path } => {
                let (root, filter) = open_tree(claim_copies, &path)?;
                link.report(&Report::Digest(
                    minipod_tree_copy::digest(&path_of_handle(&root), &filter).map_err(failed)?,
                ))
            }
            PathMoveWork::Stage { companions, paths } => self.with_partial_lock(claim, || {
                self.check_not_deleted(claim)?;
                stage(claim_copies, claim, companions, &paths)
            }),
            PathMoveWork::Send { path } => {
                let (root, filter) = open_tree(claim_copies, &path)?;
                // The senders of the PVCs check that the pods have stopped.
                transfer::send_passes(&path_of_handle(&root), filter, &claim_copies.scratch(), link, || Ok(()))
            }
            PathMoveWork::Receive { path, kind } => {
                let uid = format!("{}-{:016x}", claim.uid, fnv1a(path.bytes()));
                let lock = CopyName { uid, ..claim.clone() };
                self.with_partial_lock(&lock, || receive(claim_copies, claim, Path::new(&path), kind, link))
            }
            PathMoveWork::Seal { epoch } => {
                for path in staged_journal(claim_copies, claim)?.paths() {
                    check_empty(&path)?;
                }
                claim_copies.journals(claim)?.seal(epoch).map_err(failed)
            }
        }
    }
}

/// Validates absolute paths.
fn checked<'a>(claim_copies: &ClaimCopies, paths: impl IntoIterator<Item = &'a str>) -> Result<HostPaths, Status> {
    let entries = paths.into_iter().map(|path| path.strip_prefix('/').unwrap_or_default().to_owned()).collect();
    let paths = HostPaths { root: "/".to_owned(), entries };

    check(claim_copies, &paths)?;
    Ok(paths)
}

fn survey(claim_copies: &ClaimCopies, text: &str, is_source: bool, deadline: Instant) -> Result<SurveyedPath, Status> {
    checked(claim_copies, [text])?;
    let path = Path::new(text);
    let disks = HostDisks(claim_copies.paths.host_disks());
    if is_source { disks.check(path, "") } else { disks.check_for_restore(path) }.map_err(refused)?;

    let Some(handle) = open(path)? else {
        return Ok(SurveyedPath { path: text.to_owned(), ..SurveyedPath::default() });
    };
    let metadata = path_of_handle(&handle).metadata().map_err(failed)?;
    let kind = kind_of(&metadata);

    let remaining = deadline.saturating_duration_since(Instant::now());
    let bytes = if kind == PathKind::Directory && !remaining.is_zero() {
        minipod_tree_copy::measure(&path_of_handle(&handle), remaining).map_err(failed)?.bytes
    } else {
        metadata.len()
    };

    let boot_id = std::fs::read_to_string(BOOT_ID).map_err(failed)?;
    let parents = path.ancestors().skip(1).filter(|parent| parent.parent().is_some());
    Ok(SurveyedPath {
        path: text.to_owned(),
        kind,
        has_files: !has_no_files(path),
        identity: format!("{}/{}/{}", boot_id.trim(), metadata.dev(), metadata.ino()),
        bytes,
        parents: parents.map(ownership_of).collect::<Result<_, _>>()?,
    })
}

fn kind_of(metadata: &Metadata) -> PathKind {
    if metadata.is_dir() {
        PathKind::Directory
    } else if metadata.is_file() {
        PathKind::File
    } else {
        PathKind::Special
    }
}

fn ownership_of(directory: &Path) -> Result<Ownership, Status> {
    let metadata = directory.metadata().map_err(file_error("look at", directory)).map_err(failed)?;

    Ok(Ownership { uid: metadata.uid(), gid: metadata.gid(), mode: metadata.mode() & 0o7777 })
}

/// A directory with all its files, or the parent of a file with a filter for it.
fn open_tree(claim_copies: &ClaimCopies, text: &str) -> Result<(OwnedFd, Filter), Status> {
    checked(claim_copies, [text])?;
    let path = Path::new(text);
    let gone = || Status::unavailable(format!("{text} no longer exists"));

    let handle = open(path)?.ok_or_else(gone)?;
    if path_of_handle(&handle).is_dir() {
        return Ok((handle, Filter::default()));
    }

    let parent = open(path.parent().unwrap_or(path))?.ok_or_else(gone)?;
    let only_name = path.file_name().map(|name| name.as_bytes().to_owned());
    Ok((parent, Filter { only_name, ..Filter::default() }))
}

/// Writes the partial journal. That of an earlier attempt with the same paths stays, with what it has received.
fn stage(
    claim_copies: &ClaimCopies,
    carrier: &CopyName,
    companions: Vec<String>,
    sources: &[SurveyedPath],
) -> Result<(), Status> {
    let paths = checked(claim_copies, sources.iter().map(|source| source.path.as_str()))?;
    let journals = claim_copies.journals(carrier)?;
    let planned = Journal::plan(&paths, &new_id()).map_err(refused)?;

    let mut journal = match journals.read(JournalName::Partial) {
        Ok(Some(earlier)) if earlier.entries_by_base() == planned.entries_by_base() => earlier,
        _ => {
            journals.discard(JournalName::Partial);
            check_space(&planned, sources)?;
            planned
        }
    };
    journal.companions = companions;
    journals.write(JournalName::Partial, &journal).map_err(failed)?;

    for base in journal.entries_by_base().into_keys() {
        journal.make_staging(base).map_err(refused)?;
    }
    for source in sources {
        let Some(staged) = journal.staged_path(Path::new(&source.path)) else { continue };
        arrival::make_parents(&staged, &source.parents).map_err(refused)?;
    }
    Ok(())
}

fn check_space(journal: &Journal, sources: &[SurveyedPath]) -> Result<(), Status> {
    let bases = journal.entries_by_base();
    let device_of = |base: &Path| base.metadata().ok().map(|found| found.dev());

    for base in bases.keys() {
        let on_same_disk = bases.iter().filter(|(other, _)| device_of(other) == device_of(base));
        let entries: Vec<&String> = on_same_disk.flat_map(|(_, entries)| entries).collect();
        let arriving = sources.iter().filter(|source| entries.iter().any(|entry| source.path[1..] == **entry));
        let needed_bytes: u64 = arriving.map(|source| source.bytes).sum();

        let free_bytes = FileSystem::of(base).map_or(0, |found| found.available_bytes);
        if free_bytes < needed_bytes {
            return Err(Status::failed_precondition(format!(
                "the host paths need {} MiB in {}, but only {} MiB are free",
                needed_bytes.div_ceil(1 << 20),
                base.display(),
                free_bytes >> 20
            )));
        }
    }

    Ok(())
}

fn staged_journal(claim_copies: &ClaimCopies, carrier: &CopyName) -> Result<Journal, Status> {
    let journal = claim_copies.journals(carrier)?.read(JournalName::Partial).map_err(failed)?;

    journal.ok_or_else(|| Status::unavailable("the staged host paths have been discarded"))
}

fn receive(
    claim_copies: &ClaimCopies,
    carrier: &CopyName,
    path: &Path,
    kind: PathKind,
    link: OperationChannel,
) -> Result<(), Status> {
    let OperationChannel { input, output, mut orders, .. } = link;
    let staged = staged_journal(claim_copies, carrier)?.staged_path(path);
    let staged = staged.ok_or_else(|| Status::unavailable(format!("{} is not staged", path.display())))?;
    let root = arrival::open_receiver(&staged, kind).map_err(refused)?;

    let scratch = claim_copies.scratch();
    let await_order = || orders.seal().map(drop);
    if let Err(error) = minipod_tree_copy::receive(&path_of_handle(&root), &scratch, input, output.clone(), await_order)
    {
        if !error.is_disk_full() {
            return Err(failed(error));
        }

        // The node's own pods need the space more than a retry does.
        claim_copies.journals(carrier)?.discard(JournalName::Partial);
        return Err(Status::resource_exhausted(crate::report::chain(&error)));
    }

    if kind == PathKind::File {
        arrival::unwrap_file(&staged).map_err(failed)?;
    }
    report(&output, &Report::Sealed { path: staged.to_string_lossy().into_owned() })
}

fn check_empty(path: &str) -> Result<(), Status> {
    if has_no_files(Path::new(path)) {
        return Ok(());
    }

    Err(Status::failed_precondition(format!("{path} has got other content during the move: move it aside")))
}
