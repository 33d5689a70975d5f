//! Tests with malformed or excessive input, which the gateway (the node's ingress proxy) must reject or limit while it
//! keeps serving other clients.

use minipod_nodeagent_gateway::Limits;
use minipod_routing::route::{AccessRules, Route};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use tokio::io::AsyncWriteExt;

use crate::support::{backend::*, client::*, *};

#[tokio::test]
async fn ambiguous_framing_reaches_no_backend() {
    let backend = Backend::start("a");
    let gateway = Gateway::start(&shop([route("/", web())], &[backend.address])).await;
    let smuggled = "0\r\n\r\nGET /smuggled HTTP/1.1\r\nHost: shop.test\r\n\r\n";
    let request = |framing: &str| format!("POST / HTTP/1.1\r\nHost: shop.test\r\n{framing}\r\n\r\n{smuggled}");
    let both = "Content-Length: 48\r\nTransfer-Encoding: chunked";
    for framing in [
        both,
        "Transfer-Encoding: chunked\r\nContent-Length: 48",
        "Content-Length: 5\r\nContent-Length: 48",
        "Content-Length: +5",
        "Transfer-Encoding: gzip, chunked",
        "Transfer-Encoding: chunked\r\nTransfer-Encoding: chunked",
        "Transfer-Encoding: xchunked",
        "Transfer-Encoding : chunked",
        "Transfer-Encoding:\r\n chunked",
    ] {
        let response = raw(gateway.http, request(framing)).await;
        assert!(
            response.starts_with("HTTP/1.1 400 ") && response.matches("HTTP/1.1").count() == 1,
            "{framing}: {response}"
        );
    }
    assert_eq!(count(&backend.counts.requests), 0);

    let harmless = "GET / HTTP/1.1\r\nHost: shop.test\r\n\r\n";
    let mut stream = tcp(gateway.http).await;
    stream.write_all(harmless.as_bytes()).await.expect("a request");
    with_timeout(read_head(&mut stream)).await.expect("an answer");
    stream.write_all(request(both).as_bytes()).await.expect("a second request");
    assert!(rest(&mut stream).await.contains("HTTP/1.1 400 "));

    // In a pipeline, hyper drops the length, and closes the connection after this request.
    let responses = raw(gateway.http, format!("{harmless}{}", request(both))).await;
    assert!(!responses.contains("smuggled") && !responses.contains("content-length: 48\n"), "{responses}");

    let bad_chunk = "POST / HTTP/1.1\r\nHost: shop.test\r\nTransfer-Encoding: chunked\r\n\r\n2\nhi\r\n0\r\n\r\n";
    assert!(raw(gateway.http, bad_chunk).await.starts_with("HTTP/1.1 400 "));
}

#[tokio::test]
async fn the_request_head_size_is_limited() {
    let backend = Backend::start("a");
    let gateway = Gateway::start(&shop([route("/", web())], &[backend.address])).await;
    for (bytes, want) in [(60_000, 200), (70_000, 431)] {
        assert_eq!(gateway.fetch(get("/").header("large", "a".repeat(bytes))).await.status, want);
    }

    let many = format!("GET / HTTP/1.1\r\nHost: shop.test\r\n{}\r\n", "A: b\r\n".repeat(100));
    assert!(raw(gateway.http, many).await.starts_with("HTTP/1.1 431 "));
    let request = get("/").header("large", "a".repeat(70_000));
    let refused = Connection::http2(gateway.http).await.send(request, full("")).await;
    assert!(refused.ok().is_none_or(|response| response.status() == 431));
    assert_eq!(count(&backend.counts.requests), 1);
}

#[tokio::test]
async fn no_path_encoding_bypasses_an_access_rule() {
    let backend = Backend::start("a");
    let guards = AccessRules { allowed: vec![range("192.0.2.0/24")], ..AccessRules::default() };
    let gateway =
        Gateway::start(&shop([Route { guards, ..route("/admin", web()) }, route("/", web())], &[backend.address]))
            .await;

    for (path, want) in [
        ("/open/../admin", 403),
        ("/open/%2e%2E/admin/", 403),
        ("//admin", 403),
        ("/./%61dmin", 403),
        ("/admin%2Fusers", 400),
        ("/%2fadmin", 400),
        ("/admin;a/users", 400),
        ("/open%2F..%2Fadmin", 400),
        ("/open/..;/admin", 400),
        ("/open\\..\\admin", 400),
        ("/admin%00", 400),
    ] {
        for mut connection in [Connection::http1(gateway.http).await, Connection::http2(gateway.http).await] {
            assert_eq!(connection.fetch(get(path)).await.status, want, "{path}");
        }
    }

    assert_eq!(count(&backend.counts.requests), 0);
}

#[tokio::test]
async fn a_flood_of_resets_ends_its_connection() {
    let backend = Backend::start("a");
    let rows = shop([route("/", web())], &[backend.address]);
    let gateway =
        Gateway::with_limits(&rows, Limits { h2_resets: 5, head: NEVER, idle: NEVER, ..Limits::default() }).await;

    // A slow flood gets each request to the backend first. h2 itself does not count those resets.
    for is_slow in [true, false] {
        let (mut sender, connection) = h2::client::handshake(tcp(gateway.http).await).await.expect("HTTP/2");
        let connection = tokio::spawn(connection);
        let flood = async {
            while !connection.is_finished() {
                let before = count(&backend.counts.requests);
                let request = get("http://shop.test/hang").body(()).expect("a request");
                let Ok(()) = std::future::poll_fn(|cx| sender.poll_ready(cx)).await else { break };
                let Ok((_answer, mut stream)) = sender.send_request(request, true) else { break };
                tokio::task::yield_now().await;
                until(async || !is_slow || connection.is_finished() || count(&backend.counts.requests) > before).await;
                stream.send_reset(h2::Reason::CANCEL);
            }
        };
        with_timeout(flood).await;
        assert_eq!(gateway.fetch(get("/")).await.status, 200);
    }

    until(async || gateway.metric("open_connections").await == Some(0.0)).await;
}

#[tokio::test]
async fn idle_connections_and_a_hanging_backend_do_not_stop_others() {
    let (_, files) = getrlimit(Resource::RLIMIT_NOFILE).expect("a limit");
    setrlimit(Resource::RLIMIT_NOFILE, files, files).expect("a higher limit");

    // This process has both ends of each connection, and the other tests need file descriptors too.
    let connections = (files.saturating_sub(2_500) / 2).min(10_000);
    let backend = Backend::start("a");
    let rows = shop([route("/", web())], &[backend.address]);
    let gateway = Gateway::with_limits(&rows, Limits { head: NEVER, read: NEVER, ..Limits::default() }).await;
    let mut streams = Vec::new();
    for _ in 0..connections {
        streams.push(tcp(gateway.http).await);
    }
    for stream in &mut streams[..100] {
        stream.write_all(b"GET /hang HTTP/1.1\r\nHost: shop.test\r\n\r\n").await.expect("a request");
    }

    until(async || count(&backend.counts.requests) == 100).await;
    until(async || gateway.metric("open_connections").await == Some(connections as f64)).await;
    assert_eq!(gateway.fetch(get("/")).await.status, 200);

    drop(streams);
    until(async || count(&backend.counts.closed_connections) >= 100).await;
    until(async || gateway.metric("open_connections").await == Some(0.0)).await;
}

#[tokio::test]
async fn at_the_limit_idle_connections_are_closed_and_busy_ones_are_kept() {
    let backend = Backend::start("a");
    let limits = Limits { connections: 10, head: NEVER, idle: NEVER, overload_idle: SHORT, ..Limits::default() };
    let gateway = Gateway::with_limits(&shop([route("/", web())], &[backend.address]), limits).await;
    let mut tunnel = websocket(gateway.http).await;
    let mut idle = Vec::new();
    for _ in 0..25 {
        idle.push(tcp(gateway.http).await);
    }

    assert!(gateway.metric("open_connections").await.is_some_and(|open| open <= 10.0));
    let response = raw(gateway.http, "GET / HTTP/1.1\r\nHost: shop.test\r\nConnection: close\r\n\r\n").await;
    assert!(response.starts_with("HTTP/1.1 200 "), "{response}");
    assert_echoes(&mut tunnel).await;
}
