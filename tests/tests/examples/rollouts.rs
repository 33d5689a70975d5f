//! Runs the commands in the comments of `release-collector.yaml` and `release-proxy.yaml`, the examples of rolling out
//! injected sidecars.

use std::collections::BTreeMap;

use minipod_client::Query;
use minipod_proto::Resource;
use minipod_proto::v1::Pod;
use minipod_tests::cluster::{Cluster, example};
use minipod_tests::{kernel, wait};

use super::{NODES, status};
use crate::manual::shell::Shell;

/// The process id, the start time and the restart count of each app in the namespace `blog`, by the pod's name.
pub async fn apps(cluster: &Cluster) -> BTreeMap<String, (u32, u64, i32)> {
    let pods = cluster.client().list::<Pod>(&Query::namespace("blog")).await.expect("a list").items;
    let app_of = |pod: &Pod| {
        let process = kernel::containers(pod.uid()).remove("app").expect("the app runs");
        (pod.name().to_owned(), (process.pid, process.start_ticks, status(pod, "app").restart_count))
    };
    pods.iter().map(app_of).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_collector_and_a_proxy_are_updated_without_disrupting_apps() {
    let cluster = Cluster::start(&NODES).await;
    let shell = Shell::new(&cluster);
    let until_logged = |arguments: &str, part: &str| {
        wait::blocking(&format!("{part:?} in the log of {arguments}"), || {
            let log = shell.run(&format!("minictl -n blog logs {arguments}"))?;
            if log.contains(part) { Ok(log) } else { Err(log) }
        })
    };
    let manifests = example("release-collector.yaml") + &example("release-proxy.yaml");
    let mut before = BTreeMap::new();
    for command in manifests.lines().filter_map(|line| line.strip_prefix("#   ")) {
        if command.contains("patch sidecar logs") {
            until_logged("visitor -c collector", "1 requests");
            before = apps(&cluster).await;
        } else if command.contains("patch sidecar proxy") {
            until_logged("visitor -c app", "proxy version 1");
        }
        shell.output_of(command);
    }

    let counts = until_logged("visitor -c app", "proxy version 2");
    assert!(counts.lines().all(|line| line.contains(" requests, 0 failed, 0 restarts of blog-")), "{counts}");
    assert_eq!(before.len(), 3, "{before:?}");
    assert_eq!(apps(&cluster).await, before);
    for pod in before.keys() {
        until_logged(&format!("{pod} -c collector"), "collector version 2");
    }

    let collected = until_logged("visitor -c collector --previous", "collector version 1")
        + &until_logged("visitor -c collector", "proxy version 2");
    let numbers: Vec<usize> = collected.lines().filter_map(|line| line.split_once(' ')?.0.parse().ok()).collect();
    assert!(numbers.iter().copied().eq(1..=numbers.len()), "the two versions collect each line once: {collected}");
    cluster.local.stop().expect("taken down");
}
