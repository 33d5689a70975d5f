//! The addresses and ports that are not free for Services on this machine.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddrV4};

use super::listeners;
use crate::netlink::Netlink;
use crate::requests::netlink_error;
use crate::{Cidr, NetError, Network, Protocol, links};

/// The default port at which an API server serves the root user of its machine, without TLS.
const LOCAL_API_PORT: u16 = 7650;

/// The addresses of the cluster that no Service may take.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ServiceExclusions {
    /// The range of the cluster IPs, once an API server has sent it.
    pub services: Option<Cidr>,
    /// The TCP ports of the API servers and of the datastore.
    pub servers: BTreeSet<SocketAddrV4>,
    /// The external IPs that are addresses of nodes.
    pub of_nodes: BTreeSet<Ipv4Addr>,
}

/// What occupies a port on the host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PortHolder {
    /// An API server or a member of the datastore, even while it restarts.
    Server,
    /// The VXLAN tunnel between nodes, even while no node needs it, or WireGuard.
    Tunnel,
    /// The `hostPort` of the pod with this address.
    Pod(Ipv4Addr),
    Program,
}

/// What occupies a port, and on which address; `None`: on all addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct HeldPort {
    pub address: Option<Ipv4Addr>,
    pub holder: PortHolder,
}

/// The host and cluster state that port allocation depends on.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Machine {
    pub reserved: ServiceExclusions,
    /// The pod CIDRs: the node's, and the cluster's if it is known.
    pub pods: Vec<Cidr>,
    /// The machine's addresses, without loopback addresses.
    pub addresses: BTreeSet<Ipv4Addr>,
    pub ports: BTreeMap<(Protocol, u16), Vec<HeldPort>>,
}

impl Machine {
    /// Whether this machine or another node has the address.
    pub fn is_address_of_node(&self, ip: Ipv4Addr) -> bool {
        self.addresses.contains(&ip) || self.reserved.of_nodes.contains(&ip)
    }

    pub fn read(network: &Network, reserved: &ServiceExclusions) -> Result<Machine, NetError> {
        let responses = Netlink::open().and_then(|mut netlink| netlink.dump(links::all_addresses()));
        let responses = responses.map_err(|error| netlink_error("list", "addresses", error))?;
        let addresses = responses.iter().filter_map(links::own_address).map(|(ip, _)| ip);
        let (pods, cluster) = network.ranges();
        let mut machine = Machine {
            reserved: reserved.clone(),
            pods: cluster.into_iter().chain([pods]).collect(),
            addresses: addresses.filter(|ip| !ip.is_loopback()).collect(),
            ports: BTreeMap::new(),
        };

        for server in &reserved.servers {
            // Clients may use a host address other than the one that the server advertises.
            if machine.addresses.contains(server.ip()) {
                machine.hold(Protocol::Tcp, server.port(), None, PortHolder::Server);
            } else if server.ip().is_loopback() {
                machine.hold(Protocol::Tcp, server.port(), Some(*server.ip()), PortHolder::Server);
            }
        }

        // Root's commands trust whatever answers there, even on a machine without an API server.
        machine.hold(Protocol::Tcp, LOCAL_API_PORT, Some(Ipv4Addr::LOCALHOST), PortHolder::Server);

        let (tunnel_ports, forwards) = network.own_ports();
        for port in tunnel_ports {
            machine.hold(Protocol::Udp, port, None, PortHolder::Tunnel);
        }
        for forward in forwards {
            let mapping = forward.mapping;
            machine.hold(mapping.protocol, mapping.host_port, mapping.host_ip, PortHolder::Pod(forward.pod_ip));
        }
        for listener in listeners::all() {
            machine.hold(listener.protocol, listener.port, listener.address, PortHolder::Program);
        }

        Ok(machine)
    }

    pub fn hold(&mut self, protocol: Protocol, port: u16, address: Option<Ipv4Addr>, holder: PortHolder) {
        let address = address.filter(|ip| !ip.is_unspecified());
        self.ports.entry((protocol, port)).or_default().push(HeldPort { address, holder });
    }

    pub fn holders(&self, protocol: Protocol, port: u16) -> &[HeldPort] {
        self.ports.get(&(protocol, port)).map_or(&[], Vec::as_slice)
    }
}
