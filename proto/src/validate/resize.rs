//! Checks whether the CPU and memory of a pod may change in place (KEP-1287).
//!
//! Each check adds its problems to a [`Validator`], which knows the path of the current field.

use super::{MIRROR_ANNOTATION, Problem, checked_update, validator::Validator};
use crate::{
    Resource,
    resize::is_resizable,
    resources::qos_class,
    v1::{Container, Object, Pod, PodSpec, ResizeRequest, ResourceRequirements},
};

/// Validates a resize. `new` is the pod `old` after the changes in `request` were applied.
pub fn resize(old: &Pod, new: &Pod, request: &ResizeRequest) -> Vec<Problem> {
    let mut problems = resize_request(old, request);
    problems.extend(changed_resources(old, new));
    problems
}

/// Validates a resize request before its changes are applied to `pod`.
pub fn resize_request(pod: &Pod, request: &ResizeRequest) -> Vec<Problem> {
    let mut validator = Validator::default();
    check_request(&mut validator, pod, request);
    validator.problems
}

/// Validates a write to the `resize` subresource. Only the CPU and memory of the pod and of its containers can change.
pub fn update_resize(old: &Pod, new: &Pod) -> Vec<Problem> {
    let mut validator = Validator::default();
    for check in [check_order, check_fixed_part] {
        validator.within("spec", |validator| check(validator, old.spec(), new.spec()));
        if !validator.problems.is_empty() {
            return validator.problems;
        }
    }
    changed_resources(old, new)
}

/// The name, old contents and new contents of each container list.
fn lists<'a>(old: &'a PodSpec, new: &'a PodSpec) -> [(&'static str, &'a [Container], &'a [Container]); 2] {
    [("containers", &old.containers, &new.containers), ("initContainers", &old.init_containers, &new.init_containers)]
}

/// The later checks compare containers by their position.
fn check_order(validator: &mut Validator, old: &PodSpec, new: &PodSpec) {
    for (list, old, new) in lists(old, new) {
        if old.len() != new.len() {
            validator.forbidden(list, format!("{list} may not be added or removed on resize"));
            continue;
        }

        for (index, _) in old.iter().zip(new).enumerate().filter(|(_, (old, new))| old.name != new.name) {
            validator.forbidden(
                &format!("{list}[{index}].name"),
                format!("{list} may not be renamed or reordered on resize"),
            );
        }
    }
}

/// Rejects changes to anything but CPU, memory and resize policies.
fn check_fixed_part(validator: &mut Validator, old: &PodSpec, new: &PodSpec) {
    let keep_fixed = |resources: &mut ResourceRequirements| {
        resources.limits.retain(|name, _| !is_resizable(name));
        resources.requests.retain(|name, _| !is_resizable(name));
    };
    let [old, mut new] = [old, new].map(|spec| {
        let mut spec = spec.clone();
        keep_fixed(spec.resources.get_or_insert_default().as_mut());
        for container in spec.init_containers.iter_mut().chain(&mut spec.containers) {
            container.resize_policy.clear();
            keep_fixed(container.resources.get_or_insert_default());
        }
        spec
    });
    if old.resources != new.resources {
        validator.forbidden("", "only cpu and memory resources are mutable at pod-level");
    }

    let pairs = old.init_containers.iter().zip(&new.init_containers).enumerate();
    for (index, _) in pairs.filter(|(_, (old, new))| old != new) {
        let rule = "only cpu and memory resources for init or sidecar containers are mutable";
        validator.forbidden(&format!("initContainers[{index}]"), rule);
    }

    new.resources.clone_from(&old.resources);
    new.init_containers.clone_from(&old.init_containers);
    if old != new {
        let rule = "only cpu and memory resources are mutable: a resize changes only the resources of a pod and of its \
                    containers";
        validator.forbidden("", rule);
    }
}

fn changed_resources(old: &Pod, new: &Pod) -> Vec<Problem> {
    let mut problems = checked_update(&Object::from(old.clone()), &Object::from(new.clone())).problems;
    let mut validator = Validator::default();
    check_pod_state(&mut validator, old);
    let old_spec = old.spec();
    let new_spec = new.spec();
    validator.within("spec", |validator| {
        match (old_spec.resources.as_deref(), new_spec.resources.as_deref()) {
            (Some(_), None) => validator.forbidden("resources", "pod-level resources cannot be removed, only changed"),
            (old, new) => {
                validator.within("resources", |validator| check_removal(validator, "pod-level resource", old, new))
            }
        }

        for (list, old, new) in lists(old_spec, new_spec) {
            for (index, (old, new)) in old.iter().zip(new).enumerate().filter(|(_, (old, new))| old != new) {
                validator.within(&format!("{list}[{index}]"), |validator| {
                    container(validator, old, new, list == "initContainers")
                });
            }
        }

        if let (Ok(before), Ok(after)) = (qos_class(old_spec), qos_class(new_spec))
            && before != after
        {
            let before = before.as_str();
            let after = after.as_str();
            validator.invalid(
                "",
                after,
                format!("Pod QOS Class may not change as a result of resizing: want {before}"),
            );
        }
    });
    problems.extend(validator.problems);
    problems
}

fn check_pod_state(validator: &mut Validator, pod: &Pod) {
    if pod.meta().annotations.contains_key(MIRROR_ANNOTATION) {
        validator.forbidden("spec", "static pods cannot be resized");
    }
    if pod.spec().os.as_ref().is_some_and(|os| os.name == "windows") {
        validator.forbidden("spec", "windows pods cannot be resized");
    }
    if pod.is_terminal() {
        validator.invalid("status.phase", &pod.status().phase, "a pod that has ended is not resized");
    }
    if pod.is_terminating() {
        validator.report("metadata.deletionTimestamp", "is set: a pod that ends is not resized");
    }
}

/// Checks the request itself: its containers must exist, and only CPU and memory can change.
fn check_request(validator: &mut Validator, pod: &Pod, request: &ResizeRequest) {
    if request.containers.is_empty() && request.resources.is_none() {
        validator.missing("containers", "want the new resources of at least one container, or of the pod");
    }

    validator.if_set("resources", request.resources.as_ref(), check_change);
    let known = || pod.spec().all_containers().map(|one| one.name.as_str()).collect::<Vec<_>>().join(", ");
    validator.unique("containers", "name", request.containers.iter().map(|one| one.name.as_str()));
    validator.each("containers", &request.containers, |validator, one| {
        if pod.spec().container(&one.name).is_none() {
            validator.invalid("name", &one.name, format!("want a container of the pod: {}", known()));
        }
        validator.within("resources", |validator| check_change(validator, &one.resources.clone().unwrap_or_default()));
    });
}

fn check_change(validator: &mut Validator, resources: &ResourceRequirements) {
    if resources.limits.is_empty() && resources.requests.is_empty() {
        validator.missing("", "want requests or limits of cpu or memory");
    }
    for (field, map) in [("limits", &resources.limits), ("requests", &resources.requests)] {
        for name in map.keys().filter(|name| !is_resizable(name)) {
            validator.invalid(field, name, "only cpu and memory resources are mutable: want cpu or memory");
        }
    }
}

fn container(validator: &mut Validator, old: &Container, new: &Container, is_init: bool) {
    let restarts = new.resize_policy.iter().any(|policy| policy.restart_policy == "RestartContainer");
    if is_init && !old.is_sidecar() && restarts {
        validator
            .forbidden("", "non-sidecar init containers with a resize policy of RestartContainer cannot be resized");
    }
    validator.within("resources", |validator| {
        check_removal(validator, "resource", old.resources.as_ref(), new.resources.as_ref())
    });
}

/// Rejects the removal of a request or a limit. The message begins with `subject`.
fn check_removal(
    validator: &mut Validator,
    subject: &str,
    old: Option<&ResourceRequirements>,
    new: Option<&ResourceRequirements>,
) {
    let [old, new] = [old, new].map(|resources| resources.cloned().unwrap_or_default());
    for (field, old, new) in [("limits", old.limits, new.limits), ("requests", old.requests, new.requests)] {
        for name in old.keys().filter(|name| !new.contains_key(*name)) {
            validator
                .forbidden(&format!("{field}.{name}"), format!("{subject} {field} cannot be removed, only changed"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{manifest, resize::merge};

    const POD: &str = "
apiVersion: v1
kind: Pod
metadata: {name: p}
spec:
  initContainers:
  - {name: i, image: x, resources: {requests: {cpu: 1}}}
  - {name: r, image: x, resizePolicy: [{resourceName: cpu, restartPolicy: RestartContainer}]}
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
    fn a_resize_may_change_only_mutable_resources() {
        type Pairs = &'static [(&'static str, &'static str)];
        let table: [(&str, Pairs, Pairs, &str, &str); 12] = [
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
                "containers[0].name: Invalid value: \"c\": want a container of the pod: i, r, s, a, b",
            ),
            ("i", &[("cpu", "2")], &[], "Pending", ""),
            ("r", &[("cpu", "2")], &[], "Pending", "with a resize policy of RestartContainer cannot be resized"),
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
    fn a_resize_cannot_change_the_qos_class() {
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

    #[test]
    fn a_write_of_the_subresource_changes_only_cpu_and_memory() {
        const OLD: &str = "{apiVersion: v1, kind: Pod, metadata: {name: p}, spec: {\
            resources: {requests: {cpu: 2}, limits: {cpu: 4}}, \
            initContainers: [{name: i, image: x}], \
            containers: [{name: a, image: x, resources: {requests: {cpu: 1}}}, {name: b, image: x}]}}";
        let pod = |text: &str| {
            let mut object = manifest::parse(text).expect(text).remove(0);
            crate::defaults::apply(&mut object);
            object.as_pod().expect("a pod").clone()
        };

        let reordered = "spec.containers[0].name: Forbidden: containers may not be renamed or reordered on resize, \
                         spec.containers[1].name: Forbidden: containers may not be renamed or reordered on resize";
        for (from, to, want) in [
            ("{cpu: 2}", "{cpu: 3, memory: 1Gi}", ""),
            ("{cpu: 2}", "{cpu: 500m}", "spec.resources.requests.cpu: Invalid value"),
            ("{cpu: 2}, limits: {cpu: 4", "{cpu: 4}, limits: {memory: 1Gi, cpu: 4", "Pod QOS Class may not change"),
            (
                "{cpu: 4}",
                "{cpu: 4, hugepages-2Mi: 2Mi}",
                "spec: Forbidden: only cpu and memory resources are mutable at",
            ),
            (", limits: {cpu: 4}", "", "spec.resources.limits.cpu: Forbidden: pod-level resource limits cannot be"),
            ("resources: {requests: {cpu: 2}, limits: {cpu: 4}}, ", "", "pod-level resources cannot be removed"),
            ("{cpu: 1}", "{}", "spec.containers[0].resources.requests.cpu: Forbidden: resource requests cannot be"),
            (
                "{cpu: 1}",
                "{cpu: 1, ephemeral-storage: 1}",
                "spec: Forbidden: only cpu and memory resources are mutable",
            ),
            ("i, image: x", "i, image: z", "spec.initContainers[0]: Forbidden: only cpu and memory resources for init"),
            ("name: i", "name: j", "spec.initContainers[0].name: Forbidden: initContainers may not be renamed"),
            (", {name: b, image: x}", "", "spec.containers: Forbidden: containers may not be added or removed"),
            ("a, image: x, resources: {requests: {cpu: 1}}}, {name: b", "b, image: x}, {name: a", reordered),
        ] {
            let problems = update_resize(&pod(OLD), &pod(&OLD.replace(from, to)));
            let got = problems.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
            assert!(if want.is_empty() { got.is_empty() } else { got.contains(want) }, "{from} to {to}: {got}");
        }
    }
}
