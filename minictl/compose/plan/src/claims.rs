//! Creates the PVCs of a Compose project.

use std::collections::{BTreeMap, BTreeSet};

use minipod_compose_file::{ComposeProblem, FileLocation, MountSource};
use minipod_proto::{
    Kind,
    claims::ONE_NODE,
    v1::{PersistentVolumeClaimVolumeSource, Volume},
};
use serde_json::json;

use crate::{
    draft::ProjectDraft,
    extension::VolumeExtension,
    inherited,
    names::{label_of, object_name},
    object_set::DraftObject,
    unsupported_keys::LABELS,
};

/// The built-in StorageClass does not enforce a size.
const DEFAULT_SIZE: &str = "1Gi";

/// The pod volume for a PVC.
pub(crate) fn volume_of(claim: &str) -> Volume {
    let source = PersistentVolumeClaimVolumeSource { claim_name: claim.to_owned(), read_only: false };
    Volume { name: label_of(&[claim]), persistent_volume_claim: Some(source), ..Volume::default() }
}

/// Adds a PVC. `key` is the Compose key that declares it.
pub(crate) fn add(
    draft: &mut ProjectDraft,
    name: &str,
    (location, key): (&FileLocation, String),
    own: &VolumeExtension,
) {
    let defaults = &draft.volume_defaults;
    let size = own.size.as_deref().or(defaults.size.as_deref()).unwrap_or(DEFAULT_SIZE);
    let mut spec = json!({"accessModes": [ONE_NODE], "resources": {"requests": {"storage": size}}});
    if let Some(class) = own.class.as_deref().or(defaults.class.as_deref()) {
        spec["storageClassName"] = class.into();
    }

    let kind = Kind::PersistentVolumeClaim;
    let name = name.to_owned();
    let location = location.clone();
    draft.add(DraftObject { kind, name, key, location, owner: None, fields: json!({"spec": spec}) }, &[]);
}

/// Creates PVCs for the top-level `volumes`, and returns a map from volume name to PVC name.
pub(crate) fn of_named_volumes<'a>(draft: &mut ProjectDraft<'a>) -> BTreeMap<&'a str, String> {
    let mut claims = BTreeMap::new();
    let mut added = BTreeSet::new();

    for (name, volume) in &draft.project.volumes {
        let key = format!("volumes.{name}");
        let diagnostics = &mut draft.diagnostics;
        let extension = VolumeExtension::read(volume.minipod.as_ref(), format!("{key}.x-minipod"), diagnostics);
        if volume.external {
            let claim = object_name(volume.name.as_ref().map_or(name, |name| &name.value));
            let advice = format!("is external: create the PersistentVolumeClaim {claim}, or remove `external`");
            draft.objects.add_external(
                Kind::PersistentVolumeClaim,
                &claim,
                ComposeProblem::new(&volume.location, &key, advice),
                &[],
            );
            if let Some(section) = &volume.minipod {
                diagnostics.without_effect(&section.location, format!("{key}.x-minipod"), "the volume is external");
            }

            claims.insert(name.as_str(), claim);
            continue;
        }

        if let Some(source) = inherited::source_of_options(draft.project, name, volume) {
            let message = match source {
                MountSource::Bind { .. } => {
                    "is mounted like its `device`. If that is empty, it does not get the image's files"
                }
                _ => "is a tmpfs of the service's pod, without a size limit",
            };
            diagnostics.warn(&volume.location, key, message);
            continue;
        }

        let driver = volume.driver.iter().filter(|driver| driver.value != "local");
        if let Some(option) = driver.chain(volume.driver_opts.values()).next() {
            let message = "drivers and their options are not supported: mount a path of the node, name a StorageClass \
                           in `x-minipod: {class: NAME}`, or create a claim and write `external: true`";
            diagnostics.refuse(&option.location, &key, message);
        }

        if let Some(label) = volume.labels.values().next() {
            diagnostics.without_effect(&label.location, format!("{key}.labels"), LABELS);
        }

        // Several keys with one `name` share a PVC.
        let claim = draft.facts.data.claim_of_volume(name);
        let default_name = || format!("{}_{name}", draft.project.name);
        let docker_name = volume.name.as_ref().map_or_else(default_name, |own| own.value.clone());
        if added.insert((claim.clone(), docker_name)) {
            add(draft, &claim, (&volume.location, key), &extension);
        }
        claims.insert(name.as_str(), claim);
    }

    claims
}
