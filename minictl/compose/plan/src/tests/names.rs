//! Tests the short names, the lasting addresses and the shared networks of a project.

use minipod_compose_file::DependencyCondition;
use minipod_proto::network_names::{ALL_PORTS, ALSO_AT_LOOPBACK, HOST_GATEWAY, SHORT_NAMES};
use minipod_proto::publishing::NODES_ANNOTATION;
use serde_json::{Value, json};

use super::{plan_with, printed};
use crate::{ClusterFacts, ComposePlan};

fn plan(text: &str, facts: &ClusterFacts) -> ComposePlan {
    plan_with(text, facts).unwrap_or_else(|problems| panic!("{problems}"))
}

/// The object `KIND/NAME` as JSON; null if the plan has none.
fn object(plan: &ComposePlan, wanted: &str) -> Value {
    let mut all = plan.objects.iter().map(|planned| planned.object.to_json());
    let name_of = |json: &Value| format!("{}/{}", json["kind"], json["metadata"]["name"]).replace('"', "");
    all.find(|json| name_of(json) == wanted).unwrap_or_default()
}

fn annotation(plan: &ComposePlan, name: &str, key: &str) -> String {
    object(plan, name)["metadata"]["annotations"][key].as_str().unwrap_or_default().to_owned()
}

/// The short names of a Service, without the labels' domains.
fn names(plan: &ComposePlan, service: &str) -> String {
    let text = annotation(plan, &format!("Service/{service}"), SHORT_NAMES);
    text.replace(".compose.minipod.dev", "").replace("=true", "").replace('"', "")
}

#[test]
fn a_single_replica_gets_a_lasting_address() {
    for (keys, is_lasting) in [
        ("init: false", true),
        ("scale: 1", true),
        ("scale: 2", false),
        ("scale: 2, deploy: {endpoint_mode: vip}", true),
        ("deploy: {endpoint_mode: dnsrr}", false),
        ("network_mode: host", false),
        ("x-minipod: {one_off: true}", false),
    ] {
        let text = format!("services: {{a: {{image: a, {keys}}}}}");
        let current = plan(&text, &ClusterFacts::default());
        assert_eq!(annotation(&current, "Service/a", ALL_PORTS) == "true", is_lasting, "{keys}");
        assert_eq!(object(&current, "Service/a")["spec"]["clusterIP"] != "None", is_lasting, "{keys}");
    }
}

#[test]
fn a_client_of_replicas_learns_that_their_addresses_change() {
    for (app, dependency, warns) in [
        ("scale: 2", "[app]", true),
        ("scale: 1", "[app]", false),
        ("scale: 2", "[]", false),
        ("scale: 2", "{app: {condition: service_started, restart: true}}", false),
        ("scale: 2, deploy: {endpoint_mode: vip}", "[app]", false),
        ("scale: 2, deploy: {endpoint_mode: dnsrr}", "[app]", false),
    ] {
        let text = format!("services: {{app: {{image: a, {app}}}, proxy: {{image: a, depends_on: {dependency}}}}}");
        let warnings = plan(&text, &ClusterFacts::default()).warnings;
        let has_warning = warnings.iter().any(|warning| warning.to_string().contains("If proxy resolves the name"));
        assert_eq!(has_warning, warns, "{text}");
    }
}

#[test]
fn aliases_belong_to_their_network_or_link() {
    let plan = plan(
        "services:
  My_DB: {image: a, container_name: shop_db, networks: {back: {aliases: [store]}}}
  xmpp: {image: a, networks: {back: null, front: {aliases: [xmpp.meet.jitsi, store]}}, links: ['My_DB:sql']}
networks: {front: null, back: null}",
        &ClusterFacts::default(),
    );

    assert_eq!(names(&plan, "my-db"), "{links/xmpp:[sql],network/back:[my-db,my_db,shop_db,store]}");
    assert_eq!(
        names(&plan, "xmpp"),
        "{network/back:[shop-xmpp-1,xmpp],network/front:[shop-xmpp-1,store,xmpp,xmpp.meet.jitsi]}"
    );
    let labels = &object(&plan, "Deployment/xmpp")["spec"]["template"]["metadata"]["labels"];
    assert_eq!(labels["links.compose.minipod.dev/xmpp"], "true");
}

#[test]
fn a_dependent_starts_before_a_healthcheck_passes() {
    let text = "services: {front: {image: a, healthcheck: {test: curl api}}, api: {image: a, depends_on: [front]}}";
    assert_eq!(plan(text, &ClusterFacts::default()).services[1].waits_for[0].condition, DependencyCondition::Started);
}

#[test]
fn a_link_connects_two_services_on_the_default_bridge() {
    let plan = plan(
        "services:
  db: {image: a, network_mode: bridge}
  web: {image: a, network_mode: bridge, links: [db]}
  other: {image: a, network_mode: bridge}",
        &ClusterFacts::default(),
    );

    let peers = json!([{"from": [{"podSelector": {"matchLabels": {"links.compose.minipod.dev/web": "true"}}}]}]);
    assert_eq!(object(&plan, "NetworkPolicy/service-db")["spec"]["ingress"], peers);
    assert_eq!(names(&plan, "db"), "{compose.minipod.dev/service=db:[db,shop-db-1],links/web:[db,shop-db-1]}");
}

#[test]
fn only_a_network_without_an_owner_is_open_to_all_namespaces() {
    let mut discovered = ClusterFacts::default();
    discovered.networks.owners.insert("default".to_owned(), "proxy".to_owned());

    for (network, facts, want) in [
        ("name: Web_Net", ClusterFacts::default(), "network-name=web-net"),
        ("name: web, external: true", discovered, "joins-network=proxy/web"),
        (
            "name: web, external: true, x-minipod: {owner: My_Proxy}",
            ClusterFacts::default(),
            "joins-network=my-proxy/web",
        ),
        ("name: web, external: true, x-minipod: {owner: shop}", ClusterFacts::default(), "network-name=web"),
        ("name: web, external: true", ClusterFacts::default(), "open warning"),
    ] {
        let plan = plan(&format!("services: {{a: {{image: a}}}}\nnetworks: {{default: {{{network}}}}}"), &facts);
        let policy = object(&plan, "NetworkPolicy/network-default");

        let annotations = policy["metadata"]["annotations"].as_object().into_iter().flatten();
        let mut found: Vec<String> = annotations.map(|(key, value)| format!("{key}={value}")).collect();
        if !policy["spec"]["ingress"][0]["from"][0]["namespaceSelector"].is_null() {
            found.push("open".to_owned());
        }
        if !plan.warnings.is_empty() {
            found.push("warning".to_owned());
        }
        assert_eq!(found.join(" ").replace("compose.minipod.dev/", "").replace('"', ""), want, "{network}");
    }
}

#[test]
fn an_owner_admits_the_projects_that_it_lists() {
    let text = "services: {a: {image: a}}\nnetworks: {default: {x-minipod: {members: [wiki, My_Blog]}}}";
    let plan = plan(text, &ClusterFacts::default());

    let policy = object(&plan, "NetworkPolicy/members-default");
    let peer = &policy["spec"]["ingress"][0]["from"][0];
    assert_eq!(peer["namespaceSelector"]["matchExpressions"][0]["values"], json!(["my-blog", "wiki"]));
    assert_eq!(peer["podSelector"]["matchLabels"], json!({"external.compose.minipod.dev/shop-default": "true"}));
    assert_eq!(names(&plan, "a"), "{network/default:[a,shop-a-1]}");
}

#[test]
fn names_and_owners_that_cannot_work_are_refused() {
    for (service, network, want) in [
        ("networks: {default: {aliases: ['a..b']}}", "", "services.a.networks: other services cannot call this name"),
        ("deploy: {endpoint_mode: random}", "", "found \"random\", want vip or dnsrr"),
        ("extra_hosts: ['nas=gateway']", "", "want an IP address or host-gateway"),
        ("", "x-minipod: {owner: proxy}", "x-minipod.owner: a network that is not external belongs to this project"),
        ("", "x-minipod: {members: wiki}", "x-minipod.members: want a list of project names"),
        ("", "x-minipod: {members: ['a,b']}", "found \"a,b\", want a list of project names"),
        ("", "external: true, x-minipod: {owner: proxy, members: [wiki]}", "only the network's owner lists members"),
    ] {
        let text = format!("services: {{a: {{image: a, {service}}}}}\nnetworks: {{default: {{{network}}}}}");
        let found = printed(&plan_with(&text, &ClusterFacts::default()), &[]);
        assert!(found.starts_with("refused: ") && found.contains(want), "{service}{network}: {found}");
    }
}

#[test]
fn host_gateway_becomes_an_annotation() {
    let text = "services: {a: {image: a, extra_hosts: ['Host.Docker.Internal:host-gateway']}}";
    let template = &object(&plan(text, &ClusterFacts::default()), "Deployment/a")["spec"]["template"];
    assert_eq!(template["metadata"]["annotations"][HOST_GATEWAY], "host.docker.internal");
}

#[test]
fn loopback_ports_answer_on_all_nodes_of_the_project() {
    const APP: &str = "a: {image: a, ports: ['80:80', '127.0.0.1:81:80'], x-minipod: {node: nas}}";
    for (other, want) in [("", ""), ("x-minipod: {node: nas}", "=nas"), ("x-minipod: {node: pi}", " in (nas,pi)")] {
        let plan = plan(&format!("services: {{{APP}, b: {{image: a, {other}}}}}"), &ClusterFacts::default());
        let selector = annotation(&plan, "Service/a-published-127-0-0-1", NODES_ANNOTATION);
        assert_eq!(selector.trim_start_matches(crate::resources::NODE_LABEL), want, "{other}");
        assert_eq!(annotation(&plan, "Service/a-published", ALSO_AT_LOOPBACK), "true");
    }
}
