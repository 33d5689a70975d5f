//! Describes this node for the API server: the Node object with its resources and conditions.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::Path;

use minipod_proto::conditions::{INSUFFICIENT_INODES, OVERCOMMITTED};
use minipod_proto::encryption::NETWORK_UNAVAILABLE;
use minipod_proto::node_loss::SHUTDOWN;
use minipod_proto::quantity::Quantity;
use minipod_proto::v1::{
    ContainerImage, Node, NodeAddress, NodeCondition, NodeSpec, NodeStatus, ObjectMeta, Taint, UnreachablePeers,
};

use super::capacity::NodeCgroup;
use super::machine::{FileSystem, Machine};
use super::pressure::eviction::{PressureConditions, Resource};
use super::pressure::reports::{ResourceReports, Shortage};
use crate::api::cluster::NotReadyReason;
use crate::api::time;
use crate::image::ImageRecord;
use crate::net::Reachability;

/// Maximum number of images that a node lists (Kubernetes' default).
const MAX_LISTED_IMAGES: usize = 50;

/// The message of a pressure condition during `--eviction-pressure-transition-period`.
const SHORTAGE_OVER: &str = "the shortage is over, and pods are admitted again in a few minutes unless it returns";

/// The properties of the machine that change. The agent measures them for each status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NodeMeasurements<'a> {
    /// Memory that is available without swapping.
    pub memory_available_bytes: u64,
    /// Free part of the data directory's file system, in percent.
    pub disk_free_percent: u64,
    /// Free part of the process and thread ids, in percent, rounded down to a multiple of ten.
    pub pids_free_percent: u64,
    /// Whether the pod network works: the agent knows its address range, and the bridge exists.
    pub network_ready: bool,
    /// Whether pods of other nodes can be reached, or why there is no pod network.
    pub reachability: &'a Reachability,
    /// The resources under pressure, according to the eviction thresholds.
    pub pressure_conditions: PressureConditions,
    /// The details of the shortages.
    pub reports: Option<&'a ResourceReports>,
    /// Why the node does not follow the API server's datastore; `None` if it does.
    pub datastore_mismatch: Option<&'a NotReadyReason>,
    /// The problems that keep the node from doing its work; `None` if it has none.
    pub not_ready_reason: Option<&'a NotReadyReason>,
    /// Whether the machine is shutting down.
    pub is_shutting_down: bool,
}

impl<'a> NodeMeasurements<'a> {
    /// Measures the current values. Leaves `reports`, `datastore_mismatch` and `not_ready_reason` empty, and
    /// `is_shutting_down` false.
    #[must_use]
    pub fn now(
        data_dir: &Path,
        (network_ready, reachability): (bool, &'a Reachability),
        pressure_conditions: PressureConditions,
    ) -> Self {
        let disk = FileSystem::of(data_dir).unwrap_or_default();
        let cgroup = NodeCgroup::detect();

        Self {
            memory_available_bytes: cgroup.memory().available,
            disk_free_percent: disk.available_bytes * 100 / disk.capacity_bytes.max(1),
            pids_free_percent: cgroup.tasks().map_or(100, |tasks| tasks.available * 10 / tasks.capacity.max(1) * 10),
            network_ready,
            reachability,
            pressure_conditions,
            reports: None,
            datastore_mismatch: None,
            not_ready_reason: None,
            is_shutting_down: false,
        }
    }
}

/// The node's status. A condition whose status is the same as in `previous` keeps its transition time.
#[must_use]
pub fn node_status(
    machine: &Machine,
    node_ip: IpAddr,
    measured: NodeMeasurements<'_>,
    images: &[ImageRecord],
    (previous, now_wall_ms): (Option<&NodeStatus>, u64),
) -> NodeStatus {
    let text = |map: &BTreeMap<String, Quantity>| map.iter().map(|(name, q)| (name.clone(), q.to_string())).collect();
    let address = |kind: &str, address: String| NodeAddress { r#type: kind.to_owned(), address };
    NodeStatus {
        capacity: text(&machine.capacity()),
        allocatable: text(&machine.allocatable()),
        unreachable_peers: unreachable_peers(measured.reachability),
        conditions: conditions(measured, previous, now_wall_ms),
        addresses: vec![address("InternalIP", node_ip.to_string()), address("Hostname", machine.hostname.clone())],
        node_info: Some(machine.info.clone()),
        images: images
            .iter()
            .take(MAX_LISTED_IMAGES)
            .map(|image| ContainerImage {
                names: image.references(),
                size_bytes: i64::try_from(image.size_bytes).unwrap_or(i64::MAX),
            })
            .collect(),
        ..NodeStatus::default()
    }
}

fn unreachable_peers(reachability: &Reachability) -> Option<Box<UnreachablePeers>> {
    /// Every node reports such a list, so unlimited lists would grow quadratically with the cluster.
    const MAX_LISTED_PEERS: usize = 32;

    let Reachability::Broken { peers, .. } = reachability else { return None };
    let nodes = peers.iter().take(MAX_LISTED_PEERS).cloned().collect();
    let count = i32::try_from(peers.len()).unwrap_or(i32::MAX);

    (count > 0).then(|| Box::new(UnreachablePeers { nodes, count }))
}

fn conditions(measured: NodeMeasurements<'_>, previous: Option<&NodeStatus>, now_wall_ms: u64) -> Vec<NodeCondition> {
    let PressureConditions { memory: low_memory, disk: low_disk, pids: low_pids } = measured.pressure_conditions;
    let memory = format!("{} MiB of memory available", measured.memory_available_bytes >> 20);
    let disk = format!("{} % of the disk free", measured.disk_free_percent);
    let not_ready = match (measured.network_ready, measured.reachability) {
        // The Node object keeps this message while the machine is off, so the text covers both states.
        _ if measured.is_shutting_down => Some((SHUTDOWN, "the machine is shutting down or has shut down".to_owned())),
        _ if measured.datastore_mismatch.is_some() => {
            measured.datastore_mismatch.map(|mismatch| (mismatch.reason, mismatch.message.clone()))
        }
        (true, _) => measured
            .not_ready_reason
            .map(|not_ready_reason| (not_ready_reason.reason, not_ready_reason.message.clone())),
        (false, Reachability::Broken { why, .. }) => Some(("NetworkNotReady", why.clone())),
        (false, _) => Some(("NetworkNotReady", "the pod network is not set up".to_owned())),
    };
    let is_ready = not_ready.is_none();
    let ready = not_ready.unwrap_or_else(|| ("AgentReady", "the agent is posting ready status".to_owned()));
    let status_text = |is_true: bool| if is_true { "True" } else { "False" };
    let pids = format!("{} % of the process ids free", measured.pids_free_percent);
    let shortage = |resource| measured.reports.and_then(|reports| reports.shortage(resource));
    let pressure = |kind, resource, is_low: bool, [low, enough]: [&'static str; 2], message| {
        if is_low {
            (kind, "True", low, shortage(resource).map_or_else(|| SHORTAGE_OVER.to_owned(), Shortage::message))
        } else {
            (kind, "False", enough, message)
        }
    };
    let lacks_inodes = shortage(Resource::Disk).is_some_and(Shortage::lacks_inodes);
    let disk_reason = if lacks_inodes { INSUFFICIENT_INODES } else { "NodeHasDiskPressure" };
    let overcommit = measured.reports.and_then(|reports| reports.overcommit.clone());
    let overcommit = overcommit.map(|message| (OVERCOMMITTED, "True", "PodsExceedAllocatable", message));

    let memory_reasons = ["NodeHasInsufficientMemory", "NodeHasSufficientMemory"];
    let entries = [
        pressure("MemoryPressure", Resource::Memory, low_memory, memory_reasons, memory),
        pressure("DiskPressure", Resource::Disk, low_disk, [disk_reason, "NodeHasNoDiskPressure"], disk),
        pressure("PIDPressure", Resource::Pids, low_pids, ["NodeHasInsufficientPID", "NodeHasSufficientPID"], pids),
        match measured.reachability {
            Reachability::Unknown => {
                let message = "no other node has answered over the pod network yet".to_owned();
                (NETWORK_UNAVAILABLE, "Unknown", "NoAnswerYet", message)
            }
            Reachability::Complete => {
                (NETWORK_UNAVAILABLE, "False", "RouteCreated", "pods of other nodes can be reached".to_owned())
            }
            Reachability::Broken { why, .. } => (NETWORK_UNAVAILABLE, "True", "NoRouteCreated", why.clone()),
        },
        ("Ready", status_text(is_ready), ready.0, ready.1),
    ];

    let condition = |(kind, status, reason, message): (&str, &str, &str, String)| {
        let before = previous
            .iter()
            .flat_map(|previous| &previous.conditions)
            .find(|before| before.r#type == kind && before.status == status);
        NodeCondition {
            r#type: kind.to_owned(),
            status: status.to_owned(),
            last_heartbeat_time: Some(time(now_wall_ms)),
            last_transition_time: before.and_then(|b| b.last_transition_time).or_else(|| Some(time(now_wall_ms))),
            reason: reason.to_owned(),
            message,
        }
    };
    overcommit.into_iter().chain(entries).map(condition).collect()
}

/// The Node object to register. `labels` and `taints` come from the agent's flags.
#[must_use]
pub fn node_object(name: &str, labels: &[(String, String)], taints: &[Taint], status: NodeStatus) -> Node {
    let mut all: BTreeMap<String, String> = BTreeMap::from([
        ("kubernetes.io/hostname".to_owned(), name.to_owned()),
        ("kubernetes.io/os".to_owned(), "linux".to_owned()),
        ("kubernetes.io/arch".to_owned(), status.node_info.as_ref().map_or("", |i| i.architecture.as_str()).to_owned()),
    ]);
    all.extend(labels.iter().cloned());
    Node {
        api_version: "v1".to_owned(),
        kind: "Node".to_owned(),
        metadata: Some(ObjectMeta { name: name.to_owned(), labels: all, ..ObjectMeta::default() }),
        spec: Some(NodeSpec { taints: taints.to_vec(), ..NodeSpec::default() }),
        status: Some(status),
    }
}

/// Whether the two statuses differ in more than their times and measured values. Only then does the agent send the new
/// status.
#[must_use]
pub fn differs(old: &NodeStatus, new: &NodeStatus) -> bool {
    let without_measurements = |status: &NodeStatus| {
        let mut status = status.clone();
        for condition in &mut status.conditions {
            condition.last_heartbeat_time = None;
            // Without pressure, the messages of the pressure conditions have values that change all the time.
            if condition.status == "False" && ![NETWORK_UNAVAILABLE, "Ready"].contains(&condition.r#type.as_str()) {
                condition.message.clear();
            }
        }
        status
    };
    without_measurements(old) != without_measurements(new)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_node_status_describes_the_host() {
        let specified = BTreeMap::from([("memory".to_owned(), "1.25Gi".parse().expect("a quantity"))]);
        let machine = Machine::read(Path::new("/tmp"), specified);
        let measured =
            NodeMeasurements::now(Path::new("/tmp"), (true, &Reachability::Complete), PressureConditions::default());
        let status = node_status(&machine, "192.0.2.1".parse().expect("ip"), measured, &[], (None, 5_000));
        assert_eq!(status.allocatable["memory"], "1280Mi");
        assert!(machine.memory_bytes() > 0);

        let tasks = NodeCgroup::detect().tasks().expect("counted");
        assert!(0 < tasks.available && tasks.available < tasks.capacity, "{tasks:?}");
        let info = status.node_info.as_ref().expect("info");
        assert!(!info.boot_id.is_empty() && !info.kernel_version.is_empty() && !info.os_image.is_empty());

        let ready = status.conditions.iter().find(|condition| condition.r#type == "Ready").expect("Ready");
        assert_eq!((ready.status.as_str(), ready.last_transition_time), ("True", Some(time(5_000))));
        let later = node_status(&machine, "192.0.2.1".parse().expect("ip"), measured, &[], (Some(&status), 9_000));
        assert!(!differs(&status, &later));

        let down = NodeMeasurements { network_ready: false, ..measured };
        let down = node_status(&machine, "192.0.2.1".parse().expect("ip"), down, &[], (Some(&later), 9_000));
        assert!(differs(&later, &down));

        let cut = |why: &str| Reachability::broken_locally(why.to_owned());
        let no_bridge = cut("set up the pod network: no bridge");
        let broken = NodeMeasurements { network_ready: false, reachability: &no_bridge, ..measured };
        let broken = node_status(&machine, "192.0.2.1".parse().expect("ip"), broken, &[], (Some(&later), 9_000));
        let condition = broken.conditions.iter().find(|condition| condition.r#type == "Ready").expect("Ready");
        assert_eq!(
            (condition.status.as_str(), condition.message.as_str()),
            ("False", "set up the pod network: no bridge")
        );

        let no_way = cut("no way");
        let to_two = cut("no way to two");
        let cut_off = NodeMeasurements { reachability: &no_way, ..measured };
        let cut_off = node_status(&machine, "192.0.2.1".parse().expect("ip"), cut_off, &[], (Some(&later), 9_000));
        let condition =
            cut_off.conditions.iter().find(|condition| condition.r#type == "NetworkUnavailable").expect("told");
        assert_eq!((condition.status.as_str(), condition.message.as_str()), ("True", "no way"));

        let from_more = NodeMeasurements { reachability: &to_two, ..measured };
        let from_more = node_status(&machine, "192.0.2.1".parse().expect("ip"), from_more, &[], (Some(&later), 9_000));
        assert!(differs(&cut_off, &from_more));

        for (reachability, other_cluster, network, is_ready) in [
            (&Reachability::Unknown, "", "Unknown", "True"),
            (&Reachability::Complete, "", "False", "True"),
            (&Reachability::Complete, "pods of another cluster", "False", "False"),
        ] {
            let mismatch = NotReadyReason { reason: "OtherCluster", message: other_cluster.to_owned() };
            let datastore_mismatch = (!other_cluster.is_empty()).then_some(&mismatch);
            let now = NodeMeasurements { reachability, datastore_mismatch, ..measured };
            let now = node_status(&machine, "192.0.2.1".parse().expect("ip"), now, &[], (None, 9_000));
            let condition = ["NetworkUnavailable", "Ready"].map(|kind| {
                let found = now.conditions.iter().find(|condition| condition.r#type == kind).expect("told");
                (found.status.as_str(), found.message.as_str())
            });
            assert_eq!((condition[0].0, condition[1].0), (network, is_ready), "{reachability:?} {other_cluster}");
            assert!(condition[1].1.contains(other_cluster), "{condition:?}");
        }

        let lacking = ["no nft", "no nft; no names"].map(|message| {
            let not_ready_reason = NotReadyReason { reason: "PacketRulesFailed", message: message.to_owned() };
            let now = NodeMeasurements { not_ready_reason: Some(&not_ready_reason), ..measured };
            node_status(&machine, "192.0.2.1".parse().expect("ip"), now, &[], (Some(&later), 9_000))
        });
        let ready = lacking[0].conditions.iter().find(|condition| condition.r#type == "Ready").expect("Ready");
        assert_eq!([&ready.status, &ready.reason, &ready.message], ["False", "PacketRulesFailed", "no nft"]);
        assert!(differs(&lacking[0], &lacking[1]));

        let pressure_conditions = NodeMeasurements {
            pressure_conditions: PressureConditions { memory: true, ..PressureConditions::default() },
            ..measured
        };
        let pressure_conditions =
            node_status(&machine, "192.0.2.1".parse().expect("ip"), pressure_conditions, &[], (Some(&later), 9_000));
        let condition =
            pressure_conditions.conditions.iter().find(|condition| condition.r#type == "MemoryPressure").expect("told");
        assert_eq!((condition.status.as_str(), condition.last_transition_time), ("True", Some(time(9_000))));
    }
}
