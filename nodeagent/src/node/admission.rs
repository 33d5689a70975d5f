//! Decides which new pods a node with memory, disk or pid pressure accepts. The decision is a pure function, and the
//! rules are those of the kubelet's eviction manager.
//!
//! Usually the scheduler does not choose such a node, because the node has taints. This check is for a scheduler that
//! has not seen the taints yet, and for pods that tolerate the taint of another condition. It does not affect pods that
//! are already on the node: [`super::pressure::eviction`] decides whether to evict them.

use minipod_proto::resources::{QosClass, qos_class};
use minipod_proto::scheduling::{NO_SCHEDULE, tolerates};
use minipod_proto::v1::{Pod, Taint};

use super::pressure::eviction::{EVICTED, PressureConditions};
use crate::manifest::CRITICAL_PRIORITY;

/// The taint for MemoryPressure.
const MEMORY_PRESSURE: &str = "node.kubernetes.io/memory-pressure";

/// Why a node refuses a new pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PodRejection {
    /// The reason in the pod's status, in the kubelet's words.
    pub reason: &'static str,
    /// The event's message. The message in the pod's status ends with this text.
    pub message: String,
}

/// The reason why the node refuses a new pod, in the kubelet's words. `None` if it accepts the pod.
#[must_use]
pub fn rejection(pod: &Pod, node: PressureConditions) -> Option<PodRejection> {
    let spec = pod.spec();
    let names = node.names();
    if names.is_empty() || spec.priority.unwrap_or(0) >= CRITICAL_PRIORITY {
        return None;
    }

    // With only memory pressure, the node still accepts pods that request memory or CPU (all but BestEffort). All pods
    // share the disk and the process ids, so requests do not matter under disk or pid pressure.
    if node == (PressureConditions { memory: true, ..PressureConditions::default() }) {
        let taint = Taint { key: MEMORY_PRESSURE.to_owned(), effect: NO_SCHEDULE.to_owned(), ..Taint::default() };
        let has_requests = qos_class(spec).unwrap_or(QosClass::BestEffort) != QosClass::BestEffort;
        if has_requests || tolerates(&spec.tolerations, &taint) {
            return None;
        }
    }

    let message = format!("The node had condition: [{}]. ", names.join(" "));
    Some(PodRejection { reason: EVICTED, message })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A pod with this QoS class: BestEffort, Burstable or Guaranteed.
    fn pod(kind: &str, priority: i32, toleration: &str) -> Pod {
        let resources = match kind {
            "BestEffort" => "",
            "Burstable" => ", resources: {requests: {memory: 1Mi}}",
            "Guaranteed" => ", resources: {limits: {memory: 1Mi, cpu: 1}}",
            other => panic!("{other}"),
        };
        let yaml = format!(
            "apiVersion: v1\nkind: Pod\nmetadata: {{name: p}}\nspec:\n  tolerations: [{toleration}]\n  containers: [{{name: c, image: \
             i{resources}}}]\n"
        );
        let mut objects = minipod_proto::manifest::parse(&yaml).unwrap_or_else(|problems| panic!("{problems}"));
        let mut object = objects.remove(0);
        minipod_proto::defaults::apply(&mut object);

        let Some(minipod_proto::v1::object::Kind::Pod(mut pod)) = object.kind else { panic!("not a pod") };
        pod.spec_mut().priority = Some(priority);
        pod
    }

    #[test]
    fn admission_depends_on_the_kind_of_pressure() {
        const MEMORY: &str = "{key: node.kubernetes.io/memory-pressure, operator: Exists, effect: NoSchedule}";
        const DISK: &str = "{key: node.kubernetes.io/disk-pressure, operator: Exists}";
        const ANY: &str = "{operator: Exists}";
        const OTHER_EFFECT: &str = "{key: node.kubernetes.io/memory-pressure, operator: Exists, effect: NoExecute}";

        // Each row has the resources under pressure, the pod's QoS class, priority and toleration, and whether the node
        // accepts the pod.
        for (pressures, kind, priority, toleration, is_accepted) in [
            ("", "BestEffort", 0, "", true),
            ("memory", "BestEffort", 0, "", false),
            ("memory", "BestEffort", 1_999_999_999, "", false),
            ("memory", "BestEffort", 2_000_000_000, "", true),
            ("memory", "BestEffort", 0, MEMORY, true),
            ("memory", "BestEffort", 0, ANY, true),
            ("memory", "BestEffort", 0, DISK, false),
            ("memory", "BestEffort", 0, OTHER_EFFECT, false),
            ("memory", "Burstable", 0, "", true),
            ("memory", "Guaranteed", 0, "", true),
            ("disk", "BestEffort", 0, "", false),
            ("disk", "Burstable", 0, DISK, false),
            ("disk", "Guaranteed", 0, ANY, false),
            ("disk", "Guaranteed", 2_000_000_000, "", true),
            ("pids", "Guaranteed", 0, ANY, false),
            ("pids", "BestEffort", 2_000_001_000, "", true),
            // Memory is not the only resource under pressure.
            ("memory disk", "Guaranteed", 0, MEMORY, false),
            ("memory pids", "Burstable", 0, "", false),
            ("memory disk pids", "BestEffort", 2_000_000_000, "", true),
        ] {
            let has = |name| pressures.split(' ').any(|word| word == name);
            let node = PressureConditions { memory: has("memory"), disk: has("disk"), pids: has("pids") };
            let got = rejection(&pod(kind, priority, toleration), node);
            assert_eq!(got.is_none(), is_accepted, "{pressures}: {kind} {priority} {toleration}");
            assert!(got.is_none_or(|refused| refused.reason == "Evicted"));
        }
    }

    #[test]
    fn the_rejection_message_lists_the_scarce_resources() {
        let message = |node| rejection(&pod("Guaranteed", 0, ""), node).expect("refused").message;
        let disk = PressureConditions { disk: true, ..PressureConditions::default() };
        assert_eq!(message(disk), "The node had condition: [DiskPressure]. ");
        let all = PressureConditions { memory: true, disk: true, pids: true };
        assert_eq!(message(all), "The node had condition: [MemoryPressure DiskPressure PIDPressure]. ");
    }
}
