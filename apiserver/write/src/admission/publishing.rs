//! Admission for the annotations and node labels that say where a Service is [published](minipod_proto::publishing).

use std::net::Ipv4Addr;

use minipod_api_types::{ClusterView as _, ServiceSpec, ServiceType};
use minipod_apiserver_cache::Cache;
use minipod_apiserver_http::notes;
use minipod_apiserver_kinds::ObjectDraft;
use minipod_apiserver_storage::error::ApiError;
use minipod_decisions::{exposure::Exposure, restrictions};
use minipod_proto::{
    Kind, Resource,
    network_names::ALSO_AT_LOOPBACK,
    problem::Problem,
    publishing::{self, ADDRESS_ANNOTATION, NODES_ANNOTATION, POLICY_LABEL, PUBLIC_LABEL, Publication, SITE_LABEL},
    templates,
    v1::{Node, ObjectMeta},
};

use super::pod_security::{enforced_level, template_of};
use crate::{pod_security::Level, registry::Registry};

const ANNOTATIONS: [&str; 2] = [NODES_ANNOTATION, ADDRESS_ANNOTATION];

/// Checks what a write changes in a Service's annotations.
///
/// # Errors
/// When an annotation is invalid, or not allowed in the namespace.
pub(super) async fn check_service(
    registry: &Registry,
    old: Option<&ObjectMeta>,
    new: &ObjectMeta,
    spec: &ServiceSpec,
) -> Result<(), ApiError> {
    notes::add(|notes| notes.warnings.extend(warnings(new, spec)));
    let is_unchanged = |key: &&str| old.and_then(|old| old.annotations.get(*key)) == new.annotations.get(*key);
    if ANNOTATIONS.iter().all(is_unchanged) || !Publication::is_chosen_by(new) {
        return Ok(());
    }

    let publication = Publication::of(new).map_err(ApiError::invalid)?;
    if publication.is_loopback() && !is_unchanged(&ADDRESS_ANNOTATION) {
        check_loopback(enforced_level(registry, &new.namespace).await?)?;
    }
    Ok(())
}

/// Removes the request to also open a Service's ports at 127.0.0.1, if its namespace may not. The ports are open
/// elsewhere, so the Service is useful without it.
///
/// # Errors
/// When the namespace cannot be read.
pub(super) async fn limit_loopback(registry: &Registry, service: &mut ObjectMeta) -> Result<(), ApiError> {
    if service.annotations.contains_key(ALSO_AT_LOOPBACK)
        && enforced_level(registry, &service.namespace).await? != Level::Privileged
    {
        service.annotations.remove(ALSO_AT_LOOPBACK);
        let warning =
            "its ports stay closed at 127.0.0.1, because the namespace's Pod Security Standard forbids host ports";
        notes::add(|notes| notes.warnings.push(format!("service {}: {warning}", service.name)));
    }
    Ok(())
}

/// The machine's programs trust what answers at 127.0.0.1, so such a Service needs the same trust as a `hostPort`.
fn check_loopback(level: Level) -> Result<(), ApiError> {
    if level == Level::Privileged {
        return Ok(());
    }

    Err(ApiError::invalid([Problem::found_unquoted(
        format!("metadata.annotations[{ADDRESS_ANNOTATION}]"),
        Ipv4Addr::LOCALHOST,
        "the namespace's Pod Security Standard forbids host ports: want another address, or a namespace with the label \
         pod-security.kubernetes.io/enforce=privileged",
    )]))
}

/// Refuses a pod or a template whose host ports ask for a restriction that would not hold, unless they did before.
pub(crate) fn check_host_ports(old: Option<&ObjectDraft>, new: &ObjectDraft) -> Result<(), ApiError> {
    match host_port_problem(new) {
        Some(problem) if old.and_then(host_port_problem).is_none() => Err(ApiError::invalid([problem])),
        _ => Ok(()),
    }
}

fn host_port_problem(object: &ObjectDraft) -> Option<Problem> {
    match object.as_pod() {
        Some(pod) => restrictions::host_port_problem(pod),
        None if templates::KINDS.contains(&object.kind_of()?) => {
            let mut pod = template_of(object)?;

            // On the workload itself, they would not hold either.
            let own = object.meta().annotations.iter().filter(|(key, _)| ANNOTATIONS.contains(&key.as_str()));
            for (key, value) in own.filter(|(_, value)| value.trim() != publishing::ALL_NODES) {
                pod.meta_mut().annotations.insert(key.clone(), value.clone());
            }

            restrictions::host_port_problem(&pod)
        }
        None => None,
    }
}

/// Gives a new node its default policy, so that it never publishes more than later.
pub(crate) fn default_policy(cache: &Cache, node: &mut Node) {
    if !cache.is_closed_by_default() || !publishing::is_public(node) {
        return;
    }

    let entries = cache.all(Kind::Node);
    if publishing::needs_requested_policy(node, entries.iter().filter_map(|entry| entry.object.as_node())) {
        node.meta_mut().labels.insert(POLICY_LABEL.to_owned(), publishing::POLICY_REQUESTED.to_owned());
    }
}

/// Checks what a write changes in a node's labels.
///
/// # Errors
/// When a label is invalid.
pub(crate) fn check_node(old: Option<&ObjectMeta>, new: &Node) -> Result<(), ApiError> {
    for key in
        [POLICY_LABEL, PUBLIC_LABEL, SITE_LABEL].into_iter().filter(|key| new.meta().annotations.contains_key(*key))
    {
        notes::add(|notes| notes.warnings.push(format!("metadata.annotations[{key}] has no effect: make it a label")));
    }

    let mut changed = new.meta().labels.clone();
    changed.retain(|key, value| old.and_then(|old| old.labels.get(key)) != Some(&*value));
    ApiError::unless_valid(publishing::label_problems(&changed))
}

/// Whether a write publishes a Service on a node or at an address where it was not published before.
pub(super) fn reaches_further(cache: &Cache, old: &Exposure, new: &Exposure) -> bool {
    if old.publication == new.publication {
        return false;
    }

    let keeps_address = match old.published_address() {
        None => !new.published_address().is_some_and(|address| address.is_loopback()),
        address => address == new.published_address(),
    };
    let entries = cache.all(Kind::Node);
    let mut nodes = entries.iter().filter_map(|entry| entry.object.as_node());
    !keeps_address || nodes.any(|node| new.is_on(node) && !old.is_on(node))
}

/// The ways in which a Service is more public, or less, than its author probably thinks.
fn warnings(service: &ObjectMeta, spec: &ServiceSpec) -> Vec<String> {
    let mut warnings = restrictions::mistakes_in(service);
    let Some(key) = ANNOTATIONS.into_iter().find(|key| service.annotations.contains_key(*key)) else { return warnings };
    if !matches!(spec.r#type, ServiceType::LoadBalancer | ServiceType::NodePort) {
        warnings.push(format!("metadata.annotations[{key}] has no effect: want the type LoadBalancer or NodePort"));
    }
    if !spec.external_ips.is_empty() {
        warnings.push(format!("metadata.annotations[{key}] does not restrict spec.externalIPs"));
    }
    if !spec.load_balancer_ip.is_empty() {
        warnings.push(format!("metadata.annotations[{key}] keeps the Service from getting a virtual IP"));
    }
    warnings
}

#[cfg(test)]
mod tests {
    use minipod_api_types::Service;
    use minipod_proto::{manifest, v1::Object};

    use super::*;

    #[test]
    fn a_restriction_without_effect_is_pointed_out() {
        for (meta, spec, want) in [
            ("annotations: {minipod.dev/publish-on: a}", "type: NodePort", ""),
            ("annotations: {minipod.dev/publish_on: a}", "type: NodePort", "did you mean minipod.dev/publish-on?"),
            ("labels: {minipod.dev/publish-at: 127.0.0.1}", "type: NodePort", "make it an annotation"),
            ("annotations: {minipod.dev/publish-at: 127.0.0.1}", "", "want the type LoadBalancer or NodePort"),
            ("annotations: {minipod.dev/publish-on: a}", "type: NodePort, externalIPs: [192.0.2.1]", "externalIPs"),
        ] {
            let json = manifest::parse_value(&format!("{{metadata: {{name: a, {meta}}}, spec: {{{spec}}}}}"));
            let service = Object::from_json(Kind::Service, json.expect("YAML")).expect("a Service");
            let found = warnings(service.meta(), &Service::of(&service).spec).join("\n");
            assert!(found.ends_with(want) && found.is_empty() == want.is_empty(), "{meta} {spec}: {found}");
        }
    }
}
