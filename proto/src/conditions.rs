//! Decides who may write each condition of a pod. The writers are the agent on the pod's node, the API server (when it
//! binds or evicts the pod, or defers a resize) and the clients that set readiness gates. No writer changes the
//! conditions of another writer.

use crate::{
    disruption::DISRUPTION_TARGET,
    in_place, resize, sleep,
    v1::{HistoryPosition, PodCondition, Time},
};

/// Condition of a pod while its containers are killed in order to restart all of them (KEP-5532).
pub const ALL_RESTARTING: &str = "AllContainersRestarting";

/// The reason in a node's Ready condition when the node's pods belong to a different cluster than the API server that
/// it is connected to.
pub const OTHER_CLUSTER: &str = "OtherCluster";

/// The reason in a node's Ready condition when the datastore lacks changes that the node has seen.
pub const DATASTORE_WENT_BACK: &str = "DatastoreWentBack";

/// The reason of a Node's `Ready` condition if its kernel or file system cannot run containers.
pub const KERNEL_UNUSABLE: &str = "KernelUnusable";

/// The reason in a node's DiskPressure condition when its disk lacks inodes, and not bytes.
pub const INSUFFICIENT_INODES: &str = "NodeHasInsufficientInodes";

/// Condition of a node whose pods request or use more than its allocatable resources. Other nodes lack the condition.
pub const OVERCOMMITTED: &str = "Overcommitted";

/// Annotation on a node whose pod CIDR is outside the cluster CIDR. Its value is the cluster CIDR.
pub const OUTSIDE_OF_RANGE: &str = "minipod.dev/outside-of-range";

/// The message in a node's Ready condition for the reason [`OTHER_CLUSTER`].
#[must_use]
pub fn of_other_cluster(node: &str) -> String {
    format!(
        "the node has pods of another cluster and keeps them: this API server's datastore is not the one that they \
         come from. Bring that datastore back, or end the pods that are not in this datastore with: minictl node \
         accept {node}"
    )
}

/// The message in a node's Ready condition for the reason [`DATASTORE_WENT_BACK`]. `lost_pods` are the node's pods that
/// the datastore does not have.
#[must_use]
pub fn went_back(node: &str, seen: &HistoryPosition, lost_pods: &[String]) -> String {
    let time = Time::from_unix(seen.time_ms / 1_000, 0);
    let pods = match lost_pods {
        [] => String::new(),
        [only] => format!(", such as pod {only}"),
        [first, others @ ..] => format!(", such as pod {first} and {} more", others.len()),
    };

    format!(
        "the datastore has gone back in time, and lacks changes made until {time}{pods}. The node keeps its pods, \
         volumes and images. Bring the newer datastore back, or give up those changes with: minictl node accept {node}"
    )
}

/// Pod conditions that only the node writes. The `sleep` condition marks an idle pod. If a report omits one of
/// them, the condition no longer holds.
const NODE_OWNED: [&str; 8] = [
    "PodReadyToStartContainers",
    "Initialized",
    "Ready",
    "ContainersReady",
    ALL_RESTARTING,
    in_place::REPLACING,
    resize::IN_PROGRESS,
    sleep::POD_CONDITION,
];

/// Whether a node may report a condition of this type. The node shares the condition DisruptionTarget with the API
/// server, because both can evict pods.
#[must_use]
pub fn is_for_node(kind: &str) -> bool {
    NODE_OWNED.contains(&kind) || kind == DISRUPTION_TARGET
}

/// Merges a node's status report into a pod's conditions. The node's own conditions come from the report. All other
/// conditions stay as they are stored, because the agent may have reported a stale copy of them.
#[must_use]
pub fn after_report(stored: &[PodCondition], mut reported: Vec<PodCondition>) -> Vec<PodCondition> {
    reported.retain(|condition| is_for_node(&condition.r#type));
    let report_decides =
        |kind: &str| NODE_OWNED.contains(&kind) || reported.iter().any(|condition| condition.r#type == kind);
    let others: Vec<PodCondition> =
        stored.iter().filter(|condition| !report_decides(&condition.r#type)).cloned().collect();
    reported.extend(others);
    reported
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_report_changes_only_node_owned_conditions() {
        let all = |text: &str| -> Vec<PodCondition> {
            let one = |word: &str| {
                let (kind, status) = word.split_once('=').expect("KIND=STATUS");
                PodCondition { r#type: kind.into(), status: status.into(), ..PodCondition::default() }
            };
            text.split_whitespace().map(one).collect()
        };

        for (stored, reported, after) in [
            ("PodScheduled=True", "Ready=False", "Ready=False PodScheduled=True"),
            // The agent has a stale copy of a readiness gate, or does not know the gate.
            ("Ready=False example.com/up=True", "Ready=True example.com/up=False", "Ready=True example.com/up=True"),
            ("example.com/up=True", "Ready=False", "Ready=False example.com/up=True"),
            // The report repeats conditions of other writers that are no longer stored. They do not come back.
            ("", "Ready=True example.com/up=True PodResizePending=True", "Ready=True"),
            // The report omits node-owned conditions, so they are removed.
            ("PodResizeInProgress=True AllContainersRestarting=True Ready=True", "Ready=True", "Ready=True"),
            // Both the API server and the node write this condition.
            ("DisruptionTarget=True", "Ready=True", "Ready=True DisruptionTarget=True"),
            ("DisruptionTarget=False", "DisruptionTarget=True", "DisruptionTarget=True"),
        ] {
            assert_eq!(after_report(&all(stored), all(reported)), all(after), "{stored} and {reported}");
        }
    }
}
