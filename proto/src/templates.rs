//! Reads the pod templates of workloads.
//!
//! A *placeholder pod* is a pod that a workload would create. It has no uid, and its controller is the workload itself.
//! An idle workload can *sleep*, and the sleep mode (`Depth`) `Stop` scales it to zero. Such a *stopped* workload still
//! counts as running, so its placeholders ([`stand_ins`]) keep images and PVCs in use as real pods do.

use std::collections::HashSet;

use serde::Deserialize;

use crate::{
    Kind, Resource, manifest,
    sleep::{Depth, Settings, Sleeping, State},
    v1::{Object, ObjectMeta, OwnerReference, PersistentVolumeClaimVolumeSource, Pod, Volume},
};

/// The kinds that create pods from a template.
pub const KINDS: [Kind; 7] = [
    Kind::Deployment,
    Kind::StatefulSet,
    Kind::DaemonSet,
    Kind::ReplicaSet,
    Kind::ReplicationController,
    Kind::CronJob,
    Kind::Job,
];
/// The kinds that can sleep.
pub const SLEEPING_KINDS: [Kind; 2] = [Kind::Deployment, Kind::StatefulSet];

/// The label with a StatefulSet pod's name.
pub const POD_NAME: &str = "statefulset.kubernetes.io/pod-name";
/// The label with a StatefulSet pod's ordinal.
pub const POD_INDEX: &str = "apps.kubernetes.io/pod-index";

/// Maximum number of placeholder pods of one StatefulSet. No quota limits the replicas of a set that has no pods.
const MAX_PLACEHOLDERS: u32 = 500;

#[derive(Deserialize)]
struct Workload {
    spec: WorkloadSpec,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct WorkloadSpec {
    template: Option<serde_json::Value>,
    job_template: Option<Box<Workload>>,
    volume_claim_templates: Option<Vec<ClaimTemplate>>,
    replicas: Option<u32>,
    ordinals: Option<Ordinals>,
}

#[derive(Deserialize)]
struct Ordinals {
    start: Option<u32>,
}

#[derive(Deserialize)]
struct ClaimTemplate {
    metadata: ClaimName,
}

#[derive(Deserialize)]
struct ClaimName {
    name: String,
}

/// The fields that say whether a workload is stopped. Reading them skips the template.
#[derive(Deserialize)]
struct WorkloadOutline {
    spec: Scale,
    status: serde_json::Value,
}

#[derive(Deserialize)]
struct Scale {
    replicas: Option<u32>,
}

/// The template of a workload, as a pod with the workload's name and without a uid. `None` for any other object.
pub fn pod_of(workload: &Object) -> Option<Pod> {
    read(workload).map(|(pod, _)| pod)
}

/// Like [`pod_of`], if such a pod would use this PVC. The pod of a StatefulSet gets the PVCs of that ordinal.
pub fn pod_with_claim(workload: &Object, claim: &str) -> Option<Pod> {
    let (mut pod, spec) = read(workload)?;
    if workload.kind_of() == Some(Kind::StatefulSet) {
        give_ordinal(&mut pod, &spec, claim.rsplit('-').next().and_then(|end| end.parse().ok()).unwrap_or(0));
    }
    let uses_claim = crate::claims::of_pod(&pod).contains(claim);
    uses_claim.then_some(pod)
}

/// The placeholder pods of a workload in any state, without injected sidecars: one for each ordinal of a StatefulSet,
/// and a single one for other kinds. A workload without replicas has one too.
pub fn pods_of(workload: &Object) -> Vec<Pod> {
    first_pods(workload, MAX_PLACEHOLDERS)
}

/// The first of [`pods_of`].
pub fn first_pod_of(workload: &Object) -> Option<Pod> {
    first_pods(workload, 1).pop()
}

/// The kind and the name of a placeholder pod's workload. `None` for any other pod.
pub fn workload_of(pod: &Pod) -> Option<(Kind, &str)> {
    let owner = pod.meta().controller().filter(|_| pod.uid().is_empty())?;
    Some((Kind::from_name(&owner.kind)?, owner.name.as_str()))
}

/// Whether a workload's template describes its future pods. A Job without a pod has usually terminated, and the
/// ReplicaSets of a Deployment also hold its old templates.
pub fn is_current(workload: &Object) -> bool {
    match workload.kind_of() {
        _ if workload.meta().deletion_timestamp.is_some() => false,
        Some(Kind::Job) => false,
        Some(Kind::ReplicaSet) => workload.meta().controller().is_none(),
        _ => true,
    }
}

/// The state of a workload that has no serving pod because it went to sleep. `None` for any other workload.
pub fn stopped_state(workload: &Object) -> Option<State> {
    state_with_stop(workload).filter(|state| is_without_pods(*state))
}

/// Whether a workload has replicas and the sleep mode `Stop`, in any state.
pub fn may_stop(workload: &Object) -> bool {
    state_with_stop(workload).is_some()
}

/// Placeholders for the pods that stopped and waking workloads lack, without injected sidecars. `pods` has the real
/// pods.
pub fn stand_ins<'a>(workloads: impl IntoIterator<Item = &'a Object>, pods: &[&Pod]) -> Vec<Pod> {
    // A StatefulSet is `Woken` with its first pod, and creates the others after that.
    let may_lack_pods = |workload: &&Object| {
        let is_set = workload.kind_of() == Some(Kind::StatefulSet);
        state_with_stop(workload).is_some_and(|state| is_without_pods(state) || (is_set && state == State::Woken))
    };
    let mut all: Vec<Pod> = workloads.into_iter().filter(may_lack_pods).flat_map(pods_of).collect();
    if !all.is_empty() {
        let active = pods.iter().copied().filter(|pod| !pod.is_terminal() && !pod.is_terminating());
        let taken: HashSet<String> = active.filter_map(replica_key).collect();
        all.retain(|pod| replica_key(pod).is_none_or(|key| !taken.contains(&key)));
    }

    all
}

/// A key shared by a placeholder pod and the real pods that replace it.
fn replica_key(pod: &Pod) -> Option<String> {
    let owner = pod.meta().controller()?;
    let (kind, name) = match Kind::from_name(&owner.kind)? {
        Kind::ReplicaSet => (Kind::Deployment, owner.name.rsplit_once('-')?.0),
        kind => (kind, pod.name()),
    };
    Some(format!("{kind}/{}/{name}", pod.namespace()))
}

fn is_without_pods(state: State) -> bool {
    state.is_stopping() || state.is_down()
}

/// The state of a workload with the sleep mode `Stop` and at least one desired replica.
fn state_with_stop(workload: &Object) -> Option<State> {
    workload.kind_of().filter(|kind| SLEEPING_KINDS.contains(kind) && is_current(workload))?;
    Settings::read(&workload.meta().annotations).ok()?.filter(|settings| settings.depth == Depth::Stop)?;
    let WorkloadOutline { spec, status } = serde_json::from_str(&workload.as_document()?.content).ok()?;
    Sleeping::of(&status).filter(|_| spec.replicas != Some(0)).map(|sleeping| sleeping.state)
}

fn first_pods(workload: &Object, limit: u32) -> Vec<Pod> {
    let Some(((mut template, spec), kind)) = read(workload).zip(workload.kind_of()) else { return Vec::new() };
    template.meta_mut().owner_references.push(OwnerReference {
        api_version: kind.api_version().to_owned(),
        kind: kind.name().to_owned(),
        name: workload.meta().name.clone(),
        uid: workload.meta().uid.clone(),
        controller: Some(true),
        block_owner_deletion: None,
    });
    if kind != Kind::StatefulSet {
        return vec![template];
    }

    let start = spec.ordinals.as_ref().and_then(|ordinals| ordinals.start).unwrap_or(0);
    let numbered = |index: u32| {
        let mut pod = template.clone();
        give_ordinal(&mut pod, &spec, start.saturating_add(index));
        pod
    };
    (0..spec.replicas.unwrap_or(1).clamp(1, limit)).map(numbered).collect()
}

/// Fills in a StatefulSet template with the name, labels and PVCs for one ordinal.
fn give_ordinal(pod: &mut Pod, spec: &WorkloadSpec, ordinal: u32) {
    let meta = pod.meta_mut();
    meta.name = format!("{}-{ordinal}", meta.name);
    meta.labels.insert(POD_NAME.to_owned(), meta.name.clone());
    meta.labels.insert(POD_INDEX.to_owned(), ordinal.to_string());
    for ClaimTemplate { metadata: ClaimName { name } } in spec.volume_claim_templates.iter().flatten() {
        let claim_name = format!("{name}-{}", pod.name());
        let source = PersistentVolumeClaimVolumeSource { claim_name, read_only: false };
        let volumes = &mut pod.spec_mut().volumes;
        volumes.retain(|volume| volume.name != *name);
        volumes.push(Volume { name: name.clone(), persistent_volume_claim: Some(source), ..Volume::default() });
    }
}

fn read(workload: &Object) -> Option<(Pod, WorkloadSpec)> {
    workload.kind_of().filter(|kind| KINDS.contains(kind))?;
    let Workload { mut spec } = serde_json::from_str(&workload.as_document()?.content).ok()?;
    let template = spec.template.take().or(spec.job_template.take().and_then(|job| job.spec.template))?;
    let mut pod = Pod::try_from(manifest::from_value(Kind::Pod, template).ok()?).ok()?;
    let ObjectMeta { labels, annotations, .. } = std::mem::take(pod.meta_mut());
    let namespace = workload.meta().namespace.clone();
    let name = workload.meta().name.clone();
    *pod.meta_mut() = ObjectMeta { namespace, name, labels, annotations, ..ObjectMeta::default() };
    Some((pod, spec))
}
