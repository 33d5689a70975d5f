//! The ports that a pod opens on its node, with `hostPort` or `hostNetwork`.

use std::net::IpAddr;

use minipod_proto::{
    Resource as _,
    publishing::pod_requests_ports,
    v1::{ContainerPort, Pod},
};

use super::opening::{Addresses, Opening, Via};

/// The ports of a pod. `owner` is the key of the pod, or of its workload.
pub(super) fn openings(pod: &Pod, owner_kind: &'static str, owner: &str) -> Vec<Opening> {
    let spec = pod.spec();
    let opening = |via, addresses, protocol: &str, port: i32| Opening {
        addresses,
        protocol: if protocol.is_empty() { "TCP" } else { protocol }.to_owned(),
        port: port.unsigned_abs(),
        via,
        owner_kind,
        owner: owner.to_owned(),
        source_ranges: None,
    };

    let mut openings = Vec::new();
    if spec.host_network {
        // Its processes can listen on any port, whether or not the pod declares it.
        openings.push(opening(Via::HostNetwork, Addresses::All, "TCP", 0));
        for port in spec.all_containers().flat_map(|container| &container.ports) {
            openings.push(opening(Via::HostNetwork, Addresses::All, &port.protocol, port.container_port));
        }
        return openings;
    }

    for port in spec.host_ports() {
        if let Some(addresses) = forwarded_addresses(port, pod_requests_ports(pod.meta())) {
            openings.push(opening(Via::HostPort, addresses, &port.protocol, port.host_port));
        }
    }
    openings
}

/// `None` for an address that a node cannot forward.
fn forwarded_addresses(port: &ContainerPort, is_requested: bool) -> Option<Addresses> {
    match port.host_ip.as_str() {
        "" | "0.0.0.0" | "::" => Some(if is_requested { Addresses::AllIpv4 } else { Addresses::Unrequested }),
        address => address.parse().ok().filter(IpAddr::is_ipv4).map(Addresses::One),
    }
}
