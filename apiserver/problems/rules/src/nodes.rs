//! Problem rules for nodes, the pod network and the scheduler. Each such problem covers all the pods that it affects. A
//! *problem* is a bad state that has lasted for some time.

use std::collections::{BTreeMap, BTreeSet};

use minipod_api_types::{ClusterView, SharedObject};
use minipod_diagnosis::network::{NetworkDiagnosis, NetworkFault, failure_of, is_unusable, reports_failure};
use minipod_proto::{
    Kind, Resource,
    conditions::{DATASTORE_WENT_BACK, INSUFFICIENT_INODES},
    encryption::{NETWORK_UNAVAILABLE, is_absent},
    node_loss, scheduling,
    unwritable::{self, REASON as DISK_UNWRITABLE},
    v1::{Node, NodeCondition, Pod, Time},
};

use crate::{
    Problem, ProblemId, ProblemKind, ProblemObject, Severity,
    evaluation::Evaluation,
    findings::PodCounts,
    pod_network,
    problem::{counted, minictl},
};

/// The conditions that keep new pods off a node, and the resource that each is about.
const PRESSURES: [(&str, ProblemKind, &str); 3] = [
    ("DiskPressure", ProblemKind::NodeDiskLow, "disk space"),
    ("MemoryPressure", ProblemKind::NodeMemoryLow, "memory"),
    ("PIDPressure", ProblemKind::NodeProcessesLow, "process ids"),
];
/// A cause lists at most this many workloads or nodes.
const MAX_NAMED: usize = 3;
/// After a node comes back, the other node agents probe it within this time. Tests cannot shorten that interval, so
/// [`crate::TimeScale`] does not scale it.
const PROBED_WITHIN_MS: i64 = 45_000;
/// A working scheduler processes a new pod within this time.
const NORMAL_SCHEDULING_S: i64 = 30;

/// The pods affected by one cluster-level problem.
#[derive(Default)]
pub(crate) struct Impact {
    /// The pod counts by namespace.
    pods: BTreeMap<String, u32>,
    workloads: BTreeSet<ProblemObject>,
}

impl Impact {
    /// Counts a pod of this workload. A workload that is scaled to zero has no pod, and counts as one.
    pub fn add(&mut self, workload: &ProblemObject) {
        *self.pods.entry(workload.namespace.clone()).or_default() += 1;
        if !self.workloads.contains(workload) {
            self.workloads.insert(workload.clone());
        }
    }

    /// A problem whose cause also lists the pods and PVCs that wait, and the workloads that are down.
    pub fn problem(&self, id: ProblemId, cause: &str, claims: usize, view: &dyn ClusterView) -> Problem {
        let pods: u32 = self.pods.values().sum();
        let counts = [(pods as usize, "pod"), (claims, "PVC")].into_iter().filter(|(count, _)| *count > 0);
        let waiting: Vec<String> = counts.map(|(count, noun)| counted(count, noun)).collect();
        let is_down = |workload: &&ProblemObject| {
            workload.get(view).and_then(|stored| PodCounts::of(&stored)).is_some_and(PodCounts::is_down)
        };
        let down: Vec<String> = self.workloads.iter().filter(is_down).map(ProblemObject::to_string).collect();
        let mut cause = cause.to_owned();
        cause.extend((!waiting.is_empty()).then(|| format!("; this affects {}", waiting.join(" and "))));
        cause.extend((!down.is_empty()).then(|| format!("; no pod is ready in {}", some_of(&down))));

        let command = id.object.command("why");
        let mut problem = Problem::new(id.kind, id.object, &cause, command);
        (problem.count, problem.affected_pods) = (pods.max(1), self.pods.clone());
        problem.relate(self.workloads.iter().filter(is_down).chain(&self.workloads).cloned());
        if !down.is_empty() {
            problem.severity = Severity::Critical;
        }

        problem
    }
}

fn some_of(names: &[String]) -> String {
    match names.split_at_checked(MAX_NAMED) {
        Some((named, others)) if !others.is_empty() => format!("{} and {} more", named.join(", "), others.len()),
        _ => names.join(", "),
    }
}

fn condition_if_true<'a>(node: &'a Node, name: &str) -> Option<&'a NodeCondition> {
    node.condition(name).filter(|condition| condition.status == "True")
}

/// Whether a node gets no new pods because of a failure.
fn is_out_of_service(node: &Node) -> bool {
    !node.is_ready() || PRESSURES.iter().any(|(name, ..)| condition_if_true(node, name).is_some())
}

/// Whether these rules need to look at a node.
pub(crate) fn is_suspect(node: &Node) -> bool {
    is_out_of_service(node) || has_network_failure(node) || !unwritable::disks(node).is_empty()
}

fn has_network_failure(node: &Node) -> bool {
    condition_if_true(node, NETWORK_UNAVAILABLE).is_some() || reports_failure(node)
}

/// A ready node's `NetworkUnavailable` condition, unless [`ProblemKind::PodTrafficBlocked`] covers it.
fn network_condition(node: &Node) -> Option<&NodeCondition> {
    let is_blocked = failure_of(node).is_some_and(is_unusable) && node.status().unreachable_peers.is_none();
    if node.is_ready() && !is_blocked { condition_if_true(node, NETWORK_UNAVAILABLE) } else { None }
}

fn is_out_of_contact(node: &Node) -> bool {
    !node.is_ready() && (is_absent(node) || node_loss::is_shut_down(node))
}

/// Whether a node is unreachable or off. Its problem then covers its PVCs too.
pub(crate) fn is_lost(view: &dyn ClusterView, name: &str) -> bool {
    view.get(Kind::Node, name).is_some_and(|stored| stored.as_node().is_some_and(is_out_of_contact))
}

/// The nodes that may have a problem during one evaluation, and the pods that they affect.
pub(crate) struct SuspectNodes<'a> {
    view: &'a dyn ClusterView,
    nodes: BTreeMap<&'a str, (SharedObject, Impact)>,
    /// The results of [`SuspectNodes::ready_since_ms`].
    ready_since_ms: BTreeMap<&'a str, Option<i64>>,
}

impl<'a> SuspectNodes<'a> {
    pub fn read(names: &'a BTreeSet<String>, view: &'a dyn ClusterView) -> SuspectNodes<'a> {
        let nodes = names.iter().filter_map(|name| Some((&**name, (view.get(Kind::Node, name)?, Impact::default()))));
        SuspectNodes { view, nodes: nodes.collect(), ready_since_ms: BTreeMap::new() }
    }

    /// `None` if the node is gone or not ready. The statuses of its pods mean nothing then.
    pub fn ready_since_ms(&mut self, name: &'a str) -> Option<i64> {
        *self.ready_since_ms.entry(name).or_insert_with(|| {
            let stored = self.view.get(Kind::Node, name)?;
            let ready = condition_if_true(stored.as_node()?, "Ready")?;
            Some(ready.last_transition_time.map_or(0, |time| time.unix_ms()))
        })
    }

    /// Counts a pod of this workload for the node's problem.
    pub fn add_impact(&mut self, node: &str, workload: &ProblemObject) {
        if let Some((_, impact)) = self.nodes.get_mut(node) {
            impact.add(workload);
        }
    }

    /// Whether a node gets no new pods because of a failure.
    pub fn is_out_of_service(&self, name: &str) -> bool {
        self.nodes.get(name).and_then(|(stored, _)| stored.as_node()).is_some_and(is_out_of_service)
    }

    /// Whether any node gets no new pods because of a failure.
    pub fn has_out_of_service(&self) -> bool {
        self.nodes.keys().any(|name| self.is_out_of_service(name))
    }

    /// An out-of-service node that matches the pod's selectors, if no working node does.
    pub fn only_matching_node(&self, pod: &Pod) -> Option<String> {
        let allows = |node: &&Node| scheduling::node_matches(pod.spec(), &node.meta().labels, node.name());
        let suspects = self.nodes.values().filter_map(|(stored, _)| stored.as_node());
        let closed = suspects.filter(|node| is_out_of_service(node)).find(allows)?;
        let all = self.view.list(Kind::Node, "");
        all.iter()
            .filter_map(|stored| stored.as_node())
            .filter(allows)
            .all(is_out_of_service)
            .then(|| closed.name().to_owned())
    }

    pub fn report(&self, evaluation: &mut Evaluation) {
        let mut claims: BTreeMap<String, usize> = BTreeMap::new();
        if self.nodes.values().any(|(stored, _)| stored.as_node().is_some_and(|node| !node.is_ready())) {
            for stored in self.view.list(Kind::PersistentVolumeClaim, "") {
                let node = stored.as_claim().and_then(|claim| claim.node()).unwrap_or_default();
                *claims.entry(node.to_owned()).or_default() += 1;
            }
        }

        for (name, (stored, impact)) in &self.nodes {
            let Some(node) = stored.as_node() else { continue };
            let claims = claims.get(*name).copied().unwrap_or(0);
            if node.is_ready() {
                report_pressures(node, impact, evaluation);
            } else {
                report_unready(node, impact, claims, evaluation);
            }

            if is_out_of_contact(node) {
                evaluation.hide(id_of(node, ProblemKind::DiskUnwritable));
            } else {
                crate::unwritable::report(node, impact, claims, evaluation);
            }
        }

        self.report_network(evaluation);
    }

    /// For each workload whose failing nodes all have only tolerated problems, one of those nodes.
    pub fn tolerated_by_workload(&self, evaluation: &Evaluation) -> BTreeMap<ProblemObject, ProblemObject> {
        let mut tolerated: BTreeMap<ProblemObject, ProblemObject> = BTreeMap::new();
        let mut alerting: BTreeSet<&ProblemObject> = BTreeSet::new();
        for (stored, impact) in self.nodes.values() {
            let node = ProblemObject::of(Kind::Node, stored.meta());
            for problem in evaluation.problems_of(&node) {
                if evaluation.is_tolerated(&problem.id) {
                    tolerated.extend(impact.workloads.iter().map(|workload| (workload.clone(), node.clone())));
                } else {
                    alerting.extend(&impact.workloads);
                }
            }
        }

        for workload in alerting {
            tolerated.remove(workload);
        }
        tolerated
    }

    fn suspects(&self) -> impl Iterator<Item = &Node> {
        self.nodes.values().filter_map(|(stored, _)| stored.as_node())
    }

    fn report_network(&self, evaluation: &mut Evaluation) {
        if !self.suspects().any(has_network_failure) {
            return;
        }

        let stored = self.view.list(Kind::Node, "");
        let (away, settled): (Vec<&Node>, Vec<&Node>) =
            stored.iter().filter_map(|stored| stored.as_node()).partition(|node| is_unavailable(node, evaluation));
        let diagnosis = NetworkDiagnosis::new(settled);
        pod_network::report_blocked_nodes(&diagnosis, &away, evaluation);
        self.report_broken_paths(diagnosis.broken_paths(), &away, stored.len(), evaluation);
    }

    /// One node behind a firewall makes every node report a failure, so they are combined into one network problem.
    /// `paths` are those that both ends report as broken.
    fn report_broken_paths(
        &self,
        paths: Option<NetworkFault>,
        away: &[&Node],
        node_count: usize,
        evaluation: &mut Evaluation,
    ) {
        let mut cut: Vec<_> = self.suspects().filter_map(|node| Some((node, network_condition(node)?))).collect();
        let has_conditions = !cut.is_empty();
        let away: BTreeSet<&str> =
            away.iter().flat_map(|node| [Some(node.name()), node.address("InternalIP")]).flatten().collect();

        // A node whose peers are all lost cannot distinguish that from a closed firewall.
        let lost = self.suspects().filter(|node| is_out_of_contact(node)).count();
        let is_alone = lost > 0 && lost + 1 == node_count;
        cut.retain(|(node, _)| !is_alone && !misses_only(node, &away));

        let count = |node: &Node| node.status().unreachable_peers.as_ref().map(|peers| peers.count);
        let worst = cut.iter().max_by_key(|(node, _)| count(node));
        let Some((worst, condition)) = worst else {
            if let Some(paths) = paths {
                let problem = pod_network::network_problem(&paths.cause(), &paths.nodes);
                pod_network::report_paths(&paths, None, problem, evaluation);
            } else if has_conditions {
                evaluation.hide(pod_network::network_problem("", &[]).id);
            }
            return;
        };

        let effect = format!("the node {} does not reach the pods of all nodes: {}", worst.name(), condition.message);
        let nodes: Vec<&Node> = cut.iter().map(|(node, _)| *node).collect();
        let since = cut.iter().filter_map(|(_, cut)| cut.last_transition_time).min_by_key(Time::unix_ms);
        match paths {
            Some(paths) => {
                let paths = NetworkFault { effect, ..paths };
                let problem = pod_network::network_problem(&paths.cause(), &nodes);
                pod_network::report_paths(&paths, since, problem, evaluation);
            }
            None => evaluation.report(since, pod_network::network_problem(&effect, &nodes)),
        }
    }
}

/// Whether the other nodes cannot expect a response from a node's pods. A machine without its agent has no pod network,
/// although it may respond at its own address.
fn is_unavailable(node: &Node, evaluation: &mut Evaluation) -> bool {
    let Some(ready) = condition_if_true(node, "Ready") else { return true };
    let since_ms = ready.last_transition_time.map(|time| time.unix_ms()).filter(|ms| !evaluation.timers.is_ahead(*ms));
    since_ms.is_some_and(|since_ms| !evaluation.is_due_or_requeue_ms(since_ms + PROBED_WITHIN_MS))
}

/// Whether all nodes that `node` cannot reach are in `away`, which has names and addresses.
fn misses_only(node: &Node, away: &BTreeSet<&str>) -> bool {
    let Some(peers) = &node.status().unreachable_peers else { return false };

    let is_complete = usize::try_from(peers.count) == Ok(peers.nodes.len());
    is_complete && peers.nodes.iter().all(|peer| away.contains(peer.as_str()))
}

pub(crate) fn id_of(node: &Node, kind: ProblemKind) -> ProblemId {
    ProblemId { object: ProblemObject::of(Kind::Node, node.meta()), kind }
}

fn report_pressures(node: &Node, impact: &Impact, evaluation: &mut Evaluation) {
    for (name, kind, resource) in PRESSURES {
        if let Some(pressure) = condition_if_true(node, name) {
            let resource = if pressure.reason == INSUFFICIENT_INODES { "inodes" } else { resource };
            let cause = format!("the node has run short of {resource}, and takes no new pods: {}", pressure.message);
            let mut problem = impact.problem(id_of(node, kind), &cause, 0, evaluation.view);
            problem.command = minictl(&["describe", &format!("node/{}", node.name())], "");
            // A full disk soon takes every app with a volume down, and evictions do not shrink a volume.
            if kind == ProblemKind::NodeDiskLow {
                problem.severity = crate::Severity::Critical;
            }
            evaluation.report(pressure.last_transition_time, problem);
        }
    }
}

/// Omits the `--node-grace` that the Ready condition states, because a reader would mistake it for the length of the
/// outage.
fn loss_cause(node: &Node, ready_message: &str) -> String {
    if node.condition("Ready").is_none_or(|ready| ready.reason != "NodeSilent") {
        return ready_message.to_owned();
    }

    let rejection = node_loss::agent_rejection(node)
        .map(|rejection| [node_loss::REJECTION_SEPARATOR, rejection.reason.as_str()].concat());
    format!("the node has not been heard from{}", rejection.unwrap_or_default())
}

fn report_unready(node: &Node, impact: &Impact, claims: usize, evaluation: &mut Evaluation) {
    let ready = node.condition("Ready");
    let (message, changed) = ready.map_or(("", None), |ready| (&ready.message, ready.last_transition_time));
    let (kind, cause, since) = match node_loss::unreachable(node) {
        _ if node_loss::is_marked_silent(node) || node_loss::is_shut_down(node) => {
            (ProblemKind::NodeLost, loss_cause(node, message), changed)
        }
        Some(taint) => {
            (ProblemKind::NodeLost, format!("the node is unreachable, and said last: {message}"), taint.time_added)
        }
        None if ready.is_some_and(|ready| ready.reason == DATASTORE_WENT_BACK) => {
            return report_lost_history(node, message, changed, evaluation);
        }
        None => (ProblemKind::NodeNotReady, format!("the node cannot run pods: {message}"), changed),
    };

    // It is unknown whether the node's other problems are resolved.
    PRESSURES.iter().for_each(|(_, other, _)| evaluation.hide(id_of(node, *other)));

    // `DiskUnwritable` says it better.
    if kind == ProblemKind::NodeNotReady && unwritable::of_node(node).is_some() {
        return evaluation.hide(id_of(node, kind));
    }

    // An administrator has drained this node for maintenance. DaemonSets stay on such a node.
    let is_idle = claims == 0 && impact.workloads.iter().all(|workload| workload.kind == Kind::DaemonSet.name());
    if node.spec().unschedulable && is_idle {
        return [kind].into_iter().chain(kind.counterpart()).for_each(|kind| evaluation.hide(id_of(node, kind)));
    }

    let problem = impact.problem(id_of(node, kind), &cause, claims, evaluation.view);
    // The administrator may uncordon the node while its machine is still booting. A node whose disk works again
    // withdraws its warning just before it reports that it is ready.
    let has_recovered_disk = ready.is_some_and(|ready| ready.reason == DISK_UNWRITABLE);
    if (kind == ProblemKind::NodeLost || has_recovered_disk) && evaluation.may_recover(&id_of(node, kind)) {
        return evaluation.report_pending(since, problem);
    }
    evaluation.report(since, problem);
}

fn report_lost_history(node: &Node, cause: &str, since: Option<Time>, evaluation: &mut Evaluation) {
    let id = id_of(node, ProblemKind::DatastoreWentBack);
    let command = id.object.command("why");

    let mut problem = Problem::new(id.kind, id.object, cause, command);
    problem.remedy = "start the API server with the newer datastore, or restore a newer snapshot with `minictl init \
        --restore FILE`. Otherwise run `minictl node accept --all`, which terminates the \
        pods that the datastore lacks. `minictl volume orphans` then finds the data of lost claims"
        .to_owned();
    evaluation.report(since, problem);
}

/// Reports the scheduler if it is not connected, or if it has not processed the pods in `impact` since `since_ms`.
pub(crate) fn report_scheduler(impact: &Impact, since_ms: Option<i64>, evaluation: &mut Evaluation) {
    // A cluster without nodes may serve only the API.
    let is_absent = evaluation.facts.has_scheduler == Some(false) && !evaluation.view.list(Kind::Node, "").is_empty();
    let cause = match since_ms {
        _ if is_absent => "no scheduler is connected, so new pods get no node",
        Some(_) => "no scheduler looks at new pods, so they get no node",
        None => return,
    };

    let id = ProblemId { object: ProblemObject::of_cluster("Scheduler", ""), kind: ProblemKind::NoScheduler };
    // Even a healthy scheduler often has a new pod that it has not processed yet.
    if !is_absent
        && let Some(since_ms) = since_ms
        && !evaluation.is_due(id.kind, since_ms)
    {
        if evaluation.has_passed(since_ms, NORMAL_SCHEDULING_S) {
            let problem = scheduler_problem(impact, id.clone(), cause, evaluation.view);
            evaluation.report_pending(Some(Time::from_unix_ms(since_ms)), problem);
        }
        return evaluation.mark_uncertain(id);
    }

    let earliest_ms = evaluation
        .since_ms(&id, evaluation.facts.scheduler_left_at.filter(|_| is_absent))
        .min(since_ms.unwrap_or(i64::MAX));
    evaluation.report(Some(Time::from_unix_ms(earliest_ms)), scheduler_problem(impact, id, cause, evaluation.view));
}

fn scheduler_problem(impact: &Impact, id: ProblemId, cause: &str, view: &dyn ClusterView) -> Problem {
    let command = minictl(&["get", "pods", "-A", "--field-selector", "status.phase=Pending"], "");
    Problem { command, ..impact.problem(id, cause, 0, view) }
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::UnreachablePeers;

    use super::*;

    #[test]
    fn only_a_complete_list_of_absent_peers_excuses_a_node() {
        for (peer, count, expected) in [("a", 1, true), ("b", 1, false), ("a", 2, false)] {
            let mut node = Node::default();
            node.status_mut().unreachable_peers = Some(Box::new(UnreachablePeers { nodes: vec![peer.into()], count }));

            assert_eq!(misses_only(&node, &BTreeSet::from(["a"])), expected, "{peer} {count}");
        }
    }
}
