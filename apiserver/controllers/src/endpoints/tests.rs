//! Tests Services and Endpoints with unexpected fields, and named ports of injected sidecars (`helpers` in the API). A
//! `run_name` is the container name of one sidecar version.

use minipod_api_types::{IntOrString, ServicePort};
use minipod_apiserver_network_rules::services;
use minipod_proto::{
    Kind, injected_sidecars,
    policies::NamedPort,
    v1::{ObjectMeta, Pod, PodSidecarStatus, Time},
};
use serde_json::json;

use crate::{
    PlanContext, SharedObject,
    fake::{Cluster, Objects},
    owner::document,
};

#[test]
fn a_service_with_a_wrong_field_keeps_its_route_and_gets_a_warning() {
    for odd in [json!(1.5), json!("a"), json!([[]]), json!({"a": 1})] {
        let spec = json!({
            "clusterIP": "10.43.0.9", "externalIPs": [odd, "192.0.2.1"], "type": odd, "publishNotReadyAddresses": odd,
            "ports": [{"port": 80, "targetPort": odd, "nodePort": odd}, odd],
        });

        let meta = ObjectMeta { namespace: "a".into(), name: "s".into(), ..ObjectMeta::default() };
        let service = document(Kind::Service, meta, json!({"spec": spec, "status": odd}));
        let view = Objects([((Kind::Service, service.key()), SharedObject::from(service))].into());
        let route = services::route("a/s", &[], &view).expect("a route");
        assert_eq!((route.cluster_ip.as_str(), route.ports[0].port), ("10.43.0.9", 80));
        assert_eq!(route.external_ips, ["192.0.2.1"]);

        let plan = super::plan("a/s", &PlanContext::new(&view, Time::default()));
        assert_eq!(plan.warning.map(|(reason, _)| reason), Some("FailedRead"));
    }
}

#[test]
fn a_mirrored_slice_keeps_the_fields_of_its_endpoints() {
    let target = json!({"name": "p", "fieldPath": "spec", "resourceVersion": "7"});
    let ports = json!([{"name": "web", "port": 80, "protocol": "TCP", "appProtocol": "http"}]);
    let subset = json!({"ports": ports, "notReadyAddresses": [{"ip": "192.0.2.1", "targetRef": target}]});
    let service = "kind: Service\nmetadata: {name: s}\nspec: {ports: [{name: web, port: 80}]}";
    let cluster =
        Cluster::with(&format!("{service}\n---\nkind: Endpoints\nmetadata: {{name: s}}\nsubsets: [{subset}]"));
    let slice = &cluster.all("EndpointSlice")[0];
    assert_eq!(slice["ports"], ports);

    let endpoint = json!({"addresses": ["192.0.2.1"], "conditions": {"ready": false}, "targetRef": target});
    assert_eq!(slice["endpoints"], json!([endpoint]));
}

#[test]
fn a_named_port_of_an_injected_sidecar_leads_to_the_version_that_serves() {
    let version = |role: &str, port: u16| {
        let container = json!({"name": "h", "ports": [{"name": "proxy", "containerPort": port, "protocol": "TCP"}]});
        serde_json::from_value(json!({"runName": role, "role": role, "container": container})).expect("a version")
    };

    let mut pod = Pod::default();
    injected_sidecars::edit(&mut pod, |list| *list = vec![version("Predecessor", 8000), version("Current", 8001)]);
    assert_eq!(NamedPort::all_of(pod.spec()).len(), 2, "a policy lets both pass");

    let port = ServicePort { port: 80, target_port: Some(IntOrString::String("proxy".into())), ..Default::default() };
    for (ready, wanted) in [("Predecessor", 8000), ("Predecessor Current", 8001), ("Current", 8001), ("", 8001)] {
        let report =
            |name: &str| PodSidecarStatus { run_name: name.into(), ready: true, ..PodSidecarStatus::default() };
        pod.status_mut().helpers = ready.split(' ').map(report).collect();
        assert_eq!(crate::pods::resolve_target_port(&port, &pod).map(|found| found.port()), Some(wanted), "{ready}");
    }
}

#[test]
fn a_pod_with_an_ipv6_address_is_no_endpoint() {
    let pod = |name: &str, ip: &str| {
        format!("---\nkind: Pod\nmetadata: {{name: {name}, labels: {{app: a}}}}\nstatus: {{podIP: '{ip}'}}\n")
    };
    let service = "kind: Service\nmetadata: {name: s}\nspec: {selector: {app: a}, ports: [{port: 80}]}\n";
    let cluster = Cluster::with(&[service, &pod("a", "2001:db8::1"), &pod("b", "10.42.0.2")].concat());
    let slice = &cluster.all("EndpointSlice")[0];
    assert_eq!(slice["endpoints"].as_array().map(Vec::len), Some(1));
    assert_eq!(slice["endpoints"][0]["addresses"], json!(["10.42.0.2"]));
}

#[test]
fn a_replaced_compose_pod_leaves_dns_although_unready_addresses_are_published() {
    let deleted =
        json!({"addresses": ["10.0.0.1"], "conditions": {"ready": true, "serving": true, "terminating": true}});
    let replacement = json!({"addresses": ["10.0.0.2"], "conditions": {"ready": true}});

    for (label, endpoints, is_withdrawn) in [
        ("compose.minipod.dev/project", json!([deleted, replacement]), true),
        ("compose.minipod.dev/project", json!([deleted]), false),
        ("other", json!([deleted, replacement]), false),
    ] {
        let cluster = Cluster::with(&format!(
            "kind: Service\nmetadata: {{name: s, labels: {{{label}: a}}}}\n\
             spec: {{clusterIP: None, selector: {{app: a}}, publishNotReadyAddresses: true}}"
        ));
        let content = json!({"addressType": "IPv4", "endpoints": endpoints});
        let slice = document(Kind::EndpointSlice, ObjectMeta::default(), content);

        let route = services::route("default/s", &[slice.into()], cluster.context().view).expect("a route");
        assert_eq!(
            [route.withdraws_deleted_pods, route.endpoints[0].is_ending],
            [is_withdrawn; 2],
            "{label} {endpoints}"
        );
    }
}
