//! Recognizes the *anchor* of a Docker Compose project: the empty PVC that pins its services with host paths to one
//! node. Moving it would start those services on empty directories.

use minipod_proto::Resource;
use minipod_proto::v1::{PersistentVolumeClaim, Pod};

/// The name that `minictl compose` has given the anchor in every release.
const NAME: &str = "node-paths";
const PROJECT_LABEL: &str = "compose.minipod.dev/project";

/// Annotation of an anchor: the node to which the user has copied the host paths. The anchor may move only there.
pub const COPIED_TO: &str = "compose.minipod.dev/paths-copied-to";

/// An anchor that is bound to a node.
#[derive(Debug, Clone, Copy)]
pub struct HostPathAnchor<'a> {
    claim: &'a PersistentVolumeClaim,
    /// The node that has the host paths.
    pub node: &'a str,
}

impl<'a> HostPathAnchor<'a> {
    /// Finds the anchor among PVCs that move together. A PVC that one of `pods` mounts is an ordinary volume.
    #[must_use]
    pub fn among(claims: impl IntoIterator<Item = &'a PersistentVolumeClaim>, pods: &[Pod]) -> Option<Self> {
        let claim =
            claims.into_iter().find(|claim| claim.name() == NAME && claim.meta().labels.contains_key(PROJECT_LABEL))?;
        if pods.iter().any(|pod| pod.namespace() == claim.namespace() && mounts_anchor_name(pod)) {
            return None;
        }

        Some(HostPathAnchor { claim, node: claim.node()? })
    }

    /// The other node that has the host paths too, according to [`COPIED_TO`].
    #[must_use]
    pub fn copied_to(&self) -> Option<&'a str> {
        self.claim.meta().annotations.get(COPIED_TO).map(String::as_str).filter(|node| *node != self.node)
    }

    /// Whether the services would find their files on this node.
    #[must_use]
    pub fn allows(&self, node: &str) -> bool {
        node == self.node || self.copied_to() == Some(node)
    }

    /// Explains why the PVCs cannot move, and how to allow it.
    #[must_use]
    pub fn explanation(&self) -> String {
        let namespace = self.claim.namespace();
        format!(
            "the compose project {namespace} mounts host paths of node {}, and minipod does not copy those. After \
             copying them yourself, allow the move: minictl annotate pvc/{NAME} -n {namespace} --overwrite \
             {COPIED_TO}=NODE",
            self.node
        )
    }
}

/// In the pods of a compose project, a volume has the name of its PVC.
fn mounts_anchor_name(pod: &Pod) -> bool {
    let containers = pod.spec().containers.iter().chain(&pod.spec().init_containers);
    let mut mounts = containers.flat_map(|container| &container.volume_mounts);

    pod.meta().labels.contains_key(PROJECT_LABEL) && mounts.any(|mount| mount.name == NAME)
}
