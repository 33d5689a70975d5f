//! Predicts the pods that will use PVCs that currently have none, because their workload
//! sleeps (is scaled to zero while idle), is scaled down, or is being restored. The node chosen for the data must be
//! able to run these pods.

use minipod_apiserver_storage::error::ApiError;
use minipod_decisions::consumers;
use minipod_proto::{
    Resource,
    v1::{Object, ObjectMeta, Pod},
};

use crate::{
    Cluster,
    decide::group::{ClaimGroup, is_template},
};

/// Maximum number of a group's pods that are run through admission, including webhooks.
const MAX_PODS: usize = 8;

/// The group to use for node selection. Its placeholder pods (without a uid) have passed admission, or carry the
/// rejection in their status.
pub async fn add_to(cluster: &Cluster, group: &ClaimGroup) -> ClaimGroup {
    let mut group = group.clone();
    if group.pods.is_empty() {
        group.pods = consumers::idle_templates(cluster.cache(), &group.stored_claims());
    }

    let mut admitted = 0;
    for pod in &mut group.pods {
        if is_template(pod) && admitted < MAX_PODS {
            *pod = admit(cluster, std::mem::take(pod)).await;
            admitted += 1;
        }
    }

    group
}

/// Admission adds pull secrets and injected sidecars. It also checks tolerations: a tenant can write any toleration
/// into a template, even if a policy forbids it in pods.
async fn admit(cluster: &Cluster, mut template: Pod) -> Pod {
    let name = std::mem::take(&mut template.meta_mut().name);
    template.meta_mut().generate_name = format!("{name}-");

    // With `nodeName` set, admission would reject the pod because of where its PVCs currently are.
    let node = std::mem::take(&mut template.spec_mut().node_name);
    let mut object = Object::from(template);
    minipod_proto::defaults::apply(&mut object);
    let admitted = cluster.chain.dry_run_without_quotas(object.clone()).await;
    let refusal = admitted.as_ref().err().map(ApiError::to_string);
    let mut pod = Pod::try_from(admitted.unwrap_or(object)).unwrap_or_default();
    if let Some(refusal) = refusal {
        pod.status_mut().message = refusal;
        pod.spec_mut().tolerations.clear();
    }

    pod.spec_mut().node_name = node;
    *pod.meta_mut() = ObjectMeta { name, uid: String::new(), ..pod.meta().clone() };
    pod
}
