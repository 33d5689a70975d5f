//! Pods with a user namespace (`hostUsers: false`), whose user ids map to other ids on the node.
//!
//! A container's new process prepares its mounts as the node's root, who may mount everything. But it creates files
//! with the id of the pod's root, so that the container owns them. As the last step, the process enters the pod's user
//! namespace. After that it has no privileges on the node.
//!
//! `or_node_error` blames a failed step on the node rather than the container.

use std::os::fd::{AsFd, BorrowedFd};
use std::path::Path;

use minipod_podshim::protocol::IdRange;
use nix::errno::Errno;
use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::stat::{SFlag, fstat};
use nix::unistd::{Uid, fchown, read};

use super::Stdio;
use super::report::{Context as _, SetupError, SetupResult};
use crate::sys;

/// The pod's user namespace.
#[derive(Debug, Clone, Copy)]
pub struct UserNamespace<'a> {
    /// The descriptor of the namespace.
    pub namespace: BorrowedFd<'a>,
    /// The host IDs that the namespace maps to.
    pub range: IdRange,
}

impl UserNamespace<'_> {
    /// From now on, this process creates files as the namespace's root.
    pub fn act_as_root(&self) -> SetupResult<()> {
        sys::set_fs_ids(self.range.first).or_node_error("make files as the user", self.range.first.to_string())
    }

    /// Turns a detached mount into an idmapped mount for this namespace.
    pub fn idmap(&self, tree: impl AsFd, recursive: bool, object: impl AsRef<Path>) -> SetupResult<()> {
        let hint = "its file system has no idmapped mounts: ext4, xfs and btrfs have them, tmpfs from Linux 6.3 on";
        sys::set_idmap(tree, recursive, self.namespace).map_err(|errno| {
            let failure = SetupError::node("show the pod's user ids in", &object.as_ref().to_string_lossy(), errno);
            if errno == Errno::EINVAL { failure.because(hint) } else { failure }
        })
    }

    /// Enters the namespace. The process then has all capabilities inside it and none outside.
    pub fn enter(&self) -> SetupResult<()> {
        setns(self.namespace, CloneFlags::CLONE_NEWUSER).or_node_error("enter the pod's user namespace", "")?;
        // These two namespaces must belong to the user namespace, so that the container's capabilities apply to them.
        // The kernel also locks the existing mounts: the container can neither uncover a masked path nor make a
        // read-only mount writable.
        unshare(CloneFlags::CLONE_NEWNS | CloneFlags::CLONE_NEWCGROUP)
            .or_node_error("make namespaces of the pod's users", "")
    }
}

/// Maps a UID or GID from the container's spec to the host's.
pub fn node_id(range: Option<&IdRange>, id: u32) -> SetupResult<u32> {
    let Some(range) = range else { return Ok(id) };
    let hint = format!("the pod's users have the ids 0 to {}", range.count.saturating_sub(1));
    range.outside(id).ok_or_else(|| SetupError::container("use id", &id.to_string(), Errno::EINVAL).because(&hint))
}

/// Makes the container's user the owner of those standard streams that are pipes. Otherwise the user could not open
/// them again through paths such as `/dev/stdout`. `owner` is a host UID.
pub fn chown_streams(stdio: &Stdio, owner: u32) -> SetupResult<()> {
    for stream in [&stdio.stdin, &stdio.stdout, &stdio.stderr] {
        let mode = fstat(stream).or_node_error("look at", "a stream")?.st_mode;
        if SFlag::from_bits_truncate(mode & SFlag::S_IFMT.bits()) == SFlag::S_IFIFO {
            fchown(stream, Some(Uid::from_raw(owner)), None).or_node_error("give away", "a stream")?;
        }
    }
    Ok(())
}

/// Waits for a byte on the pipe `gate`. The parent sends it when it has written this process's `uid_map` and `gid_map`.
pub fn wait_for_ids(gate: impl AsFd) -> SetupResult<()> {
    let mut byte = [0];
    loop {
        match read(&gate, &mut byte) {
            Ok(1) => return Ok(()),
            Err(Errno::EINTR) => {}
            Ok(_) => return Err(SetupError::node("wait for the pod's user ids", "", Errno::EPIPE)),
            Err(errno) => return Err(SetupError::node("wait for the pod's user ids", "", errno)),
        }
    }
}
