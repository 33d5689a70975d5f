//! The datastore record that ties a node name to a machine and its public keys. API servers use it to authenticate node
//! agents and to revoke their certificates.

use minipod_apiserver_storage::{Guard, Storage, error::ApiError, keys};
use prost::Message;

/// Identifies the machine behind a node. It is written on join, on certificate renewal, and when a key is first used.
/// Deleting the Node object leaves only the revocation time.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct NodeIdentity {
    /// The id that the machine chose when it joined; empty if none has joined since the node was last deleted.
    #[prost(string, tag = "1")]
    pub machine: String,
    /// Certificates issued up to this time are revoked. In microseconds since the Unix epoch; 0 if none are.
    #[prost(int64, tag = "2")]
    pub revoked_before_us: i64,
    /// The SHA-256 of the public key with which the node last joined or authenticated.
    #[prost(bytes = "vec", tag = "3")]
    key_hash: Vec<u8>,
    /// The SHA-256 of the key from the last certificate renewal, until the node first uses it. Both keys are kept,
    /// because the renewal response may have been lost.
    #[prost(bytes = "vec", tag = "4")]
    next_key_hash: Vec<u8>,
    /// When the node's newest certificate was issued, in microseconds since the Unix epoch.
    #[prost(int64, tag = "5")]
    latest_issue_us: i64,
}

impl NodeIdentity {
    /// Reads a node's record from the datastore, with the guard (etcd compare) needed to update it. A missing record
    /// counts as empty.
    ///
    /// # Errors
    /// When the datastore does not respond.
    pub async fn read(storage: &Storage, node: &str) -> Result<(NodeIdentity, Guard), ApiError> {
        let key = keys::node_identity(node);
        let (stored, _) = storage.get(key.clone()).await?;
        let guard = Guard::new(key, stored.as_ref().map_or(0, |item| item.revision));
        Ok((stored.and_then(|item| NodeIdentity::decode(item.value.as_slice()).ok()).unwrap_or_default(), guard))
    }

    /// Whether this is the node's current key, or that of its last renewal.
    #[must_use]
    pub fn has_key(&self, key_hash: &[u8; 32]) -> bool {
        self.key_hash == key_hash || self.next_key_hash == key_hash
    }

    /// Makes this the node's current key, and forgets its other keys. Returns false and changes nothing if it already
    /// is the current key.
    pub fn use_key(&mut self, key_hash: &[u8; 32], issued_us: i64) -> bool {
        let is_new = self.key_hash != key_hash;
        if is_new {
            self.offer_key(key_hash, issued_us);
            self.key_hash = std::mem::take(&mut self.next_key_hash);
        }
        is_new
    }

    /// Records the new key from a certificate renewal.
    pub fn offer_key(&mut self, key_hash: &[u8; 32], issued_us: i64) {
        self.next_key_hash = key_hash.to_vec();
        self.latest_issue_us = self.latest_issue_us.max(issued_us);
    }

    /// The record after the node is deleted. It revokes all the node's certificates, even if the clock is behind now or
    /// was ahead when they were issued.
    #[must_use]
    pub fn removed(&self, now_us: i64) -> NodeIdentity {
        let revoked_before_us = now_us.max(self.latest_issue_us).max(self.revoked_before_us.saturating_add(1));
        NodeIdentity { revoked_before_us, ..NodeIdentity::default() }
    }
}
