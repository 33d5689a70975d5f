//! Builds the index of image users from the cache, and holds what a caller may see of it.

use std::sync::Arc;

use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_write::registry::Registry;
use minipod_decisions::consumers::ImageUsage;
use minipod_proto::Kind;

/// Whether the caller of a request may list a kind in a namespace.
pub type MayList = Box<dyn Fn(Kind, &str) -> bool + Send + Sync>;

/// The uses of images, including those in all writes that were acknowledged before this call.
///
/// # Errors
/// When the datastore is unavailable.
pub async fn current_usage(registry: &Registry) -> Result<ImageUsage, ApiError> {
    registry.catch_up().await?;

    let cache = Arc::clone(&registry.cache);
    // This decodes every pod. Unlike `ImageUsage::of`, it leaves none decoded in the cache.
    let scan = tokio::task::spawn_blocking(move || {
        let mut usage = ImageUsage::default();
        for entry in ImageUsage::kinds().flat_map(|kind| cache.all(kind)) {
            usage.add(&entry.object.peek());
        }
        usage
    });
    scan.await.map_err(|_| ApiError::Unavailable("the API server is ending".to_owned()))
}
