//! Parses an admission policy, a binding and a webhook into the forms in which they are used. These have the generated
//! spec, its parsed selectors and its compiled expressions.

use std::{collections::HashMap, sync::OnceLock, time::Duration};

use minipod_api_types::{
    AdmissionWebhook, FailurePolicy, JsonField, KindContent, MatchResources, MutatingAdmissionPolicy,
    MutatingAdmissionPolicySpec, ParameterNotFoundAction, ParsedContent, ValidatingAdmissionPolicy,
    ValidatingAdmissionPolicyBinding, ValidatingAdmissionPolicyBindingSpec, ValidatingAdmissionPolicySpec,
    ValidationAction, ValidationReason, ValueTypeError,
};
use minipod_apiserver_cel::Expression;
use minipod_kube_schema::{review, text};
use minipod_proto::{problem::Problem, selector::LabelSelector};
use serde_json::Value as Json;

use crate::rules::{RequestFilter, parse_selector};

/// A ValidatingAdmissionPolicy, or a policy with another spec.
pub struct Policy<Spec = ValidatingAdmissionPolicySpec> {
    /// The name of the object.
    pub name: String,
    /// The spec.
    pub spec: Spec,
    /// The requests that the policy matches.
    pub requests: RequestFilter,
    pub(crate) expressions: CompiledExpressions,
}

impl Policy {
    /// Reads a policy from the JSON of the whole object.
    ///
    /// # Errors
    /// When a field has the wrong type or value.
    pub fn read(object: &Json) -> Result<Policy, Problem> {
        let spec = content::<ValidatingAdmissionPolicy>(object)?.spec;
        check_failure_policy(&spec.failure_policy)?;
        for (index, validation) in spec.validations.iter().enumerate() {
            if let ValidationReason::Unknown(word) = &validation.reason {
                let reasons = ["Forbidden", "Invalid", "RequestEntityTooLarge", "Unauthorized"];
                return Err(Problem::not_supported(format!("spec.validations[{index}].reason"), word, &reasons));
            }
        }

        let texts = (spec.match_conditions.iter().map(|condition| &condition.expression))
            .chain(spec.variables.iter().map(|variable| &variable.expression))
            .chain(spec.validations.iter().flat_map(|check| [&check.expression, &check.message_expression]))
            .chain(spec.audit_annotations.iter().map(|annotation| &annotation.value_expression));
        let expressions = CompiledExpressions::new(texts, compile);
        let requests = RequestFilter::new("spec.matchConstraints", spec.match_constraints().clone())?;
        Ok(Policy { name: text(&object["metadata"]["name"]).to_owned(), spec, requests, expressions })
    }
}

/// A MutatingAdmissionPolicy.
pub type MutatingPolicy = Policy<MutatingAdmissionPolicySpec>;

impl MutatingPolicy {
    /// Reads a mutating policy from the JSON of the whole object.
    ///
    /// # Errors
    /// When a field has the wrong type or value.
    pub fn read_mutating(object: &Json) -> Result<MutatingPolicy, Problem> {
        let spec = content::<MutatingAdmissionPolicy>(object)?.spec;
        check_failure_policy(&spec.failure_policy)?;
        let texts = (spec.match_conditions.iter().map(|condition| &condition.expression))
            .chain(spec.variables.iter().map(|variable| &variable.expression))
            .chain(
                spec.mutations
                    .iter()
                    .flat_map(|it| [&it.apply_configuration().expression, &it.json_patch().expression]),
            );
        let expressions = CompiledExpressions::new(texts, compile_mutation);
        let requests = RequestFilter::new("spec.matchConstraints", spec.match_constraints().clone())?;
        Ok(Policy { name: text(&object["metadata"]["name"]).to_owned(), spec, requests, expressions })
    }
}

fn check_failure_policy(policy: &FailurePolicy) -> Result<(), Problem> {
    match policy {
        FailurePolicy::Unknown(word) => Err(Problem::not_supported("spec.failurePolicy", word, &["Fail", "Ignore"])),
        _ => Ok(()),
    }
}

/// The binding of a policy. That of a mutating policy has the same fields, but no `validationActions`.
pub struct Binding {
    /// The name of the object.
    pub name: String,
    /// The spec.
    pub spec: ValidatingAdmissionPolicyBindingSpec,
    /// Narrows the requests that the policy matches.
    pub requests: RequestFilter,
    /// The selector of `paramRef`. The policy runs once for each selected object.
    pub param_selector: Option<LabelSelector>,
}

impl Binding {
    /// Reads a binding from the JSON of the whole object.
    ///
    /// # Errors
    /// When a field has the wrong type or value.
    pub fn read(object: &Json) -> Result<Binding, Problem> {
        let spec = content::<ValidatingAdmissionPolicyBinding>(object)?.spec;
        let is_unknown =
            |action: &&ValidationAction| matches!(action, ValidationAction::Unset | ValidationAction::Unknown(_));
        if let Some(action) = spec.validation_actions.iter().find(is_unknown) {
            return Err(Problem::not_supported("spec.validationActions", action, &["Audit", "Deny", "Warn"]));
        }
        if let ParameterNotFoundAction::Unknown(word) = &spec.param_ref().parameter_not_found_action {
            return Err(Problem::not_supported("spec.paramRef.parameterNotFoundAction", word, &["Allow", "Deny"]));
        }

        let selector = spec.param_ref().selector.as_ref();
        let param_selector = selector.map(|message| parse_selector("spec.paramRef.selector", message)).transpose()?;
        let requests = RequestFilter::new("spec.matchResources", spec.match_resources().clone())?;
        Ok(Binding { name: text(&object["metadata"]["name"]).to_owned(), spec, requests, param_selector })
    }
}

/// One webhook of a MutatingWebhookConfiguration or a ValidatingWebhookConfiguration.
pub struct Webhook {
    /// The webhook's element in the configuration.
    pub spec: AdmissionWebhook,
    /// Whether the configuration is a mutating one.
    pub is_mutating: bool,
    /// The version of the `AdmissionReview` that the webhook gets, such as `v1`.
    pub review_version: &'static str,
    /// The requests that the webhook gets, if it has any rule.
    pub requests: RequestFilter,
    pub(crate) expressions: CompiledExpressions,
}

impl Webhook {
    /// Reads an element of the list `webhooks`.
    ///
    /// # Errors
    /// When a field has the wrong type or value. An invalid `clientConfig` is not an error: the call fails, and the
    /// webhook's `failurePolicy` decides.
    pub fn read(element: &Json, is_mutating: bool) -> Result<Webhook, Problem> {
        let mut spec = AdmissionWebhook::default();
        let mut type_errors = Vec::new();
        spec.read(element.clone(), &mut type_errors);
        let tolerated = ["clientConfig", "admissionReviewVersions", "sideEffects"];
        type_errors.retain(|fault| !tolerated.iter().any(|field| fault.is_within(field)));
        refuse_faults(&type_errors)?;

        let rules = MatchResources {
            resource_rules: spec.rules.clone(),
            match_policy: spec.match_policy.clone(),
            namespace_selector: spec.namespace_selector.clone(),
            object_selector: spec.object_selector.clone(),
            ..MatchResources::default()
        };
        let requests = RequestFilter::new("webhook", rules)?;
        let expressions =
            CompiledExpressions::new(spec.match_conditions.iter().map(|condition| &condition.expression), compile);
        let review_version = review::version(&spec.admission_review_versions.write()).unwrap_or("v1");
        Ok(Webhook { spec, is_mutating, review_version, requests, expressions })
    }

    /// The time limit of a call.
    pub fn timeout(&self) -> Duration {
        Duration::from_secs(self.spec.timeout_seconds.and_then(|seconds| seconds.try_into().ok()).unwrap_or(10))
    }
}

fn content<T: KindContent>(object: &Json) -> Result<T, Problem> {
    let parsed = ParsedContent::<T>::of_json(object.clone());
    refuse_faults(&parsed.type_errors).map(|()| parsed.value)
}

fn refuse_faults(type_errors: &[ValueTypeError]) -> Result<(), Problem> {
    type_errors.first().map_or(Ok(()), |fault| Err(Problem::new(fault.path.clone(), format!("want {}", fault.wanted))))
}

/// The CEL expressions of one object, keyed by source text. Each is compiled on first use, so a policy that matches no
/// request costs nothing.
pub(crate) struct CompiledExpressions {
    by_text: HashMap<String, OnceLock<Result<Expression, String>>>,
    compile: Compile,
}

type Compile = fn(&str) -> Result<Expression, String>;

impl CompiledExpressions {
    fn new<'a>(texts: impl Iterator<Item = &'a String>, compile: Compile) -> CompiledExpressions {
        CompiledExpressions { by_text: texts.map(|text| (text.clone(), OnceLock::new())).collect(), compile }
    }

    /// Call it within `on_large_stack`.
    pub fn get(&self, text: &str) -> Result<&Expression, String> {
        let compiled = self.by_text.get(text).ok_or("the object has no such expression")?;
        compiled.get_or_init(|| (self.compile)(text)).as_ref().map_err(String::clone)
    }
}

/// Call it within `on_large_stack`.
pub(crate) fn compile(text: &str) -> Result<Expression, String> {
    Expression::compile(text).map_err(|why| format!("compilation failed: {why}"))
}

/// Call it within `on_large_stack`.
pub(crate) fn compile_mutation(text: &str) -> Result<Expression, String> {
    Expression::compile_mutation(text).map_err(|why| format!("compilation failed: {why}"))
}
