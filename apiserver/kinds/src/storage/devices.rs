//! Validation for the resource.k8s.io kinds (dynamic resource allocation). minipod allocates no devices, so it does not
//! compile the selectors.

use std::collections::BTreeSet;

use minipod_api_types::{
    DeviceClass, DeviceRequest, DeviceSelector, ExactDeviceRequest, ResourceClaim, ResourceClaimTemplate, ResourceSlice,
};
use minipod_proto::{
    names::{dns_label, dns_subdomain},
    problem::{Problem, Reason},
};

use super::{drivers::driver_name, name};
use crate::ObjectDraft;

/// Kubernetes' limits for requests per ResourceClaim or selectors per request, and for devices per ResourceSlice.
const MAX_REQUESTS: usize = 32;
const MAX_DEVICES: usize = 128;

pub(super) fn class(draft: &ObjectDraft) -> Vec<Problem> {
    selectors("spec.selectors", &draft.typed::<DeviceClass>().spec.selectors)
}

pub(super) fn claim(draft: &ObjectDraft) -> Vec<Problem> {
    requests("spec.devices.requests", &draft.typed::<ResourceClaim>().spec.devices.requests)
}

pub(super) fn template(draft: &ObjectDraft) -> Vec<Problem> {
    requests("spec.spec.devices.requests", &draft.typed::<ResourceClaimTemplate>().spec.spec.devices.requests)
}

pub(super) fn slice(draft: &ObjectDraft) -> Vec<Problem> {
    const ONE_PLACE: &str = "want exactly one of nodeName, nodeSelector, allNodes and perDeviceNodeSelection";
    let spec = draft.typed::<ResourceSlice>().spec;
    let mut found = names("spec.devices", spec.devices.iter().map(|device| &device.name).collect(), MAX_DEVICES);
    found.extend(name("spec.driver", &spec.driver, driver_name));
    found.extend(spec.pool.name.split('/').find_map(|part| name("spec.pool.name", part, dns_subdomain)));
    if spec.pool.generation < 0 {
        found.push(Problem::invalid("spec.pool.generation", spec.pool.generation, "want 0 or more"));
    }
    if spec.pool.resource_slice_count <= 0 {
        let count = spec.pool.resource_slice_count;
        found.push(Problem::invalid("spec.pool.resourceSliceCount", count, "must be greater than zero"));
    }

    found.extend(spec.node_name.as_ref().and_then(|node| name("spec.nodeName", node, dns_subdomain)));
    let places =
        [spec.node_name.is_some(), spec.node_selector.is_some(), spec.all_nodes(), spec.per_device_node_selection()];
    match places.into_iter().filter(|is_set| *is_set).count() {
        0 => found.push(Problem::required("spec", ONE_PLACE)),
        1 => {}
        _ => found.push(Problem::invalid("spec", (), ONE_PLACE)),
    }

    found
}

fn too_many(path: &str, count: usize, max: usize) -> Option<Problem> {
    let rule = || format!("{count}: must have at most {max} items");
    (count > max).then(|| Problem::with_reason(path, Reason::TooMany, rule()))
}

/// Validates the item names in a list.
fn names(path: &str, names: Vec<&String>, max: usize) -> Vec<Problem> {
    let mut found: Vec<Problem> = too_many(path, names.len(), max).into_iter().collect();
    let mut seen = BTreeSet::new();
    for (index, item) in names.into_iter().enumerate() {
        found.extend(name(format!("{path}[{index}].name"), item, dns_label));
        if !seen.insert(item) {
            found.push(Problem::duplicate(format!("{path}[{index}].name"), item));
        }
    }
    found
}

fn selectors(path: &str, selectors: &[DeviceSelector]) -> Vec<Problem> {
    let empty = selectors.iter().enumerate().filter(|(_, selector)| selector.cel.is_none());
    let empty = empty.map(|(index, _)| Problem::required(format!("{path}[{index}].cel"), ""));
    too_many(path, selectors.len(), MAX_REQUESTS).into_iter().chain(empty).collect()
}

fn requests(path: &str, requests: &[DeviceRequest]) -> Vec<Problem> {
    const ONE_FORM: &str = "want exactly one of exactly and firstAvailable";
    let mut found = names(path, requests.iter().map(|request| &request.name).collect(), MAX_REQUESTS);
    for (index, request) in requests.iter().enumerate() {
        let path = format!("{path}[{index}]");
        match (&request.exactly, request.first_available.as_slice()) {
            (None, []) => found.push(Problem::required(path, ONE_FORM)),
            (Some(exactly), []) => found.extend(choice(&format!("{path}.exactly"), exactly)),
            (Some(_), _) => found.push(Problem::invalid(path, (), ONE_FORM)),
            (None, choices) => {
                for (index, alternative) in choices.iter().enumerate() {
                    found.extend(choice(&format!("{path}.firstAvailable[{index}]"), alternative));
                }
            }
        }
    }

    found
}

fn choice(path: &str, choice: &ExactDeviceRequest) -> Vec<Problem> {
    let mut found = selectors(&format!("{path}.selectors"), &choice.selectors);
    found.extend(name(format!("{path}.deviceClassName"), &choice.device_class_name, dns_subdomain));
    let rule = match choice.allocation_mode.as_str() {
        "All" => (choice.count != 0).then_some("want none with the allocationMode All"),
        _ => (choice.count < 0).then_some("must be greater than zero"),
    };
    found.extend(rule.map(|rule| Problem::invalid(format!("{path}.count"), choice.count, rule)));
    found
}
