//! Node objects and pod statuses for simulated nodes. They have the fields that a real agent fills in.

use std::collections::BTreeMap;
use std::sync::LazyLock;
use std::time::SystemTime;

use minipod_proto::v1::{
    ContainerImage, ContainerState, ContainerStateRunning, ContainerStateWaiting, ContainerStatus, ContainerUser,
    HostIp, LinuxContainerUser, Node, NodeAddress, NodeStatus, NodeSystemInfo, ObjectMeta, PodIp, PodStatus,
    ResourceRequirements, Time,
};
use prost::Message;

use crate::e2e::load::{ALLOCATABLE, node_name};

/// Number of images that a node lists in its status.
const IMAGES: usize = 5;
/// The image and the resources of the benchmark's pods, see [`crate::e2e::workload::PodShape::Default`].
const IMAGE: &str = "minipod.local/pause:3.2";
const RESOURCES: [(&str, &str); 2] = [("cpu", "100m"), ("memory", "500Mi")];

fn now() -> Time {
    let since_1970 = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    Time::from_unix_ms(i64::try_from(since_1970.as_millis()).unwrap_or(0))
}

fn map(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

/// The address of a node. Nobody connects to it.
fn address(node: usize) -> String {
    format!("198.18.{}.{}", node / 250, node % 250 + 1)
}

/// The Node object with which a node registers.
pub fn node(index: usize) -> Node {
    let name = node_name(index);
    let id = format!("{index:032x}");
    let node_address = |kind: &str, address| NodeAddress { r#type: kind.to_owned(), address };
    let image = |number| ContainerImage {
        names: vec![format!("example.com/app-{number}:1.0"), format!("example.com/app-{number}@sha256:{number:064x}")],
        size_bytes: 100 << 20,
    };
    let mut status = NodeStatus {
        levels: Some(crate::hollow::LEVELS),
        capacity: map(&ALLOCATABLE),
        allocatable: map(&ALLOCATABLE),
        addresses: vec![node_address("InternalIP", address(index)), node_address("Hostname", name.clone())],
        node_info: Some(NodeSystemInfo {
            machine_id: id.clone(),
            system_uuid: id.clone(),
            boot_id: id,
            kernel_version: "6.1.0-28-amd64".to_owned(),
            os_image: "Debian GNU/Linux 12 (bookworm)".to_owned(),
            container_runtime_version: concat!("minipod://", env!("CARGO_PKG_VERSION")).to_owned(),
            operating_system: "linux".to_owned(),
            architecture: "amd64".to_owned(),
            ..NodeSystemInfo::default()
        }),
        images: (0..IMAGES).map(image).collect(),
        ..NodeStatus::default()
    };

    for (kind, value, reason, message) in [
        ("MemoryPressure", "False", "NodeHasSufficientMemory", "20480 MiB of memory available"),
        ("DiskPressure", "False", "NodeHasNoDiskPressure", "70 % of the disk free"),
        ("PIDPressure", "False", "NodeHasSufficientPID", "90 % of the process ids free"),
        ("NetworkUnavailable", "False", "RouteCreated", "pods of other nodes can be reached"),
        ("Ready", "True", "AgentReady", "the agent is posting ready status"),
    ] {
        status.set_condition(kind, value, reason, message, now());
    }

    let labels =
        map(&[("kubernetes.io/hostname", &name), ("kubernetes.io/os", "linux"), ("kubernetes.io/arch", "amd64")]);
    let metadata = Some(ObjectMeta { name, labels, ..ObjectMeta::default() });
    Node { metadata, status: Some(status), ..Node::default() }
}

/// The encoded status of the pod with the number `slot` on a node. `restarts` is `None` until its container runs.
///
/// The parts that all pods share are encoded only once, because the nodes share the cores with the API server. Protobuf
/// merges concatenated messages.
pub fn pod_status(uid: &str, (node, slot): (usize, usize), restarts: Option<i32>) -> Vec<u8> {
    static SHARED: LazyLock<[[Vec<u8>; 2]; 2]> = LazyLock::new(|| {
        let start = now();
        [false, true].map(|runs| [shared_status(runs, start).encode_to_vec(), shared_container(runs).encode_to_vec()])
    });
    let [shared_status, shared_container] = &SHARED[usize::from(restarts.is_some())];
    let host_ips = vec![HostIp { ip: address(node) }];
    let mut status = PodStatus { host_ip: address(node), host_ips, ..PodStatus::default() };
    let mut container = ContainerStatus::default();

    if let Some(restarts) = restarts {
        let running = Some(ContainerStateRunning { started_at: Some(now()) });
        container.state = Some(ContainerState { running, ..ContainerState::default() });
        container.restart_count = restarts;
        container.container_id = format!("minipod://{uid}/pause/{restarts}");
        status.pod_ip = format!("10.{}.{}.{}", node / 256, node % 256, slot + 2);
        status.pod_ips = vec![PodIp { ip: status.pod_ip.clone() }];
    }

    let container = [shared_container.as_slice(), &container.encode_to_vec()].concat();
    [shared_status.as_slice(), &status.encode_to_vec(), &WithContainer { container }.encode_to_vec()].concat()
}

/// The part of a `PodStatus` that has the status of one container.
#[derive(Message)]
struct WithContainer {
    #[prost(bytes = "vec", tag = "13")]
    container: Vec<u8>,
}

/// As with a real agent, the start time of a pod is the same in all its reports.
fn shared_status(runs: bool, start: Time) -> PodStatus {
    let phase = if runs { "Running" } else { "Pending" }.to_owned();
    let mut status = PodStatus { observed_generation: 1, phase, start_time: Some(start), ..PodStatus::default() };
    for kind in ["PodReadyToStartContainers", "Initialized", "Ready", "ContainersReady"] {
        status.set_condition(kind, if runs || kind == "Initialized" { "True" } else { "False" }, "", "", start);
    }
    status
}

fn shared_container(runs: bool) -> ContainerStatus {
    let mut container = ContainerStatus {
        name: "pause".to_owned(),
        image: IMAGE.to_owned(),
        ready: runs,
        started: Some(runs),
        allocated_resources: map(&RESOURCES),
        resources: Some(ResourceRequirements { limits: map(&RESOURCES), requests: map(&RESOURCES) }),
        ..ContainerStatus::default()
    };

    if runs {
        container.image_id = format!("{IMAGE}@sha256:{:064x}", 1);
        container.stop_signal = "SIGTERM".to_owned();
        let linux = Some(LinuxContainerUser { uid: Some(0), gid: Some(0), supplemental_groups: vec![0] });
        container.user = Some(ContainerUser { linux });
    } else {
        let waiting = Some(ContainerStateWaiting { reason: "ContainerCreating".to_owned(), message: String::new() });
        container.state = Some(ContainerState { waiting, ..ContainerState::default() });
    }

    container
}
