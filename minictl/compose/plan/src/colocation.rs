//! Keeps the pods that share PVCs on one node, and chooses the node of new PVCs.
//!
//! If two pods landed on different nodes, a third that shares a PVC with each could never start. So all pods linked
//! through PVCs reference one common PVC, even if they do not mount it. Unlike pod affinity, this also works while the
//! other pods do not exist, and the PVCs move together.

use std::collections::{BTreeMap, BTreeSet};

use minipod_proto::{Kind, host_paths::INITIAL_NODE};

use crate::{
    claims::volume_of,
    data_layout::{DataLayout, MountPlace, NODE_CLAIM, NODE_LABEL},
    draft::{PodDraft, ProjectDraft},
    groups::ServiceGroup,
};

/// Pods that must share a node.
struct LinkedPods {
    /// Their positions among the groups.
    positions: BTreeSet<usize>,
    /// Their PVCs.
    claims: BTreeSet<String>,
    /// The PVC that most of them use.
    common: String,
}

pub(crate) fn colocate_pods_sharing_claims(draft: &mut ProjectDraft, groups: &[ServiceGroup], pods: &mut [PodDraft]) {
    let claims_in_use: BTreeSet<String> = pods.iter().flat_map(|pod| pod.claims.iter().cloned()).collect();

    for linked in linked_pods(pods) {
        let named = share_named_node(draft, &linked, groups, pods);
        let required = required_node(&draft.facts.data, &linked, groups).or(named);
        check_claims_are_together(draft, &linked, required.as_deref(), groups);

        let node = required.or_else(|| preferred_node(&draft.facts.data, &linked, pods));
        set_initial_node(draft, &linked, node.as_deref());

        for position in &linked.positions {
            let references = references(draft, &linked, &groups[*position], node.is_some(), &claims_in_use);
            references.iter().for_each(|claim| pods[*position].add_volume(volume_of(claim)));
        }
    }

    for (group, pod) in groups.iter().zip(pods) {
        pod.claims.iter().for_each(|claim| draft.objects.add_users(Kind::PersistentVolumeClaim, claim, &group.names()));
    }
}

fn linked_pods(pods: &[PodDraft]) -> Vec<LinkedPods> {
    let mut users: BTreeMap<String, Vec<usize>> = BTreeMap::new();
    for (position, pod) in pods.iter().enumerate() {
        pod.claims.iter().for_each(|claim| users.entry(claim.clone()).or_default().push(position));
    }

    let mut by_use: Vec<String> = users.keys().cloned().collect();
    by_use.sort_by_key(|claim| std::cmp::Reverse(users[claim].len()));

    let mut all = Vec::new();
    for common in by_use {
        let mut pending = vec![common.clone()];
        let mut linked = LinkedPods { positions: BTreeSet::new(), claims: BTreeSet::new(), common };

        while let Some(claim) = pending.pop() {
            for position in users.remove(&claim).unwrap_or_default() {
                if linked.positions.insert(position) {
                    pending.extend(pods[position].claims.iter().cloned());
                }
            }
            linked.claims.insert(claim);
        }

        if !linked.positions.is_empty() {
            all.push(linked);
        }
    }

    all
}

/// If one of the services names a node, gives that node to all, and returns it.
fn share_named_node(
    draft: &mut ProjectDraft,
    linked: &LinkedPods,
    groups: &[ServiceGroup],
    pods: &mut [PodDraft],
) -> Option<String> {
    let node = linked.positions.iter().find_map(|position| pods[*position].spec.node_selector.get(NODE_LABEL))?.clone();

    for position in &linked.positions {
        if *pods[*position].spec.node_selector.entry(NODE_LABEL.to_owned()).or_insert_with(|| node.clone()) != node {
            let leader = groups[*position].leader();
            let message = "shares volumes with a service that names another node: name the same node";
            draft.diagnostics.refuse(&leader.service.location, leader.key(""), message);
        }
    }

    Some(node)
}

/// The node that has host paths of the services. These cannot move.
fn required_node(layout: &DataLayout, linked: &LinkedPods, groups: &[ServiceGroup]) -> Option<String> {
    let services: Vec<&str> = linked.positions.iter().flat_map(|position| groups[*position].names()).collect();

    for mount in layout.mounts.iter().filter(|mount| services.contains(&mount.service.as_str())) {
        if let MountPlace::Local { node, .. } = &mount.place {
            return Some(node.clone());
        }
    }

    let backed_up = layout.backed_up.iter().find(|path| linked.claims.contains(&path.claim));
    backed_up.map(|path| path.node.clone())
}

/// The node that has the services' data, or where it should start.
fn preferred_node(layout: &DataLayout, linked: &LinkedPods, pods: &[PodDraft]) -> Option<String> {
    let cluster = &layout.cluster;
    if let Some(node) = node_with_data(layout, linked) {
        return Some(node.to_owned());
    }

    let needs_device = linked.positions.iter().any(|position| requests_device(&pods[*position]));
    let node = if linked.claims.contains(NODE_CLAIM) {
        layout.node_for_absolute_paths()?
    } else if needs_device {
        return None;
    } else {
        layout.record.home_node.as_deref().filter(|home| cluster.accepts_pods(home))?
    };

    let fits = linked.positions.iter().all(|position| cluster.may_match(&pods[*position].spec.node_selector, node));
    fits.then(|| node.to_owned())
}

/// Only the scheduler knows which node has a free GPU.
fn requests_device(pod: &PodDraft) -> bool {
    let resources = pod.spec.containers.iter().filter_map(|container| container.resources.as_ref());

    resources.flat_map(|resources| resources.limits.keys()).any(|resource| resource.contains('/'))
}

fn node_with_data<'a>(layout: &'a DataLayout, linked: &LinkedPods) -> Option<&'a str> {
    let anchor = linked.claims.get(NODE_CLAIM);
    let mut claims = anchor.into_iter().chain([&linked.common]).chain(&linked.claims);

    claims.find_map(|claim| layout.cluster.node_of_claim(claim))
}

/// Refuses services that would wait forever, because their PVCs are on different nodes.
fn check_claims_are_together(
    draft: &mut ProjectDraft,
    linked: &LinkedPods,
    required: Option<&str>,
    groups: &[ServiceGroup],
) {
    let layout = &draft.facts.data;
    let Some(target) = required.or_else(|| node_with_data(layout, linked)) else { return };
    let Some(last) = linked.positions.last() else { return };

    let leader = groups[*last].leader();
    let services: Vec<&str> = linked.positions.iter().flat_map(|position| groups[*position].names()).collect();
    for claim in &linked.claims {
        let Some(node) = layout.cluster.node_of_claim(claim).filter(|node| *node != target) else { continue };

        let message = format!(
            "{} must run on node {target}, but the PVC {claim} is on node {node}. Move it first: minictl volume move \
             {claim} -n {} --to {target}",
            services.join(", "),
            draft.namespace
        );
        draft.diagnostics.refuse(&leader.service.location, leader.key("volumes"), message);
    }
}

/// An existing PVC keeps its annotation, so that an unchanged `up` writes nothing.
fn set_initial_node(draft: &mut ProjectDraft, linked: &LinkedPods, node: Option<&str>) {
    let facts = draft.facts;

    for claim in &linked.claims {
        let initial = match facts.data.cluster.claims.get(claim) {
            Some(stored) => stored.initial_node.as_deref(),
            None if facts.data.is_decided => node,
            None => None,
        };

        if let Some(initial) = initial {
            draft.objects.annotate(Kind::PersistentVolumeClaim, claim, INITIAL_NODE, initial);
        }
    }
}

/// The PVCs that a pod references to stay with the others. If the node of all PVCs is settled, an existing workload
/// keeps its references, so that adding or removing another service does not restart it.
fn references(
    draft: &ProjectDraft,
    linked: &LinkedPods,
    group: &ServiceGroup,
    has_node: bool,
    claims_in_use: &BTreeSet<String>,
) -> Vec<String> {
    let facts = draft.facts;
    let leader = group.leader();
    let allowed = if facts.replaced_workloads.contains(&leader.id) { &linked.claims } else { claims_in_use };

    match facts.data.cluster.workloads.get(&leader.id) {
        Some(stored) if has_node => stored.intersection(allowed).cloned().collect(),
        _ => vec![linked.common.clone()],
    }
}
