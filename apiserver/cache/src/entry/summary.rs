//! A small summary of each cached object: the fields that the watch cache's indexes and the streams to node agents
//! need.
//!
//! After a restart, the API server indexes every object and sends every pod to its node. With summaries it need not
//! keep the objects decoded for that, which would take ten times the memory.

use minipod_proto::{
    node_loss::is_marked_silent,
    references::{Reference, references},
    resize,
    scheduling::NO_EXECUTE,
    unwritable,
    v1::{Node, Object, Pod, Time},
};

use crate::secondary_index::IndexKey;

/// Frequently read fields of one version of an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectSummary {
    /// `metadata.uid`.
    pub uid: Box<str>,
    /// `metadata.generation`.
    pub generation: i64,
    /// Hashes of the object's secondary index keys, such as its owners and labels.
    pub groups: Box<[u64]>,
    /// Whether the object has `ownerReferences`.
    pub has_owners: bool,
    /// Whether the object has a `deletionTimestamp`.
    pub is_terminating: bool,
    /// The node of a bound pod; empty for everything else.
    pub node: Box<str>,
    /// Whether the object is a pod whose node has reported container statuses.
    pub has_container_statuses: bool,
    /// See [`ObjectSummary::is_healthy`].
    pub is_healthy_pod: bool,
    /// Whether the object is a pod with a volume of the type `ephemeral`.
    pub has_ephemeral_volumes: bool,
    /// Whether the object is a pod with a hostPath volume or a PVC.
    pub may_have_host_paths: bool,
    /// The ConfigMaps, Secrets and PVCs that a bound pod refers to.
    pub references: Box<[Reference]>,
    /// `None` unless the object is a pod with injected sidecars: containers added by Sidecar or ClusterSidecar objects,
    /// which the API lists in `spec.helpers`.
    pub helpers: Option<Box<SidecarReferences>>,
    /// The pod's priority, if it has a resize that is waiting for free resources.
    pub waiting_resize_priority: Option<i32>,
    /// Whether the object is a node that has a `NoExecute` taint or is marked unreachable (`silent`).
    pub is_evicting_node: bool,
    /// `None` unless the object is a bound, non-terminal pod with no resize in progress.
    pub scheduling_status: Option<SchedulingStatus>,
}

/// The objects that a pod's injected sidecars refer to, which may be outside its namespace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SidecarReferences {
    /// The Sidecar objects that injected them, such as `ClusterSidecar/logs`.
    pub sources: Vec<String>,
    /// Their image pull Secrets, as `NAMESPACE/NAME`.
    pub pull_secrets: Vec<String>,
}

impl SidecarReferences {
    fn of(pod: &Pod) -> Option<Box<SidecarReferences>> {
        let helpers = Some(&pod.spec().helpers).filter(|helpers| !helpers.is_empty())?;
        Some(Box::new(SidecarReferences {
            sources: helpers.iter().map(|sidecar| sidecar.source.clone()).collect(),
            pull_secrets: helpers.iter().flat_map(|sidecar| sidecar.image_pull_secrets.clone()).collect(),
        }))
    }
}

/// The status fields that schedulers read from a *settled* pod: one that is bound, not terminal, and not being resized.
/// Its spec alone determines what it uses on its node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SchedulingStatus {
    start_time: Option<Time>,
}

impl SchedulingStatus {
    /// `None` if the pod is not settled.
    pub fn of(pod: &Pod) -> Option<SchedulingStatus> {
        let status = pod.status();
        let is_placed = pod.node_name().is_some() && status.nominated_node_name.is_empty() && !pod.is_terminal();
        (is_placed && resize::is_settled(pod)).then_some(SchedulingStatus { start_time: status.start_time })
    }
}

impl ObjectSummary {
    /// Whether a pod is running, and it and all its containers are ready with no restarts. Considers only the status.
    pub fn is_healthy(pod: &Pod) -> bool {
        let status = pod.status();
        let mut containers = status.init_container_statuses.iter().chain(&status.container_statuses);
        status.phase == "Running"
            && pod.condition_true("Ready")
            && containers.all(|container| container.ready && container.restart_count == 0)
            && status.helpers.iter().all(|sidecar| sidecar.ready && sidecar.restarts == 0)
    }

    /// The summary of an object.
    pub fn of(object: &Object) -> ObjectSummary {
        let meta = object.meta();
        let bound = object.as_pod().filter(|pod| pod.node_name().is_some());
        let resizing = bound.filter(|pod| !pod.is_terminal() && resize::is_deferred(pod));
        ObjectSummary {
            uid: meta.uid.as_str().into(),
            generation: meta.generation,
            groups: IndexKey::digests_of(object),
            has_owners: !meta.owner_references.is_empty(),
            is_terminating: meta.deletion_timestamp.is_some(),
            node: bound.and_then(|pod| pod.node_name()).unwrap_or_default().into(),
            has_container_statuses: object.as_pod().is_some_and(|pod| !pod.status().container_statuses.is_empty()),
            is_healthy_pod: object.as_pod().is_some_and(ObjectSummary::is_healthy),
            has_ephemeral_volumes: object
                .as_pod()
                .is_some_and(|pod| pod.spec().volumes.iter().any(|volume| volume.ephemeral.is_some())),
            may_have_host_paths: object.as_pod().is_some_and(may_have_host_paths),
            references: bound.into_iter().flat_map(references).collect(),
            helpers: object.as_pod().and_then(SidecarReferences::of),
            waiting_resize_priority: resizing.map(|pod| pod.spec().priority.unwrap_or(0)),
            is_evicting_node: object.as_node().is_some_and(may_evict_pods),
            scheduling_status: bound.and_then(SchedulingStatus::of),
        }
    }
}

fn may_have_host_paths(pod: &Pod) -> bool {
    pod.spec().volumes.iter().any(|volume| volume.host_path.is_some() || volume.persistent_volume_claim.is_some())
}

fn may_evict_pods(node: &Node) -> bool {
    is_marked_silent(node)
        || unwritable::of_node(node).is_some()
        || node.spec().taints.iter().any(|taint| taint.effect == NO_EXECUTE)
}
