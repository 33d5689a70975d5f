//! Reads what an image in a registry declares. This fetches its manifests and its config, and no layer.

use minipod_proto::image_declarations::InspectedImage;
use minipod_proto::image_pins::ImagePin;

use super::attempt::PullAttempt;
use super::{PullError, Puller};
use crate::layout::{Layout, run_blocking};
use crate::record::architecture;
use crate::{Keyring, Reference, archive};

impl Puller {
    /// What a pull of `reference` would get. Sends no request while a rate limit lasts.
    ///
    /// # Errors
    /// As [`Puller::pull`].
    pub async fn inspect(&self, reference: &str, keys: &Keyring) -> Result<InspectedImage, PullError> {
        let image = Reference::parse(reference).map_err(PullError::Reference)?;
        let mut attempts = self.attempts(&image, keys)?.within_rate_limits();

        while let Some(attempt) = attempts.next() {
            match self.inspect_at(&attempt).await {
                Ok(inspected) => return Ok(inspected),
                Err(error) => attempts.failed(&attempt, error),
            }
        }
        Err(attempts.error())
    }

    async fn inspect_at(&self, attempt: &PullAttempt<'_>) -> Result<InspectedImage, PullError> {
        let layout = run_blocking(|| Layout::create(&self.store))?;
        let manifest = self.fetch_manifests(attempt, &layout).await?;

        let id = &manifest.config.digest;
        let bytes = attempt.small_blob(&manifest.config, self.store.limits().metadata_bytes).await?;
        let parsed = archive::parse_config(&bytes, id, manifest.requires_native_arch.then(architecture))?;

        let mut version = ImagePin::of_id(architecture(), id.as_str());
        version.digest = manifest.digests.first().map(ToString::to_string).unwrap_or_default();
        Ok(InspectedImage { version, declared: parsed.config.declarations() })
    }
}
