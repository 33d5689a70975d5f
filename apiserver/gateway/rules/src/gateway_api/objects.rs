//! The fields of Gateway API objects. The CRDs that the user installed have already validated and defaulted them.

use std::{
    collections::{BTreeMap, HashSet},
    sync::OnceLock,
};

use minipod_proto::v1::{LabelSelector, Object, ObjectMeta};
use minipod_routing::gateway_api::{ApiKind, GROUP, Source};
use serde::{
    Deserialize, Serialize,
    de::{DeserializeOwned, IgnoredAny},
};
use serde_json::Value as Json;

use super::status::GatewayApiStatus;

/// An object of the Gateway API. The caller caches its spec until its generation changes.
#[derive(Debug)]
pub struct ApiObject {
    /// Its kind and its name.
    pub source: Source,
    /// `metadata.uid`.
    pub uid: String,
    /// `metadata.generation`.
    pub generation: i64,
    created_s: i64,
    pub(super) spec: Spec,
    /// Empty if a field has the wrong type.
    pub status: GatewayApiStatus,
}

#[derive(Debug)]
pub(super) enum Spec {
    Class(ClassSpec),
    Gateway(GatewaySpec),
    Route(RouteSpec),
    Grant(GrantSpec),
    BackendTls(PolicySpec),
}

/// As in Kubernetes, null stands for an absent field.
fn remove_nulls(json: &mut Json) {
    match json {
        Json::Object(fields) => {
            fields.retain(|_, value| !value.is_null());
            fields.values_mut().for_each(remove_nulls);
        }
        Json::Array(items) => items.iter_mut().for_each(remove_nulls),
        _ => {}
    }
}

fn field<T: Default + DeserializeOwned>(content: &Json, name: &str) -> T {
    T::deserialize(&content[name]).unwrap_or_default()
}

impl ApiObject {
    /// Reads a stored object of this kind.
    #[must_use]
    pub fn of(kind: ApiKind, object: &Object) -> ApiObject {
        ApiObject::read(kind, object.meta(), object.as_document().map_or("", |document| &document.content))
    }

    /// Reads an object. `content` is its JSON. A spec with a field of a wrong type counts as empty.
    #[must_use]
    pub fn read(kind: ApiKind, meta: &ObjectMeta, content: &str) -> ApiObject {
        let mut json: Json = serde_json::from_str(content).unwrap_or_default();
        remove_nulls(&mut json);
        let spec = match kind {
            ApiKind::GatewayClass => Spec::Class(field(&json, "spec")),
            ApiKind::Gateway => Spec::Gateway(field(&json, "spec")),
            ApiKind::GrpcRoute | ApiKind::HttpRoute | ApiKind::TlsRoute => {
                Spec::Route(RouteSpec { bytes: super::size::of_route(&meta.name, &json), ..field(&json, "spec") })
            }
            ApiKind::ReferenceGrant => Spec::Grant(field(&json, "spec")),
            ApiKind::BackendTlsPolicy => Spec::BackendTls(field(&json, "spec")),
        };
        ApiObject {
            source: Source::new(kind, &meta.namespace, &meta.name),
            uid: meta.uid.clone(),
            generation: meta.generation,
            created_s: meta.creation_timestamp.map_or(0, |time| time.seconds),
            spec,
            status: field(&json, "status"),
        }
    }

    /// Sorts objects as the Gateway API does to break a tie: the oldest first, and then by `NAMESPACE/NAME`.
    pub fn sort(objects: &mut [&ApiObject]) {
        objects.sort_by_cached_key(|object| (object.created_s, object.source.key()));
    }

    /// The class of a Gateway.
    #[must_use]
    pub fn class(&self) -> Option<&str> {
        if let Spec::Gateway(spec) = &self.spec { Some(&spec.gateway_class_name) } else { None }
    }

    /// The controller of a GatewayClass.
    #[must_use]
    pub fn controller(&self) -> Option<&str> {
        if let Spec::Class(spec) = &self.spec { Some(&spec.controller_name) } else { None }
    }

    /// The Gateways that a route references.
    pub fn parents(&self) -> impl Iterator<Item = Source> {
        let parents = if let Spec::Route(spec) = &self.spec { &spec.parent_refs[..] } else { &[] };
        parents.iter().filter_map(|parent| parent.gateway(&self.source.namespace))
    }

    /// Whether a route has a backend with this name.
    #[must_use]
    pub fn leads_to(&self, service: &str) -> bool {
        let rules = if let Spec::Route(spec) = &self.spec { &spec.rules[..] } else { &[] };
        rules.iter().flat_map(|rule| &rule.backend_refs).any(|backend| backend.reference.name == service)
    }

    /// The hosts that a route lists.
    #[must_use]
    pub fn hosts(&self) -> &[String] {
        if let Spec::Route(spec) = &self.spec { &spec.hostnames } else { &[] }
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct ClassSpec {
    pub controller_name: String,
    pub parameters_ref: Option<IgnoredAny>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct GatewaySpec {
    pub gateway_class_name: String,
    pub listeners: Vec<ListenerSpec>,
    pub addresses: Vec<Address>,
    pub infrastructure: Infrastructure,
    pub tls: GatewayTls,
}

#[derive(Debug, Clone, Default, PartialEq, Deserialize, Serialize)]
#[serde(default)]
pub(super) struct Address {
    pub r#type: String,
    pub value: String,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Infrastructure {
    pub labels: BTreeMap<String, String>,
    pub annotations: BTreeMap<String, String>,
    pub parameters_ref: Option<IgnoredAny>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct GatewayTls {
    pub frontend: Option<IgnoredAny>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct ListenerSpec {
    pub name: String,
    pub hostname: String,
    pub port: u16,
    pub protocol: String,
    pub tls: ListenerTls,
    pub allowed_routes: AllowedRoutes,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct ListenerTls {
    pub mode: String,
    pub certificate_refs: Vec<Reference>,
    pub options: BTreeMap<String, String>,
    /// The location of `spec.tls.frontend` in the experimental channel before version 1.4.
    pub frontend_validation: Option<IgnoredAny>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct AllowedRoutes {
    pub namespaces: AllowedNamespaces,
    pub kinds: Vec<GroupKind>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct AllowedNamespaces {
    pub from: String,
    pub selector: Option<LabelSelector>,
}

#[derive(Debug, Clone, PartialEq, Deserialize, Serialize)]
pub(super) struct GroupKind {
    #[serde(default = "own_group")]
    pub group: String,
    pub kind: String,
}

fn own_group() -> String {
    GROUP.to_owned()
}

/// A reference to a Service or a Secret, or an item of a ReferenceGrant.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Reference {
    pub group: String,
    pub kind: String,
    pub namespace: String,
    pub name: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct GrantSpec {
    pub from: Vec<Reference>,
    pub to: Vec<Reference>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct PolicySpec {
    pub target_refs: Vec<Reference>,
}

/// The spec of each kind of route.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct RouteSpec {
    pub parent_refs: Vec<ParentRef>,
    pub hostnames: Vec<String>,
    pub rules: Vec<RuleSpec>,
    /// An upper bound on the route's size in the routing table. See [`size`](super::size).
    #[serde(skip)]
    pub bytes: usize,
    /// The regexes that do not compile. They are checked only once, and only if the route is within its limits.
    #[serde(skip)]
    pub invalid_patterns: OnceLock<HashSet<String>>,
}

#[derive(Debug, Clone, Default, PartialEq, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct ParentRef {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    pub name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub section_name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
}

impl ParentRef {
    /// The Gateway that a route in this namespace references; `None` for a parent of another kind.
    pub fn gateway(&self, namespace: &str) -> Option<Source> {
        let is_gateway = self.group.as_ref().is_none_or(|group| group == GROUP)
            && self.kind.as_ref().is_none_or(|kind| kind == ApiKind::Gateway.name());
        is_gateway.then(|| Source::new(ApiKind::Gateway, self.namespace.as_deref().unwrap_or(namespace), &self.name))
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct RuleSpec {
    pub matches: Vec<MatchSpec>,
    pub filters: Vec<Filter>,
    pub backend_refs: Vec<BackendSpec>,
    pub timeouts: Timeouts,
    pub retry: Option<IgnoredAny>,
    pub session_persistence: Option<IgnoredAny>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Timeouts {
    pub request: Option<String>,
    pub backend_request: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct BackendSpec {
    #[serde(flatten)]
    pub reference: Reference,
    pub port: u16,
    pub weight: Option<u32>,
    pub filters: Vec<Filter>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct MatchSpec {
    pub path: Option<ValueSpec>,
    pub method: Option<MethodSpec>,
    pub headers: Vec<ValueSpec>,
    pub query_params: Vec<ValueSpec>,
}

/// A match on a path, a header or a parameter, or a header that a filter sets.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct ValueSpec {
    pub r#type: String,
    pub name: String,
    pub value: String,
}

#[derive(Debug, Deserialize)]
#[serde(untagged)]
pub(super) enum MethodSpec {
    Http(String),
    Grpc(GrpcMethod),
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct GrpcMethod {
    pub r#type: String,
    pub service: String,
    pub method: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Filter {
    pub r#type: String,
    pub request_header_modifier: HeaderModifier,
    pub response_header_modifier: HeaderModifier,
    pub request_redirect: UrlChange,
    pub url_rewrite: UrlChange,
    pub cors: CorsSpec,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct HeaderModifier {
    pub set: Vec<ValueSpec>,
    pub add: Vec<ValueSpec>,
    pub remove: Vec<String>,
}

/// The fields of a redirect or of a rewrite.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct UrlChange {
    pub scheme: Option<String>,
    pub hostname: Option<String>,
    pub port: Option<u16>,
    pub path: Option<PathChange>,
    pub status_code: Option<u16>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct PathChange {
    pub r#type: String,
    pub replace_full_path: String,
    pub replace_prefix_match: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct CorsSpec {
    pub allow_origins: Vec<String>,
    pub allow_methods: Vec<String>,
    pub allow_headers: Vec<String>,
    pub expose_headers: Vec<String>,
    pub allow_credentials: bool,
    pub max_age: Option<u64>,
}
