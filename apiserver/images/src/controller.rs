//! Maintains two replicas of each cluster image (an image uploaded with `minictl image load`), and deletes unused older
//! versions. The logic is in minipod-apiserver-image-replicas.

use std::sync::Arc;

use minipod_apiserver_cache::{Cache, entry::CachedObject};
use minipod_apiserver_image_replicas::ImageReconciler;
use minipod_apiserver_runtime::{Controller, Leader, LeaderElection, ObjectChange, RunsOn, TaskOutcome, TaskQueue};
use minipod_apiserver_storage::error::ApiError;
use minipod_decisions::cluster_images::{HolderState, OLD_VERSION_GRACE};
use minipod_proto::Kind;

/// Each copy operation puts load on the disks and the network of two nodes.
const COPIES_AT_ONCE: usize = 2;

/// Runs only on the leader, so that two servers do not create the same replica.
pub(crate) struct ImageController {
    pub upkeep: ImageReconciler,
    pub cache: Arc<Cache>,
    pub leader: Arc<Leader>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum ImageTask {
    /// The replicas of the ClusterImage with this name.
    Copies(String),
    /// The older versions and the expiry of all images, because one scan of the workloads covers them all.
    Unused,
}

impl Controller for ImageController {
    type Key = ImageTask;

    const NAME: &'static str = "images";

    fn watches(kind: Kind) -> bool {
        matches!(kind, Kind::ClusterImage | Kind::Node)
    }

    fn runs_on(&self) -> RunsOn<'_> {
        RunsOn::Leader(&self.leader)
    }

    fn max_running(&self) -> usize {
        COPIES_AT_ONCE
    }

    fn after_relist(&self, listed: &mut Vec<Arc<CachedObject>>, _: &mut TaskQueue<ImageTask>) {
        // The task of each image reads all nodes anyway.
        listed.retain(|entry| entry.object.stored_kind() == Kind::ClusterImage);
    }

    fn on_change(&self, change: &ObjectChange, queue: &mut TaskQueue<ImageTask>) {
        if change.kind == Kind::ClusterImage {
            queue.push(ImageTask::Copies(change.last.key.clone()));
            queue.push_after(ImageTask::Unused, OLD_VERSION_GRACE);
        } else if self.cache.count(Kind::ClusterImage) > 0 && state_of(change.before) != state_of(change.after) {
            self.upkeep.forget_node(&change.last.key);
            queue.extend(self.cache.all(Kind::ClusterImage).iter().map(|image| ImageTask::Copies(image.key.clone())));
        }
    }

    async fn reconcile(&self, task: &ImageTask, _: Option<String>) -> Result<TaskOutcome, ApiError> {
        let delay = match task {
            ImageTask::Copies(_) if !self.leader.confirm().await => return Ok(TaskOutcome::Failed { refusal: None }),
            ImageTask::Copies(name) => self.upkeep.reconcile(name).await?,
            ImageTask::Unused => self.upkeep.collect_unused().await?.then_some(OLD_VERSION_GRACE),
        };
        Ok(delay.map_or(TaskOutcome::DONE, TaskOutcome::again_after))
    }
}

fn state_of(node: Option<&Arc<CachedObject>>) -> Option<HolderState> {
    Some(HolderState::of(node?.object.as_node()?, false))
}
