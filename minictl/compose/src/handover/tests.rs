//! Tests what `up` writes while a rollout can still be rolled back.

use minipod_compose::SERVICE_LABEL;
use minipod_proto::guarded_rollouts::RECORD;

use super::super::changes::{ProjectChanges, ServiceSelection};
use super::super::origin::ObjectOrigin;
use super::super::tests::{named, patched, plan, project, scope};
use super::*;

/// The objects after a good `up` of these services.
fn released(services: &[&str], has_port_names: bool) -> Vec<Object> {
    let mut plan = plan(services);
    if has_port_names {
        name_ports(&mut plan, &BTreeSet::new());
    }

    let verdict = json!({"phase": "Released", "set": "old", "stable": "old"}).to_string();
    let annotations = json!({"metadata": {"annotations": {RECORD: verdict}}});
    plan.objects.iter().map(|planned| patched(&planned.object, &annotations)).collect()
}

/// The objects that the service `web` gets before its rollout, and [`Handover::hinders_new_pods`].
fn interim(stored: &[Object], services: &[&str]) -> (Vec<Object>, bool) {
    let mut plan = plan(services);
    name_ports(&mut plan, &BTreeSet::new());
    target_changed_ports_by_name(&mut plan, stored);
    let choice = ServiceSelection::new(&plan, &["web".to_owned()], false);
    let changes = ProjectChanges::decide(&plan, &choice, &scope(services, stored), false);

    let group = &changes.groups[0];
    let last_good =
        find_by_kind_and_name(stored, group.workload).and_then(|old| last_good_revision(old, &[]).expect("a verdict"));
    let handover = Handover::decide(group, last_good, stored).expect("readable records");
    let objects = group.needs.iter().filter_map(|planned| handover.before_rollout(planned)).cloned().collect();
    (objects, handover.hinders_new_pods)
}

fn web(keys: &str) -> String {
    format!("web: {{image: app, {keys}}}")
}

fn target_text(target: Option<&IntOrString>) -> String {
    match target.expect("a port") {
        IntOrString::Int(number) => number.to_string(),
        IntOrString::String(name) => name.clone(),
    }
}

/// Each port of a Service with its target.
fn routes(objects: &[Object], service: &str) -> String {
    let ports = Service::of(&named(objects, service)).spec.ports;
    Vec::from_iter(ports.iter().map(|port| format!("{}:{}", port.port, target_text(port.target_port.as_ref()))))
        .join(" ")
}

/// The ports that the NetworkPolicy of `web` opens.
fn admitted(objects: &[Object]) -> String {
    let rules = NetworkPolicy::of(&named(objects, "networkpolicy/service-web")).spec.ingress;
    Vec::from_iter(rules.iter().flat_map(|rule| &rule.ports).map(|port| target_text(port.port.as_ref()))).join(" ")
}

#[test]
fn a_published_port_reaches_the_old_pods_until_the_rollout_has_succeeded() {
    // The ports before and now, whether the old pods name their ports, the routes, the policy, and whether it hinders.
    for (before, now, has_names, want_routes, want_admitted, hinders) in [
        ("'81:80'", "'81:80'", true, "81:80", "80", false),
        ("'81:80'", "'81:80'", false, "81:80", "80", false),
        ("'81:80'", "'81:90'", true, "81:tcp-81", "90 tcp-81", false),
        ("'81:80'", "'81:90'", false, "81:80", "90 80", true),
        ("'81:80/udp'", "'81:90/udp'", true, "81:80", "90 80", true),
        ("'81:80', '82:99'", "'81:90'", true, "81:tcp-81", "90 tcp-81", false),
        ("'81:80'", "'82:90'", true, "82:90", "90", false),
        // The name tcp-81 led to a port that only the loopback address had.
        ("'127.0.0.1:81:99'", "'81:80'", true, "81:80", "80", false),
        ("'127.0.0.1:81:99', '81:80'", "'127.0.0.1:81:99', '81:90'", true, "81:tcp-81", "90 tcp-81", false),
    ] {
        let stored = released(&[&web(&format!("ports: [{before}]"))], has_names);
        let (objects, found_hinders) = interim(&stored, &[&web(&format!("ports: [{now}]"))]);

        let found = (routes(&objects, "service/web-published"), admitted(&objects), found_hinders);
        assert_eq!(found, (want_routes.to_owned(), want_admitted.to_owned(), hinders), "{before} to {now}");
    }
}

#[test]
fn a_host_reaches_the_old_pods_through_the_old_and_the_new_ingress() {
    let stored = released(&[&web("x-minipod: {host: a.example, port: 80}")], true);
    let (objects, _) = interim(&stored, &[&web("x-minipod: {host: a.example, port: 90}")]);

    assert_eq!(routes(&objects, "service/web-http"), "90:http 80:80");
    assert_eq!(admitted(&objects), "90 http");
}

#[test]
fn a_changed_target_keeps_its_name_for_an_undo() {
    let [old, new] = ["ports: ['81:80']", "ports: ['81:90']"];
    let [old_host, new_host] = ["x-minipod: {host: a.example, port: 80}", "x-minipod: {host: a.example, port: 90}"];

    for (edits, service, want_routes, want_admitted) in [
        (&[old, old][..], "service/web-published", "81:80", "80"),
        (&[old, new], "service/web-published", "81:tcp-81", "90 tcp-81"),
        (&[old, new, new], "service/web-published", "81:tcp-81", "90 tcp-81"),
        (&[old, new, "ports: ['82:90']"], "service/web-published", "82:90", "90"),
        (&[old_host, new_host, new_host], "service/web-http", "90:http", "90 http"),
    ] {
        let mut stored = Vec::new();
        for keys in edits {
            let mut plan = plan(&[&web(keys)]);
            name_ports(&mut plan, &BTreeSet::new());
            target_changed_ports_by_name(&mut plan, &stored);
            stored = plan.objects.into_iter().map(|planned| planned.object).collect();
        }

        assert_eq!([routes(&stored, service), admitted(&stored)], [want_routes, want_admitted], "{edits:?}");
    }
}

#[test]
fn a_service_without_a_good_revision_gets_its_planned_objects_at_once() {
    let plan = plan(&[&web("ports: ['81:80']")]);
    let stored: Vec<Object> = plan.objects.into_iter().map(|planned| planned.object).collect();

    let (objects, _) = interim(&stored, &[&web("ports: ['81:90']")]);
    assert_eq!(routes(&objects, "service/web-published"), "81:90");
}

#[test]
fn an_alias_stays_with_its_old_service_until_the_new_one_is_up() {
    let alias = "networks: {default: {aliases: [shop]}}";
    let stored = released(&[&web(""), &format!("old: {{image: app, {alias}}}")], true);
    let has_alias = |objects: &[Object]| objects.iter().any(|object| objects::name(object) == "service/shop");
    assert!(has_alias(&stored));

    let (objects, hinders) = interim(&stored, &[&web(alias), "old: {image: app}"]);
    assert!(!has_alias(&objects) && hinders);
}

#[test]
fn a_removed_alias_resolves_until_the_rollout_has_succeeded() {
    let stored = released(&[&web("networks: {default: {aliases: [old.example]}}")], true);
    let (objects, _) = interim(&stored, &[&web("networks: {default: {aliases: [new.example]}}")]);

    let names = &named(&objects, "service/web").meta().annotations[SHORT_NAMES].clone();
    assert!(names.contains("old.example") && names.contains("new.example"), "{names}");
}

#[test]
fn old_pods_still_reach_the_internal_network_that_their_service_leaves() {
    let networks = "\nnetworks: {a: {internal: true}, b: {internal: true}}";
    let stored = released(&[&(web("networks: [a]") + networks)], true);

    for (now, want_peers) in [("networks: [a]", 1), ("networks: [b]", 2)] {
        let (objects, _) = interim(&stored, &[&(web(now) + networks)]);
        let rules = NetworkPolicy::of(&named(&objects, "networkpolicy/service-web")).spec.egress;
        assert_eq!(rules.iter().flat_map(|rule| &rule.to).count(), want_peers, "{now}");
    }
}

#[test]
fn kept_templates_get_no_port_names() {
    let port_count = |kept: &BTreeSet<String>| {
        let mut plan = plan(&[&web("ports: ['81:80', '82:80', '53:53/udp']")]);
        name_ports(&mut plan, kept);
        let pod = plan.objects.iter().find_map(|planned| templates::pod_of(&planned.object)).expect("a workload");
        pod.serving_ports().count()
    };

    assert_eq!(port_count(&BTreeSet::new()), 1);
    assert_eq!(port_count(&["web".to_owned()].into()), 0);
}

/// The services `api`, `db` and `web`, on the networks in the words of `networks`. Each letter is one, and `i` and `j`
/// are internal. A service with `-` does not exist.
fn on_networks(networks: &str) -> Vec<String> {
    let mut services = Vec::new();
    for (name, own) in ["api", "db", "web"].into_iter().zip(networks.split(' ')).filter(|(_, own)| *own != "-") {
        let own = Vec::from_iter(own.chars().map(String::from)).join(", ");
        services.push(format!("{name}: {{image: app, networks: [{own}]}}"));
    }

    services.push("\nnetworks: {a: {}, b: {}, i: {internal: true}, j: {internal: true}}".to_owned());
    services
}

fn released_on(networks: &str) -> Vec<Object> {
    let services = on_networks(networks);
    let services = Vec::from_iter(services.iter().map(String::as_str));
    let mut stored = released(&services, false);
    let origin = ObjectOrigin::of_project(&project(&services));

    stored.iter_mut().for_each(|object| origin.write(object.meta_mut().expect("metadata")));
    stored
}

fn bridges(stored: &[Object], networks: &str, named: &[String]) -> NetworkBridges {
    let services = on_networks(networks);
    let services = Vec::from_iter(services.iter().map(String::as_str));
    let plan = plan(&services);

    let choice = ServiceSelection::new(&plan, named, false);
    let changes = ProjectChanges::decide(&plan, &choice, &scope(&services, stored), false);
    NetworkBridges::decide(&plan, &changes, stored, &[]).expect("readable records")
}

/// Each service with those that its bridge admits. `>` means that it may call them too.
fn admitted_peers(bridges: &NetworkBridges) -> String {
    let mut words = Vec::new();
    for policy in &bridges.policies {
        let spec = &objects::json(policy)["spec"];
        let peers = &spec["ingress"][0]["from"][0]["podSelector"]["matchExpressions"][0]["values"];
        let peers: Vec<String> = serde_json::from_value(peers.clone()).expect("names");

        let service = spec["podSelector"]["matchLabels"][SERVICE_LABEL].as_str().expect("a service");
        let sign = if spec["egress"].is_null() { ":" } else { ">" };
        words.push(format!("{service}{sign}{}", peers.join(",")));
    }
    words.join(" ")
}

#[test]
fn only_services_that_were_connected_and_change_their_networks_get_a_bridge() {
    for (before, now, expected) in [
        ("a a a", "a a a", ""),
        ("a a a", "b b b", "api:db,web db:api,web web:api,db"),
        ("b a a", "b b b", "db:web web:db"),
        ("a a a", "a ab ab", ""),
        ("a a a", "a b ab", "db:web web:db"),
        ("a a a", "a a b", ""),
        ("- a a", "b b -", "db:web web:db"),
        ("- i ai", "- j aj", "db>web web:db"),
        ("- i i", "- a a", "db>web web>db"),
        ("- a a", "- i i", "db:web web:db"),
    ] {
        assert_eq!(admitted_peers(&bridges(&released_on(before), now, &[])), expected, "{before} to {now}");
    }

    let isolating = bridges(&released_on("- a a"), "- i i", &[]);
    assert_eq!(NetworkPolicy::of(&named(&isolating.interim, "networkpolicy/service-db")).spec.egress.len(), 2);
}

#[test]
fn a_bridge_has_the_names_and_lasts_until_both_services_have_changed() {
    let first = bridges(&released_on("- a a"), "- b b", &["db".to_owned()]);
    assert!(first.outlast_success);

    let planned = short_names(&named(&first.interim, "service/db")).expect("readable").expect("names").0;
    assert!(planned[&format!("{SERVICE_LABEL}=web")].contains("db"), "{planned:?}");
    assert!(first.name_patches["web"].to_string().contains(&format!("{SERVICE_LABEL}=db")));

    // Only the policies still tell that the two were connected.
    let stored = [released_on("- b a"), first.policies].concat();
    for networks in ["- b b", "- a a"] {
        let next = bridges(&stored, networks, &[]);
        assert_eq!((admitted_peers(&next).as_str(), next.outlast_success), ("db:web web:db", false), "{networks}");
    }
}
