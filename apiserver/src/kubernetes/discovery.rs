//! Answers the requests that are not about objects. With most of them, clients discover what this server has.

use minipod_kube_schema::openapi;
use minipod_proto::Kind;
use serde_json::{Value as Json, json};
use tonic::codegen::http::{Method, header::ACCEPT};

use super::{
    Request,
    resources::{RESOURCES, Resource},
};
use crate::rest::{Answer, Failure, answer};

/// The answer to a request. `trouble` is the reason why the server cannot work now.
pub fn answer(request: &Request, trouble: Option<String>) -> Result<Answer, Failure> {
    let path = request.uri().path().trim_end_matches('/');
    let wants_protobuf = request.headers().get(ACCEPT).is_some_and(|accept| accept.as_bytes().ends_with(b"protobuf"));
    let found = match path {
        _ if request.method() != Method::GET => None,
        "/healthz" => return Ok(trouble.map_or_else(|| answer::text(200, "ok"), |why| answer::text(500, &why))),
        // kubectl before 1.27 applies nothing without this document. An empty one leaves all checks to the server.
        "/openapi/v2" if wants_protobuf => return Ok(answer::whole(200, "application/octet-stream", "")),
        "/openapi/v3" => Some(schema_index()),
        "/api" => Some(json!({"kind": "APIVersions", "versions": ["v1"], "serverAddressByClientCIDRs": []})),
        "/apis" => Some(json!({"kind": "APIGroupList", "apiVersion": "v1", "groups": groups()})),
        _ => match path.strip_prefix("/openapi/v3") {
            Some(prefix) => schemas(prefix),
            None => resources(path).or_else(|| group(path.strip_prefix("/apis/")?)),
        },
    };
    found.map(|found| answer::json(200, &found)).ok_or_else(|| Failure::nothing_at(path))
}

/// The path of the resources with this apiVersion.
fn prefix(api_version: &str) -> String {
    format!("/{}/{api_version}", if api_version.contains('/') { "apis" } else { "api" })
}

fn groups() -> Vec<Json> {
    let mut versions: Vec<_> = RESOURCES.iter().filter_map(|one| one.api_version.split_once('/')).collect();
    versions.sort_unstable();
    versions.dedup();
    let group = |(name, version): (&str, &str)| {
        let version = json!({"groupVersion": format!("{name}/{version}"), "version": version});
        json!({"name": name, "versions": [version], "preferredVersion": version})
    };
    versions.into_iter().map(group).collect()
}

fn group(name: &str) -> Option<Json> {
    let mut group = groups().into_iter().find(|group| group["name"] == name)?;
    (group["kind"], group["apiVersion"]) = ("APIGroup".into(), "v1".into());
    Some(group)
}

fn resources(path: &str) -> Option<Json> {
    let found: Vec<&Resource> = RESOURCES.iter().filter(|one| prefix(&one.api_version) == path).collect();
    let (version, resources) = (&found.first()?.api_version, found.iter().copied().map(describe).collect::<Json>());
    Some(json!({"kind": "APIResourceList", "apiVersion": "v1", "groupVersion": version, "resources": resources}))
}

fn describe(resource: &Resource) -> Json {
    let Resource { plural, subresource, kind, short, is_namespaced, verbs, .. } = *resource;
    let (name, singular) = match subresource {
        "" => (plural.to_owned(), kind.to_ascii_lowercase()),
        _ => (format!("{plural}/{subresource}"), String::new()),
    };
    let verbs: Json = verbs.split(' ').collect();
    let mut entry =
        json!({"name": name, "singularName": singular, "namespaced": is_namespaced, "kind": kind, "verbs": verbs});
    if let Some((group, kind)) = kind.split_once('/') {
        (entry["group"], entry["version"], entry["kind"]) = (group.into(), "v1".into(), kind.into());
    }
    if !short.is_empty() {
        entry["shortNames"] = json!([short]);
    }
    if singular == "pod" {
        entry["categories"] = json!(["all"]);
    }
    entry
}

fn schema_index() -> Json {
    let entry = |prefix: String| (prefix[1..].to_owned(), json!({"serverRelativeURL": format!("/openapi/v3{prefix}")}));
    json!({"paths": Kind::ALL.into_iter().map(|kind| entry(prefix(kind.api_version()))).collect::<Json>()})
}

fn schemas(path: &str) -> Option<Json> {
    let kinds: Vec<Kind> = Kind::ALL.into_iter().filter(|kind| prefix(kind.api_version()) == path).collect();
    (!kinds.is_empty()).then(|| openapi::document(path, &kinds))
}
