//! Who calls the API, and what they may do.
//!
//! Every connection comes through a [`door`], which finds the login of the connection. Every request then passes the
//! [`guard`], which finds the user and asks the roles ([`minipod_identity::rbac`]) for the rights that [`table`] lists.
//! Services find the [`Caller`] in the request. `grants.rs` has the rule that nobody grants more rights than they have.

mod body;
pub mod caller;
pub mod door;
mod grants;
pub mod guard;
pub mod join_tokens;
mod plain_http;
pub mod table;
pub mod tokens;

use std::sync::{Arc, PoisonError, RwLock};

use minipod_identity::{
    Certificate, NODE_REMOVED,
    rbac::{Objects, Policy, defaults},
};
use tonic::{Status, metadata::MetadataValue};

pub use caller::{Caller, Login, Peer};

use crate::{cache::Cache, pki::PkiSlot};

/// Decides who may do what.
pub struct Access {
    cache: Arc<Cache>,
    pki: PkiSlot,
    policy: RwLock<Arc<Policy>>,
}

impl Access {
    /// Decides by the default roles, until [`Access::set_policy`] brings those of the cluster.
    #[must_use]
    pub fn new(cache: Arc<Cache>, pki: PkiSlot) -> Arc<Access> {
        let policy = Policy::new(&Objects { cluster: defaults(), ..Objects::default() });
        Arc::new(Access { cache, pki, policy: RwLock::new(Arc::new(policy)) })
    }

    /// The present roles and bindings.
    #[must_use]
    pub fn policy(&self) -> Arc<Policy> {
        Arc::clone(&self.policy.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Replaces the roles and bindings.
    pub fn set_policy(&self, policy: Policy) {
        *self.policy.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(policy);
    }

    /// The reason why this server cannot work now.
    fn trouble(&self) -> Option<String> {
        self.cache.trouble()
    }

    /// Checks that a certificate is not one of a node that was deleted after its issue.
    fn check_revoked(&self, certificate: &Certificate) -> Result<(), Status> {
        let Some(node) = certificate.user.node_name() else { return Ok(()) };
        let issued = certificate.issued.duration_since(std::time::SystemTime::UNIX_EPOCH).unwrap_or_default();
        if i64::try_from(issued.as_micros()).unwrap_or(i64::MAX) > self.cache.revoked_before_us(node) {
            return Ok(());
        }
        let mut refusal = Status::unauthenticated(format!(
            "node {node} was deleted, and its certificate with it; to bring the machine back, join it again with a new \
             token: minictl token create"
        ));
        refusal.metadata_mut().insert(NODE_REMOVED, MetadataValue::from_static("true"));
        Err(refusal)
    }
}
