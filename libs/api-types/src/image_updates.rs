//! The settings and the state of *automatic image updates*, which follow the registry tags of a guarded Deployment or
//! a Sidecar. Both are annotations outside the template. See `docs/guides/image-updates.md`.

use std::collections::BTreeMap;

use minipod_proto::{
    Kind,
    annotation_record::{AnnotationRecord, RecordError},
    data_kinds::Author,
    duration,
    guarded_rollouts::{GuardVerdict, RolloutPhase, path_of},
    names,
    problem::Problem,
    v1::{ObjectMeta, Time},
};
use serde::{Deserialize, Serialize};

use crate::{
    image_pins::{ImagePin, ImagePins},
    update_trial::{Trial, TrialPhase},
};

/// The kinds that support automatic updates.
pub const KINDS: [Kind; 3] = [Kind::Deployment, Kind::Sidecar, Kind::ClusterSidecar];

/// The annotation that opts in. Its value is a cron schedule.
pub const SCHEDULE: &str = "minipod.dev/update-schedule";
/// The annotation with the time zone of [`SCHEDULE`].
pub const TIME_ZONE: &str = "minipod.dev/update-time-zone";
/// The annotation that says how long a tag must have pointed to a digest before that is installed.
pub const MIN_AGE: &str = "minipod.dev/update-min-age";
/// The annotation with the BackupDestination for the backup before an update.
pub const BACKUP_TO: &str = "minipod.dev/update-backup-to";
/// All annotations that a user writes.
pub const SETTINGS: [&str; 4] = [SCHEDULE, TIME_ZONE, MIN_AGE, BACKUP_TO];

/// The server-managed annotation with the [`UpdateAuthor`].
pub const AUTHOR: &str = "minipod.dev/update-author";
/// The server-managed annotation with the [`UpdateRecord`].
pub const RECORD: &str = "minipod.dev/update-record";
/// The server-managed BackupPlan annotation with the [`BackupPurpose`].
pub const BACKUP_PURPOSE: &str = "minipod.dev/before-update";
/// Sent with a Sidecar, and never stored: the number of the revision whose image to return to. The template cannot say
/// that, because the revisions before and after an update share it.
pub const SIDECAR_UNDO: &str = "minipod.dev/undo-to-revision";

/// How many backups a workload's updates keep, and how many more for failed updates.
pub const KEPT_BACKUPS: u16 = 3;
const MAX_MIN_AGE_S: i64 = 365 * 86_400;
/// The length of an abbreviated digest, with its algorithm.
const SHORT_DIGEST_CHARS: usize = 19;

/// The values of the [`SETTINGS`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct UpdateSettings {
    /// [`SCHEDULE`].
    pub schedule: String,
    /// [`TIME_ZONE`]; empty for UTC.
    pub time_zone: String,
    /// [`MIN_AGE`].
    pub min_age_s: i64,
    /// [`BACKUP_TO`], or `default`.
    pub destination: String,
}

impl UpdateSettings {
    /// The settings of a stored object. `None` without an author, because updates need that user's permissions.
    #[must_use]
    pub fn of(meta: &ObjectMeta) -> Option<UpdateSettings> {
        meta.annotations.get(AUTHOR)?;
        UpdateSettings::parse(&meta.annotations).ok()?
    }

    /// Parses the annotations, without checking the schedule and its time zone. `None` without a schedule.
    ///
    /// # Errors
    /// The first invalid value.
    pub fn parse(annotations: &BTreeMap<String, String>) -> Result<Option<UpdateSettings>, Problem> {
        let min_age = annotations.get(MIN_AGE).map_or("0", String::as_str);
        let min_age_s = duration::parse(min_age)
            .ok()
            .and_then(|age| i64::try_from(age.as_millis().div_ceil(1_000)).ok())
            .filter(|seconds| *seconds <= MAX_MIN_AGE_S)
            .ok_or_else(|| {
                Problem::invalid(path_of(MIN_AGE), min_age, "want a duration up to 365d, such as 12h or 3d")
            })?;

        let destination = annotations.get(BACKUP_TO).map_or("default", String::as_str);
        if names::dns_subdomain(destination).is_err() {
            return Err(Problem::invalid(path_of(BACKUP_TO), destination, "want the name of a backup destination"));
        }

        Ok(annotations.get(SCHEDULE).map(|schedule| UpdateSettings {
            schedule: schedule.clone(),
            time_zone: annotations.get(TIME_ZONE).cloned().unwrap_or_default(),
            min_age_s,
            destination: destination.to_owned(),
        }))
    }
}

/// The user whose permissions the backups before an update run with.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateAuthor(pub Author);

impl AnnotationRecord for UpdateAuthor {
    const KEY: &'static str = AUTHOR;
}

/// All that the controller remembers about an object's updates.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct UpdateRecord {
    /// The object's uid. A record that was copied from another object has no effect.
    pub uid: String,
    /// The settings that `due_at` and `pending` are based on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub settings: Option<UpdateSettings>,
    /// The start of the current or the next scheduled run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub due_at: Option<Time>,
    /// Set while no request may go to a registry.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backoff: Option<TimedMessage>,
    /// The new digests, by image reference.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub candidates: BTreeMap<String, Candidate>,
    /// The digests that updates have rolled out or replaced, oldest first. None is installed again.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tried: Vec<String>,
    /// The update in progress.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pending: Option<ImageUpdate>,
    /// The last update that got as far as a rollout.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_result: Option<UpdateResult>,
    /// Why the last scheduled run started no rollout.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_run: Option<TimedMessage>,
    /// Whether `last_run` needs the user's attention.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub last_run_failed: bool,
    /// Why no run can succeed with the present configuration.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub obstacle: Option<TimedMessage>,
    /// The backups of each recent update that did not succeed, oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub protected_backups: Vec<Vec<UpdateBackup>>,
}

impl AnnotationRecord for UpdateRecord {
    const KEY: &'static str = RECORD;
}

/// The verdict of a Deployment that still runs a failed update which began with this backup. A restore of the backup
/// undoes that update. An unreadable record gives `None`, because it must not prevent a restore.
#[must_use]
pub fn held_after_backup(deployment: &ObjectMeta, backup: &str) -> Option<GuardVerdict> {
    let result = UpdateRecord::of(deployment).ok()??.last_result.filter(|result| result.is_unresolved)?;
    let verdict = GuardVerdict::of(deployment).ok()??;

    let has_backup = result.update.backups.iter().any(|own| own.name == backup);
    (has_backup && verdict.phase == RolloutPhase::Held).then_some(verdict)
}

impl UpdateRecord {
    /// The record of a stored object.
    ///
    /// # Errors
    /// If the record is unreadable.
    pub fn of(meta: &ObjectMeta) -> Result<Option<UpdateRecord>, RecordError> {
        Ok(UpdateRecord::read(meta)?.filter(|record| record.uid == meta.uid))
    }

    /// The update that has requested these pins, while it is rolling out or its failure is unresolved.
    #[must_use]
    pub fn unfinished_update_to(&self, pins: &ImagePins) -> Option<&ImageUpdate> {
        let rolling_out = self.pending.iter().filter(|update| update.step == UpdateStep::RollingOut);
        let failed = self.last_result.iter().filter(|result| result.is_unresolved).map(|result| &result.update);
        rolling_out.chain(failed).find(|update| update.is_in(pins))
    }

    /// The trial that keeps the app closed, with its update.
    #[must_use]
    pub fn closed_trial(&self) -> Option<(&ImageUpdate, &Trial)> {
        let update = self.pending.as_ref()?;
        Some((update, update.trial.as_ref().filter(|trial| trial.phase != TrialPhase::Open)?))
    }

    /// Why updates do not happen, if the user has to act.
    #[must_use]
    pub fn blocker(&self) -> Option<&TimedMessage> {
        let failed_run = if self.last_run_failed { self.last_run.as_ref() } else { None };
        self.obstacle.as_ref().or(failed_run)
    }
}

/// A message for users.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct TimedMessage {
    /// The end of a back-off, or the start of any other state.
    pub time: Time,
    /// One sentence.
    pub message: String,
}

/// The digest that a tag points to, while the pods run another.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Candidate {
    /// The digest.
    pub digest: String,
    /// When a node first reported it. An image's own creation time is whatever its builder claims.
    pub first_seen: Time,
    /// How many earlier candidates in a row were replaced before they had the minimum age.
    pub replaced: u32,
}

/// One update of one or more images.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ImageUpdate {
    /// Distinguishes the update from the object's other updates.
    pub id: String,
    /// How far it is.
    pub step: UpdateStep,
    /// The revision that it starts from: a ReplicaSet's name, or a Sidecar's revision number.
    pub base: String,
    /// The images.
    pub changes: Vec<ImageChange>,
    /// One backup for each namespace with writable volumes, once all are complete. A trial replaces it by its own.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub backups: Vec<UpdateBackup>,
    /// Set once the app is closed for the update.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trial: Option<Trial>,
    /// Why the data cannot return by itself after a failure.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub no_return: String,
}

impl ImageUpdate {
    /// Whether it has failed in its trial, and the data is as it was before.
    #[must_use]
    pub fn has_returned(&self) -> bool {
        self.trial.as_ref().is_some_and(|trial| trial.has_returned)
    }

    /// Whether these pins have all of its new images.
    #[must_use]
    pub fn is_in(&self, pins: &ImagePins) -> bool {
        self.changes.iter().all(|change| pins.get(&change.reference).is_some_and(|pin| pin.is_same_content(&change.to)))
    }

    /// The changes for a message, such as `app:1 to sha256:0123456789ab`.
    #[must_use]
    pub fn summary(&self) -> String {
        let describe = |change: &ImageChange| format!("{} to {}", change.reference, short_digest(&change.to.digest));
        self.changes.iter().map(describe).collect::<Vec<_>>().join(", ")
    }
}

/// The steps of an [`ImageUpdate`], in order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum UpdateStep {
    /// Nodes download the images, so that little time passes between the backup and the rollout.
    #[default]
    Pulling,
    /// The writable volumes are being backed up.
    BackingUp,
    /// The rollout is requested.
    RollingOut,
}

/// The new content of one image reference.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ImageChange {
    /// The reference, as the template spells it.
    pub reference: String,
    /// The digest before the update.
    pub from: String,
    /// The content after it.
    pub to: ImagePin,
}

/// A complete backup from just before an update.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct UpdateBackup {
    /// The namespace of its PVCs.
    pub namespace: String,
    /// The BackupDestination.
    pub destination: String,
    /// The backup's name.
    pub name: String,
    /// When it was taken. A restore loses the later writes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time: Option<Time>,
}

impl UpdateBackup {
    /// What [`Self::restore_command`] would lose.
    #[must_use]
    pub fn loss(&self) -> String {
        let since = self.time.map_or_else(|| "the backup".to_owned(), |time| time.to_string());
        format!("all writes to the volumes of namespace {} since {since}", self.namespace)
    }

    /// The command that puts the data back, and the old version of a held rollout. All parts are DNS names, which need
    /// no quotes.
    #[must_use]
    pub fn restore_command(&self) -> String {
        format!("minictl backup restore {} --from {} --overwrite -n {}", self.name, self.destination, self.namespace)
    }
}

/// A finished update.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct UpdateResult {
    /// The update.
    pub update: ImageUpdate,
    /// How its rollout ended.
    pub outcome: UpdateOutcome,
    /// When it ended.
    pub finished_at: Time,
    /// Why it failed, without container output.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cause: String,
    /// Whether it has failed, and no rollout has succeeded since.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_unresolved: bool,
}

impl UpdateResult {
    /// One sentence for events, alerts and `minictl`.
    #[must_use]
    pub fn message(&self) -> String {
        let changes = self.update.summary();
        let backups = match &self.update.backups[..] {
            [] => String::new(),
            [only] => format!(" after backup {}", only.name),
            all => format!(" after backups in {} namespaces", all.len()),
        };

        match self.outcome {
            UpdateOutcome::Succeeded => format!("updated {changes}{backups}"),
            UpdateOutcome::Failed if self.update.has_returned() => format!(
                "the update of {changes} has failed, and the app is back on its old version and data, with no write \
                 lost: {}",
                self.cause
            ),
            UpdateOutcome::Failed => format!("the update of {changes}{backups} has failed: {}", self.cause),
            UpdateOutcome::Cancelled => format!("the update of {changes}{backups} was undone or replaced"),
        }
    }
}

/// How the rollout of an update ended.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum UpdateOutcome {
    /// The new images have passed their observation period.
    #[default]
    Succeeded,
    /// The rollout has failed.
    Failed,
    /// A user has chosen other images.
    Cancelled,
}

/// Marks a BackupPlan as part of an update. A plan that a user has created lacks it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct BackupPurpose {
    /// The [`ImageUpdate::id`].
    pub update: String,
    /// The uids of the PVCs.
    pub claim_uids: Vec<String>,
    /// The earlier backups that retention must not delete.
    pub protected: Vec<String>,
    /// Whether the backup's instant must lie in the time for which the update's trial stops the app.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_of_stopped_app: bool,
}

impl AnnotationRecord for BackupPurpose {
    const KEY: &'static str = BACKUP_PURPOSE;
}

/// Abbreviates a digest for a message.
#[must_use]
pub fn short_digest(digest: &str) -> &str {
    digest.get(..SHORT_DIGEST_CHARS).unwrap_or(digest)
}
