//! Chaos faults in the replicated datastore that is embedded in the API servers.

use std::time::Duration;

use minipod_client::{Client, ClientError, Query};
use minipod_proto::Resource;
use minipod_proto::v1::{ConfigMap, Namespace};
use minipod_tests::{kernel, wait};

use crate::disruptions::Disruption;
use crate::journal::lock;
use crate::run::Run;

pub async fn kill_leader(run: &mut Run) {
    for _ in 0..2 {
        let leader = run.leader().await;
        tokio::time::sleep(Duration::from_millis(run.rng.u64(0..1_000))).await;
        run.inject(&Disruption::Kill(leader));
        let node = run.any_node();
        run.until_served(&node).await;
        run.settle().await;
    }
}

/// Asserts that a server acknowledges no write and serves no read, and that its errors say so.
async fn assert_refuses(server: &Client) {
    let write = server.patch::<Namespace>("", "default", r#"{"metadata":{"labels":{"written":"alone"}}}"#);
    let (write, read) = tokio::join!(write, server.get::<Namespace>("", "default"));
    for answer in [write, read] {
        let is_honest =
            matches!(&answer, Err(error @ ClientError::Unavailable { .. }) if error.to_string().contains("store"));
        assert!(is_honest, "D: a server without a majority has answered {answer:?}");
    }
}

/// One server, often the leader, is partitioned from its peers. Its nodes switch to the servers with quorum before
/// their leases expire. Its watchers must not fall behind either, since they may be schedulers.
pub async fn cut_minority(run: &mut Run) {
    let server = if run.rng.bool() { run.leader().await } else { run.any_server() };
    let alone = run.client_of(&server);
    let mut watch = alone.watch::<Namespace>(&minipod_client::Query::all(), 0).await.expect("a watch");
    run.inject(&Disruption::CutFromStore(server.clone()));
    assert_refuses(&alone).await;

    let end = async {
        while watch.next().await?.is_some() {}
        Ok(())
    };
    let end = tokio::time::timeout(wait::WAIT_TIMEOUT, end).await;
    assert!(matches!(end, Ok(Err(ClientError::Unavailable { .. }))), "the watch at {server}: {end:?}");

    for node in run.nodes.clone() {
        run.until_served(&node).await;
    }
}

/// Two of three servers are gone. Pods with failover enabled are terminated, and all other pods keep running.
pub async fn lose_quorum(run: &mut Run) {
    let survivor = run.any_server();
    run.allow_lost_leases();
    for server in run.servers.clone().into_iter().filter(|server| *server != survivor) {
        let disruption = if run.rng.bool() { Disruption::Kill(server) } else { Disruption::Cut(server) };
        run.inject(&disruption);
    }

    assert_refuses(&run.client_of(&survivor)).await;
    for failover_pod in run.nodes.iter().map(|node| run.baseline.failover_pod_on(node)) {
        wait::until_true("the mover to end", || kernel::containers(failover_pod.uid()).is_empty()).await;
    }
}

/// The datastore compacts its history while watches are open and one server is suspended. A watcher that is too far
/// behind must get the error that makes it relist.
pub async fn compaction(run: &mut Run) {
    let server = run.any_server();
    run.inject(&Disruption::Stop(server));
    run.until_writes().await;
    tokio::time::sleep(Duration::from_secs(3)).await;
    run.settle().await;

    let load = std::sync::Arc::clone(&run.load);
    let (stalled, lists) = (load.watchers.write().await, lock(&load.counter).lists);
    // An API server keeps changes in memory even after the datastore has compacted them. A new process has none.
    run.servers.clone().iter().for_each(|server| run.restart(server));
    run.until_writes().await;
    let old = lock(&load.counter).acknowledged;
    run.until_writes().await;
    for server in run.servers.clone() {
        let client = run.client_of(&server);
        let deadline = tokio::time::Instant::now() + wait::WAIT_TIMEOUT;
        loop {
            tokio::time::sleep(Duration::from_secs(2)).await;
            run.restart(&server);
            wait::until("the server to be back", || client.get::<Namespace>("", "default")).await;
            let first = async { client.watch::<ConfigMap>(&Query::all(), old).await?.next().await }.await;
            if first.as_ref().is_err_and(ClientError::is_expired) {
                break;
            }
            assert!(tokio::time::Instant::now() < deadline, "the history after {old} is never compacted: {first:?}");
        }
    }
    drop(stalled);
    wait::until_true("the watchers to list again", || lock(&load.counter).lists > lists).await;
}
