//! Manages the copies of a PVC's data on this node. Each copy belongs to an *epoch*, a
//! generation number that every move, promotion and restore increments.
//!
//! ```text
//! claims/NAMESPACE_NAME_ID            a complete copy; pods use it while the PVC refers to this node and this epoch
//! claims/.partial-UID                 the incomplete copy of a move or a restore
//! claims/.former-NAMESPACE_NAME_ID    a copy that was replaced or set aside
//! ```
//!
//! A copy is atomically renamed to its final name ("sealed") once it is complete and synced to disk. No operation
//! writes to it afterwards.
//!
//! A *standby copy* is an asynchronous replica on a second node, and *promotion* makes it the primary. Such volumes are
//! stored in btrfs images, called *disks*.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use minipod_fs::{file_error, is_disk_failure};
use minipod_proto::deleted_volumes::DeletedVolume;
use minipod_proto::volume_data::{Role, split_copy_id};
use minipod_proto::volume_work::{CopyName, InspectedClaim, Inspection};
use rustix::fs::{Mode, OFlags};
use tonic::Status;

use super::channel::failed;
use crate::manifest::Uid;
use crate::node::machine::FileSystem;
use crate::paths::Paths;
use crate::pod::state::PodStates;
use crate::volumes::claims::{self, rename_new};
use crate::volumes::disk::{self, BtrfsDisk};
use crate::volumes::failed_disk::is_failed_volume;
use crate::volumes::host_restore::{JournalName, Journals};
use crate::volumes::quota::{self, Quota};
use crate::volumes::trash::{self, TrashEntry};

/// With less free space, a transfer's temporary index files go to the run directory. A full disk is a common reason for
/// a move.
const MIN_SCRATCH_BYTES: u64 = 512 << 20;
/// Begins the directory name of a copy that was replaced or set aside.
pub(super) const FORMER_PREFIX: &str = ".former-";
/// Begins the id of a disk that a move or a restore is filling.
pub(super) const PARTIAL_DISK_PREFIX: &str = "partial-";

#[derive(Debug)]
pub(super) struct ClaimCopies {
    pub paths: Paths,
    pub pods: Arc<PodStates>,
}

impl ClaimCopies {
    pub fn claims(&self) -> PathBuf {
        std::path::absolute(self.paths.claims()).unwrap_or_else(|_| self.paths.claims())
    }

    /// The final path of a copy. This also validates the request's names before they become part of any path.
    pub fn directory(&self, copy: &CopyName) -> Result<PathBuf, Status> {
        let name = claims::file_name(&copy.namespace, &copy.name, &copy.id()).filter(|_| !copy.uid.contains('.'));
        Ok(self.claims().join(name.ok_or_else(|| Status::invalid_argument(format!("{copy:?} names no PVC")))?))
    }

    /// Like [`ClaimCopies::directory`], for the PVC's present copy, which must exist. It completes an interrupted restore
    /// of one path, so that no backup or move sees half of it.
    pub fn existing(&self, copy: &CopyName) -> Result<PathBuf, Status> {
        let dir = self.directory(copy)?;
        if dir.is_dir() || is_failed_volume(&dir) {
            let journals = self.journals(copy)?;
            if journals.exist() && !self.has_failed_disk() {
                journals.finish(copy.epoch).map_err(failed)?;
            }
            Ok(dir)
        } else {
            Err(Status::not_found(format!("{} does not exist", dir.display())))
        }
    }

    pub fn partial(&self, copy: &CopyName) -> Result<PathBuf, Status> {
        Ok(self.directory(copy)?.with_file_name(format!(".partial-{}", copy.uid)))
    }

    pub fn partial_disk(&self, copy: &CopyName) -> Result<BtrfsDisk, Status> {
        self.directory(copy)?;
        Ok(BtrfsDisk::at(&self.claims(), &format!("{PARTIAL_DISK_PREFIX}{}", copy.uid)))
    }

    /// The disk that receives the snapshots of this epoch.
    pub fn standby_disk(&self, copy: &CopyName) -> Result<BtrfsDisk, Status> {
        self.directory(copy)?;
        Ok(BtrfsDisk::at(&self.claims(), &copy.id()))
    }

    /// The journals of the restores of the PVC's host paths.
    pub fn journals(&self, copy: &CopyName) -> Result<Journals, Status> {
        self.directory(copy)?;
        Ok(Journals::of(&self.claims(), &copy.uid))
    }

    fn former(&self, copy: &CopyName) -> Result<PathBuf, Status> {
        let dir = self.directory(copy)?;
        Ok(dir.with_file_name(format!("{FORMER_PREFIX}{}", dir.file_name().unwrap_or_default().display())))
    }

    fn free_bytes(&self) -> u64 {
        FileSystem::of(&self.claims()).map_or(0, |found| found.available_bytes)
    }

    /// A directory for a transfer's temporary index files.
    pub fn scratch(&self) -> PathBuf {
        if self.free_bytes() < MIN_SCRATCH_BYTES { self.paths.pods_run() } else { self.writable_directory() }
    }

    /// The directory of the PVCs, or one in memory if their disk has failed. Only anonymous files may go there.
    pub fn writable_directory(&self) -> PathBuf {
        if self.has_failed_disk() { self.paths.pods_run() } else { self.claims() }
    }

    /// Whether the file system of the PVCs refuses new files.
    pub fn has_failed_disk(&self) -> bool {
        let created = rustix::fs::open(self.claims(), OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC, Mode::empty());
        created.is_err_and(|errno| is_disk_failure(&io::Error::from(errno)))
    }

    /// The directory of the partial copy, with whatever an earlier attempt has left in it.
    pub fn provide_partial(&self, copy: &CopyName) -> Result<PathBuf, Status> {
        let partial = self.partial(copy)?;
        let disk = self.partial_disk(copy)?;

        self.make_room(&disk, copy);
        let provided = match copy.disk_bytes {
            Some(size) => disk.provide(size).and_then(|()| disk.create_subvolume(claims::LIVE)),
            None => std::fs::create_dir_all(&partial).map_err(file_error("create", &partial)).map(|()| partial),
        };
        provided.map_err(failed)
    }

    /// Erases deleted volumes if `disk` needs their space to get the size of this copy.
    pub fn make_room(&self, disk: &BtrfsDisk, copy: &CopyName) {
        if let Some(size) = copy.disk_bytes {
            trash::make_room_for_disk(&self.claims(), size, disk.file_bytes());
        }
    }

    pub fn discard_partial(&self, copy: &CopyName) -> Result<(), Status> {
        claims::discard(&self.partial(copy)?).map_err(failed)?;
        self.partial_disk(copy)?.delete().map_err(failed)
    }

    /// Makes the partial copy the directory of `epoch`, and returns that directory.
    pub fn seal_partial(&self, copy: &CopyName, epoch: u64) -> Result<PathBuf, Status> {
        let next = copy.at(epoch);
        let dir = self.directory(&next)?;

        if let Some(size) = copy.disk_bytes {
            let disk = self.standby_disk(&next)?;
            self.partial_disk(copy)?.rename(&disk).map_err(failed)?;
            quota::enforce(&disk, &disk.top.join(claims::LIVE), size).map_err(failed)?;
            disk.link(claims::LIVE, &dir).map_err(failed)?;
        } else {
            rename_new(&self.partial(copy)?, &dir).map_err(failed)?;
        }

        Ok(dir)
    }

    /// The uids of the pods that use this directory and may still have a process.
    pub fn users(&self, dir: &Path) -> Vec<String> {
        let mut users = claims::pods_linked_to(&self.paths, |target| target.file_name() == dir.file_name());
        users.retain(|uid| !Uid::parse(uid).is_some_and(|uid| self.has_ended(&uid)));
        users
    }

    fn has_ended(&self, uid: &Uid) -> bool {
        match self.pods.get(uid) {
            Some(pod) => pod.is_known && pod.pod.is_terminal() && pod.runs.values().all(|run| !run.running),
            // A failed disk keeps the links of deleted pods. Their run directory, in memory, is removed last.
            None => self.pods.has_snapshot() && !self.paths.pod(uid).run.exists(),
        }
    }

    pub fn check_unused(&self, dir: &Path) -> Result<(), Status> {
        match self.users(dir).first() {
            Some(uid) => Err(Status::unavailable(format!("the pod with the uid {uid} still uses {}", dir.display()))),
            None => Ok(()),
        }
    }

    /// Rejects the data of an epoch if this node already has a later epoch of the volume.
    pub fn check_epoch(&self, copy: &CopyName) -> Result<(), Status> {
        let listed = claims::list(&self.claims()).map_err(failed)?;
        let epochs = listed.paths.keys().map(|id| split_copy_id(id)).filter(|(uid, _)| *uid == copy.uid);
        match epochs.map(|(_, epoch)| epoch).max().filter(|epoch| *epoch > copy.epoch) {
            Some(epoch) => Err(Status::unavailable(format!(
                "the node has claim {0} in epoch {epoch}, and takes no data of epoch {1}. Copy the files that you \
                 need from that newer copy, and then: minictl volume discard {0} -n {2}",
                copy.name, copy.epoch, copy.namespace
            ))),
            None => Ok(()),
        }
    }

    pub fn inspect(&self, copies: &[CopyName], limit: Duration) -> Result<Inspection, Status> {
        let mut claims = Vec::new();
        for copy in copies {
            let dir = self.directory(copy)?;
            let is_used = !self.users(&dir).is_empty();
            if is_failed_volume(&dir) {
                // Measuring it would end in I/O errors.
                claims.push(InspectedClaim { exists: true, is_used, ..InspectedClaim::default() });
                continue;
            }

            let exists = dir.is_dir();
            let measured = if exists { dir.clone() } else { self.partial(copy)? };
            let mut usage = minipod_tree_copy::Usage::default();
            if !limit.is_zero() && measured.is_dir() {
                usage = minipod_tree_copy::measure(&measured, limit).map_err(failed)?;
            }

            let bytes = if exists { usage.bytes } else { usage.bytes.max(self.standby_disk(copy)?.file_bytes()) };

            // A second walk is cheap if the first one finished in time.
            let quota = if usage.is_complete { Quota::measure(&dir) } else { Quota::of_directory(&dir) };
            let quota = quota.map_err(failed)?;
            claims.push(InspectedClaim {
                exists,
                is_used,
                bytes: quota.map_or(bytes, |quota| quota.used_bytes),
                files: usage.files,
                is_complete: usage.is_complete || quota.is_some(),
                limit_bytes: quota.map(|quota| quota.limit_bytes),
            });
        }

        let why_no_disks = copies.iter().any(|copy| copy.disk_bytes.is_some()).then(disk::unsupported_reason).flatten();
        let newest_snapshot = super::standby::newest_common(self, copies)?;
        let free_bytes = self.free_bytes() + trash::reclaimable_bytes(&self.claims());
        Ok(Inspection { free_bytes, why_no_disks, claims, newest_snapshot })
    }

    /// Sets a superseded copy aside. If the datastore is later restored to an earlier state, the PVC becomes `Lost`, so
    /// no pod starts on stale data.
    pub fn retire(&self, copy: &CopyName) -> Result<PathBuf, Status> {
        let dir = self.directory(copy)?;
        let former = self.former(copy)?;
        if dir.symlink_metadata().is_ok() {
            self.check_unused(&dir)?;
            rename_new(&dir, &former).map_err(failed)?;
        } else if self.journals(copy)?.exist() {
            // An undo of restored host paths returns to this directory, which no pod may have created.
            std::fs::create_dir_all(&former).map_err(file_error("create", &former)).map_err(failed)?;
        }
        former.symlink_metadata().map_err(|_| Status::not_found(format!("{} does not exist", dir.display())))?;
        Ok(former)
    }

    /// Reinstates a replaced copy. See [`minipod_proto::volume_work::Work::Revive`].
    pub fn revive(&self, present: &CopyName, epochs: &[u64], next_epoch: Option<u64>) -> Result<PathBuf, Status> {
        for copy in epochs.iter().filter(|epoch| **epoch != present.epoch).map(|epoch| present.at(*epoch)) {
            let names = [self.former(&copy)?, self.directory(&copy)?];
            let Some(found) = names.into_iter().find(|path| path.is_dir()) else { continue };
            self.check_unused(&found)?;
            let Some(next_epoch) = next_epoch else { return Ok(found) };
            let dir = self.directory(&present.at(next_epoch))?;
            rename_new(&found, &dir).map_err(failed)?;
            return Ok(dir);
        }

        Err(Status::not_found(format!("the replaced data of PVC {} is gone", present.name)))
    }

    /// Moves a copy that is not the active one to the trash. Returns whether it had anything to keep.
    pub fn keep_deleted(&self, copy: &CopyName, record: &DeletedVolume) -> Result<bool, Status> {
        let dir = self.directory(copy)?;
        self.check_unused(&dir)?;

        let file_name = dir.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let found = if dir.symlink_metadata().is_ok() { dir } else { self.former(copy)? };
        trash::keep(&found, &file_name, record).map_err(failed)
    }

    /// Takes a volume out of the trash. See [`minipod_proto::volume_work::Work::Recover`].
    pub fn recover(&self, copy: &CopyName, path: &Path) -> Result<PathBuf, Status> {
        let former = self.former(copy)?;
        let entry = TrashEntry::at(path).filter(|_| path.parent() == former.parent() && path.is_dir());
        let entry = entry.ok_or_else(|| Status::not_found(format!("the deleted volume {} is gone", path.display())))?;

        if BtrfsDisk::of_directory(path).is_some() != copy.disk_bytes.is_some() {
            let message = format!("only one of PVC {} and the deleted volume has a standby copy", copy.name);
            return Err(Status::failed_precondition(message));
        }
        entry.take(&former, &copy.id()).map_err(failed)?;
        Ok(former)
    }

    /// Deletes a copy that is not the active one. See [`minipod_proto::volume_work::Work::Remove`].
    pub fn remove(&self, copy: &CopyName, role: Role, present_epoch: Option<u64>) -> Result<(), Status> {
        let claims = self.claims();
        match role {
            Role::Partial => {
                self.journals(copy)?.discard(JournalName::Partial);
                self.partial_disk(copy)?.delete().map_err(failed)?;
                return claims::discard(&self.partial(copy)?).map_err(failed);
            }
            Role::Standby => {
                self.directory(copy)?;
                return claims::delete_unlinked_disks(&claims, &copy.uid, |epoch| epoch == copy.epoch).map_err(failed);
            }
            _ if present_epoch == Some(copy.epoch) => {
                return Err(Status::invalid_argument(format!("epoch {} is the PVC's present one", copy.epoch)));
            }
            Role::Unused | Role::Replaced | Role::SetAside => {}
        }

        let dir = self.directory(copy)?;
        self.check_unused(&dir)?;
        self.journals(copy)?.discard(JournalName::Epoch(copy.epoch));
        claims::discard(&dir).and_then(|()| claims::discard(&self.former(copy).unwrap_or(dir))).map_err(failed)?;
        if role == Role::Unused || present_epoch.is_some_and(|present| present < copy.epoch) {
            // A promotion created this copy inside the standby copy's disk, which is kept.
            for disk in BtrfsDisk::all(&claims).iter().filter(|disk| split_copy_id(disk.id()).0 == copy.uid) {
                disk.delete_subvolume(&live_name(copy.epoch)).map_err(failed)?;
            }
        }

        let is_obsolete = |epoch: u64| epoch == copy.epoch || present_epoch.is_none_or(|present| epoch < present);
        claims::delete_unlinked_disks(&claims, &copy.uid, is_obsolete).map_err(failed)
    }
}

/// The name of the subvolume that a promotion creates.
pub(super) fn live_name(epoch: u64) -> String {
    format!("live-{epoch}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_attempt_finds_the_copy_that_an_undo_has_renamed() {
        let dir = tempfile::tempdir().expect("a directory");
        let claim_copies = ClaimCopies { paths: Paths::new(dir.path(), dir.path()), pods: Arc::default() };
        let present = CopyName { namespace: "n".into(), name: "c".into(), uid: "u".into(), epoch: 1, disk_bytes: None };
        for (epoch, content) in [(0, "old"), (1, "new")] {
            std::fs::create_dir_all(claim_copies.directory(&present.at(epoch)).expect("a name").join(content))
                .expect("made");
        }

        let former = claim_copies.retire(&present.at(0)).expect("retired");
        assert_eq!(claim_copies.revive(&present, &[0], None).expect("found"), former);
        claim_copies.revive(&present, &[0], Some(2)).expect("renamed");
        assert!(claim_copies.revive(&present, &[0, 1], Some(3)).is_err(), "the present copy stays");

        let revived = claim_copies.revive(&present, &[0, 2], Some(3)).expect("renamed again");
        assert!(revived.ends_with("n_c_3.u") && revived.join("old").exists());
    }

    #[test]
    fn no_operation_harms_the_current_copy_or_one_in_use() {
        let dir = tempfile::tempdir().expect("a directory");
        let claim_copies = ClaimCopies { paths: Paths::new(dir.path(), dir.path()), pods: Arc::default() };
        let old = CopyName { namespace: "n".into(), name: "c".into(), uid: "u".into(), ..CopyName::default() };
        let [old_dir, new_dir] = [0, 2].map(|epoch| claim_copies.directory(&old.at(epoch)).expect("a name"));
        let link = claim_copies.paths.pods_data().join("pod/volumes/v");
        for path in [&old_dir, &new_dir] {
            std::fs::create_dir_all(path).expect("made");
        }
        claims::replace_link(&link, &old_dir).expect("linked");
        assert!(claim_copies.check_epoch(&old.at(1)).is_err() && claim_copies.check_epoch(&old.at(2)).is_ok());
        assert!(rename_new(&old_dir, &new_dir).is_err());
        assert!(claim_copies.retire(&old).is_err() && claim_copies.remove(&old, Role::Replaced, Some(2)).is_err());
        assert!(claim_copies.remove(&old.at(2), Role::Unused, Some(2)).is_err());
        assert!(old_dir.exists() && new_dir.exists());

        std::fs::remove_file(&link).expect("the pod ends");
        let former = claim_copies.retire(&old).expect("retired");
        assert_eq!(Vec::from_iter(claims::list(&claim_copies.claims()).expect("listed").paths.into_keys()), ["2.u"]);
        claim_copies.remove(&old, Role::Replaced, Some(2)).expect("removed");
        assert!(!former.exists() && new_dir.exists());
        for uid in ["", "../u", "1.u"] {
            assert!(claim_copies.partial(&CopyName { uid: uid.into(), ..old.clone() }).is_err(), "{uid:?}");
        }
    }
}
