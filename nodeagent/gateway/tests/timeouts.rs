//! Tests of the gateway (the node's ingress proxy) with slow clients and slow backends. Each test shortens one timeout,
//! and the others never expire.

use http::Request;
use http_body::Frame;
use http_body_util::BodyExt;
use minipod_nodeagent_gateway::Limits;
use minipod_routing::route::{Forward, Protocol};
use tokio::{io::AsyncWriteExt, time::sleep};

use crate::support::{backend::*, client::*, *};

fn no_timeouts() -> Limits {
    let limits = Limits { handshake: NEVER, head: NEVER, idle: NEVER, ..Limits::default() };
    Limits { stall: NEVER, read: NEVER, send: NEVER, ..limits }
}

#[tokio::test]
async fn a_slow_handshake_or_head_ends_its_connection() {
    let gateway = Gateway::with_limits(&[], Limits { handshake: SHORT, ..no_timeouts() }).await;
    assert_eq!(raw(gateway.https, [22, 3, 1]).await, "");

    let gateway = Gateway::with_limits(&[], Limits { head: SHORT, ..no_timeouts() }).await;
    assert_eq!(raw(gateway.http, "").await, "");
    raw(gateway.http, "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await;
    for start in ["", "GET / HTTP/1.1\r\nHost: a\r\n\r\n"] {
        let mut stream = tcp(gateway.http).await;
        let _ = stream.write_all(start.as_bytes()).await;
        sleep(SHORT / 10).await;
        let _ = stream.write_all(b"GET / HTTP/1.1\r\nSlow: ").await;
        // Progress must not extend the request head timeout.
        until(async || stream.write_all(b"a").await.is_err()).await;
    }
}

#[tokio::test]
async fn an_idle_connection_ends_but_a_busy_one_stays() {
    let backend = Backend::start("a");
    let rows = shop([route("/", web())], &[backend.address]);
    let gateway = Gateway::with_limits(&rows, Limits { idle: SHORT, ..no_timeouts() }).await;
    for mut connection in [Connection::http1(gateway.http).await, Connection::http2(gateway.http).await] {
        let (sender, body) = channel();
        let response = connection.send(Request::post("/echo"), body).await.expect("a head");
        sleep(SHORT * 2).await;
        sender.send(Frame::data("late".into())).await.expect("an open stream");
        drop(sender);
        assert_eq!(Reply::of(response).await.body, "late");
        until(async || connection.is_closed()).await;
    }
}

#[tokio::test]
async fn a_client_that_stops_sending_or_reading_loses_its_request() {
    for protocol in [Protocol::Http, Protocol::H2c] {
        let backend = Backend::start("a");
        let rows = shop([route("/", Forward { protocol, ..web() })], &[backend.address]);
        let gateway = Gateway::with_limits(&rows, Limits { stall: SHORT, ..no_timeouts() }).await;
        let answer = raw(gateway.http, "PUT / HTTP/1.1\r\nHost: shop.test\r\nContent-Length: 9\r\n\r\nhalf").await;
        assert!(answer.starts_with("HTTP/1.1 408 "), "{answer}");

        let mut stream = tcp(gateway.http).await;
        stream.write_all(b"GET /endless HTTP/1.1\r\nHost: shop.test\r\n\r\n").await.expect("a request");
        until(async || count(&backend.counts.cancelled) == 1).await;

        let (mut sender, connection) = h2::client::handshake(tcp(gateway.http).await).await.expect("HTTP/2");
        tokio::spawn(connection);
        let request = get("http://shop.test/endless").body(()).expect("a request");
        let _unread = sender.send_request(request, true).expect("a stream");
        until(async || count(&backend.counts.cancelled) == 2).await;
    }
}

#[tokio::test]
async fn a_backend_that_hangs_gives_504() {
    let backend = Backend::start("a");
    for protocol in [Protocol::Http, Protocol::H2c] {
        let forward = Forward { protocol, ..web() };
        let routes = [
            route("/read", Forward { read_timeout_ms: Some(200), ..forward.clone() }),
            route("/send", Forward { send_timeout_ms: Some(200), ..forward.clone() }),
            route("/", forward),
        ];
        let rows = shop(routes, &[backend.address]);
        let gateway = Gateway::with_limits(&rows, no_timeouts()).await;
        let mut connection = Connection::http2(gateway.http).await;
        assert_eq!(connection.fetch(get("/read/hang")).await.status, 504);
        assert_eq!(connection.fetch_with(Request::post("/read/hang"), full("hi")).await.status, 504);
        let (sender, body) = channel();
        tokio::spawn(async move { while sender.send(Frame::data(vec![0; 65_536].into())).await.is_ok() {} });
        let reply = connection.fetch_with(Request::post("/send/hang"), body).await;
        assert_eq!(reply.body, "504 Gateway Timeout: the endpoint does not take the request\n");

        let gateway = Gateway::with_limits(&rows, Limits { read: SHORT, ..no_timeouts() }).await;
        assert_eq!(gateway.fetch(get("/hang")).await.status, 504);
    }
}

#[tokio::test]
async fn streams_and_tunnels_have_a_limit_of_their_own() {
    let backend = Backend::start("a");
    let rows = shop([route("/", web())], &[backend.address]);
    let gateway = Gateway::with_limits(&rows, Limits { read: SHORT, stall: SHORT, idle: SHORT, ..no_timeouts() }).await;
    let (sender, body) = channel();
    let request = Request::post("/").header("content-type", "application/grpc");
    let mut connection = Connection::http2(gateway.http).await;
    let send_late = async move {
        sleep(SHORT * 3).await;
        sender.send(Frame::data("late".into())).await.expect("an open stream");
    };
    assert_eq!(tokio::join!(connection.fetch_with(request, body), send_late).0.seen(":body"), ["late"]);

    let gateway = Gateway::with_limits(&rows, Limits { stall: SHORT, idle: SHORT, ..no_timeouts() }).await;
    let mut tunnel = websocket(gateway.http).await;
    sleep(SHORT * 3).await;
    assert_echoes(&mut tunnel).await;

    let gateway = Gateway::with_limits(&rows, Limits { stream_idle: SHORT, ..no_timeouts() }).await;
    assert_eq!(rest(&mut websocket(gateway.http).await).await, "");
    let (_sender, body) = channel();
    let response = Connection::http2(gateway.http).await.send(Request::post("/echo"), body).await;
    assert!(with_timeout(async { response?.collect().await }).await.is_err());
}
