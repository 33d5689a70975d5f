//! Tests that no request to an Ingress or a Gateway fails while pods, routes, the node agent, the gateway (the built-in
//! reverse proxy) and the API server change.

use std::os::unix::fs::symlink;
use std::path::Path;
use std::time::Duration;

use minipod_tests::cluster::{Cluster, bin_dir};
use minipod_tests::web::load::{HOST, Load};
use minipod_tests::{kernel, wait, web};

use super::client::until_response;
use super::site::{gateway_pids, ingress, node_ip, start_web};
use crate::manual::shell::Shell;

const MIN_REQUESTS: usize = 100_000;
const ROUTE_CHANGES: usize = 100;

/// Switches the agent to a different binary file, as an upgrade does.
fn upgrade_agent(cluster: &mut Cluster, node: &str, dir: &Path) {
    for helper in ["minipod-podshim", "minipod-pause"] {
        symlink(bin_dir().join(helper), dir.join(helper)).expect("a link");
    }
    let launch = cluster.local.daemon(node).expect("the agent").launch();
    let copy = dir.join(launch.program.file_name().expect("a file"));
    // `fs::copy` would hold the file open for writing while other threads spawn processes, and executing it would then
    // fail.
    assert!(std::process::Command::new("cp").arg(&launch.program).arg(&copy).status().expect("cp starts").success());
    launch.program = copy;
    cluster.local.restart(node).expect("the agent starts");
}

#[tokio::test(flavor = "multi_thread")]
async fn none_of_100_000_requests_fails() {
    let mut cluster = Cluster::start(&[("node-a", "1Gi"), ("node-b", "1Gi")]).await;
    let shell = Shell::new(&cluster);
    start_web(&shell);
    // Only the first node runs a gateway, so it also holds the Gateway's address.
    let of_gateway = web::free_address(&cluster, 201);
    shell.save("definitions.yaml", &web::definitions());
    shell.save("gateway.yaml", &web::gateway("main", of_gateway));
    shell.output_of(&format!(
        "set -e
         minictl label node node-a node-restriction.kubernetes.io/gateway=yes
         minictl gateway set node-label=node-restriction.kubernetes.io/gateway
         minictl address set --pool {of_gateway}
         minictl apply -f definitions.yaml
         minictl apply -f gateway.yaml"
    ));
    cluster.create_all(&ingress("web", HOST)).await;
    let node = node_ip(&cluster, 0);
    until_response(node, HOST, "/", "200 version 1");
    let client = cluster.local.names().gateway();
    assert_eq!(until_response(of_gateway, HOST, "/", "200"), format!("200 version 1 for {client}"));
    // The gateway restarts when it gets the node's ports in addition to the Gateway's.
    let first = wait::blocking("one gateway", || match gateway_pids(&cluster, 0)[..] {
        [first] => Ok(first),
        ref all => Err(format!("{all:?}")),
    });
    let load = Load::start(&[node, of_gateway], Duration::ZERO);

    shell.output_of(
        "sed 's/value: \"1\"/value: \"2\"/' web.yaml | minictl apply -f - && minictl rollout status deploy/web",
    );
    until_response(node, HOST, "/", "200 version 2");
    load.assert_continues("a rolling update");

    // Each new host also gets a new certificate.
    for number in 0..ROUTE_CHANGES {
        cluster.create_all(&ingress(&format!("more-{number}"), &format!("more-{number}.localhost"))).await;
        until_response(node, &format!("more-{number}.localhost"), "/", "200");
    }
    load.assert_continues("changes of routes");

    cluster.local.restart("node-a").expect("the agent starts");
    cluster.create_all(&ingress("restarted", "restarted.localhost")).await;
    until_response(node, "restarted.localhost", "/", "200");
    load.assert_continues("a restart of the agent");
    assert_eq!(gateway_pids(&cluster, 0), [first]);

    let release = tempfile::tempdir().expect("a directory");
    upgrade_agent(&mut cluster, "node-a", release.path());
    let second = wait::blocking("the new gateway to serve alone", || match gateway_pids(&cluster, 0)[..] {
        [second] if second != first => Ok(second),
        ref all => Err(format!("{all:?}")),
    });
    load.assert_continues("an upgrade");

    cluster.local.daemon("apiserver").expect("the API server").kill();
    load.assert_continues("the end of the API server");
    cluster.local.restart("node-a").expect("the agent starts");
    while load.count() < MIN_REQUESTS {
        load.assert_continues("a restart of the agent without an API server");
    }
    load.assert_continues("all changes");
    load.stop();

    assert_eq!(gateway_pids(&cluster, 0), [second]);
    kernel::kill(second);
    wait::until_true("another gateway", || gateway_pids(&cluster, 0).iter().any(|pid| *pid != second)).await;
    until_response(node, "restarted.localhost", "/", "200 version 2");
    cluster.local.stop().expect("taken down");
}
