//! The errors of the pod network.

use std::io;

use minipod_fs::FileError;

/// Why an operation on the pod network failed.
#[derive(Debug, thiserror::Error)]
pub enum NetError {
    /// The kernel refused a netlink request.
    #[error("{operation} {object}")]
    Netlink {
        /// The operation, such as `create link`.
        operation: &'static str,
        /// The object of the operation, such as a link's name.
        object: String,
        /// The kernel's error.
        #[source]
        source: io::Error,
    },
    /// The kernel does not support a link type. The field is the name of the missing module.
    #[error(
        "the kernel lacks the module {0}: install it (linux-modules-extra-raspi has it for Ubuntu on a Raspberry Pi), \
         or reboot if the kernel was upgraded"
    )]
    MissingModule(&'static str),
    /// A file operation on the records of addresses and ports failed.
    #[error(transparent)]
    Io(#[from] FileError),
    /// A string is not a usable CIDR. The fields are the string and the reason.
    #[error("pod CIDR {0:?}: {1}")]
    BadCidr(String, &'static str),
    /// No address is left for another pod.
    #[error("no free address in {cidr}: all {size} are taken")]
    Exhausted {
        /// The node's pod CIDR.
        cidr: String,
        /// How many addresses it has for pods.
        size: u32,
    },
    /// The node's ports cannot be forwarded.
    #[error("forward ports of the node (hostPort) with nft")]
    Ports(#[source] io::Error),
    /// The firewall rules cannot be created.
    #[error("create firewall rules with nft")]
    Rules(#[source] io::Error),
    /// The agent cannot probe whether the other nodes are reachable.
    #[error("ask other nodes for an answer (ICMP)")]
    Probe(#[source] io::Error),
    /// The agent cannot send or receive probes in its namespace on the bridge.
    #[error("probe from the pod network")]
    PodProbe(#[source] io::Error),
    /// The pods of some nodes cannot be reached.
    #[error("no way to the pods of {nodes} other nodes: {which}")]
    Unreachable {
        /// The number of these nodes.
        nodes: usize,
        /// The first few of these nodes, each with its pod CIDR, its address and the reason.
        which: String,
    },
    /// The name of the bridge is not valid for a link.
    #[error("bridge name {0:?}: expected 1 to 15 letters, digits, '-', '_' or '.'")]
    BadBridge(String),
    /// The pod's uid cannot be a file name.
    #[error("pod uid {0:?} is not usable as a file name")]
    BadUid(String),
}
