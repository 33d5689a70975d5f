//! Remembers what each service's image declares, and decides when a new answer replaces that. No I/O.

use std::collections::BTreeMap;

use minictl_core::error::CliError;
use minipod_proto::annotation_record::AnnotationRecord;
use minipod_proto::image_declarations::{ImageDeclarations, InspectedImage};
use minipod_proto::image_pins::ImagePin;
use minipod_proto::v1::Object;
use serde::{Deserialize, Serialize};

use super::super::changes::is_workload;
use super::super::engine::repository;
use crate::annotations;

/// The entries by service name. Each workload records those of its own services.
#[derive(Serialize, Deserialize)]
pub struct ImageMemory(pub BTreeMap<String, ImageEntry>);

impl AnnotationRecord for ImageMemory {
    const KEY: &'static str = "compose.minipod.dev/images";
}

/// The declarations that a service's pod template is based on.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ImageEntry {
    /// The reference that `declared` belongs to.
    image: String,
    #[serde(skip_serializing_if = "ImagePin::is_empty")]
    version: ImagePin,
    /// `None` if the service was deployed without this knowledge.
    declared: Option<ImageDeclarations>,
}

/// The image that `up` is about to give a service.
#[derive(Default)]
pub struct ImageUse {
    /// As in the pod template. That of a loaded image has its id.
    pub reference: String,
    /// The version of a registry image, unless the controller will choose it.
    pub pin: Option<ImagePin>,
    /// `--force-recreate`.
    pub is_forced: bool,
    /// The stored workload already has this reference.
    pub is_deployed: bool,
    /// The service works, and gets no new version of its tag.
    pub keeps_running: bool,
}

impl ImageUse {
    /// Whether the service goes on running the image that it has.
    pub fn is_unchanged(&self) -> bool {
        self.is_deployed && self.keeps_running && !self.is_forced
    }
}

/// Why no node has described an image.
pub struct LookupFailure(pub String);

impl ImageMemory {
    /// The entries of all workloads.
    pub fn of(stored: &[Object]) -> Result<Self, CliError> {
        let mut entries = BTreeMap::new();
        for workload in stored.iter().filter(|object| is_workload(object)) {
            if let Some(ImageMemory(own)) = annotations::read(workload)? {
                entries.extend(own);
            }
        }

        Ok(Self(entries))
    }

    pub fn declarations(&self) -> BTreeMap<String, ImageDeclarations> {
        self.0.iter().filter_map(|(service, entry)| Some((service.clone(), entry.declared.clone()?))).collect()
    }

    pub fn write_to<'a>(&self, workload: &mut Object, services: impl Iterator<Item = &'a str>) {
        let own = services.filter_map(|name| Some((name.to_owned(), self.0.get(name)?.clone())));
        if let Some(meta) = workload.meta_mut() {
            ImageMemory(own.collect()).write(meta);
        }
    }
}

impl ImageEntry {
    /// Whether the entry is about exactly this version, so that nobody has to be asked.
    pub fn describes(&self, wanted: &ImageUse) -> bool {
        self.declared.is_some() && self.has_version_of(wanted) && !wanted.is_forced
    }

    fn has_version_of(&self, wanted: &ImageUse) -> bool {
        let is_same_version =
            wanted.reference.contains('@') || wanted.pin.as_ref().is_some_and(|pin| pin.is_same_content(&self.version));

        self.image == wanted.reference && is_same_version
    }

    /// The entry after a lookup, and a warning if the service may differ from its image. Fails if the service would get
    /// an image whose declarations are unknown.
    pub fn settle(
        old: Option<Self>,
        wanted: &ImageUse,
        answer: Result<InspectedImage, LookupFailure>,
    ) -> Result<(Self, Option<String>), LookupFailure> {
        let old = old.filter(|old| repository(&old.image) == repository(&wanted.reference));
        match answer {
            // A loaded image has no registry digest, and no source that could ever tell more.
            Ok(image) if image.declared.is_partial && !image.version.digest.is_empty() && !wanted.is_deployed => {
                Err(LookupFailure(format!(
                    "an earlier release stored {0} without its HEALTHCHECK: run `minictl image pull {0}`",
                    wanted.reference
                )))
            }
            Ok(image) => Ok(Self::after_answer(old, wanted, image)),
            Err(failure) => Self::after_failure(old, wanted, failure),
        }
    }

    fn after_answer(old: Option<Self>, wanted: &ImageUse, image: InspectedImage) -> (Self, Option<String>) {
        let InspectedImage { version, declared } = image;
        let changes_template = !declared.volumes.is_empty() || declared.healthcheck.is_some();

        match old {
            Some(old) if old.declared.is_none() && old.stays_for(wanted) && changes_template => {
                let warning = "it runs without its image's VOLUME and HEALTHCHECK, which were unknown when it started. \
                               Copy out what it has written there, and run `up --force-recreate`";
                (old, Some(warning.to_owned()))
            }
            // Nodes may know more or less about one version, depending on the release that stored it.
            Some(old) if old.version.is_same_content(&version) && (declared.is_partial || old.stays_for(wanted)) => {
                (old, None)
            }
            _ => (Self { image: wanted.reference.clone(), version, declared: Some(declared) }, None),
        }
    }

    fn after_failure(
        old: Option<Self>,
        wanted: &ImageUse,
        failure: LookupFailure,
    ) -> Result<(Self, Option<String>), LookupFailure> {
        if let Some(old) = old.filter(|old| old.declared.is_some()) {
            let keeps_its_tag = old.image == wanted.reference && wanted.pin.is_none();
            let still_applies = wanted.is_unchanged() || keeps_its_tag || old.has_version_of(wanted);
            return if still_applies { Ok((old, None)) } else { Err(failure) };
        }
        if !wanted.is_unchanged() {
            return Err(failure);
        }

        let cause = failure.0;
        let warning =
            format!("its image's VOLUME and HEALTHCHECK are unknown, so only data in its `volumes` lasts: {cause}");
        Ok((Self { image: wanted.reference.clone(), ..Self::default() }, Some(warning)))
    }

    /// Whether the service would go on running if this entry stayed.
    fn stays_for(&self, wanted: &ImageUse) -> bool {
        self.image == wanted.reference && wanted.keeps_running && !wanted.is_forced
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_volume(path: &str) -> ImageDeclarations {
        ImageDeclarations { volumes: vec![path.to_owned()], ..ImageDeclarations::default() }
    }

    fn entry(image: &str, volume: Option<&str>) -> ImageEntry {
        ImageEntry { image: image.to_owned(), version: ImagePin::of_digest("old"), declared: volume.map(with_volume) }
    }

    #[test]
    fn only_the_same_version_needs_no_lookup() {
        for (remembered, reference, digest, is_forced, expected) in [
            ("db:16", "db:16", Some("old"), false, true),
            ("db:16", "db:16", Some("old"), true, false),
            ("db:16", "db:16", Some("new"), false, false),
            ("db:16", "db:16", None, false, false),
            ("db:16", "db:17", Some("old"), false, false),
            ("db@sha256:1", "db@sha256:1", None, false, true),
        ] {
            let pin = digest.map(ImagePin::of_digest);
            let wanted = ImageUse { reference: reference.to_owned(), pin, is_forced, ..ImageUse::default() };

            assert_eq!(entry(remembered, Some("/old")).describes(&wanted), expected, "{reference} {digest:?}");
        }
    }

    /// The `VOLUME` that the service gets, and whether it gets a warning. `None` if `up` fails.
    fn settled(old: Option<&ImageEntry>, reference: &str, situation: &str) -> Option<(String, bool)> {
        let has = |word: &str| situation.split(' ').any(|own| own == word);
        let wanted = ImageUse {
            reference: reference.to_owned(),
            pin: ["old", "new"].into_iter().find(|digest| has(digest)).map(ImagePin::of_digest),
            is_forced: has("forced"),
            is_deployed: has("deployed"),
            keeps_running: has("runs"),
        };
        let image = InspectedImage {
            version: if has("loaded") { ImagePin::default() } else { ImagePin::of_digest("new") },
            declared: ImageDeclarations { is_partial: has("partial"), ..with_volume("/new") },
        };
        let answer = if has("answers") { Ok(image) } else { Err(LookupFailure("down".to_owned())) };

        let (entry, warning) = ImageEntry::settle(old.cloned(), &wanted, answer).ok()?;
        Some((entry.declared.unwrap_or_default().volumes.concat(), warning.is_some()))
    }

    #[test]
    fn a_service_keeps_its_template_through_an_outage_and_after_it() {
        let known = entry("db:16", Some("/old"));
        let unknown = entry("db:16", None);

        for (old, reference, situation, volume, has_warning) in [
            (None, "db:16", "answers", "/new", false),
            (None, "db:16", "answers partial loaded", "/new", false),
            (None, "db:16", "deployed answers partial", "/new", false),
            (None, "db:16", "deployed runs", "", true),
            (Some(&known), "db:16", "deployed", "/old", false),
            (Some(&known), "db:16", "deployed runs", "/old", false),
            (Some(&known), "db:16", "deployed runs new", "/old", false),
            (Some(&known), "db:16", "deployed runs forced old", "/old", false),
            (Some(&known), "db:17", "runs answers", "/new", false),
            (Some(&unknown), "db:16", "deployed runs", "", true),
            (Some(&unknown), "db:16", "deployed runs answers", "", true),
            (Some(&unknown), "db:16", "deployed runs answers forced", "/new", false),
            (Some(&unknown), "db:16", "deployed answers", "/new", false),
        ] {
            let expected = Some((volume.to_owned(), has_warning));
            assert_eq!(settled(old, reference, situation), expected, "{old:?} {reference} {situation}");
        }
    }

    #[test]
    fn no_service_gets_an_image_with_unknown_declarations() {
        let known = entry("db:16", Some("/old"));
        let unknown = entry("db:16", None);

        for (old, reference, situation) in [
            (None, "db:16", ""),
            (None, "db:16", "answers partial"),
            (None, "db:17", "runs"),
            (Some(&known), "db:16", "deployed new"),
            (Some(&known), "db:17", "runs"),
            (Some(&known), "other:1", "runs"),
            (Some(&unknown), "db:16", "deployed"),
            (Some(&unknown), "db:16", "deployed runs forced"),
        ] {
            assert_eq!(settled(old, reference, situation), None, "{old:?} {reference} {situation}");
        }
    }
}
