//! The origin record that `minictl compose up` leaves on each object: which project and which files it came from. It is
//! an annotation on the object, not on its pod template, so writing it restarts nothing. Objects from `compose config`
//! have none.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use minipod_compose::{DeclaredClaim, is_bind_mount_name};
use minipod_compose_file::ComposeProject;
use minipod_proto::annotation_record::AnnotationRecord;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ObjectOrigin {
    /// The exact project name, because `my_app` and `my-app` map to the same namespace and label.
    pub project: String,
    /// The project directory on the machine that ran `up`.
    pub directory: String,
    /// The compose files, relative to `directory` if they are below it.
    pub files: BTreeSet<String>,
    /// For a PVC: what it was created for, if that is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub content: Option<ClaimContent>,
    /// For a workload: the PVCs it uses that the Compose files declared as their own volumes.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub volumes: BTreeSet<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ClaimContent {
    /// A named volume, with the identity of [`DeclaredClaim::Named`].
    Volume(String),
    AnonymousVolume,
    Directory,
}

impl AnnotationRecord for ObjectOrigin {
    const KEY: &'static str = "compose.minipod.dev/origin";
}

impl ObjectOrigin {
    pub fn of_project(project: &ComposeProject) -> ObjectOrigin {
        let files = project.files.iter().map(|file| file.strip_prefix(&project.directory).unwrap_or(file));

        ObjectOrigin {
            project: project.name.clone(),
            directory: project.directory.to_string_lossy().into_owned(),
            files: files.map(|file| file.to_string_lossy().into_owned()).collect(),
            content: None,
            volumes: BTreeSet::new(),
        }
    }

    /// The identity of the named volume for which a PVC was created.
    pub fn volume_identity(&self) -> Option<String> {
        match &self.content {
            Some(ClaimContent::Volume(identity)) => Some(identity.clone()),
            _ => None,
        }
    }

    /// The absolute paths of the files.
    pub fn paths(&self) -> BTreeSet<PathBuf> {
        self.files.iter().map(|file| Path::new(&self.directory).join(file)).collect()
    }

    /// Whether a file came through a pipe, whose name says nothing about its content.
    pub fn has_piped_file(&self) -> bool {
        const PIPES: [&str; 3] = ["/dev/fd", "/dev/stdin", "/proc"];

        self.files.contains("-") || self.paths().iter().any(|path| PIPES.iter().any(|pipe| path.starts_with(pipe)))
    }
}

impl ClaimContent {
    pub fn declared_as(declared: &DeclaredClaim) -> Option<ClaimContent> {
        match declared {
            DeclaredClaim::Named { identity, .. } => Some(ClaimContent::Volume(identity.clone())),
            DeclaredClaim::Anonymous => Some(ClaimContent::AnonymousVolume),
            DeclaredClaim::Directory => Some(ClaimContent::Directory),
            DeclaredClaim::External => None,
        }
    }

    /// What a PVC contains if its origin does not say: one that is named like a bind mount is assumed to be one.
    pub fn guessed_from(name: &str) -> Option<ClaimContent> {
        is_bind_mount_name(name).then_some(ClaimContent::Directory)
    }
}
