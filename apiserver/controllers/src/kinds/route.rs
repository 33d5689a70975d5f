//! The fields of Ingresses and of the Gateway API's routes that name their Services and their controllers.

use serde::Deserialize;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Ingress {
    spec: IngressSpec,
}

impl Ingress {
    pub fn leads_to(&self, service: &str) -> bool {
        let of_rules = self.spec.rules.iter().flat_map(|rule| &rule.http.paths).map(|path| &path.backend);
        of_rules.chain([&self.spec.default_backend]).any(|backend| backend.service.name == service)
    }
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Route {
    spec: RouteSpec,
    status: RouteStatus,
}

impl Route {
    pub fn leads_to(&self, service: &str) -> bool {
        self.spec.rules.iter().flat_map(|rule| &rule.backend_refs).any(|backend| backend.name == service)
    }

    /// The controllers that have seen the route.
    pub fn controllers(&self) -> impl Iterator<Item = &str> {
        self.status.parents.iter().map(|parent| parent.controller_name.as_str())
    }
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct IngressSpec {
    default_backend: IngressBackend,
    rules: Vec<IngressRule>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct IngressRule {
    http: HttpRule,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct HttpRule {
    paths: Vec<HttpPath>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct HttpPath {
    backend: IngressBackend,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct IngressBackend {
    service: Named,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct RouteSpec {
    rules: Vec<RouteRule>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct RouteRule {
    backend_refs: Vec<Named>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct RouteStatus {
    parents: Vec<Parent>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Parent {
    controller_name: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Named {
    name: String,
}
