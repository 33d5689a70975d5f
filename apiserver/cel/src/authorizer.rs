//! The CEL variable `authorizer`, with which an expression checks what a user may do.

use kube_cel::cel::Value;

use crate::value::ExtensionValue;

/// An authorization check.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccessRequest {
    /// The user name of a service account. `None` stands for the user who made the request.
    pub service_account: Option<String>,
    /// The URL path, if the check is not about a resource.
    pub path: Option<String>,
    /// The API group.
    pub group: String,
    /// The plural resource name.
    pub resource: String,
    /// The subresource, or empty.
    pub subresource: String,
    /// The namespace, or empty.
    pub namespace: String,
    /// The name of the object, or empty.
    pub name: String,
    /// The verb, such as `get`.
    pub verb: String,
}

/// The result of an authorization check.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Decision {
    /// Whether the user may do it.
    pub allowed: bool,
    /// The authorizer's reason, or empty.
    pub reason: String,
}

pub(crate) struct Authorizer<'a> {
    /// The value of `authorizer.requestResource`.
    pub(crate) request: AccessRequest,
    pub(crate) authorize: &'a dyn Fn(&AccessRequest) -> Decision,
}

impl Authorizer<'_> {
    /// Calls a method of an `AccessRequest`. `None` if there is no such method.
    pub(crate) fn call(&self, request: &AccessRequest, method: &str, arguments: &[Value]) -> Option<Value> {
        let mut request = request.clone();
        match (method, arguments) {
            ("serviceAccount", [Value::String(namespace), Value::String(name)]) => {
                request.service_account = Some(format!("system:serviceaccount:{namespace}:{name}"));
            }
            ("path", [Value::String(path)]) => request.path = Some(path.to_string()),
            ("group", [Value::String(group)]) => request.group = group.to_string(),
            ("resource", [Value::String(resource)]) => request.resource = resource.to_string(),
            ("subresource", [Value::String(subresource)]) => request.subresource = subresource.to_string(),
            ("namespace", [Value::String(namespace)]) => request.namespace = namespace.to_string(),
            ("name", [Value::String(name)]) => request.name = name.to_string(),
            // RBAC grants nothing by selectors, so they cannot change the decision.
            ("fieldSelector" | "labelSelector", [Value::String(_)]) => {}
            ("check", [Value::String(verb)]) => {
                request.verb = verb.to_string();
                return Some(ExtensionValue::Decision((self.authorize)(&request)).into());
            }
            _ => return None,
        }

        Some(ExtensionValue::Access(request).into())
    }
}

impl Decision {
    /// Calls a method of a decision. `None` if there is no such method.
    pub(crate) fn call(&self, method: &str) -> Option<Value> {
        match method {
            "allowed" => Some(Value::Bool(self.allowed)),
            "reason" => Some(self.reason.clone().into()),
            // The caller's authorizer cannot fail.
            "errored" => Some(Value::Bool(false)),
            "error" => Some(String::new().into()),
            _ => None,
        }
    }
}
