//! Tests of the NetworkPolicy rules on the real kernel, with UDP between network namespaces.

use std::net::{IpAddr, UdpSocket};
use std::path::Path;
use std::time::Duration;

use minipod_proto::policies::{Member, TRIAL_POLICY};
use minipod_proto::v1::policy_changes::Group;
use minipod_proto::v1::selecting_policy::{Block, Port, Rule};
use minipod_proto::v1::{
    Container, ContainerPort, LabelSelector, NetworkRules, ObjectMeta, Pod, PolicyChanges, SelectingPolicy,
};
use nix::sys::socket::{setsockopt, sockopt};

use super::known::MAX_UNUSED_POLICIES;
use super::*;
use crate::sleep::PROBE_MARK;
use crate::tests::{ip_output, netns, on_a_node, open, wait_until, without_nft};
use crate::{Cidr, Netns, Network, PortMapping, Protocol};

const BRIDGE: &str = "mptest0";
/// The pods `a`, `b` and `c`.
const A: usize = 0;
const B: usize = 1;
const C: usize = 2;

fn range() -> Cidr {
    "10.99.0.0/24".parse().expect("a range")
}

fn ip(pod: usize) -> Ipv4Addr {
    range().pod_address(pod as u32)
}

/// A pod whose uid and label `app` are its name. Its port 53 has the name `dns`.
fn pod(name: &str) -> Pod {
    let labels = [("app".to_owned(), name.to_owned())].into();
    let meta = ObjectMeta { uid: name.into(), namespace: "n".into(), labels, ..ObjectMeta::default() };
    let port = ContainerPort { name: "dns".into(), container_port: 53, protocol: "UDP".into(), ..Default::default() };
    let mut pod = Pod { metadata: Some(meta), ..Pod::default() };
    pod.spec_mut().containers.push(Container { ports: vec![port], ..Container::default() });
    pod
}

/// The policy `n/APP` for one pod. `None` leaves a direction open.
fn policy(app: &str, ingress: Option<Vec<Rule>>, egress: Option<Vec<Rule>>) -> SelectingPolicy {
    let match_labels = [("app".to_owned(), app.to_owned())].into();
    SelectingPolicy {
        key: format!("n/{app}"),
        pod_selector: Some(LabelSelector { match_labels, ..LabelSelector::default() }),
        isolates_ingress: ingress.is_some(),
        isolates_egress: egress.is_some(),
        ingress: ingress.unwrap_or_default(),
        egress: egress.unwrap_or_default(),
    }
}

fn udp(first: u32, last: u32) -> Port {
    Port { protocol: "UDP".into(), first, last, name: String::new() }
}

fn dns() -> Port {
    Port { name: "dns".into(), ..udp(0, 0) }
}

fn block(cidr: &str, except: &[&str]) -> Vec<Block> {
    vec![Block { cidr: cidr.into(), except: except.iter().map(|it| (*it).to_owned()).collect() }]
}

fn group(id: u64, member: Member) -> Group {
    Group { id, added: vec![member.pack()], removed: Vec::new() }
}

fn message(changes: PolicyChanges) -> NetworkRules {
    NetworkRules { policy_changes: Some(changes), ..NetworkRules::default() }
}

struct Node {
    network: Network,
    pods: Vec<Netns>,
    known: KnownPolicies,
    rules: PolicyRules,
}

impl Node {
    /// Host port 5353 is forwarded to port 53 of `b`.
    fn new(dir: &Path) -> Node {
        let network = open(dir);
        let mut known = KnownPolicies::default();
        let mut pods = Vec::new();
        for name in ["a", "b", "c"] {
            let inside = netns();
            let mapping =
                PortMapping { protocol: Protocol::Udp, host_ip: None, host_port: 5353, port: 53, is_requested: false };
            let mappings = if name == "b" { vec![mapping] } else { Vec::new() };
            known.update_pod(&pod(name));
            known.assign_address(&pod(name), network.attach(name, &inside, &mappings).expect("attached").ip);
            pods.push(inside);
        }

        Node { network, pods, known, rules: PolicyRules::new(BRIDGE) }
    }

    fn apply_message(&mut self, message: NetworkRules) {
        self.known.apply_message(message);
        self.rules.apply(self.known.plan(range())).expect("nft takes the rules").delete();
        assert!(!self.rules.lacks_bridge_filter);
    }

    fn set(&mut self, policies: Vec<SelectingPolicy>, groups: Vec<Group>) {
        self.known.apply_message(message(PolicyChanges {
            policies,
            groups,
            is_complete: true,
            ..PolicyChanges::default()
        }));
        self.apply_message(message(PolicyChanges { has_sent_pods: true, ..PolicyChanges::default() }));
    }

    /// Takes a pod out of the rules, as after its last process has exited.
    fn depart(&mut self, name: &str) {
        self.known.release(name);
        self.apply_message(NetworkRules::default());
    }

    fn arrive(&mut self, name: &str, index: usize) {
        assert!(self.known.assign_address(&pod(name), ip(index)));
        self.apply_message(NetworkRules::default());
    }

    fn socket(&self, pod: usize, address: IpAddr, port: u16) -> UdpSocket {
        // A process that another test starts holds a copy of the last socket at this port for a moment.
        let mut socket = None;
        wait_until("the port is free", || {
            socket = self.pods[pod].run(|| UdpSocket::bind((address, port))).expect("entered").ok();
            socket.is_some()
        });
        let socket = socket.expect("bound");
        socket.set_broadcast(true).expect("broadcast");
        socket
    }

    /// Checks whether a new connection reaches a port of a pod.
    #[track_caller]
    fn expect(&self, from: usize, to: usize, port: u16, arrives: bool) {
        let receiver = self.socket(to, ip(to).into(), port);
        self.socket(from, ip(from).into(), 0).send_to(b"x", (ip(to), port)).expect("sent");
        expect_packet(&receiver, arrives, &format!("from {from} to port {port} of {to}"));
    }
}

/// The kernel delivers packets synchronously, so a short wait is enough for one that must not arrive.
#[track_caller]
fn expect_packet(receiver: &UdpSocket, arrives: bool, what: &str) {
    receiver.set_read_timeout(Some(Duration::from_millis(if arrives { 20_000 } else { 50 }))).expect("a time limit");
    assert_eq!(receiver.recv(&mut [0; 8]).is_ok(), arrives, "{what}");
}

#[test]
fn a_rule_allows_its_peers_at_its_ports() {
    on_a_node(|dir| {
        let mut node = Node::new(dir);
        let groups = || vec![group(1, Member::at(ip(A))), group(2, Member { address: ip(C), protocol: 17, port: 53 })];
        let ingress = vec![
            Rule { peer_group: 1, ports: vec![udp(80, 81), udp(81, 82), dns()], ..Rule::default() },
            Rule { blocks: block("10.99.0.0/16", &["10.99.0.2/32"]), ports: vec![udp(90, 90)], ..Rule::default() },
            Rule { blocks: block("::/0", &[]), ..Rule::default() },
        ];

        let egress = vec![Rule { blocks: block("0.0.0.0/0", &[]), ports: vec![dns()], port_group: 2, peer_group: 0 }];
        node.set(vec![policy("b", Some(ingress.clone()), Some(egress))], groups());
        for (port, from_a, from_c) in
            [(80, true, false), (82, true, false), (83, false, false), (53, true, false), (90, false, true)]
        {
            node.expect(A, B, port, from_a);
            node.expect(C, B, port, from_c);
        }

        for (from, to, port, arrives) in [(B, C, 53, true), (B, C, 54, false), (B, A, 53, false), (A, C, 54, true)] {
            node.expect(from, to, port, arrives);
        }

        // Both the sender's and the receiver's policies must allow a connection.
        let to_all = vec![Rule { blocks: block("0.0.0.0/0", &[]), ports: vec![udp(81, 83)], ..Rule::default() }];
        node.set(vec![policy("b", Some(ingress), None), policy("a", None, Some(to_all))], groups());
        for (port, arrives) in [(80, false), (81, true), (83, false)] {
            node.expect(A, B, port, arrives);
        }

        // Simulate a firewall reload.
        firewall::nft("flush ruleset").expect("flushed");
        node.rules.check();
        node.apply_message(NetworkRules::default());
        node.expect(C, B, 80, false);
        node.set(Vec::new(), Vec::new());
        assert_eq!(ruleset(), Vec::<String>::new());
    });
}

#[test]
fn pods_and_peers_come_and_go_without_nft() {
    on_a_node(|dir| {
        let mut node = Node::new(dir);
        let from_peers = vec![Rule { peer_group: 1, ports: vec![dns()], ..Rule::default() }];
        let to_peers = vec![Rule { peer_group: 1, ports: vec![dns()], port_group: 2, ..Rule::default() }];
        node.set(vec![policy("b", Some(from_peers), Some(to_peers))], Vec::new());

        without_nft(|| {
            node.depart("b");
            node.expect(C, B, 54, true);
            node.expect(B, C, 54, true);

            node.arrive("b", B);
            node.expect(A, B, 53, false);
            node.expect(B, A, 53, false);

            let groups = vec![group(1, Member::at(ip(A))), group(2, Member { address: ip(A), protocol: 17, port: 53 })];
            node.apply_message(message(PolicyChanges { groups, ..PolicyChanges::default() }));
            for (from, to, port, arrives) in
                [(A, B, 53, true), (B, A, 53, true), (A, B, 54, false), (B, A, 54, false), (C, B, 53, false)]
            {
                node.expect(from, to, port, arrives);
            }

            let receiver = node.socket(B, Ipv4Addr::UNSPECIFIED.into(), 53);
            node.socket(A, ip(A).into(), 0).send_to(b"x", (Ipv4Addr::BROADCAST, 53)).expect("sent");
            expect_packet(&receiver, false, "a broadcast");
            node.socket(B, ip(B).into(), 0).send_to(b"x", (range().gateway(), 5353)).expect("sent");
            expect_packet(&receiver, true, "to itself");

            node.rules.check();
            assert!(node.rules.applied.is_some());
        });
    });
}

#[test]
fn a_new_pod_is_isolated_after_other_software_has_changed_the_tables() {
    on_a_node(|dir| {
        let mut node = Node::new(dir);
        node.set(["b", "c"].map(|app| policy(app, Some(Vec::new()), None)).into(), Vec::new());
        let wanted = ruleset();

        node.depart("b");
        node.depart("c");
        let saved = firewall::run_nft(&["list", "ruleset"], "").expect("listed");
        node.arrive("c", C);

        let name = table_name(BRIDGE);
        for damage in [
            format!("delete table ip {name}"),
            format!("flush table ip {name}"),
            format!("delete table bridge {name}"),
            format!("flush table bridge {name}"),
            format!("flush ruleset\n{saved}"),
        ] {
            firewall::nft(&damage).expect("damaged");
            node.arrive("b", B);
            node.expect(A, B, 80, false);
            assert_eq!(ruleset(), wanted, "a new pod after {damage}");

            firewall::nft(&damage).expect("damaged");
            node.rules.check();
            node.apply_message(NetworkRules::default());
            assert_eq!(ruleset(), wanted, "the check after {damage}");
            node.depart("b");
        }

        // The kernel refuses the transaction, because it deletes an element that is missing.
        node.arrive("b", B);
        firewall::nft(&format!("flush set ip {name} to_pods_isolated")).expect("damaged");
        node.depart("b");
        node.expect(A, C, 80, false);
    });
}

#[test]
fn a_restored_table_does_not_outlive_its_policies() {
    on_a_node(|dir| {
        let mut node = Node::new(dir);
        let allowing = || vec![policy("b", Some(vec![Rule { peer_group: 1, ..Rule::default() }]), None)];
        node.set(allowing(), vec![group(1, Member::at(ip(A)))]);
        let restore = format!("flush ruleset\n{}", firewall::run_nft(&["list", "ruleset"], "").expect("listed"));
        node.set(Vec::new(), Vec::new());

        firewall::nft(&restore).expect("restored");
        node.rules.check();
        node.apply_message(NetworkRules::default());
        assert_eq!(ruleset(), Vec::<String>::new());

        // Emptied tables have no handles, but their sets keep the old peer.
        let name = table_name(BRIDGE);
        for damage in [restore.clone(), format!("{restore}\nflush table ip {name}\nflush table bridge {name}")] {
            firewall::nft(&damage).expect("restored");
            node.set(allowing(), vec![group(1, Member::at(ip(C)))]);
            node.expect(A, B, 80, false);
            node.expect(C, B, 80, true);
            node.set(Vec::new(), Vec::new());
        }
    });
}

#[test]
fn the_check_repairs_edited_tables() {
    on_a_node(|dir| {
        let mut node = Node::new(dir);
        node.set(["b", "c"].map(|app| policy(app, Some(Vec::new()), None)).into(), Vec::new());
        let wanted = ruleset();

        let name = table_name(BRIDGE);
        let set = format!("ip {name} to_pods_isolated");
        for damage in [
            format!("flush set {set}"),
            format!("delete element {set} {{ {} }}\nadd element {set} {{ {} }}", ip(B), ip(A)),
            format!("flush set bridge {name} no_ingress"),
            format!("insert rule ip {name} to_pods_policies accept"),
            format!("insert rule bridge {name} from_pod accept"),
            format!("add table ip {name} {{ flags dormant; }}"),
            format!("add table bridge {name} {{ flags dormant; }}"),
            format!("add chain ip {name} to_pods {{ policy drop; }}"),
            format!("add chain ip {name} other {{ type filter hook forward priority 0; policy drop; }}"),
            firewall::run_nft(&["list", "table", "ip", &name], "").expect("listed"),
        ] {
            firewall::nft("add table ip other\ndelete table ip other").expect("an unrelated change");
            node.rules.check();
            assert!(node.rules.applied.is_some(), "before {damage}");

            firewall::nft(&damage).expect("damaged");
            node.rules.check();
            node.apply_message(NetworkRules::default());
            assert_eq!(ruleset(), wanted, "{damage}");
        }
    });
}

#[test]
fn a_rule_that_was_replaced_in_place_is_restored() {
    on_a_node(|dir| {
        let mut node = Node::new(dir);
        let denying = || policy("b", Some(Vec::new()), None);
        let accept_all = |node: &Node| {
            let name = table_name(BRIDGE);
            let rules = firewall::run_nft(&["--handle", "list", "chain", "ip", &name, "to_pods"], "").expect("listed");
            let (_, handle) = rules.lines().rev().find_map(|line| line.split_once("# handle ")).expect("a rule");
            firewall::nft(&format!("replace rule ip {name} to_pods handle {handle} accept")).expect("replaced");
            node.expect(A, B, 80, true);
        };

        node.set(vec![denying()], Vec::new());
        accept_all(&node);
        node.rules.check();
        node.apply_message(NetworkRules::default());
        node.expect(A, B, 80, false);

        // Before the next check, nft loads the rule of a new policy.
        accept_all(&node);
        let allowing = policy("c", Some(vec![Rule { peer_group: 1, ..Rule::default() }]), None);
        node.set(vec![denying(), allowing], vec![group(1, Member::at(ip(A)))]);
        node.expect(A, B, 80, false);
    });
}

#[test]
fn only_policies_with_pods_have_peers() {
    let mut known = KnownPolicies::default();
    let policies = ["b", "c"].map(|app| policy(app, Some(vec![Rule { peer_group: 1, ..Rule::default() }]), None));
    let groups = vec![group(1, Member::at(ip(A)))];
    known.apply_message(message(PolicyChanges { policies: policies.into(), groups, ..PolicyChanges::default() }));
    known.assign_address(&pod("b"), ip(B));
    known.assign_address(&pod("c"), ip(C));
    known.plan(range());

    for (name, has_peer) in [("c", true), ("b", false)] {
        known.release(name);
        let table = known.plan(range()).table;
        assert!(!table.is_empty());
        assert_eq!(table.has_peer(ip(A)), has_peer, "without {name}");
    }
}

#[test]
fn few_policies_without_pods_keep_their_rules() {
    let mut known = KnownPolicies::default();
    let rules = PolicyRules::new(BRIDGE);
    let mut old = known.plan(range());
    for number in 0..=MAX_UNUSED_POLICIES {
        // Each name sorts before the earlier ones.
        let name = (1_000 - number).to_string();
        let policies = vec![policy(&name, Some(vec![Rule { peer_group: 1, ..Rule::default() }]), None)];
        known.apply_message(message(PolicyChanges { policies, ..PolicyChanges::default() }));
        known.assign_address(&pod(&name), ip(A));
        let commands = rules.changes(&old, &known.plan(range())).commands;
        assert!(commands.contains("add chain") && !commands.contains("flush"), "{commands}");

        known.release(&name);
        old = known.plan(range());
        assert_eq!(old.table.is_empty(), number == MAX_UNUSED_POLICIES);
    }

    known.assign_address(&pod("1000"), ip(A));
    known.plan(range());
    known.release("1000");
    known.drop_unused();
    assert!(known.plan(range()).table.is_empty());
}

#[test]
fn only_the_connections_of_the_given_addresses_are_forgotten() {
    // Many addresses need a dump of the table.
    for other_addresses in [0, 100] {
        on_a_node(|dir| {
            let mut node = Node::new(dir);
            let mut connections = Vec::new();
            for (port, from, to, survives) in [(80, A, B, false), (81, B, A, false), (82, C, B, true)] {
                let client = node.socket(from, ip(from).into(), port);
                let server = node.socket(to, ip(to).into(), port);
                for (sender, receiver) in [(&client, &server), (&server, &client)] {
                    sender.send_to(b"x", receiver.local_addr().expect("bound")).expect("sent");
                    expect_packet(receiver, true, "without a policy");
                }
                connections.push((client, server, survives));
            }

            node.set(vec![policy("b", Some(Vec::new()), Some(Vec::new()))], Vec::new());
            let stale = node.rules.forget_connections((10..10 + other_addresses).chain([A]).map(ip).collect());
            if other_addresses > 0 {
                let (client, server, _) = &connections[0];
                client.send_to(b"x", server.local_addr().expect("bound")).expect("sent");
                expect_packet(server, true, "the dump is left to the caller");
            }

            stale.delete();
            for (client, server, survives) in connections {
                client.send_to(b"x", server.local_addr().expect("bound")).expect("sent");
                expect_packet(&server, survives, &format!("{client:?}, {other_addresses} other addresses"));
            }
        });
    }
}

#[test]
fn a_deleted_pod_keeps_a_deleted_policy_until_it_terminates() {
    on_a_node(|dir| {
        let mut node = Node::new(dir);
        node.set(["b", "c"].map(|app| policy(app, Some(Vec::new()), None)).into(), Vec::new());

        // The removal of the policies overtakes that of the pod.
        node.apply_message(message(PolicyChanges {
            removed_policies: vec!["n/b".into(), "n/c".into()],
            ..Default::default()
        }));
        node.known.mark_deleted(|uid| uid == "b");
        node.apply_message(message(PolicyChanges { has_sent_pods: true, ..PolicyChanges::default() }));
        node.expect(A, B, 80, false);
        node.expect(A, C, 80, true);
        node.known.release("b");
        node.apply_message(NetworkRules::default());
        node.expect(A, B, 80, true);
    });
}

#[test]
fn the_policy_of_a_trial_overrides_the_others_and_allows_nothing_by_itself() {
    on_a_node(|dir| {
        let mut node = Node::new(dir);
        let from_a = vec![Rule { peer_group: 1, ..Rule::default() }];
        let trial = SelectingPolicy { key: format!("n/{TRIAL_POLICY}"), ..policy("b", Some(from_a), None) };
        let on_port_80 = vec![Rule { blocks: block("0.0.0.0/0", &[]), ports: vec![udp(80, 80)], ..Rule::default() }];
        let own = policy("b", Some(on_port_80), None);

        for (policies, from_a_to_81, from_c) in
            [(vec![trial.clone()], true, false), (vec![own.clone(), trial], false, false), (vec![own], false, true)]
        {
            node.set(policies, vec![group(1, Member::at(ip(A)))]);
            node.depart("b");
            node.arrive("b", B);

            node.expect(A, B, 80, true);
            node.expect(A, B, 81, from_a_to_81);
            node.expect(C, B, 80, from_c);
            node.expect(B, C, 80, true);

            let receiver = node.socket(B, ip(B).into(), 80);
            for (mark, arrives) in [(0, from_c), (PROBE_MARK, true)] {
                let sender = UdpSocket::bind("0.0.0.0:0").expect("bound");
                setsockopt(&sender, sockopt::Mark, &mark).expect("marked");
                // The kernel tells a local sender that a rule has dropped its packet.
                assert_eq!(sender.send_to(b"x", (ip(B), 80)).is_ok(), arrives, "from the node, with the mark {mark}");
                expect_packet(&receiver, arrives, "from the node");
            }
        }
    });
}

#[test]
fn the_next_pod_with_an_address_inherits_nothing() {
    on_a_node(|dir| {
        let mut node = Node::new(dir);
        let ingress = vec![Rule { peer_group: 1, ..Rule::default() }];
        let next = ip(C + 1);
        node.set(vec![policy("b", Some(ingress), None)], vec![group(1, Member::at(ip(A))), group(2, Member::at(next))]);
        assert_eq!(node.network.reserve("d", &node.known.peers_in(range())).expect("an address"), ip(C + 2));

        let sender = node.socket(A, ip(A).into(), 1000);
        let receiver = node.socket(B, ip(B).into(), 80);
        let send = |arrives, what| {
            sender.send_to(b"x", (ip(B), 80)).expect("sent");
            expect_packet(&receiver, arrives, what);
        };
        send(true, "from a peer");
        receiver.send_to(b"x", (ip(A), 1000)).expect("sent");
        expect_packet(&sender, true, "the response");
        let groups = vec![Group { id: 1, added: Vec::new(), removed: vec![Member::at(ip(A)).pack()] }];
        node.apply_message(message(PolicyChanges {
            groups,
            freed_addresses: vec![ip(A).to_bits()],
            ..Default::default()
        }));
        send(false, "on the connection of a peer that has ended");
    });
}

/// Each kind of packet gets from `a` to `b` without a policy, but not with one.
#[test]
fn no_sort_of_packet_gets_past_a_policy() {
    for bridge_calls_iptables in ["0", "1"] {
        on_a_node(|dir| {
            // The file exists only with the module br_netfilter.
            let _ = std::fs::write("/proc/sys/net/bridge/bridge-nf-call-iptables", bridge_calls_iptables);
            let mut node = Node::new(dir);
            let run = |pod: usize, words: &str| ip_output(&node.pods[pod], &words.split(' ').collect::<Vec<_>>());
            run(A, "route add 10.99.0.3/32 dev eth0");
            run(A, "address add 10.99.7.7/32 dev eth0");
            run(A, "address add fd00::a/64 dev eth0 nodad");
            run(B, "address add fd00::b/64 dev eth0 nodad");
            let ways = [
                ("straight over the bridge", "10.99.0.2", "10.99.0.3", 53),
                ("a port of the node", "10.99.0.2", "10.99.0.1", 5353),
                ("broadcast", "10.99.0.2", "255.255.255.255", 53),
                ("multicast", "10.99.0.2", "224.0.0.1", 53),
                ("IPv6", "fd00::a", "fd00::b", 53),
                ("the address of an allowed peer", "10.99.7.7", "10.99.0.3", 53),
            ];
            let try_all = |node: &Node, arrives: bool| {
                for (what, from, to, port) in ways {
                    let from: IpAddr = from.parse().expect("an address");
                    let any = if from.is_ipv4() { "0.0.0.0" } else { "::" };
                    let receiver = node.socket(B, any.parse().expect("an address"), 53);
                    node.socket(A, from, 0).send_to(b"x", (to, port)).expect("sent");
                    expect_packet(&receiver, arrives, &format!("{what}, br_netfilter {bridge_calls_iptables}"));
                }
            };
            try_all(&node, true);
            let allowing = |cidr| Some(vec![Rule { blocks: block(cidr, &[]), ..Rule::default() }]);
            node.set(vec![policy("b", allowing("10.99.7.7/32"), None)], Vec::new());
            try_all(&node, false);
            node.set(vec![policy("a", None, Some(Vec::new()))], Vec::new());
            try_all(&node, false);

            // Allowed packets still arrive, including those of a pod to itself.
            node.set(vec![policy("b", allowing("10.99.0.2/32"), Some(Vec::new()))], Vec::new());
            node.expect(A, B, 53, true);
            for from in [A, B] {
                let receiver = node.socket(B, ip(B).into(), 53);
                node.socket(from, ip(from).into(), 0).send_to(b"x", (range().gateway(), 5353)).expect("sent");
                expect_packet(&receiver, true, &format!("from {from} through the node's port"));
            }
        });
    }
}

/// The chains and sets of the kernel's policy tables, in a fixed order.
fn ruleset() -> Vec<String> {
    let listed = firewall::run_nft(&["list", "ruleset"], "").expect("install nftables");
    let mut objects = Vec::new();
    for table in listed.split("table ").filter(|table| table.contains(&table_name(BRIDGE))) {
        let (header, body) = table.trim_end().trim_end_matches('}').split_once('{').expect("a table");
        for object in body.split("\n\n") {
            let mut words: Vec<&str> = object.split([',', ' ', '\t', '\n']).filter(|word| !word.is_empty()).collect();
            if words.first() == Some(&"set") {
                words[2..].sort_unstable();
            }
            objects.push(format!("{header}{}", words.join(" ")));
        }
    }

    objects.sort();
    objects
}

fn random_rule(rng: &mut fastrand::Rng, is_egress: bool) -> Rule {
    let ports: Vec<Port> = [udp(1, 5), udp(3, rng.u32(3..9)), dns()].into_iter().filter(|_| rng.bool()).collect();
    Rule {
        blocks: if rng.bool() { block("0.0.0.0/0", &["10.0.0.0/8"]) } else { Vec::new() },
        peer_group: rng.u64(..3),
        port_group: if is_egress && ports.contains(&dns()) { 3 } else { 0 },
        ports,
    }
}

/// Changes a policy, the peers or a pod.
fn random_edit(rng: &mut fastrand::Rng, known: &mut KnownPolicies) {
    let index = rng.usize(..3);
    let name = ["a", "b", "c"][index];
    let mut changes = PolicyChanges { has_sent_pods: true, ..PolicyChanges::default() };
    match rng.u8(..12) {
        0 => changes.removed_policies.push(format!("n/{name}")),
        1..=3 => {
            let mut some =
                |is_egress| rng.bool().then(|| (0..rng.u8(..4)).map(|_| random_rule(rng, is_egress)).collect());
            let mut policy = policy(name, some(false), some(true));
            if index == C {
                policy.pod_selector = Some(LabelSelector::default());
            }
            changes.policies.push(policy);
        }
        4..=6 => {
            let member = |rng: &mut fastrand::Rng| Member::at(ip(rng.usize(..4)));
            let removed = vec![member(rng).pack()];
            changes.groups.push(Group { removed, ..group(rng.u64(1..3), member(rng)) });
            changes.groups.push(group(3, Member { protocol: 17, port: 53, ..member(rng) }));
        }
        _ if known.address(name).is_some() => known.release(name),
        _ => {
            known.assign_address(&pod(name), ip(index));
        }
    }

    known.apply_message(message(changes));
}

#[test]
fn incremental_changes_give_the_same_rules_as_a_full_rebuild() {
    on_a_node(|_| {
        let mut rng = fastrand::Rng::with_seed(2);
        let mut known = KnownPolicies::default();
        let mut rules = PolicyRules::new(BRIDGE);
        let mut old = known.plan(range());

        let other_node = netns();
        let mut steps_without_nft = 0;
        for step in 0..80 {
            random_edit(&mut rng, &mut known);
            let new = known.plan(range());
            let changes = rules.changes(&old, &new);
            rules.commit(&changes).unwrap_or_else(|error| panic!("step {step}: {error}\n{changes:?}"));
            steps_without_nft += usize::from(changes.commands.is_empty() && !changes.is_empty());

            let rebuilt = other_node.run(|| PolicyRules::new(BRIDGE).replace(&new).map(|()| ruleset()));
            assert_eq!(ruleset(), rebuilt.flatten().expect("replaced"), "step {step}: {changes:?}");
            assert!(rules.verify(&new).expect("read"), "step {step}");
            old = new;
        }
        assert!(steps_without_nft >= 20, "{steps_without_nft}");
    });
}

#[test]
fn a_change_of_any_size_needs_no_rebuild() {
    on_a_node(|dir| {
        let mut node = Node::new(dir);
        node.set(vec![policy("b", Some(vec![Rule { peer_group: 1, ..Rule::default() }]), None)], Vec::new());
        let handles = node.rules.handles;

        let mut addresses = (0x0b00_0000..).map(|bits| Member::at(Ipv4Addr::from_bits(bits)));
        let mut total = 0;
        for count in [kernel::MAX_ELEMENTS, 5_000] {
            let groups = addresses.by_ref().take(count).map(|member| group(1, member)).collect();
            node.apply_message(message(PolicyChanges { groups, ..PolicyChanges::default() }));
            total += count;
            assert_eq!(ruleset().concat().matches(" 11.0.").count(), total);
            assert_eq!(node.rules.handles, handles);
            node.rules.check();
            assert!(node.rules.applied.is_some());
        }
    });
}

#[test]
fn the_commands_grow_with_the_policy_and_with_the_change() {
    let mut known = KnownPolicies::default();
    known.update_pod(&pod("a"));
    known.assign_address(&pod("a"), ip(A));
    let empty = known.plan(range());
    let address = |number: u32| Ipv4Addr::from_bits(0x0a00_0000 + 2 * number);
    let rule = Rule {
        blocks: vec![Block {
            cidr: "10.0.0.0/8".into(),
            except: (0..500).map(|n| format!("{}/32", address(n))).collect(),
        }],
        ports: (1..=500).map(|port| udp(2 * port, 2 * port)).collect(),
        peer_group: 1,
        port_group: 0,
    };

    let groups = (0..500).map(|number| group(1, Member::at(address(number)))).collect();
    let policies = vec![policy("a", Some(vec![rule]), None)];
    known.apply_message(message(PolicyChanges { policies, groups, ..PolicyChanges::default() }));
    let rules = PolicyRules::new(BRIDGE);
    let large = known.plan(range());
    let bytes = rules.changes(&empty, &large).to_text(&table_name(BRIDGE)).len();
    assert!(bytes < 40_000, "{bytes} bytes");

    known.apply_message(message(PolicyChanges {
        groups: vec![group(1, Member::at(ip(B)))],
        ..PolicyChanges::default()
    }));
    let commands = rules.changes(&large, &known.plan(range())).to_text(&table_name(BRIDGE));
    assert_eq!(commands, "add element ip minipod_mptest0_policies peers_1 { 10.99.0.3 }\n");
}
