//! Tests of the pods' IPv6 on the real kernel. The node, its router and a server are network namespaces without outside
//! connectivity. The tests need root, `ip`, `nft`, `ip6tables`, `unshare` and `getent`.

use std::io::{ErrorKind, Write as _};
use std::net::{IpAddr, Ipv6Addr, SocketAddr, SocketAddrV6, TcpListener, TcpStream, UdpSocket};
use std::os::fd::{AsFd as _, AsRawFd as _};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use minipod_proto::ipv6_egress::Ipv6Egress;
use minipod_proto::v1::selecting_policy::{Block, Port, Rule};
use minipod_proto::v1::{LabelSelector, NetworkRules, ObjectMeta, Pod, PolicyChanges, SelectingPolicy};
use nix::sys::socket::{AddressFamily, SockFlag, SockProtocol, SockType, getsockopt, setsockopt, socket, sockopt};

use super::rules::BlockedNodes;
use super::{IPV4_OUTAGE, Ipv6Report, PodIpv6};
use crate::encryption::testing::{Internet, Machine, Uplink, ip, nft};
use crate::encryption::{Peer, PublicKey, Stage};
use crate::tests::{BRIDGE, netns, open, wait_until};
use crate::{KnownPolicies, NetConfig, Netns, Network, OtherNode, PolicyRules};

const NODE: &str = "2001:db8:1::a";
const SERVER: &str = "2001:db8:2::a";
const TIMEOUT: Duration = Duration::from_secs(20);
/// Prints everything about a machine's IPv6 that the agent may change.
const SHOW_SETTINGS: &str = "cd /proc/sys/net/ipv6/conf; grep . all/forwarding default/forwarding default/accept_ra \
    eth0/forwarding eth0/accept_ra; ip -6 rule; nft list tables | grep ipv6 || true; ip6tables -S FORWARD";

/// A node at site 1 and a server at site 2.
struct World {
    network: Network,
    known: KnownPolicies,
    policy_rules: PolicyRules,
    node: Machine,
    server: Machine,
    internet: Internet,
}

struct TestPod {
    netns: Netns,
    address: Option<Ipv6Addr>,
}

impl World {
    fn new(uplink: Uplink) -> Self {
        let mut internet = Internet::new();
        let node = internet.machine(uplink);
        let server = internet.machine(Uplink::Public);
        // This waits for the links, and for neighbour discovery on them.
        connect(&node.netns, &server.netns, SERVER, 0).expect("the node reaches the server");

        let network = node.run(|| open(node.dir()));
        let policy_rules = PolicyRules::new(BRIDGE);
        let mut world = Self { network, known: KnownPolicies::default(), policy_rules, node, server, internet };
        world.apply_policies();
        world
    }

    fn set(&self, setting: Ipv6Egress) -> Ipv6Report {
        self.node.run(|| self.network.set_ipv6_egress(setting))
    }

    /// Starts a pod in the same order as the agent. Its uid and its label `app` are its name.
    fn start(&mut self, name: &str) -> TestPod {
        let labels = [("app".to_owned(), name.to_owned())].into();
        let meta = ObjectMeta { uid: name.into(), namespace: "n".into(), labels, ..ObjectMeta::default() };
        let pod = Pod { metadata: Some(meta), ..Pod::default() };
        self.known.update_pod(&pod);
        if self.known.assign_address(&pod, self.network.reserve(name, &[].into()).expect("an address")) {
            self.apply_policies();
        }

        let netns = netns();
        let address = self.node.run(|| {
            self.network.attach(name, &netns, &[]).expect("attached");
            self.network.add_ipv6(name, &netns).expect("IPv6")
        });
        TestPod { netns, address }
    }

    fn apply_policies(&mut self) {
        let plan = self.known.plan(self.network.ranges().0);
        self.node.run(|| {
            self.network.set_ipv6_policies(&plan);
            self.policy_rules.apply(plan).expect("the policies").delete();
        });
    }

    /// Makes these the only rules for the egress of the pod `isolated`.
    fn isolate(&mut self, egress: Vec<Rule>) {
        let match_labels = [("app".to_owned(), "isolated".to_owned())].into();
        let policy = SelectingPolicy {
            key: "n/p".into(),
            pod_selector: Some(LabelSelector { match_labels, ..LabelSelector::default() }),
            isolates_egress: true,
            egress,
            ..SelectingPolicy::default()
        };
        let changes = PolicyChanges { policies: vec![policy], has_sent_pods: true, ..PolicyChanges::default() };
        self.known.apply_message(NetworkRules { policy_changes: Some(changes), ..NetworkRules::default() });
        self.apply_policies();
    }

    /// Whether the pod reaches a port of the server. Any failure must be immediate.
    #[track_caller]
    fn reaches_server(&self, pod: &TestPod, address: &str, port: u16) -> bool {
        match connect(&pod.netns, &self.server.netns, address, port) {
            Ok(_) => true,
            Err(ErrorKind::ConnectionRefused | ErrorKind::NetworkUnreachable) => false,
            Err(other) => panic!("connect to {address}: {other}"),
        }
    }
}

impl TestPod {
    fn address(&self) -> String {
        self.address.expect("an IPv6 address").to_string()
    }
}

fn shell(netns: &Netns, script: &str) -> String {
    let run = || Command::new("sh").args(["-ec", script]).env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin").output();
    let output = netns.run(run).expect("entered").expect("a shell");
    assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Opens a TCP connection, and returns the server's end. Port 0 means any port.
fn connect(from: &Netns, to: &Netns, address: &str, port: u16) -> Result<TcpStream, ErrorKind> {
    // A process that another test starts holds a copy of the last listener at this port for a moment.
    let mut listener = None;
    wait_until("the port is free", || {
        listener = to.run(|| TcpListener::bind((Ipv6Addr::UNSPECIFIED, port))).expect("entered").ok();
        listener.is_some()
    });
    let listener = listener.expect("a listener");

    let target = SocketAddr::new(address.parse().expect("an address"), listener.local_addr().expect("a port").port());
    let client = from.run(|| TcpStream::connect_timeout(&target, TIMEOUT)).expect("entered");
    client.map(|_client| listener.accept().expect("accepted").0).map_err(|error| error.kind())
}

/// The path by which other processes open a namespace.
fn path_of(netns: &Netns) -> String {
    format!("/proc/{}/fd/{}", std::process::id(), netns.as_fd().as_raw_fd())
}

/// The kernel delivers packets synchronously, so a short wait is enough for one that must not arrive.
#[track_caller]
fn expect_packet(receiver: &UdpSocket, arrives: bool, what: &str) {
    receiver.set_read_timeout(Some(if arrives { TIMEOUT } else { Duration::from_millis(50) })).expect("a timeout");
    assert_eq!(receiver.recv(&mut [0; 8]).is_ok(), arrives, "{what}");
}

/// Sends a datagram, and checks whether it arrives.
#[track_caller]
fn expect_datagram(from: &Netns, source: &str, to: &Netns, destination: &str, arrives: bool) {
    let bind = |netns: &Netns, address: &str| netns.run(|| UdpSocket::bind((address, 0))).expect("entered");
    let receiver = bind(to, "::").expect("a receiver");
    let port = receiver.local_addr().expect("a port").port();
    let scope = from.run(|| nix::net::if_::if_nametoindex("eth0")).expect("entered").unwrap_or_default();
    let target = SocketAddrV6::new(destination.parse().expect("an address"), port, 0, scope);

    let mut sender = None;
    wait_until("a usable source address", || {
        sender = bind(from, source).ok();
        sender.is_some()
    });
    sender.expect("a sender").send_to(b"x", target).expect("sent");
    expect_packet(&receiver, arrives, &format!("from {source} to {destination}"));
}

/// Announces a default router to all nodes on a link (RFC 4861, section 4.2). Returns whether the link could send.
fn advertise(router: &Netns, link: &str, lifetime_s: u16) -> bool {
    let [high, low] = lifetime_s.to_be_bytes();
    let message = [134, 0, 0, 0, 64, 0, high, low, 0, 0, 0, 0, 0, 0, 0, 0];
    let send = || {
        let raw = socket(AddressFamily::Inet6, SockType::Raw, SockFlag::SOCK_CLOEXEC, SockProtocol::IcmpV6);
        let raw = raw.expect("a raw socket");
        setsockopt(&raw, sockopt::Ipv6MulticastHops, &255).expect("the hop limit");
        let index = nix::net::if_::if_nametoindex(link).expect("the link");
        let all_nodes = SocketAddrV6::new(Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1), 0, 0, index);
        UdpSocket::from(raw).send_to(&message, all_nodes).is_ok()
    };
    router.run(send).expect("entered")
}

fn advertised_routes(netns: &Netns) -> String {
    shell(netns, "ip -6 route show default proto ra")
}

/// Repeats an advertisement until the node has this many default routes from advertisements.
fn until_advertised(world: &World, router: &Netns, link: &str, lifetime_s: u16, count: usize) {
    wait_until(&format!("{count} advertised routes"), || {
        advertise(router, link, lifetime_s) && advertised_routes(&world.node.netns).lines().count() == count
    });
}

/// The address that the C library lists first for a name with both IP versions.
fn preferred_address(world: &World, pod: &TestPod) -> String {
    let hosts = world.node.dir().join("hosts");
    std::fs::write(&hosts, format!("198.18.2.10 both\n{SERVER} both\n")).expect("written");
    let lookup = format!("mount --bind {} /etc/hosts && RESOLV_MULTI=on getent -s files ahosts both", hosts.display());
    let found = shell(&pod.netns, &format!("unshare --mount sh -c '{lookup}'"));
    found.split_whitespace().next().expect("an address").to_owned()
}

#[test]
fn pods_connect_to_the_outside_and_nothing_else_passes() {
    for bridge_calls_ip6tables in [0, 1] {
        let mut world = World::new(Uplink::Ipv6Only);
        // The file exists only with the module br_netfilter.
        let sysctl = "/proc/sys/net/bridge/bridge-nf-call-ip6tables";
        shell(&world.node.netns, &format!("echo {bridge_calls_ip6tables} >{sysctl} || true"));
        assert_eq!(world.set(Ipv6Egress::Auto), Ipv6Report { has_egress: true, problem: None });
        let a = world.start("a");
        let b = world.start("b");
        let node = &world.node.netns;
        let server = &world.server.netns;

        // firewalld filters IPv6 by reverse path in this way.
        let reverse_path = "type filter hook prerouting priority 10; fib saddr . mark . iif oif missing drop;";
        nft(node, &format!("table ip6 host {{ chain prerouting {{ {reverse_path} }}; }}"));
        ip(node, "link set eth0 mtu 1400");
        let accepted = connect(&a.netns, server, SERVER, 0).expect("a connection");
        assert_eq!(accepted.peer_addr().expect("a peer").ip().to_string(), NODE);
        assert!(getsockopt(&accepted, sockopt::TcpMaxSeg).expect("the MSS") <= 1400 - 60);
        assert_eq!(preferred_address(&world, &a), SERVER);

        // A pod reaches the node's own addresses as over IPv4, but not its link-local ones.
        ip(node, &format!("address add fe80::99/64 dev {BRIDGE} nodad"));
        let mac = "lladdr 0a:58:0a:63:00:01 dev eth0";
        ip(&a.netns, &format!("neighbour add fe80::99 {mac}\nroute add fe80::99 dev eth0"));
        connect(&a.netns, node, NODE, 0).expect("the node's address");
        expect_datagram(&a.netns, &a.address(), node, "fe80::99", false);
        expect_datagram(&a.netns, &a.address(), node, "ff02::1", false);

        // Neither through the node nor straight over the bridge.
        assert_eq!(connect(&a.netns, &b.netns, &b.address(), 0).err(), Some(ErrorKind::ConnectionRefused));
        let mac = "lladdr 0a:58:0a:63:00:03 dev eth0";
        ip(&a.netns, &format!("neighbour add {0} {mac}\nroute add {0} dev eth0", b.address()));
        expect_datagram(&a.netns, &a.address(), &b.netns, &b.address(), false);

        for forged in [b.address(), "2001:db8:1::77".to_owned()] {
            ip(&a.netns, &format!("address add {forged}/128 dev eth0 nodad"));
            expect_datagram(&a.netns, &forged, server, SERVER, false);
        }
        expect_datagram(&a.netns, &a.address(), server, SERVER, true);

        ip(&a.netns, "address add fe80::a/64 dev eth0 nodad");
        wait_until("a pod sends an advertisement", || advertise(&a.netns, "eth0", 600));
        assert_eq!(advertised_routes(node) + &advertised_routes(&b.netns), "");

        ip(&world.internet.netns, &format!("route add {} via {NODE}", b.address()));
        expect_datagram(server, SERVER, &b.netns, &b.address(), false);
    }
}

#[test]
fn the_next_pod_with_an_address_inherits_no_connection() {
    let mut world = World::new(Uplink::Ipv6Only);
    world.set(Ipv6Egress::Auto);
    let bind = |netns: &Netns| netns.run(|| UdpSocket::bind("[::]:5000")).expect("entered").expect("bound");
    let server = bind(&world.server.netns);

    let old = world.start("old");
    let client = bind(&old.netns);
    client.send_to(b"x", (SERVER, 5000)).expect("sent");
    expect_packet(&server, true, "the request");
    server.send_to(b"x", (NODE, 5000)).expect("sent");
    expect_packet(&client, true, "the response");

    let range = world.network.ranges().0;
    let others = (1..range.pod_addresses()).map(|number| range.pod_address(number)).collect();
    world.node.run(|| world.network.detach("old")).expect("detached");
    world.network.reserve("new", &others).expect("the same address");
    let new = world.start("new");
    assert_eq!(new.address, old.address);

    let client = bind(&new.netns);
    expect_datagram(&new.netns, &new.address(), &world.server.netns, SERVER, true);
    server.send_to(b"x", (NODE, 5000)).expect("sent");
    expect_packet(&client, false, "a late response");
}

#[test]
fn a_machine_that_boots_before_its_dhcp_lease_is_not_ipv6_only() {
    let mut world = World::new(Uplink::Public);
    assert!(!world.set(Ipv6Egress::Auto).has_egress);

    ip(&world.node.netns, "address flush dev eth0 to 198.18.0.0/15");
    world.network = world.node.run(|| open(world.node.dir()));
    assert!(!world.set(Ipv6Egress::Auto).has_egress);

    // The lease never comes. The next agent does not wait for it again.
    let config = NetConfig::of_test(BRIDGE, world.node.dir(), "10.99.0.0/24");
    PodIpv6::open(&config, BlockedNodes::default()).record_ipv4(false, Instant::now() + IPV4_OUTAGE * 2);
    world.network = world.node.run(|| open(world.node.dir()));
    assert!(world.set(Ipv6Egress::Auto).has_egress);
}

#[test]
fn other_bridges_of_the_machine_keep_working() {
    let world = World::new(Uplink::Ipv6Only);
    let node = &world.node.netns;
    shell(node, "echo 1 >/proc/sys/net/bridge/bridge-nf-call-ip6tables || true; ip link add vms up type bridge");

    let [a, b] = ["a", "b"].map(|name| {
        let machine = netns();
        ip(node, &format!("link add vm-{name} up master vms type veth peer name eth0 netns {}", path_of(&machine)));
        ip(&machine, &format!("link set eth0 up\naddress add fd00::{name}/64 dev eth0 nodad"));
        machine
    });

    assert!(world.set(Ipv6Egress::Auto).has_egress);
    expect_datagram(&a, "fd00::a", &b, "fd00::b", true);
}

#[test]
fn a_repair_restores_emptied_and_dormant_tables() {
    let mut world = World::new(Uplink::Ipv6Only);
    world.set(Ipv6Egress::Auto);
    let _pod = world.start("a");

    for table in ["ip6 minipod_mptest0_ipv6", "bridge minipod_mptest0_ipv6"] {
        let list = || shell(&world.node.netns, &format!("nft list table {table}"));
        let intact = list();

        for damage in [format!("flush table {table}"), format!("add table {table} {{ flags dormant; }}")] {
            nft(&world.node.netns, &damage);
            assert_ne!(list(), intact, "{damage}");
            world.node.run(|| world.network.repair()).expect(&damage);
            assert_eq!(list(), intact, "{damage}");
        }
    }
}

#[test]
fn nothing_passes_without_the_firewall_rules() {
    let mut world = World::new(Uplink::Ipv6Only);
    world.set(Ipv6Egress::Auto);
    let pod = world.start("a");
    let server = &world.server.netns;
    ip(&world.internet.netns, &format!("route add {} via {NODE}", pod.address()));

    // As wg-quick does, this rule gets a priority before the agent's.
    shell(&world.node.netns, "ip -6 route add default via 2001:db8:1::1 table 51820; ip -6 rule add lookup 51820");
    world.set(Ipv6Egress::Auto);

    let table = "minipod_mptest0_ipv6";
    for damage in
        ["flush ruleset".to_owned(), format!("delete table ip6 {table}"), format!("delete table bridge {table}")]
    {
        assert!(world.reaches_server(&pod, SERVER, 0), "before {damage}");
        nft(&world.node.netns, &damage);
        expect_datagram(&pod.netns, &pod.address(), server, SERVER, false);
        expect_datagram(server, SERVER, &pod.netns, &pod.address(), false);
        world.set(Ipv6Egress::Auto);
    }

    // nft cannot create a table whose name another process owns, so the rules go stale.
    let mut owner = world.node.run(|| {
        let nft = crate::programs::find_program("nft").expect("install nftables");
        Command::new(nft).arg("-i").stdin(Stdio::piped()).spawn().expect("nft starts")
    });
    let take_over = format!("delete table ip6 {table}; add table ip6 {table} {{ flags owner; }}\n");
    owner.stdin.as_mut().expect("a pipe").write_all(take_over.as_bytes()).expect("written");
    wait_until("the table has an owner", || shell(&world.node.netns, "nft list ruleset").contains("flags owner"));
    world.node.run(|| world.network.repair()).expect("IPv4 is repaired");

    let report = world.set(Ipv6Egress::Auto);
    assert!(!report.has_egress && report.problem.is_some_and(|problem| problem.contains("nft")));
    assert!(shell(&world.node.netns, "ip -6 rule").contains(&format!("from all iif {BRIDGE} lookup")));
    assert_eq!(world.start("b").address, None);

    drop(owner.stdin.take());
    owner.wait().expect("nft exits");
    assert!(world.set(Ipv6Egress::Auto).has_egress && world.reaches_server(&pod, SERVER, 0));
}

#[test]
fn egress_policies_hold_from_the_first_packet() {
    let mut world = World::new(Uplink::Public);
    world.set(Ipv6Egress::On);
    world.isolate(Vec::new());
    let isolated = world.start("isolated");
    let free = world.start("free");
    assert!(!world.reaches_server(&isolated, SERVER, 80));
    expect_datagram(&isolated.netns, &isolated.address(), &world.server.netns, SERVER, false);

    let block = |cidr: &str, except: &[&str]| Block {
        cidr: cidr.to_owned(),
        except: except.iter().map(|range| (*range).to_owned()).collect(),
    };
    let tcp_80 = Port { protocol: "TCP".into(), first: 80, last: 80, name: String::new() };
    let named = Port { name: "http".into(), ..tcp_80.clone() };
    let odd = ["::ffff:1.2.3.0/120", "} accept", "2001:db8:3::1/48", "2001:db8:3::/64"].map(|cidr| block(cidr, &[]));

    // The rule's peers and ports, and whether the ports 80 and 81 respond.
    for (blocks, ports, want) in [
        (vec![block("0.0.0.0/0", &[])], vec![], [false, false]),
        (vec![block("::/0", &[])], vec![], [true, true]),
        (vec![block("::/0", &[])], vec![tcp_80], [true, false]),
        (vec![block("::/0", &[])], vec![named], [false, false]),
        (vec![block("2001:db8::/32", &["2001:db8:3::/48"])], vec![], [true, true]),
        (vec![block("2001:db8::/32", &["2001:db8:2::/48", "2001:db8:2::/64"])], vec![], [false, false]),
        (vec![block("::/0", &["2001:db8:2::/48"]), block(SERVER, &[])], vec![], [true, true]),
        (odd.to_vec(), vec![], [false, false]),
    ] {
        let rule = Rule { blocks, ports, ..Rule::default() };
        world.isolate(vec![rule.clone()]);
        assert_eq!([80, 81].map(|port| world.reaches_server(&isolated, SERVER, port)), want, "{rule:?}");
        assert!(world.reaches_server(&free, SERVER, 80), "{rule:?}");
    }
}

#[test]
fn an_encrypting_node_blocks_the_addresses_of_other_nodes() {
    let mut world = World::new(Uplink::Ipv6Only);
    world.set(Ipv6Egress::Auto);
    let pod = world.start("a");

    // The last two addresses stand for a NAT64 gateway's translations of 198.18.2.10 and 198.18.2.11.
    let addresses = [SERVER, "2001:db8:2::b", "2001:db8:2::c", "2001:db8:2::c612:20a", "2001:db8:2::c612:20b"];
    for address in &addresses[1..] {
        ip(&world.server.netns, &format!("address add {address}/64 dev eth0 nodad"));
    }

    let peer = Peer {
        name: "other".into(),
        pod_cidr: "10.99.1.0/24".parse().expect("a range"),
        address: Some(IpAddr::from([198, 18, 2, 10])),
        key: PublicKey([1; 32]),
        endpoints: vec![SocketAddr::new(SERVER.parse().expect("an address"), 7657)],
        is_relay: false,
        is_behind_nat: false,
        virtual_ips: Vec::new(),
        ipv6_addresses: vec![addresses[2].parse().expect("an address")],
    };
    let other = OtherNode { name: peer.name.clone(), pod_cidr: peer.pod_cidr, address: peer.address };
    let reached = || addresses.map(|address| world.reaches_server(&pod, address, 0));
    assert_eq!(reached(), [true; 5]);

    world.node.run(|| world.network.set_stage(Stage::On)).expect("encrypted");
    assert_eq!(reached(), [false; 5], "any address may be a node's");
    world.node.run(|| world.network.set_nodes(Some(Stage::On), &[other], &[peer])).expect("the nodes");
    assert_eq!(reached(), [false, true, false, false, true]);
}

#[test]
fn the_machine_keeps_its_advertisements_and_routes_only_for_pods() {
    let mut world = World::new(Uplink::Ipv6Only);
    let lan = netns();
    let lan_path = path_of(&lan);
    ip(&world.node.netns, "route delete ::/0");
    until_advertised(&world, &world.internet.netns, "site1", 600, 1);

    assert!(world.set(Ipv6Egress::Auto).has_egress);
    assert_eq!(advertised_routes(&world.node.netns).lines().count(), 1);
    let pod = world.start("a");
    until_advertised(&world, &world.internet.netns, "site1", 0, 0);
    until_advertised(&world, &world.internet.netns, "site1", 600, 1);
    assert!(world.reaches_server(&pod, SERVER, 0));

    // A link that appears later.
    let node = &world.node.netns;
    shell(node, "echo 0 >/proc/sys/net/ipv6/conf/default/accept_dad");
    ip(node, &format!("link add lan up type veth peer name eth0 netns {lan_path}\naddress add fd00::1/64 dev lan"));
    shell(&lan, "echo 0 >/proc/sys/net/ipv6/conf/eth0/accept_dad; ip link set eth0 up");
    ip(&lan, "address add fd00::2/64 dev eth0\nroute add default via fd00::1");
    until_advertised(&world, &lan, "eth0", 600, 2);
    until_advertised(&world, &lan, "eth0", 0, 1);

    expect_datagram(&lan, "fd00::2", node, NODE, true);
    expect_datagram(&lan, "fd00::2", &world.server.netns, SERVER, false);

    // Somebody deletes the bridge, and the agent restarts.
    ip(node, &format!("link delete {BRIDGE}"));
    world.network = world.node.run(|| open(world.node.dir()));
    assert!(world.set(Ipv6Egress::Auto).has_egress);
    expect_datagram(&lan, "fd00::2", &world.server.netns, SERVER, false);

    // An administrator makes the machine a router, which it stays without minipod.
    shell(node, "cd /proc/sys/net/ipv6/conf; echo 2 >eth0/accept_ra; echo 1 >all/forwarding");
    world.set(Ipv6Egress::Auto);
    expect_datagram(&lan, "fd00::2", &world.server.netns, SERVER, true);
    world.node.run(|| crate::remove_from_machine(BRIDGE)).expect("removed");
    expect_datagram(&lan, "fd00::2", &world.server.netns, SERVER, true);
}

#[test]
fn the_setting_concerns_new_pods_and_leaves_nothing_behind() {
    let mut world = World::new(Uplink::Public);
    let before = shell(&world.node.netns, &format!("ip6tables -P FORWARD DROP; {SHOW_SETTINGS}"));
    for setting in [Ipv6Egress::Auto, Ipv6Egress::Off] {
        assert_eq!(world.set(setting), Ipv6Report::default());
        assert_eq!(world.start(setting.name()).address, None);
        assert_eq!(shell(&world.node.netns, SHOW_SETTINGS), before);
    }

    assert!(world.set(Ipv6Egress::On).has_egress);
    let pod = world.start("on");
    assert!(world.reaches_server(&pod, SERVER, 0));
    assert_eq!(preferred_address(&world, &pod), "198.18.2.10");

    let unwilling = netns();
    shell(&unwilling, "echo 1 >/proc/sys/net/ipv6/conf/all/disable_ipv6");
    world.node.run(|| {
        world.network.attach("unwilling", &unwilling, &[]).expect("attached");
        assert_eq!(world.network.add_ipv6("unwilling", &unwilling).expect("the pod starts"), None);
        world.network.detach("unwilling").expect("detached");
    });

    // The agent restarts.
    world.network = world.node.run(|| open(world.node.dir()));
    assert!(world.reaches_server(&pod, SERVER, 0));
    world.apply_policies();
    assert_eq!(world.set(Ipv6Egress::Off), Ipv6Report::default());
    assert!(world.reaches_server(&pod, SERVER, 0));
    assert_eq!(world.start("later").address, None);

    world.node.run(|| world.network.detach("on")).expect("detached");
    world.set(Ipv6Egress::Off);
    assert_eq!(shell(&world.node.netns, SHOW_SETTINGS), before);
    assert_eq!(
        shell(&world.node.netns, "ip -6 neighbour show nud permanent; ip -6 route show table all proto 109"),
        ""
    );

    world.set(Ipv6Egress::On);
    assert_ne!(shell(&world.node.netns, SHOW_SETTINGS), before);
    ip(&world.node.netns, &format!("link delete {BRIDGE}"));
    world.node.run(|| crate::remove_from_machine(BRIDGE)).expect("removed");
    assert_eq!(shell(&world.node.netns, SHOW_SETTINGS), before);
}
