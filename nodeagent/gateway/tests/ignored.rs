//! Tests how the gateway (the node's ingress proxy) serves *ignored* requests, such as uptime checks. They neither wake
//! a sleeping (paused or scaled-to-zero) workload nor keep it awake.

use std::net::SocketAddr;

use http::Request;
use minipod_nodeagent_gateway::Limits;
use minipod_routing::{
    route::Route,
    table::{self, IGNORED_SOURCE_PORTS, IgnoredTraffic, Row, Wake},
};
use tokio::io::AsyncWriteExt;

use crate::support::{backend::*, client::*, *};

fn checks(is_asleep: bool) -> IgnoredTraffic {
    IgnoredTraffic { paths: vec!["/healthz".into(), "/status/*".into()], is_asleep, ..IgnoredTraffic::default() }
}

fn rows(ignored: IgnoredTraffic, endpoints: &[SocketAddr], wake: Option<Wake>) -> [Row; 2] {
    let mut closed: Route = route("/status/closed", web());
    closed.guards.allowed = vec![range("192.0.2.0/24")];
    let backend = table::Backend {
        name: web().backend,
        endpoints: endpoints.into(),
        wake,
        ignored: Some(Box::new(ignored)),
        ..table::Backend::default()
    };
    [site(HOST, [closed, route("/", web())]), Row::Backend(backend)]
}

#[tokio::test]
async fn ignored_requests_and_visitors_never_share_a_connection() {
    let awake = scripted(|mut stream| async move {
        let is_ignored = IGNORED_SOURCE_PORTS.contains(&stream.peer_addr().expect("a peer").port());
        while read_head(&mut stream).await.is_some() {
            let answer = format!("HTTP/1.1 204 No Content\r\nignored: {is_ignored}\r\n\r\n");
            stream.write_all(answer.as_bytes()).await.expect("written");
        }
    });

    let frozen = bound();
    let endpoints = [frozen.local_addr().expect("a port"), awake];
    let gateway = Gateway::start(&rows(checks(false), &endpoints, None)).await;
    let mut client = Connection::http1(gateway.http).await;
    for (path, want) in [
        ("/healthz?a=b", "true"),
        ("/healthz/more", "false"),
        ("/status/a/b", "true"),
        ("/status/../cart", "false"),
        ("/statuses", "false"),
    ] {
        assert_eq!(client.fetch(get(path)).await.header("ignored"), want, "{path}");
    }

    for (ignored, want) in [
        (IgnoredTraffic { clients: vec![range("127.0.0.0/8")], ..IgnoredTraffic::default() }, "true"),
        (IgnoredTraffic { clients: vec![range("192.0.2.0/24")], ..IgnoredTraffic::default() }, "false"),
        (IgnoredTraffic { is_all: true, ..IgnoredTraffic::default() }, "true"),
    ] {
        gateway.change(&rows(ignored, &endpoints, None), "").await;
        assert_eq!(gateway.fetch(get("/")).await.header("ignored"), want);
    }
}

#[tokio::test]
async fn the_gateway_answers_only_for_a_workload_that_sleeps_and_can_wake() {
    let service = Backend::start("service");
    let wake = Some(Wake { address: service.address, timeout_s: 120 });
    let frozen = bound();
    let refusing = [frozen.local_addr().expect("a port")];
    let limits = Limits { sleep_confirmation: SHORT, ..Limits::default() };
    let gateway = Gateway::with_limits(&rows(checks(false), &[], wake), limits).await;
    assert_eq!(gateway.fetch(get("/healthz")).await.status, 503, "it cannot wake");

    for asleep in [rows(checks(true), &[], wake), rows(checks(true), &refusing, None)] {
        gateway.change(&asleep, "").await;
        let reply = gateway.fetch(get("/healthz")).await;
        assert_eq!((reply.status, reply.header("minipod-sleeping")), (200, "true"));
        assert_eq!(gateway.fetch(Request::post("/healthz")).await.status, 503);
        assert_eq!(gateway.fetch(get("/status/closed")).await.status, 403);
    }

    gateway.change(&rows(checks(false), &refusing, None), "").await;
    assert_eq!(gateway.fetch(get("/healthz")).await.status, 502, "it is awake and broken");
    assert_eq!(count(&service.counts.connections), 0, "nothing has knocked");
}
