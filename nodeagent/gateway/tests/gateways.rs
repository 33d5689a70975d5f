//! Tests of Gateway API ports in the gateway (the node's ingress proxy): listeners, filters and TLS passthrough. A
//! *site* is the set of routes for one host, and an *inner* port is the local port that serves a Gateway's port.

use std::{
    net::{SocketAddr, TcpListener},
    sync::Arc,
};

use minipod_nodeagent_gateway::InnerSockets;
use minipod_routing::{
    conditions::{Conditions, ValueMatch},
    gateway_api::{Listener, Mode, Port},
    route::{Action, ActionWithHeaderEdits, Forward, HeaderEdit, NewPath, Relocation, Route, WeightedAction},
    table::{self, Row, Site, Wake},
};
use rustls::pki_types::{PrivateKeyDer, pem::PemObject};
use tokio::{io::AsyncWriteExt, net::TcpStream};

use crate::support::{backend::*, client::*, *};

/// A loopback address of the test's own, with a port that is free there.
fn free_address() -> SocketAddr {
    bound().local_addr().expect("an address")
}

async fn start(rows: &[Row], address: SocketAddr, inherited: Vec<TcpListener>) -> Gateway {
    Gateway::with(rows, Setup { inner: InnerSockets { address: address.ip(), inherited }, ..Setup::default() }).await
}

fn listener(host: &str, mode: Mode, certificates: &[&str]) -> Listener {
    let certificates = certificates.iter().map(|name| (*name).to_owned()).collect();
    Listener { name: format!("a/main/{host}"), host: host.into(), mode, certificates }
}

fn port(number: u16, inner: SocketAddr, listeners: &[&Listener]) -> Row {
    let listeners = listeners.iter().copied().cloned().collect();
    Row::Port(Port { gateway: "a/main".into(), number, inner: inner.port(), listeners })
}

fn site_of(listener: &Listener, routes: impl Into<Vec<Route>>) -> Row {
    Row::Site(Site { listener: Some(listener.name.clone()), routes: routes.into(), ..Site::default() })
}

fn to(backend: &str) -> Route {
    Route { source: "a/HTTPRoute/shop".into(), ..route("/", Forward { backend: backend.into(), ..web() }) }
}

#[tokio::test]
async fn conditions_filters_and_weights_work() {
    let first = Backend::start("first");
    let second = Backend::start("second");
    let address = free_address();
    let http = listener("", Mode::Http, &[]);
    let with_header = |name: &str, value: &str| Route {
        conditions: Some(Box::new(Conditions {
            headers: vec![(name.into(), ValueMatch::Exact(value.into()))],
            ..Conditions::default()
        })),
        ..to("second")
    };
    let at = |prefix: &str, action| Route { action, ..route(prefix, web()) };
    let new_path = Some(NewPath::Prefix { segments: 1, with: "/new".into() });
    let edited = ActionWithHeaderEdits {
        request: vec![
            HeaderEdit::Set("a".into(), "set".into()),
            HeaderEdit::Add("b".into(), "added".into()),
            HeaderEdit::Remove("c".into()),
        ],
        answer: vec![HeaderEdit::Set("backend".into(), "hidden".into())],
        action: route("/", Forward { new_path: new_path.clone(), ..web() }).action,
    };
    let shares = [(3, to("web").action), (1, Action::Fail { status: 500, cause: String::new() })]
        .map(|(weight, action)| WeightedAction { weight, action });
    let routes = [
        with_header("version", "1,2"),
        with_header("x-forwarded-for", "192.0.2.1"),
        at("/edit", Action::Edit(Box::new(edited))),
        at("/moved", Action::Relocate(Box::new(Relocation { status: 301, path: new_path, ..Relocation::default() }))),
        at(
            "/secure",
            Action::Relocate(Box::new(Relocation { status: 308, is_https: Some(true), ..Relocation::default() })),
        ),
        at("/split", Action::Split(shares.into())),
        route("/slow", Forward { answer_timeout_ms: Some(100), ..web() }),
        to("web"),
    ];
    let backends = [endpoints("web", &[first.address]), endpoints("second", &[second.address])];
    let gateway =
        start(&[&[port(8080, address, &[&http]), site_of(&http, routes)][..], &backends].concat(), address, vec![])
            .await;
    assert_eq!(gateway.fetch(get("/")).await.status, 404, "the node's port does not lead to a Gateway");

    let mut connection = Connection::http1(address).await;
    assert_eq!(
        connection.fetch(get("/").header("version", "1").header("version", "2")).await.header("backend"),
        "second"
    );
    assert_eq!(connection.fetch(get("/").header("x-forwarded-for", "192.0.2.1")).await.header("backend"), "first");
    let reply = connection.fetch(get("/edit/x?y").header("a", "1").header("b", "2").header("c", "3")).await;
    assert_eq!([":uri", "a", "b", "c"].map(|name| reply.seen(name).join("+")), ["/new/x?y", "set", "2+added", ""]);
    assert_eq!(reply.header("backend"), "hidden");
    assert_eq!(connection.fetch(get("/moved/x?y")).await.header("location"), "http://shop.test:8080/new/x?y");
    assert_eq!(connection.fetch(get("/secure")).await.header("location"), "https://shop.test/secure");
    assert_eq!(connection.fetch(get("/slow/hang")).await.status, 504);
    let mut failures = 0;
    for _ in 0..1_000 {
        failures += u32::from(connection.fetch(get("/split")).await.status == 500);
    }
    // 250 are expected. The limits are 7 standard deviations away.
    assert!((150..350).contains(&failures), "{failures}");
    assert_eq!(gateway.metric(r#"requests_total{namespace="a",route="HTTPRoute/shop",code="2xx"}"#).await, Some(2.0));
}

#[tokio::test]
async fn sni_decides_who_terminates_tls() {
    let backend = Backend::start("plain");
    let address = free_address();
    let [own, second, ended, of_pod] =
        [HOST, "second.test", "ended.test", "pod.test"].map(|host| certificate(host, host));
    let key = PrivateKeyDer::from_pem_slice(of_pod.key.as_bytes()).expect("PEM");
    let config = rustls::ServerConfig::builder_with_provider(minipod_tls::provider().into())
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_no_client_auth()
        .with_single_cert(vec![der(&of_pod)], key);
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config.expect("a pair")));
    let pod = bound().listen(8).expect("a listener");
    let endpoints_of_pod = endpoints("pod", &[free_address(), pod.local_addr().expect("an address")]);
    tokio::spawn(async move {
        while let Ok((stream, _)) = pod.accept().await {
            let mut stream = acceptor.accept(stream).await.expect("TLS");
            stream.write_all(b"from the pod").await.expect("written");
            stream.shutdown().await.expect("closed");
        }
    });
    let https = listener("*.test", Mode::Https, &[HOST, "second.test"]);
    let terminate = listener("ended.test", Mode::Terminate, &["ended.test"]);
    let passthrough = listener("pod.test", Mode::Passthrough, &[]);
    let broken = listener("broken.test", Mode::Https, &[]);
    let mut rows = vec![
        port(443, address, &[&https, &terminate, &passthrough, &broken]),
        site_of(&https, [to("web")]),
        site_of(&terminate, [to("web")]),
        site_of(&passthrough, [Route { source: "a/TLSRoute/pod".into(), ..to("pod") }]),
        Row::Site(Site { host: "pod.test".into(), gateway: Some("a/main".into()), ..Site::default() }),
        endpoints("web", &[backend.address]),
        endpoints_of_pod,
    ];
    rows.extend([&own, &second, &ended].map(|certificate| Row::Certificate(certificate.clone())));
    let gateway = start(&rows, address, vec![]).await;
    let config = Arc::new(tls_config_trusting(&[&own, &second, &ended, &of_pod], "http/1.1"));

    for entry_point in [address, gateway.https] {
        assert_eq!(rest(&mut tls(entry_point, "pod.test", &config).await.expect("TLS")).await, "from the pod");
    }
    assert_eq!(gateway.log("a/TLSRoute/pod", "").await.entries.len(), 2);
    let mut plain = Connection::over(tls(address, "ended.test", &config).await.expect("TLS"), false).await;
    assert_eq!(plain.fetch(get("/")).await.seen("x-forwarded-for"), [""; 0], "the gateway does not read the bytes");
    let mut connection = Connection::over(tls(address, "second.test", &config).await.expect("TLS"), false).await;
    assert_eq!(connection.fetch(get("/")).await.status, 200);
    for host in ["pod.test", "ended.test", "broken.test"] {
        assert_eq!(connection.fetch(get("/").header("host", host)).await.status, 421, "{host}");
    }
    for host in ["broken.test", "unknown.example"] {
        let error = tls(address, host, &config).await.expect_err(host);
        assert_ne!(error.kind(), std::io::ErrorKind::InvalidData, "the client gets no certificate at all");
    }
    assert!(!raw(address, "GET / HTTP/1.1\r\nHost: shop.test\r\n\r\n").await.contains("HTTP/1.1"));

    // A TLSRoute connection wakes a workload that is scaled to zero.
    let service = Backend::start("service");
    let wake = Some(Wake { address: service.address, timeout_s: 120 });
    let stopped = Row::Backend(table::Backend { name: "pod".into(), wake, ..table::Backend::default() });
    gateway.change(&[&rows[..], &[stopped]].concat(), "").await;
    let start_pod = async {
        until(async || count(&service.counts.connections) > 0).await;
        gateway.write(&rows, "");
    };
    let (stream, ()) = tokio::join!(tls(address, "pod.test", &config), start_pod);
    assert_eq!(rest(&mut stream.expect("TLS")).await, "from the pod");
}

#[tokio::test]
async fn a_port_follows_the_table_and_outlasts_its_process() {
    let backend = Backend::start("a");
    let socket = bound();
    // The gateway sets this on its own sockets too. Otherwise a connection that is still closing would keep the port.
    socket.set_reuseaddr(true).expect("an option");
    let socket = socket.listen(1_024).and_then(tokio::net::TcpListener::into_std).expect("a listener");
    let address = socket.local_addr().expect("an address");
    let http = listener("", Mode::Http, &[]);
    let rows = [site_of(&http, [to("web")]), endpoints("web", &[backend.address]), port(80, address, &[&http])];
    let mut old = start(&rows, address, vec![socket.try_clone().expect("a copy")]).await;
    let new = start(&rows, address, vec![socket]).await;
    old.begin_drain();
    old.ended().await;
    assert_eq!(Connection::http1(address).await.fetch(get("/")).await.status, 200);

    new.change(&rows[..2], "").await;
    until(async || TcpStream::connect(address).await.is_err()).await;
    let other_program = TcpListener::bind(address).expect("the port is free");
    new.change(&rows, "").await;
    drop(other_program);
    until(async || TcpStream::connect(address).await.is_ok()).await;
    assert_eq!(Connection::http1(address).await.fetch(get("/")).await.status, 200);
}
