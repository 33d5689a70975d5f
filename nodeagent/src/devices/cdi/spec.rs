//! The format of a Container Device Interface (CDI) spec, and its conversion to container edits.

use std::collections::BTreeMap;

use minipod_podshim::protocol::{self, DeviceNumber, MountKind, Propagation};
use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::devices::DeviceEdits;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Spec {
    pub(super) cdi_version: String,
    /// `VENDOR/CLASS`.
    pub(super) kind: String,
    pub(super) devices: Vec<Device>,
    /// The edits for a container that gets any of the devices.
    #[serde(default)]
    pub(super) container_edits: ContainerEdits,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Device {
    pub(super) name: String,
    pub(super) container_edits: ContainerEdits,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct ContainerEdits {
    env: Vec<String>,
    device_nodes: Vec<DeviceNode>,
    mounts: Vec<Mount>,
    hooks: Vec<Hook>,
    additional_gids: Vec<u32>,
    #[serde(flatten)]
    unsupported: BTreeMap<String, IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
struct DeviceNode {
    path: String,
    host_path: String,
    r#type: String,
    major: u32,
    minor: u32,
    file_mode: Option<u32>,
    permissions: String,
    uid: Option<u32>,
    gid: Option<u32>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
struct Mount {
    host_path: String,
    container_path: String,
    r#type: String,
    options: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
struct Hook {
    hook_name: String,
    path: String,
    args: Vec<String>,
    env: Vec<String>,
    #[serde(rename = "timeout")]
    timeout_s: Option<u32>,
}

impl ContainerEdits {
    pub(super) fn add_to(&self, edits: &mut DeviceEdits) -> Result<(), String> {
        if let Some(field) = self.unsupported.keys().next() {
            return Err(format!(
                "containerEdits has {field:?}: want env, deviceNodes, mounts, hooks or additionalGids"
            ));
        }

        if let Some(pair) = self.env.iter().find(|pair| pair.find('=').is_none_or(|position| position == 0)) {
            return Err(format!("env {pair:?}: want NAME=VALUE"));
        }

        edits.env.extend(self.env.iter().cloned());
        // CDI never adds root's group.
        edits.groups.extend(self.additional_gids.iter().filter(|group| **group != 0));
        for node in self.device_nodes.iter().filter(|node| node.permissions != "none") {
            edits.devices.push(node.convert()?);
        }
        for mount in &self.mounts {
            edits.mounts.push(mount.convert()?);
        }
        for hook in &self.hooks {
            edits.hooks.push(hook.convert()?);
        }

        Ok(())
    }
}

impl DeviceNode {
    fn convert(&self) -> Result<protocol::Device, String> {
        let is_block = match self.r#type.as_str() {
            "" => None,
            "c" | "u" => Some(false),
            "b" => Some(true),
            other => return Err(format!("deviceNodes.type {other:?}: want b, c or u")),
        };

        if !self.permissions.chars().all(|letter| "rwm".contains(letter)) {
            return Err(format!("deviceNodes.permissions {:?}: want some of the letters rwm", self.permissions));
        }

        let number = is_block.map(|is_block| DeviceNumber { is_block, major: self.major, minor: self.minor });
        let host_path = if self.host_path.is_empty() { &self.path } else { &self.host_path };
        Ok(protocol::Device {
            container_path: absolute("deviceNodes.path", &self.path)?,
            host_path: absolute("deviceNodes.hostPath", host_path)?,
            permissions: self.permissions.clone(),
            mode: self.file_mode,
            uid: self.uid,
            gid: self.gid,
            number: number.filter(|number| number.major != 0),
        })
    }
}

impl Mount {
    fn convert(&self) -> Result<protocol::Mount, String> {
        let target = absolute("mounts.containerPath", &self.container_path)?;
        let mut mount = protocol::Mount { target, ..protocol::Mount::default() };
        match self.r#type.as_str() {
            "" | "none" | "bind" => mount.source = absolute("mounts.hostPath", &self.host_path)?,
            "tmpfs" => mount.set_kind(MountKind::Tmpfs),
            other => return Err(format!("mounts.type {other:?}: want bind or tmpfs")),
        }

        let mut of_file_system = Vec::new();
        for option in &self.options {
            match option.as_str() {
                "ro" | "rro" => mount.readonly = true,
                "nosuid" => mount.nosuid = true,
                "noexec" => mount.noexec = true,
                "rbind" => mount.recursive = true,
                "slave" | "rslave" => mount.set_propagation(Propagation::HostToContainer),
                "bind" | "rw" | "suid" | "exec" | "nodev" | "private" | "rprivate" => {}
                "relatime" | "noatime" | "strictatime" => {}
                other if mount.kind() == MountKind::Tmpfs => of_file_system.push(other),
                other => return Err(format!("mounts.options has {other:?}: want options such as ro, rbind or nosuid")),
            }
        }

        Ok(protocol::Mount { options: of_file_system.join(","), ..mount })
    }
}

impl Hook {
    fn convert(&self) -> Result<protocol::Hook, String> {
        if self.hook_name != "createContainer" {
            return Err(format!("hooks.hookName {:?}: want createContainer, minipod runs no others", self.hook_name));
        }

        Ok(protocol::Hook {
            path: absolute("hooks.path", &self.path)?,
            args: self.args.clone(),
            env: self.env.clone(),
            input: String::new(),
            timeout_ms: self.timeout_s.map(|seconds| u64::from(seconds) * 1000),
        })
    }
}

fn absolute(field: &str, path: &str) -> Result<String, String> {
    if path.starts_with('/') { Ok(path.to_owned()) } else { Err(format!("{field} {path:?}: want an absolute path")) }
}
