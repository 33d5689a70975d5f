//! The compact pod and node summaries that the dashboard caches. A pod's *app* is its top-level workload,
//! and a *sleeping* pod is one that is paused while idle.

use std::cell::RefCell;
use std::collections::VecDeque;

use minictl_core::apps::PodFacts;
use minictl_core::container_states::{terminated_state, waiting_state};
use minictl_core::view::{age, injected_sidecars, pod_status};
use minipod_dashboard_html::{AppName, Health, PodTile, StateText, UsageSample};
use minipod_diagnosis::{Cause, Context, Diagnosis, State, diagnose, diagnose_container, diagnose_containers};
use minipod_proto::container_reasons::TerminationReason;
use minipod_proto::resources::{self, Resources};
use minipod_proto::v1::{ContainerStatus, Object, Pod, RetainedPod, Time};
use minipod_proto::{Phase, Resource};

use super::cache::ObjectSummary;
use super::links::ObjectName;
use super::problems::ProblemIndex;
use super::workloads::WorkloadName;

/// The dashboard keeps usage history for this many containers.
const MAX_HISTORIES: usize = 64;
/// Half an hour with a sample every two seconds.
const MAX_SAMPLES: usize = 900;

const NOT_READY: &str = "Running, not ready";

/// A pod, in a few hundred bytes.
pub struct PodSummary {
    /// The pod's tile in the overview, with the app and age left empty.
    pub tile: PodTile,
    pub owner: Option<WorkloadName>,
    /// Its share in the status of its project or namespace.
    pub facts: Option<PodFacts>,
    created: Option<Time>,
    /// The resources that the pod holds on its node.
    pub requests: NodeAmounts,
    pub sidecars: Vec<SidecarSummary>,
}

/// An injected sidecar of a running pod.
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
        let sidecars = pod.spec().current_helpers().filter(|_| !pod.is_terminal()).map(|sidecar| SidecarSummary {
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
            facts: PodFacts::of(pod),
            created: pod.meta().creation_timestamp,
            requests: if pod.is_terminal() { NodeAmounts::default() } else { requests },
            sidecars: sidecars.collect(),
        }
    }

    pub fn to_tile(&self, app: Option<AppName>, problems: &ProblemIndex, now: Time) -> PodTile {
        let mut tile = PodTile { app, age: age::since(self.created, now), ..self.tile.clone() };
        // The pod alone does not show every fault: one that waits for a missing ConfigMap seems to be starting.
        if problems.worst_of(&ObjectName::new("pod", &tile.namespace, &tile.name)).is_some() {
            tile.state.health = tile.state.health.min(Health::Warning);
        }
        tile
    }
}

/// `status_column` is the pod's STATUS in `minictl get pods`.
fn pod_state(pod: &Pod, status_column: String) -> StateText {
    let context = Context::default();
    let diagnosis = diagnose(pod, &context);
    let health = match health_of(&diagnosis) {
        // An optional sidecar can fail in a ready pod.
        Health::Good if diagnose_containers(pod, &context).iter().any(Diagnosis::is_fault) => Health::Warning,
        health => health,
    };
    match diagnosis.cause {
        Cause::Unschedulable { .. } => StateText::new(health, "Unschedulable"),
        _ if is_running_unready(&diagnosis) && pod.phase() == Phase::Running => StateText::new(health, NOT_READY),
        _ => StateText::new(health, status_column),
    }
}

pub fn container_state(pod: &Pod, status: &ContainerStatus) -> StateText {
    let text = match (waiting_state(status), terminated_state(status)) {
        (Some(waiting), _) if waiting.reason.is_empty() => "Waiting".to_owned(),
        (Some(waiting), _) => waiting.reason.clone(),
        (_, Some(ended)) if ended.exit_code == 0 => TerminationReason::Completed.to_string(),
        (_, Some(ended)) => format!("{} (exit code {})", ended.reason, ended.exit_code),
        _ if status.ready => "Running".to_owned(),
        _ => NOT_READY.to_owned(),
    };
    StateText::new(health_of(&diagnose_container(pod, status, &Context::default())), text)
}

/// The colour of a diagnosis.
fn health_of(diagnosis: &Diagnosis) -> Health {
    match diagnosis.state() {
        _ if is_running_unready(diagnosis) || matches!(diagnosis.cause, Cause::Unschedulable { .. }) => Health::Warning,
        State::Ready => Health::Good,
        State::Asleep => Health::Asleep,
        State::Done => Health::Done,
        State::Progress => Health::Changing,
        State::Fault => Health::Failing,
    }
}

fn is_running_unready(diagnosis: &Diagnosis) -> bool {
    matches!(diagnosis.cause, Cause::Starting | Cause::NoLongerReady | Cause::NotReady { .. })
}

/// How a deleted pod terminated.
pub fn deleted_state(pod: &RetainedPod) -> StateText {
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
        let runs = json!({"running": {"startedAt": "1970-01-01T00:00:10Z"}});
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
            ("Pending", "False", json!({"waiting": {"reason": "AwaitingUpload"}}), Health::Changing, "AwaitingUpload"),
            ("Succeeded", "False", json!({"terminated": {"reason": "Completed"}}), Health::Done, "Completed"),
            ("Failed", "False", json!({"terminated": {"reason": "Error", "exitCode": 1}}), Health::Failing, "Error"),
        ] {
            let status = json!({
                "phase": phase,
                "conditions": [{"type": "Ready", "status": ready}],
                "containerStatuses": [{"name": "main", "ready": ready == "True", "state": state}],
            });
            let spec = json!({"nodeName": "node-a", "containers": [{"name": "main"}]});
            let pod: Pod = serde_json::from_value(json!({"spec": spec, "status": status})).expect("a pod");
            assert_eq!(PodSummary::new(&pod).tile.state, StateText::new(health, text));
        }
    }

    #[test]
    fn an_unschedulable_pod_is_not_in_progress() {
        let conditions =
            json!([{"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": "full"}]);
        let pod: Pod = serde_json::from_value(json!({"status": {"conditions": conditions}})).expect("a pod");
        assert_eq!(PodSummary::new(&pod).tile.state, StateText::new(Health::Warning, "Unschedulable"));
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
