//! Removes cluster images (from `minictl image load`). Nodes delete their replicas when they receive the updated image
//! table.

use futures_util::future::BoxFuture;
use minipod_apiserver_storage::error::ApiError;
use minipod_cluster_images::{ClusterImage, ImageVersion, is_digest};
use minipod_decisions::{cluster_images::remove_named, consumers};
use minipod_proto::{
    Kind, images, templates,
    v1::{ImageInfo, ImageListSummary, Pod},
};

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
                let mut left = image.clone();
                let removed: Vec<ImageVersion> = remove(&mut left);
                if removed.is_empty() {
                    continue;
                }

                if let Some(reason) = self.reason_to_stay(&image, &left) {
                    let refusal = format!("image {} stays, because {reason}", image.spec.image);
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

    /// Finds a use of the image that no node could have reported. A node does not know about images that it has not
    /// unpacked, nor that removing a name also removes its older versions.
    fn reason_to_stay(&self, before: &ClusterImage, after: &ClusterImage) -> Option<String> {
        let mut remaining = self.images();
        remaining.retain(|image| image.metadata.name != after.metadata.name);
        remaining.push(after.clone());
        let is_lost = |key: &String| {
            !before.named_by(key).is_empty() && remaining.iter().all(|image| image.named_by(key).is_empty())
        };

        let mut workloads = consumers::workloads_with_sleep(&*self.registry.cache, "");
        workloads.retain(|workload| templates::may_stop(workload) && images::keys_in(workload).iter().any(is_lost));
        if let Some(workload) = workloads.first() {
            return Some(format!("a stopped workload needs it: {} {}", workload.kind_of()?, workload.key()));
        }

        let runs_lost_digest = |pod: &Pod| {
            pod.status().phase == "Running"
                && images::keys_of_spec(pod.spec()).iter().any(|key| is_digest(key) && is_lost(key))
        };

        let pods = self.registry.cache.all(Kind::Pod);
        let user = pods.iter().find(|entry| entry.object.peek().as_pod().is_some_and(runs_lost_digest))?;
        Some(format!("pod {} runs one of its versions", user.key))
    }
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
                freed_bytes: None,
            });
        }
    }
}
