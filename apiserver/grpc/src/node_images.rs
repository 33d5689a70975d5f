//! The `NodeImages` gRPC service, which tells a node which images are still referenced and must not be
//! garbage-collected.

use std::sync::Arc;

use minipod_apiserver_write::registry::Registry;
use minipod_component_base::grpc_service;
use minipod_decisions::consumers;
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
        let NamedImagesRequest { node, references, present } = request.into_inner();
        self.0.catch_up().await?;
        let cache = Arc::clone(&self.0.cache);
        // The search decodes every pod and template.
        let found = tokio::task::spawn_blocking(move || NamedImages {
            references: consumers::references_in_use(&*cache, references),
            needed: consumers::needed_among(&*cache, &node, present),
        });
        found.await.map(Response::new).map_err(|_| Status::unavailable("the API server is ending"))
    }
}
