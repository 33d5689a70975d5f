//! Tests how the gateway (the built-in reverse proxy) runs on a node: its process, its ports, and its address for
//! NetworkPolicies.

use std::fs;
use std::net::TcpStream;

use minipod_proto::v1::NodeGateway;
use minipod_tests::cluster::Cluster;
use minipod_tests::wait;

use super::client::{Client, until_response};
use super::commands::until_printed;
use super::site::{gateway_pids, ingress, listen_on_node, node_ip, start_web, until_gateway};
use crate::manual::shell::Shell;

const HOST: &str = "web.localhost";

const ISOLATE: &str = "
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: isolate}
spec: {podSelector: {}, policyTypes: [Ingress]}
";
const FROM_GATEWAY: &str = "
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: from-gateway}
spec:
  podSelector: {}
  ingress:
  - from:
    - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: kube-system}}
      podSelector: {matchLabels: {app.kubernetes.io/name: minipod-gateway}}
";

fn has_ports(ports: &[i32]) -> impl Fn(Option<&NodeGateway>) -> bool {
    move |gateway| gateway.is_some_and(|gateway| gateway.ports == ports)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_gateway_runs_without_root_and_only_while_there_are_routes() {
    let cluster = Cluster::start(&[("node-a", "1Gi"), ("node-b", "1Gi")]).await;
    let shell = Shell::new(&cluster);
    let names = cluster.local.names();
    let node = node_ip(&cluster, 0);
    let dir = names.node_run_dir(0).join("gateway");
    let is_absent = || gateway_pids(&cluster, 0).is_empty() && !dir.exists() && TcpStream::connect((node, 80)).is_err();
    start_web(&shell);
    assert!(is_absent());

    let _program = listen_on_node(&cluster, 1, 443);
    cluster.create_all(&ingress("web", HOST)).await;
    assert_eq!(until_response(node, HOST, "/", "200"), format!("200 version 1 for {}", names.gateway()));
    let gateway = until_gateway(&cluster, "node-a", has_ports(&[80, 443])).await;
    assert_eq!(until_response(node, HOST, "/peer", "200"), format!("200 {}", gateway.address));
    let beside_program = until_gateway(&cluster, "node-b", has_ports(&[80])).await;
    assert_eq!(beside_program.problem, "port 443: another program of the node listens there");
    until_response(node_ip(&cluster, 1), HOST, "/", "200");
    let listed = cluster.until_output_has(&["get", "ingress", "web"], &node.to_string()).await;
    assert!(!listed.contains(&node_ip(&cluster, 1).to_string()), "{listed}");

    let [pid] = gateway_pids(&cluster, 0)[..] else { panic!("one gateway runs") };
    for thread in fs::read_dir(format!("/proc/{pid}/task")).expect("its threads").flatten() {
        // A thread from the blocking pool may have exited in the meantime.
        let Ok(status) = fs::read_to_string(thread.path().join("status")) else { continue };
        for line in ["Uid:\t65533\t65533\t65533", "CapPrm:\t0000000000000000", "NoNewPrivs:\t1"] {
            assert!(status.contains(line), "{status}");
        }
    }
    assert_eq!(fs::read_link(format!("/proc/{pid}/root")).expect("its root"), dir.canonicalize().expect("a path"));
    let cgroups = fs::read_to_string(format!("/proc/{pid}/cgroup")).expect("its cgroups");
    assert!(cgroups.contains(&format!("{}-gateway", names.node_cgroup(0))), "{cgroups}");
    let read_as_nobody = format!("setpriv --reuid=65534 --regid=65534 --clear-groups cat {}/table", dir.display());
    assert!(shell.run(&read_as_nobody).is_err_and(|output| output.contains("Permission denied")));
    shell.output_of("minictl check");

    let log = names.node_data_dir(0).join("var/log/minipod-gateway/access.log");
    assert!(!log.exists());
    shell.output_of(&format!("minictl gateway set access-log=combined proxy-protocol={}", names.gateway()));
    let through_balancer = format!("curl -s --noproxy '*' --haproxy-protocol -H 'Host: {HOST}' {node}/peer");
    until_printed(&shell, &format!("{through_balancer}; cat {}", log.display()), "\"GET /peer HTTP/1.1\" 200 ").await;
    shell.output_of("minictl gateway set proxy-protocol-");

    shell.output_of("minictl delete ingress web");
    until_gateway(&cluster, "node-a", |gateway| gateway.is_none()).await;
    wait::until_true("the gateway to leave nothing", is_absent).await;
    cluster.create_all(&ingress("web", HOST)).await;
    until_response(node, HOST, "/", "200");
    cluster.local.stop().expect("taken down");
}

#[tokio::test(flavor = "multi_thread")]
async fn policies_see_the_gateway_as_a_pod_on_each_node() {
    let mut cluster = Cluster::start(&[("node-a", "1Gi"), ("node-b", "1Gi")]).await;
    let shell = Shell::new(&cluster);
    // This puts one gateway on the same node as the pods, and the other on a different node.
    shell.output_of("minictl cordon node-b");
    start_web(&shell);
    // A policy applies only to new connections, so create it before the gateways start.
    cluster.create_all(ISOLATE).await;
    let pod = shell.output_of("minictl get pods -o jsonpath='{.items[0].metadata.name}'");
    let other = shell.output_of("minictl get pods -o jsonpath='{.items[1].status.podIP}'");
    let neighbour_is_kept_out =
        || shell.run(&format!("minictl exec {pod} -- timeout 2 wget -qO- {other}:8080")).is_err();
    wait::until_true("the policy to hold", neighbour_is_kept_out).await;
    cluster.create_all(&ingress("web", HOST)).await;
    let nodes = [0, 1].map(|index| node_ip(&cluster, index));
    for node in nodes {
        // The gateway needs a few seconds to give up on the pods.
        let answer =
            wait::blocking("an answer", || Client::new(node).get(HOST, "/").map_err(|error| error.to_string()));
        assert!(answer.starts_with("50"), "{answer}");
    }

    cluster.create_all(FROM_GATEWAY).await;
    for node in nodes {
        until_response(node, HOST, "/", "200");
    }
    assert!(neighbour_is_kept_out());

    // After a power cut the gateway has no routing table and no connections.
    cluster.local.power_off("node-b").expect("switched off");
    assert!(Client::new(nodes[0]).get(HOST, "/").is_ok_and(|answer| answer.starts_with("200")));
    cluster.local.restart("node-b").expect("switched on");
    until_response(nodes[1], HOST, "/", "200");
    cluster.local.stop().expect("taken down");
}
