//! Validates the annotation that gives the containers of a pod Docker's restart policies.

use std::collections::BTreeMap;

use minipod_proto::{
    Kind, Resource, RestartPolicy,
    container_exits::{self, ANNOTATION, ExitPolicy, RestartCondition},
    problem::Problem,
    templates,
    v1::Pod,
};
use serde_json::Value;

use crate::ObjectDraft;

/// The fields of a policy. Nodes ignore others, so that a later release can add some.
const FIELDS: [&str; 3] = ["restart", "maxRestarts", "server"];
const EXAMPLE: &str = r#"{"seed": {"restart": "OnFailure", "maxRestarts": 3}}"#;

/// An invalid value that is already stored is tolerated, so that the object can still be updated.
pub(crate) fn problems(old: Option<&ObjectDraft>, new: &ObjectDraft) -> Vec<Problem> {
    let mut problems = of_object(new);
    if let Some(old) = old
        && !problems.is_empty()
    {
        let stored = of_object(old);
        problems.retain(|problem| !stored.contains(problem));
    }

    problems
}

fn of_object(object: &ObjectDraft) -> Vec<Problem> {
    let template = match object.kind_of() {
        Some(Kind::CronJob) => "spec.jobTemplate.spec.template.",
        Some(kind) if templates::KINDS.contains(&kind) => "spec.template.",
        _ => return object.as_pod().map(|pod| of_pod(pod, "")).unwrap_or_default(),
    };

    // Most templates lack the annotation, and need not be parsed.
    let content = template.split_terminator('.').fold(object.content(), |parent, field| &parent[field]);
    let Some(text) = content["metadata"]["annotations"][ANNOTATION].as_str() else { return Vec::new() };
    if !matches!(object.kind_of(), Some(Kind::Deployment | Kind::ReplicaSet)) {
        return vec![Problem::found(
            path_below(template),
            text,
            "only the pods of a Deployment can have it: remove it",
        )];
    }

    templates::first_pod_of(&object.to_object()).map(|pod| of_pod(&pod, template)).unwrap_or_default()
}

fn path_below(prefix: &str) -> String {
    format!("{prefix}metadata.annotations[{ANNOTATION}]")
}

fn of_pod(pod: &Pod, prefix: &str) -> Vec<Problem> {
    let Some(text) = pod.meta().annotations.get(ANNOTATION) else { return Vec::new() };
    let path = path_below(prefix);
    let policies = match container_exits::policies(pod.meta()) {
        Ok(policies) => policies,
        Err(error) => return vec![Problem::found(path, text, format!("{error}: want a value such as {EXAMPLE}"))],
    };

    let written: BTreeMap<String, BTreeMap<String, Value>> = serde_json::from_str(text).unwrap_or_default();
    let unknown_fields = written
        .values()
        .flat_map(BTreeMap::keys)
        .filter(|field| !FIELDS.contains(&field.as_str()))
        .map(|field| Problem::found(&path, field, format!("want one of {}", FIELDS.join(", "))));

    policies
        .iter()
        .filter_map(|(name, policy)| Some(Problem::found(&path, name, why_inapplicable(pod, name, *policy)?)))
        .chain(unknown_fields)
        .collect()
}

/// Why the container `name` cannot have this policy.
fn why_inapplicable(pod: &Pod, name: &str, policy: ExitPolicy) -> Option<&'static str> {
    let spec = pod.spec();
    if policy.max_restarts.is_some() && policy.restart != RestartCondition::OnFailure {
        return Some("want maxRestarts only with OnFailure");
    }
    if spec.restart_policy() != RestartPolicy::Always {
        return Some("want a pod with restartPolicy Always");
    }
    if spec.init_containers.iter().any(|container| container.name == name && container.is_sidecar()) {
        return (policy.restart != RestartCondition::Always).then_some("want Always for a sidecar");
    }

    match spec.containers.iter().find(|container| container.name == name) {
        None => Some("want the name of one of the pod's containers or sidecars"),
        Some(container) if container.restart_policy.is_empty() => None,
        Some(_) => Some("want a container without a restartPolicy of its own"),
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::manifest;
    use serde_json::json;

    use super::*;

    fn object(kind: &str, pod_policy: &str, annotation: &str) -> ObjectDraft {
        let metadata = json!({"name": "a", "annotations": {ANNOTATION: annotation}});
        let spec = json!({
            "restartPolicy": pod_policy,
            "initContainers": [{"name": "setup", "image": "a"}, {"name": "vpn", "image": "a", "restartPolicy": "Always"}],
            "containers": [{"name": "app", "image": "a"}, {"name": "own", "image": "a", "restartPolicy": "Never"}],
        });

        let template = json!({"template": {"metadata": metadata, "spec": spec}});
        let json = match kind {
            "Pod" => json!({"apiVersion": "v1", "kind": kind, "metadata": metadata, "spec": spec}),
            _ => json!({"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": "a"}, "spec": template}),
        };
        ObjectDraft::from(manifest::parse(&json.to_string()).expect("an object").remove(0))
    }

    #[test]
    fn policies_must_fit_their_containers() {
        let valid =
            r#"{"app": {"restart": "OnFailure", "maxRestarts": 3, "server": true}, "vpn": {"restart": "Always"}}"#;
        for (kind, pod_policy, annotation, part) in [
            ("Pod", "Always", valid, ""),
            ("Deployment", "Always", valid, ""),
            ("StatefulSet", "Always", valid, "only the pods of a Deployment"),
            ("Pod", "Never", valid, "restartPolicy Always"),
            ("Deployment", "Always", "no", "want a value such as"),
            ("Pod", "Always", r#"{"app": {"restart": "no"}}"#, "expected one of `Never`"),
            ("Pod", "Always", r#"{"app": {"restart": "OnFailure", "retries": 3}}"#, "want one of restart"),
            ("Pod", "Always", r#"{"app": {"restart": "Never", "maxRestarts": 3}}"#, "only with OnFailure"),
            ("Pod", "Always", r#"{"setup": {"restart": "Never"}}"#, "containers or sidecars"),
            ("Pod", "Always", r#"{"vpn": {"restart": "Never"}}"#, "Always for a sidecar"),
            ("Pod", "Always", r#"{"own": {"restart": "Never"}}"#, "of its own"),
        ] {
            let object = object(kind, pod_policy, annotation);
            let found: String = problems(None, &object).into_iter().map(|problem| problem.message).collect();

            assert!(found.contains(part) && found.is_empty() == part.is_empty(), "{kind} {annotation}: {found}");
            assert_eq!(problems(Some(&object), &object), [], "a stored value stays");
        }
    }
}
