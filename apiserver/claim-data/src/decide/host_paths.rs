//! Decides which host paths a backup leaves out, and which ones a restore replaces. A PersistentVolumeClaim (PVC) can
//! *stand for* paths of its node, see [`minipod_proto::host_paths`].

use std::collections::BTreeSet;

use minipod_api_types::ClusterView;
use minipod_apiserver_recovery::host_paths::uncovered;
use minipod_backup::ClaimCopy;
use minipod_proto::{
    Kind, Resource, claims,
    data_kinds::PlanSpec,
    host_paths::{HostPaths, WHOLE_ROOT, is_within},
    templates,
    v1::{PersistentVolumeClaim as Claim, Pod},
};

use super::group::ClaimGroup;
use crate::error::{JobError, JobResult};

/// Maximum number of paths in a message.
const NAMED_PATHS: usize = 50;

/// The sentence about the hostPath volumes that a backup of this namespace does not save. `saved` are its PVCs.
pub fn left_out(view: &dyn ClusterView, spec: &PlanSpec, namespace: &str, saved: &[Claim]) -> Option<String> {
    let running = view.list(Kind::Pod, namespace);
    let workloads = templates::KINDS.into_iter().flat_map(|kind| view.list(kind, namespace));
    // An owned workload may be a former revision.
    let owners = workloads.filter(|workload| workload.meta().controller().is_none());
    let future: Vec<Pod> = owners.filter_map(|workload| templates::pod_of(&workload)).collect();

    let mut pods: Vec<&Pod> = running.iter().filter_map(|pod| pod.as_pod()).filter(|pod| !pod.is_terminal()).collect();
    pods.extend(&future);
    if !spec.claims.is_empty() {
        pods.retain(|pod| spec.claims.iter().any(|name| claims::of_pod(pod).contains(name.as_str())));
    }

    let paths: BTreeSet<&str> = pods.into_iter().flat_map(|pod| uncovered(pod, saved)).map(|used| used.path).collect();
    let named: Vec<&str> = paths.iter().copied().take(NAMED_PATHS).collect();
    let more =
        if paths.len() > named.len() { format!(" and {} more", paths.len() - named.len()) } else { String::new() };
    (!paths.is_empty())
        .then(|| format!("host paths of namespace {namespace} are not saved: {}{more}", named.join(", ")))
}

/// The host paths that a backup has in this copy; `None` for the copy of an ordinary PVC.
pub fn saved_in(copy: &ClaimCopy) -> Option<HostPaths> {
    (!copy.host_root.is_empty()).then(|| HostPaths { root: copy.host_root.clone(), entries: copy.host_entries.clone() })
}

/// The paths that a restore of `copy` into `claim` replaces: those that both have. `None` for an ordinary PVC.
pub fn to_restore(claim: &Claim, copy: &ClaimCopy, is_own_namespace: bool) -> JobResult<Option<HostPaths>> {
    let Some(present) = claim.host_paths() else { return Ok(None) };
    let saved = saved_in(copy);
    let name = claim.name();

    let is_original = is_own_namespace && copy.name == name;
    if !is_original && let Some(path) = saved.as_ref().and_then(|saved| shared_path(&present, saved)) {
        return Err(JobError::fail(format!(
            "claim {name} stands for {path}, which belongs to the claim that was saved: restore into an ordinary claim"
        )));
    }

    let saved_entries = saved.map_or_else(|| vec![WHOLE_ROOT.to_owned()], |saved| saved.entries);
    let mut entries = Vec::new();
    for entry in present.outermost() {
        if saved_entries.iter().any(|saved| is_within(entry, saved)) {
            entries.push(entry.to_owned());
        } else {
            entries.extend(saved_entries.iter().filter(|saved| is_within(saved, entry)).cloned());
        }
    }

    if entries.is_empty() {
        return Err(JobError::fail(format!(
            "claim {name} stands for {}, but the backup has only {}: restore it into a new claim",
            present.absolute().join(", "),
            saved_entries.join(", ")
        )));
    }
    Ok(Some(HostPaths { root: present.root, entries }))
}

/// Fails if pods outside the group use these paths through another PVC. The restore would not stop them.
pub fn check_unshared(view: &dyn ClusterView, group: &ClaimGroup, paths: &HostPaths, node: &str) -> JobResult<()> {
    let all = view.list(Kind::PersistentVolumeClaim, "");
    let on_node = all.iter().filter_map(|object| object.as_claim()).filter(|claim| claim.node() == Some(node));

    for other in on_node.filter(|other| group.claims.iter().all(|own| own.uid() != other.uid())) {
        let Some(path) = other.host_paths().and_then(|theirs| shared_path(paths, &theirs)) else { continue };
        let users = ClaimGroup::of(view, vec![other.clone()]);

        if users.bound_pods().any(|pod| group.pods.iter().all(|own| own.uid() != pod.uid())) {
            return Err(JobError::fail(format!("pods of claim {} also use {path}: stop them first", other.key())));
        }
    }

    Ok(())
}

/// A path of `own` that overlaps one of `other`.
fn shared_path(own: &HostPaths, other: &HostPaths) -> Option<String> {
    let others = other.absolute();
    own.absolute().into_iter().find(|path| others.iter().any(|other| is_within(path, other) || is_within(other, path)))
}
