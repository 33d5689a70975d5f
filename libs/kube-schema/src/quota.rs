//! The scopes of a ResourceQuota.
//!
//! minipod 0.1.1 stored the scope [`CROSS_NAMESPACE`] without effect. An upgrade must not begin to refuse pods. So the
//! scope takes effect only with an annotation, which the API server adds whenever somebody writes the quota.

use minipod_proto::v1::Document;
use serde_json::Value as Json;

use crate::{Trail, elements, text};

/// The scope of pods whose affinity or anti-affinity names other namespaces.
pub const CROSS_NAMESPACE: &str = "CrossNamespacePodAffinity";
/// The annotation that gives [`CROSS_NAMESPACE`] its effect.
const ENFORCED: &str = "minipod.dev/enforced-scope";
const PRIORITY_CLASS: &str = "PriorityClass";
/// The scopes that minipod enforces. Kubernetes also has `VolumeAttributesClass`, but minipod has no such classes.
const KNOWN: [&str; 6] =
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

/// Finds the scopes that would have no effect, or another effect than they state.
pub(crate) fn check(trail: &mut Trail, spec: &Json) {
    let mut check_name = |path: &str, name: &Json| {
        trail.expect(KNOWN.contains(&text(name)), path, name, format_args!("one of {}", KNOWN.join(", ")));
    };
    for (index, name) in elements(&spec["scopes"]).iter().enumerate() {
        check_name(&format!("scopes[{index}]"), name);
    }
    let path = |index: usize, field: &str| format!("scopeSelector.matchExpressions[{index}].{field}");
    for (index, rule) in expressions(spec).iter().enumerate() {
        check_name(&path(index, "scopeName"), &rule["scopeName"]);
    }
    for (index, rule) in expressions(spec).iter().enumerate() {
        let operator = &rule["operator"];
        let is_allowed = rule["scopeName"] == PRIORITY_CLASS || operator == "Exists";
        trail.expect(is_allowed, &path(index, "operator"), operator, "Exists: only PriorityClass has other operators");
        let needs_values = matches!(text(operator), "In" | "NotIn");
        let wanted = if needs_values { "at least one value" } else { "none with this operator" };
        trail.expect(
            needs_values != elements(&rule["values"]).is_empty(),
            &path(index, "values"),
            &rule["values"],
            wanted,
        );
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::manifest;

    use super::*;

    #[test]
    fn a_scope_without_its_effect_is_refused() {
        let rule = |fields: &str| format!("scopeSelector: {{matchExpressions: [{{{fields}}}]}}");
        for (spec, want) in [
            ("scopes: [BestEffort, CrossNamespacePodAffinity]".to_owned(), ""),
            ("scopes: [BestEffort, VolumeAttributesClass]".to_owned(), "scopes[1]"),
            ("scopes: ['']".to_owned(), "scopes[0]"),
            (rule("scopeName: PriorityClass, operator: In, values: [a]"), ""),
            (rule("scopeName: PriorityClass, operator: In"), "values"),
            (rule("scopeName: PriorityClass, operator: Exists, values: [a]"), "values"),
            (rule("scopeName: VolumeAttributesClass, operator: Exists"), "scopeName"),
            (rule("scopeName: CrossNamespacePodAffinity, operator: DoesNotExist"), "operator"),
        ] {
            let mut trail = Trail::default();
            check(&mut trail, &manifest::parse_value(&spec).expect("YAML"));
            let fields: Vec<&str> = trail.problems.iter().filter_map(|it| it.path.rsplit('.').next()).collect();
            assert_eq!(fields.join(" "), want, "{spec}");
        }
    }
}
