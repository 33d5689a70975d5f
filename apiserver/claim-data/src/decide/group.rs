//! Finds the claims that must stay together: all claims of a pod, and all pods of these claims.

use std::collections::{BTreeMap, BTreeSet};

use minipod_controllers::View;
use minipod_proto::{
    Kind, Resource, claims,
    v1::{PersistentVolumeClaim as Claim, Pod},
};

/// Claims of one node, and the pods that use them.
#[derive(Debug, Clone, Default)]
pub struct Group {
    /// In the order of their names.
    pub claims: Vec<Claim>,
    /// The pods that have not ended, with or without a node.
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

    /// Exactly these claims of one namespace, with their pods.
    pub fn of(view: &dyn View, members: Vec<Claim>) -> Group {
        let names: BTreeSet<&str> = members.iter().map(Resource::name).collect();
        let mut pods = users(view, members.first().map_or("", Resource::namespace));
        pods.retain(|pod| !claims::of_pod(pod).is_disjoint(&names));
        Group { claims: members, pods }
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
