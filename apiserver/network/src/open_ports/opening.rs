//! An *opening*: a port that a Service, a pod or a daemon asks for, before it is matched with a node's addresses.

use std::net::IpAddr;

use minipod_proto::v1::OpenPort;

/// How a port is opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Via {
    LoadBalancer,
    NodePort,
    ExternalIp,
    VirtualIp,
    HealthCheck,
    HostPort,
    HostNetwork,
    Gateway,
    Api,
    Datastore,
    WireGuard,
    Vxlan,
    Election,
    Kubelet,
}

impl Via {
    /// The value of `OpenPort.via`.
    pub fn name(self) -> &'static str {
        match self {
            Via::LoadBalancer => "LoadBalancer",
            Via::NodePort => "NodePort",
            Via::ExternalIp => "ExternalIP",
            Via::VirtualIp => "VirtualIP",
            Via::HealthCheck => "HealthCheck",
            Via::HostPort => "HostPort",
            Via::HostNetwork => "HostNetwork",
            Via::Gateway => "Gateway",
            Via::Api => "API",
            Via::Datastore => "Datastore",
            Via::WireGuard => "WireGuard",
            Via::Vxlan => "VXLAN",
            Via::Election => "Election",
            Via::Kubelet => "Kubelet",
        }
    }

    /// Whether the node translates the packets before its firewall sees them as incoming. Otherwise a process listens.
    pub fn is_forwarded(self) -> bool {
        matches!(self, Via::LoadBalancer | Via::NodePort | Via::ExternalIp | Via::VirtualIp | Via::HostPort)
    }
}

/// The addresses of a machine at which a port is open. Only `One` can be a loopback address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Addresses {
    All,
    AllIpv4,
    /// The same, but none on a node that publishes only on request.
    Unrequested,
    One(IpAddr),
}

impl Addresses {
    pub fn contains(self, address: IpAddr) -> bool {
        match self {
            Addresses::All => !address.is_loopback(),
            Addresses::AllIpv4 | Addresses::Unrequested => address.is_ipv4() && !address.is_loopback(),
            Addresses::One(only) => address == only,
        }
    }

    /// The address, if it is a single one.
    pub fn fixed(self) -> Option<IpAddr> {
        match self {
            Addresses::One(address) => Some(address),
            Addresses::All | Addresses::AllIpv4 | Addresses::Unrequested => None,
        }
    }
}

/// The fields mean the same as those of [`OpenPort`].
#[derive(Debug, Clone)]
pub(super) struct Opening {
    pub addresses: Addresses,
    pub protocol: String,
    pub port: u32,
    pub via: Via,
    pub owner_kind: &'static str,
    pub owner: String,
    /// `None`: all clients may connect.
    pub source_ranges: Option<Vec<String>>,
}

impl Opening {
    /// A port of one of minipod's daemons.
    pub fn of_daemon(daemon: &str, via: Via, addresses: Addresses, protocol: &str, port: u32) -> Opening {
        let protocol = protocol.to_owned();
        Opening { addresses, protocol, port, via, owner_kind: "", owner: daemon.to_owned(), source_ranges: None }
    }

    /// The row, without the fields that depend on the machine.
    pub fn row(&self) -> OpenPort {
        OpenPort {
            protocol: self.protocol.clone(),
            port: self.port,
            via: self.via.name().to_owned(),
            owner_kind: self.owner_kind.to_owned(),
            owner: self.owner.clone(),
            host_firewall_applies: !self.via.is_forwarded(),
            has_source_ranges: self.source_ranges.is_some(),
            source_ranges: self.source_ranges.clone().unwrap_or_default(),
            ..OpenPort::default()
        }
    }
}
