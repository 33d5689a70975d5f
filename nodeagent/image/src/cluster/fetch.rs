//! Fetches a version of a *cluster image* (one uploaded with `minictl image load`) from its replica holders, the nodes
//! that store its blobs. Like a registry pull, a fetch collects the blobs of the missing layers in a temporary
//! directory, unpacks them into the image store, and removes the directory.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use futures_util::{FutureExt as _, StreamExt as _};
use minipod_cluster_images::{ImageBlob, ImageVersion};
use minipod_component_base::blocking_pipe::Reader;
use minipod_component_base::lock;
use minipod_proto::image_declarations::ImageDeclarations;
use tokio::sync::{Mutex, OwnedMutexGuard, mpsc};
use tokio::time::Instant;

use super::blobs::{check_content, parse_digest, write_file};
use super::{ClusterImageStore, NamedVersion};
use crate::archive::{self, Archive};
use crate::error::io_error;
use crate::layout::{Layout, run_blocking};
use crate::progress::Progress;
use crate::record::architecture;
use crate::store::ClusterName;
use crate::{Digest, ImageError, ImageRecord, Reference};

/// A read that is interrupted or fails the digest check is retried. The API server then uses the other replica holder.
const READS_PER_BLOB: usize = 3;
/// The timeout for the next chunk. The API server may try several replica holders in this time.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// How many chunks may be queued for the disk writer: 2 MiB in total.
const QUEUED_CHUNKS: usize = 8;

/// The time and message of the last failure under a fetch lock.
type LastFailure = Option<(Instant, String)>;
pub(super) type WeakFetchLock = Weak<Mutex<LastFailure>>;

/// Streams the blobs that other nodes store.
pub trait BlobSource: Sync {
    /// The bytes of a blob. An error is a user-facing message, and terminates the stream.
    fn read(&self, digest: &Digest) -> BoxStream<'_, Result<Bytes, String>>;
}

impl ClusterImageStore {
    /// Unpacks a version for a pod, and marks it as used.
    ///
    /// # Errors
    /// [`ImageError::NotFetched`] when no replica holder delivers a blob. Otherwise as [`crate::ImageStore::load`].
    pub fn fetch<'a>(
        self: &'a Arc<Self>,
        wanted: &'a NamedVersion,
        source: &'a dyn BlobSource,
        progress: &'a Progress,
    ) -> BoxFuture<'a, Result<Arc<ImageRecord>, ImageError>> {
        self.fetch_and_load(wanted, false, source, progress).boxed()
    }

    /// Unpacks a version at the end of `minictl image load`. The current version takes over the image name from any
    /// other image.
    ///
    /// # Errors
    /// [`ImageError::WouldNotRun`] if it is for another architecture, and the other image runs here. Otherwise as
    /// [`Self::fetch`].
    pub fn provide<'a>(
        self: &'a Arc<Self>,
        wanted: &'a NamedVersion,
        source: &'a dyn BlobSource,
    ) -> BoxFuture<'a, Result<Arc<ImageRecord>, ImageError>> {
        Box::pin(async move {
            if wanted.version.current {
                self.store.check_platform_of(&wanted.image, &wanted.version)?;
            }
            self.fetch_and_load(wanted, wanted.version.current, source, &Progress::default()).await
        })
    }

    /// Reads what a version declares. This fetches its config, and no layer.
    ///
    /// # Errors
    /// [`ImageError::NotFetched`] when no replica holder delivers the config, or if it is malformed.
    pub async fn declarations(
        self: &Arc<Self>,
        version: &ImageVersion,
        source: &dyn BlobSource,
    ) -> Result<ImageDeclarations, ImageError> {
        // A bare root file system has no config.
        let Some(blob) = &version.config else { return Ok(ImageDeclarations::default()) };
        let digest = parse_digest(&blob.digest)?;

        let layout = run_blocking(|| Layout::create(&self.store))?;
        self.collect(&layout, BTreeSet::from([blob.clone()]), source, &Progress::default()).await?;

        let bytes = run_blocking(|| Archive::Dir(layout.dir.clone()).blob(&digest, self.store.limits()))?;
        Ok(archive::parse_config(&bytes, &digest, None)?.config.declarations())
    }

    async fn fetch_and_load(
        self: &Arc<Self>,
        wanted: &NamedVersion,
        takes_name: bool,
        source: &dyn BlobSource,
        progress: &Progress,
    ) -> Result<Arc<ImageRecord>, ImageError> {
        let (NamedVersion { image, version }, began) = (wanted, Instant::now());
        // The first of many pods fetches the image, and the others share its result.
        let mut last_failure = self.lock_fetch(&version.id).await;
        if let Some((_, why)) = last_failure.as_ref().filter(|(failed, _)| *failed > began) {
            return Err(ImageError::NotFetched(why.clone()));
        }
        if let Some(record) = self.get_for_use(wanted).filter(|_| !takes_name) {
            return Ok(record);
        }

        let id = parse_digest(&version.id)?;
        let manifests = version.manifests.iter().map(|digest| parse_digest(digest)).collect::<Result<_, _>>()?;
        let mut name = ClusterName { reference: Reference::parse(image)?, manifests, takes_name };
        if let Some(record) = run_blocking(|| self.store.adopt(&id, &name))? {
            return Ok(Arc::new(record));
        }

        let mut layout = run_blocking(|| Layout::create(&self.store))?;
        // Fetches that need the same layer are serialised, so that it is transferred once. Locking in sorted order
        // prevents deadlocks.
        let mut layer_guards = Vec::new();
        for diff_id in self.missing_layers(&mut layout, version) {
            layer_guards.push(self.lock_fetch(&format!("layer {diff_id}")).await);
        }

        let missing = self.missing_layers(&mut layout, version);
        let layers = version.layers.iter().filter(|layer| missing.contains(layer.diff_id.as_str()));
        let blobs: BTreeSet<ImageBlob> = layers.map(|layer| layer.blob()).chain(version.config.clone()).collect();
        let collected = self.collect(&layout, blobs, source, progress).await;
        if let Err(ImageError::NotFetched(why)) = &collected {
            *last_failure = Some((Instant::now(), why.clone()));
        }

        collected?;
        let cluster = self.clone();
        let wanted = wanted.clone();
        let unpack = move || {
            let store = &cluster.store;
            let files = Archive::Dir(layout.dir.clone());
            let planned = archive::plan_version(&files, &wanted.version, store.limits())?;
            let table = cluster.table();
            let current = table.find(&wanted.image, architecture()).map(|(_, version)| version);
            name.takes_name |= current.is_some_and(|current| {
                current.id == wanted.version.id && store.prefers_cluster_version(&wanted.image, current)
            });
            store.load_version(&mut layout, &files, planned, &name)
        };
        self.store.in_load_slot(unpack).await.map(Arc::new)
    }

    async fn lock_fetch(&self, key: &str) -> OwnedMutexGuard<LastFailure> {
        let fetch_lock = {
            let mut all = lock(&self.fetch_locks);
            all.retain(|_, fetch_lock| fetch_lock.strong_count() > 0);
            let fetch_lock = all.get(key).and_then(Weak::upgrade).unwrap_or_default();
            all.insert(key.to_owned(), Arc::downgrade(&fetch_lock));
            fetch_lock
        };
        fetch_lock.lock_owned().await
    }

    /// The diff ids of the layers whose blobs the fetch needs. A layer of a private image counts as missing, because
    /// all pods may use cluster images.
    fn missing_layers<'a>(&self, layout: &mut Layout, version: &'a ImageVersion) -> BTreeSet<&'a str> {
        let mut is_reused =
            |diff_id: &str| Digest::parse(diff_id).is_some_and(|diff| layout.reuse_layer(&diff, "", None));
        let diff_ids = version.layers.iter().map(|layer| layer.diff_id.as_str());
        run_blocking(|| diff_ids.filter(|diff_id| !is_reused(diff_id)).collect())
    }

    /// Collects verified blobs in the temporary directory (an OCI layout).
    pub(super) async fn collect(
        self: &Arc<Self>,
        layout: &Layout,
        blobs: BTreeSet<ImageBlob>,
        source: &dyn BlobSource,
        progress: &Progress,
    ) -> Result<(), ImageError> {
        let counters: Vec<(Arc<AtomicU64>, u64)> = blobs.iter().map(|blob| (Arc::default(), blob.bytes)).collect();
        progress.begin(counters.clone());
        for (blob, (received, _)) in blobs.iter().zip(&counters) {
            let digest = parse_digest(&blob.digest)?;
            let file = layout.blob_file(&digest);
            if run_blocking(|| self.blobs.verify(blob)).is_ok() {
                let own = self.blobs.path(&blob.digest)?;
                run_blocking(|| std::os::unix::fs::symlink(own, &file)).map_err(io_error("link", &file))?;
                received.store(blob.bytes, Ordering::Relaxed);
                continue;
            }

            for read in 1..=READS_PER_BLOB {
                received.store(0, Ordering::Relaxed);
                match download(source.read(&digest), blob, &file, received).await {
                    // If no byte arrived, the API server has already tried all replica holders.
                    Err(ImageError::NotFetched(_)) if read < READS_PER_BLOB && received.load(Ordering::Relaxed) > 0 => {
                    }
                    done => {
                        done?;
                        break;
                    }
                }
            }
        }

        Ok(())
    }
}

/// Writes the chunks to `file`, and verifies the blob's size and digest.
async fn download(
    mut chunks: BoxStream<'_, Result<Bytes, String>>,
    blob: &ImageBlob,
    file: &Path,
    received: &AtomicU64,
) -> Result<(), ImageError> {
    let (sender, receiver) = mpsc::channel(QUEUED_CHUNKS);
    let path = file.to_owned();
    let writing = tokio::task::spawn_blocking(move || write_file(Reader::new(receiver), &path));
    let passed = async {
        let timeout_error = |_| format!("nothing has arrived for {} s", IDLE_TIMEOUT.as_secs());
        while let Some(chunk) = tokio::time::timeout(IDLE_TIMEOUT, chunks.next()).await.map_err(timeout_error)? {
            let chunk = chunk?;
            let bytes = chunk.len() as u64;
            if received.fetch_add(bytes, Ordering::Relaxed) + bytes > blob.bytes {
                return Err(format!("blob {} has more than {} bytes", blob.digest, blob.bytes));
            }
            // If the writer has stopped receiving, its result carries the error.
            if bytes > 0 && sender.send(chunk).await.is_err() {
                break;
            }
        }
        Ok(())
    };
    let passed = passed.await;
    let _ = sender.send(Bytes::new()).await;
    let (_, actual) = writing.await.map_err(|error| io_error("write", file)(io::Error::other(error)))??;
    passed
        .and_then(|()| check_content(blob, &actual).map_err(|error| error.to_string()))
        .map_err(ImageError::NotFetched)
}
