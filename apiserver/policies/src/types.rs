//! The specs of a ValidatingAdmissionPolicy and of a ValidatingAdmissionPolicyBinding.

use std::sync::OnceLock;

use minipod_apiserver_cel::Expression;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use crate::rules::{MatchResources, Selector};

/// A ValidatingAdmissionPolicy.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Policy {
    /// The name of the object.
    #[serde(skip)]
    pub name: String,
    /// The requests that the policy is about.
    pub match_constraints: MatchResources,
    /// The kind of the objects that the expressions get as `params`.
    pub param_kind: Option<ParamKind>,
    pub(crate) match_conditions: Vec<Named>,
    pub(crate) variables: Vec<Named>,
    pub(crate) validations: Vec<Validation>,
    pub(crate) audit_annotations: Vec<AuditAnnotation>,
    pub(crate) failure_policy: FailurePolicy,
}

impl Policy {
    /// Reads a policy from the JSON of the whole object.
    ///
    /// # Errors
    /// When a field has a wrong type or value.
    pub fn read(object: &Json) -> Result<Policy, serde_json::Error> {
        let spec = Option::<Policy>::deserialize(&object["spec"])?.unwrap_or_default();
        Ok(Policy { name: name_of(object), ..spec })
    }
}

/// A ValidatingAdmissionPolicyBinding.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Binding {
    /// The name of the object.
    #[serde(skip)]
    pub name: String,
    /// The policy that the binding turns on.
    pub policy_name: String,
    /// Narrows the requests that the policy is about.
    pub match_resources: MatchResources,
    /// Selects the parameters.
    pub param_ref: Option<ParamRef>,
    pub(crate) validation_actions: Vec<Action>,
}

impl Binding {
    /// Reads a binding from the JSON of the whole object.
    ///
    /// # Errors
    /// When a field has a wrong type or value.
    pub fn read(object: &Json) -> Result<Binding, serde_json::Error> {
        let spec = Option::<Binding>::deserialize(&object["spec"])?.unwrap_or_default();
        Ok(Binding { name: name_of(object), ..spec })
    }
}

fn name_of(object: &Json) -> String {
    minipod_kube_schema::text(&object["metadata"]["name"]).to_owned()
}

/// The kind of a policy's parameters.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ParamKind {
    /// For example `v1`.
    pub api_version: String,
    /// For example `ConfigMap`.
    pub kind: String,
}

/// Selects parameters, by name or by labels.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ParamRef {
    /// Empty if there is a selector.
    pub name: String,
    /// Empty: the namespace of the request.
    pub namespace: String,
    /// The policy runs once for each selected object.
    pub selector: Option<Selector>,
    /// Validation requires it.
    pub parameter_not_found_action: Option<NotFoundAction>,
}

/// Says what happens if a binding selects no parameter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub enum NotFoundAction {
    /// The binding allows the request.
    Allow,
    /// The policy's `failurePolicy` decides.
    Deny,
}

/// A variable, or one of the `matchConditions` of a policy or a webhook.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Named {
    pub(crate) name: String,
    pub(crate) expression: Source,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Validation {
    pub expression: Source,
    pub message: String,
    pub message_expression: Source,
    pub reason: Reason,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct AuditAnnotation {
    pub key: String,
    pub value_expression: Source,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Deserialize)]
pub(crate) enum FailurePolicy {
    #[default]
    Fail,
    Ignore,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) enum Action {
    Deny,
    Warn,
    Audit,
}

/// The reason of a denial. Its number is the HTTP code.
#[derive(Debug, Default, Clone, Copy, Deserialize)]
pub(crate) enum Reason {
    Unauthorized = 401,
    Forbidden = 403,
    RequestEntityTooLarge = 413,
    #[default]
    Invalid = 422,
}

/// The text of an expression. It is compiled at its first use, so a policy that matches no request costs nothing.
#[derive(Debug, Default, Deserialize)]
#[serde(transparent)]
pub(crate) struct Source {
    pub text: String,
    #[serde(skip)]
    compiled: OnceLock<Result<Expression, String>>,
}

impl Source {
    /// Call it within `on_large_stack`.
    pub fn compiled(&self) -> Result<&Expression, String> {
        let compiled = self.compiled.get_or_init(|| Expression::compile(&self.text));
        compiled.as_ref().map_err(|why| format!("compilation failed: {why}"))
    }
}
