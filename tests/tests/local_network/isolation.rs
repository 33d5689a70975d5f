//! Tests that a cluster without an uplink, as from `minictl up --isolated`, reaches only its own machine. The test runs
//! in namespaces that play the machine, whose only link leads to a namespace that plays the rest of the world.

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

use minipod_tests::cluster::{Cluster, pod, text};
use minipod_tests::netns::Netns;

use super::{Namespaces, manifest};

/// This environment variable is set for the inner test process, which runs in the machine's namespaces.
const INSIDE: &str = "MINIPOD_TEST_ISOLATED_MACHINE";
/// The machine's address on its link to the outside.
const MACHINE: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 1);
const OUTSIDE_V4: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 2);
const OUTSIDE_V6: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 1, 0, 0, 0, 0, 2);
const WEB_PORT: u16 = 80;
const DNS_PORT: u16 = 53;
const PROXY_PORT: u16 = 3128;
/// Only a dropped packet takes this long.
const TIMEOUT: Duration = Duration::from_secs(5);
/// More than the kernel's burst of ICMP errors.
const DATAGRAMS: usize = 20;

/// A TCP port and a nameserver that never respond. What is sent to them stays in their queues.
struct Mocks {
    tcp: TcpListener,
    dns: UdpSocket,
}

impl Mocks {
    fn bind(tcp_port: u16) -> Mocks {
        let tcp = TcpListener::bind((Ipv6Addr::UNSPECIFIED, tcp_port)).expect("a port");
        let dns = UdpSocket::bind((Ipv6Addr::UNSPECIFIED, DNS_PORT)).expect("a port");
        tcp.set_nonblocking(true).expect("nonblocking");
        dns.set_nonblocking(true).expect("nonblocking");
        Mocks { tcp, dns }
    }

    /// Who has connected or sent a query since the last call.
    fn visitors(&self) -> Vec<SocketAddr> {
        let connections = std::iter::from_fn(|| self.tcp.accept().ok()).map(|(_, peer)| peer);
        let queries = std::iter::from_fn(|| self.dns.recv_from(&mut [0]).ok()).map(|(_, peer)| peer);
        connections.chain(queries).collect()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_isolated_cluster_reaches_only_its_machine() {
    if std::env::var_os(INSIDE).is_some() {
        return on_the_machine().await;
    }

    let mut inner = tokio::process::Command::new("unshare");
    inner.args(["--net", "--mount", "--propagation=slave"]).arg(std::env::current_exe().expect("the test's program"));
    inner.args(["--exact", "local_network::isolation::an_isolated_cluster_reaches_only_its_machine", "--nocapture"]);
    inner.env(INSIDE, "1").env("HTTPS_PROXY", format!("http://{MACHINE}:{PROXY_PORT}"));
    inner.env_remove("NO_PROXY").env_remove("no_proxy");

    let ended = tokio::time::timeout(Duration::from_secs(240), inner.kill_on_drop(true).status()).await;
    let ended = ended.expect("it ends within four minutes").expect("unshare starts");
    assert!(ended.success(), "on the machine: {ended}");
}

async fn on_the_machine() {
    let machine = Netns::of_process(std::process::id());
    let mut namespaces = Namespaces(Vec::new());
    let resolv_conf = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&resolv_conf, format!("nameserver {MACHINE}\nnameserver {OUTSIDE_V4}\nsearch home.test\n"))
        .expect("written");
    machine.run(&format!("mount --bind {} /etc/resolv.conf", resolv_conf.path().display()));
    let outside = connect_outside(&machine, &namespaces.add("o")).within(|| Mocks::bind(WEB_PORT));
    let proxy_and_resolver = Mocks::bind(PROXY_PORT);

    let cluster = Cluster::start(&[("node-a", "1Gi")]).await;
    let names = cluster.local.names();
    cluster.create(pod(&manifest("app", "node-a"))).await;
    cluster.until_phase("app", "Running").await;
    let app = Netns::of_pod(&cluster.pod("app").await.expect("it is there")).expect("it runs");
    let node = Netns::named(&names.netns(0));

    for netns in [&node, &app] {
        netns.within(|| assert_only_the_machine_is_reachable(names.gateway()));
    }

    // Even a node that has got an IPv6 address and a route must not get out.
    machine.run(&format!("ip address add 2001:db8:2::1/64 dev {} nodad", names.host_link()));
    node.run("ip address add 2001:db8:2::10/64 dev eth0 nodad; ip route add default via 2001:db8:2::1");
    node.within(|| assert_refused(connect(OUTSIDE_V6, WEB_PORT), "IPv6 with a route"));

    names_outside_the_cluster_fail(&cluster).await;
    alerts_stay_on_the_machine(&cluster);
    assert_eq!(outside.visitors(), [], "outside");
    assert_eq!(proxy_and_resolver.visitors(), [], "the machine's proxy and resolver");

    // The machine itself is not confined, and only the rules have kept the node in.
    connect(OUTSIDE_V4, WEB_PORT).expect("the machine reaches the outside");
    let table = format!("table inet minipod_isolation_{}", names.number());
    machine.run(&format!("nft flush {table}"));
    node.within(|| connect(OUTSIDE_V4, WEB_PORT).and(connect(OUTSIDE_V6, WEB_PORT))).expect("nothing else stops it");
    assert_eq!(outside.visitors().len(), 3);

    cluster.delete_completely("app").await;
    cluster.local.stop().expect("taken down");
    assert_eq!(machine.run("nft list tables"), "");
}

/// Makes the machine a router, as Docker does, with a neighbour that has a route back to everything.
fn connect_outside(machine: &Netns, name: &str) -> Netns {
    machine.run(&format!(
        "ip link set lo up
        echo 0 >/proc/sys/net/ipv6/conf/default/accept_dad
        echo 1 >/proc/sys/net/ipv4/ip_forward
        echo 1 >/proc/sys/net/ipv6/conf/all/forwarding
        ip link add wan up type veth peer name wan netns {name}
        ip address add {MACHINE}/24 dev wan
        ip address add 2001:db8:1::1/64 dev wan nodad"
    ));

    let outside = Netns::named(name);
    outside.run(&format!(
        "ip link set wan up
        ip address add {OUTSIDE_V4}/24 dev wan
        ip address add {OUTSIDE_V6}/64 dev wan nodad
        ip route add default via {MACHINE}
        ip route add default via 2001:db8:1::1"
    ));
    outside
}

fn assert_only_the_machine_is_reachable(gateway: Ipv4Addr) {
    let machine = Netns::of_process(std::process::id());
    let registry = machine.within(|| TcpListener::bind((Ipv4Addr::UNSPECIFIED, 0))).expect("a port");
    let collector = machine.within(|| UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))).expect("a port");
    collector.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
    for address in [gateway, MACHINE] {
        connect(address, registry.local_addr().expect("bound").port()).expect("TCP to the machine");
        send(address.into(), collector.local_addr().expect("bound").port()).expect("sent");
        collector.recv(&mut [0]).expect("UDP to the machine");
    }

    for address in [IpAddr::V4(OUTSIDE_V4), IpAddr::V6(OUTSIDE_V6)] {
        assert_refused(connect(address, WEB_PORT), &format!("TCP to {address}"));
    }
    for (address, port) in [
        (IpAddr::V4(OUTSIDE_V4), DNS_PORT),
        (IpAddr::V4(OUTSIDE_V4), WEB_PORT),
        (IpAddr::V6(OUTSIDE_V6), DNS_PORT),
        (IpAddr::V4(MACHINE), DNS_PORT),
    ] {
        for _ in 0..DATAGRAMS {
            let response = send(address, port).and_then(|socket| socket.recv(&mut [0]));
            assert_refused(response.map(drop), &format!("UDP to {address}, port {port}"));
        }
    }
}

async fn names_outside_the_cluster_fail(cluster: &Cluster) {
    let lookup = "nslookup -type=a kubernetes.default.svc.cluster.local; nslookup outside.test; cat /etc/resolv.conf";
    let said = cluster.exec("app", "app", &["sh", "-c", lookup]).await.expect("it runs");
    assert!(said.contains("Name:\tkubernetes.default") && said.contains("outside.test: NXDOMAIN"), "{said}");
    assert!(!said.contains("home.test"), "{said}");

    let pulled = cluster.minictl(&["image", "pull", "outside.test/app:1"]);
    assert!(text(&pulled.stderr).contains("dns error"), "{}{}", text(&pulled.stdout), text(&pulled.stderr));
}

/// Alerts stand for all that the API server sends, because the rules apply to its process.
fn alerts_stay_on_the_machine(cluster: &Cluster) {
    for (url, why) in [
        (format!("http://{OUTSIDE_V4}/"), "refused"),
        (format!("http://[{OUTSIDE_V6}]/"), "refused"),
        ("https://outside.test/".to_owned(), "lookup"),
    ] {
        let added = cluster.minictl(&["alerts", "add", "target", &url, "--format=ntfy"]);
        let tested = cluster.minictl(&["alerts", "test", "target"]);
        let said = [added.stderr, tested.stdout, tested.stderr].concat();
        assert!(!tested.status.success() && text(&said).contains(why), "{url}: {}", text(&said));
    }
}

fn connect(address: impl Into<IpAddr>, port: u16) -> std::io::Result<()> {
    TcpStream::connect_timeout(&SocketAddr::new(address.into(), port), TIMEOUT).map(drop)
}

fn send(address: IpAddr, port: u16) -> std::io::Result<UdpSocket> {
    let socket = UdpSocket::bind(if address.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" })?;
    socket.set_read_timeout(Some(TIMEOUT))?;
    socket.connect((address, port))?;
    socket.send(b"?")?;
    Ok(socket)
}

fn assert_refused(outcome: std::io::Result<()>, what: &str) {
    let kind = outcome.expect_err(what).kind();
    assert!(!matches!(kind, ErrorKind::TimedOut | ErrorKind::WouldBlock), "{what} has timed out");
}
