//! Removes cluster images (from `minictl image load`). Nodes delete their replicas when they receive the updated image
//! table.

use futures_util::future::BoxFuture;
use minipod_apiserver_storage::error::ApiError;
use minipod_cluster_images::{ClusterImage, ImageVersion};
use minipod_decisions::cluster_images::remove_named;
use minipod_proto::v1::{ImageInfo, ImageListSummary};

use crate::ImageReplicas;

impl ImageReplicas {
    /// Removes the versions with these names or digests. Call it only if no ready node has refused the removal.
    /// `summary` contains those nodes' responses, and this function adds the result for the replica holders.
    pub fn remove<'a>(
        &'a self,
        references: &'a [String],
        summary: &'a mut ImageListSummary,
    ) -> BoxFuture<'a, Result<(), ApiError>> {
        Box::pin(async move {
            self.registry.catch_up().await?;
            for image in self.images() {
                let remove =
                    |image: &mut ClusterImage| references.iter().flat_map(|name| remove_named(image, name)).collect();
                let removed: Vec<ImageVersion> = remove(&mut image.clone());
                if removed.is_empty() {
                    continue;
                }

                match self.edit(&image.metadata.name, &mut |image| drop(remove(image))).await {
                    Ok(_) | Err(ApiError::NotFound { .. }) => {}
                    Err(error) => return Err(error),
                }
                removed.iter().for_each(|version| add_row(summary, &image.spec.image, version));
            }
            Ok(())
        })
    }

    /// Removes an image that was found unused, unless it has been loaded again since. Returns whether it is removed.
    ///
    /// # Errors
    /// When the write fails.
    pub async fn remove_unused(&self, unused: &ClusterImage) -> Result<bool, ApiError> {
        let mut remove = |image: &mut ClusterImage| {
            if is_same_load(image, unused) {
                image.status.versions.clear();
            }
        };
        match self.edit(&unused.metadata.name, &mut remove).await {
            Ok(image) => Ok(image.status.versions.is_empty()),
            Err(ApiError::NotFound { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }
}

fn is_same_load(left: &ClusterImage, right: &ClusterImage) -> bool {
    let last_load = |image: &ClusterImage| image.status.versions.iter().map(|version| version.load).max();
    left.metadata.uid == right.metadata.uid
        && left.status.expiry == right.status.expiry
        && last_load(left) == last_load(right)
}

/// Lists a removed version under its replica holders, or under the first node if none of them is ready.
fn add_row(summary: &mut ImageListSummary, name: &str, version: &ImageVersion) {
    let is_holder = |node: &str| version.replica_holders().any(|holder| holder == node);
    let has_holder = summary.nodes.iter().any(|node| is_holder(&node.node));
    for (index, node) in summary.nodes.iter_mut().enumerate() {
        let is_shown = node.images.iter().any(|image| image.digest == version.id);
        if !is_shown && (is_holder(&node.node) || (index == 0 && !has_holder)) {
            node.images.push(ImageInfo {
                names: Vec::from_iter(version.current.then(|| name.to_owned())),
                digest: version.id.clone(),
                size_bytes: i64::try_from(version.bytes()).unwrap_or(i64::MAX),
                layers: i64::try_from(version.layers.len()).unwrap_or(i64::MAX),
                ..ImageInfo::default()
            });
        }
    }
}
