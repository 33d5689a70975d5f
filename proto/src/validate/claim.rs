//! Validates PVCs. A PVC's `data()` is its replication and backup state. A PVC with a *standby
//! copy*, a replica on a second node, is stored in a disk image that enforces its size.

use super::{
    meta::{label_selector, labels},
    validator::Validator,
};
use crate::{
    claims::{self, ACCESS_MODES, FILESYSTEM, ONE_POD},
    names::{dns_subdomain, qualified_name},
    problem::Problem,
    quantity::Quantity,
    v1::{
        ObjectMeta, PersistentVolumeClaim, PersistentVolumeClaimSpec, PersistentVolumeClaimTemplate,
        TypedObjectReference,
    },
};

pub(super) fn claim(validator: &mut Validator, claim: &PersistentVolumeClaim) {
    let spec = claim.spec.clone().unwrap_or_default();
    validator.within("spec", |validator| label_selector(validator, "selector", spec.selector.as_ref()));
    let problems = &mut validator.problems;
    problems.extend(access_modes(&spec.access_modes));
    let path = "spec.resources[storage]";

    match claims::size(claim).map(|text| (text, text.parse::<Quantity>())) {
        None => problems.push(Problem::required(path, "want a size such as 1Gi in resources.requests.storage")),
        Some((text, Err(error))) => problems.push(Problem::invalid(path, text, error)),
        Some((text, Ok(size))) if size.sign() <= 0 => {
            problems.push(Problem::invalid(path, text, "must be greater than zero"));
        }
        Some(_) => {}
    }

    for (path, name) in [
        ("spec.storageClassName", &spec.storage_class_name),
        ("spec.volumeAttributesClassName", &spec.volume_attributes_class_name),
    ] {
        if !name.is_empty()
            && let Err(wanted) = dns_subdomain(name)
        {
            problems.push(Problem::invalid(path, name, wanted));
        }
    }

    if !matches!(spec.volume_mode.as_str(), "" | "Block" | FILESYSTEM) {
        problems.push(Problem::not_supported("spec.volumeMode", &spec.volume_mode, &["Block", FILESYSTEM]));
    }
    problems.extend(data_source(&spec));
}

/// Checks the PVC of an ephemeral volume.
pub(super) fn template(validator: &mut Validator, template: &PersistentVolumeClaimTemplate) {
    let mut meta = template.metadata.clone().unwrap_or_default();
    labels(validator, "metadata.labels", &std::mem::take(&mut meta.labels));
    for key in std::mem::take(&mut meta.annotations).keys() {
        validator.check_format("metadata.annotations", &key.to_ascii_lowercase(), qualified_name);
    }
    if meta != ObjectMeta::default() {
        validator.forbidden("metadata", "only labels and annotations can be set");
    }

    let mut inner = Validator::default();
    claim(&mut inner, &PersistentVolumeClaim { spec: template.spec.clone(), ..Default::default() });
    validator.include(inner);
}

/// Validates `spec.accessModes` of a PVC or PersistentVolume.
pub fn access_modes(modes: &[String]) -> Option<Problem> {
    let path = "spec.accessModes";
    if modes.is_empty() {
        return Some(Problem::required(path, "at least 1 access mode is required, such as ReadWriteOnce"));
    }
    if let Some(unknown) = modes.iter().find(|mode| !ACCESS_MODES.contains(&mode.as_str())) {
        return Some(Problem::not_supported(path, unknown, &ACCESS_MODES));
    }
    let is_mixed = modes.iter().any(|mode| mode == ONE_POD) && modes.iter().any(|mode| mode != ONE_POD);
    is_mixed.then(|| Problem::forbidden(path, format!("may not use {ONE_POD} with other access modes")))
}

fn data_source(spec: &PersistentVolumeClaimSpec) -> Option<Problem> {
    let local = spec.data_source.clone().map(|source| TypedObjectReference {
        api_group: source.api_group,
        kind: source.kind,
        name: source.name,
        namespace: String::new(),
    });
    let source = spec.data_source_ref.as_ref().or(local.as_ref())?;
    let path = if local.is_some() { "spec.dataSource" } else { "spec.dataSourceRef" };

    if source.name.is_empty() {
        Some(Problem::required(format!("{path}.name"), ""))
    } else if source.kind.is_empty() {
        Some(Problem::required(format!("{path}.kind"), ""))
    } else if source.api_group.is_empty() && source.kind != "PersistentVolumeClaim" {
        Some(Problem::invalid(path, &source.kind, "want the kind PersistentVolumeClaim, or an apiGroup"))
    } else if local.as_ref().is_some_and(|local| local != source) {
        Some(Problem::invalid(path, &spec.data_source, "must match dataSourceRef"))
    } else {
        None
    }
}

/// Whether a user may withdraw an expansion that has not happened, and request `size` instead.
fn may_lower(claim: &PersistentVolumeClaim, size: Quantity) -> bool {
    let Ok(data) = claim.data() else { return false };
    if data.standby_policy().is_some() {
        // If the node has not reported the disk size, a healthy standby copy is the only evidence that the disk has the
        // requested size.
        let is_uncertain = data.standby.is_none() || !data.standby_problem.is_empty() || claim.is_lost();
        return data.disk_bytes.map_or(is_uncertain, |bytes| size >= Quantity::from_size(bytes));
    }
    let capacity = claim.status.as_ref().and_then(|status| status.capacity.get(claims::STORAGE));
    capacity.and_then(|text| text.parse::<Quantity>().ok()).is_some_and(|capacity| size > capacity)
}

/// Checks an update. A PVC may grow, change its VolumeAttributesClass, and have `volumeName` set once.
pub(super) fn update(validator: &mut Validator, old: &PersistentVolumeClaim, new: &PersistentVolumeClaim) {
    let size = |claim: &PersistentVolumeClaim| claims::size(claim).and_then(|text| text.parse::<Quantity>().ok());
    if let (Some(before), Some(now)) = (size(old), size(new))
        && now < before
        && !may_lower(old, now)
    {
        let rule = match old.data() {
            Ok(data) => {
                let least = data.disk_bytes.map_or(before, Quantity::from_size);
                format!("field can not be less than previous value: want at least {least}, found {now}")
            }
            Err(error) => format!("field can not be less than previous value: {error}"),
        };
        validator.problems.push(Problem::forbidden("spec.resources.requests.storage", rule));
    }

    let before = old.spec.clone().unwrap_or_default();
    // `rest` is the new spec with every permitted change undone.
    let mut rest = new.spec.clone().unwrap_or_default();
    rest.resources.clone_from(&before.resources);
    rest.volume_attributes_class_name.clone_from(&before.volume_attributes_class_name);
    if old.class() == new.class() {
        rest.storage_class_name.clone_from(&before.storage_class_name);
    }
    if before.volume_name.is_empty() && (old.node().is_none() || rest.volume_name == old.own_volume_name()) {
        rest.volume_name.clear();
    }
    if rest != before {
        let rule = "spec is immutable after creation except resources.requests and volumeAttributesClassName";
        validator.problems.push(Problem::forbidden("spec", rule));
    }
}
