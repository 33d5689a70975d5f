//! Decides which workloads and which data take part in a trial, or why there can be none.

use std::collections::BTreeSet;

use minipod_api_types::update_trial::{TrialData, TrialMember};
use minipod_decisions::{
    closed_apps,
    dependencies::{self, Workload, needed_by, replicas_of, started_before},
};
use minipod_proto::{
    Kind, Resource,
    guarded_rollouts::{GuardSettings, GuardVerdict, RolloutPhase},
    host_paths::{PROJECT_PATHS_CLAIM, is_within},
    sleep,
    v1::{PersistentVolumeClaim, Pod},
};
use minipod_volume_binding::{
    budgets::BudgetConflict,
    writers::{Storage, is_mounted_writable, may_have_data, overlap, written_by},
};

use super::super::{subject::UpdateSubject, volumes::check_source};
use crate::{ClusterView, SharedObject, owner::top_workload, pods};

/// What an update needs.
pub(super) enum TrialNeed {
    /// It concerns no data.
    None,
    /// Its data cannot return by itself, for this reason.
    Impossible(String),
    /// A member's own rollout must end first.
    Later,
    Now {
        members: Vec<TrialMember>,
        data: Vec<TrialData>,
    },
}

pub(super) fn assess(subject: &UpdateSubject, view: &dyn ClusterView) -> TrialNeed {
    if subject.sidecar.is_some() {
        return TrialNeed::None;
    }

    let namespace = &subject.meta().namespace;
    let workloads = dependencies::workloads(namespace, view);
    let updated = workloads.iter().position(|workload| workload.document.meta().uid == subject.meta().uid);
    let Some(updated) = updated.filter(|updated| may_change_data(&workloads, *updated)) else { return TrialNeed::None };

    let indexes = concerned(&workloads, updated);
    let concerned = Vec::from_iter(indexes.iter().map(|index| &workloads[*index]));
    let members = Vec::from_iter(indexes.iter().map(|index| member(&workloads, *index, &indexes)));

    let data =
        concerned.iter().try_for_each(|workload| check_workload(workload)).and_then(|()| data_of(&concerned, view));
    match data.and_then(|data| check_cluster(namespace, &members, &data, view).map(|()| data)) {
        Err(reason) => TrialNeed::Impossible(reason),
        Ok(_) if concerned.iter().any(|workload| is_rolling_out(workload)) => TrialNeed::Later,
        Ok(data) => TrialNeed::Now { members, data },
    }
}

fn writes(workload: &Workload) -> bool {
    written_by(&workload.pod).next().is_some()
}

/// Whether a workload writes to a volume, or is the client of a database. A database is a workload with data that
/// needs no other, so the proxy in front of an app with a database keeps its rolling update.
fn may_change_data(workloads: &[Workload], index: usize) -> bool {
    let workload = &workloads[index];
    if writes(workload) {
        // The user has declared that each version can use the data of any other.
        return !GuardSettings::of(workload.document.meta()).is_some_and(|settings| settings.goes_back_with_claims);
    }

    workload.needs.iter().map(|needed| &workloads[*needed]).any(|needed| writes(needed) && needed.needs.is_empty())
}

/// The updated workload, the workloads through which it reaches data, and the other users of that data. A dependency
/// without any, such as a cache in memory, keeps running.
fn concerned(workloads: &[Workload], updated: usize) -> BTreeSet<usize> {
    let reaches_data = |index: &usize| {
        writes(&workloads[*index]) || needed_by(workloads, *index).iter().any(|needed| writes(&workloads[*needed]))
    };

    let mut found = BTreeSet::new();
    let mut unvisited = vec![updated];
    while let Some(index) = unvisited.pop() {
        if !found.insert(index) {
            continue;
        }

        unvisited.extend(workloads[index].needs.iter().copied().filter(reaches_data));
        for (_, storage) in written_by(&workloads[index].pod) {
            unvisited.extend((0..workloads.len()).filter(|other| mounts(&workloads[*other].pod, storage)));
        }
    }

    found
}

fn member(workloads: &[Workload], index: usize, members: &BTreeSet<usize>) -> TrialMember {
    let earlier = started_before(workloads, index);
    let meta = workloads[index].document.meta();
    let needs = earlier.intersection(members).map(|other| workloads[*other].document.meta().uid.clone()).collect();
    TrialMember { name: meta.name.clone(), uid: meta.uid.clone(), needs }
}

fn is_rolling_out(workload: &Workload) -> bool {
    let verdict = GuardVerdict::of(workload.document.meta()).ok().flatten();
    verdict.is_some_and(|verdict| matches!(verdict.phase, RolloutPhase::Watching | RolloutPhase::GoingBack))
}

fn check_workload(workload: &Workload) -> Result<(), String> {
    let spec = workload.pod.spec();
    let has_host_port = spec.all_containers().flat_map(|container| &container.ports).any(|port| port.host_port != 0);
    let mut writable = spec.volumes.iter().filter(|volume| is_mounted_writable(&workload.pod, &volume.name));

    let obstacle = if replicas_of(&workload.document) > 1 {
        "has several replicas, so it is not stopped"
    } else if spec.host_network || has_host_port {
        "listens on its node, where clients cannot be kept out"
    } else if workload.document.meta().annotations.contains_key(sleep::AFTER) {
        "can sleep, so it is not stopped"
    } else if writable.any(|volume| volume.host_path.is_none() && check_source(volume).is_err()) {
        "writes to an NFS or CSI volume"
    } else {
        return Ok(());
    };
    Err(format!("{} {obstacle}", workload.document.name()))
}

/// What the members write. A directory inside another one returns with that.
fn data_of(members: &[&Workload], view: &dyn ClusterView) -> Result<Vec<TrialData>, String> {
    let mut data = BTreeSet::new();
    for Workload { document, pod, .. } in members {
        for (_, storage) in written_by(pod) {
            let found = returnable(storage, pod.namespace(), view);
            data.insert(found.map_err(|why| format!("{} writes to {storage}, which {why}", document.name()))?);
        }
    }

    let is_nested = |inner: &TrialData| {
        let mut others = data.iter().filter(|outer| *outer != inner && !outer.host_path.is_empty());
        others.any(|outer| is_within(&inner.host_path, &outer.host_path))
    };
    Ok(data.iter().filter(|item| !is_nested(item)).cloned().collect())
}

fn returnable(storage: Storage, namespace: &str, view: &dyn ClusterView) -> Result<TrialData, &'static str> {
    const OUTSIDE: &str = "is outside a Compose project's directory";
    let (name, host_path) = match storage {
        Storage::Claim(name) => (name, ""),
        Storage::HostPath(path) => (PROJECT_PATHS_CLAIM, path),
    };

    let claim = stored_claim(namespace, name, view);
    let paths = claim.as_ref().and_then(|claim| claim.host_paths().ok().flatten());
    if !host_path.is_empty() && !paths.is_some_and(|paths| paths.covers(host_path)) {
        return Err(OUTSIDE);
    }

    let claim = claim.filter(|claim| claim.is_directory() && claim.node().is_some() && !claim.is_lost());
    let version = claim.as_ref().and_then(version_of).ok_or("is not a built-in volume with data")?;
    Ok(TrialData { claim: name.to_owned(), host_path: host_path.to_owned(), version })
}

pub(super) fn stored_claim(namespace: &str, name: &str, view: &dyn ClusterView) -> Option<PersistentVolumeClaim> {
    view.get(Kind::PersistentVolumeClaim, &format!("{namespace}/{name}"))?.as_claim().cloned()
}

/// See [`TrialData::version`].
pub(super) fn version_of(claim: &PersistentVolumeClaim) -> Option<String> {
    Some(format!("{}/{}", claim.uid(), claim.data().ok()?.last_epoch))
}

fn check_cluster(
    namespace: &str,
    members: &[TrialMember],
    data: &[TrialData],
    view: &dyn ClusterView,
) -> Result<(), String> {
    if view.cluster_level() < closed_apps::LEVEL {
        return Err("the cluster's upgrade is not finished".to_owned());
    }

    let everywhere = view.list(Kind::Pod, "");
    if let Some(stranger) = other_user(&everywhere, namespace, members, data, view) {
        return Err(stranger);
    }

    let own = Vec::from_iter(pods::pods(&everywhere).map(|(_, pod)| pod).filter(|pod| is_member(pod, members, view)));
    let budgets = view.list(Kind::PodDisruptionBudget, namespace);
    for budget in budgets.iter().filter_map(|object| object.as_budget()) {
        if view.pods_of_budget(budget).is_some_and(|counted| BudgetConflict::find(budget, counted, &own).is_some()) {
            return Err(format!("poddisruptionbudget/{} does not let the app stop", budget.name()));
        }
    }

    Ok(())
}

fn is_member(pod: &Pod, members: &[TrialMember], view: &dyn ClusterView) -> bool {
    top_workload(pod.meta(), view).is_some_and(|owner| members.iter().any(|member| member.uid == owner.uid))
}

/// Describes a pod that is no member, and whose writes a restore could discard.
pub(super) fn other_user(
    listed: &[SharedObject],
    namespace: &str,
    members: &[TrialMember],
    data: &[TrialData],
    view: &dyn ClusterView,
) -> Option<String> {
    let claim = stored_claim(namespace, PROJECT_PATHS_CLAIM, view);
    let home_node = claim.as_ref().and_then(PersistentVolumeClaim::node);
    let writes_into_project = |pod: &Pod| {
        written_by(pod).any(|(_, storage)| match storage {
            Storage::HostPath(path) => {
                data.iter().any(|item| !item.host_path.is_empty() && overlap(path, &item.host_path))
            }
            Storage::Claim(_) => false,
        })
    };

    let (_, stranger) = pods::pods(listed).filter(|(_, pod)| !pod.is_terminal()).find(|(_, pod)| {
        if pod.namespace() == namespace {
            may_write(pod, data) && !is_member(pod, members, view)
        } else {
            pod.node_name() == home_node && writes_into_project(pod)
        }
    })?;
    Some(format!("pod {} may use the data too", stranger.key()))
}

/// Whether a pod of the trial's namespace mounts its data, or belongs to a Job, which may need the app.
pub(super) fn may_write(pod: &Pod, data: &[TrialData]) -> bool {
    let mut storage = data.iter().map(|item| match item.host_path.as_str() {
        "" => Storage::Claim(&item.claim),
        path => Storage::HostPath(path),
    });
    pod.meta().controller().is_some_and(|owner| owner.kind == Kind::Job.name())
        || storage.any(|storage| mounts(pod, storage))
}

/// Whether a pod has a volume with this storage, even for reading.
fn mounts(pod: &Pod, storage: Storage) -> bool {
    pod.spec().volumes.iter().any(|volume| match storage {
        Storage::Claim(name) => volume.persistent_volume_claim.as_ref().is_some_and(|claim| claim.claim_name == name),
        Storage::HostPath(path) => {
            volume.host_path.as_ref().is_some_and(|source| may_have_data(source) && overlap(&source.path, path))
        }
    })
}
