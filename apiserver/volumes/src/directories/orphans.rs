//! Warns when a PVC starts empty although a node has the data of an earlier PVC with the same namespace and name, which
//! nothing owns: an *orphan*. The PVC records the path, from which the problem `ClaimStartedEmpty` follows.

use std::time::Duration;

use minipod_apiserver_runtime::{ObjectChange, TaskOutcome, TaskQueue, writes::write_unless_changed};
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_write::registry::UpdateDecision;
use minipod_component_base::lock;
use minipod_proto::{
    Kind, Resource,
    v1::{PersistentVolumeClaim, VolumeDirectory},
};

use super::{DEBOUNCE, DirectoryController, DirectoryTask, survey::NodeSurvey};
use crate::decide::ownership::earlier_data;

/// How often to check that a recorded orphan still exists.
const RECORDED_INTERVAL: Duration = Duration::from_secs(20);

impl DirectoryController {
    /// Queues the nodes on which this change of a PVC may have made an orphan, or made one matter.
    pub(super) fn queue_orphan_searches(&self, change: &ObjectChange, queue: &mut TaskQueue<DirectoryTask>) {
        let Some(claim) = change.last.object.as_claim() else { return };
        let before = change.before.and_then(|entry| entry.object.as_claim());
        let mut nodes = lock(&self.nodes_with_copies);

        if change.after.is_none() {
            nodes.extend(claim.node().map(str::to_owned));
        } else if before.is_none() {
            nodes.extend(claim.data().into_iter().flat_map(|data| data.orphans.into_keys()));
        } else if before.is_some_and(|before| (before.uid(), before.directory()) == (claim.uid(), claim.directory())) {
            return;
        }

        for node in nodes.iter() {
            queue.push_after(DirectoryTask::Orphans(node.clone()), DEBOUNCE);
        }
    }

    /// Asks a node for its orphans, and records them in the PVCs that they concern.
    pub(super) async fn search_orphans(&self, node: &str) -> Result<TaskOutcome, ApiError> {
        let survey = NodeSurvey { registry: &self.chain.registry, tunnels: &self.tunnels, node };
        let mut copies = survey.other_copies(false).await?;
        // A PVC that starts empty after a deletion is no accident.
        copies.retain(|copy| copy.deleted.is_empty());
        let was_listed = lock(&self.nodes_with_copies).contains(node);
        if copies.is_empty() {
            return if was_listed { self.forget_orphans(node).await } else { Ok(TaskOutcome::DONE) };
        }

        // A copy that is kept now may lose its owner later.
        lock(&self.nodes_with_copies).insert(node.to_owned());
        copies.retain(|copy| copy.kept_as.is_empty());

        let is_recorded = self.record_orphans(node, &copies).await?;
        Ok(if is_recorded { TaskOutcome::again_after(RECORDED_INTERVAL) } else { TaskOutcome::DONE })
    }

    /// Removes all records of orphans on this node.
    pub(super) async fn forget_orphans(&self, node: &str) -> Result<TaskOutcome, ApiError> {
        if self.record_orphans(node, &[]).await? {
            return Ok(TaskOutcome::again_after(DEBOUNCE));
        }

        lock(&self.nodes_with_copies).remove(node);
        Ok(TaskOutcome::DONE)
    }

    /// Returns whether any PVC has, had or should have a record for this node.
    async fn record_orphans(&self, node: &str, orphans: &[VolumeDirectory]) -> Result<bool, ApiError> {
        let mut is_recorded = false;
        for entry in self.chain.registry.cache.all(Kind::PersistentVolumeClaim) {
            let Some(claim) = entry.object.as_claim() else { continue };
            let Ok(data) = claim.data() else { continue };
            let recorded = data.orphans.get(node);
            let path = earlier_data(claim, &data, node, orphans);

            is_recorded |= recorded.is_some() || path.is_some();
            if recorded.map(String::as_str) != path {
                self.record_orphan(claim, node, path).await?;
            }
        }

        Ok(is_recorded)
    }

    async fn record_orphan(
        &self,
        claim: &PersistentVolumeClaim,
        node: &str,
        path: Option<&str>,
    ) -> Result<(), ApiError> {
        let mut next = claim.clone();
        next.change_data(|data| match path {
            Some(path) => drop(data.orphans.insert(node.to_owned(), path.to_owned())),
            None => drop(data.orphans.remove(node)),
        })?;

        let is_written = write_unless_changed(&self.chain.registry, next.into(), UpdateDecision::put).await?;
        if is_written && let Some(path) = path {
            let message = format!(
                "this PVC starts empty, but node {node} has the data of an earlier PVC with its name in {path}. To \
                 use that data, stop the pods and run: minictl volume import {} -n {} --from {node}:{path} --replace",
                claim.name(),
                claim.namespace()
            );
            let event = ("Warning", "EarlierDataFound", message);
            self.chain.recorder.of_controlled(Kind::PersistentVolumeClaim, claim.meta(), event);
        }

        Ok(())
    }
}
