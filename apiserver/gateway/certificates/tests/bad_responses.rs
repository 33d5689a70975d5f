//! Tests the ACME client against a CA that rejects requests or sends invalid responses.

use std::time::{Duration, SystemTime};

use serde_json::json;

use crate::{
    host::{Host, NAME},
    servers::identity,
};

/// Returns a host whose CA gives this response for one path. `URL` in a response stands for the CA's server.
async fn host_with(odd_path: &'static str, status: &str, body: String) -> Host {
    let odd = (status.to_owned(), body);
    let response = move |path: &str, _: &str| {
        let usual = |body: serde_json::Value| ("200 OK".to_owned(), body.to_string());
        match path {
            _ if path == odd_path => odd.clone(),
            "/directory" => {
                usual(json!({"newNonce": "URL/nonce", "newAccount": "URL/account", "newOrder": "URL/order"}))
            }
            "/nonce" => ("200 OK".to_owned(), String::new()),
            "/order" => usual(json!({"status": "valid", "certificate": "URL/certificate"})),
            _ => usual(json!({})),
        }
    };
    Host::with_ca(response).await
}

#[tokio::test]
async fn an_invalid_response_fails_the_attempt_with_a_short_error() {
    let problem = |kind: &str, detail: &str| json!({"type": kind, "detail": detail}).to_string();
    let other_server = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let other_url = format!("https://{}/", other_server.local_addr().expect("bound"));
    let redirect = format!("302 Found\r\nlocation: {other_url}");
    let cases = [
        ("/directory", "200 OK", "<html>".to_owned(), "the response is not ACME"),
        ("/directory", "200 OK", " ".repeat(100_000), "more than 65536 bytes"),
        ("/directory", &redirect, String::new(), "answers with 302: it names no reason"),
        ("/account", "403 No", problem("", &"\u{1b}[2J\n\u{202e}".repeat(1_000)), "answers with 403:  [2J   [2J"),
        ("/order", "400 No", problem("urn:ietf:params:acme:error:badNonce", "again"), "again (badNonce)"),
        ("/order", "200 OK", json!({"status": "valid", "certificate": other_url}).to_string(), "outside of the server"),
        ("/order", "200 OK", json!({"status": "pending"}).to_string(), "has no authorization"),
        ("/certificate", "200 OK", identity(NAME).0, "not for this host and its key"),
    ];

    for (path, status, body, want) in cases {
        let mut host = host_with(path, status, body).await;
        let first = host.record.pair.clone();
        let problem = host.attempt().await.expect_err(want);
        assert!(problem.contains(want), "{problem}");
        assert!(problem.len() < 600 && problem.bytes().all(|byte| matches!(byte, b' '..=b'~')), "{problem:?}");
        assert_eq!((&host.record.pair, host.pause()), (&first, 30), "{want}");
    }

    other_server.set_nonblocking(true).expect("a socket");
    assert!(other_server.accept().is_err(), "the client has called another server");
}

#[tokio::test]
async fn the_backoff_lasts_as_long_as_the_ca_requires() {
    let tomorrow = httpdate::fmt_http_date(SystemTime::now() + Duration::from_secs(86_400));
    let cases = [
        ("429 No", "7200", 7_200..=7_200),
        ("503 No", &tomorrow, 80_000..=86_401),
        ("429 No", "18446744073709551615", 604_800..=604_800),
        ("503 No\r\ndate: Mon, 01 Jan 2001 00:00:00 GMT", "Mon, 01 Jan 2001 01:00:00 GMT", 3_601..=3_601),
        ("429 No", "soon", 30..=30),
        ("200 OK", "600", 600..=600),
    ];

    for (status, value, pauses) in cases {
        let status = format!("{status}\r\nretry-after: {value}");
        let mut host = host_with("/order", &status, json!({"status": "processing"}).to_string()).await;
        assert!(host.attempt().await.is_err(), "{status}");
        assert!(pauses.contains(&host.pause()), "{status}: {}", host.pause());
    }
}

#[tokio::test]
async fn a_ca_with_an_unknown_certificate_gets_no_request() {
    for ca_bundle in [String::new(), identity("127.0.0.1").0] {
        let mut host = host_with("", "", String::new()).await;
        host.settings.insert("acme-ca", ca_bundle);
        let problem = host.attempt().await.expect_err("the certificate is unknown");
        assert!(problem.contains("cannot reach the CA: invalid peer certificate"), "{problem}");
    }
}
