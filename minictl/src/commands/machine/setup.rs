//! The arguments of `minictl init` and `minictl join`.

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use minipod_identity::join::JoinToken;
use minipod_proto::Kind;
use minipod_proto::publishing::{POLICY_ALL, POLICY_REQUESTED};

use super::address::{self, Address};

/// The arguments of `minictl init`.
#[derive(Debug, Args)]
pub struct InitArgs {
    /// The options that describe this machine.
    #[command(flatten)]
    pub machine: MachineArgs,
    /// Start only the control plane (API server and scheduler), and run no pods on this machine.
    #[arg(long, conflicts_with_all = ["kubelet_port", "publish"])]
    pub no_node: bool,
    /// Don't encrypt traffic between the nodes of a new cluster. `minictl network encrypt` enables it later.
    #[arg(long, conflicts_with = "restore")]
    pub no_encryption: bool,
    /// Restore the datastore from a snapshot written by `store snapshot` or `backup fetch`. A snapshot contains the
    /// cluster's resources but no volume data; if that is lost too, use `backup recover`. Stop all other API servers
    /// first. An existing datastore on this machine is moved aside.
    #[arg(long, value_name = "FILE")]
    pub restore: Option<PathBuf>,
}

/// The arguments of `minictl join`.
#[derive(Debug, Args)]
pub struct JoinArgs {
    /// Join token from `minictl token create`.
    pub token: JoinToken,
    /// The options that describe this machine.
    #[command(flatten)]
    pub machine: MachineArgs,
    /// Only write the node's credentials to this node agent data directory, and start no service.
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
}

/// The options that `join` and `init` have in common.
#[derive(Debug, Clone, Args)]
pub struct MachineArgs {
    /// Name of the node or datastore member [default: the hostname].
    #[arg(long, value_name = "NAME", value_parser = machine_name)]
    pub name: Option<String>,
    /// IPv4 or IPv6 address to advertise to other machines. Behind cloud NAT, use the public address. An API server
    /// whose address changes can have a DNS name instead. It is remembered for later runs [default: an address of this
    /// machine].
    #[arg(long, value_name = "IP|NAME", value_parser = address::parse)]
    pub address: Option<Address>,
    /// Serve kubelet metrics on port 10250, for monitoring systems that scrape nodes directly.
    #[arg(long)]
    pub kubelet_port: bool,
    /// Which Services this node publishes on its addresses. These ports bypass the host firewall. Later runs remember
    /// `requested` [default: all; on a terminal, `join` asks if the machine has a public address].
    #[arg(long, value_enum, value_name = "SERVICES")]
    pub publish: Option<PublishPolicy>,
}

/// Parses the name of a node.
pub fn machine_name(text: &str) -> Result<String, String> {
    Kind::Node.check_name(text).map(|()| text.to_owned()).map_err(|problem| problem.to_string())
}

/// Which Services a node publishes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum PublishPolicy {
    /// Every LoadBalancer and node port that is not restricted to other nodes.
    All,
    /// Only the Services that ask for this node, with the annotation minipod.dev/publish-on or minipod.dev/publish-at.
    Requested,
}

impl PublishPolicy {
    /// The policy as a value of `--publish`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            PublishPolicy::All => POLICY_ALL,
            PublishPolicy::Requested => POLICY_REQUESTED,
        }
    }
}
