//! Checks whether the CPU and memory of a pod may change in place (KEP-1287).
//!
//! Each check adds its problems to a [`Walk`], which knows the path of the current field.

use super::{Problem, checked_update, walk::Walk};
use crate::{
    resize::is_resizable,
    resources::qos_class,
    v1::{Container, Object, Pod, ResizeRequest},
};

/// The problems of a resize. `new` is the pod `old` after the changes in `request` were applied.
pub fn resize(old: &Pod, new: &Pod, request: &ResizeRequest) -> Vec<Problem> {
    let mut problems = resize_request(old, request);
    problems.extend(changed_resources(old, new));
    problems
}

/// The problems of a request for a resize, before its changes are applied to `pod`.
pub fn resize_request(pod: &Pod, request: &ResizeRequest) -> Vec<Problem> {
    let mut walk = Walk::default();
    check_request(&mut walk, pod, request);
    walk.problems
}

/// The problems of a write to the subresource `resize`. Only the CPU and memory of containers can change.
pub fn update_resize(old: &Pod, new: &Pod) -> Vec<Problem> {
    let fixed_part = |pod: &Pod| {
        let mut spec = pod.spec().clone();
        for container in spec.init_containers.iter_mut().chain(&mut spec.containers) {
            container.resize_policy.clear();
            let resources = container.resources.get_or_insert_default();
            resources.limits.retain(|name, _| !is_resizable(name));
            resources.requests.retain(|name, _| !is_resizable(name));
        }
        spec
    };
    if fixed_part(old) != fixed_part(new) {
        return vec![Problem::forbidden(
            "spec",
            "only cpu and memory resources are mutable: a resize changes only the resources of containers",
        )];
    }
    changed_resources(old, new)
}

fn changed_resources(old: &Pod, new: &Pod) -> Vec<Problem> {
    let mut problems = checked_update(&Object::from(old.clone()), &Object::from(new.clone())).problems;
    let mut walk = Walk::default();
    check_pod_state(&mut walk, old);
    let (old_spec, new_spec) = (old.spec(), new.spec());
    walk.within("spec", |walk| {
        for (list, init, old, new) in [
            ("initContainers", true, &old_spec.init_containers, &new_spec.init_containers),
            ("containers", false, &old_spec.containers, &new_spec.containers),
        ] {
            for (index, (old, new)) in old.iter().zip(new).enumerate().filter(|(_, (old, new))| old != new) {
                walk.within(&format!("{list}[{index}].resources"), |walk| container(walk, old, new, init));
            }
        }
        if let (Ok(before), Ok(after)) = (qos_class(old_spec), qos_class(new_spec))
            && before != after
        {
            let (before, after) = (before.as_str(), after.as_str());
            walk.bad("", after, format!("Pod QOS Class may not change as a result of resizing: want {before}"));
        }
    });
    problems.extend(walk.problems);
    problems
}

fn check_pod_state(walk: &mut Walk, pod: &Pod) {
    if pod.is_terminal() {
        walk.bad("status.phase", &pod.status().phase, "a pod that has ended is not resized");
    }
    if pod.is_terminating() {
        walk.wrong("metadata.deletionTimestamp", "is set: a pod that ends is not resized");
    }
}

/// Checks the request itself: its containers must exist, and only CPU and memory can change.
fn check_request(walk: &mut Walk, pod: &Pod, request: &ResizeRequest) {
    if request.containers.is_empty() {
        walk.missing("containers", "want at least one container with the resources that it shall have");
    }
    let known = || pod.spec().all_containers().map(|one| one.name.as_str()).collect::<Vec<_>>().join(", ");
    walk.unique("containers", "name", request.containers.iter().map(|one| one.name.as_str()));
    walk.each("containers", &request.containers, |walk, one| {
        if pod.spec().container(&one.name).is_none() {
            walk.bad("name", &one.name, format!("want a container of the pod: {}", known()));
        }
        let resources = one.resources.clone().unwrap_or_default();
        if resources.limits.is_empty() && resources.requests.is_empty() {
            walk.missing("resources", "want requests or limits of cpu or memory");
        }
        for (field, map) in [("limits", &resources.limits), ("requests", &resources.requests)] {
            for name in map.keys().filter(|name| !is_resizable(name)) {
                walk.bad(&format!("resources.{field}"), name, "want cpu or memory, nothing else changes in place");
            }
        }
    });
}

fn container(walk: &mut Walk, old: &Container, new: &Container, init: bool) {
    if init && !old.is_sidecar() {
        walk.forbidden("", "resources for non-sidecar init containers are immutable: it runs to its end with them");
    }
    let [old, new] = [old, new].map(|container| container.resources.clone().unwrap_or_default());
    for (field, old, new) in [("limits", old.limits, new.limits), ("requests", old.requests, new.requests)] {
        for name in old.keys().filter(|name| !new.contains_key(*name)) {
            walk.forbidden(&format!("{field}.{name}"), format!("resource {field} cannot be removed, only changed"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{manifest, resize::merge, v1::ResourceRequirements};

    const POD: &str = "
apiVersion: v1
kind: Pod
metadata: {name: p}
spec:
  initContainers:
  - {name: i, image: x, resources: {requests: {cpu: 1}}}
  - {name: s, image: x, restartPolicy: Always, resources: {requests: {cpu: 1}}}
  containers:
  - {name: a, image: x, resources: {requests: {cpu: 1, memory: 1Gi}, limits: {memory: 2Gi}}}
  - {name: b, image: x}
";

    fn outcome(name: &str, requests: &[(&str, &str)], limits: &[(&str, &str)], phase: &str) -> String {
        let mut object = manifest::parse(POD).expect("good").remove(0);
        crate::defaults::apply(&mut object);
        let mut old = object.as_pod().expect("a pod").clone();
        old.status_mut().phase = phase.to_owned();
        let map = |pairs: &[(&str, &str)]| pairs.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
        let resources = ResourceRequirements { requests: map(requests), limits: map(limits) };
        let one = crate::v1::resize_request::Container { name: name.into(), resources: Some(resources.clone()) };
        let request = ResizeRequest { containers: vec![one], ..ResizeRequest::default() };
        let mut new = old.clone();
        let spec = new.spec_mut();
        let found = spec.init_containers.iter_mut().chain(&mut spec.containers).find(|one| one.name == name);
        found.into_iter().for_each(|container| merge(container, &resources));
        resize(&old, &new, &request).iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
    }

    #[test]
    fn what_may_change_and_what_not() {
        type Pairs = &'static [(&'static str, &'static str)];
        let table: [(&str, Pairs, Pairs, &str, &str); 11] = [
            ("a", &[("cpu", "2")], &[], "Running", ""),
            ("a", &[("memory", "2Gi")], &[("memory", "4Gi")], "Running", ""),
            ("s", &[("cpu", "500m")], &[], "Running", ""),
            // Container `b` has no requests before the resize. The pod is Burstable before and after.
            ("b", &[("cpu", "500m")], &[], "Pending", ""),
            (
                "c",
                &[("cpu", "2")],
                &[],
                "Running",
                "containers[0].name: Invalid value: \"c\": want a container of the pod: i, s, a, b",
            ),
            ("i", &[("cpu", "2")], &[], "Running", "runs to its end"),
            ("a", &[("ephemeral-storage", "2")], &[], "Running", "want cpu or memory"),
            ("a", &[("memory", "3Gi")], &[], "Running", "memory limit of 2Gi"),
            ("a", &[("cpu", "many")], &[], "Running", "resources.requests.cpu"),
            ("a", &[], &[], "Running", "want requests or limits"),
            ("a", &[("cpu", "2")], &[], "Succeeded", "status.phase"),
        ];
        for (name, requests, limits, phase, want) in table {
            let got = outcome(name, requests, limits, phase);
            assert!(if want.is_empty() { got.is_empty() } else { got.contains(want) }, "{name} {requests:?}: {got}");
        }
    }

    #[test]
    fn the_quality_of_service_stays() {
        let mut object = manifest::parse(
            "{apiVersion: v1, kind: Pod, metadata: {name: p}, spec: {containers: [{name: a, image: x, \
             resources: {limits: {cpu: 1, memory: 1Gi}}}]}}",
        )
        .expect("good")
        .remove(0);
        crate::defaults::apply(&mut object);
        let old = object.as_pod().expect("a pod").clone();
        let mut new = old.clone();
        let resources = ResourceRequirements { requests: [("cpu".into(), "500m".into())].into(), ..Default::default() };
        merge(&mut new.spec_mut().containers[0], &resources);
        let one = crate::v1::resize_request::Container { name: "a".into(), resources: Some(resources) };
        let request = ResizeRequest { containers: vec![one], ..ResizeRequest::default() };
        let problems: Vec<String> = resize(&old, &new, &request).iter().map(ToString::to_string).collect();
        assert_eq!(
            problems,
            [
                r#"spec: Invalid value: "Burstable": Pod QOS Class may not change as a result of resizing: want Guaranteed"#
            ]
        );
    }
}
