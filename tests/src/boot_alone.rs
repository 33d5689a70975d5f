//! Reboots the nodes of a local cluster while its API servers are down.

use std::fs;
use std::path::PathBuf;

use minipod_proto::boot_record::{LocalStatus, STATUS_FILE};
use minipod_proto::v1::Pod;
use minipod_proto::{Phase, Resource};

use crate::cluster::Cluster;
use crate::wait;

/// The boot record of the node with this index.
#[must_use]
pub fn record_dir(cluster: &Cluster, node: usize) -> PathBuf {
    cluster.local.names().node_data_dir(node).join("boot-record")
}

/// Waits until the node has this many pods, and its boot record has them as they are.
pub async fn until_recorded(cluster: &Cluster, node: usize, count: usize) {
    let name = &cluster.local.options().nodes[node].name;
    wait::until("the boot record", || async {
        let listed = cluster.client().list::<Pod>(&minipod_client::Query::namespace("")).await;
        let mut pods = listed.map_err(|error| error.to_string())?.items;
        pods.retain(|pod| pod.node_name() == Some(name) && !pod.is_terminal());

        let is_recorded = |pod: &Pod| {
            let file = fs::read(record_dir(cluster, node).join(format!("pod_{}", pod.uid()))).unwrap_or_default();
            let content = String::from_utf8_lossy(&file);
            pod.phase() == Phase::Running && !file.is_empty() && !content.contains("had not started")
        };
        match pods.iter().find(|pod| !is_recorded(pod)) {
            Some(missing) => Err(format!("it lacks pod {}", missing.name())),
            None if pods.len() != count => Err(format!("the node has {} pods", pods.len())),
            None => Ok(()),
        }
    })
    .await;
}

/// What a node says about its pods while it has no API server.
///
/// # Errors
/// While it says nothing.
pub fn local_status(cluster: &Cluster, node: usize) -> Result<LocalStatus, String> {
    let file = fs::read(cluster.local.names().node_run_dir(node).join(STATUS_FILE));
    serde_json::from_slice(&file.map_err(|error| error.to_string())?).map_err(|error| error.to_string())
}

fn servers(cluster: &mut Cluster) -> Vec<String> {
    cluster.local.daemons().map(|(name, _)| name.clone()).filter(|name| name.starts_with("apiserver")).collect()
}

/// Kills all API servers.
pub fn kill_servers(cluster: &mut Cluster) {
    for name in servers(cluster) {
        cluster.local.daemon(&name).into_iter().for_each(|server| server.kill());
    }
}

/// # Panics
/// When one does not start.
pub fn restart_servers(cluster: &mut Cluster) {
    for name in servers(cluster) {
        cluster.local.restart(&name).expect("the server starts");
    }
}

/// Cuts a node's power, and switches it on again.
///
/// # Panics
/// When that fails.
pub fn reboot(cluster: &mut Cluster, node: &str) {
    cluster.local.power_off(node).expect("switched off");
    cluster.local.restart(node).expect("switched on");
}
