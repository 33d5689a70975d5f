//! The replication and backup state (*data record*) of a PVC that the built-in provisioner
//! backs with a directory on a node: its copies, last backup and StorageClass settings. Only the API server writes it.
//!
//! A *standby copy* is an asynchronous replica on a second node, and *promotion* makes it the primary. A PVC with a
//! standby copy has its own *disk*, a btrfs image file. Each move, promotion or restore increments the PVC's *epoch*,
//! which is part of the directory name. A node can therefore stage the next copy or retain an old one (a *spare*)
//! without any pod mounting it: the PVC refers to exactly one directory on one node.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{
    Resource,
    annotation_record::{AnnotationRecord, RecordError},
    claims,
    host_paths::HostPaths,
    problem::Problem,
    quantity::Quantity,
    v1::{MicroTime, PersistentVolumeClaim, Time},
};

/// The annotation with the [`DataRecord`].
pub const ANNOTATION: &str = "minipod.dev/data";
/// A new PVC with this annotation gets no empty directory. Its pods wait for a VolumeRestore.
pub const AWAIT_RESTORE: &str = "minipod.dev/await-restore";
/// The `DisruptionTarget` reason of a pod that is evicted so that its volume can be moved or restored.
pub const EVICTION_REASON: &str = "ClaimDataChange";
/// The condition of a PVC whose disk cannot grow to the requested size.
pub const RESIZE_ERROR: &str = "NodeResizeError";
/// A node keeps a replaced or partial copy for this long.
pub const KEEP_SECONDS: i64 = 24 * 3600;

/// The data record of one PVC.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct DataRecord {
    /// The PVC's uid. A record that was copied from another PVC has no effect.
    pub uid: String,
    /// The epoch of the PVC's directory.
    pub epoch: u64,
    /// The highest epoch that any attempt has used.
    pub last_epoch: u64,
    /// The StorageClass settings when the PVC was created; `None` if an earlier release created it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policy: Option<Policy>,
    /// The paths of its node that the PVC stands for, see [`crate::host_paths`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host_paths: Option<HostPaths>,
    /// Whether the PVC gets a directory although it requests `ReadWriteMany`. Admission decides that once, so a PVC
    /// that has been waiting for a PersistentVolume never starts empty.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub shared_on_one_node: bool,
    /// Whether the PVC waits for its initial content, see [`AWAIT_RESTORE`].
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub awaits_restore: bool,
    /// A lock: while it is set, no pod that uses the PVC is bound or started.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hold: Option<Hold>,
    /// The uid of the VolumeMove or VolumeRestore that created the current epoch.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub changed_by: String,
    /// The uid of the last VolumeRestore that overwrote data, or the id of its set. Undoing it covers all PVCs with the
    /// same value.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub restored_by: String,
    /// The only path that this restore overwrote, relative to the volume's root. Empty if it overwrote everything.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub restored_path: String,
    /// The epoch of the spare copy that holds the overwritten data. Each undo attempt appends an epoch to which it may
    /// rename the copy.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub undo_epochs: Vec<u64>,
    /// Messages about writes lost in promotions that are not yet reported. Each stays until its Event is stored.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub untold_losses: Vec<String>,
    /// The size limit that the PVC's disk enforces; `None` until its node has reported it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_bytes: Option<u64>,
    /// The newest complete standby copy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub standby: Option<Standby>,
    /// Whether the volume was equal to its standby copy at the last check. The checks continue, but the copy's time is
    /// stored again only when one of them fails or finds a change.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub standby_idle: bool,
    /// When the standby's node last read its whole copy from disk and found it intact, by that node's clock. Later
    /// changes are not covered.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub standby_verified_at: Option<Time>,
    /// The node whose standby copy is damaged and has not been deleted yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub standby_damaged_on: Option<String>,
    /// What is damaged on the disk that the pods use, with the name of its image file.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub volume_damage: String,
    /// Why the last standby sync failed.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub standby_problem: String,
    /// The code beside `standby_problem`. Read it through [`DataRecord::standby_problem_kind`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub standby_problem_code: Option<StandbyProblem>,
    /// Why the standby copy is not promoted automatically, although the class enables automatic failover.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub no_failover: String,
    /// All other copies that nodes may have: partial, replaced or unused ones.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub spares: Vec<Spare>,
    /// The directories of earlier PVCs with this namespace and name that nothing owns: their paths, by node. The PVC may
    /// have started empty by mistake.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub orphans: BTreeMap<String, String>,
    /// The newest complete backup.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup: Option<LastBackup>,
    /// Why the last attempt to back up the PVC failed, or why its newest backup cannot be restored.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub backup_problem: String,
    /// The destination, if `backup_problem` is about corruption. Read it through [`DataRecord::damaged_destination`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup_damaged_in: Option<String>,
    /// Says that the PVC's data has become empty or much smaller, while the last backup from before that exists.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub shrinkage: String,
    /// The nodes that were to store the PVC's backups when it was created. The scheduler prefers others for its data.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub backup_nodes: Vec<String>,
}

impl AnnotationRecord for DataRecord {
    const KEY: &'static str = ANNOTATION;
}

/// What is wrong with a PVC's standby copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum StandbyProblem {
    /// The running sync takes much longer than allowed.
    Slow,
    /// The primary is lost, but an automatic failover would be unsafe.
    FailoverHeld,
    /// The last sync failed. Also stands for the codes of later releases.
    #[serde(other)]
    SyncFailed,
}

/// The parameters of a StorageClass with the provisioner [`claims::PROVISIONER`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Policy {
    /// Whether the volume moves off a cordoned node when its pod is pending.
    pub move_on_drain: bool,
    /// `Some` if the PVC has a standby copy and an enforced size.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub standby: Option<StandbyPolicy>,
}

/// The parameters of a class with a standby copy.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct StandbyPolicy {
    /// The copy's target maximum age.
    pub max_age_seconds: u32,
    /// Whether the API server promotes the copy when the PVC's node is lost.
    pub is_automatic: bool,
    /// Automatic promotion requires that the copy was at most this old at the node's last heartbeat.
    pub max_loss_seconds: u32,
}

impl StandbyPolicy {
    /// A copy is stale after three times its target age, which tolerates one or two slow syncs.
    #[must_use]
    pub fn old_after_ms(self) -> i64 {
        i64::from(self.max_age_seconds) * 3_000
    }
}

/// The most data that a PVC of this size with a standby copy can hold. A fast writer can overshoot the size.
#[must_use]
pub fn ceiling(size_bytes: u64) -> u64 {
    size_bytes.saturating_mul(2)
}

/// A lock on a PVC during the last step of a move, promotion or restore. No pod can use the PVC meanwhile.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Hold {
    /// The uid of the VolumeMove or VolumeRestore.
    pub by: String,
    /// Its kind and name, such as `volumemove/data`.
    pub object: String,
    /// The target node.
    pub node: String,
    /// The PVC's next epoch.
    pub epoch: u64,
}

/// A complete copy on a second node.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Standby {
    /// The node.
    pub node: String,
    /// The snapshot number. PVCs with the same number were snapshotted at the same instant.
    pub snapshot: u64,
    /// The copy contains every write before this time.
    pub time: MicroTime,
}

impl Standby {
    /// The copy's time in milliseconds since 1970.
    pub fn time_ms(&self) -> i64 {
        Time::from_unix(self.time.seconds, self.time.nanos).unix_ms()
    }
}

/// A copy that no pod mounts.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Spare {
    /// The node.
    pub node: String,
    /// The copy's epoch.
    pub epoch: u64,
    /// The origin of the copy.
    pub role: Role,
    /// The node deletes the copy after this time. `None`: only with the PVC, or on a user's request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<Time>,
    /// The remaining retention, in seconds of cluster uptime. The API server counts it down, and `until` is then only a
    /// forecast. `None` without `until`, and in a record that an earlier release has written.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remaining_seconds: Option<i64>,
    /// The new path of a former primary copy; empty until the node has renamed it.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub path: String,
    /// Whether a restore, rather than a move, replaced the copy. `None` for a copy from an earlier release, which is
    /// exempt from retention limits.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub by_restore: Option<bool>,
}

/// The origin of a [`Spare`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Role {
    /// An unfinished copy from a move or restore. A retry resumes it.
    #[default]
    Partial,
    /// It was to become the PVC's directory, but the change was not committed.
    Unused,
    /// It was the PVC's directory before a move or a restore.
    Replaced,
    /// It was the PVC's directory before a promotion, and may have writes that the PVC lacks.
    SetAside,
    /// A standby copy that is still incomplete or is no longer synced.
    Standby,
}

/// A backup of the PVC.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct LastBackup {
    /// The backup's name.
    pub name: String,
    /// The BackupDestination.
    pub destination: String,
    /// The backup contains every write before this time.
    pub time: Time,
}

impl Policy {
    /// The names of all parameters.
    pub const PARAMETERS: [&str; 5] = ["failover", "maxAgeSeconds", "maxLossSeconds", "moveOnDrain", "standby"];

    /// Parses StorageClass parameters, ignoring unknown ones.
    ///
    /// # Errors
    /// The first parameter with an invalid value.
    pub fn of_parameters(parameters: &BTreeMap<String, String>) -> Result<Policy, Problem> {
        let path = |name: &str| format!("parameters[{name}]");
        let is_chosen = |name: &str, words: [&str; 2]| match parameters.get(name) {
            Some(value) if !words.contains(&value.as_str()) => Err(Problem::not_supported(path(name), value, &words)),
            value => Ok(value.is_some_and(|value| value == words[1])),
        };

        let seconds = |name: &str, default: u32| match parameters.get(name) {
            None => Ok(default),
            Some(value) => {
                let number = value.parse().ok().filter(|number| (2..=86_400).contains(number));
                number
                    .ok_or_else(|| Problem::invalid(path(name), value, "want seconds from 2 to 86400, such as \"10\""))
            }
        };

        let move_on_drain = is_chosen("moveOnDrain", ["false", "true"])?;
        if !is_chosen("standby", ["false", "true"])? {
            let stray =
                ["failover", "maxAgeSeconds", "maxLossSeconds"].into_iter().find(|it| parameters.contains_key(*it));
            return match stray {
                Some(name) => Err(Problem::new(path(name), "want standby: \"true\" beside it")),
                None => Ok(Policy { move_on_drain, standby: None }),
            };
        }

        let max_age_seconds = seconds("maxAgeSeconds", 10)?;
        let max_loss_seconds = seconds("maxLossSeconds", 60)?;
        let is_automatic = is_chosen("failover", ["Manual", "Automatic"])?;
        if is_automatic && max_loss_seconds < max_age_seconds {
            let advice = format!("want at least maxAgeSeconds ({max_age_seconds}), or a healthy copy could be too old");
            return Err(Problem::invalid(path("maxLossSeconds"), max_loss_seconds.to_string(), advice));
        }

        Ok(Policy { move_on_drain, standby: Some(StandbyPolicy { max_age_seconds, is_automatic, max_loss_seconds }) })
    }
}

impl DataRecord {
    /// What is wrong with the standby copy, if anything.
    #[must_use]
    pub fn standby_problem_kind(&self) -> Option<StandbyProblem> {
        if self.standby_problem.is_empty() {
            return None;
        }

        Some(self.standby_problem_code.unwrap_or(StandbyProblem::SyncFailed))
    }

    /// Records what is wrong with the standby copy.
    pub fn set_standby_problem(&mut self, kind: StandbyProblem, message: &str) {
        self.standby_problem_code = Some(kind);
        message.clone_into(&mut self.standby_problem);
    }

    /// Records that nothing is wrong with the standby copy.
    pub fn clear_standby_problem(&mut self) {
        self.standby_problem_code = None;
        self.standby_problem.clear();
    }

    /// Whether the complete standby copy is known to be damaged.
    #[must_use]
    pub fn is_standby_damaged(&self) -> bool {
        self.standby.as_ref().is_some_and(|copy| self.standby_damaged_on.as_ref() == Some(&copy.node))
    }

    /// The destination in which the PVC's newest backup is damaged.
    #[must_use]
    pub fn damaged_destination(&self) -> Option<&str> {
        self.backup_damaged_in.as_deref()
    }

    /// The path that the next undo exchanges. `None` if it switches the whole volume, as to a recovered one.
    #[must_use]
    pub fn path_for_undo(&self) -> Option<&str> {
        (!self.restored_path.is_empty() && self.undo_epochs.is_empty()).then_some(&self.restored_path)
    }

    /// The settings of the standby copy, if the PVC has one.
    pub fn standby_policy(&self) -> Option<StandbyPolicy> {
        self.policy?.standby
    }

    /// Whether the standby copy can be promoted automatically. The PVC's pods then run under a lease, which stops them
    /// if their node loses contact with the API servers.
    pub fn fails_over(&self) -> bool {
        self.standby_policy().is_some_and(|policy| policy.is_automatic)
    }

    /// Why no pod with the PVC `name` may be bound or started now.
    pub fn why_held(&self, name: &str) -> Option<String> {
        match &self.hold {
            Some(Hold { object, node, .. }) => {
                Some(format!("{object} is bringing the data of persistentvolumeclaim {name:?} to node {node}"))
            }
            None if self.awaits_restore => Some(format!("persistentvolumeclaim {name:?} waits for its restore")),
            None => None,
        }
    }

    /// Whether a spare copy results from a change that was lost when the datastore was restored.
    #[must_use]
    pub fn is_newer(&self, spare: &Spare) -> bool {
        // A failed undo gives old data a higher epoch.
        let has_later_epoch = spare.epoch > self.epoch && !self.undo_epochs.contains(&spare.epoch);
        has_later_epoch && spare.role == Role::SetAside && spare.until.is_none()
    }

    /// Adds a spare copy, replacing any earlier entry for the same copy.
    pub fn add_spare(&mut self, spare: Spare) {
        self.spares.retain(|other| !other.is_same_copy(&spare));
        self.spares.push(spare);
    }
}

impl Spare {
    /// Retains the copy for this many seconds of cluster uptime. With 0, the node deletes it immediately.
    pub fn keep_for(&mut self, seconds: i64, now: Time) {
        (self.until, self.remaining_seconds) = (Some(now.plus_seconds(seconds)), Some(seconds));
    }

    /// Whether both entries refer to the same files. A node has only one partial copy of a PVC.
    pub fn is_same_copy(&self, other: &Spare) -> bool {
        self.node == other.node && self.role == other.role && (self.epoch == other.epoch || self.role == Role::Partial)
    }
}

/// The suffix of a PVC's directory name. In epoch 0 it is the PVC's uid.
pub fn copy_id(uid: &str, epoch: u64) -> String {
    if epoch == 0 { uid.to_owned() } else { format!("{epoch}.{uid}") }
}

/// The uid and the epoch in a [`copy_id`].
pub fn split_copy_id(id: &str) -> (&str, u64) {
    id.split_once('.').and_then(|(epoch, uid)| Some((uid, epoch.parse().ok()?))).unwrap_or((id, 0))
}

impl PersistentVolumeClaim {
    /// The PVC's record; an empty one if it has none.
    ///
    /// # Errors
    /// If the record is unreadable.
    pub fn data(&self) -> Result<DataRecord, RecordError> {
        Ok(DataRecord::read(self.meta())?.filter(|record| record.uid == self.uid()).unwrap_or_default())
    }

    /// Changes the PVC's record.
    ///
    /// # Errors
    /// If the record is unreadable. It then stays as it is.
    pub fn change_data(&mut self, change: impl FnOnce(&mut DataRecord)) -> Result<(), RecordError> {
        let mut record = self.data()?;
        change(&mut record);
        self.set_data(record);
        Ok(())
    }

    fn set_data(&mut self, record: DataRecord) {
        DataRecord { uid: self.uid().to_owned(), ..record }.write(self.meta_mut());
    }

    /// Writes a new PVC's final uid into the record that admission created.
    ///
    /// # Errors
    /// If the record is unreadable.
    pub fn adopt_data(&mut self) -> Result<(), RecordError> {
        if let Some(record) = DataRecord::read(self.meta())? {
            self.set_data(record);
        }
        Ok(())
    }

    /// The [`copy_id`] of the PVC's directory.
    ///
    /// # Errors
    /// If the record is unreadable.
    pub fn copy_id(&self) -> Result<String, RecordError> {
        Ok(copy_id(self.uid(), self.data()?.epoch))
    }

    /// The requested size in bytes; 0 if it is invalid.
    pub fn size_bytes(&self) -> u64 {
        let size = claims::size(self).and_then(|size| size.parse::<Quantity>().ok());
        size.and_then(|size| u64::try_from(size.value_ceil()).ok()).unwrap_or(0)
    }

    /// The volume's actual capacity. It differs from the requested size until a disk has grown.
    ///
    /// # Errors
    /// If the record is unreadable.
    pub fn capacity_bytes(&self) -> Result<u64, RecordError> {
        Ok(self.data()?.disk_bytes.unwrap_or_else(|| self.size_bytes()))
    }

    /// [`Self::capacity_bytes`] as a quantity, such as `1Gi`.
    ///
    /// # Errors
    /// If the record is unreadable.
    pub fn capacity(&self) -> Result<Option<String>, RecordError> {
        Ok(match self.data()?.disk_bytes {
            Some(bytes) if bytes != self.size_bytes() => Some(Quantity::from_size(bytes).to_string()),
            _ => claims::size(self).map(str::to_owned),
        })
    }

    /// The disk size for a new copy of the PVC. A lost PVC has no disk to expand first, so it gets the requested size,
    /// unless resizing to it has already failed.
    ///
    /// # Errors
    /// If the record is unreadable.
    pub fn new_disk_bytes(&self) -> Result<u64, RecordError> {
        let may_grow = self.is_lost() && self.resize_problem().is_none();
        Ok(self.capacity_bytes()?.max(if may_grow { self.size_bytes() } else { 0 }))
    }

    /// Why the PVC cannot be resized to its current request.
    pub fn resize_problem(&self) -> Option<&str> {
        let status = self.status.as_ref()?;
        let tried = status.allocated_resources.get(claims::STORAGE).map(String::as_str);
        let failure = status.conditions.iter().find(|condition| condition.r#type == RESIZE_ERROR)?;
        (tried == claims::size(self)).then_some(&failure.message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parameters_of_a_class_are_checked() {
        let read = |text: &str| {
            let pairs = text.split_whitespace().filter_map(|pair| pair.split_once('='));
            Policy::of_parameters(&pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
        };
        assert_eq!(read("").ok(), Some(Policy::default()));

        let automatic = StandbyPolicy { max_age_seconds: 10, is_automatic: true, max_loss_seconds: 60 };
        assert_eq!(read("standby=true failover=Automatic").ok().and_then(|it| it.standby), Some(automatic));
        for (text, wrong) in [
            ("standby=yes", "standby"),
            ("failover=Automatic", "failover"),
            ("standby=true failover=auto", "failover"),
            ("standby=true maxAgeSeconds=10s", "maxAgeSeconds"),
            ("standby=true failover=Automatic maxAgeSeconds=61", "maxLossSeconds"),
        ] {
            assert_eq!(read(text).expect_err(text).path, format!("parameters[{wrong}]"));
        }
    }

    #[test]
    fn a_copy_record_is_valid_only_in_its_own_pvc() {
        let mut claim = PersistentVolumeClaim::default();
        claim.meta_mut().uid = "one".into();
        claim.change_data(|data| data.epoch = 3).expect("no record yet");
        assert_eq!(split_copy_id(&claim.copy_id().expect("a record")), ("one", 3));
        claim.meta_mut().uid = "two".into();
        assert_eq!(claim.copy_id().as_deref(), Ok("two"));
    }

    #[test]
    fn an_unreadable_record_is_neither_empty_nor_overwritten() {
        let mut claim = PersistentVolumeClaim::default();
        claim.spec.get_or_insert_default().storage_class_name = "replicated".into();
        claim.meta_mut().annotations.insert(ANNOTATION.into(), r#"{"epoch":3"#.into());
        claim.status.get_or_insert_default().capacity.insert(claims::STORAGE.into(), "2Gi".into());

        assert!(claim.copy_id().is_err());
        assert!(claim.change_data(|data| data.epoch = 4).is_err());
        assert!(claim.adopt_data().is_err());

        claim.place(Some("node-a"));
        assert_eq!(claim.meta().annotations[ANNOTATION], r#"{"epoch":3"#);
        assert_eq!(claim.status.expect("a status").capacity[claims::STORAGE], "2Gi");
    }

    #[test]
    fn a_standby_problem_is_classified_by_its_code() {
        for (json, expected) in [
            (r#"{"standbyProblem": "why", "standbyProblemCode": "FailoverHeld"}"#, Some(StandbyProblem::FailoverHeld)),
            (r#"{"standbyProblem": "why", "standbyProblemCode": "Newer"}"#, Some(StandbyProblem::SyncFailed)),
            ("{}", None),
        ] {
            let record: DataRecord = serde_json::from_str(json).expect("a record");
            assert_eq!(record.standby_problem_kind(), expected, "{json}");
        }
    }
}
