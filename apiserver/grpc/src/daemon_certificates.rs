//! Signs and renews the client certificates (*logins* in messages) of node agents, schedulers and API servers, and
//! records each node's keys in the datastore.

use std::time::{Duration, SystemTime};

use minipod_apiserver_auth::node_certificates::revoked;
use minipod_apiserver_cache::NodeIdentity;
use minipod_apiserver_storage::{CommitOutcome, KeyWrite, error::ApiError, keys};
use minipod_apiserver_write::registry::Registry;
use minipod_identity::{
    Certificate, User,
    authority::{CertificateAuthority, MONTH, Subject, YEAR},
    user::{NODES, SCHEDULER},
};
use prost::Message;
use tonic::Status;

/// Maximum number of attempts to update a node's identity record. Only the node itself and its removal compete for it.
const ATTEMPTS: usize = 5;

/// A daemon's request for a certificate.
pub(crate) struct SigningRequest<'a> {
    pub authority: &'a CertificateAuthority,
    /// The certificate signing request, as PEM.
    pub request: &'a str,
}

impl SigningRequest<'_> {
    /// Returns the certificate of a scheduler or an API server, as PEM.
    pub fn for_daemon(&self, name: &str, group: &str, lifetime: Duration) -> Result<String, Status> {
        let subject = Subject { name: name.to_owned(), group: group.to_owned(), hosts: Vec::new(), lifetime };
        self.sign(&subject, SystemTime::UNIX_EPOCH)
    }

    /// Returns a node's certificate, as PEM and parsed. The revocation in `record` does not cover it.
    pub fn for_node(&self, node: &str, record: &NodeIdentity) -> Result<(String, Certificate), Status> {
        let subject =
            Subject { name: User::node(node).name, group: NODES.to_owned(), hosts: Vec::new(), lifetime: MONTH };
        let revocation = SystemTime::UNIX_EPOCH + Duration::from_micros(record.revoked_before_us.unsigned_abs());
        let pem = self.sign(&subject, revocation)?;
        let parsed = Certificate::from_pem(&pem).map_err(|error| Status::internal(error.to_string()))?;
        Ok((pem, parsed))
    }

    fn sign(&self, subject: &Subject, revocation: SystemTime) -> Result<String, Status> {
        let signed = self.authority.sign_after(self.request, subject, minipod_clock::now(), revocation);
        signed.map_err(|error| Status::invalid_argument(format!("signingRequest: {error}")))
    }

    /// Renews the `presented` certificate, which the auth middleware has accepted.
    pub async fn renew(&self, registry: &Registry, presented: &Certificate) -> Result<String, Status> {
        if presented.user.name == SCHEDULER {
            // If the clock is far behind, a one-year certificate would already have expired once the clock is
            // corrected.
            let left = presented.not_after.duration_since(minipod_clock::now()).unwrap_or_default();
            return self.for_daemon(SCHEDULER, "", YEAR.max(left));
        }

        let Some(node) = presented.user.node_name() else {
            return Err(Status::permission_denied(format!(
                "user {:?} is neither a node nor a scheduler; only their certificates are renewed",
                presented.user.name
            )));
        };

        let offer = |record: &mut NodeIdentity| {
            let (pem, new) = self.for_node(node, record)?;
            record.offer_key(&new.key_hash, new.issued_us());
            Ok(pem)
        };
        update_node_identity(registry, node, presented, offer).await
    }
}

/// Records a registered node's key, unless the cache already has it. A failure is harmless: the node keeps working, and
/// its next registration or renewal records the key.
pub(crate) async fn record_node_key(registry: &Registry, presented: &Certificate) {
    if let Some(node) = presented.user.node_name()
        && registry.cache.node_identity(node).use_key(&presented.key_hash, presented.issued_us())
        && let Err(error) = update_node_identity(registry, node, presented, |_| Ok(())).await
    {
        tracing::warn!(node, error = error.message(), "the key of the node's client certificate is not recorded");
    }
}

/// Records that the node uses the key of `presented`, together with the effect of `change`.
async fn update_node_identity<T>(
    registry: &Registry,
    node: &str,
    presented: &Certificate,
    change: impl Fn(&mut NodeIdentity) -> Result<T, Status>,
) -> Result<T, Status> {
    for _ in 0..ATTEMPTS {
        let (mut record, unchanged) = NodeIdentity::read(&registry.storage, node).await?;
        // The auth middleware checked the cache, which may not show a node removal or a new key yet.
        if presented.issued_us() <= record.revoked_before_us {
            return Err(revoked(node));
        }
        if !presented.is_valid_at(minipod_clock::now()) && !record.has_key(&presented.key_hash) {
            return Err(Status::unauthenticated(format!("node {node} has another key by now")));
        }

        // A random serial number from another tool can decode to the maximum issue time. Revoking it would cover every
        // later certificate for this node name.
        let issued_us = if presented.issued_us() == i64::MAX { 0 } else { presented.issued_us() };
        record.use_key(&presented.key_hash, issued_us);
        let result = change(&mut record)?;
        let write = KeyWrite::Put(keys::node_identity(node), record.encode_to_vec());
        if let CommitOutcome::Done { .. } =
            registry.storage.txn(vec![unchanged], vec![write]).await.map_err(ApiError::from)?
        {
            return Ok(result);
        }
    }

    Err(Status::unavailable(format!("the client certificate of node {node} changes at this moment; try again")))
}
