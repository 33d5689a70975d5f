//! Reads the pod templates of workloads.

use serde::Deserialize;

use crate::{
    Kind, Resource, manifest,
    v1::{Object, ObjectMeta, PersistentVolumeClaimVolumeSource, Pod, Volume},
};

/// The kinds that make pods from a template.
pub const KINDS: [Kind; 7] = [
    Kind::Deployment,
    Kind::StatefulSet,
    Kind::DaemonSet,
    Kind::ReplicaSet,
    Kind::ReplicationController,
    Kind::CronJob,
    Kind::Job,
];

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
}

#[derive(Deserialize)]
struct ClaimTemplate {
    metadata: ClaimName,
}

#[derive(Deserialize)]
struct ClaimName {
    name: String,
}

/// The template of a workload, as a pod with the workload's name and without a uid. `None` for any other object.
pub fn pod_of(workload: &Object) -> Option<Pod> {
    read(workload).map(|(pod, _)| pod)
}

/// As [`pod_of`], if such a pod would use this claim. The pod of a StatefulSet gets the claims of that ordinal.
pub fn pod_with_claim(workload: &Object, claim: &str) -> Option<Pod> {
    let (mut pod, claim_templates) = read(workload)?;
    let ordinal = claim.rsplit('-').next().and_then(|end| end.parse::<u32>().ok()).unwrap_or(0);
    for ClaimTemplate { metadata: ClaimName { name } } in claim_templates {
        let claim_name = format!("{name}-{}-{ordinal}", workload.meta().name);
        let source = PersistentVolumeClaimVolumeSource { claim_name, read_only: false };
        let volumes = &mut pod.spec_mut().volumes;
        volumes.retain(|volume| volume.name != name);
        volumes.push(Volume { name, persistent_volume_claim: Some(source), ..Volume::default() });
    }
    let uses_claim = crate::claims::of_pod(&pod).contains(claim);
    uses_claim.then_some(pod)
}

fn read(workload: &Object) -> Option<(Pod, Vec<ClaimTemplate>)> {
    workload.kind_of().filter(|kind| KINDS.contains(kind))?;
    let Workload { spec } = serde_json::from_str(&workload.as_document()?.content).ok()?;
    let template = spec.template.or(spec.job_template.and_then(|job| job.spec.template))?;
    let mut pod = Pod::try_from(manifest::from_value(Kind::Pod, template).ok()?).ok()?;
    let ObjectMeta { labels, annotations, .. } = std::mem::take(pod.meta_mut());
    let (namespace, name) = (workload.meta().namespace.clone(), workload.meta().name.clone());
    *pod.meta_mut() = ObjectMeta { namespace, name, labels, annotations, ..ObjectMeta::default() };
    Some((pod, spec.volume_claim_templates.unwrap_or_default()))
}
