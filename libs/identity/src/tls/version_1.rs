//! Supports X.509 v1 client certificates, which have no extensions. `openssl x509 -req` generates them up to OpenSSL
//! 3.1, and Kubernetes accepts them. webpki reads only version 3, so this file gives it the bare keys and signatures.

use rustls::{
    CertificateError, DigitallySignedStruct, Error,
    client::danger::HandshakeSignatureValid,
    crypto::WebPkiSupportedAlgorithms,
    pki_types::{CertificateDer, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, UnixTime},
};
use webpki::RawPublicKeyEntity;
use x509_parser::{certificate::X509Certificate, prelude::FromDer, x509::X509Version};

use super::trusted::check_time;

/// A hint on how to get a v3 certificate.
pub(super) const REMEDY: &str =
    "make one of version 3: give `openssl x509 -req` an -extfile with the line basicConstraints=CA:FALSE";

/// An X.509 v1 certificate.
pub(super) struct Version1<'a>(X509Certificate<'a>);

impl<'a> Version1<'a> {
    /// Returns `None` unless the input is a well-formed v1 certificate.
    pub fn parse(der: &'a [u8]) -> Option<Version1<'a>> {
        let (rest, parsed) = X509Certificate::from_der(der).ok()?;
        (rest.is_empty() && parsed.version() == X509Version::V1 && parsed.extensions().is_empty())
            .then_some(Version1(parsed))
    }

    /// The public key.
    pub fn key(&self) -> SubjectPublicKeyInfoDer<'_> {
        self.0.public_key().raw.into()
    }

    /// Checks that the certificate is valid now, and that one of the CAs has signed it directly.
    pub fn check(
        &self,
        authorities: &[CertificateDer<'_>],
        algorithms: &WebPkiSupportedAlgorithms,
        now: UnixTime,
    ) -> Result<(), Error> {
        let has_signed = |ca: &CertificateDer<'_>| {
            let Ok((_, ca)) = X509Certificate::from_der(ca) else { return false };
            // This code cannot enforce a CA's name constraints.
            matches!(ca.name_constraints(), Ok(None))
                && ca.subject().as_raw() == self.0.issuer().as_raw()
                && is_signed(
                    &ca.public_key().raw.into(),
                    algorithms.all,
                    self.0.tbs_certificate.as_ref(),
                    &self.0.signature_value.data,
                )
        };
        if !authorities.iter().any(has_signed) {
            return Err(CertificateError::UnknownIssuer.into());
        }

        Ok(check_time(&self.0, now)?)
    }

    /// Checks that the peer in a TLS 1.2 handshake has the certificate's private key.
    pub fn verify_tls12(
        &self,
        message: &[u8],
        signed: &DigitallySignedStruct,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Result<HandshakeSignatureValid, Error> {
        match algorithms.mapping.iter().find(|(scheme, _)| *scheme == signed.scheme) {
            Some((_, of_scheme)) if is_signed(&self.key(), of_scheme, message, signed.signature()) => {
                Ok(HandshakeSignatureValid::assertion())
            }
            _ => Err(CertificateError::BadSignature.into()),
        }
    }
}

/// Whether `key` has signed the message with one of the algorithms.
fn is_signed(
    key: &SubjectPublicKeyInfoDer<'_>,
    algorithms: &[&dyn SignatureVerificationAlgorithm],
    message: &[u8],
    signature: &[u8],
) -> bool {
    RawPublicKeyEntity::try_from(key).is_ok_and(|key| {
        algorithms.iter().any(|algorithm| key.verify_signature(*algorithm, message, signature).is_ok())
    })
}
