//! The cluster's certificate authority (CA). It issues the certificates of API servers, nodes, schedulers and users.

use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose, SerialNumber,
};

use ring::{
    hmac,
    rand::{SecureRandom, SystemRandom},
};
use rustls::pki_types::{CertificateSigningRequestDer, pem::PemObject};
use x509_parser::{certification_request::X509CertificationRequest, prelude::FromDer};

const DAY: Duration = Duration::from_secs(86_400);

/// The lifetime of API server, scheduler and user certificates.
pub const YEAR: Duration = Duration::from_secs(365 * 86_400);
/// The lifetime of node certificates.
pub const MONTH: Duration = Duration::from_secs(30 * 86_400);
/// The lifetime of a certificate that starts in 1970 and must be valid regardless of the clock. Only for keys that
/// never leave one process's memory.
pub const MILLENNIUM: Duration = Duration::from_secs(365_000 * 86_400);
/// Validity of the CA's own certificate: 100 years, because all certificates of the cluster would expire with it.
const CA_VALIDITY_DAYS: u32 = 36_500;
/// Certificates are backdated by this much to allow for clock skew between machines.
pub const CLOCK_SKEW: Duration = Duration::from_secs(2 * 86_400);

/// An Ed25519 private key in PKCS #8 consists of this prefix, followed by 32 secret bytes (RFC 8410).
const ED25519_PREFIX: [u8; 16] = [0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20];

/// Why a certificate could not be issued.
#[derive(Debug, thiserror::Error)]
pub enum CaError {
    /// The CA's key or certificate cannot be read.
    #[error("the CA's certificate and key do not belong together, or are no PEM: {0}")]
    Files(rcgen::Error),
    /// The certificate signing request is invalid.
    #[error("the certificate signing request is invalid: {0}")]
    Request(String),
    /// A certificate could not be generated.
    #[error("make a certificate for {whom}: {source}")]
    Make {
        /// The name in the certificate.
        whom: String,
        /// The cause.
        source: rcgen::Error,
    },
}

/// The certificate authority, with its key.
pub struct CertificateAuthority {
    certificate: String,
    pub(crate) issuer: Issuer<'static, KeyPair>,
}

/// The names and the lifetime that the CA writes into a certificate.
#[derive(Debug, Clone)]
pub struct Subject {
    /// The name of the user that the certificate identifies.
    pub name: String,
    /// The user's group, or empty for no group. There is at most one, because rcgen writes only one organization into a
    /// certificate.
    pub group: String,
    /// A server's hostnames and IP addresses. Empty for a client-only certificate.
    pub hosts: Vec<String>,
    /// How long the certificate is valid.
    pub lifetime: Duration,
}

/// A certificate and its key, as PEM.
#[derive(Clone, PartialEq, Eq)]
pub struct KeyAndCertificate {
    /// The certificate.
    pub certificate: String,
    /// The private key.
    pub key: String,
}

impl CertificateAuthority {
    /// Creates a new CA.
    ///
    /// # Errors
    /// When random number generation or the key algorithm fails.
    pub fn create(now: SystemTime) -> Result<CertificateAuthority, CaError> {
        let name = "minipod";
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
            .map_err(|source| CaError::Make { whom: name.to_owned(), source })?;
        CertificateAuthority::with_key(name, key, now)
    }

    /// Creates a CA whose key is derived from its name and from `cluster_key`, the PEM key of the cluster CA.
    pub(crate) fn derived(cluster_key: &str, name: &str, now: SystemTime) -> Result<CertificateAuthority, CaError> {
        let secret = KeyPair::from_pem(cluster_key).map_err(CaError::Files)?.serialize_der();
        let seed = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &secret), name.as_bytes());
        let key = KeyPair::try_from([&ED25519_PREFIX, seed.as_ref()].concat()).map_err(CaError::Files)?;
        CertificateAuthority::with_key(name, key, now)
    }

    /// Creates a CA with this name and key.
    fn with_key(name: &str, key: KeyPair, now: SystemTime) -> Result<CertificateAuthority, CaError> {
        let failed = |source| CaError::Make { whom: name.to_owned(), source };
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages =
            vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign, KeyUsagePurpose::DigitalSignature];
        set_validity(&mut params, now, DAY * CA_VALIDITY_DAYS);

        // Go clients check the CA's validity period, and a CA created while the clock was ahead could never be
        // replaced.
        params.not_before = rcgen::date_time_ymd(1970, 1, 1);
        let certificate = params.self_signed(&key).map_err(failed)?.pem();
        Ok(CertificateAuthority { certificate, issuer: Issuer::new(params, key) })
    }

    /// Reads a CA from its PEM-encoded certificate and key.
    ///
    /// # Errors
    /// When the certificate or the key is invalid.
    pub fn from_pem(certificate: &str, key: &str) -> Result<CertificateAuthority, CaError> {
        let key = KeyPair::from_pem(key).map_err(CaError::Files)?;
        let issuer = Issuer::from_ca_cert_pem(certificate, key).map_err(CaError::Files)?;
        Ok(CertificateAuthority { certificate: certificate.to_owned(), issuer })
    }

    /// The CA's certificate, as PEM.
    #[must_use]
    pub fn certificate(&self) -> &str {
        &self.certificate
    }

    /// The CA's private key, as PEM.
    #[must_use]
    pub fn key(&self) -> String {
        self.issuer.key().serialize_pem()
    }

    /// Issues a certificate with a new key.
    ///
    /// # Errors
    /// When a host name is invalid.
    pub fn issue(&self, subject: &Subject, now: SystemTime) -> Result<KeyAndCertificate, CaError> {
        let failed = |source| CaError::Make { whom: subject.name.clone(), source };
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(failed)?;
        let certificate = params(subject, now).and_then(|params| params.signed_by(&key, &self.issuer));
        Ok(KeyAndCertificate { certificate: certificate.map_err(failed)?.pem(), key: key.serialize_pem() })
    }

    /// Issues a certificate for the public key of a certificate signing request. The certificate has the contents of
    /// `subject`. The names in the request are ignored.
    ///
    /// # Errors
    /// When the request is invalid or not signed by its own key.
    pub fn sign(&self, request: &str, subject: &Subject, now: SystemTime) -> Result<String, CaError> {
        self.sign_after(request, subject, now, SystemTime::UNIX_EPOCH)
    }

    /// As [`CertificateAuthority::sign`]. The certificate counts as issued after `revocation`, even if that time is in
    /// the future. Its validity depends only on `now`.
    ///
    /// # Errors
    /// As [`CertificateAuthority::sign`].
    pub fn sign_after(
        &self,
        request: &str,
        subject: &Subject,
        now: SystemTime,
        revocation: SystemTime,
    ) -> Result<String, CaError> {
        let failed = |source| CaError::Make { whom: subject.name.clone(), source };
        let mut request = parse_request(request)?;
        request.params = params(subject, now).map_err(failed)?;
        request.params.serial_number = Some(serial(now.max(revocation + Duration::from_micros(1))));
        Ok(request.signed_by(&self.issuer).map_err(failed)?.pem())
    }
}

/// Returns a new private key and a certificate signing request for it, both as PEM. The request contains no names,
/// because the CA chooses them.
///
/// # Errors
/// When random number generation or the key algorithm fails.
pub fn signing_request() -> Result<(String, String), CaError> {
    let failed = |source| CaError::Make { whom: "a signing request".to_owned(), source };
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(failed)?;
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    let request = params.serialize_request(&key).and_then(|request| request.pem()).map_err(failed)?;
    Ok((key.serialize_pem(), request))
}

pub(crate) fn params(subject: &Subject, now: SystemTime) -> Result<CertificateParams, rcgen::Error> {
    let mut params = CertificateParams::new(subject.hosts.clone())?;
    params.distinguished_name = DistinguishedName::new();
    if !subject.group.is_empty() {
        params.distinguished_name.push(DnType::OrganizationName, subject.group.clone());
    }

    params.distinguished_name.push(DnType::CommonName, subject.name.clone());
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    if !subject.hosts.is_empty() {
        params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
    }

    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.use_authority_key_identifier_extension = true;
    params.serial_number = Some(serial(now));
    set_validity(&mut params, now, subject.lifetime);
    Ok(params)
}

fn parse_request(pem: &str) -> Result<CertificateSigningRequestParams, CaError> {
    let invalid = |why: String| CaError::Request(why);
    let der =
        CertificateSigningRequestDer::from_pem_slice(pem.as_bytes()).map_err(|error| invalid(error.to_string()))?;
    let (_, request) = X509CertificationRequest::from_der(&der).map_err(|error| invalid(error.to_string()))?;
    // The request's subject is a list of sets of attributes. rcgen panics on an empty set, so refuse that here.
    if request.certification_request_info.subject.iter().any(|part| part.iter().next().is_none()) {
        return Err(invalid("a part of its name is empty".to_owned()));
    }
    CertificateSigningRequestParams::from_der(&der).map_err(|error| invalid(error.to_string()))
}

/// Generates a serial number: the time of issue in microseconds since 1970, followed by 8 random bytes. The API server
/// reads the time to find out whether a certificate was issued before a revocation.
fn serial(now: SystemTime) -> SerialNumber {
    let mut random = [0; 8];
    // Without randomness the number is still unique as long as the clock advances.
    let _ = SystemRandom::new().fill(&mut random);
    let micros = now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_micros() as u64;
    SerialNumber::from([micros.to_be_bytes(), random].concat())
}

fn set_validity(params: &mut CertificateParams, now: SystemTime, lifetime: Duration) {
    let now = now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    let epoch = rcgen::date_time_ymd(1970, 1, 1);
    params.not_before = epoch + now.saturating_sub(CLOCK_SKEW);
    params.not_after = epoch + now + lifetime;
}
