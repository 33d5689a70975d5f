//! Charges writes to the ResourceQuotas of their namespace. The crate minipod-decisions has the rules.

use minipod_api_types::{ClusterView, DecodedObject, SharedObject};
use minipod_apiserver_cache::Cache;
use minipod_apiserver_storage::error::{ApiError, ignore_not_found};
use minipod_decisions::quota;
use minipod_proto::{Kind, error_reason::ErrorReason, v1::Object};

use crate::registry::{Registry, UpdateDecision};

/// The quotas that may limit the objects of a kind in a namespace.
pub fn quotas_for(cache: &Cache, kind: Kind, namespace: &str) -> Vec<SharedObject> {
    if kind.namespaced() && !namespace.is_empty() {
        ClusterView::list(cache, Kind::ResourceQuota, namespace)
    } else {
        Vec::new()
    }
}

/// Adds what `new` needs beyond `counted` to the quotas. `counted` is the state of the object that they include
/// already.
///
/// # Errors
/// When the object does not fit one of them.
pub async fn charge(
    registry: &Registry,
    quotas: Vec<SharedObject>,
    counted: Option<&DecodedObject>,
    new: &DecodedObject,
    dry_run: bool,
) -> Result<(), ApiError> {
    let charged_status = |quota: &Object| quota::charge(quota, (counted, new), &*registry.cache).map_err(rejection);
    let with_charge = |quota: &Object| {
        let (Some(status), Some(quota)) = (charged_status(quota)?, quota.as_document()) else {
            return Ok(UpdateDecision::Keep);
        };
        let mut quota = quota.clone();
        minipod_apiserver_kinds::set_status(&mut quota, status);
        Ok(UpdateDecision::put(quota))
    };

    // All quotas are checked first, so that none is charged for an object that another one refuses.
    let mut affected_keys = Vec::new();
    for quota in quotas {
        if charged_status(&quota)?.is_some() {
            affected_keys.push(quota.key());
        }
    }

    if dry_run {
        return Ok(());
    }
    for key in &affected_keys {
        let _one_at_a_time = registry.write_locks.lock(key).await;
        ignore_not_found(registry.modify_without_admission(Kind::ResourceQuota, key, with_charge).await)?;
    }

    Ok(())
}

fn rejection(error: quota::QuotaError) -> ApiError {
    match error {
        quota::QuotaError::Exceeded(message) => {
            ApiError::ForbiddenBecause { reason: ErrorReason::QuotaExceeded, message }
        }
        quota::QuotaError::Uncountable(message) => ApiError::Forbidden(message),
    }
}
