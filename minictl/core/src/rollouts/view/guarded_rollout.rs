//! Describes a guarded rollout: a Deployment update that observes each new pod and rolls back
//! on failure. Its *sources* are the ConfigMaps and Secrets that are versioned with the pod template.

use minipod_api_types::image_pins::ImagePin;
use minipod_api_types::revision_record::{RevisionRequest, pins_of};
use minipod_api_types::rollout_sources::{self, SourceName, SourceTable};
use minipod_api_types::{Deployment, DeploymentCondition};
use minipod_proto::annotation_record::{AnnotationRecord, RecordError};
use minipod_proto::guarded_rollouts::{self, FailureKind, GuardVerdict, MAX_RETRIES, RolloutPhase, RolloutWait};
use minipod_proto::v1::{Object, ObjectMeta, Time};

use crate::images::view::short_digest;

fn condition(deployment: &Object, kind: &str) -> Option<DeploymentCondition> {
    Deployment::of(deployment).status.conditions.into_iter().find(|condition| condition.r#type == kind)
}

/// The resourceVersions of the ConfigMaps and Secrets that the controller has seen. A missing one has an empty string.
pub(crate) fn seen_sources(deployment: &Object) -> SourceTable {
    let settled = condition(deployment, rollout_sources::CONDITION);
    settled.map(|settled| SourceTable::parse(&settled.message)).unwrap_or_default()
}

/// Whether the Deployment controller has seen this version of a ConfigMap or a Secret, or a later one. Always true for
/// an object that is not part of the Deployment's revisions.
pub fn has_seen(deployment: &Object, source: &Object) -> bool {
    let Some(kind) = source.kind_of() else { return true };
    let name = SourceName { kind, name: source.meta().name.clone() };
    let number = |version: &String| version.parse::<i64>().ok();
    seen_sources(deployment).0.get(&name).is_none_or(|seen| number(seen) >= number(&source.meta().resource_version))
}

/// Whether the controller is waiting for more changes before it starts a rollout. The rest of the status is then about
/// the previous rollout.
pub fn awaits_changes(deployment: &Object) -> bool {
    condition(deployment, rollout_sources::CONDITION).is_some_and(|settled| settled.status == "False")
}

/// Why the rollout has failed, where the pods are now, and what to do. `None` unless it has failed. An
/// unreadable record counts as a failure, because it stops the controller.
pub fn failure(deployment: &Object) -> Option<String> {
    let verdict = match read_verdict(deployment.meta()) {
        Ok(verdict) => verdict.filter(|verdict| verdict.phase.has_failed())?,
        Err(error) => return Some(error.to_string()),
    };
    let retry =
        verdict.retry_at_ms.map(|due_ms| format!(" (due at {})", Time::from_unix_ms(due_ms))).unwrap_or_default();
    Some(condition(deployment, guarded_rollouts::CONDITION).map_or(verdict.cause, |released| released.message) + &retry)
}

/// The verdict, unless it or a pending request is unreadable.
fn read_verdict(deployment: &ObjectMeta) -> Result<Option<GuardVerdict>, RecordError> {
    if guarded_rollouts::is_guarded(deployment) {
        RevisionRequest::read(deployment)?;
    }
    GuardVerdict::of(deployment)
}

/// Whether the controller has yet to take up an undo or new image versions. The status is then about the previous
/// rollout.
pub fn has_pending_request(deployment: &ObjectMeta) -> bool {
    guarded_rollouts::is_guarded(deployment) && matches!(RevisionRequest::read(deployment), Ok(Some(_)))
}

/// What a rollout is waiting for, apart from pods that are starting.
pub(crate) fn wait(verdict: &GuardVerdict) -> Option<String> {
    if verdict.phase != RolloutPhase::Watching {
        return None;
    }

    match verdict.waits_for.as_ref()? {
        RolloutWait::Pull => Some("the nodes are pulling the images".to_owned()),
        RolloutWait::Observation { until_ms } => {
            Some(format!("the observation period ends at {}", Time::from_unix_ms(*until_ms)))
        }
        RolloutWait::Acknowledgement { node } => {
            Some(format!("node {node} has yet to confirm that its pods are healthy"))
        }
        RolloutWait::Requests => Some("the new pods' responses are being compared with the old pods'".to_owned()),
        RolloutWait::Unknown => None,
    }
}

/// Adds [`wait`] and the number of the retry to the state of a rollout in progress.
pub(crate) fn with_details(state: String, deployment: &ObjectMeta) -> String {
    let verdict = match GuardVerdict::of(deployment) {
        Ok(Some(verdict)) => verdict,
        Ok(None) => return state,
        Err(error) => return format!("{state}; {error}"),
    };

    let mut parts = vec![state];
    parts.extend(wait(&verdict));
    if verdict.phase == RolloutPhase::Watching && verdict.retries > 0 {
        parts.push(format!("retry {} of {MAX_RETRIES}", verdict.retries));
    }
    parts.join("; ")
}

fn next_retry(verdict: &GuardVerdict) -> Option<String> {
    let time = Time::from_unix_ms(verdict.retry_at_ms?);
    Some(format!("{} of {MAX_RETRIES} at {time}", verdict.retries.saturating_add(1)))
}

/// The warning that a failure of the rollout in progress could not be rolled back. [`failure`] reports an unreadable
/// record.
pub(crate) fn no_way_back(deployment: &ObjectMeta) -> Option<String> {
    let Ok(Some(verdict)) = GuardVerdict::of(deployment) else { return None };
    let is_at_risk = !verdict.phase.has_failed() && !verdict.no_way_back.is_empty();
    is_at_risk.then(|| format!("a rollback cannot bring back the last good revision: {}", verdict.no_way_back))
}

/// What is wrong with a rollout, as titles and texts for `describe` and the dashboard.
pub fn problems(verdict: &GuardVerdict) -> Vec<(&'static str, String)> {
    let mut problems = Vec::new();
    if verdict.phase.has_failed() {
        problems.extend(verdict.cause_kind.and_then(cause_words).map(|words| ("Cause", words.to_owned())));
        problems.extend(next_retry(verdict).map(|retry| ("Next retry", retry)));
    }
    if !verdict.no_way_back.is_empty() {
        problems.push(("No rollback", verdict.no_way_back.clone()));
    }

    problems
}

fn cause_words(kind: FailureKind) -> Option<&'static str> {
    Some(match kind {
        FailureKind::Crashed => "a container has exited",
        FailureKind::NotReady => "a pod is not ready",
        FailureKind::ImageRejected => "an image is missing, invalid or denied",
        FailureKind::ImageUnavailable => "an image is unavailable for now",
        FailureKind::Misconfigured => "a container cannot be created",
        FailureKind::Unschedulable => "a pod fits no node",
        FailureKind::AdmissionRejected => "admission has rejected an object",
        FailureKind::NodeUnreachable => "a node is unreachable",
        FailureKind::WorseResponses => "requests fail or are slow",
        FailureKind::Unknown => return None,
    })
}

/// Whether the guarded rollout of the current revision has neither succeeded nor failed yet.
pub fn is_undecided(deployment: &ObjectMeta) -> bool {
    guarded_rollouts::is_guarded(deployment)
        && GuardVerdict::of(deployment)
            .is_ok_and(|verdict| verdict.is_none_or(|verdict| verdict.phase == RolloutPhase::Watching))
}

/// The sources whose contents differ between two ReplicaSets, each with the name of its per-revision copy in `old`.
pub(crate) fn changed_sources(old: &ObjectMeta, new: &ObjectMeta) -> Vec<(SourceName, String)> {
    let later = SourceTable::copies_of(new).0;
    let mut changed = Vec::new();
    for (source, suffix) in SourceTable::copies_of(old).0 {
        if later.get(&source).is_some_and(|other| *other != suffix) {
            let copy = source.copy_name(&suffix);
            changed.push((source, copy));
        }
    }
    changed
}

/// The images whose versions differ between two ReplicaSets, each with a message.
pub(crate) fn changed_images(old: &ObjectMeta, new: &ObjectMeta) -> Result<Vec<(String, String)>, RecordError> {
    let later = pins_of(new)?;
    let mut changed = Vec::new();
    for (image, earlier) in pins_of(old)?.0.into_iter().filter(|(_, pin)| !pin.is_empty()) {
        if let Some(pin) = later.get(&image).filter(|pin| !pin.is_same_content(&earlier)) {
            let noun = if pin.digest.is_empty() { "loaded image" } else { "image" };
            let message = format!("the {noun} {image} has changed from {} to {}", version(&earlier), version(pin));
            changed.push((image, message));
        }
    }
    Ok(changed)
}

/// A pin's shortened digest. A loaded image has one id per architecture, joined by `+`.
pub fn version(pin: &ImagePin) -> String {
    if pin.digest.is_empty() {
        return Vec::from_iter(pin.keys().map(short_digest)).join("+");
    }
    short_digest(&pin.digest)
}

/// Says where the earlier contents of these [`changed_sources`] are.
pub(crate) fn earlier_contents(changed: &[(SourceName, String)]) -> String {
    let describe_source = |(source, copy): &(SourceName, String)| match copy.ends_with(rollout_sources::ABSENT) {
        true => format!("{source} did not exist"),
        false => format!("the earlier content of {source} is in {}/{copy}", source.kind.name()),
    };
    changed.iter().map(describe_source).collect::<Vec<_>>().join("; ")
}

#[cfg(test)]
mod tests {
    use minipod_proto::Kind;
    use minipod_proto::guarded_rollouts::{GUARDED, RELEASE};
    use serde_json::json;

    use super::*;
    use crate::rollouts::view::progress::{self, UpdateProgress};

    #[test]
    fn a_rollout_with_an_unreadable_record_is_stuck() {
        for key in [GuardVerdict::KEY, RevisionRequest::KEY] {
            let metadata = json!({"name": "web", "annotations": {RELEASE: GUARDED, key: "{"}});
            let json = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata});
            let deployment = Object::from_json(Kind::Deployment, json).expect("a Deployment");

            assert!(matches!(progress::of(&deployment), UpdateProgress::Stuck(why) if why.contains(key)), "{key}");
        }
    }
}
