//! Finds *node-local* images: those that were loaded with `--node`, or before the cluster replicated its images. No
//! backup contains them, and no registry does.

use std::collections::{BTreeSet, HashSet};

use minipod_proto::{images, v1::Node};

use crate::ClusterImage;

/// Every installation has the archives of these images.
pub const BUNDLED_IMAGES: [&str; 2] = ["minipod.local/busybox", "minipod.local/toolbox"];

/// The names of the images that nodes list in their status, and that neither a registry nor the cluster can supply.
pub fn node_local_names<'a>(
    nodes: impl IntoIterator<Item = &'a Node>,
    cluster_images: &[ClusterImage],
) -> BTreeSet<&'a str> {
    let replaceable: HashSet<String> = cluster_images
        .iter()
        .filter(|image| !image.status.versions.is_empty())
        .map(|image| image.spec.image.as_str())
        .chain(BUNDLED_IMAGES)
        .map(images::key)
        .collect();

    let mut names = BTreeSet::new();
    for image in nodes.into_iter().flat_map(|node| &node.status().images) {
        // A node lists a pulled image also as `repository@digest`.
        let pulled: HashSet<String> =
            image.names.iter().filter(|name| name.contains('@')).map(|name| images::repository(name)).collect();
        let loaded = image.names.iter().filter(|name| !pulled.contains(&images::repository(name)));
        names.extend(loaded.map(String::as_str));
    }

    names.retain(|name| !replaceable.contains(&images::key(name)));
    names
}

/// The warning for a node-local image that a workload uses.
#[must_use]
pub fn node_local_warning(name: &str) -> String {
    format!(
        "image {name} exists only on nodes, so cluster backups lack it; make it a cluster image: minictl image save \
         {name} -o image.tar && minictl image load image.tar"
    )
}
