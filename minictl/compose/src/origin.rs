//! The origin record that `minictl compose up` leaves on each object: which project and which files it came from. It is
//! an annotation on the object, not on its pod template, so writing it restarts nothing. Objects created by version
//! 0.1.2 have none.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use minipod_compose::{DeclaredClaim, is_bind_mount_name};
use minipod_compose_file::ComposeProject;
use minipod_proto::v1::Object;
use serde::{Deserialize, Serialize};

pub const ORIGIN_ANNOTATION: &str = "compose.minipod.dev/origin";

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

    pub fn read(object: &Object) -> Option<ObjectOrigin> {
        serde_json::from_str(object.meta().annotations.get(ORIGIN_ANNOTATION)?).ok()
    }

    pub fn write(&self, object: &mut Object) {
        if let Some(meta) = object.meta_mut() {
            meta.annotations.insert(ORIGIN_ANNOTATION.to_owned(), serde_json::json!(self).to_string());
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

    /// The identity of the named volume for which an existing PVC was created.
    pub fn volume_identity(claim: &Object) -> Option<String> {
        match ClaimContent::stored_in(claim)? {
            ClaimContent::Volume(identity) => Some(identity),
            _ => None,
        }
    }

    /// What an existing PVC contains. Without an origin record, a PVC named like a bind mount is assumed to be one.
    pub fn stored_in(claim: &Object) -> Option<ClaimContent> {
        let recorded = ObjectOrigin::read(claim).and_then(|origin| origin.content);
        recorded.or_else(|| is_bind_mount_name(&claim.meta().name).then_some(ClaimContent::Directory))
    }
}
