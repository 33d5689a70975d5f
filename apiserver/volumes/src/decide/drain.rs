//! Chooses the nodes for the PVCs of a drain. An *app* is what one namespace has on one drained node. Its PVCs go to one
//! node if any fits them all, and each app sees the cluster as the earlier ones leave it.
//!
//! Disk space and images need the nodes' answers, so only the moves themselves check them.

use std::{collections::BTreeMap, sync::Arc};

use minipod_api_types::{ClusterView, SharedObject};
use minipod_apiserver_storage::ledger::{self, Ledger};
use minipod_proto::{
    Kind, Resource,
    selector::LabelSelector,
    v1::{DrainPlan, MoveTarget, Object, PlanDrainRequest},
};

use super::{
    group::ClaimGroup,
    target::{NodeSearch, nodes_with_copies},
};
use crate::RecordedClaim;

/// Looks up a node's resource ledger (capacity and usage).
type LedgerLookup<'a> = &'a dyn Fn(&str) -> Option<Arc<Ledger>>;

/// The target of each requested PVC, and of those that move with it.
pub fn plan(view: &dyn ClusterView, ledger_of: LedgerLookup<'_>, request: &PlanDrainRequest) -> DrainPlan {
    let mut cluster = PlannedCluster { view, ledger_of, moved: BTreeMap::new(), ledgers: BTreeMap::new() };
    let mut plan = DrainPlan::default();

    for groups in apps(view, &request.claims).into_values() {
        let whole = ClaimGroup {
            claims: groups.iter().flat_map(|group| group.claims.iter().cloned()).collect(),
            pods: groups.iter().flat_map(|group| group.pods.iter().cloned()).collect(),
            unreadable: None,
        };
        let shared = cluster.find_target(&whole, &request.nodes);

        for group in &groups {
            let target =
                if shared.node.is_empty() { cluster.find_target(group, &request.nodes) } else { shared.clone() };
            if !target.node.is_empty() {
                cluster.place(group, &target.node);
            }
            plan.targets.extend(group.claims.iter().map(|claim| (claim.key(), target.clone())));
        }
    }

    plan
}

/// The groups of the PVCs with these keys, by namespace and node.
fn apps(view: &dyn ClusterView, keys: &[String]) -> BTreeMap<(String, String), Vec<ClaimGroup>> {
    let mut apps = BTreeMap::<_, Vec<ClaimGroup>>::new();

    for stored in keys.iter().filter_map(|key| view.get(Kind::PersistentVolumeClaim, key)) {
        let Some(Ok(first)) = stored.as_claim().map(RecordedClaim::read) else { continue };
        let Some(node) = first.node() else { continue };

        let groups = apps.entry((first.namespace().to_owned(), node.to_owned())).or_default();
        if !groups.iter().flat_map(|group| &group.claims).any(|claim| claim.name() == first.name()) {
            groups.push(ClaimGroup::moving(view, &first));
        }
    }

    apps
}

/// The cluster after the moves that are planned so far.
struct PlannedCluster<'a> {
    view: &'a dyn ClusterView,
    ledger_of: LedgerLookup<'a>,
    /// The PVCs and pods on their new nodes, by kind and key.
    moved: BTreeMap<(Kind, String), SharedObject>,
    /// The ledgers of these nodes.
    ledgers: BTreeMap<String, Arc<Ledger>>,
}

impl PlannedCluster<'_> {
    fn ledger(&self, node: &str) -> Option<Arc<Ledger>> {
        self.ledgers.get(node).cloned().or_else(|| (self.ledger_of)(node))
    }

    fn find_target(&self, group: &ClaimGroup, drained: &[String]) -> MoveTarget {
        let preferred: Vec<&str> = group.claims.iter().flat_map(nodes_with_copies).collect();
        let search = NodeSearch {
            view: self,
            group,
            ledger_of: &|node| self.ledger(node),
            wanted: "",
            except: group.claims.first().and_then(|claim| claim.node()).unwrap_or_default(),
            preferred: &preferred,
        };

        let mut ranking = search.rank();
        ranking.keep_with_host_paths(group);
        for node in ranking.nodes.extract_if(.., |node| drained.contains(node)) {
            ranking.refusals.push(format!("node {node}: it is drained too"));
        }

        match ranking.nodes.first() {
            Some(node) => MoveTarget { node: node.clone(), refusal: String::new() },
            None => MoveTarget { node: String::new(), refusal: ranking.no_fit_message() },
        }
    }

    fn place(&mut self, group: &ClaimGroup, node: &str) {
        for mut claim in group.stored_claims() {
            claim.place(Some(node));
            self.moved.insert((Kind::PersistentVolumeClaim, claim.key()), SharedObject::from(Object::from(claim)));
        }

        let mut node_ledger = self.ledger(node).map(Arc::unwrap_or_clone);
        for mut pod in group.pods.iter().filter(|pod| !pod.is_terminating()).cloned() {
            if let (Some(node_ledger), Ok(charge)) = (&mut node_ledger, ledger::charge(&pod)) {
                node_ledger.take(&charge);
            }

            node.clone_into(&mut pod.spec_mut().node_name);
            self.moved.insert((Kind::Pod, pod.key()), SharedObject::from(Object::from(pod)));
        }
        self.ledgers.extend(node_ledger.map(|charged| (node.to_owned(), Arc::new(charged))));
    }

    fn as_planned(&self, kind: Kind, object: SharedObject) -> SharedObject {
        self.moved.get(&(kind, object.key())).cloned().unwrap_or(object)
    }
}

impl ClusterView for PlannedCluster<'_> {
    fn get(&self, kind: Kind, key: &str) -> Option<SharedObject> {
        Some(self.as_planned(kind, self.view.get(kind, key)?))
    }

    fn select(&self, kind: Kind, namespace: &str, labels: &LabelSelector) -> Vec<SharedObject> {
        let objects = self.view.select(kind, namespace, labels);
        objects.into_iter().map(|object| self.as_planned(kind, object)).collect()
    }

    fn dependents(&self, uid: &str) -> Vec<SharedObject> {
        self.view.dependents(uid)
    }

    fn cluster_level(&self) -> i32 {
        self.view.cluster_level()
    }
}
