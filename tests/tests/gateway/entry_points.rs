//! Tests the entry points of the gateway (the built-in reverse proxy): public and internal addresses, shared addresses,
//! and its Service.

use std::net::TcpStream;

use minipod_tests::cluster::Cluster;
use minipod_tests::wait;
use minipod_tests::web::{free_address, until_vip_owner};

use super::client::{Client, until_response};
use super::site::{ingress, listen_on_node, node_ip, start_web, until_gateway};
use crate::manual::shell::Shell;

const PUBLIC: &str = "web.localhost";
const INTERNAL: &str = "admin.localhost";
const EXCLUDED: &str = "node.kubernetes.io/exclude-from-external-load-balancers";

fn balancer(name: &str, port: u16, more: &str) -> String {
    let meta = format!("name: {name}, annotations: {{minipod.dev/shared-address: a}}");
    let spec =
        format!("type: LoadBalancer, selector: {{app: web}}, ports: [{{port: {port}, targetPort: http}}], {more}");
    format!("{{apiVersion: v1, kind: Service, metadata: {{{meta}}}, spec: {{{spec}}}}}")
}

fn with_host_port(name: &str, more: &str) -> String {
    let container = "name: c, image: minipod.local/busybox, imagePullPolicy: Never, command: [sleep, '600']";
    let spec = format!("containers: [{{{container}, ports: [{{containerPort: 80, hostPort: 80}}]}}], {more}");
    format!("{{apiVersion: v1, kind: Pod, metadata: {{name: {name}}}, spec: {{{spec}}}}}")
}

#[tokio::test(flavor = "multi_thread")]
async fn each_address_routes_only_to_its_own_hosts_and_services() {
    let cluster = Cluster::start(&[("node-0", "1Gi"), ("node-1", "1Gi")]).await;
    let shell = Shell::new(&cluster);
    let [internal, public, of_pool] = [197, 198, 200].map(|last| free_address(&cluster, last));
    let _program = listen_on_node(&cluster, 1, 443);
    start_web(&shell);
    shell.output_of(&format!("minictl address set --classes {internal} --gateway {public} --pool {of_pool}"));
    let meta = format!("metadata: {{name: lan, annotations: {{minipod.dev/addresses: {internal}}}}}");
    for manifest in [
        format!(
            "{{apiVersion: networking.k8s.io/v1, kind: IngressClass, {meta}, spec: {{controller: minipod.dev/gateway}}}}"
        ),
        ingress("web", PUBLIC),
        ingress("admin", INTERNAL).replace("minipod", "lan"),
        balancer("first", 81, ""),
        balancer("second", 82, ""),
        balancer("ssh", 22, &format!("loadBalancerIP: {public}")),
    ] {
        cluster.create_all(&manifest).await;
    }

    cluster.until_output_has(&["get", "ingress", "admin"], &internal.to_string()).await;
    until_response(internal, INTERNAL, "/", "200");
    until_response(internal, PUBLIC, "/", "200");
    for address in [public, node_ip(&cluster, 0), node_ip(&cluster, 1)] {
        until_response(address, PUBLIC, "/", "200");
        assert!(until_response(address, INTERNAL, "/", "").starts_with("404"), "{address}");
    }
    let by_service = |host: &str| {
        shell.run(&format!(
            "minictl exec deployment/web -- timeout 20 wget -qO- --header 'Host: {host}' minipod-gateway.kube-system"
        ))
    };
    assert!(wait::blocking("the gateway's Service", || by_service(PUBLIC)).contains("version 1"));
    assert!(by_service(INTERNAL).is_err_and(|output| output.contains("404")));

    cluster.until_output_has(&["why", "service/ssh"], "minictl address set --share").await;
    shell.output_of(&format!("minictl address set --share {public}=default"));
    for address in [(of_pool, 81), (of_pool, 82), (public, 22)] {
        wait::blocking("a shared address", || TcpStream::connect(address).map_err(|error| error.to_string()));
    }
    assert!(Client::new(of_pool).get(PUBLIC, "/").is_err());

    // An excluded node hands over its virtual IPs, but never the gateway's to a node on which the gateway lacks a port.
    shell.output_of(&format!("minictl label node node-1 {EXCLUDED}="));
    until_vip_owner(&cluster, of_pool, &[1]);
    shell.output_of(&format!("minictl label node node-1 {EXCLUDED}- && minictl cordon node-0"));
    until_vip_owner(&cluster, of_pool, &[0]);
    assert_eq!(until_vip_owner(&cluster, public, &[]), 0);
    shell.output_of("minictl uncordon node-0");

    // A later pod waits for the gateway's port, even if it bypasses the scheduler.
    until_gateway(&cluster, "node-1", |it| it.is_some_and(|it| it.ports == [80])).await;
    cluster.create_all(&with_host_port("scheduled", "")).await;
    cluster.until_output_has(&["why", "pod/scheduled"], "the gateway has host port 80").await;
    cluster.create_all(&with_host_port("placed", "nodeName: node-0")).await;
    cluster.until_output_has(&["describe", "pod", "placed"], "hostPort 80: the gateway has this port").await;
    assert!(until_response(public, PUBLIC, "/", "").starts_with("200"));

    // Without its IngressClass, an internal path does not fall back to its host's public rule.
    let path = "{path: /index.html, pathType: Exact, backend: {service: {name: web, port: {number: 80}}}}";
    let spec = format!("{{ingressClassName: lan, rules: [{{host: {PUBLIC}, http: {{paths: [{path}]}}}}]}}");
    let page = format!("{{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {{name: page}}, spec: {spec}}}");
    cluster.create_all(&page).await;
    shell.output_of("minictl delete ingressclass lan");
    until_response(public, PUBLIC, "/index.html", "404");
    until_response(internal, INTERNAL, "/", "404");
    assert!(until_response(internal, PUBLIC, "/index.html", "").starts_with("404"));
    shell.output_of("minictl delete ingress page");
    until_response(public, PUBLIC, "/index.html", "200");

    shell.output_of("minictl delete ingress web admin");
    shell.output_of("minictl wait --for=condition=Ready pod/scheduled pod/placed --timeout=120s");
    cluster.local.stop().expect("taken down");
}
