//! Mutual TLS between datastore members. Both sides present a certificate from the same certificate authority. The
//! server's certificate must match the host that the client dialled.
//!
//! Each new connection uses the current content of the files, so a renewal needs no restart.

use futures_util::{Stream, StreamExt};
use minipod_identity::KeyAndCertificate;
use minipod_identity::reload::{LoadError, Reloaded};
use minipod_identity::tls::{self, OwnCertificate};
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tonic::transport::server::TcpIncoming;
use tonic::transport::{Certificate, ClientTlsConfig, Endpoint, Identity};

/// Timeout for an incoming TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of concurrent handshakes. The limit is high, so that clients which connect and then send nothing do
/// not delay the handshakes of members.
const MAX_HANDSHAKES: usize = 10_000;

/// The PEM files of a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsFiles {
    /// The member's certificate, followed by the intermediate ones up to the CA.
    pub cert: PathBuf,
    /// The certificate's private key.
    pub key: PathBuf,
    /// The certificate of the CA that issues the other members' certificates.
    pub trusted_ca: PathBuf,
}

impl TlsFiles {
    /// Combines `--peer-cert-file`, `--peer-key-file` and `--peer-trusted-ca-file`. They must be given together or not
    /// at all.
    ///
    /// # Errors
    /// When only some of them are given.
    pub fn from_flags(
        cert: Option<PathBuf>,
        key: Option<PathBuf>,
        trusted_ca: Option<PathBuf>,
    ) -> Result<Option<Self>, TlsError> {
        Self::from_named_flags(PEER_FLAGS, cert, key, trusted_ca)
    }

    /// Like [`Self::from_flags`], for three flags with other names: certificate, key, CA.
    ///
    /// # Errors
    /// When only some of them are given.
    pub fn from_named_flags(
        flags: [&'static str; 3],
        cert: Option<PathBuf>,
        key: Option<PathBuf>,
        trusted_ca: Option<PathBuf>,
    ) -> Result<Option<Self>, TlsError> {
        let missing = match (cert, key, trusted_ca) {
            (None, None, None) => return Ok(None),
            (Some(cert), Some(key), Some(trusted_ca)) => return Ok(Some(Self { cert, key, trusted_ca })),
            (None, _, _) => flags[0],
            (_, None, _) => flags[1],
            (_, _, None) => flags[2],
        };
        Err(TlsError::Incomplete { missing, all: flags })
    }
}

/// The command-line flags for peer TLS.
const PEER_FLAGS: [&str; 3] = ["--peer-cert-file", "--peer-key-file", "--peer-trusted-ca-file"];

/// Why the TLS configuration of a member cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// One of the three files is not given.
    #[error("{missing} is missing: {} belong together; `minipod-store certs` makes all of them", all.join(", "))]
    Incomplete {
        /// The flag of the missing file.
        missing: &'static str,
        /// All three flags.
        all: [&'static str; 3],
    },
    /// A file cannot be read.
    #[error("read {}", file.display())]
    Read {
        /// The file.
        file: PathBuf,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
    /// The files do not contain a certificate, its key and a CA's certificate.
    #[error("{} and {} must be a PEM certificate and its PEM key, and {} a PEM certificate", files.cert.display(), files.key.display(), files.trusted_ca.display())]
    Content {
        /// The files.
        files: Box<TlsFiles>,
        /// The cause.
        #[source]
        source: tls::TlsError,
    },
    /// The scheme of an address does not match: `http` with certificates, or `https` without.
    #[error("peer address {url}: it must begin with {expected}, because --peer-cert-file is {given}")]
    Scheme {
        /// The address.
        url: String,
        /// The required scheme.
        expected: &'static str,
        /// `given` or `not given`, for the message.
        given: &'static str,
    },
}

/// A member's certificate and CA, loaded and validated.
#[derive(Debug, Clone)]
pub struct PeerTls(Arc<Source>);

#[derive(Debug)]
enum Source {
    Files(Reloaded<Configs>),
    /// Certificates provided later through [`PeerTls::set`].
    Memory(OnceLock<Configs>),
}

impl std::fmt::Debug for Configs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Configs")
    }
}

#[derive(Clone)]
struct Configs {
    client: ClientTlsConfig,
    server: TlsAcceptor,
}

impl Configs {
    fn new(cert: &str, key: &str, trusted_ca: &str) -> Result<Self, tls::TlsError> {
        let own = OwnCertificate::new(&KeyAndCertificate { certificate: cert.to_owned(), key: key.to_owned() })?;
        let client = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(trusted_ca));
        let client = client.identity(Identity::from_pem(cert, key));
        Ok(Self { client, server: tls::strict_server(own, trusted_ca)?.into() })
    }
}

impl PeerTls {
    /// Reads the files.
    ///
    /// # Errors
    /// When a file cannot be read, or does not contain the expected certificate or key.
    pub fn load(files: &TlsFiles) -> Result<Self, TlsError> {
        let paths = vec![files.cert.clone(), files.key.clone(), files.trusted_ca.clone()];
        match Reloaded::new(paths, |texts| Configs::new(&texts[0], &texts[1], &texts[2])) {
            Ok(configs) => Ok(Self(Arc::new(Source::Files(configs)))),
            Err(LoadError::Read { file, cause }) => Err(TlsError::Read { file, source: cause }),
            Err(LoadError::Content(source)) => Err(TlsError::Content { files: Box::new(files.clone()), source }),
        }
    }

    /// A configuration without certificates. All its connections fail until [`Self::set`] is called.
    #[must_use]
    pub fn unset() -> Self {
        Self(Arc::new(Source::Memory(OnceLock::new())))
    }

    /// Sets the certificates of a configuration created by [`Self::unset`], and of its clones. Only the first call has
    /// an effect.
    ///
    /// # Errors
    /// When a certificate or the key is not valid PEM.
    pub fn set(&self, own: &KeyAndCertificate, trusted_ca: &str) -> Result<(), tls::TlsError> {
        if let Source::Memory(slot) = &*self.0 {
            let _ = slot.set(Configs::new(&own.certificate, &own.key, trusted_ca)?);
        }
        Ok(())
    }

    fn current(&self) -> Option<Configs> {
        match &*self.0 {
            Source::Files(files) => Some(files.current()),
            Source::Memory(slot) => slot.get().cloned(),
        }
    }

    /// Adds TLS to an endpoint. Its connections present this member's certificate, and require a peer certificate
    /// signed by the same CA.
    ///
    /// # Errors
    /// When the endpoint cannot be used with TLS.
    pub fn dial(&self, endpoint: Endpoint) -> Result<Endpoint, tonic::transport::Error> {
        // The default configuration trusts no CA.
        endpoint.tls_config(self.current().map(|configs| configs.client).unwrap_or_default())
    }

    /// Performs the TLS handshakes of incoming connections. Yields the connections whose clients have presented a
    /// certificate signed by the CA, and closes all others.
    pub(crate) fn accept(self, incoming: TcpIncoming) -> impl Stream<Item = io::Result<TlsStream<TcpStream>>> {
        let handshakes = incoming.map(move |accepted| {
            let configs = self.current().ok_or_else(|| io::Error::other("this member has no certificate yet"));
            let handshake = accepted.and_then(|stream| Ok(configs?.server.accept(stream)));
            async move { tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake?).await? }
        });
        handshakes.buffer_unordered(MAX_HANDSHAKES).filter(|done| {
            if let Err(error) = done {
                tracing::debug!(%error, "a TLS handshake has failed");
            }
            std::future::ready(done.is_ok())
        })
    }
}

/// Checks the scheme of every peer address: `https://` with certificates, `http://` without. Logs a warning if
/// addresses without TLS can be reached from other machines, because anyone who reaches them can read and write
/// everything.
///
/// # Errors
/// When an address has the wrong scheme.
pub fn check_urls<'a>(urls: impl IntoIterator<Item = &'a String>, has_tls: bool) -> Result<(), TlsError> {
    let (expected, given) = if has_tls { ("https://", "given") } else { ("http://", "not given") };
    let mut exposed = Vec::new();
    for url in urls {
        let Some(rest) = url.strip_prefix(expected) else {
            return Err(TlsError::Scheme { url: url.clone(), expected, given });
        };
        if !has_tls && !is_loopback(rest) {
            exposed.push(url.as_str());
        }
    }

    if !exposed.is_empty() {
        tracing::warn!(
            addresses = exposed.join(","),
            "members speak without TLS: whoever reaches these addresses can read and write everything; `minipod-store certs` makes certificates"
        );
    }

    Ok(())
}

fn is_loopback(authority: &str) -> bool {
    let host = authority.rsplit_once(':').map_or(authority, |(host, _)| host);
    host == "localhost"
        || host.trim_matches(['[', ']']).parse::<std::net::IpAddr>().is_ok_and(|address| address.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tls_files_must_be_specified_together() {
        let some = || Some(PathBuf::from("f"));
        assert!(matches!(TlsFiles::from_flags(None, None, None), Ok(None)));
        assert!(matches!(TlsFiles::from_flags(some(), some(), some()), Ok(Some(_))));

        for (cert, key, ca, missing) in [
            (None, some(), some(), "--peer-cert-file is"),
            (some(), None, some(), "--peer-key-file is"),
            (some(), some(), None, "--peer-trusted-ca-file is"),
        ] {
            let message = TlsFiles::from_flags(cert, key, ca).expect_err("refused").to_string();
            assert!(message.starts_with(missing), "{message}");
        }
    }

    #[test]
    fn schemes_must_fit_the_certificates() {
        let urls = |text: &str| vec![text.to_owned()];
        assert!(check_urls(&urls("http://127.0.0.1:1"), false).is_ok());
        assert!(check_urls(&urls("https://a:1"), true).is_ok());
        let message = check_urls(&urls("https://a:1"), false).expect_err("refused").to_string();
        assert!(message.contains("https://a:1") && message.contains("must begin with http://"), "{message}");
        assert!(check_urls(&urls("http://a:1"), true).is_err());
        assert!(is_loopback("[::1]:5") && is_loopback("127.0.0.9:5") && !is_loopback("10.0.0.1:5"));
    }
}
