//! Tests of the pod network on the real kernel. Each test is a node in a network namespace of its own, which is
//! destroyed with the test's thread. The tests need root, `nft` (Debian: nftables), `ip` (iproute2) and `unshare`
//! (util-linux).

use std::collections::HashSet;
use std::fs::File;
use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use nix::mount::{MsFlags, mount, umount};
use nix::sched::{CloneFlags, unshare};
use nix::sys::socket::getsockopt;
use nix::sys::socket::sockopt::TcpMaxSeg;

use super::*;
use crate::links::{self, Link};
use crate::netlink::Netlink;

pub(crate) const BRIDGE: &str = "mptest0";

/// Runs a test in a new network namespace, which is the node.
pub(crate) fn on_a_node(test: impl FnOnce(&Path) + Send) {
    let dir = tempfile::tempdir().expect("a directory");
    thread::scope(|scope| {
        let node = scope.spawn(|| {
            unshare(CloneFlags::CLONE_NEWNET).expect("a network namespace; these tests need root");
            test(dir.path());
        });
        node.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    });
}

/// Runs `work` while this thread cannot execute nft.
pub(crate) fn without_nft(work: impl FnOnce()) {
    let nft = crate::programs::find_program("nft").expect("install nftables");
    unshare(CloneFlags::CLONE_NEWNS).expect("a mount namespace");
    mount(None::<&str>, "/", None::<&str>, MsFlags::MS_REC | MsFlags::MS_PRIVATE, None::<&str>).expect("private");
    mount(Some("/dev/null"), nft.as_str(), None::<&str>, MsFlags::MS_BIND, None::<&str>).expect("hidden");
    assert!(firewall::nft("").is_err());

    work();
    umount(nft.as_str()).expect("visible");
}

/// A new network namespace. It exists as long as the returned value.
pub(crate) fn netns() -> Netns {
    let made = thread::spawn(|| -> OwnedFd {
        unshare(CloneFlags::CLONE_NEWNET).expect("a network namespace; these tests need root");
        File::open("/proc/thread-self/ns/net").expect("its file").into()
    });
    made.join().expect("the thread that made it").into()
}

fn config(dir: &Path, range: &str) -> NetConfig {
    NetConfig::of_test(BRIDGE, dir, range)
}

pub(crate) fn open(dir: &Path) -> Network {
    Network::open(config(dir, "10.99.0.0/24")).expect("a network")
}

/// Stops all pods and the agent, and then resets the machine.
fn remove(network: Network) {
    network.reconcile(std::collections::HashSet::new).expect("the pods' veths are removed");
    drop(network);
    remove_from_machine(BRIDGE).expect("the network is removed");
}

fn links_here() -> Vec<Link> {
    let mut netlink = Netlink::open().expect("netlink");
    netlink.dump(links::all_links()).expect("links").into_iter().filter_map(Link::of).collect()
}

fn veths_here() -> Vec<String> {
    links_here().into_iter().filter(|link| link.alias.starts_with("minipod:")).map(|link| link.name).collect()
}

pub(crate) fn wait_until(what: &str, mut is_met: impl FnMut() -> bool) {
    let end = Instant::now() + Duration::from_secs(60);
    while !is_met() {
        assert!(Instant::now() < end, "not within 60 s: {what}; links: {:?}", links_here());
        thread::sleep(Duration::from_millis(5));
    }
}

/// The output of `ip` in a namespace. It checks the result independently of the agent's code.
pub(crate) fn ip_output(netns: &Netns, args: &[&str]) -> String {
    let output = netns.run(|| Command::new("ip").args(args).output()).expect("enter the namespace");
    let output = output.expect("run ip; install iproute2");
    assert!(output.status.success(), "ip {args:?}: {output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Sends a message from one pod to another and back.
fn talk(from: &Netns, to: &Netns, ip: Ipv4Addr) {
    let address = SocketAddr::new(IpAddr::V4(ip), 8080);
    let listener = to.run(|| TcpListener::bind(address)).expect("enter").expect("listen");
    let answering = thread::spawn(move || {
        let (mut stream, peer) = listener.accept().expect("accept");
        let mut word = [0; 5];
        stream.read_exact(&mut word).expect("read");
        stream.write_all(&word).expect("write");
        peer.ip()
    });

    let connect = || TcpStream::connect_timeout(&address, Duration::from_secs(5));
    let mut stream = from.run(connect).expect("enter").expect("connect to the other pod");
    stream.write_all(b"hello").expect("write");
    let mut word = [0; 5];
    stream.read_exact(&mut word).expect("read");
    assert_eq!(&word, b"hello");
    answering.join().expect("the other pod");
}

#[test]
fn two_pods_reach_each_other() {
    on_a_node(|dir| {
        let network = open(dir);
        let a = netns();
        let b = netns();
        let pod_a = network.attach("uid-a", &a, &[]).expect("attach a");
        let pod_b = network.attach("uid-b", &b, &[]).expect("attach b");
        assert_eq!(pod_a.ip, Ipv4Addr::new(10, 99, 0, 2));
        assert_ne!(pod_a.ip, pod_b.ip);

        let link = ip_output(&a, &["link", "show", "eth0"]);
        assert!(link.contains("link/ether 0a:58:0a:63:00:02") && link.contains(",UP"), "{link}");
        assert!(ip_output(&a, &["addr", "show", "eth0"]).contains("inet 10.99.0.2/24"));
        assert!(ip_output(&a, &["route"]).contains("default via 10.99.0.1 dev eth0"));
        assert!(ip_output(&a, &["link", "show", "lo"]).contains("<LOOPBACK,UP"));

        talk(&a, &b, pod_b.ip);
        talk(&b, &a, pod_a.ip);

        // A pod reaches its own address, through lo.
        talk(&a, &a, pod_a.ip);

        // Neither end of the veth has an IPv6 address, which the kernel would announce to all pods of the node. Each
        // pod has its own `::1`.
        assert_eq!(ip_output(&a, &["-6", "addr", "show", "dev", "eth0"]), "");
        assert!(ip_output(&a, &["-6", "addr", "show", "dev", "lo"]).contains("::1/128"));

        let host = Command::new("ip").args(["-6", "addr", "show", "dev", &pod_a.host_ifname]).output();
        assert_eq!(String::from_utf8_lossy(&host.expect("run ip").stdout), "");
        remove(network);
        assert_eq!(links_here().len(), 1, "lo alone");
    });
}

#[test]
fn attach_again_changes_nothing() {
    on_a_node(|dir| {
        let network = open(dir);
        let a = netns();
        let first = network.attach("uid-a", &a, &[]).expect("attach");
        let before = links_here();
        assert_eq!(network.attach("uid-a", &a, &[]).expect("again"), first);

        drop(network);
        // The agent was killed and starts again.
        let network = open(dir);
        assert_eq!(network.attach("uid-a", &a, &[]).expect("after a restart"), first);
        assert_eq!(links_here(), before);
        assert_eq!(network.address("uid-a"), Some(first.ip));
    });
}

#[test]
fn a_new_sandbox_keeps_the_address() {
    on_a_node(|dir| {
        let network = open(dir);
        let old = netns();
        let new = netns();
        let other = netns();
        let first = network.attach("uid-a", &old, &[]).expect("attach");
        let second = network.attach("uid-a", &new, &[]).expect("attach the new namespace while the old one lives");
        assert_eq!(first, second);
        assert_eq!(veths_here().len(), 1);

        network.attach("uid-b", &other, &[]).expect("attach another");
        talk(&other, &new, second.ip);

        // The kernel removes the veth of an old namespace at any time, also during the next attach.
        for _ in 0..10 {
            let next = netns();
            network.attach("uid-c", &next, &[]).expect("attach");
            drop(next);
        }
    });
}

#[test]
fn a_removed_pod_leaves_no_network_state() {
    on_a_node(|dir| {
        let network = open(dir);
        // While the test holds the namespace, the veth stays for half a second. A detach that waits for it is slow
        // every time, and a busy machine only sometimes.
        wait_until("a detach that does not wait for the veth", || {
            let a = netns();
            network.attach("uid-a", &a, &[]).expect("attach");
            assert_eq!(veths_here().len(), 1);

            let start = Instant::now();
            network.detach("uid-a").expect("detach");
            let took = start.elapsed();
            drop(a);
            network.detach("uid-a").expect("detach twice");
            wait_until("the veth goes with the namespace", || veths_here().is_empty());
            assert_eq!(network.address("uid-a"), None);
            assert_eq!(std::fs::read_dir(dir.join("ipam/10.99.0.0_24")).expect("the book").count(), 0);
            took < Duration::from_millis(400)
        });
    });
}

#[test]
fn a_namespace_that_is_held_loses_its_veth() {
    on_a_node(|dir| {
        let network = open(dir);
        let a = netns();
        let b = netns();
        network.attach("uid-a", &a, &[]).expect("attach");
        network.detach("uid-a").expect("detach");
        network.attach("uid-b", &b, &[]).expect("attach");
        network.detach("uid-b").expect("detach");

        let again = network.attach("uid-b", &b, &[]).expect("attach again before the veth went");
        wait_until("the reaper removes one veth", || veths_here() == [again.host_ifname.clone()]);
        thread::sleep(Duration::from_millis(700));
        assert_eq!(veths_here(), [again.host_ifname], "the one that came back stays");
    });
}

#[test]
fn reconcile_keeps_only_running_pods() {
    on_a_node(|dir| {
        let network = open(dir);
        let spaces: Vec<Netns> = (0..4).map(|_| netns()).collect();
        for (n, space) in spaces.iter().enumerate() {
            network.attach(&format!("uid-{n}"), space, &[]).expect("attach");
        }

        // An agent was killed after it created this veth and before it set the alias.
        let unmarked = Command::new("ip")
            .args(["link", "add", "mp123456789abc", "master", BRIDGE, "type", "veth", "peer", "name", "x"])
            .status();
        assert!(unmarked.expect("run ip; install iproute2").success());

        // Another process's veth: it has no alias and is not on the agent's bridge.
        let foreign =
            Command::new("ip").args(["link", "add", "mpforeign", "type", "veth", "peer", "name", "y"]).status();
        assert!(foreign.expect("run ip").success());

        let live = HashSet::from(["uid-1".to_owned(), "uid-2".to_owned(), "uid-new".to_owned()]);
        assert_eq!(network.reconcile(|| live.clone()).expect("reconcile"), ["uid-0", "uid-3"]);
        assert_eq!(network.reconcile(|| live.clone()).expect("reconcile"), [""; 0]);
        assert_eq!(veths_here().len(), 2);

        let names: Vec<String> = links_here().into_iter().map(|link| link.name).collect();
        assert!(names.contains(&"mpforeign".to_owned()) && !names.contains(&"mp123456789abc".to_owned()), "{names:?}");
        assert!(network.address("uid-1").is_some() && network.address("uid-0").is_none());
    });
}

#[test]
fn a_taken_name_is_not_touched() {
    on_a_node(|dir| {
        let network = open(dir);
        let a = netns();
        let probe = network.attach("uid-a", &a, &[]).expect("attach").host_ifname;
        drop(network);
        let run =
            |args: &[&str]| assert!(Command::new("ip").args(args).status().expect("run ip").success(), "{args:?}");
        run(&["link", "set", &probe, "alias", "minipod:someone-else"]);

        let network = open(dir);
        let b = netns();
        let pod = network.attach("uid-a", &b, &[]).expect("attach under the second name");
        assert_ne!(pod.host_ifname, probe);
        assert!(links_here().iter().any(|link| link.name == probe && link.alias == "minipod:someone-else"));

        let taken = netns();
        assert!(taken.run(|| run(&["link", "add", "eth0", "type", "veth", "peer", "name", "y"])).is_ok());
        let error = network.attach("uid-z", &taken, &[]).expect_err("eth0 exists inside");
        assert!(error.to_string().starts_with("create eth0 for mp"), "{error}");
    });
}

#[test]
fn the_bridge_survives_and_follows_its_range() {
    on_a_node(|dir| {
        drop(open(dir));
        let index = |links: &[Link]| links.iter().find(|l| l.name == BRIDGE).map(|l| l.index);
        let before = index(&links_here()).expect("the bridge outlives the agent");
        let network = Network::open(config(dir, "10.98.0.0/24")).expect("open with another range");
        assert_eq!(index(&links_here()), Some(before));

        let output = Command::new("ip").args(["-4", "addr", "show", BRIDGE]).output().expect("run ip");
        let text = String::from_utf8_lossy(&output.stdout);
        assert!(text.contains("inet 10.98.0.1/24") && !text.contains("10.99.0"), "{text}");
        assert_eq!(std::fs::read_to_string("/proc/sys/net/ipv4/ip_forward").expect("sysctl").trim(), "1");

        let rules = Command::new("nft").args(["list", "ruleset"]).output().expect("run nft; install nftables");
        let rules = String::from_utf8_lossy(&rules.stdout).into_owned();
        assert_eq!(rules.matches("masquerade").count(), 1, "{rules}");

        remove(network);
        let rules = Command::new("nft").args(["list", "ruleset"]).output().expect("run nft");
        assert_eq!(String::from_utf8_lossy(&rules.stdout).trim(), "");
    });
    on_a_node(|dir| {
        let made = Command::new("ip").args(["link", "add", BRIDGE, "type", "veth", "peer", "name", "y"]).status();
        assert!(made.expect("run ip").success());
        let error = Network::open(config(dir, "10.99.0.0/24")).expect_err("the name is a veth's");
        assert!(error.to_string().contains("use as a bridge"), "{error}");
        let mut bad = config(dir, "10.99.0.0/24");
        bad.bridge = "../etc".to_owned();
        assert!(matches!(Network::open(bad), Err(NetError::BadBridge(_))));
    });
}

#[test]
fn nodes_reach_each_others_pods_with_masquerade_beyond() {
    on_a_node(|dir| {
        // The test's namespace is one node. A link connects it with another node.
        let other = netns();
        let range = |text: &str| text.parse::<Cidr>().expect("a range");
        let cluster = Some(range("10.99.0.0/16"));
        let wire = links::create_pair(
            &links::VethPair {
                host_group: 0,
                host_name: "up0",
                bridge_index: 0,
                pod_name: "up0",
                pod_mac: [2, 0, 0, 0, 0, 9],
                mtu: None,
            },
            &other,
        );

        let mut netlink = Netlink::open().expect("netlink");
        netlink.call(wire, netlink_packet_core::NLM_F_CREATE).expect("a link between the nodes");
        let ip = |args: &'static [&'static str]| Command::new("ip").args(args).status().expect("run ip").success();
        assert!(ip(&["addr", "add", "192.168.77.1/24", "dev", "up0"]));
        assert!(other.run(|| ip(&["addr", "add", "192.168.77.2/24", "dev", "up0"])).expect("enter"));
        assert!(other.run(|| ip(&["link", "set", "up0", "up"])).expect("enter"));

        let here = Network::open(NetConfig { cluster_cidr: cluster, ..config(&dir.join("a"), "10.99.0.0/24") });
        let here = here.expect("a network");
        let there = other
            .run(|| Network::open(NetConfig { cluster_cidr: cluster, ..config(&dir.join("b"), "10.99.1.0/24") }))
            .expect("enter")
            .expect("the same bridge name in another namespace");

        let a = netns();
        let b = netns();
        let pod_a = here.attach("uid-a", &a, &[]).expect("attach");
        let pod_b = there.attach("uid-b", &b, &[]).expect("attach over there");
        assert_eq!(pod_b.ip, Ipv4Addr::new(10, 99, 1, 2));

        let to = |cidr: &str, via: [u8; 4]| NodeRoute { pod_cidr: range(cidr), via: via.into() };
        here.set_routes(&[to("10.99.7.0/24", [192, 168, 77, 2])]).expect("a route that will be stale");
        here.set_routes(&[to("10.99.1.0/24", [192, 168, 77, 2])]).expect("routes");
        here.set_routes(&[to("10.99.1.0/24", [192, 168, 77, 2])]).expect("the same again");

        // The firewall rules are created in the caller's network namespace.
        let back = other.run(|| there.set_routes(&[to("10.99.0.0/24", [192, 168, 77, 1])]));
        back.expect("enter").expect("routes");
        let routes = Command::new("ip").args(["route"]).output().expect("run ip");
        let routes = String::from_utf8_lossy(&routes.stdout).into_owned();
        assert!(routes.contains("10.99.1.0/24 via 192.168.77.2") && !routes.contains("10.99.7"), "{routes}");
        assert_eq!(source_seen(&a, &b, pod_b.ip), IpAddr::V4(pod_a.ip), "the pod network keeps addresses");

        let outside = Ipv4Addr::new(192, 168, 77, 2);
        assert_eq!(source_seen(&a, &other, outside), "192.168.77.1".parse::<IpAddr>().expect("an address"));
        other.run(|| remove(there)).expect("enter");
        remove(here);
    });
}

/// Connects this thread's namespace with another one.
pub(crate) fn wire(here: (&str, &str), there: (&str, &str), other: &Netns) {
    plug(here.0, 0, there, other);
    ip(&["addr", "add", here.1, "dev", here.0]);
}

/// Creates a link to another namespace. The end here becomes a port of the bridge with this index; 0: of none.
fn plug(here: &str, bridge_index: u32, there: (&str, &str), other: &Netns) {
    let pair = links::VethPair {
        host_name: here,
        host_group: 0,
        bridge_index,
        pod_name: there.0,
        pod_mac: rand_mac(here),
        mtu: None,
    };
    let made =
        Netlink::open().expect("netlink").call(links::create_pair(&pair, other), netlink_packet_core::NLM_F_CREATE);
    made.expect("a link");
    other
        .run(|| {
            ip(&["addr", "add", there.1, "dev", there.0]);
            ip(&["link", "set", there.0, "up"]);
        })
        .expect("enter");
}

fn rand_mac(name: &str) -> [u8; 6] {
    [2, 0, 0, 0, 0, name.bytes().fold(0, u8::wrapping_add)]
}

fn ip(args: &[&str]) {
    assert!(Command::new("ip").args(args).status().expect("run ip; install iproute2").success(), "ip {args:?}");
}

fn nft(rules: &str) {
    assert!(Command::new("nft").arg(rules).status().expect("run nft; install nftables").success(), "nft {rules}");
}

#[test]
fn nodes_that_share_no_link_reach_each_others_pods() {
    on_a_node(|dir| {
        let router = netns();
        let other = netns();
        wire(("up0", "192.168.1.2/24"), ("west", "192.168.1.1/24"), &router);
        router
            .run(|| {
                wire(("east", "192.168.2.1/24"), ("up0", "192.168.2.2/24"), &other);
                std::fs::write("/proc/sys/net/ipv4/ip_forward", "1").expect("a router");
            })
            .expect("enter");
        ip(&["route", "add", "default", "via", "192.168.1.1"]);
        other.run(|| ip(&["route", "add", "default", "via", "192.168.2.1"])).expect("enter");

        let range = |text: &str| text.parse::<Cidr>().expect("a range");
        let config = |name: &str, own: &str| NetConfig {
            cluster_cidr: Some(range("10.99.0.0/16")),
            ..config(&dir.join(name), own)
        };
        let here = Network::open(config("a", "10.99.0.0/24")).expect("a network");
        let there = other.run(|| Network::open(config("b", "10.99.1.0/24"))).expect("enter").expect("a network");
        let a = netns();
        let b = netns();
        let pod_a = here.attach("uid-a", &a, &[]).expect("attach");
        let pod_b = there.attach("uid-b", &b, &[]).expect("attach over there");
        let to = |cidr: &str, via: [u8; 4]| NodeRoute { pod_cidr: range(cidr), via: via.into() };
        // One unreachable node does not affect the others, and the error identifies it.
        let lost = here.set_routes(&[to("10.99.5.0/24", [127, 0, 0, 1]), to("10.99.1.0/24", [192, 168, 2, 2])]);
        let lost = lost.expect_err("there is no way to this machine's own address").to_string();
        assert!(lost.starts_with("no way to the pods of 1 other nodes: 10.99.5.0/24 at 127.0.0.1: "), "{lost}");
        let back = other.run(|| there.set_routes(&[to("10.99.0.0/24", [192, 168, 1, 2])]));
        back.expect("enter").expect("routes");
        assert_eq!(source_seen(&a, &b, pod_b.ip), IpAddr::V4(pod_a.ip), "the pod network keeps addresses");
        assert_eq!(source_seen(&b, &a, pod_a.ip), IpAddr::V4(pod_b.ip));
        // The node itself also reaches the other node's pods, and sends from its address in the pod network. The data
        // is larger than one packet.
        let at = SocketAddr::new(IpAddr::V4(pod_b.ip), 8082);
        let listener = b.run(|| TcpListener::bind(at)).expect("enter").expect("listen");
        let sender = thread::spawn({
            let mut stream =
                TcpStream::connect_timeout(&at, Duration::from_secs(5)).expect("a node reaches pods of others");
            move || stream.write_all(&[7; 1 << 20]).expect("send")
        });
        let (mut stream, peer) = listener.accept().expect("accept");
        assert_eq!(peer.ip(), IpAddr::V4(Ipv4Addr::new(10, 99, 0, 1)));
        let mut all = Vec::new();
        stream.read_to_end(&mut all).expect("receive");
        sender.join().expect("sent");
        assert_eq!(all.len(), 1 << 20);

        // The router is not a node. It has a route into the VXLAN tunnel, but the firewall rules drop its packets.
        let knock = || {
            let at = SocketAddr::new(IpAddr::V4(pod_a.ip), 8083);
            let _listener = a.run(|| TcpListener::bind(at)).expect("enter").expect("listen");
            router.run(|| TcpStream::connect_timeout(&at, Duration::from_millis(700)).is_ok()).expect("enter")
        };
        router
            .run(|| {
                ip(&[
                    "link", "add", "knock", "mtu", "1400", "up", "type", "vxlan", "external", "gpe", "dstport", "7659",
                ]);
                ip(&[
                    "route",
                    "add",
                    "10.99.0.0/24",
                    "encap",
                    "ip",
                    "id",
                    "28016",
                    "dst",
                    "192.168.1.2",
                    "dev",
                    "knock",
                ]);
            })
            .expect("enter");
        assert!(!knock(), "a stranger sends into the tunnel");
        nft("flush chain ip minipod_mptest0 tunnel");
        assert!(knock(), "and it was the rule that kept it out");
        here.repair().expect_err("one node is still lost");
        assert!(!knock(), "what others have done to the rules is set right");

        // Without other nodes there is no tunnel device. `remove` removes all links of the agent.
        here.set_routes(&[]).expect("no routes");
        assert!(links_here().iter().all(|link| link.name != "mptest0-t"), "{:?}", links_here());
        other.run(|| remove(there)).expect("enter");
        remove(here);
        assert!(other.run(links_here).expect("enter").iter().all(|link| !link.name.starts_with("mptest0")));
    });
}

/// The network between the nodes knows only the machines' addresses and drops packets with any other, like the networks
/// of most clouds.
#[test]
fn pods_reach_each_other_where_the_network_drops_their_packets() {
    on_a_node(|dir| {
        let other = netns();
        wire(("up0", "192.168.77.1/24"), ("up0", "192.168.77.2/24"), &other);
        let cloud = "table ip cloud { chain arriving { type filter hook prerouting priority raw; \
                     iifname \"up0\" ip saddr 10.99.0.0/16 drop; }; }";
        nft(cloud);
        other.run(|| nft(cloud)).expect("enter");
        let config = |name: &str, own: &str| NetConfig {
            cluster_cidr: Some("10.99.0.0/16".parse().expect("a range")),
            ..config(&dir.join(name), own)
        };
        let to = |range: &str, via: [u8; 4]| [NodeRoute { pod_cidr: range.parse().expect("a range"), via: via.into() }];
        let here = Network::open(config("a", "10.99.0.0/24")).expect("a network");
        let there = other.run(|| Network::open(config("b", "10.99.1.0/24"))).expect("enter").expect("a network");
        assert_eq!(here.reachability(), Reachability::Unknown, "nobody has told of other nodes");
        here.set_routes(&to("10.99.1.0/24", [192, 168, 77, 2])).expect("routes");
        other.run(|| there.set_routes(&to("10.99.0.0/24", [192, 168, 77, 1]))).expect("enter").expect("routes");
        assert_eq!(here.reachability(), Reachability::Unknown, "that there is a route says nothing yet");

        let settle = |network: &Network| {
            for _ in 0..30 {
                if network.probe_nodes().expect("asked").has_new_paths {
                    network.restore_routes().expect("routes");
                }
                if network.reachability() == Reachability::Complete {
                    return;
                }
            }
            panic!("{:?}", network.reachability());
        };
        thread::scope(|scope| {
            scope.spawn(|| other.run(|| settle(&there)).expect("enter"));
            settle(&here);
        });
        let a = netns();
        let b = netns();
        let pod_a = here.attach("uid-a", &a, &[]).expect("attach");
        let pod_b = there.attach("uid-b", &b, &[]).expect("attach over there");
        assert_eq!(source_seen(&a, &b, pod_b.ip), IpAddr::V4(pod_a.ip));
        assert_eq!(source_seen(&b, &a, pod_a.ip), IpAddr::V4(pod_b.ip));

        // A restarted agent keeps using the tunnel, because the direct path would break open connections.
        drop(here);
        let here = Network::open(config("a", "10.99.0.0/24")).expect("a network");
        here.set_routes(&to("10.99.1.0/24", [192, 168, 77, 2])).expect("routes");
        assert_eq!(source_seen(&a, &b, pod_b.ip), IpAddr::V4(pod_a.ip));
    });
}

/// Other nodes know node A by its first address. Its second address is on the link of node B. So A reaches B directly,
/// but B reaches A through a router.
#[test]
fn a_node_with_two_addresses_reaches_others_pods() {
    on_a_node(|dir| {
        let router = netns();
        let other = netns();
        let here = Netns::at(Path::new("/proc/thread-self/ns/net")).expect("this node's namespace");
        wire(("up0", "192.168.1.2/24"), ("west", "192.168.1.1/24"), &router);
        router
            .run(|| {
                ip(&["link", "add", "east", "up", "type", "bridge"]);
                ip(&["addr", "add", "192.168.2.1/24", "dev", "east"]);
                let east = links_here().into_iter().find(|link| link.name == "east").expect("it was made").index;
                plug("port1", east, ("up1", "192.168.2.3/24"), &here);
                plug("port2", east, ("up0", "192.168.2.2/24"), &other);
                std::fs::write("/proc/sys/net/ipv4/ip_forward", "1").expect("a router");
            })
            .expect("enter");
        other.run(|| ip(&["route", "add", "default", "via", "192.168.2.1"])).expect("enter");
        // Packets that come through the router arrive on one link, and their replies leave by another.
        for link in ["all", "up0"] {
            std::fs::write(format!("/proc/sys/net/ipv4/conf/{link}/rp_filter"), "0").expect("sysctl");
        }

        let config = |name: &str, own: &str, node_ip: [u8; 4]| NetConfig {
            cluster_cidr: Some("10.99.0.0/16".parse().expect("a range")),
            node_ip: Some(IpAddr::from(node_ip)),
            ..config(&dir.join(name), own)
        };
        let ip_a = [192, 168, 1, 2];
        let ip_b = [192, 168, 2, 2];
        let network_a = Network::open(config("a", "10.99.0.0/24", ip_a)).expect("a network");
        let network_b = other.run(|| Network::open(config("b", "10.99.1.0/24", ip_b))).expect("enter");
        let network_b = network_b.expect("a network");
        let a = netns();
        let b = netns();
        let pod_a = network_a.attach("uid-a", &a, &[]).expect("attach");
        let pod_b = network_b.attach("uid-b", &b, &[]).expect("attach over there");
        let to = |range: &str, via: [u8; 4]| NodeRoute { pod_cidr: range.parse().expect("a range"), via: via.into() };
        network_a.set_routes(&[to("10.99.1.0/24", ip_b)]).expect("routes");
        let back = other.run(|| network_b.set_routes(&[to("10.99.0.0/24", ip_a)]));
        back.expect("enter").expect("routes");
        assert_eq!(source_seen(&a, &b, pod_b.ip), IpAddr::V4(pod_a.ip));
        assert_eq!(source_seen(&b, &a, pod_a.ip), IpAddr::V4(pod_b.ip));
        other.run(|| remove(network_b)).expect("enter");
        remove(network_a);
    });
}

#[test]
fn the_tunnel_follows_its_port() {
    on_a_node(|dir| {
        let router = netns();
        wire(("up0", "192.168.1.2/24"), ("west", "192.168.1.1/24"), &router);
        ip(&["route", "add", "default", "via", "192.168.1.1"]);
        let here = Netns::at(Path::new("/proc/thread-self/ns/net")).expect("this node's namespace");
        let node = NodeRoute { pod_cidr: "10.99.1.0/24".parse().expect("a range"), via: [192, 168, 2, 2].into() };

        for port in [7659, 7660] {
            let config = NetConfig { tunnel_port: port, ..config(dir, "10.99.0.0/24") };
            let network = Network::open(config).expect("a network");
            network.set_routes(&[node]).expect("routes");
            let device = ip_output(&here, &["-d", "link", "show", "mptest0-t"]);
            assert!(device.contains(&format!("dstport {port}")), "{device}");

            let routes = ip_output(&here, &["route", "show", "10.99.1.0/24"]);
            assert!(routes.contains("dst 192.168.2.2") && routes.contains("dev mptest0-t"), "{routes}");

            // udev does this to each new link.
            let filter = "/proc/sys/net/ipv4/conf/mptest0-t/rp_filter";
            std::fs::write(filter, "2").expect("sysctl");
            network.repair().expect("repair");
            assert_eq!(std::fs::read_to_string(filter).expect("sysctl"), "0\n");
        }
    });
}

#[test]
fn pod_traffic_passes_the_host_firewall() {
    on_a_node(|dir| {
        let other = netns();
        wire(("up0", "192.168.77.1/24"), ("up0", "192.168.77.2/24"), &other);

        // Docker and ufw set this policy.
        nft("table ip filter { chain FORWARD { type filter hook forward priority filter; policy drop; }; }");
        let network = open(dir);
        let a = netns();
        network.attach("uid-a", &a, &[]).expect("attach");

        let outside = Ipv4Addr::new(192, 168, 77, 2);
        source_seen(&a, &other, outside);
        nft("flush chain ip filter FORWARD");
        network.repair().expect("repair");
        source_seen(&a, &other, outside);
        network.repair().expect("nothing to repair");

        let rules = || {
            let rules = Command::new("iptables").args(["-S", "FORWARD"]).output().expect("run iptables; install it");
            String::from_utf8_lossy(&rules.stdout).into_owned()
        };

        let of_pods = "-P FORWARD DROP\n-A FORWARD -i mptest0 -j ACCEPT\n-A FORWARD -o mptest0 -j ACCEPT\n";
        assert_eq!(rules(), format!("{of_pods}-A FORWARD -m connmark --mark 0x4000/0x4000 -j ACCEPT\n"));
        remove(network);
        assert_eq!(rules(), "-P FORWARD DROP\n");
    });
}

/// The host firewall forwards only traffic of the pods' bridge. The backend simulates a pod on another node.
#[test]
fn node_port_traffic_passes_the_host_firewall_to_other_nodes() {
    use minipod_proto::v1::ServiceRoute;
    use minipod_proto::v1::service_route::{Endpoint, Port};

    on_a_node(|dir| {
        let client = netns();
        let backend = netns();
        wire(("up0", "192.168.77.1/24"), ("up0", "192.168.77.2/24"), &client);
        wire(("up1", "192.168.78.1/24"), ("up0", "192.168.78.2/24"), &backend);
        client.run(|| ip(&["route", "add", "default", "via", "192.168.77.1"])).expect("enter");
        let way_back = || {
            ip(&["addr", "add", "10.99.1.2/32", "dev", "up0"]);
            ip(&["route", "add", "default", "via", "192.168.78.1"]);
        };
        backend.run(way_back).expect("enter");
        for rule in ["-P FORWARD DROP", "-A FORWARD -i mptest0 -j ACCEPT", "-A FORWARD -o mptest0 -j ACCEPT"] {
            assert!(Command::new("iptables").args(rule.split(' ')).status().expect("run iptables").success());
        }
        let cluster_cidr = Some("10.99.0.0/16".parse().expect("a range"));
        let network = Network::open(NetConfig { cluster_cidr, ..config(dir, "10.99.0.0/24") }).expect("a network");
        assert_eq!(network.rules_outcome(), Ok(()));
        let other = NodeRoute { pod_cidr: "10.99.1.0/24".parse().expect("a range"), via: [192, 168, 78, 2].into() };
        network.set_routes(&[other]).expect("routes");
        let service = ServiceRoute {
            key: "n/web".into(),
            cluster_ip: "10.43.0.9".into(),
            ports: vec![Port { protocol: "TCP".into(), port: 80, node_port: 30080, ..Port::default() }],
            endpoints: vec![Endpoint { ip: "10.99.1.2".into(), ports: vec![8080], ..Endpoint::default() }],
            ..ServiceRoute::default()
        };
        let changes = [(service.key.clone(), Some(std::sync::Arc::new(service)))].into();
        ServiceRules::new(BRIDGE, "a").apply(&network, changes, &ServiceExclusions::default()).expect("rules");

        let listener = backend.run(|| TcpListener::bind("10.99.1.2:8080")).expect("enter").expect("listen");
        let connect = |address: &str, patience_ms| {
            let address = address.parse().expect("an address");
            client.run(|| TcpStream::connect_timeout(&address, Duration::from_millis(patience_ms))).expect("enter")
        };
        let mut stream = connect("192.168.77.1:30080", 10_000).expect("the node port");
        stream.write_all(b"hello").expect("write");
        let (mut accepted, _) = listener.accept().expect("accept");
        let mut word = [0; 5];
        accepted.read_exact(&mut word).expect("read");
        assert_eq!(&word, b"hello");
        assert!(connect("10.99.1.2:8080", 700).is_err(), "the machine still forwards nothing else");
        let liberal = std::fs::read_to_string("/proc/sys/net/netfilter/nf_conntrack_tcp_be_liberal");
        assert_eq!(liberal.expect("sysctl"), "1\n");
        assert!(!Path::new("/proc/sys/net/nf_conntrack_max").exists(), "the machine's limit is out of reach here");
    });
}

#[test]
fn a_load_balancer_accepts_only_its_source_ranges() {
    use minipod_proto::v1::ServiceRoute;
    use minipod_proto::v1::service_route::{Endpoint, LimitedBalancer, Port};

    on_a_node(|dir| {
        let friend = netns();
        let stranger = netns();
        let pod = netns();
        wire(("up0", "192.168.77.1/24"), ("up0", "192.168.77.2/24"), &friend);
        wire(("up1", "192.168.78.1/24"), ("up0", "192.168.78.2/24"), &stranger);
        for (client, node) in [(&friend, "192.168.77.1"), (&stranger, "192.168.78.1")] {
            client.run(|| ip(&["route", "add", "default", "via", node])).expect("enter");
        }
        let network = open(dir);
        let pod_ip = network.attach("uid-a", &pod, &[]).expect("attach").ip;
        let _listener = pod.run(|| TcpListener::bind((pod_ip, 8080))).expect("enter").expect("listen");
        let with_ranges = |ranges: &[&str]| -> ServiceChanges {
            let service = ServiceRoute {
                key: "n/web".into(),
                cluster_ip: "10.43.0.9".into(),
                ports: vec![Port { protocol: "TCP".into(), port: 80, node_port: 30080, ..Port::default() }],
                endpoints: vec![Endpoint { ip: pod_ip.to_string(), ports: vec![8080], ..Endpoint::default() }],
                limited_balancer: Some(LimitedBalancer {
                    source_ranges: ranges.iter().map(|range| (*range).to_owned()).collect(),
                    is_on_nodes: true,
                    addresses: vec!["203.0.113.7".into()],
                    moving_address: String::new(),
                }),
                ..ServiceRoute::default()
            };
            [(service.key.clone(), Some(std::sync::Arc::new(service)))].into()
        };
        let expect = |client: &Netns, address: &str, is_accepted: bool| {
            let address = address.parse().expect("an address");
            let timeout = Duration::from_millis(if is_accepted { 60_000 } else { 200 });
            let outcome = client.run(|| TcpStream::connect_timeout(&address, timeout)).expect("enter");
            let want = (!is_accepted).then_some(std::io::ErrorKind::TimedOut);
            assert_eq!(outcome.err().map(|error| error.kind()), want, "{address}");
        };
        let mut rules = ServiceRules::new(BRIDGE, "a");
        for (is_restarted, ranges, want) in [
            (false, &["192.168.77.9/24", "192.168.77.2/32"][..], [true, false]),
            (false, &["192.168.78.0/24", "10.0.0.0/8"], [false, true]),
            (true, &["192.168.78.0/24"], [false, true]),
            (false, &["everybody", "::/0"], [false, false]),
        ] {
            if is_restarted {
                rules = ServiceRules::new(BRIDGE, "a");
            }
            rules.apply(&network, with_ranges(ranges), &ServiceExclusions::default()).expect("rules");
            for (client, is_accepted) in [&friend, &stranger].into_iter().zip(want) {
                expect(client, "192.168.77.1:80", is_accepted);
                expect(client, "203.0.113.7:80", is_accepted);
                expect(client, "192.168.77.1:30080", true);
            }
        }

        // A firewall service deletes the table, and the agent brings it back with its source filters.
        nft("delete table ip minipod_mptest0_services");
        rules.check().expect("checked");
        rules.apply(&network, ServiceChanges::new(), &ServiceExclusions::default()).expect("rules");
        expect(&friend, "192.168.77.1:30080", true);
        expect(&friend, "192.168.77.1:80", false);
    });
}

#[test]
fn packets_to_a_pod_never_exceed_the_host_link_mtu() {
    on_a_node(|dir| {
        let other = netns();
        wire(("up0", "192.168.77.1/24"), ("up0", "192.168.77.2/24"), &other);

        // The other end of the link keeps its larger MTU.
        ip(&["link", "set", "up0", "mtu", "1400"]);
        let network = open(dir);
        let a = netns();
        network.attach("uid-a", &a, &[]).expect("attach");

        let address = SocketAddr::from(([192, 168, 77, 2], 8084));
        let listener = other.run(|| TcpListener::bind(address)).expect("enter").expect("listen");
        let connect = || TcpStream::connect_timeout(&address, Duration::from_secs(5));
        let _stream = a.run(connect).expect("enter").expect("connect");
        let (accepted, _) = listener.accept().expect("accept");
        let most_bytes = getsockopt(&accepted, TcpMaxSeg).expect("its segments");
        assert!(most_bytes <= 1360, "{most_bytes}");
    });
}

#[test]
fn host_ports_are_forwarded_to_pods() {
    on_a_node(|dir| {
        let network = open(dir);
        assert!(Command::new("ip").args(["link", "set", "lo", "up"]).status().expect("run ip").success());
        let a = netns();
        let b = netns();
        let mapping = |protocol, host_ip, host_port| PortMapping {
            protocol,
            host_ip,
            host_port,
            port: 8080,
            is_requested: false,
        };
        let gateway = Ipv4Addr::new(10, 99, 0, 1);
        let mappings = [
            mapping(Protocol::Tcp, None, 80),
            mapping(Protocol::Tcp, Some(gateway), 81),
            mapping(Protocol::Udp, None, 80),
        ];
        let pod = network.attach("uid-a", &a, &mappings).expect("attach");
        network.attach("uid-b", &b, &[]).expect("attach");

        let listener = a.run(|| TcpListener::bind((pod.ip, 8080))).expect("enter").expect("listen");
        listener.set_nonblocking(true).expect("nonblocking");
        let connect = |ip: Ipv4Addr, port: u16| {
            let address = SocketAddr::new(IpAddr::V4(ip), port);
            // Longer than TCP waits for its first retransmission (1 s, RFC 6298), because the first SYN on a new veth
            // may be lost.
            TcpStream::connect_timeout(&address, Duration::from_secs(5)).map(drop)
        };
        let all = |when: &str| {
            for (who, response) in [
                ("the node", connect(gateway, 80)),
                ("the node at the one address", connect(gateway, 81)),
                ("the node by its loopback", connect(Ipv4Addr::LOCALHOST, 80)),
                ("another pod", b.run(|| connect(gateway, 80)).expect("enter")),
                ("the pod itself", a.run(|| connect(gateway, 80)).expect("enter")),
            ] {
                response.unwrap_or_else(|error| panic!("{who}, {when}: {error}"));
                wait_until(who, || listener.accept().is_ok());
            }
        };
        all("at first");
        assert!(connect(Ipv4Addr::LOCALHOST, 81).is_err(), "81 is the gateway's alone");

        let udp = a.run(|| std::net::UdpSocket::bind((pod.ip, 8080))).expect("enter").expect("bind");
        let sender = std::net::UdpSocket::bind((gateway, 0)).expect("bind");
        sender.send_to(b"word", (gateway, 80)).expect("send");
        udp.set_read_timeout(Some(Duration::from_secs(5))).expect("a patience");
        let mut word = [0; 8];
        assert_eq!(udp.recv(&mut word).expect("receive"), 4);

        // A restarted agent forwards the ports at once. `reconcile` keeps the ports of live pods.
        drop(network);
        let network = open(dir);
        all("after a restart");
        network.reconcile(|| HashSet::from(["uid-a".to_owned(), "uid-b".to_owned()])).expect("reconcile");
        all("after a look at what there is");

        // With this setting the kernel accepts packets to 127.0.0.1 from pods.
        let localnet = || std::fs::read_to_string("/proc/sys/net/ipv4/conf/mptest0/route_localnet").expect("sysctl");
        assert_eq!(localnet().trim(), "1");

        network.detach("uid-a").expect("detach");
        assert_eq!(localnet().trim(), "0");
        assert!(connect(gateway, 80).is_err(), "gone with the pod");

        let rules = Command::new("nft").args(["list", "ruleset"]).output().expect("run nft");
        assert!(!String::from_utf8_lossy(&rules.stdout).contains("chain ports"));
        remove(network);
    });
}

/// The source address of connections from `from`, as `to` sees it.
fn source_seen(from: &Netns, to: &Netns, ip: Ipv4Addr) -> IpAddr {
    let address = SocketAddr::new(IpAddr::V4(ip), 8081);
    let listener = to.run(|| TcpListener::bind(address)).expect("enter").expect("listen");
    let connect = || TcpStream::connect_timeout(&address, Duration::from_secs(5));
    let _stream = from.run(connect).expect("enter").expect("connect");
    listener.accept().expect("accept").1.ip()
}

#[test]
fn an_ongoing_udp_flow_follows_its_host_port_to_a_new_pod() {
    on_a_node(|dir| {
        let network = open(dir);
        ip(&["link", "set", "lo", "up"]);
        let gateway = Ipv4Addr::new(10, 99, 0, 1);

        // The sender uses the same port for all packets, like a resolver or a logger.
        let sender = std::net::UdpSocket::bind((gateway, 0)).expect("bind");
        let send = || sender.send_to(b"word", (gateway, 53)).map(drop);
        send().expect("before there is any pod");
        for uid in ["uid-a", "uid-b"] {
            let netns = netns();
            let mapping =
                PortMapping { protocol: Protocol::Udp, host_ip: None, host_port: 53, port: 5353, is_requested: false };
            let pod = network.attach(uid, &netns, &[mapping]).expect("attach");
            let socket = netns.run(|| std::net::UdpSocket::bind((pod.ip, 5353))).expect("enter").expect("bind");
            socket.set_nonblocking(true).expect("nonblocking");
            wait_until(uid, || {
                // If no pod had the port, the kernel reports that as an error of the next call.
                let _ = send();
                socket.recv(&mut [0; 8]).is_ok()
            });
            network.detach(uid).expect("detach");
        }
    });
}

#[test]
fn a_udp_flow_started_without_rules_reaches_the_pod_after_repair() {
    on_a_node(|dir| {
        let network = open(dir);
        ip(&["link", "set", "lo", "up"]);
        let netns = netns();
        let gateway = Ipv4Addr::new(10, 99, 0, 1);
        let mapping =
            PortMapping { protocol: Protocol::Udp, host_ip: None, host_port: 53, port: 5353, is_requested: false };
        let pod = network.attach("uid-a", &netns, &[mapping]).expect("attach");
        let socket = netns.run(|| std::net::UdpSocket::bind((pod.ip, 5353))).expect("enter").expect("bind");
        socket.set_nonblocking(true).expect("nonblocking");

        // The machine's firewall reloads its rules, and drops packets by the state of their connection, as most
        // firewalls do.
        nft("flush ruleset");
        nft("table ip own { chain input { type filter hook input priority filter; ct state invalid drop; }; }");
        let sender = std::net::UdpSocket::bind((gateway, 0)).expect("bind");
        let reaches = || {
            // If no pod had the port, the kernel reports that as an error of the next call.
            let _ = sender.send_to(b"word", (gateway, 53));
            socket.recv(&mut [0; 8]).is_ok()
        };
        assert!(!reaches(), "nothing leads to the pod");

        network.repair().expect("repair");
        wait_until("the pod is reached", reaches);
    });
}

#[test]
fn address_exhaustion_is_a_recoverable_error() {
    on_a_node(|dir| {
        let network = Network::open(config(dir, "10.99.0.0/30")).expect("a network");
        let a = netns();
        let b = netns();
        network.attach("uid-a", &a, &[]).expect("the only address");
        let error = network.attach("uid-b", &b, &[]).expect_err("there is one address");
        assert!(matches!(error, NetError::Exhausted { size: 1, .. }), "{error}");
        assert_eq!(veths_here().len(), 1);

        network.detach("uid-a").expect("detach");
        drop(a);
        network.attach("uid-b", &b, &[]).expect("freed");
    });
}

#[test]
fn the_namespace_of_a_process() {
    on_a_node(|dir| {
        let network = open(dir);
        let mut child = Command::new("unshare")
            .args(["-n", "sleep", "60"])
            .stdin(Stdio::null())
            .spawn()
            .expect("run unshare; install util-linux");

        let own = std::fs::read_link("/proc/thread-self/ns/net").expect("own namespace");
        wait_until("unshare has its namespace", || {
            std::fs::read_link(format!("/proc/{}/ns/net", child.id())).is_ok_and(|theirs| theirs != own)
        });
        let attached = Netns::of_pid(child.id()).map(|netns| network.attach("uid-p", &netns, &[]));
        child.kill().expect("kill");
        child.wait().expect("wait");
        attached.expect("open its namespace").expect("attach");
        network.detach("uid-p").expect("detach");
        wait_until("the veth goes with the process", || veths_here().is_empty());
        assert!(Netns::of_pid(child.id()).is_err(), "it is gone");
    });
}

#[test]
fn many_pods_attach_concurrently() {
    on_a_node(|dir| {
        let network = open(dir);
        let spaces: Vec<Netns> = (0..40).map(|_| netns()).collect();
        let mut times: Vec<Duration> = spaces[..20]
            .iter()
            .enumerate()
            .map(|(n, space)| {
                let start = Instant::now();
                network.attach(&format!("one-{n}"), space, &[]).expect("attach");
                start.elapsed()
            })
            .collect();
        times.sort();
        println!("attach: median {:?}, slowest {:?}", times[times.len() / 2], times[times.len() - 1]);

        let failed = AtomicBool::new(false);
        thread::scope(|scope| {
            for (n, space) in spaces[20..].iter().enumerate() {
                let network = &network;
                let failed = &failed;
                scope.spawn(move || {
                    if let Err(error) = network.attach(&format!("many-{n}"), space, &[]) {
                        println!("{error}");
                        failed.store(true, Ordering::Relaxed);
                    }
                });
            }
        });
        assert!(!failed.load(Ordering::Relaxed));
        assert_eq!(veths_here().len(), 40);
        talk(&spaces[0], &spaces[39], network.address("many-19").expect("its address"));
    });
}
