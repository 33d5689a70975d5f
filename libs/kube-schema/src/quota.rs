//! The parts of a ResourceQuota that minipod 0.1.1 stored without effect: the scope [`CROSS_NAMESPACE`], and counts of
//! custom resources. An upgrade must not begin to refuse objects. So each part takes effect only with an annotation,
//! which the API server adds whenever somebody writes the quota.

use minipod_proto::{
    Kind,
    v1::{Document, ObjectMeta},
};
use serde_json::Value as Json;

use crate::elements;

/// The scope of pods whose affinity or anti-affinity names other namespaces.
pub const CROSS_NAMESPACE: &str = "CrossNamespacePodAffinity";
/// The annotation that gives [`CROSS_NAMESPACE`] its effect.
const SCOPE_MARK: &str = "minipod.dev/enforced-scope";
/// The annotation that gives the counts of custom resources their effect.
const COUNTS_CUSTOM: &str = "minipod.dev/counts-custom-resources";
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

/// The plural and the API group in a name of `spec.hard` that counts custom resources, such as
/// `count/backups.example.com`.
#[must_use]
pub fn custom_count(name: &str) -> Option<(&str, &str)> {
    name.strip_prefix("count/")?.split_once('.').filter(|(_, group)| Kind::is_custom_group(group))
}

/// Whether a quota has a name that [`custom_count`] accepts.
#[must_use]
pub fn has_custom_count(quota: &Document) -> bool {
    quota.to_json()["spec"]["hard"].as_object().is_some_and(|hard| hard.keys().any(|name| custom_count(name).is_some()))
}

/// Whether the quota with this metadata enforces its counts of custom resources.
#[must_use]
pub fn counts_custom(meta: &ObjectMeta) -> bool {
    meta.annotations.contains_key(COUNTS_CUSTOM)
}

/// Gives all parts of a quota their effect. The API server calls it when a client writes the quota.
pub fn enforce(quota: &mut Document) {
    if has_cross_namespace_scope(quota) {
        quota.meta_mut().annotations.insert(SCOPE_MARK.to_owned(), CROSS_NAMESPACE.to_owned());
    }
    if has_custom_count(quota) {
        quota.meta_mut().annotations.insert(COUNTS_CUSTOM.to_owned(), "true".to_owned());
    }
}

/// Whether a quota limits nothing, because nobody has written it since its scope has an effect.
#[must_use]
pub fn is_dormant(quota: &Document) -> bool {
    !quota.meta().annotations.contains_key(SCOPE_MARK)
        && quota.content.contains(CROSS_NAMESPACE)
        && has_cross_namespace_scope(quota)
}
