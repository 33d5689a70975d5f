//! The fake API server's services `ClusterImages`, `ImageRecovery` and `ImageTags`, which load, restore and resolve
//! images. They behave like an older server without them until a test enables them. `ImageConfigs` answers that an
//! image declares nothing.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, stream, stream::BoxStream};
use minipod_component_base::grpc_service;
use minipod_proto::v1::cluster_image_load_news::{News, Wanted};
use minipod_proto::v1::cluster_image_load_request::Message;
use minipod_proto::v1::cluster_images_server::ClusterImages;
use minipod_proto::v1::image_configs_server::ImageConfigs;
use minipod_proto::v1::image_recovery_server::ImageRecovery;
use minipod_proto::v1::image_tags_server::ImageTags;
use minipod_proto::v1::{
    BackupName, ClusterImageLoadNews, ClusterImageLoadRequest, ClusterImageLoadStart, ClusterImageLoadSummary,
    ImageConfigRequest, ImageConfigResponse, ResolveTagRequest, ResolvedTag, RestoredImage,
};
use tonic::{Request, Response, Status, Streaming};

use super::{Fake, RpcResult, Shared};

#[derive(Debug, Default)]
pub(super) struct ClusterImageState {
    /// The response to each load.
    summary: Option<ClusterImageLoadSummary>,
    digests: BTreeSet<String>,
    loads: Vec<(ClusterImageLoadStart, Vec<u8>)>,
    restored: Option<Vec<RestoredImage>>,
    /// The digest of each registry tag.
    tags: BTreeMap<String, String>,
    /// The error of every inspection.
    inspection_error: Option<Status>,
}

/// A separate type, because the `Images` service also has a `load` method.
pub(super) struct FakeClusterImages(pub Shared);

impl Fake {
    /// Makes cluster image loads succeed with this summary. They request only the blobs that no earlier load has sent.
    pub fn keep_images(&self, summary: ClusterImageLoadSummary) {
        self.shared.lock().kept_images.summary = Some(summary);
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
        self.shared.lock().kept_images.restored = Some(restored);
    }
}

type LoadStream = BoxStream<'static, Result<ClusterImageLoadNews, Status>>;
type RestoreImagesStream = BoxStream<'static, Result<RestoredImage, Status>>;

grpc_service! {
    impl ClusterImages for FakeClusterImages {
        type LoadStream;
        fn load(Streaming<ClusterImageLoadRequest>) -> LoadStream;
    }
}

grpc_service! {
    impl ImageRecovery for FakeClusterImages {
        type RestoreImagesStream;
        fn restore_images(BackupName) -> RestoreImagesStream;
    }
}

grpc_service! {
    impl ImageTags for FakeClusterImages {
        fn resolve(ResolveTagRequest) -> ResolvedTag;
    }
}

grpc_service! {
    impl ImageConfigs for FakeClusterImages {
        fn get(ImageConfigRequest) -> ImageConfigResponse;
    }
}

impl FakeClusterImages {
    async fn get(&self, request: Request<ImageConfigRequest>) -> RpcResult<ImageConfigResponse> {
        let error = self.0.lock().kept_images.inspection_error.clone();
        let response = ImageConfigResponse { version: request.into_inner().pin, ..ImageConfigResponse::default() };
        error.map_or(Ok(Response::new(response)), Err)
    }

    async fn resolve(&self, request: Request<ResolveTagRequest>) -> RpcResult<ResolvedTag> {
        let tags = self.0.lock().kept_images.tags.clone();
        let request = request.into_inner();
        match tags.get(&request.image) {
            _ if tags.is_empty() => Err(Status::unimplemented("")),
            Some(digest) if request.pull_policy != "Never" => {
                Ok(Response::new(ResolvedTag { digest: digest.clone(), ..ResolvedTag::default() }))
            }
            _ => Err(Status::failed_precondition("no such image")),
        }
    }

    async fn load(&self, request: Request<Streaming<ClusterImageLoadRequest>>) -> RpcResult<LoadStream> {
        let shared = self.0.clone();
        let unknown = || Status::permission_denied("user \"dev\" cannot call /minipod.v1.ClusterImages/Load");
        let summary = shared.lock().kept_images.summary.clone().ok_or_else(unknown)?;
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

    async fn restore_images(&self, _: Request<BackupName>) -> RpcResult<RestoreImagesStream> {
        let restored = self.0.lock().kept_images.restored.clone().ok_or_else(|| Status::unimplemented(""))?;
        Ok(Response::new(stream::iter(restored).map(Ok).boxed()))
    }
}
