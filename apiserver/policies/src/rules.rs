//! Decides which requests a policy, a binding or a webhook is about.

use std::collections::BTreeMap;

use minipod_proto::{selector::LabelSelector, v1};
use serde::Deserialize;

/// The labels of an object.
pub type Labels = BTreeMap<String, String>;

/// The facts of a request that a [`Rule`] looks at.
#[derive(Debug, Clone, Copy)]
pub struct Attributes<'a> {
    /// `CREATE`, `UPDATE`, `DELETE` or `CONNECT`.
    pub operation: &'a str,
    /// The API group; empty for the core group.
    pub group: &'a str,
    /// The version, such as `v1`.
    pub version: &'a str,
    /// The plural name of the kind.
    pub resource: &'a str,
    /// For example `status`; empty for the object itself.
    pub subresource: &'a str,
    /// Whether the objects of the kind belong to a namespace.
    pub is_namespaced: bool,
    /// The name of the object. `None` asks whether the request could match with some name.
    pub name: Option<&'a str>,
}

/// Kubernetes' `NamedRuleWithOperations`. The rules of a webhook have no `resourceNames`.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Rule {
    pub(crate) operations: Vec<String>,
    pub(crate) api_groups: Vec<String>,
    pub(crate) api_versions: Vec<String>,
    pub(crate) resources: Vec<String>,
    pub(crate) resource_names: Vec<String>,
    pub(crate) scope: Option<String>,
}

impl Rule {
    /// Whether the rule is about a request.
    pub fn matches(&self, request: &Attributes) -> bool {
        let has = |list: &[String], wanted: &str| list.iter().any(|one| one == "*" || one == wanted);
        let is_resource = |pattern: &String| {
            let (resource, part) = pattern.split_once('/').unwrap_or((pattern, ""));
            (resource == "*" || resource == request.resource) && (part == "*" || part == request.subresource)
        };
        let other_scope = if request.is_namespaced { "Cluster" } else { "Namespaced" };
        let is_named = |name: &str| self.resource_names.iter().any(|one| one == name);
        self.resources.iter().any(is_resource)
            && has(&self.operations, request.operation)
            && has(&self.api_groups, request.group)
            && has(&self.api_versions, request.version)
            && self.scope.as_deref() != Some(other_scope)
            && (self.resource_names.is_empty() || request.name.is_none_or(is_named))
    }
}

/// Says whether a rule for one version of a kind is also about its other versions.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Deserialize)]
pub enum MatchPolicy {
    /// It is. The object is converted to the version of the rule.
    #[default]
    Equivalent,
    /// It is not.
    Exact,
}

/// A label selector, read from its JSON form. The default selects everything.
#[derive(Debug, Default, Deserialize)]
#[serde(try_from = "v1::LabelSelector")]
pub struct Selector(pub LabelSelector);

impl TryFrom<v1::LabelSelector> for Selector {
    type Error = String;

    fn try_from(message: v1::LabelSelector) -> Result<Selector, String> {
        LabelSelector::from_message(&message).map(Selector).map_err(|error| format!("a selector: {error}"))
    }
}

/// The `matchConstraints` of a policy, or the `matchResources` of a binding.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct MatchResources {
    pub(crate) resource_rules: Vec<Rule>,
    pub(crate) exclude_resource_rules: Vec<Rule>,
    match_policy: MatchPolicy,
    namespace_selector: Selector,
    object_selector: Selector,
}

impl MatchResources {
    /// Whether a rule names this resource without any wildcard.
    pub fn names(&self, group: &str, version: &str, resource: &str) -> bool {
        let has = |list: &[String], wanted: &str| list.iter().any(|one| one == wanted);
        let names_it = |rule: &Rule| {
            has(&rule.api_groups, group) && has(&rule.api_versions, version) && has(&rule.resources, resource)
        };
        self.resource_rules.iter().any(names_it)
    }

    /// The position of the first of `versions` that the rules are about. `versions` has the request as the client sent
    /// it, and then the same request in the other versions of its kind. No rules stand for all requests.
    pub fn matching_version<'a>(&self, versions: impl Iterator<Item = Attributes<'a>> + Clone) -> Option<usize> {
        let mut versions = versions.take(if self.match_policy == MatchPolicy::Exact { 1 } else { usize::MAX });
        let is_excluded = |request: Attributes| {
            let is_certain = |rule: &Rule| request.name.is_some() || rule.resource_names.is_empty();
            self.exclude_resource_rules.iter().any(|rule| is_certain(rule) && rule.matches(&request))
        };
        if versions.clone().any(is_excluded) {
            return None;
        }
        let rules = &self.resource_rules;
        versions.position(|request| rules.is_empty() || rules.iter().any(|rule| rule.matches(&request)))
    }

    /// Whether the selectors match. `namespace` is `None` for an object outside of namespaces. `states` has the labels
    /// of the old and the new state of the object, and one matching state is enough.
    pub fn selects(&self, namespace: Option<&Labels>, states: &[&Labels]) -> bool {
        namespace.is_none_or(|labels| self.namespace_selector.0.matches(labels))
            && states.iter().any(|labels| self.object_selector.0.matches(labels))
    }
}
