//! Lists the mounts of a container: the kernel's file systems, the pod's own files, and its volumes. An injected
//! sidecar (a `helper` in the API) also gets the files that its Sidecar object defines.

use std::path::{Component, Path};

use minipod_nodeagent_seccomp::privileges::is_privileged;
use minipod_podshim::protocol::{Mount, MountKind, Propagation};
use minipod_proto::accounts::TOKEN_PATH;
use minipod_proto::token_volume;
use minipod_proto::v1::{Volume, VolumeMount};

use super::ConfigError;
use super::env::Environment;
use super::expand::expand;
use super::spec::{Input, SharedMemory};
use crate::image::ImageConfig;
use crate::paths::path_text;
use crate::volumes::projection::is_projection;
use crate::volumes::{is_in_memory, is_read_only};

/// The default of `terminationMessagePath`: the file in which a container can say why it exited.
const TERMINATION_LOG: &str = "/dev/termination-log";

const SHM: &str = "/dev/shm";

/// A mount of one of the kernel's file systems.
fn kernel(kind: MountKind, target: &str, readonly: bool, noexec: bool) -> Mount {
    Mount {
        kind: kind.into(),
        target: target.to_owned(),
        readonly,
        nosuid: true,
        nodev: true,
        noexec,
        ..Mount::default()
    }
}

fn bind(source: &Path, target: &str, readonly: bool) -> Mount {
    Mount {
        kind: MountKind::Bind.into(),
        source: path_text(source),
        target: target.to_owned(),
        readonly,
        propagation: Propagation::None.into(),
        idmapped: true,
        ..Mount::default()
    }
}

fn bind_shared_memory(source: &Path) -> Mount {
    Mount { nosuid: true, nodev: true, noexec: true, idmapped: false, ..bind(source, SHM, false) }
}

/// All mounts of the container, in the order in which the pod supervisor (shim) creates them.
///
/// # Errors
/// When a mount refers to a volume that the pod does not have, or its subPathExpr does not expand to a valid path.
pub(super) fn all(
    input: &Input<'_>,
    environment: &Environment,
    readonly_root: bool,
) -> Result<Vec<Mount>, ConfigError> {
    let Input { pod, container, paths, .. } = *input;
    let privileged = container.security_context.as_deref().is_some_and(is_privileged);
    let dev = Mount {
        kind: MountKind::Dev.into(),
        target: "/dev".to_owned(),
        nosuid: true,
        noexec: true,
        devices: privileged,
        ..Mount::default()
    };

    let shm = match input.memory {
        SharedMemory::Sandbox => kernel(MountKind::SharedMemory, SHM, false, true),
        SharedMemory::Node => bind_shared_memory(Path::new(SHM)),
    };

    let termination = match container.termination_message_path.as_str() {
        "" => TERMINATION_LOG.to_owned(),
        path => normalize(path),
    };

    let own = paths.container(&container.name, input.attempt);
    let etc = paths.etc();
    let mut kernels = vec![
        kernel(MountKind::Proc, "/proc", false, true),
        dev,
        kernel(MountKind::Mqueue, "/dev/mqueue", false, true),
        kernel(MountKind::Sysfs, "/sys", !privileged, true),
        kernel(MountKind::Cgroup, "/sys/fs/cgroup", !privileged, true),
    ];

    let mut others = vec![
        shm,
        bind(&etc.join("hosts"), "/etc/hosts", readonly_root),
        bind(&etc.join("hostname"), "/etc/hostname", readonly_root),
        bind(&etc.join("resolv.conf"), "/etc/resolv.conf", readonly_root),
        bind(&own.termination_log, &termination, false),
    ];

    let mut volumes = Vec::new();
    for mount in &container.volume_mounts {
        let volume = pod.spec().volumes.iter().find(|volume| volume.name == mount.name);
        let volume = volume.ok_or_else(|| ConfigError::UnknownVolume(mount.name.clone()))?;
        let dir = match &input.pod_context.account_volume {
            _ if !pod.spec().is_token_volume(&mount.name) => paths.volume(&mount.name),
            Some(dir) if mount.mount_path != TOKEN_PATH => dir.clone(),
            // The mount at the token's path follows below, if the container gets a token.
            _ => continue,
        };

        let on_machine = |path: &str| input.pod_context.kubelet_dirs.on_machine(Path::new(path));
        let dir = volume.host_path.as_ref().map_or(dir, |source| on_machine(&source.path));
        let made = volume_mount(volume, mount, &dir, environment)?;
        let made = Mount { devices: privileged, ..made };

        // A mount from the manifest replaces the agent's own mount at the same path. It also replaces the kernel's file
        // systems at or below that path.
        kernels.retain(|other| !Path::new(&other.target).starts_with(&made.target));
        others.retain(|other| other.target != made.target);
        volumes.push(made);
    }

    others.extend(volumes);
    let files = pod.spec().helper_run_as(&container.name).into_iter().flat_map(|injected| injected.files.keys());
    for (index, target) in files.enumerate() {
        others.retain(|other| other.target != *target);
        others.push(bind(&paths.sidecar_files(&container.name).join(index.to_string()), target, true));
    }

    if let Some(dir) = &input.pod_context.account_volume
        && !others.iter().any(conflicts_with_token)
    {
        others.push(Mount { idmapped: false, ..bind(dir, TOKEN_PATH, true) });
    }

    // Outer mounts come first, whatever the order in the manifest, as in other container runtimes. An outer mount that
    // came later would hide the inner one.
    others.sort_by_key(|mount| mount.target.split('/').count());
    kernels.extend(others);
    Ok(kernels)
}

/// Whether a mount conflicts with the ServiceAccount token mount.
fn conflicts_with_token(mount: &Mount) -> bool {
    let forbids_submounts = mount.readonly || mount.propagation() == Propagation::Bidirectional;
    token_volume::is_in_way(Path::new(&mount.target), forbids_submounts)
}

/// The volumes that the image declares, except those with a mount at the same path or above it.
pub(super) fn image_volumes(image: &ImageConfig, mounts: &[Mount]) -> Vec<String> {
    let is_free = |path: &String| path != "/" && !mounts.iter().any(|mount| Path::new(path).starts_with(&mount.target));
    image.volumes.iter().map(|path| normalize(path)).filter(is_free).collect()
}

/// An absolute path without `.`, `..` and repeated slashes, so that paths can be compared.
fn normalize(path: &str) -> String {
    let mut names: Vec<&str> = Vec::new();
    for name in path.split('/') {
        match name {
            "" | "." => {}
            ".." => drop(names.pop()),
            name => names.push(name),
        }
    }
    format!("/{}", names.join("/"))
}

/// The mount for an entry of `volumeMounts`. `source` is the volume's path on the host.
fn volume_mount(
    volume: &Volume,
    mount: &VolumeMount,
    source: &Path,
    environment: &Environment,
) -> Result<Mount, ConfigError> {
    let propagation = match mount.mount_propagation.as_str() {
        "HostToContainer" => Propagation::HostToContainer,
        "Bidirectional" => Propagation::Bidirectional,
        _ => Propagation::None,
    };

    let readonly = mount.read_only || is_read_only(volume) || is_projection(volume) || volume.image.is_some();
    Ok(Mount {
        recursive: true,
        shallow_readonly: !matches!(mount.recursive_read_only.as_str(), "Enabled" | "IfPossible"),
        propagation: propagation.into(),
        sub_path: sub_path(mount, environment)?,
        noexec: volume.image.is_some(),
        idmapped: !is_in_memory(volume),
        ..bind(source, &normalize(&mount.mount_path), readonly)
    })
}

/// The entry's `subPath`, or its `subPathExpr` with the values of the container's variables. An unknown variable is an
/// error here, unlike in `command` and `args`: otherwise two pods could write to the same directory.
fn sub_path(mount: &VolumeMount, environment: &Environment) -> Result<String, ConfigError> {
    if mount.sub_path_expr.is_empty() {
        return Ok(mount.sub_path.clone());
    }

    let unknown = std::cell::Cell::new(None);
    let path = expand(&mount.sub_path_expr, |name| {
        let value = environment.own.get(name).map(String::as_str);
        if value.is_none() {
            unknown.set(Some(name.to_owned()));
        }
        value
    });

    let wrong = |why: String| ConfigError::SubPathExpr { expression: mount.sub_path_expr.clone(), why };
    if let Some(name) = unknown.take() {
        return Err(wrong(format!("the container has no variable {name:?} in its env")));
    }

    let inside = |part: Component<'_>| matches!(part, Component::Normal(_) | Component::CurDir);
    if path.is_empty() || !Path::new(&path).components().all(inside) {
        return Err(wrong("with the variables' values, want a relative path without \"..\"".to_owned()));
    }
    Ok(path)
}

#[cfg(test)]
mod tests {
    use minipod_podshim::protocol::ContainerSpec;
    use minipod_proto::v1::{EnvVar, HostPathVolumeSource, VolumeMount};

    use super::super::spec::tests::{context, made, own, volume_mount};
    use super::*;

    /// One line for each mount: target, source or kind, flags.
    fn mount_table(spec: &ContainerSpec) -> Vec<String> {
        let one = |mount: &Mount| {
            let from = if mount.source.is_empty() { format!("{:?}", mount.kind()) } else { mount.source.clone() };
            let flag = |is: bool, name: &'static str| if is { name } else { "" };
            let flags = [
                flag(mount.readonly, " ro"),
                flag(mount.nosuid, " nosuid"),
                flag(mount.nodev, " nodev"),
                flag(mount.noexec, " noexec"),
            ];
            format!("{} {from}{}", mount.target, flags.concat())
        };
        spec.mounts.iter().map(one).collect()
    }

    #[test]
    fn mounts_are_in_the_expected_order() {
        let base = [
            "/proc Proc nosuid nodev noexec",
            "/dev Dev nosuid noexec",
            "/dev/mqueue Mqueue nosuid nodev noexec",
            "/sys Sysfs ro nosuid nodev noexec",
            "/sys/fs/cgroup Cgroup ro nosuid nodev noexec",
            "/dev/shm SharedMemory nosuid nodev noexec",
            "/etc/hosts /var/m/pods/u/etc/hosts",
            "/etc/hostname /var/m/pods/u/etc/hostname",
            "/etc/resolv.conf /var/m/pods/u/etc/resolv.conf",
            "/dev/termination-log /var/m/pods/u/containers/web/3/termination-log",
        ];
        assert_eq!(mount_table(&made(|_| {}).expect("made")), base);

        let volumes = made(|pod| {
            own(pod).volume_mounts = vec![
                volume_mount("a", "/data/inner", false),
                volume_mount("b", "/data/", true),
                volume_mount("a", "//etc/./hosts", false),
            ];
        });
        let table = mount_table(&volumes.expect("made"));
        assert!(!table.contains(&base[6].to_owned()));
        assert_eq!(table[5], "/data /var/m/pods/u/volumes/b ro");
        assert_eq!(table[10..], ["/data/inner /var/m/pods/u/volumes/a", "/etc/hosts /var/m/pods/u/volumes/a"]);

        let shared = made(|pod| {
            pod.spec_mut().host_ipc = true;
            context(pod).read_only_root_filesystem = Some(true);
            own(pod).termination_message_path = "/tmp/last".into();
        });
        let table = mount_table(&shared.expect("made"));
        for line in ["/dev/shm /dev/shm nosuid nodev noexec", "/etc/hosts /var/m/pods/u/etc/hosts ro"] {
            assert!(table.iter().any(|other| other == line), "{line} is not in {table:#?}");
        }

        assert!(table.iter().any(|line| line.starts_with("/tmp/last ")));
    }

    /// Checks the order of the mounts' targets. The kernel's file systems come first, without those that a volume
    /// replaces.
    #[test]
    fn outer_mounts_come_before_nested_mounts() {
        let kernels = "/proc /dev /dev/mqueue /sys /sys/fs/cgroup";
        let own_files = "/dev/shm /etc/hosts /etc/hostname /etc/resolv.conf";
        for (volumes, termination, want) in [
            (&["/tmp"][..], "/tmp/last", format!("{kernels} /tmp {own_files} /tmp/last")),
            (&["/etc"], "", format!("{kernels} /etc {own_files} /dev/termination-log")),
            (&["/a/b/c", "/a"], "/a/b/x/../last", format!("{kernels} /a {own_files} /a/b/last /a/b/c")),
            // If the manifest mounts a volume at /dev or /sys, the agent mounts only the pod's own files in it.
            (&["/dev"], "", format!("/proc /sys /sys/fs/cgroup /dev {own_files} /dev/termination-log")),
            (&["/sys"], "", format!("/proc /dev /dev/mqueue /sys {own_files} /dev/termination-log")),
            (&["/system", "/device"], "", format!("{kernels} /system /device {own_files} /dev/termination-log")),
            (&["/dev/shm"], "", format!("{kernels} {} /dev/termination-log /dev/shm", &own_files["/dev/shm ".len()..])),
        ] {
            let spec = made(|pod| {
                own(pod).volume_mounts = volumes.iter().map(|path| volume_mount("a", path, false)).collect();
                own(pod).termination_message_path = termination.into();
            });
            let spec = spec.expect("made");
            let targets: Vec<&str> = spec.mounts.iter().map(|mount| mount.target.as_str()).collect();
            assert_eq!(targets.join(" "), want, "{volumes:?}");
        }
    }

    /// In-memory files that the agent creates are already owned by the host ids that the pod's users map to. Files on
    /// disk are owned by the ids as the pod sees them, so they need an idmapped mount.
    #[test]
    fn volumes_on_disk_get_idmapped_mounts() {
        let spec = made(|pod| {
            pod.spec_mut().volumes[0].empty_dir.get_or_insert_default().medium = "Memory".into();
            let source = HostPathVolumeSource { path: "/srv".into(), ..HostPathVolumeSource::default() };
            pod.spec_mut().volumes.push(Volume { name: "h".into(), host_path: Some(source), ..Volume::default() });
            let map = minipod_proto::v1::ConfigMapVolumeSource::default();
            pod.spec_mut().volumes.push(Volume { name: "c".into(), config_map: Some(map), ..Volume::default() });
            own(pod).volume_mounts =
                ["a", "b", "h", "c"].map(|name| volume_mount(name, &format!("/v/{name}"), false)).into();
        });
        let spec = spec.expect("made");
        let not: Vec<&str> = spec
            .mounts
            .iter()
            .filter(|mount| mount.kind() == MountKind::Bind && !mount.idmapped)
            .map(|mount| mount.target.as_str())
            .collect();
        assert_eq!(not, ["/v/a", "/v/c"]);
    }

    #[test]
    fn a_privileged_container_has_no_masked_paths() {
        let spec = made(|pod| {
            context(pod).privileged = Some(true);
            own(pod).volume_mounts = vec![volume_mount("a", "/data", false)];
        });
        let spec = spec.expect("made");
        assert!(spec.masked_paths.is_empty() && spec.readonly_paths.is_empty() && !spec.no_new_privs);
        assert_eq!(spec.capabilities.expect("capabilities").effective, (1 << 41) - 1);

        let devices: Vec<&str> =
            spec.mounts.iter().filter(|mount| mount.devices).map(|mount| mount.target.as_str()).collect();
        assert_eq!(devices, ["/dev", "/data"]);
        assert!(spec.root.expect("root").devices && spec.mounts.iter().all(|mount| !mount.readonly));
    }

    #[test]
    fn image_volumes_are_mounted_unless_the_manifest_overrides_them() {
        let paths = ["/", "/data", "/data/inner", "/database", "//var/./lib/", "/proc/x", "/etc/hosts"];
        let image = ImageConfig { volumes: paths.map(str::to_owned).into(), ..ImageConfig::default() };
        let spec = made(|pod| own(pod).volume_mounts = vec![volume_mount("a", "/data", false)]).expect("made");
        assert_eq!(image_volumes(&image, &spec.mounts), ["/database", "/var/lib"]);
    }

    #[test]
    fn sub_paths_and_host_paths_become_mounts() {
        let mounts = |change: &dyn Fn(&mut VolumeMount)| {
            let made = made(|pod| {
                let source = HostPathVolumeSource { path: "/srv/data".into(), ..HostPathVolumeSource::default() };
                let volume = Volume { name: "host".into(), host_path: Some(source), ..Volume::default() };
                pod.spec_mut().volumes.push(volume);
                let env = |name: &str, value: &str| EnvVar { name: name.into(), value: value.into(), value_from: None };
                own(pod).env = vec![env("NAME", "web-0"), env("UP", "..")];
                let mut mount = volume_mount("host", "/data", true);
                change(&mut mount);
                own(pod).volume_mounts = vec![mount];
            });
            let the_volume = |spec: ContainerSpec| spec.mounts.into_iter().find(|mount| mount.target == "/data");
            made.map(|spec| the_volume(spec).expect("a mount")).map_err(|error| error.to_string())
        };
        let plain = mounts(&|_| {}).expect("made");
        assert_eq!((plain.source.as_str(), plain.sub_path.as_str()), ("/srv/data", ""));
        assert!(plain.readonly && plain.recursive && plain.shallow_readonly);
        assert_eq!(plain.propagation(), Propagation::None);

        let all = mounts(&|mount| mount.recursive_read_only = "Enabled".into()).expect("made");
        assert!(all.readonly && !all.shallow_readonly);
        let slave = mounts(&|mount| mount.mount_propagation = "HostToContainer".into()).expect("made");
        assert_eq!(slave.propagation(), Propagation::HostToContainer);

        let part = |expression: &str| mounts(&|mount| mount.sub_path_expr = expression.into());
        assert_eq!(mounts(&|mount| mount.sub_path = "a/b".into()).expect("made").sub_path, "a/b");
        assert_eq!(part("logs/$(NAME)").expect("made").sub_path, "logs/web-0");
        assert!(part("$(HOME)").expect_err("unknown").contains("no variable \"HOME\""));
        assert!(part("x/$(UP)").expect_err("leads out").contains("values, want a relative path"));
    }
}
