//! The `Images` gRPC service: loads, lists, pulls, saves and removes images on individual nodes. Requests and data flow
//! through tunnels to the nodes' agents, see `minipod_apiserver_tunnels`.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::join_all;
use minipod_apiserver_image_replicas::ImageReplicas;
use minipod_apiserver_runtime::grpc::first_message;
use minipod_apiserver_storage::{error::ApiError, keys};
use minipod_apiserver_tunnels::streams::{OUTPUT_QUEUE_CAPACITY, pump_data};
use minipod_apiserver_tunnels::{NodeCall, Tunnel, Tunnels, frame};
use minipod_apiserver_write::{chain::WriteChain, registry::Registry};
use minipod_component_base::grpc_service;
use minipod_proto::{
    Kind,
    error_reason::{self, ErrorReason},
    images,
    v1::{
        ClusterImageLoadRequest, ImageChunk, ImageConfigRequest, ImageConfigResponse, ImageInfo, ImageListRequest,
        ImageListResponse, ImageListSummary, ImageLoadRequest, ImageLoadStart, ImageLoadSummary, ImagePruneRequest,
        ImagePullNews, ImagePullRequest, ImageRemoveRequest, ImageSaveRequest, ImageUsersRequest, ImageUsersResponse,
        KeptImage, RemoveUnusedTagsRequest, RemoveUnusedTagsResponse, ResolveTagRequest, ResolvedTag, TunnelEnd,
        image_list_summary, image_load_request, image_load_summary, image_pull_news::News, images_server,
        open_stream::Request as RequestKind, tunnel_frame::Frame,
    },
};
use tokio::{sync::mpsc, time::error::Elapsed};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request, Response, Status, Streaming};

use crate::cluster_images::LoadIntoClusterStream;

/// Timeout for a node to unpack an image: up to 128 GiB, at about 100 MB/s. If the node is down, its connection breaks
/// much earlier.
pub(crate) const UNPACK_TIMEOUT: Duration = Duration::from_secs(1_800);
/// An image load fails if the node accepts no data for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for a node to list its images.
const LIST_TIMEOUT: Duration = Duration::from_secs(15);

/// The `Images` gRPC service.
pub struct ImagesApi {
    /// Creates the ClusterImages, and decides which users of an image a caller may see.
    pub chain: Arc<WriteChain>,
    /// The cluster's objects.
    pub registry: Arc<Registry>,
    /// The tunnels to the node agents.
    pub tunnels: Arc<Tunnels>,
    /// The replicas of *cluster images*, which the cluster stores and distributes without a registry.
    pub replicas: ImageReplicas,
}

impl ImagesApi {
    /// Returns the nodes in `wanted`, which must exist but need not be ready. If `wanted` is empty, returns all ready
    /// nodes.
    pub(crate) fn ready_nodes(&self, wanted: &[String]) -> Result<Vec<String>, ApiError> {
        if !wanted.is_empty() {
            wanted.iter().try_for_each(|node| keys::check_name("nodes", node))?;
            if let Some(missing) = wanted.iter().find(|node| !self.registry.cache.has(Kind::Node, node)) {
                return Err(ApiError::NotFound { kind: Kind::Node, key: missing.clone() });
            }
            return Ok(wanted.to_vec());
        }

        let nodes = self.registry.cache.all(Kind::Node);
        let ready = nodes.iter().filter(|entry| entry.object.as_node().is_some_and(|node| node.is_ready()));
        let ready: Vec<String> = ready.map(|entry| entry.key.clone()).collect();
        if ready.is_empty() {
            return Err(ApiError::Precondition("there is no ready node".into()));
        }

        Ok(ready)
    }

    /// Excludes nodes on which one of the references resolves to a different image than in the cluster. A save must
    /// neither export that image nor untag it.
    async fn without_name_conflicts(&self, nodes: Vec<String>, references: &[String]) -> Result<Vec<String>, Status> {
        let ids = self.replicas.ids_of(references);
        if ids.is_empty() {
            return Ok(nodes);
        }

        let is_namesake = |own: &ImageInfo| {
            own.names.iter().filter_map(|name| ids.get(&images::key(name))).any(|ids| !ids.contains(&own.digest))
        };
        let lists = self.list_on(nodes).await;
        let mut fitting = Vec::new();
        let mut why = String::new();

        for image_list_summary::PerNode { node, images, error, .. } in lists.nodes {
            if !error.is_empty() {
                why = format!("node {node}: {error}");
            } else if images.iter().any(is_namesake) {
                why = format!(
                    "node {node} has another image of that name; save that one with --node {node}, or load the cluster's again"
                );
            } else {
                fitting.push(node);
            }
        }

        if fitting.is_empty() {
            return Err(Status::failed_precondition(format!("no ready node can give the cluster's image: {why}")));
        }
        Ok(fitting)
    }

    /// Starts saving an image from a node, and waits for the first bytes. Until they arrive, the caller can still try
    /// another node.
    async fn begin_save(&self, node: &str, node_request: RequestKind) -> Result<(Tunnel, Bytes), Status> {
        let mut tunnel = self.tunnels.open(node, node_request, "").await?;
        let first = async {
            loop {
                match tunnel.next().await? {
                    Some(Frame::Data(data)) => return Ok(data),
                    Some(_) => {}
                    None => return Err(Status::unavailable("the stream has ended without a response")),
                }
            }
        };

        // The timeout is long, because the node reads all layers once before it sends anything.
        let first = tokio::time::timeout(UNPACK_TIMEOUT, first).await.map_err(timed_out)??;
        Ok((tunnel, first))
    }

    pub(crate) async fn list_on(&self, nodes: Vec<String>) -> ImageListSummary {
        self.request_all(nodes, &ImageListRequest::default(), LIST_TIMEOUT).await
    }

    /// Sends a request about images to several nodes concurrently.
    pub(crate) async fn request_all(
        &self,
        nodes: Vec<String>,
        node_request: &(impl NodeCall<Response = ImageListResponse> + Clone),
        time_limit: Duration,
    ) -> ImageListSummary {
        let lists = nodes.into_iter().map(|node| async {
            let listed = self.tunnels.call(&node, node_request.clone(), time_limit).await;
            let image_in_use = match listed.as_ref().err().and_then(ErrorReason::of) {
                Some(ErrorReason::ImageInUse { image }) => image,
                _ => String::new(),
            };
            let kept = listed.iter().flat_map(|list| &list.kept);
            let kept = kept.map(|image| KeptImage { image: Some(image.clone()), users: None }).collect();
            let (images, error) = images_and_error(listed.map(|list| list.images));
            image_list_summary::PerNode { node, images, error, image_in_use, kept }
        });
        ImageListSummary { nodes: join_all(lists).await }
    }
}

type SaveStream = ReceiverStream<Result<ImageChunk, Status>>;
type PullStream = ReceiverStream<Result<ImagePullNews, Status>>;

grpc_service! {
    impl images_server::Images for ImagesApi {
        type SaveStream;
        type PullStream;
        type LoadIntoClusterStream;
        fn load(Streaming<ImageLoadRequest>) -> ImageLoadSummary;
        fn list(ImageListRequest) -> ImageListSummary;
        fn prune(ImagePruneRequest) -> ImageListSummary;
        fn remove(ImageRemoveRequest) -> ImageListSummary;
        fn save(ImageSaveRequest) -> SaveStream;
        fn pull(ImagePullRequest) -> PullStream;
        fn load_into_cluster(Streaming<ClusterImageLoadRequest>) -> LoadIntoClusterStream;
        fn list_users(ImageUsersRequest) -> ImageUsersResponse;
        fn remove_unused_tags(RemoveUnusedTagsRequest) -> RemoveUnusedTagsResponse;
        fn resolve_tag(ResolveTagRequest) -> ResolvedTag;
        fn get_config(ImageConfigRequest) -> ImageConfigResponse;
    }
}

impl ImagesApi {
    async fn load(&self, request: Request<Streaming<ImageLoadRequest>>) -> Result<Response<ImageLoadSummary>, Status> {
        let mut inbound = request.into_inner();
        let Some(image_load_request::Message::Start(start)) = first_message(&mut inbound).await.message else {
            return Err(ApiError::invalid_field("message", "a load begins with start").into());
        };

        let nodes = self.ready_nodes(&start.nodes)?;
        let mut senders = Vec::new();
        let mut loads = Vec::new();
        for node in &nodes {
            let (sender, chunks) = mpsc::channel(OUTPUT_QUEUE_CAPACITY);
            senders.push(sender);
            let tunnels = Arc::clone(&self.tunnels);
            let node = node.clone();
            let start = start.clone();
            loads.push(tokio::spawn(async move { load_one(&tunnels, &node, start, chunks).await }));
        }

        let mut complete = false;
        while let Some(message) = inbound.message().await? {
            let data = match message.message {
                Some(image_load_request::Message::Data(data)) => data,
                Some(image_load_request::Message::Complete(_)) => {
                    complete = true;
                    break;
                }
                Some(image_load_request::Message::Start(_)) | None => continue,
            };
            for sender in &senders {
                // This fails if the node's load has failed. The node's result has the error.
                let _ = sender.send(Frame::Data(data.clone())).await;
            }
        }

        // A stream that the user aborted looks like one that ended normally. So the server tells the nodes that the
        // image is complete only if the user has sent the message `Complete`.
        for sender in senders.into_iter().filter(|_| complete) {
            let _ = sender.send(Frame::End(TunnelEnd::default())).await;
        }

        let mut summary = ImageLoadSummary::default();
        for (node, load) in nodes.into_iter().zip(loads) {
            let result =
                load.await.unwrap_or_else(|error| Err(Status::internal(format!("the load has ended early: {error}"))));
            let (images, error) = images_and_error(result);
            summary.nodes.push(image_load_summary::PerNode { node, images, error });
        }

        Ok(Response::new(summary))
    }

    async fn list(&self, request: Request<ImageListRequest>) -> Result<Response<ImageListSummary>, Status> {
        let nodes = self.ready_nodes(&request.into_inner().nodes)?;
        Ok(Response::new(self.list_on(nodes).await))
    }

    async fn save(&self, request: Request<ImageSaveRequest>) -> Result<Response<SaveStream>, Status> {
        let request = request.into_inner();
        let mut references = request.images;
        if !request.image.is_empty() {
            references.insert(0, request.image);
        }
        if references.is_empty() || references.iter().any(String::is_empty) {
            return Err(ApiError::invalid_field("image", "empty; say which to save").into());
        }

        let mut refused = match &references[..] {
            [image] => Status::not_found(format!("no ready node has image {image:?}")),
            _ => Status::not_found(format!("no ready node has all of these images: {}", references.join(", "))),
        };

        let node_request =
            RequestKind::ImageSave(ImageSaveRequest { images: references.clone(), ..Default::default() });
        let mut nodes = self.ready_nodes(&request.nodes)?;
        if request.nodes.is_empty() {
            nodes = self.without_name_conflicts(nodes, &references).await?;
        }

        // As a last resort, have one node unpack the cluster images, and save from that node.
        for node in nodes.iter().cloned().map(Some).chain([None]) {
            let node = match node {
                Some(node) => node,
                None => match self.replicas.provide_on_one(&nodes, &references).await? {
                    Some(node) => node,
                    None => break,
                },
            };

            match self.begin_save(&node, node_request.clone()).await {
                Ok((tunnel, first)) => {
                    let (out, receiver) = mpsc::channel(OUTPUT_QUEUE_CAPACITY);
                    // This cannot block, because the channel is new.
                    let _ = out.send(Ok(ImageChunk { data: first })).await;
                    tokio::spawn(pump_data(tunnel, out, |frame| match frame {
                        Frame::Data(data) => Some(ImageChunk { data }),
                        _ => None,
                    }));
                    return Ok(Response::new(ReceiverStream::new(receiver)));
                }
                // Another node may have the image.
                Err(status) if status.code() == Code::NotFound => {}
                Err(status) => {
                    refused = error_reason::with_message(&status, format!("node {node}: {}", status.message()))
                }
            }
        }

        Err(refused)
    }

    async fn pull(&self, request: Request<ImagePullRequest>) -> Result<Response<PullStream>, Status> {
        let request = request.into_inner();
        if request.image.is_empty() {
            return Err(ApiError::invalid_field("image", "empty; say which to pull").into());
        }

        let (out, receiver) = mpsc::channel(OUTPUT_QUEUE_CAPACITY);
        for node in self.ready_nodes(&request.nodes)? {
            let node_request = RequestKind::ImagePull(ImagePullRequest { nodes: Vec::new(), ..request.clone() });
            let tunnels = Arc::clone(&self.tunnels);
            let out = out.clone();
            tokio::spawn(async move {
                let news = match pull_one(&tunnels, &node, node_request, &out).await {
                    Ok(image) => News::Pulled(image),
                    Err(status) => News::Error(status.message().to_owned()),
                };
                // Ignore the error if the user has disconnected.
                let _ = out.send(Ok(ImagePullNews { node, news: Some(news) })).await;
            });
        }

        Ok(Response::new(ReceiverStream::new(receiver)))
    }
}

fn images_and_error(result: Result<Vec<ImageInfo>, Status>) -> (Vec<ImageInfo>, String) {
    match result {
        Ok(images) => (images, String::new()),
        Err(status) => (Vec::new(), status.message().to_owned()),
    }
}

async fn load_one(
    tunnels: &Tunnels,
    node: &str,
    start: ImageLoadStart,
    mut chunks: mpsc::Receiver<Frame>,
) -> Result<Vec<ImageInfo>, Status> {
    let mut tunnel = tunnels.open(node, RequestKind::ImageLoad(start), "").await?;
    let outbound = tunnel.outbound.clone();
    let feed = async {
        while let Some(chunk) = chunks.recv().await {
            let complete = matches!(chunk, Frame::End(_));
            match tokio::time::timeout(STALL_TIMEOUT, outbound.send(frame(chunk))).await {
                Ok(Ok(())) if complete => return Ok(()),
                Ok(Ok(())) => {}
                Ok(Err(_)) => return Err(Status::unavailable(format!("node {node} has closed the stream"))),
                Err(_) => {
                    return Err(Status::deadline_exceeded(format!(
                        "node {node} took nothing for {} s",
                        STALL_TIMEOUT.as_secs()
                    )));
                }
            }
        }
        Err(Status::aborted("the upload broke off"))
    };

    // Both arms are cancel safe. If the node responds before it has the whole image, its response is an error, which
    // explains more than the broken upload.
    tokio::select! {
        biased;
        early = read_response(&mut tunnel) => return early,
        fed = feed => fed?,
    }

    let unpacked = tokio::time::timeout(UNPACK_TIMEOUT, read_response(&mut tunnel)).await;
    unpacked.unwrap_or_else(|_| {
        Err(Status::deadline_exceeded(format!("node {node} did not unpack it within {} s", UNPACK_TIMEOUT.as_secs())))
    })
}

/// Pulls an image on one node: sends the progress to the user, and returns the image. The node reports all progress,
/// and detects a stalled registry itself. So the timeout here is long: the pull fails only if the node sends nothing
/// for `UNPACK_TIMEOUT`.
async fn pull_one(
    tunnels: &Tunnels,
    node: &str,
    node_request: RequestKind,
    out: &mpsc::Sender<Result<ImagePullNews, Status>>,
) -> Result<ImageInfo, Status> {
    let mut tunnel = tunnels.open(node, node_request, "").await?;
    loop {
        let frame = tokio::select! {
            // Cancel safe: if the other arm completes first, the function returns and drops the tunnel.
            frame = tokio::time::timeout(UNPACK_TIMEOUT, tunnel.next()) => frame.map_err(timed_out)??,
            () = out.closed() => return Err(Status::cancelled("the user is gone")),
        };

        match frame {
            Some(Frame::Pulling(progress)) => {
                let news = ImagePullNews { node: node.to_owned(), news: Some(News::Progress(progress)) };
                // If the user has disconnected, the arm above notices it.
                let _ = out.send(Ok(news)).await;
            }
            Some(Frame::Images(list)) => {
                let none = || Status::internal(format!("node {node} has answered without an image"));
                return list.images.into_iter().next().ok_or_else(none);
            }
            Some(_) => {}
            None => return Err(ended_early(node)),
        }
    }
}

fn timed_out(_: Elapsed) -> Status {
    Status::deadline_exceeded(format!("nothing came within {} s", UNPACK_TIMEOUT.as_secs()))
}

fn ended_early(node: &str) -> Status {
    Status::unavailable(format!("node {node} has ended the stream without a response"))
}

async fn read_response(tunnel: &mut Tunnel) -> Result<Vec<ImageInfo>, Status> {
    loop {
        match tunnel.next().await? {
            Some(Frame::Images(list)) => return Ok(list.images),
            Some(Frame::ImageLoaded(loaded)) => return Ok(loaded.images),
            Some(_) => {}
            None => return Err(ended_early(&tunnel.node)),
        }
    }
}
