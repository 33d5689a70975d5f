//! Serves requests about the node's images: load, list, pull, save, remove and prune. Each request has a tunnel, its
//! own connection to the API server, whose messages are called frames.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use minipod_component_base::blocking_pipe::Writer;
use minipod_proto::error_reason::{self, ErrorReason};
use minipod_proto::images::FREE_SPACE_HINT;
use minipod_proto::v1::tunnel_frame::Frame;
use minipod_proto::v1::{
    ImageInfo, ImageListResponse, ImageLoadResponse, ImageLoadStart, ImagePruneRequest, ImagePullProgress,
    ImagePullRequest, ImageRemoveRequest, ImageSaveRequest,
};
use minipod_proto::volume_work::WantedImage;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status};

use super::tunnel::{FRAME_QUEUE, Tunnel};
use crate::image::pull::{Fetched, Progress, PullError};
use crate::image::{ImageError, ImageRecord, Keyring, LoadOptions, gc, secrets};
use crate::pod::image_repair::Comparison;
use crate::pod::images::{Images, RemovalCause};
use crate::pod::referenced_images::{needed_references, protected_ids};
use crate::report::chain;

/// The maximum archive chunk size per frame.
const CHUNK_BYTES: usize = 64 << 10;
/// The minimum interval between pull progress messages.
const MIN_PROGRESS_INTERVAL: Duration = Duration::from_millis(250);
/// The maximum interval between progress messages, so that the user sees that the pull is still running.
const MAX_PROGRESS_INTERVAL: Duration = Duration::from_secs(30);

/// Loads images from an archive that the user sends in chunks.
pub async fn load(images: &Images, tunnel: &mut Tunnel, start: ImageLoadStart) -> Result<(), Status> {
    let (sender, receiver) = mpsc::channel::<std::io::Result<Vec<u8>>>(FRAME_QUEUE);
    let options = LoadOptions {
        name: (!start.name.is_empty()).then_some(start.name),
        entrypoint: start.entrypoint,
        cluster_images: images.cluster.table(),
        ..LoadOptions::default()
    };

    let store = images.store.clone();
    let load = tokio::spawn(async move { store.load_stream(ReceiverStream::new(receiver), options).await });
    let mut complete = false;
    while let Ok(Some(message)) = tunnel.incoming.message().await {
        match message.frame {
            Some(Frame::Data(data)) => {
                // An error means that the load has already failed. The load's own error is returned below.
                let sent = sender.send(Ok(data.to_vec())).await;
                if sent.is_err() {
                    break;
                }
            }
            Some(Frame::End(end)) => {
                complete = end.code == Code::Ok as i32;
                break;
            }
            _ => {}
        }
    }

    if !complete && !sender.is_closed() {
        let cut = std::io::Error::new(std::io::ErrorKind::UnexpectedEof, "the upload was cut off");
        let _ = sender.send(Err(cut)).await;
    }

    drop(sender);
    let loaded =
        load.await.map_err(|error| Status::internal(error.to_string()))?.map_err(|error| load_status(&error))?;
    images.notify_loaded();
    tunnel.send(Frame::ImageLoaded(ImageLoadResponse { images: loaded.iter().map(info).collect() })).await
}

pub(super) fn load_status(error: &ImageError) -> Status {
    let text = chain(error);
    match error {
        _ if error.is_disk_full() => Status::resource_exhausted(format!("{text}; {FREE_SPACE_HINT}")),
        ImageError::Io { .. } | ImageError::Locked(_) => Status::internal(text),
        ImageError::TooBig { .. } => Status::resource_exhausted(text),
        ImageError::NotFound(_) | ImageError::BlobAbsent(_) => Status::not_found(text),
        ImageError::BlobDamaged { .. } | ImageError::LayerDamaged { .. } => Status::data_loss(text),
        ImageError::NotFetched(_) => Status::unavailable(text),
        ImageError::InUse(image) | ImageError::Needed(image) => {
            ErrorReason::ImageInUse { image: image.clone() }.attach(Status::failed_precondition(text))
        }
        _ => Status::invalid_argument(text),
    }
}

/// Lists the images.
pub async fn list(images: &Images, tunnel: &Tunnel) -> Result<(), Status> {
    let list = images.store.list().iter().map(info).collect();
    tunnel.send(Frame::Images(ImageListResponse { images: list, kept: Vec::new() })).await
}

/// Removes unused images: only untagged ones, or all of them if `all` is set. Also lists those that stay for workloads
/// without a pod here.
pub async fn prune(images: &Arc<Images>, tunnel: &Tunnel, request: ImagePruneRequest) -> Result<(), Status> {
    images.puller.drop_retained_blobs();
    let protected = if request.force { HashSet::new() } else { protected_ids(images).await? };

    let images = images.clone();
    let pruning = tokio::task::spawn_blocking(move || {
        images.cluster.release_load_leftovers();
        let mut kept = Vec::new();
        let removed_images = images.remove_unused(RemovalCause::User, |candidates| {
            let mut ids = gc::prune(candidates, request.all);
            let needed = ids.iter().filter(|id| protected.contains(*id));
            kept.extend(needed.filter_map(|id| images.store.get(id.as_str())).map(|image| info(&image)));
            ids.retain(|id| !protected.contains(id));
            ids
        });
        removed_images.map(|list| ImageListResponse { images: list.iter().map(removed).collect(), kept })
    });

    let pruned = pruning.await.map_err(|error| Status::internal(error.to_string()))?;
    tunnel.send(Frame::Images(pruned.map_err(|error| load_status(&error))?)).await
}

/// Removes images by their names. The API server has checked that no workload loses its last copy.
pub async fn remove(images: &Arc<Images>, tunnel: &Tunnel, request: ImageRemoveRequest) -> Result<(), Status> {
    let ImageRemoveRequest { images: names, force, .. } = request;
    let needed = if force || names.is_empty() { HashSet::new() } else { needed_references(images).await? };

    let task_images = images.clone();
    let removing = tokio::task::spawn_blocking(move || {
        task_images.cluster.release_load_leftovers();
        let mut removed_images = Vec::new();
        for name in &names {
            match task_images.remove(name, &needed) {
                Ok(removed) => removed_images.extend(removed),
                Err(error) => return Err(removal_status(&error, &removed_images)),
            }
        }
        Ok(removed_images)
    });
    let removed_images = removing.await.map_err(|error| Status::internal(error.to_string()))??;
    tunnel
        .send(Frame::Images(ImageListResponse {
            images: removed_images.iter().map(removed).collect(),
            kept: Vec::new(),
        }))
        .await
}

/// The error for an image that cannot be removed. It also lists the requested images that were removed before the
/// error.
fn removal_status(error: &ImageError, removed_images: &[(ImageRecord, u64)]) -> Status {
    let status = load_status(error);
    let names: Vec<&str> = removed_images.iter().flat_map(|(image, _)| &image.names).map(String::as_str).collect();
    if names.is_empty() {
        return status;
    }
    error_reason::with_message(&status, format!("{}; these were removed: {}", status.message(), names.join(", ")))
}

/// Pulls an image, even if the node has it, and reports the progress. The pull runs in its own task, so that a user who
/// does not read cannot stall it: pods may be waiting for the same layers.
pub async fn pull(images: &Arc<Images>, tunnel: &mut Tunnel, request: ImagePullRequest) -> Result<(), Status> {
    let secret = request.secret.into_iter().map(|(key, value)| (key, value.to_vec())).collect::<BTreeMap<_, _>>();
    let credentials = match secret.is_empty() {
        true => Default::default(),
        false => secrets::read(&secret).map_err(|why| Status::invalid_argument(format!("secret: {why}")))?,
    };

    let progress = Arc::new(Progress::default());
    // Dropping the set aborts its task.
    let mut pulling = JoinSet::new();
    let task_images = images.clone();
    let task_progress = progress.clone();
    let image = request.image;
    pulling.spawn(async move {
        let record = task_images.puller.pull(&image, &credentials, &task_progress).await?;
        task_images.verify(&record, &credentials, Comparison::WithRegistry).await?;
        Ok::<_, PullError>(record)
    });

    let mut reported = Fetched::default();
    let mut reported_at = tokio::time::Instant::now();
    let mut ticks = tokio::time::interval(MIN_PROGRESS_INTERVAL);
    loop {
        tokio::select! {
            // Cancel safe: the result of a finished task stays in the set.
            Some(pulled) = pulling.join_next() => {
                let pulled = pulled.map_err(|error| Status::internal(error.to_string()))?;
                let image = pulled.map_err(|error| pull_status(&error))?;
                images.notify_loaded();
                // Reads the image's record again, because the image may have more names on this node.
                let image = images.store.get(image.id.as_str()).unwrap_or(image);
                let response = ImageListResponse { images: vec![info(&image)], kept: Vec::new() };
                return tunnel.send(Frame::Images(response)).await;
            }
            // Cancel safe: a cancelled wait consumes no tick.
            _ = ticks.tick() => {
                let now = progress.now();
                if now != reported || reported_at.elapsed() >= MAX_PROGRESS_INTERVAL {
                    (reported, reported_at) = (now, tokio::time::Instant::now());
                    let Fetched { bytes, of_bytes } = now;
                    tunnel.send(Frame::Pulling(ImagePullProgress { bytes, of_bytes })).await?;
                }
            }
            // Cancel safe: the user sends nothing more, so this branch only detects a disconnect, after which the image
            // is not needed.
            message = tunnel.incoming.message() => if !matches!(message, Ok(Some(_))) {
                return Err(Status::cancelled("the user is gone"));
            },
        }
    }
}

/// Finds, fetches or pulls an image for a pod that is about to move to this node with its volume.
pub async fn provide(images: &Images, tunnel: &mut Tunnel, wanted: &WantedImage) -> Result<(), Status> {
    let progress = Progress::default();
    let provided = super::image_queries::obtain(images, wanted, None, &progress);

    // The API server sends nothing more, so the second arm only notices a disconnect.
    tokio::select! {
        provided = Box::pin(provided) => provided.map(drop).map_err(|error| Status::failed_precondition(chain(&error))),
        _ = tunnel.incoming.message() => Err(Status::cancelled("the API server has ended the work")),
    }
}

fn pull_status(error: &PullError) -> Status {
    let text = chain(error);
    match error.of_registry() {
        PullError::Reference(_) => Status::invalid_argument(text),
        PullError::NotFound { .. } => Status::not_found(text),
        PullError::Unauthorized { .. } => Status::permission_denied(text),
        PullError::Registry { .. } | PullError::Mirrored { .. } => Status::unavailable(text),
        PullError::Http(_) => Status::internal(text),
        PullError::Image(error) => Status::new(load_status(error).code(), text),
    }
}

/// Verifies images, and sends them as one tar file.
pub async fn save(images: &Images, tunnel: &mut Tunnel, request: ImageSaveRequest) -> Result<(), Status> {
    let store = images.store.clone();
    let wanted = if request.images.is_empty() { vec![request.image] } else { request.images };
    for image in wanted.iter().filter_map(|reference| store.get(reference)) {
        let verified = Box::pin(images.verify(&image, &Keyring::default(), Comparison::WithinCluster)).await;
        verified.map_err(|error| load_status(&error))?;
    }

    send_written(tunnel, move |out| store.save(&wanted, &mut std::io::BufWriter::with_capacity(CHUNK_BYTES, out))).await
}

/// Runs `write` in another thread, and sends its output as frames.
pub(super) async fn send_written(
    tunnel: &mut Tunnel,
    write: impl FnOnce(Writer<Frame>) -> Result<(), ImageError> + Send + 'static,
) -> Result<(), Status> {
    let (messages, mut chunks) = mpsc::channel(FRAME_QUEUE);
    let writer = Writer { messages, wrap: Frame::Data, chunk_bytes: CHUNK_BYTES };
    let writing = tokio::task::spawn_blocking(move || write(writer));
    loop {
        tokio::select! {
            // Cancel safe: the next chunk stays in the channel.
            chunk = chunks.recv() => match chunk {
                Some(chunk) => tunnel.send(chunk).await?,
                None => break,
            },
            // Cancel safe: the user sends nothing more, so this branch only detects a disconnect.
            message = tunnel.incoming.message() => if !matches!(message, Ok(Some(_))) {
                return Err(Status::cancelled("the reader is gone"));
            },
        }
    }

    writing.await.map_err(|error| Status::internal(error.to_string()))?.map_err(|error| load_status(&error))
}

pub(super) fn info(image: &ImageRecord) -> ImageInfo {
    ImageInfo {
        names: image.names.clone(),
        digest: image.id.as_str().to_owned(),
        size_bytes: i64::try_from(image.size_bytes).unwrap_or(i64::MAX),
        layers: i64::try_from(image.layers.len()).unwrap_or(i64::MAX),
        freed_bytes: None,
        manifests: image.manifest_digests().map(ToString::to_string).collect(),
        is_pulled: !image.may_be_loaded(),
    }
}

fn removed((image, freed_bytes): &(ImageRecord, u64)) -> ImageInfo {
    ImageInfo { freed_bytes: Some(i64::try_from(*freed_bytes).unwrap_or(i64::MAX)), ..info(image) }
}
