//! Serves the non-resource endpoints of the Kubernetes API, mainly discovery.

use std::{cmp::Reverse, sync::Arc};

use minipod_apiserver_auth::public_endpoints;
use minipod_apiserver_http::{HttpError, HttpResponse, response};
use minipod_apiserver_outbound::aggregated::ResourcesByVersion;
use minipod_apiserver_write::resource::CustomVersion;
use minipod_kube_schema::openapi::prefix;
use minipod_proto::Kind;
use serde_json::{Value as Json, json};
use tonic::codegen::http::{Method, header::ACCEPT};

use crate::{
    KubernetesApi, Request,
    resources::{self, BUILT_IN, Resource},
    schema_documents::{SchemaDocument, built_in_kinds},
};

/// The media types of aggregated discovery, each with its version.
const AGGREGATED: [(&str, &str); 2] = [
    ("application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList", "v2"),
    ("application/json;g=apidiscovery.k8s.io;v=v2beta1;as=APIGroupDiscoveryList", "v2beta1"),
];

impl KubernetesApi {
    pub(super) async fn discover(self: Arc<Self>, request: Request) -> Result<HttpResponse, HttpError> {
        let request = request.map(drop);
        let path = request.uri().path().trim_end_matches('/');
        let accepted = request.headers().get(ACCEPT).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let aggregated = AGGREGATED.into_iter().find(|(media_type, _)| accepted.contains(media_type));
        let mut served = self.chain.extensions.custom_versions();
        let offers = self.outbound.served_resources();

        // An APIService hides the custom kinds of its group and version.
        served.retain(|one| !offers.contains_key(&one.version().api_version));
        if request.method() == Method::GET
            && let Some(document) = schema_document_at(path, accepted)
        {
            let found = self.schema_document(document, served, request.headers()).await?;
            return found.ok_or_else(|| HttpError::path_not_found(path));
        }

        let mut all: Vec<Resource> =
            BUILT_IN.iter().cloned().chain(served.iter().flat_map(resources::custom)).collect();
        for (api_version, offer) in &offers {
            all.extend(offer.resources.iter().map(|entry| resources::aggregated(api_version, entry)));
        }

        let found = match (path, aggregated) {
            _ if request.method() != Method::GET => None,
            ("/healthz", _) => {
                let response = public_endpoints::health(request.uri(), self.chain.registry.cache.unhealthy_reason());
                return response.ok_or_else(|| HttpError::path_not_found(path));
            }
            ("/metrics/slis", _) => {
                return Ok(response::text(200, &health_metrics(self.chain.registry.cache.unhealthy_reason())));
            }
            ("/statusz", _) => return self.process.statusz(request.headers()),
            ("/flagz", _) => return self.process.flagz(request.headers()),
            ("/metrics", _) => return Ok(response::text(200, &self.metrics.render())),
            ("/api" | "/apis", Some((media_type, version))) => {
                return Ok(response::buffered(
                    200,
                    media_type,
                    aggregated_discovery(&all, path == "/api", version).to_string(),
                ));
            }
            ("/api", None) => {
                let entry = |address| json!({"clientCIDR": "0.0.0.0/0", "serverAddress": address});
                let servers: Json = self.api_servers().into_iter().map(entry).collect();
                Some(json!({"kind": "APIVersions", "versions": ["v1"], "serverAddressByClientCIDRs": servers}))
            }
            ("/apis", None) => {
                Some(json!({"kind": "APIGroupList", "apiVersion": "v1", "groups": groups(&all).collect::<Json>()}))
            }
            ("/openapi/v3", _) => Some(schema_index(&served, &offers)),
            _ => resource_list(&all, path).or_else(|| group(&all, path.strip_prefix("/apis/")?)),
        };
        found.map(|found| response::json(200, &found)).ok_or_else(|| HttpError::path_not_found(path))
    }
}

fn schema_document_at(path: &str, accepted: &str) -> Option<SchemaDocument> {
    match path {
        "/openapi/v2" if accepted.ends_with("protobuf") => Some(SchemaDocument::V2Protobuf),
        "/openapi/v2" => Some(SchemaDocument::V2),
        "/openapi/v3" => None,
        _ => Some(SchemaDocument::V3(path.strip_prefix("/openapi/v3")?.to_owned())),
    }
}

/// The checks of `/readyz` in Prometheus' format.
fn health_metrics(problem: Option<String>) -> String {
    let page = minipod_component_base::metrics::Registry::default();
    for endpoint in ["healthz", "livez", "readyz"] {
        for (name, problem) in public_endpoints::checks(endpoint, problem.clone()) {
            let labels = [("name", name), ("type", endpoint)];
            page.gauge("kubernetes_healthcheck", &labels, "1 if the check passes now.").set(problem.is_none().into());
        }
    }
    page.render()
}

fn schema_index(served: &[CustomVersion], offers: &ResourcesByVersion) -> Json {
    let versions = built_in_kinds()
        .map(|kind| kind.api_version)
        .chain(served.iter().map(|one| one.version().api_version.as_str()))
        .chain(offers.iter().filter(|(_, offer)| offer.has_schemas).map(|(api_version, _)| api_version.as_str()));
    let entry = |prefix: String| (prefix[1..].to_owned(), json!({"serverRelativeURL": format!("/openapi/v3{prefix}")}));
    json!({"paths": versions.map(prefix).map(entry).collect::<Json>()})
}

/// The non-core API groups, each with its versions. Clients prefer groups and versions that are listed earlier.
fn versions(all: &[Resource]) -> Vec<(&str, Vec<&str>)> {
    let mut pairs: Vec<(&str, &str)> = all.iter().filter_map(|one| one.api_version.split_once('/')).collect();
    pairs.sort_by_cached_key(|(group, version)| {
        (Kind::is_custom_group(group), *group, Reverse(maturity(version)), *version)
    });
    pairs.dedup();
    pairs
        .chunk_by(|a, b| a.0 == b.0)
        .map(|some| (some[0].0, some.iter().map(|(_, version)| *version).collect()))
        .collect()
}

/// Orders versions as Kubernetes does: v2, v1, v2beta1, v1beta2, v1alpha1, and then those with other names.
fn maturity(version: &str) -> Option<(u8, u32, u32)> {
    let numbers = version.strip_prefix('v')?;
    let unstable =
        [(1, "beta"), (0, "alpha")].into_iter().find_map(|(level, word)| Some((level, numbers.split_once(word)?)));
    let (level, (major, minor)) = unstable.unwrap_or((2, (numbers, "0")));
    Some((level, major.parse().ok()?, minor.parse().ok()?))
}

fn groups(all: &[Resource]) -> impl Iterator<Item = Json> {
    versions(all).into_iter().map(|(name, versions)| {
        let versions: Json = versions
            .iter()
            .map(|version| json!({"groupVersion": format!("{name}/{version}"), "version": version}))
            .collect();
        json!({"name": name, "versions": versions, "preferredVersion": versions[0]})
    })
}

fn group(all: &[Resource], name: &str) -> Option<Json> {
    let mut group = groups(all).find(|group| group["name"] == name)?;
    (group["kind"], group["apiVersion"]) = ("APIGroup".into(), "v1".into());
    Some(group)
}

fn resource_list(all: &[Resource], path: &str) -> Option<Json> {
    let found: Vec<&Resource> = all.iter().filter(|one| prefix(&one.api_version) == path).collect();
    let describe = |resource: &Resource| {
        let Resource { plural, singular, subresource, kind, is_namespaced, .. } = resource;
        let name = format!("{plural}/{subresource}").trim_end_matches('/').to_owned();
        let mut entry = json!({"name": name, "singularName": singular, "namespaced": is_namespaced, "kind": kind});
        if let Some((group, kind)) = kind.split_once('/') {
            (entry["group"], entry["version"], entry["kind"]) = (group.into(), "v1".into(), kind.into());
        }
        if !resource.storage_version_hash.is_empty() {
            entry["storageVersionHash"] = resource.storage_version_hash.as_str().into();
        }
        with_lists(entry, resource)
    };

    let version = &found.first()?.api_version;
    let resources = found.iter().copied().map(describe).collect::<Json>();
    Some(json!({"kind": "APIResourceList", "apiVersion": "v1", "groupVersion": version, "resources": resources}))
}

/// Adds the verbs, short names and categories of a resource to its entry.
fn with_lists(mut entry: Json, resource: &Resource) -> Json {
    entry["verbs"] = resource.verbs.split_whitespace().collect();
    for (name, list) in [("shortNames", &resource.short_names), ("categories", &resource.categories)] {
        if !list.is_empty() {
            entry[name] = json!(list);
        }
    }
    entry
}

/// The resources of the core group, or of all other groups, in one response.
fn aggregated_discovery(all: &[Resource], is_core: bool, form_version: &str) -> Json {
    let of_version = |group: &str, version: &str| {
        let own: Vec<&Resource> = all
            .iter()
            .filter(|one| one.api_version.split_once('/').unwrap_or(("", "v1")) == (group, version))
            .collect();

        let kind = |one: &Resource| match one.kind.split_once('/') {
            Some((group, kind)) => json!({"group": group, "version": "v1", "kind": kind}),
            None => json!({"group": group, "version": version, "kind": one.kind}),
        };
        let resources = own.iter().filter(|one| one.subresource.is_empty()).map(|one| {
            let parts = own.iter().filter(|part| part.plural == one.plural && !part.subresource.is_empty());
            let parts: Json = parts.map(|part| with_lists(json!({"subresource": part.subresource, "responseKind": kind(part)}), part)).collect();
            let scope = if one.is_namespaced { "Namespaced" } else { "Cluster" };
            let entry = json!({"resource": one.plural, "responseKind": kind(one), "scope": scope, "singularResource": one.singular, "subresources": parts});
            with_lists(entry, one)
        });
        json!({"version": version, "resources": resources.collect::<Json>(), "freshness": "Current"})
    };
    let groups = if is_core { vec![("", vec!["v1"])] } else { versions(all) }.into_iter().map(|(group, versions)| {
        json!({"metadata": {"name": group}, "versions": versions.into_iter().map(|version| of_version(group, version)).collect::<Json>()})
    });
    let api_version = format!("apidiscovery.k8s.io/{form_version}");
    json!({"kind": "APIGroupDiscoveryList", "apiVersion": api_version, "metadata": {}, "items": groups.collect::<Json>()})
}
