//! In-place resizes of a running pod's CPU and memory (KEP-1287). This module computes the resources that count as used
//! by a pod during a resize. It also keeps a node's report from overwriting the API server's decision.
//!
//! A container's resources are in three places. `spec` has the *desired* resources. In the container's status,
//! `allocatedResources` has those that the API server has *granted*, and `resources` has those that are *in effect* on
//! the node. The status of the pod has the same two fields for the pod as a whole. They count only for a resource that
//! `spec.resources` lists (KEP-5419).
//!
//! The API server grants a resize if the node has enough free capacity, and sets the condition [`PENDING`] until then.
//! It checks the node's resource *ledger*, the stored record of the node's capacity and its pods' requests. The write
//! that grants a resize sets the condition [`IN_PROGRESS`]. The node reports it until the granted resources are in
//! effect.

use std::collections::BTreeMap;

use crate::{
    resources::{
        CPU, MEMORY, ResourceError, Resources, amount_text, container_limits, container_requests, limits_by,
        pod_limits, pod_requests, requests_by,
    },
    v1::{Container, ContainerStatus, Pod, PodCondition, PodSpec, PodStatus, ResizeRequest, ResourceRequirements},
};

/// Quantities by resource name.
type Quantities = BTreeMap<String, String>;

/// Condition of a pod with a resize that the API server has not granted.
pub const PENDING: &str = "PodResizePending";
/// Reason of the condition [`PENDING`]: the node does not have enough free capacity now.
pub const DEFERRED: &str = "Deferred";
/// Reason of the condition [`PENDING`]: the resize can never fit on the node. The API server rejects such a resize,
/// unless the node shrinks at that moment. Earlier releases stored it.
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
/// in effect counts.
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
    largest_requests(pod, is_feasible(pod))
}

/// The limits that a quota counts for a pod: the larger of the desired ones and those in effect. A resize that can
/// never be granted does not count.
///
/// # Errors
/// A quantity is invalid, or a sum is too large.
pub fn scheduled_limits(pod: &Pod) -> Result<Resources, ResourceError> {
    let spec = pod.spec();
    let status = pod.status();
    let with_spec = is_feasible(pod);
    let all = limits_by(spec, &|container: &Container| {
        let found = container_status(status, &container.name).filter(|_| spec.helper(&container.name).is_none());
        let in_force = found.and_then(|found| found.resources.as_ref()).map(|all| &all.limits);
        largest(container_limits(container)?, with_spec, &[CPU, MEMORY], in_force)
    })?;
    let Some(own) = &spec.resources else { return Ok(all) };
    largest(all, with_spec, &resizable_names(&own.limits), status.resources.as_ref().map(|all| &all.limits))
}

fn is_feasible(pod: &Pod) -> bool {
    pending(pod).is_none_or(|condition| condition.reason != INFEASIBLE)
}

fn resizable_names(quantities: &Quantities) -> Vec<&str> {
    quantities.keys().map(String::as_str).filter(|name| is_resizable(name)).collect()
}

/// Raises the resources `names` of `desired` to the largest amount in `others`. If `with_spec` is false and there are
/// others, the desired CPU and memory do not count.
fn largest<'a>(
    mut desired: Resources,
    mut with_spec: bool,
    names: &[&str],
    others: impl IntoIterator<Item = &'a Quantities>,
) -> Result<Resources, ResourceError> {
    for other in others {
        let other = Resources::from_map(other)?;
        for name in names {
            let least = if with_spec || !is_resizable(name) { desired.get(name) } else { 0 };
            desired.set(name, other.get(name).max(least));
        }
        with_spec = true;
    }
    Ok(desired)
}

/// The pod's requests, with the largest of the granted, effective and desired amounts. If `with_spec` is false, the
/// desired CPU and memory of a resize do not count.
fn largest_requests(pod: &Pod, with_spec: bool) -> Result<Resources, ResourceError> {
    let status = pod.status();
    let all =
        requests_by(pod.spec(), crate::injected_sidecars::outgoing_requests(pod.spec())?, &|container: &Container| {
            let desired = container_requests(container)?;
            // The status of an injected sidecar (`helper`) may be that of its outgoing version.
            let found = differing_status(status, container).filter(|_| pod.spec().helper(&container.name).is_none());
            let Some(found) = found else { return Ok(desired) };
            let in_force = found.resources.as_ref().map(|all| &all.requests);
            let others = std::iter::once(&found.allocated_resources).chain(in_force);

            // Every resource in the status counts, because the stored ledgers were computed with this rule.
            let mut names: Vec<&str> = vec![CPU, MEMORY];
            names.extend(others.clone().flatten().map(|(name, _)| name.as_str()));
            largest(desired, with_spec, &names, others)
        })?;
    largest_pod_level(pod, all, with_spec)
}

/// Like [`largest_requests`], for the entries in `all` that come from `spec.resources`.
fn largest_pod_level(pod: &Pod, all: Resources, with_spec: bool) -> Result<Resources, ResourceError> {
    let status = pod.status();
    // Earlier releases stored no `allocatedResources`, and their ledgers have the amounts of the spec.
    let Some(own) = pod.spec().resources.as_ref().filter(|_| !status.allocated_resources.is_empty()) else {
        return Ok(all);
    };
    let in_force = status.resources.as_ref().map(|all| &all.requests);
    largest(all, with_spec, &resizable_names(&own.requests), in_force.into_iter().chain([&status.allocated_resources]))
}

/// Whether no resize is under way, so that the spec alone says what the pod uses.
#[must_use]
pub fn is_settled(pod: &Pod) -> bool {
    let spec = pod.spec();
    let is_as_stated = |stated: Resources| largest_pod_level(pod, stated.clone(), true) == Ok(stated);
    pending(pod).is_none()
        && pod.condition(IN_PROGRESS).is_none()
        && spec.all_containers().all(|one| differing_status(pod.status(), one).is_none())
        && (spec.resources.is_none() || pod_requests(spec).is_ok_and(is_as_stated))
}

/// The pod's total requests including overhead, as reported in `status.allocatedResources`.
#[must_use]
pub fn pod_allocation(spec: &PodSpec) -> BTreeMap<String, String> {
    as_written(pod_requests(spec).unwrap_or_default(), spec.resources.as_ref().map(|own| &own.requests), spec)
}

/// The pod's total CPU and memory including overhead, as reported in `status.resources` when no resize is in progress.
/// The pod has a limit if `spec.resources` sets one, or if every container has one.
#[must_use]
pub fn pod_resources(spec: &PodSpec) -> ResourceRequirements {
    let own = spec.resources.as_deref();
    let mut requests = pod_allocation(spec);
    requests.retain(|name, _| is_resizable(name));
    let mut limits = as_written(pod_limits(spec).unwrap_or_default(), own.map(|own| &own.limits), spec);
    limits.retain(|name, _| {
        let has_limit = |all: Option<&ResourceRequirements>| all.is_some_and(|all| all.limits.contains_key(name));
        is_resizable(name) && (has_limit(own) || spec.all_containers().all(|one| has_limit(one.resources.as_ref())))
    });
    ResourceRequirements { limits, requests }
}

/// Formats a pod's totals as quantities. An amount that comes from `pod_level` keeps its original spelling: the sum is
/// rounded up to whole bytes, and clients compare the status with the spec.
fn as_written(sums: Resources, pod_level: Option<&Quantities>, spec: &PodSpec) -> Quantities {
    let mut all = Resources { pods: 0, ..sums }.to_map();
    for (name, text) in pod_level.into_iter().flatten().filter(|(name, _)| !spec.overhead.contains_key(*name)) {
        if let Some(sum) = all.get_mut(name) {
            sum.clone_from(text);
        }
    }
    all
}

/// The status of a container, if the granted requests or those in effect differ from the desired ones.
fn differing_status<'a>(status: &'a PodStatus, container: &Container) -> Option<&'a ContainerStatus> {
    // Without `allocatedResources`, nothing has changed since the pod was bound, so the spec counts. This rule must not
    // change: the stored ledgers were computed with it.
    let found = container_status(status, &container.name).filter(|one| !one.allocated_resources.is_empty())?;
    let actual = found.resources.as_ref().map(|all| &all.requests);
    let stated = container.resources.as_ref().map(|all| &all.requests);
    let is_as_stated = stated == Some(&found.allocated_resources) && actual.is_none_or(|actual| Some(actual) == stated);
    (!is_as_stated).then_some(found)
}

/// `allocatedResources` of a container that requested nothing before its pending resize. An empty map cannot say this,
/// because an empty map means that the requests in the spec count.
fn zero_allocation() -> BTreeMap<String, String> {
    BTreeMap::from([(CPU.to_owned(), "0".to_owned())])
}

/// Whether a resize can change this resource.
#[must_use]
pub fn is_resizable(resource: &str) -> bool {
    matches!(resource, CPU | MEMORY)
}

/// Overwrites the container resources that `change` specifies.
pub fn merge(container: &mut Container, change: &ResourceRequirements) {
    overwrite(container.resources.get_or_insert_default(), change);
}

fn overwrite(own: &mut ResourceRequirements, change: &ResourceRequirements) {
    own.limits.extend(change.limits.clone());
    own.requests.extend(change.requests.clone());
}

/// Overwrites the pod and container resources that the request specifies.
pub fn merge_request(spec: &mut PodSpec, request: &ResizeRequest) {
    if let Some(change) = &request.resources {
        overwrite(spec.resources.get_or_insert_default(), change);
    }
    for container in spec.init_containers.iter_mut().chain(&mut spec.containers) {
        let change = request.containers.iter().find(|change| change.name == container.name);
        if let Some(resources) = change.and_then(|change| change.resources.as_ref()) {
            merge(container, resources);
        }
    }
}

/// Writes the allocated resources of the pod and of every container to the status: the requests in the spec of
/// `granted`. Creates missing container statuses.
pub fn set_allocated(status: &mut PodStatus, granted: &Pod) {
    let spec = granted.spec();
    status.allocated_resources = pod_allocation(spec);
    status.resources.get_or_insert_with(|| Box::new(pod_resources(spec)));
    for (containers, statuses) in [
        (&spec.init_containers, &mut status.init_container_statuses),
        (&spec.containers, &mut status.container_statuses),
    ] {
        for container in containers {
            let Some(resources) = &container.resources else { continue };
            let status = status_entry(statuses, &container.name);
            status.allocated_resources.clone_from(&resources.requests);
            // Only the node changes the resources in effect. If it has not reported them yet, they are those of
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

    if status.allocated_resources.is_empty() {
        status.allocated_resources = zero_allocation();
        // An earlier release may have stored the previous resize. The pod keeps the amounts that the ledger has.
        let charged = bound_requests(previous).unwrap_or_default();
        status.allocated_resources.extend(Resources { pods: 0, ..charged }.to_map());
    }

    fill_zero_allocations(status, previous);
}

/// Writes `zero_allocation()` to the status of every container without allocated resources.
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

/// Corrects a status that the node reported. The API server owns the condition [`PENDING`] and the allocated resources,
/// so this function takes both from `pod`, the stored pod.
pub fn keep_decision(pod: &Pod, reported: &mut PodStatus) {
    let pending_condition = pending(pod);
    reported.conditions.retain(|condition| condition.r#type != PENDING);
    reported.conditions.extend(pending_condition.cloned());
    let old = pod.status();
    if pending_condition.is_some() {
        reported.allocated_resources.clone_from(&old.allocated_resources);
    } else if pod.node_name().is_some() {
        reported.allocated_resources = pod_allocation(pod.spec());
        keep_progress(pod, reported);
    }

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
        // A container missing from the report keeps its allocated resources.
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

/// Keeps the condition [`IN_PROGRESS`] if the node sent its report before it saw the granted resize. Clients treat a
/// pod without a condition as resized.
fn keep_progress(pod: &Pod, reported: &mut PodStatus) {
    let Some(stored) = pod.condition(IN_PROGRESS) else { return };
    let is_ending = pod.is_terminating() || crate::Phase::from(reported.phase.as_str()).is_terminal();
    if is_ending || reported.conditions.iter().any(|condition| condition.r#type == IN_PROGRESS) {
        return;
    }

    // Granting a deferred resize does not change the generation.
    if (1..stored.observed_generation).contains(&reported.observed_generation) || has_old_amounts(pod.spec(), reported)
    {
        reported.conditions.push(stored.clone());
    }
}

/// Whether the resources in effect for the pod or a running container differ from the spec.
fn has_old_amounts(spec: &PodSpec, status: &PodStatus) -> bool {
    let differ = |names: &[&str], desired: &Quantities, in_force: &Quantities| {
        let [desired, in_force] = [desired, in_force].map(|map| Resources::from_map(map).unwrap_or_default());
        names.iter().any(|name| desired.get(name) != in_force.get(name))
    };
    let of_container = |container: &Container| {
        let found = container_status(status, &container.name).filter(|_| spec.helper(&container.name).is_none());
        let running = found.filter(|found| found.state.as_ref().is_some_and(|state| state.running.is_some()));
        let in_force = running.and_then(|found| found.resources.as_ref());
        container.resources.as_ref().zip(in_force).is_some_and(|(desired, in_force)| {
            differ(&[CPU, MEMORY], &desired.requests, &in_force.requests)
                || differ(&[CPU, MEMORY], &desired.limits, &in_force.limits)
        })
    };

    let of_pod = spec.resources.as_ref().zip(status.resources.as_ref()).is_some_and(|(own, in_force)| {
        let desired = pod_resources(spec);
        differ(&resizable_names(&own.requests), &desired.requests, &in_force.requests)
            || differ(&resizable_names(&own.limits), &desired.limits, &in_force.limits)
    });
    of_pod || spec.all_containers().any(of_container)
}

/// The value of `spec.resources` that is granted to a pod with a pending resize: the limits in effect and the allocated
/// requests, without the overhead. `None` if the pod has no such field.
#[must_use]
pub fn granted_pod_level(pod: &Pod) -> Option<ResourceRequirements> {
    let mut granted = pod.spec().resources.as_deref()?.clone();
    let status = pod.status();
    let overhead = Resources::from_map(&pod.spec().overhead).unwrap_or_default();
    let hold_back = |desired: &mut Quantities, held: &Quantities| {
        let held = Resources::from_map(held).unwrap_or_default();
        for name in [CPU, MEMORY] {
            let amount = held.get(name).saturating_sub(overhead.get(name));
            if desired.remove(name).is_some() && amount > 0 {
                desired.insert(name.to_owned(), amount_text(name, amount));
            }
        }
    };
    if !status.allocated_resources.is_empty() {
        hold_back(&mut granted.requests, &status.allocated_resources);
    }
    if let Some(in_force) = &status.resources {
        hold_back(&mut granted.limits, &in_force.limits);
    }

    Some(granted)
}

/// The granted resources of a container whose pod has a pending resize: the limits in effect and the allocated
/// requests. `None` if the status does not have them.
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
    use crate::v1::{ContainerState, ContainerStateRunning};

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
                resources: (!actual.is_empty()).then_some(in_force),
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
    fn a_resizing_pod_is_charged_the_maximum_that_may_be_in_effect() {
        // Inputs: the CPU in the spec, the allocated CPU, the CPU in effect, and the reason of `PENDING`. Results, in
        // millicores: the CPU of `bound_requests` and of `scheduled_requests`.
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
    fn a_status_report_does_not_undo_a_resize_decision() {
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
    fn a_container_without_requests_is_allocated_nothing_while_its_resize_is_pending() {
        let previous = pod("", "", "", "");
        let mut resized = pod("3", "", "", "");
        hold_allocated(resized.status_mut(), &previous);
        resized.status_mut().set_condition(PENDING, "True", INFEASIBLE, "", crate::v1::Time::default());

        // Version 0.1.0 stored neither a status nor allocated resources. The ledger contains the spec of such a pod, so
        // it is charged that amount until the next report corrects the status.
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
    fn the_status_shows_the_allocated_resources() {
        let pod = pod("4", "1", "2", DEFERRED);
        assert_eq!(granted(&pod, "a").unwrap().requests, map("1"));
        assert_eq!(granted(&pod, "b"), None);
    }

    fn cpu(request: &str, limit: &str) -> ResourceRequirements {
        ResourceRequirements { requests: map(request), limits: map(limit) }
    }

    /// A bound pod with an overhead of 100m, whose container requests nothing. Each limit equals its request.
    fn whole(desired: &str, allocated: &str, in_force: &str, pending: &str) -> Pod {
        let mut pod = pod("", "", "", pending);
        let spec = pod.spec_mut();
        (spec.node_name, spec.overhead) = ("n".into(), map("100m"));
        spec.resources = Some(Box::new(cpu(desired, desired)));
        pod.status_mut().allocated_resources = map(allocated);
        pod.status_mut().resources = (!in_force.is_empty()).then(|| Box::new(cpu(in_force, in_force)));
        pod
    }

    #[test]
    fn pod_level_resources_are_charged_the_maximum_that_may_be_in_effect() {
        // Results: the CPU of `bound_requests`, `scheduled_requests` and `scheduled_limits`, and `is_settled`.
        for (desired, allocated, in_force, pending, want) in [
            ("1", "", "", "", (1100, 1100, 1100, true)),
            ("1", "1100m", "1100m", "", (1100, 1100, 1100, true)),
            ("2", "2100m", "1100m", "", (2100, 2100, 2100, true)),
            ("1", "1100m", "2100m", "", (2100, 2100, 2100, false)),
            ("4", "1100m", "1100m", DEFERRED, (1100, 4100, 4100, false)),
            ("4", "2100m", "1100m", DEFERRED, (2100, 4100, 4100, false)),
            ("4", "1100m", "2100m", INFEASIBLE, (2100, 2100, 2100, false)),
            // An earlier release stored a container resize.
            ("4", "", "", DEFERRED, (4100, 4100, 4100, false)),
        ] {
            let pod = whole(desired, allocated, in_force, pending);
            let [bound, scheduled, limit] =
                [bound_requests, scheduled_requests, scheduled_limits].map(|sum| sum(&pod).unwrap().cpu_milli);
            assert_eq!((bound, scheduled, limit, is_settled(&pod)), want, "{desired} {allocated} {in_force} {pending}");
        }

        let mut without = whole("1", "3", "3", "");
        without.spec_mut().resources = None;
        assert_eq!(bound_requests(&without).unwrap().cpu_milli, 100, "only the containers count");
    }

    #[test]
    fn a_limit_counts_until_the_node_has_lowered_it() {
        let mut pod = pod("1", "1", "1", "");
        pod.spec_mut().containers[0].resources = Some(cpu("1", "2"));
        for (in_force, want) in [("1", 2000), ("3", 3000)] {
            pod.status_mut().container_statuses[0].resources = Some(cpu("1", in_force));
            assert_eq!(scheduled_limits(&pod).unwrap().cpu_milli, want);
        }
    }

    #[test]
    fn a_pod_keeps_its_allocation_while_a_pod_level_resize_is_pending() {
        let mut previous = pod("1", "", "", "");
        previous.spec_mut().node_name = "n".into();
        let mut waits = previous.clone();
        waits.spec_mut().resources = Some(Box::new(cpu("3", "4")));
        hold_allocated(waits.status_mut(), &previous);
        waits.status_mut().set_condition(PENDING, "True", DEFERRED, "", crate::v1::Time::default());
        assert_eq!(granted_pod_level(&waits), Some(cpu("1", "")));

        let mut reported = PodStatus { allocated_resources: map("3"), ..PodStatus::default() };
        keep_decision(&waits, &mut reported);
        assert_eq!(bound_requests(&Pod { status: Some(reported), ..waits }).unwrap().cpu_milli, 1000);
        assert_eq!(granted_pod_level(&whole("4", "2100m", "1100m", DEFERRED)), Some(cpu("2", "1")));
        assert_eq!(granted_pod_level(&previous), None);
    }

    #[test]
    fn the_status_has_the_pod_resource_totals() {
        let container = |request, limit| Container { resources: Some(cpu(request, limit)), ..Container::default() };
        let mut spec = PodSpec { containers: vec![container("1", "2"), container("500m", "1")], ..PodSpec::default() };
        assert_eq!((pod_allocation(&spec), pod_resources(&spec)), (map("1500m"), cpu("1500m", "3")));

        spec.containers.push(container("", ""));
        assert_eq!(pod_resources(&spec), cpu("1500m", ""), "one container has no limit");
        let mut own = cpu("2", "4");
        own.requests.insert("memory".into(), "10m".into());
        spec.resources = Some(Box::new(own.clone()));
        assert_eq!(pod_resources(&spec), own);

        spec.overhead = map("100m");
        assert_eq!(pod_resources(&spec).limits, map("4100m"));
    }

    #[test]
    fn only_a_report_of_the_granted_resize_clears_the_in_progress_condition() {
        let mut stored = pod("2", "2", "1", "");
        stored.spec_mut().node_name = "n".into();
        stored.spec_mut().resources = Some(Box::new(cpu("3", "")));
        stored.metadata.get_or_insert_default().generation = 5;
        stored.set_condition(IN_PROGRESS, "True", "", "", crate::v1::Time::default());

        for (generation, phase, is_running, of_container, of_pod, stays) in [
            (5, "Running", true, "2000m", "3", false),
            (4, "Running", true, "2", "3", true),
            (5, "Running", true, "1", "3", true),
            (5, "Running", true, "2", "2", true),
            (5, "Running", false, "1", "3", false),
            (4, "Failed", false, "1", "2", false),
            // A simulated node reports neither a generation nor resources.
            (0, "Running", true, "", "", false),
        ] {
            let mut reported = pod("", "1", of_container, "").status.unwrap();
            (reported.observed_generation, reported.phase) = (generation, phase.into());
            reported.resources = (!of_pod.is_empty()).then(|| Box::new(cpu(of_pod, "")));
            let running = is_running.then(ContainerStateRunning::default);
            reported.container_statuses[0].state = Some(ContainerState { running, ..ContainerState::default() });
            keep_decision(&stored, &mut reported);
            assert_eq!(reported.conditions.len(), usize::from(stays), "{generation} {phase} {of_container} {of_pod}");
            assert_eq!(reported.allocated_resources, map("3"));
        }
    }
}
