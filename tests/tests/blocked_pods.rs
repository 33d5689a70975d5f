//! Cuts off one of three nodes in two ways. Only that node must be blamed and avoided, and only until it recovers.

use minictl_machine::local::{NodeOptions, Options};
use minipod_proto::encryption::NETWORK_UNAVAILABLE_TAINT;
use minipod_tests::cluster::{Cluster, bin_dir};
use minipod_tests::netns::Netns;
use minipod_tests::wait;
use serde_json::Value;

use crate::volume_data::user::{User, assert_has};

const NODES: [&str; 3] = ["node-a", "node-b", "node-c"];

#[tokio::test(flavor = "multi_thread")]
async fn a_cut_off_node_is_named_and_gets_no_pods_until_it_recovers() {
    let nodes = NODES.map(|name| NodeOptions::with_memory(name, "1Gi")).into();
    let environment = vec![("MINIPOD_PROBLEM_HASTE".to_owned(), "10".to_owned())];
    let cluster = Cluster::start_with(Options { environment, ..Options::new(bin_dir(), nodes) }).await;
    let admin = User::admin(&cluster);
    let machine = Netns::named(&cluster.local.names().netns(0));
    admin.ok("network encrypt");

    machine.run("nft 'table inet own { chain forward { type filter hook forward priority 0; policy drop; }; }'");
    let cause = "nftables (table inet own, chain forward) on node node-a";
    admin.until_says("problems -A -o json", &["PodTrafficBlocked", cause]).await;
    admin.until_says("why node/node-a", &[cause, "does not reach all other nodes' pods"]).await;
    until_tainted(&admin, &["node-a"]);
    new_pods_avoid_the_first_node(&admin);

    let status = admin.until_says("network status", &[cause]).await;
    let finding = status.lines().find(|line| line.contains(cause)).expect("a line");
    machine.run(finding.split('`').nth(1).expect("the commands of the fix"));
    until_tainted(&admin, &[]);

    // The node has no evidence of its own now, as behind a router that drops UDP.
    admin.ok(&format!("taint node node-b {NETWORK_UNAVAILABLE_TAINT}:PreferNoSchedule"));
    machine
        .run("nft 'table ip router { chain out { type filter hook postrouting priority 0; udp dport 7657 drop; }; }'");
    until_tainted(&admin, &["node-a"]);
    admin.until_says("problems -A -o json", &["PodNetworkBroken", "node-a"]).await;

    machine.run("nft delete table ip router");
    until_tainted(&admin, &[]);
    assert_has(&admin.ok("describe node node-b"), &[&format!("{NETWORK_UNAVAILABLE_TAINT}:PreferNoSchedule")]);
    cluster.local.stop().expect("taken down");
}

fn list(admin: &User, kind: &str) -> Vec<Value> {
    let listed: Value = serde_json::from_str(&admin.ok(&format!("get {kind} -o json"))).expect("JSON");
    listed["items"].as_array().cloned().unwrap_or_default()
}

/// Waits until exactly these nodes have minipod's taint. The healthy nodes must never have it.
fn until_tainted(admin: &User, want: &[&str]) {
    let is_own = |taint: &Value| taint["key"] == NETWORK_UNAVAILABLE_TAINT && taint["effect"] == "NoSchedule";
    wait::blocking(&format!("the taint on {want:?}"), || {
        let nodes = list(admin, "nodes");
        let tainted = nodes
            .iter()
            .filter(|node| node["spec"]["taints"].as_array().is_some_and(|taints| taints.iter().any(is_own)));
        let names: Vec<&str> = tainted.filter_map(|node| node["metadata"]["name"].as_str()).collect();
        assert!(names.iter().all(|name| *name == NODES[0]), "a healthy node is tainted: {names:?}");
        if names == want { Ok(()) } else { Err(admin.ok("network status")) }
    });
}

fn new_pods_avoid_the_first_node(admin: &User) {
    admin.apply(
        "{apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, spec: {replicas: 4, selector: {matchLabels: \
         {app: web}}, template: {metadata: {labels: {app: web}}, spec: {terminationGracePeriodSeconds: 0, containers: \
         [{name: c, image: minipod.local/busybox, imagePullPolicy: Never, command: [sleep, '600']}]}}}}",
    );
    let nodes = wait::blocking("a node for each pod", || {
        let pods = list(admin, "pods");
        let nodes: Vec<String> =
            pods.iter().filter_map(|pod| Some(pod["spec"]["nodeName"].as_str()?.to_owned())).collect();
        if nodes.len() == 4 { Ok(nodes) } else { Err(format!("{nodes:?}")) }
    });
    assert!(nodes.iter().all(|node| node != NODES[0]), "{nodes:?}");
}
