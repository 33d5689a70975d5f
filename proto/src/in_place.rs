//! *In-place updates*: a guarded rollout moves a pod to another revision, and replaces only the containers that differ.
//! See `docs/design/in-place-updates.md`.
//!
//! The API server gives each changed container a new *version* in [`InPlaceUpdate`]. The node replaces a container
//! whose latest run has another version, and reports [`REPLACING`] until then.

use crate::v1::{ContainerVersion, InPlaceUpdate, Pod, PodSpec, Volume};

/// The cluster level from which pods are updated in place. An earlier agent would keep the old containers.
pub const LEVEL: i32 = 2;
/// The pod condition while a container still has its old version. If the new version cannot start, the reason is that
/// of a waiting container.
pub const REPLACING: &str = "ContainersReplacing";
/// The Deployment condition that says which containers the latest rollout replaces, or why it needs new pods.
pub const CONDITION: &str = "UpdatedInPlace";
/// The annotation of a Deployment's ReplicaSets while they pass pods to each other: the number of pods that they may
/// have together. Only the controller can write it.
pub const POD_POOL: &str = "minipod.dev/pod-pool";
/// The prefix of the pod template annotations whose change replaces one container. The container's name follows it.
pub const RESTART_PREFIX: &str = "restarted-at.minipod.dev/";
/// Such an annotation that no container can have. Its change makes a new revision, and replaces nothing by itself.
pub const RETRIED_AT: &str = "restarted-at.minipod.dev/rollout.retry";

impl PodSpec {
    /// The pod's latest in-place update.
    #[must_use]
    pub fn in_place_update(&self) -> Option<&InPlaceUpdate> {
        self.additions.as_ref()?.in_place_update.as_ref()
    }

    /// The version that a container should run.
    #[must_use]
    pub fn container_version(&self, container: &str) -> i64 {
        self.in_place_update().and_then(|update| update.version_of(container)).map_or(0, |version| version.current)
    }
}

impl InPlaceUpdate {
    /// `None` for a container that no update has changed.
    #[must_use]
    pub fn version_of(&self, container: &str) -> Option<&ContainerVersion> {
        self.containers.iter().find(|version| version.name == container)
    }

    /// Whether this update has changed the container.
    #[must_use]
    pub fn changes(&self, container: &str) -> bool {
        self.version_of(container).is_some_and(|version| version.current != version.previous)
    }
}

impl Volume {
    /// Whether the volume has only the files of ConfigMaps and Secrets.
    #[must_use]
    pub fn is_configuration(&self) -> bool {
        match &self.projected {
            Some(projected) => {
                projected.sources.iter().all(|source| source.config_map.is_some() || source.secret.is_some())
            }
            None => self.config_map.is_some() || self.secret.is_some(),
        }
    }
}

/// Whether the node has yet to replace a container. The pod's status then describes the previous revision.
#[must_use]
pub fn is_pending(pod: &Pod) -> bool {
    pod.spec()
        .in_place_update()
        .is_some_and(|update| pod.status().observed_generation < update.generation || pod.condition_true(REPLACING))
}
