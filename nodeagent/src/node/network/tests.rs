//! Tests of the node's pod network. Some run in network namespaces of their own. A `Stage` is a step in enabling
//! WireGuard encryption across the cluster.

use std::path::Path;

use nix::sched::{CloneFlags, unshare};
use tokio::time::{sleep, timeout};

use super::maintenance::REPAIR_EVERY;
use super::*;
use crate::net::encryption::EncryptionReport;
use crate::net::{Netns, Tunnel};

/// Settings with the defaults of the agent's flags.
pub(in crate::node) fn config_of_test(data_dir: &Path) -> NetConfig {
    NetConfig {
        bridge: "mptest0".to_owned(),
        pod_cidr: "10.99.0.0/24".parse().expect("a range"),
        cluster_cidr: None,
        node_ip: None,
        tunnel: Tunnel::Needed,
        tunnel_port: 7659,
        data_dir: data_dir.to_owned(),
        mtu: None,
        api: None,
        wireguard_port: 7657,
        path_mtu: None,
        stage: None,
        screens_clients: false,
        paths_changed: Arc::default(),
    }
}

/// Runs in a network namespace private to the test's thread. Needs root.
#[test]
fn a_new_pod_cidr_applies_once_the_old_one_has_no_pods() {
    let node = std::thread::spawn(|| {
        unshare(CloneFlags::CLONE_NEWNET).expect("a network namespace; this test needs root");
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        runtime.block_on(changes_its_range());
    });
    node.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
}

async fn changes_its_range() {
    let dir = tempfile::tempdir().expect("a directory");
    let ranges = |node: &str| PodCidrs::parse(node, "10.99.0.0/16").expect("ranges");
    let config = config_of_test(dir.path());
    let node = || NodeNetwork::new(config.clone(), dir.path().join("pod-cidr"));
    let network = node();
    network.use_ranges(ranges("10.99.1.0/24")).await.expect("the first range");
    let old = network.for_new_pod().await.expect("a network");
    let pod = std::thread::spawn(|| {
        unshare(CloneFlags::CLONE_NEWNET).expect("a network namespace");
        Netns::at("/proc/thread-self/ns/net".as_ref()).expect("its file")
    });
    old.attach("uid-a", &pod.join().expect("the thread that made it"), &[]).expect("attach");

    network.use_ranges(ranges("10.99.2.0/24")).await.expect("it is taken note of");
    let refused = network.for_new_pod().await.expect_err("a pod has the old range");
    assert_eq!(refused, "the node's pod CIDR becomes 10.99.2.0/24 when the last pod of the old one is gone");
    let its_own = network.for_pod("uid-a").await.expect("it has an address");
    assert!(Arc::ptr_eq(&its_own, &old), "its next sandbox gets the same one");
    assert!(network.for_pod("uid-b").await.is_err(), "another pod waits");
    drop(its_own);
    assert_eq!(network.saved_ranges(), Some(ranges("10.99.1.0/24")));
    old.detach("uid-a").expect("detach");
    let (one, other) = tokio::join!(network.for_new_pod(), network.for_new_pod());
    assert!(Arc::ptr_eq(&one.expect("the new range"), &other.expect("the new range")), "there is one network");
    assert_eq!(network.saved_ranges(), Some(ranges("10.99.2.0/24")));

    // A changed bit turns the range into another node's.
    std::fs::write(dir.path().join("pod-cidr"), ranges("10.99.3.0/24").to_string()).expect("damaged");
    let again = node();
    again.open_saved().await;
    assert!(again.now().is_some() && again.saved_ranges() == Some(ranges("10.99.2.0/24")));
}

fn ip(arguments: &[&str]) -> String {
    let output = std::process::Command::new("ip").args(arguments).output().expect("run ip; install iproute2");
    assert!(output.status.success(), "ip {arguments:?}: {output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

async fn until(what: &str, is_so: impl Fn() -> bool) {
    // Far less than the time between two regular repairs, so that a regular repair cannot hide a failure.
    let max_wait = REPAIR_EVERY / 3;
    let waiting = async {
        while !is_so() {
            sleep(Duration::from_millis(20)).await;
        }
    };
    assert!(timeout(max_wait, waiting).await.is_ok(), "not within {max_wait:?}: {what}; routes: {}", ip(&["route"]));
}

/// The kernel removes routes together with their link, and does not restore them.
#[test]
fn routes_are_restored_when_their_link_returns() {
    let node = std::thread::spawn(|| {
        unshare(CloneFlags::CLONE_NEWNET).expect("a network namespace; this test needs root");
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        runtime.block_on(async {
            ip(&["link", "add", "up0", "type", "veth", "peer", "name", "wire"]);
            ip(&["link", "set", "wire", "up"]);
            ip(&["link", "set", "up0", "up"]);
            ip(&["address", "add", "192.168.77.1/24", "dev", "up0"]);
            let dir = tempfile::tempdir().expect("a directory");
            let config = config_of_test(dir.path());
            let network = NodeNetwork::new(config, dir.path().join("pod-cidr"));
            network.use_ranges(PodCidrs::parse("10.99.1.0/24", "10.99.0.0/16").expect("ranges")).await.expect("taken");

            let pod_cidr = "10.99.2.0/24".parse().expect("a range");
            let nodes = vec![OtherNode { name: "b".into(), pod_cidr, address: Some([192, 168, 77, 2].into()) }];
            network.use_routes(OtherNodes { nodes, ..OtherNodes::default() }).await;
            let has_route = || ip(&["route"]).contains("10.99.2.0/24 via 192.168.77.2");
            assert!(has_route());

            let flap = async {
                ip(&["link", "set", "up0", "down"]);
                assert!(!has_route());
                until("that there is no way is known", || {
                    matches!(network.reachability(), Reachability::Broken { .. })
                })
                .await;
                network.changed().await;
                ip(&["link", "set", "up0", "up"]);
                until("the route is back", has_route).await;
            };
            tokio::select! {
                biased;
                () = network.run_repairs() => {}
                () = flap => {}
            }
        });
    });
    node.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
}

#[test]
fn changes_of_links_do_not_postpone_the_repair() {
    let node = std::thread::spawn(|| {
        unshare(CloneFlags::CLONE_NEWNET).expect("a network namespace; this test needs root");
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        runtime.block_on(async {
            ip(&["link", "add", "up0", "type", "veth", "peer", "name", "wire"]);
            let dir = tempfile::tempdir().expect("a directory");
            let network = NodeNetwork::new(config_of_test(dir.path()), dir.path().join("pod-cidr"));
            let ranges = PodCidrs::parse("10.99.1.0/24", "10.99.0.0/16").expect("ranges");
            network.use_ranges(ranges).await.expect("taken");

            let nft = |command| std::process::Command::new("nft").arg(command).output().expect("run nft").status;
            assert!(nft("delete table ip minipod_mptest0").success());
            let is_back = || {
                ip(&["link", "set", "up0", "up"]);
                ip(&["link", "set", "up0", "down"]);
                nft("list table ip minipod_mptest0").success()
            };
            tokio::select! {
                biased;
                () = network.run_repairs_every(Duration::from_secs(1)) => {}
                () = until("the table is back", is_back) => {}
            }
        });
    });
    node.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
}

#[test]
fn a_node_restores_deleted_rules_before_the_next_repair() {
    let node = std::thread::spawn(|| {
        unshare(CloneFlags::CLONE_NEWNET).expect("a network namespace; this test needs root");
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        runtime.block_on(async {
            let dir = tempfile::tempdir().expect("a directory");
            let network = NodeNetwork::new(config_of_test(dir.path()), dir.path().join("pod-cidr"));
            network.use_ranges(PodCidrs::parse("10.99.1.0/24", "10.99.0.0/16").expect("ranges")).await.expect("taken");
            let nft = |command| std::process::Command::new("nft").arg(command).output().expect("run nft").status;
            assert!(nft("flush ruleset").success());

            tokio::select! {
                () = network.run_rule_checks() => {}
                () = until("the table is back", || nft("list table ip minipod_mptest0").success()) => {}
            }

            let is_announced = tokio::time::timeout(Duration::ZERO, network.rules_lost()).await.is_ok();
            assert!(is_announced, "the NetworkPolicies must be loaded again too");
        });
    });
    node.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
}

#[test]
fn a_broken_unencrypted_network_reports_the_observed_source_address() {
    let network = NodeNetwork::new(config_of_test(Path::new("/nowhere")), PathBuf::new());
    *lock(&network.seen_address) = Some([203, 0, 113, 9].into());
    *lock(&network.reachability) = Reachability::broken_locally("no response".to_owned());
    network.set_node_ip([10, 0, 0, 5].into());
    let Reachability::Broken { why, .. } = network.reachability() else { panic!("it is broken") };
    assert!(why.contains("--node-ip=203.0.113.9") && why.ends_with("no response"), "{why}");
    network.set_node_ip([203, 0, 113, 9].into());
    assert_eq!(network.reachability(), Reachability::broken_locally("no response".to_owned()));
}

#[test]
fn a_missing_device_makes_a_node_unready_only_while_the_cluster_needs_it() {
    let network = NodeNetwork::new(config_of_test(Path::new("/nowhere")), PathBuf::new());
    for (wanted, reason) in
        [(Stage::Prepared, None), (Stage::Sending, Some("EncryptionFailed")), (Stage::Prepared, None)]
    {
        let problem = Some("install wireguard-go".to_owned());
        network.record_encryption(EncryptionReport { wanted, problem, ..EncryptionReport::default() });
        assert_eq!(
            network.problems.not_ready_reason().map(|not_ready_reason| not_ready_reason.reason),
            reason,
            "{wanted:?}"
        );
    }
}

#[test]
fn cidrs_are_stored_one_per_line() {
    for text in ["10.42.1.0/24\n10.42.0.0/16\n", "10.42.1.0/24\n"] {
        assert_eq!(text.parse::<PodCidrs>().expect("ranges").to_string(), text);
    }
    for text in ["", "x", "10.42.1.0/24\nx"] {
        assert!(text.parse::<PodCidrs>().is_err(), "{text:?}");
    }
}
