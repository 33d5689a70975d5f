//! Tests of TLS certificate verification, using in-memory handshakes.

use std::time::Duration;

use minipod_proto::base64;
use rcgen::{BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, IsCa, KeyPair, SigningKey, date_time_ymd};
use rustls::{ClientConnection, Connection, ServerConnection, SupportedProtocolVersion, version};
use x509_parser::asn1_rs::{Any, FromDer};

use super::*;
use crate::authority::{CertificateAuthority, MONTH, Subject};

fn issue(ca: &CertificateAuthority, hosts: &[&str]) -> KeyAndCertificate {
    let hosts = hosts.iter().map(ToString::to_string).collect();
    let subject = Subject { name: "anna".into(), group: "shop".into(), hosts, lifetime: MONTH };
    ca.issue(&subject, SystemTime::now()).expect("a certificate")
}

/// Performs a handshake in memory, and returns the certificates that the server received.
fn handshake(client: Arc<ClientConfig>, server: Arc<ServerConfig>) -> Result<Vec<CertificateDer<'static>>, Error> {
    let mut from = Connection::from(ClientConnection::new(client, "server".try_into().expect("a name"))?);
    let mut to = Connection::from(ServerConnection::new(server)?);
    while from.is_handshaking() || to.is_handshaking() {
        let mut bytes = Vec::new();
        while from.wants_write() {
            from.write_tls(&mut bytes).expect("written");
        }

        let mut rest = bytes.as_slice();
        while !rest.is_empty() {
            to.read_tls(&mut rest).expect("read");
            to.process_new_packets()?;
        }
        std::mem::swap(&mut from, &mut to);
    }

    let server = if matches!(from, Connection::Server(_)) { from } else { to };
    Ok(server.peer_certificates().unwrap_or_default().to_vec())
}

#[test]
fn a_self_signed_server_is_trusted_for_its_name_time_and_purpose() {
    let self_signed = |host: &str, change: fn(&mut CertificateParams)| {
        let mut params = CertificateParams::new([host.to_owned()]).expect("a name");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        change(&mut params);
        let key = KeyPair::generate().expect("a key");
        KeyAndCertificate { certificate: params.self_signed(&key).expect("signed").pem(), key: key.serialize_pem() }
    };

    let connect = |shown: &KeyAndCertificate, trusted: &KeyAndCertificate| {
        let clients = ClientCertificates::of(&shown.certificate).expect("a CA");
        let server = server(OwnCertificate::new(shown).expect("usable"), clients).expect("TLS");
        let client = client(&Trust::Authorities(trusted.certificate.clone()), None).expect("TLS");
        handshake(client, server).map(drop).map_err(|error| format!("{error:?}"))
    };

    let good = self_signed("server", |_| {});
    assert_eq!(connect(&good, &good), Ok(()));
    assert!(connect(&self_signed("server", |_| {}), &good).is_err(), "another certificate with the same names");

    for (own, why) in [
        (self_signed("other", |_| {}), "NotValidForName"),
        (self_signed("server", |params| params.not_after = date_time_ymd(2001, 1, 1)), "Expired"),
        (self_signed("server", |params| params.not_before = date_time_ymd(3001, 1, 1)), "NotValidYet"),
        (
            self_signed("server", |params| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth]),
            "InvalidPurpose",
        ),
    ] {
        let error = connect(&own, &own).expect_err(why);
        assert!(error.contains(why), "{error}");
    }
}

/// The encoded members of a DER sequence.
fn members(sequence: &[u8]) -> Vec<&[u8]> {
    let mut rest = Any::from_der(sequence).expect("a sequence").1.data;
    let mut found = Vec::new();
    while !rest.is_empty() {
        let (after, _) = Any::from_der(rest).expect("a member");
        found.push(&rest[..rest.len() - after.len()]);
        rest = after;
    }
    found
}

fn encoded(tag: u8, content: &[u8]) -> Vec<u8> {
    let length = match u16::try_from(content.len()).expect("a small value").to_be_bytes() {
        [0, low] if low < 0x80 => vec![low],
        [0, low] => vec![0x81, low],
        [high, low] => vec![0x82, high, low],
    };
    [&[tag], &length[..], content].concat()
}

/// The same certificate without its version and its extensions, signed by `signer`. rcgen generates only version 3.
fn as_version_1(own: &KeyAndCertificate, signer: &CertificateAuthority) -> KeyAndCertificate {
    let der = CertificateDer::from_pem_slice(own.certificate.as_bytes()).expect("PEM");
    let parts = members(&der);
    let body = encoded(0x30, &members(parts[0])[1..7].concat());
    let signature = KeyPair::from_pem(&signer.key()).expect("a key").sign(&body).expect("signed");
    let signature = encoded(3, &[&[0], &signature[..]].concat());
    let text = base64::encode(&encoded(0x30, &[&body[..], parts[1], &signature[..]].concat()));
    KeyAndCertificate {
        certificate: format!("-----BEGIN CERTIFICATE-----\n{text}\n-----END CERTIFICATE-----\n"),
        ..own.clone()
    }
}

#[test]
fn a_user_may_have_a_certificate_of_version_1() {
    let now = SystemTime::now();
    let [ca, other] = [(); 2].map(|()| CertificateAuthority::create(now).expect("a CA"));
    let clients = ClientCertificates::of(ca.certificate()).expect("a CA");
    let server = server(OwnCertificate::new(&issue(&ca, &["server"])).expect("usable"), clients.clone());
    let server = server.expect("TLS");
    let show = |own: Arc<OwnCertificate>, version: &'static SupportedProtocolVersion| {
        let config = ClientConfig::builder_with_provider(provider()).with_protocol_versions(&[version]).expect("TLS");
        let config = config.with_root_certificates(roots(ca.certificate()).expect("a CA"));
        handshake(Arc::new(config.with_client_cert_resolver(own)), Arc::clone(&server))
    };
    let anna = as_version_1(&issue(&ca, &[]), &ca);
    let chain = certificates("certificate", &anna.certificate).expect("PEM");
    let stranger = issue(&other, &[]);
    for version in [&version::TLS12, &version::TLS13] {
        let shown = show(OwnCertificate::of_user(&anna).expect("usable"), version).expect("a handshake");
        let user = clients.check(&shown, now).expect("a login").user;
        assert!(user.name == "anna" && user.is_in("shop"), "{user:?}");

        let without_key = CertifiedKey::new(chain.clone(), certified(&stranger).expect("usable").key);
        let refused = show(Arc::new(OwnCertificate(RwLock::new(Arc::new(without_key)))), version);
        assert_eq!(refused, Err(Reason::BadSignature.into()));
    }
    let year = Duration::from_secs(365 * 86_400);
    assert_eq!(clients.check(&chain, now + year), Err(ClientCertificateError::Expired));
    assert_eq!(clients.check(&chain, now - year), Err(ClientCertificateError::NotYetValid));
    let forged = certificates("certificate", &as_version_1(&issue(&ca, &[]), &other).certificate).expect("PEM");
    assert_eq!(clients.check(&forged, now), Err(ClientCertificateError::OtherAuthority));
    let indirect = clients.check(&[forged[0].clone(), chain[0].clone()], now).expect_err("not by the CA");
    assert!(indirect.to_string().contains("-extfile"), "{indirect}");

    // No byte of the signed part may change. It follows a header of 4 bytes.
    for at in 4..4 + members(&chain[0])[0].len() {
        let mut changed = chain[0].to_vec();
        changed[at] ^= 1;
        assert!(clients.check(&[changed.into()], now).is_err(), "byte {at}");
    }

    let mixed = OwnCertificate::of_user(&KeyAndCertificate { key: stranger.key, ..anna.clone() });
    assert!(mixed.is_err_and(|error| error.to_string().contains("does not belong")));
    assert!(OwnCertificate::new(&anna).is_err_and(|error| error.to_string().contains("-extfile")));
}

#[test]
fn store_members_accept_each_other_regardless_of_the_clock() {
    let now = SystemTime::now();
    let member = crate::members::issue(&CertificateAuthority::create(now).expect("a CA").key(), "a").expect("issued");
    let chain = certificates("certificate", &member.own.certificate).expect("PEM");
    for time in [SystemTime::UNIX_EPOCH, now, now + 1_200 * MONTH] {
        ClientCertificates::of(&member.authority).expect("a CA").check(&chain, time).expect("accepted");
    }
}
