//! Finds the user of each request, and checks the rights of that user.
//!
//! Every connection comes through a [`listener`], which finds the login of the connection. Every request then passes the
//! [`middleware`], which finds the user and asks the roles ([`minipod_identity::rbac`]) for the rights that [`permissions`] lists.
//! `admit.rs` has these checks in their order. Services find the [`Caller`] in the request. The [`audit`] log gets each
//! request with its outcome. `recheck.rs` ends a long call whose caller has lost its rights.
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
pub mod tokens;

use std::{fmt::Display, sync::Arc};

use minipod_apiserver_cache::Cache;
use minipod_apiserver_pki::PkiSlot;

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

/// Decides who may do what.
pub struct AccessControl {
    cache: Arc<Cache>,
    pki: PkiSlot,
    provider: Option<oidc::Provider>,
    long_calls: recheck::LongCalls,
    refusals: node_certificates::NodeRejections,
    /// The roles and bindings of the cluster.
    pub roles: roles::Roles,
}

impl AccessControl {
    /// Until [`roles::Roles::refresh`] has read the roles of the cluster, the new `Access` admits only administrators.
    #[must_use]
    pub fn new(cache: Arc<Cache>, pki: PkiSlot, provider: Option<oidc::Provider>) -> Arc<AccessControl> {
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
