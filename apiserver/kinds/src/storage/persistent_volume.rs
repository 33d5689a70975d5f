//! The write rules (strategy) for PersistentVolumes.

use minipod_api_types::{OtherFields, PersistentVolume, PersistentVolumeSpec, ReclaimPolicy};
use minipod_proto::{claims::STORAGE, names::dns_subdomain, problem::Problem, quantity::Quantity, validate};
use minipod_volume_binding::volume::PROTECTION;
use serde_json::json;

use super::{drivers::driver_name, name, problems, protect};
use crate::{KindProperties, MetadataField, ObjectDraft, WriteContext, strategy::Strategy};

pub struct VolumeStrategy;

impl Strategy for VolumeStrategy {
    type Resource = ObjectDraft;
    const PROPERTIES: KindProperties = KindProperties {
        // A finalizer protects a volume while it is bound.
        status_metadata: &[MetadataField::Labels],
        returns_deleted_object: true,
        ..KindProperties::DEFAULT
    };

    fn prepare_create(&self, new: &mut ObjectDraft, context: &WriteContext) {
        new.set_status(json!({"phase": "Pending", "lastPhaseTransitionTime": context.now}));
    }

    fn prepare_write(&self, _: Option<&ObjectDraft>, new: &mut ObjectDraft, _: &WriteContext) {
        protect(new.meta_mut(), PROTECTION);
    }

    fn validate(&self, old: Option<&ObjectDraft>, new: &ObjectDraft) -> Vec<Problem> {
        let stored = old.and_then(readable_spec);
        let has_affinity = stored.as_ref().is_some_and(|old| old.node_affinity.is_some());
        let immutable: &[&str] =
            if has_affinity { &["spec.volumeMode", "spec.nodeAffinity"] } else { &["spec.volumeMode"] };
        let mut found = problems(old, new, volume, immutable);

        if let Some((old, new)) = stored.zip(readable_spec(new))
            && fixed_sources(old) != fixed_sources(new)
        {
            let rule = "spec.persistentvolumesource is immutable after creation: create another PersistentVolume";
            found.push(Problem::forbidden("spec.persistentvolumesource", rule));
        }

        found
    }
}

fn readable_spec(draft: &ObjectDraft) -> Option<PersistentVolumeSpec> {
    Some(draft.typed_with_faults::<PersistentVolume>().into_checked(draft.meta()).ok()?.spec)
}

/// The source of a volume without the Secret for expansions, which a driver may add later.
fn fixed_sources(mut spec: PersistentVolumeSpec) -> OtherFields {
    if let Some(csi) = &mut spec.csi {
        csi.controller_expand_secret_ref = None;
    }
    spec.sources()
}

fn volume(draft: &ObjectDraft) -> Vec<Problem> {
    let spec = &readable_spec(draft).unwrap_or_default();
    let mut found: Vec<Problem> = validate::access_modes(&spec.access_modes).into_iter().collect();
    if spec.capacity.is_empty() {
        found.push(Problem::required("spec.capacity", "want a size, such as storage: 1Gi"));
    } else if spec.capacity.keys().any(|resource| resource != STORAGE) {
        found.push(Problem::not_supported("spec.capacity", &spec.capacity, &[STORAGE]));
    } else if !spec.capacity[STORAGE].parse::<Quantity>().is_ok_and(|size| size.sign() > 0) {
        found.push(Problem::invalid("spec.capacity[storage]", spec.capacity.get(STORAGE), "must be greater than zero"));
    }

    if !spec.storage_class_name.is_empty() {
        found.extend(name("spec.storageClassName", &spec.storage_class_name, dns_subdomain));
    }
    if let Some(class) = &spec.volume_attributes_class_name {
        found.extend(name("spec.volumeAttributesClassName", class, dns_subdomain));
    }

    match spec.node_affinity.as_ref().map(|affinity| &affinity.required) {
        None if spec.local.is_some() => {
            found.push(Problem::required("spec.nodeAffinity", "Local volume requires node affinity"));
        }
        Some(required) if required.as_ref().is_none_or(|required| required.node_selector_terms.is_empty()) => {
            found.push(Problem::required("spec.nodeAffinity.required", "want at least one of nodeSelectorTerms"));
        }
        _ => {}
    }

    let sources = spec.sources();
    if sources.is_empty() {
        found.push(Problem::required("spec", "must specify a volume type, such as local, nfs or csi"));
    }

    for (position, kind) in sources.keys().enumerate() {
        found.extend(match position {
            0 => source(kind, spec),
            _ => Some(Problem::forbidden(format!("spec.{kind}"), "may not specify more than 1 volume type")),
        });
    }

    found
}

fn source(kind: &str, spec: &PersistentVolumeSpec) -> Option<Problem> {
    let field = format!("spec.{kind}.path");
    let policy = &spec.persistent_volume_reclaim_policy;
    let path = match kind {
        "nfs" => &spec.nfs().path,
        "hostPath" => &spec.host_path().path,
        _ => &spec.local().path,
    };

    match kind {
        "csi" => name("spec.csi.driver", &spec.csi().driver, driver_name),
        "nfs" if !path.starts_with('/') => Some(Problem::invalid(field, path, "must be an absolute path")),
        "hostPath" | "local" if path.split('/').any(|part| part == "..") => {
            Some(Problem::invalid(field, path, "must not contain '..'"))
        }
        "hostPath" if *policy == ReclaimPolicy::Recycle && path.trim_matches('/').is_empty() => {
            Some(Problem::forbidden("spec.persistentVolumeReclaimPolicy", "may not be 'recycle' for the path '/'"))
        }
        _ => None,
    }
}
