//! Options of a cluster on this machine.

use std::path::PathBuf;

pub use minictl_core::commands::machine::Store;

/// Options of a node.
#[derive(Debug, Clone, Default)]
pub struct NodeOptions {
    /// The name of the node in the cluster.
    pub name: String,
    /// Resources for pods, as the agent's `--allocatable`: `cpu=2,memory=1.25Gi`.
    pub allocatable: String,
    /// Additional flags for the agent, such as `--label`. Each replaces the cluster's own value of that flag.
    pub flags: Vec<String>,
    /// Environment variables of the agent, such as `FAILPOINTS`.
    pub environment: Vec<(String, String)>,
}

impl NodeOptions {
    /// A node with 4 CPUs and this much memory.
    #[must_use]
    pub fn with_memory(name: &str, memory: &str) -> NodeOptions {
        NodeOptions { name: name.to_owned(), allocatable: format!("cpu=4,memory={memory}"), ..NodeOptions::default() }
    }
}

/// Options of a cluster.
#[derive(Debug, Clone)]
pub struct Options {
    /// The cluster's name on this machine. If empty, it is identified only by its number.
    pub name: String,
    /// The directory with minipod's binaries.
    pub bin_dir: PathBuf,
    /// The nodes to start, each with its own agent.
    pub nodes: Vec<NodeOptions>,
    /// Number of API servers. If there are several, they share one etcd, or each is a member of the embedded datastore.
    pub apiservers: usize,
    /// Whether each API server gets its own network namespace and address, as a node does. A test can then cut an API
    /// server off from the network. Only the servers' TLS ports can be reached from this machine then.
    pub has_servers_apart: bool,
    /// Whether the cluster listens only on 127.0.0.1. It then has no nodes and needs no root, and its clients need the
    /// administrator's kubeconfig.
    pub is_on_loopback: bool,
    /// Number of schedulers, all of them active.
    pub schedulers: usize,
    /// The datastore backend: etcd, or the one embedded in the API servers.
    pub store: Store,
    /// Additional flags for every API server.
    pub apiserver_flags: Vec<String>,
    /// Environment variables of all daemons.
    pub environment: Vec<(String, String)>,
    /// Port of a registry on this machine, if there is one. The nodes pull missing `minipod.local` images from that
    /// registry. They connect without TLS, to this machine's address in the nodes' network. The registry may start
    /// later than the cluster.
    pub registry_port: Option<u16>,
    /// Whether the nodes can reach the networks that this machine reaches, such as the internet. Otherwise the
    /// cluster reaches only this machine, unless it [is on loopback](Options::is_on_loopback).
    pub has_uplink: bool,
    /// Whether the datastore, images and volumes stay on disk when the cluster is removed. The cluster needs a name for
    /// that.
    pub keeps_data: bool,
}

impl Options {
    /// A cluster with these nodes, one API server, one scheduler and the embedded datastore.
    #[must_use]
    pub fn new(bin_dir: impl Into<PathBuf>, nodes: Vec<NodeOptions>) -> Options {
        Options {
            name: String::new(),
            bin_dir: bin_dir.into(),
            nodes,
            apiservers: 1,
            has_servers_apart: false,
            is_on_loopback: false,
            schedulers: 1,
            store: Store::default(),
            apiserver_flags: Vec::new(),
            environment: Vec::new(),
            registry_port: None,
            has_uplink: false,
            keeps_data: false,
        }
    }

    /// The index of an API server's network namespace, if the server has one. The nodes' namespaces come first, then
    /// those of the API servers.
    #[must_use]
    pub fn machine_of_server(&self, index: usize) -> Option<usize> {
        self.has_servers_apart.then_some(self.nodes.len() + index)
    }

    /// The flags of `minictl up` that must not change while a cluster keeps its data, such as
    /// `--store=embedded --apiservers=1 --node=a`.
    pub(super) fn shape(&self) -> String {
        let store = if self.store == Store::Etcd { "etcd" } else { "embedded" };
        let nodes: String = self.nodes.iter().map(|node| format!(" --node={}", node.name)).collect();
        format!("--store={store} --apiservers={}{nodes}", self.apiservers)
    }

    /// Whether the cluster is confined to this machine. That needs root, which a cluster on loopback may lack.
    pub(super) fn is_isolated(&self) -> bool {
        !self.has_uplink && !self.is_on_loopback
    }

    /// The number of network namespaces for nodes and API servers.
    pub(super) fn machines(&self) -> usize {
        self.machine_of_server(self.apiservers.max(1)).unwrap_or(self.nodes.len())
    }
}
