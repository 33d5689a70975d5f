//! Tests ACME profiles and renewal information (ARI, RFC 9773). Debian's Pebble supports neither, so the tests mock the
//! CA.

use std::sync::mpsc::{Receiver, channel};

use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD};
use rcgen::{CertificateParams, CertificateSigningRequestParams, Issuer, KeyIdMethod, KeyPair};
use serde_json::{Value as Json, json};

use crate::host::{Host, serve};

/// The ARI id of every certificate that [`sign`] issues.
const ID: &str = "AQID.BAUG";

fn decoded(text: &Json) -> Vec<u8> {
    BASE64_URL_SAFE_NO_PAD.decode(text.as_str().unwrap_or_default()).expect("base64")
}

/// A certificate that is valid from the year 1975 to 4096.
fn sign(request: Vec<u8>) -> String {
    let mut ca = CertificateParams::default();
    ca.key_identifier_method = KeyIdMethod::PreSpecified(vec![1, 2, 3]);
    let mut request = CertificateSigningRequestParams::from_der(&request.into()).expect("a request");
    request.params.serial_number = Some(vec![4, 5, 6].into());
    request.params.use_authority_key_identifier_extension = true;
    request.signed_by(&Issuer::new(ca, KeyPair::generate().expect("a key"))).expect("signed").pem()
}

/// A host whose CA suggests this renewal window, and the orders that the CA receives. The CA refuses to replace a
/// certificate.
async fn start(window: [&'static str; 2]) -> (Host, Receiver<Json>) {
    start_with_advice_at("URL/advice/".to_owned(), window).await
}

async fn start_with_advice_at(advice_url: String, window: [&'static str; 2]) -> (Host, Receiver<Json>) {
    let (sender, orders) = channel();
    let mut certificate = String::new();
    let response = move |path: &str, request: &str| {
        let signed: Json = serde_json::from_str(request.lines().last().expect("a line")).unwrap_or_default();
        let payload: Json = serde_json::from_slice(&decoded(&signed["payload"])).unwrap_or_default();
        let body = match path {
            "/directory" => json!({
                "newNonce": "URL/nonce", "newAccount": "URL/account", "newOrder": "URL/order",
                "renewalInfo": advice_url, "meta": {"profiles": {"short": "six days"}},
            }),
            "/order" => {
                sender.send(payload.clone()).expect("the test runs");
                if payload.get("replaces").is_some() {
                    return ("409 No".to_owned(), json!({"type": "alreadyReplaced"}).to_string());
                }
                json!({"status": "ready", "finalize": "URL/finalize"})
            }
            "/finalize" => {
                certificate = sign(decoded(&payload["csr"]));
                json!({"status": "valid", "certificate": "URL/certificate"})
            }
            "/certificate" => return ("200 OK".to_owned(), certificate.clone()),
            _ if request.starts_with(&format!("GET /advice/{ID} ")) => {
                json!({"suggestedWindow": {"start": window[0], "end": window[1]}})
            }
            _ => json!({}),
        };
        ("200 OK\r\nretry-after: 7200".to_owned(), body.to_string())
    };
    (Host::with_ca(response).await, orders)
}

#[tokio::test]
async fn the_renewal_info_decides_between_an_order_and_the_next_poll() {
    for (window, delay) in [
        (["1974-01-01T00:00:00Z", "1974-01-02T00:00:00.5+01:00"], 3_600),
        (["3000-01-01T00:00:00Z", "3000-01-02T00:00:00Z"], 7_200),
        (["1974-01-02T00:00:00Z", "1974-01-01T00:00:00Z"], 21_600),
        (["soon", "later"], 21_600),
    ] {
        let (mut host, _orders) = start(window).await;
        assert_eq!(host.attempt().await, Ok(()));
        host.ask().await;
        assert_eq!(host.pause(), delay, "{window:?}");
    }
}

#[tokio::test]
async fn the_renewal_info_may_come_from_another_host() {
    let (url, certificate) = serve("127.0.0.2", |path, _| {
        assert_eq!(path, format!("/{ID}"));
        let window = json!({"start": "1974-01-01T00:00:00Z", "end": "1974-01-02T00:00:00Z"});
        ("200 OK".to_owned(), json!({"suggestedWindow": window}).to_string())
    })
    .await;
    let (mut host, _orders) = start_with_advice_at(url, ["", ""]).await;
    let bundle = format!("{}{certificate}", host.settings["acme-ca"]);
    host.set(&[("acme-ca", &bundle)]);

    assert_eq!(host.attempt().await, Ok(()));
    host.ask().await;
    assert_eq!(host.pause(), 3_600, "the window has passed, so an order follows at the earliest time");
}

#[tokio::test]
async fn an_order_names_its_profile_and_the_certificate_that_it_replaces() {
    let (mut host, orders) = start(["", ""]).await;
    assert_eq!(host.attempt().await, Ok(()));
    host.set(&[("acme-profile", "long")]);
    assert!(host.attempt().await.is_err_and(|problem| problem.contains("is long, but the CA offers [\"short\"]")));
    host.set(&[("acme-profile", "short")]);
    assert_eq!(host.attempt().await, Ok(()));
    let sent: Json = orders.try_iter().map(|order| json!([order["profile"], order["replaces"]])).collect();
    assert_eq!(sent, json!([[null, null], ["short", ID], ["short", null]]));
}
