//! Tests that a node's agent replaces its daemons when they hang, and reports a port that another process has.

use minipod_tests::cluster::Cluster;
use minipod_tests::web::free_address;
use minipod_tests::{kernel, wait};

use super::client::until_response;
use super::site::{ingress, listen_on_node, node_ip, start_web};
use crate::manual::shell::Shell;

const HOST: &str = "web.localhost";
const LOOKUP: &str = "minictl exec deployment/web -- timeout 4 nslookup -type=a web.default.svc.cluster.local.";

/// The DNS server, the gateway and the virtual IP daemon of a node.
fn daemon_pids(cluster: &Cluster, index: usize) -> Vec<u32> {
    let run_dir = cluster.local.names().node_run_dir(index);
    let of_node = kernel::processes_with_argument(&format!("{}/", run_dir.display()));
    ["--serve-dns", "--serve-gateway", "--hold-addresses"]
        .into_iter()
        .flat_map(kernel::processes_with_argument)
        .map(|daemon| daemon.pid)
        .filter(|pid| of_node.iter().any(|process| process.pid == *pid))
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn stopped_daemons_are_replaced_and_a_port_conflict_is_reported() {
    let mut cluster = Cluster::start(&[("node-a", "1Gi"), ("node-b", "1Gi")]).await;
    let shell = Shell::new(&cluster);
    let virtual_ip = free_address(&cluster, 198);
    let _other_server = listen_on_node(&cluster, 1, 443);
    shell.output_of(&format!("minictl cordon node-b && minictl address set --gateway {virtual_ip}"));
    start_web(&shell);
    cluster.create_all(&ingress("web", HOST)).await;
    for index in [0, 1] {
        until_response(node_ip(&cluster, index), HOST, "/", "200");
        wait::until_true("three daemons", || daemon_pids(&cluster, index).len() == 3).await;
    }
    cluster.until_output_has(&["address", "list"], "node-a").await;

    // The new agent is not the daemons' parent.
    cluster.local.restart("node-a").expect("restarted");
    let healthy = daemon_pids(&cluster, 1);
    let stopped = daemon_pids(&cluster, 0);
    for pid in &stopped {
        shell.output_of(&format!("kill -STOP {pid}"));
    }

    for name in ["minipod-dns", "minipod-gateway", "minipod-address"] {
        cluster.until_output_has(&["events", "--for", "node/node-a"], &format!("{name} did not respond")).await;
    }
    wait::until_true("three new daemons", || {
        let pids = daemon_pids(&cluster, 0);
        pids.len() == 3 && pids.iter().all(|pid| !stopped.contains(pid))
    })
    .await;
    wait::blocking("a DNS response", || shell.run(LOOKUP));
    until_response(node_ip(&cluster, 0), HOST, "/", "200");
    until_response(virtual_ip, HOST, "/", "200");

    let problems = cluster.until_output_has(&["problems", "-o", "json"], "another process listens on port 443").await;
    assert!(!problems.contains("Unresponsive"), "{problems}");
    assert_eq!(daemon_pids(&cluster, 1), healthy);
    cluster.local.stop().expect("taken down");
}
