//! Tests of per-host (site) options in the gateway (the node's ingress proxy): addresses, HSTS and TLS passthrough.

use std::{net::TcpListener, sync::Arc};

use minipod_nodeagent_gateway::Connectors;
use minipod_routing::{
    route::{AccessRules, BasicAuth, Forward, Route},
    table::{Row, Settings, Site},
};

use crate::support::{backend::*, client::*, *};

fn with_certificate(routes: impl Into<Vec<Route>>) -> Site {
    Site { host: HOST.into(), routes: routes.into(), certificate: Some("tls".into()), ..Site::default() }
}

#[tokio::test]
async fn an_internal_route_answers_only_at_its_addresses() {
    let backend = Backend::start("a");
    // The ports of the gateway's Service simulate additional addresses of a node.
    let sockets = [(); 2].map(|()| bound().listen(16).and_then(tokio::net::TcpListener::into_std).expect("a listener"));
    let [public, public_tls] = sockets.each_ref().map(|socket: &TcpListener| socket.local_addr().expect("a port"));
    let internal =
        |path| guarded(path, AccessRules { addresses: Some(vec![[127, 0, 0, 1].into()]), ..AccessRules::default() });
    let auth_route = guarded("/both", AccessRules { basic: Some(BasicAuth::default()), ..AccessRules::default() });
    let certificate = certificate("tls", HOST);
    let settings = Settings { service_ports: Some([public.port(), public_tls.port()]), ..Settings::default() };
    let mut rows = [
        Row::Settings(settings.clone()),
        Row::Site(with_certificate([internal("/")])),
        site("mixed.test", [internal("/admin"), internal("/both"), auth_route, route("/", web())]),
        site("*.test", [route("/", web())]),
        Row::Certificate(certificate.clone()),
        endpoints("web", &[backend.address]),
    ];
    let mut setup = Setup::default();
    setup.inner.inherited = sockets.into();
    let gateway = Gateway::with(&rows, setup).await;
    for (host, path, want) in
        [(HOST, "/", 404), ("mixed.test", "/admin", 404), ("mixed.test", "/both", 401), ("mixed.test", "/", 200)]
    {
        for (address, want) in [(gateway.http, 200), (public, want)] {
            let reply = Connection::http1(address).await.fetch(get(path).header("host", host)).await;
            assert_eq!(reply.status, want, "{host}{path} at {address}");
        }
    }
    let config = Arc::new(tls_config_trusting(&[&certificate], "h2"));
    assert!(tls(gateway.https, HOST, &config).await.is_ok() && tls(public_tls, HOST, &config).await.is_err());

    rows[0] = Row::Settings(Settings { foreign_addresses: vec![public.ip()], ..settings });
    rows[1] = Row::Site(with_certificate([route("/", web())]));
    gateway.change(&rows, "").await;
    assert_eq!(raw(public, "GET / HTTP/1.0\r\n\r\n").await, "");
    assert!(tls(public_tls, HOST, &config).await.is_ok());
}

#[tokio::test]
async fn tls_responses_have_hsts_unless_the_app_sets_its_own() {
    let backend = Backend::start("a");
    let certificate = certificate("tls", HOST);
    let config = Arc::new(tls_config_trusting(&[&certificate], "h2"));
    let site = Site { hsts: Some("max-age=9".into()), ..with_certificate([route("/a", web())]) };
    let gateway =
        Gateway::start(&[Row::Site(site), Row::Certificate(certificate), endpoints("web", &[backend.address])]).await;
    let mut connection = Connection::over(tls(gateway.https, HOST, &config).await.expect("TLS"), true).await;
    let own = get("/a").header("reply-strict-transport-security", "max-age=0");
    for (request, want) in [(get("/a"), "max-age=9"), (get("/missing"), "max-age=9"), (own, "max-age=0")] {
        assert_eq!(connection.fetch(request).await.header("strict-transport-security"), want);
    }

    assert_eq!(gateway.fetch(get("/a")).await.header("strict-transport-security"), "");
}

#[tokio::test]
async fn tls_passthrough_enforces_connection_level_access_rules() {
    let plain = Backend::start("plain");
    let secure = Backend::start_with_tls("secure");
    let rows = |guards| {
        let whole = Route { guards, ..route("/", Forward { backend: "secure".into(), ..web() }) };
        [
            Row::Site(Site { passthrough: Some(Box::new(whole)), ..with_certificate([route("/", web())]) }),
            Row::Site(Site { host: "other.test".into(), ..with_certificate([]) }),
            Row::Certificate(certificate("tls", "*.test")),
            endpoints("web", &[plain.address]),
            endpoints("secure", &[secure.address]),
        ]
    };
    let gateway = Gateway::start(&rows(AccessRules::default())).await;
    let connector = Connectors::new().expect("TLS").http1;
    let fetch = async |name: &'static str| {
        let stream =
            with_timeout(connector.connect(name.try_into().expect("a name"), tcp(gateway.https).await)).await.ok()?;
        Some(Connection::over(stream, false).await.fetch(get("/")).await)
    };
    assert_eq!(fetch(HOST).await.expect("an answer").header("backend"), "secure");
    assert_eq!(fetch("other.test").await.expect("an answer").status, 421);
    assert_eq!(gateway.fetch(get("/")).await.header("backend"), "plain");

    for guards in [
        AccessRules { allowed: vec![range("192.0.2.9")], ..AccessRules::default() },
        AccessRules { basic: Some(BasicAuth::default()), ..AccessRules::default() },
    ] {
        gateway.change(&rows(guards), "").await;
        assert!(fetch(HOST).await.is_none());
    }
}
