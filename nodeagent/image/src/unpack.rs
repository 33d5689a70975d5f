//! Unpacks a layer into a directory that overlayfs can use as a lower directory.
//!
//! Nothing in a layer is trusted. The node agent rejects entries and links that escape the layer's directory, and skips
//! devices. The agent checks sizes and counts against limits. While it unpacks, it computes the digests of the
//! compressed bytes (the *blob*) and of the tar (the *diff id*). So both digests cover exactly the bytes that were
//! unpacked.
//!
//! Two kinds of entries delete files of the layers below: the *whiteout* `.wh.NAME` hides NAME, and `.wh..wh..opq`
//! makes its directory *opaque*, which hides all lower content of that directory.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use flate2::bufread::MultiGzDecoder;
use nix::sys::time::TimeSpec;
use sha2::{Digest as _, Sha256};

use super::error::{io_error, too_big};
use super::integrity::{ContentChecksums, copy_with_checksum};
use super::store::Limits;
use super::tarball::{Entry, Tar, from_io};
use super::tree::{Dir, EntryKind, Meta, is_blocked, is_image_xattr, join, parent_and_name, set_file_meta};
use super::{Digest, ImageError, zstd};

const GZIP: [u8; 2] = [0x1f, 0x8b];
/// The disk space that a file or directory may take beyond its bytes: one block.
const ENTRY_DISK_BYTES: u64 = 4096;
pub(super) const WHITEOUT: &[u8] = b".wh.";
pub(super) const OPAQUE: &[u8] = b".wh..wh..opq";
/// Prefix of the metadata files of aufs, a file system that old versions of docker used. They mean nothing to
/// overlayfs.
const AUFS: &[u8] = b".wh..wh.";
const READ_BUFFER_BYTES: usize = 128 << 10;
/// Resolving the symlinks in one path may take this many name lookups. Each additional lookup counts against the entry
/// limit, because a path through many symlinks takes as much time as many entries.
const FREE_LOOKUPS: u64 = 16;

/// The limits for the layers of one archive, and how much these layers have used of them so far.
#[derive(Debug)]
pub(super) struct Budget<'a> {
    limits: &'a Limits,
    bytes: u64,
    /// Compressed bytes of the layers that are already unpacked.
    packed_bytes: u64,
    entries: u64,
    /// See [`crate::LoadOptions::room_bytes`].
    pub(super) room_bytes: Option<u64>,
}

impl<'a> Budget<'a> {
    pub(super) fn new(limits: &'a Limits) -> Self {
        Self { limits, bytes: 0, packed_bytes: 0, entries: 0, room_bytes: None }
    }

    fn entries(&mut self, layer: &str, more: u64) -> Result<(), ImageError> {
        self.entries += more;
        let limit = self.limits.entries;
        if self.entries > limit { Err(too_big(limit, "entries", format!("layer {layer}"))) } else { Ok(()) }
    }
}

/// The result of unpacking a layer.
#[derive(Debug)]
pub(super) struct Unpacked {
    /// The digest of the compressed bytes.
    pub(super) blob: Digest,
    /// The digest of the tar stream.
    pub(super) diff: Digest,
    /// The total size of its files in bytes.
    pub(super) bytes: u64,
    /// Directories without an entry of their own. The layer only implies them, because it has entries for files below
    /// them.
    pub(super) implied: BTreeSet<Vec<u8>>,
    /// The checksums of its regular files.
    pub(super) contents: ContentChecksums,
    /// Whether the tar has its end marker. A layer without one may be truncated, which only a digest from the manifest
    /// can show.
    pub(super) is_complete: bool,
}

/// Unpacks one layer into an empty directory. `label` is the layer's name for errors.
pub(super) fn unpack(
    blob: impl Read,
    label: &str,
    into: &Path,
    budget: &mut Budget<'_>,
) -> Result<Unpacked, ImageError> {
    let mut stream = Stream::open(blob, budget)?;
    let top = Dir::top(into).map_err(io_error("open", into))?;
    let max_header = stream.budget.limits.metadata_bytes;
    let mut tar = Tar::new(&mut stream, max_header);
    let free_directory_bytes = tar.inner_mut().budget.limits.directory_bytes;
    let (dir_times, implied, contents) = Default::default();
    let mut writer =
        Writer { top, layer: label, bytes: 0, contents, dir_times, implied, free_directory_bytes, lookups: 0 };

    while let Some(entry) = tar.next()? {
        tar.inner_mut().budget.entries(label, 1)?;
        // Implied directories and look-ups are counted after the work is done. That is safe, because one path causes at
        // most a few thousand of them.
        let implied = writer.write(&entry, &mut tar)?;
        tar.inner_mut().budget.entries(label, implied + std::mem::take(&mut writer.lookups))?;
    }

    let is_complete = tar.is_complete();
    writer.finish()?;
    let Writer { bytes, implied, contents, .. } = writer;
    let (blob, diff) = stream.finish()?;
    Ok(Unpacked { blob, diff, bytes, implied, contents, is_complete })
}

// ------------------------------------------------------------------------------------------------------- the stream

/// A reader or a writer that counts and hashes the bytes.
pub(super) struct Hashing<T> {
    inner: T,
    hash: Sha256,
    bytes: u64,
}

impl<T> Hashing<T> {
    pub(super) fn new(inner: T) -> Self {
        Self { inner, hash: Sha256::new(), bytes: 0 }
    }

    fn add(&mut self, bytes: &[u8]) {
        self.hash.update(bytes);
        self.bytes += bytes.len() as u64;
    }

    /// The digest and the byte count.
    pub(super) fn finish(self) -> (Digest, u64) {
        (Digest::from_hash(&self.hash.finalize()), self.bytes)
    }
}

impl<R: Read> Read for Hashing<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.inner.read(buffer).inspect(|count| self.add(&buffer[..*count]))
    }
}

impl<W: io::Write> io::Write for Hashing<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.inner.write(bytes).inspect(|count| self.add(&bytes[..*count]))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

enum Compression<R> {
    Plain(BufReader<Hashing<R>>),
    Gzip(Box<MultiGzDecoder<BufReader<Hashing<R>>>>, Sha256),
    Zstd(Box<zstd::Decoder<BufReader<Hashing<R>>>>, Sha256),
}

/// The tar stream of a layer: decompressed, limited and hashed.
struct Stream<'b, 'l, R> {
    coding: Compression<R>,
    budget: &'b mut Budget<'l>,
}

impl<'b, 'l, R: Read> Stream<'b, 'l, R> {
    fn open(blob: R, budget: &'b mut Budget<'l>) -> Result<Self, ImageError> {
        let mut reader = BufReader::with_capacity(READ_BUFFER_BYTES, Hashing::new(blob));
        let head = reader.fill_buf().map_err(from_io)?;
        let coding = if head.starts_with(&GZIP) {
            Compression::Gzip(Box::new(MultiGzDecoder::new(reader)), Sha256::new())
        } else if zstd::is_begin(head) {
            Compression::Zstd(Box::new(zstd::Decoder::new(reader).map_err(from_io)?), Sha256::new())
        } else {
            Compression::Plain(reader)
        };
        Ok(Self { coding, budget })
    }

    /// Reads the rest of the stream, because padding after the tar's end is covered by the digests. Returns the digest
    /// of the blob and the diff id.
    fn finish(mut self) -> Result<(Digest, Digest), ImageError> {
        io::copy(&mut self, &mut io::sink()).map_err(from_io)?;
        let (mut rest, diff) = match self.coding {
            Compression::Plain(reader) => {
                let (digest, bytes) = reader.into_inner().finish();
                self.budget.packed_bytes += bytes;
                return Ok((digest.clone(), digest));
            }
            Compression::Gzip(decoder, diff) => (decoder.into_inner(), diff),
            Compression::Zstd(decoder, diff) => (decoder.into_inner(), diff),
        };

        io::copy(&mut rest, &mut io::sink()).map_err(from_io)?;
        let (blob, bytes) = rest.into_inner().finish();
        self.budget.packed_bytes += bytes;
        Ok((blob, Digest::from_hash(&diff.finalize())))
    }

    /// Counts decompressed bytes against the limits. The sizes in the headers of a decompression bomb can lie.
    fn count_bytes(&mut self, count: usize) -> Result<(), ImageError> {
        self.budget.bytes += count as u64;
        let Budget { limits, bytes, packed_bytes, entries, room_bytes } = *self.budget;
        if let Some(room_bytes) = room_bytes
            && bytes + entries * ENTRY_DISK_BYTES > room_bytes
        {
            return Err(ImageError::NoRoom(room_bytes));
        }
        if bytes > limits.unpacked_bytes {
            return Err(too_big(limits.unpacked_bytes, "bytes", "the layers, unpacked"));
        }

        let packed = packed_bytes
            + match &self.coding {
                Compression::Plain(reader) => reader.get_ref().bytes,
                Compression::Gzip(decoder, _) => decoder.get_ref().get_ref().bytes,
                Compression::Zstd(decoder, _) => decoder.get_ref().get_ref().bytes,
            };
        if bytes > limits.ratio_free_bytes.saturating_add(packed.saturating_mul(limits.ratio)) {
            let detail = format!("{packed} bytes became more than {bytes} bytes");
            return Err(too_big(limits.ratio, "bytes per compressed byte", detail));
        }

        Ok(())
    }
}

impl<R: Read> Read for Stream<'_, '_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = match &mut self.coding {
            Compression::Plain(reader) => reader.read(buffer)?,
            Compression::Gzip(decoder, hash) => decoder.read(buffer).inspect(|count| hash.update(&buffer[..*count]))?,
            Compression::Zstd(decoder, hash) => decoder.read(buffer).inspect(|count| hash.update(&buffer[..*count]))?,
        };
        self.count_bytes(count).map_err(io::Error::other)?;
        Ok(count)
    }
}

// --------------------------------------------------------------------------------------------------------- the tree

/// Writes the entries of one layer into its directory.
struct Writer<'a> {
    top: Dir,
    layer: &'a str,
    bytes: u64,
    contents: ContentChecksums,
    /// Paths and modification times of directories. The times are set at the end, because each new file in a directory
    /// changes the directory's time. Each tar entry adds at most one element.
    dir_times: Vec<(Vec<u8>, TimeSpec)>,
    /// Directories that were created only because a path goes through them. Some of them may have been removed again.
    implied: BTreeSet<Vec<u8>>,
    /// Bytes of memory that `dir_times` and `implied` may still use.
    free_directory_bytes: usize,
    /// The look-ups beyond [`FREE_LOOKUPS`] for the current entry.
    lookups: u64,
}

/// Parent directory and name of a path in the layer; `None` for the top directory.
type ParentAndName = Option<(Vec<u8>, Vec<u8>)>;

impl Writer<'_> {
    fn refuse(&self, entry: &Entry, reason: impl Into<String>) -> ImageError {
        let entry = String::from_utf8_lossy(&entry.path).into_owned();
        ImageError::Refused { layer: self.layer.to_owned(), entry, reason: reason.into() }
    }

    /// Converts an OS error. If a file or symlink blocks the entry's path, the entry is rejected. Other errors are
    /// reported as I/O errors.
    fn failed(&self, entry: &Entry, operation: &'static str) -> impl FnOnce(io::Error) -> ImageError + use<> {
        let refused = self.refuse(entry, "a file or a circle of links lies on its way");
        let path = Path::new(OsStr::from_bytes(&entry.path)).to_owned();
        move |source| match source.raw_os_error() {
            Some(_) if is_blocked(&source) => refused,
            _ => match source.downcast::<ImageError>() {
                Ok(image_error) => image_error,
                Err(error) => io_error(operation, &path)(error),
            },
        }
    }

    /// Unpacks an entry. Returns how many directories were created because its path implies them.
    fn write(&mut self, entry: &Entry, content: &mut impl Read) -> Result<u64, ImageError> {
        let Some((mut parent, name)) = self.split_path(entry, &entry.path)? else {
            if entry.kind.is_dir() {
                let meta = self.meta(entry)?;
                self.top.set_meta(&meta).map_err(self.failed(entry, "set metadata of"))?;
                self.record_time(Vec::new(), meta.mtime)?;
            }
            return Ok(0);
        };

        let mut parent_dir = self.top.open_or_make(&parent);
        if parent_dir.as_ref().is_err_and(is_blocked) {
            parent = self.resolve_links(entry, &parent)?;
            parent_dir = self.top.open_or_make(&parent);
        }

        let (dir, implied) = parent_dir.map_err(self.failed(entry, "make the directory of"))?;
        self.record_implied(&parent, implied)?;
        if name == OPAQUE {
            dir.make_opaque().map_err(self.failed(entry, "mark as opaque the directory of"))?;
        } else if name.starts_with(AUFS) {
            // aufs metadata is skipped.
        } else if let Some(hidden_name) = name.strip_prefix(WHITEOUT) {
            self.whiteout(entry, &dir, hidden_name)?;
        } else {
            self.create(entry, &dir, (&parent, &name), content)?;
        }

        Ok(implied)
    }

    /// Resolves the symlinks in a path, as a container with this layer would resolve them. Some packages have files
    /// below /lib although /lib is a symlink to /usr/lib, and some builders put these paths into a layer unchanged.
    fn resolve_links(&mut self, entry: &Entry, path: &[u8]) -> Result<Vec<u8>, ImageError> {
        let (resolved, lookups) = self.top.resolve_links(path).map_err(self.failed(entry, "follow the links to"))?;
        self.lookups += lookups.saturating_sub(FREE_LOOKUPS);
        Ok(resolved)
    }

    /// Records the last `count` directories of a path as implied.
    fn record_implied(&mut self, mut path: &[u8], count: u64) -> Result<(), ImageError> {
        for _ in 0..count {
            self.reserve_memory(size_of::<Vec<u8>>() + path.len())?;
            self.implied.insert(path.to_vec());
            path = parent_and_name(path).0;
        }
        Ok(())
    }

    fn record_time(&mut self, path: Vec<u8>, mtime: TimeSpec) -> Result<(), ImageError> {
        self.reserve_memory(size_of::<(Vec<u8>, TimeSpec)>() + path.len())?;
        self.dir_times.push((path, mtime));
        Ok(())
    }

    /// Subtracts from `free_directory_bytes`. Fails if too little is left.
    fn reserve_memory(&mut self, bytes: usize) -> Result<(), ImageError> {
        self.free_directory_bytes = self.free_directory_bytes.checked_sub(bytes).ok_or_else(|| ImageError::TooBig {
            limit: (self.dir_times.len() + self.implied.len()) as u64,
            unit: "directories with paths as long as these",
            detail: format!("layer {}", self.layer),
        })?;
        Ok(())
    }

    fn create(
        &mut self,
        entry: &Entry,
        dir: &Dir,
        (parent, name): (&[u8], &[u8]),
        content: &mut impl Read,
    ) -> Result<(), ImageError> {
        if entry.kind.is_character_special() || entry.kind.is_block_special() {
            // Devices are skipped. Full OS images have some in /dev, but no container needs them: an ordinary container
            // cannot open devices on its root file system, and a privileged one has the node's.
            return Ok(());
        }

        let meta = self.meta(entry)?;
        let found = dir.kind_of(name).map_err(self.failed(entry, "look at"))?;
        if found != EntryKind::Nothing && !(found == EntryKind::Dir && entry.kind.is_dir()) {
            dir.remove(name).map_err(self.failed(entry, "replace"))?;
        }

        let failed = self.failed(entry, "unpack");
        if entry.kind.is_dir() {
            let subdir = if found == EntryKind::Dir { dir.open(name) } else { dir.make_dir(name) };
            let subdir = subdir.map_err(failed)?;
            subdir.set_meta(&meta).map_err(self.failed(entry, "set metadata of"))?;
            if found == EntryKind::Whiteout {
                // This layer deleted the directory from the lower layers and created a new one, so the content of the
                // old directory must stay hidden.
                subdir.make_opaque().map_err(self.failed(entry, "mark as opaque"))?;
            }

            let path = join(parent, name);
            self.implied.remove(&path);
            self.record_time(path, meta.mtime)?;
        } else if entry.kind.is_file() || entry.kind.is_contiguous() {
            let file = dir.make_file(name).map_err(failed)?;
            self.bytes +=
                copy_with_checksum(content, &file, &mut self.contents).map_err(self.failed(entry, "write"))?;
            set_file_meta(&file, &meta).map_err(self.failed(entry, "set metadata of"))?;
        } else if entry.kind.is_symlink() {
            if entry.link.is_empty() || entry.link.contains(&0) {
                return Err(self.refuse(entry, "the symlink has no usable target"));
            }
            dir.make_symlink(name, &entry.link).map_err(failed)?;
            let bare = Meta { xattrs: Vec::new(), ..meta };
            dir.set_meta_of(name, &bare, false).map_err(self.failed(entry, "set metadata of"))?;
        } else if entry.kind.is_hard_link() {
            self.hard_link(entry, dir, name)?;
        } else if entry.kind.is_fifo() {
            dir.make_fifo(name).map_err(failed)?;
            dir.set_meta_of(name, &meta, true).map_err(self.failed(entry, "set metadata of"))?;
        } else {
            return Err(self.refuse(entry, format!("entries of type {:?} are not known", entry.kind.as_byte() as char)));
        }

        Ok(())
    }

    fn hard_link(&mut self, entry: &Entry, dir: &Dir, name: &[u8]) -> Result<(), ImageError> {
        // An absolute target, as kaniko writes it, begins at the layer's top.
        let target = self.split_path(entry, &entry.link)?;
        let (parent, old) = target.ok_or_else(|| self.refuse(entry, "it is a hard link to the root"))?;
        let mut from = self.top.open(&parent);
        if from.as_ref().is_err_and(is_blocked) {
            let parent = self.resolve_links(entry, &parent)?;
            from = self.top.open(&parent);
        }

        let absent = || self.refuse(entry, "the target of the hard link is not in this layer");
        let from = match from {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Err(absent()),
            from => from.map_err(self.failed(entry, "open the directory of the target of"))?,
        };
        match from.kind_of(&old).map_err(self.failed(entry, "look at the target of"))? {
            EntryKind::Other => dir.make_link(name, &from, &old).map_err(self.failed(entry, "link")),
            EntryKind::Dir => Err(self.refuse(entry, "it is a hard link to a directory")),
            EntryKind::Nothing | EntryKind::Whiteout => Err(absent()),
        }
    }

    /// Applies a whiteout, which hides a name in the layers below. A file that this layer itself has under the name
    /// stays.
    fn whiteout(&self, entry: &Entry, dir: &Dir, hidden_name: &[u8]) -> Result<(), ImageError> {
        if matches!(hidden_name, b"" | b"." | b"..") {
            return Err(self.refuse(entry, "the whiteout names no file"));
        }

        match dir.kind_of(hidden_name).map_err(self.failed(entry, "look at"))? {
            EntryKind::Nothing => dir.make_whiteout(hidden_name).map_err(self.failed(entry, "make the whiteout")),
            EntryKind::Dir => dir
                .open(hidden_name)
                .and_then(|hidden| hidden.make_opaque())
                .map_err(self.failed(entry, "mark as opaque the directory named by")),
            EntryKind::Whiteout | EntryKind::Other => Ok(()),
        }
    }

    fn split_path(&self, entry: &Entry, path: &[u8]) -> Result<ParentAndName, ImageError> {
        let mut parts: Vec<&[u8]> = Vec::new();
        for part in path.split(|b| *b == b'/') {
            match part {
                b"" | b"." => {}
                b".." => return Err(self.refuse(entry, "the path leads out of the root")),
                part if part.contains(&0) => return Err(self.refuse(entry, "the path holds a NUL byte")),
                part => parts.push(part),
            }
        }

        Ok(parts.pop().map(|name| (parts.join(&b'/'), name.to_vec())))
    }

    fn meta<'e>(&self, entry: &'e Entry) -> Result<Meta<'e>, ImageError> {
        let id = |value: u64| u32::try_from(value).ok().filter(|id| *id != u32::MAX);
        let (uid, gid) = id(entry.uid)
            .zip(id(entry.gid))
            .ok_or_else(|| self.refuse(entry, format!("owner {}:{} is out of range", entry.uid, entry.gid)))?;

        let xattrs = entry.xattrs.iter().filter(|(name, _)| is_image_xattr(name) && !name.contains(&0));
        Ok(Meta {
            uid,
            gid,
            mode: entry.mode & 0o7777,
            mtime: TimeSpec::new(entry.mtime.0, i64::from(entry.mtime.1)),
            xattrs: xattrs.map(|(name, value)| (OsStr::from_bytes(name), value.as_slice())).collect(),
        })
    }

    fn finish(&self) -> Result<(), ImageError> {
        for (path, mtime) in self.dir_times.iter().rev() {
            // A later entry of the layer may have replaced the directory.
            let Ok(dir) = self.top.open(path) else { continue };
            dir.set_mtime(*mtime).map_err(io_error("set the time of", Path::new(OsStr::from_bytes(path))))?;
        }
        Ok(())
    }
}

/// Decompresses a whole file, with the limits of a layer.
pub(super) fn inflate(from: &Path, to: &Path, limits: &Limits) -> Result<(), ImageError> {
    let mut budget = Budget::new(limits);
    let mut stream = Stream::open(File::open(from).map_err(io_error("open", from))?, &mut budget)?;
    let mut out = File::create_new(to).map_err(io_error("write", to))?;
    io::copy(&mut stream, &mut out).map_err(from_io)?;
    Ok(())
}

/// Whether a file starts with the gzip or zstd magic number.
pub(super) fn is_compressed(file: &Path) -> io::Result<bool> {
    let mut head = Vec::new();
    File::open(file)?.take(4).read_to_end(&mut head)?;
    Ok(head.starts_with(&GZIP) || zstd::is_begin(&head))
}
