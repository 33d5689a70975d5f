//! Checks the TLS certificate of a registry for which the operator has installed certificates.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use rustls_platform_verifier::Verifier;

use crate::certs::Certs;

/// The TLS configuration for a registry with these operator-installed certificates.
///
/// # Errors
/// When the node's client certificate does not match its key.
pub(super) fn tls(certs: Certs) -> Result<ClientConfig, Error> {
    let config =
        ClientConfig::builder_with_provider(minipod_tls::provider().into()).with_safe_default_protocol_versions()?;
    let provider = config.crypto_provider().clone();
    let config = match Verifier::new_with_extra_roots(certs.trusted.clone(), provider) {
        Ok(authorities) => {
            let verifier = WithPinned { authorities: Arc::new(authorities), pinned: certs.trusted };
            config.dangerous().with_custom_certificate_verifier(Arc::new(verifier))
        }
        // Neither the system nor the operator has a certificate authority (Debian without ca-certificates), so the node
        // agent trusts no registry.
        Err(_) => config.with_root_certificates(RootCertStore::empty()),
    };
    let mut config = match certs.identity {
        Some((certificates, key)) => config.with_client_auth_cert(certificates, key)?,
        None => config.with_no_client_auth(),
    };
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(config)
}

/// Accepts a certificate that one of the `authorities` has signed, or that is one of the operator's (`pinned`). The
/// second case is for self-signed certificates: openssl marks them as CA certificates (`CA:TRUE`), and the usual
/// verification rejects a server with such a certificate.
#[derive(Debug)]
struct WithPinned {
    authorities: Arc<dyn ServerCertVerifier>,
    pinned: Vec<CertificateDer<'static>>,
}

impl ServerCertVerifier for WithPinned {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verified = self.authorities.verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now);
        match verified {
            // Only the host name is left to check. The verifier checks the dates before the issuer, so the dates are
            // known to be valid here.
            Err(error) if lacks_an_issuer(&error) && self.pinned.iter().any(|pinned| pinned == end_entity) => {
                verify_server_name(&ParsedCertificate::try_from(end_entity)?, server_name)?;
                Ok(ServerCertVerified::assertion())
            }
            verified => verified,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.authorities.verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.authorities.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.authorities.supported_verify_schemes()
    }
}

/// Whether the only problem of a certificate is that no trusted CA has signed it.
fn lacks_an_issuer(error: &Error) -> bool {
    matches!(error, Error::InvalidCertificate(CertificateError::UnknownIssuer)) || is_ca_cert_error(error)
}

/// Whether the error says that the server's certificate is marked as a CA certificate (`CA:TRUE`).
pub(super) fn is_ca_cert_error(error: &Error) -> bool {
    let Error::InvalidCertificate(CertificateError::Other(other)) = error else { return false };
    matches!(other.0.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair, date_time_ymd};
    use rustls::client::WebPkiServerVerifier;

    use super::*;

    /// A certificate that is valid in the years 2001 and 2002.
    fn self_signed(is_ca: IsCa) -> CertificateDer<'static> {
        let mut params = CertificateParams::new(vec!["registry.example".to_owned()]).expect("a name");
        (params.not_before, params.not_after) = (date_time_ymd(2001, 1, 1), date_time_ymd(2003, 1, 1));
        params.is_ca = is_ca;
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
        params.self_signed(&key).expect("signed").der().clone()
    }

    #[test]
    fn a_configured_certificate_is_trusted_for_its_name_and_validity_period() {
        let year =
            |year: u64| UnixTime::since_unix_epoch(Duration::from_secs((year - 1970) * 31_557_600 + 86_400 * 30));
        for is_ca in [IsCa::Ca(BasicConstraints::Unconstrained), IsCa::ExplicitNoCa, IsCa::NoCa] {
            let own = self_signed(is_ca);
            let other = self_signed(is_ca);
            let mut roots = RootCertStore::empty();
            roots.add(own.clone()).expect("usable");
            let authorities = WebPkiServerVerifier::builder_with_provider(roots.into(), minipod_tls::provider().into())
                .build()
                .expect("one authority");
            let verifier = WithPinned { authorities, pinned: vec![own.clone()] };
            let verify = |shown: &CertificateDer<'_>, name: &str, now| {
                let name = ServerName::try_from(name.to_owned()).expect("a name");
                verifier.verify_server_cert(shown, &[], &name, &[], now).map(drop)
            };

            let refused = |error: Error| match error {
                Error::InvalidCertificate(why) => format!("{why:?}"),
                other => panic!("{other}"),
            };

            assert_eq!(verify(&own, "registry.example", year(2002)), Ok(()));
            for (shown, name, now, why) in [
                (&own, "other.example", 2002, "NotValidForName"),
                (&own, "registry.example", 2000, "NotValidYet"),
                (&own, "registry.example", 2004, "Expired"),
                (&other, "registry.example", 2002, ""),
            ] {
                let message = refused(verify(shown, name, year(now)).expect_err(why));
                assert!(message.contains(why), "{name} in {now}: {message}");
            }
        }
    }
}
