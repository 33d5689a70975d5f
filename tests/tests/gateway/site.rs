//! Starts the test web site, and finds the gateway (built-in reverse proxy) processes on a cluster's nodes.

use std::fs::File;
use std::net::TcpListener;

use minipod_proto::v1::{Node, NodeGateway};
use minipod_tests::cluster::Cluster;
use minipod_tests::web::WEB;
pub use minipod_tests::web::{ingress, node_ip};
use minipod_tests::{kernel, wait};
use nix::sched::{CloneFlags, setns};

use crate::manual::shell::Shell;

/// Starts the site in the namespace `default`, without an Ingress.
pub fn start_web(shell: &Shell) {
    shell.save("web.yaml", WEB);
    shell.output_of(
        "set -e
         minictl image load target/images/nginx.oci.tar
         minictl apply -f web.yaml
         minictl rollout status deployment/web",
    );
}

/// Listens on a node's port, as an unrelated process on that machine would.
pub fn listen_on_node(cluster: &Cluster, index: usize, port: u16) -> TcpListener {
    let netns = File::open(cluster.local.names().netns_path(index)).expect("the node");
    let inside = std::thread::spawn(move || {
        setns(netns, CloneFlags::CLONE_NEWNET).expect("the thread enters the namespace");
        TcpListener::bind(("0.0.0.0", port)).expect("the port is free")
    });
    inside.join().expect("the thread listens")
}

/// The process ids of a node's gateways. A replaced gateway runs until its connections have closed.
pub fn gateway_pids(cluster: &Cluster, index: usize) -> Vec<u32> {
    let dir = cluster.local.names().node_run_dir(index).join("gateway");
    kernel::processes_with_argument(&format!("--serve-gateway {}", dir.display()))
        .iter()
        .map(|process| process.pid)
        .collect()
}

/// Waits until the node reports a state of its gateway that `is_wanted` accepts.
pub async fn until_gateway(
    cluster: &Cluster,
    node: &str,
    is_wanted: impl Fn(Option<&NodeGateway>) -> bool,
) -> NodeGateway {
    wait::until(&format!("a state of the gateway of {node}"), || async {
        let node = cluster.client().get::<Node>("", node).await.map_err(|error| error.to_string())?;
        let gateway = node.status().gateway.as_deref();
        if is_wanted(gateway) { Ok(gateway.cloned().unwrap_or_default()) } else { Err(format!("{gateway:?}")) }
    })
    .await
}
