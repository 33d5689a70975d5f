//! Lets the next pods of a stopped Compose service prefer the nodes that keep its containers' files. The affinity is not
//! a required one, because these files are no reason to stay down while their node is drained or lost.

use std::collections::BTreeSet;

use minipod_proto::{Resource, container_exits::KEEP_FILES, v1::Pod};

use crate::{
    ControllerPlan, MetadataChange, SharedObject,
    deployment::{MAX_WEIGHT, prefer_nodes},
    owner::StoredDocument,
    pods,
};

/// Annotation of a ReplicaSet: the comma-separated names of these nodes.
const FILES_ON: &str = "minipod.dev/files-on";

/// Records the nodes of the pods that are being stopped, and forgets them once the ReplicaSet has its next pods.
pub(crate) fn note_nodes(set: &StoredDocument, owned: &[SharedObject], wanted: i64, plan: &mut ControllerPlan) {
    let recorded = set.meta().annotations.get(FILES_ON);
    if recorded.is_none() && wanted > 0 {
        return;
    }

    let live = pods::pods(owned).map(|(_, pod)| pod).filter(|pod| !pod.is_terminal());
    let (stopped, next): (Vec<&Pod>, Vec<&Pod>) = live.partition(|pod| pod.meta().annotations.contains_key(KEEP_FILES));
    let nodes: BTreeSet<&str> = stopped.iter().filter_map(|pod| pod.node_name()).collect();

    if recorded.is_none() && !nodes.is_empty() {
        plan.change(&set.object, MetadataChange::Annotate(FILES_ON, Some(Vec::from_iter(nodes).join(","))));
    } else if recorded.is_some() && wanted > 0 && !next.is_empty() {
        plan.change(&set.object, MetadataChange::Annotate(FILES_ON, None));
    }
}

pub(crate) fn prefer_recorded_nodes(pod: &mut Pod, set: &StoredDocument) {
    if let Some(nodes) = set.meta().annotations.get(FILES_ON) {
        prefer_nodes(pod.spec_mut(), nodes.split(','), MAX_WEIGHT);
    }
}
