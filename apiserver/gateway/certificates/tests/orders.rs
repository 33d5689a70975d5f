//! Tests ACME orders against Pebble, Let's Encrypt's test CA.

use rustls::pki_types::{CertificateDer, pem::PemObject};
use tokio::sync::watch;

use crate::{
    host::Host,
    pebble::{self, KEY, Setup},
};

fn issuer(host: &Host) -> String {
    let der = CertificateDer::from_pem_slice(host.record.pair.chain.as_bytes()).expect("PEM");
    x509_parser::parse_x509_certificate(&der).expect("a certificate").1.issuer().to_string()
}

#[tokio::test]
async fn each_challenge_brings_a_certificate() {
    for method in ["http-01", "tls-alpn-01"] {
        let (_pebble, mut host) = pebble::start(Setup::Plain).await;
        host.settings.extend([("acme-challenge", method.to_owned()), ("acme-email", "ops@example.org".to_owned())]);
        assert_eq!(host.attempt().await, Ok(()), "{method}");
        assert!(issuer(&host).contains("Pebble Intermediate CA"), "{}", issuer(&host));
        assert_eq!((host.record.order(), &host.record.challenge), (None, &None));
        host.ask().await;
        assert_eq!((host.pause() + 43_200) / 86_400, 60, "{method}");

        // The account exists now, and gets a new contact address.
        let first = host.record.pair.clone();
        host.settings.insert("acme-email", "team@example.org".to_owned());
        assert_eq!(host.attempt().await, Ok(()), "{method}");
        assert_ne!(host.record.pair.key, first.key);
    }
}

#[tokio::test]
async fn a_failed_check_has_the_reason_of_the_ca_and_the_old_certificate_stays() {
    let (_pebble, mut host) = pebble::start(Setup::Plain).await;
    let first = host.record.pair.clone();
    let gateway = std::mem::replace(&mut host.published, watch::Sender::new(None));
    let problem = host.attempt().await.expect_err("no gateway has the challenge");
    assert!(problem.starts_with("the CA could not check the host: "), "{problem}");
    assert!(problem.contains("returned 404 (unauthorized)"), "{problem}");
    assert_eq!((&host.record.pair, host.record.order(), host.pause()), (&first, None, 30));

    host.published = gateway;
    assert_eq!(host.attempt().await, Ok(()));
}

#[tokio::test]
async fn a_new_client_goes_on_with_a_stored_order() {
    let (_pebble, mut host) = pebble::start(Setup::Plain).await;
    host.is_cut_off = true;
    assert!(host.attempt().await.is_err_and(|problem| problem.starts_with("cut off")));
    let stored = host.record.clone();
    host.is_cut_off = false;
    assert_eq!(host.attempt().await, Ok(()));
    let issued = host.record.pair.clone();

    // The API server exited after the CA signed, but before it stored the certificate.
    host.record = stored;
    assert_eq!(host.attempt().await, Ok(()));
    assert_eq!(host.record.pair, issued);
    host.orders.dedup();
    assert_eq!(host.orders.len(), 1);
}

#[tokio::test]
async fn a_ca_that_needs_an_external_account_accepts_only_its_key() {
    let (_pebble, mut host) = pebble::start(Setup::ExternalAccount).await;
    for (key, reason) in [("", "externalAccountRequired"), ("customer:d3Jvbmc", "unauthorized")] {
        host.set(&[("eab", key)]);
        let problem = host.attempt().await.expect_err(reason);
        assert!(problem.contains(reason), "{problem}");
    }

    host.set(&[("eab", &format!("customer:{KEY}"))]);
    assert_eq!(host.attempt().await, Ok(()));
    host.set(&[("eab", "")]);
    assert_eq!(host.attempt().await, Ok(()), "the account exists now");
}
