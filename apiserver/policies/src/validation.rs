//! Finds the problems of a policy or a binding that a client writes.

use minipod_apiserver_cel::on_large_stack;
use minipod_kube_schema::admission_policy;
use minipod_proto::{Kind, names, problem::Problem, v1::Document};

use crate::{
    rules::MatchResources,
    types::{Action, Binding, Policy, Source},
};

/// Maximum number of a policy's `matchConditions`, as in Kubernetes.
const MAX_CONDITIONS: usize = 64;

/// Gives a policy or a binding its effect. An invalid one, which an earlier release has stored, stays without effect.
pub fn prepare(document: &mut Document) {
    if admission_policy::is_dormant(document) && validate(document).is_empty() {
        admission_policy::enforce(document);
    }
}

/// The problems of a policy or a binding.
pub fn validate(document: &Document) -> Vec<Problem> {
    let json = document.to_json();
    let mut found = Found::default();
    let read = if document.kind_of() == Some(Kind::ValidatingAdmissionPolicy) {
        let policy = Policy::read(&json).map_err(|error| error.to_string());
        policy.and_then(|policy| on_large_stack(|| found.policy(&policy)))
    } else {
        Binding::read(&json).map(|binding| found.binding(&binding)).map_err(|error| error.to_string())
    };
    match read {
        Ok(()) => found.0,
        Err(why) => vec![Problem::new("spec", format!("Invalid value: {why}"))],
    }
}

#[derive(Default)]
struct Found(Vec<Problem>);

impl Found {
    fn policy(&mut self, policy: &Policy) {
        self.require("matchConstraints.resourceRules", !policy.match_constraints.resource_rules.is_empty());
        self.rules("matchConstraints", &policy.match_constraints);
        if let Some(kind) = &policy.param_kind {
            self.require("paramKind.apiVersion", !kind.api_version.is_empty());
            self.require("paramKind.kind", !kind.kind.is_empty());
        }
        if policy.validations.is_empty() && policy.audit_annotations.is_empty() {
            self.add("validations", "Required value: validations or auditAnnotations must contain at least one item");
        }
        if policy.match_conditions.len() > MAX_CONDITIONS {
            self.add("matchConditions", &format!("Too many: must have at most {MAX_CONDITIONS} items"));
        }
        self.keys(
            "matchConditions",
            "name",
            policy.match_conditions.iter().map(|one| &one.name),
            names::qualified_name,
        );
        self.keys("variables", "name", policy.variables.iter().map(|one| &one.name), identifier);
        self.keys("auditAnnotations", "key", policy.audit_annotations.iter().map(|one| &one.key), names::label_value);
        for (list, all) in [("matchConditions", &policy.match_conditions), ("variables", &policy.variables)] {
            for (index, one) in all.iter().enumerate() {
                self.expression(&format!("{list}[{index}].expression"), &one.expression, policy);
            }
        }
        for (index, one) in policy.validations.iter().enumerate() {
            self.expression(&format!("validations[{index}].expression"), &one.expression, policy);
            if !one.message_expression.text.is_empty() {
                self.expression(&format!("validations[{index}].messageExpression"), &one.message_expression, policy);
            }
            if one.message.trim().contains('\n') {
                self.invalid(&format!("validations[{index}].message"), &one.message, "must not contain line breaks");
            }
        }
        for (index, one) in policy.audit_annotations.iter().enumerate() {
            self.expression(&format!("auditAnnotations[{index}].valueExpression"), &one.value_expression, policy);
        }
    }

    fn binding(&mut self, binding: &Binding) {
        self.require("policyName", !binding.policy_name.is_empty());
        self.rules("matchResources", &binding.match_resources);
        let actions = &binding.validation_actions;
        self.require("validationActions", !actions.is_empty());
        if actions.contains(&Action::Deny) && actions.contains(&Action::Warn) {
            self.add("validationActions", "Invalid value: must not contain both Deny and Warn");
        }
        for (index, action) in actions.iter().enumerate() {
            if actions[..index].contains(action) {
                self.add(&format!("validationActions[{index}]"), &format!("Duplicate value: \"{action:?}\""));
            }
        }
        if let Some(reference) = &binding.param_ref {
            self.require("paramRef.parameterNotFoundAction", reference.parameter_not_found_action.is_some());
            if reference.name.is_empty() == reference.selector.is_none() {
                self.add("paramRef", "Invalid value: want either name or selector");
            }
        }
    }

    fn rules(&mut self, path: &str, of: &MatchResources) {
        for (list, rules) in
            [("resourceRules", &of.resource_rules), ("excludeResourceRules", &of.exclude_resource_rules)]
        {
            for (index, rule) in rules.iter().enumerate() {
                let path = |field: &str| format!("{path}.{list}[{index}].{field}");
                self.require(&path("operations"), !rule.operations.is_empty());
                self.require(&path("apiGroups"), !rule.api_groups.is_empty());
                self.require(&path("apiVersions"), !rule.api_versions.is_empty());
                self.require(&path("resources"), !rule.resources.is_empty());
                if let Some(scope) = rule.scope.as_deref().filter(|it| !matches!(*it, "*" | "Cluster" | "Namespaced")) {
                    self.invalid(&path("scope"), scope, "want *, Cluster or Namespaced");
                }
            }
        }
    }

    /// Checks the field that tells the elements of a list apart.
    fn keys<'a>(
        &mut self,
        list: &str,
        field: &str,
        keys: impl Iterator<Item = &'a String>,
        check: fn(&str) -> names::Check,
    ) {
        let mut seen = std::collections::HashSet::new();
        for (index, key) in keys.enumerate() {
            let path = format!("{list}[{index}].{field}");
            if let Err(wanted) = check(key) {
                self.invalid(&path, key, wanted);
            } else if !seen.insert(key) {
                self.add(&path, &format!("Duplicate value: {key:?}"));
            }
        }
    }

    fn expression(&mut self, path: &str, source: &Source, policy: &Policy) {
        match source.compiled() {
            Err(why) => self.invalid(path, &source.text, &why),
            Ok(expression) if expression.uses("params") && policy.param_kind.is_none() => {
                let why = "compilation failed: undeclared reference to 'params': want spec.paramKind";
                self.invalid(path, &source.text, why);
            }
            Ok(_) => {}
        }
    }

    fn require(&mut self, path: &str, is_present: bool) {
        if !is_present {
            self.add(path, "Required value");
        }
    }

    fn invalid(&mut self, path: &str, value: &str, why: &str) {
        self.add(path, &format!("Invalid value: {:?}: {why}", format!("{value:.200}")));
    }

    fn add(&mut self, path: &str, message: &str) {
        self.0.push(Problem::new(format!("spec.{path}"), message));
    }
}

fn identifier(name: &str) -> names::Check {
    let has_start = name.starts_with(|first: char| !first.is_ascii_digit());
    let is_valid = has_start && name.chars().all(|one| one == '_' || one.is_ascii_alphanumeric());
    if is_valid { Ok(()) } else { Err("want letters, digits and _, and no digit first") }
}
