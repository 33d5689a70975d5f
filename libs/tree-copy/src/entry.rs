//! The metadata of the entries in a directory tree, and the order in which they are walked.

use std::cmp::Ordering;
use std::collections::HashMap;

/// The maximum number of path components. Each level holds a file descriptor, and a pod must not exhaust the node
/// agent's.
pub const MAX_DEPTH: usize = 500;

/// A time since the Unix epoch.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, prost::Message)]
pub struct Timestamp {
    /// Whole seconds.
    #[prost(sint64, tag = "1")]
    pub seconds: i64,
    /// Less than a billion.
    #[prost(uint32, tag = "2")]
    pub nanos: u32,
}

/// The type of a file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum FileKind {
    /// A directory.
    Directory,
    /// A regular file.
    File,
    /// A symbolic link, with its target.
    Symlink(Vec<u8>),
    /// A named pipe.
    Fifo,
    /// A Unix socket file.
    Socket,
    /// A character device, with its number.
    CharDevice(u64),
    /// A block device, with its number.
    BlockDevice(u64),
}

/// The file metadata that a copy preserves.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Attributes {
    /// The permissions, at most `0o7777`.
    pub mode: u32,
    /// The owner.
    pub uid: u32,
    /// The group.
    pub gid: u32,
    /// When the content last changed.
    pub mtime: Timestamp,
    /// When the content was last read.
    pub atime: Timestamp,
    /// Names and values of extended attributes, sorted. Includes ACLs, but not `security.selinux`.
    pub xattrs: Vec<(Vec<u8>, Vec<u8>)>,
}

/// One directory entry.
#[derive(Clone, Debug)]
pub struct Entry {
    /// The path relative to the root. Empty for the root itself.
    pub path: Vec<u8>,
    /// The type.
    pub kind: FileKind,
    /// Owner, mode, times and extended attributes.
    pub attributes: Attributes,
    /// The size of a regular file, holes included. 0 for other kinds.
    pub size: u64,
    /// The inode number.
    pub inode: u64,
    /// The hard link count.
    pub links: u64,
    /// When the inode last changed.
    pub ctime: Timestamp,
}

impl Entry {
    /// The state that the entry had when it was read.
    pub fn state(&self) -> FileState {
        FileState::new(self.inode, self.size, self.attributes.mtime, self.ctime)
    }
}

/// A file's inode, size, mtime and ctime. The file is unchanged if these are, and a [`SyncPoint`](crate::SyncPoint)
/// trusts its ctime.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct FileState([[u8; 8]; 6]);

impl FileState {
    pub(crate) fn new(inode: u64, size: u64, mtime: Timestamp, ctime: Timestamp) -> FileState {
        let numbers = [inode, size, mtime.seconds as u64, mtime.nanos.into(), ctime.seconds as u64, ctime.nanos.into()];
        FileState(numbers.map(u64::to_le_bytes))
    }

    /// Equal bytes mean equal states.
    pub fn as_bytes(&self) -> &[u8] {
        self.0.as_flattened()
    }
}

/// The walk order: depth-first, parents before children, and siblings sorted bytewise.
pub fn compare_paths(a: &[u8], b: &[u8]) -> Ordering {
    let rank = |byte: &u8| if *byte == b'/' { 0 } else { u16::from(*byte) + 1 };
    a.iter().map(rank).cmp(b.iter().map(rank))
}

/// Whether `path` is inside of `directory`, which is not the root.
pub(crate) fn is_below(path: &[u8], directory: &[u8]) -> bool {
    path.strip_prefix(directory).is_some_and(|rest| rest.starts_with(b"/"))
}

/// Tracks the inodes for which the walk has seen some hard links, but not all.
#[derive(Default)]
pub(crate) struct LinkGroups(HashMap<u64, LinkGroup>);

struct LinkGroup {
    first_path: Vec<u8>,
    unseen: u64,
}

impl LinkGroups {
    /// Records the entry, and returns the first path of its inode if it was seen before.
    pub(crate) fn earlier_name(&mut self, entry: &Entry) -> Option<Vec<u8>> {
        if entry.links < 2 || entry.kind == FileKind::Directory {
            return None;
        }

        let Some(group) = self.0.get_mut(&entry.inode) else {
            self.0.insert(entry.inode, LinkGroup { first_path: entry.path.clone(), unseen: entry.links - 1 });
            return None;
        };

        group.unseen -= 1;
        if group.unseen > 0 {
            return Some(group.first_path.clone());
        }
        self.0.remove(&entry.inode).map(|group| group.first_path)
    }
}
