//! Tests of the gateway (the node's ingress proxy) behind load balancers that use the PROXY protocol.

use std::sync::Arc;

use minipod_routing::{
    route::AccessRules,
    table::{Row, Settings},
};
use tokio::io::AsyncWriteExt;
use tokio_rustls::TlsConnector;

use crate::support::{backend::*, client::*, *};

const REQUEST: &str = "GET / HTTP/1.1\r\nHost: shop.test\r\nX-Forwarded-For: 192.0.2.9\r\nConnection: close\r\n\r\n";

#[tokio::test]
async fn the_proxy_protocol_is_required_from_listed_balancers_and_only_trusted_from_them() {
    let backend = Backend::start("a");
    let certificate = certificate("tls", HOST);
    let rows = |balancer| {
        let guards = AccessRules { allowed: vec![range("192.0.2.9")], ..AccessRules::default() };
        let settings = Settings {
            proxy_protocol: vec![range(balancer)],
            trusted_proxies: vec![range("192.0.2.100")],
            default_certificate: Some("tls".into()),
            ..Settings::default()
        };
        let more = vec![Row::Settings(settings), Row::Certificate(certificate.clone())];
        [shop([guarded("/", guards)], &[backend.address]), more].concat()
    };
    let gateway = Gateway::start(&rows("127.0.0.1")).await;
    let fetch = async |words: &str| raw(gateway.http, format!("PROXY {words}\r\n{REQUEST}")).await;
    for (words, want) in [
        ("TCP4 192.0.2.9 192.0.2.1 5000 80", "x-forwarded-proto: http\n"),
        ("TCP4 192.0.2.9 192.0.2.1 5000 443", "x-forwarded-proto: https\n"),
        ("TCP4 192.0.2.100 192.0.2.1 5000 80", "x-real-ip: 192.0.2.9\n"),
        ("TCP4 192.0.2.8 192.0.2.1 5000 80", "HTTP/1.1 403 "),
        ("UNKNOWN", "HTTP/1.1 403 "),
        ("UNKNOWN\r\nPROXY TCP4 192.0.2.9 192.0.2.1 5000 80", "HTTP/1.1 400 "),
    ] {
        let response = fetch(words).await;
        assert!(response.contains(want), "{words}: {response}");
    }
    let last_reason = async || gateway.log("", "").await.entries.pop().expect("an entry").reason;
    assert_eq!(raw(gateway.http, REQUEST).await, "");
    assert!(last_reason().await.contains("no valid PROXY header"));

    let mut stream = tcp(gateway.https).await;
    for part in b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c\xc0\0\x02\x09\xc0\0\x02\x01\x13\x88\x01\xbb".chunks(5) {
        stream.write_all(part).await.expect("a part of the header");
        tokio::time::sleep(SHORT / 20).await;
    }
    let connector = TlsConnector::from(Arc::new(tls_config_trusting(&[&certificate], "h2")));
    let stream = with_timeout(connector.connect(HOST.try_into().expect("a name"), stream)).await.expect("TLS");
    assert_eq!(Connection::over(stream, true).await.fetch(get("/")).await.seen("x-forwarded-for"), ["192.0.2.9"]);

    gateway.write(&rows("192.0.2.1"), "");
    until(async || fetch("TCP4 192.0.2.9 192.0.2.1 5000 80").await.starts_with("HTTP/1.1 400 ")).await;
    let log = gateway.log("team/shop", "").await;
    assert!(log.entries.last().is_some_and(|entry| entry.reason.contains("does not name it")), "{log:?}");
}
