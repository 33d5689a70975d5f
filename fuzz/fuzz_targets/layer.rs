//! Fuzzes the unpacking of an image's layer, which is a tar archive. An entry's name or link target must not be able to
//! make the image store change anything outside its directory. A rejected layer must leave nothing behind.
#![no_main]

mod common;

use std::io::Write as _;

use libfuzzer_sys::arbitrary::{self, Arbitrary};
use libfuzzer_sys::fuzz_target;
use minipod_nodeagent_image::LoadKind;
use tar::{EntryType, Header};

/// Parts of file names with a special meaning. The fuzzer would rarely find them by itself. `.wh.` marks a deleted file
/// in a layer (a whiteout), and `witness` is a file outside the store that must not change.
const PARTS: [&str; 12] =
    ["a", "b", "..", ".", "", "/", ".wh.a", ".wh..wh..opq", ".wh.", "etc", "a/b", "../../witness"];

/// The name or link target of an entry: some of [`PARTS`], or any bytes.
#[derive(Debug, Arbitrary)]
enum Name {
    Known(Vec<u8>),
    Free(Vec<u8>),
}

impl Name {
    fn bytes(&self) -> Vec<u8> {
        match self {
            Self::Known(parts) => {
                let parts: Vec<&str> = parts.iter().map(|part| PARTS[usize::from(*part) % PARTS.len()]).collect();
                parts.join("/").into_bytes()
            }
            Self::Free(bytes) => bytes.clone(),
        }
    }
}

/// Keys of pax headers (tar's extended headers), including an incomplete and an empty one.
const KEYS: [&str; 14] = [
    "path",
    "linkpath",
    "size",
    "uid",
    "gid",
    "mtime",
    "SCHILY.xattr.user.a",
    "SCHILY.xattr.security.capability",
    "SCHILY.xattr.trusted.overlay.opaque",
    "SCHILY.xattr.",
    "GNU.sparse.major",
    "comment",
    "hdrcharset",
    "",
];

#[derive(Debug, Arbitrary)]
enum Content {
    Free(Vec<u8>),
    /// Well-formed pax records. The fuzzer would rarely generate one, because each record contains its own length.
    Pax(Vec<(u8, Name)>),
}

impl Content {
    fn bytes(&self) -> Vec<u8> {
        match self {
            Self::Free(bytes) => bytes.clone(),
            Self::Pax(records) => records.iter().flat_map(|(key, value)| record(*key, &value.bytes())).collect(),
        }
    }
}

/// Builds a pax record: `<length> <key>=<value>\n`. The length is that of the whole record.
fn record(key: u8, value: &[u8]) -> Vec<u8> {
    let key = KEYS[usize::from(key) % KEYS.len()];
    let rest = key.len() + value.len() + 3;
    // The digits of the length are part of the record, so they can make it longer.
    let digits = (1..).find(|digits| (rest + digits).to_string().len() == *digits).unwrap_or(1);
    let mut record = format!("{} {key}=", rest + digits).into_bytes();
    record.extend_from_slice(value);
    record.push(b'\n');
    record
}

#[derive(Debug, Arbitrary)]
struct Item {
    kind: u8,
    name: Name,
    link: Name,
    mode: u16,
    content: Content,
    /// The size to write into the header, if `flaw` is one of [`WRONG_SIZE`].
    size: u32,
    /// Selects an error in the header. Only 3 of the 256 values cause an error, so that most items reach the unpacker.
    flaw: u8,
}

/// Values of [`Item::flaw`] that cause an error.
const WRONG_CHECKSUM: u8 = 255;
const WRONG_SIZE: [u8; 2] = [253, 254];

/// The compression of the layer.
#[derive(Debug, Arbitrary)]
enum Packing {
    Plain,
    Gzip,
    Zstd,
}

impl Packing {
    fn pack(&self, bytes: Vec<u8>) -> Vec<u8> {
        match self {
            Self::Plain => bytes,
            Self::Gzip => {
                let mut packed = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
                packed.write_all(&bytes).expect("in memory");
                packed.finish().expect("in memory")
            }
            Self::Zstd => zstd::encode_all(bytes.as_slice(), 1).expect("in memory"),
        }
    }
}

#[derive(Debug, Arbitrary)]
struct Layer {
    items: Vec<Item>,
    /// Bytes after the last item.
    rest: Vec<u8>,
    /// Decides where the archive is cut off, if at all.
    cut: u16,
    packing: Packing,
}

impl Layer {
    fn bytes(&self) -> Vec<u8> {
        const KINDS: [EntryType; 10] = [
            EntryType::Regular,
            EntryType::Directory,
            EntryType::Symlink,
            EntryType::Link,
            EntryType::Char,
            EntryType::Fifo,
            EntryType::XHeader,
            EntryType::XGlobalHeader,
            EntryType::GNULongName,
            EntryType::GNULongLink,
        ];

        let mut out = Vec::new();
        for item in &self.items {
            let mut header = Header::new_gnu();
            header.set_entry_type(match item.kind {
                kind @ 0..200 => KINDS[usize::from(kind) % KINDS.len()],
                other => EntryType::new(other),
            });

            let old = header.as_old_mut();
            copy(&mut old.name, &item.name.bytes());
            copy(&mut old.linkname, &item.link.bytes());
            header.set_mode(u32::from(item.mode));
            header.set_uid(u64::from(item.mode));
            header.set_gid(0);
            header.set_mtime(u64::from(item.mode));

            let content = item.content.bytes();
            let size = if WRONG_SIZE.contains(&item.flaw) { u64::from(item.size) } else { content.len() as u64 };
            header.set_size(size);
            header.set_cksum();
            if item.flaw == WRONG_CHECKSUM {
                header.as_mut_bytes()[0] ^= 1;
            }

            out.extend_from_slice(header.as_bytes());
            out.extend_from_slice(&content);
            out.resize(out.len().next_multiple_of(512), 0);
        }

        out.extend_from_slice(&self.rest);
        out.resize(out.len() + 1024, 0);
        out = self.packing.pack(out);

        // Half of the archives stay complete.
        if let Some(cut) = self.cut.checked_sub(1 << 15) {
            out.truncate(usize::from(cut));
        }
        out
    }
}

fn copy(field: &mut [u8], text: &[u8]) {
    let length = text.len().min(field.len());
    field[..length].copy_from_slice(&text[..length]);
}

fuzz_target!(|layer: Layer| {
    let node = common::Node::new();
    for image in node.load(&layer.bytes(), LoadKind::Rootfs) {
        let _ = node.store.resolve_user(&image, "a:b");
        node.remove(&image);
    }
    node.assert_clean();
});
