//! Validation rules that apply only to pods created by API clients, not by built-in controllers. The template of a
//! stored workload may break them, and its controller must still be able to replace its pods.

use super::{Problem, validator::Validator};
use crate::{
    Resource,
    quantity::Quantity,
    v1::{Pod, ResourceFieldSelector},
};

/// The annotation that marks a mirror of a kubelet's static pod.
pub const MIRROR_ANNOTATION: &str = "kubernetes.io/config.mirror";

const CPU_DIVISORS: [&str; 2] = ["1m", "1"];
const BYTE_DIVISORS: [&str; 13] = ["1", "1k", "1M", "1G", "1T", "1P", "1E", "1Ki", "1Mi", "1Gi", "1Ti", "1Pi", "1Ei"];

/// Validates a client-created pod, in addition to [`super::create`].
pub fn pod_of_client(pod: &Pod) -> Vec<Problem> {
    let mut validator = Validator::default();
    let spec = pod.spec();
    if let Some(value) = pod.meta().annotations.get(MIRROR_ANNOTATION).filter(|_| spec.node_name.is_empty()) {
        validator.invalid(&mirror_field(), value, "must set spec.nodeName if mirror pod annotation is set");
    }

    for (list, containers) in [("initContainers", &spec.init_containers), ("containers", &spec.containers)] {
        for (index, container) in containers.iter().enumerate() {
            for (number, variable) in container.env.iter().enumerate() {
                if let Some(field) = variable.value_from.as_ref().and_then(|it| it.resource_field_ref.as_ref()) {
                    let path = format!("spec.{list}[{index}].env[{number}].valueFrom.resourceFieldRef.divisor");
                    divisor(&mut validator, &path, field);
                }
            }
        }
    }

    validator.problems
}

fn divisor(validator: &mut Validator, path: &str, field: &ResourceFieldSelector) {
    let Some(divisor) = field.divisor.parse::<Quantity>().ok().filter(|divisor| divisor.sign() > 0) else { return };
    let allowed: &[&str] = if field.resource.ends_with(".cpu") { &CPU_DIVISORS } else { &BYTE_DIVISORS };
    if !allowed.contains(&divisor.to_string().as_str()) {
        let rule = format!("only divisor's values {} are supported with {}", allowed.join(", "), field.resource);
        validator.invalid(path, &field.divisor, rule);
    }
}

fn mirror_field() -> String {
    format!("metadata.annotations[{MIRROR_ANNOTATION}]")
}

/// `kubectl drain` leaves mirror pods alone, so no pod may become one.
pub(super) fn update(validator: &mut Validator, old: &Pod, new: &Pod) {
    let mark = new.meta().annotations.get(MIRROR_ANNOTATION);
    if mark.is_some() && mark != old.meta().annotations.get(MIRROR_ANNOTATION) {
        validator.forbidden(&mirror_field(), "may not add or change the mirror pod annotation");
    }
}

#[cfg(test)]
mod tests {
    use crate::{defaults, manifest, v1::Object, validate};

    fn pod(annotations: &str, resource: &str, divisor: &str) -> Object {
        let text = format!(
            "{{apiVersion: v1, kind: Pod, metadata: {{name: p, annotations: {{{annotations}}}}}, spec: {{containers: \
             [{{name: c, image: x, env: [{{name: A, valueFrom: {{resourceFieldRef: {{resource: {resource}, \
             divisor: {divisor}}}}}}}]}}]}}}}"
        );
        let mut pod = manifest::parse(&text).expect("a pod").remove(0);
        defaults::apply(&mut pod);
        pod
    }

    #[test]
    fn client_only_validation_applies_only_to_client_writes() {
        const MIRROR: &str = "kubernetes.io/config.mirror: x";
        for (annotations, resource, divisor, expected) in [
            ("", "limits.cpu", "1m", ""),
            ("", "limits.cpu", "0", ""),
            ("", "limits.memory", "1024Ki", ""),
            ("", "limits.cpu", "1Mi", "only divisor's values 1m, 1 are supported"),
            ("", "limits.memory", "3", "only divisor's values 1, 1k,"),
            (MIRROR, "limits.cpu", "1", "must set spec.nodeName"),
        ] {
            let pod = pod(annotations, resource, divisor);
            let found: String =
                super::pod_of_client(pod.as_pod().expect("a pod")).iter().map(|it| &*it.message).collect();
            assert!(found.contains(expected) && found.is_empty() == expected.is_empty(), "{divisor}: {found}");
            assert_eq!(validate::create(&pod), []);
        }

        let mirror = pod(MIRROR, "limits.cpu", "1");
        assert_eq!(validate::update(&pod("", "limits.cpu", "1"), &mirror).len(), 1);
        assert_eq!(validate::update(&mirror, &mirror), []);
    }
}
