//! The other end of a connection, and its login.

use std::{net::SocketAddr, sync::Arc};

use minipod_identity::{Certificate, User, user::MASTERS};
use tonic::Status;

/// The login that belongs to the connection itself. In addition, each request can carry a bearer token.
#[derive(Debug, Clone)]
pub enum Login {
    /// The port without TLS has admitted the client, which therefore has all rights. That port admits root on this
    /// machine, or everybody if the operator has named its address.
    Root,
    /// The client has shown a valid certificate.
    Certificate(Arc<Certificate>),
    /// The client has shown no certificate.
    None,
    /// The client has connected to the secure port without TLS, and is refused.
    WithoutTls,
    /// The client is refused, for this reason.
    Refused(Arc<str>),
}

/// The other end of a connection. tonic adds it to the extensions of each request.
#[derive(Debug, Clone)]
pub struct Peer {
    /// The address of the client.
    pub address: Option<SocketAddr>,
    /// The client's login.
    pub login: Login,
}

/// The caller of a request. The middleware in [`super::guard`] adds it to each request that it lets through.
#[derive(Debug, Clone)]
pub struct Caller {
    /// The user.
    pub user: Arc<User>,
    /// The address of the client.
    pub address: Option<SocketAddr>,
}

impl Caller {
    /// A caller with all rights. It stands for clients of the port without TLS, and for requests from this process.
    #[must_use]
    pub fn root(address: Option<SocketAddr>) -> Caller {
        Caller { user: Arc::new(User::new("system:admin", [MASTERS.to_owned()])), address }
    }

    /// The caller of a request. Requests that did not come through the guard come from this process.
    #[must_use]
    pub fn of<T>(request: &tonic::Request<T>) -> Caller {
        request.extensions().get::<Caller>().cloned().unwrap_or_else(|| Caller::root(None))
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
