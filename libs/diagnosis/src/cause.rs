//! The causes that a diagnosis can name, and their reason codes. Scripts match the codes, so they never change.
#![expect(missing_docs, reason = "the documentation of each variant covers its fields")]

use minipod_proto::{Kind, container_reasons::WaitingReason};
use serde::{Serialize, Serializer};

use crate::{ProbeKind, ProbeReport};

/// Why a pod or a container is in its current state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "type", rename_all_fields = "camelCase")]
pub enum Cause {
    /// It serves.
    Ready,
    /// The pod is paused while idle.
    Asleep,
    /// It has finished its work.
    Succeeded,
    /// The pod is deleted, and waits for its node or its finalizers.
    Terminating { node: Option<String>, finalizers: Vec<String> },
    /// The whole pod has failed with this status, for example by an eviction.
    Failed { reason: String, message: String },
    /// These scheduling gates are closed.
    SchedulingGated { gates: Vec<String> },
    /// This scheduler has not processed the pod yet.
    AwaitingScheduler { scheduler: String },
    /// The scheduler finds no node, and explains that in `message`. `node_selector` has the pod's `KEY=VALUE` pairs, if
    /// a node was rejected for its labels.
    Unschedulable { message: String, node_selector: Vec<String>, has_cordoned_node: bool },
    /// The pod's node is not ready, so the pod's status is stale.
    NodeNotReady { node: String },
    /// The pod's node is shutting down, or is off.
    NodeShutdown { node: String },
    /// The container waits for the pod's initialization.
    AwaitingTurn,
    /// The node prepares the sandbox, the volumes or the image. Unknown waiting reasons count as this too.
    Creating { reason: String, message: String },
    /// A volume waits for its initial content.
    AwaitingUpload { message: String },
    /// An init container is running.
    InitRunning,
    /// The container runs, and has not passed its probes yet.
    Starting,
    /// It runs to completion, and need not be ready.
    Working,
    /// The container was ready, and now fails its readiness probe.
    NoLongerReady,
    /// The node cannot get this image.
    ImageMissing { image: String, pull_policy: String, reason: WaitingReason, message: String },
    /// The node cannot create a container from its spec.
    Misconfigured { reason: WaitingReason, message: String },
    /// The [`RootCause`] keeps the node from preparing the pod.
    CannotStart,
    /// A run of the container has failed.
    Crashed(Crash),
    /// The container has exited with 0 after a long run, and will start again.
    PlannedRestart { run_seconds: i64 },
    /// The container was stopped without having failed.
    Stopped,
    /// No container explains the message of the condition `Ready`. A readiness gate is the usual reason.
    NotReady { message: String },
}

/// A container's last failed run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Crash {
    /// How the run has failed.
    pub exit: Exit,
    /// The container's restart count.
    pub restarts: i32,
    /// How often the container has exited since its last planned restart.
    pub exits: i64,
    /// Whether the node is delaying the next start. Docker's first, short delays do not count.
    pub is_backing_off: bool,
    /// Whether the container stays exited, because of Docker's restart policy.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub stays_exited: bool,
}

/// How a run has failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "type")]
pub enum Exit {
    /// The process has exited with this non-zero code.
    Code { code: i32 },
    /// The process has exited with 0 soon after its start, although it must keep running.
    Premature,
    /// The kernel has killed the process at this limit.
    OutOfMemory { limit: MemoryLimit },
    /// The process could not start. The message is the runtime's.
    StartError { message: String },
    /// The node has killed it for the probe or hook in [`RootCause::Probe`].
    Killed,
    /// The node does not record its kills, and the exit code fits one.
    ProbablyKilled { code: i32 },
    /// The status shows a restart back-off, but no termination.
    Unknown,
}

/// The memory limit that applies to a container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "type", content = "quantity")]
pub enum MemoryLimit {
    /// Its own.
    Container(String),
    /// That of its pod.
    Pod(String),
    /// None but the node's memory.
    Node,
}

/// The cause behind a [`Cause`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "type")]
pub enum RootCause {
    /// This ConfigMap, Secret or PVC does not exist.
    ObjectMissing {
        #[serde(serialize_with = "kind_name")]
        kind: Kind,
        name: String,
    },
    /// This ConfigMap or Secret lacks a key.
    KeyMissing {
        #[serde(serialize_with = "kind_name")]
        kind: Kind,
        name: String,
        key: String,
    },
    /// The message of one of the [`crate::NODE_WARNINGS`].
    NodeWarning { message: String },
    /// A probe or the postStart hook has failed.
    Probe(ProbeReport),
}

fn kind_name<S: Serializer>(kind: &Kind, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(kind.name())
}

impl Cause {
    pub(crate) fn reason(&self) -> &'static str {
        match self {
            Cause::Ready => "Ready",
            Cause::Asleep => "Asleep",
            Cause::Succeeded => "Succeeded",
            Cause::Terminating { .. } => "Terminating",
            Cause::Failed { .. } => "PodFailed",
            Cause::SchedulingGated { .. } => "SchedulingGated",
            Cause::AwaitingScheduler { .. } => "AwaitingScheduler",
            Cause::Unschedulable { .. } => "Unschedulable",
            Cause::NodeNotReady { .. } => "NodeNotReady",
            Cause::NodeShutdown { .. } => WaitingReason::NodeShutdown.as_str(),
            Cause::AwaitingTurn => "AwaitingTurn",
            Cause::Creating { .. } => "Creating",
            Cause::AwaitingUpload { .. } => WaitingReason::AwaitingUpload.as_str(),
            Cause::InitRunning => "InitRunning",
            Cause::Starting => "Starting",
            Cause::Working => "Working",
            Cause::NoLongerReady => probe_reason(ProbeKind::Readiness),
            Cause::ImageMissing { .. } => "ImageMissing",
            Cause::Misconfigured { .. } => "Misconfigured",
            Cause::CannotStart => "CannotStart",
            Cause::Crashed(crash) => crash.exit.reason(),
            Cause::PlannedRestart { .. } => "PlannedRestart",
            Cause::Stopped => "Stopped",
            Cause::NotReady { .. } => "NotReady",
        }
    }
}

impl Exit {
    fn reason(&self) -> &'static str {
        match self {
            Exit::Code { .. } | Exit::Killed | Exit::ProbablyKilled { .. } | Exit::Unknown => "Crashed",
            Exit::Premature => "ExitedEarly",
            Exit::OutOfMemory { .. } => "OutOfMemory",
            Exit::StartError { .. } => "StartFailed",
        }
    }

    /// Whether the process has exited on its own. Only then does its log show the cause.
    #[must_use]
    pub fn is_by_itself(&self) -> bool {
        match self {
            Exit::Code { code } => !crate::exit::KILL_EXIT_CODES.contains(code),
            Exit::Premature => true,
            _ => false,
        }
    }
}

impl RootCause {
    /// `None` if the root cause is no more specific than its effect.
    pub(crate) fn reason(&self) -> Option<&'static str> {
        Some(match self {
            RootCause::ObjectMissing { kind: Kind::ConfigMap, .. } => "ConfigMapMissing",
            RootCause::ObjectMissing { kind: Kind::Secret, .. } => "SecretMissing",
            RootCause::ObjectMissing { .. } => "PVCMissing",
            RootCause::KeyMissing { kind: Kind::ConfigMap, .. } => "ConfigMapKeyMissing",
            RootCause::KeyMissing { .. } => "SecretKeyMissing",
            RootCause::NodeWarning { .. } => return None,
            RootCause::Probe(report) => probe_reason(report.kind),
        })
    }
}

fn probe_reason(kind: ProbeKind) -> &'static str {
    match kind {
        ProbeKind::Startup => "StartupProbeFailed",
        ProbeKind::Liveness => "LivenessProbeFailed",
        ProbeKind::Readiness => "ReadinessProbeFailed",
        ProbeKind::PostStart => "PostStartHookFailed",
    }
}
