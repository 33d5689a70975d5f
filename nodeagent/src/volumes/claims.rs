//! Manages the directories with the data of PersistentVolumeClaims: `<data-dir>/claims/<namespace>_<name>_<uid>`. The
//! data outlives the pods that use it.
//!
//! A pod's volume is a symbolic link to the claim's directory. So removing the pod removes only the link, and the links
//! show which pods still use the claim. That directory may itself be a link into a *disk*, a btrfs image that backs a
//! replicated volume.

use std::ffi::OsStr;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};

use minipod_fs::lookup::open_within;
use minipod_proto::Resource;
use minipod_proto::claims::{directory_name, is_ephemeral};
use minipod_proto::references::Reference;
use minipod_proto::v1::{ClaimDirectories, ClaimRemoveRequest, Pod};
use minipod_proto::volume_data::split_copy_id;
use nix::dir::Dir;
use nix::fcntl::{AtFlags, OFlag, OpenHow, ResolveFlag, open};
use nix::sys::stat::{Mode, SFlag, fstat};
use nix::unistd::{Gid, fchownat};
use rustix::fs::{CWD, RenameFlags, renameat_with};

use super::disk::BtrfsDisk;
use super::failed_disk::is_failed_volume;
use super::removal::remove_tree;
use super::{make_on_disk, memory_owner, open_mode, own};
use crate::api::sources::{
    CLAIM_DISK_BYTES, CLAIM_HAD_DIRECTORY, CLAIM_LOCKED, CLAIM_OWNER, CLAIM_UID, CLAIM_UNREADABLE,
};
use crate::manifest::Uid;
use crate::paths::Paths;
use crate::pod_context::PodContext;
use minipod_fs::replace::sync_parent;
use minipod_fs::{FileError, file_error, ignore_absence};

/// Prefixes of directories that the agent is creating or deleting. No namespace begins with a dot, so these names
/// differ from those of claims.
const CREATING_PREFIX: &str = ".new-";
const DELETING_PREFIX: &str = ".gone-";
/// The name of the first subvolume of a claim's [`BtrfsDisk`].
pub(crate) const LIVE: &str = "live";

/// Why a claim's directory cannot be removed.
#[derive(Debug, thiserror::Error)]
pub enum RemoveError {
    /// The request does not specify a valid claim.
    #[error("{0} names no PVC")]
    Name(String),
    /// A pod still uses the claim. The pod may be terminating, or terminated but not yet removed.
    #[error("pod {0} still uses it")]
    Used(String),
    /// The directory could not be renamed for its removal.
    #[error(transparent)]
    Io(#[from] FileError),
}

/// The name of a claim's directory. `None` if the namespace, the name or the id is not valid.
pub(crate) fn file_name(namespace: &str, name: &str, id: &str) -> Option<String> {
    let is_safe = |text: &&str| !text.is_empty() && !text.starts_with('.') && !text.contains(['/', '_', '\0']);
    let is_valid = [namespace, name].iter().all(is_safe) && Uid::parse(split_copy_id(id).0).is_some();
    is_valid.then(|| directory_name(namespace, name, id))
}

/// The directory, below `claims`, of the claim that a volume of the pod refers to. `None` if the agent does not know
/// the claim.
#[must_use]
pub fn claim_dir(claims: &Path, pod: &Pod, claim: &str, pod_context: &PodContext) -> Option<PathBuf> {
    let known = pod_context.sources.get(&Reference::Claim(claim.to_owned()))?;
    // Another claim may happen to have the name of an ephemeral volume's claim.
    if is_ephemeral(pod, claim) && known.file(CLAIM_OWNER)?.as_slice() != pod.uid().as_bytes() {
        return None;
    }
    let uid = std::str::from_utf8(known.file(CLAIM_UID)?).ok()?;
    Some(claims.join(file_name(pod.namespace(), claim, uid)?))
}

/// Whether the claim has ever had a directory, here or on a previous machine with this node's name. The agent never
/// creates another one, because the pod would mistake the empty directory for its data.
#[must_use]
pub fn had_directory(claim: &str, pod_context: &PodContext) -> bool {
    let known = pod_context.sources.get(&Reference::Claim(claim.to_owned()));
    known.is_some_and(|known| known.file(CLAIM_HAD_DIRECTORY).is_some())
}

fn text_of(claim: &str, pod_context: &PodContext, key: &str) -> Option<String> {
    String::from_utf8(pod_context.sources.get(&Reference::Claim(claim.to_owned()))?.file(key)?.clone()).ok()
}

/// Why the claim is locked against new pods, such as during a move or a restore.
#[must_use]
pub fn lock_reason(claim: &str, pod_context: &PodContext) -> Option<String> {
    text_of(claim, pod_context, CLAIM_LOCKED)
}

/// Why the claim's record cannot be read. No pod may start on any of its directories then.
#[must_use]
pub fn record_error(claim: &str, pod_context: &PodContext) -> Option<String> {
    text_of(claim, pod_context, CLAIM_UNREADABLE)
}

/// The enforced size of a claim that has a [`BtrfsDisk`].
#[must_use]
pub fn disk_bytes(claim: &str, pod_context: &PodContext) -> Option<u64> {
    text_of(claim, pod_context, CLAIM_DISK_BYTES)?.parse().ok()
}

/// Creates the directory `dir` of a claim in a new [`BtrfsDisk`], unless it exists. See [`prepare`] for the other
/// arguments.
///
/// # Errors
/// When the node lacks the free space or the tools for the disk.
pub fn create_on_disk(dir: &Path, size: u64, group: Option<u32>, creation_lock: &Mutex<()>) -> Result<(), FileError> {
    let _guard = creation_lock.lock().unwrap_or_else(PoisonError::into_inner);
    if dir.symlink_metadata().is_ok() {
        return Ok(());
    }

    let name = dir.file_name().unwrap_or_default().to_string_lossy();
    let disk = BtrfsDisk::at(dir.parent().unwrap_or(dir), name.rsplit('_').next().unwrap_or_default());
    disk.provide(size)?;
    let live = disk.create_subvolume(LIVE)?;
    own(&live, memory_owner(None, group), open_mode(group))?;
    super::quota::enforce(&disk, &live, size)?;
    disk.link(LIVE, dir)
}

/// The directories of all claims below `claims`. Blocks.
///
/// # Errors
/// When `claims` cannot be read. An incomplete list would make claims `Lost`.
pub fn list(claims: &Path) -> Result<ClaimDirectories, FileError> {
    let read = || {
        let mut found = ClaimDirectories::default();
        for entry in std::fs::read_dir(std::path::absolute(claims)?)? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if let Some((_, uid)) = name.rsplit_once('_').filter(|_| !name.starts_with('.') && entry.path().is_dir()) {
                found.paths.insert(uid.to_owned(), entry.path().to_string_lossy().into_owned());
            }
        }

        // The cluster relies on these directories from now on, so a power failure must not undo their creation.
        std::fs::File::open(claims)?.sync_all()?;
        io::Result::Ok(found)
    };
    read().map_err(file_error("list", claims))
}

/// Creates the claim's directory `dir` if it does not exist, and makes the pod's volume `link` a symbolic link to it.
/// If the pod has an fsGroup (`group`), the directory and its files get this group once, when the link is created. The
/// agent does not change files that pods create later.
///
/// `creation_lock` is held while the directory is created, because two new pods may use the same claim. Without the
/// lock, the second pod could replace the first pod's directory, and the first pod's data would be lost.
///
/// # Errors
/// When a file operation fails.
pub fn prepare(dir: &Path, link: &Path, group: Option<u32>, creation_lock: &Mutex<()>) -> Result<(), FileError> {
    // Such a mount may lack the last writes. The agent mounts the volume again when no pod links to it.
    if is_failed_volume(dir) {
        return Err(file_error("write to", dir)(io::ErrorKind::ReadOnlyFilesystem.into()));
    }

    let existing_gid = {
        let _guard = creation_lock.lock().unwrap_or_else(PoisonError::into_inner);
        match dir.symlink_metadata() {
            // The directory may be a link into a disk.
            Ok(_) => Some(dir.metadata().map_err(file_error("look at", dir))?.gid()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let name = dir.file_name().unwrap_or_default().to_string_lossy();
                make_on_disk(dir, &dir.with_file_name(format!("{CREATING_PREFIX}{name}")), group)?;
                None
            }
            Err(error) => return Err(file_error("look at", dir)(error)),
        }
    };

    if std::fs::read_link(link).is_ok_and(|link_target| link_target == dir) {
        return Ok(());
    }

    if let Some(group) = group.filter(|group| existing_gid.is_some_and(|existing_gid| existing_gid != *group)) {
        change_group_of_tree(&dir.join("."), group, Files::All, &AtomicBool::new(false))
            .map_err(file_error("give to the pod's group", dir))?;
    }

    replace_link(link, dir)
}

/// Makes `link` a symbolic link to `dir`.
pub(crate) fn replace_link(link: &Path, dir: &Path) -> Result<(), FileError> {
    if let Some(parent) = link.parent() {
        std::fs::create_dir_all(parent).map_err(file_error("create", parent))?;
    }
    // An old link points elsewhere if the data directory was moved.
    ignore_absence(std::fs::remove_file(link)).map_err(file_error("replace", link))?;
    symlink(dir, link).map_err(file_error("link", link))
}

/// The files that get a new group and mode.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Files {
    All,
    /// The files of a running pod have its group already, and keep their modes.
    OfOtherGroups,
}

/// Changes the group of the files in a claim's directory to `group`, the fsGroup of a pod that begins to use the claim.
/// The directory itself comes last. If the agent dies before that, the directory still has its old group, so the
/// agent's next attempt does all of it again.
///
/// Processes in other pods may change the files and directories at the same time. So the function opens each file
/// relative to the descriptor of the claim's directory. Then a changed path cannot escape that directory.
///
/// A file that cannot be changed does not abort the walk, but `stop` does.
pub(super) fn change_group_of_tree(claim_dir: &Path, group: u32, files: Files, stop: &AtomicBool) -> io::Result<()> {
    let mut outcome = Ok(());
    let directory = OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    let resolve_flags = ResolveFlag::RESOLVE_BENEATH | ResolveFlag::RESOLVE_NO_SYMLINKS | ResolveFlag::RESOLVE_NO_XDEV;
    let top = open(claim_dir, directory, Mode::empty())?;
    let mut pending_dirs = vec![PathBuf::from(".")];

    while let Some(path) = pending_dirs.pop() {
        // Skips directories that are gone by now, and mounted file systems, which do not belong to the claim.
        let Ok(dir) = open_within(&top, &path, OpenHow::new().flags(directory).resolve(resolve_flags)) else {
            continue;
        };

        for entry in Dir::from_fd(dir.try_clone()?)?.iter() {
            if stop.load(Ordering::Relaxed) {
                return Err(io::ErrorKind::Interrupted.into());
            }

            let entry = entry?;
            let name = entry.file_name();
            if matches!(name.to_bytes(), b"." | b"..") {
                continue;
            }

            let flags = OFlag::O_PATH | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
            let how = OpenHow::new().flags(flags).resolve(ResolveFlag::RESOLVE_BENEATH | ResolveFlag::RESOLVE_NO_XDEV);
            let Ok(file) = open_within(&dir, name, how) else { continue };
            match change_group_of_file(&file, group, files) {
                Ok(true) => pending_dirs.push(path.join(OsStr::from_bytes(name.to_bytes()))),
                Ok(false) => {}
                Err(error) => outcome = outcome.and(Err(error)),
            }
        }
    }

    change_group_of_file(&top, group, files).and(outcome)
}

/// Changes the group of a file, and lets that group read and write the file. Returns whether the file is a directory.
fn change_group_of_file(file: &OwnedFd, group: u32, files: Files) -> io::Result<bool> {
    let found = fstat(file)?;
    let mode = found.st_mode;
    let kind = SFlag::from_bits_truncate(mode) & SFlag::S_IFMT;
    if files == Files::OfOtherGroups && found.st_gid == group {
        return Ok(kind == SFlag::S_IFDIR);
    }

    fchownat(file, c"", None, Some(Gid::from_raw(group)), AtFlags::AT_EMPTY_PATH)?;
    let permissions = match kind {
        SFlag::S_IFDIR => mode & 0o3777 | 0o2070,
        SFlag::S_IFREG => mode & 0o777 | 0o060,
        _ => return Ok(false),
    };

    // The descriptor was opened with O_PATH, which fchmod does not accept. The path in procfs works.
    let path = format!("/proc/self/fd/{}", file.as_raw_fd());
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(permissions))?;
    Ok(kind == SFlag::S_IFDIR)
}

/// Removes a claim's directory, if there is one. Blocks while it looks for pods that use the claim and renames the
/// directory. A thread then deletes the contents, which may take long.
///
/// # Errors
/// When a pod still uses the claim, the request is not valid, or the directory cannot be renamed.
pub fn remove(paths: &Paths, request: &ClaimRemoveRequest) -> Result<(), RemoveError> {
    let ClaimRemoveRequest { namespace, name, uid, .. } = request;
    discard(&unused_directory(paths, request)?)?;
    delete_unlinked_disks(&paths.claims(), split_copy_id(uid).0, |_| true)?;
    tracing::info!(claim = format!("{namespace}/{name}"), "the directory of a deleted PVC is removed");
    Ok(())
}

/// The directory of a claim that is being deleted.
///
/// # Errors
/// When a pod still uses the claim, or the request is not valid.
pub fn unused_directory(paths: &Paths, request: &ClaimRemoveRequest) -> Result<PathBuf, RemoveError> {
    let ClaimRemoveRequest { namespace, name, uid, .. } = request;
    let file =
        file_name(namespace, name, uid).ok_or_else(|| RemoveError::Name(format!("{namespace}/{name} {uid:?}")))?;
    let dir = paths.claims().join(file);

    match pods_linked_to(paths, |target| target.file_name() == dir.file_name()).pop() {
        Some(pod) => Err(RemoveError::Used(pod)),
        None => Ok(dir),
    }
}

/// Removes an entry of the claims directory, if it exists: renames it and deletes its contents in the background. For a
/// symlink into a btrfs disk, only the link is removed.
pub(crate) fn discard(dir: &Path) -> Result<(), FileError> {
    if let Some(renamed) = put_aside(dir)? {
        std::thread::spawn(move || delete_renamed(&renamed));
    }
    Ok(())
}

/// The first step of [`discard`]. Returns the renamed directory, whose contents are still to be deleted.
pub(crate) fn put_aside(dir: &Path) -> Result<Option<PathBuf>, FileError> {
    let Ok(found) = dir.symlink_metadata() else { return Ok(None) };
    if found.is_symlink() {
        return std::fs::remove_file(dir).map(|()| None).map_err(file_error("remove", dir));
    }

    // The inode makes the name unique, as long as the directory exists.
    let renamed = dir.with_file_name(format!("{DELETING_PREFIX}{}", found.ino()));
    std::fs::rename(dir, &renamed).map_err(file_error("put aside", dir))?;
    Ok(Some(renamed))
}

/// Renames durably, and never replaces an existing entry.
pub(crate) fn rename_new(from: &Path, to: &Path) -> Result<(), FileError> {
    let renamed = renameat_with(CWD, from, CWD, to, RenameFlags::NOREPLACE).map_err(io::Error::from);
    renamed.and_then(|()| sync_parent(to)).map_err(file_error("rename a copy to", to))
}

/// Whether the directory `claims` has any volume's data.
#[must_use]
pub fn has_volumes(claims: &Path) -> bool {
    let mut entries = std::fs::read_dir(claims).into_iter().flatten().flatten();
    entries.any(|entry| entry.file_name().as_bytes().contains(&b'_')) || !BtrfsDisk::all(claims).is_empty()
}

/// Deletes a claim's btrfs disks that no directory links to, if `is_obsolete` holds for the epoch (the data's
/// generation number) in their id.
pub(crate) fn delete_unlinked_disks(
    claims: &Path,
    uid: &str,
    is_obsolete: impl Fn(u64) -> bool,
) -> Result<(), FileError> {
    let mut disks = BtrfsDisk::all(claims);
    disks.retain(|disk| matches!(split_copy_id(disk.id()), (owner, epoch) if owner == uid && is_obsolete(epoch)));
    if disks.is_empty() {
        return Ok(());
    }
    for entry in std::fs::read_dir(claims).map_err(file_error("list", claims))? {
        let linked = BtrfsDisk::of_directory(&entry.map_err(file_error("list", claims))?.path());
        disks.retain(|disk| Some(disk) != linked.as_ref());
    }

    disks.iter().try_for_each(BtrfsDisk::delete)
}

/// The uids of the pods with a volume whose link `matches_target` selects.
pub(crate) fn pods_linked_to(paths: &Paths, matches_target: impl Fn(&Path) -> bool) -> Vec<String> {
    let pods = std::fs::read_dir(paths.pods_data()).into_iter().flatten().flatten();
    let users = pods.filter(|pod| {
        let volumes = std::fs::read_dir(pod.path().join("volumes")).into_iter().flatten().flatten();
        volumes.into_iter().any(|volume| std::fs::read_link(volume.path()).is_ok_and(|target| matches_target(&target)))
    });
    users.map(|pod| pod.file_name().to_string_lossy().into_owned()).collect()
}

/// Removes a directory that [`discard`] has renamed. `remove_tree` also unmounts file systems that pods may have left
/// in it (mountPropagation: Bidirectional).
pub(crate) fn delete_renamed(gone: &Path) {
    if let Err(error) = remove_tree(gone) {
        tracing::warn!(path = %gone.display(), error = crate::report::chain(&error), "what was a PVC's stays");
    }
}

/// Removes the directories that an earlier run of the agent has renamed but not removed. This may take long, so it runs
/// in a thread of its own.
pub fn sweep(paths: &Paths) {
    let claims = paths.claims();
    std::thread::spawn(move || {
        for entry in std::fs::read_dir(claims).into_iter().flatten().flatten() {
            if entry.file_name().to_string_lossy().starts_with(DELETING_PREFIX) {
                delete_renamed(&entry.path());
            }
        }
    });
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    const UID: &str = "6e0b1c5e-5f0c-4c39-8a7a-0f5d0c6e4a10";

    fn request(name: &str) -> ClaimRemoveRequest {
        ClaimRemoveRequest {
            namespace: "n".into(),
            name: name.into(),
            uid: UID.into(),
            ..ClaimRemoveRequest::default()
        }
    }

    #[test]
    fn data_is_kept_until_it_is_unused_and_the_pvc_is_deleted() {
        let dir = tempfile::tempdir().expect("a directory");
        let paths = Paths::new(dir.path(), dir.path());
        let claim_path = paths.claims().join(format!("n_a.b_{UID}"));
        let link = paths.pods_data().join("pod/volumes/v");
        let prepare = || prepare(&claim_path, &link, None, &Mutex::default());
        prepare().expect("prepare (needs root)");
        std::fs::write(link.join("file"), "kept").expect("write");
        prepare().expect("prepare again");
        std::fs::create_dir(paths.claims().join(format!("{CREATING_PREFIX}n_half_made"))).expect("made");

        let listed = list(&paths.claims()).expect("listed").paths;
        assert_eq!(listed, [(UID.to_owned(), claim_path.to_string_lossy().into_owned())].into());
        std::fs::remove_file(&link).expect("removed");
        symlink("/where/the/data/was", &link).expect("linked");
        prepare().expect("prepare after the data directory was moved");

        let used = remove(&paths, &request("a.b")).expect_err("it is used").to_string();
        assert_eq!(used, "pod pod still uses it");
        remove_tree(&paths.pods_data().join("pod")).expect("the pod goes");
        assert_eq!(std::fs::read(claim_path.join("file")).expect("it has stayed"), b"kept");

        remove(&paths, &request("a.b")).expect("removed");
        assert!(!claim_path.exists());
        remove(&paths, &request("a.b")).expect("gone already");
        for name in ["", "..", "../x", "a_b"] {
            assert!(matches!(remove(&paths, &request(name)), Err(RemoveError::Name(_))), "{name:?}");
        }

        let longest = file_name(&"n".repeat(63), &"c".repeat(253), UID).expect("a name");
        assert!(CREATING_PREFIX.len() + longest.len() <= 255, "{longest}");
    }

    #[test]
    fn concurrent_pods_share_one_pvc_directory() {
        let dir = tempfile::tempdir().expect("a directory");
        let creation_lock = Mutex::default();
        for round in 0..50 {
            let claim_path = dir.path().join(format!("claims/c{round}"));
            let prepare_pod = |pod: usize| {
                let link = dir.path().join(format!("{round}-{pod}"));
                prepare(&claim_path, &link, None, &creation_lock).expect("prepare (needs root)");
                link.metadata().expect("there").ino()
            };
            let inodes: BTreeSet<u64> = std::thread::scope(|scope| {
                let pods: Vec<_> = (0..4).map(|pod| scope.spawn(move || prepare_pod(pod))).collect();
                pods.into_iter().map(|pod| pod.join().expect("prepared")).collect()
            });
            assert_eq!(inodes.len(), 1, "round {round}");
        }
    }

    #[test]
    fn the_fs_group_of_the_next_pod_applies_only_to_the_volume_contents() {
        let dir = tempfile::tempdir().expect("a directory");
        let outside = dir.path().join("outside");
        std::fs::write(&outside, "").expect("write");
        let claim_path = dir.path().join("claims/c");
        let group_and_mode = |path: &Path| {
            let meta = path.symlink_metadata().expect("there");
            (meta.gid(), format!("{:o}", meta.mode() & 0o7777))
        };

        let prepare = |link: &str, group| prepare(&claim_path, &dir.path().join(link), group, &Mutex::default());
        prepare("one", Some(70)).expect("prepare (needs root)");
        assert_eq!(group_and_mode(&claim_path), (70, "2777".to_owned()));

        std::fs::create_dir_all(claim_path.join("a/b")).expect("made");
        std::fs::write(claim_path.join("a/b/file"), "").expect("write");
        let only_owner = std::fs::Permissions::from_mode(0o600);
        std::fs::set_permissions(claim_path.join("a/b/file"), only_owner).expect("chmod");
        symlink(&outside, claim_path.join("a/link")).expect("linked");
        symlink(dir.path(), claim_path.join("up")).expect("linked");

        let before = group_and_mode(&outside);
        prepare("two", Some(71)).expect("prepare");
        assert_eq!(group_and_mode(&claim_path), (71, "2777".to_owned()));
        assert_eq!(group_and_mode(&claim_path.join("a/b/file")), (71, "660".to_owned()));
        assert_eq!(group_and_mode(&claim_path.join("a/b")).0, 71);
        assert_eq!(group_and_mode(&outside), before);

        prepare("three", None).expect("prepare");
        assert_eq!(group_and_mode(&claim_path).0, 71, "who has no group changes none");
        prepare("one", Some(70)).expect("prepare again");
        assert_eq!(group_and_mode(&claim_path).0, 71, "it was given when the pod came");
    }
}
