//! Tests of NetworkPolicy address groups (the pod addresses that a rule's peers select).

use minipod_proto::{
    policies::{Member, PolicySet},
    v1::Object,
};
use serde_json::{Value as Json, json};

use super::*;
use crate::{SharedObject, fake::Objects};

/// A datastore, its resolver, and a node that gets the changes.
#[derive(Default)]
struct Cluster {
    objects: Objects,
    resolver: Resolver,
    node: PolicySet,
}

impl Cluster {
    /// Writes an object, or removes it if `json` is null. Returns the changes that the node gets.
    fn put(&mut self, kind: Kind, key: &str, mut json: Json) -> PolicyChanges {
        self.objects.0.remove(&(kind, key.to_owned()));
        if !json.is_null() {
            let (namespace, name) = key.split_once('/').unwrap_or(("", key));
            json["kind"] = kind.name().into();
            json["metadata"]["namespace"] = namespace.into();
            json["metadata"]["name"] = name.into();
            let object = Object::from_json(kind, json).expect("an object");
            self.objects.0.insert((kind, key.to_owned()), SharedObject::from(object));
        }

        self.resolver.refresh(kind, key, &self.objects);
        let changes = self.resolver.take_changes();
        self.node.apply(changes.clone());
        changes
    }

    fn team(&mut self, namespace: &str, team: &str) {
        self.put(Kind::Namespace, namespace, json!({"metadata": {"labels": {"team": team}}}));
    }

    fn pod(&mut self, key: &str, app: &str, number: u8, phase: &str) -> PolicyChanges {
        let port = json!({"name": "http", "containerPort": 8000 + u32::from(number), "protocol": "TCP"});
        let pod = json!({
            "metadata": {"labels": {"app": app}},
            "spec": {"containers": [{"name": "c", "ports": [port]}]},
            "status": {"podIP": format!("10.0.0.{number}"), "phase": phase},
        });
        self.put(Kind::Pod, key, pod)
    }

    fn egress(&mut self, key: &str, rule: &Json) -> PolicyChanges {
        let spec = json!({"podSelector": {}, "policyTypes": ["Egress"], "egress": [rule]});
        self.put(Kind::NetworkPolicy, key, json!({"spec": spec}))
    }
}

/// The members of all groups of each egress rule, as `LAST_BYTE:PORT`.
fn peers(set: &PolicySet) -> Vec<String> {
    let shown = |member: Member| format!("{}:{}", member.address.octets()[3], member.port);
    let of_group = |id| set.members(id).iter().copied().map(Member::unpack).map(shown).collect::<Vec<_>>();
    let rules = set.complete().policies.into_iter().flat_map(|policy| policy.egress);
    rules.map(|rule| [of_group(rule.peer_group), of_group(rule.port_group)].concat().join(" ")).collect()
}

fn app(name: &str) -> Json {
    json!({"matchLabels": {"app": name}})
}

fn rules() -> [(Json, &'static str); 6] {
    let blue = json!({"matchLabels": {"team": "blue"}});
    let http = json!([{"port": "http", "protocol": "TCP"}]);
    [
        (json!({"to": [{"podSelector": app("web")}]}), "1:0"),
        (json!({"to": [{"namespaceSelector": blue}]}), "3:0 4:0"),
        (json!({"to": [{"namespaceSelector": {}, "podSelector": app("web")}, {"podSelector": {}}]}), "1:0 2:0 3:0"),
        (json!({"to": [{"podSelector": app("db")}], "ports": http}), "2:0 2:8002"),
        (json!({"ports": http}), "1:8001 2:8002 3:8003 4:8004"),
        (json!({"ports": [{"port": "http", "protocol": "UDP"}]}), ""),
    ]
}

fn two_teams() -> Cluster {
    let mut cluster = Cluster::default();
    cluster.team("a", "red");
    cluster.team("b", "blue");
    for (number, (key, app)) in (1..).zip([("a/web", "web"), ("a/db", "db"), ("b/web", "web"), ("b/db", "db")]) {
        cluster.pod(key, app, number, "Running");
    }
    cluster.pod("a/done", "web", 5, "Succeeded");
    cluster
}

#[test]
fn a_group_has_the_pods_that_its_rule_selects() {
    let mut cluster = two_teams();
    for (rule, wanted) in rules() {
        cluster.egress("a/p", &rule);
        assert_eq!(peers(&cluster.node), [wanted], "{rule}");
    }
    cluster.put(Kind::NetworkPolicy, "a/p", Json::Null);
    assert_eq!(cluster.node, PolicySet::default());
}

#[test]
fn a_change_of_a_pod_sends_only_that_pod() {
    let mut cluster = two_teams();
    cluster.egress("a/p", &rules()[0].0);
    assert!(cluster.egress("a/twin", &rules()[0].0).groups.is_empty(), "equal rules share a group");
    assert_eq!(cluster.egress("a/twin", &rules()[0].0), PolicyChanges::default());
    assert_eq!(cluster.pod("b/new", "web", 6, "Running"), PolicyChanges::default());

    let address = Ipv4Addr::new(10, 0, 0, 7);
    let only = |added, removed| PolicyChanges {
        groups: vec![minipod_proto::v1::policy_changes::Group { id: 1, added, removed }],
        ..PolicyChanges::default()
    };

    let member = || vec![Member::at(address).pack()];
    assert_eq!(cluster.pod("a/new", "web", 7, "Running"), only(member(), Vec::new()));
    assert_eq!(cluster.pod("a/new", "db", 7, "Running"), only(Vec::new(), member()));

    cluster.pod("a/new", "web", 7, "Running");
    let ended = PolicyChanges { freed_addresses: vec![address.to_bits()], ..only(Vec::new(), member()) };
    assert_eq!(cluster.pod("a/new", "web", 7, "Failed"), ended);
}

#[test]
fn incremental_updates_match_a_full_recomputation() {
    let mut cluster = two_teams();
    let mut seed = 7_u64;
    let mut below = |limit: usize| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (seed >> 33) as usize % limit
    };

    let mut steps_with_members = 0;
    for step in 0..2_000 {
        let namespace = ["a", "b"][below(2)];
        let key = format!("{namespace}/x{}", below(3));
        match below(8) {
            0 => cluster.team(namespace, ["red", "blue"][below(2)]),
            1 => drop(cluster.put(Kind::NetworkPolicy, &key, Json::Null)),
            2 => drop(cluster.egress(&key, &rules()[below(6)].0)),
            3 => drop(cluster.put(Kind::Pod, &key, Json::Null)),
            4 => {
                // The resolver misses a change.
                cluster.objects.0.remove(&([Kind::Pod, Kind::NetworkPolicy][below(2)], key));
                cluster.resolver.refresh_all(&cluster.objects);
                cluster.node.apply(cluster.resolver.take_changes());
            }
            _ => drop(cluster.pod(&key, ["web", "db"][below(2)], below(8) as u8, ["Running", "Failed"][below(5) / 4])),
        }

        let mut resolver = Resolver::default();
        resolver.refresh_all(&cluster.objects);
        let mut fresh = PolicySet::default();
        fresh.apply(resolver.take_changes());
        assert_eq!(peers(&cluster.node), peers(&fresh), "step {step}");
        steps_with_members += usize::from(peers(&fresh).iter().any(|members| !members.is_empty()));
    }

    assert!(steps_with_members > 1_000, "{steps_with_members}");
}

/// A rule with this many exceptions, and as many ports.
fn large_rule(count: u32) -> Json {
    let except: Vec<String> = (0..count).map(|n| format!("{}/32", Ipv4Addr::from_bits(0x0a00_0000 + n))).collect();
    let ports: Vec<Json> = (1..=count).map(|port| json!({"port": port, "protocol": "TCP"})).collect();
    json!({"to": [{"ipBlock": {"cidr": "10.0.0.0/8", "except": except}}], "ports": ports})
}

#[test]
fn exceptions_are_not_repeated_for_each_port() {
    let changes = two_teams().egress("a/p", &large_rule(500));
    let [rule] = &changes.policies[0].egress[..] else { panic!("not one rule") };
    assert_eq!((rule.blocks.len(), rule.blocks[0].except.len(), rule.ports.len()), (1, 500, 500));
}

#[test]
fn only_an_egress_rule_without_peers_allows_both_ip_versions() {
    for (rule, want) in [
        (json!({"ports": [{"port": 443}]}), &["0.0.0.0/0", "::/0"][..]),
        (json!({"to": [{"ipBlock": {"cidr": "0.0.0.0/0"}}]}), &["0.0.0.0/0"][..]),
    ] {
        let changes = two_teams().egress("a/p", &rule);
        let ranges: Vec<&str> = changes.policies[0].egress[0].blocks.iter().map(|block| block.cidr.as_str()).collect();
        assert_eq!(ranges, want, "{rule}");
    }
}

#[test]
fn an_unreadable_part_allows_nothing() {
    let read =
        |spec: Json| Cluster::default().put(Kind::NetworkPolicy, "a/p", json!({"spec": spec})).policies.remove(0);
    for odd in [
        json!(null),
        json!([]),
        json!({"from": "a"}),
        json!({"from": [null]}),
        json!({"from": [{"podSelector": 1}]}),
        json!({"from": [{"ipBlock": {"cidr": "192.0.2.0/24", "except": "192.0.2.1/32"}}]}),
        json!({"ports": 80}),
        json!({"ports": [null]}),
        json!({"ports": [{"port": -1}]}),
    ] {
        let policy = read(json!({"ingress": [odd, {"ports": [{"port": 53}]}]}));
        assert!(policy.isolates_ingress && !policy.isolates_egress, "{odd}");
        let allowing: Vec<_> = policy.ingress.iter().filter(|it| !it.blocks.is_empty() || it.peer_group != 0).collect();
        assert_eq!((allowing.len(), allowing[0].ports[0].first), (1, 53), "{odd}");
    }

    let policy = read(json!({"podSelector": 1, "policyTypes": "Egress", "ingress": [{}]}));
    assert!(policy.isolates_ingress && policy.isolates_egress && policy.ingress.is_empty());
    assert_eq!(policy.pod_selector, Some(minipod_proto::v1::LabelSelector::default()));
}

#[test]
fn the_gateway_of_a_node_is_a_pod_of_kube_system() {
    let set_gateway = |cluster: &mut Cluster, address: &str| {
        let mut node = minipod_proto::v1::Node::default();
        node.metadata.get_or_insert_default().name = "n".into();
        node.status_mut().gateway.get_or_insert_default().address = address.into();
        cluster
            .objects
            .0
            .insert((Kind::Node, "n".to_owned()), SharedObject::from(minipod_proto::v1::Object::from(node)));
        cluster.resolver.refresh(Kind::Node, "n", &cluster.objects);

        let changes = cluster.resolver.take_changes();
        cluster.node.apply(changes.clone());
        changes
    };
    let mut cluster = two_teams();
    cluster.team("kube-system", "admins");
    set_gateway(&mut cluster, "10.0.0.8");
    let gateway = json!({"matchLabels": {"app.kubernetes.io/name": "minipod-gateway"}});
    let admins = json!({"matchLabels": {"team": "admins"}});
    cluster.egress("a/p", &json!({"to": [{"namespaceSelector": admins, "podSelector": gateway}]}));
    cluster.egress("a/q", &json!({"to": [{"podSelector": gateway}]}));
    cluster.egress("a/r", &json!({"to": [{"namespaceSelector": {}, "podSelector": app("db")}]}));
    assert_eq!(peers(&cluster.node), ["8:0", "", "2:0 4:0"]);

    assert_eq!(set_gateway(&mut cluster, "10.0.0.9").freed_addresses, [Ipv4Addr::new(10, 0, 0, 8).to_bits()]);
    assert_eq!(peers(&cluster.node)[0], "9:0");
    cluster.team("kube-system", "others");
    assert_eq!(peers(&cluster.node)[0], "");
    cluster.team("kube-system", "admins");
    assert_eq!(peers(&cluster.node)[0], "9:0");
    set_gateway(&mut cluster, "");
    assert_eq!(peers(&cluster.node)[0], "");
}

#[test]
fn the_group_of_an_ignored_client_follows_its_pods_while_a_workload_names_it() {
    use minipod_proto::sleep_ignore::CLIENTS;

    let name = "monitoring/app=prometheus";
    let members = |cluster: &Cluster| -> Vec<u8> {
        cluster.node.named_groups()[name].iter().map(|it| Member::unpack(*it).address.octets()[3]).collect()
    };
    let workload = json!({"metadata": {"annotations": {CLIENTS: name}}});
    let mut cluster = Cluster::default();
    cluster.pod("monitoring/p", "prometheus", 1, "Running");
    cluster.pod("monitoring/g", "grafana", 2, "Running");
    cluster.pod("shop/p", "prometheus", 3, "Running");
    cluster.put(Kind::Deployment, "shop/a", workload.clone());
    assert_eq!(cluster.put(Kind::StatefulSet, "shop/a", workload), PolicyChanges::default());
    assert_eq!(members(&cluster), [1]);
    cluster.put(Kind::Deployment, "shop/a", Json::Null);
    cluster.pod("monitoring/p", "prometheus", 4, "Running");
    cluster.node.apply(cluster.node.complete());
    assert_eq!(members(&cluster), [4]);
    cluster.put(Kind::StatefulSet, "shop/a", json!({}));
    assert_eq!(cluster.node, PolicySet::default());
}

#[test]
fn a_member_of_a_shared_network_admits_only_the_pods_that_the_owner_admits() {
    let mut cluster = Cluster::default();
    for (namespace, number) in [("owner", 1), ("wiki", 2), ("blog", 3), ("uninvited", 4)] {
        cluster.put(
            Kind::Namespace,
            namespace,
            json!({"metadata": {"labels": {"kubernetes.io/metadata.name": namespace}}}),
        );
        cluster.pod(&format!("{namespace}/p"), "net", number, "Running");
    }

    let policy =
        |annotations: Json| json!({"metadata": {"annotations": annotations}, "spec": {"podSelector": app("net")}});
    for namespace in ["wiki", "blog", "uninvited"] {
        let joins = policy(json!({"compose.minipod.dev/joins-network": "owner/proxy"}));
        cluster.put(Kind::NetworkPolicy, &format!("{namespace}/joins"), joins);
    }

    for (members, want) in [(Some("wiki,blog"), "1 2 3"), (Some("wiki"), "1 2"), (Some("blog"), ""), (None, "")] {
        let annotations =
            json!({"compose.minipod.dev/shares-network": "proxy", "compose.minipod.dev/shared-with": members});
        cluster.put(Kind::NetworkPolicy, "owner/shares", members.map_or(Json::Null, |_| policy(annotations)));

        let policies = cluster.node.complete().policies;
        let rules = policies.iter().filter(|policy| policy.key == "wiki/joins").flat_map(|policy| &policy.ingress);
        let admitted = rules.flat_map(|rule| Vec::from_iter(cluster.node.members(rule.peer_group).iter().copied()));
        let numbers: Vec<String> =
            admitted.map(|member| Member::unpack(member).address.octets()[3].to_string()).collect();
        assert_eq!(numbers.join(" "), want, "{members:?}");
    }
}
