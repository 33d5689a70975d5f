//! The JSON of `minictl image ls`.

use std::collections::BTreeMap;

use minipod_cluster_images::ClusterImage;
use minipod_proto::v1::ImageListSummary;
use serde::Serialize;

use super::non_empty;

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
}

pub fn report<'a>(unpacked: &'a ImageListSummary, cluster_images: Vec<Version<'a>>) -> Report<'a> {
    let mut report = Report { items: Vec::new(), cluster_images, node_errors: BTreeMap::new() };
    for node in &unpacked.nodes {
        report.items.extend(node.images.iter().map(|image| NodeImage {
            node: &node.node,
            names: &image.names,
            digest: &image.digest,
            layer_count: image.layers,
            size_bytes: image.size_bytes,
        }));
        if !node.error.is_empty() {
            report.node_errors.insert(&node.node, &node.error);
        }
    }
    report
}

/// With `nodes`, only the versions with a replica on one of them.
pub fn versions<'a>(images: &'a [ClusterImage], nodes: &[String], unready_nodes: &[String]) -> Vec<Version<'a>> {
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
        }));
    }

    versions.retain(|version| nodes.is_empty() || nodes.iter().any(|node| version.nodes.contains(node)));
    versions
}
