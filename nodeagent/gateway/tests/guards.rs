//! Tests of the ingress proxy's access rules (a route's `guards`): source ranges, rate limits, and basic and external
//! authentication.

use base64::{Engine, engine::general_purpose::STANDARD};
use http::Request;
use minipod_routing::route::{
    AccessRules, Action, BasicAuth, ConnectionLimit, Cors, ExternalAuth, Forward, HeaderEdit, Headers, RateLimit, Route,
};
use minipod_routing::table::{Row, Settings};
use tokio::io::AsyncWriteExt;

use crate::support::{backend::*, client::*, *};

const PASSWORD: &str = "open sesame, and be quick";
const USERS: [(&str, &str); 3] = [
    ("bcrypt", "$2y$04$abcdefghijklmnopqrstuunSXrRtdevra2Ie8Y3UELXMxvQ3ifYGy"),
    ("md5", "$apr1$Qx7/a.Zk$C1PSez/z./JyWtTCihG.X0"),
    ("sha", "{SHA}T2GswOlu9k6apSCXl1abwFJKF34="),
];

fn basic(users: &[(&str, &str)]) -> Option<BasicAuth> {
    let users = users.iter().map(|(user, hash)| (user.to_string(), hash.to_string())).collect();
    Some(BasicAuth { realm: "the \"shop\"\r\nX: y".into(), users })
}

fn basic_auth_header(user: &str, password: &str) -> String {
    format!("Basic {}", STANDARD.encode(format!("{user}:{password}")))
}

fn external() -> ExternalAuth {
    ExternalAuth {
        backend: "auth".into(),
        host: "auth.test".into(),
        path: "/check?for=$escaped_request_uri".into(),
        response_headers: vec!["X-User".into(), "X-Role".into()],
        ..ExternalAuth::default()
    }
}

#[tokio::test]
async fn access_rules_apply_in_order() {
    let backend = Backend::start("a");
    let auth = Backend::start("auth");
    let gateway = Gateway::start(&[]).await;
    let mut guarded = Route {
        needs_https: true,
        guards: AccessRules {
            allowed: vec![range("127.0.0.0/8")],
            denied: vec![range("127.0.0.1")],
            rate: Some(RateLimit { per_minute: 1, burst: 1, exempt: Vec::new() }),
            basic: basic(&USERS),
            external: Some(external()),
            ..AccessRules::default()
        },
        cors: Some(Cors { origins: vec!["*".into()], ..Cors::default() }),
        ..route("/", Forward { max_body_bytes: Some(1), ..web() })
    };

    type Change = fn(&mut Route);
    let steps: [(Change, &[u16]); 8] = [
        (|_| (), &[308]),
        (|route| route.needs_https = false, &[403]),
        (|route| route.guards.denied.clear(), &[204, 429]),
        (|route| route.guards.rate = None, &[204]),
        (|route| route.cors = None, &[401]),
        (|route| route.guards.basic = None, &[500]),
        (|route| route.guards.external = None, &[413]),
        (|route| route.action = Action::Refuse, &[503]),
    ];

    for (step, statuses) in steps {
        step(&mut guarded);
        let rows = [shop([guarded.clone()], &[backend.address]), vec![endpoints("auth", &[auth.address])]].concat();
        gateway.change(&rows, "").await;
        for want in statuses {
            let request = Request::options("/").header("access-control-request-method", "PUT");
            let request = request.header("status-from-auth", "302");
            assert_eq!(Connection::http1(gateway.http).await.fetch_with(request, full("hi")).await.status, *want);
        }
    }

    assert_eq!([count(&auth.counts.requests), count(&backend.counts.requests)], [1, 0]);
}

#[tokio::test]
async fn a_rate_limit_is_shared_by_an_ingress_and_survives_changes() {
    let backend = Backend::start("a");
    let limited = |prefix: &str, source: &str, exempt| {
        let guards =
            AccessRules { rate: Some(RateLimit { per_minute: 1, burst: 2, exempt }), ..AccessRules::default() };
        Route { source: source.into(), guards, ..route(prefix, web()) }
    };
    let mut routes = vec![
        limited("/a", "team/one", Vec::new()),
        limited("/b", "team/one", Vec::new()),
        limited("/c", "team/two", Vec::new()),
        limited("/d", "team/three", vec![range("127.0.0.1")]),
    ];
    let gateway = Gateway::start(&shop(routes.clone(), &[backend.address])).await;
    for (path, want) in [("/a", 200), ("/b", 200), ("/a", 429), ("/c", 200), ("/d", 200), ("/d", 200), ("/d", 200)] {
        assert_eq!(gateway.fetch(get(path)).await.status, want, "{path}");
    }

    routes.pop();
    gateway.change(&shop(routes, &[backend.address]), "").await;
    let reply = gateway.fetch(get("/b")).await;
    assert!(reply.status == 429 && reply.header("retry-after").parse::<u8>().is_ok(), "{reply:?}");
}

#[tokio::test]
async fn a_password_opens_a_route_until_its_hash_changes() {
    let backend = Backend::start("a");
    let rows = |users: &[(&str, &str)]| {
        let guards = AccessRules { basic: basic(users), ..AccessRules::default() };
        shop([Route { guards, ..route("/", web()) }], &[backend.address])
    };
    let gateway = Gateway::start(&rows(&USERS)).await;
    let reply = gateway.fetch(get("/")).await;
    assert_eq!((reply.status, reply.header("www-authenticate")), (401, r#"Basic realm="the \"shop\"  X: y""#));

    let fetch =
        async |user, password| gateway.fetch(get("/").header("authorization", basic_auth_header(user, password))).await;
    for (user, _) in [USERS, USERS].concat() {
        let reply = fetch(user, PASSWORD).await;
        assert_eq!((reply.status, reply.seen("authorization").len()), (200, 0), "{user}");
        assert_eq!(fetch(user, "wrong").await.status, 401, "{user}");
    }

    assert_eq!(fetch("unknown", PASSWORD).await.status, 401);
    gateway.change(&rows(&[("sha", "{SHA}2jmj7l5rSw0yVb/vlWAYkK/YBwk=")]), "").await;
    assert_eq!([fetch("sha", PASSWORD).await.status, fetch("md5", PASSWORD).await.status], [401, 401]);
}

#[tokio::test]
async fn an_external_auth_backend_authorizes_requests() {
    let backend = Backend::start("a");
    let auth = Backend::start("auth");
    let guarded = |prefix, external| Route {
        guards: AccessRules { external: Some(external), ..AccessRules::default() },
        ..route(prefix, web())
    };
    let routes = [
        guarded("/page", ExternalAuth { sign_in: Some("https://login.test/start".into()), ..external() }),
        guarded("/as", ExternalAuth { response_headers: vec!["x-name=x-user".into()], ..external() }),
        guarded("/lost", ExternalAuth { backend: "missing".into(), ..external() }),
        guarded("/", external()),
    ];
    let rows = [shop(routes, &[backend.address]), vec![endpoints("auth", &[auth.address])]].concat();
    let gateway = Gateway::start(&rows).await;
    let request = Request::post("/").header("reply-x-user", "checked").header("reply-set-cookie", "a=1");
    let request = request.header("x-user", "claimed").header("x-role", "claimed").header("x_role", "claimed");
    let reply = Connection::http1(gateway.http).await.fetch_with(request, full("hi")).await;
    assert_eq!(
        ["x-user", "x-role", "x_role", ":body"].map(|name| reply.seen(name).concat()),
        ["checked", "", "", "hi"]
    );
    assert_eq!(reply.headers.get_all("set-cookie").iter().count(), 2, "one cookie from each backend");
    let renamed = gateway.fetch(get("/as").header("reply-x-user", "checked").header("x-name", "claimed")).await;
    assert_eq!(renamed.seen("x-name").concat(), "checked");

    for (path, status, want) in [("/", 401, 401), ("/", 403, 403), ("/", 302, 500), ("/lost", 200, 500)] {
        assert_eq!(gateway.fetch(get(path).header("status-from-auth", status)).await.status, want, "{path} {status}");
    }
    let reply = gateway.fetch(get("/page?a=b").header("status-from-auth", 401)).await;
    let location = "https://login.test/start?rd=http%3A%2F%2Fshop.test%2Fpage%3Fa%3Db";
    assert_eq!((reply.status, reply.header("location")), (302, location));
    assert_eq!(count(&backend.counts.requests), 2);
}

#[tokio::test]
async fn the_auth_request_describes_the_request_without_its_body() {
    let (heads, mut seen) = tokio::sync::mpsc::unbounded_channel();
    let auth = scripted(move |mut stream| {
        let heads = heads.clone();
        async move { heads.send(read_head(&mut stream).await) }
    });

    let guards = AccessRules { external: Some(external()), ..AccessRules::default() };
    let gateway =
        Gateway::start(&[site(HOST, [Route { guards, ..route("/", web()) }]), endpoints("auth", &[auth])]).await;
    let request = Request::put("/b/../a?c").header("cookie", "a=1").header("x-original-method", "GET");
    let request = request.header("x-user", "claimed");
    assert_eq!(Connection::http1(gateway.http).await.fetch_with(request, full("hi")).await.status, 500);

    let head = with_timeout(seen.recv()).await.flatten().expect("a question");
    for line in [
        "GET /check?for=%2Fa%3Fc HTTP/1.1",
        "host: auth.test",
        "cookie: a=1",
        "x-original-url: http://shop.test/a?c",
        "x-original-method: PUT",
        "x-forwarded-for: 127.0.0.1",
        "x-forwarded-host: shop.test",
    ] {
        assert!(head.lines().any(|found| found == line), "{line} in {head}");
    }

    assert!(!["content-length", "claimed", "method: GET"].iter().any(|text| head.contains(text)), "{head}");
}

#[tokio::test]
async fn an_auth_server_gets_its_method_and_the_real_host_and_sets_all_its_cookies() {
    let auth = scripted(|mut stream| async move {
        let head = read_head(&mut stream).await.expect("a question");
        let cookies: String = head.trim().lines().map(|line| format!("Set-Cookie: {line}\r\n")).collect();
        stream.write_all(format!("HTTP/1.1 401 No\r\n{cookies}Content-Length: 0\r\n\r\n").as_bytes()).await
    });

    let external = Some(ExternalAuth {
        method: Some("POST".into()),
        sign_in: Some("https://login.test?rm=$request_method".into()),
        sign_in_parameter: Some("next".into()),
        request_headers: vec![HeaderEdit::Set("X-Site".into(), "$scheme://$host".into())],
        ..external()
    });

    let settings = Row::Settings(Settings { trusted_proxies: vec![range("127.0.0.1")], ..Settings::default() });
    let routes = [guarded("/", AccessRules { external, ..AccessRules::default() })];
    let gateway = Gateway::start(&[settings, site(HOST, routes), endpoints("auth", &[auth])]).await;
    let request = Request::put("/a//b").header("x-forwarded-host", "open.test").header("x-forwarded-proto", "https");
    let reply = gateway.fetch(request.header("x-request-id", "7").header("proxy-authorization", "Basic YTpi")).await;
    assert_eq!(reply.header("location"), "https://login.test?rm=PUT&next=https%3A%2F%2Fshop.test%2Fa%2F%2Fb");

    for line in [
        "POST /check?for=%2Fa%2Fb HTTP/1.1",
        "x-forwarded-host: shop.test",
        "x-auth-request-redirect: /a/b",
        "x-site: https://shop.test",
        "x-request-id: 7",
        "proxy-authorization: Basic YTpi",
    ] {
        assert!(reply.headers.get_all("set-cookie").iter().any(|found| found == line), "{line} in {reply:?}");
    }
}

#[tokio::test]
async fn one_access_rule_may_suffice_but_clients_cannot_spoof_their_user() {
    let backend = Backend::start("a");
    let auth = Backend::start("auth");
    let any = |allowed| AccessRules { allowed: vec![range(allowed)], is_any_enough: true, ..AccessRules::default() };
    let logins = |allowed| AccessRules { basic: basic(&USERS), external: Some(external()), ..any(allowed) };
    let headers =
        Headers { request: vec![HeaderEdit::Set("X-Name".into(), "$remote_user".into())], answer: Vec::new() };
    let routes = [
        guarded("/home", logins("127.0.0.1")),
        guarded("/away", logins("192.0.2.9")),
        guarded("/denied", AccessRules { denied: vec![range("127.0.0.1")], ..logins("127.0.0.1") }),
        guarded("/password", AccessRules { external: None, ..logins("192.0.2.9") }),
        guarded("/list", any("192.0.2.9")),
    ];
    let routes = routes.map(|route| Route { headers: Some(Box::new(headers.clone())), ..route });
    let gateway =
        Gateway::start(&[shop(routes, &[backend.address]), vec![endpoints("auth", &[auth.address])]].concat()).await;

    for (path, password, verdict, want) in [
        ("/home", "wrong", 403, (200, "")),
        ("/away", "wrong", 403, (401, "")),
        ("/away", "wrong", 200, (200, "")),
        ("/away", PASSWORD, 403, (200, "sha")),
        ("/denied", PASSWORD, 200, (403, "")),
        ("/password", "wrong", 200, (401, "")),
        ("/list", PASSWORD, 200, (403, "")),
    ] {
        let request = get(path).header("authorization", basic_auth_header("sha", password)).header("x-user", "claimed");
        let reply = gateway.fetch(request.header("status-from-auth", verdict)).await;
        assert_eq!((reply.status, &*reply.seen("x-name").concat()), want, "{path} {password} {verdict}");
        assert!(reply.seen("x-user").is_empty(), "{reply:?}");
    }
}

#[tokio::test]
async fn a_download_and_a_websocket_count_until_they_end() {
    let backend = Backend::start("a");
    let limit =
        |exempt| AccessRules { connections: Some(ConnectionLimit { limit: 2, exempt }), ..AccessRules::default() };
    let routes = [guarded("/free", limit(vec![range("127.0.0.1")])), guarded("/", limit(Vec::new()))];
    let gateway = Gateway::start(&shop(routes, &[backend.address])).await;
    let mut connection = Connection::http2(gateway.http).await;
    let _download = connection.send(get("/endless"), full("")).await.expect("an answer");
    let mut tunnel = websocket(gateway.http).await;
    assert_echoes(&mut tunnel).await;
    assert_eq!([gateway.fetch(get("/")).await.status, gateway.fetch(get("/free")).await.status], [429, 200]);

    drop(tunnel);
    until(async || gateway.fetch(get("/")).await.status == 200).await;
}
