//! Docker's restart policies for the containers of a pod with `restartPolicy: Always`. A pod requests them with an
//! annotation.
//!
//! A container that its policy does not restart stays exited, and its pod stays in the phase Running, so that no
//! controller replaces it. `Containers.Restart` starts it again. The node reports the state `terminated` for such a
//! container only if it stays exited. As in Docker, a listed container also keeps its writable layer when it restarts,
//! and its back-off begins at 100 ms.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{
    Resource,
    v1::{ContainerStateTerminated, ContainerStatus, ObjectMeta, Pod},
};

/// The pod annotation. Its value is a JSON object with an [`ExitPolicy`] for each container name, such as `{"seed":
/// {"restart": "OnFailure", "maxRestarts": 3}}`.
pub const ANNOTATION: &str = "minipod.dev/container-exits";

/// Annotation of a pod: when it is deleted, its node keeps these containers' writable layers for the next pod of its
/// ReplicaSet.
pub const KEEP_FILES: &str = "minipod.dev/keep-files";

/// After which exits a container restarts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum RestartCondition {
    /// After none.
    Never,
    /// After an exit code other than 0.
    OnFailure,
    /// After every exit.
    #[default]
    Always,
}

/// What happens when a container exits by itself. After a reboot, a container that was running always starts again.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct ExitPolicy {
    /// After which exits the container restarts.
    pub restart: RestartCondition,
    /// For [`RestartCondition::OnFailure`]: the maximum number of restarts since a user last started the container.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_restarts: Option<u32>,
    /// Whether clients need the container, so that even an exit with 0 is a fault.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub server: bool,
}

impl ExitPolicy {
    /// Whether a container that this policy has restarted `restarts` times starts again after `exit_code`.
    #[must_use]
    pub fn restarts(&self, exit_code: i32, restarts: u32) -> bool {
        match self.restart {
            RestartCondition::Never => false,
            RestartCondition::OnFailure => exit_code != 0 && self.max_restarts.is_none_or(|limit| restarts < limit),
            RestartCondition::Always => true,
        }
    }
}

/// The policies of a pod's containers, by name.
///
/// # Errors
/// If the annotation is malformed.
pub fn policies(pod: &ObjectMeta) -> Result<BTreeMap<String, ExitPolicy>, serde_json::Error> {
    match pod.annotations.get(ANNOTATION) {
        Some(text) => serde_json::from_str(text),
        None => Ok(BTreeMap::new()),
    }
}

/// The policy of one container. `None` if it has none, or if the annotation is malformed.
#[must_use]
pub fn policy_of(pod: &Pod, container: &str) -> Option<ExitPolicy> {
    policies(pod.meta()).ok()?.remove(container)
}

/// The termination of a container that stays exited because of its policy.
#[must_use]
pub fn final_exit<'a>(pod: &Pod, status: &'a ContainerStatus) -> Option<&'a ContainerStateTerminated> {
    let end = status.state.as_ref()?.terminated.as_ref()?;
    let policy = policy_of(pod, &status.name)?;

    let is_final = !policy.restarts(end.exit_code, u32::MAX) && !pod.is_terminating() && !pod.is_terminal();
    is_final.then_some(end)
}

/// Whether a container that is no server has exited with 0, and stays exited.
#[must_use]
pub fn has_container_completed(pod: &Pod, status: &ContainerStatus) -> bool {
    final_exit(pod, status).is_some_and(|end| end.exit_code == 0)
        && policy_of(pod, &status.name).is_some_and(|policy| !policy.server)
}

/// Whether all app containers of a running pod stay exited, with any exit code.
#[must_use]
pub fn has_exited(pod: &Pod) -> bool {
    let statuses = &pod.status().container_statuses;
    !statuses.is_empty() && statuses.iter().all(|status| final_exit(pod, status).is_some())
}

/// Whether [`has_container_completed`] holds for all app containers of a running pod.
#[must_use]
pub fn has_completed(pod: &Pod) -> bool {
    let statuses = &pod.status().container_statuses;
    !statuses.is_empty() && statuses.iter().all(|status| has_container_completed(pod, status))
}
