//! Messages from the node agent to the pod supervisor (shim) that describe a container's devices, and the hooks that
//! prepare its root file system for them.

use prost::Message;

/// A character or block device that a container may open without being privileged.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Device {
    /// The device file on the node, or a link to it.
    #[prost(string, tag = "1")]
    pub host_path: String,
    /// The absolute path in the container.
    #[prost(string, tag = "2")]
    pub container_path: String,
    /// A subset of `rwm`; empty means all. Without `w`, every user of the container can read the device and none can
    /// write to it. The other letters change nothing: a container can always read its devices, and can never open a
    /// device file that it created itself.
    #[prost(string, tag = "3")]
    pub permissions: String,
    /// The permission bits of the file in the container. If absent, those of `host_path`.
    #[prost(uint32, optional, tag = "4")]
    pub mode: Option<u32>,
    /// The owner of the file, as the container sees it. If absent, that of `host_path`.
    #[prost(uint32, optional, tag = "5")]
    pub uid: Option<u32>,
    /// The group of the file, as the container sees it. If absent, that of `host_path`.
    #[prost(uint32, optional, tag = "6")]
    pub gid: Option<u32>,
    /// If set, identifies the device, and `host_path` need not exist.
    #[prost(message, optional, tag = "7")]
    pub number: Option<DeviceNumber>,
}

impl Device {
    /// Whether the container may write to the device.
    #[must_use]
    pub fn is_writable(&self) -> bool {
        self.permissions.is_empty() || self.permissions.contains('w')
    }
}

/// A device's type, and its major and minor numbers.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct DeviceNumber {
    /// Whether it is a block device. Otherwise it is a character device.
    #[prost(bool, tag = "1")]
    pub is_block: bool,
    /// The major number, which identifies the driver.
    #[prost(uint32, tag = "2")]
    pub major: u32,
    /// The minor number, which identifies the device within the driver.
    #[prost(uint32, tag = "3")]
    pub minor: u32,
}

/// A host binary that runs as root in the container's namespaces, when the container's mounts exist below
/// [`super::Rootfs::target`]. The OCI runtime specification calls it a `createContainer` hook.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Hook {
    /// The absolute path of the binary on the host.
    #[prost(string, tag = "1")]
    pub path: String,
    /// The arguments, including `argv[0]`.
    #[prost(string, repeated, tag = "2")]
    pub args: Vec<String>,
    /// The whole environment, as `NAME=value`.
    #[prost(string, repeated, tag = "3")]
    pub env: Vec<String>,
    /// The hook's standard input.
    #[prost(string, tag = "4")]
    pub input: String,
    /// The time after which the hook is killed and the start fails. All hooks together are limited to 20 s.
    #[prost(uint64, optional, tag = "5")]
    pub timeout_ms: Option<u64>,
}
