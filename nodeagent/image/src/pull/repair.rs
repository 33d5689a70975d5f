//! Repairs unpacked layers from the registry that their image came from. The image's record does not change.

use super::attempt::PullAttempt;
use super::blobs::Key;
use super::{PullError, Puller, fetch_layer};
use crate::layout::{Layout, run_blocking};
use crate::{Digest, ImageError, Keyring, Reference, archive};

impl Puller {
    /// Downloads one layer of the image `reference`, which should have a digest, and makes the node's copy equal to it.
    /// Sends no request while a rate limit lasts. `room_bytes` limits the temporary copy.
    ///
    /// # Errors
    /// As [`Puller::pull`]. Also when the image in the registry lacks the layer.
    pub async fn repair_layer(
        &self,
        layer: &Digest,
        reference: &str,
        keys: &Keyring,
        room_bytes: u64,
    ) -> Result<(), PullError> {
        let image = Reference::parse(reference).map_err(PullError::Reference)?;
        let mut attempts = self.attempts(&image, keys)?.within_rate_limits();

        while let Some(attempt) = attempts.next() {
            match self.repair_from(&attempt, layer, room_bytes).await {
                Ok(()) => return Ok(()),
                Err(error) => attempts.failed(&attempt, error),
            }
        }
        Err(attempts.error())
    }

    async fn repair_from(&self, attempt: &PullAttempt<'_>, layer: &Digest, room_bytes: u64) -> Result<(), PullError> {
        let layout = run_blocking(|| Layout::create(&self.store))?;
        let manifest = self.fetch_manifests(attempt, &layout).await?;
        let config = attempt.small_blob(&manifest.config, self.store.limits().metadata_bytes).await?;
        let diff_ids = archive::parse_config(&config, &manifest.config.digest, None)?.diff_ids;

        let position = diff_ids.iter().position(|diff_id| diff_id == layer);
        let descriptor = position.and_then(|position| manifest.layers.get(position));
        let descriptor = descriptor.ok_or_else(|| ImageError::FileAbsent(format!("layer {layer}")))?;
        self.check_size(attempt, 1, &[descriptor])?;

        let key = Key {
            registry: attempt.registry.clone(),
            credentials: attempt.credentials.clone(),
            digest: descriptor.digest.clone(),
        };
        let blob = run_blocking(|| self.blobs.get(key, &attempt.image.repository))?;
        fetch_layer(attempt, descriptor, (&blob, &self.download_slots_of(&attempt.registry)), &layout).await?;

        let source = format!("the registry {}", attempt.registry);
        Ok(self.store.repair_layer(layer, layout, &descriptor.digest, source, room_bytes).await?)
    }
}
