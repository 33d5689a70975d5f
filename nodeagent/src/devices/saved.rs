//! Persists device allocations. The allocated device ids survive a reboot. The plugins' `Allocate` responses do not,
//! because a device may have a different path afterwards.

use std::path::Path;
use std::{fs, io};

use minipod_fs::replace::{Fsync, ReadableBy, replace};
use minipod_fs::{FileError, file_error};
use minipod_scrub::protected::ProtectedFile;
use prost::Message;
use serde::{Deserialize, Serialize};

use super::api::ContainerResponse;
use super::choice::{Allocation, DeviceOwner};
use crate::manifest::Uid;
use crate::paths::Paths;

/// The content of [`Paths::devices`].
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Checkpoint {
    /// The resources that a plugin has ever registered.
    pub(super) resources: Vec<String>,
    pub(super) allocations: Vec<Allocation>,
}

impl Checkpoint {
    pub(super) fn load(paths: &Paths) -> Self {
        match Self::file(&paths.devices()).read().and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)) {
            Ok(checkpoint) => checkpoint,
            Err(error) => {
                if error.kind() != io::ErrorKind::NotFound {
                    tracing::warn!(%error, "the list of allocated devices is damaged: only running pods keep theirs");
                }
                Self::of_running_pods(paths)
            }
        }
    }

    fn of_running_pods(paths: &Paths) -> Self {
        let names =
            |dir: &Path| fs::read_dir(dir).into_iter().flatten().flatten().flat_map(|it| it.file_name().into_string());
        let mut found = Self::default();
        for pod in names(&paths.pods_run()) {
            let dir = paths.pod(&Uid(pod.clone())).device_grants();
            for container in names(&dir) {
                for Grant { resource, ids, .. } in Grants::load(&dir.join(&container)).unwrap_or_default().all {
                    found.resources.push(resource.clone());
                    let holder = DeviceOwner { pod: pod.clone(), container: container.clone(), resource };
                    found.allocations.push(Allocation { holder, ids });
                }
            }
        }

        found
    }

    pub(super) fn save(&self, path: &Path) -> Result<(), FileError> {
        let bytes = serde_json::to_vec(self).map_err(|error| file_error("encode", path)(error.into()))?;
        fs::create_dir_all(path.with_file_name(""))
            .and_then(|()| Self::file(path).write(&bytes))
            .map_err(file_error("write", path))
    }

    fn file(path: &Path) -> ProtectedFile {
        ProtectedFile::new(path).validated_by(|bytes| serde_json::from_slice::<Self>(bytes).is_ok()).editable()
    }
}

/// The plugins' `Allocate` responses for one container.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Grants {
    #[prost(message, repeated, tag = "1")]
    pub(super) all: Vec<Grant>,
}

/// The response of one plugin.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Grant {
    #[prost(string, tag = "1")]
    pub(super) resource: String,
    #[prost(string, repeated, tag = "2")]
    pub(super) ids: Vec<String>,
    #[prost(message, required, tag = "3")]
    pub(super) response: ContainerResponse,
    #[prost(bool, tag = "4")]
    pub(super) needs_pre_start: bool,
}

impl Grants {
    pub(super) fn load(path: &Path) -> Option<Self> {
        Self::decode(fs::read(path).ok()?.as_slice()).ok()
    }

    pub(super) fn save(&self, path: &Path) -> Result<(), FileError> {
        let bytes = self.encode_to_vec();
        fs::create_dir_all(path.with_file_name(""))
            .and_then(|()| replace(path, &path.with_extension("new"), &bytes, ReadableBy::Owner, Fsync::ContentAndName))
            .map_err(file_error("write", path))
    }
}
