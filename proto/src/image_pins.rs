//! *Pins* tie an image reference to exact content, so that pods keep their version when a tag moves or is loaded again.
//! Registry images, loaded images and Sidecars share this one form.
//!
//! A new pod gets a registry's digest in its image reference, where admission policies see it. Pods
//! also have their pins in [`POD_ANNOTATION`], for what a reference cannot express: an image for each architecture, and
//! the image of a container that already runs.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{
    annotation_record::{AnnotationRecord, RecordError},
    defaults,
    v1::{ObjectMeta, PinnedImage, Pod},
};

/// Pod annotation: [`ImagePins`] as JSON. It applies from each container's next start. Any client can write it, so it
/// selects only content that the node knows under the container's image name.
pub const POD_ANNOTATION: &str = "minipod.dev/image-pins";

/// The exact content behind an image reference.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ImagePin {
    /// The digest that the registry has for the tag. That of an index covers all architectures. It is empty for a
    /// loaded image.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub digest: String,
    /// The image id for each architecture, such as `amd64`. The empty architecture stands for all others. It may be
    /// incomplete if there is a `digest`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub ids: BTreeMap<String, String>,
}

/// The pin of each image reference, as the template spells it.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ImagePins(pub BTreeMap<String, ImagePin>);

impl ImagePin {
    /// The pin of a registry image.
    pub fn of_digest(digest: &str) -> Self {
        Self { digest: digest.to_owned(), ids: BTreeMap::new() }
    }

    /// The pin of a loaded image. `architecture` is empty if it is unknown.
    pub fn of_id(architecture: &str, id: &str) -> Self {
        Self { digest: String::new(), ids: BTreeMap::from([(architecture.to_owned(), id.to_owned())]) }
    }

    /// Reads the `imageID` of a container status, from a node of this architecture.
    pub fn of_image_id(image_id: &str, architecture: &str) -> Option<Self> {
        match image_id.rsplit_once('@') {
            Some((_, digest)) => Some(Self::of_digest(digest)),
            None if image_id.is_empty() => None,
            None => Some(Self::of_id(architecture, image_id)),
        }
    }

    /// Whether it identifies no content.
    pub fn is_empty(&self) -> bool {
        self.keys().next().is_none()
    }

    /// The digest, then the ids. Each is a [`crate::images::key`].
    pub fn keys(&self) -> impl Iterator<Item = &str> {
        let all = [&self.digest].into_iter().chain(self.ids.values());
        all.map(String::as_str).filter(|key| !key.is_empty())
    }

    /// The image id for a node of this architecture.
    pub fn id_for(&self, architecture: &str) -> Option<&str> {
        self.ids.get(architecture).or_else(|| self.ids.get("")).map(String::as_str)
    }

    /// Whether both are known to identify the same content. Unlike `==`, it allows one to list more architectures.
    pub fn is_same_content(&self, other: &Self) -> bool {
        !self.contradicts(other) && self.keys().any(|own| other.keys().any(|key| key == own))
    }

    /// Whether the two have different digests, or else different ids for one architecture.
    pub fn contradicts(&self, other: &Self) -> bool {
        if !self.digest.is_empty() && !other.digest.is_empty() {
            return self.digest != other.digest;
        }

        self.ids.iter().any(|(architecture, own)| other.ids.get(architecture).is_some_and(|id| id != own))
    }

    /// Combines the same content, or loaded images of different architectures. `None` if the two may disagree.
    pub fn merged(&self, other: &Self) -> Option<Self> {
        let is_loaded = |pin: &Self| pin.digest.is_empty() && !pin.ids.contains_key("");
        let is_complement = is_loaded(self) && is_loaded(other) && !self.contradicts(other);
        if !is_complement && !self.is_same_content(other) {
            return None;
        }

        let mut merged = other.clone();
        merged.ids.extend(self.ids.clone());
        if merged.digest.is_empty() {
            merged.digest.clone_from(&self.digest);
        }
        Some(merged)
    }

    /// The form that a Sidecar revision stores for the image `name`. It has room for one id.
    pub fn to_pinned_image(&self, name: &str) -> PinnedImage {
        let id = self.ids.values().next().cloned().unwrap_or_default();
        PinnedImage { name: name.to_owned(), id, digest: self.digest.clone() }
    }
}

impl From<&PinnedImage> for ImagePin {
    fn from(pinned: &PinnedImage) -> Self {
        let mut pin = Self::of_digest(&pinned.digest);
        if !pinned.id.is_empty() {
            pin.ids.insert(String::new(), pinned.id.clone());
        }
        pin
    }
}

impl AnnotationRecord for ImagePins {
    const KEY: &'static str = POD_ANNOTATION;
}

impl ImagePins {
    /// Whether no reference has an entry.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The pin of a reference.
    pub fn get(&self, reference: &str) -> Option<&ImagePin> {
        self.0.get(reference).filter(|pin| !pin.is_empty())
    }

    /// The [`ImagePin::keys`] of all pins.
    pub fn keys(&self) -> impl Iterator<Item = &str> {
        self.0.values().flat_map(ImagePin::keys)
    }

    /// Whether both pin the same references to the same content.
    pub fn is_same_content(&self, other: &Self) -> bool {
        self.0.keys().eq(other.0.keys())
            && self.0.values().zip(other.0.values()).all(|(own, pin)| own == pin || own.is_same_content(pin))
    }

    /// Reads a pod's [`POD_ANNOTATION`]. A pod without it has no pins.
    ///
    /// # Errors
    /// If the record is unreadable.
    pub fn of_pod(pod: &ObjectMeta) -> Result<Self, RecordError> {
        Ok(Self::read(pod)?.unwrap_or_default())
    }

    /// Pins the images of an existing pod, which restarts nothing. Without pins, removes the annotation. Returns
    /// whether the metadata has changed.
    pub fn annotate(&self, pod: &mut ObjectMeta) -> bool {
        if self.keys().next().is_none() {
            return pod.annotations.remove(POD_ANNOTATION).is_some();
        }

        let json = self.to_annotation();
        pod.annotations.insert(POD_ANNOTATION.to_owned(), json.clone()) != Some(json)
    }

    /// Pins the images of a pod that is not stored yet. For a loaded image, `common_id` returns an id that every node
    /// resolves to the pinned content, if there is one.
    pub fn apply_to_new_pod(&self, pod: &mut Pod, common_id: impl Fn(&str, &ImagePin) -> Option<String>) {
        if self.is_empty() {
            return;
        }

        self.annotate(pod.metadata.get_or_insert_default());

        let spec = pod.spec_mut();
        let containers = spec.init_containers.iter_mut().chain(&mut spec.containers);
        let of_containers = containers.map(|container| (&mut container.image, &mut container.image_pull_policy));
        let volumes = spec.volumes.iter_mut().filter_map(|volume| volume.image.as_mut());
        let of_volumes = volumes.map(|source| (&mut source.reference, &mut source.pull_policy));

        for (image, policy) in of_containers.chain(of_volumes).filter(|(image, _)| is_pinnable(image)) {
            let Some(pin) = self.get(image) else { continue };

            // A digest would change the default.
            if policy.is_empty() {
                *policy = defaults::pull_policy(image).to_owned();
            }

            let digest = match (pin.digest.as_str(), policy.as_str()) {
                ("", "Always") => None,
                ("", _) => common_id(image, pin),
                // A node that got this image from a file knows its id, but not the registry's digest.
                (_, "Never") => None,
                (digest, _) => Some(digest.to_owned()),
            };
            if let Some(digest) = digest {
                *image = format!("{image}@{digest}");
            }
        }
    }

    /// The content on which the started containers of these pods agree. Each pod comes with its node's architecture.
    ///
    /// The keys are the pods' references without a digest, so an image that a webhook has renamed does not appear under
    /// the template's name. Injected sidecars and image volumes are left out.
    pub fn proven_by<'a>(pods: impl IntoIterator<Item = (&'a Pod, &'a str)>) -> Self {
        let mut agreed: BTreeMap<&str, Option<ImagePin>> = BTreeMap::new();
        for (pod, architecture) in pods {
            for (reference, pin) in started_images(pod, architecture) {
                let entry = agreed.entry(reference).or_insert_with(|| Some(pin.clone()));
                *entry = entry.as_ref().and_then(|earlier| earlier.merged(&pin));
            }
        }

        Self(agreed.into_iter().filter_map(|(reference, pin)| Some((reference.to_owned(), pin?))).collect())
    }
}

/// Whether the content of a reference can change. One with a digest, or an image id, needs no pin.
pub fn is_pinnable(reference: &str) -> bool {
    !reference.is_empty() && !reference.contains('@') && !reference.starts_with("sha256:")
}

/// A reference without `@DIGEST`.
pub fn without_digest(reference: &str) -> &str {
    reference.split_once('@').map_or(reference, |(name, _)| name)
}

/// The `imageID` of a waiting container is that of its next run, and proves nothing.
fn started_images<'a>(pod: &'a Pod, architecture: &'a str) -> impl Iterator<Item = (&'a str, ImagePin)> {
    let statuses = pod.status().init_container_statuses.iter().chain(&pod.status().container_statuses);
    let started = statuses.filter(|status| status.state.as_ref().is_none_or(|state| state.waiting.is_none()));
    started.filter(move |status| pod.spec().helper(&status.name).is_none()).filter_map(move |status| {
        let mut containers = pod.spec().init_containers.iter().chain(&pod.spec().containers);
        let container = containers.find(|container| container.name == status.name)?;
        Some((without_digest(&container.image), ImagePin::of_image_id(&status.image_id, architecture)?))
    })
}

#[cfg(test)]
mod tests;
