//! Gives a new pod the overhead, the scheduling rules and the handler of its RuntimeClass.

use std::collections::BTreeMap;

use minipod_api_types::RuntimeClass;
use minipod_apiserver_storage::error::ApiError;
use minipod_proto::{Kind, names, quantity::Quantity, v1::PodSpec};

use crate::registry::Registry;

/// Applies the class that the pod specifies. A controller's pod without a class may have an overhead, because a stored
/// workload must be able to replace its pods.
///
/// # Errors
/// When the class does not exist, or the pod contradicts it.
pub async fn resolve(registry: &Registry, spec: &mut PodSpec, is_from_client: bool) -> Result<(), ApiError> {
    let name = &spec.runtime_class_name;
    if name.is_empty() {
        return if is_from_client { apply(spec, &RuntimeClass::default()) } else { Ok(()) };
    }

    // Validation reports a malformed name.
    if names::dns_subdomain(name).is_err() {
        return Ok(());
    }

    let found = registry.cached_or_stored(Kind::RuntimeClass, name).await?;
    let Some((entry, class)) = found.as_ref().and_then(|entry| Some((entry, entry.object.decoded().parsed()?))) else {
        return Err(rejected(format!("RuntimeClass {name:?} not found; create it, or remove spec.runtimeClassName")));
    };
    apply(spec, class.checked(entry.object.meta()).map_err(rejected)?)
}

fn rejected(why: impl std::fmt::Display) -> ApiError {
    ApiError::Forbidden(format!("pod rejected: {why}"))
}

fn apply(spec: &mut PodSpec, class: &RuntimeClass) -> Result<(), ApiError> {
    let overhead = &class.overhead().pod_fixed;
    let amounts = |map: &BTreeMap<String, String>| -> Vec<(String, Option<Quantity>)> {
        map.iter().map(|(name, text)| (name.clone(), text.parse().ok())).collect()
    };
    if spec.overhead.is_empty() {
        spec.overhead.clone_from(overhead);
    } else if overhead.is_empty() {
        return Err(rejected(
            "Pod Overhead set without corresponding RuntimeClass defined Overhead; remove spec.overhead",
        ));
    } else if amounts(&spec.overhead) != amounts(overhead) {
        return Err(rejected("Pod's Overhead doesn't match RuntimeClass's defined Overhead; remove spec.overhead"));
    }

    let scheduling = class.scheduling();
    for (key, wanted) in &scheduling.node_selector {
        let own = spec.node_selector.entry(key.clone()).or_insert_with(|| wanted.clone());
        if own != wanted {
            return Err(rejected(format!(
                "conflict: spec.nodeSelector[{key}] is {own:?}, its RuntimeClass has {wanted:?}"
            )));
        }
    }

    for toleration in &scheduling.tolerations {
        if !spec.effective_tolerations().any(|own| own == toleration) {
            spec.tolerations.push(toleration.clone());
        }
    }

    if !class.handler.is_empty() {
        spec.additions.get_or_insert_default().runtime_handler.clone_from(&class.handler);
    }
    Ok(())
}
