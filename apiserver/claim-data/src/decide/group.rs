//! Finds the claims that must stay together: all claims of a pod, and all pods of these claims.

use std::collections::{BTreeMap, BTreeSet};

use minipod_controllers::View;
use minipod_proto::{
    Kind, Resource, claims, templates,
    v1::{PersistentVolumeClaim as Claim, Pod},
};

/// Claims of one node, and the pods that use them.
#[derive(Debug, Clone, Default)]
pub struct Group {
    /// In the order of their names.
    pub claims: Vec<Claim>,
    /// The pods that have not ended, with or without a node. A pod without a uid stands for a template.
    pub pods: Vec<Pod>,
}

impl Group {
    /// The group of a claim. Leaves out the claims of other nodes, and those for which `counts` does not hold.
    pub fn around(view: &dyn View, first: &Claim, counts: impl Fn(&Claim) -> bool) -> Group {
        let namespace = first.namespace();
        let mut rest = users(view, namespace);
        let mut members = BTreeMap::from([(first.name().to_owned(), first.clone())]);
        let mut pods = Vec::new();
        while let Some(found) =
            rest.iter().position(|pod| claims::of_pod(pod).iter().any(|it| members.contains_key(*it)))
        {
            let pod = rest.swap_remove(found);
            for name in claims::of_pod(&pod) {
                let stored = view.get(Kind::PersistentVolumeClaim, &format!("{namespace}/{name}"));
                let claim = stored.as_ref().and_then(|it| it.as_claim());
                if let Some(claim) = claim.filter(|claim| claim.node() == first.node() && counts(claim)) {
                    members.entry(name.to_owned()).or_insert_with(|| claim.clone());
                }
            }
            pods.push(pod);
        }
        Group { claims: members.into_values().collect(), pods }
    }

    /// The claims that move with `first`. A workload without pods could never start again with claims on two nodes.
    pub fn moving(view: &dyn View, first: &Claim) -> Group {
        let mut group = Group::around(view, first, Claim::is_directory);
        let templates = if group.pods.is_empty() { group.templates(view) } else { Vec::new() };
        for name in BTreeSet::from_iter(templates.iter().flat_map(claims::of_pod)) {
            let stored = view.get(Kind::PersistentVolumeClaim, &format!("{}/{name}", first.namespace()));
            let Some(claim) = stored.as_ref().and_then(|object| object.as_claim()) else { continue };
            // The move stops no pod of another workload.
            let is_idle = Group::of(view, vec![claim.clone()]).pods.is_empty();
            if is_idle && name != first.name() && claim.is_directory() && claim.node() == first.node() {
                group.claims.push(claim.clone());
            }
        }
        group.claims.sort_by(|left, right| left.name().cmp(right.name()));
        group
    }

    /// Exactly these claims of one namespace, with their pods.
    pub fn of(view: &dyn View, members: Vec<Claim>) -> Group {
        let names: BTreeSet<&str> = members.iter().map(Resource::name).collect();
        let mut pods = users(view, members.first().map_or("", Resource::namespace));
        pods.retain(|pod| !claims::of_pod(pod).is_disjoint(&names));
        Group { claims: members, pods }
    }

    /// The pod of each workload whose template uses one of the claims.
    pub fn templates(&self, view: &dyn View) -> Vec<Pod> {
        let namespace = self.claims.first().map_or("", Resource::namespace);
        // A Job without a pod has usually ended.
        let kinds = templates::KINDS.into_iter().filter(|kind| *kind != Kind::Job);
        let workloads = kinds.flat_map(|kind| view.list(kind, namespace));
        // The ReplicaSets of a Deployment have its former templates too.
        workloads
            .filter(|workload| workload.kind_of() != Some(Kind::ReplicaSet) || workload.meta().controller().is_none())
            .filter_map(|workload| {
                self.claims.iter().find_map(|claim| templates::pod_with_claim(&workload, claim.name()))
            })
            .collect()
    }

    /// The pods that have a node.
    pub fn bound_pods(&self) -> impl Iterator<Item = &Pod> {
        self.pods.iter().filter(|pod| pod.node_name().is_some())
    }

    /// The names of the claims, in order.
    pub fn names(&self) -> Vec<String> {
        self.claims.iter().map(|claim| claim.name().to_owned()).collect()
    }
}

/// Whether the claim's class asks for a standby copy.
pub fn has_standby(claim: &Claim) -> bool {
    claim.data().standby_policy().is_some()
}

/// Whether the claim is that of a pod's ephemeral volume.
pub fn is_ephemeral(claim: &Claim) -> bool {
    claim.meta().controller().is_some_and(|owner| owner.kind == Kind::Pod.name())
}

fn users(view: &dyn View, namespace: &str) -> Vec<Pod> {
    let listed = view.list(Kind::Pod, namespace);
    let pods = listed.iter().filter_map(|object| object.as_pod());
    pods.filter(|pod| !pod.is_terminal() && !claims::of_pod(pod).is_empty()).cloned().collect()
}
