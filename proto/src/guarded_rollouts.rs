//! Annotations and results of *guarded rollouts*: Deployment updates that observe each new pod and roll back on
//! failure. In public names, `release` means rollout and `watch` means the observation period. See
//! `docs/guides/rollouts.md`.
//!
//! The user sets [`GuardSettings`] on a Deployment. The controller writes a [`GuardVerdict`] atomically with the
//! Deployment's status.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{
    annotation_record::{AnnotationRecord, RecordError},
    duration,
    problem::Problem,
    v1::{LogsRequest, ObjectMeta},
};

/// The annotation that opts a Deployment in to guarded rollouts.
pub const RELEASE: &str = "minipod.dev/release";
/// The only value of [`RELEASE`].
pub const GUARDED: &str = "Guarded";
/// The annotation that lists the ConfigMaps and Secrets whose changes trigger no rollout, such as
/// `Secret/tls,ConfigMap/flags`.
pub const IGNORES: &str = "minipod.dev/release-ignores";
/// The annotation that lets a failed rollout roll back although its pods have PVCs: `true` or `false`.
pub const BACK_WITH_CLAIMS: &str = "minipod.dev/release-back-with-claims";
/// The annotation with the minimum observation period for the ready pods of each step.
pub const WATCH: &str = "minipod.dev/release-watch";
/// The annotation that ends a rollout before its deadline: a JSON map from container names to seconds. A container that
/// has run for that long without becoming ready, and whose probe keeps failing, fails the rollout.
pub const UNHEALTHY_AFTER: &str = "minipod.dev/release-unhealthy-after";
/// The annotation that asks for [in-place updates](crate::in_place): `true` or `false`.
pub const IN_PLACE: &str = "minipod.dev/release-in-place";
/// The annotation that ties containers together in an in-place update: with `app=db`, `app` is replaced whenever `db` is.
pub const RESTARTS_WITH: &str = "minipod.dev/release-restarts-with";
/// The annotations that enable and tune guarded rollouts.
pub const SETTINGS: [&str; 6] = [RELEASE, IGNORES, BACK_WITH_CLAIMS, WATCH, IN_PLACE, RESTARTS_WITH];

/// The Deployment annotation that holds its [`GuardVerdict`] in JSON. Only the controller can write it.
pub const RECORD: &str = "minipod.dev/release-record";
/// Annotation of a ReplicaSet that is still under observation: the maximum number of ready pods that its status may
/// show.
pub const READY_LIMIT: &str = "minipod.dev/ready-limit";
/// The Deployment condition that shows the result to users. Its reason is a [`RolloutPhase`].
pub const CONDITION: &str = "Released";
/// A pseudo container name. In a log request for a [`FailedPod`], it selects the last lines that the API server has
/// saved.
pub const LAST_LINES: &str = "@release";

/// The default of [`WATCH`].
pub const DEFAULT_WATCH_S: u32 = 5;
/// The maximum value of [`WATCH`].
pub const MAX_WATCH_S: u32 = 3600;
/// How often the controller retries a failed rollout by itself.
pub const MAX_RETRIES: u32 = 3;

/// The annotations of a guarded Deployment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GuardSettings {
    /// [`WATCH`], rounded up.
    pub watch_s: u32,
    /// [`BACK_WITH_CLAIMS`].
    pub goes_back_with_claims: bool,
    /// [`IN_PLACE`].
    pub updates_in_place: bool,
}

impl GuardSettings {
    /// The settings of a stored Deployment. `None` if its rollouts are not guarded.
    #[must_use]
    pub fn of(deployment: &ObjectMeta) -> Option<GuardSettings> {
        let annotations = &deployment.annotations;
        is_guarded(deployment).then(|| GuardSettings {
            watch_s: annotations.get(WATCH).and_then(|text| watch_s(text)).unwrap_or(DEFAULT_WATCH_S),
            goes_back_with_claims: annotations.get(BACK_WITH_CLAIMS).is_some_and(|text| text == "true"),
            updates_in_place: annotations.get(IN_PLACE).is_some_and(|text| text == "true"),
        })
    }

    /// Validation errors for the values of [`RELEASE`], [`WATCH`], [`BACK_WITH_CLAIMS`] and [`IN_PLACE`].
    #[must_use]
    pub fn problems(annotations: &BTreeMap<String, String>) -> Vec<Problem> {
        let mut problems = Vec::new();
        let booleans = &["true", "false"][..];
        for (name, allowed) in [(RELEASE, &[GUARDED][..]), (BACK_WITH_CLAIMS, booleans), (IN_PLACE, booleans)] {
            let wrong = annotations.get(name).filter(|text| !allowed.contains(&text.as_str()));
            problems.extend(wrong.map(|text| Problem::not_supported(path_of(name), text, allowed)));
        }
        if let Some(text) = annotations.get(WATCH).filter(|text| watch_s(text).is_none()) {
            problems.push(Problem::invalid(path_of(WATCH), text, "want a duration from 1s to 1h, such as 30s"));
        }
        problems
    }
}

fn watch_s(text: &str) -> Option<u32> {
    let time = duration::parse(text).ok().filter(|time| time.as_secs() >= 1)?;
    u32::try_from(time.as_millis().div_ceil(1000)).ok().filter(|seconds| *seconds <= MAX_WATCH_S)
}

/// The path of an annotation in a [`Problem`].
#[must_use]
pub fn path_of(annotation: &str) -> String {
    format!("metadata.annotations[{annotation}]")
}

/// Whether the rollouts of a Deployment are guarded.
#[must_use]
pub fn is_guarded(deployment: &ObjectMeta) -> bool {
    deployment.annotations.get(RELEASE).is_some_and(|text| text == GUARDED)
}

/// The phase of a revision's rollout.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum RolloutPhase {
    /// Pods are being replaced and observed. There is no result yet.
    #[default]
    Watching,
    /// All pods run the revision and have passed their observation period. Later failures do not change this.
    Released,
    /// The rollout has failed, and is rolling back to the last good revision.
    GoingBack,
    /// The rollout has failed, and the rollback is complete.
    RolledBack,
    /// The rollout has failed, but is not rolled back because its pods have PVCs. It resumes if they recover.
    Held,
    /// The rollout has failed, and has no revision to roll back to. It continues if its pods recover.
    Failed,
    /// The rollout has failed, and no pod of the last good revision starts either.
    Waiting,
}

impl RolloutPhase {
    /// The reason of [`CONDITION`].
    #[must_use]
    pub fn reason(self) -> &'static str {
        match self {
            RolloutPhase::Watching => "Watching",
            RolloutPhase::Released => "Released",
            RolloutPhase::GoingBack => "GoingBack",
            RolloutPhase::RolledBack => "RolledBack",
            RolloutPhase::Held => "Held",
            RolloutPhase::Failed => "Failed",
            RolloutPhase::Waiting => "Waiting",
        }
    }

    /// Whether the rollout has failed.
    #[must_use]
    pub fn has_failed(self) -> bool {
        !matches!(self, RolloutPhase::Watching | RolloutPhase::Released)
    }
}

/// The kind of cause for which a rollout has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum FailureKind {
    /// A container has exited, or whole pods have failed.
    Crashed,
    /// A pod has not become ready in time, or has lost its readiness.
    NotReady,
    /// An image does not exist, is invalid, or the registry refuses the credentials.
    ImageRejected,
    /// A node could not get an image, for example because of an outage, a rate limit or a full disk.
    ImageUnavailable,
    /// A container cannot be created, for example because a ConfigMap or a Secret is missing.
    Misconfigured,
    /// A pod fits no node.
    Unschedulable,
    /// Admission rejects the revision's objects, for example because of a quota or a policy.
    AdmissionRejected,
    /// A node has not acknowledged the end of the observation period in time.
    NodeUnreachable,
    /// At the gateways, the new pods' errors or latency are clearly worse than the old pods'.
    WorseResponses,
    /// A kind that a later version of minipod has written.
    #[serde(other)]
    Unknown,
}

impl FailureKind {
    /// Whether the cause says nothing about the revision, and can pass without a user's action.
    #[must_use]
    pub fn is_transient(self) -> bool {
        matches!(self, FailureKind::ImageUnavailable | FailureKind::NodeUnreachable)
    }
}

/// What a rollout in [`RolloutPhase::Watching`] is waiting for, apart from pods that are starting.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all_fields = "camelCase")]
pub enum RolloutWait {
    /// Nodes are getting the new images. No old pod stops meanwhile.
    Pull,
    /// The ready pods of the current step are in their observation period.
    Observation {
        /// When the period ends, in Unix milliseconds on the API server's clock.
        until_ms: i64,
    },
    /// The observation period is over, but a node is late in acknowledging that its pods are still healthy.
    Acknowledgement {
        /// One such node.
        node: String,
    },
    /// The observation period is over, but the new pods' requests at the gateways allow no verdict yet.
    Requests,
    /// A reason that a later version of minipod has written.
    #[serde(other)]
    Unknown,
}

/// The pod that caused a rollout to fail.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FailedPod {
    /// The pod's name. A rollback deletes the pod.
    pub name: String,
    /// The container that failed.
    pub container: String,
}

impl FailedPod {
    /// A request for the container's last log lines. It requires permission to read the pod's logs, and works even
    /// after the pod is deleted.
    #[must_use]
    pub fn last_lines_request(&self, namespace: &str) -> LogsRequest {
        let namespace = namespace.to_owned();
        let pod = self.name.clone();
        let container = LAST_LINES.to_owned();
        LogsRequest { namespace, pod, container, ..LogsRequest::default() }
    }
}

/// The result of a Deployment's newest rollout. It describes the current spec once `status.observedGeneration` has
/// reached the generation. The condition `SourcesSettled` says which ConfigMaps and Secrets the controller has seen.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct GuardVerdict {
    /// The phase of the rollout.
    pub phase: RolloutPhase,
    /// The name of the ReplicaSet being rolled out.
    pub set: String,
    /// The name of the last ReplicaSet that has passed its observation period. It is empty if there is none.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub stable: String,
    /// Why the rollout failed. Never includes container output.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cause: String,
    /// The pod that `cause` refers to; `None` if the rollout failed without one, such as in admission or a pull.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failed_pod: Option<FailedPod>,
    /// The kind of `cause`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause_kind: Option<FailureKind>,
    /// How often the controller has retried this rollout, at most [`MAX_RETRIES`].
    #[serde(skip_serializing_if = "is_zero")]
    pub retries: u32,
    /// When the controller retries this failed rollout, in Unix milliseconds on the API server's clock.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry_at_ms: Option<i64>,
    /// What the rollout is waiting for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waits_for: Option<RolloutWait>,
    /// Why new pods of `stable` could not run what it has served, such as a deleted Secret. It is empty if they could,
    /// or if there is nothing to roll back.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub no_way_back: String,
}

fn is_zero(number: &u32) -> bool {
    *number == 0
}

impl AnnotationRecord for GuardVerdict {
    const KEY: &'static str = RECORD;
}

impl GuardVerdict {
    /// The stored result of a Deployment. `None` if it is not guarded, or if its controller has not seen it yet.
    ///
    /// # Errors
    /// If the record is unreadable.
    pub fn of(deployment: &ObjectMeta) -> Result<Option<GuardVerdict>, RecordError> {
        if is_guarded(deployment) { GuardVerdict::read(deployment) } else { Ok(None) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_verdict_may_lack_fields_or_have_unknown_values() {
        let minimal = r#"{"phase":"RolledBack","set":"a-2","stable":"a-1","cause":"it exits"}"#;
        let verdict: GuardVerdict = serde_json::from_str(minimal).unwrap();
        assert_eq!(serde_json::to_string(&verdict).unwrap(), minimal);

        let later = r#"{"causeKind":"Other","waitsFor":{"kind":"Approval","user":"a"}}"#;
        let verdict: GuardVerdict = serde_json::from_str(later).unwrap();
        assert_eq!(verdict.cause_kind, Some(FailureKind::Unknown));
        assert_eq!(verdict.waits_for, Some(RolloutWait::Unknown));
    }
}
