//! The write rules (strategy) for Services. An admission step allocates their addresses afterwards, because that needs
//! the datastore.
//!
//! The changes are made in JSON, because a value of the wrong type must stay until validation rejects it.

use minipod_api_types::{
    Service, ServiceType,
    service_traffic::{self, HEALTH_PORT, SOURCE_RANGES},
};
use minipod_decisions::exposure::ADDED_AT;
use minipod_kube_schema::{elements, text};
use minipod_proto::{Kind, problem::Problem};
use serde_json::{Map, Value as Json};

use crate::{KindProperties, ObjectDraft, Subresource, WriteContext, shared::server_metadata, strategy::Strategy};

pub struct ServiceStrategy;

impl Strategy for ServiceStrategy {
    type Resource = ObjectDraft;
    const PROPERTIES: KindProperties = KindProperties {
        subresources: &[Subresource::Action("proxy")],
        server_annotations: &[
            ADDED_AT,
            "minipod.dev/listed-nodes",
            server_metadata::COPIED_LABELS,
            server_metadata::COPIED_ANNOTATIONS,
        ],
        is_created_by_update: true,
        returns_deleted_object: true,
        ..KindProperties::DEFAULT
    };

    /// Sets the `ipMode` of the addresses that a client writes. A stored address without one is left alone, because
    /// that is how the built-in LoadBalancer distinguishes other controllers' address lists from its own.
    fn set_defaults(&self, service: &mut ObjectDraft, context: &WriteContext) {
        if context.client.is_none() || service.content().pointer("/status/loadBalancer/ingress").is_none() {
            return;
        }

        service.edit_content(|content| {
            let list = content.pointer_mut("/status/loadBalancer/ingress").and_then(Json::as_array_mut);
            for entry in list.into_iter().flatten().filter_map(Json::as_object_mut) {
                if entry.contains_key("ip") {
                    entry.entry("ipMode").or_insert_with(|| "VIP".into());
                }
            }
        });
    }

    /// Keeps the addresses that the new manifest leaves out, and drops the fields that the new type cannot have.
    fn prepare_update(&self, old: &ObjectDraft, new: &mut ObjectDraft, _: &WriteContext) {
        if let Some(record) = old.meta().annotations.get(ADDED_AT) {
            new.meta_mut().annotations.insert(ADDED_AT.to_owned(), record.clone());
        }

        let old_spec = &old.content()["spec"];
        let has_health_port = !old_spec[HEALTH_PORT].is_null();
        new.edit_content(|content| {
            if let Some(spec) = content["spec"].as_object_mut() {
                keep_cluster_ip(old_spec, spec);
                keep_node_ports(old_spec, spec);
                if has_health_port {
                    spec.entry(HEALTH_PORT).or_insert_with(|| old_spec[HEALTH_PORT].clone());
                }
                drop_fields_of_old_type(old_spec, spec);
            }
        });
    }

    /// External load balancers keep probing the health check port that they saw first.
    fn validate(&self, old: Option<&ObjectDraft>, new: &ObjectDraft) -> Vec<Problem> {
        let Some(old) = old else { return Vec::new() };
        let [stored, sent] = [old, new].map(|service| service.typed::<Service>().spec.health_check_node_port);
        let rule = "field is immutable: keep the port, or leave the field out";
        let has_changed = stored != 0 && sent != 0 && stored != sent;
        has_changed.then(|| Problem::forbidden("spec.healthCheckNodePort", rule)).into_iter().collect()
    }
}

/// Validates the source ranges annotation, if a client's write changes it or the Service's type.
pub(crate) fn annotation_problems(old: Option<&ObjectDraft>, new: &ObjectDraft) -> Vec<Problem> {
    let ranges = service_traffic::annotated_ranges(new.meta());
    if ranges.is_empty() || new.kind_of() != Some(Kind::Service) {
        return Vec::new();
    }

    let kind = new.typed::<Service>().spec.r#type;
    let alike = old.filter(|old| old.typed::<Service>().spec.r#type == kind);
    if alike.is_some_and(|old| service_traffic::annotated_ranges(old.meta()) == ranges) {
        return Vec::new();
    }

    let field = format!("metadata.annotations[{SOURCE_RANGES}]");
    if kind != ServiceType::LoadBalancer {
        return vec![Problem::forbidden(field, "may only be used when `type` is 'LoadBalancer'")];
    }

    let wrong = ranges.into_iter().filter(|range| !service_traffic::is_range(range));
    let rule = "must be a valid CIDR value, such as 192.0.2.0/24";
    wrong.map(|range| Problem::invalid(&field, range, rule)).collect()
}

/// A patch that changes the type keeps the other fields, and most of them are defaults that the user has never seen. A
/// field that the same write changes stays, and validation rejects it.
fn drop_fields_of_old_type(old_spec: &Json, spec: &mut Map<String, Json>) {
    let kind = spec.get("type").map_or("", text);
    let is_balancer = kind == "LoadBalancer";
    let is_external = is_balancer || kind == "NodePort" || (kind == "ClusterIP" && spec.contains_key("externalIPs"));
    let is_local = spec.get("externalTrafficPolicy").is_some_and(|policy| policy == "Local");

    // Only a Service without a selector can have both families.
    let gains_selector = old_spec["selector"].is_null() && spec.contains_key("selector");
    let keeps_families = kind != "ExternalName" && !(gains_selector && elements(&old_spec["ipFamilies"]).len() > 1);
    for (field, is_possible) in [
        ("ipFamilies", keeps_families),
        ("ipFamilyPolicy", keeps_families),
        ("externalTrafficPolicy", is_external),
        (HEALTH_PORT, is_balancer && is_local),
        ("allocateLoadBalancerNodePorts", is_balancer),
        ("loadBalancerClass", is_balancer),
    ] {
        if !is_possible && spec.get(field) == old_spec.get(field) {
            spec.shift_remove(field);
        }
    }
}

fn keep_cluster_ip(old_spec: &Json, spec: &mut Map<String, Json>) {
    let has_cluster_ip = spec.get("type").map(text) != Some("ExternalName");
    for field in ["clusterIP", "clusterIPs"].into_iter().filter(|field| !old_spec[field].is_null()) {
        if has_cluster_ip {
            spec.entry(field).or_insert_with(|| old_spec[field].clone());
        } else {
            spec.swap_remove(field);
        }
    }
}

/// With `allocateLoadBalancerNodePorts: false`, a port that the manifest leaves out is released.
fn keep_node_ports(old_spec: &Json, spec: &mut Map<String, Json>) {
    let has_node_ports = matches!(spec.get("type").map(text), Some("NodePort" | "LoadBalancer"));
    let is_balancer = spec.get("type").map(text) == Some("LoadBalancer");
    let keeps_ports = !is_balancer || spec.get("allocateLoadBalancerNodePorts") != Some(&Json::Bool(false));
    let Some(Json::Array(ports)) = spec.get_mut("ports") else { return };
    let requested: Vec<u64> = ports.iter().filter_map(|port| port["nodePort"].as_u64()).collect();

    for port in ports.iter_mut().filter(|port| port.is_object()) {
        if !has_node_ports {
            port["nodePort"] = Json::Null;
        } else if port["nodePort"].is_null() && keeps_ports {
            let old_port = elements(&old_spec["ports"]).iter().find(|old_port| old_port["name"] == port["name"]);
            let old_number = old_port.and_then(|old_port| old_port["nodePort"].as_u64());
            port["nodePort"] = old_number.filter(|number| !requested.contains(number)).into();
        }
    }
}

#[cfg(test)]
mod tests {
    use minipod_api_types::ParsedContent;
    use minipod_identity::User;
    use minipod_proto::{manifest, v1::Object};

    use super::*;
    use crate::test_support;

    const LOCAL: &str = "type: LoadBalancer, externalTrafficPolicy: Local";

    /// `meta` and `spec` are YAML in flow style, without braces.
    fn service(meta: &str, spec: &str) -> Object {
        let fields = format!("metadata: {{name: a, namespace: a, {meta}}}, spec: {{ports: [{{port: 80}}], {spec}}}");
        let yaml = format!("{{apiVersion: v1, kind: Service, {fields}}}");
        let json = manifest::parse_value(&yaml).expect(&yaml);
        let mut service = Object::from_json(Kind::Service, json).expect("a Service");
        test_support::set_defaults(&mut service, &WriteContext::default());
        service
    }

    fn problems_after(old: &Object, new: &Object) -> Vec<Problem> {
        annotation_problems(Some(&old.clone().into()), &new.clone().into())
    }

    fn annotated(ranges: &str) -> String {
        format!("annotations: {{{SOURCE_RANGES}: '{ranges}'}}")
    }

    fn update(old: &Object, mut new: Object, part: Subresource, client: Option<&User>) -> Object {
        test_support::prepare_update(old, &mut new, part, &WriteContext { client, ..WriteContext::default() })
            .expect("prepared");
        new
    }

    #[test]
    fn a_health_port_stays_as_long_as_the_service_needs_it() {
        let with_port = |port: u16| format!("{LOCAL}, healthCheckNodePort: {port}");
        for (sent, want) in [
            (LOCAL, Ok(Some(31_000))),
            (&with_port(31_001), Err(true)),
            ("type: LoadBalancer", Ok(None)),
            ("type: NodePort, externalTrafficPolicy: Local, healthCheckNodePort: 31000", Ok(None)),
        ] {
            let old = service("", &with_port(31_000));
            let new = update(&old, service("", sent), Subresource::None, Some(&User::default()));
            let checked = test_support::validate(Some(&old), &new, Subresource::None);
            let port = new.to_json()["spec"][HEALTH_PORT].as_u64();
            let found = checked.map(|()| port).map_err(|error| error.to_string().contains("field is immutable"));
            assert_eq!(found, want, "{sent}");
        }
    }

    #[test]
    fn a_write_adds_no_wrong_annotation_but_may_keep_one() {
        for (ranges, spec, want) in [
            ("192.0.2.0/24, 2001:db8::/32", "type: LoadBalancer", 0),
            ("", "type: NodePort", 0),
            ("192.0.2.0/24,,192.0.2.1", "type: LoadBalancer", 2),
            ("192.0.2.0/24", "type: NodePort", 1),
        ] {
            let new = service(&annotated(ranges), spec);
            assert_eq!(problems_after(&service("", spec), &new).len(), want, "{ranges}");
            assert_eq!(test_support::validate(None, &new, Subresource::None).is_ok(), want == 0, "{ranges}");
            assert_eq!(problems_after(&new, &new), []);
            let of_other_type = service(&annotated(ranges), "type: ClusterIP");
            assert_eq!(problems_after(&of_other_type, &new).len(), want, "{ranges}");
        }
    }

    #[test]
    fn a_service_write_warns_of_settings_that_are_not_enforced() {
        let closed = "type: LoadBalancer, allocateLoadBalancerNodePorts: false";
        for (meta, spec, want) in [
            ("annotations: {service.kubernetes.io/topology-mode: Auto}", "", "has no effect"),
            ("annotations: {service.kubernetes.io/topology-mode: Disabled}", "", ""),
            (&annotated("192.0.2.0/24"), "type: LoadBalancer", ""),
            (&annotated("192.0.2.0/24"), "type: LoadBalancer, loadBalancerClass: example.com/a", ""),
            (&annotated("192.0.2.1"), closed, "\"192.0.2.1\" allows no client"),
            (&annotated("::/0"), closed, "only IPv4"),
        ] {
            let service = service(meta, spec);
            let found = service_traffic::warnings(service.meta(), &ParsedContent::of(&service)).concat();
            assert!(found.contains(want) && found.is_empty() == want.is_empty(), "{meta} {spec}: {found}");
        }
    }
}
