//! Decides which addresses and ports (*frontends*) lead to which endpoints (*backends*) on this node.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddrV4};

use minipod_proto::v1::ServiceRoute;

use crate::Protocol;

/// The Service of the API. The agent forwards it to the API server that it uses itself, see [`crate::ApiForward`].
const API_SERVICE: &str = "default/kubernetes";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Frontend {
    /// `None`: every address of the node but 127.0.0.1.
    pub address: Option<Ipv4Addr>,
    pub protocol: Protocol,
    pub port: u16,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Target {
    /// Sorted, and never empty.
    pub backends: Vec<SocketAddrV4>,
    /// Whether the client's address chooses the backend, instead of chance.
    pub is_sticky: bool,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Frontends {
    pub targets: BTreeMap<Frontend, Target>,
    /// The node refuses connections to these that no target takes.
    pub cluster_ips: BTreeSet<Ipv4Addr>,
}

impl Frontends {
    /// If two Services want the same frontend, a cluster IP or a node port wins, and otherwise the first Service.
    /// `own_ports` gives the ports on which programs of the machine listen. No LoadBalancer takes one of these.
    pub fn of<'a>(
        services: impl Iterator<Item = &'a ServiceRoute>,
        node: &str,
        own_ports: impl FnOnce() -> BTreeSet<(Protocol, u16)>,
    ) -> Frontends {
        let (mut all, mut shared, own_ports) = (Frontends::default(), Vec::new(), LazyCell::new(own_ports));
        for service in services.filter(|service| service.key != API_SERVICE) {
            let Ok(cluster_ip) = service.cluster_ip.parse() else { continue };
            all.cluster_ips.insert(cluster_ip);
            for (index, port) in service.ports.iter().enumerate() {
                let Some(protocol) = Protocol::parse(&port.protocol) else { continue };
                let frontend = |address, port: u32| {
                    Some(Frontend { address, protocol, port: u16::try_from(port).ok().filter(|port| *port > 0)? })
                };
                let target = |is_local: bool| target(service, index, is_local.then_some(node));
                let external = LazyCell::new(|| target(service.is_external_local));
                all.targets.extend(frontend(Some(cluster_ip), port.port).zip(target(service.is_internal_local)));
                all.targets.extend(frontend(None, port.node_port).and_then(|it| Some((it, external.clone()?))));
                let given = service.external_ips.iter().filter_map(|ip| frontend(Some(ip.parse().ok()?), port.port));
                let balanced = frontend(None, port.port)
                    .filter(|it| service.is_load_balancer && !own_ports.contains(&(protocol, it.port)));
                shared.extend(given.chain(balanced).filter_map(|it| Some((it, external.clone()?))));
            }
        }
        for (frontend, target) in shared {
            if !frontend.address.is_some_and(|address| all.cluster_ips.contains(&address)) {
                all.targets.entry(frontend).or_insert(target);
            }
        }
        all
    }

    pub fn is_empty(&self) -> bool {
        self.cluster_ips.is_empty()
    }
}

/// The backends for a port of a Service; with `node`, only those on that node.
fn target(service: &ServiceRoute, port: usize, node: Option<&str>) -> Option<Target> {
    [false, true].into_iter().find_map(|is_ending| {
        let usable =
            service.endpoints.iter().filter(|it| it.is_ending == is_ending && node.is_none_or(|node| it.node == node));
        let addresses = usable
            .filter_map(|it| Some(SocketAddrV4::new(it.ip.parse().ok()?, u16::try_from(*it.ports.get(port)?).ok()?)));
        let backends: BTreeSet<_> = addresses.filter(|it| it.port() > 0 && !it.ip().is_loopback()).collect();
        (!backends.is_empty())
            .then(|| Target { backends: backends.into_iter().collect(), is_sticky: service.is_sticky })
    })
}

/// The ports on which programs in the node's network listen for other machines.
pub(super) fn own_ports() -> BTreeSet<(Protocol, u16)> {
    // The states LISTEN and, for a UDP socket without a peer, CLOSE.
    let files = [
        ("tcp", Protocol::Tcp, "0A"),
        ("tcp6", Protocol::Tcp, "0A"),
        ("udp", Protocol::Udp, "07"),
        ("udp6", Protocol::Udp, "07"),
    ];
    let mut ports = BTreeSet::new();
    for (file, protocol, state) in files {
        let text = std::fs::read_to_string(format!("/proc/thread-self/net/{file}")).unwrap_or_default();
        ports.extend(text.lines().filter_map(|line| {
            let fields: Vec<&str> = line.split_whitespace().take(4).collect();
            let (address, port) = fields.get(1).filter(|_| fields.get(3) == Some(&state))?.split_once(':')?;
            let is_loopback = address.len() == 8
                && Ipv4Addr::from(u32::from_str_radix(address, 16).ok()?.to_ne_bytes()).is_loopback();
            Some((protocol, u16::from_str_radix(port, 16).ok().filter(|_| !is_loopback)?))
        }));
    }
    ports
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::service_route::{Endpoint, Port};

    use super::*;

    #[test]
    fn each_frontend_gets_its_backends() {
        let endpoint = |ip: &str, node: &str, is_ending| Endpoint {
            ip: ip.into(),
            node: node.into(),
            ports: vec![8],
            is_ending,
            ..Default::default()
        };
        let plain = ServiceRoute {
            cluster_ip: "1.0.0.1".into(),
            ports: vec![Port { port: 80, ..Port::default() }],
            endpoints: vec![endpoint("2.0.0.1", "a", true), endpoint("2.0.0.2", "b", false)],
            ..ServiceRoute::default()
        };
        let balancer = |port| ServiceRoute {
            is_load_balancer: true,
            ports: vec![Port { port, ..Port::default() }],
            ..plain.clone()
        };
        for (service, want) in [
            (plain.clone(), "1.0.0.1:80>2.0.0.2:8"),
            (ServiceRoute { is_internal_local: true, ..plain.clone() }, "1.0.0.1:80>2.0.0.1:8"),
            (ServiceRoute { cluster_ip: "None".into(), ..plain.clone() }, ""),
            (
                ServiceRoute { external_ips: vec!["3.0.0.1".into()], ..plain.clone() },
                "1.0.0.1:80>2.0.0.2:8 3.0.0.1:80>2.0.0.2:8",
            ),
            (ServiceRoute { is_external_local: true, ..balancer(80) }, "node:80>2.0.0.1:8 1.0.0.1:80>2.0.0.2:8"),
            (balancer(22), "1.0.0.1:22>2.0.0.2:8"),
        ] {
            let found = Frontends::of([&service].into_iter(), "a", || [(Protocol::Tcp, 22)].into());
            let shown = found.targets.iter().map(|(from, to)| {
                assert_eq!(to.backends.len(), 1);
                format!("{}:{}>{}", from.address.map_or("node".into(), |ip| ip.to_string()), from.port, to.backends[0])
            });
            assert_eq!(shown.collect::<Vec<_>>().join(" "), want);
        }
    }

    #[test]
    fn a_listening_program_is_found() {
        let [open, local] =
            ["0.0.0.0:0", "127.0.0.1:0"].map(|address| std::net::TcpListener::bind(address).expect("bound"));
        let is_own = |it: &std::net::TcpListener| {
            own_ports().contains(&(Protocol::Tcp, it.local_addr().expect("an address").port()))
        };
        assert_eq!((is_own(&open), is_own(&local)), (true, false));
    }
}
