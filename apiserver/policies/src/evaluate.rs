//! Runs the CEL expressions of a validating admission policy or a webhook for one request. Call these functions within
//! `on_large_stack`.

use minipod_api_types::{
    FailurePolicy, MatchCondition, PolicyValidation, PolicyVariable, ValidationAction, ValidationReason,
};
use minipod_apiserver_cel::{AccessRequest, Decision, Run, Variable};
use minipod_kube_schema::text;
use serde_json::{Value as Json, json};

use crate::types::{Binding, CompiledExpressions, Policy, Webhook};

/// The audit annotation that lists the failed validations of bindings with the `Audit` action.
pub const AUDIT_KEY: &str = "validation.policy.admission.k8s.io/validation_failure";
/// Maximum size of the result of a `messageExpression`, as in Kubernetes.
const MAX_MESSAGE_BYTES: usize = 5 << 10;
/// Maximum size of the value of an audit annotation, as in Kubernetes.
const MAX_ANNOTATION_BYTES: usize = 10 << 10;

/// The data that expressions can read.
pub struct Input<'a> {
    /// The field `request` of an `AdmissionReview`, with `object` and `oldObject`.
    pub request: &'a Json,
    /// The Namespace of the object; null if the object has none.
    pub namespace: &'a Json,
    /// Performs the checks of the CEL variable `authorizer`.
    pub authorize: &'a dyn Fn(&AccessRequest) -> Decision,
}

impl<'a> Input<'a> {
    fn run(&self) -> Run<'a> {
        let field = |path: &str| self.request.pointer(path).map(text).unwrap_or_default().to_owned();
        let request_resource = AccessRequest {
            group: field("/requestResource/group"),
            resource: field("/requestResource/resource"),
            subresource: field("/requestSubResource"),
            namespace: field("/namespace"),
            name: field("/name"),
            ..AccessRequest::default()
        };
        Run::new().with_authorizer(request_resource, self.authorize)
    }

    fn variables(&self, params: &'a Json) -> [Variable<'a>; 5] {
        [
            Variable::json("object", &self.request["object"]),
            Variable::json("oldObject", &self.request["oldObject"]),
            Variable::json("request", self.request),
            Variable::json("namespaceObject", self.namespace),
            Variable::json("params", params),
        ]
    }
}

/// The result of the policies for one request.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct AdmissionDecision {
    /// The first denial.
    pub denial: Option<Denial>,
    /// Warnings for the client.
    pub warnings: Vec<String>,
    /// The elements of the list in the annotation [`AUDIT_KEY`].
    pub audited: Vec<Json>,
    /// The policies' own annotations for the audit event, as key and value.
    pub annotations: Vec<(String, String)>,
}

/// The rejection of a request.
#[derive(Debug, PartialEq, Eq)]
pub struct Denial {
    /// The HTTP code.
    pub code: u16,
    /// Kubernetes' `reason` for the code, such as `Invalid`.
    pub reason: String,
    /// States the policy, the binding and the reason.
    pub message: String,
}

/// A validation that is false, or that has an error.
struct Failure {
    index: usize,
    reason: ValidationReason,
    message: String,
}

impl AdmissionDecision {
    /// Adds the result of a policy with one binding and one parameter. `params` is null if there is none.
    pub fn evaluate(&mut self, policy: &Policy, binding: &Binding, params: &Json, input: &Input) {
        let Policy { spec, expressions, .. } = policy;
        let evaluator = Evaluator::new(expressions, &spec.variables, params, input);
        let of_error = |index, message| {
            let counts = spec.failure_policy == FailurePolicy::Fail;
            counts.then_some(Failure { index, reason: ValidationReason::Invalid, message })
        };
        match evaluator.all_true(&spec.match_conditions) {
            Ok(true) => {}
            Ok(false) => return,
            Err(why) => return self.act(policy, binding, of_error(0, why)),
        }

        for (index, validation) in spec.validations.iter().enumerate() {
            let failure = match evaluator.is_true(&validation.expression) {
                Ok(true) => None,
                Ok(false) => {
                    Some(Failure { index, reason: validation.reason.clone(), message: evaluator.message(validation) })
                }
                Err(why) => of_error(index, why),
            };
            self.act(policy, binding, failure);
        }

        for annotation in &spec.audit_annotations {
            let source = &annotation.value_expression;
            match evaluator.json(source) {
                Ok(Json::Null) => {}
                Ok(Json::String(value)) => self.annotate(format!("{}/{}", policy.name, annotation.key), value.trim()),
                Ok(_) => self.fail(policy, binding, &error_of(source, "want a string or null")),
                Err(why) => self.fail(policy, binding, &error_of(source, &why)),
            }
        }
    }

    /// Adds an error that is not about one validation, such as a missing parameter. As in Kubernetes, only the
    /// `failurePolicy` decides, and the binding's actions do not.
    pub fn fail(&mut self, policy: &Policy, binding: &Binding, why: &str) {
        if policy.spec.failure_policy == FailurePolicy::Fail {
            self.deny(policy, binding, &ValidationReason::Invalid, why);
        }
    }

    /// Adds a policy that may not run because of a cost limit. As for an expression that costs too much, the
    /// `failurePolicy` and the binding's actions decide.
    pub fn skip(&mut self, policy: &Policy, binding: &Binding, message: String) {
        if policy.spec.failure_policy == FailurePolicy::Fail {
            self.act(policy, binding, Some(Failure { index: 0, reason: ValidationReason::Invalid, message }));
        }
    }

    fn act(&mut self, policy: &Policy, binding: &Binding, failure: Option<Failure>) {
        let Some(Failure { index, reason, message }) = failure else { return };
        for action in &binding.spec.validation_actions {
            match action {
                ValidationAction::Deny => self.deny(policy, binding, &reason, &message),
                ValidationAction::Warn => {
                    self.warnings.push(format!("Validation failed for {}: {message}", names(policy, binding)));
                }
                ValidationAction::Audit => self.audited.push(json!({
                    "message": message, "policy": policy.name, "binding": binding.name,
                    "expressionIndex": index, "validationActions": binding.spec.validation_actions,
                })),
                ValidationAction::Unset | ValidationAction::Unknown(_) => {}
            }
        }
    }

    fn deny(&mut self, policy: &Policy, binding: &Binding, reason: &ValidationReason, why: &str) {
        let (code, reason) = match reason {
            ValidationReason::Unauthorized => (401, reason),
            ValidationReason::Forbidden => (403, reason),
            ValidationReason::RequestEntityTooLarge => (413, reason),
            _ => (422, &ValidationReason::Invalid),
        };
        let message = format!("{} denied request: {why}", names(policy, binding));
        self.denial.get_or_insert(Denial { code, reason: reason.to_string(), message });
    }

    /// Different values of one key, from several bindings or parameters, are joined with commas.
    fn annotate(&mut self, key: String, value: &str) {
        let value = &value[..value.floor_char_boundary(MAX_ANNOTATION_BYTES)];
        match self.annotations.iter_mut().find(|(known, _)| *known == key) {
            _ if value.is_empty() => {}
            None => self.annotations.push((key, value.to_owned())),
            Some((_, known)) if known == value || known.split(", ").any(|part| part == value) => {}
            Some((_, known)) => *known = format!("{known}, {value}"),
        }
    }
}

impl Webhook {
    /// Whether a request meets the webhook's `matchConditions`.
    ///
    /// # Errors
    /// When a condition has an error, and no other condition is false.
    pub fn conditions_hold(&self, input: &Input) -> Result<bool, String> {
        Evaluator::new(&self.expressions, &[], &Json::Null, input).all_true(&self.spec.match_conditions)
    }
}

/// Runs the expressions of one object for one request.
pub(crate) struct Evaluator<'a> {
    expressions: &'a CompiledExpressions,
    pub run: Run<'a>,
    pub variables: [Variable<'a>; 5],
}

impl<'a> Evaluator<'a> {
    /// `named` holds the policy's named expressions, which others read as `variables.NAME`.
    pub fn new(
        expressions: &'a CompiledExpressions,
        named: &[PolicyVariable],
        params: &'a Json,
        input: &Input<'a>,
    ) -> Evaluator<'a> {
        let compiled =
            |variable: &PolicyVariable| Some((variable.name.clone(), expressions.get(&variable.expression).ok()?));
        let run = input.run().with_variables(named.iter().filter_map(compiled).collect());
        Evaluator { expressions, run, variables: input.variables(params) }
    }

    pub fn all_true(&self, conditions: &[MatchCondition]) -> Result<bool, String> {
        let mut result = Ok(true);
        for condition in conditions {
            match self.is_true(&condition.expression) {
                Ok(false) => return Ok(false),
                other => result = result.and(other),
            }
        }
        result
    }

    fn is_true(&self, source: &str) -> Result<bool, String> {
        let result = self.expressions.get(source).and_then(|expression| self.run.is_true(expression, &self.variables));
        result.map_err(|why| error_of(source, &why))
    }

    fn json(&self, source: &str) -> Result<Json, String> {
        self.run.json(self.expressions.get(source)?, &self.variables)
    }

    /// The message for a failed validation. A `messageExpression` is used only if it returns a single line.
    fn message(&self, validation: &PolicyValidation) -> String {
        if !validation.message_expression.is_empty()
            && let Ok(Json::String(line)) = self.json(&validation.message_expression)
            && (1..=MAX_MESSAGE_BYTES).contains(&line.trim().len())
            && !line.trim().contains('\n')
        {
            return line.trim().to_owned();
        }

        match validation.message.trim() {
            "" => format!("failed expression: {}", validation.expression.trim()),
            message => message.to_owned(),
        }
    }
}

pub(crate) fn error_of(source: &str, why: &str) -> String {
    format!("expression '{source}' resulted in error: {why}")
}

fn names(policy: &Policy, binding: &Binding) -> String {
    format!("ValidatingAdmissionPolicy '{}' with binding '{}'", policy.name, binding.name)
}
