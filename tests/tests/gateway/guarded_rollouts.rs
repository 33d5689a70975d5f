//! Tests that requests through an Ingress, and calls through the example GRPCRoute, decide guarded rollouts.
//! No outside client may reach that example.

use std::collections::BTreeSet;
use std::fs::File;
use std::net::{Ipv4Addr, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use minipod_proto::v1::TrafficRequest;
use minipod_proto::v1::gateway_client::GatewayClient;
use minipod_tests::cluster::Cluster;
use minipod_tests::web::load::{HOST, Load};
use minipod_tests::{wait, web};
use nix::sched::{CloneFlags, setns};
use tonic::Code;
use tonic::transport::Endpoint;

use super::client::until_response;
use super::commands::until_printed;
use super::site::{ingress, node_ip};
use crate::manual::shell::Shell;

const EXAMPLE: &str = include_str!("../../../deploy/extensions/grpc-route.yaml");
const INTERVAL: Duration = Duration::from_millis(100);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The test site as a guarded Deployment that responds with this status.
fn web_app(status: u16) -> String {
    web::WEB
        .replacen("{name: web}", "{name: web, annotations: {minipod.dev/release: Guarded}}", 1)
        .replace("return 200 \"version", &format!("return {status} \"version"))
}

/// The same as a gRPC server that ends each call with this code, and with its pod's name as the message.
fn pricing_app(code: Code) -> String {
    let headers = format!("add_header grpc-status {}; add_header grpc-message $hostname;", i32::from(code));
    web_app(200)
        .replace("web", "pricing")
        .replace("port: 80,", "port: 9000,")
        .replace("listen 8080;", &format!("listen 8080 http2; default_type application/grpc; {headers}"))
}

/// Calls on one connection from the first node, until the result is dropped. It has the pods that have answered
/// `NotFound`.
fn start_calls(cluster: &Cluster, address: &str) -> Arc<Mutex<BTreeSet<String>>> {
    let netns = File::open(cluster.local.names().netns_path(0)).expect("the node");
    let endpoint = Endpoint::from_shared(format!("http://{address}:9000")).expect("a URL");
    let endpoint = endpoint.connect_timeout(CONNECT_TIMEOUT);
    let pods = Arc::new(Mutex::new(BTreeSet::new()));
    let shared_pods = Arc::downgrade(&pods);

    std::thread::spawn(move || {
        setns(netns, CloneFlags::CLONE_NEWNET).expect("the thread enters the namespace");
        tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime").block_on(async {
            let mut client = GatewayClient::new(endpoint.connect_lazy());
            loop {
                let status = client.traffic(TrafficRequest::default()).await.expect_err("no call has a response");
                let Some(pods) = shared_pods.upgrade() else { return };
                if status.code() == Code::NotFound {
                    pods.lock().expect("no panic").insert(status.message().to_owned());
                }
                tokio::time::sleep(INTERVAL).await;
            }
        });
    });
    pods
}

/// The example with the usual address type is the control: an outside client reaches that one at the pool's address.
async fn assert_example_is_internal(cluster: &Cluster, shell: &Shell, pool: Ipv4Addr) {
    let is_open = |address: Ipv4Addr| TcpStream::connect_timeout(&(address, 9000).into(), CONNECT_TIMEOUT).is_ok();
    let service_type = "minictl get service pricing-calls-minipod -o jsonpath='{.spec.type}'";
    assert_eq!(shell.output_of(service_type).trim(), "ClusterIP");
    assert!(!is_open(pool) && !is_open(node_ip(cluster, 0)));

    shell.save("open.yaml", &EXAMPLE.replace("minipod.dev/ClusterIP", "IPAddress"));
    shell.output_of("minictl apply -f open.yaml");
    wait::until_true("the control to open", || is_open(pool)).await;

    shell.output_of("minictl apply -f routes.yaml");
    until_printed(shell, service_type, "ClusterIP").await;
    wait::until_true("the example to close again", || !is_open(pool)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ready_versions_that_fail_requests_or_grpc_calls_roll_back() {
    let cluster = Cluster::start(&[("node-a", "1Gi")]).await;
    let shell = Shell::new(&cluster);
    let pool = web::free_address(&cluster, 201);
    shell.output_of(&format!("minictl address set --pool {pool}"));
    shell.save("definitions.yaml", &web::definitions());
    shell.save("routes.yaml", &[EXAMPLE.to_owned(), ingress("web", HOST)].join("---\n"));
    shell.save("good.yaml", &[web_app(200), pricing_app(Code::NotFound)].join("---"));
    shell.save("bad.yaml", &[web_app(500), pricing_app(Code::Internal)].join("---"));
    shell.output_of(
        "set -e
         minictl image load target/images/nginx.oci.tar
         minictl apply -f definitions.yaml
         minictl apply -f good.yaml
         minictl apply -f routes.yaml",
    );

    let node = node_ip(&cluster, 0);
    until_response(node, HOST, "/", "200 version 1");
    let load = Load::start(&[node], INTERVAL);
    let cluster_ip = "minictl get service pricing-calls-minipod -o jsonpath='{.spec.clusterIP}'";
    let pods = start_calls(&cluster, until_printed(&shell, cluster_ip, ".").await.trim());
    wait::until_true("both pods to get calls of one connection", || pods.lock().expect("no panic").len() == 2).await;

    shell.output_of(
        "set -e
         minictl rollout status deployment/web
         minictl rollout status deployment/pricing
         minictl apply -f bad.yaml",
    );
    for name in ["web", "pricing"] {
        let failure = shell.run(&format!("minictl rollout status deployment/{name}")).expect_err(name);
        assert!(failure.contains("to its pods have failed, against "), "{failure}");
        assert!(failure.contains("to the old pods at the same time"), "{failure}");
    }

    assert!(shell.output_of("minictl logs grpcroute/pricing").contains(" grpc-status=13 "));
    let why = shell.run("minictl why grpcroute/pricing").unwrap_or_else(|printed| printed);
    assert!(why.contains("got a gRPC server error"), "{why}");

    drop(pods);
    load.stop();
    assert_example_is_internal(&cluster, &shell, pool).await;
    cluster.local.stop().expect("taken down");
}
