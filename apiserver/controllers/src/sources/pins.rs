//! Chooses the image pins of a guarded Deployment's revisions, so that their pods keep their version when a tag moves
//! or is loaded again. A *guarded* Deployment rolls back failed updates automatically.
//!
//! An image that exists only on individual nodes gets no pin, because each node may have another build of it.

use std::collections::BTreeSet;

use minipod_api_types::{
    image_pins::{ImagePin, ImagePins, is_pinnable},
    image_updates::UpdateSettings,
    revision_record::RevisionPins,
};
use minipod_cluster_images::{ClusterImage, object_name};
use minipod_proto::{
    Kind,
    annotation_record::AnnotationRecord,
    defaults, images, templates,
    v1::{Object, ObjectMeta},
};

use crate::ClusterView;

/// The references of a template that need pins. Two containers can put one reference in both groups.
#[derive(Default)]
pub(crate) struct TemplateImages {
    /// Those with the pull policy `Always`, which want the registry's version.
    always_pulled: BTreeSet<String>,
    /// The others, which may resolve to cluster images (from `minictl image load`).
    loadable: BTreeSet<String>,
    /// Whether automatic updates follow the tags. An edit must then not bypass their minimum age and backup.
    has_updates: bool,
}

impl TemplateImages {
    pub fn of(workload: &Object) -> TemplateImages {
        let mut found =
            TemplateImages { has_updates: UpdateSettings::of(workload.meta()).is_some(), ..TemplateImages::default() };
        let Some(pod) = templates::pod_of(workload) else { return found };

        for (image, policy) in images::of_spec(pod.spec()).filter(|(image, _)| is_pinnable(image)) {
            let policy = if policy.is_empty() { defaults::pull_policy(image) } else { policy };
            let group = if policy == "Always" { &mut found.always_pulled } else { &mut found.loadable };
            group.insert(image.to_owned());
        }

        found
    }

    pub fn references(&self) -> impl Iterator<Item = &String> {
        self.loadable.union(&self.always_pulled)
    }

    /// The non-empty pins that apply to this template.
    pub fn select(&self, pins: &ImagePins) -> ImagePins {
        ImagePins(self.references().filter_map(|image| Some((image.clone(), pins.get(image)?.clone()))).collect())
    }

    /// The pins that outlast a change of the template: those of registry images with automatic updates, or without
    /// the pull policy `Always`.
    pub fn inherit(&self, serving: &ImagePins, view: &dyn ClusterView) -> ImagePins {
        let mut pins = self.select(serving);
        pins.0.retain(|image, pin| {
            !pin.digest.is_empty()
                && (self.has_updates || !self.always_pulled.contains(image))
                && newest_load(image, view).is_none()
        });
        pins
    }

    /// Adds the newest load of each cluster image that has no usable pin. A node must resolve the remaining references.
    pub fn with_newest_loads(&self, pins: &ImagePins, view: &dyn ClusterView) -> ImagePins {
        let mut pins = usable(pins, view);
        for image in &self.loadable {
            if let Some(newest) = newest_load(image, view) {
                pins.0.entry(image.clone()).or_insert(newest);
            }
        }

        pins
    }

    /// Whether a revision with the pins `stored` runs the `wanted` content, on all wanted architectures.
    pub fn have_same_content(&self, wanted: &ImagePins, stored: &ImagePins) -> bool {
        self.references().all(|image| match (wanted.get(image), stored.get(image)) {
            (Some(wanted), Some(stored)) => {
                let has_all_ids = wanted.ids.keys().all(|architecture| stored.id_for(architecture).is_some());
                stored.is_same_content(wanted) && (has_all_ids || !stored.digest.is_empty())
            }
            (None, None) => true,
            _ => false,
        })
    }
}

pub(super) fn cluster_image(image: &str, view: &dyn ClusterView) -> Option<ClusterImage> {
    ClusterImage::read(&*view.get(Kind::ClusterImage, &object_name(image))?)
}

fn newest_load(image: &str, view: &dyn ClusterView) -> Option<ImagePin> {
    cluster_image(image, view)?.pin_of(image)
}

/// Whether every node can get the pinned content, from a registry or from the cluster.
pub(super) fn is_usable(image: &str, pin: &ImagePin, view: &dyn ClusterView) -> bool {
    !pin.digest.is_empty() || cluster_image(image, view).is_some_and(|loaded| loaded.has_pinned(pin))
}

/// Leaves out empty pins, and those of versions that a user has removed.
pub(super) fn usable(pins: &ImagePins, view: &dyn ClusterView) -> ImagePins {
    let mut pins = pins.clone();
    pins.0.retain(|image, pin| is_usable(image, pin, view));
    pins
}

/// Writes a ReplicaSet's `stored` pins with the `resolved` ones. A reference that is already resolved keeps its pin.
pub(crate) fn write_pins(set: &mut ObjectMeta, stored: &ImagePins, resolved: &ImagePins, view: &dyn ClusterView) {
    let mut pins = stored.clone();
    for (image, pin) in &resolved.0 {
        let pin = if is_usable(image, pin, view) { pin.clone() } else { ImagePin::default() };
        pins.0.entry(image.clone()).or_insert(pin);
    }

    RevisionPins(pins).write(set);
}
