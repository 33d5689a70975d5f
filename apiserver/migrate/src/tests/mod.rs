//! Tests of the steps, and of their application to a datastore.

mod fake;
mod migration;
mod steps;

use minipod_proto::{Kind, manifest, v1::Object};

const MARKED: &str = "annotations: {minipod.dev/enforced: 'true'}";
const TOKEN: &str = "type: kubernetes.io/service-account-token, data: {token: c2VjcmV0}";
const ACCOUNT: &str = "annotations: {kubernetes.io/service-account.name: default}";

/// `meta` and `fields` are YAML in flow style, without braces. The uid is made of the kind and the name.
fn object(kind: Kind, name: &str, meta: &str, fields: &str) -> Object {
    let namespace = if kind.namespaced() { "namespace: shop," } else { "" };
    let version = kind.api_version();
    let yaml = format!(
        "{{apiVersion: {version}, kind: {kind}, metadata: {{name: {name}, uid: {kind}-{name}, {namespace} {meta}}}, {fields}}}"
    );
    Object::from_json(kind, manifest::parse_value(&yaml).expect(&yaml)).expect(&yaml)
}

fn owned_by(uid: &str) -> String {
    format!("ownerReferences: [{{apiVersion: v1, kind: A, name: a, uid: {uid}}}]")
}

fn ingress(name: &str, annotation: &str) -> Object {
    let path = "{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}";
    let meta = format!("annotations: {{nginx.ingress.kubernetes.io/{annotation}}}");
    object(
        Kind::Ingress,
        name,
        &meta,
        &format!("spec: {{rules: [{{host: {name}.example, http: {{paths: [{path}]}}}}]}}"),
    )
}
