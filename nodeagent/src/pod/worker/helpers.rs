//! Keeps the worker's facts about the versions of helpers. [`crate::pod::plan::handover`] decides about them.

use super::Worker;
use crate::api::events::Severity;
use crate::clock::boot_ms;
use crate::manifest::helpers::volumes_of;
use crate::pod::execute::PreparedHelper;
use crate::pod::plan::handover::Version;
use crate::pod::plan::model::{Ended, ObservedContainer, ObservedHelper, PendingKill, REPLACED};

/// The longest text of a program that goes into the status of a helper.
const MAX_QUOTE_BYTES: usize = 300;

fn quote(text: &str) -> &str {
    text[..text.floor_char_boundary(MAX_QUOTE_BYTES)].trim_end()
}

/// Notes why the run of a helper has ended. Returns whether it has made way for another version.
pub(super) fn note_end(observed: &mut ObservedContainer, ended: &mut Ended) -> bool {
    let Some(helper) = &mut observed.helper else { return false };
    let Ended { exit_code, reason, message, .. } = &*ended;
    match (&observed.pending_kill, reason.as_str()) {
        (Some(kill), _) if kill.why == REPLACED => {
            REPLACED.clone_into(&mut ended.reason);
            return true;
        }
        (Some(_), _) => helper.crash = format!("it has failed a probe or its postStart hook. {}", helper.probe_failure),
        // Something else has killed it, such as the end of the sandbox.
        (None, "Error") if ended.signal == libc::SIGKILL => {}
        (None, "Error" | "Completed" | "OOMKilled" | "StartError") => {
            helper.crash = format!("exit code {exit_code} ({reason}) {}", quote(message));
        }
        (None, _) => {}
    }
    helper.crash.truncate(helper.crash.trim_end().len());
    false
}

impl Worker {
    fn helper_mut(&mut self, name: &str) -> Option<&mut ObservedHelper> {
        self.observed.containers.get_mut(name)?.helper.as_deref_mut()
    }

    /// Notes for each version what has to be removed with it.
    pub(super) fn note_helpers(&mut self) {
        let spec = self.pod.spec();
        for helper in &spec.helpers {
            let facts =
                self.observed.containers.entry(helper.run_name.clone()).or_default().helper.get_or_insert_default();
            facts.volumes = volumes_of(spec, Some(helper)).map(|volume| volume.name.clone()).collect();
            facts.earlier_logs.extend(Some(helper.previous_run_name.clone()).filter(|name| !name.is_empty()));
        }
        if !spec.helpers.is_empty() {
            self.save();
        }
    }

    /// Ends the versions that are no longer needed.
    pub(super) fn end_relieved_helpers(&mut self) {
        let versions = Version::all(&self.spec, &self.observed);
        let due: Vec<_> = versions.filter_map(|it| Some((it.container.name.clone(), it.end_within_ms()?))).collect();
        for (name, grace_ms) in due {
            let message = format!("Stopping container {name}, because its Sidecar has changed");
            self.container_event(&name, Severity::Normal, "Killing", message);
            let kill = PendingKill { why: REPLACED.to_owned(), deadline_ms: boot_ms().saturating_add(grace_ms) };
            self.observed.containers.entry(name).or_default().pending_kill = Some(kill);
            // Otherwise the next agent would take the end for a crash.
            self.save();
        }
    }

    pub(super) fn record_prepared_helper(&mut self, name: &str, prepared: PreparedHelper) {
        self.record.volume_images.extend(prepared.volume_images);
        self.record.containers.entry(name.to_owned()).or_default().image_pulled_as = prepared.pulled_as;
        if let Some(facts) = self.helper_mut(name) {
            facts.changes_user = prepared.changes_user;
        }
    }

    pub(super) fn record_listener(&mut self, name: &str, attempt: u32) {
        let observed = self.observed.containers.get_mut(name);
        if let Some(observed) = observed.filter(|it| it.run.as_ref().is_some_and(|run| run.attempt == attempt)) {
            observed.health.listens = true;
        }
    }

    pub(super) fn note_probe_failure(&mut self, name: &str, message: &str) {
        if let Some(facts) = self.helper_mut(name) {
            quote(message).clone_into(&mut facts.probe_failure);
        }
    }

    /// Drops all that the worker knows of a version whose files are removed.
    pub(super) fn forget_helper(&mut self, name: &str) {
        self.observed.containers.remove(name);
        self.observed.blocked.retain(|step, _| step.container() != Some(name));
        self.record.containers.remove(name);
        self.record.volume_images.retain(|volume, _| self.pod.spec().volumes.iter().any(|it| it.name == *volume));
        self.images.remove(name);
        self.failures.images.remove(name);
        self.failures.steps.retain(|step, _| step.container() != Some(name));
        self.retry_inputs.remove(name);
        self.probes.containers.remove(name);
    }
}
