//! Decides which containers the kernel kills first when memory runs out, and finds memory limits that are too small.

use std::collections::BTreeMap;

use minipod_proto::resources::{self as pod_resources, QosClass};
use minipod_proto::v1::{Container, PodSpec, ResourceRequirements};

use crate::manifest::CRITICAL_PRIORITY;
use crate::manifest::resources::Resources;

/// The `oom_score_adj` of Guaranteed pods. The kernel kills their containers last.
const GUARANTEED_OOM_SCORE_ADJ: i32 = -997;
/// The priority class of pods that the node itself needs.
const NODE_CRITICAL: &str = "system-node-critical";
/// A memory limit below this is probably a mistake. Docker refuses it.
const MIN_MEMORY_BYTES: u64 = 6 << 20;

/// The container's `oom_score_adj`, by Kubernetes' rules (pkg/kubelet/qos/policy.go). It depends on the pod's quality
/// of service. In a Burstable pod it also depends on the share of the node's memory that the container requests. A pod
/// of the priority class `system-node-critical` has the value of a Guaranteed pod.
#[must_use]
pub fn oom_score_adj(spec: &PodSpec, stored_class: &str, container: &Container, node_memory_bytes: u64) -> i32 {
    if spec.priority_class_name == NODE_CRITICAL && spec.priority.unwrap_or(0) >= CRITICAL_PRIORITY {
        return GUARANTEED_OOM_SCORE_ADJ;
    }

    // A pod keeps the QoS class in its status when its injected sidecars (`helpers` in the API) change.
    let classes = [QosClass::Guaranteed, QosClass::Burstable, QosClass::BestEffort];
    let stored = classes.into_iter().find(|class| class.as_str() == stored_class);

    // An injected sidecar without limits must not get the protection of a Guaranteed app.
    let stored = stored.filter(|_| spec.helper_run_as(&container.name).is_none());
    match stored.or_else(|| pod_resources::qos_class(spec).ok()).unwrap_or(QosClass::BestEffort) {
        QosClass::Guaranteed => GUARANTEED_OOM_SCORE_ADJ,
        QosClass::BestEffort => 1000,
        QosClass::Burstable => {
            let request_bytes = effective_request_bytes(spec, container);
            let share = u128::from(request_bytes) * 1000 / u128::from(node_memory_bytes.max(1));
            1000 - i32::try_from(share.clamp(1, 997)).unwrap_or(997)
        }
    }
}

/// The memory request that counts for a container's OOM score. For a sidecar it is at least the smallest request of the
/// app containers, so that the kernel does not kill a sidecar before the apps that need it (KEP-753). Memory that the
/// pod requests beyond its containers is divided among all containers (KEP-2837).
fn effective_request_bytes(spec: &PodSpec, container: &Container) -> u64 {
    let request = |container: &Container| Resources::of(container.resources.as_ref()).memory_request_bytes.unwrap_or(0);
    let mut sidecars = spec.init_containers.iter().filter(|one| one.is_sidecar());
    let min_request = match sidecars.any(|sidecar| sidecar.name == container.name) {
        true => spec.containers.iter().map(request).min().unwrap_or(0),
        false => 0,
    };
    request(container).max(min_request).saturating_add(surplus_share_bytes(spec))
}

/// Each container's equal share of the memory that the pod requests beyond the requests of its containers.
fn surplus_share_bytes(spec: &PodSpec) -> u64 {
    let Some(of_pod) = Resources::of(spec.resources.as_deref()).memory_request_bytes else { return 0 };
    let containers_only = PodSpec { resources: None, overhead: BTreeMap::new(), ..spec.clone() };
    let containers_request = pod_resources::pod_requests(&containers_only).unwrap_or_default().memory_bytes;
    let container_count = spec.containers.len() + spec.init_containers.len();
    of_pod.saturating_sub(u64::try_from(containers_request).unwrap_or(0))
        / u64::try_from(container_count).unwrap_or(1).max(1)
}

/// Describes a memory limit, of the pod or of a container, that is too small for any process. `None` if there is no
/// such limit.
#[must_use]
pub fn tiny_memory_limit(spec: &PodSpec) -> Option<String> {
    let of_pod = tiny_limit("the pod", spec.resources.as_deref());
    of_pod.or_else(|| spec.all_containers().find_map(tiny_memory_limit_of))
}

/// Like [`tiny_memory_limit`], for a single container.
#[must_use]
pub fn tiny_memory_limit_of(container: &Container) -> Option<String> {
    tiny_limit(&format!("container {}", container.name), container.resources.as_ref())
}

/// Describes the memory limit if it is too small for any process. A common mistake is the suffix `m`: it means
/// thousandths in a manifest, and mebibytes in Docker's tools.
fn tiny_limit(owner: &str, resources: Option<&ResourceRequirements>) -> Option<String> {
    let bytes = Resources::of(resources).memory_limit_bytes.filter(|bytes| (1..MIN_MEMORY_BYTES).contains(bytes))?;
    let text = resources?.limits.get("memory")?;
    let hint = match text.strip_suffix('m') {
        Some(number) => format!("m stands for thousandths, and {number}Mi for mebibytes"),
        None => format!("want {}Mi or more", MIN_MEMORY_BYTES >> 20),
    };
    Some(format!("resources.limits.memory of {owner} is {text:?}, which is {bytes} B: {hint}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn requirements(requests: &[(&str, &str)], limits: &[(&str, &str)]) -> ResourceRequirements {
        let map = |pairs: &[(&str, &str)]| pairs.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
        ResourceRequirements { requests: map(requests), limits: map(limits) }
    }

    #[test]
    fn a_limit_too_small_for_any_process_is_reported() {
        for (of_pod, own, wanted) in [
            ("", "", ""),
            ("", "64Mi", ""),
            ("", "0", ""),
            ("", "100", "of container shop is \"100\", which is 100 B: want 6Mi or more"),
            (
                "",
                "128m",
                "of container shop is \"128m\", which is 1 B: m stands for thousandths, and 128Mi for mebibytes",
            ),
            ("1000k", "", "of the pod is \"1000k\", which is 1000000 B"),
        ] {
            let limits = |text: &str| match text {
                "" => None,
                text => Some(requirements(&[], &[("memory", text)])),
            };
            let shop = Container { name: "shop".to_owned(), resources: limits(own), ..Container::default() };
            let spec =
                PodSpec { containers: vec![shop], resources: limits(of_pod).map(Box::new), ..PodSpec::default() };
            let message = tiny_memory_limit(&spec).unwrap_or_default();
            assert!(message.contains(wanted) && message.is_empty() == wanted.is_empty(), "{own} {of_pod}: {message}");
        }
    }

    #[test]
    fn oom_scores_follow_the_pod_and_the_request() {
        // The containers as `KIND:REQUEST`, the memory that the pod requests as a whole, and the expected score of each
        // container, on a node with 8 GiB. `-` is no request, and `=` also sets the limits.
        for (containers, of_pod, scores) in [
            ("app:-", "", "1000"),
            ("sidecar:- app:-", "", "1000 1000"),
            ("app:=1Gi", "", "-997"),
            ("sidecar:=1Gi app:=1Gi", "", "-997 -997"),
            ("app:4Gi", "", "500"),
            ("app:8Gi", "", "3"),
            ("app:4Gi app:-", "", "500 999"),
            // A sidecar's score is at most that of the app with the smallest request. It is lower if the sidecar itself
            // requests more.
            ("sidecar:- app:4Gi", "", "500 500"),
            ("sidecar:1Gi app:4Gi app:2Gi", "", "750 500 750"),
            ("sidecar:6Gi app:4Gi", "", "250 500"),
            ("sidecar:- sidecar:2Gi app:1Gi", "", "875 750 875"),
            ("sidecar:- app:4Gi app:-", "", "999 500 999"),
            // The rule for sidecars does not apply to regular init containers, or to app containers that always
            // restart.
            ("init:- app:4Gi", "", "999 500"),
            ("always:- app:4Gi", "", "999 500"),
            // Memory that the pod requests beyond its containers counts for each container.
            ("app:1Gi app:1Gi", "4Gi", "750 750"),
            ("sidecar:- app:2Gi", "4Gi", "625 625"),
        ] {
            let mut spec = PodSpec::default();
            let mut made = Vec::new();
            if !of_pod.is_empty() {
                spec.resources = Some(Box::new(requirements(&[("memory", of_pod)], &[])));
            }

            for (index, word) in containers.split(' ').enumerate() {
                let (kind, amount) = word.split_once(':').expect("KIND:REQUEST");
                let amounts = [("memory", amount.trim_start_matches('=')), ("cpu", "1")];
                let resources = match amount {
                    "-" => None,
                    _ if amount.starts_with('=') => Some(requirements(&amounts, &amounts)),
                    _ => Some(requirements(&amounts[..1], &[])),
                };

                let always = ["sidecar", "always"].contains(&kind);
                let restart_policy = if always { "Always" } else { "" }.to_owned();
                let name = format!("c{index}");
                let container = Container { name, restart_policy, resources, ..Container::default() };
                made.push(container.clone());

                let list =
                    if ["sidecar", "init"].contains(&kind) { &mut spec.init_containers } else { &mut spec.containers };
                list.push(container);
            }

            let score = |container| oom_score_adj(&spec, "", container, 8 << 30).to_string();
            assert_eq!(made.iter().map(score).collect::<Vec<_>>().join(" "), scores, "{containers} of {of_pod:?}");
        }
    }

    #[test]
    fn node_critical_pods_are_killed_last() {
        let container = Container::default();
        for (class, priority, score) in [
            ("system-node-critical", Some(2_000_001_000), -997),
            ("system-cluster-critical", Some(2_000_000_000), 1000),
            ("system-node-critical", None, 1000),
        ] {
            let priority_class_name = class.to_owned();
            let containers = vec![container.clone()];
            let spec = PodSpec { priority_class_name, priority, containers, ..PodSpec::default() };
            assert_eq!(oom_score_adj(&spec, "", &container, 1), score, "{class}");
        }
    }
}
