//! Converts between the entries of a walk and the nodes of restic's trees.

use std::{ffi::OsStr, os::unix::ffi::OsStrExt, path::Path};

use minipod_tree_copy::{Attributes, Entry, FileKind, Timestamp};
use rustic_core::{
    jiff,
    repofile::{Metadata, Node, NodeType},
};

use crate::error::{Context, Error};

// restic stores modes as Go's `fs.FileMode`.
const GO_DIRECTORY: u32 = 1 << 31;
const GO_SYMLINK: u32 = 1 << 27;
const GO_DEVICE: u32 = 1 << 26;
const GO_FIFO: u32 = 1 << 25;
const GO_SOCKET: u32 = 1 << 24;
const GO_CHARACTER: u32 = 1 << 21;
/// Setuid, setgid and sticky: the bit of Unix, and the bit of Go.
const SPECIAL_BITS: [(u32, u32); 3] = [(0o4000, 1 << 23), (0o2000, 1 << 22), (0o1000, 1 << 20)];

/// restic reads only years with four digits. These are the years 1 and 9999.
const FIRST_SECOND: i64 = -62_135_000_000;
const LAST_SECOND: i64 = 253_402_000_000;

fn to_stored(time: Timestamp) -> jiff::Timestamp {
    jiff::Timestamp::new(time.seconds.clamp(FIRST_SECOND, LAST_SECOND), time.nanos as i32).unwrap_or_default()
}

fn from_stored(time: Option<jiff::Timestamp>) -> Timestamp {
    let nanos = time.unwrap_or_default().as_nanosecond();
    Timestamp { seconds: nanos.div_euclid(1_000_000_000) as i64, nanos: nanos.rem_euclid(1_000_000_000) as u32 }
}

/// The value that a snapshot records as a file's ctime.
///
/// rustic takes a file's content from the parent if type, size, mtime and ctime are equal, and ignores the inode. Two
/// files can agree in all four, and change places when their directories are renamed. So the nanoseconds include the
/// inode, and are even. If the ctime may miss a change, the mark is the present time with odd nanoseconds, which equals
/// no earlier and no later mark.
fn change_mark(entry: &Entry, is_vouched: bool) -> Timestamp {
    const STEPS: u64 = 500_000_000;
    /// Has no factor in common with `STEPS`, so nearby inodes never get the same mark.
    const SPREAD: u64 = 309_016_993;
    if !is_vouched {
        let now = from_stored(Some(jiff::Timestamp::now()));
        return Timestamp { nanos: now.nanos | 1, ..now };
    }
    let step = (u64::from(entry.ctime.nanos / 2) + entry.inode % STEPS * SPREAD) % STEPS;
    Timestamp { seconds: entry.ctime.seconds, nanos: step as u32 * 2 }
}

/// `is_vouched`: every later change of this file changes its ctime.
pub(crate) fn from_entry(name: &OsStr, entry: &Entry, is_vouched: bool) -> Result<Node, Error> {
    let (node_type, type_bits) = match &entry.kind {
        FileKind::Directory => (NodeType::Dir, GO_DIRECTORY),
        FileKind::File => (NodeType::File, 0),
        FileKind::Symlink(target) => (NodeType::from_link(Path::new(OsStr::from_bytes(target))), GO_SYMLINK),
        FileKind::Fifo => (NodeType::Fifo, GO_FIFO),
        FileKind::Socket => (NodeType::Socket, GO_SOCKET),
        FileKind::CharDevice(device) => (NodeType::Chardev { device: *device }, GO_DEVICE | GO_CHARACTER),
        FileKind::BlockDevice(device) => (NodeType::Dev { device: *device }, GO_DEVICE),
    };
    let attributes = &entry.attributes;
    let special_bits: u32 = SPECIAL_BITS.iter().filter(|(unix, _)| attributes.mode & unix != 0).map(|(_, go)| go).sum();
    let is_file = entry.kind == FileKind::File;
    let mut meta = Metadata {
        mode: Some(attributes.mode & 0o777 | special_bits | type_bits),
        mtime: Some(to_stored(attributes.mtime)),
        // As in restic: with the true atime, each read of a file would make its directory a new blob.
        atime: Some(to_stored(attributes.mtime)),
        ctime: Some(to_stored(if is_file { change_mark(entry, is_vouched) } else { entry.ctime })),
        uid: Some(attributes.uid),
        gid: Some(attributes.gid),
        inode: entry.inode,
        // A volume is on one device, whose true number may change with each boot.
        device_id: 1,
        size: if is_file { entry.size } else { 0 },
        links: if entry.kind == FileKind::Directory { 0 } else { entry.links },
        ..Metadata::default()
    };
    for (name, value) in &attributes.xattrs {
        let name = str::from_utf8(name).map_err(|_| {
            let (path, name) = (entry.path.escape_ascii(), name.escape_ascii());
            Error::new(format!("the extended attribute \"{name}\" of \"{path}\" needs a name in UTF-8"))
        })?;
        // rustic does not export the type of an attribute, so only its decoder can make one.
        let fields = serde_json::json!({ "name": name, "value": null });
        meta.extended_attributes.push(serde_json::from_value(fields).context("encode an extended attribute")?);
        if let Some(attribute) = meta.extended_attributes.last_mut() {
            attribute.value = Some(value.clone());
        }
    }
    Ok(Node::new_node(name, node_type, meta))
}

/// A file or a directory that only root can read, and that is in no volume.
pub(crate) fn private(name: &str, node_type: NodeType, size: u64) -> Node {
    let mode = Some(if node_type == NodeType::Dir { GO_DIRECTORY | 0o700 } else { 0o600 });
    let now = Some(jiff::Timestamp::now());
    let meta = Metadata { mode, mtime: now, atime: now, ctime: now, size, ..Metadata::default() };
    Node::new_node(OsStr::new(name), node_type, meta)
}

pub(crate) fn to_entry(path: Vec<u8>, node: &Node) -> Entry {
    let kind = match node.node_type {
        NodeType::Dir => FileKind::Directory,
        NodeType::File => FileKind::File,
        NodeType::Symlink { .. } => FileKind::Symlink(node.node_type.to_link().as_os_str().as_bytes().to_vec()),
        NodeType::Fifo => FileKind::Fifo,
        NodeType::Socket => FileKind::Socket,
        NodeType::Chardev { device } => FileKind::CharDevice(device),
        NodeType::Dev { device } => FileKind::BlockDevice(device),
    };
    let meta = &node.meta;
    let mode = meta.mode.unwrap_or_default();
    let special_bits: u32 = SPECIAL_BITS.iter().filter(|(_, go)| mode & go != 0).map(|(unix, _)| unix).sum();
    let xattrs = meta.extended_attributes.iter();
    let mut xattrs: Vec<_> =
        xattrs.map(|xattr| (xattr.name.clone().into_bytes(), xattr.value.clone().unwrap_or_default())).collect();
    xattrs.sort();
    let attributes = Attributes {
        mode: mode & 0o777 | special_bits,
        uid: meta.uid.unwrap_or_default(),
        gid: meta.gid.unwrap_or_default(),
        mtime: from_stored(meta.mtime),
        atime: from_stored(meta.atime),
        xattrs,
    };
    let ctime = from_stored(meta.ctime);
    Entry { path, kind, attributes, size: meta.size, inode: meta.inode, links: meta.links.max(1), ctime }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_vouched_inode_gets_the_same_mark() {
        let file = to_entry(b"a".to_vec(), &private("a", NodeType::File, 1));
        let twin = Entry { inode: file.inode + 1, ..file.clone() };
        assert_eq!(change_mark(&file, true), change_mark(&file, true));
        assert_ne!(change_mark(&file, true), change_mark(&twin, true));
        assert_ne!(change_mark(&file, true), change_mark(&file, false));
    }
}
