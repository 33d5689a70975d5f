//! Decides which pods block the removal of a deleted PVC, and whether its data matters.

use minipod_proto::v1::{PersistentVolumeClaim, Pod};
use minipod_proto::{Kind, Resource, claims};

/// Annotation of a deleted PVC: a client has removed the finalizer [`claims::PROTECTION`]. A missing finalizer alone
/// does not prove that, because the PVCs of earlier releases never had it.
pub const UNPROTECTED: &str = "minipod.dev/unprotected";

/// Whether a PVC backs a pod's ephemeral volume, so that nothing needs to preserve its data. Such a PVC has the name
/// `POD-VOLUME`. A user can make a pod the controller of any other, and so does a StatefulSet that scales down.
#[must_use]
pub fn is_scratch(claim: &PersistentVolumeClaim) -> bool {
    let Some(pod) = claim.meta().controller().filter(|owner| owner.kind == Kind::Pod.name()) else { return false };
    let is_named_after_pod = claim.name().strip_prefix(&pod.name).is_some_and(|volume| volume.starts_with('-'));

    is_named_after_pod && !is_of_stateful_set(claim.name(), &pod.name)
}

/// Whether a PVC has the name `TEMPLATE-POD` of a StatefulSet's PVCs.
#[must_use]
pub fn is_of_stateful_set(claim: &str, pod: &str) -> bool {
    let has_ordinal = pod.rsplit_once('-').is_some_and(|(_, ordinal)| ordinal.parse::<u32>().is_ok());
    has_ordinal && claim.strip_suffix(pod).is_some_and(|template| template.ends_with('-'))
}

/// Whether the pod blocks the removal of the deleted PVC. An unscheduled pod does not, because its binding fails once
/// the PVC is marked for deletion. A finished pod does until a client removes the protection finalizer, as tools do
/// that retain finished pods for their logs.
#[must_use]
pub fn keeps_claim(pod: &Pod, claim: &PersistentVolumeClaim) -> bool {
    let meta = claim.meta();
    let is_unprotected =
        meta.annotations.contains_key(UNPROTECTED) && !meta.finalizers.iter().any(|name| name == claims::PROTECTION);
    if pod.node_name().is_none() || (is_unprotected && pod.is_terminal()) {
        return false;
    }

    if claims::is_ephemeral(pod, claim.name()) {
        // After a foreground deletion, the pod stays until its PVC is gone.
        let has_ended = pod.meta().deletion_grace_period_seconds == Some(0);
        return !has_ended && claims::check_owner(pod, claim).is_ok();
    }
    claims::of_pod(pod).contains(claim.name())
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::{PersistentVolumeClaimVolumeSource, Volume};

    use super::*;

    #[test]
    fn a_finished_pod_keeps_a_claim_until_a_client_removes_the_protection() {
        for (node, phase, has_finalizer, is_marked, keeps) in [
            ("a", "Succeeded", true, false, true),
            ("a", "Succeeded", true, true, true),
            ("a", "Succeeded", false, false, true),
            ("a", "Succeeded", false, true, false),
            ("a", "Failed", false, true, false),
            ("a", "Running", false, true, true),
            ("", "Pending", true, false, false),
        ] {
            let mut claim = PersistentVolumeClaim::default();
            let meta = claim.meta_mut();
            meta.name = "data".into();
            meta.finalizers.extend(has_finalizer.then(|| claims::PROTECTION.to_owned()));
            meta.annotations.extend(is_marked.then(|| (UNPROTECTED.to_owned(), "true".to_owned())));

            let source = PersistentVolumeClaimVolumeSource { claim_name: "data".into(), read_only: false };
            let mut pod = Pod::default();
            pod.spec_mut().volumes.push(Volume { persistent_volume_claim: Some(source), ..Volume::default() });
            pod.spec_mut().node_name = node.into();
            pod.status_mut().phase = phase.into();
            assert_eq!(keeps_claim(&pod, &claim), keeps, "{node} {phase} {has_finalizer} {is_marked}");
        }
    }
}
