//! Selects the nodes that hold replicas of a cluster image (one from `minictl image load`, distributed without a
//! registry), and copies its blobs to them.

use std::{
    cmp::Reverse,
    collections::{HashMap, HashSet},
    time::{Duration, Instant},
};

use futures_util::future::{BoxFuture, join_all};
use minipod_cluster_images::{ClusterImage, ImageBlob, ImageVersion, WANTED_COPIES};
use minipod_component_base::lock;
use minipod_decisions::cluster_images::{HolderState, reconcile_status};
use minipod_proto::images::FREE_SPACE_HINT;
use tonic::{Code, Status};

use crate::{
    BlobStream, ImageReplicas,
    transfer::{BlobInventory, of_node},
};

/// Maximum number of nodes queried for free space at a time, so that the cost does not grow with the cluster.
const MAX_QUERIED_NODES: usize = 8;
/// For this long, a node whose disk has failed is the last choice among those with enough space.
const DISK_FAILURE_PENALTY: Duration = Duration::from_secs(3_600);

/// Supplies the bytes of a blob that no node has.
type BlobOpener<'a> = &'a (dyn Fn(&ImageBlob) -> BlobStream + Sync);

pub(crate) fn total_bytes<'a>(blobs: impl IntoIterator<Item = &'a ImageBlob>) -> u64 {
    blobs.into_iter().map(|blob| blob.bytes).fold(0, u64::saturating_add)
}

impl BlobInventory {
    fn has_space(&self) -> bool {
        total_bytes(&self.missing) <= self.room_bytes
    }
}

impl ImageReplicas {
    /// Remembers a node's error if it is a disk failure.
    pub(crate) fn record_failure(&self, node: &str, response: &Status) {
        if response.code() == Code::Internal {
            lock(&self.disk_failures).insert(node.to_owned(), Instant::now());
        }
    }

    fn disk_failed_at(&self, node: &str) -> Option<Instant> {
        lock(&self.disk_failures).get(node).copied().filter(|time| time.elapsed() < DISK_FAILURE_PENALTY)
    }

    /// Asks some of the nodes which of these blobs they have. Returns the best candidate first: one with enough space
    /// and a healthy disk, not cordoned, and missing the least data.
    pub(crate) async fn rank_nodes(
        &self,
        mut nodes: Vec<String>,
        blobs: &[ImageBlob],
    ) -> Result<Vec<BlobInventory>, Status> {
        let mut blobs_by_node = HashMap::<String, HashSet<ImageBlob>>::new();
        for version in self.images().iter().flat_map(|image| &image.status.versions) {
            version
                .replica_holders()
                .for_each(|node| blobs_by_node.entry(node.clone()).or_default().extend(version.blobs()));
        }

        let states = self.states();
        let nothing = HashSet::new();
        let is_cordoned = |node: &str| states.get(node) != Some(&HolderState::Healthy);
        let blobs_on = |node: &str| blobs_by_node.get(node).unwrap_or(&nothing);
        let shared = |node: &str| Reverse(total_bytes(blobs.iter().filter(|blob| blobs_on(node).contains(blob))));
        nodes.sort_by_cached_key(|node| {
            (self.disk_failed_at(node), shared(node), is_cordoned(node), total_bytes(blobs_on(node)))
        });

        let mut stocks = Vec::new();
        let mut refusal = Status::unavailable("no ready node can keep an image");
        for batch in nodes.chunks(MAX_QUERIED_NODES) {
            for (node, response) in
                batch.iter().zip(join_all(batch.iter().map(|node| self.inventory(node, blobs))).await)
            {
                match response {
                    Ok(inventory) => stocks.push(inventory),
                    Err(error) => refusal = of_node(node, &error),
                }
            }
            if stocks.iter().filter(|inventory| inventory.has_space()).count() >= WANTED_COPIES {
                break;
            }
        }

        stocks.sort_by_cached_key(|inventory| {
            let node = &inventory.node;
            let bytes = total_bytes(&inventory.missing);
            let failed_at = self.disk_failed_at(node);
            (
                !inventory.has_space(),
                failed_at,
                bytes > 0 && is_cordoned(node),
                bytes,
                shared(node),
                Reverse(inventory.room_bytes),
            )
        });
        if stocks.is_empty() { Err(refusal) } else { Ok(stocks) }
    }

    /// Copies a node's missing blobs to it, provided that `source` or the recorded replica holders have them. Returns
    /// the blobs that are still missing, each with the reason.
    ///
    /// # Errors
    /// When the node's disk is full or fails.
    pub(crate) async fn gather(
        &self,
        inventory: &BlobInventory,
        source: Option<&str>,
    ) -> Result<Vec<(ImageBlob, Status)>, Status> {
        let mut left = Vec::new();
        for blob in &inventory.missing {
            let mut nodes = self.holders(&blob.digest);
            nodes.retain(|node| *node != inventory.node && Some(node.as_str()) != source);
            nodes.splice(..0, source.map(str::to_owned));
            let copied = match nodes.is_empty() {
                true => Err(Status::not_found(format!("no other node keeps blob {}", blob.digest))),
                false => self.put(&inventory.node, std::slice::from_ref(blob), self.read_from(nodes, blob)).await,
            };

            match copied {
                Ok(()) => {}
                Err(error) if matches!(error.code(), Code::ResourceExhausted | Code::Internal) => {
                    return Err(of_node(&inventory.node, &error));
                }
                Err(error) => left.push((blob.clone(), error)),
            }
        }

        Ok(left)
    }

    /// Copies blobs to the best node, from other nodes or from `open`. If its disk fails, the server tries the next
    /// node with enough space. Returns the node's inventory before the copy, and the blobs that the node still lacks.
    pub(crate) async fn copy_to_best_node(
        &self,
        nodes: Vec<String>,
        blobs: &[ImageBlob],
        open: Option<BlobOpener<'_>>,
    ) -> Result<(BlobInventory, Vec<ImageBlob>), Status> {
        let mut stocks = self.rank_nodes(nodes, blobs).await?;
        loop {
            let inventory = stocks.remove(0);
            match self.fill(&inventory, open).await {
                Ok(left) => return Ok((inventory, left)),
                Err(_)
                    if self.disk_failed_at(&inventory.node).is_some()
                        && stocks.iter().any(BlobInventory::has_space) => {}
                Err(error) => return Err(error),
            }
        }
    }

    async fn fill(&self, inventory: &BlobInventory, open: Option<BlobOpener<'_>>) -> Result<Vec<ImageBlob>, Status> {
        let mut left = Vec::new();
        for (blob, _) in self.gather(inventory, None).await? {
            if let Some(open) = open {
                let stored = self.put(&inventory.node, std::slice::from_ref(&blob), open(&blob)).await;
                stored.map_err(|error| of_node(&inventory.node, &error))?;
            } else {
                left.push(blob);
            }
        }

        Ok(left)
    }

    /// Ensures that `wanted` of the nodes have a complete replica. Returns those that have one now, and the last error.
    pub(crate) async fn copy(
        &self,
        version: &ImageVersion,
        (nodes, wanted): (Vec<String>, usize),
        source: Option<&str>,
    ) -> (Vec<String>, Option<Status>) {
        let stocks = match self.rank_nodes(nodes, &version.blobs()).await {
            Ok(stocks) => stocks,
            Err(error) => return (Vec::new(), Some(error)),
        };

        let mut replicas = Vec::new();
        let mut failure = None;
        for inventory in stocks {
            // An extra replica is not worth evicting a node's pods.
            if !inventory.has_space() {
                failure =
                    Some(Status::resource_exhausted(format!("node {} has no room; {FREE_SPACE_HINT}", inventory.node)));
                continue;
            }

            match self.gather(&inventory, source).await.map(|mut left| left.pop()) {
                Ok(None) if inventory.missing.is_empty() => replicas.push(inventory.node),
                Ok(None) => match self.confirm_replica(&inventory.node, version).await {
                    Ok(()) => replicas.push(inventory.node),
                    Err(error) => failure = Some(error),
                },
                Ok(Some((_, error))) => {
                    failure = Some(of_node(&inventory.node, &error));
                    // If no replica holder can supply a blob, other nodes would only get a useless partial copy.
                    if source.is_none() {
                        break;
                    }
                }
                Err(error) => failure = Some(error),
            }

            if replicas.len() == wanted {
                break;
            }
        }

        (replicas, failure)
    }

    /// Checks that a node still has all blobs of a version, and renews their reservation. A node that needs space
    /// shortens the reservations of a copy that makes no progress.
    pub(crate) async fn confirm_replica(&self, node: &str, version: &ImageVersion) -> Result<(), Status> {
        let inventory = self.inventory(node, &version.blobs()).await.map_err(|error| of_node(node, &error))?;
        if inventory.missing.is_empty() {
            return Ok(());
        }
        Err(Status::aborted(format!("node {node} has dropped a part of the image meanwhile: load it again")))
    }

    /// Recreates a replica of an image version that has none. `open` supplies the blobs that no node has. Returns false
    /// if a complete replica already exists.
    pub fn refill<'a>(
        &'a self,
        image: &'a ClusterImage,
        version: &'a ImageVersion,
        open: BlobOpener<'a>,
    ) -> BoxFuture<'a, Result<bool, Status>> {
        Box::pin(async move {
            let (inventory, _) = self.copy_to_best_node(self.ready_nodes(), &version.blobs(), Some(open)).await?;
            self.record_copy(&image.metadata.name, version, &inventory.node).await?;
            // Write the conditions here: the restore continues immediately, and the controller would write them only
            // after creating the second replica.
            let states = self.states();
            let now = self.registry.now();
            self.edit(&image.metadata.name, &mut |image| reconcile_status(&mut image.status, &states, now)).await?;
            Ok(!inventory.missing.is_empty() || !version.nodes.contains(&inventory.node))
        })
    }
}
