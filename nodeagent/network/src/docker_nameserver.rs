//! Makes the node's DNS server answer at 127.0.0.11 inside a pod. That is the address of Docker's nameserver, and
//! configuration files such as nginx's `resolver` name it.
//!
//! The rules rewrite each packet, and keep no state. So the pod needs no connection tracking, and no `route_localnet`,
//! which would open its loopback ports to its neighbours. The pod can still run a nameserver of its own on port 53.

use std::io;
use std::net::Ipv4Addr;

use crate::nftables::{Field, Hook, Transport, add_base_chain, add_table, append_rule, flush_table};
use crate::{DNS_PORT, Netns, nfnetlink};

const ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 11);
const PORT: u16 = 53;
const TABLE: &str = "minipod_nameserver";

/// Adds the rules to a pod's network namespace. `node` is the address of the bridge. Each start of a Compose pod waits
/// for this, so it does not run nft.
///
/// # Errors
/// When the namespace cannot be entered, or an error from netlink.
pub fn add_docker_nameserver(netns: &Netns, pod: Ipv4Addr, node: Ipv4Addr) -> io::Result<()> {
    let transaction = nfnetlink::batch(requests(pod, node));
    netns.run(|| nfnetlink::request(&transaction))?
}

/// Chain `query` runs before, and chain `response` after, any firewall that the pod sets up itself. The pod's ordinary
/// queries go to another address, so their responses do not match.
fn requests(pod: Ipv4Addr, node: Ipv4Addr) -> Vec<Vec<u8>> {
    let mut requests = vec![
        add_table(TABLE),
        flush_table(TABLE),
        add_base_chain(TABLE, "query", "route", Hook::Output, -310),
        add_base_chain(TABLE, "response", "filter", Hook::Input, 310),
    ];

    for transport in [Transport::Udp, Transport::Tcp] {
        let query = [
            Field::DESTINATION.matches(&ADDRESS.octets()),
            transport.matches(),
            Field::destination_port(transport).matches(&PORT.to_be_bytes()),
            Field::SOURCE.set(&pod.octets()),
            Field::DESTINATION.set(&node.octets()),
            Field::destination_port(transport).set(&DNS_PORT.to_be_bytes()),
        ];
        requests.push(append_rule(TABLE, "query", &query));

        let response = [
            Field::SOURCE.matches(&node.octets()),
            transport.matches(),
            Field::source_port(transport).matches(&DNS_PORT.to_be_bytes()),
            Field::SOURCE.set(&ADDRESS.octets()),
            Field::DESTINATION.set(&Ipv4Addr::LOCALHOST.octets()),
            Field::source_port(transport).set(&PORT.to_be_bytes()),
        ];
        requests.push(append_rule(TABLE, "response", &response));
    }

    requests
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::{TcpListener, TcpStream, UdpSocket};
    use std::os::fd::{AsFd, AsRawFd};
    use std::process::Command;
    use std::time::Duration;

    use nix::sys::socket::{AddressFamily, SockFlag, SockProtocol, SockType, socket};

    use super::*;
    use crate::firewall;
    use crate::tests::{on_a_node, without_nft};

    const NODE: Ipv4Addr = Ipv4Addr::new(10, 42, 0, 1);
    const POD: Ipv4Addr = Ipv4Addr::new(10, 42, 0, 2);
    const TIMEOUT: Duration = Duration::from_secs(60);

    fn shell(netns: &Netns, script: &str) {
        let status = netns.run(|| Command::new("sh").args(["-ec", script]).status()).expect("the namespace");
        assert!(status.expect("a shell").success(), "{script}");
    }

    /// The rules with the kernel's expressions, which include the updates of checksums.
    fn listed(netns: &Netns) -> Vec<String> {
        let list = || firewall::run_nft(&["--debug=netlink", "list", "ruleset"], "");
        let text = netns.run(list).flatten().expect("listed");
        // The other lines have the rules' handles.
        text.lines().filter(|line| line.starts_with([' ', '\t'])).map(str::to_owned).collect()
    }

    #[test]
    fn the_rules_need_no_nft_and_replace_earlier_ones() {
        let wanted = "table ip minipod_nameserver {
            chain query {
                type route hook output priority -310; policy accept;
                ip daddr 127.0.0.11 udp dport 53 ip saddr set 10.42.0.2 ip daddr set 10.42.0.1 udp dport set 7653
                ip daddr 127.0.0.11 tcp dport 53 ip saddr set 10.42.0.2 ip daddr set 10.42.0.1 tcp dport set 7653
            }
            chain response {
                type filter hook input priority 310; policy accept;
                ip saddr 10.42.0.1 udp sport 7653 ip saddr set 127.0.0.11 ip daddr set 127.0.0.1 udp sport set 53
                ip saddr 10.42.0.1 tcp sport 7653 ip saddr set 127.0.0.11 ip daddr set 127.0.0.1 tcp sport set 53
            }
        }";

        on_a_node(|_| {
            let old_pod = Netns::create().expect("a namespace");
            old_pod.run(|| firewall::nft(wanted)).flatten().expect("loaded");

            // Before version 1.1.1, nft treats UDP's checksum like TCP's.
            let old_form = "csum_type 1 csum_off 6 csum_flags 0x0";
            let new_form = "csum_type 0 csum_off 0 csum_flags 0x1";
            let wanted: Vec<String> = listed(&old_pod).iter().map(|line| line.replace(old_form, new_form)).collect();
            assert_eq!(wanted.concat().matches(new_form).count(), 2);

            for pod in [Netns::create().expect("a namespace"), old_pod] {
                without_nft(|| add_docker_nameserver(&pod, POD, NODE).expect("the rules"));
                assert_eq!(listed(&pod), wanted);
            }
        });
    }

    /// The namespaces of a node and of its pod, which has the rules.
    fn node_and_pod() -> (Netns, Netns) {
        let node = Netns::create().expect("this test needs root");
        let pod = Netns::create().expect("a namespace");
        let path = format!("/proc/{}/fd/{}", std::process::id(), pod.as_fd().as_raw_fd());
        shell(
            &node,
            &format!("ip link add eth0 up type veth peer name eth0 netns {path}; ip addr add {NODE}/24 dev eth0"),
        );
        shell(&pod, &format!("ip link set lo up; ip link set eth0 up; ip addr add {POD}/24 dev eth0"));
        add_docker_nameserver(&pod, POD, NODE).expect("the rules");
        (node, pod)
    }

    /// A raw socket leaves the checksum to the sender, so the rules have to update it and the node verifies it.
    #[test]
    fn queries_arrive_with_and_without_a_checksum() {
        let (node, pod) = node_and_pod();
        let server = node.run(|| UdpSocket::bind((NODE, DNS_PORT))).flatten().expect("a port");
        server.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
        let open = || socket(AddressFamily::Inet, SockType::Raw, SockFlag::SOCK_CLOEXEC, SockProtocol::Udp);
        let client = UdpSocket::from(pod.run(open).expect("the namespace").expect("a raw socket"));

        // 0xfdb4 is the checksum of this datagram from 127.0.0.1 to 127.0.0.11.
        for checksum in [0xfdb4, 0] {
            let datagram = [1_000, PORT, 8, checksum].map(u16::to_be_bytes).concat();
            client.send_to(&datagram, (ADDRESS, 0)).expect("sent");
            let (_, from) = server.recv_from(&mut [0; 8]).unwrap_or_else(|error| panic!("{checksum:#x}: {error}"));
            assert_eq!(from, (POD, 1_000).into());
        }
    }

    #[test]
    fn queries_reach_the_node_from_the_address_of_the_pod() {
        let (node, pod) = node_and_pod();
        let server = node.run(|| UdpSocket::bind((NODE, DNS_PORT))).flatten().expect("a port");
        let client = pod.run(|| UdpSocket::bind("0.0.0.0:0")).flatten().expect("a port");
        for socket in [&server, &client] {
            socket.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
        }
        client.connect((ADDRESS, 53)).and_then(|()| client.send(b"?")).expect("sent");
        let (_, from) = server.recv_from(&mut [0; 8]).expect("a query");
        server.send_to(b"yes", from).expect("sent");
        assert_eq!(from.ip(), POD);
        assert_eq!(client.recv(&mut [0; 8]).expect("a response"), 3);

        let listener = node.run(|| TcpListener::bind((NODE, DNS_PORT))).flatten().expect("a port");
        let connect = || TcpStream::connect_timeout(&(ADDRESS, 53).into(), TIMEOUT);
        let mut client = pod.run(connect).flatten().expect("a connection");
        let (mut server, from) = listener.accept().expect("a client");
        server.write_all(&[7; 5_000]).expect("sent");
        client.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
        client.read_exact(&mut [0; 5_000]).expect("a response");
        assert_eq!(from.ip(), POD);
    }
}
