//! Maintains the revision history in the status of a Sidecar, an object that injects a container into pods. A revision
//! is created in the write that changes the spec, so the next new pod and the controller agree on it.

use minipod_proto::{
    sidecars::{Attach, Phase, Revision, Sidecar, Spec, Status},
    v1::Time,
};

const CHANGE_CAUSE: &str = "kubernetes.io/change-cause";
/// The condition whose message is the [`failure_summary`].
pub const REVISION_FAILED: &str = "RevisionFailed";

const MAX_CAUSE_CHARS: usize = 256;
const MAX_REVISIONS: usize = 10;
/// Together with the spec and the last-applied annotation, this keeps the object well below the datastore's size limit.
const MAX_HISTORY_BYTES: usize = 512 << 10;

/// Starts a rollout if the spec has a different template from `old`, which is `None` for a new object.
pub fn record_spec(sidecar: &mut Sidecar, old: Option<&Spec>, now: Time) {
    let Sidecar { metadata, spec, status, .. } = sidecar;
    // A failure may be due to the deadline or to `handover` (whether old and new versions overlap), so changing either
    // retries the rollout.
    let settings = |spec: &Spec| (spec.handover, spec.rollout.deadline_seconds);
    let tries_again = |old: &Spec| failure(status).is_some() && settings(old) != settings(spec);
    if old.is_some_and(|old| old.template == spec.template && !tries_again(old))
        && status.find(status.revision).is_some()
    {
        return;
    }

    let is_first = status.revisions.is_empty();
    let is_good = |it: &Revision| it.released || (it.number == status.stable_revision && it.failure.is_empty());
    let same = status.revisions.iter().rfind(|revision| is_good(revision) && revision.template == spec.template);
    if same.is_some_and(|same| same.number == status.stable_revision) {
        status.revision = status.stable_revision;
    } else {
        let cause = metadata.annotations.get(CHANGE_CAUSE).map_or("", String::as_str);
        let revision = Revision {
            number: status.revisions.last().map_or(0, |last| last.number).saturating_add(1),
            created_at: Some(now),
            change_cause: cause.chars().take(MAX_CAUSE_CHARS).collect(),
            // Reverting to an earlier template also reverts to its pinned image, even if the tag has moved.
            image: same.and_then(|same| same.image.clone()),
            released: false,
            failure: String::new(),
            template: spec.template.clone(),
        };
        status.revision = revision.number;

        // There are no existing pods to update.
        if is_first && spec.attach == Attach::NewPods {
            status.stable_revision = revision.number;
        }

        status.revisions.push(revision);
        trim(status);
    }

    status.phase = Phase::Progressing;
    status.step = 1;
    status.step_started_at = Some(now.into());
    status.step_done_at = None;
    status.watch_until = None;
    status.updated_pods = 0;

    // A client that waits for `Ready` must not see the condition of the last rollout.
    status.conditions.clear();
    status.message.clear();
}

/// Drops the oldest revisions beyond the limits, but never the newest or the stable one.
fn trim(status: &mut Status) {
    let Status { revisions, revision, stable_revision, .. } = status;
    let bytes = |revisions: &[Revision]| serde_json::to_vec(revisions).map_or(0, |json| json.len());
    while (revisions.len() > MAX_REVISIONS || bytes(revisions) > MAX_HISTORY_BYTES)
        && let Some(oldest) = revisions.iter().position(|it| it.number != *revision && it.number != *stable_revision)
    {
        revisions.remove(oldest);
    }
}

/// Why the rollout of the newest revision has failed, if it has.
pub fn failure(status: &Status) -> Option<&str> {
    status.find(status.revision).map(|revision| revision.failure.as_str()).filter(|failure| !failure.is_empty())
}

/// Like [`failure`], without the output of containers, probes and webhooks.
pub fn failure_summary(status: &Status) -> Option<String> {
    let failure = failure(status)?;
    let stored = status.conditions.iter().find(|condition| condition.r#type == REVISION_FAILED);
    Some(stored.map_or_else(|| super::compat::without_output(failure), |condition| condition.message.clone()))
}

/// The newest revision, while it has neither been verified nor failed.
pub fn unverified(status: &Status) -> Option<&Revision> {
    status.find(status.revision).filter(|revision| !revision.released && revision.failure.is_empty())
}

/// The revision that all pods should eventually run. `None` if the first rollout is rolled back.
pub fn wanted(sidecar: &Sidecar) -> Option<&Revision> {
    let status = &sidecar.status;
    let goes_back = failure(status).is_some() && sidecar.spec.rollout.auto_rollback;
    status.find(if goes_back { status.stable_revision } else { status.revision })
}
