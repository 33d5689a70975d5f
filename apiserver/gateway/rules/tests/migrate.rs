//! Tests the migration of Ingresses without a marker, by the routing table that it leads to.

use minipod_apiserver_gateway_rules::{
    ingress::Ingress,
    migrate::{BLOCKS_HOSTS, BLOCKS_INGRESS, MigratedIngress, migrate_ingresses},
};
use minipod_proto::{Kind, v1::Object};
use minipod_routing::class::Classes;
use serde_json::{Value as Json, json};

use crate::world::{PREFIX, Pairs, Table, World, backend, map, shop_with, spec};

const LOGIN: (&str, &str) = ("auth-url", "http://door.a.svc/");
const OFFICE: (&str, &str) = ("allowlist-source-range", "192.0.2.0/24");
const MARKER: (&str, &str) = ("minipod.dev/enforced", "true");
const ENTRY_POINTS: &str = "traefik.ingress.kubernetes.io/router.entrypoints";

/// An Ingress in the namespace `a`. Without timestamps, the first name is the oldest.
fn ingress(name: &str, annotations: Pairs<'_>, spec: &Json) -> Object {
    let prefixed = |name: &str| if name.contains('/') { name.to_owned() } else { format!("{PREFIX}{name}") };
    let annotations: serde_json::Map<_, _> =
        annotations.iter().map(|(name, value)| (prefixed(name), json!(value))).collect();
    let metadata = json!({"namespace": "a", "name": name, "annotations": annotations});
    let mut spec = spec.clone();
    spec["ingressClassName"] = minipod_routing::CLASS.into();
    Object::from_json(Kind::Ingress, json!({"kind": "Ingress", "metadata": metadata, "spec": spec}))
        .expect("an Ingress")
}

fn shop(annotations: Pairs<'_>) -> Object {
    ingress("shop", annotations, &spec(&["shop.example/ Prefix web"]))
}

/// The changes, and the table after them. Also checks that a second run changes nothing.
fn migrate(mut objects: Vec<Object>) -> (Vec<MigratedIngress>, Table) {
    let changes = migrate_ingresses(&objects.iter().collect::<Vec<_>>());
    for object in &mut objects {
        match changes.iter().find(|change| change.ingress.meta().name == object.meta().name) {
            Some(change) => *object = change.ingress.clone(),
            None => object.meta_mut().expect("metadata").annotations.extend(map(&[MARKER])),
        }
    }
    assert_eq!(migrate_ingresses(&objects.iter().collect::<Vec<_>>()), []);

    let mut world = World::default();
    world.settings = map(&[("login-servers", "login/door")]);
    world.ingresses = objects.iter().map(|object| Ingress::of(object, &Classes::default())).collect();
    (changes, world.table())
}

fn blocks(changes: &[MigratedIngress]) -> Vec<&str> {
    changes.iter().filter_map(|change| Some(change.block.as_ref()?.annotation)).collect()
}

#[test]
fn an_annotation_that_had_no_effect_is_set_aside() {
    for annotation in [
        ("server-alias", "second"),
        ("from-to-www-redirect", "true"),
        ("upstream-hash-by", "$uri"),
        ("x-forwarded-prefix", "/a"),
        ("custom-headers", "missing"),
        ("minipod.dev/response-headers", "A: b"),
    ] {
        let (changes, table) = migrate(vec![shop(&[LOGIN, annotation])]);

        assert!(changes[0].set_aside[0].ends_with(annotation.0), "{changes:?}");
        assert!(table.rows == shop_with(&[LOGIN]).rows, "{annotation:?}");
        assert!(table.rows != shop_with(&[LOGIN, annotation]).rows, "{annotation:?}");
    }
}

#[test]
fn an_access_rule_takes_effect() {
    for annotation in [OFFICE, ("limit-connections", "1"), (ENTRY_POINTS, "websecure"), (ENTRY_POINTS, "lan")] {
        let (changes, table) = migrate(vec![shop(&[annotation])]);

        assert_eq!(changes, []);
        assert!(table.rows != shop_with(&[]).rows, "{annotation:?}");
    }
}

#[test]
fn an_ingress_that_was_refused_stays_closed() {
    for annotation in [
        ("auth-method", "HEAD"),
        ("auth-signin", "/login?rm=$request_method"),
        ("auth-url", "http://door.login.svc/"),
        ("satisfy", "any"),
        ("configuration-snippet", "add_header A b;"),
        ("ssl-passthrough", "true"),
        ("rewrite-target", "/a?b"),
        ("haproxy.org/auth-url", LOGIN.1),
    ] {
        let (changes, table) = migrate(vec![shop(&[LOGIN, annotation])]);

        assert_eq!(blocks(&changes), [BLOCKS_INGRESS], "{annotation:?}");
        table.expect(&[("shop.example/", "503")]);
        assert!(table.messages("a/shop").contains("and then remove it"), "{annotation:?}");
    }
}

#[test]
fn marked_ingresses_and_those_of_other_controllers_stay_as_they_are() {
    let annotations = [("server-alias", "second"), ("satisfy", "any")];
    let marked = shop(&[&annotations[..], &[MARKER]].concat());
    let mut foreign = shop(&annotations).to_json();
    foreign["spec"]["ingressClassName"] = "nginx".into();
    let foreign = Object::from_json(Kind::Ingress, foreign).expect("an Ingress");

    assert_eq!(migrate_ingresses(&[&marked]), []);
    assert_eq!(migrate_ingresses(&[&foreign]), []);
}

#[test]
fn a_rewrite_that_hid_the_paths_of_its_backend_blocks_the_host() {
    for (rules, target, response) in [
        (spec(&["h/status Prefix web"]), "/status", "503"),
        (json!({"defaultBackend": backend("web")}), "/closed.html", "503"),
        (spec(&["h/ Prefix web"]), "/", "a/web"),
        (spec(&["h/status/(.*) Prefix web"]), "/$1", "a/web"),
    ] {
        let (_, table) = migrate(vec![ingress("i", &[("rewrite-target", target)], &rules)]);
        table.expect(&[("h/status/keys", response)]);
    }
}

#[test]
fn a_host_is_blocked_if_its_patterns_would_match_other_requests() {
    let rewrite: Pairs<'_> = &[("rewrite-target", "/$1")];
    let limit: Pairs<'_> = &[("limit-rps", "5")];
    let cases: [(Pairs<'_>, &str, Pairs<'_>, &str, bool); 7] = [
        (rewrite, "h/(.*) Prefix web", &[], "h/(help|faq) Prefix docs", true),
        (rewrite, "h/(.*) Prefix web", &[], "h/docs Prefix docs", true),
        (rewrite, "h/app/(.*) Prefix web", limit, "h/hook Exact hook", true),
        (&[OFFICE, ("use-regex", "true")], "h/ Prefix web", limit, "h/api Prefix api", true),
        (rewrite, "h/app/(.*) Prefix web", &[], "h/docs Prefix docs", false),
        (rewrite, "h/app/(.*) Prefix web", &[OFFICE], "h/admin Prefix admin", false),
        (&[OFFICE], "h/ Prefix web", limit, "h/api Prefix api", false),
    ];

    for (first_annotations, first_rule, annotations, rule, is_blocked) in cases {
        let (changes, table) = migrate(vec![
            ingress("first", first_annotations, &spec(&[first_rule])),
            ingress("second", annotations, &spec(&[rule])),
            ingress("third", &[MARKER], &spec(&["h/marked Exact other"])),
        ]);

        assert_eq!(blocks(&changes).first(), is_blocked.then_some(&BLOCKS_HOSTS), "{rule}");
        table.expect(&[("h/marked", if is_blocked { "503" } else { "a/other" })]);
    }
}
