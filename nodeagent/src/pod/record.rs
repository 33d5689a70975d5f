//! Checkpoints the pod state that must survive a restart of the node agent. There are two files in the pod's directory
//! below the run directory: `spec` is the pod as the agent last knew it (protobuf), and `record` is what the agent has
//! done and seen (JSON). A reboot clears the run directory.
//!
//! Each change replaces the whole file, without fsync. If only the agent dies, nothing that was written is lost. If the
//! machine dies, the directory is cleared anyway.
//!
//! A "run" is one start of a container. The "sandbox" is the set of namespaces that the pod's containers share. The
//! "boot clock" counts the time since the machine's boot.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::path::Path;

use minipod_proto::container_exits::final_exit;
use minipod_proto::container_id::run_of;
use minipod_proto::container_reasons::TerminationReason;
use minipod_proto::image_pins::ImagePin;
use minipod_proto::v1::{ContainerStatus, PinnedImage, Pod};
use prost::Message;
use serde::{Deserialize, Serialize};

use crate::pod::plan::backoff::Backoff;
use crate::pod::plan::model::{
    Ended, Health, ObservedContainer, ObservedPod, ObservedSidecar, PendingKill, Resources, Run, RunState, Terminal,
};
use crate::pod::sidecar_observation::Observations;
use crate::pod::stages::Stages;
use crate::previous_release::{AlwaysTrue, AlwaysZero};
use minipod_fs::{FileError, file_error};

/// The names of the two files.
const SPEC: &str = "spec";
const RECORD: &str = "record";

/// The contents of the file `record`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Record {
    /// When this node accepted the pod, in milliseconds since the Unix epoch.
    pub start_wall_ms: u64,
    /// Number of the newest sandbox.
    pub sandbox_attempt: u32,
    /// The number of the latest sandbox whose network is attached.
    pub network_attempt: u32,
    /// The pod's address; empty before it has one.
    pub pod_ip: String,
    /// The number of the latest sandbox whose /etc files are written.
    pub etc_attempt: u32,
    /// Whether the pod's volumes exist.
    pub volumes: bool,
    /// Whether the pod's volumes and root file systems were removed, so that only its logs are left.
    pub data_removed: bool,
    /// The pod's final phase, if it has one.
    pub terminal: Option<Terminal>,
    /// The CPU and memory settings of the pod's cgroup.
    pub pod_applied: Option<Resources>,
    /// See [`AlwaysTrue`].
    #[serde(skip_deserializing)]
    pub has_inherited_limits: AlwaysTrue,
    /// The ids of the images that are mounted as volumes, by volume.
    pub volume_images: BTreeMap<String, String>,
    /// The runs of each container.
    pub containers: BTreeMap<String, Box<ContainerRecord>>,
    /// The stages of the pod's first start.
    pub stages: Stages,
    /// The pod's health in the period after an injected sidecar is updated, which decides whether the rollout
    /// continues.
    #[serde(rename = "watches", skip_serializing_if = "Observations::is_empty")]
    pub observations: Observations,
    /// The generation of the last in-place update that the containers were reset for.
    #[serde(skip_serializing_if = "is_zero")]
    pub in_place_generation: i64,
}

/// The hash of the record that was last written. The hasher's key is random, so a container cannot choose a termination
/// message that hides a change.
#[derive(Debug, Default)]
pub struct LastWrite {
    hasher: RandomState,
    hash: Option<u64>,
}

/// A container's runs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ContainerRecord {
    /// The newest run.
    pub run: Option<Run>,
    /// How the previous run terminated.
    pub previous: Option<Ended>,
    /// The id of the container's newest image.
    pub image_id: String,
    /// The repository and digest under which a registry provides this image. Empty if the image did not come from a
    /// registry.
    pub image_pulled_as: String,
    /// User, groups and stop signal of the newest run. `None` before the first run.
    #[serde(rename = "begun")]
    pub process: Option<Box<ProcessSettings>>,
    /// The results of hooks and probes for the newest run.
    pub health: Health,
    /// Set when the newest run must be killed.
    #[serde(rename = "condemned")]
    pub pending_kill: Option<PendingKill>,
    /// The CPU and memory settings of the newest run.
    pub applied: Option<Resources>,
    /// The image's reference in the manifest when the newest run was started.
    pub started_from: String,
    /// The container's version when the newest run was started.
    #[serde(skip_serializing_if = "is_zero")]
    pub started_version: i64,
    /// When the container may start again, in milliseconds on the boot clock.
    pub retry_ms: u64,
    /// The length of the current restart delay, in milliseconds.
    pub backoff_ms: u64,
    /// The state from which the next delay is computed.
    pub backoff: Backoff,
    /// Set for a version of an injected sidecar (a `helper` in the API).
    #[serde(rename = "helper", skip_serializing_if = "Option::is_none")]
    pub injected: Option<Box<ObservedSidecar>>,
    /// See [`AlwaysZero`].
    #[serde(skip_deserializing)]
    pub path_ids: AlwaysZero,
}

/// Keeps the fields of in-place updates out of the files of other pods.
pub(super) fn is_zero(number: &i64) -> bool {
    *number == 0
}

impl ContainerRecord {
    /// The content of the container's image, if its newest run was started from this reference.
    #[must_use]
    pub fn pin_of_last_run(&self, reference: &str) -> Option<ImagePin> {
        let digest = self.image_pulled_as.rsplit_once('@').unwrap_or_default().1.to_owned();
        (self.started_from == reference).then(|| ImagePin { digest, ..ImagePin::of_id("", &self.image_id) })
    }

    /// The image that an injected sidecar version resolved to, without its name.
    #[must_use]
    pub fn sidecar_image(&self) -> Option<PinnedImage> {
        self.injected.as_ref().filter(|_| !self.image_id.is_empty())?;
        let digest = self.image_pulled_as.rsplit_once('@').unwrap_or_default().1;
        Some(PinnedImage { name: String::new(), id: self.image_id.clone(), digest: digest.to_owned() })
    }
}

/// The user and the stop signal with which a run was started.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ProcessSettings {
    /// User id of the container's first process.
    pub uid: u32,
    /// Primary group id of this process.
    pub gid: u32,
    /// Supplementary group ids of this process.
    pub groups: Vec<u32>,
    /// The container's stop signal number.
    pub stop_signal: i32,
}

impl Record {
    /// Reads the record. A missing or unreadable file gives an empty record. The agent then recovers the state from the
    /// pod's supervisor (shim) and the API server.
    #[must_use]
    pub fn load(dir: &Path) -> Self {
        let Ok(bytes) = std::fs::read(dir.join(RECORD)) else { return Self::default() };
        serde_json::from_slice(&bytes).unwrap_or_else(|error| {
            tracing::warn!(dir = %dir.display(), %error, "a pod's record is unreadable and is begun anew");
            Self::default()
        })
    }

    /// Writes the record.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub fn save(&self, dir: &Path) -> Result<(), FileError> {
        self.save_if_changed(dir, &mut LastWrite::default())
    }

    /// Writes the record unless it is the same as at `last_write`, which it then updates.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub fn save_if_changed(&self, dir: &Path, last_write: &mut LastWrite) -> Result<(), FileError> {
        let bytes = serde_json::to_vec(self).unwrap_or_default();
        let hash = Some(last_write.hasher.hash_one(&bytes));
        if hash != last_write.hash {
            replace(dir, RECORD, &bytes)?;
            last_write.hash = hash;
        }
        Ok(())
    }

    /// Copies the recorded state into `observed`. `now_ms` is the current time on the boot clock.
    pub fn restore(&self, observed: &mut ObservedPod, now_ms: u64) {
        observed.sandbox_attempt = self.sandbox_attempt;
        observed.network_attempt = self.network_attempt;
        observed.etc_attempt = self.etc_attempt;
        observed.volumes = self.volumes;
        observed.terminal.clone_from(&self.terminal);
        observed.pod_applied = self.pod_applied;

        for (name, container) in &self.containers {
            let observed = observed.containers.entry(name.clone()).or_default();
            observed.run.clone_from(&container.run);
            observed.previous.clone_from(&container.previous);
            observed.health = container.health;
            observed.pending_kill.clone_from(&container.pending_kill);
            observed.applied = container.applied;
            observed.started_from.clone_from(&container.started_from);
            observed.started_version = container.started_version;
            observed.injected.clone_from(&container.injected);
            observed.backoff = container.backoff;
            observed.backoff_ms = container.backoff_ms;

            // The boot clock begins at 0 again after a reboot. If the record has survived a reboot, `retry_ms` can be
            // far in the future. So the container waits at most for its full delay, counted from now.
            observed.retry_ms = container.retry_ms.min(now_ms + container.backoff_ms);
        }
    }

    /// Copies the state that must be saved from `observed` into this record.
    pub fn update_from(&mut self, observed: &ObservedPod) {
        self.sandbox_attempt = observed.sandbox_attempt;
        self.network_attempt = observed.network_attempt;
        self.etc_attempt = observed.etc_attempt;
        self.volumes = observed.volumes;
        self.data_removed = observed.dir && !observed.data;
        self.terminal.clone_from(&observed.terminal);
        self.pod_applied = observed.pod_applied;

        for (name, container) in &observed.containers {
            let record = self.containers.entry(name.clone()).or_default();
            record.run.clone_from(&container.run);
            record.previous.clone_from(&container.previous);
            record.health = container.health;
            record.pending_kill.clone_from(&container.pending_kill);
            record.injected.clone_from(&container.injected);
            record.applied = container.applied;
            record.started_from.clone_from(&container.started_from);
            record.started_version = container.started_version;
            (record.retry_ms, record.backoff_ms, record.backoff) =
                (container.retry_ms, container.backoff_ms, container.backoff);
        }
    }
}

/// Saves the pod as the agent last knew it.
///
/// # Errors
/// When the file cannot be written.
pub fn save_spec(dir: &Path, pod: &Pod) -> Result<(), FileError> {
    replace(dir, SPEC, &pod.encode_to_vec())
}

/// The saved pod, if it can be read.
#[must_use]
pub fn load_spec(dir: &Path) -> Option<Pod> {
    let bytes = std::fs::read(dir.join(SPEC)).ok()?;
    Pod::decode(bytes.as_slice())
        .inspect_err(|error| tracing::error!(dir = %dir.display(), %error, "a pod's spec is unreadable"))
        .ok()
}

fn replace(dir: &Path, name: &str, bytes: &[u8]) -> Result<(), FileError> {
    let file = dir.join(name);
    let replaced = minipod_fs::replace::replace_by_exchange(&file, &dir.join(format!("{name}.spare")), bytes);
    replaced.map_err(file_error("replace", &file))
}

fn statuses(pod: &Pod) -> impl Iterator<Item = &ContainerStatus> {
    let status = pod.status();
    status.init_container_statuses.iter().chain(&status.container_statuses).chain(&status.ephemeral_container_statuses)
}

/// Fills `observed` for a pod that has started according to the API server, but of which this node has no record: the
/// node was rebooted, or its state was lost. Containers that were running according to the API server count as exited.
pub fn adopt_from_api(pod: &Pod, observed: &mut ObservedPod, (now_ms, now_wall_ms): (u64, u64)) {
    let Some(status) = &pod.status else { return };
    if matches!(status.phase.as_str(), "Succeeded" | "Failed") {
        observed.terminal = Some(Terminal {
            succeeded: status.phase == "Succeeded",
            reason: status.reason.clone(),
            message: status.message.clone(),
            since_ms: now_ms,
            grace_ms: None,
            // The status of a rejected pod has no containers.
            is_rejection: status.phase == "Failed" && statuses(pod).next().is_none(),
        });
    }

    for container in statuses(pod) {
        let state = container.state.clone().unwrap_or_default();
        let last = container.last_state.clone().unwrap_or_default();
        let ms = |time: Option<minipod_proto::v1::Time>| time.map_or(0, |t| u64::try_from(t.unix_ms()).unwrap_or(0));
        let ended_of = |ended: &minipod_proto::v1::ContainerStateTerminated| Ended {
            exit_code: ended.exit_code,
            signal: ended.signal,
            reason: ended.reason.clone(),
            message: ended.message.clone(),
            started_wall_ms: ms(ended.started_at),
            finished_wall_ms: ms(ended.finished_at),
            details: ended.details.map(Into::into),
            stays_exited: final_exit(pod, container).is_some(),
            ..Ended::default()
        };
        let ended = match (&state.running, &state.terminated, &last.terminated) {
            (Some(running), _, _) => Ended {
                exit_code: 137,
                signal: 0,
                reason: TerminationReason::ContainerStatusUnknown.to_string(),
                message: "the container's end was not seen: the node was restarted".to_owned(),
                started_wall_ms: ms(running.started_at),
                finished_wall_ms: now_wall_ms,
                ..Ended::default()
            },
            (None, Some(terminated), _) | (None, None, Some(terminated)) => ended_of(terminated),
            (None, None, None) => continue,
        };

        let injected =
            run_of(pod, container).and_then(|(name, _)| status.helpers.iter().find(|it| it.run_name == name));
        let name = injected.map_or(&container.name, |injected| &injected.run_name);
        let attempt = u32::try_from(injected.and_then(|it| it.attempt).unwrap_or(container.restart_count)).unwrap_or(0);

        // The number 1 stands for the lost sandbox. The next sandbox gets a higher number.
        observed.sandbox_attempt = 1;
        let entry: &mut ObservedContainer = observed.containers.entry(name.clone()).or_default();
        if let Some(injected) = injected {
            entry.injected.get_or_insert_default().returns = attempt.saturating_sub(injected.restarts.unsigned_abs());
        }

        entry.run =
            Some(Run { attempt, sandbox: 1, started_wall_ms: ended.started_wall_ms, state: RunState::Ended(ended) });
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::{ContainerState, ContainerStateRunning, PodStatus};

    use super::*;

    #[test]
    fn a_pod_record_round_trips() {
        let dir = tempfile::tempdir().expect("tempdir");
        let mut observed =
            ObservedPod { dir: true, data: true, sandbox_attempt: 2, network_attempt: 2, ..ObservedPod::default() };
        let run = Run { attempt: 3, sandbox: 2, started_wall_ms: 7, state: RunState::Running };
        let mut backoff = Backoff::default();
        assert_eq!([backoff.ended(1, 300_000), backoff.ended(1, 300_000)], [0, 10_000]);

        let of_x = ObservedContainer {
            run: Some(run),
            started_from: "a:1".into(),
            pending_kill: Some(PendingKill { why: "it failed its probe".into(), deadline_ms: 9 }),
            retry_ms: 15_000,
            backoff_ms: 10_000,
            backoff,
            ..ObservedContainer::default()
        };
        observed.containers.insert("x".into(), Box::new(of_x));

        let mut record = Record { start_wall_ms: 5, ..Record::default() };
        record.update_from(&observed);
        record.save(dir.path()).expect("save");
        let loaded = Record::load(dir.path());
        assert_eq!(loaded, record);

        let mut restored = ObservedPod { dir: true, data: true, ..ObservedPod::default() };
        loaded.restore(&mut restored, 6_000);
        assert_eq!(restored, observed);
        assert_eq!({ restored.container("x").backoff }.ended(1, 300_000), 20_000, "it goes on where it was");

        let mut later = ObservedPod::default();
        loaded.restore(&mut later, 100);
        assert_eq!(later.container("x").retry_ms, 10_100, "a clock that began anew");

        std::fs::write(dir.path().join(RECORD), b"{ broken").expect("write");
        assert_eq!(Record::load(dir.path()), Record::default());
    }

    #[test]
    fn only_a_changed_record_is_written() {
        let dir = tempfile::tempdir().expect("tempdir");
        let mut last_write = LastWrite::default();
        let mut is_written = |start_wall_ms| {
            let record = Record { start_wall_ms, ..Record::default() };
            record.save_if_changed(dir.path(), &mut last_write).expect("save");
            std::fs::remove_file(dir.path().join(RECORD)).is_ok()
        };

        assert_eq!([1, 1, 2, 2, 1].map(&mut is_written), [true, false, true, false, true]);
    }

    /// Records outlive upgrades and downgrades, so the serialized names must stay the same when a field is renamed.
    #[test]
    fn record_field_names_are_stable() {
        let dir = tempfile::tempdir().expect("tempdir");
        let text = r#"{"containers": {"x": {"begun": {"uid": 7}, "condemned": {"why": "y", "deadline_ms": 9}}}}"#;
        std::fs::write(dir.path().join(RECORD), text).expect("write");
        let container = Record::load(dir.path()).containers["x"].clone();
        assert_eq!(container.process.map(|process| process.uid), Some(7));
        assert_eq!(container.pending_kill.map(|kill| kill.deadline_ms), Some(9));
    }

    #[test]
    fn a_record_has_the_keys_that_the_previous_release_needs() {
        let record = Record { containers: [("x".into(), Box::default())].into(), ..Record::default() };
        let json = serde_json::to_value(record).expect("JSON");

        assert_eq!(json["hasInheritedLimits"], true);
        assert_eq!(json["containers"]["x"]["pathIds"], 0);
    }

    #[test]
    fn after_a_reboot_a_failed_pod_without_containers_counts_as_rejected() {
        for (container_statuses, is_rejection) in [(Vec::new(), true), (vec![ContainerStatus::default()], false)] {
            let status = PodStatus { phase: "Failed".into(), container_statuses, ..PodStatus::default() };
            let mut observed = ObservedPod::default();
            adopt_from_api(&Pod { status: Some(status), ..Pod::default() }, &mut observed, (10, 20));

            assert_eq!(observed.terminal.map(|terminal| terminal.is_rejection), Some(is_rejection));
        }
    }

    #[test]
    fn after_a_reboot_containers_count_as_exited_and_keep_their_restart_counts() {
        let running = ContainerState { running: Some(ContainerStateRunning::default()), ..ContainerState::default() };
        let status =
            ContainerStatus { name: "x".into(), restart_count: 4, state: Some(running), ..ContainerStatus::default() };
        let pod = Pod {
            status: Some(PodStatus { container_statuses: vec![status], ..PodStatus::default() }),
            ..Pod::default()
        };

        let mut observed = ObservedPod::default();
        adopt_from_api(&pod, &mut observed, (10, 20));
        let run = observed.container("x").run.as_ref().expect("run");
        assert_eq!((run.attempt, run.ended().expect("ended").exit_code), (4, 137));
    }
}
