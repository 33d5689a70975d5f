//! The ClusterImage controller's logic: repairs missing replicas, and garbage-collects older versions. A ClusterImage
//! is an image from `minictl image load` whose blobs are replicated on a few nodes, its *holders*.

use std::{
    collections::{BTreeSet, HashSet},
    sync::Mutex,
    time::{Duration, Instant},
};

use futures_util::future::BoxFuture;
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_write::events::Recorder;
use minipod_cluster_images::{AVAILABLE, ClusterImage, ImageBlob, ImageVersion};
use minipod_component_base::lock;
use minipod_decisions::cluster_images::{HolderStates, ImageTimers, candidate_holders, reconcile_status, version_key};
use minipod_decisions::consumers::ImageUsage;
use minipod_proto::{Kind, v1::ObjectMeta};
use tonic::Status;

use crate::{ImageReplicas, current_usage};

/// The state of the ClusterImage controller.
pub struct ImageReconciler {
    replicas: ImageReplicas,
    recorder: Recorder,
    node_grace: Duration,
    began: Instant,
    timers: Mutex<ImageTimers>,
}

impl ImageReconciler {
    /// `node_grace` is how long a node may go without a heartbeat before it is not ready.
    pub fn new(replicas: ImageReplicas, recorder: Recorder, node_grace: Duration) -> ImageReconciler {
        ImageReconciler { replicas, recorder, node_grace, began: Instant::now(), timers: Mutex::default() }
    }

    /// Resets the timer for how long a node has been unable to hold replicas, because its state has changed.
    pub fn forget_node(&self, node: &str) {
        lock(&self.timers).forget_node(node);
    }

    fn states(&self) -> HolderStates {
        let states = self.replicas.states();
        lock(&self.timers).mark_overdue(states, self.node_grace, self.began.elapsed())
    }

    /// Creates an image's missing replicas, and writes its conditions. Returns the requeue delay.
    pub fn reconcile<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<Duration>, ApiError>> {
        Box::pin(async move {
            let image = self.replicas.image(name).unwrap_or_default();
            if image.status.versions.is_empty() {
                return Ok(None);
            }

            let mut has_failed = false;
            // The newest version matters most.
            for version in image.status.versions.iter().rev() {
                let nodes = candidate_holders(version, &self.states());
                if nodes.is_empty() {
                    continue;
                }

                match self.replicas.copy(version, (nodes, 1), None).await {
                    (nodes, _) if !nodes.is_empty() => self.replicas.record_copy(name, version, &nodes[0]).await?,
                    (_, failure) => {
                        let error = failure.as_ref().map(Status::message);
                        tracing::warn!(image = image.spec.image, version = version.id, error, "no copy was made");
                        has_failed = true;
                    }
                }
            }

            let states = self.states();
            let image = self.write_conditions(name, &states).await?;
            let mut replicas = image.status.versions.iter().flat_map(ImageVersion::replica_holders);
            let waits = replicas.any(|node| states.get(node).is_some_and(|state| state.is_temporary()));
            Ok((has_failed || waits).then_some(self.node_grace * 4))
        })
    }

    async fn write_conditions(&self, name: &str, states: &HolderStates) -> Result<ClusterImage, ApiError> {
        let now = self.replicas.registry.now();
        let mut was_lost = false;
        let mut update = |image: &mut ClusterImage| {
            was_lost = image.false_condition(AVAILABLE).is_some();
            if !image.status.versions.is_empty() {
                reconcile_status(&mut image.status, states, now);
            }
        };
        let image = self.replicas.edit(name, &mut update).await?;

        if let Some(condition) = image.false_condition(AVAILABLE).filter(|_| !was_lost) {
            let message = format!("no node can give {}: {}", image.spec.image, condition.message);
            self.record_event(&image, ("Warning", &condition.reason, message));
        }

        Ok(image)
    }

    /// Removes the older versions and the expiring tags that nothing has used for long enough. Returns whether the
    /// cluster had any such versions or tags.
    pub fn collect_unused(&self) -> BoxFuture<'_, Result<bool, ApiError>> {
        Box::pin(async move {
            self.replicas.registry.catch_up().await?;
            let mut images = self.replicas.images();
            images.retain(|image| {
                image.status.expiry.is_some() || image.status.versions.iter().any(|version| !version.current)
            });
            let usage =
                if images.is_empty() { ImageUsage::default() } else { current_usage(&self.replicas.registry).await? };

            // Without any images, these calls cancel the timers.
            let due = lock(&self.timers).due_versions(&images, &usage, self.began.elapsed());
            let expired = lock(&self.timers).expired_tags(&images, &usage, self.began.elapsed());

            for name in BTreeSet::from_iter(due.iter().map(|(name, ..)| name)) {
                let stays = |version: &ImageVersion| version.current || !due.contains(&version_key(name, version));
                self.replicas.edit(name, &mut |image| image.status.versions.retain(stays)).await?;
            }

            for image in expired {
                if self.replicas.remove_unused(image).await? {
                    let message = format!("{} is removed, because nothing used it before its expiry", image.spec.image);
                    self.record_event(image, ("Normal", "ImageExpired", message));
                }
            }
            Ok(!images.is_empty())
        })
    }

    fn record_event(&self, image: &ClusterImage, event: (&'static str, &str, String)) {
        // Events for cluster-scoped objects go into this namespace.
        let meta = ObjectMeta { namespace: "default".to_owned(), ..image.metadata.clone() };
        self.recorder.of_controlled(Kind::ClusterImage, &meta, event);
    }
}

impl ImageReplicas {
    /// Checks that a node has all the blobs that it should, and marks its incomplete copies as damaged. The controller
    /// then repairs them.
    pub fn check_copies_on<'a>(&'a self, node: &'a str) -> BoxFuture<'a, Result<(), Status>> {
        Box::pin(async move {
            self.registry.catch_up().await?;
            let images = self.images();
            let is_holder = |version: &ImageVersion| version.nodes.iter().any(|holder| holder == node);
            let versions = images.iter().flat_map(|image| &image.status.versions).filter(|version| is_holder(version));
            let blobs = Vec::from_iter(BTreeSet::from_iter(versions.flat_map(ImageVersion::blobs)));
            let missing: HashSet<ImageBlob> = self.inventory(node, &blobs).await?.missing.into_iter().collect();
            let is_damaged = |version: &ImageVersion| {
                is_holder(version) && version.blobs().iter().any(|blob| missing.contains(blob))
            };
            let mut mark = |image: &mut ClusterImage| {
                for version in image.status.versions.iter_mut().filter(|version| is_damaged(version)) {
                    version.nodes.retain(|holder| holder != node);
                    version.damaged_nodes.push(node.to_owned());
                }
            };
            for image in images.iter().filter(|image| image.status.versions.iter().any(is_damaged)) {
                self.edit(&image.metadata.name, &mut mark).await?;
            }
            Ok(())
        })
    }
}
