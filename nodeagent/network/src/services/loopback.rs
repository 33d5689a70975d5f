//! The nftables rules for Services that are published at 127.0.0.1.
//!
//! The kernel routes no packet with a loopback address over a real link, unless `route_localnet` is set there. That
//! setting would open the machine's own loopback services to its neighbours whenever a firewall reload deletes the
//! agent's rules (CVE-2020-8558). So these rules hide the client's address from the routing decisions instead: they
//! replace it with the bridge's address in each packet, without changing the connection that the kernel tracks.

use std::net::Ipv4Addr;

use super::NetworkLayout;
use super::table::MARK;

/// The rules of a loopback frontend's first chain, which only a connection's first packet passes. `next` chooses the
/// backend.
pub(super) fn first_packet(bridge_address: Ipv4Addr, next: &str) -> String {
    format!("ip saddr set {bridge_address} ct mark set ct mark | {MARK} goto {next}")
}

/// The commands that add the chains for all other packets. They see every packet of the machine, so a table has them
/// only once it has had a loopback frontend.
///
/// Chain `loopback_request`: replaces the client's address before NAT changes the destination and reroutes the packet.
/// The table's chain `source` makes the same replacement with NAT, so that connection tracking matches the replies.
///
/// Chains `loopback_reply` and `loopback_delivery`: NAT restores the client's address before a reply is routed. The
/// first chain hides it again, and the second restores it after routing.
pub(super) fn commands(layout: &NetworkLayout) -> String {
    let name = layout.table();
    let bridge_address = layout.pods.gateway();
    let of_loopback = format!("ct mark & {MARK} != 0 ct status dnat ct original ip daddr {}", Ipv4Addr::LOCALHOST);
    format!(
        r"table ip {name} {{
    chain loopback_request {{
        type filter hook output priority -190; policy accept;
        ct direction original {of_loopback} ip saddr set {bridge_address}
    }}
    chain loopback_reply {{
        type filter hook prerouting priority -90; policy accept;
        ct direction reply {of_loopback} ip daddr set {bridge_address}
    }}
    chain loopback_delivery {{
        type filter hook input priority 200; policy accept;
        ct direction reply {of_loopback} ip daddr set ct original ip saddr
    }}
}}
"
    )
}

#[cfg(test)]
mod tests {
    use std::io::{ErrorKind, Read, Write};
    use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
    use std::os::fd::AsRawFd;
    use std::process::Command;
    use std::time::Duration;

    use minipod_proto::v1::ServiceRoute;
    use nix::sched::{CloneFlags, setns, unshare};

    use super::super::frontends::Routing;
    use super::super::table::Table;
    use super::super::testing::{changes, endpoint, machine, restricted, service};
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(60);
    /// How long a client waits for a connection that must not succeed.
    const SILENCE: Duration = Duration::from_millis(200);

    fn shell(script: &str) {
        assert!(Command::new("sh").args(["-ec", script]).status().expect("a shell").success(), "{script}");
    }

    /// Moves this thread into a new network namespace, and returns it.
    fn new_namespace() -> std::fs::File {
        unshare(CloneFlags::CLONE_NEWNET).expect("this test needs root");
        std::fs::File::open("/proc/thread-self/ns/net").expect("a namespace")
    }

    /// A node that publishes the ports 80 (TCP) and 53 (UDP) at 127.0.0.1, and its neighbour, which has the backends.
    struct TwoMachines {
        node: std::fs::File,
        neighbour: std::fs::File,
        tcp: TcpListener,
        udp: UdpSocket,
        routing: Routing,
        table: Option<Table>,
    }

    impl TwoMachines {
        /// Leaves the thread on the node. The namespaces are destroyed with the thread and these files.
        fn new() -> TwoMachines {
            let node = new_namespace();
            let neighbour = new_namespace();
            let node_path = format!("/proc/{}/fd/{}", std::process::id(), node.as_raw_fd());
            shell(&format!(
                "ip link add eth0 up type veth peer name eth0 netns {node_path}
                 ip address add 192.0.2.2/24 dev eth0; ip address add 10.42.1.5/32 dev eth0
                 ip route add default via 192.0.2.1"
            ));
            let tcp = TcpListener::bind("10.42.1.5:8").expect("a port");
            let udp = UdpSocket::bind("10.42.1.5:8").expect("a port");

            setns(&node, CloneFlags::CLONE_NEWNET).expect("the node");
            shell(
                "ip link set lo up; ip link set eth0 up; ip address add 192.0.2.1/24 dev eth0
                 ip address add 10.42.0.1/32 dev lo; ip route add 10.42.1.0/24 via 192.0.2.2
                 echo 1 > /proc/sys/net/ipv4/ip_forward",
            );
            let mut machines = TwoMachines { node, neighbour, tcp, udp, routing: Routing::new("a"), table: None };
            machines.serve("10.42.1.5");
            machines
        }

        /// Gives both Services these backends.
        fn serve(&mut self, backends: &str) {
            let endpoints: Vec<_> = backends.split_whitespace().map(|ip| endpoint(ip, "b")).collect();
            let web = ServiceRoute { endpoints: endpoints.clone(), ..service("web 80 balancer", 1) };
            let mut dns = ServiceRoute { endpoints, ..service("dns 53 balancer", 2) };
            dns.ports[0].protocol = "UDP".into();

            let range = |text: &str| text.parse().expect("a range");
            let layout = NetworkLayout {
                bridge: "mp0".into(),
                pods: range("10.42.0.0/24"),
                cluster: range("10.42.0.0/16"),
                screens_clients: false,
            };
            let routes = [web, dns].map(|route| restricted(route, "", "127.0.0.1"));
            let delta = self.routing.change(changes(routes), Some(machine("")));
            let (mut table, commands) = Table::after(self.table.take(), &layout, self.routing.frontends(), &delta);
            table.load(&commands).expect(&commands);
            self.table = Some(table);
        }
    }

    fn on_own_thread(test: fn(TwoMachines)) {
        let thread = std::thread::spawn(move || test(TwoMachines::new()));
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    }

    fn connect(address: &str, timeout: Duration) -> Result<TcpStream, ErrorKind> {
        let address: SocketAddr = address.parse().expect("an address");
        TcpStream::connect_timeout(&address, timeout).map_err(|error| error.kind())
    }

    /// Sends more than one packet's worth of data in each direction.
    fn exchange(client: &TcpStream, server: &TcpStream) {
        for (mut sender, mut receiver) in [(client, server), (server, client)] {
            let sent = vec![7; 10_000];
            sender.write_all(&sent).expect("sent");

            let mut received = vec![0; sent.len()];
            receiver.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
            receiver.read_exact(&mut received).expect("received");
            assert!(received == sent);
        }
    }

    #[test]
    fn loopback_leads_to_a_backend_on_another_machine() {
        on_own_thread(|mut machines| {
            let client = connect("127.0.0.1:80", TIMEOUT).expect("a connection");
            let (server, from) = machines.tcp.accept().expect("a client");
            assert_eq!(from.ip(), Ipv4Addr::new(10, 42, 0, 1));
            exchange(&client, &server);

            let asker = UdpSocket::bind("127.0.0.1:0").expect("a port");
            asker.connect("127.0.0.1:53").expect("a peer");
            asker.send(b"?").expect("sent");
            for socket in [&asker, &machines.udp] {
                socket.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
            }
            let (_, from) = machines.udp.recv_from(&mut [0; 8]).expect("a question");
            machines.udp.send_to(b"yes", from).expect("sent");
            assert_eq!(asker.recv(&mut [0; 8]).expect("an answer"), 3);

            machines.serve("");
            assert_eq!(connect("127.0.0.1:80", TIMEOUT).err(), Some(ErrorKind::ConnectionRefused));
            exchange(&client, &server);
        });
    }

    #[test]
    fn loopback_leads_to_a_backend_in_the_host_network() {
        on_own_thread(|mut machines| {
            let backend = TcpListener::bind("192.0.2.1:8").expect("a port");
            machines.serve("192.0.2.1");
            let client = connect("127.0.0.1:80", TIMEOUT).expect("a connection");
            exchange(&client, &backend.accept().expect("a client").0);
        });
    }

    #[test]
    fn a_neighbour_reaches_no_loopback_port() {
        on_own_thread(|machines| {
            setns(&machines.neighbour, CloneFlags::CLONE_NEWNET).expect("the neighbour");
            assert_eq!(connect("192.0.2.1:80", TIMEOUT).err(), Some(ErrorKind::ConnectionRefused));

            // Without its own loopback address, the neighbour sends such packets to the node.
            shell("echo 1 > /proc/sys/net/ipv4/conf/eth0/route_localnet");
            assert_eq!(connect("127.0.0.1:80", SILENCE).err(), Some(ErrorKind::TimedOut));

            setns(&machines.node, CloneFlags::CLONE_NEWNET).expect("the node");
            let connections = std::fs::read_to_string("/proc/thread-self/net/nf_conntrack").expect("connections");
            assert!(!connections.contains("10.42.1.5"), "a packet was sent to the backend: {connections}");
        });
    }
}
