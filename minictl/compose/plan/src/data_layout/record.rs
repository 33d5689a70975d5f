//! The stored record of where a project's bind mounts are. Later runs of `up` follow it, wherever they run. It has
//! neither the project's name nor any UID, so it stays valid after a restore.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::path_names::{PathNames, joined};

/// Where a project's bind mounts are.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct DataRecord {
    /// The node on which new PVCs start.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub home_node: Option<String>,
    /// Where new mounts go. `None` until a mount needs it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tree: Option<ProjectTree>,
    /// The mounts of all services that the project has had.
    pub mounts: Vec<RecordedMount>,
}

/// Where the files of a project directory are.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "mode", rename_all = "camelCase")]
pub enum ProjectTree {
    /// Pods mount the project directory itself.
    Local {
        /// The node that has it.
        node: String,
        /// Its absolute path there.
        directory: PathBuf,
    },
    /// One PVC holds a copy of the mounted paths.
    Uploaded {
        /// The name of the PVC.
        claim: String,
        /// The path of the project directory in the PVC.
        directory: PathBuf,
    },
    /// Each directory has a PVC of its own.
    Claims,
}

/// A path that a service mounts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RecordedMount {
    /// The name of the service in the file.
    pub service: String,
    /// The path in the file.
    pub path: PathNames,
    /// Whether the file named it by an absolute path.
    #[serde(default)]
    pub is_absolute: bool,
    /// Whether the service has ever mounted it without `ro`.
    #[serde(default)]
    pub is_written: bool,
    /// Where the service finds the files.
    pub place: MountPlace,
    /// For a [`MountPlace::Local`] whose service has been started: what must be at the path.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<PathKind>,
    /// Whether it is a [real file](crate::real_files) while its place is [`MountPlace::Local`]. Only a new mount can
    /// become one, because that changes the pod template.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_real_file: bool,
}

/// What a pod expects at a path of the home node. It waits while that is missing, as after the directory was renamed
/// or its disk was not mounted. Otherwise a database would start empty.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum PathKind {
    /// A directory.
    Directory,
    /// A regular file.
    File,
    /// The first `up` could neither see nor create the path, so the node creates it whenever it is missing. This is
    /// permanent, because a change would restart the service.
    Any,
}

/// Where a service finds the files of a bind mount.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "mode", rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum MountPlace {
    /// The real file or directory on the home node.
    Local {
        /// The home node.
        node: String,
        /// The absolute path there.
        path: PathBuf,
    },
    /// An absolute path of the node on which the service runs.
    NodePath {
        /// The path.
        path: PathBuf,
    },
    /// A part of the project's uploaded tree.
    Uploaded {
        /// The name of the PVC.
        claim: String,
        /// The path in the PVC.
        sub_path: PathBuf,
    },
    /// A PVC that holds one directory.
    Claim {
        /// The name of the PVC.
        claim: String,
        /// The path in the PVC. Empty for the directory itself.
        sub_path: PathBuf,
    },
    /// A ConfigMap or Secret that each `up` writes again. It holds no data of its own.
    Copy,
}

impl MountPlace {
    /// The place of a path below this one.
    #[must_use]
    pub fn join(&self, rest: &Path) -> MountPlace {
        let mut place = self.clone();

        match &mut place {
            MountPlace::Local { path, .. }
            | MountPlace::NodePath { path }
            | MountPlace::Uploaded { sub_path: path, .. }
            | MountPlace::Claim { sub_path: path, .. } => *path = joined(path, rest),
            MountPlace::Copy => {}
        }

        place
    }

    /// The PVC that holds the files.
    #[must_use]
    pub fn claim(&self) -> Option<&str> {
        match self {
            MountPlace::Uploaded { claim, .. } | MountPlace::Claim { claim, .. } => Some(claim),
            _ => None,
        }
    }

    /// The path on the node, if pods mount one.
    #[must_use]
    pub fn host_path(&self) -> Option<&Path> {
        match self {
            MountPlace::Local { path, .. } | MountPlace::NodePath { path } => Some(path),
            _ => None,
        }
    }

    /// Whether it holds a part of the project's tree, which only an explicit command moves.
    #[must_use]
    pub fn is_project_data(&self) -> bool {
        !matches!(self, MountPlace::NodePath { .. } | MountPlace::Copy)
    }
}

impl DataRecord {
    /// The ConfigMap that stores the record.
    pub const CONFIG_MAP: &str = "minipod.compose-data";
    /// Its key with the record as JSON.
    pub const KEY: &str = "record";

    /// Drops the mounts in the chosen PVCs, so that their paths are uploaded as if they were new.
    pub fn forget_uploads(&mut self, is_chosen: impl Fn(&str) -> bool) {
        self.mounts.retain(|mount| !matches!(&mount.place, MountPlace::Uploaded { claim, .. } if is_chosen(claim)));
    }

    /// The home node and the project directory there, if pods mount that directory itself.
    #[must_use]
    pub fn local_directory(&self) -> Option<(&str, &Path)> {
        match &self.tree {
            Some(ProjectTree::Local { node, directory }) => Some((node, directory)),
            _ => None,
        }
    }
}
