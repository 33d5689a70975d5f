//! Loads images into the cluster without a registry, and serves their blobs to nodes (the `ImageBlobs` service).

use std::sync::Arc;

use futures_util::{
    StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};
use minipod_apiserver_image_replicas::{ImageLoad, ImageReplicas};
use minipod_apiserver_runtime::grpc::first_message;
use minipod_component_base::grpc_service;
use minipod_proto::v1::{
    BlobLossAnswer, BlobLossReport, ClusterImageLoadNews, ClusterImageLoadRequest, ImageChunk, ReadBlobRequest,
    cluster_image_load_news::{News, Wanted},
    cluster_image_load_request::Message,
    image_blobs_server::ImageBlobs,
};
use tonic::{Request, Response, Status, Streaming};

use crate::{service::ImagesApi, usage::visibility};

/// The `ImageBlobs` gRPC service.
pub struct ImageBlobsApi {
    pub replicas: ImageReplicas,
}

pub(crate) type LoadIntoClusterStream = BoxStream<'static, Result<ClusterImageLoadNews, Status>>;
type ReadStream = BoxStream<'static, Result<ImageChunk, Status>>;

grpc_service! {
    impl ImageBlobs for ImageBlobsApi {
        type ReadStream;
        fn read(ReadBlobRequest) -> ReadStream = read_blob;
        fn report_loss(BlobLossReport) -> BlobLossAnswer = check_node;
    }
}

impl ImagesApi {
    /// The response stream drives the work, so the load is cancelled when the client disconnects.
    pub(crate) async fn load_into_cluster(
        &self,
        request: Request<Streaming<ClusterImageLoadRequest>>,
    ) -> Result<Response<LoadIntoClusterStream>, Status> {
        let may_list = visibility(&self.chain.access, &request);
        let mut inbound = request.into_inner();
        let Some(Message::Start(start)) = first_message(&mut inbound).await.message else {
            return Err(Status::invalid_argument("message: a load begins with start"));
        };

        let load = ImageLoad::begin(self.replicas.clone(), Arc::clone(&self.chain), start).await?;
        let wanted = News::Wanted(Wanted { digests: load.wanted.iter().map(|blob| blob.digest.clone()).collect() });
        let upload = inbound.map(|request| match request?.message {
            Some(Message::Data(data)) => Ok(data),
            _ => Err(Status::invalid_argument("message: only data follows start")),
        });
        let summary = stream::once(load.finish(upload.boxed(), may_list)).map_ok(News::Summary);
        let all = stream::iter([Ok(wanted)]).chain(summary);
        Ok(Response::new(all.map_ok(|news| ClusterImageLoadNews { news: Some(news) }).boxed()))
    }
}

impl ImageBlobsApi {
    /// Only the blobs of ClusterImages can be read. So a node cannot obtain a private layer that another node pulled
    /// with a Secret.
    async fn read_blob(&self, request: Request<ReadBlobRequest>) -> Result<Response<ReadStream>, Status> {
        let digest = request.into_inner().digest;
        let mut blob = self.replicas.read_digest(&digest);
        if blob.is_none() {
            // Another API server may have recorded the image a moment ago.
            self.replicas.registry.catch_up().await?;
            blob = self.replicas.read_digest(&digest);
        }
        let blob = blob.ok_or_else(|| Status::not_found(format!("no image of the cluster has the blob {digest:?}")))?;
        Ok(Response::new(blob.map_ok(|data| ImageChunk { data }).boxed()))
    }

    async fn check_node(&self, request: Request<BlobLossReport>) -> Result<Response<BlobLossAnswer>, Status> {
        self.replicas.check_copies_on(&request.into_inner().node).await?;
        Ok(Response::new(BlobLossAnswer {}))
    }
}
