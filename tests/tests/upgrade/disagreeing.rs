//! Upgrades API servers of version 0.1.1 that have given their nodes addresses from different ranges.

use std::path::Path;

use minipod_proto::Resource;
use minipod_proto::v1::nodes_client::NodesClient;
use minipod_proto::v1::{Node, RegisterRequest};
use minipod_tests::cluster::{bin_dir, text};

use crate::daemons::old_programs;
use crate::support::{Server, start_etcd, temporary, until};

const CHOSEN_RANGE: &str = "--cluster-cidr=10.99.0.0/16";

/// Registers a node as an agent would, and returns its pod CIDR.
fn register(server: &Server, name: &str) -> String {
    let mut node = Node::default();
    node.meta_mut().name = name.to_owned();
    let request = RegisterRequest { node: Some(node), ..RegisterRequest::default() };
    tokio::runtime::Runtime::new().expect("a runtime").block_on(async {
        let mut nodes = NodesClient::connect(format!("http://127.0.0.1:{}", server.api)).await.expect("connected");
        nodes.register(request).await.expect("registered");
    });
    server.stdout_of(&["get", "node", name, "-o", "jsonpath={.spec.podCIDR}"]).trim().to_owned()
}

#[test]
#[ignore = "needs the programs of version 0.1.1: cargo xtask upgrade-test"]
fn servers_with_conflicting_cidrs_adopt_the_chosen_one_and_report_nodes_outside_it() {
    let root = temporary();
    let (_etcd, etcd) = start_etcd(&root);
    let store = format!("--store=etcd://{etcd}");
    let data = format!("--data-dir={}", root.path().join("shared").display());
    let start = |server: &mut Server, bin: &Path, own: &[&str]| {
        server.spawn_from(bin, &[&[store.as_str(), &data, "--secure-listen=off", "--node-grace=1h"], own].concat());
        server.await_health();
    };
    let old = old_programs("MINIPOD_SECOND_RELEASE_BIN");
    let mut first = Server::new(&root, "first");
    let mut joined = Server::new(&root, "joined");
    start(&mut first, &old, &[CHOSEN_RANGE]);
    start(&mut joined, &old, &[]);
    assert_eq!(register(&first, "a"), "10.99.0.0/24");
    assert_eq!(register(&joined, "b"), "10.42.1.0/24");

    // The server without the flag is upgraded first, so it has only the nodes to go by.
    joined.stop();
    start(&mut joined, &bin_dir(), &[]);
    assert_eq!(register(&joined, "c"), "10.99.2.0/24");
    first.stop();
    start(&mut first, &bin_dir(), &[CHOSEN_RANGE]);
    assert_eq!(register(&first, "b"), "10.42.1.0/24", "a node keeps the addresses of its pods");

    until("the event about node b", || {
        let events = first.stdout_of(&["get", "events", "-A"]);
        if events.contains("NodesOutsideRange") { Ok(()) } else { Err(events) }
    });
    let check = first.minictl(&["check"]);
    let report = text(&check.stdout);
    assert!(
        !check.status.success() && report.contains("node b has the pod addresses 10.42.1.0/24 outside"),
        "{report}"
    );
}
