//! Resolves the ports and clients that a pod excludes from idle detection into port numbers and addresses for nftables.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use minipod_proto::policies::{Member, Members};
use minipod_proto::sleep_ignore::{Client, GATEWAYS, Ignored, MAX_BYTES};
use minipod_proto::v1::Pod;
use minipod_routing::table::IGNORED_SOURCE_PORTS;

use crate::net::sleep::{IgnoreRules, IgnoredTraffic};

/// A valid workload annotation never has more entries, but a user can write any number into a pod's own annotation.
const MAX_ENTRIES: usize = MAX_BYTES / 2;

/// The addresses of pods and gateways (ingress proxies) that the API server has sent, by group name.
pub type Groups = BTreeMap<String, Members>;

/// The traffic that does not count as activity for one pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PodIgnoreList {
    ports: BTreeSet<u16>,
    clients: BTreeSet<String>,
}

impl PodIgnoreList {
    /// `None` if all traffic counts. The gateway handles ignored URL paths, but the node must recognize its requests.
    #[must_use]
    pub fn of(ignored: &Ignored, pod: &Pod) -> Option<PodIgnoreList> {
        (!ignored.is_empty()).then(|| PodIgnoreList {
            ports: ignored.ports_of(pod).into_iter().take(MAX_ENTRIES).collect(),
            clients: ignored.clients.iter().take(MAX_ENTRIES).cloned().collect(),
        })
    }
}

/// The traffic that these pods ignore.
pub fn resolve<'a>(pods: impl Iterator<Item = (Ipv4Addr, &'a PodIgnoreList)>, groups: &Groups) -> IgnoredTraffic {
    let members = |name: &str| -> Vec<Ipv4Addr> {
        groups.get(name).into_iter().flat_map(|it| it.iter()).map(|it| Member::unpack(*it).address).collect()
    };
    let mut traffic = IgnoredTraffic::default();
    for (address, PodIgnoreList { ports, clients }) in pods {
        let ranges = clients.iter().filter_map(|client| Client::parse(client)?.addresses());
        let clients = clients.iter().flat_map(|client| members(client)).map(|it| it..=it).chain(ranges).collect();
        traffic
            .pods
            .insert(address, IgnoreRules { ports: ports.clone(), clients, gateway_ports: IGNORED_SOURCE_PORTS });
    }

    if !traffic.pods.is_empty() {
        traffic.gateways.extend(members(GATEWAYS));
    }
    traffic
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddrV4;

    use super::*;

    #[test]
    fn an_ignored_client_cidr_never_matches_gateway_traffic() {
        let clients = vec!["10.1.0.0/16".to_owned(), "monitoring/*".to_owned()];
        let ignored = Ignored { ports: vec!["9100".to_owned()], clients, paths: Vec::new() };
        let ignoring = PodIgnoreList::of(&ignored, &Pod::default()).expect("it has entries");
        let groups = [(GATEWAYS, [10, 1, 0, 2]), ("monitoring/*", [10, 2, 0, 3]), ("other/*", [10, 2, 0, 4])]
            .map(|(name, address)| (name.to_owned(), Members::new([Member::at(address.into()).pack()].into())));
        let pod = Ipv4Addr::new(10, 0, 0, 5);
        let traffic = resolve([(pod, &ignoring)].into_iter(), &groups.into());

        for (from, port, is_ignored) in [
            ("10.1.255.255:40000", 80, true),
            ("10.1.0.2:40000", 80, false),
            ("10.1.0.2:61000", 80, true),
            ("10.2.0.3:40000", 80, true),
            ("10.2.0.4:61000", 80, false),
            ("10.2.0.4:40000", 9100, true),
        ] {
            let to = SocketAddrV4::new(pod, port);
            assert_eq!(traffic.has(from.parse().expect("an address"), to), is_ignored, "{from} to {port}");
        }
    }
}
