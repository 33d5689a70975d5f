//! Tests how the gateway (the built-in ingress proxy) handles hosts, paths, default backends and classes. The first
//! tests cover the cases in Kubernetes' Ingress conformance suite, whose load balancing case is in `endpoints.rs`. A
//! *note* is a diagnostic about an Ingress.

use minipod_api_types::{Ingress as StoredIngress, ParsedContent};
use minipod_routing::class::{Classes, IS_DEFAULT};
use serde_json::json;

use crate::world::{NO_NOTES, World, backend, map, spec};

#[test]
fn exact_paths_and_prefixes_have_the_meaning_of_kubernetes() {
    let rules = [
        "exact/foo Exact foo",
        "prefix/foo Prefix foo",
        "prefix/aaa Prefix short",
        "prefix/aaa/bbb Prefix long",
        "mixed/foo Prefix prefix",
        "mixed/foo Exact exact",
        "slash/aaa/bbb/ Prefix prefix",
        "slash/foo/ Exact exact",
    ];
    let table = World::default().add("a/paths", &[], &spec(&rules)).table();
    table.expect(&[("exact/foo", "a/foo"), ("exact/foo/", "404"), ("exact/FOO", "404"), ("exact/bar", "404")]);
    table.expect(&[("prefix/foo", "a/foo"), ("prefix/foo/", "a/foo"), ("prefix/FOO", "404"), ("prefix/aaaccc", "404")]);
    table.expect(&[("prefix/aaa/bbb", "a/long"), ("prefix/aaa/bbb/ccc", "a/long"), ("prefix/aaa/ccc", "a/short")]);
    table.expect(&[("mixed/foo", "a/exact"), ("mixed/foo/", "a/prefix")]);
    table.expect(&[("slash/aaa/bbb", "a/prefix"), ("slash/aaa/bbb/", "a/prefix"), ("slash/foo", "404")]);
    assert_eq!(table.reasons("a/paths"), NO_NOTES);
}

#[test]
fn a_wildcard_stands_for_one_label() {
    let mut spec = spec(&["*.foo.example/ Prefix any", "foo.bar.example/ Prefix one", "own.foo.example/x Prefix own"]);
    spec["rules"][1]["http"]["paths"][0]["backend"]["service"]["port"] = json!({"name": "http"});
    let table = World::default().add("a/hosts", &[], &spec).table();
    table.expect(&[("foo.bar.example/", "a/one"), ("other.bar.example/", "404"), ("bar.foo.example/", "a/any")]);
    table.expect(&[("baz.bar.foo.example/", "404"), ("foo.example/", "404"), ("own.foo.example/x", "a/own")]);
    let forward = table.forward("foo.bar.example/");
    assert_eq!((forward.backend.as_str(), &forward.host), ("a/one:http", &None));
}

#[test]
fn a_default_backend_gets_the_requests_that_fit_no_rule() {
    let mut world = World::default();
    let table = world.add("a/default", &[], &json!({"defaultBackend": backend("all")})).table();
    table.expect(&[("my-host/", "a/all"), ("other/sub-path", "a/all"), ("/resource", "a/all")]);

    let mut with_own = spec(&["one.example/api Prefix api"]);
    with_own["defaultBackend"] = backend("own");
    world.add("a/one", &[], &with_own).add("a/two", &[], &spec(&["two.example/api Prefix api", "/open Prefix open"]));
    let table = world.add("b/three", &[], &spec(&["three.example/api Prefix api"])).table();
    table.expect(&[("one.example/api", "a/api"), ("one.example/x", "a/own"), ("two.example/x", "a/all")]);
    table.expect(&[("other/open", "a/open"), ("other/x", "a/all"), ("three.example/x", "404")]);
    assert!(table.decision.notes.values().all(Vec::is_empty), "{:?}", table.decision.notes);
}

#[test]
fn the_class_decides_whether_the_gateway_serves_an_ingress() {
    let ours = minipod_routing::CONTROLLER;
    let theirs = "example.org/other";
    let plain = map(&[]);
    let default = map(&[(IS_DEFAULT, "true")]);
    let mut classes = Classes::default();
    classes.add("nginx", &plain, ours);
    classes.add("other", &plain, theirs);
    let served = [Some("nginx"), Some("other"), Some("missing"), None].map(|class| classes.serves(class));
    assert_eq!(served, [true, false, false, false]);
    classes.add("minipod", &default, ours);
    assert!(classes.serves(None));
    classes.add("traefik", &default, theirs);
    assert!(!classes.serves(None) && classes.serves(Some("minipod")));

    let annotated = map(&[("kubernetes.io/ingress.class", "old")]);
    let class_of = |annotations: &std::collections::BTreeMap<String, String>, content: &str| {
        let meta = minipod_proto::v1::ObjectMeta { annotations: annotations.clone(), ..Default::default() };
        let ingress = ParsedContent::<StoredIngress>::of_json(serde_json::from_str(content).expect("JSON")).value;
        ingress.spec.class(&meta).map(str::to_owned)
    };
    assert_eq!(class_of(&annotated, "{}").as_deref(), Some("old"));
    assert_eq!(class_of(&annotated, r#"{"spec":{"ingressClassName":"new"}}"#).as_deref(), Some("new"));
    assert_eq!(class_of(&plain, r#"{"spec":null}"#), None);
}

#[test]
fn the_longer_path_wins_and_then_the_older_ingress() {
    let mut world = World::default();
    world.add("a/z-old", &[], &spec(&["h/ Prefix root", "h/same/ Prefix old"]));
    let table = world.add("a/a-new", &[], &spec(&["h/same Prefix new", "h/same/more Prefix more"])).table();
    table.expect(&[("h/x", "a/root"), ("h/same", "a/old"), ("h/same/more/x", "a/more")]);
    assert_eq!((table.reasons("a/z-old").len(), table.reasons("a/a-new")), (0, vec!["PathTaken".to_owned()]));
    assert!(!table.decision.backends.contains_key("a/new:80"));
}

#[test]
fn paths_of_the_type_implementation_specific_work_as_in_ingress_nginx() {
    let mut world = World::default();
    world.add("a/plain", &[], &spec(&["h/foo.v1 ImplementationSpecific plain", "h/ ImplementationSpecific root"]));
    world.add("a/regex", &[("use-regex", "true")], &spec(&["h/id/[0-9]+$ ImplementationSpecific id"]));
    world.add("a/strip", &[("rewrite-target", "/$2")], &spec(&["h/api(/|$)(.*) Prefix api"]));
    let table = world.add("a/whole", &[("rewrite-target", "/")], &spec(&["h/a.b Prefix whole"])).table();
    table.expect(&[("h/foo.v1bar", "a/plain"), ("h/fooxv1", "a/root"), ("h/FOO.v1", "a/root")]);
    table.expect(&[("h/ID/12", "a/id"), ("h/id/12x", "a/root"), ("h/apix", "a/root"), ("h/axb", "a/root")]);
    for (url, sent) in [("h/api", "/"), ("h/api/v1/x", "/v1/x"), ("h/a.b/c", "/"), ("h/id/1", "/id/1")] {
        assert_eq!(table.follow(url).expect("a route").1, sent, "{url}");
    }
}

#[test]
fn the_path_of_a_rule_gets_the_form_of_a_request() {
    let rules =
        ["h/bücher Prefix books", "h/%61dmin Exact admin", "h/a//b/../c ImplementationSpecific c", "h/5% Exact x"];
    let table = World::default().add("a/i", &[], &spec(&rules)).table();
    table.expect(&[("h/b%c3%bccher/1", "a/books"), ("h/admin", "a/admin"), ("h/a/c", "a/c")]);
    assert_eq!(table.reasons("a/i"), ["InvalidRule!"]);
}

#[test]
fn an_invalid_rule_of_a_protected_ingress_does_not_fall_to_an_open_one() {
    let rules = spec(&["h/admin/(?!public).* ImplementationSpecific web"]);
    let mut world = World::default();
    world.add("a/open", &[], &spec(&["h/ Prefix web"]));
    let table = world.add("a/admin", &[("use-regex", "true")], &rules).table();
    table.expect(&[("h/admin/users", "a/web")]);
    assert!(table.messages("a/admin").contains("look-around"), "{}", table.messages("a/admin"));
    let guarded = [("use-regex", "true"), ("whitelist-source-range", "192.0.2.0/24")];
    world.add("a/admin", &guarded, &rules).table().expect(&[("h/admin/users", "503"), ("h/shop", "a/web")]);
}

#[test]
fn objects_that_no_validation_has_seen_get_notes() {
    let resource = json!({"resource": {"kind": "Bucket", "name": "b"}});
    for (spec, reason) in [
        (spec(&["Shop\nx/ Prefix web"]), "InvalidRule!"),
        (spec(&["h/ Prefix other/web"]), "InvalidBackend!"),
        (json!({"rules": 5}), "InvalidRule!"),
        (json!({"defaultBackend": resource, "tls": null}), "InvalidBackend!"),
    ] {
        let table = World::default().add("a/i", &[], &spec).table();
        assert_eq!(table.reasons("a/i"), [reason], "{spec}");
        assert!(table.decision.backends.is_empty() && !table.messages("a/i").contains('\n'), "{spec}");
    }

    assert!(World::default().table().rows.is_empty());
}

#[test]
fn a_namespace_above_a_limit_harms_only_itself() {
    let many = |pattern: &dyn Fn(usize) -> String, count: usize| {
        let rules: Vec<String> = (0..count).map(pattern).collect();
        spec(&rules.iter().map(String::as_str).collect::<Vec<_>>())
    };
    let mut world = World::default();
    world.add("a/first", &[], &many(&|n| format!("h/first/{n} Prefix web"), 3_000));
    world.add("a/second", &[], &many(&|n| format!("h/second/{n} Prefix web"), 3_000));
    world.add("b/patterns", &[], &many(&|n| format!("p/{n} ImplementationSpecific web"), 1_001));
    let table = world.add("b/small", &[], &spec(&["p/ Prefix small"])).table();
    table.expect(&[("h/first/2999", "a/web"), ("h/second/0", "404"), ("p/7", "b/small")]);
    assert!(table.messages("a/second").contains("2 MiB") && table.messages("b/patterns").contains("1000 patterns"));
    assert!(table.decision.rows["site/h"].len() < 2 << 20);

    // Each route repeats the ranges. The paths of this Ingress must not fall through to the open one.
    let ranges = "192.0.2.0/24,".repeat(10_000);
    world.add("b/guarded", &[("whitelist-source-range", &ranges)], &many(&|n| format!("p/in/{n} Prefix web"), 100));
    let table = world
        .add("b/wide", &[("denylist-source-range", &ranges)], &many(&|n| format!("w{n}/ Prefix web"), 100))
        .table();
    table.expect(&[("p/in/1", "503"), ("w1/", "503"), ("h/first/1", "a/web")]);
    assert!(table.messages("b/wide").contains("8 MiB"), "{}", table.messages("b/wide"));
}
