//! Finds the user of each request, and checks the rights of that user.
//!
//! Every connection comes through a [`door`], which finds the login of the connection. Every request then passes the
//! [`guard`], which finds the user and asks the roles ([`minipod_identity::rbac`]) for the rights that [`table`] lists.
//! `admit.rs` has these checks in their order. Services find the [`Caller`] in the request. The [`audit`] log gets each
//! request with its outcome. `recheck.rs` ends a long call whose caller has lost its rights.
#![forbid(unsafe_code)]

mod admit;
pub mod audit;
mod authorize;
mod body;
pub mod caller;
mod constrained;
pub mod door;
pub mod guard;
mod identify;
pub mod join_tokens;
pub mod lingering;
pub mod node_logins;
mod node_pages;
pub mod oidc;
pub mod plain_http;
pub mod plaintext_listener;
mod recheck;
mod request_metrics;
pub mod reviews;
pub mod roles;
pub mod table;
pub mod tokens;

use std::{fmt::Display, sync::Arc};

use minipod_apiserver_cache::Cache;
use minipod_apiserver_pki::PkiSlot;

pub use body::is_grpc;
pub use caller::{Caller, Login, Peer};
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
pub struct Access {
    cache: Arc<Cache>,
    pki: PkiSlot,
    provider: Option<oidc::Provider>,
    long_calls: recheck::LongCalls,
    refusals: node_logins::Refusals,
    /// The roles and bindings of the cluster.
    pub roles: roles::Roles,
}

impl Access {
    /// Until [`roles::Roles::refresh`] has read the roles of the cluster, the new `Access` admits only administrators.
    #[must_use]
    pub fn new(cache: Arc<Cache>, pki: PkiSlot, provider: Option<oidc::Provider>) -> Arc<Access> {
        let roles = roles::Roles::new(Arc::clone(&cache));
        let long_calls = recheck::LongCalls::default();
        Arc::new(Access { cache, pki, provider, long_calls, refusals: node_logins::Refusals::default(), roles })
    }
}
