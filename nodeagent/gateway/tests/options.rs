//! Tests of the ingress proxy's route options: rewrites, redirects, body size limits, CORS, sticky cookies and
//! canaries.

use std::collections::BTreeSet;

use http::Request;
use http_body::Frame;
use minipod_routing::route::{Action, Canary, Cors, Forward, PathMatch, Protocol, RequestPart, Route, StickyCookie};

use crate::support::{backend::*, client::*, *};

#[tokio::test]
async fn a_route_rewrites_or_redirects() {
    let backend = Backend::start("a");
    let forward = Forward { rewrite: Some("/public/$1".into()), host: Some("inner.test".into()), ..web() };
    let redirect = |location: &str| Action::Redirect { status: 301, location: location.into() };
    let routes = [
        Route { path: PathMatch::Pattern("/files(.*)".into()), ..route("", forward) },
        Route { action: redirect("$scheme://new.$host$request_uri"), ..route("/old", web()) },
        Route { action: redirect("/a\r\nSet-Cookie: a=b"), ..route("/bad", web()) },
        Route { needs_https: true, ..route("/", web()) },
    ];
    let gateway = Gateway::start(&shop(routes, &[backend.address])).await;
    let reply = gateway.fetch(get("/Files/a?b")).await;
    let seen = [":uri", "host", "x-forwarded-host"].map(|name| reply.seen(name).concat());
    assert_eq!(seen, ["/public/a?b", "inner.test", HOST]);

    for (path, status, location) in [
        ("/files../secret", 400, ""),
        ("/files%2e%2e/secret", 400, ""),
        ("/files..%2Fsecret", 400, ""),
        ("/old/a?b=%0d%0a", 301, "http://new.shop.test/old/a?b=%0d%0a"),
        ("/bad", 500, ""),
        ("/cart?a", 308, "https://shop.test/cart?a"),
    ] {
        let reply = gateway.fetch(get(path).header("host", "shop.test:8080")).await;
        assert_eq!((reply.status, reply.header("location")), (status, location), "{path}");
    }
}

#[tokio::test]
async fn a_body_has_its_limit_with_and_without_a_length() {
    let backend = Backend::start("a");
    for protocol in [Protocol::Http, Protocol::H2c] {
        let forward = Forward { max_body_bytes: Some(4), protocol, ..web() };
        let gateway = Gateway::start(&shop([route("/", forward)], &[backend.address])).await;
        for is_h2 in [false, true] {
            for (text, want) in [("1234", 200), ("12345", 413)] {
                let (sender, chunked) = channel();
                tokio::spawn(async move {
                    for part in [&text[..2], &text[2..]] {
                        let _ = sender.send(Frame::data(part.into())).await;
                    }
                });

                for body in [full(text), chunked] {
                    let mut connection = Connection::over(tcp(gateway.http).await, is_h2).await;
                    assert_eq!(
                        connection.fetch_with(Request::post("/"), body).await.status,
                        want,
                        "{protocol:?} {is_h2}"
                    );
                }
            }
        }
    }
}

#[tokio::test]
async fn only_named_origins_get_the_headers_of_cors() {
    let backend = Backend::start("a");
    let cors = Cors {
        echoes_wildcards: false,
        origins: vec!["https://*.app.test".into()],
        methods: "GET, PUT".into(),
        headers: "X-A".into(),
        exposed_headers: "X-B".into(),
        allows_credentials: true,
        max_age_s: 600,
    };
    let gateway = Gateway::start(&shop([Route { cors: Some(cors), ..route("/", web()) }], &[backend.address])).await;
    let names = ["allow-origin", "allow-credentials", "expose-headers", "allow-methods", "allow-headers", "max-age"];
    let good = "https://a.app.test";

    for (method, origin, status, want) in [
        ("OPTIONS", good, 204, [good, "true", "X-B", "GET, PUT", "X-A", "600"]),
        ("OPTIONS", "https://other.test", 204, [""; 6]),
        ("GET", good, 200, [good, "true", "X-B", "", "", ""]),
        ("GET", "https://other.test", 200, [""; 6]),
    ] {
        let request = get("/").method(method).header("origin", origin).header("access-control-request-method", "PUT");
        let reply = gateway.fetch(request.header("reply-access-control-allow-origin", "*")).await;
        assert_eq!(names.map(|name| reply.header(&format!("access-control-{name}"))), want, "{method} {origin}");
        assert_eq!((reply.status, reply.header("vary")), (status, "Origin"));
    }
}

#[tokio::test]
async fn a_cookie_keeps_a_client_at_its_endpoint_at_every_gateway() {
    let a = Backend::start("a");
    let b = Backend::start("b");
    let sticky =
        StickyCookie { name: "route".into(), path: "/".into(), max_age_s: Some(60), same_site: Some("Lax".into()) };
    let rows = |addresses: &[_]| shop([route("/", Forward { sticky: Some(sticky.clone()), ..web() })], addresses);
    let gateway = Gateway::start(&rows(&[a.address, b.address])).await;
    let other = Gateway::start(&rows(&[b.address, a.address])).await;
    let first = gateway.fetch(get("/")).await;
    let (cookie, attributes) = first.header("set-cookie").split_once("; ").expect("a cookie");
    assert_eq!((first.header("backend"), attributes), ("a", "Path=/; HttpOnly; Max-Age=60; SameSite=Lax"));

    for gateway in [&gateway, &gateway, &other, &other] {
        let reply = gateway.fetch(get("/").header("cookie", format!("x=y; {cookie}"))).await;
        assert_eq!([reply.header("backend"), reply.header("set-cookie")], ["a", ""]);
    }

    gateway.change(&rows(&[b.address]), "").await;
    let reply = gateway.fetch(get("/").header("cookie", cookie)).await;
    assert_eq!(reply.header("backend"), "b");
    assert!(reply.header("set-cookie").starts_with("route=") && !reply.header("set-cookie").contains(cookie));
}

#[tokio::test]
async fn a_canary_is_chosen_by_header_then_cookie_then_weight() {
    let old = Backend::start("old");
    let new = Backend::start("new");
    let with_canary = |prefix, backend: &str, weight, header_value: Option<&str>| {
        let canary = Canary {
            source: "team/canary".into(),
            backend: backend.into(),
            header: Some("Try".into()),
            header_value: header_value.map(String::from),
            cookie: Some("try".into()),
            weight,
            total: 100,
        };
        route(prefix, Forward { canary: Some(canary), ..web() })
    };
    let routes = [
        with_canary("/none", "new", 0, None),
        with_canary("/all", "new", 100, None),
        with_canary("/half", "new", 50, None),
        with_canary("/value", "new", 0, Some("blue")),
        with_canary("/empty", "missing", 100, None),
    ];
    let gateway =
        Gateway::start(&[shop(routes, &[old.address]), vec![endpoints("new", &[new.address])]].concat()).await;
    let mut connection = Connection::http1(gateway.http).await;

    for (path, header, cookie, want) in [
        ("/none", "", "", "old"),
        ("/none", "always", "never", "new"),
        ("/none", "other", "always", "new"),
        ("/all", "", "", "new"),
        ("/all", "never", "always", "old"),
        ("/all", "", "never", "old"),
        ("/value", "blue", "", "new"),
        ("/value", "always", "", "old"),
        ("/empty", "", "", "old"),
    ] {
        let reply = connection.fetch(get(path).header("try", header).header("cookie", format!("try={cookie}"))).await;
        assert_eq!(reply.header("backend"), want, "{path} {header} {cookie}");
    }

    assert_eq!(gateway.log("team/canary", "").await.entries.len(), 4);
    let mut seen = BTreeSet::new();
    for _ in 0..64 {
        seen.insert(connection.fetch(get("/half")).await.header("backend").to_owned());
    }
    assert_eq!(Vec::from_iter(seen), ["new", "old"]);
}

#[tokio::test]
async fn equal_hash_keys_select_the_same_endpoint_at_every_gateway_while_it_exists() {
    let [a, b, c] = ["a", "b", "c"].map(Backend::start);
    let parts = [
        ("/query", RequestPart::Parameter("Doc".into())),
        ("/header", RequestPart::Header("doc".into())),
        ("/cookie", RequestPart::Cookie("doc".into())),
        ("/path", RequestPart::Variable("$uri".into())),
    ];
    let routes = parts.clone().map(|(path, part)| route(path, Forward { hash_by: vec![part], ..web() }));
    let of_three = Gateway::start(&shop(routes.clone(), &[a.address, b.address, c.address])).await;
    let of_two = Gateway::start(&shop(routes, &[b.address, a.address])).await;

    for (path, _) in parts {
        let mut used = std::collections::BTreeSet::new();
        for doc in 0..50 {
            let request = |user: u8| {
                let cookies = format!("user={user}; doc={doc}");
                get(&format!("{path}/{doc}?user={user}&doc={doc}")).header("doc", doc).header("cookie", cookies)
            };
            let first = of_three.fetch(request(1)).await.header("backend").to_owned();
            assert!(first == "c" || first == of_two.fetch(request(2)).await.header("backend"), "{path} {doc}");
            used.insert(first);
        }
        assert_eq!(used.len(), 3, "{path}");
    }
}
