//! Tests the status of LoadBalancer Services: the listed node addresses, and port conflicts.

use minipod_apiserver_network_rules::services;
use minipod_proto::{
    Kind, Resource, refused_ports,
    v1::{Node, Object, RefusedPort},
};
use serde_json::Value as Json;

use crate::{ControllerPlan, ControllerTask, PlannedWrite, fake::Cluster};

const BALANCER: &str = "type: LoadBalancer, clusterIP: 10.43.0.9, ports: [{port: 80}]";

/// The nodes `n1` and `n2`, with the addresses 192.0.2.1 and 192.0.2.2.
fn cluster() -> Cluster {
    let node = |number: u8| {
        format!(
            "{{kind: Node, metadata: {{name: n{number}, labels: {{id: n{number}}}}}, \
             status: {{conditions: [{{type: Ready, status: 'True'}}], \
             declaredFeatures: [RestrictedPublishing], \
             addresses: [{{type: InternalIP, address: 192.0.2.{number}}}]}}}}"
        )
    };
    Cluster::with(&format!("{}\n---\n{}", node(1), node(2)))
}

fn create(cluster: &mut Cluster, kind: Kind, yaml: &str) {
    let mut json = minipod_proto::manifest::parse_value(yaml).expect("YAML");
    json["kind"] = kind.name().into();
    let object = minipod_proto::v1::Object::from_json(kind, json).expect("an object");
    cluster.perform(ControllerPlan { writes: vec![PlannedWrite::Create(object)], ..ControllerPlan::default() });
}

fn add(cluster: &mut Cluster, name: &str, spec: &str) {
    create(cluster, Kind::Service, &format!("{{metadata: {{name: {name}}}, spec: {{{spec}}}}}"));
    cluster.pass(1);
}

/// Adds a LoadBalancer with these annotations, which are YAML without braces and without the prefix `minipod.dev/`.
fn add_restricted(cluster: &mut Cluster, name: &str, annotations: &str) {
    let annotations = annotations.replace("publish-", "minipod.dev/publish-");
    let yaml = format!("{{metadata: {{name: {name}, annotations: {{{annotations}}}}}, spec: {{{BALANCER}}}}}");
    create(cluster, Kind::Service, &yaml);
    cluster.pass(1);
}

/// A changed copy of a node.
fn edit_node(cluster: &mut Cluster, name: &str, edit: impl FnOnce(&mut Node)) -> Object {
    let nodes = cluster.context().view.list(Kind::Node, "");
    let mut node = nodes
        .iter()
        .find(|object| object.meta().name == name)
        .and_then(|object| object.as_node())
        .expect("a node")
        .clone();
    edit(&mut node);
    node.into()
}

/// A Service's listed addresses, and its condition's reason and message.
fn status(cluster: &Cluster, name: &str) -> String {
    let all = cluster.all("Service");
    let status = &all.iter().find(|it| it["metadata"]["name"] == name).expect("the Service")["status"];
    let ingress = status["loadBalancer"]["ingress"].as_array().into_iter().flatten().map(|it| &it["ip"]);
    let words = ingress.chain([&status["conditions"][0]["reason"], &status["conditions"][0]["message"]]);
    words.filter_map(Json::as_str).collect::<Vec<_>>().join(" ")
}

fn refuse(cluster: &mut Cluster, node: &str, request: &str, address: &str) {
    let refused = RefusedPort {
        service: "default/web".into(),
        request: request.into(),
        address: address.into(),
        port: "TCP/80".into(),
        cause: "busy".into(),
        ..RefusedPort::default()
    };
    let refused_ports = (!request.is_empty()).then_some(refused).into_iter().collect();
    let node = edit_node(cluster, node, |node| node.status_mut().refused_ports = refused_ports);
    cluster.perform(ControllerPlan { writes: vec![PlannedWrite::Status(node)], ..ControllerPlan::default() });
}

#[test]
fn the_younger_service_waits_until_the_port_is_free() {
    for (spec, listed, place) in [
        (BALANCER, "192.0.2.1 192.0.2.2", "the nodes"),
        ("externalIPs: [203.0.113.1], ports: [{port: 80}]", "", "203.0.113.1"),
    ] {
        let mut cluster = cluster();
        add(&mut cluster, "shop", spec);
        add(&mut cluster, "blog", spec);
        add(&mut cluster, "udp", &spec.replace("port: 80", "port: 80, protocol: UDP"));
        let lost = format!("the Service does not get TCP/80 at {place}: service default/shop has asked for it first");
        assert_eq!(status(&cluster, "blog"), format!("PortTaken {lost}"));
        assert_eq!([status(&cluster, "shop"), status(&cluster, "udp")], [listed; 2]);

        let plan = crate::plan(&ControllerTask::Control(Kind::Service, "default/blog".into()), &cluster.context());
        assert!(plan.warning.is_none(), "an event is not repeated");
        assert_eq!(status(cluster.delete("Service shop"), "blog"), listed);
    }
}

#[test]
fn only_nodes_that_answer_are_listed() {
    let mut cluster = cluster();
    create(&mut cluster, Kind::Service, &format!("{{metadata: {{name: web}}, spec: {{{BALANCER}}}}}"));
    assert_eq!(status(&cluster, "web"), "", "the nodes have had no time to object");

    cluster.pass(1);
    let some = "PortTakenOnSomeNodes the Service does not get TCP/80 at node";
    for (node, request, address, want) in [
        ("n1", refused_ports::LOAD_BALANCER, "192.168.122.1", "192.0.2.1 192.0.2.2".to_owned()),
        ("n1", refused_ports::LOAD_BALANCER, "192.0.2.1", format!("192.0.2.2 {some} n1: busy")),
        (
            "n2",
            refused_ports::LOAD_BALANCER,
            "",
            "PortTaken the Service does not get TCP/80 at node n1: busy; TCP/80 at node n2: busy".to_owned(),
        ),
        ("n1", "", "", format!("192.0.2.1 {some} n2: busy")),
        ("n2", refused_ports::NODE_PORT, "", format!("192.0.2.1 192.0.2.2 {some} n2: busy")),
        (
            "n2",
            refused_ports::EXTERNAL_IP,
            "10.42.0.7",
            "192.0.2.1 192.0.2.2 PortTaken the Service does not get TCP/80 at 10.42.0.7: busy".to_owned(),
        ),
    ] {
        refuse(&mut cluster, node, request, address);
        assert_eq!(status(&cluster, "web"), want, "{node} {request} {address}");
    }
}

#[test]
fn a_restricted_service_lists_only_where_it_is_published() {
    let nowhere = "no node publishes the Service:";
    for (annotations, want) in [
        ("publish-on: id=n2", "192.0.2.2".to_owned()),
        ("publish-on: '*'", "192.0.2.1 192.0.2.2".to_owned()),
        ("publish-at: 192.0.2.1", "192.0.2.1".to_owned()),
        ("publish-at: 127.0.0.1", "127.0.0.1".to_owned()),
        ("publish-on: id=n3", format!("NoNodeSelected {nowhere} no node matches id=n3 (minipod.dev/publish-on)")),
        (
            "publish-on: id=n2, publish-at: 192.0.2.1",
            format!("AddressNotOnNode {nowhere} no selected node has the address 192.0.2.1 (minipod.dev/publish-at)"),
        ),
    ] {
        let mut cluster = cluster();
        add_restricted(&mut cluster, "web", annotations);
        assert_eq!(status(&cluster, "web"), want, "{annotations}");
    }
}

#[test]
fn a_local_service_needs_a_pod_on_a_node_that_publishes_it() {
    for (pod_node, address, want) in
        [("n1", "", "192.0.2.1"), ("n2", "", "NoLocalEndpoints"), ("n2", "127.0.0.1", "127.0.0.1")]
    {
        let mut cluster = cluster();
        let at = if address.is_empty() { String::new() } else { format!("minipod.dev/publish-at: {address}") };
        let meta = format!("{{name: web, annotations: {{minipod.dev/publish-on: id=n1, {at}}}}}");
        let spec = format!("{{{BALANCER}, externalTrafficPolicy: Local}}");

        let slice = format!(
            "{{metadata: {{name: own, labels: {{kubernetes.io/service-name: web}}}}, addressType: IPv4, \
             endpoints: [{{addresses: [10.42.0.5], nodeName: {pod_node}}}]}}"
        );
        create(&mut cluster, Kind::EndpointSlice, &slice);
        create(&mut cluster, Kind::Service, &format!("{{metadata: {meta}, spec: {spec}}}"));
        cluster.pass(1);
        assert_eq!(status(&cluster, "web").split(' ').next(), Some(want), "{pod_node} {address}");
    }
}

#[test]
fn services_share_a_port_only_where_both_are_published() {
    let lost = "the Service does not get TCP/80 at node n1: service default/shop has asked for it first";
    for (first, second, want) in [
        ("publish-on: id=n1", "publish-on: id=n2", "192.0.2.2".to_owned()),
        ("publish-on: id=n1", "", format!("192.0.2.2 PortTakenOnSomeNodes {lost}")),
        ("", "publish-on: id=n1", format!("PortTaken {lost}")),
        ("", "publish-at: 127.0.0.1", "127.0.0.1".to_owned()),
        ("publish-at: 192.0.2.1", "publish-at: 192.0.2.2", "192.0.2.2".to_owned()),
    ] {
        let mut cluster = cluster();
        add_restricted(&mut cluster, "shop", first);
        add_restricted(&mut cluster, "blog", second);
        assert_eq!(status(&cluster, "blog"), want, "{first} | {second}");
    }
}

#[test]
fn the_list_follows_the_policy_and_the_address_family_of_a_node() {
    let mut cluster = cluster();
    add(&mut cluster, "web", BALANCER);
    let restrict = |node: &mut Node| {
        node.meta_mut().labels.insert("minipod.dev/publish".into(), "requested".into());
    };

    let node = edit_node(&mut cluster, "n1", restrict);
    cluster.perform(ControllerPlan { writes: vec![PlannedWrite::Update(node)], ..ControllerPlan::default() });
    assert_eq!(status(&cluster, "web"), "192.0.2.2");

    let node = edit_node(&mut cluster, "n2", |node| node.status_mut().addresses[0].address = "2001:db8::2".into());
    cluster.perform(ControllerPlan { writes: vec![PlannedWrite::Status(node)], ..ControllerPlan::default() });
    assert_eq!(status(&cluster, "web"), "");

    let node = edit_node(&mut cluster, "n2", restrict);
    cluster.perform(ControllerPlan { writes: vec![PlannedWrite::Update(node)], ..ControllerPlan::default() });
    assert!(status(&cluster, "web").starts_with("NotRequested"));
}

#[test]
fn the_status_of_another_controller_stays() {
    let foreign = "{status: {loadBalancer: {ingress: [{ip: 203.0.113.7, ipMode: VIP}]}}}";
    let mut cluster = cluster();
    add(&mut cluster, "web", BALANCER);
    add(&mut cluster, "own", &BALANCER.replace("80", "81"));
    assert_eq!(status(cluster.patch("Service web", foreign), "web"), "203.0.113.7");
    let route = |cluster: &Cluster| {
        let route = services::route("default/web", &[], cluster.context().view).expect("a route");
        (route.is_load_balancer, route.external_ips.join(" "))
    };
    assert_eq!(route(&cluster), (true, String::new()));

    let switch = "{metadata: {name: kube-system, annotations: {minipod.dev/load-balancer: 'off'}}}";
    create(&mut cluster, Kind::Namespace, switch);
    assert_eq!([status(&cluster, "web"), status(&cluster, "own")], ["203.0.113.7", ""]);
    assert_eq!(route(&cluster), (false, "203.0.113.7".to_owned()));
}

#[test]
fn the_managed_address_list_tracks_the_nodes() {
    let mut cluster = cluster();
    add(&mut cluster, "web", BALANCER);

    assert_eq!(status(&cluster, "web"), "192.0.2.1 192.0.2.2");

    let moved = cluster.context().view.list(Kind::Node, "").into_iter().map(|node| {
        let mut node = node.as_node().expect("a node").clone();
        node.status_mut().addresses[0].address.push('0');
        PlannedWrite::Status(node.into())
    });
    let plan = ControllerPlan { writes: moved.collect(), ..ControllerPlan::default() };
    assert_eq!(status(cluster.perform(plan), "web"), "192.0.2.10 192.0.2.20");
    assert_eq!(status(cluster.patch("Service web", "{spec: {type: ClusterIP}}"), "web"), "");
}
