//! The service NodeImages, which tells a node the loaded images that it has to keep.

use std::{collections::HashSet, sync::Arc};

use minipod_apiserver_write::registry::Registry;
use minipod_component_base::grpc_service;
use minipod_controllers::View;
use minipod_proto::{
    Kind, images, sidecars, templates,
    v1::{NamedImages, NamedImagesRequest, node_images_server::NodeImages},
};
use tonic::{Request, Response, Status};

/// The service NodeImages.
pub struct NodeImagesApi(pub Arc<Registry>);

grpc_service! {
    impl NodeImages for NodeImagesApi {
        fn named(NamedImagesRequest) -> NamedImages;
    }
}

impl NodeImagesApi {
    async fn named(&self, request: Request<NamedImagesRequest>) -> Result<Response<NamedImages>, Status> {
        let references = request.into_inner().references;
        self.0.catch_up().await?;
        let cache = Arc::clone(&self.0.cache);
        // The search decodes every pod and template.
        let found = tokio::task::spawn_blocking(move || named_among(&*cache, references)).await;
        let references = found.map_err(|_| Status::unavailable("the API server is ending"))?;
        Ok(Response::new(NamedImages { references }))
    }
}

/// The references that an object of the cluster names. Old ReplicaSets count, because a rollback needs their images.
pub fn named_among(view: &dyn View, mut references: Vec<String>) -> Vec<String> {
    let kinds = templates::KINDS.into_iter().chain(sidecars::KINDS).chain([Kind::Pod]);
    let objects = kinds.flat_map(|kind| view.list(kind, ""));
    let named: HashSet<String> = objects.flat_map(|object| images::keys_in(&object)).collect();
    references.retain(|reference| named.contains(&images::key(reference)));
    references
}
