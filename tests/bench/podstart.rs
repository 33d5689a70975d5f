//! The `podstart` benchmark: the time from a pod's creation until it is ready, without and with NetworkPolicies, and
//! compared with podman.

use minipod_tests::cluster::Cluster;
use minipod_tests::podman::Podman;
use serde_json::json;

use crate::pods::{Start, create_policy, delete, delete_policy, one_node, settle, start_one};
use crate::{millis, percentile, print_measurement};

/// Number of pods in a block. minipod and podman take turns, and start whole blocks in their turn. If they alternated
/// after every pod, neither would find its code in the CPU caches, as it would on a real node.
const BLOCK: usize = 5;
/// Number of blocks of each kind. The first is a warm-up and is not measured.
const BLOCKS: usize = 7;

/// The times of all measured starts, in milliseconds.
#[derive(Default)]
struct Samples {
    end_to_end: Vec<f64>,
    bound: Vec<f64>,
    node: Vec<f64>,
    /// With a NetworkPolicy that selects other pods.
    beside_policy: Vec<f64>,
    /// With a NetworkPolicy that selects the pod.
    with_policy: Vec<f64>,
    podman: Vec<f64>,
}

pub async fn run() {
    let cluster = one_node().await;
    let podman = Podman::prepare();
    let mut samples = Samples::default();

    measure_block(&cluster, &podman, 0, &mut Samples::default()).await;
    for block in 1..BLOCKS {
        measure_block(&cluster, &podman, block, &mut samples).await;
    }

    eprintln!(
        "podman's pod is infra and two containers, without the init container (podman 4.3 may wait 20 s for its exit)"
    );
    print_results(samples);
    podman.clean_up();
    cluster.local.stop().expect("taken down");
}

/// Starts one block of each kind, so that a change in the machine's speed affects all kinds alike.
async fn measure_block(cluster: &Cluster, podman: &Podman, block: usize, samples: &mut Samples) {
    for start in start_block(cluster, &format!("bench-{block}")).await {
        samples.end_to_end.push(millis(start.running));
        samples.bound.push(millis(start.bound));
        samples.node.push(millis(start.running - start.bound));
    }

    let policies = [
        ("beside", json!({"app": "other"}), &mut samples.beside_policy),
        ("with", json!({}), &mut samples.with_policy),
    ];
    for (name, labels, times_ms) in policies {
        create_policy(cluster, name, &labels).await;
        let starts = start_block(cluster, &format!("{name}-{block}")).await;
        times_ms.extend(starts.iter().map(|start| millis(start.running)));
        delete_policy(cluster, name).await;
    }

    for pod in 0..BLOCK {
        let name = format!("bench-{block}-{pod}");
        settle().await;
        samples.podman.push(millis(podman.start_pod(&name)));
        podman.remove_pod(&name);
    }
}

/// Starts and deletes [`BLOCK`] pods, one after the other.
async fn start_block(cluster: &Cluster, prefix: &str) -> Vec<Start> {
    let mut starts = Vec::new();
    for pod in 0..BLOCK {
        let name = format!("{prefix}-{pod}");
        settle().await;
        starts.push(start_one(cluster, &name).await);
        delete(cluster, &name).await;
    }
    starts
}

fn print_results(mut samples: Samples) {
    print_measurement("pods", samples.end_to_end.len() as f64);
    for (key, times_ms) in [
        ("e2e", &mut samples.end_to_end),
        ("bound", &mut samples.bound),
        ("node", &mut samples.node),
        ("podman", &mut samples.podman),
        ("e2e_beside_policy", &mut samples.beside_policy),
        ("e2e_with_policy", &mut samples.with_policy),
    ] {
        print_measurement(&format!("{key}_p50_ms"), percentile(times_ms, 50));
        print_measurement(&format!("{key}_p99_ms"), percentile(times_ms, 99));
    }

    let end_to_end_ms = percentile(&mut samples.end_to_end, 50);
    print_measurement("podman_to_e2e_p50_ratio", percentile(&mut samples.podman, 50) / end_to_end_ms);
    print_measurement("with_policy_to_e2e_p50_ratio", percentile(&mut samples.with_policy, 50) / end_to_end_ms);
}
