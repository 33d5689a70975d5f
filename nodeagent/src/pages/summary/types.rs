//! The JSON of the kubelet's summary, `stats/v1alpha1`.

use minipod_proto::v1::Time;
use serde::Serialize;

use crate::node::machine::FileSystem;
use crate::stats::disks::ClaimName;

#[derive(Serialize)]
pub(super) struct Summary {
    pub node: Node,
    pub pods: Vec<Pod>,
}

#[derive(Serialize, Default)]
#[serde(rename_all = "camelCase")]
pub(super) struct Node {
    pub node_name: String,
    pub system_containers: Vec<Container>,
    #[serde(flatten)]
    pub cgroup: Cgroup,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub network: Option<Network>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fs: Option<Fs>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub runtime: Option<Runtime>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rlimit: Option<Rlimit>,
}

#[derive(Serialize, Default)]
pub(super) struct Pod {
    #[serde(rename = "podRef")]
    pub pod_ref: PodReference,
    pub containers: Vec<Container>,
    #[serde(flatten)]
    pub cgroup: Cgroup,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub network: Option<Network>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub volume: Vec<Volume>,
    #[serde(rename = "ephemeral-storage", skip_serializing_if = "Option::is_none")]
    pub ephemeral_storage: Option<Fs>,
}

#[derive(Serialize, Default)]
pub(super) struct PodReference {
    pub name: String,
    pub namespace: String,
    pub uid: String,
}

#[derive(Serialize, Default)]
pub(super) struct Container {
    pub name: String,
    #[serde(flatten)]
    pub cgroup: Cgroup,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rootfs: Option<Fs>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub logs: Option<Fs>,
}

/// The fields that the node, a pod and a container have in common.
#[derive(Serialize, Default)]
#[serde(rename_all = "camelCase")]
pub(super) struct Cgroup {
    pub start_time: Time,
    pub cpu: Cpu,
    pub memory: Memory,
    pub swap: Swap,
}

#[derive(Serialize, Default)]
#[serde(rename_all = "camelCase")]
pub(super) struct Cpu {
    pub time: Time,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub usage_nano_cores: Option<u64>,
    pub usage_core_nano_seconds: u64,
}

#[derive(Serialize, Default)]
#[serde(rename_all = "camelCase")]
pub(super) struct Memory {
    pub time: Time,
    /// Set only if there is a memory limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub available_bytes: Option<u64>,
    pub usage_bytes: u64,
    pub working_set_bytes: u64,
    pub rss_bytes: u64,
    pub page_faults: u64,
    pub major_page_faults: u64,
}

#[derive(Serialize, Default)]
#[serde(rename_all = "camelCase")]
pub(super) struct Swap {
    pub time: Time,
    pub swap_usage_bytes: u64,
}

#[derive(Serialize)]
pub(super) struct Network {
    pub time: Time,
    #[serde(flatten)]
    pub default: Interface,
    pub interfaces: Vec<Interface>,
}

#[derive(Serialize, Clone)]
#[serde(rename_all = "camelCase")]
pub(super) struct Interface {
    pub name: String,
    pub rx_bytes: u64,
    pub rx_errors: u64,
    pub tx_bytes: u64,
    pub tx_errors: u64,
}

#[derive(Serialize)]
pub(super) struct Fs {
    pub time: Time,
    #[serde(flatten)]
    pub figures: FileSystem,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Volume {
    pub name: String,
    #[serde(flatten)]
    pub fs: Fs,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pvc_ref: Option<ClaimName>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Runtime {
    pub image_fs: Fs,
}

#[derive(Serialize)]
pub(super) struct Rlimit {
    pub time: Time,
    pub maxpid: u64,
    pub curproc: u64,
}
