//! Protects images from the node's garbage collection if no local pod uses them but workloads still refer to them. The
//! agent queries the API server for these images (`NamedImages` in the API).

use std::collections::HashSet;
use std::time::{Duration, Instant};

use minipod_proto::v1::node_images_client::NodeImagesClient;
use minipod_proto::v1::{self, NamedImagesRequest};
use tonic::Status;

use super::images::Images;
use crate::image::gc::GcCandidate;
use crate::image::{Digest, ImageRecord};

/// Short, because evictions wait for the response.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// A disk may stay nearly full for months. The agent then queries only once per this many garbage collection rounds.
const ROUNDS_PER_QUERY: u32 = 6;

/// The API server's last list of referenced images, cached for garbage collection.
#[derive(Debug)]
pub struct NamedImages {
    max_age: Duration,
    protected: ProtectedImages,
    answered_at: Instant,
}

#[derive(Debug, Default)]
struct ProtectedImages {
    /// Locally loaded images that a workload refers to. They could not be fetched again from a registry or from other
    /// nodes.
    loaded: HashSet<Digest>,
    /// See [`needed_references`].
    needed: HashSet<Digest>,
}

impl NamedImages {
    /// `interval` is the time between two rounds of garbage collection.
    #[must_use]
    pub fn new(interval: Duration) -> Self {
        let max_age = interval.saturating_mul(ROUNDS_PER_QUERY);
        Self { max_age, protected: ProtectedImages::default(), answered_at: Instant::now() }
    }

    /// Lets `plan` choose among the removable images. Queries the API server again before any is removed. Blocks.
    pub fn choose(
        &mut self,
        images: &Images,
        all: &[GcCandidate],
        has_disk_pressure: bool,
        plan: impl Fn(&[GcCandidate]) -> Vec<Digest>,
    ) -> Vec<Digest> {
        let reserved = if has_disk_pressure { HashSet::new() } else { images.store.reserved() };
        let all = &without(all, &reserved);

        if self.answered_at.elapsed() > self.max_age {
            self.protected = ProtectedImages::default();
        }
        if self.protected.choose(all, has_disk_pressure, &plan).is_empty() {
            return Vec::new();
        }

        let present = images.store.list();
        let loaded = last_copies(images, &present);
        match tokio::runtime::Handle::current().block_on(query(images, &loaded, &present)) {
            Ok(response) => {
                self.protected = ProtectedImages::of(response, &loaded, &present);
                self.answered_at = Instant::now();
                self.protected.choose(all, has_disk_pressure, &plan)
            }
            Err(status) => {
                tracing::info!(reason = status.message(), "the images stay, because a workload may need them");
                let [loaded, needed] = [loaded, present].map(|list| list.into_iter().map(|image| image.id).collect());
                ProtectedImages { loaded, needed }.choose(all, has_disk_pressure, &plan)
            }
        }
    }
}

impl ProtectedImages {
    fn of(response: v1::NamedImages, loaded: &[ImageRecord], present: &[ImageRecord]) -> Self {
        let needed: HashSet<String> = response.needed.into_iter().collect();
        let named = response.references.into_iter().chain(needed.iter().cloned()).collect();
        Self { loaded: ids_with(loaded, &named), needed: ids_with(present, &needed) }
    }

    /// A node under disk pressure evicts pods and wakes no scaled-to-zero workloads, so it removes a protected pulled
    /// image as a last resort.
    fn choose(
        &self,
        all: &[GcCandidate],
        has_disk_pressure: bool,
        plan: &impl Fn(&[GcCandidate]) -> Vec<Digest>,
    ) -> Vec<Digest> {
        let replaceable = without(all, &self.loaded);
        let chosen = plan(&without(&replaceable, &self.needed));
        if chosen.is_empty() && has_disk_pressure { plan(&replaceable) } else { chosen }
    }
}

/// The image names and digests needed to wake a scaled-to-zero workload on this node, or to roll back a guarded
/// Deployment or an injected sidecar.
///
/// # Errors
/// When no API server responds.
pub async fn needed_references(images: &Images) -> Result<HashSet<String>, Status> {
    Ok(query_for_user(images, &[], &images.store.list()).await?.needed.into_iter().collect())
}

/// The images that a prune keeps. They are the same as for garbage collection.
///
/// # Errors
/// When no API server responds.
pub async fn protected_ids(images: &Images) -> Result<HashSet<Digest>, Status> {
    let present = images.store.list();
    let loaded = last_copies(images, &present);
    let protected = ProtectedImages::of(query_for_user(images, &loaded, &present).await?, &loaded, &present);
    Ok(&protected.loaded | &protected.needed)
}

fn last_copies(images: &Images, present: &[ImageRecord]) -> Vec<ImageRecord> {
    present.iter().filter(|image| images.may_be_last_copy(image)).cloned().collect()
}

async fn query_for_user(
    images: &Images,
    loaded: &[ImageRecord],
    present: &[ImageRecord],
) -> Result<v1::NamedImages, Status> {
    query(images, loaded, present)
        .await
        .map_err(|status| Status::unavailable(format!("ask which images workloads need: {}", status.message())))
}

/// The images that have one of these names or digests.
fn ids_with(images: &[ImageRecord], references: &HashSet<String>) -> HashSet<Digest> {
    let found = images.iter().filter(|image| image.names_and_digests().any(|name| references.contains(name)));
    found.map(|image| image.id.clone()).collect()
}

fn without(all: &[GcCandidate], protected: &HashSet<Digest>) -> Vec<GcCandidate> {
    all.iter().filter(|image| !protected.contains(&image.id)).cloned().collect()
}

async fn query(images: &Images, loaded: &[ImageRecord], present: &[ImageRecord]) -> Result<v1::NamedImages, Status> {
    let unavailable = || Status::unavailable("no API server of this node's cluster responds");
    let channel = if images.node.follows_datastore() { images.session.borrow().clone() } else { None };
    let mut client = NodeImagesClient::new(channel.ok_or_else(unavailable)?);
    let [references, present] =
        [loaded, present].map(|list| list.iter().flat_map(ImageRecord::names_and_digests).map(str::to_owned).collect());
    let call = client.named(NamedImagesRequest { node: images.node.name.clone(), references, present });
    Ok(tokio::time::timeout(CALL_TIMEOUT, call).await.map_err(|_| unavailable())??.into_inner())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::image::gc;

    #[test]
    fn a_pulled_image_of_a_stopped_workload_is_removed_last_and_only_under_disk_pressure() {
        let ids = [1, 2, 3].map(|number| Digest::from_hash(&[number; 32]));
        let all = ids.clone().map(|id| GcCandidate { id, bytes: 1, last_used_ms: 0, in_use: false, named: true });
        let [loaded, pulled, unused] = ids;
        let protected = ProtectedImages { loaded: [loaded.clone()].into(), needed: [loaded, pulled.clone()].into() };
        let plan = |images: &[GcCandidate]| gc::prune(images, true);
        assert_eq!(protected.choose(&all, true, &plan), [unused]);
        assert!(protected.choose(&all[..2], false, &plan).is_empty());
        assert_eq!(protected.choose(&all[..2], true, &plan), [pulled]);
    }
}
