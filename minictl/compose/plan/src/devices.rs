//! Translates a Compose service's `devices` into hostPath volumes. A privileged container can open any of them. Another
//! one gets the annotation that lets it open the shareable ones.

use std::path::Path;

use minipod_compose_file::{DeviceMapping, Located};
use minipod_proto::{
    runtime_settings::{DEVICES_ANNOTATION_PREFIX, is_shareable_device},
    v1::{Container, HostPathVolumeSource, Volume, VolumeMount},
};
use serde_json::json;

use crate::{
    draft::{PodDraft, PodMember, ProjectDraft},
    names::mount_name,
};

/// The names of the directories that hold shareable devices, without a trailing number.
const DIRECTORY_NAMES: [&str; 7] = ["accel", "adapter", "by-id", "by-path", "dri", "dvb", "snd"];

/// Mounts the devices whose targets have no mount yet.
pub(crate) fn mount_all(draft: &mut ProjectDraft, member: &PodMember, container: &mut Container, pod: &mut PodDraft) {
    let is_privileged = member.service.privileged.as_ref().is_some_and(|privileged| privileged.value);
    let mut opened = Vec::new();

    for Located { value: device, location, .. } in &member.service.devices {
        if let Some(message) = refusal(device, is_privileged) {
            draft.diagnostics.refuse(location, member.key("devices"), message);
            continue;
        }

        let is_mounted = container.volume_mounts.iter().any(|mount| mount.mount_path == device.target);
        // A privileged container already sees all devices at their original paths.
        let is_visible = is_privileged && device.source == device.target;
        if !is_mounted && !is_visible {
            let read_only = !is_privileged && !device.permissions.contains('w');
            let mount = VolumeMount { mount_path: device.target.clone(), read_only, ..VolumeMount::default() };
            pod.mount(container, volume_of(member, device, is_privileged), mount);
        }

        pod.is_exclusive |= !is_mounted || !is_privileged;
        if !is_privileged {
            opened.push(&device.target);
        }
    }

    if !opened.is_empty() {
        pod.annotations.insert(format!("{DEVICES_ANNOTATION_PREFIX}{}", member.id), json!(opened).to_string());
    }
}

fn refusal(device: &DeviceMapping, is_privileged: bool) -> Option<&'static str> {
    if !device.source.starts_with('/') {
        Some("want a path of the node, such as /dev/dri, or use `gpus`")
    } else if is_privileged {
        None
    } else if !is_shareable_device(&device.source) {
        Some(
            "this device needs `privileged: true`. Only those for tunnels, FUSE, KVM, graphics, accelerators, sound, \
             video and USB serial lines do not",
        )
    } else {
        None
    }
}

/// With a type, a pod waits on a node that lacks the device. Without one, the node would create a directory.
fn volume_of(member: &PodMember, device: &DeviceMapping, is_privileged: bool) -> Volume {
    let kind = match is_privileged {
        true => "",
        false if is_directory(&device.source) => "Directory",
        false => "CharDevice",
    };
    let host_path = Some(HostPathVolumeSource { path: device.source.clone(), r#type: kind.to_owned() });

    Volume { name: mount_name(&member.id, &device.target), host_path, ..Volume::default() }
}

fn is_directory(path: &str) -> bool {
    let name = Path::new(path).file_name().and_then(|name| name.to_str()).unwrap_or_default();
    let stem = name.trim_end_matches(|last: char| last.is_ascii_digit());

    // /dev/accel is a directory, and /dev/accel/accel0 a device.
    DIRECTORY_NAMES.contains(&stem) && (stem != "accel" || stem == name)
}
