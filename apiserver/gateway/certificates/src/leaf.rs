//! Creates and parses the leaf certificates of the hosts that the gateway (the built-in ingress proxy) serves. All keys
//! are P-256, because browsers do not accept Ed25519.

use std::{fmt, time::Duration};

use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD};
use rcgen::{
    CertificateParams, CustomExtension, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair,
    KeyUsagePurpose, SanType,
};
use ring::digest::{SHA256, digest};
use rustls::pki_types::{CertificateDer, pem::PemObject};
use x509_parser::{
    extensions::{GeneralName, ParsedExtension},
    parse_x509_certificate,
};

/// In seconds, like all times in this crate.
pub(crate) const DAY: i64 = 86_400;
/// 2025-01-01. A clock that shows an earlier time is wrong, as after booting a machine without an RTC battery.
pub(crate) const EARLIEST: i64 = 1_735_689_600;
/// A user must accept a self-signed certificate again after each renewal, so it is long-lived. Browsers allow 398 days.
const SELF_SIGNED_LIFETIME: i64 = 365 * DAY;
/// The name in the default certificate.
const NO_HOST: &str = "default.invalid";

/// A certificate with its key.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct CertificatePair {
    /// The certificate and its issuers, as PEM.
    pub chain: String,
    /// The private key, as PEM.
    pub key: String,
}

impl fmt::Debug for CertificatePair {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pair").finish_non_exhaustive()
    }
}

/// A certificate's validity period, in seconds since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Validity {
    /// The first second.
    pub start: i64,
    /// The last second.
    pub end: i64,
}

impl Validity {
    /// The renewal time: two thirds into the certificate's lifetime.
    #[must_use]
    pub fn renewal(self) -> i64 {
        self.start + self.lifetime() * 2 / 3
    }

    pub(crate) fn lifetime(self) -> i64 {
        self.end - self.start
    }
}

impl CertificatePair {
    /// The validity of the certificate; `None` if the certificate is damaged, or not for this host and this key.
    #[must_use]
    pub fn validity(&self, host: &str) -> Option<Validity> {
        let chain = CertificateDer::pem_slice_iter(self.chain.as_bytes()).collect::<Result<Vec<_>, _>>().ok()?;
        let (_, leaf) = parse_x509_certificate(chain.first()?).ok()?;
        let names = &leaf.subject_alternative_name().ok()??.value.general_names;
        let has_key =
            KeyPair::from_pem(&self.key).ok()?.public_key_raw() == leaf.public_key().subject_public_key.as_ref();
        let validity = leaf.validity();
        (has_key && names.contains(&GeneralName::DNSName(name_of(host))))
            .then(|| Validity { start: validity.not_before.timestamp(), end: validity.not_after.timestamp() })
    }

    /// The certificate's identifier for ACME renewal information (RFC 9773, section 4.1).
    pub(crate) fn id(&self) -> Option<String> {
        let der = CertificateDer::from_pem_slice(self.chain.as_bytes()).ok()?;
        let (_, leaf) = parse_x509_certificate(&der).ok()?;
        let issuer = leaf.extensions().iter().find_map(|extension| match extension.parsed_extension() {
            ParsedExtension::AuthorityKeyIdentifier(authority) => authority.key_identifier.as_ref(),
            _ => None,
        })?;
        Some([issuer.0, leaf.raw_serial()].map(|part| BASE64_URL_SAFE_NO_PAD.encode(part)).join("."))
    }
}

fn name_of(host: &str) -> &str {
    if host.is_empty() { NO_HOST } else { host }
}

/// A self-signed certificate for a host.
pub(crate) fn self_signed(host: &str, now: i64) -> Result<CertificatePair, rcgen::Error> {
    issue_self_signed(&params(host, now, SELF_SIGNED_LIFETIME)?)
}

/// The certificate that answers a TLS-ALPN-01 challenge (RFC 8737).
pub(crate) fn for_challenge(host: &str, key_authorization: &str, now: i64) -> Result<CertificatePair, rcgen::Error> {
    let mut params = params(host, now, 7 * DAY)?;
    params.custom_extensions =
        vec![CustomExtension::new_acme_identifier(digest(&SHA256, key_authorization.as_bytes()).as_ref())];
    issue_self_signed(&params)
}

pub(crate) fn issue_self_signed(params: &CertificateParams) -> Result<CertificatePair, rcgen::Error> {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    Ok(CertificatePair { chain: params.self_signed(&key)?.pem(), key: key.serialize_pem() })
}

/// The DER of a certificate signing request. `key` is PEM.
pub(crate) fn signing_request(host: &str, key: &str) -> Result<Vec<u8>, rcgen::Error> {
    Ok(named(host)?.serialize_request(&KeyPair::from_pem(key)?)?.der().to_vec())
}

fn named(host: &str) -> Result<CertificateParams, rcgen::Error> {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.subject_alt_names = vec![SanType::DnsName(name_of(host).try_into()?)];
    Ok(params)
}

/// The contents of a host's certificate. rcgen derives the serial number from the key, which is always new.
pub(crate) fn params(host: &str, now: i64, lifetime: i64) -> Result<CertificateParams, rcgen::Error> {
    let mut params = named(host)?;
    // Clients ignore the common name, and a host may be too long for it.
    params.distinguished_name.push(DnType::CommonName, "minipod gateway");
    params.is_ca = IsCa::ExplicitNoCa;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];

    // Backdate it by a day to allow for client clock skew.
    let start = now.max(EARLIEST) - DAY;
    set_validity(&mut params, Validity { start, end: start + lifetime });
    Ok(params)
}

pub(crate) fn set_validity(params: &mut CertificateParams, validity: Validity) {
    // A certificate cannot encode a date after the year 9999.
    let since_1970 = |seconds: i64| Duration::from_secs(seconds.clamp(0, 253_402_300_799).unsigned_abs());
    let epoch = rcgen::date_time_ymd(1970, 1, 1);
    params.not_before = epoch + since_1970(validity.start);
    params.not_after = epoch + since_1970(validity.end);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_id_has_the_key_of_the_issuer_and_the_serial_number_with_its_sign() {
        let mut params = params("a.example", EARLIEST, DAY).expect("a name");
        assert_eq!(issue_self_signed(&params).expect("signed").id(), None);
        params.use_authority_key_identifier_extension = true;
        params.key_identifier_method = rcgen::KeyIdMethod::PreSpecified(vec![0xfb, 0xff]);
        params.serial_number = Some(vec![0x80, 0x01].into());
        assert_eq!(issue_self_signed(&params).expect("signed").id().as_deref(), Some("-_8.AIAB"));
    }

    #[test]
    fn a_key_pair_is_valid_only_with_a_matching_host_and_key() {
        let now = EARLIEST + 10 * DAY;
        let longest = "a.".repeat(126) + "a";
        for host in ["", "a.example", "*.example.org", &longest] {
            let pair = self_signed(host, now).expect("a certificate");
            assert_eq!(pair.validity(host), Some(Validity { start: now - DAY, end: now + 364 * DAY }), "{host}");
            assert_eq!(pair.validity("b.example"), None, "{host}");
            let other = self_signed(host, now).expect("a certificate");
            assert_eq!(CertificatePair { key: other.key, ..pair.clone() }.validity(host), None, "{host}");
            assert_eq!(CertificatePair { chain: pair.chain[..200].to_owned(), ..pair }.validity(host), None, "{host}");
        }
    }
}
