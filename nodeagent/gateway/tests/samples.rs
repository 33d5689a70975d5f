//! Tests what the gateway (the node's ingress proxy) records about each endpoint's requests, and about gRPC calls.

use std::net::SocketAddr;

use bytes::Bytes;
use http::{HeaderMap, HeaderName, Request, Response};
use minipod_routing::{
    control::GatewayQuery,
    route::{Forward, Protocol},
    samples::{EndpointSamples, RequestSample, SampleResult},
    traffic::GatewayTraffic,
};
use tokio::io::AsyncWriteExt;

use crate::support::{backend::*, client::*, *};

/// The first request of an endpoint, which is always sampled.
async fn first_sample(gateway: &Gateway, endpoint: SocketAddr) -> Option<RequestSample> {
    let query = GatewayQuery::Samples { backends: vec![web().backend], max_age_ms: u64::MAX, limit: 1_000 };
    let report: Vec<EndpointSamples> = serde_json::from_str(&gateway.control(&query).await).expect("samples");
    report.iter().find(|samples| samples.address == endpoint.ip())?.samples.first().copied()
}

async fn first_result(gateway: &Gateway, endpoint: SocketAddr) -> Option<SampleResult> {
    Some(first_sample(gateway, endpoint).await?.result)
}

/// A gRPC server that ends each call with this status, after a message or at once.
fn grpc_server(status: u16, has_message: bool) -> SocketAddr {
    scripted(move |stream| async move {
        let mut connection = h2::server::handshake(stream).await.expect("HTTP/2");
        while let Some(Ok((_request, mut respond))) = connection.accept().await {
            let fields = HeaderMap::from_iter([(HeaderName::from_static("grpc-status"), status.into())]);
            let mut head = Response::builder().header("content-type", "application/grpc").body(()).expect("a head");
            if has_message {
                let mut body = respond.send_response(head, false).expect("a response");
                body.send_data(Bytes::from_static(&[0; 5]), false).expect("a message");
                body.send_trailers(fields).expect("trailers");
            } else {
                head.headers_mut().extend(fields);
                respond.send_response(head, true).expect("a response");
            }
        }
    })
}

#[tokio::test]
async fn a_grpc_status_is_logged_counted_and_sampled() {
    for (status, has_message, is_error) in [(13, false, true), (13, true, true), (5, false, false), (0, true, false)] {
        let address = grpc_server(status, has_message);
        let routes = [route("/", Forward { protocol: Protocol::H2c, ..web() })];
        let gateway = Gateway::start(&shop(routes, &[address])).await;
        let call = Request::post("/a.B/C").header("te", "trailers").header("content-type", "application/grpc");
        assert_eq!(Connection::http2(gateway.http).await.fetch(call).await.status, 200);

        until(async || !gateway.log("team/shop", "").await.entries.is_empty()).await;
        let log = gateway.log("team/shop", "").await;
        let [entry] = &log.entries[..] else { panic!("{log:?}") };
        assert_eq!((entry.path.as_str(), entry.grpc_status.map(u16::from)), ("/a.B/C", Some(status)));

        let json = gateway.control(&GatewayQuery::Traffic { prefix: String::new() }).await;
        let traffic: GatewayTraffic = serde_json::from_str(&json).expect("a report");
        assert_eq!(traffic.routes[0].minutes[0].1.grpc_errors, u64::from(is_error), "{status}");
        let metric = gateway.metric(r#"grpc_errors_total{namespace="team",ingress="shop"}"#).await;
        assert_eq!(metric.is_some(), is_error, "{status}");

        let want = if is_error { SampleResult::Failed } else { SampleResult::Served };
        assert_eq!(first_result(&gateway, address).await, Some(want), "{status}");
    }
}

#[tokio::test]
async fn samples_blame_the_endpoint_only_for_its_own_failures_and_outlive_it() {
    let gateway = Gateway::start(&shop([route("/", web())], &[])).await;
    let mut expected = Vec::new();
    for (status, want) in [(404, SampleResult::Served), (501, SampleResult::Served), (500, SampleResult::Failed)] {
        let backend = Backend::start("a");
        gateway.change(&shop([route("/", web())], &[backend.address]), "").await;
        gateway.fetch(get("/").header("status-from-a", status)).await;
        expected.push((backend.address, want));
    }

    let refusing = bound();
    let closing = scripted(async |mut stream| read_head(&mut stream).await);
    for (address, want) in
        [(refusing.local_addr().expect("a port"), SampleResult::Unreachable), (closing, SampleResult::Failed)]
    {
        gateway.change(&shop([route("/", web())], &[address]), "").await;
        assert_eq!(gateway.fetch(get("/")).await.status, 502);
        expected.push((address, want));
    }

    for (address, want) in expected {
        assert_eq!(first_result(&gateway, address).await, Some(want));
    }
}

#[tokio::test]
async fn a_request_that_hangs_is_sampled_before_it_ends() {
    let backend = Backend::start("a");
    let gateway = Gateway::start(&shop([route("/", web())], &[backend.address])).await;
    let mut stream = tcp(gateway.http).await;
    stream.write_all(b"GET /hang HTTP/1.1\r\nHost: shop.test\r\n\r\n").await.expect("a request");

    until(async || first_sample(&gateway, backend.address).await.is_some_and(|sample| sample.latency_ms > 0)).await;
    assert_eq!(first_result(&gateway, backend.address).await, Some(SampleResult::Pending));

    drop(stream);
    until(async || first_result(&gateway, backend.address).await == Some(SampleResult::Abandoned)).await;
}
