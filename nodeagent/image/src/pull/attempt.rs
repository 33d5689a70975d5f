//! One attempt to pull an image: a registry or mirror, with one set of credentials.

use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::fs::File;
use tokio::io::{AsyncWrite, AsyncWriteExt as _};

use super::blobs::{Blob, PartialBlob};
use super::error::PullError;
use crate::access::PodCredentials;
use crate::archive::{self, Descriptor};
use crate::error::{io_error, too_big};
use crate::registries::Credentials;
use crate::registry::{Registry, RegistryError, Retries};
use crate::{Digest, Reference};

/// The minimum average download speed for a blob. Without it, a registry could trickle bytes for years.
const MIN_BYTES_PER_S: u64 = 16 << 10;
/// If a response is interrupted after at least this many bytes, the node agent requests the rest at once. After fewer
/// bytes it backs off first, and gives up after several such responses.
const MIN_PROGRESS_BYTES: u64 = 64 << 10;

/// A registry or mirror, and the credentials that the agent sends to it.
pub(super) struct PullAttempt<'a> {
    pub(super) client: Registry,
    /// The name for errors and credentials: `host[:port]`, and a mirror's path.
    pub(super) registry: String,
    pub(super) is_mirror: bool,
    pub(super) image: &'a Reference,
    pub(super) idle_timeout: Duration,
    pub(super) credentials: Option<Credentials>,
    /// Set if `credentials` belong to the pod and not to the node.
    pub(super) pod_credentials: Option<PodCredentials>,
    /// The credential helper that stores the credentials for the image, if docker's config.json specifies one.
    pub(super) helper: Option<String>,
}

impl PullAttempt<'_> {
    pub(super) fn error(&self, operation: &str, error: RegistryError) -> PullError {
        let registry = self.registry.clone();
        let image = self.image.to_string();
        match error {
            RegistryError::NotFound => PullError::NotFound { registry, image },
            RegistryError::Unauthorized => PullError::Unauthorized { registry, image, helper: self.helper.clone() },
            source => PullError::Registry { registry, operation: operation.to_owned(), source },
        }
    }

    fn blob_error(&self, blob: &Descriptor) -> impl Fn(RegistryError) -> PullError {
        let operation = format!("fetch {}", blob.digest);
        move |error| self.error(&operation, error)
    }

    /// The digest or tag by which the manifest is requested.
    pub(super) fn manifest_reference(&self) -> String {
        let tag = || self.image.tag.clone().unwrap_or_else(|| "latest".to_owned());
        self.image.digest.as_ref().map_or_else(tag, Digest::to_string)
    }

    /// Fetches a small blob, such as an image's config, into memory. `limit` is its maximum size in bytes.
    pub(super) async fn small_blob(&self, blob: &Descriptor, limit: u64) -> Result<Vec<u8>, PullError> {
        if blob.size > limit {
            return Err(too_big(limit, "bytes", format!("config {}", blob.digest)).into());
        }
        let mut partial = PartialBlob::new(Vec::new());
        self.download(blob, &mut partial, Path::new(""), |_| {}).await?;
        Ok(partial.into)
    }

    /// Fetches the rest of a layer into its file, and counts the bytes in `blob.received_bytes`.
    pub(super) async fn fetch(&self, layer: &Descriptor, blob: &Blob) -> Result<(), PullError> {
        let file = blob.file();
        let mut partial = blob.partial.lock().await;
        let started = match &mut *partial {
            Some(started) => started,
            none => {
                blob.received_bytes.store(0, Ordering::Relaxed);
                none.insert(PartialBlob::new(File::create(&file).await.map_err(io_error("create", &file))?))
            }
        };
        let fetched =
            self.download(layer, started, &file, |bytes| blob.received_bytes.store(bytes, Ordering::Relaxed)).await;

        match &fetched {
            Ok(()) => *partial = None,
            Err(PullError::Image(_)) => {
                // The content is wrong, or the disk failed. The next attempt starts from the beginning.
                blob.received_bytes.store(0, Ordering::Relaxed);
                *partial = None;
            }
            // The next attempt continues from here.
            Err(_) => {}
        }

        fetched
    }

    /// Fetches the rest of a blob's content and verifies it against the digest. Limits the blob's size and the
    /// download's duration. `path` is the file's path for errors. `on_progress` gets the number of bytes received.
    async fn download(
        &self,
        blob: &Descriptor,
        partial: &mut PartialBlob<impl AsyncWrite + Unpin>,
        path: &Path,
        on_progress: impl Fn(u64),
    ) -> Result<(), PullError> {
        let time_limit = self.idle_timeout * 4 + Duration::from_secs(blob.size / MIN_BYTES_PER_S);
        let fetching = async {
            let mut retries = Retries::default();
            // The digest decides whether the blob is complete: some connections close with an error after the last
            // byte, and some manifests declare more bytes than the blob has.
            while partial.bytes < blob.size && partial.digest() != blob.digest {
                let before = partial.bytes;
                let end = self.request_remainder(blob, partial, &mut retries, (path, &on_progress)).await?;
                if partial.bytes - before >= MIN_PROGRESS_BYTES {
                    retries = Retries::default();
                } else if partial.bytes < blob.size && partial.digest() != blob.digest {
                    self.client.wait(&mut retries, end).await.map_err(self.blob_error(blob))?;
                }
            }

            partial.into.flush().await.map_err(io_error("write", path))?;
            on_progress(partial.bytes);
            let expected = &blob.digest;
            let actual = partial.digest();
            if *expected == actual { Ok(()) } else { Err(archive::mismatch("blob", expected, &actual).into()) }
        };
        let slow = |_| Err(self.blob_error(blob)(RegistryError::TimedOut(time_limit)));
        tokio::time::timeout(time_limit, fetching).await.unwrap_or_else(slow)
    }

    /// Requests the rest of a blob once, and appends the response to `partial`. The error inside `Ok` says why the
    /// response ended. That error matters only if the blob is still incomplete.
    async fn request_remainder(
        &self,
        blob: &Descriptor,
        partial: &mut PartialBlob<impl AsyncWrite + Unpin>,
        retries: &mut Retries,
        (path, on_progress): (&Path, &impl Fn(u64)),
    ) -> Result<RegistryError, PullError> {
        let response = self.client.blob(blob.digest.as_str(), partial.bytes, retries).await;
        let (mut response, mut bytes_to_skip) = response.map_err(self.blob_error(blob))?;
        loop {
            let chunk = match response.chunk().await {
                Ok(Some(chunk)) => chunk,
                Ok(None) => return Ok(RegistryError::Truncated { bytes: partial.bytes, of_bytes: blob.size }),
                Err(error) => return Ok(error.into()),
            };
            let skipped = usize::try_from(bytes_to_skip).unwrap_or(usize::MAX).min(chunk.len());
            bytes_to_skip -= skipped as u64;

            let new = &chunk[skipped..];
            if partial.bytes + new.len() as u64 > blob.size {
                let detail = format!("blob {} is longer than its manifest says", blob.digest);
                return Err(too_big(blob.size, "bytes", detail).into());
            }

            partial.write(new, path).await?;
            on_progress(partial.bytes);
        }
    }
}
