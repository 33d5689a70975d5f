//! The benchmark `failover`: how long a cluster of three API servers needs to get over a loss, with default settings.

use std::time::{Duration, Instant};

use clap::Args;
use minictl::local::{NodeOptions, Options};
use minipod_client::Client;
use minipod_proto::Resource;
use minipod_proto::v1::{Namespace, Pod};
use minipod_tests::cluster::{Cluster, bin_dir, client_of, example, logs, pod};
use minipod_tests::wait;

use super::{figure, millis, percentile};

const SERVERS: usize = 3;
/// The time between two heartbeats of an agent.
const HEARTBEAT: Duration = Duration::from_secs(5);

#[derive(Debug, Args)]
pub struct Flags {
    /// How often a node is lost, and how often the store's leader and each other API server are killed.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..))]
    losses: u32,
}

pub async fn run(flags: &Flags) -> Result<(), String> {
    let nodes = ["a", "b"].map(|name| NodeOptions::with_memory(name, "1Gi"));
    let mut cluster =
        Cluster::start_with(Options { apiservers: SERVERS, ..Options::new(bin_dir(), nodes.into()) }).await;
    cluster.create(pod(&example("move.yaml"))).await;
    let mut mover = cluster.until_phase("mover", "Running").await;
    let (mut leader_ms, mut switch_ms, mut node_ms) = (Vec::new(), Vec::new(), Vec::new());
    for loss in 0..flags.losses {
        // The losses come at different times after a heartbeat. The first one comes right after it, which is the worst.
        tokio::time::sleep(HEARTBEAT * loss / flags.losses).await;
        node_ms.push(lose_node(&cluster, &mut mover).await);
    }
    for _ in 0..flags.losses {
        for after_leader in 1..SERVERS {
            switch_ms.push(lose_server(&mut cluster, after_leader, &mover).await?.node_ms);
        }
        leader_ms.push(lose_server(&mut cluster, 0, &mover).await?.write_ms);
    }
    figure("store_leader_write_p99_ms", percentile(&mut leader_ms, 99));
    figure("apiserver_switch_p99_ms", percentile(&mut switch_ms, 99));
    figure("node_replacement_max_ms", node_ms.into_iter().fold(0.0, f64::max));
    cluster.local.stop().map_err(|error| error.to_string())
}

/// The time from the cut of a node's link until its pod is ready on another node.
async fn lose_node(cluster: &Cluster, pod: &mut Pod) -> f64 {
    let (node, start) = (pod.spec().node_name.clone(), Instant::now());
    cluster.cut_link(&node, true);
    *pod = cluster.until_moved(pod).await;
    let took_ms = millis(start.elapsed());
    cluster.cut_link(&node, false);
    cluster.until_heard(&node).await;
    took_ms
}

/// Times from the kill of an API server, for a client that was connected to it.
struct Recovery {
    /// Until a write is acknowledged.
    write_ms: f64,
    /// Until the client has also read a pod's log, which needs the session of the pod's node.
    node_ms: f64,
}

/// Kills the API server that comes so many places after the store's leader, and starts it again.
async fn lose_server(cluster: &mut Cluster, after_leader: usize, pod: &Pod) -> Result<Recovery, String> {
    let victim = (leader(cluster.client()).await + after_leader) % SERVERS;
    let mut addresses: Vec<String> = cluster.local.server().split(',').map(str::to_owned).collect();
    addresses.rotate_left(victim);
    let (client, name) = (client_of(&addresses.join(",")), format!("apiserver-{victim}"));
    write(&client, "before").await;
    let start = Instant::now();
    cluster.local.daemon(&name).ok_or("no such API server")?.kill();
    write(&client, "killed").await;
    let write_ms = millis(start.elapsed());
    wait::until("the pod's log", || logs(&client, pod.name(), "app")).await;
    let node_ms = millis(start.elapsed());
    cluster.local.restart(&name).map_err(|error| error.to_string())?;
    write(&client_of(&addresses[0]), "back").await;
    Ok(Recovery { write_ms, node_ms })
}

/// The number of the API server whose member leads the store.
async fn leader(client: &Client) -> usize {
    wait::until("a leader of the embedded store", || async {
        let members = client.store_status().await.map_err(|error| error.to_string())?.members;
        let leader = members.iter().find(|one| one.status.as_ref().is_some_and(|status| status.leader_id == one.id));
        leader.and_then(|one| one.name.strip_prefix("apiserver-")?.parse().ok()).ok_or(format!("{members:?}"))
    })
    .await
}

async fn write(client: &Client, value: &str) {
    let patch = format!(r#"{{"metadata":{{"labels":{{"failover":"{value}"}}}}}}"#);
    wait::until("a write", || client.patch::<Namespace>("", "default", &patch)).await;
}
