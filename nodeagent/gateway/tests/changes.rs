//! Tests the gateway (the node's ingress proxy) under load while it restarts or its routing table changes. Each table
//! row holds a *site* (the routes of one host), a backend, a certificate, and so on.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
};

use http::Request;
use minipod_nodeagent_gateway::Limits;
use minipod_routing::{
    control::GatewayQuery,
    route::{Forward, Protocol},
    table::{Certificate, Row, Site},
};
use rustls::ClientConfig;
use tokio::task::JoinSet;

use crate::support::{backend::*, client::*, *};

/// Clients that send requests continuously. A client panics if a request fails.
struct Load {
    clients: JoinSet<()>,
    responses: Arc<AtomicUsize>,
    must_stop: Arc<AtomicBool>,
}

/// How one client connects and sends requests.
#[derive(Clone)]
struct ClientBehaviour {
    address: SocketAddr,
    tls: Option<Arc<ClientConfig>>,
    is_h2: bool,
    may_drain: bool,
    requests_of_connection: usize,
}

impl Load {
    fn start(gateway: &Gateway, trusted: &[&Certificate], may_drain: bool) -> Load {
        let mut load = Load { clients: JoinSet::new(), responses: Arc::default(), must_stop: Arc::default() };
        for (is_h2, protocol) in [(false, "http/1.1"), (true, "h2")] {
            for (address, tls) in
                [(gateway.http, None), (gateway.https, Some(tls_config_trusting(trusted, protocol).into()))]
            {
                for requests_of_connection in [5, usize::MAX] {
                    let behaviour =
                        ClientBehaviour { address, tls: tls.clone(), is_h2, may_drain, requests_of_connection };
                    load.clients.spawn(behaviour.run(Arc::clone(&load.responses), Arc::clone(&load.must_stop)));
                }
            }
        }

        load
    }

    /// Waits for this many more responses.
    async fn wait_for_responses(&mut self, responses: usize) {
        let goal = count(&self.responses) + responses;
        until(async || count(&self.responses) >= goal).await;
        assert!(self.clients.try_join_next().is_none(), "a request has failed");
    }

    async fn end(self) {
        self.must_stop.store(true, Ordering::SeqCst);
        with_timeout(self.clients.join_all()).await;
    }
}

/// Whether the request was never sent, because the connection was shut down gracefully.
fn is_after_goaway(error: &hyper::Error) -> bool {
    let h2 = std::error::Error::source(error).and_then(|source| source.downcast_ref::<h2::Error>());
    error.is_canceled() || h2.is_some_and(|h2| h2.is_go_away() && h2.reason() == Some(h2::Reason::NO_ERROR))
}

impl ClientBehaviour {
    async fn run(self, responses: Arc<AtomicUsize>, must_stop: Arc<AtomicBool>) {
        while !must_stop.load(Ordering::SeqCst) {
            let mut connection = match &self.tls {
                Some(config) => Connection::over(tls(self.address, HOST, config).await.expect("TLS"), self.is_h2).await,
                None => Connection::over(tcp(self.address).await, self.is_h2).await,
            };
            for number in (0..self.requests_of_connection).take_while(|_| !must_stop.load(Ordering::SeqCst)) {
                let reply = match connection.send(Request::post(["/", "/h2"][number % 2]), full("hi")).await {
                    Err(error) if self.is_h2 && self.may_drain && number > 0 && is_after_goaway(&error) => break,
                    answer => Reply::of(answer.expect("an answer")).await,
                };
                assert_eq!((reply.status, reply.seen(":body")), (200, vec!["hi"]), "{reply:?}");
                responses.fetch_add(1, Ordering::SeqCst);
                if reply.header("connection") == "close" {
                    break;
                }
            }
        }
    }
}

fn rows(certificate: &Certificate, version: usize, addresses: &[SocketAddr]) -> Vec<Row> {
    let grpc = Forward { protocol: Protocol::H2c, ..web() };
    let routes = vec![route(&format!("/{version}"), web()), route("/h2", grpc), route("/", web())];
    let site = Site { host: HOST.into(), certificate: Some(certificate.name.clone()), routes, ..Site::default() };
    vec![Row::Site(site), Row::Certificate(certificate.clone()), endpoints("web", addresses)]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_request_fails_while_routes_certificates_and_endpoints_change() {
    let certificates = [(); 2].map(|()| {
        // A client finds the issuer by its name, so the two need different ones.
        let mut params = rcgen::CertificateParams::new([HOST.to_owned()]).expect("a name");
        params.distinguished_name.push(rcgen::DnType::CommonName, fastrand::u64(..).to_string());
        let key = rcgen::KeyPair::generate().expect("a key");
        let chain = params.self_signed(&key).expect("a certificate").pem();
        Certificate { name: "team/tls".into(), chain, key: key.serialize_pem() }
    });
    let [old, new] = &certificates;
    let mut backends = vec![Backend::start("a"), Backend::start("a")];
    let addresses = |backends: &[Backend]| backends.iter().map(|backend| backend.address).collect::<Vec<_>>();
    let gateway = Gateway::start(&rows(old, 0, &addresses(&backends))).await;
    let mut tunnel = websocket(gateway.http).await;
    let mut load = Load::start(&gateway, &[old, new], false);
    let mut ending = JoinSet::new();

    for version in 1..=100 {
        // As in a rolling update, an endpoint leaves the table, and stops once the gateway no longer uses it.
        let leaving = (version % 10 == 0).then(|| backends.remove(0));
        backends.resize_with(2, || Backend::start("a"));
        gateway.change(&rows(if version < 50 { old } else { new }, version, &addresses(&backends)), "").await;
        load.wait_for_responses(40).await;

        if let Some(leaving) = leaving {
            ending.spawn(async move {
                let counts = &leaving.counts;
                while count(&counts.closed_connections) < count(&counts.connections) {
                    tokio::time::sleep(SHORT).await;
                }
            });
        }
    }

    with_timeout(ending.join_all()).await;
    load.wait_for_responses(100).await;
    load.end().await;
    assert_echoes(&mut tunnel).await;
    tls(gateway.https, HOST, &tls_config_trusting(&[new], "h2").into()).await.expect("the new certificate");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_get_fails_when_an_endpoint_ends_before_the_table_says_so() {
    let mut backends: Vec<_> = (0..5).map(|_| Backend::start("a")).collect();
    let addresses: Vec<_> = backends.iter().map(|backend| backend.address).collect();
    let gateway = Gateway::start(&rows(&certificate("team/tls", HOST), 0, &addresses)).await;
    let responses = Arc::new(AtomicUsize::new(0));
    let mut clients = JoinSet::new();

    for path in ["/", "/h2", "/", "/h2", "/", "/h2"] {
        let mut connection = Connection::http1(gateway.http).await;
        let responses = Arc::clone(&responses);
        clients.spawn(async move {
            while responses.fetch_add(1, Ordering::SeqCst) < 1_500 {
                let reply = connection.fetch(get(path)).await;
                assert_eq!(reply.status, 200, "{path}: {reply:?}");
            }
        });
    }

    for step in 1..5 {
        until(async || count(&responses) > step * 300).await;
        backends.pop();
    }
    with_timeout(clients.join_all()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_request_fails_while_a_second_gateway_takes_over() {
    let backend = Backend::start("a");
    let certificate = certificate("team/tls", HOST);
    let rows = rows(&certificate, 0, &[backend.address]);
    let sockets = Setup::default().listeners;
    let setup = || {
        let listeners = sockets.each_ref().map(|socket| socket.try_clone().expect("a second file"));
        Setup { listeners, limits: Limits { drain_idle: NEVER, ..Limits::default() }, ..Setup::default() }
    };
    let mut gateway = Gateway::with(&rows, setup()).await;
    let mut load = Load::start(&gateway, &[&certificate], true);

    for _ in 0..3 {
        load.wait_for_responses(300).await;
        let mut old = std::mem::replace(&mut gateway, Gateway::with(&rows, setup()).await);
        load.wait_for_responses(100).await;
        old.begin_drain();
        old.ended().await;
    }

    load.wait_for_responses(100).await;
    load.end().await;
}

#[tokio::test]
async fn a_draining_gateway_serves_open_connections_from_the_newest_table() {
    let a = Backend::start("a");
    let b = Backend::start("b");
    let rows = |backend: &Backend| shop([route("/", web())], &[backend.address]);
    let mut gateway = Gateway::with_limits(&rows(&a), Limits { drain_idle: NEVER, ..Limits::default() }).await;
    let mut tunnel = websocket(gateway.http).await;
    let mut kept = Vec::new();
    for _ in 0..50 {
        kept.push(Connection::http1(gateway.http).await);
    }
    for connection in &mut kept {
        assert_eq!(connection.fetch(get("/")).await.header("connection"), "");
    }
    let mut h2 = Connection::http2(gateway.http).await;
    assert_eq!(h2.fetch(get("/")).await.status, 200);

    gateway.begin_drain();
    until(async || tokio::net::TcpStream::connect(gateway.http).await.is_err()).await;
    until(async || h2.is_closed()).await;
    gateway.write(&rows(&b), "");
    // Each check of the table uses up a connection.
    loop {
        let reply = kept.pop().expect("the new table in time").fetch(get("/")).await;
        assert_eq!(reply.status, 200);
        if [reply.header("backend"), reply.header("connection")] == ["b", "close"] {
            break;
        }
        tokio::time::sleep(SHORT * 3).await;
    }
    assert_echoes(&mut tunnel).await;
    drop((tunnel, kept));
    gateway.ended().await;
}

#[tokio::test]
async fn a_drain_times_out() {
    let backend = Backend::start("a");
    let rows = shop([route("/", web())], &[backend.address]);
    let mut gateway = Gateway::with_limits(&rows, Limits { drain: SHORT, ..Limits::default() }).await;
    let mut tunnel = websocket(gateway.http).await;
    gateway.begin_drain();
    gateway.ended().await;
    assert_eq!(rest(&mut tunnel).await, "");

    let mut gateway = Gateway::with_limits(&rows, Limits { drain_idle: SHORT, ..Limits::default() }).await;
    let mut idle = Connection::http1(gateway.http).await;
    assert_eq!(idle.fetch(get("/")).await.status, 200);
    gateway.begin_drain();
    gateway.ended().await;
}

#[tokio::test]
async fn an_unreadable_site_serves_nothing_and_a_missing_file_changes_nothing() {
    let backend = Backend::start("a");
    let rows = [site("*.test", [route("/", web())]), endpoints("web", &[backend.address])];
    let gateway = Gateway::start(&rows).await;
    assert_eq!(gateway.fetch(get("/")).await.status, 200);
    let newer = r#"site/shop.test {"site":{"host":"shop.test","routes":[{"guards":{"fingerprint":true}}]}}"#;
    gateway.change(&rows, &format!("{newer}\nfuture/a {{}}\nnonsense\n")).await;
    let statuses =
        async || [gateway.fetch(get("/")).await.status, gateway.fetch(get("/").header("host", "a.test")).await.status];
    assert_eq!(statuses().await, [503, 200]);
    assert_eq!(gateway.metric("unreadable_sites").await, Some(1.0));

    std::fs::remove_file(gateway.table()).expect("no file");
    tokio::time::sleep(SHORT * 6).await;
    assert_eq!(statuses().await, [503, 200]);
    // Only polling detects a file that was not renamed into place.
    std::fs::write(gateway.table(), "").expect("an empty table");
    until(async || statuses().await == [404, 404]).await;
}

#[tokio::test]
async fn the_agent_learns_why_a_new_table_cannot_be_read() {
    let backend = Backend::start("a");
    let gateway = Gateway::start(&shop([route("/", web())], &[backend.address])).await;
    assert_eq!(gateway.control(&GatewayQuery::Problem).await, "");
    std::fs::remove_file(gateway.table()).expect("no file");
    std::fs::create_dir(gateway.table()).expect("a directory in its place");
    until(async || gateway.control(&GatewayQuery::Problem).await.contains("directory")).await;
    assert_eq!(gateway.fetch(get("/")).await.status, 200);

    std::fs::remove_dir(gateway.table()).expect("no directory");
    gateway.write(&[], "");
    until(async || gateway.control(&GatewayQuery::Problem).await.is_empty()).await;
}
