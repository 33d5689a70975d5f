//! The checks that admission policies, bindings and webhook configurations share: rules, conditions and names.

use std::collections::HashSet;

use minipod_api_types::{AdmissionRule, MatchCondition};
use minipod_proto::{
    names,
    problem::{MAX_PROBLEMS, Problem, Reason},
    validate,
};
use serde_json::Value as Json;

use crate::{
    types::{compile, compile_mutation},
    typing::{ResultType, Scope},
};

/// Maximum number of `matchConditions`, as in Kubernetes.
const MAX_CONDITIONS: usize = 64;
const SCOPES: [&str; 3] = ["*", "Cluster", "Namespaced"];

/// The validation errors of `new`, except those that the stored object `old` already has in unchanged fields.
pub(crate) fn new_problems(old: Option<&Json>, new: &Json, find: impl Fn(&Json) -> Vec<Problem>) -> Vec<Problem> {
    let mut found = find(new);
    if let Some(old) = old.filter(|_| !found.is_empty()) {
        validate::ratchet(&mut found, &find(old), old, new);
    }
    found
}

/// Collects the validation errors of one object, at most [`MAX_PROBLEMS`].
#[derive(Default)]
pub(crate) struct Validator(pub Vec<Problem>);

impl Validator {
    pub fn add(&mut self, problem: Problem) {
        if self.0.len() < MAX_PROBLEMS {
            self.0.push(problem);
        }
    }

    pub fn require(&mut self, path: String, is_present: bool, advice: &str) {
        if !is_present {
            self.add(Problem::required(path, advice));
        }
    }

    /// Checks that a required string is present and well-formed.
    pub fn name(&mut self, path: String, name: &str, form: impl Fn(&str) -> names::Check) {
        if name.is_empty() {
            self.add(Problem::required(path, ""));
        } else if let Err(wanted) = form(name) {
            self.add(Problem::invalid(path, name, wanted));
        }
    }

    /// Checks the names that identify the elements of a list. `path_of` gives the path of the name at an index.
    pub fn keys<'a>(
        &mut self,
        keys: impl Iterator<Item = &'a String>,
        path_of: impl Fn(usize) -> String,
        form: impl Fn(&str) -> names::Check,
    ) {
        let mut seen = HashSet::new();
        for (index, key) in keys.enumerate() {
            if seen.insert(key) {
                self.name(path_of(index), key, &form);
            } else {
                self.add(Problem::duplicate(path_of(index), key));
            }
        }
    }

    pub fn rule(&mut self, path: &str, rule: &AdmissionRule) {
        for (field, list, others) in [
            ("operations", &rule.operations, "operations"),
            ("apiGroups", &rule.api_groups, "API groups"),
            ("apiVersions", &rule.api_versions, "API versions"),
        ] {
            self.require(format!("{path}.{field}"), !list.is_empty(), "name at least one, or '*' for all");
            if list.len() > 1 && list.iter().any(|entry| entry == "*") {
                let why = format!("if '*' is present, must not specify other {others}");
                self.add(Problem::invalid(format!("{path}.{field}"), list, why));
            }
        }

        for (index, version) in rule.api_versions.iter().enumerate() {
            self.require(format!("{path}.apiVersions[{index}]"), !version.is_empty(), "");
        }

        self.resources(&format!("{path}.resources"), &rule.resources);
        self.keys(rule.resource_names.iter(), |index| format!("{path}.resourceNames[{index}]"), names::path_segment);
        if let Some(scope) = rule.scope.as_deref().filter(|scope| !SCOPES.contains(scope)) {
            self.add(Problem::not_supported(format!("{path}.scope"), scope, &SCOPES));
        }
    }

    /// Rejects an entry that a wildcard already covers. As in Kubernetes, the order of the entries matters.
    fn resources(&mut self, path: &str, resources: &[String]) {
        self.require(path.to_owned(), !resources.is_empty(), "name at least one, or '*' for all");
        let mut earlier = HashSet::new();
        for (index, entry) in resources.iter().enumerate() {
            self.require(format!("{path}[{index}]"), !entry.is_empty(), "");
            let Some((resource, subresource)) = entry.split_once('/') else { continue };
            let wildcards = [format!("{resource}/*"), format!("*/{subresource}")];
            if let Some(wildcard) = wildcards.iter().find(|wildcard| earlier.contains(wildcard)) {
                let why = format!("if '{wildcard}' is present, must not specify {entry}");
                self.add(Problem::invalid(format!("{path}[{index}]"), entry, why));
            }
            earlier.insert(entry);
        }

        let has = |wanted: &str| resources.iter().any(|entry| entry == wanted);
        if resources.len() > 1 && has("*/*") {
            self.add(Problem::invalid(path, resources, "if '*/*' is present, must not specify other resources"));
        }

        let last_whole = resources.iter().rfind(|entry| !entry.is_empty() && !entry.contains('/'));
        if has("*") && last_whole.is_some_and(|entry| entry != "*") {
            let why = "if '*' is present, must not specify other resources without subresources";
            self.add(Problem::invalid(path, resources, why));
        }
    }

    /// Call it within `on_large_stack`.
    pub fn conditions(&mut self, path: &str, conditions: &[MatchCondition], scope: Scope) {
        if conditions.len() > MAX_CONDITIONS {
            let details = format!("{}: must have at most {MAX_CONDITIONS} items", conditions.len());
            return self.add(Problem::with_reason(path, Reason::TooMany, details));
        }
        let path_of = |index: usize| format!("{path}[{index}].name");
        self.keys(conditions.iter().map(|condition| &condition.name), path_of, names::qualified_name);
        for (index, condition) in conditions.iter().enumerate() {
            self.expression(format!("{path}[{index}].expression"), &condition.expression, scope, ResultType::Bool);
        }
    }

    /// Call it within `on_large_stack`.
    pub fn expression(&mut self, path: String, source: &str, scope: Scope, wanted: ResultType) {
        let compile =
            if matches!(wanted, ResultType::Object | ResultType::Patches) { compile_mutation } else { compile };
        if source.trim().is_empty() {
            self.add(Problem::required(path, "want an expression in CEL"));
        } else if let Err(why) = compile(source).and_then(|expression| scope.check(&expression, wanted)) {
            self.add(Problem::invalid(path, source, why));
        }
    }
}

/// Checks the name of a version or of a kind, which is a DNS label that begins with a letter (RFC 1035).
pub(crate) fn label_with_letter(text: &str) -> names::Check {
    names::dns_label(text)?;
    if text.starts_with(|first: char| first.is_ascii_digit()) { Err("want a letter first") } else { Ok(()) }
}
