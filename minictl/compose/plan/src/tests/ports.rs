//! Tests where the entries of `ports` are published, depending on the file and on the cluster.

use minipod_compose_file::ComposeProblems;
use minipod_proto::Kind;
use minipod_proto::publishing::{ADDRESS_ANNOTATION, NODES_ANNOTATION};

use super::{plan_with, printed};
use crate::{ClusterFacts, ClusterPublishing, ComposePlan};

/// Translates a service `a` with these keys. `rest` is the rest of the file.
fn plan_for(keys: &str, rest: &str, cluster: &ClusterPublishing) -> Result<ComposePlan, ComposeProblems> {
    let facts = ClusterFacts { publishing: cluster.clone(), ..ClusterFacts::default() };
    plan_with(&format!("services:\n  a: {{image: a, {keys}}}\n{rest}"), &facts)
}

/// Each Service for `ports` with its annotations, and then the notes or the errors.
fn outcome(keys: &str, rest: &str, cluster: &ClusterPublishing) -> String {
    let result = plan_for(keys, rest, cluster);
    let mut parts = Vec::new();
    for object in result.iter().flat_map(|plan| &plan.objects).map(|planned| &planned.object) {
        let meta = object.meta();
        if object.kind_of() == Some(Kind::Service) && meta.name.contains('-') && !meta.name.ends_with("-http") {
            let value = |key: &str| meta.annotations.get(key).cloned().unwrap_or_default();
            parts.push(format!("{}[{}|{}]", meta.name, value(NODES_ANNOTATION), value(ADDRESS_ANNOTATION)));
        }
    }

    for line in printed(&result, &[]).lines() {
        let fields: Vec<&str> = line.splitn(4, ": ").collect();
        parts.push(format!("{}: {}", fields[0], fields[3]));
    }
    parts.join(" ")
}

#[track_caller]
fn check(keys: &str, rest: &str, cluster: &ClusterPublishing, want: &str) {
    let found = outcome(keys, rest, cluster);
    let is_right = want.strip_suffix('…').map_or(found == want, |start| found.starts_with(start));
    assert!(is_right, "{keys} {rest}\nfound: {found}\nwant:  {want}");
}

#[test]
fn a_port_is_published_where_the_file_says() {
    const PRIVATE: &str = "x-minipod: {publish_on: zone=home}";
    const OTHER: &str = "  b: {image: a, ports: ['192.168.1.6:80:80']}";

    for (keys, rest, want) in [
        ("ports: ['80:80', '0.0.0.0:81:80', '[::]:80:80']", "", "a-published[|] warning: a port on [::] opens on…"),
        ("ports: ['127.0.0.1:80:80', '80:80']", "", "a-published[|] a-published-127-0-0-1[|127.0.0.1]"),
        ("ports: ['127.0.0.1::80']", "", "a-node-ports-127-0-0-1[|127.0.0.1]"),
        ("ports: ['192.168.1.5:80:80']", OTHER, "a-published-192-168-1-5[|192.168.1.5] b-published-192-168-1-6[|192…"),
        ("ports: ['192.168.1.6:80:80']", OTHER, "refused: the service a has this port already…"),
        ("ports: ['80:80']", OTHER, "refused: the service a has this port already…"),
        ("ports: ['[::1]:80:80', '127.0.0.2:80:80']", "", "warning: is not published: of the loopback addresses…"),
        ("ports: ['[2001:db8::5]:80:80']", "", "refused: found an IPv6 address, want 127.0.0.1…"),
        ("ports: ['169.254.0.5:80:80']", "", "refused: found a link-local…"),
        ("ports: ['127.0.0.1:80:80'], x-minipod: {host: a.example}", "", "warning: is not published: the gateway…"),
        ("ports: ['192.168.1.5:80:80'], x-minipod: {host: a.example}", "", "refused: the gateway needs…"),
        (
            "ports: ['80:80', 81], x-minipod: {node: nas}",
            "",
            "a-published[kubernetes.io/hostname=nas|] a-node-ports[kubernetes.io/hostname=nas|]",
        ),
        ("ports: ['10.0.0.5:80:80'], x-minipod: {node: nas}", PRIVATE, "a-published-10-0-0-5[|10.0.0.5]"),
        ("ports: ['10.0.0.5:80:80'], x-minipod: {publish_on: a=b}", "", "a-published-10-0-0-5[a=b|10.0.0.5]"),
        ("ports: ['80:80'], x-minipod: {node: nas}", PRIVATE, "a-published[zone=home|]"),
        ("ports: ['80:80'], x-minipod: {node: nas, publish_on: '*'}", PRIVATE, "a-published[*|]"),
        ("ports: ['80:80'], x-minipod: {publish_on: ''}", "", "refused: found \"\", want a node selector…"),
        ("ports: ['80:80']", "x-minipod: {publish_on: 'a in ('}", "refused: found \"a in (\", want a node…"),
        ("x-minipod: {host: a.example, port: 80, publish_on: a=b}", "", "note: has no effect…"),
    ] {
        check(keys, rest, &ClusterPublishing::default(), want);
    }
}

#[test]
fn only_publish_on_restricts_ports_that_are_open_already() {
    let cluster = ClusterPublishing { unrestricted: ["a-published".to_owned()].into(), ..ClusterPublishing::default() };
    for (keys, want) in [
        ("ports: ['80:80'], x-minipod: {node: nas}", "a-published[|] warning: does not restrict the ports…"),
        ("ports: ['80:80'], x-minipod: {node: nas, publish_on: a=b}", "a-published[a=b|]"),
    ] {
        check(keys, "", &cluster, want);
    }
}

#[test]
fn a_cluster_that_cannot_restrict_a_port_never_publishes_it_everywhere() {
    let names = ["a-published", "a-published-127-0-0-1", "a-published-10-0-0-5"];
    let refusals = names.map(|name| (name.to_owned(), "too old".to_owned())).into();
    let cluster = ClusterPublishing { refusals, ..ClusterPublishing::default() };

    for (keys, want) in [
        ("ports: ['127.0.0.1:80:80']", "warning: a port on 127.0.0.1 is not published: too old"),
        ("ports: ['10.0.0.5:80:80']", "refused: cannot restrict where the ports are published: too old…"),
        ("ports: ['10.0.0.5:80:80'], x-minipod: {publish_on: '*'}", "refused: cannot restrict…"),
        ("ports: ['80:80'], x-minipod: {node: nas}", "refused: cannot restrict…"),
        ("ports: ['80:80'], x-minipod: {publish_on: a=b}", "refused: cannot restrict…"),
        ("ports: ['80:80'], x-minipod: {node: nas, publish_on: '*'}", "a-published[|]"),
    ] {
        check(keys, "", &cluster, want);
    }
}

#[test]
fn a_loopback_port_admits_only_nodes_and_replaces_no_pod() {
    let cluster = ClusterPublishing { bridge_addresses: vec![[10, 42, 1, 1].into()], ..ClusterPublishing::default() };
    let loopback = plan_for("ports: ['127.0.0.1:80:81']", "", &cluster);
    let rules = printed(&loopback, &["NetworkPolicy/spec/ingress"]);
    let want =
        "NetworkPolicy/service-a ingress: [{from:[{ipBlock:{cidr:10.42.1.1/32}}],ports:[{port:81,protocol:TCP}]}]";
    assert!(rules.contains(want), "{rules}");

    let unpublished = plan_for("ports: ['127.0.0.2:80:81']", "", &cluster);
    let [with_port, without] = [loopback, unpublished].map(|plan| {
        let objects = plan.expect("a plan").objects.into_iter().map(|planned| planned.object);
        objects.filter(|object| object.kind_of() == Some(Kind::Deployment)).collect::<Vec<_>>()
    });
    assert_eq!(with_port, without);
}
