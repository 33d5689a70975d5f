//! Type-checks the CEL expressions of admission policies and webhooks: which variables each may read, and which result
//! type it must have. Call these functions within `on_large_stack`.

use minipod_api_types::{ParamKind, PolicyVariable};
use minipod_apiserver_cel::{Declaration, Expression};
use serde::Serialize;
use serde_json::{Map, Value as Json, json};

use crate::types::{Policy, compile};

/// The variables that differ from one expression to another.
#[derive(Clone, Copy)]
pub(crate) struct Scope<'a> {
    /// The schema of `object` and `oldObject`; null allows any value.
    pub object: &'a Json,
    /// The same for `params`; `None` if there is no such variable.
    pub params: Option<&'a Json>,
    pub has_authorizer: bool,
    /// The members of `variables`.
    pub variables: &'a [PolicyVariable],
}

/// The type that the result of an expression must have.
#[derive(Clone, Copy)]
pub(crate) enum ResultType {
    Any,
    Bool,
    /// A string or null, which the checker cannot tell apart.
    Text,
    /// The `Object` of an apply configuration.
    Object,
    /// A list of `JSONPatch`.
    Patches,
}

impl<'a> Scope<'a> {
    pub const OF_WEBHOOK: Scope<'static> =
        Scope { object: &Json::Null, params: None, has_authorizer: true, variables: &[] };

    pub fn of_policy(param_kind: Option<&ParamKind>, variables: &'a [PolicyVariable]) -> Scope<'a> {
        Scope { params: param_kind.map(|_| &Json::Null), variables, ..Scope::OF_WEBHOOK }
    }

    /// Returns the first error in an expression.
    pub fn check(self, expression: &Expression, wanted: ResultType) -> Result<(), String> {
        let members: Map<_, _> = self.variables.iter().map(|variable| (variable.name.clone(), json!({}))).collect();
        let variables = json!({"type": "object", "properties": members});
        let request = request_schema();
        let declared = [
            ("object", Some(self.object)),
            ("oldObject", Some(self.object)),
            ("request", Some(&request)),
            ("namespaceObject", Some(&Json::Null)),
            ("params", self.params),
            ("authorizer", self.has_authorizer.then_some(&Json::Null)),
            ("variables", Some(&variables)),
        ];
        let declared: Vec<Declaration> = declared
            .into_iter()
            .filter_map(|(name, schema)| Some(Declaration { schema: schema?, ..Declaration::any(name) }))
            .collect();
        let result = expression.check(&declared).map_err(|why| format!("compilation failed: {why}"))?;
        let wanted = match wanted {
            ResultType::Any => return Ok(()),
            ResultType::Bool => "bool",
            ResultType::Text => "string",
            ResultType::Object => "Object",
            ResultType::Patches => "list",
        };
        match result {
            Some(found) if found != wanted => Err(format!("must evaluate to {wanted} but got {found}")),
            _ => Ok(()),
        }
    }
}

/// The schema of Kubernetes' `AdmissionRequest`, without the objects.
fn request_schema() -> Json {
    let text = json!({"type": "string"});
    let object = |properties: Json| json!({"type": "object", "properties": properties});
    let kind = object(json!({"group": text, "version": text, "kind": text}));
    let resource = object(json!({"group": text, "version": text, "resource": text}));
    let user = object(json!({"username": text, "uid": text, "groups": {"type": "array", "items": text}, "extra": {}}));
    object(json!({
        "kind": kind, "requestKind": kind, "resource": resource, "requestResource": resource,
        "subResource": text, "requestSubResource": text, "name": text, "namespace": text, "operation": text,
        "userInfo": user, "dryRun": {"type": "boolean"}, "options": {},
    }))
}

/// One version of a kind that a policy checks.
pub struct CheckedKind {
    /// For example `apps/v1, Kind=Deployment`.
    pub name: String,
    /// The OpenAPI schema of a whole object, without references.
    pub schema: Json,
}

/// An element of a policy's `status.typeChecking.expressionWarnings`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ExpressionWarning {
    field_ref: String,
    warning: String,
}

/// The type errors in a policy's validations for objects of these kinds. `params` is the schema of the parameters, or
/// null.
pub fn type_warnings(policy: &Policy, kinds: &[CheckedKind], params: &Json) -> Vec<ExpressionWarning> {
    let untyped = Scope::of_policy(policy.spec.param_kind.as_ref(), &policy.spec.variables);
    let mut warnings = Vec::new();
    for (index, validation) in policy.spec.validations.iter().enumerate() {
        for (field, source) in
            [("expression", &validation.expression), ("messageExpression", &validation.message_expression)]
        {
            let Ok(expression) = compile(source) else { continue };
            let mistake = |kind: &CheckedKind| {
                let scope = Scope { object: &kind.schema, params: untyped.params.map(|_| params), ..untyped };
                scope.check(&expression, ResultType::Any).err().map(|why| format!("{}: {why}", kind.name))
            };
            let mistakes: Vec<String> = kinds.iter().filter_map(mistake).collect();
            if !mistakes.is_empty() {
                let field_ref = format!("spec.validations[{index}].{field}");
                warnings.push(ExpressionWarning { field_ref, warning: mistakes.join("\n") });
            }
        }
    }

    warnings
}
