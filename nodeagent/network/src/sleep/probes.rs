//! Recognises container probes by their packet mark, so that they do not count as activity when detecting idle pods.
//! VPNs and firewalls set marks too, so a probe must also originate on this node and have none of the neighbouring mark
//! bits.

use std::collections::BTreeSet;
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};

use crate::conntrack;
use crate::host_firewall::SERVICE_MARK;

/// The packet and connection mark bit for probes.
pub const PROBE_MARK: u32 = 0x1000;
/// The bits that are compared. Some software adds higher ones to every packet, and a probe may call a Service.
pub(crate) const PROBE_MASK: u32 = 0xffff & !SERVICE_MARK;

/// Like [`conntrack::for_open_connections`], without those of probes.
pub(super) fn for_connections_of_clients(mut visit: impl FnMut(SocketAddrV4, SocketAddrV4)) -> io::Result<()> {
    let of_node: BTreeSet<Ipv4Addr> =
        nix::ifaddrs::getifaddrs()?.filter_map(|it| Some(it.address?.as_sockaddr_in()?.ip())).collect();
    conntrack::for_open_connections(|from, to, mark| {
        if mark & PROBE_MASK != PROBE_MARK || !of_node.contains(from.ip()) {
            visit(from, to);
        }
    })
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};
    use std::time::Duration;

    use crate::firewall;
    use crate::sleep::{IgnoredTraffic, SleepRules, WatchedPods, activity_of};
    use crate::tests::{BRIDGE, netns, on_a_node, open};

    #[test]
    fn a_third_party_packet_mark_does_not_classify_a_client_as_a_probe() {
        on_a_node(|dir| {
            let network = open(dir);
            let pod = netns();
            let neighbour = netns();
            let ip = network.attach("pod", &pod, &[]).expect("attached").ip;
            network.attach("neighbour", &neighbour, &[]).expect("attached");

            for (port, is_from_node, statement, is_use) in [
                (81, true, "meta mark set 0x1000", false),
                (82, true, "meta mark set 0x81000", false),
                (83, true, "meta mark set 0x1bd00", true),
                (84, true, "ct mark set 0x1bd10", true),
                (85, false, "ct mark set 0x1bd10", true),
                (86, false, "meta mark set 0x1000 ct mark set 0x1000", true),
            ] {
                let chain = format!("type filter hook postrouting priority mangle; tcp dport {port} {statement};");
                firewall::nft(&format!("table ip vpn {{ chain of_{port} {{ {chain} }}; }}\n")).expect("a rule");
                SleepRules::new(BRIDGE)
                    .apply(&WatchedPods { all: [ip].into(), ..WatchedPods::default() })
                    .expect("a table");
                let _listener = pod.run(|| TcpListener::bind((ip, port))).expect("entered").expect("a port");
                let connect = || TcpStream::connect((ip, port)).expect("a connection");
                let _stream = if is_from_node { connect() } else { neighbour.run(connect).expect("entered") };
                let mut is_open = false;
                super::for_connections_of_clients(|_, to| is_open |= to.port() == port).expect("the connections");
                let used =
                    activity_of(BRIDGE, ip, Duration::from_secs(600), &IgnoredTraffic::default()).expect("the use");
                assert_eq!([used.unused_ms.is_some(), is_open], [is_use; 2], "port {port}");
            }
        });
    }
}
