//! Tests the `dns-01` challenge against Pebble, Let's Encrypt's test CA, with Knot as the nameserver.

use serde::Deserialize;
use tokio::net::TcpListener;

use crate::{
    host::{Host, NAME},
    pebble::{self, KEY, Pebble, Setup},
    servers::answer_once,
};

async fn start() -> (Pebble, Host) {
    let (pebble, mut host) = pebble::start(Setup::Knot).await;
    host.set(&[("acme-challenge", "dns-01"), ("acme-dns-wait", "0"), ("acme-dns-server", &pebble.nameserver)]);
    host.set(&[("tsig-key", &format!("hmac-sha256:minipod:{KEY}"))]);
    (pebble, host)
}

#[track_caller]
fn assert_only_the_foreign_record_stays(pebble: &Pebble) {
    let zone = pebble.knotc("zone-read example.org");
    assert!(zone.matches(" TXT ").count() == 1 && zone.contains("of another program"), "{zone}");
}

#[tokio::test]
async fn updates_bring_certificates_for_a_host_a_wildcard_and_through_an_alias() {
    let (pebble, mut host) = start().await;
    for (name, alias) in [(NAME, ""), ("*.home.example.org", ""), ("far.example.org", "proof.example.org")] {
        host.set(&[("acme-dns-alias", alias)]);
        host.rename(name);
        assert_eq!(host.attempt().await, Ok(()), "{name}");
        assert!(host.record.state.contains("has signed"), "{}", host.record.state);
        assert_only_the_foreign_record_stays(&pebble);
    }

    host.rename("no-alias.example.org");
    assert!(host.attempt().await.is_err_and(|problem| problem.starts_with("the CA could not check")));
    assert_only_the_foreign_record_stays(&pebble);
}

#[tokio::test]
async fn a_nameserver_that_refuses_costs_no_order() {
    let (_pebble, mut host) = start().await;
    let right = host.settings.insert("tsig-key", "hmac-sha256:minipod:d3Jvbmc=".to_owned()).expect("a key");
    let problem = host.attempt().await.expect_err("the key is wrong");
    assert!(problem.contains("_acme-challenge.shop.example.org.: it does not accept tsig-key"), "{problem}");
    let order = host.record.order().cloned();
    host.set(&[("tsig-key", &right)]);
    assert_eq!((host.attempt().await, host.orders.pop()), (Ok(()), order));

    host.rename("shop.example.net");
    let problem = host.attempt().await.expect_err("the zone is another one");
    assert!(problem.contains("it has no zone"), "{problem}");
}

#[derive(Deserialize)]
struct Call {
    fqdn: String,
    value: String,
}

/// Handles a webhook request as a DNS provider would. The credentials are `me:secret`.
fn provide(pebble: &Pebble, path: &str, request: &str) -> (String, String) {
    if !request.contains("authorization: Basic bWU6c2VjcmV0\r\n") {
        return ("401 No".to_owned(), "a token of the provider".to_owned());
    }

    let Call { fqdn, value } = serde_json::from_str(request.lines().last().expect("a body")).expect("JSON");
    pebble.knotc("zone-begin example.org");
    match path {
        "/dns/present" => pebble.knotc(&format!("-- zone-set example.org {fqdn} 60 TXT {value}")),
        "/dns/cleanup" => pebble.knotc(&format!("-- zone-unset example.org {fqdn} TXT {value}")),
        _ => panic!("{request}"),
    };
    ("200 OK".to_owned(), pebble.knotc("zone-commit example.org"))
}

#[tokio::test]
async fn an_http_dns_provider_obtains_a_wildcard_certificate() {
    let (pebble, mut host) = start().await;
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!("http://{}/dns/", listener.local_addr().expect("bound"));
    host.set(&[("acme-dns-server", ""), ("acme-dns-url", &url)]);
    host.rename("*.shop.example.org");

    let serve = async {
        while let Ok((stream, _)) = listener.accept().await {
            // The client does not wait for the body.
            let _ = answer_once(stream, |path, request| provide(&pebble, path, request)).await;
        }
    };

    let order = async {
        let problem = host.attempt().await.expect_err("the login is missing");
        assert!(problem.contains("with 401") && !problem.contains("token"), "{problem}");
        host.set(&[("dns-login", "me:secret")]);
        assert_eq!(host.attempt().await, Ok(()));
    };
    tokio::select! {
        () = serve => panic!("the server has ended"),
        () = order => assert_only_the_foreign_record_stays(&pebble),
    }
}
