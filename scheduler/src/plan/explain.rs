//! Explains why a pod is unschedulable: for each node, the first filter that fails, with the exact shortfall.
//!
//! A node's *domain* is all nodes with the same value for a topology key, such as `zone`. An [`EquivalenceClass`] holds
//! the scheduling requirements that a set of identical pods share. [`Core`] is the scheduler's in-memory model of the
//! cluster.

use std::collections::BTreeMap;
use std::fmt;

use minipod_proto::resources::{Shortfall, amount_text};
use minipod_proto::rules::Bounds;

use super::core::Core;
use super::equivalence_class::{EquivalenceClass, Rule};
use super::static_filters::{self, StaticReason};
use super::topology::NO_DOMAIN;
use super::{NodeId, PodId};

/// In a cluster of up to this many nodes, a summary lists each node. In a larger cluster, it counts the nodes for each
/// kind of reason.
const MAX_NAMED_NODES: usize = 8;

/// Why a pod cannot be placed on a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reason {
    /// A reason that does not depend on other pods: the node is not ready, is cordoned, or its labels or taints exclude
    /// the pod.
    Static(StaticReason),
    /// One of the pod's PVCs is a node-local directory on this other node.
    DataOn(String),
    /// The pod's volumes are not available on the node. The string gives the reason.
    Volumes(String),
    /// The scheduler is keeping the node free for a long-waiting pod or pod group (gang).
    Reserved,
    /// Another pod uses this host port, as `port/protocol`.
    Port(String),
    /// The node's gateway (minipod's built-in ingress proxy) listens on this host port.
    GatewayPort(i32),
    /// The node has insufficient free capacity for these resources.
    Insufficient(Vec<Shortfall>),
    /// The node has no label with this topology key.
    NoLabel(String),
    /// The pod would violate a spread constraint.
    Spread {
        /// The topology key.
        key: String,
        /// Value of this label on the node.
        domain: String,
        /// Number of matching pods in the domain.
        count: i64,
        /// Maximum number of matching pods in the domain before this pod is added.
        limit: i64,
    },
    /// No pod in the node's domain satisfies the required affinity.
    Affinity {
        /// The topology key.
        key: String,
        /// Value of this label on the node.
        domain: String,
    },
    /// An anti-affinity forbids this pod in the node's domain: either its own, or that of a pod in the domain.
    AntiAffinity {
        /// The topology key.
        key: String,
        /// Value of this label on the node.
        domain: String,
    },
}

impl fmt::Display for StaticReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            StaticReason::NotReady => f.write_str("not ready"),
            StaticReason::Unschedulable => f.write_str("marked unschedulable"),
            StaticReason::Taint(taint) => write!(f, "taint {taint} is not tolerated"),
            StaticReason::Selector => f.write_str("labels do not match the pod's node selector or affinity"),
        }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Reason::Static(reason) => reason.fmt(f),
            Reason::DataOn(node) => write!(f, "the data of its volume is on {node}"),
            Reason::Volumes(why) => f.write_str(why),
            Reason::Reserved => f.write_str("reserved for a pod or group that has waited longer"),
            Reason::Port(port) => write!(f, "host port {port} is taken"),
            Reason::GatewayPort(port) => write!(f, "the gateway has host port {port}/TCP"),
            Reason::Insufficient(all) => {
                let shortfalls: Vec<String> = all.iter().map(ToString::to_string).collect();
                f.write_str(&shortfalls.join(", "))
            }
            Reason::NoLabel(key) => write!(f, "has no label {key}"),
            Reason::Spread { key, domain, count, limit } => {
                write!(f, "{key}={domain} has {count} such pods, maxSkew allows {limit} there before this one")
            }
            Reason::Affinity { key, domain } => write!(f, "no pod that the affinity asks for in {key}={domain}"),
            Reason::AntiAffinity { key, domain } => write!(f, "anti-affinity with a pod in {key}={domain}"),
        }
    }
}

impl Reason {
    /// The reason as text without node-specific numbers and values, so that nodes with the same kind of reason can be
    /// counted together.
    pub fn kind(&self) -> String {
        match self {
            Reason::Insufficient(all) => {
                let names: Vec<&str> = all.iter().map(|short| short.resource.as_str()).collect();
                format!("too little {}", names.join(" and "))
            }
            Reason::Spread { key, .. } => format!("maxSkew of {key} is reached"),
            Reason::Affinity { key, .. } => format!("no pod that the affinity asks for in the same {key}"),
            Reason::AntiAffinity { key, .. } => format!("anti-affinity within the same {key}"),
            other => other.to_string(),
        }
    }

    /// The reason as kube-scheduler phrases it. Empty if it has no single equivalent phrase.
    fn kubernetes_phrases(&self) -> Vec<String> {
        let phrase = match self {
            Reason::Insufficient(all) => {
                let phrase = |short: &Shortfall| match short.resource.as_str() {
                    "pods" => "Too many pods".to_owned(),
                    resource => format!("Insufficient {resource}"),
                };
                return all.iter().map(phrase).collect();
            }
            Reason::Volumes(_) | Reason::Reserved | Reason::NoLabel(_) => return Vec::new(),
            // In Kubernetes, a node that is not ready has a taint.
            Reason::Static(StaticReason::NotReady | StaticReason::Taint(_)) => "had untolerated taint(s)",
            Reason::Static(StaticReason::Unschedulable) => "were unschedulable",
            Reason::Static(StaticReason::Selector) => "didn't match Pod's node affinity/selector",
            Reason::DataOn(_) => "didn't match PersistentVolume's node affinity",
            Reason::Port(_) | Reason::GatewayPort(_) => "didn't have free ports for the requested pod ports",
            Reason::Spread { .. } => "didn't match pod topology spread constraints",
            Reason::Affinity { .. } => "didn't match pod affinity rules",
            Reason::AntiAffinity { .. } => "didn't match pod anti-affinity rules",
        };
        vec![format!("node(s) {phrase}")]
    }

    /// Whether evicting pods from the node might make the pod fit.
    pub fn helps_to_evict(&self) -> bool {
        match self {
            Reason::Static(_)
            | Reason::DataOn(_)
            | Reason::Volumes(_)
            | Reason::Reserved
            | Reason::GatewayPort(_)
            | Reason::NoLabel(_)
            | Reason::Affinity { .. } => false,
            Reason::Port(_) | Reason::Insufficient(_) | Reason::Spread { .. } | Reason::AntiAffinity { .. } => true,
        }
    }
}

/// The filter result for one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeReason {
    /// Name of the node.
    pub node: String,
    /// Why the node is unsuitable; `None` if the pod fits there.
    pub reason: Option<Reason>,
}

/// Why a pod is pending.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Explanation {
    /// Names of the pod's scheduling gates. If there are any, the message mentions only the gates.
    pub gates: Vec<String>,
    /// All nodes, sorted by name.
    pub nodes: Vec<NodeReason>,
}

impl Explanation {
    /// Creates an explanation, with the nodes sorted by name.
    pub(super) fn new(gates: Vec<String>, mut nodes: Vec<NodeReason>) -> Explanation {
        nodes.sort_unstable_by(|left, right| left.node.cmp(&right.node));
        Explanation { gates, nodes }
    }

    /// Number of nodes that the pod may use.
    pub fn available(&self) -> usize {
        self.nodes.iter().filter(|node| node.reason.is_none()).count()
    }

    /// The message for the pod's condition and event. It starts with Kubernetes' summary, because tools search it for
    /// phrases such as `Insufficient cpu`.
    pub fn condition_message(&self) -> String {
        let mut counts: BTreeMap<String, usize> = BTreeMap::new();
        for phrase in self.nodes.iter().filter_map(|node| node.reason.as_ref()).flat_map(Reason::kubernetes_phrases) {
            *counts.entry(phrase).or_default() += 1;
        }
        let phrases: Vec<String> = counts.iter().map(|(phrase, count)| format!("{count} {phrase}")).collect();
        let mut message = String::new();
        // A write to a String cannot fail.
        let _ = self.write(&mut message, &phrases.join(", "));
        message
    }

    /// Writes the number of available nodes, then `summary` unless it is empty, and then the reasons.
    fn write(&self, f: &mut impl fmt::Write, summary: &str) -> fmt::Result {
        if !self.gates.is_empty() {
            return write!(f, "scheduling gates are closed: {}", self.gates.join(", "));
        }
        if self.nodes.is_empty() {
            return f.write_str("there are no nodes: minipod-nodeagent makes a machine one");
        }

        write!(f, "{}/{} nodes are available", self.available(), self.nodes.len())?;
        let mut separator = ": ";
        if !summary.is_empty() {
            write!(f, "{separator}{summary}")?;
            separator = "; ";
        }

        let reasons = self.nodes.iter().filter_map(|node| Some((&node.node, node.reason.as_ref()?)));
        if self.nodes.len() <= MAX_NAMED_NODES {
            for (node, reason) in reasons {
                write!(f, "{separator}{node}: {reason}")?;
                separator = "; ";
            }
            return Ok(());
        }

        let mut kinds: BTreeMap<String, (usize, Option<Shortfall>)> = BTreeMap::new();
        for (_, reason) in reasons {
            let entry = kinds.entry(reason.kind()).or_default();
            entry.0 += 1;
            if let Reason::Insufficient(all) = reason
                && let Some(first) = all.first()
            {
                let missing = |short: &Shortfall| short.requested.saturating_sub(short.free);
                if entry.1.as_ref().is_none_or(|least| missing(first) < missing(least)) {
                    entry.1 = Some(first.clone());
                }
            }
        }

        let mut kinds: Vec<_> = kinds.into_iter().collect();
        kinds.sort_by(|(left, (left_count, _)), (right, (right_count, _))| {
            right_count.cmp(left_count).then_with(|| left.cmp(right))
        });
        for (kind, (count, least)) in kinds {
            write!(f, "{separator}{count}: {kind}")?;
            if let Some(least) = least {
                let missing = least.requested.saturating_sub(least.free);
                write!(f, " ({} short by {} at the best)", least.resource, amount_text(&least.resource, missing))?;
            }
            separator = "; ";
        }

        Ok(())
    }
}

impl fmt::Display for Explanation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write(f, "")
    }
}

impl Core {
    /// Finds the first failed filter for each node, with the current state of the cluster.
    pub fn explain(&self, pod: PodId) -> Explanation {
        let Some(entry) = self.entry(pod) else { return Explanation::default() };
        let class = self.class(entry.class);
        let gates = entry.info.gates.clone();
        let nodes = self.nodes.alive.iter().map(|node| self.evaluate_node(class, pod, node)).collect();
        Explanation::new(gates, nodes)
    }

    /// Ids of all nodes.
    pub(super) fn alive(&self) -> Vec<NodeId> {
        self.nodes.alive.iter().collect()
    }

    /// Finds the first failed filter for one node, with the current state of the cluster. `None` if the node or the pod
    /// has been deleted.
    pub(super) fn explain_on(&self, pod: PodId, node: NodeId) -> Option<NodeReason> {
        let class = self.class(self.entry(pod)?.class);
        self.nodes.alive.contains(node).then(|| self.evaluate_node(class, pod, node))
    }

    fn evaluate_node(&self, class: &EquivalenceClass, pod: PodId, node: NodeId) -> NodeReason {
        let reserved = self.nodes_reserved_for_others(pod).is_some_and(|reserved_nodes| reserved_nodes.contains(node));
        let reason = self.reason(class, node).or(reserved.then_some(Reason::Reserved));
        NodeReason { node: self.nodes.name(node).to_owned(), reason }
    }

    /// The first reason why a pod of the class cannot be placed on the node; `None` if there is none. Ignores node
    /// reservations.
    pub(super) fn reason(&self, class: &EquivalenceClass, node: NodeId) -> Option<Reason> {
        let info = self.nodes.info.get(node as usize).and_then(Option::as_ref)?;
        if let Some(other) = class.requirements.data_nodes.iter().find(|name| name.as_str() != &*info.name) {
            return Some(Reason::DataOn(other.clone()));
        }
        if let Some(why) = class.requirements.volume_conflicts.as_ref().and_then(|all| all.get(&*info.name)) {
            return Some(Reason::Volumes(why.clone()));
        }
        if let Err(reason) = static_filters::evaluate(&class.requirements.placement, info) {
            return Some(Reason::Static(reason));
        }
        if let Some(port) = class.requirements.web_ports().find(|port| info.gateway_ports.contains(port)) {
            return Some(Reason::GatewayPort(port));
        }
        if let Some(port) = self.nodes.port_conflict(node, &class.requirements.ports) {
            return Some(Reason::Port(format!("{}/{}", port.port, port.protocol)));
        }

        let short: Vec<Shortfall> = class
            .requests
            .iter()
            .filter_map(|(resource, requested)| {
                let column = &self.nodes.columns[*resource];
                let free = column.free[node as usize];
                (*requested > free).then(|| Shortfall { resource: column.name.clone(), requested: *requested, free })
            })
            .collect();
        if !short.is_empty() {
            return Some(Reason::Insufficient(short));
        }

        self.domain_reason(class, node)
    }

    /// Finds the first failed filter for a node among the inter-pod rules.
    pub(super) fn domain_reason(&self, class: &EquivalenceClass, node: NodeId) -> Option<Reason> {
        let topology = &self.topology;
        let no_pod_matches = Core::affinity_counters(class).all(|counter| topology.counters[counter].total == 0);

        // Spread constraints come before affinity, as in Kubernetes.
        let spread_first = |rule: &Rule| u8::from(!matches!(rule, Rule::Spread(_)));
        let mut checks: Vec<_> = class.checks.iter().collect();
        checks.sort_by_key(|check| spread_first(&check.rule));
        checks.into_iter().find_map(|check| {
            let counter = &topology.counters[check.counter];
            let key = &topology.keys[counter.key];
            let domain = key.domain(node);
            let count = counter.count(domain);
            let name = || key.name.clone();
            let value = || key.value(domain).to_owned();

            match &check.rule {
                Rule::AntiAffinity if domain != NO_DOMAIN && count > 0 => {
                    Some(Reason::AntiAffinity { key: name(), domain: value() })
                }
                Rule::AntiAffinity => None,
                _ if domain == NO_DOMAIN => Some(Reason::NoLabel(name())),
                Rule::Affinity if count > 0 || (class.matches_own_affinity && no_pod_matches) => None,
                Rule::Affinity => Some(Reason::Affinity { key: name(), domain: value() }),
                Rule::Spread(spread) => {
                    let limit = Bounds::skew(spread, counter.domains, counter.least()).most;
                    (count > limit).then(|| Reason::Spread { key: name(), domain: value(), count, limit })
                }
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_condition_has_the_phrases_that_tools_match_on() {
        let short = |resources: &[&str]| {
            let of = |name: &&str| Shortfall { resource: (*name).to_owned(), requested: 2, free: 1 };
            Reason::Insufficient(resources.iter().map(of).collect())
        };

        let taint = Reason::Static(StaticReason::Taint("a:NoSchedule".to_owned()));
        for (reasons, start) in [
            (vec![short(&["cpu", "memory"]), short(&["cpu"])], "2 Insufficient cpu, 1 Insufficient memory; n0: cpu"),
            (vec![short(&["pods", "a.io/gpu"])], "1 Insufficient a.io/gpu, 1 Too many pods; n0: pods short"),
            (vec![taint, Reason::Static(StaticReason::NotReady)], "2 node(s) had untolerated taint(s); n0: taint"),
            (vec![Reason::Static(StaticReason::Selector)], "1 node(s) didn't match Pod's node affinity/selector; n0"),
            (vec![Reason::GatewayPort(80), Reason::Reserved], "1 node(s) didn't have free ports for the requested pod"),
            (vec![Reason::Reserved], "n0: reserved"),
            (vec![short(&["cpu"]); 9], "9 Insufficient cpu; 9: too little cpu"),
        ] {
            let wanted = format!("0/{} nodes are available: {start}", reasons.len());
            let on_node = |(index, reason)| NodeReason { node: format!("n{index}"), reason: Some(reason) };
            let why = Explanation::new(Vec::new(), reasons.into_iter().enumerate().map(on_node).collect());
            assert!(why.condition_message().starts_with(&wanted), "{}", why.condition_message());
        }
    }
}
