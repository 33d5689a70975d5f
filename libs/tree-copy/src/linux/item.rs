//! The protobuf form of a directory entry, used in the copy stream and in the index that detects changes between copy
//! passes.

use crate::entry::{Attributes, Entry, FileKind, Timestamp};
use crate::error::invalid;
use std::io;

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Item {
    #[prost(bytes = "vec", tag = "1")]
    pub path: Vec<u8>,
    #[prost(enumeration = "Kind", tag = "2")]
    pub kind: i32,
    /// The target of a symlink, or the first path of a hard link's inode.
    #[prost(bytes = "vec", tag = "3")]
    pub target: Vec<u8>,
    #[prost(uint64, tag = "4")]
    pub device: u64,
    #[prost(uint64, tag = "5")]
    pub size: u64,
    #[prost(uint32, tag = "6")]
    pub mode: u32,
    #[prost(uint32, tag = "7")]
    pub uid: u32,
    #[prost(uint32, tag = "8")]
    pub gid: u32,
    #[prost(message, optional, tag = "9")]
    pub mtime: Option<Timestamp>,
    #[prost(message, optional, tag = "10")]
    pub atime: Option<Timestamp>,
    #[prost(message, repeated, tag = "11")]
    pub xattrs: Vec<Xattr>,
    /// Set only in a local index, and only if the ctime is trusted (see `SyncPoint`).
    #[prost(message, optional, tag = "12")]
    pub stat_fingerprint: Option<StatFingerprint>,
    /// Set only in the copy stream: the receiver already has this regular file, and the blocks that follow are
    /// differences.
    #[prost(bool, tag = "13")]
    pub is_update: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, prost::Enumeration)]
pub(crate) enum Kind {
    Directory = 0,
    File = 1,
    Symlink = 2,
    Fifo = 3,
    Socket = 4,
    CharDevice = 5,
    BlockDevice = 6,
    /// An additional hard link to an earlier entry. It has only a path and a target.
    HardLink = 7,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Xattr {
    #[prost(bytes = "vec", tag = "1")]
    name: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
}

/// Identifies a version of a file. It includes the inode, because renaming a directory can put a different file at a
/// path without changing its ctime.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(crate) struct StatFingerprint {
    #[prost(uint64, tag = "1")]
    inode: u64,
    #[prost(message, optional, tag = "2")]
    ctime: Option<Timestamp>,
}

impl StatFingerprint {
    pub(crate) fn of(entry: &Entry) -> StatFingerprint {
        StatFingerprint { inode: entry.inode, ctime: Some(entry.ctime) }
    }
}

impl Item {
    pub(crate) fn of(entry: &Entry) -> Item {
        let (kind, target, device) = match &entry.kind {
            FileKind::Directory => (Kind::Directory, Vec::new(), 0),
            FileKind::File => (Kind::File, Vec::new(), 0),
            FileKind::Symlink(target) => (Kind::Symlink, target.clone(), 0),
            FileKind::Fifo => (Kind::Fifo, Vec::new(), 0),
            FileKind::Socket => (Kind::Socket, Vec::new(), 0),
            FileKind::CharDevice(device) => (Kind::CharDevice, Vec::new(), *device),
            FileKind::BlockDevice(device) => (Kind::BlockDevice, Vec::new(), *device),
        };

        let attributes = &entry.attributes;
        Item {
            path: entry.path.clone(),
            kind: kind.into(),
            target,
            device,
            size: entry.size,
            mode: attributes.mode,
            uid: attributes.uid,
            gid: attributes.gid,
            mtime: Some(attributes.mtime),
            atime: Some(attributes.atime),
            xattrs: attributes.xattrs.iter().cloned().map(|(name, value)| Xattr { name, value }).collect(),
            stat_fingerprint: None,
            is_update: false,
        }
    }

    pub(crate) fn hard_link(path: Vec<u8>, first: Vec<u8>) -> Item {
        Item { path, kind: Kind::HardLink.into(), target: first, ..Item::default() }
    }

    pub(crate) fn is(&self, kind: Kind) -> bool {
        self.kind == i32::from(kind)
    }

    /// Converts to the entry to create, which has no inode yet.
    pub(crate) fn into_entry(self) -> io::Result<Entry> {
        let kind = match Kind::try_from(self.kind) {
            Ok(Kind::Directory) => FileKind::Directory,
            Ok(Kind::File) => FileKind::File,
            Ok(Kind::Symlink) => FileKind::Symlink(self.target),
            Ok(Kind::Fifo) => FileKind::Fifo,
            Ok(Kind::Socket) => FileKind::Socket,
            Ok(Kind::CharDevice) => FileKind::CharDevice(self.device),
            Ok(Kind::BlockDevice) => FileKind::BlockDevice(self.device),
            Ok(Kind::HardLink) | Err(_) => return Err(invalid(format!("{} is no kind of file", self.kind))),
        };

        let attributes = Attributes {
            mode: self.mode,
            uid: self.uid,
            gid: self.gid,
            mtime: self.mtime.unwrap_or_default(),
            atime: self.atime.unwrap_or_default(),
            xattrs: self.xattrs.into_iter().map(|xattr| (xattr.name, xattr.value)).collect(),
        };
        Ok(Entry {
            path: self.path,
            kind,
            attributes,
            size: self.size,
            inode: 0,
            links: 1,
            ctime: Timestamp::default(),
        })
    }
}
