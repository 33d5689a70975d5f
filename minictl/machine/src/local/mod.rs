//! Starts a whole cluster on this machine, for `minictl demo`, `minictl up` and the end-to-end tests. It consists of
//! the real binaries, and each node has its own network namespace.
//!
//! - [`cluster`] starts the daemons in order, and waits until all nodes are ready. Its options are in [`options`].
//! - [`allocation`] gives the cluster a free number. The cluster's names and addresses in [`slot`] contain this number,
//!   so they are unique on this machine. [`directories`] has the directories of root and of other users.
//! - [`network`] connects the nodes: one bridge, and one veth pair for each node. [`uplink`] lets the nodes reach other
//!   machines, or else [`isolation`] confines the cluster to this one. [`firewall`] loads the rules of both.
//!   [`site_ports`] lets a browser on this machine reach the nodes' ingress proxies.
//! - [`servers`] computes the flags of one or several API servers. [`pki`] generates certificates for all daemons.
//! - [`saved`] marks a cluster's data as saved, so that the data survives the cluster's removal.
//! - [`process`] starts, stops and finds processes. [`port`] reserves their ports.
//! - [`mod@remove`] removes the cluster. It uses only files and the kernel's state, so it also works after a crash and
//!   from another process.
//!
//! Nothing is simulated. The only difference from several machines is that all nodes share one kernel.

mod allocation;
mod cluster;
mod directories;
mod error;
mod firewall;
mod isolation;
mod network;
mod options;
mod pki;
mod port;
mod process;
mod remove;
mod saved;
mod servers;
mod site_ports;
mod slot;
mod uplink;

pub use cluster::LocalCluster;
pub use error::LocalError;
pub use minictl_core::local_clusters::{SitePorts, has_clusters_of_root};
pub use options::{NodeOptions, Options, Store};
pub use pki::LocalPki;
pub use process::{Daemon, DaemonCommand};
pub(crate) use process::{find, find_daemon, run, start_ticks};
pub(crate) use remove::{CLAIM_DISKS, attached_claim_disks, mounts_below, unmount};
pub use remove::{delete_data, remove, remove_abandoned, remove_all, remove_one};
pub(crate) use site_ports::{FORWARDER, forward};
pub use slot::{ClusterSlot, KnownCluster, clusters, kept};
