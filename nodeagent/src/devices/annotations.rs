//! Applies the devices and resource limits in a pod's annotations, see [`minipod_proto::runtime_settings`].
//!
//! An annotation selects only among the pod's hostPath volumes, so Pod Security decides who can use devices. The
//! volume's bind mount is replaced by single devices: on a mount that allowed devices, a container could create and
//! open a device file for any disk.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::Path;

use minipod_podshim::protocol::{ContainerSpec, Device, DeviceNumber, Rlimit};
use minipod_proto::Resource;
use minipod_proto::runtime_settings::{DEVICES_ANNOTATION_PREFIX, ULIMITS_ANNOTATION_PREFIX, is_shareable_device};
use minipod_proto::v1::Pod;
use serde::de::DeserializeOwned;

/// How deep a directory of devices is searched. `/dev/dvb/adapter0/frontend0` needs two levels.
const MAX_DEPTH: u32 = 2;

/// Adds the container's devices and limits to its spec. Ignores an invalid annotation. Blocks.
pub fn apply(pod: &Pod, spec: &mut ContainerSpec) {
    let limits: BTreeMap<String, [i64; 2]> = read(pod, ULIMITS_ANNOTATION_PREFIX, &spec.name);
    for limit in limits.iter().filter_map(|(name, values)| rlimit(name, *values)) {
        spec.rlimits.retain(|other| other.resource != limit.resource);
        spec.rlimits.push(limit);
    }

    let paths: Vec<String> = read(pod, DEVICES_ANNOTATION_PREFIX, &spec.name);
    for path in paths {
        let Some(source) = host_path_at(pod, &spec.name, &path) else { continue };
        let Some(position) = spec.mounts.iter().position(|mount| mount.target == path) else { continue };

        let permissions = if spec.mounts[position].readonly { "r" } else { "rw" };
        let devices = devices_at(Path::new(source), Path::new(&path), MAX_DEPTH);
        if !devices.is_empty() {
            spec.mounts.remove(position);
        }
        spec.devices.extend(devices.into_iter().map(|device| Device { permissions: permissions.into(), ..device }));
    }
}

fn read<T: DeserializeOwned + Default>(pod: &Pod, prefix: &str, container: &str) -> T {
    let value = pod.meta().annotations.get(&format!("{prefix}{container}"));
    value.and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default()
}

fn rlimit(name: &str, values: [i64; 2]) -> Option<Rlimit> {
    let resource = match name {
        "as" => libc::RLIMIT_AS,
        "core" => libc::RLIMIT_CORE,
        "cpu" => libc::RLIMIT_CPU,
        "data" => libc::RLIMIT_DATA,
        "fsize" => libc::RLIMIT_FSIZE,
        "memlock" => libc::RLIMIT_MEMLOCK,
        "nofile" => libc::RLIMIT_NOFILE,
        "stack" => libc::RLIMIT_STACK,
        _ => return None,
    };
    let [soft, hard] = values.map(|value| u64::try_from(value).unwrap_or(u64::MAX));

    Some(Rlimit { resource, soft: soft.min(hard), hard })
}

/// The node's path of the whole hostPath volume that a container mounts at `path`.
fn host_path_at<'a>(pod: &'a Pod, container: &str, path: &str) -> Option<&'a str> {
    let mounts = &pod.spec().container(container)?.volume_mounts;
    let mount = mounts.iter().find(|mount| mount.mount_path == path)?;
    let volume = pod.spec().volumes.iter().find(|volume| volume.name == mount.name)?;
    let is_whole = mount.sub_path.is_empty() && mount.sub_path_expr.is_empty();

    is_whole.then_some(volume.host_path.as_ref()?.path.as_str())
}

/// The shareable character devices at `source` or below it, each with its place below `target`.
fn devices_at(source: &Path, target: &Path, depth: u32) -> Vec<Device> {
    let real = fs::canonicalize(source).unwrap_or_default();
    let is_shareable = real.to_str().is_some_and(is_shareable_device);

    match fs::metadata(&real) {
        Ok(found) if is_shareable && found.file_type().is_char_device() => {
            let major = libc::major(found.rdev());
            let minor = libc::minor(found.rdev());
            vec![Device {
                host_path: real.to_string_lossy().into_owned(),
                container_path: target.to_string_lossy().into_owned(),
                number: Some(DeviceNumber { is_block: false, major, minor }),
                ..Device::default()
            }]
        }
        Ok(found) if is_shareable && found.is_dir() && depth > 0 => {
            let entries = fs::read_dir(&real).into_iter().flatten().flatten();
            entries.flat_map(|entry| devices_at(&entry.path(), &target.join(entry.file_name()), depth - 1)).collect()
        }
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use minipod_podshim::protocol::Mount;
    use minipod_proto::runtime_settings::ULIMITS;
    use serde_json::json;

    use super::*;

    /// The spec of a container that mounts `volume` at /dev/x, and asks for it as a device.
    fn spec_with(volume: &serde_json::Value, limits: &str) -> ContainerSpec {
        let pod = json!({
            "metadata": {"annotations": {"devices.minipod.dev/app": "[\"/dev/x\"]", "ulimits.minipod.dev/app": limits}},
            "spec": {
                "containers": [{"name": "app", "volumeMounts": [{"name": "x", "mountPath": "/dev/x"}]}],
                "volumes": [volume],
            },
        });
        let mut spec = ContainerSpec {
            name: "app".into(),
            mounts: vec![Mount { target: "/dev/x".into(), ..Mount::default() }],
            rlimits: vec![Rlimit { resource: libc::RLIMIT_NOFILE, soft: 1, hard: 2 }],
            ..ContainerSpec::default()
        };

        apply(&serde_json::from_value(pod).expect("a pod"), &mut spec);
        spec
    }

    #[test]
    fn other_devices_and_other_volumes_stay_plain_mounts() {
        for volume in [
            json!({"name": "x", "hostPath": {"path": "/dev/null"}}),
            json!({"name": "x", "hostPath": {"path": "/dev"}}),
            json!({"name": "x", "emptyDir": {}}),
        ] {
            let spec = spec_with(&volume, "not JSON");

            assert_eq!(spec.devices, [], "{volume}");
            assert_eq!(spec.mounts.len(), 1, "{volume}");
        }
    }

    #[test]
    fn only_the_listed_limits_apply() {
        let limits = r#"{"nofile": [100, 200], "memlock": [-1, -1], "rtprio": [99, 99]}"#;
        let spec = spec_with(&json!({"name": "x", "emptyDir": {}}), limits);

        let memlock = Rlimit { resource: libc::RLIMIT_MEMLOCK, soft: u64::MAX, hard: u64::MAX };
        assert_eq!(spec.rlimits, [memlock, Rlimit { resource: libc::RLIMIT_NOFILE, soft: 100, hard: 200 }]);
        assert!(ULIMITS.iter().all(|name| rlimit(name, [1, 1]).is_some()));
    }
}
