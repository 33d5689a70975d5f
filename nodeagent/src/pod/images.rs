//! Manages the node's images: removes those that no pod uses, and announces new ones to waiting pods and to the API
//! server.

use std::collections::HashSet;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use minipod_fs::FileError;
use minipod_proto::images::key;
use minipod_proto::v1::EventReport;
use tokio::sync::{Notify, watch};
use tonic::transport::Channel;

use super::state::{PodStates, STATE_TIMEOUT};
use crate::api::image_blobs::BlobClient;
use crate::image::cluster::ClusterImageStore;
use crate::image::gc::GcCandidate;
use crate::image::pull::Puller;
use crate::image::{Digest, ImageError, ImageRecord, ImageStore, SuspectLayers};
use crate::node::local::LocalNode;
use crate::node::pressure::thresholds::Threshold;

/// How often to poll whether the state of all pods is known.
const STATE_CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// The cause of an image's removal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RemovalCause {
    /// Garbage collection.
    Collection,
    /// A user's request.
    User,
}

/// The state of the checks and repairs in `image_repair.rs`.
#[derive(Debug, Default)]
pub struct ImageRepairs {
    pub(super) suspects: Mutex<SuspectLayers>,
    pub(super) has_new_suspect: Notify,
    /// Many pods may wait for the same repair, and each repair needs disk space for a whole layer.
    pub(super) one_at_a_time: tokio::sync::Mutex<()>,
}

/// The images of this node.
#[derive(Debug)]
pub struct Images {
    /// The image store.
    pub store: Arc<ImageStore>,
    /// Pulls images from registries.
    pub puller: Puller,
    /// The cluster images, which were loaded with `minictl image load` and are replicated among nodes.
    pub cluster: Arc<ClusterImageStore>,
    /// Reads image blobs from other nodes.
    pub blob_client: BlobClient,
    /// The checks and repairs of layers.
    pub repairs: ImageRepairs,
    /// Blob replicas are never deleted to free disk space, so the node accepts none beyond these thresholds.
    pub eviction_thresholds: Vec<Threshold>,
    /// The directory of the image store.
    pub dir: PathBuf,
    /// The directory of the volumes.
    pub claims: PathBuf,
    /// The states of the pods, which list the images in use.
    pub pods: Arc<PodStates>,
    /// The node, whose status lists the images.
    pub node: Arc<LocalNode>,
    /// Signals a change that may let a failed container start succeed. Here it wakes the pods that are waiting for an
    /// image.
    pub start_inputs: watch::Sender<()>,
    /// The current connection to the API server, which knows what else needs an image.
    pub session: watch::Receiver<Option<Channel>>,
}

impl Images {
    /// Returns the images that the pods use. Blocks until the agent knows them, and fails after `STATE_TIMEOUT`.
    fn wait_for_images_in_use(&self) -> Result<HashSet<Digest>, ImageError> {
        let began = Instant::now();
        loop {
            if let Some(in_use) = self.pods.images_in_use() {
                return Ok(in_use);
            }

            if began.elapsed() > STATE_TIMEOUT {
                let why = "not all pods of this node have been looked at yet: try again in a minute";
                return Err(ImageError::Io(FileError {
                    operation: "find out what pods use of",
                    path: self.dir.clone(),
                    source: std::io::Error::new(std::io::ErrorKind::TimedOut, why),
                }));
            }
            std::thread::sleep(STATE_CHECK_INTERVAL);
        }
    }

    /// Removes the unused images that `choose` selects from all images of the node. Returns each removed image with the
    /// size in bytes of the layers that were removed with it. Blocks.
    ///
    /// # Errors
    /// At the first image that cannot be removed, and when the agent cannot find out which images the pods use.
    pub fn remove_unused(
        &self,
        remover: RemovalCause,
        choose: impl FnOnce(&[GcCandidate]) -> Vec<Digest>,
    ) -> Result<Vec<(ImageRecord, u64)>, ImageError> {
        let checked_at_ms = self.store.now_ms();
        let in_use = self.wait_for_images_in_use()?;
        self.store.mark_used(&in_use);
        let candidates: Vec<GcCandidate> = self
            .store
            .list()
            .into_iter()
            .map(|image| GcCandidate {
                bytes: image.size_bytes,
                last_used_ms: self.store.last_used_ms(&image),
                in_use: in_use.contains(&image.id),
                named: !image.names.is_empty(),
                id: image.id,
            })
            .collect();

        let mut removed = Vec::new();
        for id in choose(&candidates) {
            let gone = self.store.remove_unused(&id, checked_at_ms)?;
            removed.extend(gone.inspect(|(image, _)| self.report_removal(image, remover)));
        }
        if !removed.is_empty() {
            tracing::info!(images = ?removed.iter().map(|(image, _)| &image.names).collect::<Vec<_>>(), "unused images are removed");
            self.node.report_changed_status();
        }

        Ok(removed)
    }

    /// Removes a name from an image. If it is the last name, or if `reference` is a digest, removes the whole image.
    ///
    /// Returns the image with the removed names, and the size in bytes of the layers that were removed with it. `None`
    /// if there is no such image. Blocks.
    ///
    /// # Errors
    /// [`ImageError::InUse`] when the whole image would be removed but a pod uses it. Also when the agent cannot find
    /// out which images the pods use. [`ImageError::Needed`] when one of the names and digests in `needed` would be
    /// removed.
    pub fn remove(&self, reference: &str, needed: &HashSet<String>) -> Result<Option<(ImageRecord, u64)>, ImageError> {
        let checked_at_ms = self.store.now_ms();
        let Some(image) = self.store.get(reference) else { return Ok(None) };
        let in_use = self.wait_for_images_in_use()?;
        self.store.mark_used(&in_use);
        let own: Vec<String> = image.names_and_digests().filter(|name| needed.contains(*name)).map(key).collect();
        if own.contains(&key(reference)) {
            return Err(ImageError::Needed(reference.to_owned()));
        }

        let removed = match self.store.untag(reference)? {
            Some(removed) => (removed, 0),
            None if in_use.contains(&image.id) => return Err(ImageError::InUse(reference.to_owned())),
            None if !own.is_empty() => return Err(ImageError::Needed(reference.to_owned())),
            None => {
                let removed = self.store.remove_unused(&image.id, checked_at_ms)?;
                // `None` means that a pod has started to use the image since the check above.
                removed.ok_or_else(|| ImageError::InUse(reference.to_owned()))?
            }
        };
        self.report_removal(&removed.0, RemovalCause::User);
        self.node.report_changed_status();
        Ok(Some(removed))
    }

    /// Whether the image might be unavailable from both registries and other nodes.
    pub(super) fn may_be_last_copy(&self, image: &ImageRecord) -> bool {
        image.may_be_loaded() && !self.cluster.can_refetch(image)
    }

    fn report_removal(&self, image: &ImageRecord, remover: RemovalCause) {
        let name = if image.names.is_empty() { image.id.to_string() } else { image.names.join(", ") };
        let (severity, why) = match remover {
            RemovalCause::User => ("Normal", "at a user's request"),
            RemovalCause::Collection if self.may_be_last_copy(image) && !image.names.is_empty() => {
                ("Warning", "to free disk space; no workload names it, and only minictl image load brings it back")
            }
            RemovalCause::Collection => ("Normal", "to free disk space"),
        };
        self.node.report_event(EventReport {
            r#type: severity.to_owned(),
            reason: minipod_proto::images::REMOVED.to_owned(),
            message: format!("the node has removed image {name} {why}"),
            ..EventReport::default()
        });
    }

    /// Notifies waiting pods and the API server about new images.
    pub fn notify_loaded(&self) {
        self.start_inputs.send_replace(());
        self.node.report_status();
    }
}
