//! Stores this node's blobs (layers and configs) of *cluster images* in `<data-dir>/images/blobs`. Cluster images are
//! uploaded with `minictl image load`, and nodes called *replica holders* keep their blobs for other nodes to fetch.
//!
//! A file is renamed to its digest only after its content is verified and flushed. Every later read of a whole blob
//! verifies it again, and deletes the blob if it is corrupt.

use std::collections::{HashMap, HashSet};
use std::fs::{DirBuilder, File};
use std::io::{self, BufReader, Read, Write};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use minipod_cluster_images::{BLOB_FRAME_BYTES, ImageBlob};
use minipod_component_base::clock::boot_ms;
use minipod_component_base::lock;
use minipod_fs::replace::sync_parent;
use minipod_scrub::{Pass, is_damage};
use tokio::sync::Notify;

use super::retention::BlobRetention;
use crate::error::{io_error, too_big};
use crate::unpack::Hashing;
use crate::{Digest, ImageError, archive};

/// The name prefix of incomplete files.
const PART_PREFIX: &str = ".part-";

/// The blobs on this node. All methods block.
#[derive(Debug)]
pub struct BlobStore {
    /// Created when the first blob is stored.
    dir: PathBuf,
    durable: bool,
    max_bytes: u64,
    next_part: AtomicU64,
    /// The blobs that failed with a read error. They count as missing but are not deleted, because the disk may recover
    /// and this may be the last copy. The lock is also held while a file is renamed or removed, and while a blob is
    /// looked up and pinned.
    unreadable: Mutex<HashSet<String>>,
    /// The blobs that were found damaged and are not replaced yet, and whether the scrubber knows that.
    pub(super) found_damaged: Mutex<HashMap<String, bool>>,
    /// Never held during disk I/O, because the task that serves the node agent's control stream to the API server takes
    /// this lock.
    pub(super) retention: Mutex<BlobRetention>,
    /// Notified when blobs are added or lost, or when the API server's list of cluster images changes.
    pub(super) changed: Notify,
}

/// Stops pins from aging while the node receives, reads or sends blobs, however long that step of a load takes.
pub(super) struct BlobTransfer<'a> {
    store: &'a BlobStore,
    began_ms: u64,
}

impl Drop for BlobTransfer<'_> {
    fn drop(&mut self) {
        lock(&self.store.retention).end_upload(boot_ms() - self.began_ms);
        self.store.changed.notify_one();
    }
}

/// Parses a digest received from the API server.
pub(super) fn parse_digest(text: &str) -> Result<Digest, ImageError> {
    Digest::try_from(text.to_owned()).map_err(ImageError::Malformed)
}

/// Copies `content` into a new file. Returns the file with its digest and size.
pub(super) fn write_file(content: impl Read, path: &Path) -> Result<(File, ImageBlob), ImageError> {
    let file = File::create(path).map_err(io_error("create", path))?;
    let mut hashing = Hashing::new(&file);
    let mut content = BufReader::with_capacity(BLOB_FRAME_BYTES, content);
    io::copy(&mut content, &mut hashing).map_err(io_error("write", path))?;
    let (digest, bytes) = hashing.finish();
    Ok((file, ImageBlob { digest: digest.to_string(), bytes }))
}

pub(super) fn check_content(expected: &ImageBlob, actual: &ImageBlob) -> Result<(), ImageError> {
    if expected == actual {
        return Ok(());
    }
    Err(archive::mismatch("blob", &parse_digest(&expected.digest)?, &parse_digest(&actual.digest)?))
}

impl BlobStore {
    /// Removes the incomplete files left by an earlier agent process.
    pub(super) fn open(dir: PathBuf, durable: bool, max_bytes: u64) -> Result<Self, ImageError> {
        let (next_part, unreadable, found_damaged, retention, changed) = Default::default();
        let store = Self { dir, durable, max_bytes, next_part, unreadable, found_damaged, retention, changed };
        for part in store.file_names()?.iter().filter(|name| name.starts_with(PART_PREFIX)) {
            minipod_fs::ignore_disk_failure(minipod_fs::remove::file(&store.dir.join(part)))?;
        }
        Ok(store)
    }

    fn file_names(&self) -> Result<Vec<String>, ImageError> {
        let entries = match std::fs::read_dir(&self.dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries.map_err(io_error("list", &self.dir))?,
        };
        let names = entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
        names.collect::<io::Result<_>>().map_err(io_error("list", &self.dir))
    }

    pub(super) fn path(&self, digest: &str) -> Result<PathBuf, ImageError> {
        Ok(self.dir.join(parse_digest(digest)?.hex()))
    }

    /// Whether the node has a file of this digest and size.
    pub(super) fn has(&self, blob: &ImageBlob) -> bool {
        self.has_file(blob) && !lock(&self.unreadable).contains(&blob.digest)
    }

    fn has_file(&self, blob: &ImageBlob) -> bool {
        self.path(&blob.digest).is_ok_and(|path| path.metadata().is_ok_and(|file| file.len() == blob.bytes))
    }

    /// The blobs that are not on this node. The others are pinned (protected from deletion) for an hour, which gives
    /// the API server time to make this node their replica holder.
    #[must_use]
    pub fn missing(&self, blobs: &[ImageBlob]) -> Vec<ImageBlob> {
        let unreadable = lock(&self.unreadable);
        let (found, missing): (Vec<_>, Vec<_>) =
            blobs.iter().cloned().partition(|blob| self.has_file(blob) && !unreadable.contains(&blob.digest));
        let mut retention = lock(&self.retention);
        for blob in found {
            retention.pin(&blob.digest, boot_ms());
        }
        missing
    }

    /// Stores the blobs that are concatenated in `content`, and pins them as [`Self::missing`] does.
    ///
    /// # Errors
    /// At the first blob that does not match its digest or cannot be written. The blobs before it stay.
    pub fn receive(&self, blobs: &[ImageBlob], mut content: impl Read) -> Result<(), ImageError> {
        if let Some(blob) = blobs.iter().find(|blob| blob.bytes > self.max_bytes) {
            return Err(too_big(self.max_bytes, "bytes", "the archive, in its file ".to_owned() + &blob.digest));
        }

        let _transfer = self.begin_transfer();
        blobs.iter().try_for_each(|blob| self.add(content.by_ref().take(blob.bytes), Some(blob)).map(drop))
    }

    pub(super) fn begin_transfer(&self) -> BlobTransfer<'_> {
        lock(&self.retention).begin_upload();
        BlobTransfer { store: self, began_ms: boot_ms() }
    }

    /// Stores one blob and pins it.
    pub(super) fn add(&self, content: impl Read, expected: Option<&ImageBlob>) -> Result<ImageBlob, ImageError> {
        if !self.dir.is_dir() {
            DirBuilder::new().recursive(true).mode(0o700).create(&self.dir).map_err(io_error("create", &self.dir))?;
            self.flush_name(&self.dir)?;
        }

        let part = self.dir.join(format!("{PART_PREFIX}{}", self.next_part.fetch_add(1, Ordering::Relaxed)));
        let added = write_file(content, &part).and_then(|(file, blob)| {
            expected.map_or(Ok(()), |expected| check_content(expected, &blob))?;
            self.commit_file(&file, &part, &blob.digest)?;
            Ok(blob)
        });

        // If this fails too, the next start removes the file.
        added.inspect_err(|_| drop(std::fs::remove_file(&part)))
    }

    fn commit_file(&self, file: &File, part: &Path, digest: &str) -> Result<(), ImageError> {
        if self.durable {
            file.sync_all().map_err(io_error("flush", part))?;
        }

        let path = self.path(digest)?;
        // The rename is flushed under the lock, so that `missing` never finds a blob that a power failure could still
        // lose.
        let mut unreadable = lock(&self.unreadable);
        lock(&self.retention).pin(digest, boot_ms());
        std::fs::rename(part, &path).map_err(io_error("move in", &path))?;
        unreadable.remove(digest);
        self.flush_name(&path)
    }

    fn flush_name(&self, path: &Path) -> Result<(), ImageError> {
        if self.durable { sync_parent(path).map_err(io_error("flush", path)) } else { Ok(()) }
    }

    /// Writes blobs to `out`, one after the other.
    ///
    /// # Errors
    /// [`ImageError::BlobAbsent`] before any byte, and [`ImageError::BlobDamaged`] after the bytes of such a blob.
    pub fn send(&self, blobs: &[ImageBlob], out: &mut dyn Write) -> Result<(), ImageError> {
        if let Some(blob) = blobs.iter().find(|blob| !self.has(blob)) {
            return Err(ImageError::BlobAbsent(blob.digest.clone()));
        }

        let _transfer = self.begin_transfer();
        blobs.iter().try_for_each(|blob| self.send_one(&blob.digest, out, None))
    }

    /// Reads a blob and verifies it against its digest. The errors are those of [`Self::send`].
    pub(super) fn verify(&self, blob: &ImageBlob) -> Result<(), ImageError> {
        self.send(std::slice::from_ref(blob), &mut io::sink())
    }

    /// Reads a blob from the disk, and returns whether it is intact. One that was unreadable gets another chance.
    pub(super) fn scrub(&self, blob: &ImageBlob, pass: &Pass) -> Result<bool, ImageError> {
        match self.send_one(&blob.digest, &mut io::sink(), Some(pass)) {
            Ok(()) => {
                lock(&self.unreadable).remove(&blob.digest);
                Ok(true)
            }
            Err(ImageError::BlobDamaged { .. }) => Ok(false),
            Err(ImageError::Io(error)) if is_damage(&error.source) => {
                self.report_damage(&blob.digest, &error.source.to_string());
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }

    /// With a `pass`, the blob is read from the disk and not from the page cache.
    fn send_one(&self, digest: &str, out: &mut dyn Write, pass: Option<&Pass>) -> Result<(), ImageError> {
        let path = self.path(digest)?;
        let file = File::open(&path).map_err(io_error("open", &path))?;
        let inode = file.metadata().map_err(io_error("look at", &path))?.ino();
        let content: Box<dyn Read + '_> = match pass {
            Some(pass) => Box::new(pass.reader(file)),
            None => Box::new(file),
        };

        let mut hashing = Hashing::new(content);
        let mut buffer = vec![0; BLOB_FRAME_BYTES];
        loop {
            match hashing.read(&mut buffer) {
                Ok(0) => break,
                Ok(count) => out.write_all(&buffer[..count]).map_err(io_error("send", &path))?,
                Err(error) => {
                    lock(&self.unreadable).insert(digest.to_owned());
                    return Err(self.report_damage(digest, &error.to_string()));
                }
            }
        }

        let (actual, _) = hashing.finish();
        if actual.as_str() == digest {
            return Ok(());
        }

        let mut unreadable = lock(&self.unreadable);
        // A repair may have replaced the file meanwhile. One that cannot be deleted must count as missing too.
        if path.metadata().is_ok_and(|named| named.ino() == inode) && minipod_fs::remove::file(&path).is_err() {
            unreadable.insert(digest.to_owned());
        }
        Err(self.report_damage(digest, "its content has changed"))
    }

    fn report_damage(&self, digest: &str, why: &str) -> ImageError {
        tracing::error!(digest, why, "a blob of an image is damaged: check this node's disk");
        lock(&self.found_damaged).entry(digest.to_owned()).or_default();
        self.changed.notify_one();
        ImageError::BlobDamaged { digest: digest.to_owned(), why: why.to_owned() }
    }

    /// Removes expired blobs. Returns whether any blob remains.
    pub(super) fn remove_expired(&self, now_ms: u64) -> Result<bool, ImageError> {
        let _names_guard = lock(&self.unreadable);
        let digests = self.file_names()?.into_iter().map(|name| format!("sha256:{name}"));
        let present: HashSet<String> = digests.filter(|digest| Digest::parse(digest).is_some()).collect();
        let expired = lock(&self.retention).expired(&present, now_ms);
        for digest in &expired {
            minipod_fs::remove::file(&self.path(digest)?)?;
        }
        Ok(expired.len() < present.len())
    }
}
