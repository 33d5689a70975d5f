//! Messages about the placement of pods and their data, for `minictl why` and `minictl check`: lost PVCs, and replicas
//! that all run on one node.

use minipod_proto::claims::{self, Directory};
use minipod_proto::v1::{Node, PersistentVolumeClaim, Pod};
use minipod_proto::{Kind, Resource, scheduling};

/// Explains a pod's lost PVCs, with the two recovery options. Empty if none is lost. `all` contains the PVCs in the
/// pod's namespace.
pub fn lost_claims(pod: &Pod, all: &[PersistentVolumeClaim]) -> String {
    let own = claims::all_of_pod(pod);
    let lost = all.iter().filter(|claim| claim.is_lost() && claim.node().is_some() && own.contains(claim.name()));
    lost.map(|claim| lost_claim(pod, claim)).collect()
}

fn lost_claim(pod: &Pod, claim: &PersistentVolumeClaim) -> String {
    let node = claim.node().unwrap_or_default();
    let directory = directory(claim);
    let delete = format!("minictl delete -n {} pvc/{} pod/{}", claim.namespace(), claim.name(), pod.name());

    // Deleting the PVC would also delete its standby copy (its replica on another node).
    let otherwise = match claim.data() {
        Err(error) => format!("if not, do not delete the PVC, which may have copies: {error}\n"),
        Ok(data) if data.standby.is_some() || data.backup.is_some() => {
            "if not, go on with its standby copy or its backup; the commands are below\n".to_owned()
        }
        Ok(_) => format!(
            "if not, delete the PVC, create it again, and restore the data from your backup\n  {delete}\n  \
             a StatefulSet creates both again by itself, with an empty directory\n"
        ),
    };
    [
        claims::lost(claim.name(), node),
        format!("can the disk of {node} come back? Then the PVC is Bound again, with its data"),
        format!("  it needs a node named {node} that has {directory}"),
        otherwise,
    ]
    .join("\n")
}

/// The path of a bound PVC's directory. Until the node has reported it, the path begins with `DATA-DIR`.
pub fn directory(claim: &PersistentVolumeClaim) -> String {
    match (claim.directory(), claim.copy_id()) {
        (Directory::At(path), _) => path.to_owned(),
        (_, Ok(id)) => format!("DATA-DIR/claims/{}", claims::directory_name(claim.namespace(), claim.name(), &id)),
        (_, Err(_)) => "a directory that its unreadable record names".to_owned(),
    }
}

/// The node of these replicas, if there are several, all on one node. Terminated and terminating pods do not count.
/// `None` also for pods that share a PVC, because they must be together, and for pods of different controllers, such
/// as the old and the new pod of a rollout.
pub fn only_node<'a>(pods: &[&'a Pod]) -> Option<&'a str> {
    let live = live(pods);
    let [first, second, ..] = live[..] else { return None };
    let node = first.node_name()?;
    let shares_claim = !claims::of_pod(first).is_disjoint(&claims::of_pod(second));
    let are_together = live.iter().all(|pod| pod.node_name() == Some(node) && controller(pod) == controller(first));
    (!shares_claim && are_together).then_some(node)
}

fn controller(pod: &Pod) -> Option<&str> {
    pod.meta().controller().map(|owner| owner.name.as_str())
}

fn live<'a>(pods: &[&'a Pod]) -> Vec<&'a Pod> {
    pods.iter().copied().filter(|pod| !pod.is_terminal() && !pod.is_terminating()).collect()
}

/// A warning if all these replicas run on one node, although another of the `nodes` would accept them.
pub fn one_node<'a>(pods: &[&Pod], nodes: impl IntoIterator<Item = &'a Node>) -> Option<String> {
    let name = only_node(pods)?;
    let live = live(pods);
    let first = live.first()?;
    let spec = first.spec();
    let admits = |node: &&Node| {
        node.name() != name
            && node.is_ready()
            && !node.spec().unschedulable
            && scheduling::untolerated(&node.spec().taints, &spec.effective_tolerations().cloned().collect::<Vec<_>>())
                .is_none()
            && scheduling::node_matches(spec, &node.meta().labels, node.name())
    };
    let other = nodes.into_iter().filter(|_| !has_pod_affinity(first)).find(admits)?;
    let remedy = if claims::of_pod(first).is_empty() {
        "delete one of the pods, and the scheduler places its replacement anew"
    } else {
        "the data of their PVCs keeps them there, until minictl volume move takes one away"
    };
    Some(format!(
        "all {} replicas run on node {name} and fail with it, although {} is ready too: {remedy}",
        live.len(),
        other.name()
    ))
}

/// Whether the pod's author requires it to be near other pods.
fn has_pod_affinity(pod: &Pod) -> bool {
    let near = pod.spec().affinity.as_ref().and_then(|affinity| affinity.pod_affinity.as_ref());
    near.is_some_and(|near| !near.required_during_scheduling_ignored_during_execution.is_empty())
}

/// The kind and the key of the pod's workload, or of a pod without one.
pub fn workload_of(pod: &Pod) -> String {
    let (kind, name) = workload_kind_and_name(pod).unwrap_or((Kind::Pod.name(), pod.name()));

    format!("{} {}/{name}", kind.to_ascii_lowercase(), pod.namespace())
}

/// The pod's controller, or the Deployment above it.
pub fn workload_kind_and_name(pod: &Pod) -> Option<(&str, &str)> {
    let owner = pod.meta().controller()?;
    // The name of a Deployment's ReplicaSet ends in the hash of its template.
    let hash = pod.meta().labels.get("pod-template-hash").filter(|_| owner.kind == Kind::ReplicaSet.name());

    match hash.and_then(|hash| owner.name.strip_suffix(hash.as_str())?.strip_suffix('-')) {
        Some(deployment) => Some((Kind::Deployment.name(), deployment)),
        None => Some((owner.kind.as_str(), owner.name.as_str())),
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::manifest;
    use minipod_proto::v1::{OwnerReference, Time};

    use super::*;

    const WITH_CLAIM: &str = "volumes: [{name: v, persistentVolumeClaim: {claimName: data}}]";

    fn pod(node: &str, spec: &str) -> Pod {
        let text =
            format!("{{apiVersion: v1, kind: Pod, metadata: {{name: db-0}}, spec: {{nodeName: '{node}', {spec}}}}}");
        let mut objects = manifest::parse(&text).unwrap_or_else(|problems| panic!("{problems}"));
        Pod::try_from(objects.remove(0)).expect("a pod")
    }

    #[test]
    fn replicas_on_one_node_are_named_if_another_node_would_take_them() {
        let nodes = ["a", "b"].map(|name| {
            let mut node = Node::default();
            node.meta_mut().name = name.into();
            node.status_mut().set_condition("Ready", "True", "", "", Time::from_unix(0, 0));
            node
        });
        let mut cordoned = nodes.clone();
        cordoned[1].spec_mut().unschedulable = true;

        for (places, spec, nodes, is_named) in [
            (&["a", "a", "a"][..], "", &nodes[..], true),
            (&["a", "a", "b"], "", &nodes, false),
            (&["a"], "", &nodes, false),
            (&["", ""], "", &nodes, false),
            (&["a", "a"], "", &nodes[..1], false),
            (&["a", "a"], "", &cordoned, false),
            (&["a", "a"], "nodeSelector: {disk: ssd}", &nodes, false),
            (&["a", "a"], WITH_CLAIM, &nodes, false),
        ] {
            let pods: Vec<Pod> = places.iter().map(|node| pod(node, spec)).collect();
            let text = one_node(&pods.iter().collect::<Vec<_>>(), nodes);
            assert_eq!(text.is_some(), is_named, "{places:?} {spec}");
            assert!(
                text.is_none_or(|text| text.starts_with("all 3 replicas run on node a and fail with it, although b"))
            );
        }
    }

    #[test]
    fn the_old_and_the_new_pod_of_a_rollout_are_not_two_replicas() {
        let [old, new] = ["web-1", "web-2"].map(|set| {
            let mut pod = pod("a", "");
            let owner = OwnerReference { name: set.into(), controller: Some(true), ..OwnerReference::default() };
            pod.meta_mut().owner_references.push(owner);
            pod
        });
        assert_eq!(only_node(&[&old, &old]), Some("a"));
        assert_eq!(only_node(&[&old, &new]), None);
    }

    #[test]
    fn a_lost_claim_asks_for_the_disk_before_it_advises_the_deletion() {
        let mut claim = PersistentVolumeClaim::default();
        let meta = claim.meta_mut();
        (meta.namespace, meta.name, meta.uid) = ("shop".into(), "data".into(), "u".into());
        claim.bind("m2");
        assert_eq!(lost_claims(&pod("", WITH_CLAIM), &[claim.clone()]), "");

        claim.mark_lost();
        assert_eq!(lost_claims(&pod("", ""), &[claim.clone()]), "");
        let text = lost_claims(&pod("", WITH_CLAIM), &[claim]);
        let parts =
            ["can the disk of m2 come back?", "DATA-DIR/claims/shop_data_u", "delete -n shop pvc/data pod/db-0"];
        assert!(parts.map(|part| text.find(part).expect(part)).is_sorted(), "{text}");
    }
}
