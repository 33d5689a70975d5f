//! Admission step that sets a new pod's ServiceAccount, and the settings that the pod inherits from it.

use std::sync::Arc;

use minipod_api_types::ServiceAccount;
use minipod_apiserver_cache::Cache;
use minipod_apiserver_storage::error::ApiError;
use minipod_proto::{
    Kind, Resource as _,
    accounts::DEFAULT_ACCOUNT,
    error_reason::ErrorReason,
    names,
    v1::{Pod, PodSpec},
};

use crate::registry::Registry;

/// Sets the pod's account, and the settings that the pod inherits from it.
///
/// # Errors
/// When the account does not exist. The account `default` may be missing, because a new namespace gets it a moment
/// later.
pub async fn resolve(registry: &Registry, pod: &mut Pod) -> Result<(), ApiError> {
    name_account(pod.spec_mut());
    let namespace = pod.namespace();
    let name = &pod.spec().service_account_name;
    let key = format!("{namespace}/{name}");
    let account = match registry.cache.get(Kind::ServiceAccount, &key) {
        Some(cached) => cached,
        // Validation reports a malformed name.
        None if name == DEFAULT_ACCOUNT || names::dns_subdomain(name).and(names::dns_label(namespace)).is_err() => {
            return Ok(());
        }
        // Another API server may have created the account a moment ago.
        None => Box::pin(registry.read(Kind::ServiceAccount, &key)).await?.map(Arc::new).ok_or_else(|| {
            let message = format!(
                "error looking up service account {key}: serviceaccount {name:?} not found; namespace {namespace} has \
                 no ServiceAccount of that name, create it first: minictl create serviceaccount {name} -n {namespace}"
            );
            ApiError::ForbiddenBecause { reason: ErrorReason::ServiceAccountMissing, message }
        })?,
    };
    if let Some(parsed) = account.object.decoded().parsed::<ServiceAccount>() {
        let checked = parsed
            .checked(account.object.meta())
            .map_err(|error| ApiError::invalid_field("spec.serviceAccountName", error.to_string()))?;
        inherit(pod.spec_mut(), checked);
    }

    Ok(())
}

/// Sets the pod's account, and returns whether the pod would get a token now. The pod inherits nothing yet, because a
/// webhook may choose another account.
pub(super) fn expects_token(cache: &Cache, pod: &mut Pod) -> bool {
    name_account(pod.spec_mut());
    let of_account = || {
        let account =
            cache.get(Kind::ServiceAccount, &format!("{}/{}", pod.namespace(), pod.spec().service_account_name))?;
        account.typed::<ServiceAccount>()?.automount_service_account_token
    };
    pod.spec().automount_service_account_token.or_else(of_account) != Some(false)
}

fn name_account(spec: &mut PodSpec) {
    if spec.service_account_name.is_empty() {
        DEFAULT_ACCOUNT.clone_into(&mut spec.service_account_name);
        DEFAULT_ACCOUNT.clone_into(&mut spec.service_account);
    }
}

/// Copies the account's settings into the fields that the pod has left empty.
fn inherit(spec: &mut PodSpec, account: &ServiceAccount) {
    if account.automount_service_account_token == Some(false) {
        spec.automount_service_account_token.get_or_insert(false);
    }
    if spec.image_pull_secrets.is_empty() {
        spec.image_pull_secrets.clone_from(&account.image_pull_secrets);
        spec.image_pull_secrets.retain(|secret| !secret.name.is_empty());
    }
}
