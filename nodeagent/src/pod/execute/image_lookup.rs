//! Decides where an image comes from: this node, the cluster (for an image from `minictl image load`) or a registry.
//! Containers, image volumes, injected sidecars and the pulls before a rollout all use this lookup.
//!
//! A *pin* selects the exact content behind a tag. It grants no access: the pod's credentials are checked afterwards.

use std::sync::Arc;

use minipod_component_base::version::architecture;
use minipod_proto::image_pins::{ImagePin, is_pinnable};

use super::{ImageOrigin, StepError};
use crate::image::cluster::NamedVersion;
use crate::image::pull::PullError;
use crate::image::{Digest, ImageRecord, Keyring, Reference};
use crate::pod::images::Images;

/// A pin, and how far the node trusts it.
#[derive(Debug, Clone)]
pub(crate) enum RequestedPin {
    /// It comes from a Sidecar's revision, or from the container's previous run.
    Trusted(ImagePin),
    /// Any client can have written it. Admission has seen only the tag, so it selects only content that this node knows
    /// under that tag.
    Claimed(ImagePin),
}

/// An image as a pod requests it.
#[derive(Clone, Copy)]
pub(crate) struct ImageRequest<'a> {
    pub reference: &'a str,
    /// The `imagePullPolicy`.
    pub policy: &'a str,
    pub keys: &'a Keyring,
    pub pin: Option<&'a RequestedPin>,
}

/// Where the node gets an image.
pub(crate) enum ImageLocation {
    /// It is here, and the pod may use it.
    Node(Arc<ImageRecord>, ImageOrigin),
    /// The node has to fetch this version from the cluster.
    Cluster(Box<NamedVersion>),
    /// The node has to pull this reference.
    Registry(String),
}

impl RequestedPin {
    pub(crate) fn content(&self) -> &ImagePin {
        match self {
            Self::Trusted(pin) | Self::Claimed(pin) => pin,
        }
    }
}

impl ImageRequest<'_> {
    /// A digest in the reference takes precedence over the pin.
    fn effective_pin(&self) -> Option<&ImagePin> {
        if is_pinnable(self.reference) { self.pin.map(RequestedPin::content) } else { None }
    }
}

impl Images {
    /// Finds an image without downloading it. Pass the resulting image to [`Self::check_pin`].
    ///
    /// # Errors
    /// When the pull policy forbids a necessary pull, or the registry does not confirm the image.
    pub(crate) async fn locate(&self, request: ImageRequest<'_>) -> Result<ImageLocation, StepError> {
        if let Some(version) = self.pinned_version(request) {
            return Ok(self.locate_version(version));
        }

        let pinned = self.pinned_reference(request);
        let reference = pinned.as_deref().unwrap_or(request.reference);
        // No registry knows an image by its id.
        let is_pinned_id = pinned.is_some() && Digest::parse(reference).is_some();
        let policy = if is_pinned_id { "Never" } else { request.policy };

        match self.cluster.find_for(reference, policy) {
            Some(version) => Ok(self.locate_version(version)),
            None => self.locate_in_store(reference, policy, request.keys).await,
        }
    }

    /// Fails if the node could only follow the tag, and got other content than the pinned one. A loaded image's pin
    /// does not restrict the architectures that it omits.
    pub(crate) fn check_pin(&self, request: ImageRequest<'_>, image: &ImageRecord) -> Result<(), StepError> {
        let Some(pin) = request.effective_pin() else { return Ok(()) };
        let pinned = pin.id_for(architecture()).unwrap_or(&pin.digest);
        let is_pinned = image.names_and_digests().any(|own| own == pinned || own == pin.digest)
            || self.pinned_version(request).is_some_and(|found| found.version.id == image.id.as_str());
        if is_pinned || pinned.is_empty() {
            return Ok(());
        }

        Err(StepError::PinnedImageAbsent {
            image: request.reference.to_owned(),
            pinned: pinned.to_owned(),
            found: image.id.to_string(),
        })
    }

    /// The error for a failed request to the registry.
    pub(crate) fn pull_error(&self, reference: &str, policy: &str, source: PullError) -> StepError {
        let image = reference.to_owned();
        match self.cluster.find(reference) {
            Some(_) if policy == "Always" => StepError::RegistryBeforeCluster { image, source },
            _ => StepError::Pull { image, source },
        }
    }

    /// The version of a cluster image that the pin selects.
    fn pinned_version(&self, request: ImageRequest<'_>) -> Option<NamedVersion> {
        let pin = request.effective_pin()?;
        let table = self.cluster.table();
        let name = Reference::parse(request.reference).ok()?.name()?;
        let is_trusted = matches!(request.pin, Some(RequestedPin::Trusted(_)));

        table.rows.values().filter(|row| is_trusted || row.image == name).find_map(|row| {
            let version = row.pinned(pin, architecture())?;
            // The registry may have the architecture that the cluster lacks.
            let is_best = pin.digest.is_empty() || version.architecture == architecture();
            is_best.then(|| NamedVersion { image: row.image.clone(), version: version.clone() })
        })
    }

    /// The pinned content as `repository@digest` or as an image id. `None` if the node has to follow the tag.
    fn pinned_reference(&self, request: ImageRequest<'_>) -> Option<String> {
        let pin = request.effective_pin()?;
        let tag = Reference::parse(request.reference).ok()?;
        let is_trusted = matches!(request.pin, Some(RequestedPin::Trusted(_)));
        let by_digest = digest_reference(request.reference, pin);
        let by_id = pin.id_for(architecture()).and_then(Digest::parse).map(|id| id.to_string());

        for reference in by_digest.iter().chain(&by_id) {
            let Some(image) = self.store.get(reference) else { continue };
            // Only the registry can grant access to a private image, and that needs the digest.
            let needs_digest = by_digest.as_ref().is_some_and(|digest| digest != reference)
                && !self.may_use(&image, reference, request.keys);
            if !needs_digest && (is_trusted || image.has_had_name(&tag)) {
                return Some(reference.clone());
            }
        }

        if is_trusted { by_digest } else { None }
    }

    fn locate_version(&self, version: NamedVersion) -> ImageLocation {
        match self.cluster.get_for_use(&version) {
            Some(record) => ImageLocation::Node(record, ImageOrigin::Present),
            None => ImageLocation::Cluster(Box::new(version)),
        }
    }

    /// `Never` does not contact the registry, and `IfNotPresent` pulls only a missing image. `Always` asks the registry
    /// whether a tag has moved. The registry also decides about an image that was pulled with other credentials.
    async fn locate_in_store(&self, image: &str, policy: &str, keys: &Keyring) -> Result<ImageLocation, StepError> {
        let image = image.to_owned();
        let record = match self.store.get_for_use(&image) {
            Some(record) => record,
            None if policy == "Never" => return Err(StepError::ImageAbsent { image }),
            None => return Ok(ImageLocation::Registry(image)),
        };

        let may_use = self.may_use(&record, &image, keys);
        match policy {
            "Never" | "IfNotPresent" if may_use => return Ok(ImageLocation::Node(record, ImageOrigin::Present)),
            _ if may_use && self.pods.is_alone() => return Ok(ImageLocation::Node(record, ImageOrigin::Present)),
            "Never" => return Err(StepError::ImageNeedsCredentials { image }),
            _ => {}
        }

        let confirmed = Box::pin(self.puller.confirm(&image, keys, &record, !may_use)).await;
        // The image may have been removed in the meantime.
        match (confirmed, self.store.get_for_use(record.id.as_str())) {
            (Ok(true), Some(record)) => Ok(ImageLocation::Node(record, ImageOrigin::Confirmed)),
            (Ok(_), _) => Ok(ImageLocation::Registry(image)),
            (Err(source), _) if may_use => Err(StepError::Unconfirmed { image, source }),
            (Err(source), _) => Err(StepError::Pull { image, source }),
        }
    }

    /// Whether a pod with these credentials may use the image without asking the registry.
    fn may_use(&self, record: &ImageRecord, image: &str, keys: &Keyring) -> bool {
        let pod_credentials = |repository: &str| self.puller.credentials_for(repository, keys);
        match Reference::parse(image) {
            Ok(reference) if Digest::parse(image).is_none() => {
                record.access.allows(&record.id, &reference.repository, pod_credentials)
            }
            _ => record.access.allows_in_any_repository(&record.id, pod_credentials),
        }
    }
}

/// A tag's pinned content as `repository@digest`. Pulling that does not move the tag on this node.
pub(crate) fn digest_reference(reference: &str, pin: &ImagePin) -> Option<String> {
    let repository = Reference::parse(reference).ok()?.repository;
    let digest = Digest::parse(&pin.digest)?;
    is_pinnable(reference).then(|| format!("{repository}@{digest}"))
}

/// The `repository@digest` for a container's status, even if its tag has moved on. Empty for a loaded image.
pub(crate) fn pulled_as(image: &ImageRecord, reference: &str, pin: Option<&ImagePin>) -> String {
    let pinned = pin.and_then(|pin| image.pulled_as(&digest_reference(reference, pin)?));
    pinned.or_else(|| image.pulled_as(reference)).unwrap_or_default()
}
