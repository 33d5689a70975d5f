//! Validates a TLS certificate and its private key, and builds their row in the routing table of the gateway (minipod's
//! built-in ingress proxy).

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use jiff::Timestamp;
use minipod_routing::table::{Certificate, Row};
use rustls::{
    RootCertStore,
    client::verify_server_cert_signed_by_trust_anchor,
    pki_types::{CertificateDer, PrivateKeyDer, UnixTime, pem::PemObject},
    server::ParsedCertificate,
    sign::CertifiedKey,
};
use x509_parser::extensions::GeneralName;

use crate::{
    note::{Note, Stage},
    text,
};

/// The maximum size of a chain and its key together. A chain with a hundred names has about 10 KiB.
const PAIR_BYTES: usize = 64 << 10;

/// The key and the JSON of a row.
pub type EncodedRow = (Arc<str>, Bytes);

/// Encodes a row for the table.
#[must_use]
pub fn encode(row: &Row) -> EncodedRow {
    (row.key().into(), row.to_json().into_boxed_slice().into())
}

/// The fields of a chain's first certificate.
pub struct LeafCertificate {
    /// The DNS names, in lower case.
    pub hosts: Vec<String>,
    /// The name of the CA.
    pub issuer: String,
    /// Whether the certificate is its own CA.
    pub is_self_signed: bool,
    /// The start of the validity, in seconds since 1970.
    pub not_before_s: i64,
    /// The expiry, in seconds since 1970.
    pub not_after_s: i64,
}

impl LeafCertificate {
    /// Parses the first certificate in a PEM chain.
    #[must_use]
    pub fn from_pem(chain: &[u8]) -> Option<LeafCertificate> {
        let chain = chain.strip_prefix("\u{feff}".as_bytes()).unwrap_or(chain);
        LeafCertificate::read(&CertificateDer::from_pem_slice(chain).ok()?)
    }

    fn read(der: &[u8]) -> Option<LeafCertificate> {
        let (_, parsed) = x509_parser::parse_x509_certificate(der).ok()?;
        let names = parsed.subject_alternative_name().ok().flatten();
        let hosts = names.iter().flat_map(|names| &names.value.general_names).filter_map(|name| match name {
            GeneralName::DNSName(host) => Some(host.to_ascii_lowercase()),
            _ => None,
        });
        Some(LeafCertificate {
            hosts: hosts.collect(),
            issuer: parsed.issuer().to_string(),
            is_self_signed: parsed.issuer().as_raw() == parsed.subject().as_raw(),
            not_before_s: parsed.validity().not_before.timestamp(),
            not_after_s: parsed.validity().not_after.timestamp(),
        })
    }

    /// Whether a browser accepts the certificate for this host.
    pub(crate) fn covers(&self, host: &str) -> bool {
        let wildcard = text::wildcard_of(host);
        self.hosts.iter().any(|name| name == host || Some(name) == wildcard.as_ref())
    }
}

/// A certificate with its private key.
pub struct KeyPair {
    /// `NAMESPACE/NAME` of the Secret.
    pub(crate) name: String,
    pub(crate) row: EncodedRow,
    pub(crate) leaf: LeafCertificate,
    /// The result of [`KeyPair::verified_against`].
    pub(crate) has_trusted_ca: bool,
    /// Empty after [`KeyPair::verified_against`].
    unverified_chain: Vec<CertificateDer<'static>>,
}

impl KeyPair {
    /// Reads `tls.crt` and `tls.key` from the Secret `name`.
    ///
    /// # Errors
    /// When a gateway could not use the pair. The message describes valid data, and contains no part of the key.
    pub fn read(name: &str, chain: &[u8], key: &[u8]) -> Result<KeyPair, String> {
        if chain.len() + key.len() > PAIR_BYTES {
            return Err(format!("tls.crt and tls.key may have {} KiB together", PAIR_BYTES >> 10));
        }

        let as_text = |pem| std::str::from_utf8(pem).unwrap_or_default().trim_start_matches('\u{feff}');
        let chain = as_text(chain);
        let key = as_text(key);
        let certificates = CertificateDer::pem_slice_iter(chain.as_bytes()).collect::<Result<Vec<_>, _>>();
        let certificates = certificates.unwrap_or_default();
        let leaf = certificates.first().and_then(|first| LeafCertificate::read(first));
        let leaf = leaf.ok_or("tls.crt must have certificates in the format PEM")?;
        let private_key = PrivateKeyDer::from_pem_slice(key.as_bytes())
            .map_err(|_| "tls.key must have a private key in the format PEM, without a password")?;
        let provider = minipod_tls::provider();
        CertifiedKey::from_der(certificates.clone(), private_key, &provider).map_err(|error| match error {
            rustls::Error::InconsistentKeys(_) => "tls.key must be the key of the first certificate in tls.crt",
            rustls::Error::InvalidCertificate(_) => "the first certificate in tls.crt must be valid X.509 of version 3",
            _ => "tls.key must be a key of RSA with 2048 to 4096 bits, of P-256, of P-384 or of Ed25519",
        })?;

        let certificate = Certificate { name: name.to_owned(), chain: chain.to_owned(), key: key.to_owned() };
        let row = encode(&Row::Certificate(certificate));
        Ok(KeyPair { name: name.to_owned(), row, leaf, has_trusted_ca: false, unverified_chain: certificates })
    }

    /// Records whether the chain leads to one of these CAs. The result is cached as long as the Secret, so it is
    /// computed for the middle of the certificate's lifetime rather than for the current time.
    #[must_use]
    pub fn verified_against(mut self, trusted_roots: &RootCertStore) -> KeyPair {
        let middle = Duration::from_secs(self.leaf.not_before_s.midpoint(self.leaf.not_after_s).unsigned_abs());
        let time = UnixTime::since_unix_epoch(middle);
        let algorithms = minipod_tls::provider().signature_verification_algorithms.all;
        let chain = std::mem::take(&mut self.unverified_chain);
        self.has_trusted_ca = chain.split_first().is_some_and(|(first, issuers)| {
            ParsedCertificate::try_from(first).is_ok_and(|first| {
                verify_server_cert_signed_by_trust_anchor(&first, trusted_roots, issuers, time, algorithms).is_ok()
            })
        });
        self
    }

    /// Returns a note (diagnostic) if the certificate is not valid now.
    /// If its validity begins or ends before `changes_at_s`, sets `changes_at_s` to that time. An invalid certificate
    /// is rechecked in a minute, because the clock may be wrong.
    pub(crate) fn check_validity(&self, now_s: i64, changes_at_s: &mut Option<i64>) -> Option<Note> {
        let LeafCertificate { not_before_s, not_after_s, .. } = self.leaf;
        let next = [not_before_s, not_after_s.saturating_add(1)].into_iter().find(|time| *time > now_s);
        let again = (!(not_before_s..=not_after_s).contains(&now_s)).then_some(now_s + 60);
        *changes_at_s = changes_at_s.take().into_iter().chain(next).chain(again).min();
        let time = |seconds| Timestamp::from_second(seconds).unwrap_or(Timestamp::MAX);

        if now_s > not_after_s {
            Some(self.refused("CertificateExpired", &format!("has expired at {}: renew it", time(not_after_s))))
        } else if now_s < not_before_s {
            Some(self.refused("CertificateNotYetValid", &format!("is not valid before {}", time(not_before_s))))
        } else {
            None
        }
    }

    /// The note saying that browsers will reject the certificate.
    pub(crate) fn refused(&self, reason: &'static str, cause: &str) -> Note {
        let message = format!("browsers refuse the certificate in the Secret {}, because it {cause}", self.name);
        Note::warning(Stage::Certificate, reason, message)
    }
}

/// The contents of the Secret in which the cluster keeps its certificate for a host.
#[derive(Default)]
pub struct ClusterCertificate {
    /// `None` until the cluster has issued the certificate.
    pub pair: Option<KeyPair>,
    /// The row with the ACME challenge response, while an order is in progress.
    pub challenge: Option<EncodedRow>,
}

/// The row stored under `challenge` in a host's cluster-managed Secret; `None` if it is not that host's challenge.
#[must_use]
pub fn challenge_row(host: &str, json: &[u8]) -> Option<EncodedRow> {
    let row = Row::from_json(json).ok()?;
    matches!(&row, Row::Challenge(challenge) if challenge.host == host).then(|| encode(&row))
}
