//! The messages of the device plugin protocol v1beta1, with the fields that the agent uses. The protocol has a list of
//! containers in some messages, but like the kubelet the agent always sends exactly one.

use std::collections::BTreeMap;

use prost::Message;

/// The version of the protocol.
pub const VERSION: &str = "v1beta1";
/// The socket directory, as plugins see it.
pub const SOCKET_DIR: &str = "/var/lib/kubelet/device-plugins";
/// The socket at which plugins register.
pub const REGISTRATION_SOCKET: &str = "kubelet.sock";
/// The health value of an allocatable device.
pub const HEALTHY: &str = "Healthy";

/// A plugin's registration request.
#[derive(Clone, PartialEq, Message)]
pub struct RegisterRequest {
    /// The version of the protocol.
    #[prost(string, tag = "1")]
    pub version: String,
    /// The name of the plugin's socket in [`SOCKET_DIR`].
    #[prost(string, tag = "2")]
    pub endpoint: String,
    /// The extended resource, such as `example.com/gpu`.
    #[prost(string, tag = "3")]
    pub resource_name: String,
}

/// The optional calls that a plugin opts in to.
#[derive(Clone, PartialEq, Message)]
pub struct Options {
    /// `PreStartContainer` before each start of a container.
    #[prost(bool, tag = "1")]
    pub pre_start_required: bool,
    /// `GetPreferredAllocation` before each allocation.
    #[prost(bool, tag = "2")]
    pub get_preferred_allocation_available: bool,
}

/// A message of `ListAndWatch`.
#[derive(Clone, PartialEq, Message)]
pub struct DeviceList {
    /// All devices of the plugin.
    #[prost(message, repeated, tag = "1")]
    pub devices: Vec<Device>,
}

/// A unit of a resource.
#[derive(Clone, PartialEq, Message)]
pub struct Device {
    /// The device's id within the plugin.
    #[prost(string, tag = "1")]
    pub id: String,
    /// [`HEALTHY`], or anything else.
    #[prost(string, tag = "2")]
    pub health: String,
}

/// The devices of one container. This is the request of `PreStartContainer`.
#[derive(Clone, PartialEq, Message)]
pub struct DeviceIds {
    /// The ids.
    #[prost(string, repeated, tag = "1")]
    pub ids: Vec<String>,
}

/// The request of `Allocate`, and the response of `GetPreferredAllocation`.
#[derive(Clone, PartialEq, Message)]
pub struct DevicesOfContainers {
    /// The devices of each container.
    #[prost(message, repeated, tag = "1")]
    pub containers: Vec<DeviceIds>,
}

/// The request of `GetPreferredAllocation`.
#[derive(Clone, PartialEq, Message)]
pub struct PreferenceRequest {
    /// The choice for each container.
    #[prost(message, repeated, tag = "1")]
    pub containers: Vec<Choice>,
}

/// The devices among which a plugin may choose.
#[derive(Clone, PartialEq, Message)]
pub struct Choice {
    /// All available devices.
    #[prost(string, repeated, tag = "1")]
    pub available: Vec<String>,
    /// The devices that must be included.
    #[prost(string, repeated, tag = "2")]
    pub must_include: Vec<String>,
    /// The number of devices to allocate.
    #[prost(int32, tag = "3")]
    pub size: i32,
}

/// The response of `Allocate`.
#[derive(Clone, PartialEq, Message)]
pub struct AllocateResponse {
    /// The response for each container.
    #[prost(message, repeated, tag = "1")]
    pub containers: Vec<ContainerResponse>,
}

/// What a container needs in order to use its devices.
#[derive(Clone, PartialEq, Message)]
pub struct ContainerResponse {
    /// Environment variables.
    #[prost(btree_map = "string, string", tag = "1")]
    pub envs: BTreeMap<String, String>,
    /// Host files and directories to mount.
    #[prost(message, repeated, tag = "2")]
    pub mounts: Vec<Mount>,
    /// Host device files.
    #[prost(message, repeated, tag = "3")]
    pub devices: Vec<DeviceSpec>,
    /// Annotations for the runtime. Those with the prefix `cdi.k8s.io/` refer to CDI devices.
    #[prost(btree_map = "string, string", tag = "4")]
    pub annotations: BTreeMap<String, String>,
    /// Devices that a CDI spec describes.
    #[prost(message, repeated, tag = "5")]
    pub cdi_devices: Vec<CdiDevice>,
}

/// A bind mount.
#[derive(Clone, PartialEq, Message)]
pub struct Mount {
    /// The target.
    #[prost(string, tag = "1")]
    pub container_path: String,
    /// The source.
    #[prost(string, tag = "2")]
    pub host_path: String,
    /// Whether the container may only read it.
    #[prost(bool, tag = "3")]
    pub read_only: bool,
}

/// A device file.
#[derive(Clone, PartialEq, Message)]
pub struct DeviceSpec {
    /// Its path in the container.
    #[prost(string, tag = "1")]
    pub container_path: String,
    /// Its path on the node.
    #[prost(string, tag = "2")]
    pub host_path: String,
    /// Some of the letters `rwm`.
    #[prost(string, tag = "3")]
    pub permissions: String,
}

/// A reference to a CDI spec.
#[derive(Clone, PartialEq, Message)]
pub struct CdiDevice {
    /// `VENDOR/CLASS=NAME`.
    #[prost(string, tag = "1")]
    pub name: String,
}
