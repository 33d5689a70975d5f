//! The data model of the node agent's planner, which decides what to do next for a pod: the desired pod, the observed
//! state of the pod on this node, and the steps that the planner can emit.
//!
//! Times for decisions are milliseconds of the boot clock (`*_ms`), which no clock adjustment changes. Times that are
//! only shown to users are milliseconds since the Unix epoch (`*_wall_ms`).
//!
//! The "init list" is the pod's `initContainers`: init containers and sidecars. A "run" is one start of a container.
//! The "sandbox" is the set of namespaces that the containers share. An "attempt" is the number of a run, or of a
//! sandbox. The "supervisor" ([`Shim`]) is the pod's own process that starts and watches its containers.

use std::collections::{BTreeMap, BTreeSet};

use minipod_diagnosis::{Context, ExitDetails, FailedProbe, FinishedRun, RunOutcome};
use minipod_proto::container_exits::ExitPolicy;
use minipod_proto::container_reasons::TerminationReason;
use minipod_proto::injected_sidecars::Role;
use serde::{Deserialize, Serialize};

use super::backoff::Backoff;
pub use crate::manifest::resources::Resources;
pub use crate::node::admission::PodRejection;

/// The kind of a container, which decides when it starts and stops.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// Has to exit with 0 before a later container starts.
    Init,
    /// An entry of the init list with restartPolicy Always. It starts in list order and is kept running.
    Sidecar,
    /// Starts when the whole init list is done.
    App,
    /// An ephemeral container. It starts once, as soon as there is a sandbox, and does not affect the pod's phase or
    /// readiness.
    Debug,
}

impl Kind {
    /// Whether containers of this kind belong to the init list.
    #[must_use]
    pub fn is_init_container(self) -> bool {
        matches!(self, Self::Init | Self::Sidecar)
    }
}

/// The exit codes after which a container restarts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestartPolicy {
    /// After every exit code.
    Always,
    /// After an exit code other than 0.
    OnFailure,
    /// Never.
    Never,
}

impl RestartPolicy {
    /// Whether a container that exited with `exit_code` starts again.
    #[must_use]
    pub fn restarts(self, exit_code: i32) -> bool {
        match self {
            Self::Always => true,
            Self::OnFailure => exit_code != 0,
            Self::Never => false,
        }
    }
}

/// The desired state of a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContainerSpecView {
    /// The name, unique within the pod.
    pub name: String,
    /// Init, sidecar, app or debug container.
    pub kind: Kind,
    /// The reference of the image that it should run.
    pub image: String,
    /// The version that it should run. Only an [in-place update](super::in_place) changes it.
    pub version: i64,
    /// The container's own restart policy if it has one, else the pod's. An init container of an `Always` pod has
    /// `OnFailure`.
    pub restart: RestartPolicy,
    /// The container's restartPolicyRules: exit codes after which it starts again, whatever the policy is.
    pub rules: Vec<RestartRule>,
    /// Docker's restart policy, if the pod requests one for this container. See [`super::exits`].
    pub exit_policy: Option<ExitPolicy>,
    /// The container's probes and hooks.
    pub gates: Gates,
    /// CPU and memory that it should have.
    pub resources: Resources,
    /// Which changes of its resources need a restart.
    pub resize: ResizePolicy,
    /// Set if the container is a version of an injected sidecar, which a Sidecar object adds to the pod.
    pub injected: Option<InjectedSidecarView>,
}

/// The desired state that is specific to a version of an injected sidecar.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InjectedSidecarView {
    /// The container name that users see, without the version.
    pub public_name: String,
    /// The Sidecar object, which is the same for all versions.
    pub source: String,
    /// The number of the Sidecar's revision.
    pub revision: i64,
    /// Whether the version is current, being replaced, or being removed.
    pub role: Role,
    /// Whether the pod's readiness depends on the sidecar.
    pub is_required: bool,
    /// Whether the app starts without waiting for the sidecar.
    pub starts_with_app: bool,
    /// Whether the sidecar was added to a pod that had started already.
    pub has_joined: bool,
    /// Whether the version is to start before its predecessor stops.
    pub overlaps: bool,
}

/// The termination reason of a container that was stopped in favour of another version.
pub const REPLACED: &str = TerminationReason::Replaced.as_str();
/// The termination reason of a run that a user has restarted, and the [`PendingKill::why`] that leads to it.
pub const RESTARTED: &str = TerminationReason::Restarted.as_str();

/// A failure of a container itself, as a Sidecar's rollout sees it.
#[derive(Debug)]
pub struct Crash {
    /// The description, which may quote the container's output.
    pub message: String,
    /// `None` if the container was killed for a failed probe or hook.
    pub exit_code: Option<i32>,
}

/// The observed state that is specific to a version of an injected sidecar. Saved across restarts of the agent.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ObservedSidecar {
    /// The number of runs that were started by a rollback to this version. They do not count as restarts.
    pub returns: u32,
    /// A description of the last crash.
    pub crash: String,
    /// The [`Crash::exit_code`] of the last crash.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub crash_exit_code: Option<i32>,
    /// Why a probe last failed.
    pub probe_failure: String,
    /// Whether the version runs as a different user than its predecessor, in which case the kernel does not let them
    /// share a port.
    pub changes_user: bool,
    /// The version's volumes, remembered for cleanup after the version has left the spec.
    pub volumes: BTreeSet<String>,
    /// The earlier versions whose logs are kept for as long as this version exists.
    pub earlier_logs: BTreeSet<String>,
}

impl ContainerSpecView {
    /// The name for messages.
    #[must_use]
    pub fn public_name(&self) -> &str {
        self.injected.as_ref().map_or(&self.name, |injected| &injected.public_name)
    }

    /// Whether later containers wait until this one has succeeded or started.
    #[must_use]
    pub fn is_awaited(&self) -> bool {
        let is_awaited = |it: &InjectedSidecarView| it.role == Role::Current && it.is_required && !it.starts_with_app;
        self.kind.is_init_container() && self.injected.as_ref().is_none_or(is_awaited)
    }

    /// Whether the container restarts in the same sandbox after the termination `ended`, or may do so at a user's
    /// request because it [stays exited](Ended::stays_exited).
    #[must_use]
    pub fn restarts(&self, ended: &Ended) -> bool {
        match self.kind {
            Kind::Init if ended.exit_code == 0 => false,
            Kind::Sidecar => true,
            Kind::Debug => false,
            Kind::Init | Kind::App => {
                ended.restart
                    || self.rules.iter().any(|rule| rule.matches(ended.exit_code))
                    || self.restart.restarts(ended.exit_code)
            }
        }
    }

    /// Whether all containers of the pod restart after this container terminates as described by `ended`. The first
    /// rule that matches the exit code decides.
    #[must_use]
    pub fn restarts_all(&self, ended: &Ended) -> bool {
        self.kind != Kind::Debug
            && !ended.restart
            && self.rules.iter().find(|rule| rule.matches(ended.exit_code)).is_some_and(|rule| rule.all)
    }
}

/// A rule of restartPolicyRules (KEP-5307). Its action restarts the container that has exited, or the whole pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestartRule {
    /// Whether the action is RestartAllContainers (KEP-5532). Otherwise it is Restart.
    pub all: bool,
    /// Whether the operator is In. Otherwise it is NotIn.
    pub within: bool,
    /// The exit codes of the rule.
    pub codes: Vec<i32>,
}

impl RestartRule {
    /// Whether the rule applies to this exit code.
    #[must_use]
    pub fn matches(&self, exit_code: i32) -> bool {
        self.codes.contains(&exit_code) == self.within
    }
}

/// Which resource changes require a container restart.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ResizePolicy {
    /// Whether a CPU change requires a restart.
    pub cpu_restarts: bool,
    /// Whether a memory change requires a restart.
    pub memory_restarts: bool,
}

/// The probes and hooks of a container that matter for the planner.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Gates {
    /// Whether the container has a postStart hook. The hook has to succeed before the container counts as started.
    pub post_start: bool,
    /// Whether the container has a preStop hook, which runs before the stop signal.
    pub pre_stop: bool,
    /// Whether the container has a startup probe. The probe has to succeed before the container counts as started.
    pub startup: bool,
    /// Whether the container has a readiness probe, which decides whether the container is ready.
    pub readiness: bool,
}

/// The results of hooks and probes for the newest run. Saved across restarts of the agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Health {
    /// Whether the postStart hook has succeeded.
    pub post_started: bool,
    /// Whether the startup probe has succeeded.
    pub startup_passed: bool,
    /// Whether the container is ready according to its readiness probe.
    pub ready: bool,
    /// Whether [`Step::AwaitListener`] has succeeded.
    pub listens: bool,
    /// Why the container is not ready.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<FailedProbe>,
    /// The failure for which the run has a [`PendingKill`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub killed_for: Option<FailedProbe>,
}

/// A run that has to be killed because of a probe, its postStart hook, a change that needs a restart, or a user.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingKill {
    /// The reason, for the event.
    pub why: String,
    /// The end of the run's grace period.
    pub deadline_ms: u64,
}

/// Why the node evicts a pod, and with which grace period.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Evicted {
    /// The message in the pod's status.
    pub message: String,
    /// The grace period of the pod's containers.
    pub grace_ms: u64,
}

/// The deletion of a pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Deletion {
    /// When this agent first saw the deletion.
    pub since_ms: u64,
    /// The grace period of the containers.
    pub grace_ms: u64,
    /// The first part of the grace period, in which the pod keeps running and still accepts connections through
    /// Services.
    pub drain_ms: u64,
}

/// The desired state of the pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PodSpecView {
    /// namespace/name, for messages.
    pub display_name: String,
    /// The init list, then the apps, then the debug containers, each in the manifest's order.
    pub containers: Vec<ContainerSpecView>,
    /// The pod's restart policy.
    pub restart: RestartPolicy,
    /// terminationGracePeriodSeconds in milliseconds. It applies when the pod terminates for a reason other than
    /// deletion.
    pub grace_ms: u64,
    /// Set when the pod has to be removed.
    pub deletion: Option<Deletion>,
    /// The time at which activeDeadlineSeconds have passed.
    pub deadline_ms: Option<u64>,
    /// Set when the node evicts the pod.
    pub evicted: Option<Evicted>,
    /// Set when the machine shuts down: the end of the containers' grace period.
    pub shutdown_ms: Option<u64>,
    /// Set when the node rejects the pod. The pod then never starts, but a pod that has already started keeps running.
    pub refusal: Option<PodRejection>,
    /// Whether the pod uses the node's network instead of its own.
    pub host_network: bool,
    /// CPU and memory that the whole pod should have.
    pub resources: Resources,
}

impl PodSpecView {
    /// The desired state of the container with this name.
    #[must_use]
    pub fn container(&self, name: &str) -> Option<&ContainerSpecView> {
        self.containers.iter().find(|container| container.name == name)
    }
}

/// How a run terminated, like Kubernetes' `ContainerStateTerminated`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Ended {
    /// The exit code. 128 + signal if a signal killed the process.
    pub exit_code: i32,
    /// The signal that killed the process, or 0.
    pub signal: i32,
    /// The reason in the container's status, such as `Completed`, `Error`, `OOMKilled` or `StartError`.
    pub reason: String,
    /// Details for users. May be empty.
    pub message: String,
    /// When the run started. 0 if it never did.
    pub started_wall_ms: u64,
    /// When the run terminated.
    pub finished_wall_ms: u64,
    /// Whether the container starts again, whatever its policy says about the exit code. Set if the run was terminated
    /// because its image or resources changed, a probe failed, the whole pod restarts, [`ObservedPod::lease_until_ms`]
    /// passed, or the machine shut down.
    #[serde(default)]
    pub restart: bool,
    /// Whether the agent stopped a container that had not failed, for example because the pod was deleted.
    #[serde(default)]
    pub is_stopped: bool,
    /// Whether the agent has killed the run because a probe or the postStart hook has failed.
    #[serde(default)]
    pub is_unhealthy: bool,
    /// What the pod's status says beyond the exit code. `None` if that is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub details: Option<ExitDetails>,
    /// Whether the container's [`ExitPolicy`] leaves it exited until a user starts it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stays_exited: bool,
    /// How often that policy has restarted the container since a user last did, including after this run.
    #[serde(default)]
    pub policy_restarts: u32,
}

impl Ended {
    /// The field `reason` as an enum.
    #[must_use]
    pub fn typed_reason(&self) -> TerminationReason {
        TerminationReason::of(&self.reason)
    }

    /// The run as the diagnosis sees it.
    #[must_use]
    pub fn finished_run(&self) -> FinishedRun {
        let duration_ms = i64::try_from(self.ran_ms()).unwrap_or(i64::MAX);
        FinishedRun { reason: self.typed_reason(), exit_code: self.exit_code, duration_ms, details: self.details }
    }

    /// How long the run has lasted. 0 if it never started.
    #[must_use]
    pub fn ran_ms(&self) -> u64 {
        if self.started_wall_ms == 0 { 0 } else { self.finished_wall_ms.saturating_sub(self.started_wall_ms) }
    }

    /// What the end of the run says about its container.
    #[must_use]
    pub fn outcome(&self) -> RunOutcome {
        self.finished_run().outcome(None, &Context::default())
    }
}

/// The state of one run of a container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RunState {
    /// The container's process is alive.
    Running,
    /// The container's process has exited, or could not start.
    Ended(Ended),
}

/// One run of a container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    /// The run's number. It counts from 0 over the whole lifetime of the pod, like restartCount in Kubernetes.
    pub attempt: u32,
    /// The attempt of the sandbox that the run belongs to.
    pub sandbox: u32,
    /// When the run started.
    pub started_wall_ms: u64,
    /// Whether it is running or has terminated.
    pub state: RunState,
}

impl Run {
    /// How the run terminated. `None` if it is still running.
    #[must_use]
    pub fn ended(&self) -> Option<&Ended> {
        match &self.state {
            RunState::Running => None,
            RunState::Ended(ended) => Some(ended),
        }
    }

    /// Whether the container's process is alive.
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.state == RunState::Running
    }
}

/// The state of a container's image on this node.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Image {
    /// The agent has not looked for the image yet, or not since the container's last run exited.
    #[default]
    Unknown,
    /// The image is on the node, and everything else that a start needs is prepared.
    Ready,
    /// The container cannot start.
    Failed {
        /// The Kubernetes waiting reason, such as `ErrImageNeverPull`.
        reason: String,
        /// The message for users, with a suggested fix.
        message: String,
        /// When to try again.
        retry_ms: u64,
    },
}

/// The observed state of a container.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ObservedContainer {
    /// The state of the container's image.
    pub image: Image,
    /// The newest run.
    pub run: Option<Run>,
    /// How the previous run terminated.
    pub previous: Option<Ended>,
    /// The earliest time for the next start.
    pub retry_ms: u64,
    /// The length of the current restart delay, for the CrashLoopBackOff message.
    pub backoff_ms: u64,
    /// The state from which the next delay is computed.
    pub backoff: Backoff,
    /// Set after the stop signal: the time at which the supervisor kills the container.
    pub kill_at_ms: Option<u64>,
    /// The results of hooks and probes for the newest run.
    pub health: Health,
    /// Whether the preStop hook of the newest run has finished, with or without success.
    pub pre_stopped: bool,
    /// Set when the newest run has to be killed. The container then starts again if its policy allows it.
    pub pending_kill: Option<PendingKill>,
    /// CPU and memory of the newest run, or of the start that is in progress. `None` before the first start.
    pub applied: Option<Resources>,
    /// The reference of the image from which the newest run was started. Empty before the first start.
    pub started_from: String,
    /// The [`ContainerSpecView::version`] of the newest run, or of the start that is in progress.
    pub started_version: i64,
    /// Set if the container is, or was, a version of an injected sidecar.
    pub injected: Option<Box<ObservedSidecar>>,
}

impl ObservedContainer {
    /// Whether the container's process is alive, and its postStart hook and startup probe, if any, have succeeded.
    #[must_use]
    pub fn is_started(&self, gates: Gates) -> bool {
        let running = self.run.as_ref().is_some_and(Run::is_running);
        running && (self.health.post_started || !gates.post_start) && (self.health.startup_passed || !gates.startup)
    }

    /// Whether the container's process is being stopped, because a user has requested its restart, or for an in-place
    /// update.
    #[must_use]
    pub fn is_restarting(&self) -> bool {
        let is_planned =
            |kill: &PendingKill| kill.why == RESTARTED || (kill.why == REPLACED && self.injected.is_none());
        self.run.as_ref().is_some_and(Run::is_running) && self.pending_kill.as_ref().is_some_and(is_planned)
    }

    /// Whether the newest run, which may have ended, has another version than the container should have.
    #[must_use]
    pub fn is_outdated(&self, container: &ContainerSpecView) -> bool {
        self.run.is_some() && self.started_version != container.version
    }

    /// Whether the container has started, is not being restarted, and its readiness probe succeeds, if it has one.
    #[must_use]
    pub fn is_ready(&self, gates: Gates) -> bool {
        self.is_started(gates) && !self.is_restarting() && (self.health.ready || !gates.readiness)
    }
}

/// The state of the pod's supervisor process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Shim {
    /// The supervisor was never started, or has exited as requested.
    #[default]
    Absent,
    /// The agent is connected to the supervisor.
    Up,
    /// The supervisor has died. Processes, mounts and cgroups of the pod may be left.
    Dead,
}

/// The state of the sandbox: the `pause` process and the namespaces that it holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum SandboxState {
    /// The supervisor has not created a sandbox yet.
    #[default]
    None,
    /// The `pause` process is alive.
    Up,
    /// The `pause` process has exited, and with it all containers of the sandbox.
    Ended,
}

/// A terminal phase of the pod, which never changes again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Terminal {
    /// Whether the phase is Succeeded. Otherwise it is Failed.
    pub succeeded: bool,
    /// The reason in the pod's status, such as `DeadlineExceeded`. Usually empty.
    pub reason: String,
    /// The message in the pod's status. Usually empty.
    pub message: String,
    /// When the pod reached the phase. The grace period for stopping the remaining containers starts here.
    pub since_ms: u64,
    /// If set, this replaces the pod's own grace period. An eviction sets it.
    #[serde(default)]
    pub grace_ms: Option<u64>,
    /// Whether the node rejected the pod before it started.
    #[serde(default)]
    pub is_rejection: bool,
}

/// The observed state of the pod on this node.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ObservedPod {
    /// Whether the pod's directory and its spec file exist.
    pub dir: bool,
    /// Whether volumes or root file systems of the pod may exist.
    pub data: bool,
    /// Whether logs of the pod may exist. They stay until the pod is removed.
    pub logs: bool,
    /// The state of the supervisor.
    pub shim: Shim,
    /// The number of the newest sandbox. 0 before the first one.
    pub sandbox_attempt: u32,
    /// The state of the newest sandbox.
    pub sandbox: SandboxState,
    /// The number of the sandbox that has a network. 0 if none has.
    pub network_attempt: u32,
    /// Whether the pod may have an address, a network interface or a network namespace.
    pub network_held: bool,
    /// Whether all volumes of the pod are ready.
    pub volumes: bool,
    /// The waiting reason and message if the image of a volume is missing, or if a volume is waiting for an upload.
    /// Otherwise both are empty.
    pub volume_image: (String, String),
    /// Set while another pod of the Deployment may still write to the pod's volumes: the message for users.
    pub other_writer: Option<String>,
    /// The number of the newest sandbox for which /etc/hosts, /etc/hostname and /etc/resolv.conf are written.
    pub etc_attempt: u32,
    /// The containers' states, by name. They are boxed to save memory, because each leaf of a `BTreeMap` reserves space
    /// for eleven values.
    pub containers: BTreeMap<String, Box<ObservedContainer>>,
    /// The running steps.
    pub in_flight: BTreeSet<Step>,
    /// The time at which each failed step may be tried again. The keys come from [`Step::without_grace`].
    pub blocked: BTreeMap<Step, u64>,
    /// Set when the pod has reached a terminal phase.
    pub terminal: Option<Terminal>,
    /// CPU and memory of the pod's cgroup. `None` before the cgroup exists.
    pub pod_applied: Option<Resources>,
    /// Why the latest resize failed. Empty if it did not.
    pub resize_error: String,
    /// Whether a resize has begun and is not complete yet. Not saved: the next agent sees the differences itself.
    pub is_resizing: bool,
    /// Whether Services may still send connections to the pod, which delays a requested restart. Not saved.
    pub is_draining: bool,
    /// The expiry of the pod's lease, the API server's permission to run. No container starts after this time. `None`
    /// if the pod needs no lease: only pods that fail over when their node is lost do.
    pub lease_until_ms: Option<u64>,
}

/// A step that [`crate::pod::execute`] can perform. Every step is idempotent.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Step {
    /// Create the pod's directories, and save its spec there.
    EnsurePodDir,
    /// Start the supervisor and connect to it.
    SpawnShim,
    /// Kill the processes that a dead supervisor has left, and remove the pod's cgroups and the supervisor's files.
    CleanUpShim,
    /// Create the pod's volumes.
    PrepareVolumes,
    /// Start `pause` with new namespaces.
    CreateSandbox {
        /// The number of the sandbox, from 1.
        attempt: u32,
    },
    /// Give the sandbox a network interface, an address and routes.
    AttachNetwork {
        /// The number of the sandbox.
        attempt: u32,
    },
    /// Write /etc/hosts, /etc/hostname and /etc/resolv.conf.
    WriteEtcFiles {
        /// The number of the sandbox.
        attempt: u32,
    },
    /// Get the image, and prepare everything else that a start of the container needs.
    PrepareImage {
        /// The container.
        name: String,
        /// The image's reference.
        image: String,
    },
    /// Start a container in the sandbox.
    StartContainer {
        /// The container.
        name: String,
        /// The number of the run.
        attempt: u32,
    },
    /// Run the postStart hook of a run.
    PostStart {
        /// The container.
        name: String,
        /// The number of the run.
        attempt: u32,
    },
    /// Run the preStop hook of a run.
    PreStop {
        /// The container.
        name: String,
        /// The number of the run.
        attempt: u32,
    },
    /// Send the stop signal now, and SIGKILL after the grace period.
    KillContainer {
        /// The container.
        name: String,
        /// The grace period in milliseconds.
        grace_ms: u64,
    },
    /// Change the CPU and memory of these runs, and of the whole pod, to the desired values.
    Resize {
        /// Containers, each with the number of its run.
        runs: Vec<(String, u32)>,
    },
    /// Wait briefly for the new version of an injected sidecar to listen on its port.
    AwaitListener {
        /// The container.
        name: String,
        /// The number of the run.
        attempt: u32,
    },
    /// Remove the files of an injected sidecar version that the pod no longer has.
    RemoveSidecar {
        /// The container.
        name: String,
    },
    /// Stop `pause` and the supervisor.
    StopSandbox,
    /// Remove the pod's network and free its address.
    DetachNetwork,
    /// Remove the pod's volumes and root file systems. Its logs and its checkpointed state are kept.
    RemovePodData,
    /// Remove everything that is left of the pod.
    RemovePodDir,
}

impl Step {
    /// The container that the step is for.
    #[must_use]
    pub fn container(&self) -> Option<&str> {
        match self {
            Self::PrepareImage { name, .. }
            | Self::StartContainer { name, .. }
            | Self::PostStart { name, .. }
            | Self::PreStop { name, .. }
            | Self::KillContainer { name, .. }
            | Self::AwaitListener { name, .. }
            | Self::RemoveSidecar { name } => Some(name),
            _ => None,
        }
    }

    /// The step as a key for its failures. Each attempt to stop a container has a different grace period, so the key
    /// does not contain the grace period.
    #[must_use]
    pub fn without_grace(&self) -> Self {
        match self {
            Self::KillContainer { name, .. } => Self::KillContainer { name: name.clone(), grace_ms: 0 },
            other => other.clone(),
        }
    }

    /// Whether the step fetches images. Such a step can take hours. It needs no supervisor, and leaves nothing behind
    /// when it is cancelled.
    #[must_use]
    pub fn fetches(&self) -> bool {
        matches!(self, Self::PrepareImage { .. } | Self::PrepareVolumes)
    }

    /// Whether the step may create something, such as a process, a file or the rule for a host port.
    #[must_use]
    pub fn creates_resources(&self) -> bool {
        match self {
            Self::EnsurePodDir
            | Self::SpawnShim
            | Self::PrepareVolumes
            | Self::CreateSandbox { .. }
            | Self::AttachNetwork { .. }
            | Self::WriteEtcFiles { .. }
            | Self::PrepareImage { .. }
            | Self::RemoveSidecar { .. }
            | Self::StartContainer { .. } => true,
            Self::CleanUpShim
            | Self::PostStart { .. }
            | Self::PreStop { .. }
            | Self::KillContainer { .. }
            | Self::Resize { .. }
            | Self::AwaitListener { .. }
            | Self::StopSandbox
            | Self::DetachNetwork
            | Self::RemovePodData
            | Self::RemovePodDir => false,
        }
    }
}

/// A step with the reason for it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Planned {
    /// The step.
    pub step: Step,
    /// The reason, for logs.
    pub why: &'static str,
}
