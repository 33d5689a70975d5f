//! Removes images from the cluster. The keepers delete their copies when the table tells them.

use futures_util::future::BoxFuture;
use minipod_apiserver_storage::error::ApiError;
use minipod_cluster_images::{ClusterImage, ImageVersion};
use minipod_decisions::{cluster_images::remove_named, users};
use minipod_proto::{
    images, templates,
    v1::{ImageInfo, ImageListSummary},
};

use crate::ImageKeepers;

impl ImageKeepers {
    /// Removes the versions that these names or digests stand for. `summary` has the answers of the ready nodes, none of
    /// which has refused. It gets the result for the keepers.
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
                let mut left = image.clone();
                let removed: Vec<ImageVersion> = remove(&mut left);
                if removed.is_empty() {
                    continue;
                }
                if let Some(workload) = self.stopped_user(&image, &left) {
                    let refusal =
                        format!("image {} stays, because a stopped workload needs it: {workload}", image.spec.image);
                    summary.nodes.iter_mut().for_each(|node| node.error.clone_from(&refusal));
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

    /// A workload that could not wake after this change. No node protects an image that it has not unpacked.
    fn stopped_user(&self, before: &ClusterImage, after: &ClusterImage) -> Option<String> {
        let is_lost = |key: &String| !before.named_by(key).is_empty() && after.named_by(key).is_empty();
        let mut workloads = users::sleepers(&*self.registry.cache, "");
        workloads.retain(|workload| templates::may_stop(workload) && images::keys_in(workload).iter().any(is_lost));
        workloads.first().and_then(|workload| Some(format!("{} {}", workload.kind_of()?, workload.key())))
    }
}

/// Shows a removed version at its keepers, or at the first node if no keeper is ready.
fn add_row(summary: &mut ImageListSummary, name: &str, version: &ImageVersion) {
    let is_keeper = |node: &str| version.keepers().any(|keeper| keeper == node);
    let has_keeper = summary.nodes.iter().any(|node| is_keeper(&node.node));
    for (index, node) in summary.nodes.iter_mut().enumerate() {
        let is_shown = node.images.iter().any(|image| image.digest == version.id);
        if !is_shown && (is_keeper(&node.node) || (index == 0 && !has_keeper)) {
            node.images.push(ImageInfo {
                names: Vec::from_iter(version.current.then(|| name.to_owned())),
                digest: version.id.clone(),
                size_bytes: i64::try_from(version.bytes()).unwrap_or(i64::MAX),
                layers: i64::try_from(version.layers.len()).unwrap_or(i64::MAX),
                freed_bytes: None,
            });
        }
    }
}
