//! The Kubernetes API resources that this server serves, and their verbs. Discovery publishes this list, and every
//! request is checked against it.

use std::sync::LazyLock;

use minipod_apiserver_auth::{permissions::METRICS, reviews::Review};
use minipod_apiserver_http::{HttpError, ResourceRequest};
use minipod_apiserver_kinds::{Subresource, properties_of};
use minipod_apiserver_write::resource::{ApiResource, CustomVersion};
use minipod_kube_schema::{elements, text};
use minipod_proto::{Kind, base64};
use ring::digest::{SHA256, digest};
use serde_json::Value as Json;

/// The resources of the built-in kinds. Each subresource comes later in the list than its resource.
pub static BUILT_IN: LazyLock<Vec<Resource>> = LazyLock::new(built_in);

/// A resource, or a subresource.
#[derive(Debug, Clone, Default)]
pub struct Resource {
    pub api_version: String,
    pub plural: String,
    pub singular: String,
    pub subresource: String,
    /// The kind used in request and response bodies. A kind from another API group has that group as a prefix, as in
    /// `policy/Eviction`.
    pub kind: String,
    pub short_names: Vec<String>,
    pub categories: Vec<String>,
    pub is_namespaced: bool,
    /// The verbs, separated by spaces.
    pub verbs: String,
    /// Changes with the storage version; empty if the objects are not stored.
    pub storage_version_hash: String,
}

impl Resource {
    fn new(api_version: impl Into<String>, plural: &str, kind: &str, verbs: &str) -> Resource {
        let plural = plural.to_owned();
        let singular = kind.to_ascii_lowercase();
        let verbs = verbs.to_owned();
        Resource { api_version: api_version.into(), plural, singular, kind: kind.into(), verbs, ..Resource::default() }
    }

    fn of_kind(kind: Kind) -> Resource {
        Resource {
            short_names: kind.short().split_terminator(' ').map(str::to_owned).collect(),
            categories: kind.is_in_all().then(|| "all".to_owned()).into_iter().collect(),
            is_namespaced: kind.namespaced(),
            storage_version_hash: storage_version_hash(kind.api_version(), kind.name()),
            ..Resource::new(kind.api_version(), kind.plural(), kind.name(), properties_of(kind).verbs)
        }
    }

    fn part(&self, subresource: Subresource) -> Resource {
        let proxy_options = format!("{}ProxyOptions", self.kind);
        let (verbs, body) = match subresource.name() {
            "attach" => ("create get", "PodAttachOptions"),
            "binding" => ("create", "Binding"),
            "eviction" => ("create", "policy/Eviction"),
            "exec" => ("create get", "PodExecOptions"),
            "finalize" => ("update", self.kind.as_str()),
            "log" => ("get", self.kind.as_str()),
            "portforward" => ("create get", "PodPortForwardOptions"),
            "proxy" => ("create delete get patch update", proxy_options.as_str()),
            "scale" => ("get patch update", "autoscaling/Scale"),
            "token" => ("create", "authentication.k8s.io/TokenRequest"),
            _ => ("get patch update", self.kind.as_str()),
        };
        let plain = Resource::new(&self.api_version, &self.plural, body, verbs);
        Resource {
            subresource: subresource.name().to_owned(),
            singular: String::new(),
            is_namespaced: self.is_namespaced,
            ..plain
        }
    }

    /// The resource, followed by `status` and `scale` if it has them.
    fn with_parts(self, has_status: bool, has_scale: bool) -> Vec<Resource> {
        let parts =
            [has_status.then(|| self.part(Subresource::Status)), has_scale.then(|| self.part(Subresource::Scale))];
        [Some(self)].into_iter().chain(parts).flatten().collect()
    }
}

fn built_in() -> Vec<Resource> {
    let stored = Kind::ALL.map(|kind| Resource::of_kind(kind).with_parts(kind.has_status(), kind.has_scale()));
    let parts = Kind::ALL
        .into_iter()
        .flat_map(|kind| properties_of(kind).subresources.iter().map(move |part| Resource::of_kind(kind).part(*part)));

    let reviews = Review::ALL.map(|review| {
        let (group, plural, kind) = review.names();
        Resource {
            is_namespaced: review == Review::LocalSubjectAccess,
            ..Resource::new(format!("{group}/v1"), plural, kind, "create")
        }
    });

    let metrics = [(Kind::Node, "NodeMetrics"), (Kind::Pod, "PodMetrics")].map(|(measured, kind)| Resource {
        is_namespaced: measured.namespaced(),
        ..Resource::new(format!("{METRICS}/v1beta1"), measured.plural(), kind, "get list")
    });

    let converted = ApiResource::CONVERTED.iter().flat_map(|served| {
        let resource = Resource { api_version: served.api_version().into(), ..Resource::of_kind(served.kind()) };
        resource.with_parts(served.kind().has_status(), false)
    });
    let bindings = Resource { is_namespaced: true, ..Resource::new("v1", "bindings", "Binding", "create") };
    stored.into_iter().flatten().chain(parts).chain(reviews).chain(converted).chain([bindings]).chain(metrics).collect()
}

/// As in Kubernetes: the first 8 bytes of the SHA-256 of `GROUP/VERSION/KIND`.
fn storage_version_hash(api_version: &str, kind: &str) -> String {
    let empty_group = if api_version.contains('/') { "" } else { "/" };
    base64::encode(&digest(&SHA256, format!("{empty_group}{api_version}/{kind}").as_bytes()).as_ref()[..8])
}

/// The resource and subresources for one CRD version.
pub fn custom(served: &CustomVersion) -> Vec<Resource> {
    let definition = &served.definition;
    let version = served.version();
    let list = |name: &str| texts(&definition.names[name]);
    let resource = Resource {
        singular: text(&definition.names["singular"]).to_owned(),
        short_names: list("shortNames"),
        categories: list("categories"),
        is_namespaced: definition.is_namespaced,
        storage_version_hash: storage_version_hash(&served.storage_version().version().api_version, definition.kind()),
        ..Resource::new(&version.api_version, definition.plural(), definition.kind(), properties_of(Kind::Custom).verbs)
    };
    resource.with_parts(version.has_status, version.scale.is_some())
}

/// The resource that an aggregated API server describes in `entry`, an element of its APIResourceList.
pub fn aggregated(api_version: &str, entry: &Json) -> Resource {
    let name = text(&entry["name"]);
    let (plural, subresource) = name.split_once('/').unwrap_or((name, ""));
    Resource {
        singular: text(&entry["singularName"]).to_owned(),
        subresource: subresource.to_owned(),
        short_names: texts(&entry["shortNames"]),
        categories: texts(&entry["categories"]),
        is_namespaced: entry["namespaced"] == true,
        ..Resource::new(api_version, plural, text(&entry["kind"]), &texts(&entry["verbs"]).join(" "))
    }
}

fn texts(list: &Json) -> Vec<String> {
    elements(list).iter().map(|one| text(one).to_owned()).collect()
}

/// Checks that the resource of a call exists, has the call's scope, and supports the call's verb. `served` is set for a
/// custom resource.
pub fn check(call: &ResourceRequest, served: Option<&CustomVersion>, path: &str) -> Result<(), HttpError> {
    let is_meant = |one: &&Resource| {
        one.plural == call.resource && one.subresource == call.subresource && one.api_version == call.api_version
    };
    let custom = served.map(custom);
    let resource =
        custom.as_ref().unwrap_or(&BUILT_IN).iter().find(is_meant).ok_or_else(|| HttpError::path_not_found(path))?;
    let is_of_all_namespaces = call.name.is_empty() && matches!(call.verb, "list" | "watch");
    let is_valid_scope = if call.namespace.is_empty() {
        !resource.is_namespaced || is_of_all_namespaces
    } else {
        resource.is_namespaced
    };
    if !is_valid_scope && call.namespace.is_empty() && call.verb == "deletecollection" {
        let message = format!("{} belong to a namespace: delete them in one namespace at a time", resource.plural);
        return Err(HttpError::new(405, "MethodNotAllowed", message));
    }

    if !is_valid_scope {
        let mut failure = HttpError::path_not_found(path);
        let scope = if resource.is_namespaced { "a namespace" } else { "no namespace" };
        failure.message += &format!(": {} belong to {scope}", resource.plural);
        return Err(failure);
    }

    let is_valid_target = match call.verb {
        "create" => call.name.is_empty() == call.subresource.is_empty(),
        "update" | "patch" => !call.name.is_empty(),
        _ => true,
    };
    if is_valid_target && resource.verbs.split(' ').any(|verb| verb == call.verb) {
        return Ok(());
    }

    let message =
        format!("this server cannot {} at {path}; the verbs of the resource are: {}", call.verb, resource.verbs);
    Err(HttpError::new(405, "MethodNotAllowed", message))
}
