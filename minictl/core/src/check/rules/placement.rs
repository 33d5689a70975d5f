//! A rule of `minictl check`: finds lost PVCs, and warns about workloads whose replicas all run on one node.

use std::collections::BTreeMap;

use minipod_proto::v1::{Object, Pod};
use minipod_proto::{Kind, Resource, claims, scheduling};

use crate::check::cluster_state::ClusterState;
use crate::check::finding::{Confirmation, Evaluation, Finding, Invariant};
use crate::view::placement;

pub(super) fn evaluate(cluster_state: &ClusterState, out: &mut Evaluation) {
    for claim in cluster_state.objects_of(Kind::PersistentVolumeClaim).iter().filter_map(Object::as_claim) {
        if let Some(node) = claim.node().filter(|_| claim.is_lost()) {
            let text = format!("{}; minictl why POD says what to do", claims::lost(&claim.key(), node));
            out.findings.push(Finding::new(Invariant::Volumes, Confirmation::Twice, text));
        }
    }

    let mut workloads: BTreeMap<String, Vec<&Pod>> = BTreeMap::new();
    for pod in &cluster_state.store.pods {
        if let Some(workload) = workload_of(pod) {
            workloads.entry(workload).or_default().push(pod);
        }
    }

    for (workload, pods) in workloads {
        if let Some(text) = placement::one_node(&pods, cluster_state.store.nodes.values()) {
            out.warnings.push(format!("{workload}: {text}"));
        }
    }
}

/// The kind and the key of the pod's workload, if the scheduler spreads its pods.
fn workload_of(pod: &Pod) -> Option<String> {
    scheduling::replicating_owner(pod).map(|_| placement::workload_of(pod))
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::{Node, OwnerReference, PersistentVolumeClaim, Time};

    use super::*;

    #[test]
    fn a_lost_claim_is_a_finding_and_replicas_on_one_node_are_a_warning() {
        let mut cluster_state = ClusterState::default();
        for name in ["a", "b"] {
            let mut node = Node::default();
            node.meta_mut().name = name.into();
            node.status_mut().set_condition("Ready", "True", "", "", Time::from_unix(0, 0));
            cluster_state.store.nodes.insert(name.into(), node);
        }

        for (kind, name, node) in [
            ("ReplicaSet", "web-h", "a"),
            ("ReplicaSet", "web-h", "a"),
            ("StatefulSet", "db", "a"),
            ("StatefulSet", "db", "b"),
            ("Job", "batch", "a"),
            ("Job", "batch", "a"),
        ] {
            let mut pod = Pod::default();
            pod.spec_mut().node_name = node.into();
            let meta = pod.meta_mut();
            meta.namespace = "shop".into();
            meta.labels.insert("pod-template-hash".into(), "h".into());
            let owner = OwnerReference { kind: kind.into(), name: name.into(), ..OwnerReference::default() };
            meta.owner_references.push(OwnerReference { controller: Some(true), ..owner });
            cluster_state.store.pods.push(pod);
        }

        let mut bound = PersistentVolumeClaim::default();
        bound.bind("a");
        let mut lost = bound.clone();
        lost.meta_mut().name = "data".into();
        lost.mark_lost();
        cluster_state.objects.insert(Kind::PersistentVolumeClaim, Ok(vec![bound.into(), lost.into()]));

        let mut out = Evaluation::default();
        evaluate(&cluster_state, &mut out);
        let [finding] = &out.findings[..] else { panic!("{:?}", out.findings) };
        assert!(finding.invariant == Invariant::Volumes && finding.text.contains("\"data\" is Lost"), "{finding:?}");

        let [warning] = &out.warnings[..] else { panic!("{:?}", out.warnings) };
        assert!(warning.starts_with("deployment shop/web: all 2 replicas run on node a"), "{warning}");
    }
}
