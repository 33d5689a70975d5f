//! Applies the LimitRanges of a namespace to pods and PVCs. The crate minipod-decisions has
//! their rules.

use minipod_api_types::{ClusterView, SharedObject};
use minipod_apiserver_cache::Cache;
use minipod_apiserver_storage::error::ApiError;
use minipod_decisions::limits;
use minipod_proto::{Kind, defaults, v1::Object};

/// Gives a new object the default requests and limits, and checks the bounds.
pub fn apply_to_new(cache: &Cache, new: &mut Object) -> Result<(), ApiError> {
    let ranges = ranges_for(cache, new);
    if !ranges.is_empty() {
        limits::apply(new, &ranges).map_err(ApiError::Forbidden)?;
        // Pod-level requests may be derived from the container requests that were just defaulted.
        defaults::apply(new);
    }
    Ok(())
}

/// Checks the bounds of the amounts that an update changes.
pub fn check_update(cache: &Cache, old: &Object, new: &Object) -> Result<(), ApiError> {
    if !minipod_api_types::has_new_spec(old, new) {
        return Ok(());
    }
    limits::check_update(old, new, &ranges_for(cache, new)).map_err(ApiError::Forbidden)
}

fn ranges_for(cache: &Cache, object: &Object) -> Vec<SharedObject> {
    match object.kind_of() {
        Some(Kind::Pod | Kind::PersistentVolumeClaim) => {
            ClusterView::list(cache, Kind::LimitRange, &object.meta().namespace)
        }
        _ => Vec::new(),
    }
}
