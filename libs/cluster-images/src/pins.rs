//! Converts between the versions of a cluster image and the pins that tie pods to exact content.

use minipod_proto::image_pins::ImagePin;

use crate::object::{ClusterImage, ImageVersion, named_versions, version_for};
use crate::table::ImageRow;

impl ClusterImage {
    /// The pin of the versions that a reference selects: the current ones for a tag, and those of one load for an id.
    pub fn pin_of(&self, reference: &str) -> Option<ImagePin> {
        pin_of_versions(self.named_by(reference))
    }

    /// Whether the cluster still has all versions of a pin.
    pub fn has_pinned(&self, pin: &ImagePin) -> bool {
        let is_stored = |id: &String| self.status.versions.iter().any(|version| version.id == *id);
        !pin.ids.is_empty() && pin.ids.values().all(is_stored)
    }

    /// An id that selects the pinned version on each of the pin's architectures. Separate loads have none.
    pub fn common_id(&self, pin: &ImagePin) -> Option<String> {
        let first = pin.ids.values().next()?;
        let selected = self.named_by(first);
        let is_common = pin.ids.iter().all(|(architecture, id)| match architecture.as_str() {
            "" => selected.iter().any(|version| version.id == *id),
            known => version_for(selected.iter().copied(), known).is_some_and(|version| version.id == *id),
        });
        is_common.then(|| first.clone())
    }
}

impl ImageRow {
    /// See [`ClusterImage::pin_of`].
    pub fn pin_of(&self, reference: &str) -> Option<ImagePin> {
        pin_of_versions(named_versions(&self.image, &self.versions, reference))
    }

    /// The version that a pin selects on a node of this architecture. If the pin does not list the architecture, it is
    /// a version that was loaded together with a pinned one.
    pub fn pinned(&self, pin: &ImagePin, architecture: &str) -> Option<&ImageVersion> {
        if let Some(id) = pin.ids.get(architecture) {
            return self.versions.iter().rfind(|version| version.id == *id);
        }

        let loaded_together = pin.keys().flat_map(|key| named_versions(&self.image, &self.versions, key));
        version_for(loaded_together, architecture)
    }
}

fn pin_of_versions(versions: Vec<&ImageVersion>) -> Option<ImagePin> {
    let ids = versions.into_iter().map(|version| (version.architecture.clone(), version.id.clone())).collect();
    Some(ImagePin { digest: String::new(), ids }).filter(|pin| !pin.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn separately_loaded_architectures_keep_their_versions_after_the_next_load() {
        let mut image = ClusterImage::new("app:1");
        for (number, architecture, load) in [(1, "amd64", 1), (2, "arm64", 2), (3, "amd64", 3), (4, "arm64", 3)] {
            let id = format!("sha256:{number:064}");
            let architecture = architecture.to_owned();
            let version = ImageVersion { id, architecture, load, current: load == 3, ..ImageVersion::default() };
            image.status.versions.push(version);
        }
        let versions = &image.status.versions;
        let row = ImageRow { image: "app:1".into(), versions: versions.clone() };

        let separate = pin_of_versions(versions[..2].iter().collect()).expect("a pin");
        assert_eq!(image.common_id(&separate), None);
        assert_eq!(row.pinned(&separate, "amd64"), Some(&versions[0]));
        assert_eq!(row.pinned(&separate, "arm64"), Some(&versions[1]));

        let together = image.pin_of("app:1").expect("a pin");
        assert_eq!(image.common_id(&together).as_ref(), Some(&versions[2].id));
        assert_eq!(row.pinned(&ImagePin::of_id("", &versions[2].id), "arm64"), Some(&versions[3]));
    }
}
