//! Decides whether a user may restart one container of a pod. The pod's node checks the container's current state.

use minipod_diagnosis::status::is_init;
use minipod_proto::{
    Kind, Resource, RestartPolicy, sleep,
    v1::{Node, Pod},
};

/// Why the container `name` cannot be restarted, and what to do instead. `node` is the pod's node.
pub(super) fn refusal(pod: &Pod, name: &str, node: Option<&Node>) -> Option<String> {
    container_refusal(pod, name).or_else(|| pod_refusal(pod, node))
}

fn container_refusal(pod: &Pod, name: &str) -> Option<String> {
    let spec = pod.spec();
    if spec.helper(name).is_some() {
        return None;
    }
    if spec.ephemeral_container(name).is_some() {
        return Some(format!("{name} is an ephemeral container, which runs only once: add another one"));
    }

    let Some(container) = spec.container(name) else {
        return Some(format!("the pod has no container {name:?}: want one of {}", candidates(pod).join(", ")));
    };
    if is_init(pod, container) {
        return Some(format!("{name} is an init container, which runs only when its pod starts: replace the pod"));
    }

    if let Some(job) = pod.meta().controller().filter(|owner| owner.kind == Kind::Job.name()) {
        return Some(format!("the pod belongs to job {}, which decides about retries: delete the pod", job.name));
    }

    let never_restarts = match container.restart_policy.as_str() {
        "" => spec.restart_policy() == RestartPolicy::Never,
        own => own == "Never",
    };
    never_restarts.then(|| format!("container {name} has restartPolicy Never: replace the pod"))
}

fn pod_refusal(pod: &Pod, node: Option<&Node>) -> Option<String> {
    if pod.is_terminating() {
        return Some("the pod is being deleted".to_owned());
    }
    if pod.is_terminal() {
        return Some("the pod has finished: replace it".to_owned());
    }
    if pod.condition_true(sleep::POD_CONDITION) {
        return Some("the pod is asleep: wake its workload first, with minictl wake".to_owned());
    }

    match node {
        None => Some("the pod is not on a node".to_owned()),
        Some(node) if node.has_agent() => None,
        Some(node) => Some(format!("node {} has no agent", node.name())),
    }
}

/// The names of the pod's app containers and sidecars.
fn candidates(pod: &Pod) -> Vec<&str> {
    let spec = pod.spec();
    let sidecars = spec.init_containers.iter().filter(|container| container.is_sidecar());
    let own = spec.containers.iter().chain(sidecars).map(|container| container.name.as_str());

    let mut names: Vec<&str> = own.chain(spec.current_helpers().map(|sidecar| sidecar.name())).collect();
    names.sort_unstable();
    names.dedup();
    names
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn pod(policy: &str, metadata: &Value, status: &Value) -> Pod {
        let spec = json!({
            "restartPolicy": policy,
            "initContainers": [{"name": "setup"}, {"name": "proxy", "restartPolicy": "Always"}],
            "containers": [{"name": "app"}, {"name": "once", "restartPolicy": "Never"}],
            "ephemeralContainers": [{"name": "shell"}],
        });
        serde_json::from_value(json!({"metadata": metadata, "spec": spec, "status": status})).unwrap()
    }

    #[test]
    fn only_containers_that_may_run_again_are_restarted() {
        let mut node = Node::default();
        node.status_mut().levels = Some(minipod_proto::v1::LevelRange { lowest: 1, highest: 2 });

        let none = json!({});
        let of_job = json!({"ownerReferences": [{"kind": "Job", "name": "report", "controller": true}]});
        let deleted = json!({"deletionTimestamp": "2026-01-01T00:00:00Z"});
        let failed = json!({"phase": "Failed"});
        let asleep = json!({"conditions": [{"type": sleep::POD_CONDITION, "status": "True"}]});

        for (name, policy, metadata, status, expected) in [
            ("app", "Always", &none, &none, "allowed"),
            ("app", "OnFailure", &none, &none, "allowed"),
            ("proxy", "Never", &none, &none, "allowed"),
            ("app", "Never", &none, &none, "restartPolicy Never"),
            ("once", "Always", &none, &none, "restartPolicy Never"),
            ("setup", "Always", &none, &none, "an init container"),
            ("shell", "Always", &none, &none, "an ephemeral container"),
            ("ap", "Always", &none, &none, "\"ap\": want one of app, once, proxy"),
            ("app", "OnFailure", &of_job, &none, "job report"),
            ("app", "Always", &deleted, &none, "being deleted"),
            ("app", "Always", &none, &failed, "has finished"),
            ("app", "Always", &none, &asleep, "minictl wake"),
        ] {
            let found = refusal(&pod(policy, metadata, status), name, Some(&node));
            assert!(found.as_deref().unwrap_or("allowed").contains(expected), "{name} {policy}: {found:?}");
        }

        let running = pod("Always", &none, &none);
        assert!(refusal(&running, "app", Some(&Node::default())).unwrap().contains("has no agent"));
        assert!(refusal(&running, "app", None).unwrap().contains("not on a node"));
    }
}
