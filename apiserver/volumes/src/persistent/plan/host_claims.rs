//! Keeps a namespace's [host claims](minipod_volume_binding::host_claims) in line with its pods and `local` volumes.
//!
//! A workload is listed in the claim of a node while all its pods are there. It stays listed while it has none.

use std::collections::{BTreeMap, BTreeSet};

use minipod_api_types::ClusterView;
use minipod_decisions::owner::name_with_suffix;
use minipod_proto::{
    Kind, Phase, Resource,
    annotation_record::AnnotationRecord,
    claims::{self, CLASS},
    host_paths::{ANNOTATION, HostPaths, INITIAL_NODE, MAX_ENTRIES, is_within},
    templates,
    v1::{PersistentVolumeClaim as Claim, Pod, Time},
};
use minipod_volume_binding::{
    anchor::AUTOMATIC,
    host_claims::{
        HostClaim, LocalVolume, PathUser, PathUsers, PathUsersRecord, PathWorkload, SHARED_HOST_PATHS, is_shared_by,
        is_still_needed_by, referenced_by, user_key, volumes_without_node,
    },
};
use serde_json::json;

/// How long a claim remembers a deleted workload: as long as a node keeps a deleted volume.
const KEEP_DELETED_S: i64 = minipod_proto::deleted_volumes::KEEP_HOURS as i64 * 3_600;
const MAX_NAME_BYTES: usize = 253;

/// One write.
#[derive(Debug, Clone, PartialEq)]
pub enum HostClaimStep {
    /// Creates the claim.
    Create(Claim),
    /// Replaces the claim, if the stored one still has this resourceVersion.
    Put(Claim),
    /// Replaces the pod in the same way, to tell its node of paths that have become shared.
    Share(Box<Pod>),
    /// Deletes the object with this key: a claim without users, or a pod that would wait for such a claim forever.
    Delete(Kind, String),
}

/// The plan for one namespace.
#[derive(Debug, Default)]
pub struct HostClaimPlan {
    /// The writes.
    pub steps: Vec<HostClaimStep>,
    /// Whether a deleted workload is listed, which expires without any change.
    pub awaits_expiry: bool,
}

/// Where a user's data is now.
#[derive(Default)]
struct Placement {
    nodes: BTreeSet<String>,
    has_unbound_pod: bool,
    user: PathUser,
}

impl Placement {
    fn only_node(&self) -> Option<&str> {
        self.nodes.first().map(String::as_str).filter(|_| self.nodes.len() == 1)
    }
}

/// `pods` are those of the namespace that have a hostPath volume or a PVC.
#[must_use]
pub fn plan(namespace: &str, pods: &[&Pod], view: &dyn ClusterView, now: Time) -> HostClaimPlan {
    let stored = HostClaim::list(view, namespace);
    let mut placements = place_workloads(pods, view);
    placements.extend(place_local_volumes(namespace, view));
    placements.extend(place_volumes_without_node(pods, view));

    let mut claims: Vec<HostClaim> = stored.clone();
    for own in claims.iter_mut().filter(|own| may_change(own)) {
        own.users = remaining_users(own, &placements, view, now);
    }

    // Pinned workloads come first, because the others are listed only for paths that nobody else has.
    let (pinned, others): (Vec<_>, Vec<_>) = placements.iter().partition(|(_, placement)| placement.user.is_pinned);
    for (key, placement) in pinned.into_iter().chain(others) {
        add_user(&mut claims, key, placement, namespace, view);
    }

    let mut steps = Vec::from_iter(pods.iter().filter_map(|pod| share_paths(pod, view)));
    steps.extend(claims.iter().filter(|own| may_change(own)).filter_map(next_step));
    let stranded = pods.iter().filter(|pod| is_stranded(pod, &stored, view));
    steps.extend(stranded.map(|pod| HostClaimStep::Delete(Kind::Pod, pod.key())));

    let awaits_expiry = claims.iter().flat_map(|own| own.users.values()).any(|user| user.deleted_at.is_some());
    HostClaimPlan { steps, awaits_expiry }
}

/// Admission tells only new pods. A node must know it too, or it would boot the pod without an API server while its
/// replacement writes to the same files.
fn share_paths(pod: &Pod, view: &dyn ClusterView) -> Option<HostClaimStep> {
    if pod.node_name().is_none() || pod.is_terminal() {
        return None;
    }

    let workload = PathWorkload::of(pod, view);
    let paths = pod.spec().volumes.iter().filter_map(|volume| Some(volume.host_path.as_ref()?.path.as_str()));
    // The annotation cannot list a path with a comma.
    let shared = Vec::from_iter(paths.filter(|path| workload.shares(path) && !path.contains(',')));
    if shared.iter().all(|path| is_shared_by(pod, path)) {
        return None;
    }

    let mut next = pod.clone();
    let known = pod.meta().annotations.get(SHARED_HOST_PATHS).map(String::as_str);
    let listed = BTreeSet::from_iter(known.into_iter().flat_map(|known| known.split(',')).chain(shared));
    next.meta_mut().annotations.insert(SHARED_HOST_PATHS.to_owned(), Vec::from_iter(listed).join(","));
    (next != *pod).then(|| HostClaimStep::Share(Box::new(next)))
}

fn may_change(own: &HostClaim) -> bool {
    !own.is_locked() && own.claim.meta().deletion_timestamp.is_none()
}

fn place_workloads(pods: &[&Pod], view: &dyn ClusterView) -> BTreeMap<String, Placement> {
    // Of each workload, only the pods with the best rank count. A failed pod may never have started.
    let rank = |pod: &Pod| (pod.is_terminal(), pod.is_terminating());
    let mut candidates: Vec<&Pod> = pods.iter().copied().filter(|pod| pod.phase() != Phase::Failed).collect();
    candidates.sort_by_key(|pod| (rank(pod), -pod.meta().creation_timestamp.unwrap_or_default().seconds));

    let mut best_ranks = BTreeMap::new();
    let mut placements = BTreeMap::<String, Placement>::new();
    for pod in candidates {
        let workload = PathWorkload::of(pod, view);
        let paths = workload.written_paths(pod, view);
        if workload.is_deleted
            || paths.is_empty()
            || *best_ranks.entry(workload.key.clone()).or_insert(rank(pod)) != rank(pod)
        {
            continue;
        }

        let placement = placements.entry(workload.key).or_default();
        placement.user.is_pinned = workload.is_pinned;
        match pod.node_name() {
            // The last run of a Job or CronJob stands for all.
            Some(_) if pod.is_terminal() && !placement.nodes.is_empty() => {}
            // Only a pod that admission has accepted may add a path, which backups then read.
            Some(node) => {
                placement.nodes.insert(node.to_owned());
                placement.user.paths.extend(paths);
            }
            None => placement.has_unbound_pod = true,
        }
    }

    placements.retain(|_, placement| !placement.nodes.is_empty());
    placements
}

fn place_local_volumes(namespace: &str, view: &dyn ClusterView) -> Vec<(String, Placement)> {
    let stored = view.list(Kind::PersistentVolumeClaim, namespace);
    let place = |claim: &Claim| {
        let LocalVolume { node, path } = LocalVolume::of_claim(claim, view)?;
        let node = node?;
        let user = PathUser { paths: [path].into(), ..PathUser::default() };
        let key = user_key(Kind::PersistentVolumeClaim.name(), claim.name());
        Some((key, Placement { nodes: [node].into(), has_unbound_pod: false, user }))
    };

    stored.iter().filter_map(|object| place(object.as_claim()?)).collect()
}

/// Such a PVC's data is where its pods run. It has no place while a pod calls its path shared.
fn place_volumes_without_node(pods: &[&Pod], view: &dyn ClusterView) -> BTreeMap<String, Placement> {
    let mut placements = BTreeMap::<String, Placement>::new();
    let mut shared = BTreeSet::new();

    for pod in pods.iter().filter(|pod| !pod.is_terminal() && !pod.is_terminating()) {
        for (name, path) in volumes_without_node(pod, view) {
            let key = user_key(Kind::PersistentVolumeClaim.name(), name);
            if PathWorkload::of(pod, view).shares(&path) {
                shared.insert(key);
            } else if let Some(node) = pod.node_name() {
                let placement = placements.entry(key).or_default();
                placement.nodes.insert(node.to_owned());
                placement.user = PathUser { paths: [path].into(), is_pinned: true, deleted_at: None };
            }
        }
    }

    placements.extend(shared.into_iter().map(|key| (key, Placement::default())));
    placements
}

fn is_local_volume(user_key: &str) -> bool {
    user_key.starts_with(Kind::PersistentVolumeClaim.name())
}

/// The users that a claim keeps, in their present state.
fn remaining_users(
    own: &HostClaim,
    placements: &BTreeMap<String, Placement>,
    view: &dyn ClusterView,
    now: Time,
) -> PathUsers {
    let mut users = PathUsers::new();
    for (key, listed) in &own.users {
        let next = match placements.get(key) {
            Some(placement) if placement.only_node() == own.claim.node() => Some(placement.user.clone()),
            Some(_) => None,
            None => without_pods(own, key, listed, view, now),
        };
        users.extend(next.map(|user| (key.clone(), user)));
    }

    users
}

/// The next state of a user that has no pod on any node.
fn without_pods(own: &HostClaim, key: &str, listed: &PathUser, view: &dyn ClusterView, now: Time) -> Option<PathUser> {
    let (kind, name) = key.split_once('/')?;
    let stored = view.get(Kind::from_name(kind)?, &format!("{}/{name}", own.claim.namespace()));
    let paths = listed.paths.iter().filter(|path| own.paths.covers(path)).cloned().collect();

    let Some(stored) = stored else {
        let deleted_at = listed.deleted_at.unwrap_or(now);
        let is_remembered =
            listed.is_pinned && !own.claim.is_lost() && now.seconds - deleted_at.seconds < KEEP_DELETED_S;
        return is_remembered.then(|| PathUser { deleted_at: Some(deleted_at), ..listed.clone() });
    };

    // After a restore, the PVC of a `local` volume is bound again only later.
    if let Some(claim) = stored.as_claim() {
        let has_same_path = |volume: LocalVolume| volume.node.is_none() && listed.paths.contains(&volume.path);
        let stays = !claim.is_bound() || LocalVolume::of_claim(claim, view).is_some_and(has_same_path);
        return stays.then_some(PathUser { paths, is_pinned: listed.is_pinned, deleted_at: None });
    }

    let pod = templates::first_pod_of(&stored)?;
    let workload = PathWorkload::of(&pod, view);
    let writes = !workload.written_paths(&pod, view).is_empty();
    writes.then_some(PathUser { paths, is_pinned: workload.is_pinned, deleted_at: None })
}

/// Lists a user in a claim of its node, unless it is listed or need not be.
fn add_user(claims: &mut Vec<HostClaim>, key: &str, placement: &Placement, namespace: &str, view: &dyn ClusterView) {
    let Some(node) = placement.only_node().filter(|node| view.get(Kind::Node, node).is_some()) else { return };
    let user = &placement.user;
    if claims.iter().any(|own| own.users.contains_key(key)) || (placement.has_unbound_pod && !user.is_pinned) {
        return;
    }

    let is_of_node = |own: &HostClaim| {
        own.claim.node().or(own.claim.initial_node()) == Some(node)
            && !own.claim.is_lost()
            && own.claim.meta().deletion_timestamp.is_none()
    };
    let position = claims.iter().position(is_of_node).unwrap_or_else(|| {
        claims.push(new_claim(namespace, node, view));
        claims.len() - 1
    });

    let users = &mut claims[position].users;
    let known: Vec<&String> = present_paths(users).collect();
    let adds_path = user.paths.iter().any(|path| !known.iter().any(|other| is_within(path, other)));
    if adds_path || user.is_pinned || is_local_volume(key) {
        users.insert(key.to_owned(), user.clone());
    }
}

fn present_paths(users: &PathUsers) -> impl Iterator<Item = &String> {
    users.values().filter(|user| user.deleted_at.is_none()).flat_map(|user| &user.paths)
}

/// A claim without paths and users. Its name may be taken by one that was restored to another node.
fn new_claim(namespace: &str, node: &str, view: &dyn ClusterView) -> HostClaim {
    let base: String = format!("host-paths-{node}").chars().take(MAX_NAME_BYTES).collect();
    let numbered = (2..).map(|number: u32| name_with_suffix(&base, &number.to_string(), MAX_NAME_BYTES));
    let mut names = std::iter::once(base.clone()).chain(numbered);
    let name = names.find(|name| view.get(Kind::PersistentVolumeClaim, &format!("{namespace}/{name}")).is_none());

    let manifest = json!({
        "metadata": {"name": name, "namespace": namespace, "labels": {AUTOMATIC: "true"}, "annotations": {INITIAL_NODE: node}},
        "spec": {"storageClassName": CLASS, "accessModes": ["ReadWriteOnce"], "resources": {"requests": {claims::STORAGE: "1Mi"}}},
    });
    let claim = serde_json::from_value(manifest).unwrap_or_default();
    HostClaim {
        claim,
        paths: HostPaths { root: "/".to_owned(), entries: Vec::new() },
        users: PathUsers::new(),
        unreadable: None,
    }
}

fn next_step(own: &HostClaim) -> Option<HostClaimStep> {
    let is_new = own.claim.uid().is_empty();
    if own.users.is_empty() && !own.is_being_restored() {
        return (!is_new).then(|| HostClaimStep::Delete(Kind::PersistentVolumeClaim, own.claim.key()));
    }

    let absolute: BTreeSet<&String> = present_paths(&own.users).collect();
    let entries = absolute.into_iter().map(|path| path.trim_start_matches('/').to_owned()).take(MAX_ENTRIES).collect();
    let present = HostPaths { root: "/".to_owned(), entries };
    // A claim needs a valid entry, even if it only remembers deleted workloads.
    let paths = if present.validate().is_ok() { present } else { own.paths.clone() };

    let mut next = own.claim.clone();
    PathUsersRecord(own.users.clone()).write(next.meta_mut());
    next.meta_mut().annotations.insert(ANNOTATION.to_owned(), paths.to_annotation());
    if is_new {
        return Some(HostClaimStep::Create(next));
    }

    let recorded = next.change_data(|data| data.host_paths = Some(paths));
    (recorded.is_ok() && next != own.claim).then_some(HostClaimStep::Put(next))
}

/// Whether an unscheduled pod refers to a host claim that no longer holds it. Its controller creates a better one.
fn is_stranded(pod: &Pod, claims: &[HostClaim], view: &dyn ClusterView) -> bool {
    let Some(name) = referenced_by(pod) else { return false };
    if pod.node_name().is_some() || pod.is_terminating() || pod.meta().controller().is_none() {
        return false;
    }

    let Some(own) = claims.iter().find(|own| own.claim.name() == name) else {
        return view.get(Kind::PersistentVolumeClaim, &format!("{}/{name}", pod.namespace())).is_none();
    };
    if own.unreadable.is_some() {
        return false;
    }

    let workload = PathWorkload::of(pod, view);
    let may_be_pinned = workload.is_pinned || !volumes_without_node(pod, view).is_empty();
    let is_released = may_be_pinned && !own.users.contains_key(&workload.key) && !is_still_needed_by(pod, view);
    is_released || own.claim.meta().deletion_timestamp.is_some()
}

#[cfg(test)]
#[path = "tests/host_claims.rs"]
mod tests;
