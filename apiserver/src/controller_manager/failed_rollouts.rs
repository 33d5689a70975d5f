//! Stores and deletes the last log lines ([`last_lines`]) of the pod that made a guarded rollout fail. A guarded
//! rollout is a Deployment update that observes each new pod and rolls back on failure.

use std::sync::Arc;

use minipod_apiserver_nodes::last_lines;
use minipod_controllers::ControllerTask;
use minipod_proto::{Kind, v1::Object};

use super::Controllers;

impl Controllers {
    /// Runs before each reconcile pass. The pass that marks a rollout as failed deletes no pods, so the pod still
    /// exists.
    pub(super) async fn keep_last_lines(&self, task: &ControllerTask) {
        let ControllerTask::Control(Kind::Deployment, key) = task else { return };
        let Some(entry) = self.cache().get(Kind::Deployment, key) else { return };
        // The plan reports an unreadable record.
        let Ok(Some(pod)) = last_lines::failed_pod_of(entry.object.meta()) else { return };
        let kept = Box::pin(last_lines::save(&self.chain.registry, &self.tunnels, entry.namespace(), &pod));
        if let Err(error) = kept.await {
            tracing::debug!(deployment = key, %error, "cannot keep the last lines of a failed rollout");
        }
    }

    /// Deletes the lines when their Deployment has a new rollout result, or is deleted.
    pub(super) fn forget_last_lines(&self, before: Option<&Object>, after: Option<&Object>) {
        let deployment = before.filter(|object| object.kind_of() == Some(Kind::Deployment));
        let failed_pod = |object: &Object| last_lines::failed_pod_of(object.meta());
        let Some(blamed) = deployment.map(failed_pod).filter(|blamed| *blamed != Ok(None)) else { return };
        if after.map(failed_pod) != Some(blamed) {
            self.delete_unused_last_lines();
        }
    }

    /// Also runs when this server may have missed a change of a rollout result.
    pub(super) fn delete_unused_last_lines(&self) {
        let registry = Arc::clone(&self.chain.registry);
        tokio::spawn(async move {
            if let Err(error) = last_lines::delete_unused(&registry).await {
                tracing::debug!(%error, "cannot delete the last lines of a failed rollout");
            }
        });
    }
}
