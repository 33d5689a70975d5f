//! What each backup destination could restore, on which machine it is, and who has its passwords.
//!
//! A destination has one repository for each namespace, and one for the cluster, which has the empty namespace here.

use std::collections::BTreeMap;

use minipod_api_types::ClusterView;
use minipod_proto::{
    Kind,
    annotation_record::{AnnotationRecord, RecordError},
    data_kinds::{
        BackupDestination, BackupPlan, CareRecord, DestinationContents, DestinationSpec, IntactBackup,
        PASSWORD_EXPORTS, PLAN_KINDS, SECRETS_NAMESPACE, password_secret,
    },
    v1::{ObjectMeta, Time},
};
use serde::{Deserialize, Serialize};

/// The file systems that keep their files on another machine, as /proc/mounts names them.
const NETWORK_FILE_SYSTEMS: [&str; 17] = [
    "9p",
    "afs",
    "ceph",
    "cifs",
    "davfs",
    "fuse.ceph-fuse",
    "fuse.gcsfuse",
    "fuse.glusterfs",
    "fuse.juicefs",
    "fuse.rclone",
    "fuse.s3fs",
    "fuse.sshfs",
    "glusterfs",
    "lustre",
    "nfs",
    "nfs4",
    "smb3",
];

/// A key among the password exports, which is no valid namespace. It marks a password that is older than their record.
const OLDER_PASSWORD: &str = "*";

/// A BackupDestination, with what the API server has observed in it.
pub(crate) struct Destination {
    pub name: String,
    pub spec: DestinationSpec,
    contents: DestinationContents,
    /// A message for each repository with damage.
    damage: BTreeMap<String, String>,
    /// Set if nothing is known of the contents, because their record is unreadable.
    pub unreadable: Option<RecordError>,
    /// See [`PasswordExports`]. `None` if that record is absent or unreadable.
    exports: Option<BTreeMap<String, Time>>,
}

/// Whether somebody has a password outside the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum PasswordState {
    Exported,
    /// No readable record covers the whole life of the password.
    Unknown,
    NeverExported,
}

/// The record on a destination's password Secret: when a user last printed or supplied each password, by namespace.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct PasswordExports(BTreeMap<String, Time>);

impl AnnotationRecord for PasswordExports {
    const KEY: &'static str = PASSWORD_EXPORTS;
}

/// What `record` has last seen at the destination's present address. Empty if nothing was.
#[must_use]
pub fn contents_of(destination: &DestinationSpec, record: &CareRecord) -> DestinationContents {
    let address = destination.address();
    let seen = record.contents.as_ref().filter(|contents| contents.address == address);

    seen.cloned().unwrap_or(DestinationContents { address, ..DestinationContents::default() })
}

/// Records in a password Secret's metadata that a user has the password of `namespace`. Forgets deleted namespaces.
///
/// # Errors
/// If the record is unreadable. It then stays as it is.
pub fn record_password_export(
    view: &dyn ClusterView,
    secret: &mut ObjectMeta,
    namespace: &str,
    now: Time,
) -> Result<(), RecordError> {
    let mut exports = match PasswordExports::read(secret)? {
        Some(PasswordExports(exports)) => exports,
        // Somebody may have saved the other passwords before the record began.
        None => BTreeMap::from([(OLDER_PASSWORD.to_owned(), now)]),
    };
    exports.retain(|key, _| key.is_empty() || key == OLDER_PASSWORD || view.get(Kind::Namespace, key).is_some());
    exports.insert(namespace.to_owned(), now);

    PasswordExports(exports).write(secret);
    Ok(())
}

/// The plans of a namespace and of the cluster that have a schedule, or all such plans if `namespace` is empty.
pub(crate) fn schedules(view: &dyn ClusterView, namespace: &str) -> Vec<BackupPlan> {
    let objects =
        PLAN_KINDS.into_iter().flat_map(|kind| view.list(kind, if kind.namespaced() { namespace } else { "" }));
    let plans = objects.filter_map(|object| BackupPlan::read(&object));

    plans.filter(|plan| !plan.spec.schedule.is_empty()).collect()
}

impl Destination {
    pub fn list(view: &dyn ClusterView) -> Vec<Destination> {
        let objects = view.list(Kind::BackupDestination, "");
        let stored = objects.iter().filter_map(|object| BackupDestination::read(object));

        stored.map(|stored| Destination::new(view, stored)).collect()
    }

    fn new(view: &dyn ClusterView, stored: BackupDestination) -> Destination {
        let secret = view.get(Kind::Secret, &format!("{SECRETS_NAMESPACE}/{}", password_secret(&stored.metadata.name)));
        let exports = match secret.map(|secret| PasswordExports::read(secret.meta())) {
            Some(Ok(Some(PasswordExports(exports)))) => Some(exports),
            None | Some(Ok(None) | Err(_)) => None,
        };
        let (record, unreadable) = match stored.care() {
            Ok(record) => (record, None),
            Err(error) => (CareRecord::default(), Some(error)),
        };

        Destination {
            contents: contents_of(&stored.spec, &record),
            damage: record.damage,
            unreadable,
            exports,
            name: stored.metadata.name,
            spec: stored.spec,
        }
    }

    /// The node whose loss destroys the backups. `None` for a bucket or a network share.
    pub fn node(&self) -> Option<&str> {
        let file_system = self.contents.file_system.as_deref();
        if file_system.is_some_and(|kind| NETWORK_FILE_SYSTEMS.contains(&kind)) {
            return None;
        }

        self.spec.directory.as_ref().map(|directory| directory.node.as_str())
    }

    /// Whether the loss of this node destroys the backups.
    pub fn is_on(&self, node: Option<&str>) -> bool {
        node.is_some() && self.node() == node
    }

    /// Whether enough is known to blame this destination for a gap in a namespace. That takes a backup or a
    /// daily check.
    pub fn is_observed(&self, namespace: &str) -> bool {
        let knows_machine = self.spec.directory.is_none() || self.contents.file_system.is_some();

        knows_machine && [namespace, ""].iter().all(|name| self.contents.repositories.contains_key(*name))
    }

    /// The intact backups in a repository, the newest first.
    pub fn backups(&self, namespace: &str) -> &[IntactBackup] {
        self.contents.repositories.get(namespace).map_or(&[], |repository| &repository.backups)
    }

    pub fn has_damage(&self, namespace: &str) -> bool {
        self.damage.contains_key(namespace)
    }

    pub fn password_exported_at(&self, namespace: &str) -> Option<Time> {
        self.exports.as_ref()?.get(namespace).copied()
    }

    /// The cluster password opens all repositories.
    pub fn password_state(&self, namespace: &str) -> PasswordState {
        match &self.exports {
            Some(exports) if exports.contains_key("") || exports.contains_key(namespace) => PasswordState::Exported,
            Some(exports) if !exports.contains_key(OLDER_PASSWORD) => PasswordState::NeverExported,
            _ => PasswordState::Unknown,
        }
    }
}
