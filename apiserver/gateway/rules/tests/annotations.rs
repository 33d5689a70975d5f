//! Tests the ingress-nginx annotations, except those for authentication. A route's `guards` are its access rules, and a
//! *note* is a diagnostic about an Ingress.

use minipod_routing::{
    route::{Canary, Forward, Protocol, RateLimit, RequestPart, StickyCookie},
    table::Range,
};
use serde_json::{Value as Json, json};

use crate::world::{NO_NOTES, World, shop_with, spec};

const SHOP: &str = "shop.example/";

fn range(text: &str) -> Range {
    Range::try_from(text.to_owned()).expect("a range")
}

#[test]
fn the_options_of_a_backend_reach_its_route() {
    assert_eq!(*shop_with(&[]).forward(SHOP), Forward { backend: "a/web:80".into(), ..Forward::default() });
    let table = shop_with(&[
        ("proxy-body-size", "8m"),
        ("proxy-connect-timeout", "3"),
        ("proxy-read-timeout", "3600s"),
        ("proxy-send-timeout", " 60\n"),
        ("backend-protocol", "grpcs"),
        ("upstream-vhost", "inner.example:8080"),
        ("affinity", "cookie"),
        ("session-cookie-name", "route"),
        ("session-cookie-expires", "172800"),
        ("session-cookie-samesite", "lax"),
    ]);

    let sticky = StickyCookie {
        name: "route".into(),
        path: "/".into(),
        max_age_s: Some(172_800),
        same_site: Some("Lax".into()),
    };
    let want = Forward {
        backend: "a/web:80".into(),
        protocol: Protocol::H2,
        host: Some("inner.example:8080".into()),
        max_body_bytes: Some(8 << 20),
        connect_timeout_ms: Some(3_000),
        read_timeout_ms: Some(3_600_000),
        send_timeout_ms: Some(60_000),
        sticky: Some(sticky),
        ..Forward::default()
    };
    assert_eq!((table.forward(SHOP), table.reasons("a/shop").len()), (&want, 0));
    assert_eq!(shop_with(&[("proxy-body-size", "0")]).forward(SHOP).max_body_bytes, None);
}

#[test]
fn the_port_of_the_service_can_ask_for_http_2() {
    let mut world = World::default();
    let service = json!({"spec": {"ports": [{"port": 80, "appProtocol": "kubernetes.io/h2c"}]}});
    world.stored.services.insert("a/web".into(), service);
    world.add("a/plain", &[], &spec(&["h/ Prefix web"]));
    let table = world.add("a/stated", &[("backend-protocol", "HTTP")], &spec(&["h/x Prefix web"])).table();
    assert_eq!([table.forward("h/").protocol, table.forward("h/x").protocol], [Protocol::H2c, Protocol::Http]);
}

#[test]
fn redirects_need_no_backend() {
    let url = "https://www.example$request_uri";
    let table = shop_with(&[("permanent-redirect", url), ("permanent-redirect-code", "308")]);
    assert_eq!((table.answer(SHOP), table.decision.backends.len()), (format!("308 {url}"), 0));
    shop_with(&[("permanent-redirect", url), ("temporal-redirect", "/soon")]).expect(&[(SHOP, "302 /soon")]);
    shop_with(&[("app-root", "/bücher")]).expect(&[(SHOP, "302 /b%C3%BCcher"), ("shop.example/x", "a/web")]);
}

#[test]
fn the_hosts_of_spec_tls_redirect_to_https() {
    let mut secure = spec(&["h/ Prefix web", "plain/ Prefix web"]);
    secure["tls"] = json!([{"hosts": ["h"]}]);
    let mut world = World::default();
    world.add("a/secure", &[], &secure);
    world.add("a/more", &[], &spec(&["h/more Prefix web", "h/.well-known/acme-challenge/t Exact solver"]));
    world.add("a/off", &[("ssl-redirect", "false")], &spec(&["h/off Prefix web"]));
    let table = world.add("a/forced", &[("force-ssl-redirect", "true")], &spec(&["plain/forced Prefix web"])).table();
    let urls = ["h/", "h/more", "plain/forced", "plain/", "h/off", "h/.well-known/acme-challenge/t"];
    assert_eq!(urls.map(|url| table.route(url).needs_https), [true, true, true, false, false, false]);
}

#[test]
fn source_ranges_and_rates_become_access_rules() {
    let table = shop_with(&[
        ("whitelist-source-range", "192.0.2.0/24, 2001:db8::/32,\n198.51.100.7"),
        ("denylist-source-range", "192.0.2.9"),
        ("limit-rps", "10"),
        ("limit-burst-multiplier", "2"),
        ("limit-whitelist", "10.0.0.0/8"),
    ]);
    let guards = &table.route(SHOP).guards;
    assert_eq!(guards.allowed, ["192.0.2.0/24", "2001:db8::/32", "198.51.100.7/32"].map(range));
    assert_eq!(guards.denied, [range("192.0.2.9")]);
    assert_eq!(guards.rate, Some(RateLimit { per_minute: 600, burst: 20, exempt: vec![range("10.0.0.0/8")] }));

    let table = shop_with(&[("limit-rps", "10"), ("limit-rpm", "30")]);
    assert_eq!(table.route(SHOP).guards.rate, Some(RateLimit { per_minute: 30, burst: 150, exempt: Vec::new() }));
}

#[test]
fn cors_lets_in_only_the_origins_that_are_meant() {
    let cors = |origins: Option<&str>| {
        let annotations: Vec<_> = origins.map(|it| ("cors-allow-origin", it)).into_iter().collect();
        let table =
            shop_with(&[&annotations[..], &[("enable-cors", "true"), ("cors-allow-methods", "GET,PUT")]].concat());
        let cors = table.route(SHOP).cors.clone().expect("CORS");
        assert_eq!(cors.methods, "GET, PUT");
        (cors.origins.join(" "), cors.allows_credentials)
    };
    assert_eq!(cors(None), ("*".into(), false));
    assert_eq!(
        cors(Some("https://A.example/, http://*.b.example:81")),
        ("https://a.example http://*.b.example:81".into(), true)
    );
    assert_eq!(cors(Some("$http_origin")).0, "");
    assert_eq!(shop_with(&[("cors-allow-origin", "*")]).route(SHOP).cors, None);
}

#[test]
fn an_unsupported_access_rule_disables_the_ingress() {
    for annotation in [
        ("configuration-snippet", "deny all;"),
        ("server-snippet", "x"),
        ("auth-tls-secret", "a/ca"),
        ("auth-method", "POST"),
        ("auth-type", "digest"),
        ("auth-secret", "users"),
        ("auth-signin", "https://login.example/"),
        ("satisfy", "one"),
        ("enable-modsecurity", "true"),
        ("ssl-passthrough", "yes"),
        ("proxy-ssl-verify", "on"),
        ("whitelist-source-range", ""),
        ("whitelist-source-range", "192.0.2.0/33"),
        ("white-list-source-ranges", "192.0.2.0/24"),
        ("denylist-source-range", "office"),
        ("limit-rps", "many"),
        ("rewrite-target", "/x?"),
        ("rewrite-target", "/$uri"),
        ("permanent-redirect", "https://a.example/\r\nSet-Cookie: a=b"),
        ("permanent-redirect", "https://$hostname/"),
        ("upstream-vhost", "a b"),
        ("backend-protocol", "FCGI"),
        ("traefik.ingress.kubernetes.io/router.middlewares", "a-auth@kubernetescrd"),
        ("ingress.kubernetes.io/auth-type", "basic"),
        ("nginx.org/basic-auth-secret", "users"),
        ("haproxy.org/allow-list", "192.0.2.0/24"),
        ("konghq.com/plugins", "key-auth"),
        ("traefik.ingress.kubernetes.io/router.entrypoints", "lan"),
        ("alb.ingress.kubernetes.io/scheme", "internal"),
        ("haproxy.org/rate-limit-requests", "5"),
        ("custom-headers", "b/theirs"),
        ("limit-connections", "few"),
        ("server-snippets", "deny all;"),
    ] {
        let table = shop_with(&[annotation]);
        assert_eq!((table.answer(SHOP).as_str(), table.decision.backends.len()), ("503", 0), "{annotation:?}");
        let messages = table.messages("a/shop");
        assert!(messages.contains(annotation.0) && messages.contains("503") && !messages.contains('\r'), "{messages}");
    }
}

#[test]
fn another_annotation_gets_a_note_and_the_route_works() {
    for (annotation, reasons) in [
        (("proxy-buffer-size", "16k"), &["NeedlessAnnotation"][..]),
        (("server-snippets", "location / { proxy_http_version 1.1; }"), &["NeedlessAnnotation"]),
        (("custom-http-errors", "404"), &["UnknownAnnotation"]),
        (("haproxy.org/path-rewrite", "/"), &["UnknownAnnotation"]),
        (("traefik.ingress.kubernetes.io/router.priority", "5"), &["UnknownAnnotation"]),
        (("minipod.dev/response-headers", "no colon"), &["InvalidAnnotation"]),
        (("enable-modsecurity", "false"), &["UnknownAnnotation"]),
        (("proxy-body-size", "8 MB"), &["InvalidAnnotation"]),
        (("proxy-read-timeout", "0"), &["InvalidAnnotation"]),
        (("app-root", "//other.example"), &["InvalidAnnotation"]),
        (("session-cookie-name", "a;b"), &["InvalidAnnotation"]),
        (("satisfy", "all"), &[]),
        (("cert-manager.io/cluster-issuer", "acme"), &[]),
        (("example.org/author", "team a"), &[]),
        (("traefik.ingress.kubernetes.io/router.entrypoints", "web"), &[]),
    ] {
        let table = shop_with(&[annotation]);
        table.expect(&[(SHOP, "a/web")]);
        assert_eq!(table.reasons("a/shop"), reasons, "{annotation:?}");
        assert_eq!(table.messages("a/shop").contains(annotation.0), !reasons.is_empty(), "{annotation:?}");
    }
}

#[test]
fn a_canary_joins_the_route_of_its_own_namespace() {
    let canary =
        [("canary", "true"), ("canary-weight", "20"), ("canary-by-header", "X-New"), ("canary-by-cookie", "new")];
    let mut world = World::default();
    world.add("b/canary", &canary, &spec(&["h/ Prefix thief"])).add("a/canary", &canary, &spec(&["h/ Prefix next"]));
    assert!(world.table().rows.is_empty() && world.records.is_empty());
    let table = world.add("a/main", &[("limit-rps", "5")], &spec(&["h/ Prefix web"])).table();
    let want = Canary {
        source: "a/canary".into(),
        backend: "a/next:80".into(),
        header: Some("X-New".into()),
        header_value: None,
        cookie: Some("new".into()),
        weight: 20,
        total: 100,
    };
    assert_eq!((table.answer("h/").as_str(), &table.forward("h/").canary), ("a/web", &Some(want)));
    assert_eq!(table.reasons("a/canary"), NO_NOTES);
    assert_eq!(table.reasons("b/canary"), ["CanaryUnused!"]);
    assert_eq!(table.decision.served.iter().collect::<Vec<_>>(), ["a/canary", "a/main"]);

    for (annotation, path, reason) in [
        (("whitelist-source-range", "192.0.2.1"), "h/", "CanaryUnused!"),
        (("configuration-snippet", "x"), "h/", "UnknownGuard!"),
        (("canary", "yes"), "h/", "InvalidAnnotation!"),
        (("canary-weight", "1"), "h/other", "CanaryUnused!"),
    ] {
        let annotations = [&canary[..], &[annotation]].concat();
        let table = world.add("a/canary", &annotations, &spec(&[&format!("{path} Prefix next")])).table();
        assert_eq!((table.answer(path).as_str(), &table.forward(path).canary), ("a/web", &None), "{annotation:?}");
        assert_eq!(table.reasons("a/canary"), [reason]);
    }
}

#[test]
fn no_value_brings_a_control_character_into_a_row_or_a_note() {
    fn is_ascii_text(json: &Json) -> bool {
        match json {
            Json::String(text) => text.bytes().all(|byte| matches!(byte, b' '..=b'~')),
            Json::Array(items) => items.iter().all(is_ascii_text),
            Json::Object(fields) => fields.values().all(is_ascii_text),
            _ => true,
        }
    }

    let names = "rewrite-target app-root permanent-redirect upstream-vhost proxy-body-size session-cookie-name \
                 session-cookie-path cors-allow-origin cors-allow-headers cors-expose-headers auth-url auth-signin \
                 x-forwarded-prefix auth-request-redirect auth-signin-redirect-param minipod.dev/response-headers \
                 auth-response-headers auth-realm canary-by-header canary-by-header-value canary-by-cookie";
    let names: Vec<&str> = names.split(' ').collect();
    let fragments =
        ["https://", "/", "a", "a", "1", "$host", "$1", "$", "\r\n", "\0", "\u{1b}", " ", "\"", "ä", ",", "?", ":"];
    let mut random = fastrand::Rng::with_seed(1);
    let mut accepted = 0;

    for _ in 0..3_000 {
        let value: String = (0..random.usize(1..5)).map(|_| fragments[random.usize(..fragments.len())]).collect();
        let chosen = (names[random.usize(..names.len())], value.as_str());
        let mut world = World::default();
        world.stored.secrets.insert("a/users".into(), crate::authentication::users());
        let on = [("affinity", "cookie"), ("enable-cors", "true"), ("auth-type", "basic"), ("auth-secret", "users")];
        let annotations = [&on[..], &[("auth-url", "http://auth.a.svc/"), chosen]].concat();
        world.add("a/canary", &[&annotations[..], &[("canary", "true")]].concat(), &spec(&["h/ Prefix next"]));

        let table = world.add("a/main", &annotations, &spec(&["h/ Prefix web"])).table();
        assert!(is_ascii_text(&json!(table.site("h").expect("a site"))), "{chosen:?}");
        assert!(table.decision.notes.values().flatten().all(|it| !it.message.contains(char::is_control)), "{chosen:?}");
        accepted += usize::from(table.reasons("a/main").is_empty());
    }

    assert!(accepted > 200, "{accepted}");
}

#[test]
fn a_hash_is_made_of_known_variables() {
    let table = shop_with(&[("upstream-hash-by", "$binary_remote_addr-${arg_Doc}x$http_x_team$cookie_id")]);
    let want = [
        RequestPart::Variable("$remote_addr".into()),
        RequestPart::Parameter("Doc".into()),
        RequestPart::Header("x-team".into()),
        RequestPart::Cookie("id".into()),
    ];
    assert_eq!(table.forward(SHOP).hash_by, want);

    for text in ["uri", "$", "$arg_", "$uri$other", &"$uri".repeat(9)] {
        let table = shop_with(&[("upstream-hash-by", text)]);
        assert!(table.forward(SHOP).hash_by.is_empty() && table.messages("a/shop").contains("$arg_NAME"), "{text}");
    }
}
