//! The scopes of a ResourceQuota.
//!
//! minipod 0.1.1 stored the scope [`CROSS_NAMESPACE`] without effect. An upgrade must not begin to refuse pods. So the
//! scope takes effect only with an annotation, which the API server adds whenever somebody writes the quota.

use minipod_proto::v1::Document;
use serde_json::Value as Json;

use crate::elements;

/// The scope of pods whose affinity or anti-affinity names other namespaces.
pub const CROSS_NAMESPACE: &str = "CrossNamespacePodAffinity";
/// The annotation that gives [`CROSS_NAMESPACE`] its effect.
const ENFORCED: &str = "minipod.dev/enforced-scope";
pub(crate) const PRIORITY_CLASS: &str = "PriorityClass";
/// The scopes that minipod enforces. Kubernetes also has `VolumeAttributesClass`, but these classes have no effect.
pub(crate) const SCOPES: [&str; 6] =
    ["BestEffort", "NotBestEffort", "Terminating", "NotTerminating", PRIORITY_CLASS, CROSS_NAMESPACE];

fn expressions(spec: &Json) -> &[Json] {
    elements(&spec["scopeSelector"]["matchExpressions"])
}

fn has_cross_namespace_scope(quota: &Document) -> bool {
    let spec = quota.to_json()["spec"].take();
    let selected = expressions(&spec).iter().map(|rule| &rule["scopeName"]);
    elements(&spec["scopes"]).iter().chain(selected).any(|scope| scope == CROSS_NAMESPACE)
}

/// Gives all scopes of a quota their effect. The API server calls it when a client writes the quota.
pub fn enforce_scopes(quota: &mut Document) {
    if has_cross_namespace_scope(quota) {
        quota.meta_mut().annotations.insert(ENFORCED.to_owned(), CROSS_NAMESPACE.to_owned());
    }
}

/// Whether a quota limits nothing, because nobody has written it since its scope has an effect.
#[must_use]
pub fn is_dormant(quota: &Document) -> bool {
    !quota.meta().annotations.contains_key(ENFORCED)
        && quota.content.contains(CROSS_NAMESPACE)
        && has_cross_namespace_scope(quota)
}
