//! Tests of round-robin balancing, connection pooling, retries, and waking a backend that is scaled to zero, in the
//! gateway (the node's ingress proxy).

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use http::Request;
use minipod_nodeagent_gateway::Limits;
use minipod_routing::{
    route::{Forward, Protocol},
    table::{Row, Wake},
};
use tokio::{io::AsyncWriteExt, net::TcpStream};

use crate::support::{backend::*, client::*, *};

const RETRIES: &str = r#"retries_total{namespace="team",ingress="shop"}"#;

/// A gateway with one worker whose pool state never expires.
async fn steady(rows: &[Row]) -> Gateway {
    let limits = Limits { backend_idle: NEVER, avoid: NEVER, ..Limits::default() };
    Gateway::with(rows, Setup { limits, threads: 1, ..Setup::default() }).await
}

#[tokio::test]
async fn round_robin_reuses_pooled_connections_across_changes() {
    for protocol in [Protocol::Http, Protocol::H2c] {
        let backends = ["a", "b", "c"].map(Backend::start);
        let routes = [route("/", Forward { protocol, ..web() })];
        let addresses = backends.each_ref().map(|backend| backend.address);
        let gateway = steady(&shop(routes.clone(), &addresses)).await;
        let mut order = String::new();
        for _ in 0..9 {
            let reply = Connection::http1(gateway.http).await.fetch_with(Request::post("/"), full("hi")).await;
            order += reply.header("backend");
            gateway.change(&shop(routes.clone(), &addresses), "").await;
        }

        assert_eq!(order, "abcabcabc");
        assert_eq!(backends.each_ref().map(|backend| count(&backend.counts.connections)), [1, 1, 1]);
    }
}

#[tokio::test]
async fn the_gateway_closes_unused_connections() {
    for protocol in [Protocol::Http, Protocol::H2c] {
        let backend = Backend::start("a");
        let gateway = Gateway::start(&shop([route("/", Forward { protocol, ..web() })], &[backend.address])).await;
        assert_eq!(gateway.fetch(get("/")).await.status, 200);
        until(async || count(&backend.counts.closed_connections) == 1).await;
    }
}

#[tokio::test]
async fn an_endpoint_that_refuses_or_never_accepts_is_left_out() {
    let backend = Backend::start("a");
    let closed = bound();
    let refusing = closed.local_addr().expect("a port");

    // With a full accept queue, the kernel drops the SYN of each additional connection.
    let listener = bound().listen(0).expect("a listener");
    let unresponsive = listener.local_addr().expect("a port");
    let _queued = TcpStream::connect(unresponsive).await.expect("the only place in the queue");
    for bad in [refusing, unresponsive] {
        let gateway = steady(&shop([route("/", web())], &[bad, backend.address])).await;
        for _ in 0..6 {
            let reply = Connection::http1(gateway.http).await.fetch_with(Request::post("/"), full("hi")).await;
            assert_eq!(reply.seen(":body"), ["hi"]);
        }
        assert_eq!(gateway.metric(RETRIES).await, Some(1.0));
    }

    for (addresses, want) in [(&[][..], 503), (&[refusing], 502), (&[unresponsive], 504)] {
        let connect_timeout_ms = (want == 504).then_some(200);
        let gateway = steady(&shop([route("/", Forward { connect_timeout_ms, ..web() })], addresses)).await;
        assert_eq!(gateway.fetch(get("/")).await.status, want);
    }
}

#[tokio::test]
async fn only_a_safe_request_is_retried_after_a_close_without_a_response() {
    for (method, body, want, heads) in [("GET", "", 200, 3), ("POST", "", 502, 2), ("PUT", "hi", 502, 2)] {
        let seen = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&seen);
        let address = scripted(move |mut stream| {
            let counter = Arc::clone(&counter);
            async move {
                read_head(&mut stream).await?;
                counter.fetch_add(1, Ordering::SeqCst);
                stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n").await.ok()?;
                read_head(&mut stream).await?;
                Some(counter.fetch_add(1, Ordering::SeqCst))
            }
        });
        let gateway = steady(&shop([route("/", web())], &[address])).await;
        let mut connection = Connection::http1(gateway.http).await;
        assert_eq!(connection.fetch(get("/")).await.status, 200);

        let reply = connection.fetch_with(get("/").method(method), full(body)).await;
        assert_eq!((reply.status, count(&seen)), (want, heads), "{method}");
    }
}

#[tokio::test]
async fn a_pooled_connection_closed_by_its_endpoint_fails_no_request() {
    let a = Backend::start("a");
    let b = Backend::start("b");
    let gateway = steady(&shop([route("/", web())], &[a.address, b.address])).await;
    assert_eq!(gateway.fetch(get("/")).await.header("backend"), "a");

    let counts = Arc::clone(&a.counts);
    drop(a);
    until(async || count(&counts.closed_connections) == 1).await;
    for _ in 0..4 {
        let reply = Connection::http1(gateway.http).await.fetch_with(Request::post("/"), full("hi")).await;
        assert_eq!([reply.header("backend"), &reply.seen(":body").concat()], ["b", "hi"]);
    }
}

#[tokio::test]
async fn a_refused_stream_goes_to_another_endpoint_with_its_body() {
    let backend = Backend::start("a");
    let refusing = scripted(async |stream| {
        let mut connection = h2::server::handshake(stream).await.expect("HTTP/2");
        while let Some(Ok((mut request, mut respond))) = connection.accept().await {
            tokio::spawn(async move {
                request.body_mut().data().await;
                respond.send_reset(h2::Reason::REFUSED_STREAM);
            });
        }
    });

    let routes = [route("/", Forward { protocol: Protocol::H2c, ..web() })];
    let gateway = steady(&shop(routes, &[refusing, backend.address])).await;
    let reply = Connection::http2(gateway.http).await.fetch_with(Request::post("/"), full("hi")).await;
    assert_eq!((reply.seen(":body"), gateway.metric(RETRIES).await), (vec!["hi"], Some(1.0)));
}

#[tokio::test]
async fn many_open_streams_get_more_connections() {
    let backend = Backend::start("a");
    let gateway = steady(&shop([route("/", Forward { protocol: Protocol::H2c, ..web() })], &[backend.address])).await;
    let mut open = Vec::new();
    for _ in 0..3 {
        let mut connection = Connection::http2(gateway.http).await;
        for _ in 0..90 {
            let (sender, body) = channel();
            open.push((sender, connection.send(Request::post("/echo"), body).await.expect("a head")));
        }
    }

    assert_eq!(count(&backend.counts.connections), 3);
}

#[tokio::test]
async fn a_request_wakes_a_sleeping_backend_and_waits_for_a_validated_endpoint() {
    let [service, woken] = ["service", "woken"].map(Backend::start);
    let asleep = |timeout_s| {
        let mut rows = shop([route("/", web())], &[]);
        for row in &mut rows {
            if let Row::Backend(backend) = row {
                backend.wake = Some(Wake { address: service.address, timeout_s });
            }
        }
        rows
    };
    let gateway = Gateway::start(&asleep(120)).await;
    let wake = async {
        until(async || count(&service.counts.connections) > 0).await;
        gateway.write(&shop([route("/", web())], &[woken.address]), "");
    };
    let (reply, ()) = tokio::join!(gateway.fetch(get("/")), wake);
    assert_eq!(reply.header("backend"), "woken");

    gateway.change(&asleep(1), "").await;
    assert_eq!(gateway.fetch(get("/")).await.status, 503);
}
