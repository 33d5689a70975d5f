//! Validation of Ingresses and IngressClasses. An ingress controller copies hosts and paths into its configuration, and
//! relies on these rules.

use minipod_proto::{names, problem::Reason};
use serde_json::Value as Json;

use super::{field::Field, formats};
use crate::INGRESS_CLASS_ANNOTATION;

pub(super) fn ingress(old: &Json, object: &Field) {
    let spec = object.get("spec");
    let rules = spec.get("rules");
    match spec.given("defaultBackend") {
        Some(default) => backend(&default),
        None => spec.check(rules.is_set(), "either `defaultBackend` or `rules` must be specified"),
    }

    for rule in rules.items() {
        rule.get("host").form(formats::host_pattern);
        let Some(http) = rule.given("http") else { continue };
        for one in http.get("paths").require("want at least one path").items() {
            path(&one);
            backend(&one.get("backend"));
        }
    }

    for tls in spec.get("tls").items() {
        for host in tls.get("hosts").items() {
            host.form(|host| names::dns_subdomain(host.strip_prefix("*.").unwrap_or(host)));
        }
        tls.get("secretName").form(names::dns_subdomain);
    }

    let class = spec.get("ingressClassName");
    class.form(names::dns_subdomain);
    let annotation = object.get("metadata.annotations").entry(INGRESS_CLASS_ANNOTATION);

    // An update may have both, so that an Ingress can move from one controller to another.
    if old.is_null() && class.is_set() && annotation.is_set() {
        annotation.check(annotation.json == class.json, "must match `ingressClassName` when both are specified");
    }
}

fn path(rule: &Field) {
    let path = rule.get("path");
    let is_literal = !rule.get("pathType").is("ImplementationSpecific");
    path.check(path.text().starts_with('/') || (!is_literal && !path.is_set()), "must be an absolute path");
    if !is_literal {
        return;
    }
    for part in ["//", "/./", "/../", "%2f", "%2F"] {
        path.check(!path.text().contains(part), format_args!("must not contain '{part}'"));
    }
    for end in ["/..", "/."] {
        path.check(!path.text().ends_with(end), format_args!("cannot end with '{end}'"));
    }
}

fn backend(backend: &Field) {
    match (backend.given("service"), backend.given("resource")) {
        (Some(_), Some(_)) => backend.invalid("cannot set both resource and service backends"),
        (None, None) => backend.invalid("resource or service backend is required"),
        (None, Some(resource)) => reference(&resource),
        (Some(service), None) => {
            service.get("name").form(names::dns_label);
            match (service.given("port.name"), service.given("port.number")) {
                (Some(_), Some(_)) => backend.invalid("cannot set both port name & port number"),
                (None, None) => backend.with_reason(Reason::Required, "port name or number is required"),
                (Some(port), None) | (None, Some(port)) => port.port(),
            }
        }
    }
}

fn reference(reference: &Field) {
    reference.get("apiGroup").form(names::dns_subdomain);
    reference.get("kind").form(names::path_segment);
    reference.get("name").form(names::path_segment);
}

pub(super) fn class(spec: &Field) {
    let controller = spec.get("controller");
    controller.require("want a name such as example.com/controller").form(formats::domain_prefixed_path);
    controller.at_most_bytes(250);
    let Some(parameters) = spec.given("parameters") else { return };
    reference(&parameters);

    let scope = parameters.get("scope");
    scope.one_of(&["Cluster", "Namespace"]);
    let namespace = parameters.get("namespace");
    if scope.is("Namespace") {
        namespace.require("want it, because the scope is Namespace").form(names::dns_label);
    } else {
        namespace.forbid("want it only with the scope Namespace");
    }
}
