//! Sends image requests to node agents, and forwards blobs between them. The receiving node verifies each blob's
//! digest.

use std::{
    collections::{HashSet, VecDeque},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{
    StreamExt,
    stream::{self, BoxStream},
};
use minipod_apiserver_tunnels::{NodeCall, Tenant, Tunnel, frame};
use minipod_cluster_images::{BLOB_FRAME_BYTES, ImageBlob, ImageVersion, ImageWork, ImageWorkResponse};
use minipod_proto::v1::{open_stream::Request, tunnel_frame::Frame};
use tonic::{Code, Status};

use crate::ImageReplicas;

/// A transfer fails if it makes no progress for this long.
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for a node to unpack or to sync an image: up to 128 GiB, at about 100 MB/s. If the node is down, its
/// connection breaks much earlier.
pub(crate) const UNPACK_TIMEOUT: Duration = Duration::from_secs(1_800);
/// Timeout for a node to report which blobs it lacks.
const INVENTORY_TIMEOUT: Duration = Duration::from_secs(15);

/// A stream of blob data. An error ends the stream.
pub type BlobStream = BoxStream<'static, Result<Bytes, Status>>;

/// A node's response to [`ImageWork::Missing`]: the blobs that it lacks, and its free space.
pub(crate) struct BlobInventory {
    pub node: String,
    pub missing: Vec<ImageBlob>,
    pub room_bytes: u64,
}

/// Work that a node answers with an [`ImageWorkResponse`].
pub(crate) struct ImageCall(pub ImageWork);

impl NodeCall for ImageCall {
    type Response = ImageWorkResponse;

    fn encode(self) -> (Request, Option<Frame>) {
        (self.0.to_request(), None)
    }

    fn decode(last_frame: Option<Frame>) -> Option<ImageWorkResponse> {
        ImageWorkResponse::in_frame(last_frame?)
    }
}

impl ImageReplicas {
    /// Asks a node which of these blobs it lacks.
    pub(crate) async fn inventory(&self, node: &str, blobs: &[ImageBlob]) -> Result<BlobInventory, Status> {
        let work = ImageWork::Missing(blobs.to_vec());
        match self.tunnels.call(node, ImageCall(work), INVENTORY_TIMEOUT).await? {
            ImageWorkResponse::Missing { blobs: mut missing, room_bytes } => {
                // Otherwise a node could make the server fetch any blob for it.
                let requested: HashSet<&ImageBlob> = blobs.iter().collect();
                missing.retain(|blob| requested.contains(blob));
                Ok(BlobInventory { node: node.to_owned(), missing, room_bytes })
            }
            ImageWorkResponse::Described(_) | ImageWorkResponse::Queried(_) | ImageWorkResponse::Inspected(_) => {
                Err(Status::internal(format!("node {node} has given an unexpected response")))
            }
        }
    }

    /// Stores blobs on a node. `bytes` is their concatenation.
    pub(crate) async fn put(&self, node: &str, blobs: &[ImageBlob], mut bytes: BlobStream) -> Result<(), Status> {
        let tunnel = self.tunnels.open(node, ImageWork::Receive(blobs.to_vec()).to_request(), "").await?;
        let outbound = tunnel.outbound.clone();
        let feed = async {
            'chunks: while let Some(mut chunk) = bytes.next().await.transpose()? {
                while !chunk.is_empty() {
                    let data = Frame::Data(chunk.split_to(chunk.len().min(BLOB_FRAME_BYTES)));
                    if !with_timeout(STALL_TIMEOUT, async { Ok(outbound.send(frame(data)).await.is_ok()) }).await? {
                        // The node has closed the stream, and its response has the reason.
                        break 'chunks;
                    }
                }
            }
            with_timeout(UNPACK_TIMEOUT, std::future::pending()).await
        };

        // Whichever branch completes first finishes the transfer.
        tokio::select! {
            biased;
            stored = tunnel.finish() => stored.map(drop).inspect_err(|error| self.record_failure(node, error)),
            failed = feed => failed,
        }
    }

    /// Reads an image blob from its replica holders (the nodes that store it). If one fails, the next one continues.
    /// The caller checks the digest.
    pub fn read(&self, blob: &ImageBlob) -> BlobStream {
        self.read_from(self.holders(&blob.digest), blob)
    }

    /// As [`ImageReplicas::read`]. `None` if no ClusterImage has a blob with this digest.
    pub fn read_digest(&self, digest: &str) -> Option<BlobStream> {
        let versions = self.versions_with(digest);
        let blob = versions.iter().flat_map(ImageVersion::blobs).find(|blob| blob.digest == digest)?;
        Some(self.read_from(self.holders_of(&versions), &blob))
    }

    pub(crate) fn read_from(&self, nodes: Vec<String>, blob: &ImageBlob) -> BlobStream {
        let replicas = self.clone();
        let blob = blob.clone();
        let nodes = nodes.into();
        let reader =
            BlobReader { replicas, blob, nodes, tunnel: None, position: 0, given_bytes: 0, failures: Vec::new() };
        stream::try_unfold(reader, |mut reader| async move { Ok(reader.next().await?.map(|chunk| (chunk, reader))) })
            .boxed()
    }
}

struct BlobReader {
    replicas: ImageReplicas,
    blob: ImageBlob,
    /// The replica holders that have not failed yet. The tunnel is connected to the first.
    nodes: VecDeque<String>,
    tunnel: Option<Tunnel>,
    /// The number of bytes that have come through the tunnel.
    position: u64,
    given_bytes: u64,
    failures: Vec<String>,
}

impl BlobReader {
    async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        while let Some(node) = self.nodes.front().cloned() {
            let error = match self.next_from(&node).await {
                Ok(chunk) => return Ok(chunk),
                Err(error) => error,
            };
            let failure = format!("node {node}: {}", error.message());

            // The caller has already received corrupt bytes. The node has deleted its bad blob, so a retry succeeds.
            if error.code() == Code::DataLoss && self.given_bytes > 0 {
                return Err(Status::data_loss(failure));
            }

            self.failures.push(failure);
            self.nodes.pop_front();
            (self.tunnel, self.position) = (None, 0);
        }

        let failures = if self.failures.is_empty() { "no node keeps it".to_owned() } else { self.failures.join("; ") };
        Err(Status::unavailable(format!("read blob {} from another node: {failures}", self.blob.digest)))
    }

    async fn next_from(&mut self, node: &str) -> Result<Option<Bytes>, Status> {
        let tunnel = match &mut self.tunnel {
            Some(tunnel) => tunnel,
            none => {
                let request = ImageWork::Send(vec![self.blob.clone()]).to_request();
                none.insert(self.replicas.tunnels.open_for(Tenant::blobs(), node, request, "").await?)
            }
        };

        while let Some(frame) = with_timeout(STALL_TIMEOUT, tunnel.next()).await? {
            let Frame::Data(chunk) = frame else { continue };
            self.position += chunk.len() as u64;
            if self.position > self.blob.bytes {
                break;
            }

            // Skip the bytes that a previous node has already delivered.
            let new_bytes = usize::try_from(self.position.saturating_sub(self.given_bytes)).unwrap_or(0);
            if new_bytes > 0 {
                self.given_bytes = self.position;
                return Ok(Some(chunk.slice(chunk.len() - new_bytes..)));
            }
        }

        if self.position == self.blob.bytes { Ok(None) } else { Err(Status::data_loss("the blob has another size")) }
    }
}

pub(crate) async fn with_timeout<T>(
    limit: Duration,
    work: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    let late = || Err(Status::deadline_exceeded(format!("no progress within {} s", limit.as_secs())));
    tokio::time::timeout(limit, work).await.unwrap_or_else(|_| late())
}

/// Prefixes an error with the node's name.
pub(crate) fn of_node(node: &str, error: &Status) -> Status {
    Status::new(error.code(), format!("node {node}: {}", error.message()))
}
