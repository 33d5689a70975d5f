//! The `failover` benchmark: how long a cluster with default settings needs to recover when it loses a node or one of
//! its three API servers. Each API server embeds one member of the replicated datastore, and one member is the leader.

use std::time::{Duration, Instant};

use clap::Args;
use minictl_machine::local::{NodeOptions, Options};
use minipod_client::Client;
use minipod_proto::Resource;
use minipod_proto::v1::{Namespace, Pod};
use minipod_tests::cluster::{Cluster, bin_dir, client_of, example, logs, pod};
use minipod_tests::wait;

use super::{millis, percentile, print_measurement};

const SERVERS: usize = 3;
/// The node agent's heartbeat interval.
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
    let mut leader_ms = Vec::new();
    let mut switch_ms = Vec::new();
    let mut node_ms = Vec::new();

    for loss in 0..flags.losses {
        // The recovery time depends on how long ago the node sent its last heartbeat, so each round waits a little
        // longer before the loss. The first loss comes right after a heartbeat, which is the worst case.
        tokio::time::sleep(HEARTBEAT * loss / flags.losses).await;
        node_ms.push(lose_node(&cluster, &mut mover).await);
    }

    for _ in 0..flags.losses {
        for after_leader in 1..SERVERS {
            switch_ms.push(lose_server(&mut cluster, after_leader, &mover).await?.node_ms);
        }
        leader_ms.push(lose_server(&mut cluster, 0, &mover).await?.write_ms);
    }

    print_measurement("store_leader_write_p99_ms", percentile(&mut leader_ms, 99));
    print_measurement("apiserver_switch_p99_ms", percentile(&mut switch_ms, 99));
    print_measurement("node_replacement_max_ms", node_ms.into_iter().fold(0.0, f64::max));
    cluster.local.stop().map_err(|error| error.to_string())
}

/// Cuts the network link of the pod's node. Returns the milliseconds until a replacement is ready on another node.
/// Afterwards the link works again, and `pod` is the replacement.
async fn lose_node(cluster: &Cluster, pod: &mut Pod) -> f64 {
    let node = pod.spec().node_name.clone();
    let start = Instant::now();
    cluster.cut_link(&node, true);
    *pod = cluster.until_moved(pod).await;
    let took_ms = millis(start.elapsed());
    cluster.cut_link(&node, false);
    cluster.until_reachable(&node).await;
    took_ms
}

/// The recovery times of a client whose API server was killed, measured from the kill.
struct Recovery {
    /// The time until a write is acknowledged.
    write_ms: f64,
    /// The time until the client has also read a pod's log. For that, the pod's node must be connected to a running API
    /// server.
    node_ms: f64,
}

/// Kills an API server, measures the recovery, and starts the server again. `after_leader` chooses the server: 0 is the
/// datastore leader, 1 is the server with the next number, and so on.
async fn lose_server(cluster: &mut Cluster, after_leader: usize, pod: &Pod) -> Result<Recovery, String> {
    let leader = cluster.store_leader().await;
    let number = leader.strip_prefix("apiserver-").and_then(|number| number.parse::<usize>().ok());
    let victim = (number.ok_or(format!("the datastore's leader is {leader}"))? + after_leader) % SERVERS;
    let mut addresses: Vec<String> = cluster.local.server().split(',').map(str::to_owned).collect();
    addresses.rotate_left(victim);

    let client = client_of(&addresses.join(","));
    let name = format!("apiserver-{victim}");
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

async fn write(client: &Client, value: &str) {
    let patch = format!(r#"{{"metadata":{{"labels":{{"failover":"{value}"}}}}}}"#);
    wait::until("a write", || client.patch::<Namespace>("", "default", &patch)).await;
}
