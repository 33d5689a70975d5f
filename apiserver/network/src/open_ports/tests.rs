//! Table tests of the list of open ports, and of the preview for a joining machine.

use std::collections::BTreeMap;

use minipod_decisions::fake::Objects;
use minipod_proto::{
    manifest,
    v1::{
        DaemonEndpoint, EncryptionStage, Node, NodeAddress, NodeDaemonEndpoints, NodeGateway, NodeMovingAddresses,
        NodeNetwork, Object, OpenPort, RefusedPort, open_port::Scope,
    },
};
use prost::Message;

use super::*;

const BALANCER: &str = "type: LoadBalancer, ports: [{port: 80}]";

fn object(kind: Kind, yaml: &str) -> Object {
    let mut json = manifest::parse_value(yaml).expect(yaml);
    json["kind"] = kind.name().into();
    Object::from_json(kind, json).expect(yaml)
}

/// `annotations` and `spec` are YAML without braces.
fn service(name: &str, created_year: u32, annotations: &str, spec: &str) -> Object {
    let meta = format!("namespace: n, name: {name}, creationTimestamp: '{created_year}-01-01T00:00:00Z'");
    let yaml =
        format!("{{metadata: {{{meta}, annotations: {{{annotations}}}}}, spec: {{clusterIP: 10.43.0.9, {spec}}}}}");
    object(Kind::Service, &yaml)
}

fn pool(data: &str) -> Object {
    let key = minipod_decisions::exposure::pool_key();
    let (namespace, name) = key.split_once('/').expect("a key");
    object(Kind::ConfigMap, &format!("{{metadata: {{namespace: {namespace}, name: {name}}}, data: {{{data}}}}}"))
}

/// An encrypting node. Its first address is the InternalIP.
fn node(name: &str, addresses: &str) -> Node {
    let addresses: Vec<String> = addresses.split(' ').map(str::to_owned).collect();
    let mut node = Node::default();
    node.meta_mut().name = name.to_owned();

    let status = node.status_mut();
    status.levels.get_or_insert_default();
    status.addresses = vec![NodeAddress { r#type: "InternalIP".into(), address: addresses[0].clone() }];
    status.network = Some(Box::new(NodeNetwork {
        stage: EncryptionStage::On.into(),
        machine_addresses: addresses.iter().filter(|address| !address.contains(':')).cloned().collect(),
        addresses,
        ..NodeNetwork::default()
    }));
    node
}

fn labelled(mut node: Node, key: &str, value: &str) -> Node {
    node.meta_mut().labels.insert(key.to_owned(), value.to_owned());
    node
}

fn network(node: &mut Node) -> &mut NodeNetwork {
    node.status_mut().network.as_mut().expect("a network status")
}

fn view(objects: &[Object]) -> Objects {
    let entry = |object: &Object| ((object.kind_of().expect("a kind"), object.key()), object.clone().into());
    Objects(objects.iter().map(entry).collect())
}

fn cluster<'a>(nodes: &'a [Node], objects: &[Object]) -> ClusterPorts<'a> {
    let mut pods = BTreeMap::new();
    for pod in objects.iter().filter_map(Object::as_pod) {
        add_pod(&mut pods, pod, true);
    }
    ClusterPorts { nodes: nodes.iter().collect(), services: ServicePorts::read(&view(objects)), pods, servers: vec![] }
}

/// A row as in `home 10.0.0.1 TCP/80 LoadBalancer n/a`. It ends with its source ranges, and with `+` if the host
/// firewall applies.
fn shown(row: &OpenPort) -> String {
    let ranges = if row.has_source_ranges { format!(" for {}", row.source_ranges.join(",")) } else { String::new() };
    let firewall = if row.host_firewall_applies { " +" } else { "" };
    let OpenPort { node, address, protocol, port, via, owner, .. } = row;
    format!("{node} {address} {protocol}/{port} {via} {owner}{ranges}{firewall}").trim().to_owned()
}

fn rows(cluster: &ClusterPorts<'_>) -> Vec<String> {
    cluster.list(&ListOpenPortsRequest::default()).ports.iter().map(shown).collect()
}

#[test]
fn a_service_is_listed_where_it_is_published() {
    let closed = labelled(node("closed", "203.0.113.2"), "minipod.dev/publish", "requested");
    let nodes = [node("home", "192.168.1.5 100.64.0.5"), node("open", "203.0.113.1 2001:db8::1"), closed];

    for (annotations, want) in [
        ("", "open 203.0.113.1, home 100.64.0.5, home 192.168.1.5"),
        ("minipod.dev/publish-on: '*'", "closed 203.0.113.2, open 203.0.113.1, home 100.64.0.5, home 192.168.1.5"),
        ("minipod.dev/publish-on: minipod.dev/public=false", "home 100.64.0.5, home 192.168.1.5"),
        ("minipod.dev/publish-at: 100.64.0.5", "home 100.64.0.5"),
        ("minipod.dev/publish-at: 127.0.0.1", "closed 127.0.0.1, home 127.0.0.1, open 127.0.0.1"),
        ("minipod.dev/publish-at: localhost", ""),
    ] {
        let objects = [service("a", 2020, annotations, "type: LoadBalancer, ports: [{port: 80, nodePort: 30080}]")];
        let list = cluster(&nodes, &objects).list(&ListOpenPortsRequest::default());

        for (via, port) in [("LoadBalancer", 80), ("NodePort", 30_080)] {
            let found = list.ports.iter().filter(|row| row.via == via && row.port == port);
            let found: Vec<String> = found.map(|row| format!("{} {}", row.node, row.address)).collect();
            assert_eq!(found.join(", "), want, "{via} with {annotations}");
        }
        assert!(list.warnings.is_empty(), "{:?}", list.warnings);
    }
}

#[test]
fn each_way_to_expose_a_service_has_its_row() {
    let nodes = [node("h", "10.0.0.1")];
    let local = "type: LoadBalancer, externalTrafficPolicy: Local, healthCheckNodePort: 31000, ports: [{port: 80}]";
    let limited = "type: LoadBalancer, loadBalancerSourceRanges: [10.0.0.0/8], externalIPs: [198.51.100.7], \
                   ports: [{port: 53, protocol: UDP, nodePort: 30053}]";
    let at_address = "minipod.dev/publish-at: 10.0.0.1";
    let other_proxy = "{metadata: {namespace: n, name: a, labels: \
                       {service.kubernetes.io/service-proxy-name: x}}, spec: {clusterIP: 10.43.0.9, externalIPs: \
                       [10.0.0.1], ports: [{port: 80}]}}";

    for (service, want) in [
        (service("a", 2020, "", "ports: [{port: 80}]"), vec![]),
        (service("a", 2020, "", "type: LoadBalancer, loadBalancerClass: other, ports: [{port: 80}]"), vec![]),
        (object(Kind::Service, other_proxy), vec![]),
        (
            service("a", 2020, "", local),
            vec!["h 10.0.0.1 TCP/80 LoadBalancer n/a", "h 10.0.0.1 TCP/31000 HealthCheck n/a +"],
        ),
        (service("a", 2020, at_address, local), vec!["h 10.0.0.1 TCP/80 LoadBalancer n/a"]),
        (
            service("a", 2020, "minipod.dev/publish-on: a=b", "externalIPs: [10.0.0.1], ports: [{port: 80}]"),
            vec!["h 10.0.0.1 TCP/80 ExternalIP n/a"],
        ),
        (
            service("a", 2020, "", limited),
            vec![
                "198.51.100.7 UDP/53 ExternalIP n/a",
                "h 10.0.0.1 UDP/53 LoadBalancer n/a for 10.0.0.0/8",
                "h 10.0.0.1 UDP/30053 NodePort n/a",
            ],
        ),
    ] {
        assert_eq!(rows(&cluster(&nodes, std::slice::from_ref(&service))), want, "{}", service.to_json());
    }
}

#[test]
fn a_virtual_ip_is_listed_on_its_owner() {
    let pool = pool("pool: 10.0.0.200-10.0.0.201, pool-since: '1', '10.0.0.200': n/a");
    let objects = [pool, service("a", 2020, "", BALANCER)];
    let mut nodes = [node("h", "10.0.0.1")];
    assert_eq!(rows(&cluster(&nodes, &objects)), ["10.0.0.200 TCP/80 VirtualIP n/a"]);

    let held = NodeMovingAddresses { held: vec!["10.0.0.200".into()], ..NodeMovingAddresses::default() };
    nodes[0].status_mut().moving_addresses = Some(Box::new(held));
    let want = [
        "h 10.0.0.1 UDP/7658 Election minipod-address +",
        "h 10.0.0.200 TCP/80 VirtualIP n/a",
        "h 10.0.0.200 UDP/7658 Election minipod-address +",
    ];
    assert_eq!(rows(&cluster(&nodes, &objects)), want);
}

#[test]
fn a_port_belongs_to_the_first_service_that_the_node_does_not_refuse() {
    let objects = [
        service("a", 2022, "", BALANCER),
        service("b", 2021, "", BALANCER),
        service("c", 2020, "", "externalIPs: [10.0.0.2], ports: [{port: 80}]"),
    ];

    for (refused_address, request, want) in [
        ("", "NodePort", vec!["h 10.0.0.1 TCP/80 LoadBalancer n/b", "h 10.0.0.2 TCP/80 ExternalIP n/c"]),
        ("10.0.0.9", "LoadBalancer", vec!["h 10.0.0.1 TCP/80 LoadBalancer n/b", "h 10.0.0.2 TCP/80 ExternalIP n/c"]),
        ("10.0.0.1", "LoadBalancer", vec!["h 10.0.0.2 TCP/80 ExternalIP n/c"]),
        ("", "LoadBalancer", vec!["h 10.0.0.2 TCP/80 ExternalIP n/c"]),
    ] {
        let refused = ["n/a", "n/b"].map(|service| RefusedPort {
            service: service.into(),
            request: request.into(),
            address: refused_address.into(),
            port: "TCP/80".into(),
            ..RefusedPort::default()
        });
        let mut nodes = [node("h", "10.0.0.1 10.0.0.2")];
        nodes[0].status_mut().refused_ports = refused.into();
        assert_eq!(rows(&cluster(&nodes, &objects)), want, "{request} at {refused_address:?}");
    }
}

#[test]
fn pods_open_ports_until_they_finish() {
    let nodes = [node("h", "10.0.0.1 fd00::1")];
    for (spec, ports, phase, want) in [
        ("nodeName: h", "{containerPort: 80}", "Running", vec![]),
        ("nodeName: h", "{containerPort: 80, hostPort: 81}", "Running", vec!["h 10.0.0.1 TCP/81 HostPort n/p"]),
        ("nodeName: h", "{containerPort: 80, hostPort: 81}", "Succeeded", vec![]),
        ("hostname: p", "{containerPort: 80, hostPort: 81}", "Pending", vec![]),
        (
            "nodeName: h",
            "{containerPort: 53, hostPort: 53, hostIP: 127.0.0.1, protocol: UDP}",
            "Running",
            vec!["h 127.0.0.1 UDP/53 HostPort n/p"],
        ),
        (
            "nodeName: h, hostNetwork: true",
            "{containerPort: 80}",
            "Running",
            vec![
                "h 10.0.0.1 TCP/0 HostNetwork n/p +",
                "h 10.0.0.1 TCP/80 HostNetwork n/p +",
                "h fd00::1 TCP/0 HostNetwork n/p +",
                "h fd00::1 TCP/80 HostNetwork n/p +",
            ],
        ),
    ] {
        let spec = format!("{spec}, containers: [{{name: c, ports: [{ports}]}}]");
        let yaml = format!("{{metadata: {{namespace: n, name: p}}, spec: {{{spec}}}, status: {{phase: {phase}}}}}");
        assert_eq!(rows(&cluster(&nodes, &[object(Kind::Pod, &yaml)])), want, "{yaml}");
    }
}

#[test]
fn daemons_listen_behind_the_firewall() {
    let mut nodes = [node("a", "203.0.113.1 2001:db8::1"), node("b", "10.0.0.2")];
    network(&mut nodes[0]).implementation = "kernel".into();
    network(&mut nodes[0]).port = 7000;
    nodes[0].status_mut().gateway = Some(Box::new(NodeGateway { ports: vec![443], ..NodeGateway::default() }));
    network(&mut nodes[1]).stage = EncryptionStage::Off.into();
    nodes[1].status_mut().daemon_endpoints =
        Some(NodeDaemonEndpoints { kubelet_endpoint: Some(DaemonEndpoint { port: 10_250 }) });

    let want = [
        "a 203.0.113.1 TCP/443 Gateway minipod-gateway +",
        "a 203.0.113.1 UDP/7000 WireGuard minipod-nodeagent +",
        "a 2001:db8::1 TCP/443 Gateway minipod-gateway +",
        "a 2001:db8::1 UDP/7000 WireGuard minipod-nodeagent +",
        "b 10.0.0.2 UDP/7659 VXLAN minipod-nodeagent for nodes +",
        "b 10.0.0.2 TCP/10250 Kubelet minipod-nodeagent +",
    ];
    assert_eq!(rows(&cluster(&nodes, &[])), want);
}

#[test]
fn api_servers_are_listed_on_their_machines() {
    let mut nodes = [node("a", "10.0.0.1 fd00::1")];
    network(&mut nodes[0]).has_api_server = true;

    // The TLS address, the second one, the relay URL, a member's URL, and the rows.
    for (secure, second, relay, peer, want) in [
        ("10.0.0.1:6443", "", "https://10.0.0.1:6443", "", "a 10.0.0.1 6443 API"),
        ("10.0.0.1:6443", "", "https://10.0.0.1:7", "", "a 10.0.0.1 7 Datastore, a 10.0.0.1 6443 API"),
        (
            "10.0.0.1:6443",
            "[fd00::1]:6443",
            "https://10.0.0.1:6443",
            "https://10.0.0.1:7660",
            "a 10.0.0.1 6443 API, a 10.0.0.1 7660 Datastore, a fd00::1 6443 API, a fd00::1 7660 Datastore",
        ),
        ("203.0.113.9:6443", "", "https://203.0.113.9:6443", "", "203.0.113.9 6443 API"),
        ("127.0.0.1:6443", "", "https://127.0.0.1:6443", "", "127.0.0.1 6443 API"),
        ("api.example:6443", "", "", "", "api.example 6443 API, a 10.0.0.1 6443 API, a fd00::1 6443 API"),
    ] {
        let server = ServerAddresses {
            address: secure.into(),
            secure: secure.into(),
            second: second.into(),
            relay: relay.into(),
        };
        let cluster = ClusterPorts { servers: daemons::of_servers(&[server], &[peer.into()]), ..cluster(&nodes, &[]) };

        let list = cluster.list(&ListOpenPortsRequest::default());
        let line = |row: &OpenPort| format!("{} {} {} {}", row.node, row.address, row.port, row.via).trim().to_owned();
        assert_eq!(list.ports.iter().map(line).collect::<Vec<_>>().join(", "), want);
    }
}

#[test]
fn a_label_or_a_router_makes_a_private_address_public() {
    let mut behind_nat = node("nat", "10.0.0.4");
    behind_nat.status_mut().addresses[0].address = "203.0.113.4".into();
    let nodes = [
        labelled(node("cloud", "10.0.0.1"), "minipod.dev/public", "true"),
        labelled(node("campus", "203.0.113.2"), "minipod.dev/public", "false"),
        node("home", "10.0.0.3"),
        behind_nat,
    ];
    let objects = [
        service("a", 2020, "", BALANCER),
        service("b", 2020, "minipod.dev/publish-at: 10.0.0.4", "type: LoadBalancer, ports: [{port: 81}]"),
        service("c", 2020, "minipod.dev/publish-at: 127.0.0.1", "type: LoadBalancer, ports: [{port: 82}]"),
    ];

    let cluster = cluster(&nodes, &objects);
    let public = |node: &str| -> Vec<String> {
        cluster.list(&ListOpenPortsRequest { node: node.into(), only_public: true }).ports.iter().map(shown).collect()
    };
    let want = [
        "cloud 10.0.0.1 TCP/80 LoadBalancer n/a",
        "nat 203.0.113.4 TCP/80 LoadBalancer n/a",
        "nat 203.0.113.4 TCP/81 LoadBalancer n/b",
    ];
    assert_eq!(public(""), want);
    assert_eq!(public("cloud"), want[..1]);
}

#[test]
fn the_label_does_not_change_the_scope_of_an_ipv6_address() {
    for (address, label, want) in [("2001:db8::1", "false", Scope::Public), ("fd00::1", "true", Scope::Private)] {
        let node = labelled(node("h", address), "minipod.dev/public", label);
        assert_eq!(list::scope_on(&node, address.parse().expect(address)), want, "{address}");
    }
}

#[test]
fn a_firewall_applies_to_forwarded_ports_only_if_the_node_reports_that() {
    for want @ (firewall, filters_forwarded_ports) in [("", false), ("ufw", false), ("ufw", true)] {
        let mut nodes = [node("h", "10.0.0.1")];
        network(&mut nodes[0]).host_firewall = firewall.into();
        network(&mut nodes[0]).filters_forwarded_ports = filters_forwarded_ports;

        let list = cluster(&nodes, &[service("a", 2020, "", BALANCER)]).list(&ListOpenPortsRequest::default());
        assert_eq!((list.ports[0].host_firewall.as_str(), list.ports[0].host_firewall_applies), want);
    }
}

#[test]
fn a_long_list_is_cut_but_keeps_its_public_rows() {
    let private = (0..250).map(|number| node(&format!("home-{number}"), &format!("10.0.0.{number}")));
    let nodes: Vec<Node> = private.chain([node("server", "203.0.113.1")]).collect();
    let ports: Vec<String> = (1..=200).map(|port| format!("{{port: {port}}}")).collect();
    let objects = [service("a", 2020, "", &format!("type: LoadBalancer, ports: [{}]", ports.join(", ")))];

    let list = cluster(&nodes, &objects).list(&ListOpenPortsRequest::default());
    assert!(list.omitted > 0 && list.encoded_len() < 4 << 20, "{} omitted", list.omitted);
    assert_eq!(list.ports.len() + list.omitted as usize, 251 * 200);
    assert_eq!(list.ports.iter().take_while(|row| row.scope() == Scope::Public).count(), 200);
}

#[test]
fn the_preview_has_the_ports_of_a_new_node() {
    let daemon_set = |name: &str, selector: &str, port: u32| {
        let containers = format!("[{{name: c, ports: [{{containerPort: 1, hostPort: {port}}}]}}]");
        let template = format!("{{spec: {{nodeSelector: {{{selector}}}, containers: {containers}}}}}");
        object(
            Kind::DaemonSet,
            &format!("{{metadata: {{namespace: n, name: {name}}}, spec: {{template: {template}}}}}"),
        )
    };
    let balancer = |port: u32| format!("type: LoadBalancer, ports: [{{port: {port}}}]");
    let mut home = node("home", "192.168.1.5");
    home.status_mut().gateway = Some(Box::default());
    let view = view(&[
        home.into(),
        service("db", 2020, "", &balancer(5432)),
        service("game", 2020, "minipod.dev/publish-on: minipod.dev/public=true", &balancer(2000)),
        service("nas", 2020, "minipod.dev/publish-on: minipod.dev/public=false", &balancer(2001)),
        service("vpn", 2020, "minipod.dev/publish-at: 192.168.1.5", &balancer(2002)),
        service("own", 2020, "", "externalIPs: [203.0.113.1, 203.0.113.9], ports: [{port: 2003}]"),
        daemon_set("all", "", 9100),
        daemon_set("gpu", "gpu: 'yes'", 9101),
    ]);

    let always = [
        "TCP/80 Gateway minipod-gateway +",
        "TCP/443 Gateway minipod-gateway +",
        "TCP/2000 LoadBalancer n/game",
        "UDP/7657 WireGuard minipod-nodeagent +",
        "TCP/9100 HostPort n/all",
        "203.0.113.1 TCP/2003 ExternalIP n/own",
    ];
    for (policy, has_api_server, more) in [
        ("all", false, vec!["TCP/5432 LoadBalancer n/db"]),
        ("requested", false, vec![]),
        ("requested", true, vec!["TCP/6443 API minipod-apiserver +", "TCP/7660 Datastore minipod-apiserver +"]),
    ] {
        let machine = NewMachine {
            name: "new".into(),
            labels: [("minipod.dev/publish".to_owned(), policy.to_owned())].into(),
            addresses: vec!["203.0.113.1".parse().expect("an address")],
            has_api_server,
            stage: EncryptionStage::On,
        };
        let mut found: Vec<String> = preview::ports(&machine, &view).iter().map(shown).collect();
        let mut want = [&always[..], &more].concat();
        found.sort();
        want.sort_unstable();
        assert_eq!(found, want, "{policy}");
    }
}

#[test]
fn an_upgrade_names_each_port_and_address_that_it_will_change() {
    let mut cloud = node("cloud", "203.0.113.5");
    network(&mut cloud).host_firewall = "ufw".into();
    let limited = "type: LoadBalancer, loadBalancerSourceRanges: [192.0.2.0/24], externalTrafficPolicy: Local";
    let services = [
        service("db", 2020, "", "type: NodePort, ports: [{port: 1, nodePort: 30001}]"),
        service("vpn", 2021, "", &format!("{limited}, ports: [{{port: 2, nodePort: 30002, protocol: UDP}}]")),
        service("inner", 2022, "", "ports: [{port: 3}]"),
    ];
    let commands = |nodes: &[Node]| {
        let objects = Vec::from_iter(nodes.iter().cloned().map(Object::from).chain(services.clone()));
        let changes = super::changes_in(&view(&objects), &BTreeMap::new());
        Vec::from_iter(changes.into_iter().map(|change| change.command.split(" -n ").next().unwrap().to_owned()))
    };

    let home = node("home", "10.0.0.1");
    assert_eq!(commands(std::slice::from_ref(&home)), ["minictl edit service/vpn"]);
    let closed = commands(&[home.clone(), cloud.clone()]);
    assert_eq!(closed[..3], ["minictl label node cloud --overwrite minipod.dev/publish=all"; 3]);
    assert_eq!(
        commands(&[home, labelled(cloud, "minipod.dev/publish", "all")]),
        [
            "ufw allow 2/udp",
            "ufw allow 30001/tcp",
            "ufw allow 30002/udp",
            "minictl patch service/db",
            "minictl edit service/vpn"
        ]
    );
}

#[test]
fn in_a_closed_cluster_a_restriction_holds_or_nothing_is_published() {
    let nodes = [node("a", "10.0.0.1"), node("b", "10.0.0.2")];
    for (annotations, spec, want) in [
        ("", "", "10.0.0.1 10.0.0.2"),
        ("", ", loadBalancerIP: 10.0.0.2", "10.0.0.2"),
        ("metallb.io/loadBalancerIPs: 10.0.0.1", "", "10.0.0.1"),
        ("", ", loadBalancerIP: 10.0.0.3", ""),
        ("", ", loadBalancerIP: 127.0.0.1", ""),
        ("minipod.dev/publishOn: a=b", "", ""),
        ("minipod.dev/publish: requested", "", ""),
    ] {
        let objects =
            view(&[service("s", 2020, annotations, &format!("type: LoadBalancer, ports: [{{port: 1}}]{spec}"))]);
        let services = ServicePorts::read(&super::level_changes::Finished(&objects));
        let ports = ClusterPorts { services, ..cluster(&nodes, &[]) }.list(&ListOpenPortsRequest::default()).ports;

        let open = Vec::from_iter(ports.iter().filter(|row| row.port == 1).map(|row| row.address.as_str()));
        assert_eq!(open.join(" "), want, "{annotations} {spec}");
    }
}
