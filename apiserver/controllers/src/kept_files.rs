//! Keeps the next pods of a stopped Compose service on the nodes that have its containers' files. Deleting such a pod
//! gives the files up. A pod with a PVC only prefers these nodes, because it must follow its volume when that moves.

use std::collections::BTreeSet;

use minipod_proto::{
    Kind, Resource, claims,
    container_exits::KEEP_FILES,
    v1::{NodeSelectorRequirement, NodeSelectorTerm, Pod, PodSpec},
};

use crate::{
    ClusterView, ControllerPlan, MetadataChange, SharedObject,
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

pub(crate) fn keep_on_recorded_nodes(pod: &mut Pod, set: &StoredDocument, view: &dyn ClusterView) {
    let Some(recorded) = set.meta().annotations.get(FILES_ON) else { return };
    let nodes = Vec::from_iter(recorded.split(',').filter(|node| view.get(Kind::Node, node).is_some()));

    if !claims::of_pod(pod).is_empty() {
        prefer_nodes(pod.spec_mut(), nodes.into_iter(), MAX_WEIGHT);
    } else if !nodes.is_empty() {
        require_nodes(pod.spec_mut(), &nodes);
    }
}

/// Adds to the affinity that the pod has. A requirement on the name takes only one value.
fn require_nodes(spec: &mut PodSpec, nodes: &[&str]) {
    let affinity = spec.affinity.get_or_insert_default().node_affinity.get_or_insert_default();
    let terms =
        &mut affinity.required_during_scheduling_ignored_during_execution.get_or_insert_default().node_selector_terms;
    if terms.is_empty() {
        terms.push(NodeSelectorTerm::default());
    }

    for own in std::mem::take(terms) {
        terms.extend(nodes.iter().map(|node| {
            let (key, operator) = ("metadata.name".to_owned(), "In".to_owned());
            let mut term = own.clone();
            term.match_fields.push(NodeSelectorRequirement { key, operator, values: vec![(*node).to_owned()] });
            term
        }));
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::scheduling::node_matches;

    use super::*;
    use crate::fake::{Cluster, node};

    /// The nodes on which the pod of a ReplicaSet with this record and these volumes may start.
    fn allowed_nodes(files_on: &str, volumes: &str) -> Vec<&'static str> {
        let set = format!(
            "kind: ReplicaSet\nmetadata: {{name: s, annotations: {{{FILES_ON}: '{files_on}'}}}}\nspec: {{replicas: 1, \
             selector: {{matchLabels: {{app: s}}}}, template: {{metadata: {{labels: {{app: s}}}}, spec: {{volumes: \
             [{volumes}], containers: [{{name: c, image: i}}]}}}}}}"
        );
        let cluster = Cluster::with(&[node("a", "amd64"), node("b", "amd64"), set].join("\n---\n"));
        let pod = cluster.pods().remove(0);

        ["a", "b"].into_iter().filter(|node| node_matches(pod.spec(), &pod.meta().labels, node)).collect()
    }

    #[test]
    fn a_service_starts_where_its_files_are_unless_the_node_is_gone_or_a_volume_decides() {
        assert_eq!(allowed_nodes("b", ""), ["b"]);
        assert_eq!(allowed_nodes("b,gone", ""), ["b"]);
        assert_eq!(allowed_nodes("gone", ""), ["a", "b"]);
        assert_eq!(allowed_nodes("b", "{name: v, persistentVolumeClaim: {claimName: v}}"), ["a", "b"]);
    }
}
