//! Best-effort lookups of cluster images (uploaded with `minictl image load`), for commands that only add a note about
//! them.

use std::collections::BTreeSet;

use minipod_client::{Client, Query};
use minipod_cluster_images::{ClusterImage, object_name};
use minipod_proto::image_pins::ImagePin;
use minipod_proto::v1::{ImageInfo, ImageUsers, ImageUsersResponse, Node, Pod};
use minipod_proto::{Kind, Resource};

use crate::console::print_warning;
use crate::images::view;

/// Lists the cluster images. Empty if the user may not list them.
pub async fn visible(client: &Client) -> Vec<ClusterImage> {
    let listed = client.list_objects(Kind::ClusterImage, &Query::all()).await.map(|list| list.items);
    listed.unwrap_or_default().iter().filter_map(ClusterImage::read).collect()
}

/// The id of the cluster's image `name`. `None` unless `digest` is its id or the digest of one of its manifests. Also
/// `None` if no node has a copy.
pub async fn cluster_id_of(client: &Client, name: &str, digest: &str) -> Option<String> {
    let image = ClusterImage::read(&client.get_object(Kind::ClusterImage, "", &object_name(name)).await.ok()?)?;
    let version = image.named_by(name).into_iter().find(|version| version.digests().any(|own| own == digest))?;
    view::has_copy(&image, version).then(|| version.id.clone())
}

/// Whether the cluster has the loaded image `name`, but no longer the pinned version.
pub(crate) async fn is_replaced(client: &Client, name: &str, pin: &ImagePin) -> bool {
    if !pin.digest.is_empty() || pin.is_empty() {
        return false;
    }

    let stored = client.get_object(Kind::ClusterImage, "", &object_name(name)).await.ok();
    stored.as_ref().and_then(ClusterImage::read).is_some_and(|image| !image.has_pinned(pin))
}

/// What uses these node images and the cluster images. `None` if the API server does not tell.
pub(crate) async fn users(client: &Client, mut images: Vec<ImageInfo>) -> Option<ImageUsersResponse> {
    // Most nodes have the same images.
    let mut seen = BTreeSet::new();
    images.retain(|image| seen.insert((image.digest.clone(), image.names.clone(), image.manifests.clone())));
    client.image_users(images).await.ok()
}

/// Those of the tags that something uses, each with its users. Empty if the API server does not tell.
pub(crate) async fn used_tags(client: &Client, tags: BTreeSet<&str>) -> Vec<(String, ImageUsers)> {
    if tags.is_empty() {
        return Vec::new();
    }

    let images = tags.into_iter().map(|tag| ImageInfo { digest: tag.to_owned(), ..ImageInfo::default() }).collect();
    let response = users(client, images).await.unwrap_or_default();
    response.node_images.into_iter().filter(|(_, users)| !users.is_empty()).collect()
}

async fn nodes(client: &Client) -> Vec<Node> {
    client.list::<Node>(&Query::all()).await.map(|list| list.items).unwrap_or_default()
}

/// The names of the nodes that are not ready.
pub(crate) async fn unready_nodes(client: &Client) -> Vec<String> {
    nodes(client).await.iter().filter(|node| !node.is_ready()).map(|node| node.name().to_owned()).collect()
}

/// The `minictl why` lines about the cluster images that these pods are waiting for.
pub(crate) async fn explain_waits(client: &Client, pods: &[Pod]) -> Vec<String> {
    if pods.iter().all(|pod| view::failed_pulls(pod).is_empty()) {
        return Vec::new();
    }
    let (kept, nodes) = tokio::join!(visible(client), nodes(client));
    let node_of = |pod: &Pod| nodes.iter().find(|node| Some(node.name()) == pod.node_name());
    let lines = BTreeSet::from_iter(pods.iter().flat_map(|pod| view::waits(pod, node_of(pod), &kept)));
    Vec::from_iter(lines)
}

/// Warns if these nodes have the last copy of an image.
pub(crate) async fn warn_of_last_copies(client: &Client, leaving: &[String]) {
    let kept = visible(client).await;
    if !kept.is_empty()
        && let Some(sentence) = view::last_copies(&kept, leaving, &nodes(client).await)
    {
        print_warning!("{sentence}");
    }
}
