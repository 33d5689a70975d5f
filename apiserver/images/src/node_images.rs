//! The `NodeImages` gRPC service, which tells a node which images are still referenced and must not be
//! garbage-collected.

use std::sync::Arc;

use minipod_apiserver_image_replicas::current_usage;
use minipod_apiserver_write::registry::Registry;
use minipod_component_base::grpc_service;
use minipod_decisions::consumers::ImageUsage;
use minipod_proto::v1::{NamedImages, NamedImagesRequest, node_images_server::NodeImages};
use tonic::{Request, Response, Status};

/// The `NodeImages` gRPC service.
pub struct NodeImagesApi(pub Arc<Registry>);

grpc_service! {
    impl NodeImages for NodeImagesApi {
        fn named(NamedImagesRequest) -> NamedImages;
    }
}

impl NodeImagesApi {
    async fn named(&self, request: Request<NamedImagesRequest>) -> Result<Response<NamedImages>, Status> {
        let NamedImagesRequest { node, mut references, mut present } = request.into_inner();
        if references.is_empty() {
            self.0.catch_up().await?;
        } else {
            let usage = current_usage(&self.0).await?;
            references.retain(|reference| usage.mentions(reference));
        }

        let cache = Arc::clone(&self.0.cache);
        let needed = tokio::task::spawn_blocking(move || ImageUsage::needed_on(&*cache, &node)).await;
        let needed = needed.map_err(|_| Status::unavailable("the API server is ending"))?;
        present.retain(|reference| needed.mentions(reference));
        Ok(Response::new(NamedImages { references, needed: present }))
    }
}
