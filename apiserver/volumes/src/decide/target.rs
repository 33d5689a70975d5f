//! Ranks candidate nodes for a group of PVCs. Data is useless on a node where its pods cannot
//! run, so this applies the scheduler's hard constraints. It serves moves, restores, and the placement of *standby
//! copies* (volume replicas on a second node).

use std::{collections::BTreeMap, sync::Arc};

use minipod_api_types::{ClusterView, SharedObject};
use minipod_apiserver_recovery::placement::backup_nodes;
use minipod_apiserver_storage::ledger::{self, Ledger, NodeFitError};
use minipod_decisions::{consumers, volumes};
use minipod_proto::{
    Kind, Resource, claims, images,
    rules::{Rules, Term},
    scheduling, templates,
    v1::{Node, Object, PersistentVolumeClaim as Claim, Pod},
    volume_data::Role,
    volume_work::{CopyName, Inspection, disk_file_bytes},
};
use minipod_volume_binding::{Host, Inventory};

use super::{
    group::{ClaimGroup, is_template},
    images::wanted_by,
};
use crate::{RecordedClaim, job_error::mebibytes};

/// Maximum number of nodes listed in a message.
const NAMED_NODES: usize = 5;

/// A search for nodes that can host a PVC group.
pub struct NodeSearch<'a> {
    /// The cluster's objects.
    pub view: &'a dyn ClusterView,
    /// The PVCs and pods that need a node.
    pub group: &'a ClaimGroup,
    /// Looks up a node's resource ledger (capacity and usage). `None` skips the capacity check, as for a standby copy.
    pub ledger_of: &'a dyn Fn(&str) -> Option<Arc<Ledger>>,
    /// The only node that may be chosen; empty for any.
    pub wanted: &'a str,
    /// A node that is never chosen; empty for none.
    pub except: &'a str,
    /// The nodes that come first if they fit, in this order.
    pub preferred: &'a [&'a str],
}

/// The feasible nodes, best first, and why the others were rejected.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeRanking {
    /// The names of the nodes that fit.
    pub nodes: Vec<String>,
    /// Why the other nodes were rejected, for an error message.
    pub refusals: Vec<String>,
}

impl NodeRanking {
    /// Drops the nodes that lack the host paths of the group's pods.
    pub fn keep_with_host_paths(&mut self, group: &ClaimGroup) {
        let Some(anchor) = group.anchor() else { return };

        if self.nodes.iter().any(|node| !anchor.allows(node)) {
            self.nodes.retain(|node| anchor.allows(node));
            self.refusals.insert(0, anchor.explanation());
        }
    }

    /// The error message for when no node fits.
    pub fn no_fit_message(&self) -> String {
        match &self.refusals[..] {
            [] => "no node fits: the cluster has no other node".to_owned(),
            all if all.len() <= NAMED_NODES => format!("no node fits: {}", all.join("; ")),
            all => format!("no node fits: {}; and {} more", all[..NAMED_NODES].join("; "), all.len() - NAMED_NODES),
        }
    }
}

impl NodeSearch<'_> {
    /// After the preferred nodes come those that lack the fewest images, and among them those with the fewest PVCs. A
    /// node with the PVCs' backups comes last, even a preferred one, unless the group is tied to it.
    pub fn rank(&self) -> NodeRanking {
        let mut counts = BTreeMap::<String, usize>::new();
        for claim in self.view.list(Kind::PersistentVolumeClaim, "").iter().filter_map(|it| it.as_claim()) {
            *counts.entry(claim.node().unwrap_or_default().to_owned()).or_default() += 1;
        }

        let others = RestOfCluster::read(self);
        let wanted_images = wanted_by(self.view, &self.group.pods);
        let mut lacking = BTreeMap::new();
        let mut ranking = NodeRanking::default();
        for node in self.view.list(Kind::Node, "").iter().filter_map(|it| it.as_node()) {
            let name = node.name();
            if name == self.except || !(self.wanted.is_empty() || self.wanted == name) {
                continue;
            }

            let absent = wanted_images.iter().filter(|image| !images::is_on(node, &image.reference));
            lacking.insert(name.to_owned(), absent.count());
            match self.check(node, &others) {
                Ok(()) => ranking.nodes.push(name.to_owned()),
                Err(why) => ranking.refusals.push(format!("node {name}: {why}")),
            }
        }

        if !self.wanted.is_empty() && self.view.get(Kind::Node, self.wanted).is_none() {
            ranking.refusals.push(format!("node {:?} does not exist", self.wanted));
        }

        let preference = |name: &str| self.preferred.iter().position(|it| *it == name).unwrap_or(usize::MAX);
        let mut avoided = backup_nodes(self.view, &self.group.stored_claims());
        avoided.retain(|node, _| !self.is_tied_to(node));
        ranking.nodes.sort_by_key(|name| {
            (avoided.contains_key(name), preference(name), lacking.get(name).copied(), counts.get(name).copied())
        });
        ranking
    }

    /// Whether a preferred node has something that the others lack: the data, a standby copy, or the pods' host paths.
    fn is_tied_to(&self, node: &str) -> bool {
        let mut volumes = self.group.pods.iter().flat_map(|pod| &pod.spec().volumes);
        let uses_host_paths = volumes.any(|volume| volume.host_path.is_some());
        let has_data = self.group.claims.iter().any(|claim| has_data_on(claim, node));

        self.preferred.contains(&node) && (has_data || uses_host_paths)
    }

    fn check(&self, node: &Node, others: &RestOfCluster) -> Result<(), String> {
        if !node.is_ready() {
            return Err("it is not ready".to_owned());
        } else if node.spec().unschedulable {
            return Err("it is cordoned".to_owned());
        } else if !node.has_agent() {
            return Err("no agent has registered it".to_owned());
        }

        // Even without a pod that tolerates the node's taints, data may stay where it is, as in an in-place restore.
        let is_home = self.group.claims.iter().any(|claim| claim.node() == Some(node.name()));
        if self.group.pods.is_empty()
            && !is_home
            && let Some(taint) = scheduling::untolerated(&node.spec().taints, &[])
        {
            return Err(format!("the PVC has no pod that tolerates its taint {}:{}", taint.key, taint.effect));
        }

        let mut node_ledger = (self.ledger_of)(node.name()).map(|ledger| Ledger::clone(&ledger));
        let is_there = |pod: &Pod| if is_template(pod) { is_home } else { pod.node_name() == Some(node.name()) };
        for pod in self.group.pods.iter().filter(|pod| !is_there(pod)) {
            let is_scaled_down = is_template(pod) && templates::workload_of(pod).is_none();
            // A terminating pod and its replacement would count twice.
            let node_ledger = node_ledger.as_mut().filter(|_| !pod.is_terminating() && !is_scaled_down);
            self.check_pod(pod, node, others, node_ledger).map_err(|why| format!("pod {} {why}", pod.name()))?;
        }

        Ok(())
    }

    fn check_pod(
        &self,
        pod: &Pod,
        node: &Node,
        others: &RestOfCluster,
        node_ledger: Option<&mut Ledger>,
    ) -> Result<(), String> {
        let spec = pod.spec();
        if !scheduling::node_matches(spec, &node.meta().labels, node.name()) {
            return Err("has a nodeSelector or a node affinity that excludes it".to_owned());
        }

        if let Some(taint) = scheduling::untolerated(&node.spec().taints, &spec.tolerations) {
            let refusal = Some(&pod.status().message).filter(|refusal| is_template(pod) && !refusal.is_empty());
            let cause = refusal.map(|refusal| format!(", because it cannot be created: {refusal}")).unwrap_or_default();
            return Err(format!("does not tolerate its taint {}:{}{cause}", taint.key, taint.effect));
        }

        if let Some(named) = node_of_template(self.view, pod).filter(|named| named != node.name()) {
            return Err(format!("has a template with nodeName: {named}"));
        }

        let key = |name| format!("{}/{name}", pod.namespace());
        let own: Vec<SharedObject> = claims::of_pod(pod)
            .into_iter()
            .filter_map(|it| self.view.get(Kind::PersistentVolumeClaim, &key(it)))
            .collect();
        let volumes: Vec<&Claim> = own.iter().filter_map(|it| it.as_claim()).filter(|it| !it.is_directory()).collect();
        if !volumes.is_empty() {
            others.inventory.fit(&volumes, &Host::of(node), &[]).map_err(|why| format!("has a volume: {why}"))?;
        }

        others.check_rules(self.view, pod, node)?;
        if let Some(node_ledger) = node_ledger {
            let charge = ledger::charge(pod).map_err(|error| error.to_string())?;
            if let Err(NodeFitError::NoFit(why)) = node_ledger.admits(&charge) {
                return Err(format!("does not fit: {why}"));
            }
            node_ledger.take(&charge);
        }

        Ok(())
    }
}

/// The nodes that already have some of a PVC's data: a partial copy from an earlier attempt, or the standby copy.
pub fn nodes_with_copies(claim: &RecordedClaim) -> impl Iterator<Item = &str> {
    let data = claim.record();
    let partial = data.spares.iter().filter(|spare| spare.role == Role::Partial).map(|spare| spare.node.as_str());

    partial.chain(data.standby.iter().map(|copy| copy.node.as_str()))
}

/// Whether a node has a PVC's data or its standby copy, which may still be incomplete (listed in `spares`).
fn has_data_on(claim: &RecordedClaim, node: &str) -> bool {
    let data = claim.record();
    let has_standby = data.standby.as_ref().is_some_and(|copy| copy.node == node)
        || data.spares.iter().any(|spare| spare.role == Role::Standby && spare.node == node);

    !claim.is_lost() && (claim.node() == Some(node) || has_standby)
}

/// The rest of the cluster.
struct RestOfCluster {
    inventory: Inventory,
    /// The bound pods outside the group, and placeholders for the pods that sleeping (scaled-to-zero) workloads will
    /// get.
    pods: Vec<SharedObject>,
}

impl RestOfCluster {
    fn read(search: &NodeSearch<'_>) -> RestOfCluster {
        let is_other = |pod: &Pod| {
            pod.node_name().is_some() && !pod.is_terminal() && search.group.pods.iter().all(|it| it.uid() != pod.uid())
        };
        let mut pods = if search.group.pods.is_empty() { Vec::new() } else { search.view.list(Kind::Pod, "") };
        pods.retain(|object| object.as_pod().is_some_and(is_other));
        pods.extend(stopped_neighbours(search.view, search.group));
        RestOfCluster { inventory: volumes::inventory(search.view), pods }
    }

    /// Checks required affinity and anti-affinity, the latter in both directions.
    fn check_rules(&self, view: &dyn ClusterView, pod: &Pod, node: &Node) -> Result<(), String> {
        let selects = |term: &Term, selected: &Pod| {
            let namespace = view.get(Kind::Namespace, selected.namespace());
            let labels = namespace.map(|it| it.meta().labels.clone()).unwrap_or_default();
            term.who.has_labels(&selected.meta().labels) && term.who.has_namespace(selected.namespace(), &labels)
        };

        let is_near = |term: &Term, other: &Pod| {
            let domain = node.meta().labels.get(&term.topology_key);
            let other_node = view.get(Kind::Node, other.node_name().unwrap_or_default());
            domain.is_some() && other_node.is_some_and(|it| it.meta().labels.get(&term.topology_key) == domain)
        };

        let rules = Rules::of(pod).unwrap_or_default();
        let others = || self.pods.iter().filter_map(|object| object.as_pod());
        for other in others() {
            let theirs = Rules::anti_affinity_of(other).unwrap_or_default();
            if rules.anti_affinity.iter().any(|term| selects(term, other) && is_near(term, other))
                || theirs.iter().any(|term| selects(term, pod) && is_near(term, other))
            {
                return Err(format!("must not run beside pod {}, because of an anti-affinity", other.key()));
            }
        }

        for term in &rules.affinity {
            let mut selected = others().filter(|other| selects(term, other)).peekable();
            if selected.peek().is_some() && !selected.any(|other| is_near(term, other)) {
                return Err("has an affinity to pods that are elsewhere".to_owned());
            }
        }

        Ok(())
    }
}

/// Placeholder pods for other sleeping workloads that can wake on only one node, each assigned to that node.
fn stopped_neighbours(view: &dyn ClusterView, group: &ClaimGroup) -> Vec<SharedObject> {
    let Some(namespace) = group.pods.first().map(Resource::namespace) else { return Vec::new() };
    let is_other = |pod: &Pod| group.claims.iter().all(|claim| !claims::of_pod(pod).contains(claim.name()));
    let placed = |mut pod: Pod| {
        let node = consumers::node_of(view, &pod)?;
        pod.spec_mut().node_name = node;
        Some(SharedObject::from(Object::from(pod)))
    };
    consumers::placeholder_pods(view, namespace).into_iter().filter(is_other).filter_map(placed).collect()
}

/// The `nodeName` in the template of a pod's controller. A replacement pod could run nowhere else.
fn node_of_template(view: &dyn ClusterView, pod: &Pod) -> Option<String> {
    if is_template(pod) {
        return pod.node_name().map(str::to_owned);
    }
    let owner = pod.meta().controller()?;
    let stored = view.get(Kind::from_name(&owner.kind)?, &format!("{}/{}", pod.namespace(), owner.name))?;
    templates::pod_of(&stored)?.node_name().map(str::to_owned)
}

/// Checks that a node has the disk space and tools for these copies. `data_bytes` gives the size of each.
pub fn check_disk(copies: &[CopyName], data_bytes: &[u64], node: &Inspection) -> Result<(), String> {
    if let Some(why) = &node.why_no_disks {
        return Err(why.clone());
    }

    let missing = copies.iter().zip(data_bytes).zip(&node.claims).map(|((copy, bytes), present)| {
        let usable_bytes = if present.exists { 0 } else { present.bytes };
        copy.disk_bytes.map_or(*bytes, disk_file_bytes).saturating_sub(usable_bytes)
    });
    let missing_bytes = missing.fold(0, u64::saturating_add);

    // The data may grow during the copy, and the file system needs space for itself.
    let needed_bytes = missing_bytes.saturating_add(missing_bytes / 10);
    if node.free_bytes < needed_bytes {
        let [free, needed] = [node.free_bytes, needed_bytes].map(mebibytes);
        return Err(format!("its disk has {free} free, and the data needs {needed}"));
    }

    Ok(())
}
