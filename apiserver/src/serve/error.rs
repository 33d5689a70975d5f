//! Errors that prevent the API server from starting, or that stop it unexpectedly.

use std::{net::SocketAddr, path::PathBuf};

use minipod_apiserver_storage::StoreError;
use minipod_store::peer::tls::TlsError;

/// Why a server could not be started.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The address is in use, or does not belong to this machine.
    #[error("listen on {address}: {source}")]
    Listen {
        /// The configured address.
        address: SocketAddr,
        /// The OS error.
        source: std::io::Error,
    },
    /// An audit log or OpenID Connect flag is invalid.
    #[error(transparent)]
    Flag(#[from] minipod_apiserver_auth::FlagError),
    /// Both ports are off.
    #[error("--listen and --secure-listen are both off, so nobody could reach this server")]
    NoPort,
    /// The datastore addresses are invalid.
    #[error("--store: {0}")]
    Store(#[from] StoreError),
    /// The embedded datastore cannot be opened.
    #[error("--data-dir {path}: {source}", path = dir.display())]
    Embedded {
        /// The data directory.
        dir: PathBuf,
        /// The underlying error.
        source: minipod_store::service::StoreError,
    },
    /// The server cannot start as a joined member of the embedded datastore.
    #[error(transparent)]
    Member(#[from] minipod_apiserver_members::joining::MembershipError),
    /// The datastore's peer TLS configuration is invalid.
    #[error("--peers: {}", minipod_store::replica::run::with_causes(.0))]
    Tls(#[from] TlsError),
    /// Anyone who can reach the address could read and write the datastore.
    #[error(
        "--store-listen {address}: whoever reaches this address could read and write everything, Secrets with it; listen on 127.0.0.1, or give \
         --store-cert-file, --store-key-file and --store-trusted-ca-file (`minipod-store certs` makes them)"
    )]
    Exposed {
        /// The configured address.
        address: SocketAddr,
    },
    /// The datastore's client TLS configuration is invalid.
    #[error("--store-listen: {}", minipod_store::replica::run::with_causes(.0))]
    StoreTls(TlsError),
    /// The server cannot connect to its embedded datastore.
    #[error("speak to the embedded datastore: {0}")]
    Channel(#[from] etcd_client::Error),
    /// The reflection service, which describes the API, cannot be set up.
    #[error("set up the reflection service: {0}")]
    Reflection(#[from] tonic_reflection::server::Error),
}

/// Why a server stopped without a shutdown request.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// The embedded datastore has stopped, so the server cannot store anything.
    #[error("the embedded datastore has ended: {0}")]
    Store(String),
    /// The listener for the API failed.
    #[error("serve: {0}")]
    Serve(#[from] tonic::transport::Error),
}
