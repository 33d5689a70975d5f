//! The suggested fixes (*remedies*) that `minictl why` shows for an unschedulable pod. An [`Explanation`] says why each
//! node is unsuitable. This module adds a change that would make the pod fit there: evicting pods, freeing resources,
//! or a different label, toleration or affinity term.
//!
//! Finding the pods to evict takes a preemption dry run per node. Dry runs are slow, so their number is limited.
//!
//! [`Core`] is the scheduler's in-memory model of the cluster, and a `class` holds the requirements that identical pods
//! share. The *gateway* is each node's built-in ingress proxy.

use minipod_proto::encryption::NETWORK_UNAVAILABLE_TAINT;
use minipod_proto::resources::{Shortfall, amount_text};
use minipod_proto::scheduling;
use minipod_proto::v1::NodeSelectorRequirement;

use super::core::Core;
use super::equivalence_class::EquivalenceClass;
use super::explain::{Explanation, NodeReason, Reason};
use super::requirements::{NodeInfo, Placement, Term, Who};
use super::static_filters::StaticReason;
use super::{NodeId, PodId};

/// Maximum number of dry runs for one pod. A dry run takes about a microsecond for each pod on the node and each rule.
const MAX_TRIED_NODES: usize = 2000;
/// Maximum number of pods in all dry runs together. This many take tens of milliseconds. The first node with pods is
/// tried even if it alone exceeds the limit.
const MAX_TRIED_PODS: usize = 20_000;

/// A node to search for pods to evict. Nodes with the smallest resource shortfall sort first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct EvictionCandidate {
    /// The shortfall of the scarcest resource, in thousandths of the request.
    lack: i64,
    /// Position of the node in the explanation.
    pub(super) index: usize,
    pub(super) node: NodeId,
}

/// The change that would make a pod fit on one node.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Remedy {
    /// The advice for users; empty if the scheduler has none.
    pub text: String,
    /// The pods whose eviction would be enough, the most important one first.
    pub evict: Vec<PodId>,
    /// Whether the scheduler may evict these pods itself: all have a lower priority, and the pod may preempt.
    pub by_preemption: bool,
}

impl Core {
    /// Returns a remedy for every node in an explanation, and the number of nodes that it searched for pods to evict.
    pub fn remedies(&self, pod: PodId, explanation: &Explanation) -> (Vec<Remedy>, usize) {
        let mut all = Vec::with_capacity(explanation.nodes.len());
        let mut candidates = Vec::new();
        for (index, verdict) in explanation.nodes.iter().enumerate() {
            let (remedy, candidate) = self.remedy_for_node(pod, index, verdict);
            all.push(remedy);
            candidates.extend(candidate);
        }

        let candidates = self.best_candidates(candidates);
        for candidate in &candidates {
            if let Some(remedy) = all.get_mut(candidate.index) {
                self.find_victims(pod, candidate, remedy);
            }
        }

        (all, candidates.len())
    }

    /// Returns a remedy for one node, and an eviction candidate if evicting pods there may help.
    pub(super) fn remedy_for_node(
        &self,
        pod: PodId,
        index: usize,
        verdict: &NodeReason,
    ) -> (Remedy, Option<EvictionCandidate>) {
        let (Some(entry), Some(reason), Some(node)) = (self.entry(pod), &verdict.reason, self.node_id(&verdict.node))
        else {
            return (Remedy::default(), None);
        };
        let class = self.class(entry.class);
        let text = self.advice(class, node, reason);
        let eviction_may_help = reason.helps_to_evict() && !self.is_too_small(class, node);
        let candidate = eviction_may_help.then(|| EvictionCandidate { lack: lack(reason), index, node });
        (Remedy { text, ..Remedy::default() }, candidate)
    }

    /// Sorts the candidates, the most promising first, and drops those beyond `MAX_TRIED_NODES` and `MAX_TRIED_PODS`.
    pub(super) fn best_candidates(&self, mut candidates: Vec<EvictionCandidate>) -> Vec<EvictionCandidate> {
        candidates.sort_unstable();
        let mut pods = 0;
        let within = candidates.iter().take(MAX_TRIED_NODES).take_while(|candidate| {
            let before = pods;
            pods += self.pods_on(candidate.node);
            before == 0 || pods <= MAX_TRIED_PODS
        });
        let tried = within.count();
        candidates.truncate(tried);
        candidates
    }

    /// Number of pods on a node.
    pub(super) fn pods_on(&self, node: NodeId) -> usize {
        self.nodes.pods.get(node as usize).map_or(0, |pods| pods.len())
    }

    /// Looks for the pods to evict on a node, and adds them to the remedy.
    pub(super) fn find_victims(&self, pod: PodId, candidate: &EvictionCandidate, remedy: &mut Remedy) {
        let Some(entry) = self.entry(pod).filter(|_| self.nodes.alive.contains(candidate.node)) else { return };
        let class = self.class(entry.class);

        // Use a priority above all real ones, because the user can evict any pod, not only preemptible ones.
        let Some(preemption) = self.victims_below(class, i64::from(i32::MAX) + 1, candidate.node) else { return };
        let lower =
            |pod: &PodId| self.pod(*pod).is_some_and(|info| info.requirements.priority < class.requirements.priority);
        remedy.by_preemption = class.requirements.preempts && preemption.victims.iter().all(lower);
        if preemption.violations > 0 {
            remedy.text += &format!(" ({} of these ends would violate a disruption budget)", preemption.violations);
        }

        remedy.evict = preemption.victims;
    }

    fn is_too_small(&self, class: &EquivalenceClass, node: NodeId) -> bool {
        class.requests.iter().any(|(resource, amount)| self.allocatable(*resource, node) < *amount)
    }

    fn allocatable(&self, resource: usize, node: NodeId) -> i64 {
        self.nodes.columns[resource].allocatable.get(node as usize).copied().unwrap_or(0)
    }

    /// A node's allocatable amount of a resource (CPU in millicores); 0 if the node or the resource is unknown.
    pub fn allocatable_of(&self, node: &str, resource: &str) -> i64 {
        let column = self.nodes.columns.iter().position(|column| column.name == resource);
        column.zip(self.node_id(node)).map_or(0, |(column, node)| self.allocatable(column, node))
    }

    fn advice(&self, class: &EquivalenceClass, node: NodeId, reason: &Reason) -> String {
        match reason {
            Reason::Static(static_reason) => match self.nodes.info.get(node as usize).and_then(Option::as_ref) {
                Some(info) => static_advice(static_reason, &class.requirements.placement, info),
                None => String::new(),
            },
            Reason::DataOn(_) | Reason::Volumes(_) => String::new(),
            Reason::Reserved => {
                format!("it waits until the nodes are free again that are held for {}", self.reservation_owner_names())
            }
            Reason::Port(port) => format!("free host port {port}"),
            Reason::GatewayPort(_) => {
                "use an Ingress, or keep the gateway off this node with its setting node-label".into()
            }
            Reason::Insufficient(all) => self.free_advice(all, node),
            Reason::NoLabel(key) => format!("give the node a label {key}"),
            Reason::Spread { key, .. } => format!("pods in emptier domains of {key} first, or end some of them here"),
            Reason::Affinity { key, domain } => {
                let term = class.requirements.affinity.iter().find(|term| term.topology_key == *key);
                format!(
                    "a pod with {} in {key}={domain}",
                    term.map_or_else(String::new, |term| selector_text(&term.who))
                )
            }
            Reason::AntiAffinity { key, domain } => {
                anti_affinity_advice(&class.requirements.anti_affinity, key, domain)
            }
        }
    }

    /// Formats the long-waiting pods for which the scheduler keeps nodes free, as in `default/a and 3 more`.
    fn reservation_owner_names(&self) -> String {
        let keys = self.reservation_owners().iter().filter_map(|uid| self.pod_by_uid(uid));
        let mut keys = keys.map(super::requirements::PodInfo::key);
        let first = keys.next().unwrap_or_else(|| "a pod that has waited longer".to_owned());
        match keys.count() {
            0 => first,
            more => format!("{first} and {more} more"),
        }
    }

    fn free_advice(&self, all: &[Shortfall], node: NodeId) -> String {
        let name = self.nodes.name(node);
        let parts = all.iter().map(|short| {
            let size = self.allocatable_of(name, &short.resource);
            let text = |amount| amount_text(&short.resource, amount);
            if size < short.requested {
                let has = text(size);
                let asks = text(short.requested);
                return format!(
                    "no end of pods helps: all of the node is {has} {}, the pod asks for {asks}",
                    short.resource
                );
            }
            format!("free {} {}", text(short.requested.saturating_sub(short.free)), short.resource)
        });
        parts.collect::<Vec<_>>().join(", ")
    }
}

/// The shortfall of the scarcest resource, in thousandths of the request.
fn lack(reason: &Reason) -> i64 {
    let Reason::Insufficient(all) = reason else { return 0 };
    let share = |short: &Shortfall| {
        let missing = i128::from(short.requested) - i128::from(short.free);
        i64::try_from(missing * 1000 / i128::from(short.requested.max(1))).unwrap_or(i64::MAX)
    };
    all.iter().map(share).max().unwrap_or(0)
}

fn anti_affinity_advice(own: &[Term], key: &str, domain: &str) -> String {
    match own.iter().find(|term| term.topology_key == key) {
        Some(term) => {
            format!("no pod with {} in {key}={domain}: the pod's own anti-affinity", selector_text(&term.who))
        }
        None => format!("the anti-affinity of a pod in {key}={domain} keeps this one away"),
    }
}

fn selector_text(who: &Who) -> String {
    match &who.labels {
        None => "no labels at all (the term has no selector)".to_owned(),
        Some(labels) if labels.is_everything() => "any labels".to_owned(),
        Some(labels) => format!("labels {labels}"),
    }
}

fn static_advice(reason: &StaticReason, placement: &Placement, node: &NodeInfo) -> String {
    match reason {
        StaticReason::NotReady => format!("see minictl describe node {}", node.name),
        StaticReason::Unschedulable => format!("minictl uncordon {}", node.name),
        StaticReason::Taint(taint) if taint.starts_with(NETWORK_UNAVAILABLE_TAINT) => {
            format!("a working pod network on the node: see minictl why node/{}", node.name)
        }
        StaticReason::Taint(taint) => match missing_resource(taint) {
            Some(what) => format!("{what}: the taint goes when the node has room again"),
            None => format!("a toleration of {taint}"),
        },
        StaticReason::Selector => describe_mismatch(placement, node),
    }
}

/// Advice for a taint that signals resource pressure on the node; `None` for other taints. The advice does not suggest
/// a toleration, because an additional pod would make the shortage worse.
fn missing_resource(taint: &str) -> Option<&'static str> {
    let (key, _) = taint.strip_prefix("node.kubernetes.io/")?.split_once([':', '='])?;
    match key {
        "disk-pressure" => Some("free disk space on the node"),
        "memory-pressure" => Some("free memory on the node"),
        "pid-pressure" => Some("fewer processes on the node"),
        _ => None,
    }
}

/// Describes the node label or name that the pod requires, and the node's actual value.
fn describe_mismatch(placement: &Placement, node: &NodeInfo) -> String {
    let spec = &placement.spec;
    let found = |key: &str| match node.labels.get(key) {
        Some(value) => format!("the node has {key}={value}"),
        None => format!("the node has no label {key}"),
    };
    if let Some((key, value)) = spec.node_selector.iter().find(|(key, value)| node.labels.get(*key) != Some(*value)) {
        return format!("nodeSelector wants {key}={value}, {}", found(key));
    }

    let terms = scheduling::required_node_affinity(spec).map_or(&[][..], |selector| &selector.node_selector_terms);
    // The term with the fewest mismatches is the most useful to report.
    let failing = terms.iter().map(|term| {
        let labels = term.match_expressions.iter().filter(|one| !scheduling::requirement_matches(one, &node.labels));
        let fields = term.match_fields.iter().filter(|one| !scheduling::field_matches(one, &node.name));
        labels.chain(fields).collect::<Vec<&NodeSelectorRequirement>>()
    });
    let nearest = failing.filter(|failing| !failing.is_empty()).min_by_key(Vec::len);
    match nearest.as_ref().and_then(|failing| failing.first()) {
        Some(one) if one.key == scheduling::FIELD_NODE_NAME => format!("node affinity wants {}", requirement(one)),
        Some(one) => format!("node affinity wants {}, {}", requirement(one), found(&one.key)),
        None => "no term of the required node affinity can match any node".to_owned(),
    }
}

fn requirement(one: &NodeSelectorRequirement) -> String {
    match one.values.as_slice() {
        [] => format!("{} {}", one.key, one.operator),
        values => format!("{} {} ({})", one.key, one.operator, values.join(",")),
    }
}
