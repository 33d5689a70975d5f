//! Tests header annotations, and the ingress-nginx snippets that the built-in ingress proxy supports.

use minipod_routing::route::HeaderEdit::{Add, Remove, Set};

use crate::world::{NO_NOTES, World, map, shop_with, spec};

#[test]
fn headers_come_from_snippets_an_annotation_and_a_config_map() {
    let snippet = "# for browsers\r\nadd_header A \"1; it's\" always;more_set_headers 'B: $req_id' 'C:';\n\
                   proxy_hide_header A; proxy_set_header Upgrade $http_upgrade; proxy_set_header Origin '';\n\
                   proxy_set_header To $service_name.$namespace:$service_port;";
    let annotations = [
        ("configuration-snippet", snippet),
        ("minipod.dev/response-headers", "D: 5$\r\n\n"),
        ("custom-headers", "a/more"),
    ];

    let mut world = World::default();
    world.add("a/host", &[("server-snippet", "more_clear_headers Server;")], &spec(&["h/x Prefix web"]));
    assert_eq!(world.add("a/i", &annotations, &spec(&["h/ Prefix web"])).table().reasons("a/i"), ["HeadersMissing!"]);

    world.stored.config_maps.insert("a/more".into(), map(&[("E", "6\n")]));
    let headers = world.table().route("h/").headers.clone().expect("headers");
    let set = |name: &str, value: &str| Set(name.into(), value.into());
    assert_eq!(headers.request, [Remove("origin".into()), set("to", "web.a:80")]);

    let [server, a, c] = ["server", "a", "c"].map(|name| Remove(name.into()));
    let added = Add("a".into(), "1; it's".into());
    assert_eq!(
        headers.answer,
        [server, a, added, set("b", "$req_id"), c, set("d", "5${literal_dollar}"), set("e", "6")]
    );
}

#[test]
fn a_server_snippet_denies_redirects_and_rewrites_paths() {
    let snippet = r"location ~ ^/(?:keys|old)/ { deny all; }
        location ~* \.bak$ { return 404; }
        location = /old/cards { return 301 $scheme://$host/cards; }
        location = /icon.png { allow all; access_log off; }
        rewrite ^/who /index?page=who last;
        rewrite ^/short /admin/users;
        rewrite ^(/ui)$ $1/ permanent;";

    let mut world = World::default();
    world.add("a/admin", &[("allowlist-source-range", "192.0.2.1")], &spec(&["h/admin Prefix admin"]));
    let table = world.add("a/i", &[("server-snippet", snippet)], &spec(&["h/ Prefix web"])).table();
    assert_eq!(table.reasons("a/i"), NO_NOTES);

    table.expect(&[("h/keys/1", "403"), ("h/x/keys/", "a/web"), ("h/admin/a.BAK", "404"), ("h/icon.png", "a/web")]);
    table.expect(&[("h/old/cards", "301 $scheme://$host/cards"), ("h/ui", "301 /ui/$is_args$args")]);
    assert_eq!(table.follow("h/who").expect("a route").1, "/index?page=who");
    assert_eq!((table.answer("h/short").as_str(), table.route("h/short").guards.allowed.len()), ("a/admin", 1));
}

#[test]
fn each_other_directive_stops_the_ingress_and_is_named() {
    for (snippet, part) in [
        ("add_header A b; if ($x) { return 403; }", "if ($x)"),
        ("add_header A b\ndeny all;", "deny all"),
        ("add_header A \"b;", "its end"),
        ("add_header A $ssl_client_cert;", "no other variables"),
        ("more_set_headers -s 404 'A: b';", "without options"),
        ("more_set_headers 'Content-Length: 1';", "Content-Length"),
        ("location /a { allow 192.0.2.1; deny all; }", "an Ingress for this path"),
        ("location ~ /(?!a) { deny all; }", "look-around"),
        ("rewrite ^/a/(.*) /$1;", "rewrite-target"),
    ] {
        let table = shop_with(&[("server-snippet", snippet)]);
        table.expect(&[("shop.example/", "503")]);
        assert!(table.messages("a/shop").contains(part), "{}", table.messages("a/shop"));
    }
}

#[test]
fn no_text_around_an_access_rule_hides_it() {
    let fragments =
        ["add_header A b;", "gzip on;", "add_header A '#;';", "# '\n", " ", "\r\n", ";", "{", "}", "\\", "ä", "\0"];
    let mut random = fastrand::Rng::with_seed(1);
    let mut served = 0;
    for _ in 0..1_000 {
        let mut text =
            || (0..random.usize(..4)).map(|_| fragments[random.usize(..fragments.len())]).collect::<String>();
        let before = text();
        let after = text();
        let with = |middle| shop_with(&[("configuration-snippet", &format!("{before}\n{middle}\n{after}"))]);
        with("deny all;").expect(&[("shop.example/", "503")]);
        served += usize::from(with("").answer("shop.example/") == "a/web");
    }

    assert!(served > 100, "{served}");
}

#[test]
fn each_source_of_headers_has_a_limit() {
    for count in [100, 101] {
        let lines = "A: b\n".repeat(count);
        let snippet = "add_header A b;".repeat(count);
        let mut world = World::default();
        world.stored.config_maps.insert("a/all".into(), (0..count).map(|it| (format!("h{it}"), "b".into())).collect());
        for annotation in
            [("minipod.dev/response-headers", &*lines), ("configuration-snippet", &*snippet), ("custom-headers", "all")]
        {
            let table = world.add("a/i", &[annotation], &spec(&["h/ Prefix web"])).table();
            assert_eq!(table.route("h/").headers.is_none(), count > 100, "{}", annotation.0);
            assert_eq!(table.messages("a/i").contains("write at most 100 headers"), count > 100, "{}", annotation.0);
        }

        world
            .stored
            .config_maps
            .insert("a/all".into(), (0..5).map(|it| (format!("h{it}"), "b".repeat(4_000))).collect());
        assert!(world.table().messages("a/i").contains("write at most 16 KiB"));
    }
}

#[test]
fn a_cache_and_lua_for_long_cookies_are_needless() {
    let copy = r#"if ngx.var.b ~= "" then
        ngx.header["Set-Cookie"] = "id_1=" .. ngx.var.b .. ngx.var.auth_cookie:match("(; .*)") end"#;
    let lua = |code: &str| format!("auth_request_set $b $upstream_cookie_id_1; access_by_lua_block {{ {code}");
    for (snippet, want) in [
        ("proxy_cache pages; proxy_cache_valid 200 1m; proxy_ignore_headers Expires;".to_owned(), "a/web"),
        (lua(&format!("{copy} {copy} }}")), "a/web"),
        (lua(copy), "503"),
        (lua(&format!("{copy} ngx.exit(403) }}")), "503"),
        (lua(&format!("ngx.exit(403) {copy} }}")), "503"),
        (lua(&format!("{copy} }} deny all;")), "503"),
        (lua(&format!("{copy} }} proxy_set_header User $b;")), "503"),
    ] {
        assert_eq!(shop_with(&[("configuration-snippet", &snippet)]).answer("shop.example/"), want, "{snippet}");
    }
}
