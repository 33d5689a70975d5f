//! restic's directory entries, which it calls nodes, and their conversion to and from `minipod_tree_copy::Entry`.

use minipod_tree_copy::{Attributes, Entry, FileKind, Timestamp};
use serde::{Deserialize, Serialize};

use super::{Base64, id::Id, is_default, quoting};
use crate::error::Error;

// restic stores modes as Go's `fs.FileMode`.
const GO_DIRECTORY: u32 = 1 << 31;
const GO_SYMLINK: u32 = 1 << 27;
const GO_DEVICE: u32 = 1 << 26;
const GO_FIFO: u32 = 1 << 25;
const GO_SOCKET: u32 = 1 << 24;
const GO_CHARACTER: u32 = 1 << 21;
/// Setuid, setgid and sticky, each as (Unix bit, Go bit).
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
/// A save reuses a file's content from the parent snapshot if type, size, mtime and ctime match; it ignores the inode.
/// Two files can match in all four and swap paths when their directories are renamed. So the inode is mixed into the
/// nanoseconds, which are made even. If the ctime cannot be trusted, the marker is the current time with odd
/// nanoseconds, which matches no earlier or later marker.
fn change_marker(entry: &Entry, is_ctime_trusted: bool) -> Timestamp {
    const STEPS: u64 = 500_000_000;
    /// Coprime to `STEPS`, so nearby inodes never get the same marker.
    const SPREAD: u64 = 309_016_993;
    if !is_ctime_trusted {
        let now = from_stored(Some(crate::now()));
        return Timestamp { nanos: now.nanos | 1, ..now };
    }
    let step = (u64::from(entry.ctime.nanos / 2) + entry.inode % STEPS * SPREAD) % STEPS;
    Timestamp { seconds: entry.ctime.seconds, nanos: step as u32 * 2 }
}

#[derive(Clone, Copy, Default, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Type {
    #[default]
    File,
    Dir,
    Symlink,
    Fifo,
    Socket,
    Chardev,
    Dev,
}

#[derive(Default, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct Node {
    name: String,
    #[serde(rename = "type")]
    pub kind: Type,
    #[serde(skip_serializing_if = "is_default")]
    linktarget: String,
    /// Set only if the target is not valid UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    linktarget_raw: Option<Base64>,
    #[serde(skip_serializing_if = "is_default")]
    device: u64,
    mode: u32,
    mtime: Option<jiff::Timestamp>,
    atime: Option<jiff::Timestamp>,
    ctime: Option<jiff::Timestamp>,
    uid: u32,
    gid: u32,
    inode: u64,
    device_id: u64,
    pub size: u64,
    links: u64,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    extended_attributes: Vec<ExtendedAttribute>,
    pub content: Option<Vec<Id>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subtree: Option<Id>,
}

#[derive(Default, Deserialize, Serialize)]
#[serde(default)]
struct ExtendedAttribute {
    name: String,
    value: Base64,
}

impl Node {
    /// `is_ctime_trusted` means that any later change to the file is guaranteed to change its ctime.
    pub(crate) fn of(name: &[u8], entry: &Entry, is_ctime_trusted: bool) -> Result<Node, Error> {
        let (kind, type_bits, device) = match entry.kind {
            FileKind::Directory => (Type::Dir, GO_DIRECTORY, 0),
            FileKind::File => (Type::File, 0, 0),
            FileKind::Symlink(_) => (Type::Symlink, GO_SYMLINK, 0),
            FileKind::Fifo => (Type::Fifo, GO_FIFO, 0),
            FileKind::Socket => (Type::Socket, GO_SOCKET, 0),
            FileKind::CharDevice(device) => (Type::Chardev, GO_DEVICE | GO_CHARACTER, device),
            FileKind::BlockDevice(device) => (Type::Dev, GO_DEVICE, device),
        };

        let attributes = &entry.attributes;
        let special_bits: u32 =
            SPECIAL_BITS.iter().filter(|(unix, _)| attributes.mode & unix != 0).map(|(_, go)| go).sum();
        let mut node = Node {
            name: quoting::quote(name),
            kind,
            device,
            mode: attributes.mode & 0o777 | special_bits | type_bits,
            mtime: Some(to_stored(attributes.mtime)),
            // As in restic: recording the real atime would create a new directory blob whenever a file had been read.
            atime: Some(to_stored(attributes.mtime)),
            ctime: Some(to_stored(if kind == Type::File {
                change_marker(entry, is_ctime_trusted)
            } else {
                entry.ctime
            })),
            uid: attributes.uid,
            gid: attributes.gid,
            inode: entry.inode,
            // A volume is on one device, whose real number may change with each boot.
            device_id: 1,
            size: entry.size,
            links: if kind == Type::Dir { 0 } else { entry.links },
            ..Node::default()
        };
        if let FileKind::Symlink(target) = &entry.kind {
            node.linktarget = String::from_utf8_lossy(target).into_owned();
            node.linktarget_raw = (node.linktarget.as_bytes() != target).then(|| Base64(target.clone()));
        }

        for (name, value) in &attributes.xattrs {
            let name = String::from_utf8(name.clone()).map_err(|_| {
                let path = entry.path.escape_ascii();
                let name = name.escape_ascii();
                Error::new(format!("the extended attribute \"{name}\" of \"{path}\" needs a name in UTF-8"))
                    .into_volume_error()
            })?;
            node.extended_attributes.push(ExtendedAttribute { name, value: Base64(value.clone()) });
        }

        Ok(node)
    }

    /// A synthetic file or directory outside any volume, readable only by root.
    pub(crate) fn private(name: &str, kind: Type) -> Node {
        let mode = if kind == Type::Dir { GO_DIRECTORY | 0o700 } else { 0o600 };
        let now = Some(crate::now());
        Node {
            name: quoting::quote(name.as_bytes()),
            kind,
            mode,
            mtime: now,
            atime: now,
            ctime: now,
            ..Node::default()
        }
    }

    pub(crate) fn name(&self) -> Vec<u8> {
        quoting::unquote(&self.name).unwrap_or_else(|| self.name.clone().into_bytes())
    }

    /// Keeps the inode numbers of a volume's file systems apart. A restore would otherwise link unrelated files.
    pub(crate) fn on_device(self, device_index: usize) -> Node {
        Node { inode: self.inode ^ (device_index as u64).reverse_bits(), ..self }
    }

    /// The inode of a file that has several hard links.
    pub(crate) fn shared_inode(&self) -> Option<u64> {
        (self.kind == Type::File && self.links > 1).then_some(self.inode)
    }

    pub(crate) fn is_unchanged_since(&self, old: &Node) -> bool {
        (self.kind, self.size, self.mtime, self.ctime) == (old.kind, old.size, old.mtime, old.ctime)
    }

    pub(crate) fn into_entry(self, path: Vec<u8>) -> Entry {
        let kind = match self.kind {
            Type::Dir => FileKind::Directory,
            Type::File => FileKind::File,
            Type::Symlink => FileKind::Symlink(self.linktarget_raw.map_or(self.linktarget.into_bytes(), |raw| raw.0)),
            Type::Fifo => FileKind::Fifo,
            Type::Socket => FileKind::Socket,
            Type::Chardev => FileKind::CharDevice(self.device),
            Type::Dev => FileKind::BlockDevice(self.device),
        };

        let special_bits: u32 = SPECIAL_BITS.iter().filter(|(_, go)| self.mode & go != 0).map(|(unix, _)| unix).sum();
        let mut xattrs: Vec<_> =
            self.extended_attributes.into_iter().map(|xattr| (xattr.name.into_bytes(), xattr.value.0)).collect();
        xattrs.sort();
        let attributes = Attributes {
            mode: self.mode & 0o777 | special_bits,
            uid: self.uid,
            gid: self.gid,
            mtime: from_stored(self.mtime),
            atime: from_stored(self.atime),
            xattrs,
        };
        let ctime = from_stored(self.ctime);
        Entry { path, kind, attributes, size: self.size, inode: self.inode, links: self.links.max(1), ctime }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_inode_with_a_trusted_ctime_gets_the_same_marker() {
        let file = Node::private("a", Type::File).into_entry(b"a".to_vec());
        let twin = Entry { inode: file.inode + 1, ..file.clone() };
        assert_eq!(change_marker(&file, true), change_marker(&file, true));
        assert_ne!(change_marker(&file, true), change_marker(&twin, true));
        assert_ne!(change_marker(&file, true), change_marker(&file, false));
    }
}
