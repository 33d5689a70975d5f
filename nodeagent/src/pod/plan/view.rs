//! Derives the pod's status from its observed state: phase, conditions and container states, as in Kubernetes.
//!
//! The "init list" is `initContainers`, with init containers and sidecars, and the "apps" are `containers`. A "run" is
//! one start of a container. The "sandbox" is the set of namespaces that the containers share.

use minipod_diagnosis::FailedProbe;
use minipod_proto::container_reasons::{TerminationReason, WaitingReason};
use minipod_proto::injected_sidecars::{CREATING, HANDING_OVER, POD_INITIALIZING};
use minipod_proto::node_loss::SHUTDOWN;
use minipod_proto::v1::PodSidecarStatus;

use super::handover::Version;
use super::model::{
    ContainerSpecView, Ended, Image, Kind, ObservedContainer, ObservedPod, PodSpecView, REPLACED, Resources, Run,
    RunState, SandboxState, Shim, Step, Terminal,
};

/// The phase of a pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Phase {
    /// Some containers have not started yet.
    #[default]
    Pending,
    /// At least one container is running or will start again.
    Running,
    /// All apps have exited with 0 and do not start again.
    Succeeded,
    /// All apps have exited and do not start again, and at least one has failed. Or an init container has failed and
    /// does not start again.
    Failed,
}

impl Phase {
    /// The name in the API.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Pending => "Pending",
            Self::Running => "Running",
            Self::Succeeded => "Succeeded",
            Self::Failed => "Failed",
        }
    }
}

/// The state of a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StateView {
    /// The container has not started yet, or waits for its next start.
    Waiting {
        /// Why the container waits, such as `PodInitializing`, `ContainerCreating` or `CrashLoopBackOff`.
        reason: String,
        /// Details for users.
        message: String,
    },
    /// The container's process is alive.
    Running {
        /// When the process started.
        started_wall_ms: u64,
    },
    /// The container has exited.
    Terminated(Ended),
}

/// The status of a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContainerView {
    /// The container's name.
    pub name: String,
    /// The container's kind.
    pub kind: Kind,
    /// The container's current state.
    pub state: StateView,
    /// How the previous run terminated or, while the container is waiting to restart, how the latest one did.
    pub last: Option<Ended>,
    /// Whether its readiness probe succeeds. Without a readiness probe: whether it has started. An init container is
    /// ready when it has succeeded.
    pub ready: bool,
    /// Whether its process is alive, and its postStart hook and startup probe have succeeded.
    pub started: bool,
    /// Whether it is being stopped for a restart that a user has requested, or for an in-place update.
    pub is_restarting: bool,
    /// Why the running container is not ready.
    pub probe_failure: Option<FailedProbe>,
    /// The length of the latest restart delay.
    pub backoff_ms: u64,
    /// The container's restart count.
    pub restarts: u32,
    /// CPU and memory of the running process, if known.
    pub applied: Option<Resources>,
    /// The image's reference. While a process runs, it is the image from which this process was started. Otherwise it
    /// is the desired image.
    pub image: String,
}

/// A condition of the pod, without its times.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConditionView {
    /// The condition's type, such as `Ready` or `Initialized`.
    pub kind: &'static str,
    /// Whether the condition is True. Otherwise it is False.
    pub status: bool,
    /// The reason, such as `ContainersNotReady`. Usually empty when the condition is True.
    pub reason: &'static str,
    /// Details for users. Usually empty when the condition is True.
    pub message: String,
}

/// The status of a pod.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PodView {
    /// The pod's phase.
    pub phase: Phase,
    /// Why the pod has failed, if the reason is not in its containers.
    pub reason: String,
    /// The message that belongs to `reason`.
    pub message: String,
    /// The pod's conditions, in the same order as in Kubernetes.
    pub conditions: Vec<ConditionView>,
    /// The containers, in the same order as in [`PodSpecView`]: init list, apps, debug containers. Each injected
    /// sidecar appears with only one version.
    pub containers: Vec<ContainerView>,
    /// The status of each injected sidecar version (`status.helpers`), without its image and timestamp.
    pub helpers: Vec<PodSidecarStatus>,
    /// CPU and memory of the pod's cgroup, while the pod has a sandbox.
    pub applied: Option<Resources>,
}

/// Computes the status to report.
#[must_use]
pub fn pod_view(spec: &PodSpecView, observed: &ObservedPod, terminal: Option<&Terminal>, now_ms: u64) -> PodView {
    let ending = spec.deletion.is_some() || terminal.is_some();
    let mut containers: Vec<ContainerView> =
        spec.containers.iter().map(|container| container_view(spec, container, observed, ending, now_ms)).collect();

    // If the pod's supervisor (shim) has died, containers may keep running until the agent has cleaned up. So they
    // count as live.
    let live = observed.shim == Shim::Dead || spec.containers.iter().any(|container| observed.is_live(&container.name));
    let phase = match terminal {
        // The phase becomes terminal only when no process of the pod is left. Until then, the pod still uses resources
        // of the node.
        Some(terminal) if !live => {
            if terminal.succeeded {
                Phase::Succeeded
            } else {
                Phase::Failed
            }
        }
        _ => match phase(spec, &containers, ending && !live) {
            Phase::Succeeded | Phase::Failed if live && apps_have_started(&containers) => Phase::Running,
            Phase::Succeeded | Phase::Failed if live => Phase::Pending,
            other => other,
        },
    };

    let (reason, message) = match terminal {
        Some(terminal) if !live => (terminal.reason.clone(), terminal.message.clone()),
        _ => Default::default(),
    };

    let version_of = |view: &ContainerView| Version::of(spec.container(&view.name)?, spec, observed);
    let mut helpers = Vec::new();
    if Version::all(spec, observed).next().is_some() {
        helpers
            .extend(containers.iter().filter_map(|view| Some(sidecar_status(version_of(view)?, view, spec, observed))));
        containers.retain(|view| version_of(view).is_none_or(Version::is_shown));
    }

    let mut conditions = conditions(spec, observed, phase, &containers);
    if terminal.is_some_and(|terminal| terminal.is_rejection) {
        // The node has rejected this pod, so it gets no DisruptionTarget condition and no container states that suggest
        // containers are being created. As with the kubelet, users see the rejection reason instead.
        containers.retain(|container| !matches!(container.state, StateView::Waiting { .. }));
    } else if let Some(evicted) = terminal.filter(|terminal| terminal.reason == super::EVICTED) {
        let message = evicted.message.clone();
        conditions.push(ConditionView { message, ..true_condition("DisruptionTarget", "TerminationByKubelet") });
    }

    if spec.shutdown_ms.is_some() && !ending {
        apply_shutdown(&mut conditions, spec, observed);
    }

    let applied = if observed.sandbox == SandboxState::Up { observed.pod_applied } else { None };
    PodView { phase, reason, message, conditions, containers, helpers, applied }
}

fn sidecar_status(
    version: Version<'_>,
    view: &ContainerView,
    spec: &PodSpecView,
    observed: &ObservedPod,
) -> PodSidecarStatus {
    let state = observed.container(&view.name);
    let saved = state.injected.clone().unwrap_or_default();
    let awaits_turn = !observed.volumes || waits_for_init_list(spec, version.container, observed);

    let (reason, message) = match &view.state {
        _ if version.is_ready() || version.has_terminated() => ("", ""),
        StateView::Running { .. } if state.pending_kill.is_some() => ("Terminating", "it is being ended"),
        StateView::Running { .. } if version.awaits_listener() => {
            ("NotReady", "none of its processes listens on its port")
        }
        StateView::Running { .. } if saved.probe_failure.is_empty() => {
            ("NotReady", "its probes have not succeeded yet")
        }
        StateView::Running { .. } => ("NotReady", saved.probe_failure.as_str()),
        StateView::Terminated(ended) if ended.reason != REPLACED => (ended.reason.as_str(), saved.crash.as_str()),
        StateView::Waiting { reason, message } if !message.is_empty() => (reason.as_str(), message.as_str()),
        _ => match &state.image {
            Image::Failed { reason, message, .. } => (reason.as_str(), message.as_str()),
            Image::Unknown => (CREATING, "the node prepares its image and its volumes"),
            Image::Ready if version.awaits_pod_resize() => (CREATING, "the pod's cgroup has not grown yet"),
            Image::Ready if version.awaits_sibling_exit() => (HANDING_OVER, "the old version has not ended yet"),
            Image::Ready if awaits_turn && !has_app_container_run(spec, observed) => (POD_INITIALIZING, ""),
            Image::Ready => (CREATING, "the node starts it"),
        },
    };

    let number = |count: u32| i32::try_from(count).unwrap_or(i32::MAX);
    PodSidecarStatus {
        run_name: view.name.clone(),
        ready: version.is_ready(),
        gone: version.has_terminated(),
        attempt: state.run.as_ref().map(|run| number(run.attempt)),
        restarts: number(view.restarts.saturating_sub(saved.returns)),
        reason: reason.to_owned(),
        message: message.to_owned(),
        crash: saved.crash.clone(),
        crash_exit_code: saved.crash_exit_code,
        ..PodSidecarStatus::default()
    }
}

/// Adjusts the conditions while the machine shuts down. `Ready` becomes False. Once the pod is stopped,
/// `PodReadyToStartContainers` gets the shutdown as its reason. The API server then reschedules pods that opted in to
/// failover, so a pod counts as stopped only after it has given up its lease (the permission to run here).
fn apply_shutdown(conditions: &mut [ConditionView], spec: &PodSpecView, observed: &ObservedPod) {
    let is_stopped = super::shutdown::is_stopped(spec, observed) && observed.lease_until_ms.unwrap_or(0) == 0;
    for condition in conditions {
        let message = match condition.kind {
            "Ready" => "the node shuts down",
            "PodReadyToStartContainers" if is_stopped => "the pod has no process",
            _ => continue,
        };
        *condition = false_condition(condition.kind, SHUTDOWN, message.to_owned());
    }
}

/// The waiting state of a container that does not start because the machine is shutting down.
fn waiting_for_boot() -> StateView {
    waiting(WaitingReason::NodeShutdown, "the node starts no container until it has booted")
}

fn container_view(
    spec: &PodSpecView,
    container: &ContainerSpecView,
    observed: &ObservedPod,
    ending: bool,
    now_ms: u64,
) -> ContainerView {
    let state = observed.container(&container.name);
    let running = state.run.as_ref().is_some_and(Run::is_running);
    let mut view = ContainerView {
        name: container.name.clone(),
        kind: container.kind,
        state: waiting(WaitingReason::ContainerCreating, ""),
        last: state.previous.clone(),
        ready: false,
        started: false,
        is_restarting: state.is_restarting(),
        probe_failure: if running { state.health.failure } else { None },
        backoff_ms: state.backoff_ms,
        restarts: state.run.as_ref().map_or(0, |run| run.attempt),
        applied: if running { state.applied } else { None },
        image: if running && !state.started_from.is_empty() { &state.started_from } else { &container.image }.clone(),
    };

    match &state.run {
        Some(Run { state: RunState::Running, started_wall_ms, .. }) => {
            view.state = StateView::Running { started_wall_ms: *started_wall_ms };
            // An init container is ready only after it has succeeded.
            (view.ready, view.started) = match container.kind {
                Kind::Init => (false, true),
                Kind::Debug => (false, false),
                _ => (state.is_ready(container.gates), state.is_started(container.gates)),
            };
        }
        Some(run @ Run { state: RunState::Ended(ended), .. }) => {
            match state_between_runs(spec, container, state, run, ended, observed, now_ms) {
                Some(waiting) if observed.runs_again(container, run) && !ending => {
                    view.state = waiting;
                    view.last = Some(ended.clone());
                }
                _ => {
                    view.ready = container.kind == Kind::Init && ended.exit_code == 0;
                    view.state = StateView::Terminated(ended.clone());
                }
            }
        }
        None if spec.shutdown_ms.is_some() && !ending => view.state = waiting_for_boot(),
        None => view.state = state_before_first_run(spec, container, state, observed),
    }

    view
}

fn waiting(reason: WaitingReason, message: &str) -> StateView {
    StateView::Waiting { reason: reason.to_string(), message: message.to_owned() }
}

/// Whether the run belongs to an earlier sandbox.
fn is_of_earlier_sandbox(run: &Run, observed: &ObservedPod) -> bool {
    run.sandbox < observed.sandbox_attempt
}

/// The waiting state of a container that has never run.
fn state_before_first_run(
    spec: &PodSpecView,
    container: &ContainerSpecView,
    state: &ObservedContainer,
    observed: &ObservedPod,
) -> StateView {
    let joins = container.injected.is_some() && has_app_container_run(spec, observed);
    if !joins && waits_for_init_list(spec, container, observed) {
        return waiting(WaitingReason::PodInitializing, "");
    }

    match (&state.image, &observed.volume_image) {
        (Image::Failed { reason, message, .. }, _) => {
            StateView::Waiting { reason: reason.clone(), message: message.clone() }
        }
        (_, (reason, message)) if !reason.is_empty() => {
            StateView::Waiting { reason: reason.clone(), message: message.clone() }
        }
        _ if observed.other_writer.is_some() => {
            waiting(WaitingReason::ContainerCreating, observed.other_writer.as_deref().unwrap_or_default())
        }
        _ if !joins
            && container.kind != Kind::Debug
            && spec.containers.iter().any(|other| other.kind.is_init_container()) =>
        {
            waiting(WaitingReason::PodInitializing, "")
        }
        _ => waiting(WaitingReason::ContainerCreating, ""),
    }
}

/// The waiting state of a container between two runs. `None` if the container is about to start again. Its status then
/// still shows how the last run terminated.
fn state_between_runs(
    spec: &PodSpecView,
    container: &ContainerSpecView,
    state: &ObservedContainer,
    run: &Run,
    ended: &Ended,
    observed: &ObservedPod,
    now_ms: u64,
) -> Option<StateView> {
    if spec.shutdown_ms.is_some() {
        return Some(waiting_for_boot());
    }

    if let Image::Failed { reason, message, .. } = &state.image {
        return Some(StateView::Waiting { reason: reason.clone(), message: message.clone() });
    }

    // The back-off stays visible while the agent looks for the image after the delay.
    if state.retry_ms > now_ms || (state.backoff_ms > 0 && !is_of_earlier_sandbox(run, observed)) {
        if ended.typed_reason() == TerminationReason::StartError {
            return Some(waiting(WaitingReason::RunContainerError, &ended.message));
        }

        let delay_s = state.backoff_ms.div_ceil(1000);
        let name = container.public_name();
        let pod = &spec.display_name;
        let message = format!("back-off {delay_s}s restarting failed container={name} pod={pod}");
        return Some(waiting(WaitingReason::CrashLoopBackOff, &message));
    }

    if is_of_earlier_sandbox(run, observed) {
        return Some(waiting(WaitingReason::PodInitializing, ""));
    }

    // With Docker's restart policies, clients take the state `terminated` as final.
    container.exit_policy.is_some().then(|| waiting(WaitingReason::ContainerCreating, ""))
}

/// Whether an earlier container of the init list still has to succeed or start up in this sandbox.
fn waits_for_init_list(spec: &PodSpecView, container: &ContainerSpecView, observed: &ObservedPod) -> bool {
    let mut before = spec.containers.iter().take_while(|other| other.name != container.name);
    container.kind != Kind::Debug && before.any(|other| other.is_awaited() && !init_done(other, observed))
}

fn init_done(container: &ContainerSpecView, observed: &ObservedPod) -> bool {
    let Some(run) = observed.container(&container.name).run.as_ref() else { return false };
    match container.kind {
        _ if run.sandbox != observed.sandbox_attempt => false,
        Kind::Sidecar => observed.container(&container.name).is_started(container.gates),
        _ => run.ended().is_some_and(|ended| ended.exit_code == 0),
    }
}

/// The numbers of containers in each state. The phase follows from them.
#[derive(Default)]
struct StateCounts {
    pending_init: usize,
    pending_sidecar: usize,
    waiting: usize,
    running: usize,
    stopped: usize,
    succeeded: usize,
    restarting: usize,
}

/// Computes the phase from the container states, like getPhase in Kubernetes. `is_terminal` says that no container will
/// start any more.
fn phase(spec: &PodSpecView, containers: &[ContainerView], is_terminal: bool) -> Phase {
    let mut counts = StateCounts::default();
    for (view, container) in containers.iter().zip(&spec.containers) {
        match container.kind {
            Kind::Init => {
                let end = match (&view.state, &view.last) {
                    (StateView::Terminated(ended), _) => Some(ended),
                    (StateView::Waiting { .. }, Some(last)) => Some(last),
                    _ => None,
                };

                match end {
                    None => counts.pending_init += 1,
                    Some(ended) if ended.exit_code != 0 && !container.restarts(ended) => {
                        return Phase::Failed;
                    }
                    Some(_) => {}
                }
            }
            Kind::Sidecar => match (&view.state, &view.last) {
                (StateView::Running { .. }, _) => {
                    counts.running += 1;
                    counts.pending_sidecar += usize::from(!view.started);
                }
                (StateView::Waiting { .. }, None) => counts.pending_sidecar += 1,
                _ => {}
            },
            Kind::App => count_app(&mut counts, container, view),
            Kind::Debug => {}
        }
    }

    phase_from_counts(&counts, apps_have_started(containers), is_terminal)
}

/// Whether any app container has ever run.
fn apps_have_started(containers: &[ContainerView]) -> bool {
    containers
        .iter()
        .any(|view| view.kind == Kind::App && !matches!((&view.state, &view.last), (StateView::Waiting { .. }, None)))
}

fn count_app(counts: &mut StateCounts, container: &ContainerSpecView, view: &ContainerView) {
    let end = match (&view.state, &view.last) {
        (StateView::Running { .. }, _) => {
            counts.running += 1;
            return;
        }
        (StateView::Terminated(ended), _) => ended,
        (StateView::Waiting { .. }, Some(last)) => last,
        (StateView::Waiting { .. }, None) => {
            counts.waiting += 1;
            return;
        }
    };

    counts.stopped += 1;
    counts.succeeded += usize::from(end.exit_code == 0);
    counts.restarting += usize::from(container.restarts(end));
}

fn phase_from_counts(counts: &StateCounts, apps_have_started: bool, is_terminal: bool) -> Phase {
    let is_pending =
        counts.pending_init > 0 || (counts.pending_sidecar > 0 && !apps_have_started) || counts.waiting > 0;
    if is_terminal && counts.running == 0 && counts.stopped > 0 {
        return if counts.succeeded == counts.stopped && counts.waiting == 0 {
            Phase::Succeeded
        } else {
            Phase::Failed
        };
    }

    if is_terminal && counts.running == 0 {
        return Phase::Failed;
    }

    if is_pending {
        return Phase::Pending;
    }

    if counts.running > 0 {
        return Phase::Running;
    }

    match (counts.stopped, counts.restarting) {
        (0, _) => Phase::Pending,
        (_, 1..) => Phase::Running,
        (stopped, 0) if stopped == counts.succeeded => Phase::Succeeded,
        _ => Phase::Failed,
    }
}

/// Whether an app has run in the current sandbox. In a new sandbox the whole init list runs again before any app.
pub(crate) fn has_app_container_run(spec: &PodSpecView, observed: &ObservedPod) -> bool {
    spec.containers.iter().filter(|container| container.kind == Kind::App).any(|container| {
        observed.container(&container.name).run.as_ref().is_some_and(|run| !is_of_earlier_sandbox(run, observed))
    })
}

fn conditions(
    spec: &PodSpecView,
    observed: &ObservedPod,
    phase: Phase,
    containers: &[ContainerView],
) -> Vec<ConditionView> {
    let terminal_reason = match phase {
        Phase::Succeeded => Some("PodCompleted"),
        Phase::Failed => Some("PodFailed"),
        _ => None,
    };

    let sandbox = observed.shim == Shim::Up
        && observed.sandbox == SandboxState::Up
        && (spec.host_network || observed.network_attempt == observed.sandbox_attempt)
        && !observed.in_flight.contains(&Step::StopSandbox);

    let apps_ran = has_app_container_run(spec, observed);
    let incomplete: Vec<&str> = spec
        .containers
        .iter()
        .filter(|container| container.is_awaited() && !init_done(container, observed))
        .filter(|container| !(container.kind == Kind::Sidecar && apps_ran))
        .map(ContainerSpecView::public_name)
        .collect();

    let unready: Vec<&str> = containers
        .iter()
        .filter(|view| !matches!(view.kind, Kind::Init | Kind::Debug) && !view.ready)
        .filter_map(|view| spec.container(&view.name))
        .filter(|container| Version::of(container, spec, observed).is_none_or(Version::holds_back_readiness))
        .filter(|container| !super::exits::is_dispensable(container, spec, observed))
        .map(ContainerSpecView::public_name)
        .collect();

    let initialized = if phase == Phase::Succeeded || incomplete.is_empty() {
        true_condition("Initialized", if phase == Phase::Succeeded { "PodCompleted" } else { "" })
    } else {
        false_condition("Initialized", "ContainersNotInitialized", containers_message("incomplete", &incomplete))
    };

    let readiness_condition = |kind| match terminal_reason {
        Some(reason) => false_condition(kind, reason, String::new()),
        None if unready.is_empty() && sandbox => true_condition(kind, ""),
        None => false_condition(kind, "ContainersNotReady", containers_message("unready", &unready)),
    };

    let mut all = vec![
        if sandbox {
            true_condition("PodReadyToStartContainers", "")
        } else {
            false_condition("PodReadyToStartContainers", "", String::new())
        },
        initialized,
        readiness_condition("Ready"),
        readiness_condition("ContainersReady"),
    ];

    if terminal_reason.is_none()
        && spec.deletion.is_none()
        && let Some(cause) = super::sandbox_restart::cause(spec, observed)
    {
        let reason = "ContainerExited";
        let message = super::sandbox_restart::message(cause);
        all.push(ConditionView { kind: super::sandbox_restart::RESTARTING, status: true, reason, message });
    }

    if terminal_reason.is_none() && spec.deletion.is_none() && super::resize::is_in_progress(spec, observed) {
        let reason = if observed.resize_error.is_empty() { "" } else { "Error" };
        let message = observed.resize_error.clone();
        all.push(ConditionView { kind: minipod_proto::resize::IN_PROGRESS, status: true, reason, message });
    }

    if terminal_reason.is_none() {
        all.extend(super::in_place::condition(spec, observed));
    }
    all
}

fn true_condition(kind: &'static str, reason: &'static str) -> ConditionView {
    ConditionView { kind, status: true, reason, message: String::new() }
}

fn false_condition(kind: &'static str, reason: &'static str, message: String) -> ConditionView {
    ConditionView { kind, status: false, reason, message }
}

fn containers_message(what: &str, names: &[&str]) -> String {
    format!("containers with {what} status: [{}]", names.join(" "))
}
