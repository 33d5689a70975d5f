//! A compare-and-swap write for background tasks that base their decisions on the cache.

use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_write::registry::{Registry, UpdateDecision};
use minipod_proto::v1::Object;

/// Applies `decide(object)` without admission, and waits until the cache reflects it. Returns false if the object was
/// deleted or has another resourceVersion, because another API server may have newer information.
///
/// # Errors
/// When the datastore does not accept the write.
pub async fn write_unless_changed(
    registry: &Registry,
    object: Object,
    decide: fn(Object) -> UpdateDecision,
) -> Result<bool, ApiError> {
    let (Some(kind), key) = (object.kind_of(), object.key()) else { return Ok(false) };
    let mut is_unchanged = false;
    let written = registry.modify_without_admission(kind, &key, |stored| {
        is_unchanged = stored.meta().resource_version == object.meta().resource_version;
        Ok(if is_unchanged { decide(object.clone()) } else { UpdateDecision::Keep })
    });
    match written.await {
        Ok(written) => registry.cache.wait_for_revision(written.revision).await.map(|()| is_unchanged),
        Err(ApiError::NotFound { .. }) => Ok(false),
        Err(error) => Err(error),
    }
}
