//! Restricts what a copy contains: one file instead of the whole tree, no privileges, or a single owner.

use crate::entry::{Entry, FileKind};

/// The setuid and setgid bits. On a directory they grant nothing.
const SET_ID_BITS: u32 = 0o6000;
/// These extended attributes describe a node's own copy, so they are never part of the data.
const OWN_XATTRS: &[u8] = b"trusted.minipod.";
const USER_XATTRS: &[u8] = b"user.";
const ACL_XATTRS: &[u8] = b"system.posix_acl_";

/// What a sender leaves out or changes. The default changes nothing.
#[derive(Clone, Default, Debug)]
pub struct Filter {
    /// Sends only the root and its entry with this name, which must not be a directory.
    pub only_name: Option<Vec<u8>>,
    /// Leaves out devices, the setuid and setgid bits of files, and the extended attributes that only root may set.
    pub removes_privileges: bool,
    /// Leaves out minipod's own markers.
    pub removes_markers: bool,
    /// For a receiver that is not root: this user and group own everything, and may read and write it. Also removes
    /// privileges and ACLs.
    pub owner: Option<(u32, u32)>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Verdict {
    Kept,
    /// The entry has lost a privilege.
    Reduced,
    LeftOut,
}

impl Filter {
    pub(crate) fn selects(&self, path: &[u8]) -> bool {
        path.is_empty() || self.only_name.as_ref().is_none_or(|name| name == path)
    }

    pub(crate) fn apply(&self, entry: &mut Entry) -> Verdict {
        let attributes = &mut entry.attributes;
        if self.removes_markers {
            attributes.xattrs.retain(|(name, _)| !name.starts_with(OWN_XATTRS));
        }

        if let Some((uid, gid)) = self.owner {
            attributes.uid = uid;
            attributes.gid = gid;
            attributes.mode |= if entry.kind == FileKind::Directory { 0o700 } else { 0o600 };
            attributes.xattrs.retain(|(name, _)| !name.starts_with(ACL_XATTRS));
        }

        if self.removes_privileges || self.owner.is_some() { remove_privileges(entry) } else { Verdict::Kept }
    }
}

pub(crate) fn remove_privileges(entry: &mut Entry) -> Verdict {
    if matches!(entry.kind, FileKind::CharDevice(_) | FileKind::BlockDevice(_)) {
        return Verdict::LeftOut;
    }

    let attributes = &mut entry.attributes;
    let before = (attributes.mode, attributes.xattrs.len());
    if entry.kind != FileKind::Directory {
        attributes.mode &= !SET_ID_BITS;
    }
    attributes.xattrs.retain(|(name, _)| name.starts_with(USER_XATTRS) || name.starts_with(ACL_XATTRS));

    if before == (attributes.mode, attributes.xattrs.len()) { Verdict::Kept } else { Verdict::Reduced }
}
