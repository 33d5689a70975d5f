//! Has nodes fetch and unpack cluster images (from `minictl image load`) before a pod needs them.

use std::collections::HashMap;

use futures_util::future::BoxFuture;
use minipod_apiserver_tunnels::NodeCall;
use minipod_cluster_images::{ImageVersion, ImageWork, version_for};
use minipod_decisions::cluster_images::{architecture_of, can_hold_replicas};
use minipod_proto::{
    Kind, images,
    v1::{ImageInfo, open_stream, tunnel_frame::Frame},
};
use tonic::Status;

use crate::{
    ImageReplicas,
    transfer::{UNPACK_TIMEOUT, of_node},
};

/// Has a node fetch and unpack an image.
struct ProvideImage {
    image: String,
    version: ImageVersion,
}

impl NodeCall for ProvideImage {
    type Response = Vec<ImageInfo>;

    fn encode(self) -> (open_stream::Request, Option<Frame>) {
        (ImageWork::Provide { image: self.image, version: self.version }.to_request(), None)
    }

    fn decode(last_frame: Option<Frame>) -> Option<Vec<ImageInfo>> {
        if let Some(Frame::ImageLoaded(loaded)) = last_frame { Some(loaded.images) } else { None }
    }
}

impl ImageReplicas {
    /// Has a node unpack an image version, and returns the node's records of it.
    pub(crate) async fn provide(
        &self,
        node: &str,
        image: &str,
        version: &ImageVersion,
    ) -> Result<Vec<ImageInfo>, Status> {
        let request = ProvideImage { image: image.to_owned(), version: version.clone() };
        self.tunnels.call(node, request, UNPACK_TIMEOUT).await
    }

    /// The image ids that each cluster image reference resolves to, by the reference's [`images::key`].
    pub fn ids_of(&self, references: &[String]) -> HashMap<String, Vec<String>> {
        let mut ids = HashMap::<String, Vec<String>>::new();
        for image in self.images() {
            for reference in references {
                for version in image.named_by(reference) {
                    ids.entry(images::key(reference)).or_default().push(version.id.clone());
                }
            }
        }
        ids
    }

    /// Has one node unpack the references that are cluster images. Picks the first node whose agent supports that, and
    /// returns its name. `None` if there is no such node, or if the cluster has none of the images.
    pub fn provide_on_one<'a>(
        &'a self,
        nodes: &'a [String],
        references: &'a [String],
    ) -> BoxFuture<'a, Result<Option<String>, Status>> {
        Box::pin(async move {
            let chosen = nodes.iter().find_map(|name| {
                let entry = self.registry.cache.get(Kind::Node, name)?;
                Some((name, architecture_of(entry.object.as_node().filter(|node| can_hold_replicas(node))?).to_owned()))
            });
            let Some((node, architecture)) = chosen else { return Ok(None) };
            let mut provided = None;

            for image in self.images() {
                for reference in references {
                    let Some(version) = version_for(image.named_by(reference), &architecture) else { continue };
                    self.provide(node, &image.spec.image, version).await.map_err(|error| of_node(node, &error))?;
                    provided = Some(node.clone());
                }
            }
            Ok(provided)
        })
    }
}
