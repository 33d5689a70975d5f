//! Where the volumes and the mounted paths of a project are. [`crate::data_decision`] works out a [`DataLayout`], and
//! the translation follows it. `docs/guides/compose-data.md` describes the places.

mod path_names;
mod record;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

pub use minipod_proto::host_paths::PROJECT_PATHS_CLAIM;
pub(crate) use path_names::joined;
pub use path_names::{PathNames, PathOrigin, normalized};
pub use record::{DataRecord, MountPlace, PathKind, ProjectTree, RecordedMount};

use crate::names::{label_of, mount_name, object_name};

/// An empty PersistentVolumeClaim (PVC) that pins services with host paths to one node. `minipod_volume_binding`
/// recognizes it by this name and never moves it to another node.
pub const NODE_CLAIM: &str = "node-paths";
/// The Secret in which `up` saves the Compose files and `.env`.
pub const SAVED_FILES_SECRET: &str = "minipod.compose-files";
/// The PVC that holds the uploaded files of a project. Further ones have a suffix.
pub const TREE_CLAIM: &str = "project-files";
/// The path of the project directory in that PVC.
pub(crate) const TREE_DIRECTORY: &str = "project";
/// The directory of that PVC in which each singly mounted file has a directory of its own. Only directories can be
/// exported.
pub const SINGLE_FILES: &str = "single-files";
/// How the name of a PVC begins that stands for a path of `x-minipod.data.backup`.
pub const HOST_PATH_CLAIM_PREFIX: &str = "host-path";
/// The annotation of a PVC for an image's `VOLUME`: the name of its service.
pub const IMAGE_VOLUME_OF: &str = "compose.minipod.dev/image-volume-of";
/// The label that holds a node's name.
pub const NODE_LABEL: &str = "kubernetes.io/hostname";

const SYSTEM_PATHS: [&str; 9] = [
    "/dev",
    "/etc/localtime",
    "/etc/timezone",
    "/lib/modules",
    "/proc",
    "/run",
    "/sys",
    "/usr/share/zoneinfo",
    "/var/run",
];

/// Where the volumes and the mounted paths of a project are. The default knows no places. The translation then gives
/// each directory a PVC of its own.
#[derive(Debug, Clone, Default)]
pub struct DataLayout {
    /// Whether it was decided for a cluster.
    pub is_decided: bool,
    /// Whether `up` runs in the directory that pods mount.
    pub is_at_home: bool,
    /// The bind mounts of the active services, and then their `configs` that could be real files.
    pub mounts: Vec<PlacedMount>,
    /// What to store before pods start. It also has the mounts of earlier runs.
    pub record: DataRecord,
    /// What to upload before pods start.
    pub uploads: Vec<TreeUpload>,
    /// The directories of this machine to create before pods start. No earlier `up` has seen them.
    pub missing_directories: BTreeSet<PathBuf>,
    /// The host paths outside the project directory that backups include.
    pub backed_up: Vec<BackedUpPath>,
    /// The PVCs of the project's own named volumes, by key.
    pub volume_claims: BTreeMap<String, String>,
    /// The state of the cluster on which the decision rests.
    pub cluster: ClusterData,
}

/// A bind mount of an active service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlacedMount {
    /// The name of the service in the file.
    pub service: String,
    /// The path in the container.
    pub target: String,
    /// The absolute path that the file means on this machine.
    pub source: PathBuf,
    /// The path for messages, such as `./data`.
    pub shown: String,
    /// Whether the mount has `ro`.
    pub is_read_only: bool,
    /// Where the service finds the files.
    pub place: MountPlace,
    /// See [`RecordedMount::kind`].
    pub kind: Option<PathKind>,
    /// See [`RecordedMount::is_real_file`].
    pub is_real_file: bool,
    /// Whether it is an entry of the service's `configs`.
    pub is_config: bool,
}

/// A file or directory of this machine that goes into a PVC.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TreeUpload {
    /// The absolute path on this machine.
    pub source: PathBuf,
    /// The name of the PVC.
    pub claim: String,
    /// The path in the PVC.
    pub sub_path: PathBuf,
    /// Whether the PVC already has paths below it. They stay as they are.
    pub surrounds_data: bool,
}

/// An entry of `x-minipod.data.backup`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackedUpPath {
    /// The PVC that stands for it.
    pub claim: String,
    /// The node that has it.
    pub node: String,
    /// The absolute path on the node.
    pub path: PathBuf,
}

/// What the cluster has.
#[derive(Debug, Clone, Default)]
pub struct ClusterData {
    /// The nodes by name. Empty if the user may not list them.
    pub nodes: BTreeMap<String, NodeFacts>,
    /// The node that has this machine's project directory.
    pub this_node: Option<String>,
    /// All PVCs of the namespace by name.
    pub claims: BTreeMap<String, StoredClaim>,
    /// The project's workloads, each with the PVCs that it references.
    pub workloads: BTreeMap<String, BTreeSet<String>>,
}

/// What placing data needs to know about a node.
#[derive(Debug, Clone, Default)]
pub struct NodeFacts {
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// It is ready, and no cordon or taint keeps pods away.
    pub accepts_pods: bool,
    /// Its allocatable memory.
    pub memory_bytes: u64,
}

/// An existing PVC.
#[derive(Debug, Clone, Default)]
pub struct StoredClaim {
    /// Whether it has the project's label.
    pub is_of_project: bool,
    /// The node that has its directory.
    pub node: Option<String>,
    /// The node that `up` asked for when it created the PVC.
    pub initial_node: Option<String>,
    /// The directory whose entries it stands for, if it stands for host paths.
    pub root: Option<PathBuf>,
    /// The [identity](crate::DeclaredClaim::Named) of the named volume for which it was created.
    pub volume_identity: Option<String>,
}

/// The PVC of a service's anonymous volume at a path of its container.
#[must_use]
pub fn anonymous_claim(service: &str, target: &str) -> String {
    mount_name(&object_name(service), target)
}

/// Whether a host path exists on every node and holds no application data.
#[must_use]
pub fn is_system_path(path: &Path) -> bool {
    SYSTEM_PATHS.iter().any(|system| path.starts_with(system))
}

impl DataLayout {
    /// The bind mount of a service at a path of its container.
    #[must_use]
    pub fn mount_at(&self, service: &str, target: &str) -> Option<&PlacedMount> {
        self.mounts.iter().find(|mount| mount.service == service && mount.target == target)
    }

    /// The node that new absolute paths mean: the one with the project directory.
    #[must_use]
    pub fn node_for_absolute_paths(&self) -> Option<&str> {
        self.record.local_directory().map(|(node, _)| node).or(self.cluster.usable_this_node())
    }

    /// The PVC of one of the project's own named volumes.
    #[must_use]
    pub fn claim_of_volume(&self, key: &str) -> String {
        self.volume_claims.get(key).cloned().unwrap_or_else(|| label_of(&[key]))
    }
}

impl ClusterData {
    /// The node that has the directory of a PVC.
    #[must_use]
    pub fn node_of_claim(&self, claim: &str) -> Option<&str> {
        self.claims.get(claim)?.node.as_deref()
    }

    /// Whether a node is known to take new pods.
    pub(crate) fn accepts_pods(&self, node: &str) -> bool {
        self.nodes.get(node).is_some_and(|facts| facts.accepts_pods)
    }

    /// Whether a node is known to take no new pods.
    #[must_use]
    pub fn refuses_pods(&self, node: &str) -> bool {
        !self.nodes.is_empty() && !self.accepts_pods(node)
    }

    /// [`Self::this_node`], unless it is known to take no pods.
    pub(crate) fn usable_this_node(&self) -> Option<&str> {
        self.this_node.as_deref().filter(|node| !self.refuses_pods(node))
    }

    /// Whether a node selector may match a node. Of a node that the user cannot read, only the name is compared.
    pub(crate) fn may_match(&self, selector: &BTreeMap<String, String>, node: &str) -> bool {
        match self.nodes.get(node) {
            Some(facts) => selector.iter().all(|(label, value)| facts.labels.get(label) == Some(value)),
            None => selector.get(NODE_LABEL).is_none_or(|named| named == node),
        }
    }
}
