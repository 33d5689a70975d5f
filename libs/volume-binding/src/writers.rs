//! The terms of the *one-writer rule*: a Deployment with one replica never runs two pods that write to the same
//! ReadWriteOnce PVC or host path. The controllers and the node agent both enforce it; see
//! `docs/design/one-writer.md`.

use std::{fmt, path::Path};

use minipod_api_types::revision_record::HASH_LABEL;
use minipod_proto::{
    Kind, Resource,
    host_paths::is_within,
    v1::{HostPathVolumeSource, ObjectMeta, Pod, Volume},
};

/// Annotation of a Deployment: `true` exempts it from the rule.
pub const ALLOW_OVERLAP: &str = "minipod.dev/allow-overlap";
/// Annotation of a pod: the comma-separated names of the volumes to which no other pod of its Deployment may write.
/// Only the API server writes it.
pub const SOLE_WRITER_OF: &str = "minipod.dev/sole-writer-of";
/// Condition of a Deployment: the rule holds back its next pod. The message says what that pod waits for.
pub const NEXT_POD_WAITING: &str = "NextPodWaiting";

/// Paths that belong to the operating system or the container runtime, with everything in them.
const SYSTEM_PATHS: [&str; 32] = [
    "/bin",
    "/boot",
    "/dev",
    "/etc/cni",
    "/etc/group",
    "/etc/hostname",
    "/etc/hosts",
    "/etc/localtime",
    "/etc/machine-id",
    "/etc/os-release",
    "/etc/passwd",
    "/etc/resolv.conf",
    "/etc/ssl/certs",
    "/etc/timezone",
    "/lib",
    "/lib64",
    "/opt/cni",
    "/proc",
    "/run",
    "/sbin",
    "/sys",
    "/usr/bin",
    "/usr/lib",
    "/usr/lib64",
    "/usr/sbin",
    "/usr/share",
    "/usr/src",
    "/var/lib/docker/containers",
    "/var/lib/kubelet",
    "/var/lib/minipod",
    "/var/log",
    "/var/run",
];
/// These belong to the system too, but a directory inside them may be an app's.
const SYSTEM_PARENTS: [&str; 7] = ["/", "/etc", "/tmp", "/usr", "/var", "/var/lib", "/var/tmp"];
/// Desktops mount removable disks here.
const REMOVABLE_DISKS: &str = "/run/media";

/// A place for data that outlives a pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Storage<'a> {
    /// The PVC with this name in the pod's namespace.
    Claim(&'a str),
    /// This path of the node.
    HostPath(&'a str),
}

impl Storage<'_> {
    fn overlaps(self, other: Storage) -> bool {
        match (self, other) {
            (Storage::Claim(own), Storage::Claim(other)) => own == other,
            (Storage::HostPath(own), Storage::HostPath(other)) => overlap(own, other),
            _ => false,
        }
    }
}

impl fmt::Display for Storage<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Storage::Claim(name) => write!(formatter, "the PVC {name}"),
            Storage::HostPath(path) => write!(formatter, "the host path {path}"),
        }
    }
}

/// Whether one of two paths is the other, or inside it.
#[must_use]
pub fn overlap(one: &str, other: &str) -> bool {
    is_within(one, other) || is_within(other, one)
}

/// Whether a Deployment has opted out of the rule.
#[must_use]
pub fn allows_overlap(deployment: &ObjectMeta) -> bool {
    deployment.annotations.get(ALLOW_OVERLAP).is_some_and(|value| value == "true")
}

/// Whether a host path may hold an app's data. System paths, sockets and devices do not, nor do the memory file systems
/// at `/run` and `/dev/shm`.
#[must_use]
pub fn may_have_data(source: &HostPathVolumeSource) -> bool {
    let path = source.path.as_str();
    let is_system = SYSTEM_PARENTS.iter().any(|parent| Path::new(path) == Path::new(parent))
        || SYSTEM_PATHS.iter().any(|system| is_within(path, system));
    let is_named_like_socket = Path::new(path).extension().is_some_and(|end| end == "sock" || end == "socket");
    let is_special = matches!(source.r#type.as_str(), "Socket" | "CharDevice") || is_named_like_socket;

    !is_special && (!is_system || is_within(path, REMOVABLE_DISKS))
}

/// The storage to which a pod's containers can write, each with the name of its volume.
pub fn written_by(pod: &Pod) -> impl Iterator<Item = (&str, Storage<'_>)> {
    pod.spec()
        .volumes
        .iter()
        .filter(|volume| is_mounted_writable(pod, &volume.name))
        .filter_map(|volume| Some((volume.name.as_str(), writable_storage(volume)?)))
}

/// Whether a container of the pod mounts the volume with this name for writing.
#[must_use]
pub fn is_mounted_writable(pod: &Pod, volume: &str) -> bool {
    pod.spec().all_containers().any(|container| {
        container.volume_mounts.iter().any(|mount| mount.name == volume && !mount.read_only)
            || container.volume_devices.iter().any(|device| device.name == volume)
    })
}

fn writable_storage(volume: &Volume) -> Option<Storage<'_>> {
    if let Some(claim) = &volume.persistent_volume_claim {
        return (!claim.read_only).then_some(Storage::Claim(&claim.claim_name));
    }

    let source = volume.host_path.as_ref()?;
    may_have_data(source).then_some(Storage::HostPath(&source.path))
}

/// The storage of which `pod` must be the [sole writer](SOLE_WRITER_OF), and to which `other` writes too. The caller
/// knows that both belong to one Deployment.
#[must_use]
pub fn contested<'a>(pod: &'a Pod, other: &Pod) -> Option<Storage<'a>> {
    let reserved = pod.meta().annotations.get(SOLE_WRITER_OF)?;
    written_by(pod)
        .filter(|(volume, _)| reserved.split(',').any(|name| name == *volume))
        .map(|(_, storage)| storage)
        .find(|storage| written_by(other).any(|(_, written)| storage.overlaps(written)))
}

/// Whether two pods belong to Deployments of the same name. That holds even if one Deployment has been deleted and
/// created again, and needs no object but the pods.
#[must_use]
pub fn are_siblings(pod: &Pod, other: &Pod) -> bool {
    let (Some(own_set), Some(other_set)) = (replica_set_of(pod), replica_set_of(other)) else { return false };
    let deployment = deployment_of(pod, own_set);

    pod.namespace() == other.namespace()
        && (own_set == other_set || (deployment.is_some() && deployment == deployment_of(other, other_set)))
}

fn replica_set_of(pod: &Pod) -> Option<&str> {
    pod.meta().controller().filter(|owner| owner.kind == Kind::ReplicaSet.name()).map(|owner| owner.name.as_str())
}

/// A Deployment names its ReplicaSets `DEPLOYMENT-HASH`.
fn deployment_of<'a>(pod: &Pod, set: &'a str) -> Option<&'a str> {
    set.strip_suffix(pod.meta().labels.get(HASH_LABEL)?.as_str())?.strip_suffix('-')
}

#[cfg(test)]
mod tests {
    use minipod_proto::{manifest, v1::OwnerReference};

    use super::*;

    const CLAIM: &str = "persistentVolumeClaim: {claimName: data}";
    const WRITES: &str = "containers: [{name: c, image: i, volumeMounts: [{name: v, mountPath: /v}]}]";

    fn pod(source: &str, containers: &str) -> Pod {
        let yaml = format!(
            "{{apiVersion: v1, kind: Pod, metadata: {{name: p, annotations: {{{SOLE_WRITER_OF}: v}}}}, \
             spec: {{volumes: [{{name: v, {source}}}], {containers}}}}}"
        );
        let objects = manifest::parse(&yaml).unwrap_or_else(|problems| panic!("{problems}"));
        objects[0].as_pod().expect("a pod").clone()
    }

    fn on_path(path: &str) -> Pod {
        pod(&format!("hostPath: {{path: {path}}}"), WRITES)
    }

    #[test]
    fn only_writable_mounts_of_lasting_data_count() {
        let in_init_container = format!("containers: [{{name: d, image: i}}], initC{}", &WRITES[1..]);
        let as_device = "containers: [{name: c, image: i, volumeDevices: [{name: v, devicePath: /dev/v}]}]";
        let read_only = WRITES.replace("/v}", "/v, readOnly: true}");

        for (source, containers, counts) in [
            (CLAIM, WRITES, true),
            (CLAIM, in_init_container.as_str(), true),
            (CLAIM, as_device, true),
            (CLAIM, read_only.as_str(), false),
            (CLAIM, "containers: [{name: c, image: i}]", false),
            ("persistentVolumeClaim: {claimName: data, readOnly: true}", WRITES, false),
            ("emptyDir: {}", WRITES, false),
            ("hostPath: {path: /srv/db}", WRITES, true),
            ("hostPath: {path: /running}", WRITES, true),
            ("hostPath: {path: /run/media/me/disk}", WRITES, true),
            ("hostPath: {path: /srv/db}", read_only.as_str(), false),
            ("hostPath: {path: /}", WRITES, false),
            ("hostPath: {path: /usr/}", WRITES, false),
            ("hostPath: {path: /var/lib/postgresql}", WRITES, true),
            ("hostPath: {path: /var/log/pods}", WRITES, false),
            ("hostPath: {path: /dev/shm/cache}", WRITES, false),
            ("hostPath: {path: /dev/ttyUSB0}", WRITES, false),
            ("hostPath: {path: /srv/control, type: Socket}", WRITES, false),
            ("hostPath: {path: /home/me/docker.sock}", WRITES, false),
        ] {
            let pod = pod(source, containers);
            assert_eq!(contested(&pod, &pod).is_some(), counts, "{source} {containers}");
        }
    }

    #[test]
    fn nested_paths_are_contested_and_similar_names_are_not() {
        for (other, expected) in [("/srv", true), ("/srv/db/", true), ("/srv/db/wal", true), ("/srv/db2", false)] {
            assert_eq!(contested(&on_path("/srv/db"), &on_path(other)).is_some(), expected, "{other}");
        }

        assert_eq!(contested(&pod(CLAIM, WRITES), &pod(&CLAIM.replace("data", "data2"), WRITES)), None);
    }

    #[test]
    fn siblings_have_the_same_deployment_name() {
        let owned = |namespace: &str, kind: &str, owner: &str, hash: &str| {
            let mut pod = Pod::default();
            let meta = pod.meta_mut();
            meta.namespace = namespace.to_owned();
            meta.labels.extend((!hash.is_empty()).then(|| (HASH_LABEL.to_owned(), hash.to_owned())));
            meta.owner_references.push(OwnerReference {
                kind: kind.to_owned(),
                name: owner.to_owned(),
                controller: Some(true),
                ..OwnerReference::default()
            });
            pod
        };

        let own = owned("shop", "ReplicaSet", "db-abc", "abc");
        for (other, expected) in [
            (owned("shop", "ReplicaSet", "db-abc", ""), true),
            (owned("shop", "ReplicaSet", "db-xyz", "xyz"), true),
            (owned("blog", "ReplicaSet", "db-xyz", "xyz"), false),
            (owned("shop", "ReplicaSet", "db-admin-xyz", "xyz"), false),
            (owned("shop", "ReplicaSet", "db-admin", ""), false),
            (owned("shop", "Job", "db-abc", "abc"), false),
            (Pod::default(), false),
        ] {
            assert_eq!(are_siblings(&own, &other), expected, "{:?}", other.meta());
        }
    }
}
