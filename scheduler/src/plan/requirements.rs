//! The scheduling-relevant fields of pods ([`Requirements`]) and nodes ([`NodeInfo`]), parsed once from the API types.
//!
//! Pods with identical requirements form an equivalence class, and share the preparation of the node search. A cluster
//! with a hundred thousand pods typically has a few hundred classes.

use std::collections::BTreeMap;
use std::sync::Arc;

use minipod_proto::Resource;
use minipod_proto::resources::{self, ResourceError, Resources};
use minipod_proto::rules::{RuleError, Rules};
use minipod_proto::v1::{self, Node, Pod, PodSpec, Taint};

// The API server checks bindings with the same types, so it interprets a pod's rules exactly as the scheduler does.
// `Who` is a rule's pod selector, and `Inclusion` selects the nodes that a spread constraint counts.
pub use minipod_proto::rules::{Inclusion, Placement, Spread, Term, Who};

/// Annotation: the name of the group (gang) that a pod belongs to, within its namespace.
pub const GROUP: &str = "minipod.dev/pod-group";
/// Annotation: how many pods of the group must be placed together for any of them to be placed.
pub const GROUP_MIN_COUNT: &str = "minipod.dev/pod-group-min-count";

/// An annotation that exists only on the scheduler's own copy of a pod: a space-separated list of the nodes that hold
/// its node-local volumes. No stored pod can have an annotation with this name.
pub const DATA_NODES: &str = "nodes with data";
/// Another such annotation: the pod's [`VolumeConflicts`], as JSON.
pub const VOLUME_CONFLICTS: &str = "nodes without volumes";

/// The nodes on which a pod's volumes are unavailable, each with the reason.
pub type VolumeConflicts = BTreeMap<String, String>;

/// Larger amounts of a resource are capped at this limit. It is more than any node has, and the sum of two thousand
/// such amounts still fits in an `i64`.
pub const AMOUNT_LIMIT: i64 = 1 << 52;

/// CPU that scoring assumes for a pod that requests none, in millicores. Otherwise such pods would all go to one node.
const ASSUMED_CPU_MILLI: i64 = 100;
/// Memory that scoring assumes for a pod that requests none, in bytes.
const ASSUMED_MEMORY: i64 = 200 * 1024 * 1024;

/// A pod or node that validation should have rejected.
#[derive(Debug, thiserror::Error)]
pub enum RequirementsError {
    /// A quantity is invalid.
    #[error("{object}: {source}")]
    Resources {
        /// The pod or node, such as `pod default/web`.
        object: String,
        /// The error in the quantity.
        source: ResourceError,
    },
    /// An inter-pod rule is invalid.
    #[error(transparent)]
    Rule(#[from] RuleError),
    /// The group's minimum count is not an integer from 1 to 100,000.
    #[error("pod {pod}: annotation {GROUP_MIN_COUNT} is {value:?}: want a whole number from 1 to 100000")]
    MinCount {
        /// The pod, as `namespace/name`.
        pod: String,
        /// The value of the annotation.
        value: String,
    },
}

/// A host port that a pod uses.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct HostPort {
    /// TCP, UDP or SCTP.
    pub protocol: String,
    /// The port number.
    pub port: i32,
    /// The host IP. `0.0.0.0` means all addresses.
    pub ip: String,
}

impl HostPort {
    /// Whether two pods with these ports cannot run on one node.
    pub fn conflicts(&self, other: &HostPort) -> bool {
        let any = |port: &HostPort| port.ip == "0.0.0.0";
        self.protocol == other.protocol && self.port == other.port && (self.ip == other.ip || any(self) || any(other))
    }
}

/// Everything about a pod that matters for its placement.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Requirements {
    /// The pod's namespace, which selectors of other pods may match.
    pub namespace: String,
    /// The pod's labels, which selectors of other pods may match.
    pub labels: BTreeMap<String, String>,
    /// The effective non-zero requests, by resource name, including `pods: 1`. CPU is in millicores.
    pub requests: Vec<(String, i64)>,
    /// CPU (millicores) and memory (bytes) for scoring: the requests, or a small default where the pod requests none.
    pub weight: [i64; 2],
    /// The pod's host ports.
    pub ports: Vec<HostPort>,
    /// The pod's node selector, node affinity and tolerations.
    pub placement: Placement,
    /// The nodes that hold the pod's node-local volumes, for explanations. `placement` already requires them.
    pub data_nodes: Vec<String>,
    /// Nodes that the pod's volumes rule out. Kept apart from `placement`, because spread constraints still count them.
    pub volume_conflicts: Option<Arc<VolumeConflicts>>,
    /// Required affinity: the node's topology domains must have pods that match all of these terms.
    pub affinity: Vec<Term>,
    /// Required anti-affinity.
    pub anti_affinity: Vec<Term>,
    /// Preferred affinity (positive weight) and anti-affinity (negative).
    pub preferred: Vec<(i64, Term)>,
    /// Topology spread constraints.
    pub spread: Vec<Spread>,
    /// The scheduler places pods of higher priority first. Such pods may preempt pods of lower priority.
    pub priority: i32,
    /// Whether the pod may preempt others.
    pub preempts: bool,
}

/// A pod's membership in a gang.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct PodGroup {
    /// Name within the namespace.
    pub name: String,
    /// Number of members that must be placed together before any of them is bound.
    pub min_count: u32,
}

/// A pod as the scheduler sees it.
#[derive(Debug, Clone)]
pub struct PodInfo {
    /// metadata.uid.
    pub uid: Arc<str>,
    /// metadata.name.
    pub name: Arc<str>,
    /// spec.schedulerName.
    pub scheduler: Arc<str>,
    /// metadata.resourceVersion.
    pub revision: i64,
    /// The node that the pod is bound to.
    pub node: Option<Arc<str>>,
    /// status.nominatedNodeName: the node on which pods are being preempted for this pod.
    pub nominated: Option<Arc<str>>,
    /// metadata.creationTimestamp, in milliseconds since the Unix epoch.
    pub created_ms: i64,
    /// The pod's sequence number in the watch; 0 if unknown. The scheduling queue keeps a pod's first value.
    pub arrival: u64,
    /// The uid of the pod's ReplicaSet, ReplicationController or StatefulSet.
    pub owner: Option<Arc<str>>,
    /// status.startTime, or else the creation time, in milliseconds since the Unix epoch. Preemption spares the pods
    /// that have run longest.
    pub started_ms: i64,
    /// Whether the pod is marked for deletion.
    pub terminating: bool,
    /// Whether the pod has succeeded or failed, and so uses no resources.
    pub terminal: bool,
    /// Whether the pod never finishes on its own: its containers always restart, and it has no deadline.
    pub long_running: bool,
    /// Names of the scheduling gates that still block the pod.
    pub gates: Vec<String>,
    /// The pod's gang, if it belongs to one.
    pub group: Option<PodGroup>,
    /// Names of the pod's PVCs that have no data on any node yet. The first pod that is bound with such a PVC decides
    /// the node for all pods that use it.
    pub unplaced_claims: Vec<String>,
    /// The pod's requirements. Pods of one class share them.
    pub requirements: Arc<Requirements>,
    /// metadata.generation, if the requirements depend only on the spec and labels. `None` if they also depend on the
    /// status, as during a resize.
    pub requirements_generation: Option<i64>,
}

/// A node as the scheduler sees it.
#[derive(Debug, Clone, PartialEq)]
pub struct NodeInfo {
    /// metadata.name.
    pub name: Arc<str>,
    /// metadata.labels.
    pub labels: BTreeMap<String, String>,
    /// spec.taints.
    pub taints: Vec<Taint>,
    /// spec.unschedulable.
    pub unschedulable: bool,
    /// Whether the node is not marked for deletion, and its Ready condition is True or missing.
    pub ready: bool,
    /// The TCP ports on which the node's gateway (the built-in ingress proxy) listens.
    pub gateway_ports: Vec<i32>,
    /// Allocatable amounts by resource name. CPU is in millicores.
    pub allocatable: Vec<(String, i64)>,
}

impl NodeInfo {
    /// Parses a Node object.
    ///
    /// # Errors
    /// When one of the node's allocatable amounts is not a valid quantity.
    pub fn new(node: &Node) -> Result<NodeInfo, RequirementsError> {
        let all = resources::node_allocatable(node)
            .map_err(|source| RequirementsError::Resources { object: format!("node {}", node.name()), source })?;
        let ready = node.condition("Ready").is_none_or(|condition| condition.status == "True");
        Ok(NodeInfo {
            name: node.name().into(),
            labels: node.meta().labels.clone(),
            taints: node.spec().taints.clone(),
            unschedulable: node.spec().unschedulable,
            ready: ready && node.meta().deletion_timestamp.is_none(),
            gateway_ports: node.status().gateway.as_ref().map(|it| it.ports.clone()).unwrap_or_default(),
            // One below the limit, so that a request that was capped at the limit fits no node.
            allocatable: amounts(&all, AMOUNT_LIMIT - 1),
        })
    }
}

fn amounts(all: &Resources, limit: i64) -> Vec<(String, i64)> {
    let positive = all.iter().filter(|(_, amount)| *amount > 0);
    positive.map(|(name, amount)| (name.to_owned(), amount.min(limit))).collect()
}

impl PodInfo {
    /// Parses a Pod object.
    ///
    /// # Errors
    /// When a quantity, a selector or the group's annotation is invalid.
    pub fn new(pod: &Pod) -> Result<PodInfo, RequirementsError> {
        PodInfo::with_requirements(pod, Arc::new(Requirements::new(pod)?))
    }

    /// Parses the `new` state of this pod, reusing its requirements where possible: most updates (a binding, or a
    /// status report from the node) do not affect them.
    ///
    /// # Errors
    /// As [`PodInfo::new`].
    pub fn next_state(&self, new: &Pod) -> Result<PodInfo, RequirementsError> {
        let has_same_spec =
            self.requirements_generation.is_some() && self.requirements_generation == requirements_generation(new);
        if has_same_spec && self.requirements.labels == new.meta().labels {
            PodInfo::with_requirements(new, Arc::clone(&self.requirements))
        } else {
            PodInfo::new(new)
        }
    }

    /// The API server filters irrelevant pod status updates out of the scheduler's watch. If this function reads
    /// another status field, add that field to the watch cache's `SchedulingStatus`.
    fn with_requirements(pod: &Pod, requirements: Arc<Requirements>) -> Result<PodInfo, RequirementsError> {
        let meta = pod.meta();
        let spec = pod.spec();
        let status = pod.status();
        let millis = |time: Option<v1::Time>| time.map(|time| time.seconds * 1000 + i64::from(time.nanos) / 1_000_000);
        let created_ms = millis(meta.creation_timestamp).unwrap_or(0);
        Ok(PodInfo {
            uid: meta.uid.as_str().into(),
            name: meta.name.as_str().into(),
            scheduler: spec.scheduler_name.as_str().into(),
            revision: pod.revision(),
            node: pod.node_name().map(Into::into),
            nominated: Some(status.nominated_node_name.as_str()).filter(|name| !name.is_empty()).map(Into::into),
            created_ms,
            arrival: 0,
            owner: minipod_proto::scheduling::replicating_owner(pod).map(|owner| owner.uid.as_str().into()),
            started_ms: millis(status.start_time).unwrap_or(created_ms),
            terminating: pod.is_terminating(),
            terminal: pod.is_terminal(),
            // The API server has already defaulted `restartPolicy`.
            long_running: spec.restart_policy == "Always" && spec.active_deadline_seconds.is_none(),
            gates: spec.scheduling_gates.iter().map(|gate| gate.name.clone()).collect(),
            group: group(pod)?,
            unplaced_claims: Vec::new(),
            requirements,
            requirements_generation: requirements_generation(pod),
        })
    }

    /// The pod's namespace.
    pub fn namespace(&self) -> &str {
        &self.requirements.namespace
    }

    /// `namespace/name`.
    pub fn key(&self) -> String {
        format!("{}/{}", self.requirements.namespace, self.name)
    }
}

/// See [`PodInfo::requirements_generation`].
fn requirements_generation(pod: &Pod) -> Option<i64> {
    let status = pod.status();
    let mut containers = status.init_container_statuses.iter().chain(&status.container_statuses);
    let has_no_resize_status = minipod_proto::resize::pending(pod).is_none()
        && status.allocated_resources.is_empty()
        && containers.all(|one| one.allocated_resources.is_empty());
    has_no_resize_status.then_some(pod.meta().generation)
}

fn group(pod: &Pod) -> Result<Option<PodGroup>, RequirementsError> {
    let annotations = &pod.meta().annotations;
    let Some(name) = annotations.get(GROUP).filter(|name| !name.is_empty()) else { return Ok(None) };
    let min_count = match annotations.get(GROUP_MIN_COUNT) {
        None => 1,
        Some(text) => {
            let count = text.parse::<u32>().ok().filter(|count| (1..=100_000).contains(count));
            count.ok_or_else(|| RequirementsError::MinCount { pod: pod.key(), value: text.clone() })?
        }
    };
    Ok(Some(PodGroup { name: name.clone(), min_count }))
}

impl Requirements {
    /// Parses the requirements of a Pod object.
    ///
    /// # Errors
    /// When a quantity or a selector is invalid.
    pub fn new(pod: &Pod) -> Result<Requirements, RequirementsError> {
        let spec = pod.spec();
        let requested = minipod_proto::resize::scheduled_requests(pod)
            .map_err(|source| RequirementsError::Resources { object: format!("pod {}", pod.key()), source })?;
        let rules = Rules::of(pod)?;
        let or_assumed = |amount: i64, assumed: i64| if amount == 0 { assumed } else { amount.min(AMOUNT_LIMIT) };
        let mut requirements = Requirements {
            namespace: pod.namespace().to_owned(),
            labels: pod.meta().labels.clone(),
            requests: amounts(&requested, AMOUNT_LIMIT),
            weight: [
                or_assumed(requested.cpu_milli, ASSUMED_CPU_MILLI),
                or_assumed(requested.memory_bytes, ASSUMED_MEMORY),
            ],
            ports: host_ports(spec),
            placement: Placement::of(spec),
            data_nodes: data_nodes(pod),
            volume_conflicts: volume_conflicts(pod),
            affinity: rules.affinity,
            anti_affinity: rules.anti_affinity,
            preferred: Vec::new(),
            spread: rules.spread,
            priority: spec.priority.unwrap_or(0),
            preempts: spec.preemption_policy != "Never",
        };
        requirements.read_preferences(pod)?;
        Ok(requirements)
    }

    /// The pod's host ports that would conflict with the node's gateway: TCP 80 and 443.
    pub fn web_ports(&self) -> impl Iterator<Item = i32> {
        let public = self.ports.iter().filter(|it| it.protocol == "TCP" && !it.ip.starts_with("127."));
        public.map(|it| it.port).filter(|port| [80, 443].contains(port))
    }

    fn read_preferences(&mut self, pod: &Pod) -> Result<(), RequirementsError> {
        let Some(affinity) = &pod.spec().affinity else { return Ok(()) };
        let near = affinity.pod_affinity.as_ref();
        let away = affinity.pod_anti_affinity.as_ref();
        let near = near.iter().flat_map(|all| &all.preferred_during_scheduling_ignored_during_execution);
        let away = away.iter().flat_map(|all| &all.preferred_during_scheduling_ignored_during_execution);
        let signed = near.map(|one| (1, one)).chain(away.map(|one| (-1, one)));
        for (sign, weighted) in signed {
            if let Some(one) = &weighted.pod_affinity_term {
                self.preferred.push((sign * i64::from(weighted.weight), Term::new(pod, "affinity", one)?));
            }
        }

        Ok(())
    }

    /// Whether pods with these requirements match the pod selector. `namespaces` holds the labels of each namespace.
    pub fn matches(&self, who: &Who, namespaces: &BTreeMap<String, BTreeMap<String, String>>) -> bool {
        static NONE: BTreeMap<String, String> = BTreeMap::new();
        let labels = || namespaces.get(&self.namespace).unwrap_or(&NONE);
        who.has_labels(&self.labels) && who.has_namespace(&self.namespace, labels())
    }
}

fn data_nodes(pod: &Pod) -> Vec<String> {
    pod.meta().annotations.get(DATA_NODES).iter().flat_map(|all| all.split_whitespace()).map(str::to_owned).collect()
}

fn volume_conflicts(pod: &Pod) -> Option<Arc<VolumeConflicts>> {
    serde_json::from_str(pod.meta().annotations.get(VOLUME_CONFLICTS)?).ok().map(Arc::new)
}

fn host_ports(spec: &PodSpec) -> Vec<HostPort> {
    let all = spec.host_ports().map(|port| HostPort {
        protocol: if port.protocol.is_empty() { "TCP".to_owned() } else { port.protocol.clone() },
        port: port.host_port,
        // The pod network supports only IPv4, so "::" is treated like "0.0.0.0": all addresses.
        ip: if ["", "::"].contains(&port.host_ip.as_str()) { "0.0.0.0".to_owned() } else { port.host_ip.clone() },
    });
    let mut all: Vec<HostPort> = all.collect();
    all.sort_unstable();
    all.dedup();
    all
}
