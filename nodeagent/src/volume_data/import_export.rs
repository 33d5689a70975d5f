//! This node's end of `minictl volume import` and `export`. [`minipod_proto::volume_transfer`] describes the protocol.
//!
//! An import fills the PVC's partial copy, which is then *sealed* like that of a restore. Only
//! a repeated import writes to the PVC's own directory, and only if that holds nothing but the earlier import.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use minipod_component_base::blocking_pipe::closed;
use minipod_fs::file_error;
use minipod_proto::v1::{TunnelFrame, tunnel_frame::Frame};
use minipod_proto::volume_transfer::{ClaimContent, NewEntry, SentTree, TransferReport, TransferWork};
use minipod_proto::volume_work::{self, CopyName};
use minipod_tree_copy::{
    Addition, Content, Destination, Ending, Filter, Incoming, Memory, OpenDirectory, Outgoing, Totals,
};
use tonic::Status;

use super::ClaimData;
use super::channel::{OperationChannel, failed};
use crate::volumes::failed_disk::ReadableVolume;

/// The subdirectory of `claims` that remembers the trees of earlier transfers.
const MEMORIES: &str = ".transfers";
/// The time limit for measuring a tree. If it runs out, the progress shows no total.
const MEASURE_LIMIT: Duration = Duration::from_secs(2);
/// How long to wait for a pod whose object is gone. After a forced deletion, it keeps running briefly.
const POD_END_TIMEOUT: Duration = Duration::from_secs(15);
const POD_END_INTERVAL: Duration = Duration::from_millis(50);
/// The mode of a new volume, as for the directory that a pod would get.
const EMPTY_VOLUME_MODE: u32 = 0o777;

impl ClaimData {
    /// Performs one end of a transfer.
    ///
    /// # Errors
    /// When a check or the copy fails. The message is meant for the user.
    pub fn transfer(&self, work: TransferWork, mut link: OperationChannel) -> Result<(), Status> {
        let link = &mut link;
        match work {
            TransferWork::Examine { claim, origin } => {
                report(link, &TransferReport::Examined(self.examine(&claim, &origin)?))
            }
            TransferWork::SendClaim { claim, sub_path, is_live, owner } => {
                let dir = self.claim_copies.existing(&claim)?;
                if !is_live {
                    self.wait_until_unused(&dir)?;
                }

                let volume = ReadableVolume::open(&dir).map_err(failed)?;
                let root = OpenDirectory::below(&volume.root, sub_path.as_ref()).map_err(copy_failed)?;
                let memory = self.memory(&format!("send claim {} {owner:?} {sub_path}", claim.uid))?;
                let ending = if is_live { Ending::Complete } else { Ending::CompleteIfUnchanged };
                send(&root, &memory, owner, ending, link)
            }
            TransferWork::SendHostPath { path, is_live } => {
                if self.real_claims_directory().starts_with(&path) {
                    return Err(Status::invalid_argument(format!("{path} contains the node's volumes")));
                }

                let root = OpenDirectory::below("/".as_ref(), &self.source_of(&path, is_live)?).map_err(copy_failed)?;
                let ending = if is_live { Ending::Incomplete } else { Ending::CompleteIfUnchanged };
                send(&root, &self.memory(&format!("send path {path}"))?, None, ending, link)
            }
            TransferWork::Stage { claim, origin, is_privileged } => {
                self.with_partial_lock(&claim, || self.stage(&claim, &origin, is_privileged, link))
            }
            TransferWork::StageEmpty { claim } => self.with_partial_lock(&claim, || self.stage_empty(&claim, link)),
            TransferWork::Update { claim, origin, is_privileged, was_locked } => {
                self.with_partial_lock(&claim, || self.update(&claim, &origin, is_privileged, was_locked, link))
            }
            TransferWork::AddEntry { claim, entry, is_privileged } => {
                self.with_partial_lock(&claim, || self.add_entry(&claim, &entry, is_privileged, link))
            }
            TransferWork::ReceiveHostPath { path, origin, replaces } => {
                self.receive_host_path(path.as_ref(), &origin, replaces, link)
            }
        }
    }

    /// The key is stored, so it must not change.
    fn memory(&self, key: &str) -> Result<Memory, Status> {
        if self.claim_copies.has_failed_disk() {
            return Ok(Memory::transient(&self.claim_copies.writable_directory()));
        }

        Memory::open(&self.claim_copies.claims().join(MEMORIES), key).map_err(copy_failed)
    }

    /// The partial copy shares it with the directory that it becomes.
    fn memory_of_claim(&self, claim: &CopyName) -> Result<Memory, Status> {
        self.memory(&format!("receive claim {}", claim.uid))
    }

    /// The directory to read for a path of the node. A copy of a volume may be a link or an image file.
    fn source_of(&self, path: &str, is_live: bool) -> Result<PathBuf, Status> {
        let Some(copy) = self.find_copy(path.as_ref())? else { return Ok(path.into()) };
        if !is_live {
            self.wait_until_unused(&copy.path)?;
        }

        copy.content().ok_or_else(|| {
            Status::failed_precondition(format!("{path} has no complete data, or its btrfs image cannot be mounted"))
        })
    }

    fn wait_until_unused(&self, dir: &Path) -> Result<(), Status> {
        let began = Instant::now();
        while let Err(used) = self.claim_copies.check_unused(dir) {
            if began.elapsed() > POD_END_TIMEOUT {
                return Err(Status::failed_precondition(used.message()));
            }
            std::thread::sleep(POD_END_INTERVAL);
        }
        Ok(())
    }

    fn real_claims_directory(&self) -> PathBuf {
        let claims = self.claim_copies.claims();
        claims.canonicalize().unwrap_or(claims)
    }

    fn examine(&self, claim: &CopyName, origin: &str) -> Result<ClaimContent, Status> {
        let dir = self.claim_copies.directory(claim)?;
        if dir.symlink_metadata().is_err() {
            return Ok(ClaimContent::Empty);
        }

        Ok(match self.memory_of_claim(claim)?.examine(&dir, origin).map_err(copy_failed)? {
            Content::Empty => ClaimContent::Empty,
            Content::Copied => ClaimContent::Imported,
            Content::Unfinished => ClaimContent::Unfinished,
            Content::Other => ClaimContent::Other,
        })
    }

    fn stage(
        &self,
        claim: &CopyName,
        origin: &str,
        is_privileged: bool,
        link: &mut OperationChannel,
    ) -> Result<(), Status> {
        let root = self.provide_partial(claim)?;
        let memory = self.memory_of_claim(claim)?;

        let is_complete = match receive(&Incoming { root: &root, memory: &memory, origin, is_privileged }, link) {
            Err(full) if full.code() == tonic::Code::ResourceExhausted => {
                // The node's own pods need the space more than a retry does.
                self.claim_copies.discard_partial(claim)?;
                return Err(full);
            }
            received => received?,
        };

        report(link, &TransferReport::Received { is_complete, aside: None })?;
        if is_complete { self.seal(claim, link) } else { Ok(()) }
    }

    fn stage_empty(&self, claim: &CopyName, link: &mut OperationChannel) -> Result<(), Status> {
        self.claim_copies.discard_partial(claim)?;
        let root = self.provide_partial(claim)?;
        let opened = std::fs::set_permissions(&root, Permissions::from_mode(EMPTY_VOLUME_MODE));
        opened.map_err(file_error("set the mode of", &root)).map_err(failed)?;

        report(link, &TransferReport::Received { is_complete: true, aside: None })?;
        self.seal(claim, link)
    }

    /// The directory of the PVC's partial copy, with whatever an earlier attempt has left in it.
    fn provide_partial(&self, claim: &CopyName) -> Result<PathBuf, Status> {
        self.check_not_deleted(claim)?;
        self.claim_copies.provide_partial(claim)
    }

    /// Waits for the order, and makes the partial copy the directory of the next epoch.
    fn seal(&self, claim: &CopyName, link: &mut OperationChannel) -> Result<(), Status> {
        let epoch = link.orders.seal().map_err(failed)?;
        self.wait_until_unused(&self.claim_copies.directory(claim)?)?;

        let dir = self.claim_copies.seal_partial(claim, epoch)?;
        report(link, &TransferReport::Sealed { path: dir.to_string_lossy().into_owned() })
    }

    /// The PVC is locked by now, so the content that this checks can no longer change.
    fn update(
        &self,
        claim: &CopyName,
        origin: &str,
        is_privileged: bool,
        was_locked: bool,
        link: &mut OperationChannel,
    ) -> Result<(), Status> {
        let dir = self.claim_copies.existing(claim)?;
        self.wait_until_unused(&dir)?;
        match self.examine(claim, origin)? {
            ClaimContent::Imported => {}
            ClaimContent::Unfinished if was_locked => {}
            _ => return Err(Status::failed_precondition(format!("PVC {} has just changed: try again", claim.name))),
        }

        let memory = self.memory_of_claim(claim)?;
        memory.mark_unfinished(origin).map_err(copy_failed)?;
        let is_complete = receive(&Incoming { root: &dir, memory: &memory, origin, is_privileged }, link)?;
        report(link, &TransferReport::Received { is_complete, aside: None })
    }

    fn add_entry(
        &self,
        claim: &CopyName,
        entry: &NewEntry,
        is_privileged: bool,
        link: &mut OperationChannel,
    ) -> Result<(), Status> {
        let dir = self.claim_copies.existing(claim)?;
        if !entry.merges && Addition::is_taken(&dir, entry.path.as_bytes()).map_err(copy_failed)? {
            return report(link, &TransferReport::Skipped);
        }

        let addition = Addition::begin(&dir).map_err(copy_failed)?;
        let memory = self.memory(&format!("receive entry {}", claim.uid))?;
        let tree = Incoming { root: &addition.root(), memory: &memory, origin: "", is_privileged };
        let is_complete = receive(&tree, link)?;
        if is_complete {
            addition.commit(entry.path.as_bytes(), entry.file_name.as_bytes()).map_err(copy_failed)?;
        }

        report(link, &TransferReport::Received { is_complete, aside: None })
    }

    fn receive_host_path(
        &self,
        path: &Path,
        origin: &str,
        replaces: bool,
        link: &mut OperationChannel,
    ) -> Result<(), Status> {
        let shown = path.display();
        let claims = self.real_claims_directory();
        let is_apart = !claims.starts_with(path) && !path.starts_with(&claims);
        let (Some(parent), Some(name), true) = (path.parent(), path.file_name(), is_apart) else {
            return Err(Status::invalid_argument(format!("{shown} overlaps the directory of the node's volumes")));
        };

        let parent = OpenDirectory::below("/".as_ref(), parent).map_err(copy_failed)?;
        let memory = self.memory(&format!("receive path {shown}"))?;
        let Some(destination) = Destination::begin(parent, name, (&memory, origin), replaces).map_err(copy_failed)?
        else {
            let advice = "name an empty directory, or pass --replace to rename this one";
            return Err(Status::failed_precondition(format!("{shown} has other data: {advice}")));
        };

        let is_complete =
            receive(&Incoming { root: &destination.root(), memory: &memory, origin, is_privileged: true }, link)?;
        let aside = if is_complete { destination.commit().map_err(copy_failed)? } else { None };
        let aside = aside.map(|name| path.with_file_name(name).to_string_lossy().into_owned());
        report(link, &TransferReport::Received { is_complete, aside })
    }
}

fn send(
    root: &OpenDirectory,
    memory: &Memory,
    owner: Option<(u32, u32)>,
    ending: Ending,
    link: &mut OperationChannel,
) -> Result<(), Status> {
    let root = root.path();
    if std::fs::read_dir(&root).is_ok_and(|mut entries| entries.next().is_none()) {
        report(link, &TransferReport::Examined(ClaimContent::Empty))?;
    }

    let usage = minipod_tree_copy::measure(&root, MEASURE_LIMIT).map_err(copy_failed)?;
    report(link, &TransferReport::Measured { bytes: if usage.is_complete { usage.bytes } else { 0 } })?;

    let filter = Filter { owner, removes_markers: true, ..Filter::default() };
    let tree = Outgoing { root: &root, memory, filter: &filter, ending };
    let mut count = |totals: &Totals| link.progress.store(totals.bytes, Ordering::Relaxed);
    let sent = minipod_tree_copy::send_tree(&tree, &mut link.input, link.output.clone(), &mut count);

    let Totals { files, bytes, sent_bytes, reduced_files, .. } = sent.map_err(copy_failed)?.totals;
    report(link, &TransferReport::Sent(SentTree { files, bytes, sent_bytes, reduced_files }))
}

fn receive(tree: &Incoming<'_>, link: &mut OperationChannel) -> Result<bool, Status> {
    report(link, &TransferReport::Ready)?;
    minipod_tree_copy::receive_tree(tree, &mut link.input, link.output.clone()).map_err(copy_failed)
}

fn report(link: &OperationChannel, report: &TransferReport) -> Result<(), Status> {
    let frame = TunnelFrame { frame: Some(Frame::VolumeWork(volume_work::encode(report))) };
    link.output.messages.blocking_send(frame).map_err(|_| failed(closed()))
}

fn copy_failed(error: minipod_tree_copy::Error) -> Status {
    let message = error.text();
    if error.is_disk_full() { Status::resource_exhausted(message) } else { Status::failed_precondition(message) }
}
