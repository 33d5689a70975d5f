//! Decides which host paths move with a whole app, and whether they may. An app is a namespace, which a Compose project
//! has to itself.

use std::collections::BTreeSet;

use minipod_api_types::ClusterView;
use minipod_decisions::consumers;
use minipod_proto::{
    Kind, Resource, claims,
    host_paths::is_within,
    v1::Pod,
    volume_work::{PathKind, SurveyedPath},
};
use minipod_volume_binding::{
    anchor::{HostPathAnchor, is_anchored, moves_with_app},
    host_claims::{HostClaim, PathWorkload, is_host_claim},
    writers::{self, Storage, may_have_data, overlap},
};

use super::{group::ClaimGroup, host_paths::protected_directories};
use crate::job_error::{JobError, JobResult};

/// The group's pods, and those that its stopped and scheduled workloads will get.
fn pods_and_templates(view: &dyn ClusterView, group: &ClaimGroup) -> Vec<Pod> {
    [group.pods.clone(), consumers::idle_templates(view, &group.stored_claims())].concat()
}

/// The outermost paths that the group's PVCs stand for, or that its pods mount.
pub fn of_group(view: &dyn ClusterView, group: &ClaimGroup) -> BTreeSet<String> {
    let recorded = group.claims.iter().filter_map(|claim| claim.record().host_paths.as_ref());
    let mut paths: BTreeSet<String> = recorded.flat_map(|paths| paths.absolute()).collect();
    for pod in pods_and_templates(view, group) {
        paths.extend(PathWorkload::of(&pod, view).mounted_paths(&pod, view));
    }

    let is_outermost = |path: &&String| paths.iter().all(|other| other == *path || !is_within(path, other));
    paths.iter().filter(is_outermost).cloned().collect()
}

/// Whether a pod of the group can change files at this path.
pub fn is_written(group: &ClaimGroup, path: &str) -> bool {
    let mut written = group.pods.iter().flat_map(writers::written_by);
    written.any(|(_, storage)| matches!(storage, Storage::HostPath(own) if overlap(own, path)))
}

/// Fails unless the paths belong to this app alone on both nodes, and all their writers will follow them.
pub fn check(view: &dyn ClusterView, group: &ClaimGroup, paths: &BTreeSet<String>, nodes: [&str; 2]) -> JobResult<()> {
    let refusal = unknown_paths(view, group)
        .or_else(|| straying_writer(view, group))
        .or_else(|| nodes.into_iter().find_map(|node| other_user(view, group, paths, node)));

    refusal.map_or(Ok(()), |why| Err(JobError::fail(why)))
}

/// Only the workloads say which paths an anchor keeps on its node. Without them, it would move alone, and the next
/// `compose up` would start on empty directories.
fn unknown_paths(view: &dyn ClusterView, group: &ClaimGroup) -> Option<String> {
    let pods = pods_and_templates(view, group);
    let mut plain = group.claims.iter().filter(|claim| claim.record().host_paths.is_none());
    let anchor = plain.find(|claim| HostPathAnchor::among([claim.stored()], &pods).is_some())?;

    (!pods.iter().any(is_anchored)).then(|| {
        format!(
            "no service uses PVC {0} now, so its host paths are unknown: run `minictl compose up` first. If no service \
             mounts an absolute path any more: minictl delete pvc/{0} -n {1}",
            anchor.name(),
            anchor.namespace()
        )
    })
}

/// A writer that nothing keeps on the target would later find the stale files on the source.
fn straying_writer(view: &dyn ClusterView, group: &ClaimGroup) -> Option<String> {
    let local_prefix = format!("{}/", Kind::PersistentVolumeClaim.name());
    for own in group.claims.iter().filter_map(|claim| HostClaim::of(claim)) {
        if let Some((key, _)) = own.users.iter().find(|(key, user)| key.starts_with(&local_prefix) && !user.is_pinned) {
            return Some(format!("{key} has a `local` PersistentVolume, which cannot leave its node"));
        }
    }

    group.real_pods().find_map(|pod| {
        let workload = PathWorkload::of(pod, view);
        let used = claims::of_pod(pod);
        let has_own_claim = group.claims.iter().any(|claim| !is_host_claim(claim) && used.contains(claim.name()));
        let path = workload.written_paths(pod, view).pop_first()?;

        (!workload.is_pinned && !has_own_claim).then(|| {
            format!(
                "{} writes to {path}, but nothing would keep it on the new node: want a workload with one replica, or \
                 with a PVC",
                workload.key
            )
        })
    })
}

fn other_user(view: &dyn ClusterView, group: &ClaimGroup, paths: &BTreeSet<String>, node: &str) -> Option<String> {
    let shared_with = |other: &str| paths.iter().find(|path| overlap(path, other));
    let remedy = "a move would leave two copies that differ";

    for protected in protected_directories(view, node) {
        if let Some(path) = shared_with(&protected) {
            return Some(format!(
                "{path} overlaps {protected} of node {node}, which has backups or minipod's own files"
            ));
        }
    }

    // A controller may have replaced a pod of the group since it was read, as after an interrupted attempt.
    let all = view.list(Kind::Pod, "");
    let present = ClaimGroup::of(view, group.claims.clone());
    for pod in all.iter().filter_map(|object| object.as_pod()) {
        let is_own = || group.pods.iter().chain(&present.pods).any(|own| own.uid() == pod.uid());
        if pod.node_name() != Some(node) || pod.is_terminal() || is_own() {
            continue;
        }

        let sources = pod.spec().volumes.iter().filter_map(|volume| volume.host_path.as_ref());
        if let Some(path) = sources.filter(|source| may_have_data(source)).find_map(|source| shared_with(&source.path))
        {
            return Some(format!("pod {} also mounts {path} on node {node}: {remedy}", pod.key()));
        }
    }

    // An app that is stopped has no pods.
    for other in view.list(Kind::PersistentVolumeClaim, "").iter().filter_map(|object| object.as_claim()) {
        if other.node() != Some(node)
            || !moves_with_app(other)
            || group.claims.iter().any(|own| own.uid() == other.uid())
        {
            continue;
        }

        let theirs = other.host_paths().ok().flatten().map(|theirs| theirs.absolute()).unwrap_or_default();
        if let Some(path) = theirs.iter().find_map(|path| shared_with(path)) {
            return Some(format!("PVC {} also stands for {path} on node {node}: {remedy}", other.key()));
        }
    }

    None
}

/// What a move does with one path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PathStep {
    /// There is nothing to copy.
    Skip,
    /// The target has no files there.
    Copy,
    /// The target's files stay, if they are equal to the source's.
    Compare,
    /// The target has other content.
    Refuse,
}

/// The step for a path, by what the two nodes have there.
pub fn step_for(source: &SurveyedPath, target: &SurveyedPath) -> PathStep {
    match source.kind {
        PathKind::Missing if target.has_files => PathStep::Refuse,
        PathKind::Missing | PathKind::Special => PathStep::Skip,
        _ if source.identity == target.identity => PathStep::Skip,
        _ if !target.has_files => PathStep::Copy,
        kind if kind == target.kind => PathStep::Compare,
        _ => PathStep::Refuse,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_path_without_files_is_written() {
        use PathKind::{Directory, File, Missing, Special};
        let found = |(kind, has_files, identity): (PathKind, bool, &str)| SurveyedPath {
            kind,
            has_files,
            identity: identity.to_owned(),
            ..SurveyedPath::default()
        };

        for (source, target, expected) in [
            ((Directory, true, "a"), (Missing, false, ""), PathStep::Copy),
            ((Directory, false, "a"), (Directory, false, "b"), PathStep::Copy),
            ((File, true, "a"), (Directory, false, "b"), PathStep::Copy),
            ((Directory, true, "a"), (Directory, true, "a"), PathStep::Skip),
            ((Directory, true, "a"), (Directory, true, "b"), PathStep::Compare),
            ((Directory, false, "a"), (Directory, true, "b"), PathStep::Compare),
            ((File, true, "a"), (Directory, true, "b"), PathStep::Refuse),
            ((Missing, false, ""), (File, true, "b"), PathStep::Refuse),
            ((Missing, false, ""), (Missing, false, ""), PathStep::Skip),
            ((Special, true, "a"), (Missing, false, ""), PathStep::Skip),
        ] {
            assert_eq!(step_for(&found(source), &found(target)), expected, "{source:?} {target:?}");
        }
    }
}
