//! The resources of Kubernetes' API that this server has, and their verbs. Discovery shows this list, and every call is
//! checked against it.

use std::sync::LazyLock;

use minipod_proto::Kind;

use crate::{
    auth::{reviews::Review, table::METRICS},
    rest::{Call, Failure},
};

const ALL_VERBS: &str = "create delete deletecollection get list patch update watch";
const EDIT: &str = "get patch update";

/// The subresources: their kind, their name and verbs, and the kind of the body if that is another one.
const SUBRESOURCES: [(Kind, &str, &str, &str); 13] = [
    (Kind::Pod, "attach", "create get", "PodAttachOptions"),
    (Kind::Pod, "binding", "create", "Binding"),
    (Kind::Pod, "ephemeralcontainers", EDIT, ""),
    (Kind::Pod, "eviction", "create", "policy/Eviction"),
    (Kind::Pod, "exec", "create get", "PodExecOptions"),
    (Kind::Pod, "log", "get", ""),
    (Kind::Pod, "portforward", "create get", "PodPortForwardOptions"),
    (Kind::Pod, "resize", EDIT, ""),
    (Kind::Pod, "status", EDIT, ""),
    (Kind::Node, "status", EDIT, ""),
    (Kind::Namespace, "status", "get", ""),
    (Kind::PodDisruptionBudget, "status", "get", ""),
    (Kind::ServiceAccount, "token", "create", "authentication.k8s.io/TokenRequest"),
];

/// All resources. Each subresource comes after its resource.
pub static RESOURCES: LazyLock<Vec<Resource>> = LazyLock::new(all);

/// A resource, or a subresource.
#[derive(Debug, Clone, Default)]
pub struct Resource {
    pub api_version: String,
    pub plural: &'static str,
    pub subresource: &'static str,
    /// The kind of the bodies, after its group and a slash if it belongs to another group.
    pub kind: &'static str,
    pub short: &'static str,
    pub is_namespaced: bool,
    /// Separated by blanks.
    pub verbs: &'static str,
}

fn all() -> Vec<Resource> {
    let of_kind = |kind: Kind| Resource {
        api_version: kind.api_version().to_owned(),
        plural: kind.plural(),
        subresource: "",
        kind: kind.name(),
        short: kind.short(),
        is_namespaced: kind.namespaced(),
        // As in Kubernetes, no single request deletes all namespaces.
        verbs: if kind == Kind::Namespace { "create delete get list patch update watch" } else { ALL_VERBS },
    };
    let parts = SUBRESOURCES.map(|(kind, subresource, verbs, body)| {
        let body = if body.is_empty() { kind.name() } else { body };
        Resource { subresource, verbs, kind: body, short: "", ..of_kind(kind) }
    });
    let reviews = Review::ALL.map(Review::names).map(|(group, plural, kind)| Resource {
        api_version: format!("{group}/v1"),
        plural,
        kind,
        verbs: "create",
        ..Resource::default()
    });
    let metrics = [(Kind::Node, "NodeMetrics"), (Kind::Pod, "PodMetrics")].map(|(measured, kind)| Resource {
        api_version: format!("{METRICS}/v1beta1"),
        kind,
        short: "",
        verbs: "get list",
        ..of_kind(measured)
    });
    Kind::ALL.map(of_kind).into_iter().chain(parts).chain(reviews).chain(metrics).collect()
}

/// Checks that the resource of a call exists and has the call's verb.
pub fn check(call: &Call, path: &str) -> Result<(), Failure> {
    let is_meant = |one: &&Resource| {
        one.plural == call.resource && one.subresource == call.subresource && one.api_version == call.api_version
    };
    let Some(resource) = RESOURCES.iter().find(is_meant) else {
        let mut failure = Failure::nothing_at(path);
        failure.message.extend(Kind::missing(&call.resource).map(|why| format!(": {why}")));
        return Err(failure);
    };
    let is_of_all_namespaces = call.name.is_empty() && matches!(call.verb, "list" | "watch");
    let is_right_scope = if call.namespace.is_empty() {
        !resource.is_namespaced || is_of_all_namespaces
    } else {
        resource.is_namespaced
    };
    if !is_right_scope {
        let mut failure = Failure::nothing_at(path);
        let scope = if resource.is_namespaced { "a namespace" } else { "no namespace" };
        failure.message += &format!(": {} belong to {scope}", resource.plural);
        return Err(failure);
    }
    let is_right_target = match call.verb {
        "create" => call.name.is_empty() == call.subresource.is_empty(),
        "update" | "patch" => !call.name.is_empty(),
        _ => true,
    };
    if is_right_target && resource.verbs.split(' ').any(|verb| verb == call.verb) {
        return Ok(());
    }
    let message =
        format!("this server cannot {} at {path}; the verbs of the resource are: {}", call.verb, resource.verbs);
    Err(Failure::new(405, "MethodNotAllowed", message))
}
