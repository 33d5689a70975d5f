//! Validation for the storage.k8s.io kinds.

use std::collections::{BTreeMap, BTreeSet};

use minipod_api_types::{
    CSIDriver, CSINode, CSIStorageCapacity, StorageClass, VolumeAttachment, VolumeAttributesClass,
};
use minipod_kube_schema::rules::at;
use minipod_proto::{
    claims,
    names::{Check, dns_subdomain, qualified_name},
    problem::{Problem, Reason},
    quantity::Quantity,
    volume_data::Policy,
};

use super::name;
use crate::ObjectDraft;

/// The CSI specification's maximum driver name length.
const MAX_DRIVER_CHARS: usize = 63;
/// Kubernetes' maximum number of parameters per class.
const MAX_PARAMETERS: usize = 512;

/// Checks the name of a driver, which may have upper case letters.
pub(super) fn driver_name(text: &str) -> Check {
    if text.len() > MAX_DRIVER_CHARS {
        return Err("want at most 63 characters");
    }
    dns_subdomain(&text.to_ascii_lowercase())
}

/// Checks a field that has a default. It reads the JSON, because a generated enum treats an empty string as its
/// default.
fn unknown_word(draft: &ObjectDraft, path: &str, known: &[&str]) -> Option<Problem> {
    let word = at(draft.content(), path).as_str()?;
    (!known.contains(&word)).then(|| Problem::not_supported(path, word, known))
}

pub(super) fn driver(draft: &ObjectDraft) -> Vec<Problem> {
    const POLICIES: [&str; 3] = ["File", "None", "ReadWriteOnceWithFSType"];
    const MODES: [&str; 2] = ["Persistent", "Ephemeral"];
    let spec = draft.typed::<CSIDriver>().spec;
    let mut found = Vec::from_iter(unknown_word(draft, "spec.fsGroupPolicy", &POLICIES));
    for mode in spec.volume_lifecycle_modes.iter().filter(|mode| !MODES.contains(&mode.as_str())) {
        found.push(Problem::not_supported("spec.volumeLifecycleModes", mode, &MODES));
    }
    if let Some(seconds) = spec.node_allocatable_update_period_seconds.filter(|seconds| *seconds < 10) {
        found.push(Problem::invalid("spec.nodeAllocatableUpdatePeriodSeconds", seconds, "want 10 or more"));
    }

    let mut audiences = BTreeSet::new();
    for (index, request) in spec.token_requests.iter().enumerate() {
        let path = format!("spec.tokenRequests[{index}]");
        if !audiences.insert(&request.audience) {
            found.push(Problem::duplicate(format!("{path}.audience"), &request.audience));
        }
        if let Some(seconds) = request.expiration_seconds.filter(|seconds| !(600..=1 << 32).contains(seconds)) {
            found.push(Problem::invalid(format!("{path}.expirationSeconds"), seconds, "want 600 to 4294967296"));
        }
    }

    found
}

pub(super) fn node(draft: &ObjectDraft) -> Vec<Problem> {
    let spec = draft.typed::<CSINode>().spec;
    let mut found = Vec::new();
    let mut names = BTreeSet::new();
    for (index, driver) in spec.drivers.iter().enumerate() {
        let path = format!("spec.drivers[{index}]");
        found.extend(name(format!("{path}.name"), &driver.name, driver_name));
        if !names.insert(&driver.name) {
            found.push(Problem::duplicate(format!("{path}.name"), &driver.name));
        }

        let keys = driver.topology_keys.iter();
        found.extend(keys.filter_map(|key| name(format!("{path}.topologyKeys"), key, qualified_name)));
        if driver.allocatable().count() < 0 {
            let rule = "must be greater than or equal to 0";
            found.push(Problem::invalid(format!("{path}.allocatable.count"), driver.allocatable().count(), rule));
        }
    }

    found
}

pub(super) fn capacity(draft: &ObjectDraft) -> Vec<Problem> {
    let CSIStorageCapacity { storage_class_name, capacity, .. } = draft.typed();
    let negative = capacity.filter(|text| text.parse::<Quantity>().is_ok_and(|amount| amount.sign() < 0));
    let negative = negative.map(|text| Problem::invalid("capacity", text, "must be greater than or equal to 0"));
    name("storageClassName", &storage_class_name, dns_subdomain).into_iter().chain(negative).collect()
}

fn parameter_problem(parameters: &BTreeMap<String, String>) -> Option<Problem> {
    if parameters.len() > MAX_PARAMETERS {
        let rule = format!("want at most {MAX_PARAMETERS} parameters");
        return Some(Problem::with_reason("parameters", Reason::TooLong, rule));
    }
    parameters.contains_key("").then(|| Problem::invalid("parameters", "", "want a name for each parameter"))
}

fn provisioner_name(text: &str) -> Check {
    qualified_name(&text.to_ascii_lowercase())
}

pub(super) fn class(draft: &ObjectDraft) -> Vec<Problem> {
    const POLICIES: [&str; 2] = ["Delete", "Retain"];
    let class = draft.typed::<StorageClass>();
    let policy = unknown_word(draft, "reclaimPolicy", &POLICIES);
    let provisioner = name("provisioner", &class.provisioner, provisioner_name);
    let own = (class.provisioner == claims::PROVISIONER).then(|| own_parameter_problem(&class.parameters));
    [provisioner, policy, parameter_problem(&class.parameters), own.flatten()].into_iter().flatten().collect()
}

/// Also rejects an unknown parameter of the built-in provisioner: a typo must not cost a PersistentVolumeClaim (PVC)
/// its standby copy (the replica on a second node).
fn own_parameter_problem(parameters: &BTreeMap<String, String>) -> Option<Problem> {
    let unknown = parameters.keys().find(|name| !Policy::PARAMETERS.contains(&name.as_str()));
    let unknown = unknown.map(|name| Problem::not_supported("parameters", name, &Policy::PARAMETERS));
    unknown.or_else(|| Policy::of_parameters(parameters).err())
}

pub(super) fn attributes_class(draft: &ObjectDraft) -> Vec<Problem> {
    let class = draft.typed::<VolumeAttributesClass>();
    let missing = class.parameters.is_empty().then(|| Problem::required("parameters", "want at least one"));
    let driver = name("driverName", &class.driver_name, provisioner_name);
    [driver, missing, parameter_problem(&class.parameters)].into_iter().flatten().collect()
}

pub(super) fn attachment(draft: &ObjectDraft) -> Vec<Problem> {
    const ONE_SOURCE: &str = "want exactly one of inlineVolumeSpec and persistentVolumeName";
    let spec = draft.typed::<VolumeAttachment>().spec;
    let source = match (&spec.source.persistent_volume_name, spec.source.inline_volume_spec) {
        (None, None) => Some(Problem::required("spec.source", ONE_SOURCE)),
        (Some(_), Some(_)) => Some(Problem::forbidden("spec.source", ONE_SOURCE)),
        (Some(volume), None) => name("spec.source.persistentVolumeName", volume, dns_subdomain),
        (None, Some(_)) => None,
    };
    let attacher = name("spec.attacher", &spec.attacher, driver_name);
    [attacher, source, name("spec.nodeName", &spec.node_name, dns_subdomain)].into_iter().flatten().collect()
}
