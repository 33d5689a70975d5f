//! Tests the requests that arrive in a planned gap, while a backend's last ready pod is being replaced.

use std::net::SocketAddr;

use minipod_nodeagent_gateway::Limits;
use minipod_routing::table::{self, Gap, Row};
use tokio::io::AsyncWriteExt;

use crate::support::{backend::*, client::*, *};

const LONG_MS: u64 = 3_600_000;

fn in_gap(old: SocketAddr, gap: Gap) -> [Row; 2] {
    let backend = table::Backend { name: web().backend, endpoints: vec![old], gap: Some(gap), ..Default::default() };
    [site(HOST, [route("/", web())]), Row::Backend(backend)]
}

fn lasting(timeout_ms: u64) -> Gap {
    Gap { timeout_ms, ..Gap::default() }
}

/// A gateway with one thread, at which one request may wait.
async fn with_one_place(old: &Backend) -> Gateway {
    let setup = Setup { limits: Limits { gap_requests: 1, ..Limits::default() }, threads: 1, ..Setup::default() };
    Gateway::with(&in_gap(old.address, lasting(LONG_MS)), setup).await
}

#[tokio::test]
async fn requests_wait_for_the_next_pod_as_far_as_there_is_room() {
    let old = Backend::start("old");
    let new = Backend::start("new");
    for (next, status, backend) in [(&[new.address][..], 200, "new"), (&[][..], 503, "")] {
        let gateway = with_one_place(&old).await;
        let mut first = Box::pin(gateway.fetch(get("/")));
        let mut second = Box::pin(gateway.fetch(get("/")));
        let (refused, waiting) = tokio::select! {
            reply = &mut first => (reply, second),
            reply = &mut second => (reply, first),
        };
        assert_eq!(refused.status, 503);

        gateway.change(&shop([route("/", web())], next), "").await;
        let reply = waiting.await;
        assert_eq!((reply.status, reply.header("backend")), (status, backend));
    }

    assert_eq!(count(&old.counts.requests), 0);
}

#[tokio::test]
async fn the_wait_has_a_limit_and_an_exempt_client_does_not_wait() {
    let old = Backend::start("old");
    let gateway = Gateway::start(&in_gap(old.address, lasting(50))).await;
    assert_eq!(gateway.fetch(get("/")).await.status, 503);

    let gap = Gap { exempt_clients: vec![[127, 0, 0, 1].into()], ..lasting(LONG_MS) };
    gateway.change(&in_gap(old.address, gap), "").await;
    assert_eq!(gateway.fetch(get("/")).await.header("backend"), "old");
}

#[tokio::test]
async fn the_request_of_a_client_that_has_left_is_not_delivered() {
    let old = Backend::start("old");
    let chunks = "Transfer-Encoding: chunked\r\n\r\n1\r\na\r\n1\r\nb\r\n1\r\nc\r\n0\r\n\r\n";
    for body in ["\r\n", "Content-Length: 1\r\n\r\na", chunks] {
        let new = Backend::start("new");
        let gateway =
            Gateway::with(&in_gap(old.address, lasting(LONG_MS)), Setup { threads: 1, ..Setup::default() }).await;

        // The gateway cannot tell this from a closed socket, and the test can still see the end of the connection.
        let mut stream = tcp(gateway.http).await;
        stream.write_all(format!("POST / HTTP/1.1\r\nHost: {HOST}\r\n{body}").as_bytes()).await.expect("a request");
        stream.shutdown().await.expect("the end");

        // The only thread has read the request by the time it has answered a later one.
        gateway.change(&in_gap(old.address, lasting(LONG_MS)), "").await;
        gateway.change(&shop([route("/", web())], &[new.address]), "").await;
        assert_eq!(rest(&mut stream).await, "", "{body:?}");

        assert_eq!(gateway.fetch(get("/")).await.status, 200);
        assert_eq!(count(&new.counts.requests), 1, "{body:?}");
    }
}
