//! The JSON of `minictl image ls`.

use std::collections::BTreeMap;

use minipod_cluster_images::ClusterImage;
use minipod_proto::v1::{ImageListSummary, ImageUsers, ImageUsersResponse};
use serde::Serialize;

use crate::images::view::version_users;
use crate::view::json::non_empty;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Report<'a> {
    items: Vec<NodeImage<'a>>,
    cluster_images: Vec<Version<'a>>,
    /// Why nodes did not list their images, by node.
    pub node_errors: BTreeMap<&'a str, &'a str>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct NodeImage<'a> {
    node: &'a str,
    names: &'a [String],
    digest: &'a str,
    layer_count: i64,
    size_bytes: i64,
    used_by: Option<Users<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Users<'a> {
    items: Vec<User<'a>>,
    other_count: u32,
}

#[derive(Serialize)]
struct User<'a> {
    kind: &'a str,
    namespace: Option<&'a str>,
    name: &'a str,
}

fn used_by(users: &ImageUsers) -> Users<'_> {
    let items = users.listed.iter().map(|user| User {
        kind: &user.kind,
        namespace: non_empty(&user.namespace),
        name: &user.name,
    });
    Users { items: items.collect(), other_count: users.others }
}

/// A version of an image that was loaded into the cluster.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Version<'a> {
    name: &'a str,
    digest: &'a str,
    current: bool,
    architecture: Option<&'a str>,
    size_bytes: u64,
    nodes: &'a [String],
    ready_copies: usize,
    used_by: Option<Users<'a>>,
}

pub fn report<'a>(
    unpacked: &'a ImageListSummary,
    users: Option<&'a ImageUsersResponse>,
    cluster_images: Vec<Version<'a>>,
) -> Report<'a> {
    let mut report = Report { items: Vec::new(), cluster_images, node_errors: BTreeMap::new() };
    for node in &unpacked.nodes {
        report.items.extend(node.images.iter().map(|image| NodeImage {
            node: &node.node,
            names: &image.names,
            digest: &image.digest,
            layer_count: image.layers,
            size_bytes: image.size_bytes,
            used_by: users.and_then(|users| users.node_images.get(&image.digest)).map(used_by),
        }));
        if !node.error.is_empty() {
            report.node_errors.insert(&node.node, &node.error);
        }
    }
    report
}

/// With `nodes`, only the versions with a replica on one of them.
pub fn versions<'a>(
    images: &'a [ClusterImage],
    nodes: &[String],
    unready_nodes: &[String],
    users: Option<&'a ImageUsersResponse>,
) -> Vec<Version<'a>> {
    let mut versions = Vec::new();
    for image in images {
        versions.extend(image.status.versions.iter().rev().map(|version| Version {
            name: &image.spec.image,
            digest: &version.id,
            current: version.current,
            architecture: non_empty(&version.architecture),
            size_bytes: version.bytes(),
            nodes: &version.nodes,
            ready_copies: version.nodes.iter().filter(|node| !unready_nodes.contains(node)).count(),
            used_by: users.and_then(|users| version_users(users, image, version)).map(used_by),
        }));
    }

    versions.retain(|version| nodes.is_empty() || nodes.iter().any(|node| version.nodes.contains(node)));
    versions
}
