//! Injects faults behind the gateway (the built-in reverse proxy) while clients send requests to every node. An Ingress
//! and a Gateway also have virtual IPs.

use std::time::{Duration, Instant};

use minipod_client::Query;
use minipod_proto::Resource;
use minipod_proto::v1::Node;
use minipod_tests::web::client::until_response;
use minipod_tests::web::load::{HOST, Load};
use minipod_tests::{cluster, wait, web};
use tokio::task::block_in_place;

use crate::disruptions::Disruption;
use crate::run::Run;

/// Without this delay, the clients would starve the agents of CPU.
const REQUEST_INTERVAL: Duration = Duration::from_millis(20);

async fn apply(run: &Run, manifest: &str) {
    let file = run.slot().data().join("site.yaml");
    std::fs::write(&file, manifest).expect("written");
    run.minictl(&["apply", "-f", &file.to_string_lossy()]).await;
}

pub async fn disrupt_under_load(run: &mut Run) {
    let [of_ingress, of_gateway] = [210, 201].map(|last| web::free_address(&run.cluster, last));
    let addresses = [of_ingress, of_gateway];
    let all_answer =
        |start: &str| block_in_place(|| addresses.map(|address| until_response(address, HOST, "/", start)));
    run.minictl(&["image", "load", &cluster::image("nginx").to_string_lossy()]).await;
    run.minictl(&["address", "set", "--pool", &of_gateway.to_string(), "--gateway", &of_ingress.to_string()]).await;
    apply(run, &[web::definitions(), web::WEB.to_owned(), web::ingress("web", HOST)].join("---\n")).await;
    apply(run, &web::gateway("main", of_gateway)).await;
    run.minictl(&["rollout", "status", "deployment/web"]).await;
    all_answer("200 version 1");
    // These clients use the nodes' own addresses, because each election for a virtual IP may close connections.
    let nodes: Vec<_> = (0..run.nodes.len()).map(|index| web::node_ip(&run.cluster, index)).collect();
    for node in &nodes {
        block_in_place(|| until_response(*node, HOST, "/", "200"));
    }
    let load = Load::start(&nodes, REQUEST_INTERVAL);

    apply(run, &web::WEB.replace("value: \"1\"", "value: \"2\"")).await;
    apply(run, &web::ingress("second", "second.localhost")).await;
    let leader = run.leader().await;
    run.inject(&Disruption::Kill(leader));
    block_in_place(|| load.assert_continues("the end of the leader during a rolling update"));
    run.heal();
    run.until_writes().await;
    run.minictl(&["rollout", "status", "deployment/web"]).await;
    block_in_place(|| until_response(nodes[0], "second.localhost", "/", "200 version 2"));
    block_in_place(|| load.assert_continues("a rolling update, a new route and a new certificate"));

    run.allow_lost_leases();
    for daemon in [run.servers.clone(), run.nodes.clone()].concat() {
        run.inject(&Disruption::Kill(daemon));
    }
    block_in_place(|| load.assert_continues("the end of all API servers and agents"));
    all_answer("200 version 2");
    run.heal();
    run.until_writes().await;
    block_in_place(|| load.assert_continues("their return"));
    block_in_place(|| load.stop());

    let holder = block_in_place(|| web::until_vip_owner(&run.cluster, of_gateway, &[]));
    let node = run.nodes[holder].clone();
    run.journal.note(format_args!("STRIKE {node}, which holds the Gateway's address, is cut off"));
    let cut = Instant::now();
    run.cluster.cut_link(&node, true);
    all_answer("200 version 2");
    run.journal.note(format_args!("new connections work after {} ms", cut.elapsed().as_millis()));
    run.cluster.cut_link(&node, false);
    run.cluster.until_reachable(&node).await;
    block_in_place(|| addresses.map(|address| web::until_vip_owner(&run.cluster, address, &[])));
    all_answer("200 version 2");

    run.minictl(&["delete", "ingress/web", "ingress/second", "deployment/web"]).await;
    run.minictl(&["delete", "gateway", "main"]).await;
    run.minictl(&["address", "set", "--pool", "none", "--gateway", "none"]).await;
    wait::until("the end of all gateways", || async {
        let nodes = run.client().list::<Node>(&Query::all()).await.map_err(|error| error.to_string())?.items;
        let running = nodes.iter().find(|node| node.status().gateway.is_some());
        running.map_or(Ok(()), |node| Err(node.name().to_owned()))
    })
    .await;
}
