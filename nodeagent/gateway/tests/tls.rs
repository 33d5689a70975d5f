//! Tests of TLS in the gateway (the node's ingress proxy): certificate selection for each host (*site*), session
//! resumption, and ACME challenges.

use std::sync::Arc;

use minipod_routing::{
    route::{AccessRules, Route},
    table::{Challenge, Row, Settings, Site},
};
use rustls::{ClientConfig, HandshakeKind, RootCertStore};

use crate::support::{backend::*, client::*, *};

fn secure_site(host: &str, certificate: &str) -> Row {
    Row::Site(Site {
        host: host.into(),
        certificate: Some(certificate.into()),
        routes: vec![route("/", web())],
        ..Site::default()
    })
}

#[tokio::test]
async fn the_name_chooses_the_certificate_and_alpn_the_protocol() {
    let backend = Backend::start("a");
    let own = certificate("a/own", HOST);
    let wildcard = certificate("a/wildcard", "*.wild.test");
    let names = ["unknown.test", "broken.test", "127.0.0.1"].map(String::from);
    let made = rcgen::generate_simple_self_signed(names).expect("a certificate");
    let chain = made.cert.pem();
    let key = made.signing_key.serialize_pem();
    let default = minipod_routing::table::Certificate { name: "a/default".into(), chain, key };
    let broken = minipod_routing::table::Certificate { key: own.key.clone(), ..certificate("a/broken", "broken.test") };
    let mut rows = vec![
        Row::Settings(Settings { default_certificate: Some("a/default".into()), ..Settings::default() }),
        secure_site(HOST, "a/own"),
        secure_site("*.wild.test", "a/wildcard"),
        secure_site("broken.test", "a/broken"),
        endpoints("web", &[backend.address]),
    ];
    rows.extend([&own, &wildcard, &default, &broken].map(|certificate| Row::Certificate(certificate.clone())));

    let gateway = Gateway::start(&rows).await;
    for (host, want) in [
        ("SHOP.test", &own),
        ("a.wild.test", &wildcard),
        ("unknown.test", &default),
        ("broken.test", &default),
        ("127.0.0.1", &default),
    ] {
        tls(gateway.https, host, &tls_config_trusting(&[want], "h2").into()).await.expect(host);
    }

    for protocol in ["h2", "http/1.1"] {
        let stream = tls(gateway.https, HOST, &tls_config_trusting(&[&own], protocol).into()).await.expect("TLS");
        assert_eq!(stream.get_ref().1.alpn_protocol(), Some(protocol.as_bytes()));
        let mut connection = Connection::over(stream, protocol == "h2").await;
        assert_eq!(connection.fetch(get("/")).await.seen("x-forwarded-proto"), ["https"]);
        let large = connection.fetch_with(http::Request::put("/echo"), full(vec![b'a'; 2_000_000])).await;
        assert_eq!(large.body.len(), 2_000_000);
    }
}

#[tokio::test]
async fn a_session_resumes_in_both_versions() {
    let own = certificate("a/own", HOST);
    let gateway = Gateway::start(&[secure_site(HOST, "a/own"), Row::Certificate(own.clone())]).await;
    for version in [&rustls::version::TLS12, &rustls::version::TLS13] {
        let mut roots = RootCertStore::empty();
        roots.add(der(&own)).expect("a root");
        let config =
            ClientConfig::builder_with_provider(minipod_tls::provider().into()).with_protocol_versions(&[version]);
        let config = config.expect("a version").with_root_certificates(roots);
        let config = Arc::new(config.with_no_client_auth());
        for want in [HandshakeKind::Full, HandshakeKind::Resumed] {
            let stream = tls(gateway.https, HOST, &config).await.expect("TLS");
            assert_eq!(stream.get_ref().1.handshake_kind(), Some(want));
            assert_eq!(Connection::over(stream, false).await.fetch(get("/")).await.status, 503);
        }
    }
}

#[tokio::test]
async fn an_acme_challenge_precedes_redirects_and_access_rules() {
    let own = certificate("a/own", HOST);
    let proof = certificate("", HOST);
    let guards = AccessRules { denied: vec![range("0.0.0.0/0")], ..AccessRules::default() };
    let routes = vec![Route { needs_https: true, guards, ..route("/", web()) }];
    let certificate = Some(proof.clone());
    let gateway = Gateway::start(&[
        Row::Site(Site { host: HOST.into(), certificate: Some("a/own".into()), routes, ..Site::default() }),
        Row::Certificate(own.clone()),
        Row::Challenge(Challenge { host: HOST.into(), token: "t0k".into(), answer: "t0k.key".into(), certificate }),
    ])
    .await;
    let reply = gateway.fetch(get("/.well-known/acme-challenge/t0k")).await;
    assert_eq!((reply.status, &*reply.body), (200, "t0k.key"));
    assert_eq!(gateway.fetch(get("/.well-known/acme-challenge/other")).await.status, 308);
    assert_eq!(gateway.fetch(get("/.well-known/acme-challenge/t0k").header("host", "other.test")).await.status, 404);

    let acme = tls_config_trusting(&[&proof], "acme-tls/1").into();
    let mut stream = tls(gateway.https, HOST, &acme).await.expect("the challenge's certificate");
    assert_eq!(stream.get_ref().1.alpn_protocol(), Some(&b"acme-tls/1"[..]));
    assert_eq!(rest(&mut stream).await, "");
    tls(gateway.https, HOST, &tls_config_trusting(&[&own], "h2").into()).await.expect("the site's certificate");
}
