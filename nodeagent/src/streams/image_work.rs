//! Handles the API server's requests about cluster images: images that were loaded into the cluster instead of pulled
//! from a registry, and whose blobs are replicated on nodes. `ImageWork` lists the requests. Each has its own gRPC
//! stream (tunnel), whose messages are called frames.

use std::sync::Arc;

use minipod_cluster_images::{ImageBlob, ImageWork, ImageWorkResponse};
use minipod_component_base::blocking_pipe::Reader;
use minipod_proto::images::FREE_SPACE_HINT;
use minipod_proto::v1::tunnel_frame::Frame;
use minipod_proto::v1::{ImageLoadResponse, TunnelFrame};
use prost::bytes::Bytes;
use tokio::sync::mpsc;
use tonic::Status;

use super::images::{info, load_status, send_written};
use super::tunnel::{Tunnel, blocking};
use crate::image::cluster::NamedVersion;
use crate::image::{ImageError, ImageRecord, Keyring, LoadOptions};
use crate::pod::image_repair::Comparison;
use crate::pod::images::Images;

/// The number of frames queued for writing to disk: 2 MiB in total.
const QUEUED_FRAMES: usize = 8;

pub(super) async fn serve(images: &Arc<Images>, tunnel: &mut Tunnel, work: &[u8]) -> Result<(), Status> {
    match ImageWork::decode(work)? {
        ImageWork::Missing(blobs) => {
            let (blobs, room_bytes) = missing_blobs_and_free_space(images, blobs).await?;
            tunnel.send(ImageWorkResponse::Missing { blobs, room_bytes }.to_frame()).await
        }
        ImageWork::Query(query) => super::image_queries::serve(images, tunnel, query).await,
        ImageWork::Inspect(wanted, pin) => super::image_queries::serve_inspection(images, tunnel, wanted, pin).await,
        ImageWork::Receive(blobs) => receive(images, tunnel, blobs).await,
        ImageWork::Send(blobs) => {
            let cluster = images.cluster.clone();
            send_written(tunnel, move |mut out| cluster.blobs.send(&blobs, &mut out)).await
        }
        ImageWork::Describe { files, name, entrypoint } => {
            let (_, room_bytes) = missing_blobs_and_free_space(images, Vec::new()).await?;
            let options =
                LoadOptions { name: Some(name), entrypoint, room_bytes: Some(room_bytes), ..LoadOptions::default() };
            let described = images.cluster.describe(files, options).await.map_err(|error| load_status(&error))?;
            tunnel.send(ImageWorkResponse::Described(described).to_frame()).await
        }
        ImageWork::Provide { image, version } => {
            let wanted = NamedVersion { image, version };
            let record = tokio::select! {
                record = Box::pin(provide(images, &wanted)) => record,
                // The API server sends nothing more, so this arm only notices a disconnect.
                _ = tunnel.incoming.message() => return Err(Status::cancelled("the API server has ended the work")),
            };
            let record = record.map_err(|error| load_status(&error))?;
            images.notify_loaded();
            tunnel.send(Frame::ImageLoaded(ImageLoadResponse { images: vec![info(&record)] })).await
        }
    }
}

/// Unpacks a version at the end of a load. Loading the same image again is how users repair it, so that reads its
/// layers.
async fn provide(images: &Images, wanted: &NamedVersion) -> Result<Arc<ImageRecord>, ImageError> {
    let was_present = images.store.get(&wanted.version.id).is_some();
    let record = images.cluster.provide(wanted, &images.blob_client).await?;

    if was_present {
        images.verify(&record, &Keyring::default(), Comparison::WithinCluster).await?;
    } else {
        images.suspect_reused_layers(&record);
    }
    Ok(record)
}

async fn missing_blobs_and_free_space(
    images: &Arc<Images>,
    blobs: Vec<ImageBlob>,
) -> Result<(Vec<ImageBlob>, u64), Status> {
    let images = images.clone();
    blocking(move || (images.cluster.blobs.missing(&blobs), images.available_bytes())).await
}

fn total_bytes(blobs: &[ImageBlob]) -> u64 {
    blobs.iter().map(|blob| blob.bytes).fold(0, u64::saturating_add)
}

async fn receive(images: &Arc<Images>, tunnel: &mut Tunnel, blobs: Vec<ImageBlob>) -> Result<(), Status> {
    let (missing, room_bytes) = missing_blobs_and_free_space(images, blobs.clone()).await?;
    let bytes = total_bytes(&missing);
    if bytes > room_bytes {
        return Err(Status::resource_exhausted(format!(
            "the image needs {bytes} bytes, and node {} would evict pods after {room_bytes}; {FREE_SPACE_HINT}",
            images.node.name
        )));
    }

    let (sender, chunks) = mpsc::channel(QUEUED_FRAMES);
    let cluster = images.cluster.clone();
    let mut awaited_bytes = total_bytes(&blobs);
    let storing = tokio::task::spawn_blocking(move || cluster.blobs.receive(&blobs, Reader::new(chunks)));
    while awaited_bytes > 0 {
        let chunk: Bytes = match tunnel.incoming.message().await {
            Ok(Some(TunnelFrame { frame: Some(Frame::Data(chunk)) })) => chunk,
            _ => break,
        };
        awaited_bytes = awaited_bytes.saturating_sub(chunk.len() as u64);
        // The thread's result explains why it stopped reading.
        if !chunk.is_empty() && sender.send(chunk).await.is_err() {
            break;
        }
    }

    let is_cut_off = awaited_bytes > 0 && !sender.is_closed();
    drop(sender);
    let stored = storing.await.map_err(|error| Status::internal(error.to_string()))?;
    stored.map_err(|error| if is_cut_off { Status::aborted("the upload was cut off") } else { load_status(&error) })
}
