//! Admission steps that add the default tolerations, the service account token volume and RuntimeClass settings to a
//! new pod, and record them in `spec.additions`.
//!
//! As in Kubernetes, that happens twice: mutating webhooks rely on the default tolerations and the token's mount, and
//! the containers that webhooks add need that mount too.

use minipod_apiserver_cache::Cache;
use minipod_apiserver_storage::error::ApiError;
use minipod_proto::{
    default_tolerations, token_volume,
    v1::{Pod, PodAdditions},
};

use super::{runtime_class, service_account, service_links};
use crate::registry::Registry;

/// Discards the `spec.additions` record that the pod was sent with, because only the server may write it. If webhooks
/// follow, it makes the additions that they rely on, and returns the record: a webhook's patch goes through JSON, which
/// lacks it.
pub fn before_webhooks(cache: &Cache, pod: &mut Pod, has_webhooks: bool) -> Option<Box<PodAdditions>> {
    // A copy of another pod must not treat that pod's default tolerations as explicitly set.
    default_tolerations::remove(pod.spec_mut());
    pod.spec_mut().additions = None;
    if !has_webhooks {
        return None;
    }

    default_tolerations::add(pod.spec_mut());
    if service_account::expects_token(cache, pod) {
        token_volume::add(pod.spec_mut());
    }
    pod.spec_mut().additions.take()
}

/// Completes the additions. `earlier` is the result of [`before_webhooks`]. The pod must have its service account.
///
/// # Errors
/// When the pod's RuntimeClass refuses it, or the datastore fails.
pub async fn after_webhooks(
    registry: &Registry,
    pod: &mut Pod,
    earlier: Option<Box<PodAdditions>>,
    is_from_client: bool,
) -> Result<(), ApiError> {
    let spec = pod.spec_mut();
    spec.additions = earlier;
    runtime_class::resolve(registry, spec, is_from_client).await?;
    default_tolerations::add(spec);
    token_volume::settle(spec);
    service_links::resolve(registry, pod).await
}
