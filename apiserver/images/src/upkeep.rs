//! Repairs the copies of images, and drops their older versions. All times are of the monotonic clock, so a restart of
//! the server only makes it wait longer.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use futures_util::future::BoxFuture;
use minipod_apiserver_cache::Cache;
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_write::events::Recorder;
use minipod_cluster_images::{AVAILABLE, ClusterImage, ImageBlob, ImageVersion};
use minipod_component_base::lock;
use minipod_decisions::cluster_images::{KeeperState, KeeperStates, digests_in, next_keepers, settle, unneeded};
use minipod_proto::{Kind, sidecars, templates, v1::ObjectMeta};
use tonic::Status;

use crate::ImageKeepers;

/// An older version stays this long after the last object has named it. A client that loads a version and then names it
/// in a workload has this time, and so has one that replaces a workload.
pub const OLD_VERSION_GRACE: Duration = Duration::from_secs(600);
/// A node that is not fit for so many grace periods is overdue: 5 minutes by default, which is enough for a reboot.
const PATIENCE_IN_GRACES: u32 = 20;

/// The name of a ClusterImage, and the id and the load of one of its versions.
type VersionKey = (String, String, u64);

/// The memory of the controller of images.
pub struct ImageUpkeep {
    keepers: ImageKeepers,
    recorder: Recorder,
    node_grace: Duration,
    /// Since when each node that is cordoned or not ready has been so.
    unfit_since: Mutex<HashMap<String, Instant>>,
    unneeded_since: Mutex<HashMap<VersionKey, Instant>>,
}

impl ImageUpkeep {
    /// `node_grace` is the time after which a silent node is not ready.
    pub fn new(keepers: ImageKeepers, recorder: Recorder, node_grace: Duration) -> ImageUpkeep {
        ImageUpkeep { keepers, recorder, node_grace, unfit_since: Mutex::default(), unneeded_since: Mutex::default() }
    }

    /// Forgets how long a node has been unfit, because its state has changed.
    pub fn forget_node(&self, node: &str) {
        lock(&self.unfit_since).remove(node);
    }

    fn states(&self) -> KeeperStates {
        let (mut states, mut unfit_since) = (self.keepers.states(), lock(&self.unfit_since));
        unfit_since.retain(|node, _| states.get(node).is_some_and(|state| state.is_temporary()));
        for (node, state) in states.iter_mut().filter(|(_, state)| state.is_temporary()) {
            let since = unfit_since.entry(node.clone()).or_insert_with(Instant::now);
            if since.elapsed() >= self.node_grace * PATIENCE_IN_GRACES {
                *state = if state.answers() { KeeperState::Leaving } else { KeeperState::Lost };
            }
        }
        states
    }

    /// Makes the missing copies of an image, and writes its conditions. Returns the pause after which that is due again
    /// without any change.
    pub fn tend<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<Duration>, ApiError>> {
        Box::pin(async move {
            let image = self.keepers.image(name).unwrap_or_default();
            if image.status.versions.is_empty() {
                return Ok(None);
            }
            let mut has_failed = false;
            // The newest version matters most.
            for version in image.status.versions.iter().rev() {
                let nodes = next_keepers(version, &self.states());
                if nodes.is_empty() {
                    continue;
                }
                match self.keepers.copy(version, (nodes, 1), None).await {
                    (nodes, _) if !nodes.is_empty() => self.keepers.record_copy(name, version, &nodes[0]).await?,
                    (_, failure) => {
                        let error = failure.as_ref().map(Status::message);
                        tracing::warn!(image = image.spec.image, version = version.id, error, "no copy was made");
                        has_failed = true;
                    }
                }
            }
            let states = self.states();
            let image = self.write_conditions(name, &states).await?;
            let mut keepers = image.status.versions.iter().flat_map(ImageVersion::keepers);
            let waits = keepers.any(|node| states.get(node).is_some_and(|state| state.is_temporary()));
            Ok((has_failed || waits).then_some(self.node_grace * 4))
        })
    }

    async fn write_conditions(&self, name: &str, states: &KeeperStates) -> Result<ClusterImage, ApiError> {
        let (now, mut was_lost) = (self.keepers.registry.now(), false);
        let mut update = |image: &mut ClusterImage| {
            was_lost = image.lacks(AVAILABLE).is_some();
            if !image.status.versions.is_empty() {
                settle(&mut image.status, states, now);
            }
        };
        let image = self.keepers.edit(name, &mut update).await?;
        if let Some(lack) = image.lacks(AVAILABLE).filter(|_| !was_lost) {
            // The events of objects without a namespace are in this one.
            let meta = ObjectMeta { namespace: "default".to_owned(), ..image.metadata.clone() };
            let message = format!("no node can give {}: {}", image.spec.image, lack.message);
            self.recorder.of_controlled(Kind::ClusterImage, &meta, ("Warning", &lack.reason, message));
        }
        Ok(image)
    }

    /// Drops the older versions that no object has named since a call at least [`OLD_VERSION_GRACE`] ago. Returns whether
    /// the cluster had older versions.
    pub fn drop_old_versions(&self) -> BoxFuture<'_, Result<bool, ApiError>> {
        Box::pin(async move {
            self.keepers.registry.catch_up().await?;
            let images = self.keepers.images();
            if images.iter().flat_map(|image| &image.status.versions).all(|version| version.current) {
                lock(&self.unneeded_since).clear();
                return Ok(false);
            }
            let cache = Arc::clone(&self.keepers.registry.cache);
            // The search decodes every pod.
            let named = tokio::task::spawn_blocking(move || named_digests(&cache)).await;
            let named = named.map_err(|_| ApiError::Unavailable("the API server is ending".to_owned()))?;
            let due = self.due_versions(&images, &named);
            for name in BTreeSet::from_iter(due.iter().map(|(name, ..)| name)) {
                let stays = |version: &ImageVersion| version.current || !due.contains(&key_of(name, version));
                self.keepers.edit(name, &mut |image| image.status.versions.retain(stays)).await?;
            }
            Ok(true)
        })
    }

    fn due_versions(&self, images: &[ClusterImage], named: &HashSet<String>) -> HashSet<VersionKey> {
        let mut since = lock(&self.unneeded_since);
        let earlier = std::mem::take(&mut *since);
        for image in images {
            for key in unneeded(&image.status, named).into_iter().map(|version| key_of(&image.metadata.name, version)) {
                let first_seen = earlier.get(&key).copied().unwrap_or_else(Instant::now);
                since.insert(key, first_seen);
            }
        }
        since.iter().filter(|(_, time)| time.elapsed() >= OLD_VERSION_GRACE).map(|(key, _)| key.clone()).collect()
    }
}

fn key_of(name: &str, version: &ImageVersion) -> VersionKey {
    (name.to_owned(), version.id.clone(), version.load)
}

fn named_digests(cache: &Cache) -> HashSet<String> {
    let others = [Kind::Pod, Kind::PodTemplate, Kind::ControllerRevision];
    let entries = templates::KINDS.into_iter().chain(sidecars::KINDS).chain(others).flat_map(|kind| cache.all(kind));
    entries.flat_map(|entry| digests_in(&entry.object.peek())).collect()
}

impl ImageKeepers {
    /// Asks a node for all blobs that it should have, and marks its incomplete copies as damaged. The controller then
    /// repairs them.
    pub fn check_copies_on<'a>(&'a self, node: &'a str) -> BoxFuture<'a, Result<(), Status>> {
        Box::pin(async move {
            self.registry.catch_up().await?;
            let images = self.images();
            let is_keeper = |version: &ImageVersion| version.nodes.iter().any(|keeper| keeper == node);
            let versions = images.iter().flat_map(|image| &image.status.versions).filter(|version| is_keeper(version));
            let blobs = Vec::from_iter(BTreeSet::from_iter(versions.flat_map(ImageVersion::blobs)));
            let missing: HashSet<ImageBlob> = self.stock(node, &blobs).await?.missing.into_iter().collect();
            let is_damaged = |version: &ImageVersion| {
                is_keeper(version) && version.blobs().iter().any(|blob| missing.contains(blob))
            };
            let mut mark = |image: &mut ClusterImage| {
                for version in image.status.versions.iter_mut().filter(|version| is_damaged(version)) {
                    version.nodes.retain(|keeper| keeper != node);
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
