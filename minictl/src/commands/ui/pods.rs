//! The compact pod and node summaries that the `minictl ui` dashboard caches. A pod's *app* is its top-level workload,
//! and a *sleeping* pod is one that is paused while idle.

use std::cell::RefCell;
use std::collections::VecDeque;

use minipod_page::{AppName, Health, PodTile, StateText, UsageSample};
use minipod_proto::resources::{self, Resources};
use minipod_proto::sleep::Depth;
use minipod_proto::v1::{ContainerStatus, GonePod, Object, Pod, Time};
use minipod_proto::{Phase, Resource, node_loss};

use super::cache::ObjectSummary;
use super::workloads::WorkloadName;
use crate::container_states::{terminated_state, waiting_state};
use crate::view::{age, injected_sidecars, pod_status};

/// The dashboard keeps usage history for this many containers.
const MAX_HISTORIES: usize = 64;
/// Half an hour with a sample every two seconds.
const MAX_SAMPLES: usize = 900;

/// A pod, in a few hundred bytes.
pub struct PodSummary {
    /// The pod's tile in the overview, with the app and age left empty.
    pub tile: PodTile,
    pub owner: Option<WorkloadName>,
    created: Option<Time>,
    /// The resources that the pod holds on its node.
    pub requests: NodeAmounts,
    pub helpers: Vec<SidecarSummary>,
}

/// An injected sidecar (a "helper" in the API) of a running pod.
pub struct SidecarSummary {
    pub name: String,
    pub origin: String,
    pub problem: Option<String>,
}

/// CPU and memory.
#[derive(Debug, Clone, Copy, Default)]
pub struct NodeAmounts {
    pub cpu_millis: u64,
    pub memory_bytes: u64,
}

impl From<Resources> for NodeAmounts {
    fn from(resources: Resources) -> NodeAmounts {
        let [cpu_millis, memory_bytes] = [resources.cpu_milli, resources.memory_bytes].map(i64::unsigned_abs);
        NodeAmounts { cpu_millis, memory_bytes }
    }
}

impl ObjectSummary for PodSummary {
    fn of(object: Object) -> Option<PodSummary> {
        object.as_pod().map(PodSummary::new)
    }
}

impl PodSummary {
    pub fn new(pod: &Pod) -> PodSummary {
        let columns = pod_status::summary(pod);
        let requests = NodeAmounts::from(resources::pod_requests(pod.spec()).unwrap_or_default());
        let helpers = pod.spec().current_helpers().filter(|_| !pod.is_terminal()).map(|sidecar| SidecarSummary {
            name: sidecar.name().to_owned(),
            origin: injected_sidecars::origin(sidecar),
            problem: injected_sidecars::problem(pod, sidecar),
        });
        PodSummary {
            tile: PodTile {
                namespace: pod.namespace().to_owned(),
                name: pod.name().to_owned(),
                node: pod.node_name().unwrap_or_default().to_owned(),
                state: pod_state(pod, columns.status),
                memory_bytes: requests.memory_bytes,
                restarts: columns.restarts.unsigned_abs(),
                ..PodTile::default()
            },
            owner: WorkloadName::owner_of(pod.meta()),
            created: pod.meta().creation_timestamp,
            requests: if pod.is_terminal() { NodeAmounts::default() } else { requests },
            helpers: helpers.collect(),
        }
    }

    pub fn to_tile(&self, app: Option<AppName>, now: Time) -> PodTile {
        PodTile { app, age: age::since(self.created, now), ..self.tile.clone() }
    }
}

/// `word` is the value of the STATUS column.
fn pod_state(pod: &Pod, word: String) -> StateText {
    let status = pod.status();
    let mut containers = status.init_container_statuses.iter().chain(&status.container_statuses);
    let has_fault = containers.any(|container| container_state(container).health == Health::Failing);
    let health = match pod.phase() {
        Phase::Succeeded => Health::Done,
        // Most processes exit with an error on the termination signal.
        _ if pod.is_terminating() => Health::Changing,
        Phase::Failed => Health::Failing,
        _ if node_loss::has_stale_status(pod) => Health::Failing,
        _ if Depth::Freeze.is_reached_by(pod) => Health::Asleep,
        _ if pod.condition_true("Ready") && has_fault => Health::Warning,
        _ if pod.condition_true("Ready") => Health::Good,
        _ if has_fault => Health::Failing,
        Phase::Running if word == "Running" => return StateText::new(Health::Warning, "Running, not ready"),
        Phase::Running => Health::Warning,
        _ => Health::Changing,
    };
    StateText::new(health, word)
}

pub fn container_state(status: &ContainerStatus) -> StateText {
    match (waiting_state(status), terminated_state(status)) {
        (Some(waiting), _) => match waiting.reason.as_str() {
            "" => StateText::new(Health::Changing, "Waiting"),
            reason @ ("ContainerCreating" | "PodInitializing") => StateText::new(Health::Changing, reason),
            reason => StateText::new(Health::Failing, reason),
        },
        (_, Some(ended)) if ended.exit_code == 0 => StateText::new(Health::Done, "Completed"),
        (_, Some(ended)) => {
            StateText::new(Health::Failing, format!("{} (exit code {})", ended.reason, ended.exit_code))
        }
        _ if status.ready => StateText::new(Health::Good, "Running"),
        _ => StateText::new(Health::Warning, "Running, not ready"),
    }
}

/// How a deleted pod terminated.
pub fn deleted_state(pod: &GonePod) -> StateText {
    StateText::new(if pod.has_failed { Health::Failing } else { Health::Done }, pod.ending())
}

/// A node.
pub struct NodeSummary {
    pub name: String,
    pub state: StateText,
    pub allocatable: NodeAmounts,
}

impl ObjectSummary for NodeSummary {
    fn of(object: Object) -> Option<NodeSummary> {
        let node = object.as_node()?;
        let health = match node.is_ready() {
            false => Health::Failing,
            true if node.spec().unschedulable => Health::Warning,
            true => Health::Good,
        };
        Some(NodeSummary {
            name: node.name().to_owned(),
            state: StateText::new(health, minipod_columns::node_status(node)),
            allocatable: resources::node_allocatable(node).unwrap_or_default().into(),
        })
    }
}

/// Usage history of the containers that were viewed in the dashboard, most recently sampled last.
#[derive(Default)]
pub struct UsageHistories(RefCell<VecDeque<(String, VecDeque<UsageSample>)>>);

impl UsageHistories {
    pub fn add(&self, pod_uid: &str, container: &str, sample: UsageSample) {
        let key = format!("{pod_uid}/{container}");
        let mut all = self.0.borrow_mut();
        let known = all.iter().position(|(other, _)| *other == key).and_then(|index| all.remove(index));
        let mut samples = known.map(|(_, samples)| samples).unwrap_or_default();
        push_within(&mut samples, sample, MAX_SAMPLES);
        push_within(&mut all, (key, samples), MAX_HISTORIES);
    }

    pub fn of(&self, pod_uid: &str, container: &str) -> Vec<UsageSample> {
        let key = format!("{pod_uid}/{container}");
        let all = self.0.borrow();
        all.iter().filter(|(other, _)| *other == key).flat_map(|(_, samples)| samples).copied().collect()
    }
}

fn push_within<T>(queue: &mut VecDeque<T>, item: T, limit: usize) {
    if queue.len() >= limit {
        queue.pop_front();
    }
    queue.push_back(item);
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_pod_is_good_only_while_it_is_ready() {
        let runs = json!({"running": {}});
        let crashes = json!({"waiting": {"reason": "CrashLoopBackOff"}});
        for (phase, ready, state, health, text) in [
            ("Running", "True", runs.clone(), Health::Good, "Running"),
            ("Running", "False", runs, Health::Warning, "Running, not ready"),
            ("Running", "False", crashes, Health::Failing, "CrashLoopBackOff"),
            (
                "Pending",
                "False",
                json!({"waiting": {"reason": "ContainerCreating"}}),
                Health::Changing,
                "ContainerCreating",
            ),
            ("Pending", "False", json!({"waiting": {"reason": "ErrImagePull"}}), Health::Failing, "ErrImagePull"),
            ("Succeeded", "False", json!({"terminated": {"reason": "Completed"}}), Health::Done, "Completed"),
            ("Failed", "False", json!({"terminated": {"reason": "Error", "exitCode": 1}}), Health::Failing, "Error"),
        ] {
            let status = json!({
                "phase": phase,
                "conditions": [{"type": "Ready", "status": ready}],
                "containerStatuses": [{"name": "main", "ready": ready == "True", "state": state}],
            });
            let pod: Pod = serde_json::from_value(json!({"status": status})).expect("a pod");
            assert_eq!(PodSummary::new(&pod).tile.state, StateText::new(health, text));
        }
    }

    #[test]
    fn the_histories_drop_their_oldest_samples_and_containers() {
        let histories = UsageHistories::default();
        histories.add("old", "main", UsageSample::default());
        for at_ms in 0..1_000 {
            histories.add("watched", "main", UsageSample { at_ms, ..UsageSample::default() });
            histories.add(&at_ms.to_string(), "main", UsageSample::default());
        }
        let samples = histories.of("watched", "main");
        assert_eq!((samples.len(), samples[0].at_ms), (MAX_SAMPLES, 100));
        assert!(histories.of("old", "main").is_empty());
    }
}
