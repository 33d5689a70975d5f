//! Tests which TLS certificate the gateway (the built-in ingress proxy) serves for a site (a virtual host). A *note* is
//! a diagnostic about an Ingress.

use std::{collections::BTreeMap, sync::Arc};

use minipod_apiserver_gateway_rules::key_pair::{ClusterCertificate, KeyPair, challenge_row};
use minipod_routing::table::{Challenge, Row};
use serde_json::{Value as Json, json};

use crate::world::{NO_NOTES, NOW_S, Table, World, map, spec};

/// A self-signed certificate that expires at the start of 2031.
fn secret(host: &str) -> BTreeMap<String, String> {
    let key = rcgen::KeyPair::generate().expect("a key");
    let mut params = rcgen::CertificateParams::new([host.to_owned()]).expect("a name");
    params.not_after = rcgen::date_time_ymd(2031, 1, 1);
    map(&[("tls.crt", &params.self_signed(&key).expect("a certificate").pem()), ("tls.key", &key.serialize_pem())])
}

fn with_tls(host: &str, tls_host: &str, secret: &str) -> Json {
    let mut spec = spec(&[&format!("{host}/{secret} Prefix web")]);
    spec["tls"] = json!([{"hosts": [tls_host], "secretName": secret}]);
    spec
}

fn certificate<'a>(table: &'a Table, host: &str) -> Option<&'a str> {
    let name = table.site(host).expect("a site").certificate.as_deref()?;
    assert!(table.rows.contains_key(&format!("certificate/{name}")), "the table lacks {name}");
    Some(name)
}

#[test]
fn a_site_takes_the_valid_secret_of_its_oldest_ingress() {
    let mut world = World::default();
    world.stored.secrets.extend([("a/any".into(), secret("*.example")), ("a/own".into(), secret("shop.example"))]);
    world.add("a/missing", &[], &with_tls("shop.example", "shop.example", "missing"));
    world.add("a/old", &[], &with_tls("shop.example", "*.example", "any"));
    let table = world.add("a/new", &[], &with_tls("shop.example", "shop.example", "own")).table();
    assert_eq!(certificate(&table, "shop.example"), Some("a/any"));
    assert!(table.decision.uncertified_hosts.is_empty() && !table.rows.contains_key("certificate/a/own"));
    assert_eq!(table.reasons("a/missing"), ["CertificateMissing"]);
    assert_eq!(table.reasons("a/old"), NO_NOTES);
    assert_eq!(table.reasons("a/new"), ["CertificateUnused"]);
}

#[test]
fn an_expired_certificate_and_one_for_another_host_serve_with_a_note() {
    let mut world = World::default();
    world.stored.secrets.insert("a/tls".into(), secret("other.example"));
    let table = world.add("a/i", &[], &with_tls("shop.example", "shop.example", "tls")).table();
    assert_eq!(table.reasons("a/i"), ["CertificateForOtherHost"]);
    world.elapsed_s = table.decision.changes_at_s.expect("the end of the certificate") - NOW_S;
    let table = world.table();
    let again = Some(NOW_S + world.elapsed_s + 60);
    assert_eq!((certificate(&table, "shop.example"), table.decision.changes_at_s), (Some("a/tls"), again));
    assert!(table.messages("a/i").contains("expired at 2031-01-01T00:00:00Z"), "{}", table.messages("a/i"));
}

#[test]
fn a_host_without_a_usable_secret_gets_the_certificate_of_the_cluster() {
    let mut mixed = secret("shop.example");
    mixed.insert("tls.key".into(), secret("shop.example")["tls.key"].clone());
    let mut world = World::default();
    world.stored.secrets.extend([("a/mixed".into(), mixed), ("b/theirs".into(), secret("two.example"))]);
    world.add("a/one", &[], &with_tls("shop.example", "shop.example", "mixed"));
    world.add("a/two", &[], &with_tls("two.example", "two.example", "theirs"));
    let table = world.add("a/broad", &[], &spec(&["*.example/ Prefix web", "/ Prefix web"])).table();
    assert_eq!(table.decision.uncertified_hosts.keys().collect::<Vec<_>>(), ["shop.example", "two.example"]);
    assert!(
        table.messages("a/one").contains("must be the key of the first certificate"),
        "{}",
        table.messages("a/one")
    );
    assert!(!table.rows.keys().any(|key| key.starts_with("certificate/")));

    let challenge = Row::Challenge(Challenge { host: "shop.example".into(), ..Challenge::default() }).to_json();
    for (host, name) in [("shop.example", "kube-system/shop"), ("", "kube-system/default")] {
        let data = secret("shop.example");
        let pair = KeyPair::read(name, data["tls.crt"].as_bytes(), data["tls.key"].as_bytes()).ok();
        let issued = ClusterCertificate { pair, challenge: challenge_row(host, &challenge) };
        assert_eq!(issued.challenge.is_some(), !host.is_empty());
        world.stored.cluster_certificates.insert(host.into(), Arc::new(issued));
    }
    let table = world.table();
    let found = ["shop.example", "two.example", "*.example", ""].map(|host| certificate(&table, host));
    assert_eq!(found, [Some("kube-system/shop"), None, None, None]);
    let Row::Settings(settings) = &table.rows["settings"] else { panic!("no settings") };
    assert_eq!(settings.default_certificate.as_deref(), Some("kube-system/default"));
    assert!(
        table.rows.contains_key("challenge/shop.example") && table.rows.contains_key("certificate/kube-system/default")
    );
}

#[test]
fn a_pair_that_a_gateway_cannot_use_is_refused_with_its_cause() {
    let data = secret("shop.example");
    let chain = data["tls.crt"].as_str();
    let key = data["tls.key"].as_str();
    let read = |chain: &str, key: &str| KeyPair::read("a/tls", chain.as_bytes(), key.as_bytes()).err();
    assert_eq!(read(&format!("\u{feff}{}", chain.replace('\n', "\r\n")), key), None);

    for (chain, key, cause) in [
        ("", key, "tls.crt must"),
        (key, chain, "tls.crt must"),
        (chain, "", "tls.key must have"),
        (chain, "-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----\n", "tls.key must be a key of RSA"),
        (&chain.repeat(200), key, "64 KiB"),
    ] {
        assert!(read(chain, key).is_some_and(|found| found.contains(cause)), "{cause}: {:?}", read(chain, key));
    }
}

fn default_certificate(table: &Table) -> Option<&str> {
    let Row::Settings(settings) = &table.rows["settings"] else { panic!("no settings") };
    settings.default_certificate.as_deref()
}

fn requested_hosts(table: &Table) -> Vec<&str> {
    table.decision.uncertified_hosts.keys().map(String::as_str).collect()
}

#[test]
fn a_default_secret_serves_the_hosts_that_it_covers_in_all_namespaces() {
    let mut world = World::default();
    world.settings.insert("default-certificate".into(), "infra/any".into());
    world.stored.secrets.insert("b/own".into(), secret("own.example"));
    world.add("a/i", &[], &spec(&["a.example/ Prefix web", "deep.a.example/ Prefix web"]));
    let table = world.add("b/i", &[], &with_tls("own.example", "own.example", "own")).table();
    assert!(table.messages("a/i").contains("infra/any of the gateway's setting default-certificate does not exist"));
    assert_eq!(requested_hosts(&table), ["a.example", "deep.a.example"]);

    world.stored.secrets.insert("infra/any".into(), secret("*.example"));
    let table = world.add("c/i", &[], &with_tls("c.example", "c.example", "missing")).table();
    let found = ["a.example", "c.example", "own.example", "deep.a.example"].map(|host| certificate(&table, host));
    assert_eq!(found, [Some("infra/any"), Some("infra/any"), Some("b/own"), None]);
    assert_eq!((requested_hosts(&table), default_certificate(&table)), (vec!["deep.a.example"], Some("infra/any")));
    assert_eq!(table.reasons("a/i"), NO_NOTES);

    world.elapsed_s = 20 * 365 * 86_400;
    let table = world.table();
    assert_eq!(
        (certificate(&table, "a.example"), requested_hosts(&table)),
        (Some("infra/any"), vec!["deep.a.example"])
    );
    assert_eq!(table.reasons("a/i"), ["CertificateExpired"]);
}

#[derive(Clone, Copy, PartialEq)]
enum Signer {
    Itself,
    Unknown,
    Known,
}

/// Adds a cluster-managed certificate that is named after the host and valid until 2031.
fn issue(world: &mut World, host: &str, signer: Signer) {
    let [key, ca_key] = [(); 2].map(|()| rcgen::KeyPair::generate().expect("a key"));
    let mut ca = rcgen::CertificateParams::default();
    ca.distinguished_name.push(rcgen::DnType::CommonName, "CA");
    let mut roots = rustls::RootCertStore::empty();
    let known_key = if signer == Signer::Known { &ca_key } else { &key };
    roots.add(ca.self_signed(known_key).expect("a CA").into()).expect("an authority");

    let mut params = rcgen::CertificateParams::new([host.to_owned()]).expect("a name");
    params.not_after = rcgen::date_time_ymd(2031, 1, 1);
    let chain = match signer {
        Signer::Itself => params.self_signed(&key),
        _ => params.signed_by(&key, &rcgen::Issuer::new(ca, ca_key)),
    };
    let pair = KeyPair::read(host, chain.expect("signed").pem().as_bytes(), key.serialize_pem().as_bytes());
    let issued = ClusterCertificate { pair: Some(pair.expect("a pair").verified_against(&roots)), challenge: None };
    world.stored.cluster_certificates.insert(host.into(), issued.into());
}

#[test]
fn a_host_keeps_its_signed_certificate_until_the_wildcard_is_signed() {
    let mut world = World::default();
    world.settings.insert("default-certificate".into(), "*.example, *.unused.example".into());
    issue(&mut world, "old.example", Signer::Unknown);
    issue(&mut world, "*.example", Signer::Itself);
    world.add("a/i", &[], &spec(&["old.example/ Prefix web"]));
    let table = world.add("b/i", &[], &spec(&["new.example/ Prefix web"])).table();
    let hosts = ["old.example", "new.example"];
    assert_eq!(hosts.map(|host| certificate(&table, host)), [Some("old.example"), Some("*.example")]);
    assert_eq!(requested_hosts(&table), ["*.example", "*.unused.example", "old.example"]);
    assert_eq!(table.decision.uncertified_hosts["*.example"], ["a/i", "b/i"].map(String::from).into());

    issue(&mut world, "*.example", Signer::Unknown);
    let table = world.table();
    assert_eq!(hosts.map(|host| certificate(&table, host)), [Some("*.example"); 2]);
    assert_eq!(requested_hosts(&table), ["*.example", "*.unused.example"]);
    assert_eq!(default_certificate(&table), Some("*.example"));
}

#[test]
fn hsts_is_a_default_only_in_a_new_cluster_and_with_a_trusted_certificate() {
    for (is_new, signer, setting, want) in [
        (true, Signer::Known, "", Some("max-age=31536000")),
        (true, Signer::Known, "off", None),
        (true, Signer::Unknown, "", None),
        (false, Signer::Known, "", None),
    ] {
        let mut world = World::default();
        world.has_hsts_default = is_new;
        world.settings.insert("hsts".into(), setting.into());
        issue(&mut world, "h.example", signer);
        let table = world.add("a/i", &[("force-ssl-redirect", "true")], &spec(&["h.example/ Prefix web"])).table();
        assert_eq!(table.site("h.example").expect("a site").hsts.as_deref(), want);
    }
}
