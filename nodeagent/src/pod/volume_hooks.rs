//! The node agent's callbacks for when a CSI driver republishes or expands a volume of a running pod: they record
//! warning events and reapply fsGroup.

use std::path::Path;
use std::sync::Arc;

use minipod_nodeagent_storage::{MountError, PodVolumeHooks};
use minipod_proto::v1::PodVolumeName;

use super::state::PodStates;
use crate::api::events::{Severity, pod_event};
use crate::api::outbox::Outbox;
use crate::manifest::Uid;
use crate::report::chain;
use crate::volumes::external;

/// The agent's [`PodVolumeHooks`].
#[derive(Debug, Default)]
pub struct AgentVolumeHooks {
    /// The node's pods.
    pub states: Arc<PodStates>,
    /// The queue for events.
    pub outbox: Arc<Outbox>,
}

impl AgentVolumeHooks {
    fn event(&self, name: &PodVolumeName, reason: &str, message: String) {
        let uid = Uid(name.uid.clone());
        if let Some(state) = self.states.get(&uid) {
            self.outbox.event(pod_event(&state.pod, &uid, Severity::Warning, reason, message));
        }
    }
}

impl PodVolumeHooks for AgentVolumeHooks {
    fn warn(&self, name: &PodVolumeName, error: &MountError) {
        let message = format!("MountVolume.SetUp failed for volume {:?}: {}", name.volume, chain(error));
        self.event(name, "FailedMount", message);
    }

    fn reapply_fs_group(&self, name: &PodVolumeName, dir: &Path) {
        let Some(state) = self.states.get(&Uid(name.uid.clone())) else { return };
        if let Err(error) = external::reapply_fs_group(&state.pod, dir) {
            let message = format!("new files of volume {:?} keep their group: {}", name.volume, chain(&error));
            self.event(name, "FailedFSGroup", message);
        }
    }
}
