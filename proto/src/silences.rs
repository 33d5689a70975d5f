//! Silences: annotations that keep problems from alerting. The key names the problem kind, and the value is JSON:
//!
//! ```yaml
//! silence.minipod.dev/PodNotReady: '{"comment": "a standby is never ready"}'
//! silence.minipod.dev/all: '{"until": "2027-01-15T10:00:00Z"}'
//! ```
//!
//! Each kind has its own key, so that a manifest and `minictl silence` do not overwrite each other's silences.

use serde::{Deserialize, Serialize};

use crate::{
    Kind,
    v1::{ObjectMeta, Time},
};

/// Stands for all problem kinds. Such a silence is for planned work, and needs an end time.
pub const ALL_KINDS: &str = "all";
/// The Namespace that holds the cluster-wide silences.
pub const CLUSTER_NAMESPACE: &str = "kube-system";
/// Every silenced problem repeats the comment, so this bounds the size of the problem list.
const MAX_COMMENT_CHARS: usize = 200;
/// A silence takes effect this long before its start, so that it applies at once on an API server whose clock is
/// behind.
const CLOCK_TOLERANCE_MS: i64 = 300_000;

/// The built-in kinds that can have a problem or contain one. Custom resources can hold silences too.
pub const HOLDER_KINDS: &[Kind] = &[
    Kind::Namespace,
    Kind::Node,
    Kind::Pod,
    Kind::Deployment,
    Kind::StatefulSet,
    Kind::DaemonSet,
    Kind::ReplicaSet,
    Kind::ReplicationController,
    Kind::Job,
    Kind::CronJob,
    Kind::HorizontalPodAutoscaler,
    Kind::Service,
    Kind::Ingress,
    Kind::Secret,
    Kind::PersistentVolumeClaim,
    Kind::Sidecar,
    Kind::ClusterSidecar,
    Kind::ClusterImage,
    Kind::BackupPlan,
    Kind::ClusterBackupPlan,
    Kind::BackupDestination,
    Kind::VolumeMove,
    Kind::VolumeRestore,
    Kind::APIService,
    Kind::MutatingWebhookConfiguration,
    Kind::ValidatingWebhookConfiguration,
    Kind::AlarmTarget,
];

/// What a silence covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub enum SilenceScope {
    /// The annotated object. For a Namespace, also everything in it.
    Object,
    /// Everything. Valid only on the Namespace [`CLUSTER_NAMESPACE`].
    Cluster,
}

impl SilenceScope {
    fn prefix(self) -> &'static str {
        match self {
            SilenceScope::Object => "silence.minipod.dev/",
            SilenceScope::Cluster => "cluster-silence.minipod.dev/",
        }
    }

    /// The annotation key for a problem kind, or for [`ALL_KINDS`].
    #[must_use]
    pub fn key(self, problem_kind: &str) -> String {
        format!("{}{problem_kind}", self.prefix())
    }

    /// Whether a silence with this scope takes effect on an object.
    #[must_use]
    pub fn is_valid_on(self, kind: Kind, meta: &ObjectMeta) -> bool {
        match self {
            SilenceScope::Cluster => kind == Kind::Namespace && meta.name == CLUSTER_NAMESPACE,
            // A Deployment's ReplicaSets have copies of its annotations, even after they are orphaned.
            SilenceScope::Object if kind == Kind::ReplicaSet => {
                !meta.annotations.contains_key("deployment.kubernetes.io/revision")
            }
            SilenceScope::Object => kind == Kind::Custom || HOLDER_KINDS.contains(&kind),
        }
    }
}

/// The scope and the problem kind of an annotation key. `None` if the annotation is not a silence.
#[must_use]
pub fn parse_key(key: &str) -> Option<(SilenceScope, &str)> {
    let scopes = [SilenceScope::Object, SilenceScope::Cluster];
    scopes.into_iter().find_map(|scope| Some((scope, key.strip_prefix(scope.prefix())?)))
}

/// The value of a silence annotation. Unknown fields are errors, or a misspelled `until` would silence for ever.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Silence {
    /// The start. It keeps a clock that is set back from extending the silence.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<Time>,
    /// The end. Without it, the silence lasts until it is removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<Time>,
    /// The user's reason, on one line.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub comment: String,
}

/// Whether a silence is in effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub enum SilenceState {
    /// It has not started.
    Scheduled,
    /// It is in effect.
    Active,
    /// It has ended.
    Expired,
}

impl Silence {
    /// Parses the value of the annotation for `problem_kind`.
    ///
    /// # Errors
    /// Describes a valid value.
    pub fn parse(problem_kind: &str, value: &str) -> Result<Silence, String> {
        let wanted = r#"want JSON such as {"until": "2027-01-15T10:00:00Z", "comment": "new disk"}"#;
        if !value.trim_start().starts_with('{') {
            return Err(wanted.to_owned());
        }

        let silence: Silence = serde_json::from_str(value).map_err(|error| format!("{wanted} ({error})"))?;
        if problem_kind == ALL_KINDS && silence.until.is_none() {
            Err("want an end time (until) for a silence of all problem kinds".to_owned())
        } else if silence.from.zip(silence.until).is_some_and(|(from, until)| until.unix_ms() <= from.unix_ms()) {
            Err("want an end time (until) after the start".to_owned())
        } else if silence.comment.chars().count() > MAX_COMMENT_CHARS || silence.comment.contains(char::is_control) {
            Err(format!("want a comment of one line and at most {MAX_COMMENT_CHARS} characters"))
        } else {
            Ok(silence)
        }
    }

    /// The annotation's value.
    #[must_use]
    pub fn to_value(&self) -> String {
        serde_json::to_string(self).unwrap_or_default()
    }

    fn start_ms(&self) -> Option<i64> {
        self.from.map(|from| from.unix_ms().saturating_sub(CLOCK_TOLERANCE_MS))
    }

    /// The state at a time in milliseconds since 1970.
    #[must_use]
    pub fn state(&self, now_ms: i64) -> SilenceState {
        if self.until.is_some_and(|until| until.unix_ms() <= now_ms) {
            SilenceState::Expired
        } else if self.start_ms().is_some_and(|start_ms| now_ms < start_ms) {
            SilenceState::Scheduled
        } else {
            SilenceState::Active
        }
    }

    /// When the state changes next, in milliseconds since 1970.
    #[must_use]
    pub fn next_change_ms(&self, now_ms: i64) -> Option<i64> {
        let changes = [self.start_ms(), self.until.map(|until| until.unix_ms())];
        changes.into_iter().flatten().find(|change_ms| *change_ms > now_ms)
    }
}
