//! Checks the node's image layers, and repairs damaged ones from the best source: the layers below (for a generated
//! layer), a blob of a cluster image on this or another node, or the registry. `image::integrity` does the comparing.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use minipod_component_base::lock;
use minipod_proto::references::Reference as Source;
use minipod_scrub::{Area, Pass, ScrubError, ScrubTarget};

use super::host::PodHost;
use super::images::Images;
use crate::clock::boot_ms;
use crate::image::pull::PullError;
use crate::image::{Digest, ImageError, ImageRecord, Keyring, LayerHealth, Suspicion, secrets};
use crate::report::chain;

/// What a layer without checksums from its blob is compared with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Comparison {
    /// Only a blob of a cluster image. An upgrade must not download all images again.
    WithinCluster,
    /// Also the registry's blob, because a user has asked for a pull.
    WithRegistry,
}

impl Images {
    /// Schedules a check of an image's layers, because a container of it has failed.
    pub fn suspect_after_failure(&self, image_id: &str) {
        if let Some(image) = self.store.get(image_id) {
            self.suspect(image.layers.iter(), Suspicion::Failure);
        }
    }

    /// Schedules a check of the layers that a new image has in common with older ones.
    pub fn suspect_reused_layers(&self, image: &ImageRecord) {
        self.suspect(image.layers.iter().filter(|layer| self.store.images_with(layer).len() > 1), Suspicion::Reuse);
    }

    fn suspect<'a>(&self, layers: impl Iterator<Item = &'a Digest>, suspicion: Suspicion) {
        for layer in layers {
            lock(&self.repairs.suspects).add(layer, suspicion, boot_ms());
        }
        self.repairs.has_new_suspect.notify_one();
    }

    /// Repairs the layers of an image that are known to be damaged. Touches no file if there are none.
    ///
    /// # Errors
    /// [`ImageError::LayerDamaged`] if one stays damaged.
    pub async fn repair_known_damage(&self, image: &ImageRecord, keys: &Keyring) -> Result<(), ImageError> {
        for layer in &image.layers {
            if self.store.is_damaged(layer) {
                let pass = Pass::unlimited();
                Box::pin(self.repair(layer, keys, &pass)).await;
                self.store.publish_findings(&pass);
            }
        }
        self.store.refuse_if_damaged(image)
    }

    /// Reads all layers of an image from the disk, and repairs the damaged ones.
    ///
    /// # Errors
    /// [`ImageError::LayerDamaged`] if one stays damaged. Also when a layer cannot be checked.
    pub async fn verify(&self, image: &ImageRecord, keys: &Keyring, comparison: Comparison) -> Result<(), ImageError> {
        for layer in &image.layers {
            if self.check(layer).await? == LayerHealth::Unproven {
                Box::pin(self.prove(layer, keys, comparison)).await;
            }
        }
        self.repair_known_damage(image, keys).await
    }

    async fn check(&self, layer: &Digest) -> Result<LayerHealth, ImageError> {
        let store = self.store.clone();
        let layer = layer.clone();
        let checking = tokio::task::spawn_blocking(move || store.check_layer(&layer, &Pass::unlimited()));
        checking.await.map_err(|error| minipod_fs::file_error("check", &self.dir)(std::io::Error::other(error)))?
    }

    /// Compares a layer without checksums from its source with its blob, if there is one. Otherwise the layer stays
    /// valid.
    async fn prove(&self, layer: &Digest, keys: &Keyring, comparison: Comparison) {
        let _guard = self.repairs.one_at_a_time.lock().await;
        let mut result = self.restore_from_cluster(layer).await;
        if comparison == Comparison::WithRegistry && !matches!(result, Some(Ok(()))) {
            result = self.restore_from_registry(layer, keys).await;
        }

        if let Some(Err(error)) = result {
            tracing::warn!(%layer, error = chain(&error), "compare an image layer with its blob");
        }
    }

    /// Repairs a damaged layer, or records in `pass` that it stays damaged.
    async fn repair(&self, layer: &Digest, keys: &Keyring, pass: &Pass) {
        let _guard = self.repairs.one_at_a_time.lock().await;
        let mut results = Vec::new();
        if self.store.is_damaged(layer) {
            results.extend(self.restore_from_cluster(layer).await);
        }
        if self.store.is_damaged(layer) {
            results.push(self.regenerate(layer).await);
        }
        if self.store.is_damaged(layer) {
            results.extend(self.restore_from_registry(layer, keys).await);
        }

        if self.store.is_damaged(layer) {
            let obstacle = results.into_iter().find_map(Result::err);
            self.store.record_unrepaired(layer, obstacle.as_ref().map(|error| error as _), pass);
        } else {
            lock(&self.repairs.suspects).reset(layer);
            self.start_inputs.send_replace(());
        }
    }

    /// `None` if no cluster image has the layer.
    async fn restore_from_cluster(&self, layer: &Digest) -> Option<Result<(), PullError>> {
        let mut failure = None;
        for blob in self.cluster.blobs_of_layer(layer) {
            match self.cluster.repair_layer(layer, &blob, &self.blob_client, self.available_bytes()).await {
                Ok(()) => return Some(Ok(())),
                Err(error) => failure = failure.or(Some(error.into())),
            }
        }
        failure.map(Err)
    }

    /// `None` if no image with the layer came from a registry.
    async fn restore_from_registry(&self, layer: &Digest, keys: &Keyring) -> Option<Result<(), PullError>> {
        let images = self.store.images_with(layer);
        let references: BTreeSet<String> = images.iter().flat_map(ImageRecord::registry_references).collect();

        let mut failure = None;
        for reference in references {
            match self.puller.repair_layer(layer, &reference, keys, self.available_bytes()).await {
                Ok(()) => return Some(Ok(())),
                Err(error) => failure = failure.or(Some(error)),
            }
        }
        failure.map(Err)
    }

    async fn regenerate(&self, layer: &Digest) -> Result<(), PullError> {
        for image in self.store.images_with(layer) {
            self.store.regenerate_layer(&image, layer).await?;
        }
        Ok(())
    }
}

/// Checks the image store: all of it in a scrub, and suspect layers in between.
pub struct ImageScrub(pub Arc<PodHost>);

impl ImageScrub {
    /// Checks and repairs suspect layers when they are due. Never returns.
    pub async fn check_suspects(&self) {
        let repairs = &self.0.images.repairs;
        loop {
            let due = lock(&repairs.suspects).take_due(boot_ms());
            for layer in due {
                self.check_suspect(&layer).await;
            }

            let next_due_ms = lock(&repairs.suspects).next_due_ms();
            let delay = next_due_ms.map_or(Duration::MAX, |ms| Duration::from_millis(ms.saturating_sub(boot_ms())));
            let _ = tokio::time::timeout(delay, repairs.has_new_suspect.notified()).await;
        }
    }

    async fn check_suspect(&self, layer: &Digest) {
        let images = &self.0.images;
        if images.store.images_with(layer).is_empty() {
            return;
        }

        // A crash loop must not keep a slow disk busy.
        let store = images.store.clone();
        let suspect = layer.clone();
        let checked = self.0.scrubber.check(move |pass| store.check_layer(&suspect, pass)).await;

        match checked.unwrap_or_else(|error| Err(minipod_fs::file_error("check", &images.dir)(error).into())) {
            Ok(health) => {
                let pass = Pass::unlimited();
                Box::pin(self.follow_up(layer, health, &pass)).await;
                images.store.publish_findings(&pass);
            }
            Err(error) => tracing::warn!(%layer, error = chain(&error), "check an image layer"),
        }
    }

    async fn follow_up(&self, layer: &Digest, health: LayerHealth, pass: &Pass) {
        let images = &self.0.images;
        match health {
            LayerHealth::Intact => {}
            LayerHealth::Unproven => images.prove(layer, &Keyring::default(), Comparison::WithinCluster).await,
            LayerHealth::Damaged => images.repair(layer, &self.credentials_for(layer), pass).await,
        }
    }

    /// The pull Secrets of the pods that use a layer.
    fn credentials_for(&self, layer: &Digest) -> Keyring {
        let images = self.0.images.store.images_with(layer);
        let mut keys = Keyring::default();
        for state in self.0.states.all().into_values() {
            if images.iter().any(|image| state.images.contains(image.id.as_str())) {
                let objects = self.0.sources.of_pod(&state.pod);
                let data_of = |name: &str| objects.get(&Source::Secret(name.to_owned())).map(|content| &content.data);
                keys.append(secrets::credentials(&state.pod, data_of).0);
            }
        }
        keys
    }
}

impl ScrubTarget for ImageScrub {
    fn area(&self) -> Area {
        Area::Images
    }

    /// The records and the table of cluster images are protected files, which have a scrub target of their own.
    fn scrub(&self, pass: &Pass) -> Result<(), ScrubError> {
        let images = &self.0.images;
        let runtime = tokio::runtime::Handle::current();

        let lost_blobs = images.cluster.find_lost_blobs(pass);
        for blob in lost_blobs.iter().flatten() {
            runtime.block_on(images.cluster.repair_blob(blob, &images.blob_client, pass));
        }

        let mut result = lost_blobs.map(drop);
        for layer in images.store.all_layers() {
            match images.store.check_layer(&layer, pass) {
                Ok(health) => runtime.block_on(self.follow_up(&layer, health, pass)),
                Err(error) => result = result.and(Err(error)),
            }
        }

        Ok(result?)
    }
}
