//! Authentication, authorization and auditing for the API server.
//!
//! A connection arrives through a [`listener`], which determines the peer's credentials. Each request then passes the
//! [`middleware`], which authenticates the user and checks with RBAC ([`minipod_identity::rbac`]) that they have the
//! [`permissions`] for the call. Services find the resulting [`Caller`] in the request.
//!
//! | module | purpose |
//! |---|---|
//! | `check`, `body` | the checks of one request, in order; peeking at its first gRPC message |
//! | `authenticate`, `tokens`, `oidc` | client certificates, service account tokens, OpenID Connect |
//! | `authorize`, `roles`, `constrained` | RBAC, node authorization, constrained impersonation |
//! | `join_tokens`, `node_certificates` | the credentials of machines |
//! | `plaintext_listener` | who may use the port without TLS |
//! | [`shares`] | each user's share of the server's memory and threads |
//! | `recheck` | terminates a long-running call whose caller has lost access |
//! | `reviews`, `node_endpoints` | access checks on behalf of other services and of nodes |
//! | `public_endpoints` | version, health and token keys |
//! | `deletion_warning` | warns when a deleted object still grants access |
//! | [`audit`], `request_metrics` | record each request with its outcome |
#![forbid(unsafe_code)]

pub mod audit;
mod authenticate;
mod authorize;
mod body;
pub mod caller;
mod check;
mod constrained;
pub mod deletion_warning;
pub mod join_tokens;
pub mod listener;
pub mod middleware;
pub mod node_certificates;
mod node_endpoints;
pub mod oidc;
pub mod permissions;
pub mod plaintext_listener;
pub mod public_endpoints;
mod recheck;
mod request_metrics;
pub mod reviews;
pub mod roles;
pub mod shares;
pub mod tokens;

use std::{fmt::Display, sync::Arc};

use minipod_apiserver_cache::Cache;
use minipod_apiserver_pki::SharedPki;

pub use body::is_grpc;
pub use caller::{Caller, Peer, PeerCredentials};
pub use recheck::Recheck;

/// The value of a flag cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct FlagError(String);

impl FlagError {
    fn new(flag: &str, value: impl Display, why: impl Display) -> FlagError {
        FlagError(format!("--{flag} {value}: {why}"))
    }
}

/// The state needed to authenticate and authorize requests.
pub struct AccessControl {
    cache: Arc<Cache>,
    pki: SharedPki,
    provider: Option<oidc::Provider>,
    long_calls: recheck::LongCalls,
    refusals: node_certificates::NodeRejections,
    /// The roles and bindings of the cluster.
    pub roles: roles::Roles,
}

impl AccessControl {
    /// Until [`roles::Roles::refresh`] has read the roles of the cluster, the new instance admits only administrators.
    #[must_use]
    pub fn new(cache: Arc<Cache>, pki: SharedPki, provider: Option<oidc::Provider>) -> Arc<AccessControl> {
        let roles = roles::Roles::new(Arc::clone(&cache));
        let long_calls = recheck::LongCalls::default();
        Arc::new(AccessControl {
            cache,
            pki,
            provider,
            long_calls,
            refusals: node_certificates::NodeRejections::default(),
            roles,
        })
    }
}
