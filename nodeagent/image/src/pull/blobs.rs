//! The blobs (the downloaded files of image layers) that pulls are fetching.
//!
//! A blob that several pulls need at the same time is fetched once. When a pull fails, its blobs are kept for a while,
//! complete or not, so that the next attempt continues the download. Otherwise a large image would never arrive over an
//! unstable connection.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use minipod_component_base::lock;
use sha2::{Digest as _, Sha256};
use tokio::fs::File;
use tokio::io::{AsyncWrite, AsyncWriteExt as _};
use tokio::sync::OnceCell;

use crate::error::io_error;
use crate::layout::run_blocking;
use crate::registries::Credentials;
use crate::{Digest, ImageError, ImageStore};

/// How long the blobs of a failed pull are kept. A pod retries a failed pull after at most five minutes, so its next
/// attempt still finds them.
const KEEP_TIME: Duration = Duration::from_secs(600);

/// Identifies a blob. The digest alone is not enough: a pull from a fast registry must not wait for a slow one, and a
/// registry authorizes access to a blob by credentials.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Key {
    pub(super) registry: String,
    pub(super) credentials: Option<Credentials>,
    pub(super) digest: Digest,
}

/// All blobs that pulls are fetching or have kept. A blob deletes its file when its last user drops it.
#[derive(Debug)]
pub(super) struct Blobs {
    store: Arc<ImageStore>,
    all: Mutex<HashMap<Key, Weak<Blob>>>,
    /// Blobs of failed pulls, each with the time when it is dropped.
    retained: Mutex<Vec<(Arc<Blob>, Instant)>>,
}

/// A blob that is being fetched or is complete.
#[derive(Debug)]
pub(super) struct Blob {
    /// The repository of the first pull that needed the blob. A pull from another repository may share the download,
    /// but then has no proof that its own repository has the blob.
    pub(super) repository: String,
    dir: PathBuf,
    /// Set when the blob is complete and matches its digest.
    pub(super) fetched: OnceCell<()>,
    /// The part that has been downloaded so far, while the blob is incomplete.
    pub(super) partial: tokio::sync::Mutex<Option<PartialBlob<File>>>,
    /// Bytes received so far.
    pub(super) received_bytes: Arc<AtomicU64>,
}

/// The part of a blob that has been downloaded so far. Its hash and length stay correct when a write is cancelled, so
/// that another pull can continue the download.
#[derive(Debug)]
pub(super) struct PartialBlob<W> {
    pub(super) into: W,
    hash: Sha256,
    pub(super) bytes: u64,
}

impl<W: AsyncWrite + Unpin> PartialBlob<W> {
    pub(super) fn new(into: W) -> Self {
        Self { into, hash: Sha256::new(), bytes: 0 }
    }

    /// Adds content. `path` is the file's path for errors.
    pub(super) async fn write(&mut self, mut content: &[u8], path: &Path) -> Result<(), ImageError> {
        while !content.is_empty() {
            // A cancelled write has written nothing.
            let written = self.into.write(content).await.map_err(io_error("write", path))?;
            if written == 0 {
                return Err(io_error("write", path)(std::io::ErrorKind::WriteZero.into()));
            }
            self.hash.update(&content[..written]);
            self.bytes += written as u64;
            content = &content[written..];
        }

        Ok(())
    }

    /// The digest of the bytes so far.
    pub(super) fn digest(&self) -> Digest {
        Digest::from_hash(&self.hash.clone().finalize())
    }
}

impl Blob {
    pub(super) fn file(&self) -> PathBuf {
        self.dir.join("blob")
    }
}

impl Drop for Blob {
    fn drop(&mut self) {
        if let Err(error) = run_blocking(|| std::fs::remove_dir_all(&self.dir)) {
            tracing::warn!(dir = %self.dir.display(), %error, "remove a fetched blob; the next start does it");
        }
    }
}

impl Blobs {
    pub(super) fn new(store: Arc<ImageStore>) -> Self {
        let (all, retained) = Default::default();
        Self { store, all, retained }
    }

    pub(super) fn get(&self, key: Key, repository: &str) -> Result<Arc<Blob>, ImageError> {
        let mut all = lock(&self.all);
        all.retain(|_, blob| blob.strong_count() > 0);
        if let Some(blob) = all.get(&key).and_then(Weak::upgrade) {
            return Ok(blob);
        }

        let (fetched, partial, received_bytes) = Default::default();
        let repository = repository.to_owned();
        let dir = self.store.layers().temporary_dir()?;
        let blob = Arc::new(Blob { repository, dir, fetched, partial, received_bytes });
        all.insert(key, Arc::downgrade(&blob));
        Ok(blob)
    }

    /// Keeps the blobs of a failed pull for the next attempt.
    pub(super) fn keep(self: &Arc<Self>, blobs: Vec<Arc<Blob>>) {
        let until = Instant::now() + KEEP_TIME;
        let nonempty = blobs.into_iter().filter(|blob| blob.received_bytes.load(Ordering::Relaxed) > 0);
        let nonempty: Vec<_> = nonempty.map(|blob| (blob, until)).collect();
        if nonempty.is_empty() {
            return;
        }

        drop(self.take_retained(|blob, _| nonempty.iter().any(|(newer, _)| Arc::ptr_eq(newer, blob))));
        lock(&self.retained).extend(nonempty);
        let all = Arc::downgrade(self);
        tokio::spawn(async move {
            tokio::time::sleep_until(until.into()).await;
            if let Some(all) = all.upgrade() {
                drop(all.take_retained(|_, until| until <= Instant::now()));
            }
        });
    }

    /// Releases these blobs, because the image store has their layers.
    pub(super) fn release(&self, blobs: &[Arc<Blob>]) {
        drop(self.take_retained(|blob, _| blobs.iter().any(|used| Arc::ptr_eq(used, blob))));
    }

    /// Drops all retained blobs. Returns whether there were any.
    pub(super) fn drop_retained(&self) -> bool {
        !self.take_retained(|_, _| true).is_empty()
    }

    /// Takes the matching blobs out of `retained`. The caller drops them after the lock is released, because dropping a
    /// blob can delete its file.
    fn take_retained(&self, predicate: impl Fn(&Arc<Blob>, Instant) -> bool) -> Vec<(Arc<Blob>, Instant)> {
        lock(&self.retained).extract_if(.., |(blob, until)| predicate(blob, *until)).collect()
    }
}
