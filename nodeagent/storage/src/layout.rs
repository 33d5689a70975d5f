//! The kubelet-compatible paths at which volumes are mounted, as seen by pods that mount `/var/lib/kubelet`. CSI
//! drivers and backup tools rely on these paths.

use std::path::{Path, PathBuf};

use minipod_proto::v1::{DriverVolume, VolumeDescription};
use sha2::{Digest, Sha256};

/// Drivers create a socket here to register.
pub(crate) const REGISTRY: &str = "/var/lib/kubelet/plugins_registry";
const PODS: &str = "/var/lib/kubelet/pods";
const CSI: &str = "/var/lib/kubelet/plugins/kubernetes.io/csi";
const LOCAL: &str = "kubernetes.io~local-volume";

/// The kinds of volumes that need no mount on the node, and appear under the kubelet's paths only as *mirrors*: bind
/// mounts for backup tools.
#[derive(Debug, Clone, Copy)]
pub enum MirrorKind {
    /// The directory of a PersistentVolume.
    Local,
    /// An emptyDir.
    EmptyDir,
}

impl MirrorKind {
    /// The directory with a pod's volumes of this kind.
    pub(crate) fn dir(self, pod_uid: &str) -> PathBuf {
        volumes(pod_uid).join(match self {
            Self::Local => LOCAL,
            Self::EmptyDir => "kubernetes.io~empty-dir",
        })
    }
}

/// The parent directory of all volumes of a pod.
pub(crate) fn volumes(pod_uid: &str) -> PathBuf {
    [PODS, pod_uid, "volumes"].iter().collect()
}

/// The target path of a volume for one pod.
pub(crate) fn target(pod_uid: &str, volume: &VolumeDescription) -> PathBuf {
    let name = &volume.name;
    PathBuf::from(match &volume.csi {
        Some(_) if volume.block => format!("{CSI}/volumeDevices/publish/{name}/{pod_uid}"),
        Some(_) => format!("{PODS}/{pod_uid}/volumes/kubernetes.io~csi/{name}/mount"),
        None if volume.nfs_share.is_empty() => format!("{PODS}/{pod_uid}/volumes/{LOCAL}/{name}"),
        None => format!("{PODS}/{pod_uid}/volumes/kubernetes.io~nfs/{name}"),
    })
}

/// The staging path of a CSI volume, shared by all pods on the node.
pub(crate) fn staging(volume: &VolumeDescription, csi: &DriverVolume) -> PathBuf {
    PathBuf::from(match volume.block {
        true => format!("{CSI}/volumeDevices/staging/{}", volume.name),
        false => format!("{CSI}/{}/{}/globalmount", csi.driver, sha256(csi.handle.as_bytes())),
    })
}

/// The ancestors of a target or staging path that belong only to its pod or volume, innermost first.
pub(crate) fn own_parents(path: &Path) -> impl Iterator<Item = &Path> {
    let shared_levels = match path.strip_prefix(CSI) {
        Ok(rest) => Path::new(CSI).iter().count() + if rest.starts_with("volumeDevices") { 2 } else { 1 },
        Err(_) => Path::new(PODS).iter().count(),
    };
    path.ancestors().skip(1).take_while(move |dir| dir.iter().count() > shared_levels)
}

pub(crate) fn sha256(bytes: &[u8]) -> String {
    Sha256::digest(bytes).iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shared_directories_are_not_owned_by_a_volume() {
        let csi = DriverVolume { driver: "d".into(), handle: "../h".into(), ..DriverVolume::default() };
        let files = VolumeDescription { name: "v".into(), csi: Some(csi.clone()), ..VolumeDescription::default() };
        let block = VolumeDescription { block: true, ..files.clone() };
        for (path, outermost) in [
            (target("u", &files), Some(format!("{PODS}/u"))),
            (target("u", &block), Some(format!("{CSI}/volumeDevices/publish/v"))),
            (staging(&files, &csi), Some(format!("{CSI}/d/{}", sha256(b"../h")))),
            (staging(&block, &csi), None),
        ] {
            assert_eq!(own_parents(&path).last(), outermost.as_deref().map(Path::new), "{path:?}");
        }
    }
}
