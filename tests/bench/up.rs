//! The benchmark `up` measures the time from an installed minipod to its first running pod.
//! It runs the commands that a user types.

use std::process::Command;
use std::time::Instant;

use minipod_tests::cluster::{bin_dir, text};

use super::{millis, percentile, print_measurement};

const RUNS: usize = 10;
const FIRST_POD: &str = "run first --image=minipod.local/busybox --image-pull-policy=IfNotPresent -- sleep 1000";

/// Starts and removes a cluster `RUNS` times. Prints the median time until the cluster is ready, and the median and the
/// maximum time until the first pod is ready. All times count from the start of `minictl up`. Then it measures
/// clusters without nodes.
pub fn run() -> Result<(), String> {
    let name = format!("bench-{}", std::process::id());
    let mut ready_ms = Vec::new();
    let mut first_pod_ms = Vec::new();
    for _ in 0..RUNS {
        let start = Instant::now();
        let usage = minictl("", &format!("up --name {name}"))?;
        ready_ms.push(millis(start.elapsed()));
        let server = usage.lines().find_map(|line| line.strip_prefix("export MINIPOD_SERVER=")).unwrap_or_default();
        let ran = minictl(server, FIRST_POD).and_then(|_| minictl(server, "wait pod/first --for=condition=Ready"));
        first_pod_ms.push(millis(start.elapsed()));
        minictl("", &format!("down {name}"))?;
        ran?;
    }

    let mut no_nodes_ms = Vec::new();
    for _ in 0..RUNS {
        let start = Instant::now();
        minictl("", &format!("up --no-nodes --name {name}"))?;
        no_nodes_ms.push(millis(start.elapsed()));
        minictl("", &format!("down {name}"))?;
    }

    print_measurement("no_nodes_ready_ms", percentile(&mut no_nodes_ms, 50));
    print_measurement("ready_ms", percentile(&mut ready_ms, 50));
    print_measurement("first_pod_ms", percentile(&mut first_pod_ms, 50));
    print_measurement("first_pod_max_ms", percentile(&mut first_pod_ms, 100));
    Ok(())
}

fn minictl(server: &str, words: &str) -> Result<String, String> {
    let output = Command::new(bin_dir().join("minictl")).args(words.split(' ')).env("MINIPOD_SERVER", server).output();
    let output = output.map_err(|error| format!("start minictl: {error}"))?;
    if output.status.success() {
        Ok(text(&output.stdout))
    } else {
        Err(format!("minictl {words}: {}", text(&output.stderr)))
    }
}
