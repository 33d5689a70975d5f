//! Configures TLS for API servers and clients. A process can replace its certificate without a restart.

#[cfg(test)]
mod tests;
mod trusted;
mod version_1;

use std::{
    fmt,
    sync::{Arc, PoisonError, RwLock},
    time::SystemTime,
};

use rustls::{
    CertificateError as Reason, CipherSuite, ClientConfig, DigitallySignedStruct, DistinguishedName, Error,
    RootCertStore, ServerConfig, SignatureScheme,
    client::{
        ResolvesClientCert, WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerifier},
    },
    crypto::{CryptoProvider, WebPkiSupportedAlgorithms},
    pki_types::{CertificateDer, PrivateKeyDer, UnixTime, pem::PemObject},
    server::{
        ClientHello, ResolvesServerCert, WebPkiClientVerifier,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
    sign::CertifiedKey,
    time_provider::TimeProvider,
};
use sha2::{Digest, Sha256};

use self::{
    trusted::{Accepted, ServerVerifier},
    version_1::{REMEDY, Version1},
};
use crate::{Certificate, authority::KeyAndCertificate};

/// Why certificates cannot be used for TLS.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// The input is not valid PEM, or has no certificate or key.
    #[error("{what}: {why}")]
    Pem {
        /// The kind of input: `certificate`, `key` or `CA certificate`.
        what: &'static str,
        /// The reason.
        why: String,
    },
    /// Any other problem. For example, the key does not belong to the certificate, or the system's CAs cannot be used.
    #[error("{0}")]
    Unusable(String),
}

/// The certificate that this process presents to its peers. All connections that begin after
/// [`OwnCertificate::replace`] use the new certificate.
#[derive(Debug)]
pub struct OwnCertificate(RwLock<Arc<CertifiedKey>>);

impl OwnCertificate {
    /// Reads a certificate and its key.
    ///
    /// # Errors
    /// When they are invalid or do not belong together.
    pub fn new(pem: &KeyAndCertificate) -> Result<Arc<OwnCertificate>, TlsError> {
        Ok(Arc::new(OwnCertificate(RwLock::new(Arc::new(certified(pem)?)))))
    }

    /// As [`OwnCertificate::new`], for a user's client certificate. Such a certificate may also be X.509 v1.
    ///
    /// # Errors
    /// As [`OwnCertificate::new`].
    pub fn of_user(pem: &KeyAndCertificate) -> Result<Arc<OwnCertificate>, TlsError> {
        let chain = certificates("certificate", &pem.certificate)?;
        let Some(own) = chain.first().and_then(|own| Version1::parse(own)) else { return OwnCertificate::new(pem) };
        let key = provider().key_provider.load_private_key(private_key(pem)?).map_err(unusable)?;
        if key.public_key().is_some_and(|public| public != own.key()) {
            return Err(TlsError::Unusable("the key does not belong to the certificate".to_owned()));
        }
        Ok(Arc::new(OwnCertificate(RwLock::new(Arc::new(CertifiedKey::new(chain.clone(), key))))))
    }

    /// Replaces the certificate and its key.
    ///
    /// # Errors
    /// As [`OwnCertificate::new`]. The old certificate then remains in use.
    pub fn replace(&self, pem: &KeyAndCertificate) -> Result<(), TlsError> {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(certified(pem)?);
        Ok(())
    }

    fn current(&self) -> Arc<CertifiedKey> {
        Arc::clone(&self.0.read().unwrap_or_else(PoisonError::into_inner))
    }
}

impl ResolvesServerCert for OwnCertificate {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.current())
    }
}

impl ResolvesClientCert for OwnCertificate {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.current())
    }

    fn has_certs(&self) -> bool {
        true
    }
}

fn unusable(error: impl fmt::Display) -> TlsError {
    TlsError::Unusable(error.to_string())
}

fn provider() -> Arc<CryptoProvider> {
    let mut provider = minipod_tls::provider();
    // Go prefers this suite too. CPUs accelerate its hash, SHA-256, but few accelerate SHA-384.
    provider.cipher_suites.sort_by_key(|suite| suite.suite() != CipherSuite::TLS13_AES_128_GCM_SHA256);
    Arc::new(provider)
}

/// Makes rustls validate certificates against the same clock as the rest of the process.
#[derive(Debug)]
struct WallClock;

impl TimeProvider for WallClock {
    fn current_time(&self) -> Option<UnixTime> {
        Some(unix_time(minipod_clock::now()))
    }
}

fn unix_time(time: SystemTime) -> UnixTime {
    UnixTime::since_unix_epoch(time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default())
}

fn certified(pem: &KeyAndCertificate) -> Result<CertifiedKey, TlsError> {
    let chain = certificates("certificate", &pem.certificate)?;
    if chain.first().is_some_and(|own| Version1::parse(own).is_some()) {
        return Err(TlsError::Unusable(format!("the certificate has X.509 version 1; {REMEDY}")));
    }
    CertifiedKey::from_der(chain, private_key(pem)?, &provider()).map_err(unusable)
}

fn private_key(pem: &KeyAndCertificate) -> Result<PrivateKeyDer<'static>, TlsError> {
    PrivateKeyDer::from_pem_slice(pem.key.as_bytes())
        .map_err(|error| TlsError::Pem { what: "key", why: error.to_string() })
}

fn certificates(what: &'static str, pem: &str) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let read: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    match read {
        Ok(found) if found.is_empty() => Err(TlsError::Pem { what, why: "there is no PEM certificate".to_owned() }),
        Ok(found) => Ok(found),
        Err(error) => Err(TlsError::Pem { what, why: error.to_string() }),
    }
}

fn roots(pem: &str) -> Result<Arc<RootCertStore>, TlsError> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates("CA certificate", pem)? {
        roots.add(certificate).map_err(|error| TlsError::Pem { what: "CA certificate", why: error.to_string() })?;
    }
    Ok(Arc::new(roots))
}

/// The SHA-256 of a CA certificate, by which a machine recognises the cluster that it joins.
///
/// # Errors
/// When the text has no certificate.
pub fn fingerprint(ca: &str) -> Result<[u8; 32], TlsError> {
    let found = certificates("CA certificate", ca)?;
    Ok(found.first().map(|certificate| Sha256::digest(certificate).into()).unwrap_or_default())
}

// ------------------------------------------------------------------------------------------------------------- servers

/// Checks the certificates of clients.
///
/// The server accepts a connection with an invalid certificate, and then refuses its requests. So the client gets a
/// message with the reason, instead of only TLS's "bad certificate".
#[derive(Debug)]
pub struct ClientCertificates {
    /// The standard verifier, for X.509 v3 certificates.
    usual: Arc<dyn ClientCertVerifier>,
    authorities: Vec<CertificateDer<'static>>,
    algorithms: WebPkiSupportedAlgorithms,
}

/// Why a client's certificate is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ClientCertificateError {
    /// The certificate has expired.
    #[error(
        "the client's certificate has expired; ask the cluster's administrator for new credentials or a join token"
    )]
    Expired,
    /// The certificate is not valid yet. One of the clocks is wrong.
    #[error("the client's certificate is not valid yet; compare the clocks of both machines, or get new credentials")]
    NotYetValid,
    /// The certificate was issued by another CA.
    #[error("the client's certificate was not issued by this cluster's CA; use a kubeconfig of this cluster")]
    OtherAuthority,
    /// Any other reason.
    #[error("the client's certificate cannot be accepted: {0}")]
    Other(String),
}

impl ClientCertificates {
    /// Accepts certificates issued by the CAs in this PEM bundle.
    ///
    /// # Errors
    /// When the bundle has no certificate.
    pub fn of(authorities: &str) -> Result<Arc<ClientCertificates>, TlsError> {
        let verifier = WebPkiClientVerifier::builder_with_provider(roots(authorities)?, provider()).build();
        Ok(Arc::new(ClientCertificates {
            usual: verifier.map_err(unusable)?,
            authorities: certificates("CA certificate", authorities)?,
            algorithms: provider().signature_verification_algorithms,
        }))
    }

    /// Checks the certificate chain that a client has presented, and returns the client's own certificate (the first).
    ///
    /// # Errors
    /// The reason why the client is refused.
    pub fn check(
        &self,
        presented: &[CertificateDer<'_>],
        now: SystemTime,
    ) -> Result<Certificate, ClientCertificateError> {
        let (own, intermediates) =
            presented.split_first().ok_or_else(|| ClientCertificateError::Other("there is none".to_owned()))?;
        let now = unix_time(now);
        let mut verified = self.usual.verify_client_cert(own, intermediates, now).map(drop);
        if verified.is_err()
            && let Some(old) = Version1::parse(own)
        {
            verified = old.check(&self.authorities, &self.algorithms, now);
            if verified == Err(Reason::UnknownIssuer.into()) && !intermediates.is_empty() {
                return Err(ClientCertificateError::Other(format!(
                    "it has X.509 version 1, and is not signed by the CA itself; {REMEDY}"
                )));
            }
        }

        verified.map_err(|error| match error {
            Error::InvalidCertificate(Reason::Expired | Reason::ExpiredContext { .. }) => {
                ClientCertificateError::Expired
            }
            Error::InvalidCertificate(Reason::NotValidYet | Reason::NotValidYetContext { .. }) => {
                ClientCertificateError::NotYetValid
            }
            Error::InvalidCertificate(Reason::UnknownIssuer | Reason::BadSignature) => {
                ClientCertificateError::OtherAuthority
            }
            other => ClientCertificateError::Other(other.to_string()),
        })?;
        Certificate::from_der(own).map_err(|error| ClientCertificateError::Other(error.to_string()))
    }
}

impl ClientCertVerifier for ClientCertificates {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    /// The server does not tell clients which CAs it accepts. With such a list, a client written in Go would withhold a
    /// certificate from another CA. Its user would then see "no login" (no credentials) instead of the real reason.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    /// Accepts every certificate. The server calls [`ClientCertificates::check`] after the handshake.
    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.usual
            .verify_tls12_signature(message, certificate, signed)
            .or_else(|error| Version1::parse(certificate).ok_or(error)?.verify_tls12(message, signed, &self.algorithms))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.usual.verify_tls13_signature(message, certificate, signed).or_else(|error| {
            let old = Version1::parse(certificate).ok_or(error)?;
            rustls::crypto::verify_tls13_signature_with_raw_key(message, &old.key(), signed, &self.algorithms)
        })
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.usual.supported_verify_schemes()
    }
}

/// TLS for a server that speaks HTTP/2 and HTTP/1.1. With [`ClientCertificates`], clients may present a certificate.
///
/// # Errors
/// When the TLS versions cannot be used.
pub fn server(own: Arc<OwnCertificate>, clients: Arc<dyn ClientCertVerifier>) -> Result<Arc<ServerConfig>, TlsError> {
    let config =
        ServerConfig::builder_with_details(provider(), Arc::new(WallClock)).with_safe_default_protocol_versions();
    let config = config.map_err(unusable)?;
    let mut config = config.with_client_cert_verifier(clients).with_cert_resolver(own);

    // Session resumption is off. A resumed session keeps the client's certificate from the first handshake, so the
    // server would never see a renewed certificate.
    config.session_storage = Arc::new(rustls::server::NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(Arc::new(config))
}

/// Like [`server`], but the handshake fails unless the client presents a valid certificate from one of these CAs.
///
/// # Errors
/// When the PEM bundle has no certificate.
pub fn strict_server(own: Arc<OwnCertificate>, authorities: &str) -> Result<Arc<ServerConfig>, TlsError> {
    server(own, Arc::clone(&ClientCertificates::of(authorities)?.usual))
}

// ------------------------------------------------------------------------------------------------------------- clients

/// The servers that a client trusts.
#[derive(Clone, PartialEq, Eq)]
pub enum Trust {
    /// Servers with a certificate from a CA in this PEM bundle, or with a certificate that is itself in the bundle.
    Authorities(String),
    /// Servers whose CA has this [`fingerprint`]. The server sends the CA certificate.
    Fingerprint([u8; 32]),
    /// Servers with a certificate from a CA that this machine trusts.
    System,
    /// Every server, whatever its certificate. An attacker between client and server can read and change all traffic.
    Everybody,
}

impl fmt::Debug for Trust {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Trust::Authorities(_) => "Authorities",
            Trust::Fingerprint(_) => "Fingerprint",
            Trust::System => "System",
            Trust::Everybody => "Everybody",
        })
    }
}

/// TLS for a client that speaks HTTP/2. `own` is the client's certificate, if the client has one.
///
/// # Errors
/// When the CA certificates cannot be read.
pub fn client(trust: &Trust, own: Option<Arc<OwnCertificate>>) -> Result<Arc<ClientConfig>, TlsError> {
    let config =
        ClientConfig::builder_with_details(provider(), Arc::new(WallClock)).with_safe_default_protocol_versions();
    let config = config.map_err(unusable)?;
    let algorithms = provider().signature_verification_algorithms;
    let accepting = |accepted| Arc::new(ServerVerifier { accepted, algorithms });
    let verifier: Arc<dyn ServerCertVerifier> = match trust {
        Trust::Authorities(pem) => accepting(Accepted::Issued {
            authorities: verifier_of(roots(pem)?).map_err(unusable)?,
            pinned: certificates("CA certificate", pem)?,
        }),
        Trust::System => {
            let mut roots = RootCertStore::empty();
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
            verifier_of(Arc::new(roots)).map_err(unusable)?
        }
        Trust::Fingerprint(fingerprint) => accepting(Accepted::Fingerprint(*fingerprint)),
        Trust::Everybody => accepting(Accepted::All),
    };
    let config = config.dangerous().with_custom_certificate_verifier(verifier);
    let mut config = match own {
        Some(own) => config.with_client_cert_resolver(own),
        None => config.with_no_client_auth(),
    };
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(Arc::new(config))
}

fn verifier_of(roots: Arc<RootCertStore>) -> Result<Arc<WebPkiServerVerifier>, rustls::client::VerifierBuilderError> {
    WebPkiServerVerifier::builder_with_provider(roots, provider()).build()
}
