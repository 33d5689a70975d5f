//! Adds the mounts, device files, environment variables and hooks that a container's devices need to its spec.

use std::path::Path;

use minipod_fs::{FileError, file_error};
use minipod_podshim::protocol::{ContainerSpec, Device, Hook, Mount};
use minipod_proto::container_id;
use serde_json::json;

use super::api::{ContainerResponse, DeviceSpec};
use super::files;
use crate::kubelet_dirs::KubeletDirs;
use crate::manifest::Uid;
use crate::paths::ContainerPaths;

/// The OCI runtime specification version of the input passed to hooks.
const OCI_VERSION: &str = "1.0.2";

/// The additions to a container.
#[derive(Debug, Clone, Default)]
pub struct DeviceEdits {
    /// Environment variables from plugins. They override the image's, and the manifest's override them.
    pub variables: Vec<(String, String)>,
    /// Environment variables from CDI specs, as `NAME=value`. They override all others.
    pub(super) env: Vec<String>,
    pub(super) mounts: Vec<Mount>,
    /// The sources of the plugins' mounts. As with containerd, a missing one becomes a directory.
    plugin_sources: Vec<String>,
    pub(super) devices: Vec<Device>,
    pub(super) groups: Vec<u32>,
    pub(super) hooks: Vec<Hook>,
}

impl DeviceEdits {
    pub(super) fn add_response(&mut self, response: ContainerResponse) {
        self.variables.extend(response.envs);
        for mount in response.mounts {
            self.plugin_sources.push(mount.host_path.clone());
            self.mounts.push(Mount {
                source: mount.host_path,
                target: from_root(&mount.container_path),
                readonly: mount.read_only,
                recursive: true,
                ..Mount::default()
            });
        }

        for DeviceSpec { container_path, host_path, permissions } in response.devices {
            let container_path = from_root(if container_path.is_empty() { &host_path } else { &container_path });
            self.devices.push(Device { host_path, container_path, permissions, ..Device::default() });
        }
    }

    /// Adds everything except [`Self::variables`] and the hooks. If two mounts or devices share a path, the first wins.
    /// Blocks.
    ///
    /// # Errors
    /// When a device directory contains no devices, or a mount source cannot be created.
    pub fn apply(&self, spec: &mut ContainerSpec, dirs: &KubeletDirs) -> Result<(), FileError> {
        let is_privileged = spec.root.as_ref().is_some_and(|root| root.devices);
        let on_machine = |path: &str| dirs.on_machine(Path::new(path)).to_string_lossy().into_owned();
        for source in self.plugin_sources.iter().map(|source| dirs.on_machine(Path::new(source))) {
            // In /dev, the directory would block a device file that appears later.
            if source.is_absolute() && !source.starts_with("/dev") && !source.exists() {
                std::fs::create_dir_all(&source).map_err(file_error("create", &source))?;
            }
        }

        for pair in &self.env {
            spec.env.retain(|other| other.split('=').next() != pair.split('=').next());
            spec.env.push(pair.clone());
        }

        for mount in &self.mounts {
            let target = Path::new(&mount.target);
            if spec.mounts.iter().all(|other| Path::new(&other.target) != target) {
                // An outer mount comes first, because it would hide an inner one.
                let inner = spec.mounts.iter().position(|other| Path::new(&other.target).starts_with(target));
                let mount = Mount { source: on_machine(&mount.source), devices: is_privileged, ..mount.clone() };
                spec.mounts.insert(inner.unwrap_or(spec.mounts.len()), mount);
            }
        }

        for device in &self.devices {
            for device in files::expand(Device { host_path: on_machine(&device.host_path), ..device.clone() })? {
                files::add(spec, device);
            }
        }

        files::add_other_paths(spec);
        for group in &self.groups {
            let groups = &mut spec.user.get_or_insert_default().groups;
            if !groups.contains(group) {
                groups.push(*group);
            }
        }

        Ok(())
    }

    /// Adds the hooks, and writes the OCI bundle's `config.json`, in which they look up the container's root. Blocks.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub fn add_hooks(&self, spec: &mut ContainerSpec, uid: &Uid, paths: &ContainerPaths) -> Result<(), FileError> {
        if self.hooks.is_empty() {
            return Ok(());
        }

        // The file has no environment variables, so a pod cannot tell a hook to add devices.
        let config = json!({"ociVersion": OCI_VERSION, "root": {"path": paths.root.to_string_lossy()}});
        let file = paths.dir.join("config.json");
        std::fs::write(&file, config.to_string()).map_err(file_error("write", &file))?;
        let id = container_id::of_run(&uid.0, &spec.name, spec.attempt);
        let bundle = paths.dir.to_string_lossy();
        let state = json!({"ociVersion": OCI_VERSION, "id": id, "status": "creating", "bundle": bundle});
        spec.hooks.extend(self.hooks.iter().map(|hook| Hook { input: state.to_string(), ..hook.clone() }));
        Ok(())
    }
}

fn from_root(path: &str) -> String {
    format!("/{}", path.trim_start_matches('/'))
}
