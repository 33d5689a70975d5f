//! The pod worker's bookkeeping for injected sidecars, the containers that Sidecar objects add to pods (`helpers` in
//! the API). Each version runs under its own versioned container name (`run_name`). [`crate::pod::plan::handover`]
//! decides when versions start and stop.

use minipod_diagnosis::RunOutcome;
use minipod_proto::container_reasons::TerminationReason;
use minipod_proto::injected_sidecars::Role;
use minipod_proto::v1::PodSpec;

use super::Worker;
use crate::api::events::Severity;
use crate::clock::{boot_ms, wall_ms};
use crate::manifest::sidecars::volumes_of;
use crate::pod::execute::PreparedSidecar;
use crate::pod::plan::drain::estimate_ms;
use crate::pod::plan::handover::Version;
use crate::pod::plan::model::{Crash, Ended, ObservedContainer, ObservedSidecar, PendingKill, REPLACED, RESTARTED};
use crate::pod::sidecar_observation::PodSnapshot;

/// The maximum length of container output that is quoted in a sidecar's status.
const MAX_QUOTE_BYTES: usize = 300;
/// How often to check whether Services still route to an old version.
const DRAIN_CHECK_MS: u64 = 500;

pub(super) fn quote(text: &str) -> &str {
    text[..text.floor_char_boundary(MAX_QUOTE_BYTES)].trim_end()
}

/// Describes the exit if the container itself failed, rather than being stopped from outside.
pub(super) fn crash_of(observed: &ObservedContainer, ended: &Ended) -> Option<Crash> {
    let Ended { exit_code, reason, message, .. } = ended;
    let probe_failure = observed.injected.as_ref().map_or("", |injected| &injected.probe_failure);
    let crash = match (&observed.pending_kill, ended.outcome()) {
        (Some(kill), _) if kill.why == REPLACED || kill.why == RESTARTED => return None,
        (Some(_), _) => format!("it has failed a probe or its postStart hook. {probe_failure}"),
        // Something else has killed it, such as the death of the sandbox.
        (None, _) if ended.typed_reason() == TerminationReason::Error && ended.signal == libc::SIGKILL => return None,
        (None, RunOutcome::Failed | RunOutcome::Finished | RunOutcome::Planned) => {
            format!("exit code {exit_code} ({reason}) {}", quote(message))
        }
        (None, RunOutcome::Interrupted) => return None,
    };

    Some(Crash {
        message: crash.trim_end_matches([' ', '.']).to_owned(),
        exit_code: observed.pending_kill.is_none().then_some(*exit_code),
    })
}

/// Records why an injected sidecar exited. Returns whether another version replaced it.
pub(super) fn record_termination(observed: &mut ObservedContainer, ended: &mut Ended) -> bool {
    if let (Some(crash), Some(injected)) = (crash_of(observed, ended), &mut observed.injected) {
        injected.crash = crash.message;
        injected.crash_exit_code = crash.exit_code;
    }

    let is_replaced = observed.pending_kill.as_ref().is_some_and(|kill| kill.why == REPLACED);
    if is_replaced {
        REPLACED.clone_into(&mut ended.reason);
    }
    is_replaced
}

/// The drain period of an old version whose named port has a different number in the new version. Nodes only learn that
/// number once the new version is ready.
pub(super) struct Drain {
    run_name: String,
    since_ms: u64,
    length_ms: u64,
}

/// The numbers of a version's named ports that the current version does not have.
fn moved_ports(spec: &PodSpec, run_name: &str) -> Vec<u32> {
    let Some(old) = spec.helper_run_as(run_name) else { return Vec::new() };
    let Some(new) = spec.helper_from(&old.source, Role::Current) else { return Vec::new() };

    let named = old.ports().iter().filter(|port| !port.name.is_empty()).map(|port| port.container_port);
    named
        .filter(|number| new.ports().iter().all(|port| port.container_port != *number))
        .map(i32::unsigned_abs)
        .collect()
}

impl Worker {
    fn sidecar_mut(&mut self, name: &str) -> Option<&mut ObservedSidecar> {
        self.observed.containers.get_mut(name)?.injected.as_deref_mut()
    }

    /// Records for each version what has to be removed with it.
    pub(super) fn record_sidecar_files(&mut self) {
        let spec = self.pod.spec();
        for injected in &spec.helpers {
            let saved =
                self.observed.containers.entry(injected.run_name.clone()).or_default().injected.get_or_insert_default();
            saved.volumes = volumes_of(spec, Some(injected)).map(|volume| volume.name.clone()).collect();
            saved.earlier_logs.extend(Some(injected.previous_run_name.clone()).filter(|name| !name.is_empty()));
        }

        if !spec.helpers.is_empty() {
            self.save();
        }
    }

    /// Stops old versions and monitors the pod's health with new ones. Returns when to call this again.
    pub(super) fn sync_sidecars(&mut self, now_ms: u64) -> Option<u64> {
        if self.is_stopping() {
            return None;
        }

        self.update_drains(now_ms);
        self.stop_superseded_sidecars(now_ms);

        let Self { pod, spec, observed, probes, record, .. } = self;
        let snapshot = PodSnapshot { pod, spec, observed, probes: &probes.containers, now_ms, now_wall_ms: wall_ms() };
        if record.observations.update(snapshot) {
            self.save();
        }

        let drain_check_ms = if self.drains.is_empty() { None } else { Some(now_ms + DRAIN_CHECK_MS) };
        drain_check_ms.into_iter().chain(self.record.observations.end_ms()).min()
    }

    fn update_drains(&mut self, now_ms: u64) {
        let known = std::mem::take(&mut self.drains);
        for old in Version::all(&self.spec, &self.observed).filter(|version| version.serves_beside_successor()) {
            let run_name = old.container.name.clone();
            let ports = moved_ports(self.pod.spec(), &run_name);
            if ports.is_empty() {
                continue;
            }

            let known = known.iter().find(|drain| drain.run_name == run_name);
            let since_ms = known.map_or(now_ms, |drain| drain.since_ms);
            let length_ms = match known {
                Some(drain) if !self.host.services.routes_to(&self.address(), &ports) => drain.length_ms,
                _ => estimate_ms(now_ms - since_ms),
            };
            self.drains.push(Drain { run_name, since_ms, length_ms });
        }
    }

    /// Stops the versions that are no longer needed.
    fn stop_superseded_sidecars(&mut self, now_ms: u64) {
        let is_draining = |name: &str| {
            self.drains.iter().any(|drain| drain.run_name == name && now_ms < drain.since_ms + drain.length_ms)
        };
        let due: Vec<_> = Version::all(&self.spec, &self.observed)
            .filter(|version| !is_draining(&version.container.name))
            .filter_map(|version| Some((version.container.name.clone(), version.stop_within_ms()?)))
            .collect();

        for (name, grace_ms) in due {
            let message = format!("Stopping container {name}, because its Sidecar has changed");
            self.container_event(&name, Severity::Normal, "Killing", message);

            let kill = PendingKill { why: REPLACED.to_owned(), deadline_ms: boot_ms().saturating_add(grace_ms) };
            self.observed.containers.entry(name).or_default().pending_kill = Some(kill);
            // Otherwise a restarted agent would mistake the exit for a crash.
            self.save();
        }
    }

    pub(super) fn record_prepared_sidecar(&mut self, name: &str, prepared: PreparedSidecar) {
        self.record.volume_images.extend(prepared.volume_images);
        self.record.containers.entry(name.to_owned()).or_default().image_pulled_as = prepared.pulled_as;
        if let Some(saved) = self.sidecar_mut(name) {
            saved.changes_user = prepared.changes_user;
        }
    }

    pub(super) fn record_listener(&mut self, name: &str, attempt: u32) {
        let observed = self.observed.containers.get_mut(name);
        if let Some(observed) =
            observed.filter(|observed| observed.run.as_ref().is_some_and(|run| run.attempt == attempt))
        {
            observed.health.listens = true;
        }
    }

    pub(super) fn record_probe_failure(&mut self, name: &str, message: &str) {
        if let Some(saved) = self.sidecar_mut(name) {
            quote(message).clone_into(&mut saved.probe_failure);
        }
    }

    /// Drops the worker's state for a version whose files have been removed.
    pub(super) fn forget_sidecar(&mut self, name: &str) {
        self.observed.containers.remove(name);
        self.observed.blocked.retain(|step, _| step.container() != Some(name));
        self.record.containers.remove(name);
        self.record
            .volume_images
            .retain(|volume, _| self.pod.spec().volumes.iter().any(|declared| declared.name == *volume));
        self.images.remove(name);
        self.failures.images.remove(name);
        self.failures.steps.retain(|step, _| step.container() != Some(name));
        self.retry_inputs.remove(name);
        self.probes.containers.remove(name);
    }
}
