//! Matches requests against the rules and selectors of an admission policy, a binding or a webhook.

use std::collections::BTreeMap;

use minipod_api_types::{AdmissionRule, MatchPolicy, MatchResources};
use minipod_proto::{problem::Problem, selector::LabelSelector, v1};

/// The labels of an object.
pub type Labels = BTreeMap<String, String>;

/// The request attributes that a rule matches on.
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
    /// The name of the object. `None` tests whether the request could match with some name.
    pub name: Option<&'a str>,
}

impl Attributes<'_> {
    fn meet(&self, rule: &AdmissionRule) -> bool {
        let has = |list: &[String], wanted: &str| list.iter().any(|entry| entry == "*" || entry == wanted);
        let is_resource = |pattern: &String| {
            let (resource, part) = pattern.split_once('/').unwrap_or((pattern, ""));
            (resource == "*" || resource == self.resource) && (part == "*" || part == self.subresource)
        };

        let other_scope = if self.is_namespaced { "Cluster" } else { "Namespaced" };
        let is_named = |name: &str| rule.resource_names.iter().any(|named| named == name);
        rule.resources.iter().any(is_resource)
            && has(&rule.operations, self.operation)
            && has(&rule.api_groups, self.group)
            && has(&rule.api_versions, self.version)
            && rule.scope() != other_scope
            && (rule.resource_names.is_empty() || self.name.is_none_or(is_named))
    }
}

pub(crate) fn parse_selector(path: &str, message: &v1::LabelSelector) -> Result<LabelSelector, Problem> {
    LabelSelector::from_message(message).map_err(|why| Problem::invalid(path, message, why))
}

/// The rules and the selectors of a policy, a binding or a webhook.
pub struct RequestFilter {
    rules: MatchResources,
    namespace_selector: LabelSelector,
    object_selector: LabelSelector,
}

impl RequestFilter {
    /// `path` is the field that has the rules.
    pub(crate) fn new(path: &str, rules: MatchResources) -> Result<RequestFilter, Problem> {
        if let MatchPolicy::Unknown(word) = &rules.match_policy {
            return Err(Problem::not_supported(format!("{path}.matchPolicy"), word, &["Equivalent", "Exact"]));
        }
        let namespace_selector = parse_selector(&format!("{path}.namespaceSelector"), &rules.namespace_selector)?;
        let object_selector = parse_selector(&format!("{path}.objectSelector"), &rules.object_selector)?;
        Ok(RequestFilter { rules, namespace_selector, object_selector })
    }

    /// Whether a rule lists this resource without any wildcard.
    pub fn names(&self, group: &str, version: &str, resource: &str) -> bool {
        let has = |list: &[String], wanted: &str| list.iter().any(|entry| entry == wanted);
        let names_it = |rule: &AdmissionRule| {
            has(&rule.api_groups, group) && has(&rule.api_versions, version) && has(&rule.resources, resource)
        };
        self.rules.resource_rules.iter().any(names_it)
    }

    /// The position of the first of `versions` that the rules match. `versions` has the request as the client sent it,
    /// and then the same request in the other versions of its kind. An empty list of rules matches all requests.
    pub fn matching_version<'a>(&self, versions: impl Iterator<Item = Attributes<'a>> + Clone) -> Option<usize> {
        let mut versions = versions.take(if self.rules.match_policy == MatchPolicy::Exact { 1 } else { usize::MAX });
        let is_excluded = |request: Attributes| {
            let is_certain = |rule: &AdmissionRule| request.name.is_some() || rule.resource_names.is_empty();
            self.rules.exclude_resource_rules.iter().any(|rule| is_certain(rule) && request.meet(rule))
        };
        if versions.clone().any(is_excluded) {
            return None;
        }

        let rules = &self.rules.resource_rules;
        versions.position(|request| rules.is_empty() || rules.iter().any(|rule| request.meet(rule)))
    }

    /// Whether the selectors match. `namespace` is `None` for a cluster-scoped object. `states` has the labels of the
    /// old and the new state of the object, and one matching state is enough.
    pub fn selects(&self, namespace: Option<&Labels>, states: &[&Labels]) -> bool {
        namespace.is_none_or(|labels| self.namespace_selector.matches(labels))
            && states.iter().any(|labels| self.object_selector.matches(labels))
    }
}
