//! Who is calling the API server: the peer of a connection with its credentials, and the authenticated caller of a
//! request.

use std::{net::SocketAddr, sync::Arc, time::SystemTime};

use minipod_identity::{
    Certificate, User,
    tls::{ClientCertificateError, ClientCertificates},
    user::MASTERS,
};
use rustls::pki_types::CertificateDer;
use tonic::Status;

/// The credentials of the connection itself. Each request can also carry a bearer token.
#[derive(Debug, Clone)]
pub enum PeerCredentials {
    /// The plaintext port admitted the client, which therefore has all permissions. That port admits only root on this
    /// machine.
    Root,
    /// The client presented a valid certificate.
    Certificate(Arc<Certificate>),
    /// The client presented a certificate from the cluster CA that has expired or is not valid yet. At most, the client
    /// may renew it.
    Outdated(Arc<Certificate>, ClientCertificateError),
    /// The client presented no certificate.
    None,
    /// The client has connected to the secure port without TLS, and is refused.
    WithoutTls,
    /// The client is refused, for this reason.
    Refused(Arc<str>),
}

impl PeerCredentials {
    /// The credentials of a client that presented the chain `shown`. The TLS handshake has proved that it has the
    /// private key of the first certificate.
    pub(crate) fn of(clients: &ClientCertificates, shown: &[CertificateDer<'_>], now: SystemTime) -> PeerCredentials {
        let Some(own) = shown.first() else { return PeerCredentials::None };
        let refusal = match clients.check(shown, now) {
            Ok(certificate) => return PeerCredentials::Certificate(Arc::new(certificate)),
            Err(refusal) => refusal,
        };

        // webpki checks the validity period before the signature. So verify again, at a time within that period.
        let outdated = Certificate::from_der(own).ok().filter(|unchecked| !unchecked.is_valid_at(now));
        match outdated.map(|unchecked| clients.check(shown, unchecked.not_after)) {
            Some(Ok(certificate)) => PeerCredentials::Outdated(Arc::new(certificate), refusal),
            Some(Err(other)) => PeerCredentials::Refused(other.to_string().into()),
            None => PeerCredentials::Refused(refusal.to_string().into()),
        }
    }

    /// The client certificate if the cluster CA signed it, regardless of its validity period.
    #[must_use]
    pub fn certificate(&self) -> Option<&Certificate> {
        match self {
            PeerCredentials::Certificate(certificate) | PeerCredentials::Outdated(certificate, _) => Some(certificate),
            _ => None,
        }
    }
}

/// The other end of a connection. tonic adds it to the extensions of each request.
#[derive(Debug, Clone)]
pub struct Peer {
    /// The address of the client.
    pub address: Option<SocketAddr>,
    /// The client's credentials.
    pub credentials: PeerCredentials,
}

/// The caller of a request. The auth middleware adds it to each request that it lets through.
#[derive(Debug, Clone)]
pub struct Caller {
    /// The user.
    pub user: Arc<User>,
}

impl Caller {
    /// A caller with all permissions. It represents clients of the plaintext port, and requests from this process.
    #[must_use]
    pub fn root() -> Caller {
        Caller { user: Arc::new(User::new("system:admin", [MASTERS.to_owned()])) }
    }

    /// The caller of a request. Requests that did not come through the auth middleware come from this process.
    #[must_use]
    pub fn of<T>(request: &tonic::Request<T>) -> Caller {
        request.extensions().get::<Caller>().cloned().unwrap_or_else(Caller::root)
    }

    /// Whether the caller may do everything.
    #[must_use]
    pub fn is_master(&self) -> bool {
        self.user.is_in(MASTERS)
    }

    /// Checks that the caller may act for this node: as the node's own agent, or as an administrator.
    ///
    /// # Errors
    /// PERMISSION_DENIED for everybody else.
    pub fn check_node(&self, node: &str) -> Result<(), Status> {
        if self.is_master() || self.user.node_name() == Some(node) {
            return Ok(());
        }
        let user = &self.user.name;
        Err(Status::permission_denied(format!(
            "user {user:?} is not the agent of node {node:?}; an agent needs a certificate for its own node: minictl token create"
        )))
    }
}
