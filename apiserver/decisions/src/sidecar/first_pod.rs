//! Fails a Sidecar revision whose rollout had no pod to update, when admission rejects the first pod because of it. The
//! controller cannot see such a pod, and its creator may have no template to try.

use minipod_proto::{
    Resource,
    sidecars::{Phase, Sidecar, Status},
    v1::{Condition, Pod, PodSidecar, Time},
};

use super::{TemplateTrial, TrialSubject, history, versions};
use crate::rollout_analysis::FailureCause;

/// The dry run that shows whether a rejected pod would pass with the last good revision. `None` unless `injected` is
/// an unverified revision.
pub fn trial(sidecar: &Sidecar, injected: &PodSidecar, pod: &Pod) -> Option<TemplateTrial> {
    if !awaits_first_pod(sidecar, injected) {
        return None;
    }

    let stable = sidecar.status.find(sidecar.status.stable_revision).filter(|stable| stable.released)?;
    let without = versions::new_pod_with(pod, versions::of(sidecar, stable, false)).ok()?;
    let name = format!("a new pod in namespace {}", pod.namespace());
    let subject = TrialSubject { uid: pod.uid().to_owned(), resource_version: String::new(), name };
    Some(TemplateTrial { with: pod.clone(), without, needs_quota: true, subject })
}

/// The status in which the revision of `injected` has failed. `None` if it has a result or a successor by now.
pub fn failed_status(sidecar: &Sidecar, injected: &PodSidecar, cause: &FailureCause, now: Time) -> Option<Status> {
    if !awaits_first_pod(sidecar, injected) {
        return None;
    }

    let mut status = sidecar.status.clone();
    let revision = status.revisions.iter_mut().find(|revision| revision.number == injected.revision)?;
    revision.failure.clone_from(&cause.message);
    status.phase = Phase::Progressing;
    status.conditions = vec![Condition {
        r#type: history::REVISION_FAILED.to_owned(),
        status: "True".to_owned(),
        observed_generation: status.observed_generation,
        last_transition_time: Some(now),
        reason: "ReleaseFailed".to_owned(),
        message: cause.summary.clone(),
    }];
    Some(status)
}

fn awaits_first_pod(sidecar: &Sidecar, injected: &PodSidecar) -> bool {
    sidecar.status.phase == Phase::Complete
        && injected.source_uid == sidecar.metadata.uid
        && history::unverified(&sidecar.status).is_some_and(|revision| revision.number == injected.revision)
}
