//! Maintains the revision history in the status of a Sidecar, an object that injects a container into pods. A revision
//! is created in the write that changes the spec, so the next new pod and the controller agree on it.

use minipod_api_types::image_updates::{SIDECAR_UNDO, UpdateSettings};
use minipod_proto::{
    sidecars::{Attach, Phase, Revision, Sidecar, Spec, Status},
    v1::{PinnedImage, Time},
};

const CHANGE_CAUSE: &str = "kubernetes.io/change-cause";
/// The condition whose message is the [`failure_summary`].
pub const REVISION_FAILED: &str = "RevisionFailed";

const MAX_CAUSE_CHARS: usize = 256;
const MAX_REVISIONS: usize = 10;
/// Together with the spec and the last-applied annotation, this keeps the object well below the datastore's size limit.
const MAX_HISTORY_BYTES: usize = 512 << 10;

/// Starts a rollout if the spec has a different template from `old`, which is `None` for a new object, or if the object
/// has [`SIDECAR_UNDO`].
pub fn record_spec(sidecar: &mut Sidecar, old: Option<&Spec>, now: Time) {
    let Sidecar { metadata, spec, status, .. } = &*sidecar;
    let undo_target = metadata
        .annotations
        .get(SIDECAR_UNDO)
        .and_then(|number| status.find(number.parse().ok()?))
        .filter(|target| target.template == spec.template);
    let has_failed = failure(status).is_some();

    // A failure may be due to the deadline or to `handover` (whether old and new versions overlap), so changing either
    // retries the rollout.
    let settings = |spec: &Spec| (spec.handover, spec.rollout.deadline_seconds);
    let tries_again = |old: &Spec| has_failed && settings(old) != settings(spec);
    if old.is_some_and(|old| old.template == spec.template && !tries_again(old))
        && undo_target.is_none_or(|target| target.number == status.revision && !has_failed)
        && status.find(status.revision).is_some()
    {
        return;
    }

    let is_good = |it: &Revision| it.released || (it.number == status.stable_revision && it.failure.is_empty());
    let same = undo_target
        .or_else(|| status.revisions.iter().rfind(|revision| is_good(revision) && revision.template == spec.template));
    if same.is_some_and(|same| same.number == status.stable_revision && is_good(same)) {
        sidecar.status.revision = sidecar.status.stable_revision;
    } else {
        let image = match updated_image(sidecar) {
            Some(updated) if undo_target.is_none() => Some(updated.clone()),
            // Reverting to an earlier template also reverts to its pinned image, even if the tag has moved.
            _ => same.and_then(|same| same.image.clone()),
        };
        let cause = metadata.annotations.get(CHANGE_CAUSE).cloned().unwrap_or_default();
        add_revision(sidecar, image, &cause, now);
    }

    begin_rollout(&mut sidecar.status, now);
}

/// Starts a rollout of the present template with another image.
pub fn record_image_update(sidecar: &mut Sidecar, image: Option<PinnedImage>, cause: &str, now: Time) {
    add_revision(sidecar, image, cause, now);
    begin_rollout(&mut sidecar.status, now);
}

/// The pin that automatic updates maintain, which an edit keeps. Updates pull by digest, so a node may still have an
/// older image under the tag, and the registry may have one that has failed.
fn updated_image(sidecar: &Sidecar) -> Option<&PinnedImage> {
    UpdateSettings::of(&sidecar.metadata)?;
    let pinned = sidecar.status.find(sidecar.status.stable_revision)?.image.as_ref();
    pinned.filter(|pinned| pinned.name == sidecar.spec.template.container.image && !pinned.digest.is_empty())
}

fn add_revision(sidecar: &mut Sidecar, image: Option<PinnedImage>, cause: &str, now: Time) {
    let Sidecar { spec, status, .. } = sidecar;
    status.revision = status.revisions.last().map_or(0, |last| last.number).saturating_add(1);

    // There are no existing pods to update.
    if status.revisions.is_empty() && spec.attach == Attach::NewPods {
        status.stable_revision = status.revision;
    }

    status.revisions.push(Revision {
        number: status.revision,
        created_at: Some(now),
        change_cause: cause.chars().take(MAX_CAUSE_CHARS).collect(),
        image,
        released: false,
        failure: String::new(),
        template: spec.template.clone(),
    });
    trim(status);
}

fn begin_rollout(status: &mut Status, now: Time) {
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
    failure(status)?;
    let stored = status.conditions.iter().find(|condition| condition.r#type == REVISION_FAILED);
    Some(stored.map_or_else(|| "its rollout has failed".to_owned(), |condition| condition.message.clone()))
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
