//! Recognizes an *anchor*: an empty PVC that pins pods with host paths to one node. Moving it would start those pods on
//! empty directories. It is the PVC `node-paths` of a Docker Compose project, or one that stands for the paths (see
//! [`minipod_proto::host_paths`]).

use minipod_proto::v1::{PersistentVolumeClaim, Pod};
use minipod_proto::{Resource, claims, volume_data::DataRecord};

/// The label of the PVCs that minipod creates for host paths, see [`crate::host_claims`].
pub const AUTOMATIC: &str = "minipod.dev/automatic-host-paths";
/// The name that `minictl compose` gives the anchor.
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
    ///
    /// A PVC with an unreadable record may stand for paths, so it is an anchor too.
    #[must_use]
    pub fn among(claims: impl IntoIterator<Item = &'a PersistentVolumeClaim>, pods: &[Pod]) -> Option<Self> {
        let claims: Vec<&PersistentVolumeClaim> = claims.into_iter().collect();
        let mut with_paths = claims.iter().copied().filter(|claim| may_stand_for_paths(claim));
        if let Some(anchor) = with_paths.find_map(|claim| Some(HostPathAnchor { claim, node: claim.node()? })) {
            return Some(anchor);
        }

        let claim =
            claims.into_iter().find(|claim| claim.name() == NAME && claim.meta().labels.contains_key(PROJECT_LABEL))?;
        if pods.iter().any(|pod| pod.namespace() == claim.namespace() && mounts_anchor_name(pod)) {
            return None;
        }

        Some(HostPathAnchor { claim, node: claim.node()? })
    }

    /// Whether the PVC stands for the paths. Such an anchor moves only with its whole app, which copies them.
    #[must_use]
    pub fn stands_for_paths(&self) -> bool {
        may_stand_for_paths(self.claim)
    }

    /// The other node that has the host paths too, according to [`COPIED_TO`].
    #[must_use]
    pub fn copied_to(&self) -> Option<&'a str> {
        if self.stands_for_paths() {
            return None;
        }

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
        if let Err(error) = self.claim.data() {
            return error.to_string();
        }

        let namespace = self.claim.namespace();
        let remedy = format!("To move the app with these paths: minictl volume move --app -n {namespace} --to NODE");
        let Some(fact) = self.describe_paths() else {
            return format!("the compose project {namespace} mounts host paths of node {}. {remedy}", self.node);
        };

        let alternative = if self.claim.meta().labels.contains_key(AUTOMATIC) {
            ". If all nodes have the same files there, list these paths in the workload's annotation \
             minipod.dev/shared-host-paths"
        } else {
            ""
        };
        format!("{fact}. {remedy}{alternative}")
    }

    /// Explains why the pods of an anchor that [stands for its paths](Self::stands_for_paths) cannot fail over.
    #[must_use]
    pub fn explanation_for_lost_node(&self) -> String {
        if let Err(error) = self.claim.data() {
            return error.to_string();
        }

        let fact = self.describe_paths().unwrap_or_default();
        format!("{fact}, which have no standby copy. If that node is lost, remove it, and restore a backup")
    }

    fn describe_paths(&self) -> Option<String> {
        let Ok(DataRecord { host_paths: Some(paths), .. }) = self.claim.data() else { return None };
        let paths = paths.absolute().join(", ");
        Some(format!("PVC {} stands for host paths of node {} ({paths})", self.claim.key(), self.node))
    }
}

fn may_stand_for_paths(claim: &PersistentVolumeClaim) -> bool {
    !claim.data().is_ok_and(|data| data.host_paths.is_none())
}

/// Whether the anchor of its Compose project keeps a pod on its node.
#[must_use]
pub fn is_anchored(pod: &Pod) -> bool {
    pod.meta().labels.contains_key(PROJECT_LABEL) && claims::of_pod(pod).contains(NAME)
}

/// In the pods of a compose project, a volume has the name of its PVC.
fn mounts_anchor_name(pod: &Pod) -> bool {
    let containers = pod.spec().containers.iter().chain(&pod.spec().init_containers);
    let mut mounts = containers.flat_map(|container| &container.volume_mounts);

    pod.meta().labels.contains_key(PROJECT_LABEL) && mounts.any(|mount| mount.name == NAME)
}

/// Whether a move of the whole app takes this PVC along. It leaves those that end with their pod, and the host claims
/// that only remember deleted workloads.
#[must_use]
pub fn moves_with_app(claim: &PersistentVolumeClaim) -> bool {
    claim.node().is_some() && !crate::removal::is_scratch(claim) && !crate::host_claims::is_unused(claim)
}
