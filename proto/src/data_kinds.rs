//! Rust types for the kinds that move, back up and restore PVC data. `libs/kube-schema/own/volumes.proto` describes
//! each field.
//!
//! A *plan* specifies what to back up and when. A *destination* is a node directory or S3 bucket with one backup
//! repository per namespace and one for the cluster, and *care* is its daily maintenance. A move can also *promote* a
//! PVC's *standby* copy, an asynchronous replica on a second node.
#![allow(missing_docs, reason = "volumes.proto describes the fields")]

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{
    Kind,
    annotation_record::{AnnotationRecord, RecordError},
    error_reason::ErrorReason,
    v1::{BackupSummary, LabelSelector, Object, ObjectMeta, Time, backup_summary},
};

/// The kinds of backup plans.
pub const PLAN_KINDS: [Kind; 2] = [Kind::BackupPlan, Kind::ClusterBackupPlan];
/// The annotation of a backup plan with its [`Author`] as JSON. Only the API server writes it.
pub const AUTHOR: &str = "minipod.dev/author";
/// The BackupDestination annotation with its maintenance record ([`CareRecord`]) as JSON.
pub const CARE: &str = "minipod.dev/care";
/// The label of a VolumeMove that the API server has created. Its value is [`DRAIN`] or [`FAILOVER`].
pub const CAUSE: &str = "minipod.dev/cause";
pub const DRAIN: &str = "drain";
pub const FAILOVER: &str = "failover";
/// The annotation with the [`RestoreSet`] of a VolumeRestore, as `ID/SIZE`.
pub const RESTORE_SET: &str = "minipod.dev/restore-set";
/// The annotation of a successful VolumeMove or VolumeRestore with a warning about the node that has the data now.
pub const PLACEMENT_WARNING: &str = "minipod.dev/placement-warning";
/// The number of backups retained by a schedule that specifies no retention.
pub const DEFAULT_KEEP: u32 = 7;
/// Upper limits for a plan's retention counts, pod freeze time and hook timeout.
pub const MAX_KEEP: u32 = 10_000;
pub const MAX_PAUSE_SECONDS: u32 = 3_600;
pub const MAX_HOOK_SECONDS: u32 = 86_400;
/// The maximum length of each hook list.
pub const MAX_HOOKS: usize = 100;
/// The namespace that holds every destination's Secrets.
pub const SECRETS_NAMESPACE: &str = "kube-system";
/// The password's key in the Secret [`password_secret`].
pub const PASSWORD_KEY: &str = "password";
/// The key in that Secret with the passwords of individual namespaces, one per line. A destination that has this key
/// and no [`PASSWORD_KEY`] is read-only, and restores only those namespaces.
pub const NAMESPACE_PASSWORDS_KEY: &str = "namespace-passwords";
/// The annotation of that Secret with a JSON map from each password that a user has printed or supplied to the time of
/// that event. The keys are namespaces, and the empty key is the cluster password.
pub const PASSWORD_EXPORTS: &str = "minipod.dev/password-exports";
/// The keys in the Secret of an S3 destination. The last one is optional.
pub const S3_KEYS: [&str; 3] = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "ca.crt"];
/// An additional optional key in that Secret, for temporary credentials.
pub const S3_TOKEN_KEY: &str = "AWS_SESSION_TOKEN";
/// The files of a backup: a namespace's objects as JSON, one per line, and the cluster's datastore, keys and passwords.
pub const OBJECTS_FILE: &str = "objects.jsonl";
pub const STORE_FILE: &str = "store.db";
pub const KEYS_FILE: &str = "store.db.keys";
pub const PASSWORDS_FILE: &str = "passwords.txt";

/// The name of the Secret with a destination's password.
pub fn password_secret(destination: &str) -> String {
    format!("backup-password-{destination}")
}

/// Finds a destination by name. If the cluster has only one, `default` also matches it, because a tenant may lack
/// permission to list destinations.
pub fn find_destination<'a, T>(all: &'a [T], name: &str, name_of: impl Fn(&T) -> &str) -> Option<&'a T> {
    all.iter().find(|destination| name_of(destination) == name || (name == "default" && all.len() == 1))
}

/// The `minictl backup` flag that selects a namespace, or the whole cluster if `namespace` is empty.
pub fn scope_option(namespace: &str) -> String {
    if namespace.is_empty() { "--cluster".to_owned() } else { format!("-n {namespace}") }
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
    /// `None` unless the object has valid JSON content for this type.
    pub fn read(object: &Object) -> Option<Self> {
        object.as_document()?.read().ok()
    }
}

/// A new JSON-encoded object with this spec. The kind need not be one of this module.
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
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub whole_app: bool,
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
    #[serde(skip_serializing_if = "String::is_empty")]
    pub from_namespace: String,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub undo: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub path: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RestoredClaim {
    pub name: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub from: String,
}

/// The VolumeRestores of one app, which switch their PVCs at the same time. Each has the annotation [`RESTORE_SET`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoreSet {
    pub id: String,
    /// The number of VolumeRestores.
    pub size: usize,
}

impl RestoreSet {
    /// The set to which a VolumeRestore belongs, if any.
    pub fn of(meta: &ObjectMeta) -> Option<RestoreSet> {
        let (id, size) = meta.annotations.get(RESTORE_SET)?.split_once('/')?;
        Some(RestoreSet { id: id.to_owned(), size: size.parse().ok()? })
    }

    /// Makes a VolumeRestore a member.
    pub fn write_to(&self, meta: &mut ObjectMeta) {
        meta.annotations.insert(RESTORE_SET.to_owned(), format!("{}/{}", self.id, self.size));
    }
}

impl RestoredClaim {
    /// The name of the PVC in the backup.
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
    #[serde(skip_serializing_if = "Option::is_none")]
    pub data_time: Option<Time>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub newer_standby: Option<String>,
    /// The [`ErrorReason::name`] of a failure, if it has one.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub reason: String,
}

impl Progress {
    /// Whether a failed move found no target node.
    #[must_use]
    pub fn no_node_fits(&self) -> bool {
        self.reason == ErrorReason::NoNodeFits.name()
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// The operation has not started or is blocked; the message says why.
    #[default]
    Waiting,
    Copying,
    /// The pods are stopped, and the remaining data is copied.
    Switching,
    /// The data is at its new location, and the pods are starting.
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
#[serde(default, rename_all = "camelCase")]
pub struct DestinationSpec {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub directory: Option<DirectorySpec>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub s3: Option<S3Spec>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub namespaces: Vec<String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub namespace_limit: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub bytes_per_second: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub verify: Option<bool>,
}

impl DestinationSpec {
    /// Whether a namespace's plans may write here. An empty namespace means the cluster.
    pub fn admits(&self, namespace: &str) -> bool {
        namespace.is_empty() || self.namespaces.is_empty() || self.namespaces.iter().any(|name| name == namespace)
    }

    /// The directory or the bucket as a single string. Destinations with the same address have the same files.
    pub fn address(&self) -> String {
        let parts = match (&self.directory, &self.s3) {
            (Some(directory), _) => vec![&directory.node, &directory.path],
            (None, s3) => s3.iter().flat_map(|s3| [&s3.endpoint, &s3.bucket, &s3.prefix]).collect(),
        };
        Vec::from_iter(parts.into_iter().map(|part| part.trim_matches('/'))).join("/")
    }
}

/// The results of a destination's daily maintenance, which verifies backups and frees space.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct CareRecord {
    /// The destination's uid. A record that was copied from another destination has no effect.
    pub uid: String,
    /// When the last maintenance run finished.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cared_at: Option<Time>,
    /// When maintenance last verified part of the stored data.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub verified_at: Option<Time>,
    /// The stored files are divided into 256 parts by the first byte of their hash. The next maintenance run begins
    /// with this part.
    pub next_part: u8,
    /// For each repository whose maintenance has failed, the number of parts before `next_part` that are not read yet.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub unread_parts: BTreeMap<String, u16>,
    /// The size of all repositories at the last maintenance run.
    pub used_bytes: u64,
    /// Why the last maintenance run failed.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub problem: String,
    /// For each damaged repository, a message that lists the affected backups. The empty key is the cluster's
    /// repository.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub damage: BTreeMap<String, String>,
    /// The intact backups that the API server has last seen in the destination.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub contents: Option<DestinationContents>,
}

impl AnnotationRecord for CareRecord {
    const KEY: &'static str = CARE;
}

/// What a destination could restore.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct DestinationContents {
    /// The [`DestinationSpec::address`] at which the backups were seen. They do not count for any other.
    pub address: String,
    /// The type of a directory's file system, such as `ext4` or `nfs4`. `None` if its node has not reported it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub file_system: Option<String>,
    /// By namespace. The empty key is the cluster's repository.
    pub repositories: BTreeMap<String, RepositoryContents>,
}

/// What one repository could restore.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RepositoryContents {
    /// The backups that have the newest intact copy of something, the newest first.
    pub backups: Vec<IntactBackup>,
}

/// The parts of a backup that have no known damage, and that no newer backup has.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct IntactBackup {
    pub name: String,
    /// When the backup began.
    pub time: Time,
    /// Whether it has all objects of its namespace, or the cluster's datastore.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_objects: bool,
    /// The uids of the PVCs.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub claims: Vec<String>,
    /// The ids of the versions of cluster images.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub images: Vec<String>,
    /// When a check last read all of its data.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub verified_at: Option<Time>,
    /// When a check last read a part of the repository's data.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sampled_at: Option<Time>,
}

impl BackupDestination {
    /// The destination's maintenance record; empty if it has none.
    ///
    /// # Errors
    /// If the record is unreadable.
    pub fn care(&self) -> Result<CareRecord, RecordError> {
        Ok(CareRecord::read(&self.metadata)?.filter(|record| record.uid == self.metadata.uid).unwrap_or_default())
    }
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
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub host_style: bool,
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
    pub keep_daily: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_weekly: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_monthly: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub overdue_seconds: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_pause_seconds: Option<u32>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub hooks: Vec<Hook>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub after_hooks: Vec<Hook>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub exclude: Vec<Exclusion>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub suspend: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Exclusion {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub claim: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub path: String,
}

impl PlanSpec {
    /// The exclusions that apply to a PVC, or to the whole namespace if `claim` is empty.
    fn exclusions<'a>(&'a self, namespace: &'a str, claim: &'a str) -> impl Iterator<Item = &'a Exclusion> {
        let fits = |wanted: &str, name: &str| wanted.is_empty() || wanted == name;
        self.exclude.iter().filter(move |rule| fits(&rule.namespace, namespace) && fits(&rule.claim, claim))
    }

    /// Whether the plan excludes an entire PVC, or the whole namespace if `claim` is empty.
    pub fn excludes(&self, namespace: &str, claim: &str) -> bool {
        self.exclusions(namespace, claim).any(|rule| rule.path.is_empty())
    }

    /// The path patterns that the plan excludes from a PVC.
    pub fn excluded_paths(&self, namespace: &str, claim: &str) -> Vec<String> {
        self.exclusions(namespace, claim).map(|rule| rule.path.clone()).filter(|path| !path.is_empty()).collect()
    }
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Hook {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub namespace: String,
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
    #[serde(skip_serializing_if = "String::is_empty")]
    pub unfinished: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unfinished_at: Option<Time>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub too_slow: Vec<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub awaits_claims: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub too_slow_at: Option<Time>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub restored_from: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unknown_claims: Vec<String>,
    /// Whether the backup of a trial has saved what it can while the app runs.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub awaits_stop: bool,
}

/// The user whose permissions a backup runs with: the last one to change the plan's spec.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Author {
    pub name: String,
    pub groups: Vec<String>,
    /// The uid, for a service account. A re-created account with the same name is a different author.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub uid: String,
}

impl AnnotationRecord for Author {
    const KEY: &'static str = AUTHOR;
}

impl BackupPlan {
    pub fn kind(&self) -> Kind {
        if self.metadata.namespace.is_empty() { Kind::ClusterBackupPlan } else { Kind::BackupPlan }
    }

    /// # Errors
    /// If the record is unreadable.
    pub fn author(&self) -> Result<Option<Author>, RecordError> {
        Author::read(&self.metadata)
    }

    /// Whether the plan's author expects this PVC in its backups.
    pub fn covers(&self, claim: &ObjectMeta) -> bool {
        ["", claim.namespace.as_str()].contains(&self.metadata.namespace.as_str())
            && (self.spec.claims.is_empty() || self.spec.claims.contains(&claim.name))
            && !self.spec.excludes(&claim.namespace, &claim.name)
            && claim.controller().is_none_or(|owner| owner.kind != Kind::Pod.name())
    }

    /// Why the plan cannot use its destination. `all` lists the cluster's destinations.
    pub fn destination_obstacle(&self, all: &[BackupDestination]) -> Option<String> {
        let name = &self.spec.destination;
        match find_destination(all, name, |destination| &destination.metadata.name) {
            None => Some(format!("destination {name:?} does not exist")),
            Some(found) if found.spec.admits(&self.metadata.namespace) => None,
            Some(_) => Some(format!("destination {name:?} is only for other namespaces")),
        }
    }

    /// The time after which the plan's next backup counts as overdue. `None` for a plan without an active schedule.
    pub fn overdue_at(&self) -> Option<Time> {
        let due = self.status.due_at.filter(|_| !self.spec.schedule.is_empty() && !self.spec.suspend)?;
        Some(due.plus_seconds(self.spec.overdue_seconds.unwrap_or(3_600).into()))
    }

    pub fn is_overdue(&self, now: Time) -> bool {
        self.overdue_at().is_some_and(|at| at.unix_ms() < now.unix_ms())
    }
}

impl BackupSummary {
    /// Whether a part of the backup is known to be damaged.
    pub fn is_damaged(&self) -> bool {
        !self.damage.is_empty()
            || !self.damaged_namespaces.is_empty()
            || self.claims.iter().any(|claim| !claim.damage.is_empty())
    }

    /// Whether the backup contains everything its plan specified, with no known damage.
    pub fn is_complete(&self) -> bool {
        // In earlier releases, this flag is the only sign that a namespace failed in a cluster backup.
        let lacks_namespace = self.is_partial && self.plan.starts_with(Kind::ClusterBackupPlan.name());
        self.missing.is_empty() && !lacks_namespace && !self.is_damaged()
    }
}

/// The newest copy of a PVC without known damage, with its backup. `all` must be in the order that the API server
/// returned.
pub fn newest_good_copy<'a>(
    all: &'a [BackupSummary],
    claim: &str,
) -> Option<(&'a BackupSummary, &'a backup_summary::Claim)> {
    let copies = all.iter().flat_map(|backup| backup.claims.iter().map(move |copy| (backup, copy)));
    copies.filter(|(_, copy)| copy.name == claim && copy.damage.is_empty()).max_by_key(|(_, copy)| copy.sequence)
}
