//! Errors of HTTP requests to an image registry, with hints for fixing TLS problems.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::time::Duration;

use reqwest::StatusCode;
use rustls::CertificateError;

use super::trust::is_ca_cert_error;
use crate::certs::CertsError;

/// The reason why a request to a registry failed.
#[derive(Debug, thiserror::Error)]
pub enum RegistryError {
    /// The registry has no such manifest or blob.
    #[error("it is not there")]
    NotFound,
    /// The registry rejects the credentials, or requires some.
    #[error("it wants credentials that allow it")]
    Unauthorized,
    /// The registry cannot be reached, or dropped the connection.
    #[error(transparent)]
    Http(#[from] reqwest::Error),
    /// The node agent does not trust the registry's TLS certificate.
    #[error(transparent)]
    Untrusted(Box<UntrustedCertError>),
    /// The registry responds without TLS.
    #[error("{0} does not speak TLS: if it should not, start the agent with --registry-http={0}")]
    NoTls(String),
    /// The registry closes the connection instead of responding.
    #[error(transparent)]
    ConnectionClosed(Box<ConnectionClosedError>),
    /// The operator's certificates for the registry cannot be used.
    #[error("its certificates on this node")]
    Certs(#[source] Box<CertsError>),
    /// The registry responds with an unexpected HTTP status.
    #[error("it answers {status}{reason}{}", retry_hint(*retry_after))]
    Status {
        /// The HTTP status.
        status: StatusCode,
        /// `: ` and the reason in the response; empty without a reason.
        reason: String,
        /// The delay in the `Retry-After` header.
        retry_after: Option<Duration>,
    },
    /// The registry sent only part of a blob.
    #[error("it has sent {bytes} of {of_bytes} bytes")]
    Truncated {
        /// Bytes that the agent has received.
        bytes: u64,
        /// The size in bytes that the manifest declares.
        of_bytes: u64,
    },
    /// The response is larger than the limit.
    #[error("its response has more than {limit} bytes")]
    TooBig {
        /// The limit.
        limit: u64,
    },
    /// The response takes longer than this limit.
    #[error("its response is not complete after {} s", .0.as_secs())]
    TimedOut(Duration),
    /// The registry redirects to a host that the agent must not contact.
    #[error("it sends us on to {to}: {why}")]
    ForbiddenRedirect {
        /// The URL.
        to: String,
        /// The reason.
        why: &'static str,
    },
    /// The response violates the protocol.
    #[error("its response is malformed: {0}")]
    Malformed(&'static str),
}

/// The agent does not trust a registry's certificate: no known CA has signed it, it is for another host, or it is
/// expired or not valid yet.
#[derive(Debug, thiserror::Error)]
#[error("{host} is not trusted: {why}{}", certificate_hint(certs_dir.as_deref()))]
pub struct UntrustedCertError {
    /// `host[:port]` of the registry.
    pub host: String,
    /// The problem with its certificate.
    pub why: String,
    /// The directory for the certificates that the node trusts for this registry. `None` if adding a certificate there
    /// would not solve the problem.
    pub certs_dir: Option<PathBuf>,
}

fn certificate_hint(certs_dir: Option<&Path>) -> String {
    certs_dir.map_or_else(String::new, |certs_dir| {
        format!(
            "; if it is the right one, put its authority's certificate, or its own, into {}/ca.crt",
            certs_dir.display()
        )
    })
}

impl UntrustedCertError {
    /// Describes a TLS error. `certs_dir` is the directory of the operator's certificates for `host`.
    pub(super) fn new(host: String, error: &rustls::Error, certs_dir: PathBuf) -> Self {
        let (why, certs_dir) = match error {
            rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer) => (
                "no authority that this node knows has signed its certificate (UnknownIssuer)".to_owned(),
                Some(certs_dir),
            ),
            error if is_ca_cert_error(error) => {
                ("its certificate is self-signed, and this node does not have it".to_owned(), Some(certs_dir))
            }
            rustls::Error::InvalidCertificate(why) => (why.to_string(), None),
            other => (other.to_string(), None),
        };
        Self { host, why, certs_dir }
    }
}

/// A registry that closes a TLS connection before it responds. Registries that require a client certificate do this: in
/// TLS 1.3 the client learns of the refusal only after its handshake, or finds the connection closed before it could
/// read the reason (RFC 8446, section 4.4.2.4).
#[derive(Debug, thiserror::Error)]
#[error(
    "{host} gives no response: where it wants to know who asks, {} wants a certificate that it accepts, and its key",
    certs_dir.display()
)]
pub struct ConnectionClosedError {
    /// `host[:port]` of the registry.
    pub host: String,
    /// The directory for the node's client certificate for this registry.
    pub certs_dir: PathBuf,
    /// The connection's error.
    pub source: reqwest::Error,
}

/// The TLS error inside a request's error, if there is one.
pub(super) fn tls_error(error: &reqwest::Error) -> Option<&rustls::Error> {
    let mut next = error.source();
    while let Some(error) = next {
        if let Some(found) = error.downcast_ref() {
            return Some(found);
        }
        next = match error.downcast_ref::<std::io::Error>() {
            // `source()` of an `std::io::Error` skips the error that it wraps.
            Some(error) => error.get_ref().map(|inner| inner as &(dyn Error + 'static)),
            None => error.source(),
        };
    }

    None
}

/// The suffix of an error message that states the `Retry-After` delay.
fn retry_hint(retry_after: Option<Duration>) -> String {
    let seconds = retry_after.map_or(0, |delay| delay.as_secs());
    if seconds == 0 { String::new() } else { format!(" (it wants to be asked again in {seconds} s)") }
}
