//! The kinds with which users move, back up and restore the data of claims, as Rust types.
//! `libs/kube-schema/own/volumes.proto` describes each field.
#![allow(missing_docs, reason = "volumes.proto describes the fields")]

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{
    Kind,
    v1::{LabelSelector, Object, ObjectMeta, Time},
};

/// The kinds of backup plans.
pub const PLAN_KINDS: [Kind; 2] = [Kind::BackupPlan, Kind::ClusterBackupPlan];
/// The annotation of a backup plan with its [`Author`] as JSON. Only the API server writes it.
pub const AUTHOR: &str = "minipod.dev/author";
/// The label of a VolumeMove that the API server has created. Its value is [`DRAIN`] or [`FAILOVER`].
pub const CAUSE: &str = "minipod.dev/cause";
pub const DRAIN: &str = "drain";
pub const FAILOVER: &str = "failover";
/// The namespace of the Secrets of all destinations.
pub const SECRETS_NAMESPACE: &str = "kube-system";
/// The key of the password in the Secret [`password_secret`].
pub const PASSWORD_KEY: &str = "password";
/// The keys in the Secret of an S3 destination. The last one is optional.
pub const S3_KEYS: [&str; 3] = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "ca.crt"];
/// The files of a backup: a namespace's objects as JSON, one a line, and the cluster's store, keys and passwords.
pub const OBJECTS_FILE: &str = "objects.jsonl";
pub const STORE_FILE: &str = "store.db";
pub const KEYS_FILE: &str = "store.db.keys";
pub const PASSWORDS_FILE: &str = "passwords.txt";

/// The name of the Secret with a destination's password.
pub fn password_secret(destination: &str) -> String {
    format!("backup-password-{destination}")
}

/// An object of one of these kinds.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct Typed<Spec, Status> {
    pub metadata: ObjectMeta,
    pub spec: Spec,
    pub status: Status,
}

impl<Spec: DeserializeOwned + Default, Status: DeserializeOwned + Default> Typed<Spec, Status> {
    /// `None` if the object is no valid document.
    pub fn read(object: &Object) -> Option<Self> {
        object.as_document()?.read().ok()
    }
}

/// A new object of one of these kinds.
pub fn new_object(kind: Kind, metadata: &ObjectMeta, spec: &impl Serialize) -> Object {
    let mut document = crate::v1::Document::empty(kind);
    document.set_content(serde_json::json!({"spec": spec}));
    document.metadata = Some(metadata.clone());
    document.into()
}

pub type VolumeMove = Typed<MoveSpec, Progress>;
pub type VolumeRestore = Typed<RestoreSpec, Progress>;
pub type BackupDestination = Typed<DestinationSpec, ()>;
/// A BackupPlan, or a ClusterBackupPlan if it has no namespace.
pub type BackupPlan = Typed<PlanSpec, PlanStatus>;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct MoveSpec {
    pub claim: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub node: String,
    pub promote: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RestoreSpec {
    pub destination: String,
    pub backup: String,
    pub claims: Vec<RestoredClaim>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub node: String,
    pub overwrite: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RestoredClaim {
    pub name: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub from: String,
}

impl RestoredClaim {
    /// The name of the claim in the backup.
    pub fn source(&self) -> &str {
        if self.from.is_empty() { &self.name } else { &self.from }
    }
}

/// The status of a VolumeMove or a VolumeRestore.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Progress {
    pub phase: Phase,
    pub message: String,
    pub claims: Vec<String>,
    pub from_node: String,
    pub to_node: String,
    pub done_bytes: u64,
    pub total_bytes: u64,
    pub pause_milliseconds: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub finished_at: Option<Time>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// The work has not begun, or waits for something that the message names.
    #[default]
    Waiting,
    Copying,
    /// The pods end, and the rest is copied.
    Switching,
    /// The data has its new place, and the pods start.
    Starting,
    Succeeded,
    Failed,
}

impl Phase {
    pub fn is_finished(self) -> bool {
        matches!(self, Phase::Succeeded | Phase::Failed)
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DestinationSpec {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub directory: Option<DirectorySpec>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub s3: Option<S3Spec>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DirectorySpec {
    pub node: String,
    pub path: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct S3Spec {
    pub endpoint: String,
    pub region: String,
    pub bucket: String,
    pub prefix: String,
    pub secret_name: String,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct PlanSpec {
    pub destination: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub claims: Vec<String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub schedule: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time_zone: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub overdue_seconds: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_pause_seconds: Option<u32>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub hooks: Vec<Hook>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Hook {
    pub selector: LabelSelector,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub container: String,
    pub command: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout_seconds: Option<u32>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct PlanStatus {
    pub phase: Phase,
    pub message: String,
    pub done_bytes: u64,
    pub total_bytes: u64,
    pub observed_generation: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub due_at: Option<Time>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub finished_at: Option<Time>,
    pub failures: u32,
    pub last_failure: String,
    pub last_backup: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_backup_at: Option<Time>,
    pub warnings: Vec<String>,
}

/// The user whose rights a backup has: the last one who has changed the plan's spec.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Author {
    pub name: String,
    pub groups: Vec<String>,
}

impl BackupPlan {
    pub fn kind(&self) -> Kind {
        if self.metadata.namespace.is_empty() { Kind::ClusterBackupPlan } else { Kind::BackupPlan }
    }

    pub fn author(&self) -> Option<Author> {
        serde_json::from_str(self.metadata.annotations.get(AUTHOR)?).ok()
    }

    /// The time after which the plan's next backup counts as overdue. `None` for a plan without a schedule.
    pub fn overdue_at(&self) -> Option<Time> {
        let due = self.status.due_at.filter(|_| !self.spec.schedule.is_empty())?;
        Some(due.plus_seconds(self.spec.overdue_seconds.unwrap_or(3_600).into()))
    }

    pub fn is_overdue(&self, now: Time) -> bool {
        self.overdue_at().is_some_and(|at| at.unix_ms() < now.unix_ms())
    }
}
