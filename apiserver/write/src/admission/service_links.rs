//! Decides whether the containers of a new pod get environment variables such as `REDIS_PORT` for the Services of their
//! namespace.
//!
//! Such a variable breaks an application that expects a number under that name. So an annotation of the
//! namespace can disable the variables.

use minipod_apiserver_storage::error::ApiError;
use minipod_proto::{Kind, Resource as _, names, v1::Pod};

use crate::registry::Registry;

const ANNOTATION: &str = "minipod.dev/service-links";
const OFF: &str = "off";

/// Records the decision in the pod.
///
/// # Errors
/// When the datastore cannot be read.
pub async fn resolve(registry: &Registry, pod: &mut Pod) -> Result<(), ApiError> {
    // Validation reports a malformed namespace.
    if pod.spec().enable_service_links == Some(false) || names::dns_label(pod.namespace()).is_err() {
        return Ok(());
    }

    let namespace = registry.cached_or_stored(Kind::Namespace, pod.namespace()).await?;
    if namespace.is_some_and(|entry| entry.object.meta().annotations.get(ANNOTATION).is_none_or(|value| value != OFF)) {
        pod.spec_mut().additions.get_or_insert_default().service_links = true;
    }
    Ok(())
}
