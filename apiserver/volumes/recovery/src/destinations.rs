//! What each backup destination could restore, on which machine it is, and who has its passwords.
//!
//! A destination has one repository for each namespace, and one for the cluster, which has the empty namespace here.

use std::collections::BTreeMap;

use minipod_api_types::ClusterView;
use minipod_proto::{
    Kind,
    data_kinds::{
        BackupDestination, BackupPlan, DestinationContents, DestinationSpec, IntactBackup, PASSWORD_EXPORTS,
        PLAN_KINDS, SECRETS_NAMESPACE, password_secret,
    },
    v1::{ObjectMeta, Time},
};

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
    /// See [`password_exports`].
    exports: Option<BTreeMap<String, Time>>,
}

/// Whether somebody has a password outside the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum PasswordState {
    Exported,
    /// An earlier release has created the password, and has not recorded its use.
    Unknown,
    NeverExported,
}

/// What was last seen at a destination's present address. Empty if nothing was.
#[must_use]
pub fn contents_of(destination: &BackupDestination) -> DestinationContents {
    let address = destination.spec.address();
    let seen = destination.care().contents.filter(|contents| contents.address == address);

    seen.unwrap_or(DestinationContents { address, ..DestinationContents::default() })
}

/// When a user last printed or supplied each password of a destination, by namespace. `secret` is the metadata of its
/// password Secret. `None` if nothing has recorded that.
fn password_exports(secret: &ObjectMeta) -> Option<BTreeMap<String, Time>> {
    serde_json::from_str(secret.annotations.get(PASSWORD_EXPORTS)?).ok()
}

/// Records in a password Secret's metadata that a user has the password of `namespace`. Forgets deleted namespaces.
pub fn record_password_export(view: &dyn ClusterView, secret: &mut ObjectMeta, namespace: &str, now: Time) {
    // Somebody may have saved the other passwords before the record began.
    let mut exports = password_exports(secret).unwrap_or_else(|| BTreeMap::from([(OLDER_PASSWORD.to_owned(), now)]));
    exports.retain(|key, _| key.is_empty() || key == OLDER_PASSWORD || view.get(Kind::Namespace, key).is_some());
    exports.insert(namespace.to_owned(), now);

    secret.annotations.insert(PASSWORD_EXPORTS.to_owned(), serde_json::json!(exports).to_string());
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

        Destination {
            contents: contents_of(&stored),
            damage: stored.care().damage,
            exports: secret.and_then(|secret| password_exports(secret.meta())),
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

    /// Whether enough is known to blame this destination for a gap in a namespace. After an upgrade, that takes a
    /// backup or a daily check, and a current agent on the destination's node.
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
