//! Tests of the metrics, access logs and tracing spans of the gateway (the node's ingress proxy).

use std::sync::{Arc, Mutex};

use minipod_nodeagent_gateway::Tracer;
use minipod_routing::{
    control::GatewayQuery,
    route::Route,
    table::{LogFormat, Row, Settings},
};
use tokio::io::AsyncWriteExt;
use tracing::{
    Dispatch, Event, Metadata, Subscriber,
    field::{Empty, Field},
    span::{Attributes, Id, Record},
};

use crate::support::{backend::*, client::*, *};

#[tokio::test]
async fn each_ingress_has_its_metrics_and_its_log() {
    let backend = Backend::start("a");
    let routes = [Route { source: "team/\"odd\"".into(), ..Route::default() }];
    let mut rows = shop([route("/", web())], &[backend.address]);
    rows.extend([site("odd.test", routes), Row::Certificate(certificate("team/tls", HOST))]);
    let gateway = Gateway::start(&rows).await;
    gateway.fetch(get("/cart?token=secret")).await;
    gateway.fetch(get("/").header("status-from-a", 404)).await;
    gateway.fetch(get("/").header("host", "odd.test")).await;
    gateway.fetch(get("/").header("host", "unknown.test")).await;
    gateway.change(&shop([route("/a", web()), route("/", web())], &[backend.address]), "").await;
    gateway.change(&rows, "").await;
    gateway.fetch(get("/").header("host", "odd.test")).await;
    for (series, want) in [
        (r#"requests_total{namespace="team",ingress="shop",code="2xx"}"#, 1.0),
        (r#"requests_total{namespace="team",ingress="shop",code="4xx"}"#, 1.0),
        (r#"requests_total{namespace="team",ingress="\"odd\"",code="5xx"}"#, 1.0),
        (r#"request_duration_seconds_bucket{namespace="team",ingress="shop",le="60"}"#, 2.0),
        (r#"request_duration_seconds_count{namespace="team",ingress="shop"}"#, 2.0),
        // rcgen's certificates expire on 1 January 4096.
        (r#"certificate_expiry_timestamp_seconds{namespace="team",secret="tls"}"#, 67_090_118_400.0),
    ] {
        assert_eq!(gateway.metric(series).await, Some(want), "{series}");
    }
    assert!(gateway.metric(r#"requests_total{namespace="",ingress="",code="4xx"}"#).await >= Some(1.0));

    let log = gateway.log("team/shop", "of another process").await;
    let [first, _] = &log.entries[..] else { panic!("{log:?}") };
    let texts = [&first.method, &first.host, &first.path, &first.endpoint, &first.reason];
    assert_eq!(texts, ["GET", HOST, "/cart", &backend.address.to_string(), ""]);
    assert_eq!((first.client, first.status), (Some([127, 0, 0, 1].into()), 200));
    assert_eq!(gateway.log("team/\"odd\"", "").await.entries[0].reason, "the route is not safe to serve");
    assert_eq!(gateway.log("team/shop", &log.cursor).await.entries, []);

    let mut stream = tcp(gateway.http).await;
    stream.write_all(b"GET /hang HTTP/1.1\r\nHost: shop.test\r\n\r\n").await.expect("a request");
    until(async || count(&backend.counts.requests) == 3).await;
    drop(stream);
    until(async || gateway.log("team/shop", &log.cursor).await.entries.iter().map(|entry| entry.status).eq([499]))
        .await;
}

#[tokio::test]
async fn the_log_of_an_ingress_has_its_malformed_requests() {
    let certificate = certificate("tls", HOST);
    let config = Arc::new(tls_config_trusting(&[&certificate], "h2"));
    let settings = Row::Settings(Settings { default_certificate: Some("tls".into()), ..Settings::default() });
    let gateway = Gateway::start(&[site(HOST, [route("/a", web())]), settings, Row::Certificate(certificate)]).await;
    for (path, more) in [("/a?b=\"c\"", String::new()), ("/a/%", String::new()), ("/a/many", "A: b\r\n".repeat(100))] {
        raw(gateway.http, format!("GET {path} HTTP/1.1\r\nHost: {HOST}\r\n{more}\r\n")).await;
    }

    Connection::http2(gateway.http).await.fetch(get("/a/large").header("a", "b".repeat(70_000))).await;
    // An empty SETTINGS frame, and a GET for `/a?"`, which no client library would send.
    let frames = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0\0\0\x08\x01\x05\0\0\0\x01\x82\x87\x04\x04/a?\"";
    let mut stream = tls(gateway.https, HOST, &config).await.expect("TLS");
    stream.write_all(frames).await.expect("a request");
    until(async || gateway.log("team/shop", "").await.entries.len() == 5).await;

    let entries = gateway.log("team/shop", "").await.entries;
    let found: Vec<_> = entries.iter().map(|it| (&*it.path, it.status, it.reason.contains("need an escape"))).collect();
    assert_eq!(
        found,
        [("/a", 400, true), ("/a/%", 400, false), ("/a/many", 431, false), ("/a/large", 431, false), ("", 400, true)]
    );
}

#[tokio::test]
async fn a_line_for_collectors_has_the_id_that_the_backend_has_got() {
    let backend = Backend::start("a");
    let lines_with = async |access_log, request| {
        let mut rows = shop([route("/a", web())], &[backend.address]);
        rows.push(Row::Settings(Settings { access_log, ..Settings::default() }));
        let gateway = Gateway::start(&rows).await;
        let reply = gateway.fetch(request).await;
        let ids: Vec<_> = gateway.log("team/shop", "").await.entries.into_iter().map(|it| it.request_id).collect();
        assert_eq!(reply.seen("x-request-id"), ids);
        (reply, gateway.control(&GatewayQuery::LogLines).await)
    };
    assert_eq!(lines_with(None, get("/a")).await.1, "");

    let request = get("/a?secret").header("referer", "http://b.test/?secret").header("x-request-id", "two words");
    let (reply, line) = lines_with(Some(LogFormat::Json), request).await;
    let json: serde_json::Value = serde_json::from_str(&line).expect("one object");
    let id = reply.seen("x-request-id").concat();
    let want = [&*id, "127.0.0.1", "team/shop", "http://b.test/"];
    assert_eq!(["requestId", "client", "route", "referer"].map(|key| json[key].as_str()), want.map(Some));
    assert!(id.len() == 32 && json["bytes"] == reply.body.len() && !line.contains("secret"), "{line}");

    let request = get("/b\"").header("user-agent", "a\" 200\t").header("x-request-id", "7");
    let (reply, line) = lines_with(Some(LogFormat::Combined), request).await;
    assert_eq!(reply.header("x-request-id"), "7");
    assert!(
        line.starts_with("127.0.0.1 - - [") && line.ends_with(" 7 \"no route of this host has this path\"\n"),
        "{line}"
    );
    assert!(line.contains(r#" +0000] "GET /b%22 HTTP/1.1" 404 51 "-" "a%22 200" shop.test - - "#), "{line}");
}

/// Collects each recorded field, and the end of each span.
struct SpanRecorder(Arc<Mutex<Vec<String>>>);

impl Subscriber for SpanRecorder {
    fn enabled(&self, _: &Metadata<'_>) -> bool {
        true
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, values: &Record<'_>) {
        let mut notes = self.0.lock().expect("a lock");
        values.record(&mut |field: &Field, value: &dyn std::fmt::Debug| notes.push(format!("{field}={value:?}")));
    }

    fn try_close(&self, _: Id) -> bool {
        self.0.lock().expect("a lock").push("end".into());
        true
    }

    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn event(&self, _: &Event<'_>) {}
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}

#[tokio::test]
async fn the_span_of_a_routed_request_lasts_until_the_response_headers() {
    let backend = Backend::start("a");
    let notes = Arc::new(Mutex::new(Vec::new()));
    let dispatch = Dispatch::new(SpanRecorder(Arc::clone(&notes)));
    let tracer: Tracer = Arc::new(move |headers, source| {
        headers.insert("traceparent", source.parse().expect("a value"));
        tracing::dispatcher::with_default(&dispatch, || {
            tracing::info_span!(
                "request",
                http.request.method = Empty,
                http.response.status_code = Empty,
                server.address = Empty,
                network.peer.address = Empty,
            )
        })
    });

    let rows = shop([route("/a", web())], &[backend.address]);
    let gateway = Gateway::with(&rows, Setup { tracer: Some(tracer), ..Setup::default() }).await;
    assert_eq!(gateway.fetch(get("/b")).await.status, 404);
    assert_eq!(gateway.fetch(get("/a")).await.seen("traceparent"), ["team/shop"]);

    let want = [
        "http.request.method=\"GET\"",
        "server.address=\"shop.test\"",
        "network.peer.address=127.0.0.1",
        "http.response.status_code=200",
        "end",
    ];
    assert_eq!(*notes.lock().expect("a lock"), want);
}

#[tokio::test]
async fn a_ping_is_no_request() {
    let backend = Backend::start("a");
    let gateway = Gateway::start(&shop([route("/", web())], &[backend.address])).await;
    let before = gateway.control(&GatewayQuery::Metrics).await;

    assert_eq!(gateway.control(&GatewayQuery::Ping).await, minipod_routing::control::PONG);
    assert_eq!(gateway.control(&GatewayQuery::Metrics).await, before);
}
