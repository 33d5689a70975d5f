//! Tests the options that apply to a whole site (virtual host), and internal IngressClasses (those with their own
//! addresses).

use minipod_routing::route::{Action, Protocol};
use serde_json::json;

use crate::world::{NO_NOTES, World, map, shop_with, spec};

const ENTRY_POINTS: &str = "traefik.ingress.kubernetes.io/router.entrypoints";

#[test]
fn other_controllers_can_ask_for_only_https() {
    for (annotation, want) in [
        ((ENTRY_POINTS, "websecure"), true),
        ((ENTRY_POINTS, "web, websecure"), false),
        (("traefik.ingress.kubernetes.io/router.tls", "true"), true),
        (("kubernetes.io/ingress.allow-http", "false"), true),
        (("haproxy.org/ssl-redirect", "true"), true),
    ] {
        let table = shop_with(&[annotation]);
        assert_eq!(
            (table.route("shop.example/").needs_https, table.reasons("a/shop").len()),
            (want, 0),
            "{annotation:?}"
        );
    }
}

#[test]
fn an_alias_has_all_routes_of_its_host_and_needs_its_own_record() {
    let mut world = World::default();
    world.add("b/first", &[], &spec(&["theirs/ Prefix web"]));
    world.add("a/admin", &[("limit-connections", "5")], &spec(&["h/admin Prefix admin", "own/ Prefix own"]));
    let annotations = [("server-alias", "second, theirs,own"), ("from-to-www-redirect", "true")];
    let table = world.add("a/main", &annotations, &spec(&["h/ Prefix web", "www.x/ Prefix web"])).table();
    table.expect(&[("second/", "a/web"), ("theirs/", "b/web"), ("own/", "a/own")]);
    table.expect(&[("www.h/a", "308 $scheme://h$request_uri"), ("x/", "308 $scheme://www.x$request_uri")]);
    assert_eq!(table.route("second/admin").guards.connections.as_ref().map(|it| it.limit), Some(5));
    assert_eq!(table.reasons("a/main"), ["HostTaken!"]);
    assert!(table.decision.uncertified_hosts.contains_key("www.h"));
}

#[test]
fn tls_passes_through_only_if_that_drops_no_access_rule() {
    let mut world = World::default();
    let table = world.add("a/i", &[("ssl-passthrough", "true")], &spec(&["h/ Prefix web"])).table();
    assert_eq!(table.site("h").expect("a site").passthrough.as_deref(), Some(table.route("h/")));
    assert_eq!((table.forward("h/").protocol, table.decision.uncertified_hosts.len()), (Protocol::Https, 0));
    let table =
        world.add("a/admin", &[("allowlist-source-range", "192.0.2.1")], &spec(&["h/admin Prefix web"])).table();
    assert_eq!(table.site("h").and_then(|it| it.passthrough.clone()).expect("a route").action, Action::Refuse);
    assert_eq!(table.reasons("a/i"), ["InvalidGuard!"]);
}

#[test]
fn an_internal_rule_comes_before_a_public_one_with_its_path() {
    let addresses = vec!["192.0.2.7".parse().expect("an address")];
    let mut world = World::default();
    world.add("a/public", &[], &spec(&["h/ Prefix web"])).add("a/lan", &[], &spec(&["h/ Prefix inner"]));
    world.ingresses[1].make_internal("lan", addresses.clone());
    let table = world.table();
    let routes = table.site("h").expect("a site").routes.iter().map(|it| (&*it.source, it.guards.addresses.as_ref()));
    assert_eq!(routes.collect::<Vec<_>>(), [("a/lan", Some(&addresses)), ("a/public", None)]);
    assert_eq!(table.reasons("a/public"), NO_NOTES);

    world.add("a/public", &[], &spec(&["h/a Prefix web"])).add(
        "a/lan",
        &[],
        &spec(&["h/a ImplementationSpecific web"]),
    );
    world.ingresses[1].make_internal("lan", addresses);
    assert_eq!(world.table().reasons("a/public"), ["PathTaken!"]);
}

#[test]
fn the_setting_gives_hsts_to_the_hosts_that_ask_for_https() {
    let mut rules = spec(&["h/ Prefix web", "plain/ Prefix web"]);
    rules["tls"] = json!([{"hosts": ["h"]}]);
    for (setting, want) in [("", None), ("yes", None), ("max-age=5; preload", Some("max-age=5; preload".to_owned()))] {
        let mut world = World::default();
        (world.settings, world.has_hsts_default) = (map(&[("hsts", setting)]), true);
        let table = world.add("a/i", &[], &rules).table();
        assert_eq!(["h", "plain"].map(|host| table.site(host).expect("a site").hsts.clone()), [want, None]);
    }
}

#[test]
fn the_requests_for_an_alias_never_fall_to_a_site_without_its_access_rule() {
    let mut world = World::default();
    let names: Vec<String> = (10..99).map(|number| format!("n{number}")).collect();
    let ranges = ["192.0.2.1"; 8_000].join(",");
    let annotations = [("server-alias", &*names.join(",")), ("allowlist-source-range", &*ranges)];
    world.add("a/main", &annotations, &spec(&["h/ Prefix web"])).add("a/all", &[], &spec(&["/ Prefix open"]));
    let table = world.add("a/canary", &[("canary", "true")], &spec(&["n10/ Prefix next"])).table();
    // The last name exceeds the namespace's limit.
    table.expect(&[("n10/", "a/web"), ("n98/", "404"), ("other/", "a/open")]);

    // Now the Ingress itself exceeds a limit.
    let rules: Vec<String> = names.iter().map(|name| format!("h/{name} Prefix web")).collect();
    world.remove("a/main").add("a/main", &annotations, &spec(&rules.iter().map(String::as_str).collect::<Vec<_>>()));
    world.table().expect(&[("h/n10", "503"), ("n10/n10", "503"), ("n98/n10", "503"), ("other/", "a/open")]);
}

#[test]
fn the_path_of_a_missing_class_does_not_fall_to_a_shorter_one() {
    let mut world = World::default();
    world.add("a/lan", &[], &spec(&["h/admin Prefix web", "h/copy Prefix web", "alone/a Prefix web"]));
    world.add("b/other", &[], &spec(&["h/cart Prefix web"]));
    world.orphans = world.ingresses.drain(..).map(|it| it.into_orphan("lan")).collect();
    let table = world.add("a/public", &[], &spec(&["h/ Prefix web", "h/copy Prefix web"])).table();
    assert_eq!(table.route("h/admin/users").guards.addresses, Some(Vec::new()));
    table.expect(&[("h/", "a/web"), ("h/copy", "a/web"), ("h/cart", "a/web"), ("alone/a", "404")]);
    assert_eq!(table.reasons("a/public"), ["ClassMissing"]);
}
