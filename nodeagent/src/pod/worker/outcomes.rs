//! Applies the outcomes of steps, and the starts and exits of containers, to the pod's state.
//!
//! A step is one action for the pod, such as creating its sandbox (the namespaces that its containers share). The
//! supervisor (shim) is the process that runs the pod's containers. A run is one execution of a container.

use std::collections::BTreeMap;
use std::sync::Arc;

use minipod_diagnosis::{ExitDetails, RunOutcome};
use minipod_proto::container_reasons::TerminationReason;
use minipod_proto::fill::AWAITS_UPLOAD;
use minipod_proto::image_pins::ImagePins;
use minipod_proto::node_loss::{SHUTDOWN, is_movable};

use super::Worker;
use super::supervisor::Supervisor;
use crate::api::events::{Severity, start_failure, step_failure};
use crate::clock::{boot_ms, wall_ms};
use crate::image::ImageRecord;
use crate::net::PodNetwork;
use crate::pod::execute::image_lookup::pulled_as;
use crate::pod::execute::{ImageOrigin, StepError, StepOutput};
use crate::pod::plan::backoff::{forget, image_delay_ms, record_exit, record_start, step_delay_ms, waiting_for_image};
use crate::pod::plan::model::{
    Ended, Image, ObservedContainer, REPLACED, RESTARTED, RestartPolicy, Run, RunState, SandboxState,
    Shim as ShimState, Step,
};
use crate::pod::plan::restart_reason::restart_reason;
use crate::pod::plan::{LEASE_EXPIRED, exits, in_place, shutdown};
use crate::pod::shim::ShimError;
use crate::volumes::VolumeError;

/// How often to poll a volume that is waiting for an upload.
const UPLOAD_CHECK_MS: u64 = 10_000;

/// Consecutive failure counts, which determine the back-off delays.
#[derive(Default)]
pub(super) struct Failures {
    /// Failures of each step. The keys come from [`Step::without_grace`].
    pub steps: BTreeMap<Step, u32>,
    /// Failed attempts to get an image, by container.
    pub images: BTreeMap<String, u32>,
    /// Failed attempts to get an image of the pod's volumes.
    pub volume_images: u32,
    /// The last error of a volume.
    volume_error: String,
    /// The number of consecutive sandboxes that died before a container ran in them.
    pub sandboxes: u32,
    /// Whether the metrics have counted the pod's latest start, but not yet as failed.
    pub is_start_counted: bool,
}

/// What the pod's status says about the end of the run `attempt`. `None` if it is unknown why the agent killed it.
fn exit_details(observed: &ObservedContainer, attempt: u32, ended: &Ended) -> Option<ExitDetails> {
    let killed_for = if ended.is_unhealthy { Some(observed.health.killed_for?) } else { None };
    let settled_runs = if killed_for.is_none() && ended.outcome() == RunOutcome::Planned {
        attempt.saturating_add(1)
    } else {
        let previous = observed.run.as_ref().and_then(Run::ended).or(observed.previous.as_ref());
        let earlier = previous.and_then(|previous| previous.details).map_or(0, |details| details.settled_runs);
        earlier.saturating_add(u32::from(ended.reason == RESTARTED))
    };
    Some(ExitDetails { killed_for, is_stopped: ended.is_stopped, settled_runs })
}

impl Worker {
    pub(super) async fn handle_outcome(&mut self, step: Step, outcome: Result<StepOutput, StepError>) {
        // Whether the supervisor died during `StopSandbox`. A lost connection is expected during that step, so the
        // worker has ignored it and has to handle it now.
        let died = step == Step::StopSandbox && outcome.is_err() && self.supervisor.events.is_none();

        // A supervisor that does not respond would block the pod's termination forever. So the worker connects again,
        // and treats the supervisor as dead if it still does not respond.
        let hangs = self.is_stopping()
            && self.observed.shim == ShimState::Up
            && matches!(outcome, Err(StepError::Shim(ShimError::Timeout { .. })));

        self.apply_outcome(step, outcome);
        if died || hangs {
            self.handle_lost_connection().await;
        }
    }

    fn apply_outcome(&mut self, step: Step, outcome: Result<StepOutput, StepError>) {
        self.observed.in_flight.remove(&step);
        self.steps.fetching.remove(&step);
        let is_of_earlier_revision = self.in_place.as_mut().is_some_and(|state| state.stale_steps.remove(&step));
        if let Step::PrepareImage { name, image } = &step
            && (*image != self.image_of(name) || is_of_earlier_revision)
        {
            // The container has changed in the meantime, so this result is stale.
            return;
        }

        self.record_outcome_in_stage(&step, &outcome);
        match outcome {
            Ok(output) => {
                self.failures.steps.remove(&step.without_grace());
                self.forget_retry_inputs(&step);
                self.apply_output(&step, output);
            }
            Err(StepError::Cancelled) => {}
            Err(wait @ StepError::AwaitsUpload { .. }) => self.await_upload(wait.to_string()),
            Err(error) => self.handle_failure(step, &error),
        }
    }

    fn apply_output(&mut self, step: &Step, output: StepOutput) {
        match (step, output) {
            (Step::EnsurePodDir, _) => {
                self.observed.dir = true;
                self.observed.data = true;
                self.observed.logs = true;
            }
            (Step::SpawnShim, StepOutput::Shim(shim, events)) => {
                self.observed.shim = ShimState::Up;
                self.observed.sandbox = SandboxState::None;
                self.supervisor = Supervisor { shim: Some(shim), events: Some(events) };
            }
            (Step::CreateSandbox { attempt }, output) => {
                self.record_sandbox(*attempt);
                if let StepOutput::Sandbox { network: Some(network), .. } = output {
                    self.record_network(*attempt, &network);
                }
            }
            (Step::AttachNetwork { attempt }, StepOutput::Network(network)) => {
                self.record_network(*attempt, &network);
            }
            (Step::WriteEtcFiles { attempt }, _) => self.observed.etc_attempt = *attempt,
            (Step::PrepareVolumes, output) => {
                self.observed.volumes = true;
                self.forget_volume_image();
                if let StepOutput::Volumes(images) = output {
                    self.record.volume_images.extend(images);
                }
            }
            (Step::PrepareImage { name, .. }, StepOutput::Image(image, origin, injected)) => {
                self.record_image(name, image, origin);
                if let Some(injected) = injected {
                    self.record_prepared_sidecar(name, *injected);
                }
            }
            (Step::PrepareImage { name, .. }, StepOutput::Successor { image, origin, old }) => {
                self.record_old_container(name, old);
                if self.observed.is_live(name) {
                    // The record describes the image that runs. The next one is looked up again after the exit.
                    self.observed.containers.entry(name.clone()).or_default().image = Image::Ready;
                } else {
                    self.record_image(name, image, origin);
                }
            }
            (Step::AwaitListener { name, attempt }, StepOutput::Listens) => self.record_listener(name, *attempt),
            (Step::RemoveSidecar { name }, _) => self.forget_sidecar(name),
            (Step::StartContainer { name, attempt }, StepOutput::Started { sandbox, wall_ms, process, .. }) => {
                self.record.containers.entry(name.clone()).or_default().process = Some(process);
                self.record_run_start(name, *attempt, sandbox, wall_ms);
            }
            (Step::StopSandbox | Step::CleanUpShim, _) => {
                self.observed.shim = ShimState::Absent;
                self.observed.sandbox = SandboxState::None;
                self.supervisor = Supervisor::default();
            }
            (Step::DetachNetwork, _) => {
                self.observed.network_held = false;
                self.observed.network_attempt = 0;
            }
            (Step::RemovePodData, _) => {
                self.observed.data = false;
                self.observed.volumes = false;
            }
            (Step::RemovePodDir, _) => {
                self.observed.dir = false;
                self.observed.data = false;
                self.observed.logs = false;
            }
            (Step::KillContainer { .. } | Step::AwaitListener { .. }, _) => {}
            (Step::Resize { .. }, StepOutput::Resized { pod, runs }) => self.record_resize(pod, runs),
            (step, StepOutput::Hooked(outcome)) => self.handle_hook_result(step, outcome),
            (step, _) => tracing::error!(?step, "a step answered something else than it is for"),
        }

        match step {
            // These results are saved before a container starts. If the agent dies earlier, the next one finds them on
            // the node or repeats the step.
            Step::EnsurePodDir | Step::SpawnShim | Step::PrepareImage { .. } | Step::WriteEtcFiles { .. } => {
                self.record.update_from(&self.observed);
                self.has_unsaved_changes = true;
            }
            _ => self.save(),
        }
    }

    /// Records that a sandbox was created, unless its exit event arrived first.
    fn record_sandbox(&mut self, attempt: u32) {
        if attempt <= self.observed.sandbox_attempt {
            return;
        }

        self.observed.sandbox = SandboxState::Up;
        self.observed.sandbox_attempt = attempt;
        if attempt > 1 && self.failures.sandboxes == 0 {
            let message = "Pod sandbox changed, it will be killed and re-created.".to_owned();
            self.pod_event(Severity::Normal, "SandboxChanged", message);
        }
    }

    fn record_image(&mut self, name: &str, image: Arc<ImageRecord>, origin: ImageOrigin) {
        self.failures.images.remove(name);
        let reference = self.image_of(name);
        let message = origin.message(&reference, &image);
        let pin = match self.pod.metadata.as_ref().map(ImagePins::of_pod) {
            Some(Ok(pins)) => pins.get(&reference).cloned(),
            // The image was obtained while the pins were readable. Here, a pin only selects among its digests.
            Some(Err(_)) | None => None,
        };

        let record = self.record.containers.entry(name.to_owned()).or_default();
        record.image_id = image.id.as_str().to_owned();
        record.image_pulled_as = pulled_as(&image, &reference, pin.as_ref());

        self.images.insert(name.to_owned(), image);
        self.observed.containers.entry(name.to_owned()).or_default().image = Image::Ready;
        self.container_event(name, Severity::Normal, "Pulled", message);
    }

    pub(super) fn record_run_start(&mut self, name: &str, attempt: u32, sandbox: u32, started_wall_ms: u64) {
        let observed = self.observed.containers.entry(name.to_owned()).or_default();
        if record_start(observed, attempt, sandbox, started_wall_ms) {
            self.container_event(name, Severity::Normal, "Created", format!("Created container: {name}"));
            self.container_event(name, Severity::Normal, "Started", format!("Started container {name}"));
        }
    }

    pub(super) fn record_run_end(&mut self, name: &str, (attempt, sandbox): (u32, u32), mut ended: Ended) {
        let is_ending = self.is_ending();
        let is_interrupted =
            self.is_stopping() || self.observed.shim == ShimState::Dead || self.observed.sandbox == SandboxState::Ended;
        let observed = self.observed.containers.entry(name.to_owned()).or_default();
        let is_newest_run = !is_ending && observed.run.as_ref().is_some_and(|run| run.attempt == attempt);
        let spec = if is_newest_run { self.spec.container(name) } else { None };

        // Whether the run no longer matches the container's image or resources. If so, the container restarts even if
        // this agent process did not stop it, because the previous one may have.
        let is_outdated = spec.is_some_and(|container| observed.is_outdated(container));
        let changed = is_outdated || spec.is_some_and(|container| restart_reason(container, observed).is_some());

        // A container that was killed because of a failed probe has not finished its work, even if it exits with 0. It
        // starts again unless its policy is `Never`, as with the kubelet.
        let is_cut_short = observed.pending_kill.is_some()
            && spec.is_some_and(|container| container.restart != RestartPolicy::Never && !container.restarts(&ended));

        // The supervisor kills a pod whose lease (the API server's permission to run) has expired. This is not the
        // container's fault, so the container starts again whatever its restart policy is, as it would on another node.
        let is_expired = !is_ending && ended.reason == LEASE_EXPIRED;
        let is_by_shutdown = self.spec.shutdown_ms.is_some() && ended.typed_reason().is_plain_exit();
        let stopped = if is_by_shutdown { spec } else { None };
        if stopped.is_some() {
            SHUTDOWN.clone_into(&mut ended.reason);
        }

        let is_requested = observed.is_restarting() && observed.run.as_ref().is_some_and(|run| run.attempt == attempt);
        if is_requested && ended.typed_reason().is_plain_exit() {
            RESTARTED.clone_into(&mut ended.reason);
        }

        let resumes = stopped.is_some_and(|container| shutdown::restarts(container, is_movable(&self.pod)));
        ended.restart = changed || is_cut_short || is_expired || resumes || (is_requested && !is_ending);

        let is_unrecorded =
            observed.run.as_ref().is_none_or(|run| run.attempt < attempt || (is_newest_run && run.is_running()));
        let is_replacement = observed.pending_kill.as_ref().is_some_and(|kill| kill.why == REPLACED);
        if is_unrecorded && !is_newest_run && (observed.injected.is_some() || is_replacement) {
            // The kill was meant for an earlier run.
            observed.pending_kill = None;
        }

        let is_replaced = is_unrecorded && !is_ending && super::sidecars::record_termination(observed, &mut ended);
        ended.is_stopped = changed
            || is_requested
            || is_replaced
            || (observed.kill_at_ms.is_some() && observed.pending_kill.is_none());
        ended.is_unhealthy = observed.run.as_ref().is_some_and(|run| run.attempt == attempt)
            && observed.pending_kill.as_ref().is_some_and(|kill| kill.why != REPLACED && kill.why != RESTARTED)
            && self.spec.container(name).is_some_and(|container| restart_reason(container, observed).is_none());

        let exit_policy = self.spec.container(name).and_then(|container| container.exit_policy);
        if let Some(policy) = exit_policy {
            exits::decide(policy, observed, &mut ended, is_interrupted);
        }

        if is_unrecorded && !is_ending && self.spec.shutdown_ms.is_none() {
            let is_over = ended.stays_exited || spec.is_some_and(|container| !container.restarts(&ended));
            let is_done = ended.exit_code == 0 && is_over;
            let crash = if changed || is_done { None } else { super::sidecars::crash_of(observed, &ended) };
            self.record.observations.record_termination(name, attempt, crash.as_ref());
        }

        ended.details = exit_details(observed, attempt, &ended);
        if is_outdated || (is_replaced && observed.injected.is_none()) {
            in_place::settle(&mut ended, attempt.saturating_add(1));
        }

        let now_ms = boot_ms();
        let max_backoff_ms = self.host.settings.max_restart_backoff_ms;
        let docker_delay_ms = exits::next_delay_ms(observed.backoff_ms, ended.ran_ms(), max_backoff_ms);
        let stays_exited = ended.stays_exited;
        let has_failed = ended.exit_code != 0 && !is_ending && !ended.is_stopped;
        if !record_exit(observed, (attempt, sandbox), ended, (now_ms, max_backoff_ms)) {
            return;
        }

        if is_expired || changed || is_by_shutdown || is_replaced || is_requested || stays_exited {
            forget(observed);
        } else if exit_policy.is_some() {
            observed.backoff_ms = docker_delay_ms;
            observed.retry_ms = now_ms + docker_delay_ms;
        }

        let backs_off = observed.backoff_ms > 0;
        self.count_container_exit(name);
        if has_failed && let Some(container) = self.record.containers.get(name) {
            self.host.images.suspect_after_failure(&container.image_id);
        }

        if is_expired {
            let message = format!("container {name} was ended, because no API server confirmed the node's heartbeats");
            return self.container_event(name, Severity::Warning, LEASE_EXPIRED, message);
        }

        if backs_off && !is_ending {
            let message = format!("Back-off restarting failed container {name} in pod {}", self.spec.display_name);
            let ended = self.observed.container(name).run.as_ref().and_then(Run::ended);
            let will_restart = self.spec.container(name).zip(ended).is_some_and(|(spec, ended)| spec.restarts(ended));
            if will_restart {
                self.container_event(name, Severity::Warning, "BackOff", message);
            }
        }
    }

    /// Marks the runs after which a container starts again, whatever the exit code was. Call this when the runs come
    /// from the pod's status in the API server, which has only the reason of each exit.
    pub(super) fn restore_restarts(&mut self) {
        for container in &self.spec.containers {
            let run = self.observed.containers.get_mut(&container.name).and_then(|observed| observed.run.as_mut());
            if let Some(Run { state: RunState::Ended(ended), .. }) = run {
                let resumes = ended.reason == SHUTDOWN && shutdown::restarts(container, is_movable(&self.pod));
                ended.restart = resumes || ended.reason == LEASE_EXPIRED || ended.reason == RESTARTED;
            }
        }
    }

    /// Waits for a volume's initial content. An upload to this node wakes the pod at once; the timer covers volumes
    /// that another node populates.
    fn await_upload(&mut self, message: String) {
        if self.observed.volume_image.1 != message {
            self.pod_event(Severity::Normal, AWAITS_UPLOAD, message.clone());
        }

        self.observed.volume_image = (AWAITS_UPLOAD.to_owned(), message);
        self.observed.blocked.insert(Step::PrepareVolumes, boot_ms() + UPLOAD_CHECK_MS);
    }

    /// Records a failed step, reports it as an event, and sets the time of the next attempt.
    fn handle_failure(&mut self, step: Step, error: &StepError) {
        let text = crate::report::chain(error);
        tracing::warn!(pod = %self.spec.display_name, ?step, error = %text, "step failed");
        self.count_failure(&step);

        let now_ms = boot_ms();
        if let (Step::PrepareImage { name, .. } | Step::StartContainer { name, .. }, Some(reason)) =
            (&step, error.waiting_reason())
        {
            let failures = self.failures.images.entry(name.clone()).or_default();
            *failures += 1;
            let retry_ms = now_ms + image_delay_ms(*failures);
            let (reason, message) = waiting_for_image(reason, *failures, &text);

            let is_repeated =
                matches!(&self.observed.container(name).image, Image::Failed { message: old, .. } if *old == message);
            self.observed.containers.entry(name.clone()).or_default().image =
                Image::Failed { reason: reason.to_string(), message: message.clone(), retry_ms };
            if !is_repeated {
                let event = start_failure(reason, &self.image_of(name), &message);
                self.container_event(name, Severity::Warning, "Failed", event);
            }
            return;
        }

        if let (Step::StartContainer { name, attempt }, StepError::NotStarted { .. }) = (&step, error) {
            let finished_wall_ms = wall_ms();
            let reason = TerminationReason::StartError.to_string();
            let ended = Ended { exit_code: 128, reason, message: text.clone(), finished_wall_ms, ..Ended::default() };

            self.container_event(name, Severity::Warning, "Failed", format!("Error: {text}"));
            self.record_run_end(name, (*attempt, self.observed.sandbox_attempt), ended);
            self.save();
            return;
        }

        if let Step::KillContainer { name, .. } = &step
            && let Some(observed) = self.observed.containers.get_mut(name)
        {
            observed.kill_at_ms = None;
        }

        if matches!(step, Step::Resize { .. }) {
            self.observed.resize_error.clone_from(&text);
        }

        let (failures, delay_ms) = match (&step, error.waiting_reason()) {
            // A volume's image is missing. It has the same back-off as a container's image, so that the registry does
            // not get more requests.
            (Step::PrepareVolumes, Some(reason)) => {
                self.failures.volume_images += 1;
                let failures = self.failures.volume_images;
                let (reason, message) = waiting_for_image(reason, failures, &text);
                self.observed.volume_image = (reason.to_string(), message);
                (failures, image_delay_ms(failures))
            }
            _ => {
                if step == Step::PrepareVolumes {
                    self.forget_volume_image();
                }
                let failures = self.failures.steps.entry(step.without_grace()).or_default();
                *failures += 1;
                (*failures, step_delay_ms(*failures))
            }
        };

        // A volume can be blocked by several causes in turn, and `minictl why` shows the latest event.
        let has_new_reason = matches!(error, StepError::Volume(_)) && self.failures.volume_error != text;
        if has_new_reason {
            self.failures.volume_error.clone_from(&text);
        }

        if (failures.is_power_of_two() || has_new_reason) && !matches!(error, StepError::NoSandbox) {
            let reason = failure_event_reason(&step, error);
            self.pod_event(Severity::Warning, reason, step_failure(reason, text));
        }

        self.observed.blocked.insert(step.without_grace(), now_ms + delay_ms);
    }

    /// Clears the pull failures of the pod's volume images. Call this when the images are on the node, or when the
    /// newest failure has a different reason.
    fn forget_volume_image(&mut self) {
        self.observed.volume_image = Default::default();
        self.failures.volume_images = 0;
    }

    fn record_network(&mut self, attempt: u32, network: &PodNetwork) {
        self.observed.network_attempt = attempt;
        self.record.pod_ip = network.ip.to_string();
    }

    pub(super) fn record_kill(&mut self, name: &str, kill_at_ms: u64) {
        let observed = self.observed.containers.entry(name.to_owned()).or_default();
        let first = observed.kill_at_ms.replace(kill_at_ms).is_none();
        if first && observed.pending_kill.is_none() {
            self.container_event(name, Severity::Normal, "Killing", format!("Stopping container {name}"));
        }
    }
}

/// The reason of the warning event for a failed step.
fn failure_event_reason(step: &Step, error: &StepError) -> &'static str {
    match step {
        Step::PrepareVolumes => "FailedMount",
        Step::Resize { .. } => "ResizeError",
        Step::SpawnShim | Step::CreateSandbox { .. } | Step::AttachNetwork { .. } => "FailedCreatePodSandBox",
        Step::KillContainer { .. } | Step::StopSandbox | Step::CleanUpShim => "FailedKillPod",
        _ if matches!(error, StepError::Volume(VolumeError::Mount { .. })) => "FailedMount",
        _ if matches!(error, StepError::Volume(VolumeError::Unmount { .. })) => "FailedUnmount",
        _ => "FailedSync",
    }
}
