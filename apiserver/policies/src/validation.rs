//! Finds the problems of a policy or a binding that a client writes.

use minipod_apiserver_cel::on_large_stack;
use minipod_kube_schema::admission_policy::{enforce, is_dormant};
use minipod_proto::{
    Kind, names,
    problem::{Problem, Reason},
    v1::Document,
};
use serde_json::Value as Json;

use crate::{
    checks::{Found, label_with_letter, new_problems},
    rules::MatchResources,
    types::{Action, Binding, ParamKind, ParamRef, Policy, Validation},
    typing::{Scope, Wanted},
};

/// Maximum number of a policy's `auditAnnotations`, as in Kubernetes.
const MAX_ANNOTATIONS: usize = 20;
/// Maximum size of the `valueExpression` of an audit annotation, as in Kubernetes.
const MAX_VALUE_EXPRESSION_BYTES: usize = 5 << 10;
/// The words of CEL that cannot be the name of a variable.
const RESERVED: &str = "as break const continue else false for function if import in let loop namespace null package \
    return true var void while";

/// Gives a policy or a binding its effect. An invalid one, which an earlier release has stored without effect, stays
/// without it. `old` is the stored object of an update.
pub fn prepare(old: Option<&Document>, new: &mut Document) {
    if is_dormant(new) && (old.is_some_and(|old| !is_dormant(old)) || validate(None, new).is_empty()) {
        enforce(new);
    }
}

/// The problems of a policy or a binding. An update may keep the problems of an `old` object that is in effect.
pub fn validate(old: Option<&Document>, new: &Document) -> Vec<Problem> {
    let is_policy = new.kind_of() == Some(Kind::ValidatingAdmissionPolicy);
    let find = |json: &Json| {
        let mut found = Found::default();
        let read = if is_policy {
            let policy = Policy::read(json).map_err(|error| error.to_string());
            policy.and_then(|policy| on_large_stack(|| found.policy(&policy)))
        } else {
            Binding::read(json).map(|binding| found.binding(&binding)).map_err(|error| error.to_string())
        };
        match read {
            Ok(()) => found.0,
            Err(why) => vec![Problem::with_reason("spec", Reason::Invalid, why)],
        }
    };
    let old = old.filter(|old| !is_dormant(old)).map(Document::to_json);
    new_problems(old.as_ref(), &new.to_json(), find)
}

impl Found {
    fn policy(&mut self, policy: &Policy) {
        let has_rules = !policy.match_constraints.resource_rules.is_empty();
        self.require("spec.matchConstraints.resourceRules".into(), has_rules, "say which requests the policy checks");
        self.match_resources("spec.matchConstraints", &policy.match_constraints);
        if let Some(kind) = &policy.param_kind {
            self.param_kind(kind);
        }
        let scope = Scope::of(policy);
        self.conditions("spec.matchConditions", &policy.match_conditions, scope);
        let path_of = |index: usize| format!("spec.variables[{index}].name");
        self.keys(policy.variables.iter().map(|one| &one.name), path_of, identifier);
        for (index, one) in policy.variables.iter().enumerate() {
            let earlier = Scope { variables: &policy.variables[..index], ..scope };
            self.expression(format!("spec.variables[{index}].expression"), &one.expression, earlier, Wanted::Any);
        }
        let has_work = !policy.validations.is_empty() || !policy.audit_annotations.is_empty();
        for field in ["spec.validations", "spec.auditAnnotations"] {
            self.require(field.into(), has_work, "validations or auditAnnotations must contain at least one item");
        }
        for (index, one) in policy.validations.iter().enumerate() {
            self.validation(&format!("spec.validations[{index}]"), one, scope);
        }
        self.audit_annotations(policy, scope);
    }

    fn param_kind(&mut self, wanted: &ParamKind) {
        self.name("spec.paramKind.apiVersion".into(), &wanted.api_version, |api_version| {
            let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
            let is_valid =
                (group.is_empty() || names::dns_subdomain(group).is_ok()) && label_with_letter(version).is_ok();
            if is_valid { Ok(()) } else { Err("want VERSION or GROUP/VERSION, such as apps/v1") }
        });
        self.name("spec.paramKind.kind".into(), &wanted.kind, |kind| {
            label_with_letter(&kind.to_ascii_lowercase()).map_err(|_| "want the name of a kind, such as ConfigMap")
        });
    }

    fn validation(&mut self, path: &str, validation: &Validation, scope: Scope) {
        let Validation { expression, message, message_expression, .. } = validation;
        self.expression(format!("{path}.expression"), expression, scope, Wanted::Bool);
        if !message_expression.text.is_empty() {
            let scope = Scope { has_authorizer: false, ..scope };
            self.expression(format!("{path}.messageExpression"), message_expression, scope, Wanted::Text);
        }
        if !message.is_empty() && message.trim().is_empty() {
            self.add(Problem::invalid(format!("{path}.message"), message, "must be non-empty if specified"));
        } else if message.trim().contains(['\n', '\r']) {
            self.add(Problem::invalid(format!("{path}.message"), message, "must not contain line breaks"));
        }
    }

    fn audit_annotations(&mut self, policy: &Policy, scope: Scope) {
        let all = &policy.audit_annotations;
        if all.len() > MAX_ANNOTATIONS {
            let why = format!("must not have more than {MAX_ANNOTATIONS} auditAnnotations");
            self.add(Problem::invalid("spec.auditAnnotations", all.len(), why));
        }
        let path_of = |index: usize| format!("spec.auditAnnotations[{index}].key");
        self.keys(all.iter().map(|one| &one.key), path_of, names::label_value);
        for (index, one) in all.iter().enumerate() {
            let path = format!("spec.auditAnnotations[{index}].valueExpression");
            if one.value_expression.text.trim().len() > MAX_VALUE_EXPRESSION_BYTES {
                self.add(Problem::required(path, format!("must not exceed {MAX_VALUE_EXPRESSION_BYTES} bytes")));
            } else {
                self.expression(path, &one.value_expression, scope, Wanted::Text);
            }
        }
    }

    fn binding(&mut self, binding: &Binding) {
        const ACTIONS: &str = "spec.validationActions";
        self.name("spec.policyName".into(), &binding.policy_name, names::dns_subdomain);
        self.match_resources("spec.matchResources", &binding.match_resources);
        let actions = &binding.validation_actions;
        self.require(ACTIONS.into(), !actions.is_empty(), "want Deny, Warn or Audit");
        if actions.contains(&Action::Deny) && actions.contains(&Action::Warn) {
            self.add(Problem::invalid(ACTIONS, actions, "must not contain both Deny and Warn"));
        }
        for (index, action) in actions.iter().enumerate() {
            if actions[..index].contains(action) {
                self.add(Problem::duplicate(format!("{ACTIONS}[{index}]"), action));
            }
        }
        if let Some(reference) = &binding.param_ref {
            self.param_ref(reference);
        }
    }

    fn param_ref(&mut self, reference: &ParamRef) {
        let has_action = reference.parameter_not_found_action.is_some();
        self.require("spec.paramRef.parameterNotFoundAction".into(), has_action, "want Allow or Deny");
        match (reference.name.as_str(), &reference.selector) {
            ("", None) => self.add(Problem::required("spec.paramRef", "one of name or selector must be specified")),
            ("", Some(_)) => {}
            (name, None) => self.name("spec.paramRef.name".into(), name, names::path_segment),
            (_, Some(_)) => {
                for path in ["spec.paramRef.name", "spec.paramRef.selector"] {
                    self.add(Problem::forbidden(path, "name and selector are mutually exclusive"));
                }
            }
        }
    }

    fn match_resources(&mut self, path: &str, of: &MatchResources) {
        for (list, rules) in
            [("resourceRules", &of.resource_rules), ("excludeResourceRules", &of.exclude_resource_rules)]
        {
            for (index, rule) in rules.iter().enumerate() {
                self.rule(&format!("{path}.{list}[{index}]"), rule);
            }
        }
    }
}

fn identifier(name: &str) -> names::Check {
    let has_start = name.starts_with(|first: char| !first.is_ascii_digit());
    let has_form = has_start && name.chars().all(|one| one == '_' || one.is_ascii_alphanumeric());
    if has_form && !RESERVED.split(' ').any(|word| word == name) {
        return Ok(());
    }
    Err("must be a valid CEL identifier: want letters, digits and _, no digit first, and no word of CEL")
}
