//! Tests of the host, path and headers that a backend receives from the gateway (the node's ingress proxy).

use minipod_routing::{
    route::{AccessRules, Forward, HeaderEdit, Headers, PathMatch, Route},
    table::{Row, Settings},
};

use crate::support::{backend::*, client::*, *};

fn with_spoofed_headers(request: http::request::Builder) -> http::request::Builder {
    let claims = [
        ("forwarded", "for=192.0.2.9"),
        ("x-forwarded-for", "192.0.2.8, 192.0.2.9"),
        ("x-forwarded-host", "outer.test"),
        ("x-forwarded-proto", "https"),
        ("x-forwarded-port", "8443"),
        ("x-forwarded-prefix", "/outer"),
        ("x-real-ip", "192.0.2.1"),
        ("x_forwarded_for", "192.0.2.1"),
        ("x-real_ip", "192.0.2.1"),
        ("proxy", "http://a.test"),
        ("my_header", "stays"),
        ("x-scheme", "ftp"),
        ("x-original-url", "/office"),
        ("x-original-forwarded-for", "192.0.2.1"),
    ];
    claims.into_iter().fold(request, |request, (name, value)| request.header(name, value))
}

const NAMES: [&str; 14] = [
    "forwarded",
    "x-forwarded-for",
    "x-forwarded-host",
    "x-forwarded-proto",
    "x-forwarded-port",
    "x-forwarded-prefix",
    "x-real-ip",
    "x_forwarded_for",
    "x-real_ip",
    "proxy",
    "my_header",
    "x-scheme",
    "x-original-url",
    "x-original-forwarded-for",
];

#[tokio::test]
async fn only_a_trusted_proxy_can_name_the_client() {
    let backend = Backend::start("a");
    let guards = AccessRules { allowed: vec![range("192.0.2.9")], ..AccessRules::default() };
    let routes = [
        Route { guards, ..route("/office", web()) },
        Route { needs_https: true, ..route("/secure", web()) },
        route("/", web()),
    ];
    let mut rows = shop(routes, &[backend.address]);
    let gateway = Gateway::start(&rows).await;
    let seen = async || {
        let reply = gateway.fetch(with_spoofed_headers(get("/"))).await;
        NAMES.map(|name| reply.seen(name).join("|"))
    };
    let status = async |path| gateway.fetch(with_spoofed_headers(get(path))).await.status;
    assert_eq!(
        seen().await,
        ["", "127.0.0.1", HOST, "http", "80", "", "127.0.0.1", "", "", "", "stays", "http", "", ""]
    );
    assert_eq!([status("/office").await, status("/secure").await], [403, 308]);

    rows.push(Row::Settings(Settings { trusted_proxies: vec![range("127.0.0.0/8")], ..Settings::default() }));
    gateway.change(&rows, "").await;
    let chain = "192.0.2.8, 192.0.2.9, 127.0.0.1";
    let client = "192.0.2.9";
    let want = ["", client, "outer.test", "https", "8443", "/outer", client, "", "", "", "stays", "https", "", chain];
    assert_eq!(seen().await, want);
    assert_eq!([status("/office").await, status("/secure").await], [200, 200]);
}

#[tokio::test]
async fn an_ipv4_client_of_a_dual_stack_listener_has_its_own_address() {
    let backend = Backend::start("a");
    let listeners = [(); 2].map(|()| std::net::TcpListener::bind("[::ffff:127.0.0.1]:0").expect("a listener"));
    let rows = shop([route("/", web())], &[backend.address]);
    let gateway = Gateway::with(&rows, Setup { listeners, ..Setup::default() }).await;
    let mut connection = Connection::http1(([127, 0, 0, 1], gateway.http.port()).into()).await;
    assert_eq!(connection.fetch(get("/")).await.seen("x-real-ip"), ["127.0.0.1"]);
}

#[tokio::test]
async fn hop_by_hop_headers_are_removed() {
    let backend = Backend::start("a");
    let gateway = Gateway::start(&shop([route("/", web())], &[backend.address])).await;
    let request = http::Request::post("/")
        .header("connection", "private, x-real-ip, host, content-length")
        .header("private", "1")
        .header("keep-alive", "timeout=5")
        .header("proxy-authorization", "Basic YTpi")
        .header("reply-connection", "inner")
        .header("reply-inner", "1")
        .header("reply-keep-alive", "timeout=5");
    let reply = Connection::http1(gateway.http).await.fetch_with(request, full("hi")).await;
    for name in ["connection", "private", "keep-alive", "proxy-authorization", "inner"] {
        assert_eq!((reply.seen(name).len(), reply.header(name)), (0, ""), "{name}");
    }
    assert_eq!(["x-real-ip", "host", ":body"].map(|name| reply.seen(name).concat()), ["127.0.0.1", HOST, "hi"]);

    let request = get("/").header("cookie", "a=1").header("cookie", "b=2");
    assert_eq!(Connection::http2(gateway.http).await.fetch(request).await.seen("cookie"), ["a=1; b=2"]);
}

#[tokio::test]
async fn the_backend_gets_the_host_and_the_path_that_were_matched() {
    let backend = Backend::start("a");
    let gateway = Gateway::start(&shop([route("/a", web())], &[backend.address])).await;
    let fetch = async |head: &str| raw(gateway.http, format!("{head}\r\nConnection: close\r\n\r\n")).await;
    let answer = fetch("GET http://shop.test/b/..//%61/%2f?c=/../d HTTP/1.1\r\nHost: other.test").await;
    assert!(answer.contains(":uri: /a/%2F?c=/../d\n") && answer.contains("\nhost: shop.test\n"), "{answer}");
    for (head, want) in [
        ("GET /a HTTP/1.1\r\nHost: SHOP.test.:8080", "200"),
        ("GET http://other.test/a HTTP/1.1\r\nHost: shop.test", "404"),
        ("GET http://user@shop.test/a HTTP/1.1\r\nHost: shop.test", "400"),
        ("GET /a HTTP/1.1\r\nHost: shop.test\r\nHost: other.test", "400"),
        ("GET /a HTTP/1.1\r\nHost: shop.test:80@other.test", "400"),
        ("GET /a HTTP/1.1", "400"),
        ("GET /<script> HTTP/1.1\r\nHost: shop.test", "400"),
        ("OPTIONS * HTTP/1.1\r\nHost: shop.test", "204"),
        ("GET * HTTP/1.1\r\nHost: shop.test", "400"),
        ("CONNECT shop.test:80 HTTP/1.1\r\nHost: shop.test", "405"),
    ] {
        assert_eq!(&fetch(head).await[9..12], want, "{head}");
    }
    assert_eq!(Connection::http2(gateway.http).await.fetch(get("/a").header("host", "other.test")).await.status, 400);

    let head = Connection::http2(gateway.http).await.fetch(http::Request::head("/b")).await;
    assert_eq!((head.status, &*head.body), (404, ""));

    let reply = gateway.fetch(get("/b")).await;
    let kind = [reply.header("content-type"), reply.header("x-content-type-options")];
    assert_eq!(kind, ["text/plain; charset=utf-8", "nosniff"]);
    assert_eq!(reply.body, "404 Not Found: no route of this host has this path\n");
}

#[tokio::test]
async fn a_path_is_normalized_only_where_an_access_rule_needs_it() {
    let backend = Backend::start("a");
    let closed = AccessRules { allowed: vec![range("192.0.2.9")], ..AccessRules::default() };
    let mut rows = shop([guarded("/admin", closed), route("/", web())], &[backend.address]);
    rows.extend([site("open.test", [route("/", web())]), site("part.test", [route("/a", web())])]);
    rows.push(site("secure.test", [Route { needs_https: true, ..route("/", web()) }]));

    let gateway = Gateway::start(&rows).await;
    let fetch = async |host: &str, path: &str| gateway.fetch(get(path).header("host", host)).await;
    for (path, with_guard, of_part) in [
        ("/a/b//c.txt", None, None),
        ("/a/https://img.test/%7e%2f%c3%a4?b//c", None, None),
        ("/%61/b", None, Some("/a/b")),
        ("//a/admin", Some("/a/admin"), Some("/a/admin")),
        ("/admin/../a", Some("/a"), Some("/a")),
        ("/a/..%2Fadmin", Some(""), Some("")),
    ] {
        for (host, want) in [("open.test", None), (HOST, with_guard), ("part.test", of_part)] {
            assert_eq!(fetch(host, path).await.seen(":uri").concat(), want.unwrap_or(path), "{host}{path}");
        }
    }

    assert_eq!(fetch("secure.test", "/a//b").await.header("location"), "https://secure.test/a//b");
}

#[tokio::test]
async fn an_ingress_changes_headers_in_both_directions() {
    let backend = Backend::start("a");
    let set = |name: &str, value: &str| HeaderEdit::Set(name.into(), value.into());
    let headers = Headers {
        request: vec![set("X-Client", "$remote_addr"), set("X-Team", "$remote_user"), set("Upgrade", "h2c")],
        answer: vec![set("X-For", "$http_origin"), HeaderEdit::Remove("Backend".into()), set("Content-Length", "1")],
    };

    let forward = Forward { rewrite: Some("/$2".into()), forwarded_prefix: Some("/$1".into()), ..web() };
    let routes = [Route { path: PathMatch::Pattern("/(app)/(.*)".into()), ..route("", forward) }, Route::default()];
    let routes = routes.map(|route| Route { headers: Some(Box::new(headers.clone())), ..route });
    let gateway = Gateway::start(&shop(routes, &[backend.address])).await;
    let reply = gateway.fetch(get("/app/a").header("x-team", "a").header("x_team", "a").header("via", "2 cdn")).await;
    let names = ["x-client", "x-team", "x_team", "upgrade", "x-forwarded-prefix", "via"];
    assert_eq!(names.map(|name| reply.seen(name).concat()), ["127.0.0.1", "", "", "", "/app", "2 cdn, 1.1 minipod"]);
    assert_eq!(reply.header("backend"), "");

    let own = gateway.fetch(get("/").header("origin", "https://a.test")).await;
    assert_eq!((own.status, own.header("x-for")), (503, "https://a.test"));
}

#[tokio::test]
async fn variables_cannot_multiply_a_long_path() {
    let answer = vec![HeaderEdit::Add("x-path".into(), "$uri".into()); 20];
    let headers = Some(Box::new(Headers { answer, ..Headers::default() }));
    let gateway = Gateway::start(&shop([Route { headers, ..Route::default() }], &[])).await;
    assert_eq!(gateway.fetch(get("/a")).await.status, 503);
    assert_eq!(gateway.fetch(get(&"/a".repeat(5_000))).await.status, 500);
}
