//! Chaos faults in the network between one machine and all others.

use std::time::Duration;

use minipod_proto::Resource;
use minipod_tests::{kernel, wait};

use crate::disruptions::Disruption;
use crate::journal::lock;
use crate::network::Direction;
use crate::pods::pinned_pod_of;
use crate::run::Run;

/// Longer than a node's grace period and lease, so that the test notices if the cluster declares the node lost.
const LONGER_THAN_TIMERS: Duration = Duration::from_secs(30);

fn any_direction(run: &mut Run) -> Direction {
    if run.rng.bool() { Direction::Sent } else { Direction::Received }
}

/// Makes a node unreachable with `disruption`. Its failover-enabled pod must be replaced, and the pod pinned to it must
/// stay.
pub async fn lose_node(run: &mut Run, node: &str, disruption: &Disruption) {
    let failover_pod = run.baseline.failover_pod_on(node);
    run.baseline.out_of_contact.insert(node.to_owned());

    // The phase of the node's heartbeats varies with the seed.
    tokio::time::sleep(Duration::from_millis(run.rng.u64(0..5_000))).await;
    run.inject(disruption);
    wait::until("the mover to run on another node", || async {
        let pod = run.cluster.pod(failover_pod.name()).await?;
        let has_moved = pod.node_name() != Some(node) && pod.condition_true("Ready");
        if has_moved { Ok(()) } else { Err(format!("{:?}", pod.status())) }
    })
    .await;
    assert_eq!(
        kernel::processes_in_cgroup(failover_pod.uid()),
        [],
        "S: the replaced {} still runs",
        failover_pod.name()
    );

    let pinned_pod = run.pod(&pinned_pod_of(node)).await;
    assert!(!pinned_pod.condition_true("Ready") && !pinned_pod.is_terminating(), "{:?}", pinned_pod.status());
    assert_eq!(*lock(&run.load.unready_nodes), [node], "C: only this node is not ready");
}

pub async fn cut_node(run: &mut Run) {
    let node = run.any_node();
    lose_node(run, &node, &Disruption::Cut(node.clone())).await;
}

pub async fn cut_one_way(run: &mut Run) {
    let node = run.any_node();
    let direction = any_direction(run);
    lose_node(run, &node, &Disruption::CutOneWay(node.clone(), direction)).await;
}

/// Keeps the cluster working while `node` has a degraded link. No node may be marked unreachable.
pub async fn assert_survives_degraded_link(run: &mut Run, node: &str) {
    let end = tokio::time::sleep(LONGER_THAN_TIMERS);
    run.until_served(node).await;
    end.await;
    assert_eq!(*lock(&run.load.unready_nodes), [""; 0], "C: nodes that work were not ready");
}

pub async fn lose_packets(run: &mut Run) {
    let node = run.any_node();
    let direction = any_direction(run);
    run.inject(&Disruption::Lose(node.clone(), direction));
    assert_survives_degraded_link(run, &node).await;
}

pub async fn delay_packets(run: &mut Run) {
    let node = run.any_node();
    let server = run.any_server();
    run.inject(&Disruption::Delay(node.clone()));
    // A node's traffic to the slow server suffers both delays, but the node may still use that server.
    run.inject(&Disruption::Delay(server));
    assert_survives_degraded_link(run, &node).await;
}

/// HTTP/2 pings detect the dead connections, and new ones are opened before the node's grace period expires.
pub async fn half_open_connections(run: &mut Run) {
    let node = run.any_node();
    run.inject(&Disruption::HalfOpen(node.clone()));
    assert_survives_degraded_link(run, &node).await;
}
