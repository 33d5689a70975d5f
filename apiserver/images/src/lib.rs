//! The API server's part in managing images: on single nodes, and as *cluster images*, which the nodes replicate
//! without a registry. The server stores no image data.
//!
//! | to change | go to |
//! |---|---|
//! | how cluster images are loaded, replicated and removed | the crate in `replicas/` |
//! | when their replicas are repaired | `controller` |
//! | the `Images` gRPC service, and its calls that load, list, save and pull on nodes | `service` |
//! | its calls that depend on what uses an image | `usage` |
//! | its calls that resolve a tag, or read an image's configuration | `tags` |
//! | its call that loads into the cluster, and the `ImageBlobs` service from which nodes fetch | `cluster_images` |
//! | the `NodeImages` service, which tells a node what to keep | `node_images` |
//! | how a node pulls and stores images | `nodeagent/image` |
#![forbid(unsafe_code)]

mod cluster_images;
mod controller;
mod node_images;
mod service;
mod tags;
mod usage;

use std::sync::Arc;

use minipod_apiserver_image_replicas::{ImageReconciler, ImageReplicas};
use minipod_apiserver_runtime::{Runtime, grpc::REQUEST_LIMIT_BYTES};
use minipod_proto::v1::{
    image_blobs_server::ImageBlobsServer, images_server::ImagesServer, node_images_server::NodeImagesServer,
};
use tonic::service::RoutesBuilder;

use crate::{
    cluster_images::ImageBlobsApi, controller::ImageController, node_images::NodeImagesApi, service::ImagesApi,
};

/// Starts the controller that maintains the replicas of cluster images.
pub fn start(runtime: &Runtime, replicas: &ImageReplicas) {
    runtime.start_controller(ImageController {
        upkeep: ImageReconciler::new(replicas.clone(), runtime.chain.recorder.clone(), runtime.node_grace),
        cache: Arc::clone(&runtime.registry.cache),
        leader: Arc::clone(&runtime.leader),
    });
}

/// Adds the gRPC services `Images`, for users, and `ImageBlobs` and `NodeImages`, for node agents.
pub fn add_services(services: &mut RoutesBuilder, runtime: &Runtime, replicas: &ImageReplicas) {
    let images = ImagesApi {
        chain: Arc::clone(&runtime.chain),
        registry: Arc::clone(&runtime.registry),
        tunnels: Arc::clone(&runtime.tunnels),
        replicas: replicas.clone(),
    };

    services.add_service(ImagesServer::new(images).max_decoding_message_size(REQUEST_LIMIT_BYTES));
    services.add_service(ImageBlobsServer::new(ImageBlobsApi { replicas: replicas.clone() }));
    services.add_service(NodeImagesServer::new(NodeImagesApi(Arc::clone(&runtime.registry))));
}
