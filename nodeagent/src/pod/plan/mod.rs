//! The node agent's planner, which decides what to do for a pod. Its input is the desired pod, the observed state of
//! the pod on this node, and the time. Its output is the next steps with their reasons, the status to report, and the
//! time of the next plan.
//!
//! The planner is a pure function. The steps of one plan are independent of each other and may run at the same time.
//! The worker, the task that runs the pod, plans again whenever a step finishes or the observed state changes.
//!
//! The planner never emits a step that is still running. It starts a container only when the container's newest run is
//! known to have exited, so there are never two instances of a container.
//!
//! A "run" is one start of a container. The "init list" is `initContainers`, with init containers and sidecars, and the
//! "apps" are `containers`. The "sandbox" is the set of namespaces that they share. The "supervisor" (`Shim`) is the
//! pod's own process that starts and watches them.

use minipod_proto::container_reasons::TerminationReason;

pub mod backoff;
pub mod drain;
pub mod exits;
pub mod handover;
pub mod in_place;
pub mod model;
#[cfg(test)]
mod random_tests;
pub mod resize;
pub mod restart_reason;
pub mod sandbox_restart;
pub mod shutdown;
#[cfg(test)]
mod table_tests;
mod teardown;
pub mod view;

use handover::Version;
use model::{
    ContainerSpecView, Image, Kind, ObservedContainer, ObservedPod, Planned, PodSpecView, RestartPolicy, SandboxState,
    Shim, Step, Terminal,
};
use view::PodView;

pub use crate::node::pressure::eviction::EVICTED;

/// The next steps, and the status to report.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Plan {
    /// The steps to start now. They are independent of each other.
    pub steps: Vec<Planned>,
    /// Running steps whose result is not needed any more. The worker cancels them. They count as running until they
    /// have returned.
    pub cancelled: Vec<Step>,
    /// Plan again at this time (boot clock) even if nothing happens before.
    pub wake_at_ms: Option<u64>,
    /// Set when the pod reaches a terminal phase with this plan. The worker must store it in [`ObservedPod::terminal`]
    /// before the next plan.
    pub terminal: Option<Terminal>,
    /// Whether all containers of the pod have to restart, and all of them have exited. If so, the worker must call
    /// [`sandbox_restart::begin`] before the next plan.
    pub begins_round: bool,
    /// The status to report.
    pub view: PodView,
    /// Whether the pod is removed, so that nothing of it is left on the node.
    pub finished: bool,
}

/// The status message prefix for a pod that the node rejects, as with the kubelet.
pub const REJECTED: &str = "Pod was rejected: ";
/// The status and event reason for a pod that has exceeded its activeDeadlineSeconds.
pub const DEADLINE_EXCEEDED: &str = "DeadlineExceeded";
/// The status reason for a container that was killed because the pod's lease had expired. A lease is the API server's
/// time-limited permission to run. Only pods that fail over when their node is lost need one.
pub const LEASE_EXPIRED: &str = TerminationReason::LeaseExpired.as_str();
/// Shortest time between the stop signal and SIGKILL, as in Kubernetes. Only a restart of all containers
/// ([`sandbox_restart`]) kills them at once.
pub const MINIMUM_GRACE_MS: u64 = 2_000;

/// Plans the pod's next steps.
#[must_use]
pub fn plan(spec: &PodSpecView, observed: &ObservedPod, now_ms: u64) -> Plan {
    let mut planner = Planner { spec, observed, now_ms, out: Plan::default() };
    let terminal = observed.terminal.clone().or_else(|| planner.reached_terminal());
    if observed.terminal.is_none() {
        planner.out.terminal.clone_from(&terminal);
    }

    let drained_ms = spec.deletion.map(|deletion| deletion.since_ms.saturating_add(deletion.drain_ms));
    if let Some(drained_ms) = drained_ms
        && now_ms < drained_ms
        && terminal.is_none()
    {
        planner.wake_at(drained_ms);
    } else if let Some(deletion) = spec.deletion {
        // A node under pressure also evicts pods that are already being deleted. Then the grace period that ends first
        // applies.
        let evicted = terminal.as_ref().and_then(|terminal| Some(terminal.since_ms.saturating_add(terminal.grace_ms?)));
        let deadline_ms = deletion.since_ms.saturating_add(deletion.grace_ms);
        planner.terminate_pod(evicted.map_or(deadline_ms, |eviction_ms| eviction_ms.min(deadline_ms)), true);
    } else if let Some(terminal) = &terminal {
        planner.terminate_pod(terminal.since_ms.saturating_add(terminal.grace_ms.unwrap_or(spec.grace_ms)), false);
    } else if let Some(deadline_ms) = spec.shutdown_ms {
        planner.stop_processes(deadline_ms);
    } else {
        planner.keep_running();
    }

    let mut out = planner.out;
    out.view = view::pod_view(spec, observed, terminal.as_ref(), now_ms);
    out
}

struct Planner<'a> {
    spec: &'a PodSpecView,
    observed: &'a ObservedPod,
    now_ms: u64,
    out: Plan,
}

/// The state of a container that nothing is known about.
static UNKNOWN_CONTAINER: ObservedContainer = ObservedContainer {
    image: Image::Unknown,
    run: None,
    previous: None,
    retry_ms: 0,
    backoff_ms: 0,
    backoff: backoff::Backoff::NONE,
    kill_at_ms: None,
    health: model::Health {
        post_started: false,
        startup_passed: false,
        ready: false,
        listens: false,
        failure: None,
        killed_for: None,
    },
    pre_stopped: false,
    pending_kill: None,
    applied: None,
    started_from: String::new(),
    started_version: 0,
    injected: None,
};

impl ObservedPod {
    /// The state of a container. If nothing is known about it, the default state.
    #[must_use]
    pub fn container(&self, name: &str) -> &ObservedContainer {
        self.containers.get(name).map_or(&UNKNOWN_CONTAINER, Box::as_ref)
    }

    /// Whether the agent is starting the container now.
    #[must_use]
    pub fn is_starting(&self, name: &str) -> bool {
        self.in_flight.iter().any(|step| matches!(step, Step::StartContainer { name: other, .. } if other == name))
    }

    /// Whether the container starts again after this run. It does so if its restart policy or rules say so, or if it is
    /// an init container and the pod has a new sandbox. `false` while the run is still alive.
    #[must_use]
    pub fn runs_again(&self, container: &ContainerSpecView, run: &model::Run) -> bool {
        let of_former_sandbox = container.kind == Kind::Init && run.sandbox != self.sandbox_attempt;
        run.ended().is_some_and(|ended| of_former_sandbox || (container.restarts(ended) && !ended.stays_exited))
    }

    /// Whether the container has a process or is being started.
    #[must_use]
    pub fn is_live(&self, name: &str) -> bool {
        self.is_starting(name) || self.container(name).run.as_ref().is_some_and(model::Run::is_running)
    }
}

impl Planner<'_> {
    /// Adds a step to the plan, unless the step is already planned, is running, or has to wait after a failure.
    fn emit(&mut self, step: Step, why: &'static str) {
        let is_planned = self.out.steps.iter().any(|planned| planned.step == step);
        if is_planned || self.observed.in_flight.contains(&step) {
            return;
        }

        match self.observed.blocked.get(&step.without_grace()) {
            Some(&until_ms) if until_ms > self.now_ms => self.wake_at(until_ms),
            _ => self.out.steps.push(Planned { step, why }),
        }
    }

    fn wake_at(&mut self, at_ms: u64) {
        let at_ms = self.out.wake_at_ms.map_or(at_ms, |other| other.min(at_ms));
        self.out.wake_at_ms = Some(at_ms);
    }

    /// The terminal phase that follows from the observed state, if any.
    fn reached_terminal(&mut self) -> Option<Terminal> {
        if let Some(evicted) = &self.spec.evicted {
            let failed = self.terminal(false, EVICTED, &evicted.message);
            return Some(Terminal { grace_ms: Some(evicted.grace_ms), ..failed });
        }

        let never_ran = self.observed.containers.values().all(|container| container.run.is_none());
        if never_ran && let Some(refusal) = &self.spec.refusal {
            let failed = self.terminal(false, refusal.reason, &format!("{REJECTED}{}", refusal.message));
            return Some(Terminal { is_rejection: true, ..failed });
        }

        if let Some(deadline_ms) = self.spec.deadline_ms {
            if deadline_ms <= self.now_ms {
                let message = "Pod was active on the node longer than the specified deadline";
                return Some(self.terminal(false, DEADLINE_EXCEEDED, message));
            }

            self.wake_at(deadline_ms);
        }

        if sandbox_restart::cause(self.spec, self.observed).is_some() {
            return None;
        }

        self.terminal_from_exits()
    }

    /// A terminal phase that begins now.
    fn terminal(&self, succeeded: bool, reason: &str, message: &str) -> Terminal {
        Terminal {
            succeeded,
            reason: reason.to_owned(),
            message: message.to_owned(),
            since_ms: self.now_ms,
            grace_ms: None,
            is_rejection: false,
        }
    }

    /// The terminal phase that results from exited containers or a lost sandbox, if any.
    fn terminal_from_exits(&self) -> Option<Terminal> {
        let ended = |container: &ContainerSpecView| self.observed.container(&container.name).run.as_ref()?.ended();
        let of_kind = |kind| self.spec.containers.iter().filter(move |container| container.kind == kind);
        let failed_init =
            of_kind(Kind::Init).any(|init| ended(init).is_some_and(|run| run.exit_code != 0 && !init.restarts(run)));

        // A pod that was stopped by a node shutdown has not finished its work, whatever its exit codes are.
        let is_cut_short = shutdown::has_interrupted_container(self.spec, self.observed);
        let terminated = || self.terminal(false, shutdown::TERMINATED_REASON, shutdown::TERMINATED_MESSAGE);
        if failed_init {
            return Some(if is_cut_short { terminated() } else { self.terminal(false, "", "") });
        }

        let mut apps = of_kind(Kind::App).peekable();
        let all_done = apps.peek().is_some() && apps.all(|app| ended(app).is_some_and(|run| !app.restarts(run)));
        if all_done {
            let succeeded = of_kind(Kind::App).all(|app| ended(app).is_some_and(|run| run.exit_code == 0));
            return Some(if is_cut_short { terminated() } else { self.terminal(succeeded, "", "") });
        }

        // With restartPolicy Never, the containers that died with their sandbox do not start again, so the pod has
        // failed. But an app container can have its own restart policy, which lets it start again.
        let is_sandbox_lost = self.observed.sandbox_attempt > 0
            && (self.observed.sandbox == SandboxState::Ended || self.observed.shim != Shim::Up)
            && self.observed.containers.values().any(|container| container.run.is_some());

        // A pod with a lease is an exception too. An expired lease kills the sandbox, and the pod must start again when
        // the lease is renewed.
        let restarts = self.observed.lease_until_ms.is_some()
            || of_kind(Kind::App).any(|app| ended(app).is_some_and(|run| app.restarts(run)));
        if is_sandbox_lost && self.spec.restart == RestartPolicy::Never && !restarts && !self.anything_live() {
            if is_cut_short || self.spec.shutdown_ms.is_some() {
                return Some(terminated());
            }
            return Some(self.terminal(false, "", "the pod's sandbox ended and restartPolicy is Never"));
        }

        None
    }

    /// Plans the clean-up after a dead supervisor. Running steps that create something have to finish first, so that
    /// they do not reach the next supervisor. The clean-up does not wait for steps that fetch images.
    fn clean_up(&mut self, why: &'static str) {
        if !self.observed.in_flight.iter().any(|step| step.creates_resources() && !step.fetches()) {
            self.emit(Step::CleanUpShim, why);
        }
    }

    /// Cancels the running steps that fetch images which are not needed any more.
    fn cancel_fetches(&mut self, is_unwanted: impl Fn(&Step) -> bool) {
        let fetching = self.observed.in_flight.iter().filter(|step| step.fetches());
        self.out.cancelled.extend(fetching.filter(|step| is_unwanted(step)).cloned());
    }

    fn anything_live(&self) -> bool {
        self.spec.containers.iter().any(|container| self.observed.is_live(&container.name))
    }

    fn keep_running(&mut self) {
        let Planner { spec, observed, .. } = *self;
        self.cancel_fetches(|step| {
            let Step::PrepareImage { name, image } = step else { return false };
            spec.container(name).is_none_or(|container| {
                container.image != *image || Version::of(container, spec, observed).is_some_and(Version::has_terminated)
            })
        });

        if !self.observed.dir {
            self.emit(Step::EnsurePodDir, "the pod is new here");
            return;
        }

        match self.observed.shim {
            Shim::Dead => self.clean_up("the pod's supervisor died"),
            Shim::Absent => {
                self.emit(Step::SpawnShim, "the pod has no supervisor");
                self.prepare_volumes_and_images();
            }
            Shim::Up => {
                self.prepare_volumes_and_images();
                let may_run = self.observed.lease_until_ms.is_none_or(|until_ms| self.now_ms < until_ms);
                if may_run && !self.ends_round() && self.ensure_sandbox() {
                    self.run_hooks_and_kills();
                    self.resize();
                    self.run_containers();
                    self.plan_sidecar_versions();
                }
            }
        }
    }

    /// Plans the steps for volumes and images. They need no sandbox, so they run while the sandbox is being created.
    fn prepare_volumes_and_images(&mut self) {
        // No container starts without the volumes, and preparing them may already change their files.
        if !self.observed.volumes && self.observed.other_writer.is_none() {
            self.emit(Step::PrepareVolumes, "volumes are missing");
        }

        for container in &self.spec.containers {
            let observed = self.observed.container(&container.name);
            let is_over = |run: &model::Run| !run.is_running() && !self.observed.runs_again(container, run);
            if (self.observed.is_live(&container.name) && !observed.is_outdated(container))
                || observed.run.as_ref().is_some_and(is_over)
                || !self.is_wanted(container)
            {
                continue;
            }

            let step = Step::PrepareImage { name: container.name.clone(), image: container.image.clone() };
            match &observed.image {
                Image::Ready => {}
                // As with the kubelet, the image is looked up when the container starts again, not when its last run
                // exited. The image's name may refer to a different image by then.
                Image::Unknown if observed.run.is_some() && observed.retry_ms > self.now_ms => {
                    self.wake_at(observed.retry_ms)
                }
                Image::Unknown => self.emit(step, "its image was not looked at yet"),
                Image::Failed { retry_ms, .. } if *retry_ms > self.now_ms => self.wake_at(*retry_ms),
                Image::Failed { .. } => self.emit(step, "its image failed before"),
            }
        }
    }

    fn is_in_current_sandbox(&self, run: &model::Run) -> bool {
        run.sandbox == self.observed.sandbox_attempt
    }

    /// Plans the steps that create the sandbox. Returns whether containers can start in it.
    fn ensure_sandbox(&mut self) -> bool {
        let attempt = self.observed.sandbox_attempt;
        match self.observed.sandbox {
            SandboxState::Up => {}
            // The supervisor kills the containers of a dead sandbox. The next sandbox has to wait until they have
            // exited, and until no step works on the old sandbox any more.
            SandboxState::Ended if self.anything_live() || self.is_setting_up_sandbox() => return false,
            SandboxState::Ended => {
                self.emit(Step::CreateSandbox { attempt: attempt + 1 }, "the sandbox ended");
                return false;
            }
            SandboxState::None => {
                self.emit(Step::CreateSandbox { attempt: attempt + 1 }, "the pod has no sandbox");
                return false;
            }
        }

        if self.observed.network_attempt != attempt && !self.spec.host_network {
            self.emit(Step::AttachNetwork { attempt }, "the sandbox has no network");
            return false;
        }

        if self.observed.etc_attempt != attempt {
            self.emit(Step::WriteEtcFiles { attempt }, "the sandbox has no hosts, hostname and resolv.conf");
        }

        self.observed.etc_attempt == attempt && self.observed.volumes
    }

    /// Whether a running step works on a sandbox. The step that creates the sandbox can also set up its network. So the
    /// step may still run when the sandbox has already died.
    fn is_setting_up_sandbox(&self) -> bool {
        self.observed.in_flight.iter().any(|step| {
            matches!(step, Step::CreateSandbox { .. } | Step::AttachNetwork { .. } | Step::WriteEtcFiles { .. })
        })
    }

    /// Plans the postStart hooks that are due, and the termination of each run that has a [`model::PendingKill`] set.
    fn run_hooks_and_kills(&mut self) {
        for container in &self.spec.containers {
            let observed = self.observed.container(&container.name);
            let Some(run) = observed.run.as_ref().filter(|run| run.is_running()) else { continue };
            let is_delayed = self.observed.is_draining || in_place::delays_stop(container, self.spec, self.observed);
            if is_delayed && observed.is_restarting() {
                continue;
            }

            if let Some(pending_kill) = &observed.pending_kill {
                self.kill(
                    container,
                    pending_kill.deadline_ms,
                    "a probe or its postStart hook failed, or it is to start anew",
                );
            } else if container.gates.post_start && !observed.health.post_started {
                let step = Step::PostStart { name: container.name.clone(), attempt: run.attempt };
                self.emit(step, "its process runs");
            }
        }
    }

    /// Whether later containers have to wait because this one has not finished its postStart hook.
    fn blocks_later_containers(&self, container: &ContainerSpecView) -> bool {
        if !container.gates.post_start {
            return false;
        }

        let observed = self.observed.container(&container.name);
        let start = |step: &Step| matches!(step, Step::StartContainer { name, .. } if *name == container.name);
        let running = observed.run.as_ref().is_some_and(model::Run::is_running);

        self.observed.is_starting(&container.name)
            || self.out.steps.iter().any(|planned| start(&planned.step))
            || (running && !observed.health.post_started && observed.pending_kill.is_none())
    }

    /// Starts new debug containers at once, the init list strictly in order, and then the apps.
    fn run_containers(&mut self) {
        // Debug containers do not wait for others. Users add them to find out why other containers do not start.
        for debug in self.spec.containers.iter().filter(|container| container.kind == Kind::Debug) {
            if self.observed.container(&debug.name).run.is_none() {
                self.start(debug, "a user has added it");
            }
        }

        let init_list: Vec<&ContainerSpecView> =
            self.spec.containers.iter().filter(|container| container.kind.is_init_container()).collect();
        for (index, container) in init_list.iter().enumerate() {
            let later_ran = self.has_later_container_run(&init_list[index + 1..]);
            let next_may_start = match container.kind {
                Kind::Sidecar => self.drive_sidecar(container) || later_ran || !container.is_awaited(),
                // If a later container has run, this init container must have succeeded, even if its record is lost.
                _ => later_ran || self.drive_init(container),
            };
            if !next_may_start {
                return;
            }
        }

        for app in self.spec.containers.iter().filter(|container| container.kind == Kind::App) {
            self.drive_app(app);
            if self.blocks_later_containers(app) {
                return;
            }
        }
    }

    /// Whether a later container of the init list, or an app, was started in this sandbox.
    fn has_later_container_run(&self, later: &[&ContainerSpecView]) -> bool {
        // An injected sidecar may have had a different position in the list when it ran.
        later.iter().any(|container| container.injected.is_none() && self.has_run_in_sandbox(container))
            || self
                .spec
                .containers
                .iter()
                .any(|container| container.kind == Kind::App && self.has_run_in_sandbox(container))
    }

    fn has_run_in_sandbox(&self, container: &ContainerSpecView) -> bool {
        let observed = self.observed.container(&container.name);
        self.observed.is_starting(&container.name)
            || observed.run.as_ref().is_some_and(|run| self.is_in_current_sandbox(run))
    }

    /// Starts the init container if needed. Returns whether it has succeeded.
    fn drive_init(&mut self, container: &ContainerSpecView) -> bool {
        match self.observed.container(&container.name).run.as_ref().filter(|run| self.is_in_current_sandbox(run)) {
            None => self.start(container, "it is its turn in the init list"),
            Some(run) => match run.ended() {
                None => {}
                Some(ended) if ended.exit_code == 0 => return true,
                Some(ended) if container.restarts(ended) => {
                    self.start(container, "it failed and is tried again");
                }
                Some(_) => {}
            },
        }

        false
    }

    /// Starts the sidecar if needed. Returns whether it runs, and has passed its postStart hook and startup probe.
    fn drive_sidecar(&mut self, container: &ContainerSpecView) -> bool {
        match self.observed.container(&container.name).run.as_ref().filter(|run| self.is_in_current_sandbox(run)) {
            Some(run) if run.is_running() => {
                return self.observed.container(&container.name).is_started(container.gates);
            }
            Some(_) => self.start(container, "it ended and is kept running"),
            None => self.start(container, "it is its turn in the init list"),
        }
        false
    }

    fn drive_app(&mut self, container: &ContainerSpecView) {
        let run = self.observed.container(&container.name).run.as_ref();
        match run.map(|run| (run, run.ended())) {
            None => self.start(container, "the init list is done"),
            Some((_, None)) => {}
            Some((run, Some(_))) if self.observed.runs_again(container, run) => {
                let why = match run {
                    run if self.is_in_current_sandbox(run) => "it ended and its restart policy says so",
                    run if sandbox_restart::is_over(run) => "the pod has begun anew",
                    _ => "the sandbox is new",
                };
                self.start(container, why);
            }
            Some(_) => {}
        }
    }

    /// Plans the start of the container if it is not live, its back-off is over, its image is ready, and it does not
    /// have to wait for the pod's limits to be raised.
    fn start(&mut self, container: &ContainerSpecView, why: &'static str) {
        let observed = self.observed.container(&container.name);
        if self.observed.is_live(&container.name) || resize::waits_for_pod_limit(container, self.spec, self.observed) {
            return;
        }

        if Version::of(container, self.spec, self.observed).is_some_and(|version| !version.may_start())
            || in_place::delays_start(container, self.spec, self.observed)
        {
            return;
        }

        if observed.run.is_some() && observed.retry_ms > self.now_ms {
            self.wake_at(observed.retry_ms);
            return;
        }

        if observed.image == Image::Ready {
            let attempt = observed.run.as_ref().map_or(0, |run| run.attempt + 1);
            self.emit(Step::StartContainer { name: container.name.clone(), attempt }, why);
        }
    }
}
