//! Makes the node's DNS server answer at 127.0.0.11 inside a pod. That is the address of Docker's nameserver, and
//! configuration files such as nginx's `resolver` name it.
//!
//! The rules rewrite each packet, and keep no state. So the pod needs no connection tracking, and no `route_localnet`,
//! which would open its loopback ports to its neighbours. The pod can still run a nameserver of its own on port 53.

use std::io;
use std::net::Ipv4Addr;

use crate::{DNS_PORT, Netns, firewall};

const ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 11);
const TABLE: &str = "minipod_nameserver";

/// Adds the rules to a pod's network namespace. `node` is the address of the bridge. It runs nft, and so blocks for some
/// milliseconds.
///
/// # Errors
/// When the namespace cannot be entered, or an error from nft.
pub fn add_docker_nameserver(netns: &Netns, pod: Ipv4Addr, node: Ipv4Addr) -> io::Result<()> {
    netns.run(|| firewall::nft(&rules(pod, node)))?
}

/// Chain `query` runs before, and chain `response` after, any firewall that the pod sets up itself. The pod's ordinary
/// queries go to another address, so their responses do not match.
fn rules(pod: Ipv4Addr, node: Ipv4Addr) -> String {
    let mut queries = String::new();
    let mut responses = String::new();
    for protocol in ["udp", "tcp"] {
        queries += &format!(
            "ip daddr {ADDRESS} {protocol} dport 53 ip saddr set {pod} ip daddr set {node} {protocol} dport set {DNS_PORT}\n"
        );
        responses += &format!(
            "ip saddr {node} {protocol} sport {DNS_PORT} ip saddr set {ADDRESS} ip daddr set 127.0.0.1 {protocol} sport set 53\n"
        );
    }

    format!(
        "table ip {TABLE}
flush table ip {TABLE}
table ip {TABLE} {{
    chain query {{
        type route hook output priority -310; policy accept;
        {queries}
    }}
    chain response {{
        type filter hook input priority 310; policy accept;
        {responses}
    }}
}}
"
    )
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::{TcpListener, TcpStream, UdpSocket};
    use std::os::fd::{AsFd, AsRawFd};
    use std::process::Command;
    use std::time::Duration;

    use super::*;

    const NODE: Ipv4Addr = Ipv4Addr::new(10, 42, 0, 1);
    const POD: Ipv4Addr = Ipv4Addr::new(10, 42, 0, 2);
    const TIMEOUT: Duration = Duration::from_secs(60);

    fn shell(netns: &Netns, script: &str) {
        let status = netns.run(|| Command::new("sh").args(["-ec", script]).status()).expect("the namespace");
        assert!(status.expect("a shell").success(), "{script}");
    }

    #[test]
    fn queries_reach_the_node_from_the_address_of_the_pod() {
        let node = Netns::create().expect("this test needs root");
        let pod = Netns::create().expect("a namespace");
        let path = format!("/proc/{}/fd/{}", std::process::id(), pod.as_fd().as_raw_fd());
        shell(
            &node,
            &format!("ip link add eth0 up type veth peer name eth0 netns {path}; ip addr add {NODE}/24 dev eth0"),
        );
        shell(&pod, &format!("ip link set lo up; ip link set eth0 up; ip addr add {POD}/24 dev eth0"));
        add_docker_nameserver(&pod, POD, NODE).expect("the rules");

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
