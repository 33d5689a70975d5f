//! Fetches manifests and indexes, and keeps them in memory by digest.
//!
//! Docker Hub counts each GET of a manifest against its pull limit, but no HEAD. So every use of a manifest begins with
//! a HEAD, which resolves a tag and proves that the caller's credentials may read the manifest. Only the content is
//! shared between callers.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use minipod_component_base::lock;
use reqwest::StatusCode;
use tokio::sync::OnceCell;

use super::attempt::PullAttempt;
use super::{PullError, registry_of};
use crate::registry::{RegistryError, Retries, is_transient};
use crate::{Digest, archive};

/// Real manifests and indexes have 1 to 10 KiB, so these limits allow some hundreds of images.
const MAX_KEPT: usize = 1024;
const MAX_KEPT_BYTES: usize = 8 << 20;

/// A manifest or an index as the registry has sent it, and the digest of that content.
#[derive(Debug, Clone)]
pub(super) struct RawManifest {
    pub(super) digest: Digest,
    pub(super) bytes: Bytes,
}

/// The manifests that this node has fetched or is fetching.
#[derive(Debug)]
pub(super) struct ManifestCache {
    /// The maximum size of one manifest.
    limit_bytes: u64,
    /// The least recently used comes first.
    entries: Mutex<VecDeque<CacheEntry>>,
}

#[derive(Debug)]
struct CacheEntry {
    /// The registry in the image's name. Another registry could claim any digest, and so read a private manifest.
    registry: String,
    digest: Digest,
    /// Empty until a request has succeeded. Concurrent callers wait for that request.
    content: Arc<OnceCell<RawManifest>>,
}

impl ManifestCache {
    pub(super) fn new(limit_bytes: u64) -> Self {
        Self { limit_bytes, entries: Mutex::default() }
    }

    /// Asks the registry which digest the attempt's image has now.
    pub(super) async fn resolve(&self, attempt: &PullAttempt<'_>) -> Result<Digest, PullError> {
        let reference = attempt.manifest_reference();
        let mut retries = Retries::default();

        let confirmed = confirm(attempt, &reference, &mut retries).await;
        match confirmed.map_err(|error| attempt.error("look up the manifest", error))? {
            Some(digest) => Ok(digest),
            None => Ok(self.download_and_keep(attempt, &reference, retries).await?.digest),
        }
    }

    /// The manifest that the registry has for a tag or a digest now.
    pub(super) async fn fetch(&self, attempt: &PullAttempt<'_>, reference: &str) -> Result<RawManifest, PullError> {
        let mut retries = Retries::default();
        let confirmed = confirm(attempt, reference, &mut retries).await;
        let Some(digest) = confirmed.map_err(|error| attempt.error("get the manifest", error))? else {
            return self.download_and_keep(attempt, reference, retries).await;
        };

        let content = self.entry(registry_of(attempt.image), &digest);
        let download = || self.download(attempt, digest.as_str(), Retries::default());
        let fetched = content.get_or_try_init(download).await.cloned();
        self.evict();

        match fetched {
            // The tag has moved since the HEAD, or the registry serves manifests only by tag.
            Err(PullError::NotFound { .. }) if reference != digest.as_str() => {
                self.download_and_keep(attempt, reference, retries).await
            }
            fetched => fetched,
        }
    }

    /// Sends the GET. If `reference` is a digest, the content must match it.
    async fn download(
        &self,
        attempt: &PullAttempt<'_>,
        reference: &str,
        mut retries: Retries,
    ) -> Result<RawManifest, PullError> {
        let response = attempt.client.manifest(reference, self.limit_bytes, &mut retries).await;
        let bytes = response.map_err(|error| attempt.error("get the manifest", error))?;

        let digest = Digest::of(&bytes);
        match Digest::parse(reference) {
            Some(expected) if expected != digest => Err(archive::mismatch("manifest", &expected, &digest).into()),
            // The copy has no spare capacity, which the limit would not count.
            _ => Ok(RawManifest { digest, bytes: Bytes::copy_from_slice(&bytes) }),
        }
    }

    async fn download_and_keep(
        &self,
        attempt: &PullAttempt<'_>,
        reference: &str,
        retries: Retries,
    ) -> Result<RawManifest, PullError> {
        let manifest = self.download(attempt, reference, retries).await?;
        self.keep(registry_of(attempt.image), manifest.clone());
        Ok(manifest)
    }

    fn keep(&self, registry: &str, manifest: RawManifest) {
        // An error means that another caller has the same content, or is fetching it.
        let _ = self.entry(registry, &manifest.digest).set(manifest);
        self.evict();
    }

    /// Finds or adds an entry, and makes it the most recently used one.
    fn entry(&self, registry: &str, digest: &Digest) -> Arc<OnceCell<RawManifest>> {
        let mut entries = lock(&self.entries);
        entries.retain(|entry| entry.content.initialized() || Arc::strong_count(&entry.content) > 1);

        let position = entries.iter().position(|entry| entry.digest == *digest && entry.registry == registry);
        let found = position.and_then(|position| entries.remove(position));
        let content = found.map(|entry| entry.content).unwrap_or_default();

        let entry = CacheEntry { registry: registry.to_owned(), digest: digest.clone(), content: content.clone() };
        entries.push_back(entry);
        content
    }

    /// Drops the least recently used entries until the rest is within the limits.
    fn evict(&self) {
        let mut entries = lock(&self.entries);
        let mut kept_bytes: usize = entries.iter().map(CacheEntry::size_bytes).sum();

        while (kept_bytes > MAX_KEPT_BYTES || entries.len() > MAX_KEPT)
            && let Some(oldest) = entries.pop_front()
        {
            // Its request may have finished since the sum.
            kept_bytes = kept_bytes.saturating_sub(oldest.size_bytes());
        }
    }
}

impl CacheEntry {
    fn size_bytes(&self) -> usize {
        self.content.get().map_or(0, |manifest| manifest.bytes.len())
    }
}

/// Sends the HEAD, and returns the digest of the manifest that the attempt may read. `None` if only a GET can tell,
/// because some registries and proxies send no digest, or refuse HEAD with one of many statuses.
async fn confirm(
    attempt: &PullAttempt<'_>,
    reference: &str,
    retries: &mut Retries,
) -> Result<Option<Digest>, RegistryError> {
    match attempt.client.digest(reference, retries).await {
        Ok(header) => Ok(Digest::parse(reference).or(header.as_deref().and_then(Digest::parse))),
        Err(RegistryError::NotFound | RegistryError::Status { status: StatusCode::INTERNAL_SERVER_ERROR, .. }) => {
            Ok(None)
        }
        Err(RegistryError::Status { status, .. }) if !is_transient(status) => Ok(None),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn digest(number: usize) -> Digest {
        Digest::of(&number.to_be_bytes())
    }

    #[test]
    fn the_least_recently_used_manifests_make_room() {
        for (size_bytes, capacity) in [(1, MAX_KEPT), (MAX_KEPT_BYTES / 4, 4)] {
            let cache = ManifestCache::new(u64::MAX);
            let bytes = Bytes::from(vec![0; size_bytes]);
            let is_kept = |number| cache.entry("registry", &digest(number)).initialized();

            for number in 0..=capacity {
                cache.keep("registry", RawManifest { digest: digest(number), bytes: bytes.clone() });
                assert!(is_kept(0), "it is in use");
            }

            assert_eq!(lock(&cache.entries).len(), capacity);
            assert!(!is_kept(1) && is_kept(2) && is_kept(capacity), "{size_bytes}");
            assert!(!cache.entry("other", &digest(0)).initialized());
        }
    }
}
