//! Adds cluster images (from `minictl image load`) to a cluster backup, and reads their blobs back.
//!
//! The datastore is saved first, with a manifest that lists all images as missing. So images that are slow, unavailable
//! or too large for the destination never prevent the datastore's backup.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Read},
    sync::Arc,
};

use bytes::Bytes;
use futures_util::StreamExt;
use minipod_api_types::ClusterView;
use minipod_apiserver_image_replicas::BlobStream;
use minipod_backup::{FoundBlobs, MISSING_IMAGE, Manifest, SavedBlobs};
use minipod_cluster_images::{
    BLOB_FRAME_BYTES, ClusterImage, ImageBlob, ImageVersion, node_local_names, node_local_warning,
};
use minipod_component_base::blocking_pipe::Writer;
use minipod_decisions::consumers::ImageUsage;
use minipod_proto::Kind;
use tokio::{runtime::Handle, sync::mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::{BackupEnvironment, JobError, JobResult, LockedRepository};

/// Maximum number of blob chunks queued for a node: 1 MiB.
const QUEUED_CHUNKS: usize = 4;

/// The images that a backup lacks: the reason for each key of [`Manifest::missing`].
pub(super) type MissingImages = BTreeMap<String, String>;

/// The result of [`save`].
pub(super) struct SavedImages {
    pub blobs: SavedBlobs,
    pub lacking: MissingImages,
    /// The transient failures. An image without any replica is not among them, just like a Lost PVC.
    pub failures: Vec<JobError>,
}

/// The images that a backup still needs: all of them until its first manifest is written.
pub(super) fn unsaved(view: &dyn ClusterView, stored: Option<&Manifest>) -> MissingImages {
    match stored {
        Some(stored) => stored.reasons.clone().into_iter().filter(|(key, _)| key.starts_with(MISSING_IMAGE)).collect(),
        None => images_in(view)
            .iter()
            .map(|image| missing_entry(&image.spec.image, "its backup has not ended yet"))
            .collect(),
    }
}

/// A warning for each image that a workload uses, and that neither a backup nor a registry has.
pub(super) fn node_local_warnings(view: &dyn ClusterView) -> Vec<String> {
    let nodes = view.list(Kind::Node, "");
    let names = node_local_names(nodes.iter().filter_map(|node| node.as_node()), &images_in(view));
    if names.is_empty() {
        return Vec::new();
    }

    let usage = ImageUsage::of(view);
    names.into_iter().filter(|name| !usage.users([name]).is_empty()).map(node_local_warning).collect()
}

fn missing_entry(name: &str, reason: &str) -> (String, String) {
    (format!("{MISSING_IMAGE}{name}"), format!("image {name} is not saved: {reason}"))
}

pub(super) fn images_in(view: &dyn ClusterView) -> Vec<ClusterImage> {
    let all = view.list(Kind::ClusterImage, "");
    all.iter()
        .filter_map(|object| ClusterImage::read(object))
        .filter(|image| !image.status.versions.is_empty())
        .collect()
}

/// Stores the blobs of all images. The caller lists them in a manifest before it drops `locked`.
pub(super) async fn save(
    view: &(dyn ClusterView + Sync),
    environment: &Arc<dyn BackupEnvironment>,
    locked: &LockedRepository,
) -> JobResult<SavedImages> {
    let images = images_in(view);
    let blobs = images.iter().flat_map(|image| &image.status.versions).flat_map(ImageVersion::blobs);
    let blobs = BTreeMap::from_iter(blobs.map(|blob| (blob.digest.clone(), blob)));
    let digests = BTreeSet::from_iter(blobs.keys().cloned());
    let environment = Arc::clone(environment);
    let runtime = Handle::current();
    let wanted = digests.clone();
    let open = move |digest: &str| -> io::Result<Box<dyn Read>> {
        Ok(Box::new(BlobReader {
            chunks: environment.read_blob(&blobs[digest]),
            rest: Bytes::new(),
            runtime: runtime.clone(),
        }))
    };
    let blobs = match locked.call(move |repository| repository.save_blobs(&wanted, &open)).await {
        Ok(blobs) => blobs,
        // Images that earlier backups already contain still fit into a full backup destination.
        Err(error) => {
            locked.free_space().await;
            let refuse = move |_: &str| -> io::Result<Box<dyn Read>> { Err(io::Error::other(error.message())) };
            locked.call(move |repository| repository.save_blobs(&digests, &refuse)).await?
        }
    };

    let mut lacking = MissingImages::new();
    let mut failures = Vec::new();
    for image in &images {
        // The newest version determines the message. An older version without any replica cannot be recovered.
        let needed = image.status.versions.iter().filter(|version| version.current || !version.nodes.is_empty());
        for version in needed {
            let Some(reason) = version.blobs().iter().find_map(|blob| blobs.failures.get(&blob.digest)) else {
                continue;
            };
            let has_replica = !version.nodes.is_empty();
            let (key, sentence) =
                missing_entry(&image.spec.image, if has_replica { reason } else { "no node has a copy" });
            failures.extend(has_replica.then(|| JobError::wait(sentence.clone())));
            lacking.insert(key, sentence);
        }
    }

    Ok(SavedImages { blobs, lacking, failures })
}

/// Adapts a blob stream from a node with an image replica to the repository's blocking `Read` interface.
struct BlobReader {
    chunks: BlobStream,
    rest: Bytes,
    runtime: Handle,
}

impl Read for BlobReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.rest.is_empty() {
            match self.runtime.block_on(self.chunks.next()) {
                Some(chunk) => self.rest = chunk.map_err(|status| io::Error::other(status.message()))?,
                None => return Ok(0),
            }
        }
        let chunk = self.rest.split_to(self.rest.len().min(buffer.len()));
        buffer[..chunk.len()].copy_from_slice(&chunk);
        Ok(chunk.len())
    }
}

/// Streams a blob from the backups to a node that will hold a replica. The stream ends with an error if part of the
/// blob is missing.
pub fn read_saved_blob(found: &Arc<FoundBlobs>, blob: &ImageBlob) -> BlobStream {
    let (messages, chunks) = mpsc::channel(QUEUED_CHUNKS);
    let found = Arc::clone(found);
    let digest = blob.digest.clone();
    let mut writer = Writer { messages, wrap: Ok, chunk_bytes: BLOB_FRAME_BYTES };
    tokio::task::spawn_blocking(move || {
        if let Err(error) = found.copy(&digest, &mut writer) {
            // The receiver may have been dropped.
            let _ = writer.messages.blocking_send(Err(Status::failed_precondition(error.to_string())));
        }
    });
    ReceiverStream::new(chunks).boxed()
}
