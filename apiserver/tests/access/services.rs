//! Tests of the addresses and ports that a Service may use, and of the permission for `externalIPs`.

use minipod_client::{Client, ClientError};
use minipod_proto::{Kind, v1::Object};

use super::{binding, object, refused};
use crate::identity::SecureCluster;

fn service(name: &str, spec: &str) -> Object {
    object("Service", &format!("name: {name}, namespace: default"), &format!("spec: {{{spec}}}"))
}

async fn patch(client: &Client, name: &str, patch: &str) -> Result<Object, ClientError> {
    let patch = minipod_proto::manifest::parse_value(patch).expect("YAML").to_string();
    client.patch_object(Kind::Service, "default", name, &patch).await
}

#[tokio::test]
async fn external_ips_need_a_permission_that_admin_lacks() {
    let secure = SecureCluster::start().await;
    let eve = secure.client("eve", "");
    secure.add(binding("default", "eve", "admin")).await;
    let external = |name| service(name, "externalIPs: [203.0.113.1], ports: [{port: 80}]");
    let denied = "spec.externalIPs: user \"eve\" cannot use externalips";
    refused(eve.create_object(external("own"), false).await, denied);
    secure.add(external("given")).await;
    secure.add(service("alias", "type: ExternalName, externalName: a.example, externalIPs: [203.0.113.2]")).await;
    refused(patch(&eve, "given", "{spec: {externalIPs: [203.0.113.1, 203.0.113.2]}}").await, denied);
    refused(patch(&eve, "given", "{spec: {ports: [{port: 443}]}}").await, denied);
    refused(patch(&eve, "alias", "{spec: {type: ClusterIP, externalName: null, ports: [{port: 1}]}}").await, denied);
    patch(&eve, "given", "{spec: {selector: {app: new}}}").await.expect("this adds nothing");
    patch(&eve, "given", "{spec: {externalIPs: null}}").await.expect("this adds nothing");
    secure.add(binding("", "eve", "minipod:external-ips")).await;
    eve.create_object(external("own"), false).await.expect("the role allows it");
}

#[tokio::test]
async fn a_service_gets_no_address_or_port_that_is_known_to_be_taken() {
    let secure = SecureCluster::start().await;
    let admin = secure.admin();
    secure.add(service("plain", "ports: [{port: 80}]")).await;
    for (address, why) in [
        ("10.42.200.7", "found 10.42.200.7: want an address outside of 10.42.0.0/16, the range of pods"),
        ("10.43.200.7", "found 10.43.200.7: want an address outside of 10.43.0.0/16, the range of Services"),
        ("169.254.76.53", "may not be in the link-local range"),
        ("224.0.0.251", "may not be in the link-local range"),
    ] {
        let new = service("new", &format!("externalIPs: [{address}], ports: [{{port: 80}}]"));
        refused(admin.create_object(new.clone(), true).await, why);
        refused(admin.create_object(new, false).await, why);
        refused(patch(&admin, "plain", &format!("{{spec: {{externalIPs: [{address}]}}}}")).await, why);
    }

    secure.add(service("low", "type: NodePort, ports: [{port: 80, nodePort: 30001}]")).await;
    secure.add(service("high", "type: LoadBalancer, ports: [{port: 30002, nodePort: 30002}]")).await;
    secure.add(service("higher", "type: LoadBalancer, ports: [{port: 30003, nodePort: 30004}]")).await;
    // A list waits until the cache has these Services.
    admin.list_objects(Kind::Service, &minipod_client::Query::all()).await.expect("listed");
    for (spec, why) in [
        ("type: LoadBalancer, ports: [{port: 30001}]", "service default/low has it as its node port"),
        ("type: NodePort, ports: [{port: 80, nodePort: 30003}]", "service default/higher has this port of the nodes"),
    ] {
        refused(admin.create_object(service("new", spec), false).await, why);
    }

    let switch = object("Namespace", "name: kube-system, annotations: {minipod.dev/load-balancer: 'no'}", "");
    refused(admin.create_object(switch, true).await, "found \"no\": want on or off");
}

#[tokio::test]
async fn only_the_api_server_says_since_when_a_service_has_a_port() {
    const ADDED_AT: &str = "minipod.dev/ports-added-at";
    let secure = SecureCluster::start().await;
    let admin = secure.admin();
    let record = |service: Object| service.meta().annotations.get(ADDED_AT).cloned();
    assert_eq!(record(secure.add(service("web", "type: LoadBalancer, ports: [{port: 80}]")).await), None);

    let added = record(patch(&admin, "web", "{spec: {ports: [{port: 81}]}}").await.expect("patched"));
    assert!(added.as_ref().is_some_and(|added| added.starts_with("TCP/81=")), "{added:?}");
    for value in ["null", "'TCP/81=0'"] {
        let change = format!("{{metadata: {{annotations: {{{ADDED_AT}: {value}}}}}}}");
        assert_eq!(record(patch(&admin, "web", &change).await.expect("patched")), added);
    }
}

const LOCAL: &str = "type: LoadBalancer, externalTrafficPolicy: Local";

fn health_port(service: &Object) -> Option<u64> {
    service.to_json()["spec"]["healthCheckNodePort"].as_u64()
}

#[tokio::test]
async fn a_health_port_is_taken_like_a_node_port() {
    let secure = SecureCluster::start().await;
    let admin = secure.admin();
    let web = secure.add(service("web", &format!("{LOCAL}, ports: [{{port: 80}}]"))).await;
    let port = health_port(&web).expect("a port");
    assert!((30_000..32_768).contains(&port) && web.to_json()["spec"]["ports"][0]["nodePort"] != port);
    assert_eq!(
        health_port(&patch(&admin, "web", "{spec: {healthCheckNodePort: null}}").await.expect("patched")),
        Some(port)
    );

    refused(patch(&admin, "web", "{spec: {healthCheckNodePort: 30000}}").await, "field is immutable");
    // A list waits until the cache has the Service.
    admin.list_objects(Kind::Service, &minipod_client::Query::all()).await.expect("listed");
    let with_node_port = format!("type: NodePort, ports: [{{port: 80, nodePort: {port}}}]");
    for (spec, why) in [
        (with_node_port.clone(), "service default/web has it"),
        (format!("{LOCAL}, healthCheckNodePort: {port}, ports: [{{port: 81}}]"), "service default/web has it"),
        (format!("type: LoadBalancer, ports: [{{port: {port}}}]"), "service default/web has it as its node port"),
        (format!("{LOCAL}, healthCheckNodePort: 22, ports: [{{port: 81}}]"), "not in the valid range"),
        (format!("{LOCAL}, healthCheckNodePort: 30001, ports: [{{port: 81, nodePort: 30001}}]"), "already allocated"),
    ] {
        refused(admin.create_object(service("new", &spec), false).await, why);
    }

    let change = "{spec: {externalTrafficPolicy: Cluster, allocateLoadBalancerNodePorts: false, ports: [{port: 80}]}}";
    let web = patch(&admin, "web", change).await.expect("patched");
    assert!(health_port(&web).is_none() && web.to_json()["spec"]["ports"][0]["nodePort"].is_null(), "{web:?}");
    secure.add(service("new", &with_node_port)).await;
}
