//! Validates an admission policy or a binding that a client writes.

use minipod_api_types::{
    MatchCondition, MatchResources, Mutation, ParamKind, ParamRef, ParameterNotFoundAction, PatchType,
    PolicyReinvocation, PolicyValidation, PolicyVariable, ValidatingAdmissionPolicyBindingSpec, ValidationAction,
};
use minipod_apiserver_cel::on_large_stack;
use minipod_proto::{
    Kind, names,
    problem::{Problem, Reason},
};
use serde_json::Value as Json;

use crate::{
    checks::{Validator, label_with_letter, new_problems},
    types::{Binding, MutatingPolicy, Policy},
    typing::{ResultType, Scope},
};

/// Maximum number of a policy's `auditAnnotations`, as in Kubernetes.
const MAX_ANNOTATIONS: usize = 20;
/// Maximum size of the `valueExpression` of an audit annotation, as in Kubernetes.
const MAX_VALUE_EXPRESSION_BYTES: usize = 5 << 10;
/// CEL's reserved words, which cannot be variable names.
const RESERVED: &str = "as break const continue else false for function if import in let loop namespace null package \
    return true var void while";

/// Validates a policy or a binding, given as the JSON of the whole object. Errors that `old` already has are tolerated.
pub fn validate(old: Option<&Json>, new: &Json) -> Vec<Problem> {
    let kind = new["kind"].as_str().and_then(Kind::from_name);
    let crashed = |why: String| Problem::with_reason("spec", Reason::Invalid, why);
    new_problems(old, new, |json| {
        let mut found = Validator::default();
        let read = match kind {
            Some(Kind::ValidatingAdmissionPolicy) => {
                Policy::read(json).and_then(|policy| on_large_stack(|| found.policy(&policy)).map_err(crashed))
            }
            Some(Kind::MutatingAdmissionPolicy) => MutatingPolicy::read_mutating(json)
                .and_then(|policy| on_large_stack(|| found.mutating_policy(&policy)).map_err(crashed)),
            Some(Kind::MutatingAdmissionPolicyBinding) => Binding::read(json).map(|binding| {
                found.binding(&binding.spec);
                found.mutable_operations("spec.matchResources", binding.spec.match_resources());
            }),
            _ => Binding::read(json).map(|binding| {
                found.binding(&binding.spec);
                found.actions(&binding.spec.validation_actions);
            }),
        };
        read.map_or_else(|problem| vec![problem], |()| found.0)
    })
}

impl Validator {
    /// Checks the fields that validating and mutating policies share, and returns the scope of their other expressions.
    fn shared_fields<'a>(
        &mut self,
        constraints: &MatchResources,
        param_kind: Option<&ParamKind>,
        conditions: &[MatchCondition],
        variables: &'a [PolicyVariable],
    ) -> Scope<'a> {
        let has_rules = !constraints.resource_rules.is_empty();
        self.require("spec.matchConstraints.resourceRules".into(), has_rules, "say which requests the policy gets");
        self.match_resources("spec.matchConstraints", constraints);
        if let Some(kind) = param_kind {
            self.param_kind(kind);
        }

        let scope = Scope::of_policy(param_kind, variables);
        self.conditions("spec.matchConditions", conditions, scope);
        let path_of = |index: usize| format!("spec.variables[{index}].name");
        self.keys(variables.iter().map(|variable| &variable.name), path_of, identifier);
        for (index, variable) in variables.iter().enumerate() {
            let earlier = Scope { variables: &variables[..index], ..scope };
            self.expression(
                format!("spec.variables[{index}].expression"),
                &variable.expression,
                earlier,
                ResultType::Any,
            );
        }

        scope
    }

    fn policy(&mut self, policy: &Policy) {
        let spec = &policy.spec;
        let scope = self.shared_fields(
            spec.match_constraints(),
            spec.param_kind.as_ref(),
            &spec.match_conditions,
            &spec.variables,
        );

        let has_work = !spec.validations.is_empty() || !spec.audit_annotations.is_empty();
        for field in ["spec.validations", "spec.auditAnnotations"] {
            self.require(field.into(), has_work, "validations or auditAnnotations must contain at least one item");
        }
        for (index, validation) in spec.validations.iter().enumerate() {
            self.validation(&format!("spec.validations[{index}]"), validation, scope);
        }

        self.audit_annotations(policy, scope);
    }

    fn mutating_policy(&mut self, policy: &MutatingPolicy) {
        let spec = &policy.spec;
        let scope = self.shared_fields(
            spec.match_constraints(),
            spec.param_kind.as_ref(),
            &spec.match_conditions,
            &spec.variables,
        );

        self.mutable_operations("spec.matchConstraints", spec.match_constraints());
        self.require("spec.mutations".into(), !spec.mutations.is_empty(), "mutations must contain at least one item");
        for (index, mutation) in spec.mutations.iter().enumerate() {
            self.mutation(&format!("spec.mutations[{index}]"), mutation, scope);
        }

        // The schema refuses an unknown value.
        let has_reinvocation = spec.reinvocation_policy != PolicyReinvocation::Unset;
        self.require("spec.reinvocationPolicy".into(), has_reinvocation, "want Never or IfNeeded");
    }

    fn mutation(&mut self, path: &str, mutation: &Mutation, scope: Scope) {
        let Mutation { patch_type, apply_configuration, json_patch, .. } = mutation;
        // The schema refuses a missing or unknown type.
        if matches!(patch_type, PatchType::Unset | PatchType::Unknown(_)) {
            return;
        }

        let configuration = apply_configuration.as_ref().map(|it| &it.expression);
        let patches = json_patch.as_ref().map(|it| &it.expression);
        for (own_type, field, source, wanted) in [
            (PatchType::ApplyConfiguration, "applyConfiguration", configuration, ResultType::Object),
            (PatchType::JSONPatch, "jsonPatch", patches, ResultType::Patches),
        ] {
            let path = format!("{path}.{field}");
            match (own_type == *patch_type, source) {
                (true, Some(source)) => self.expression(format!("{path}.expression"), source, scope, wanted),
                (true, None) => {
                    self.add(Problem::required(path, format!("must be specified when patchType is {patch_type}")));
                }
                (false, Some(_)) => {
                    let why = format!("must not be specified when patchType is {patch_type}");
                    self.add(Problem::invalid(path, format!("{{{field}}}"), why));
                }
                (false, None) => {}
            }
        }
    }

    /// A deletion has no object to change.
    fn mutable_operations(&mut self, path: &str, of: &MatchResources) {
        for (index, rule) in of.resource_rules.iter().enumerate() {
            if rule.operations.iter().any(|operation| operation == "DELETE") {
                let path = format!("{path}.resourceRules[{index}].operations");
                self.add(Problem::not_supported(path, "DELETE", &["*", "CONNECT", "CREATE", "UPDATE"]));
            }
        }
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

    fn validation(&mut self, path: &str, validation: &PolicyValidation, scope: Scope) {
        let PolicyValidation { expression, message, message_expression, .. } = validation;
        self.expression(format!("{path}.expression"), expression, scope, ResultType::Bool);
        if !message_expression.is_empty() {
            let scope = Scope { has_authorizer: false, ..scope };
            self.expression(format!("{path}.messageExpression"), message_expression, scope, ResultType::Text);
        }

        if !message.is_empty() && message.trim().is_empty() {
            self.add(Problem::invalid(format!("{path}.message"), message, "must be non-empty if specified"));
        } else if message.trim().contains(['\n', '\r']) {
            self.add(Problem::invalid(format!("{path}.message"), message, "must not contain line breaks"));
        }
    }

    fn audit_annotations(&mut self, policy: &Policy, scope: Scope) {
        let all = &policy.spec.audit_annotations;
        if all.len() > MAX_ANNOTATIONS {
            let why = format!("must not have more than {MAX_ANNOTATIONS} auditAnnotations");
            self.add(Problem::invalid("spec.auditAnnotations", all.len(), why));
        }

        let path_of = |index: usize| format!("spec.auditAnnotations[{index}].key");
        self.keys(all.iter().map(|annotation| &annotation.key), path_of, names::label_value);
        for (index, annotation) in all.iter().enumerate() {
            let path = format!("spec.auditAnnotations[{index}].valueExpression");
            if annotation.value_expression.trim().len() > MAX_VALUE_EXPRESSION_BYTES {
                self.add(Problem::required(path, format!("must not exceed {MAX_VALUE_EXPRESSION_BYTES} bytes")));
            } else {
                self.expression(path, &annotation.value_expression, scope, ResultType::Text);
            }
        }
    }

    fn binding(&mut self, binding: &ValidatingAdmissionPolicyBindingSpec) {
        self.name("spec.policyName".into(), &binding.policy_name, names::dns_subdomain);
        self.match_resources("spec.matchResources", binding.match_resources());
        if let Some(reference) = &binding.param_ref {
            self.param_ref(reference);
        }
    }

    fn actions(&mut self, actions: &[ValidationAction]) {
        const ACTIONS: &str = "spec.validationActions";
        self.require(ACTIONS.into(), !actions.is_empty(), "want Deny, Warn or Audit");
        if actions.contains(&ValidationAction::Deny) && actions.contains(&ValidationAction::Warn) {
            self.add(Problem::invalid(ACTIONS, actions, "must not contain both Deny and Warn"));
        }

        for (index, action) in actions.iter().enumerate() {
            if actions[..index].contains(action) {
                self.add(Problem::duplicate(format!("{ACTIONS}[{index}]"), action));
            }
        }
    }

    fn param_ref(&mut self, reference: &ParamRef) {
        let has_action = reference.parameter_not_found_action != ParameterNotFoundAction::Unset;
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
    let has_form = has_start && name.chars().all(|letter| letter == '_' || letter.is_ascii_alphanumeric());
    if has_form && !RESERVED.split(' ').any(|word| word == name) {
        return Ok(());
    }
    Err("must be a valid CEL identifier: want letters, digits and _, no digit first, and no word of CEL")
}
