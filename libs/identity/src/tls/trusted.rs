//! Verifies server certificates against given CAs, pinned certificates or a CA fingerprint, instead of the system's
//! CAs.

use std::sync::Arc;

use rustls::{
    CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_name,
    },
    crypto::WebPkiSupportedAlgorithms,
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::ParsedCertificate,
};
use sha2::{Digest, Sha256};
use x509_parser::{certificate::X509Certificate, prelude::FromDer};

use super::verifier_of;

/// The certificates that a [`ServerVerifier`] accepts.
#[derive(Debug)]
pub(super) enum Accepted {
    /// Those that `authorities` accepts, and those in `pinned`, as Go clients do. `openssl req -x509` marks a
    /// self-signed certificate as a CA, and webpki refuses a server with such a certificate.
    Issued { authorities: Arc<WebPkiServerVerifier>, pinned: Vec<CertificateDer<'static>> },
    /// Those issued by the CA with this fingerprint.
    Fingerprint([u8; 32]),
    /// Every certificate.
    All,
}

/// Checks that a server presents an accepted certificate and holds its private key.
#[derive(Debug)]
pub(super) struct ServerVerifier {
    pub accepted: Accepted,
    pub algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match &self.accepted {
            Accepted::Issued { authorities, pinned } => {
                match authorities.verify_server_cert(own, intermediates, name, ocsp, now) {
                    Err(_) if pinned.iter().any(|pinned| pinned == own) => check_pinned(own, name, now),
                    verified => verified,
                }
            }
            Accepted::Fingerprint(fingerprint) => {
                let ca = intermediates.iter().find(|shown| Sha256::digest(shown).as_slice() == *fingerprint);
                let mut roots = RootCertStore::empty();
                roots.add(ca.ok_or(CertificateError::UnknownIssuer)?.clone().into_owned())?;
                let verifier = verifier_of(Arc::new(roots)).map_err(|error| Error::General(error.to_string()))?;
                verifier.verify_server_cert(own, intermediates, name, ocsp, now)
            }
            Accepted::All => Ok(ServerCertVerified::assertion()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        rustls::crypto::verify_tls12_signature(message, certificate, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        rustls::crypto::verify_tls13_signature(message, certificate, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Checks everything but the issuer: validity period, key usage and server name.
fn check_pinned(own: &CertificateDer<'_>, name: &ServerName<'_>, now: UnixTime) -> Result<ServerCertVerified, Error> {
    let (_, parsed) = X509Certificate::from_der(own).map_err(|_| CertificateError::BadEncoding)?;
    check_time(&parsed, now)?;
    let purposes = parsed.extended_key_usage().map_err(|_| CertificateError::BadEncoding)?;
    if purposes.is_some_and(|purposes| !purposes.value.server_auth && !purposes.value.any) {
        return Err(CertificateError::InvalidPurpose.into());
    }
    verify_server_name(&ParsedCertificate::try_from(own)?, name)?;
    Ok(ServerCertVerified::assertion())
}

/// Checks that a certificate is valid at this time.
pub(super) fn check_time(certificate: &X509Certificate<'_>, now: UnixTime) -> Result<(), CertificateError> {
    let now_s = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    if now_s < certificate.validity().not_before.timestamp() {
        return Err(CertificateError::NotValidYet);
    }
    if now_s > certificate.validity().not_after.timestamp() {
        return Err(CertificateError::Expired);
    }
    Ok(())
}
