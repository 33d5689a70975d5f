//! Changes of a running pod's CPU and memory, called resizes (KEP-1287). This module computes the resources that count
//! as used by a pod during a resize. It also keeps a node's report from overwriting a decision of the API server.
//!
//! A container's resources are in three places. `spec` has the *desired* resources. In the container's status,
//! `allocatedResources` has those that the API server has *granted*, and `resources` has those that are *in force* on
//! the node.
//!
//! The API server grants a resize if the node has enough free capacity, and sets the condition [`PENDING`] until then.
//! The API server decides by the node's *ledger*: the stored record of what the node has and what its pods use. The
//! node reports the condition [`IN_PROGRESS`] until the granted resources are in force.

use std::collections::BTreeMap;

use crate::{
    resources::{ResourceError, Resources, container_requests, requests_by},
    v1::{Container, ContainerStatus, Pod, PodCondition, PodStatus, ResourceRequirements},
};

/// Condition of a pod with a resize that the API server has not granted.
pub const PENDING: &str = "PodResizePending";
/// Reason of the condition [`PENDING`]: the node does not have enough free capacity now.
pub const DEFERRED: &str = "Deferred";
/// Reason of the condition [`PENDING`]: the resize can never fit on the node.
pub const INFEASIBLE: &str = "Infeasible";
/// Condition of a pod with a resize that its node is carrying out. The reason `Error` says that the node cannot do it
/// now.
pub const IN_PROGRESS: &str = "PodResizeInProgress";

/// The condition [`PENDING`] if it is True.
#[must_use]
pub fn pending(pod: &Pod) -> Option<&PodCondition> {
    pod.condition(PENDING).filter(|condition| condition.status == "True")
}

/// Whether a resize of the pod waits for free capacity on the node.
#[must_use]
pub fn is_deferred(pod: &Pod) -> bool {
    pending(pod).is_some_and(|condition| condition.reason == DEFERRED)
}

/// The status of the init or app container with this name.
#[must_use]
pub fn container_status<'a>(status: &'a PodStatus, name: &str) -> Option<&'a ContainerStatus> {
    status.init_container_statuses.iter().chain(&status.container_statuses).find(|one| one.name == name)
}

/// The resources that a bound pod uses on its node. For each container, the larger of the granted amount and the amount
/// in force counts.
///
/// # Errors
/// A quantity is invalid, or a sum is too large.
pub fn bound_requests(pod: &Pod) -> Result<Resources, ResourceError> {
    largest_requests(pod, pending(pod).is_none())
}

/// The resources that a scheduler counts for a pod. A resize that waits for free capacity already counts, so that the
/// scheduler does not give that capacity to other pods. A resize that can never be granted does not count.
///
/// # Errors
/// A quantity is invalid, or a sum is too large.
pub fn scheduled_requests(pod: &Pod) -> Result<Resources, ResourceError> {
    largest_requests(pod, pending(pod).is_none_or(|condition| condition.reason != INFEASIBLE))
}

/// The pod's requests, with the largest of each container's granted, in-force and desired amounts. If `with_spec` is
/// false, the desired CPU and memory of a resize do not count.
fn largest_requests(pod: &Pod, with_spec: bool) -> Result<Resources, ResourceError> {
    let status = pod.status();
    requests_by(pod.spec(), crate::helpers::outgoing_requests(pod.spec())?, &|container: &Container| {
        let mut largest = container_requests(container)?;
        // The status of a helper may be that of its outgoing version.
        let found = differing_status(status, container).filter(|_| pod.spec().helper(&container.name).is_none());
        let Some(found) = found else { return Ok(largest) };
        let actual = found.resources.as_ref().map(|all| &all.requests);
        if !with_spec {
            (largest.cpu_milli, largest.memory_bytes) = (0, 0);
        }
        for map in [Some(&found.allocated_resources), actual].into_iter().flatten() {
            largest = largest.max(&Resources::from_map(map)?);
        }
        Ok(largest)
    })
}

/// Whether no resize is under way, so that the spec alone says what the pod uses.
#[must_use]
pub fn is_settled(pod: &Pod) -> bool {
    pending(pod).is_none() && pod.spec().all_containers().all(|one| differing_status(pod.status(), one).is_none())
}

/// The status of a container, if the granted requests or those in force differ from the desired ones.
fn differing_status<'a>(status: &'a PodStatus, container: &Container) -> Option<&'a ContainerStatus> {
    // Without `allocatedResources`, nothing has changed since the pod was bound, so the spec counts. This rule must not
    // change: the stored ledgers were computed with this rule.
    let found = container_status(status, &container.name).filter(|one| !one.allocated_resources.is_empty())?;
    let actual = found.resources.as_ref().map(|all| &all.requests);
    let stated = container.resources.as_ref().map(|all| &all.requests);
    let is_as_stated = stated == Some(&found.allocated_resources) && actual.is_none_or(|actual| Some(actual) == stated);
    (!is_as_stated).then_some(found)
}

/// `allocatedResources` of a container that requested nothing before its pending resize. An empty map cannot say this,
/// because an empty map means that the requests in the spec count.
const ZERO_ALLOCATION: (&str, &str) = (crate::resources::CPU, "0");

fn zero_allocation() -> BTreeMap<String, String> {
    BTreeMap::from([(ZERO_ALLOCATION.0.to_owned(), ZERO_ALLOCATION.1.to_owned())])
}

/// Whether a resize can change this resource.
#[must_use]
pub fn is_resizable(resource: &str) -> bool {
    matches!(resource, crate::resources::CPU | crate::resources::MEMORY)
}

/// Replaces those resources of a container that `change` names.
pub fn merge(container: &mut Container, change: &ResourceRequirements) {
    let own = container.resources.get_or_insert_default();
    own.limits.extend(change.limits.clone());
    own.requests.extend(change.requests.clone());
}

/// Writes the allocated resources of every container to the status: the requests in the spec of `granted`. Creates
/// missing container statuses.
pub fn set_allocated(status: &mut PodStatus, granted: &Pod) {
    let spec = granted.spec();
    for (containers, statuses) in [
        (&spec.init_containers, &mut status.init_container_statuses),
        (&spec.containers, &mut status.container_statuses),
    ] {
        for container in containers {
            let Some(resources) = &container.resources else { continue };
            let status = status_entry(statuses, &container.name);
            status.allocated_resources.clone_from(&resources.requests);
            // Only the node changes the resources in force. If it has not reported them yet, they are those of
            // `granted`.
            status.resources.get_or_insert_with(|| resources.clone());
        }
    }
}

/// The status of the container with this name, created if there is none.
fn status_entry<'a>(statuses: &'a mut Vec<ContainerStatus>, name: &str) -> &'a mut ContainerStatus {
    let index = statuses.iter().position(|status| status.name == name).unwrap_or_else(|| {
        statuses.push(ContainerStatus { name: name.to_owned(), ..ContainerStatus::default() });
        statuses.len() - 1
    });
    &mut statuses[index]
}

/// Keeps the allocated resources as they were before a resize that is not granted. `previous`: the pod before the
/// resize. A container without allocated resources gets an allocated CPU amount of 0, because an empty map would mean
/// that nothing has changed since the pod was bound.
pub fn hold_allocated(status: &mut PodStatus, previous: &Pod) {
    if pending(previous).is_none() {
        set_allocated(status, previous);
    }
    fill_zero_allocations(status, previous);
}

/// Writes [`ZERO_ALLOCATION`] to the status of every container without allocated resources.
fn fill_zero_allocations(status: &mut PodStatus, pod: &Pod) {
    let spec = pod.spec();
    for (containers, statuses) in [
        (&spec.init_containers, &mut status.init_container_statuses),
        (&spec.containers, &mut status.container_statuses),
    ] {
        for container in containers {
            let status = status_entry(statuses, &container.name);
            if status.allocated_resources.is_empty() {
                status.allocated_resources = zero_allocation();
            }
        }
    }
}

/// Corrects a status that the node reported. The API server alone decides about the condition [`PENDING`] and the
/// allocated resources, so this function takes both from `pod`, the stored pod.
pub fn keep_decision(pod: &Pod, reported: &mut PodStatus) {
    let pending_condition = pending(pod);
    reported.conditions.retain(|condition| condition.r#type != PENDING);
    reported.conditions.extend(pending_condition.cloned());
    let old = pod.status();
    let names = pod.spec().all_containers().map(|container| (&container.name, container.resources.as_ref()));
    let resources: BTreeMap<&String, Option<&ResourceRequirements>> = names.collect();
    let statuses = reported.init_container_statuses.iter_mut().chain(&mut reported.container_statuses);
    for one in statuses {
        one.allocated_resources = if pending_condition.is_some() {
            container_status(old, &one.name).map(|before| before.allocated_resources.clone()).unwrap_or_default()
        } else {
            let stated = resources.get(&one.name).copied().flatten();
            stated.map(|stated| stated.requests.clone()).unwrap_or_default()
        };
    }
    if pending_condition.is_some() {
        // A container that the report lacks keeps its allocated resources.
        for (stored_list, list) in [
            (&old.init_container_statuses, &mut reported.init_container_statuses),
            (&old.container_statuses, &mut reported.container_statuses),
        ] {
            let missing = stored_list.iter().filter(|one| !one.allocated_resources.is_empty());
            let missing: Vec<ContainerStatus> =
                missing.filter(|one| list.iter().all(|other| other.name != one.name)).cloned().collect();
            list.extend(missing);
        }
        // Version 0.1.0 stored an empty map for a container that had requested nothing.
        fill_zero_allocations(reported, pod);
    }
}

/// The granted resources of a container whose pod has a pending resize: the limits in force and the allocated requests.
/// `None` if the status does not have them.
#[must_use]
pub fn granted(pod: &Pod, container: &str) -> Option<ResourceRequirements> {
    let found = container_status(pod.status(), container)?;
    if found.allocated_resources == zero_allocation() {
        return Some(found.resources.clone().unwrap_or_default());
    }
    let mut granted = found.resources.clone()?;
    granted.requests.extend(found.allocated_resources.clone());
    Some(granted)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v1::PodSpec;

    fn map(cpu: &str) -> BTreeMap<String, String> {
        [("cpu".to_owned(), cpu.to_owned())].into_iter().filter(|(_, cpu)| !cpu.is_empty()).collect()
    }

    fn pod(spec: &str, allocated: &str, actual: &str, pending: &str) -> Pod {
        let wants = ResourceRequirements { requests: map(spec), ..ResourceRequirements::default() };
        let container = Container { name: "a".into(), resources: Some(wants), ..Container::default() };
        let mut status = PodStatus::default();
        if !allocated.is_empty() || !actual.is_empty() {
            let in_force = ResourceRequirements { requests: map(actual), ..ResourceRequirements::default() };
            status.container_statuses.push(ContainerStatus {
                name: "a".into(),
                allocated_resources: map(allocated),
                resources: Some(in_force).filter(|_| !actual.is_empty()),
                ..ContainerStatus::default()
            });
        }
        if !pending.is_empty() {
            status.set_condition(PENDING, "True", pending, "", crate::v1::Time::default());
        }
        Pod {
            spec: Some(PodSpec { containers: vec![container], ..PodSpec::default() }),
            status: Some(status),
            ..Pod::default()
        }
    }

    #[test]
    fn a_pod_counts_with_the_most_of_what_may_be_in_force() {
        // Inputs: the CPU in the spec, the allocated CPU, the CPU in force, and the reason of `PENDING`. Results, in
        // thousandths: the CPU of `bound_requests` and of `scheduled_requests`.
        for (spec, allocated, actual, pending, bound, scheduled) in [
            ("1", "", "", "", 1000, 1000),
            ("1", "1", "1", "", 1000, 1000),
            // Granted, but the node has not changed the resources yet: first to a larger amount, then to a smaller one.
            ("2", "2", "1", "", 2000, 2000),
            ("1", "1", "2", "", 2000, 2000),
            // Not granted.
            ("4", "1", "1", DEFERRED, 1000, 4000),
            ("4", "1", "1", INFEASIBLE, 1000, 1000),
            ("4", "1", "2", INFEASIBLE, 2000, 2000),
            // The spec has changed back to the allocated amount. The API server has not removed the condition yet.
            ("1", "1", "1", DEFERRED, 1000, 1000),
            // The container requested nothing before the resize.
            ("3", "0", "", DEFERRED, 0, 3000),
            ("3", "0", "", INFEASIBLE, 0, 0),
            // The status has no allocated resources. Version 0.1.0 counted the spec in this case, and its ledgers
            // contain that amount.
            ("2", "", "1", DEFERRED, 2000, 2000),
        ] {
            let pod = pod(spec, allocated, actual, pending);
            let sums = (bound_requests(&pod).unwrap().cpu_milli, scheduled_requests(&pod).unwrap().cpu_milli);
            assert_eq!(sums, (bound, scheduled), "{spec} {allocated} {actual} {pending}");
        }
    }

    #[test]
    fn a_report_does_not_undo_the_decision() {
        let old = pod("4", "1", "1", DEFERRED);
        let mut reported = pod("4", "4", "1", "").status.unwrap();
        keep_decision(&old, &mut reported);
        assert_eq!(reported.container_statuses[0].allocated_resources, map("1"));
        assert_eq!(reported.conditions.len(), 1);
        let mut reported = PodStatus::default();
        keep_decision(&old, &mut reported);
        assert_eq!(reported.container_statuses[0].allocated_resources, map("1"));
        // The API server has granted the resize. A report that still has the condition does not bring it back.
        let granted = pod("4", "4", "1", "");
        let mut reported = old.status.clone().unwrap();
        keep_decision(&granted, &mut reported);
        assert_eq!(reported.conditions, []);
        assert_eq!(reported.container_statuses[0].allocated_resources, map("4"));
    }

    #[test]
    fn a_container_that_requested_nothing_keeps_nothing_while_its_wish_waits() {
        let previous = pod("", "", "", "");
        let mut resized = pod("3", "", "", "");
        hold_allocated(resized.status_mut(), &previous);
        resized.status_mut().set_condition(PENDING, "True", INFEASIBLE, "", crate::v1::Time::default());
        // Version 0.1.0 stored neither a status nor allocated resources. The ledger contains the spec of such a pod, so
        // it counts with that until the next report corrects the status.
        let stored = pod("3", "", "", INFEASIBLE);
        for (pod, before) in [(resized, 0), (stored, 3000)] {
            assert_eq!(bound_requests(&pod).unwrap().cpu_milli, before);
            // The report contains the container, or lacks it because the node has not started the pod yet.
            for reported_cpu in ["3", ""] {
                let mut reported = self::pod("3", reported_cpu, "", "").status.unwrap();
                keep_decision(&pod, &mut reported);
                let pod = Pod { status: Some(reported), ..pod.clone() };
                assert_eq!(bound_requests(&pod).unwrap().cpu_milli, 0);
                assert_eq!(granted(&pod, "a").unwrap(), ResourceRequirements::default());
            }
        }
    }

    #[test]
    fn what_is_granted_is_told_by_the_status() {
        let pod = pod("4", "1", "2", DEFERRED);
        assert_eq!(granted(&pod, "a").unwrap().requests, map("1"));
        assert_eq!(granted(&pod, "b"), None);
    }
}
