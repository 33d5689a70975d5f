//! The methods of the fake API server's `Images` service that load cluster images and resolve tags. An image declares
//! nothing, and has no users.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, stream, stream::BoxStream};
use minipod_proto::v1::cluster_image_load_news::{News, Wanted};
use minipod_proto::v1::cluster_image_load_request::Message;
use minipod_proto::v1::{
    ClusterImageLoadNews, ClusterImageLoadRequest, ClusterImageLoadStart, ClusterImageLoadSummary, ImageConfigRequest,
    ImageConfigResponse, ImageUsersRequest, ImageUsersResponse, RemoveUnusedTagsRequest, RemoveUnusedTagsResponse,
    ResolveTagRequest, ResolvedTag, RestoredImage,
};
use tonic::{Request, Response, Status, Streaming};

use super::{Fake, RpcResult, Shared};

#[derive(Debug, Default)]
pub(super) struct ClusterImageState {
    /// The response to each load.
    summary: ClusterImageLoadSummary,
    digests: BTreeSet<String>,
    loads: Vec<(ClusterImageLoadStart, Vec<u8>)>,
    pub(super) restored: Vec<RestoredImage>,
    /// The digest of each registry tag.
    tags: BTreeMap<String, String>,
    /// The error of every inspection.
    inspection_error: Option<Status>,
}

impl Fake {
    /// Makes cluster image loads succeed with this summary. They request only the blobs that no earlier load has sent.
    pub fn keep_images(&self, summary: ClusterImageLoadSummary) {
        self.shared.lock().kept_images.summary = summary;
    }

    /// The completed cluster image loads, each with its request and uploaded bytes.
    #[must_use]
    pub fn cluster_loads(&self) -> Vec<(ClusterImageLoadStart, Vec<u8>)> {
        self.shared.lock().kept_images.loads.clone()
    }

    /// Makes a registry tag resolve to this digest.
    pub fn put_image_tag(&self, image: &str, digest: &str) {
        self.shared.lock().kept_images.tags.insert(image.to_owned(), digest.to_owned());
    }

    /// Makes every inspection of an image fail with this status, or succeed again.
    pub fn fail_image_inspections(&self, error: Option<Status>) {
        self.shared.lock().kept_images.inspection_error = error;
    }

    /// Sets the response to every image restore.
    pub fn put_restored_images(&self, restored: Vec<RestoredImage>) {
        self.shared.lock().kept_images.restored = restored;
    }
}

pub(super) type LoadIntoClusterStream = BoxStream<'static, Result<ClusterImageLoadNews, Status>>;

impl Shared {
    pub(super) async fn get_config(&self, request: Request<ImageConfigRequest>) -> RpcResult<ImageConfigResponse> {
        let error = self.lock().kept_images.inspection_error.clone();
        let response = ImageConfigResponse { version: request.into_inner().pin, ..ImageConfigResponse::default() };
        error.map_or(Ok(Response::new(response)), Err)
    }

    pub(super) async fn resolve_tag(&self, request: Request<ResolveTagRequest>) -> RpcResult<ResolvedTag> {
        let tags = self.lock().kept_images.tags.clone();
        let request = request.into_inner();
        match tags.get(&request.image) {
            Some(digest) if request.pull_policy != "Never" => {
                Ok(Response::new(ResolvedTag { digest: digest.clone(), ..ResolvedTag::default() }))
            }
            _ => Err(Status::failed_precondition("no such image")),
        }
    }

    pub(super) async fn load_into_cluster(
        &self,
        request: Request<Streaming<ClusterImageLoadRequest>>,
    ) -> RpcResult<LoadIntoClusterStream> {
        let shared = self.clone();
        let summary = shared.lock().kept_images.summary.clone();
        let mut input = request.into_inner();
        let Some(Message::Start(start)) = input.message().await?.and_then(|request| request.message) else {
            return Err(Status::invalid_argument("the first message must be start"));
        };

        let mut wanted = BTreeMap::from_iter(start.files.iter().map(|file| (file.digest.clone(), file.bytes)));
        wanted.retain(|digest, _| !shared.lock().kept_images.digests.contains(digest));
        let first = News::Wanted(Wanted { digests: wanted.keys().cloned().collect() });
        let last = async move {
            let mut sent = Vec::new();
            while (sent.len() as u64) < wanted.values().sum::<u64>() {
                match input.message().await?.and_then(|request| request.message) {
                    Some(Message::Data(data)) => sent.extend_from_slice(&data),
                    _ => return Err(Status::cancelled("the load was broken off")),
                }
            }

            let mut state = shared.lock();
            state.kept_images.digests.extend(wanted.into_keys());
            state.kept_images.loads.push((start, sent));
            Ok(News::Summary(summary))
        };
        let all = stream::iter([Ok(first)]).chain(stream::once(last));
        Ok(Response::new(all.map(|news| Ok(ClusterImageLoadNews { news: Some(news?) })).boxed()))
    }

    pub(super) async fn list_users(&self, _: Request<ImageUsersRequest>) -> RpcResult<ImageUsersResponse> {
        Ok(Response::new(ImageUsersResponse::default()))
    }

    pub(super) async fn remove_unused_tags(
        &self,
        _: Request<RemoveUnusedTagsRequest>,
    ) -> RpcResult<RemoveUnusedTagsResponse> {
        Ok(Response::new(RemoveUnusedTagsResponse::default()))
    }
}
