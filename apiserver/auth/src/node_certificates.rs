//! The API server's rules for node client certificates: which are revoked, and which may be renewed although they are
//! *outdated*, that is, expired or not yet valid. Also remembers why each node was last rejected, for `minictl why`.

use std::{collections::HashMap, sync::Mutex};

use minipod_component_base::lock;
use minipod_identity::{Certificate, NODE_REMOVED, tls::ClientCertificateError, user::SCHEDULER};
use minipod_proto::{Kind, v1::Time};
use tokio::sync::Notify;
use tonic::{Code, Status, metadata::MetadataValue};

use crate::{AccessControl, Peer};

/// Maximum length of a stored rejection message, which can quote the request.
const MAX_REFUSAL_CHARS: usize = 500;

/// The last rejection of each node, until a task collects it.
#[derive(Default)]
pub(super) struct NodeRejections {
    by_node: Mutex<HashMap<String, String>>,
    added: Notify,
}

/// The error for a certificate that was issued before its node was deleted. An agent that gets it stops its pods.
#[must_use]
pub fn revoked(node: &str) -> Status {
    let mut refusal = Status::unauthenticated(format!(
        "node {node} was deleted, and its certificate with it; to bring the machine back, join it again with a new \
         token: minictl token create"
    ));
    refusal.metadata_mut().insert(NODE_REMOVED, MetadataValue::from_static("true"));
    refusal
}

impl AccessControl {
    /// Refuses a node's certificate if the node was deleted after the certificate was issued.
    pub(super) fn check_revoked(&self, certificate: &Certificate) -> Result<(), Status> {
        match certificate.user.node_name() {
            Some(node) if certificate.issued_us() <= self.cache.revoked_before_us(node) => Err(revoked(node)),
            _ => Ok(()),
        }
    }

    /// Checks that an outdated certificate may be renewed.
    pub(super) fn check_renewable(
        &self,
        certificate: &Certificate,
        why: &ClientCertificateError,
    ) -> Result<(), Status> {
        let Some(node) = certificate.user.node_name() else {
            // A scheduler's certificate cannot be revoked, so its expiry is final. A certificate that is not yet valid
            // would become valid anyway.
            let is_renewable = certificate.user.name == SCHEDULER && *why == ClientCertificateError::NotYetValid;
            return if is_renewable { Ok(()) } else { Err(Status::unauthenticated(why.to_string())) };
        };

        if let Some(trouble) = self.cache.unhealthy_reason() {
            return Err(Status::unavailable(trouble));
        }

        self.check_revoked(certificate)?;
        // Without a Node object, the administrator could neither see the machine nor remove it.
        if self.cache.has(Kind::Node, node) && self.cache.node_identity(node).has_key(&certificate.key_hash) {
            return Ok(());
        }

        let advice = "the cluster has no record of its key: run `minictl join TOKEN` on the node, with a new token";
        Err(outdated(certificate, why, advice))
    }

    /// The response to an outdated certificate, for every request but a renewal.
    pub(super) fn outdated_certificate_error(&self, certificate: &Certificate, why: &ClientCertificateError) -> Status {
        let advice = "the daemon renews it by itself when its clock and the API server's agree, and its disk has room";
        self.check_renewable(certificate, why).err().unwrap_or_else(|| outdated(certificate, why, advice))
    }

    /// Records why a registration was rejected. Only the node's own certificate counts, so that nobody else can inject
    /// text into a node's status.
    pub fn note_refusal(&self, peer: Option<&Peer>, refusal: &Status) {
        let Some(node) = peer.and_then(|peer| peer.credentials.certificate()?.user.node_name()) else { return };
        if refusal.code() != Code::Unavailable && self.cache.has(Kind::Node, node) {
            let text = refusal.message().chars().take(MAX_REFUSAL_CHARS).collect();
            lock(&self.refusals.by_node).insert(node.to_owned(), text);
            self.refusals.added.notify_one();
        }
    }

    /// Waits for rejections, and returns the last one of each node since the previous call.
    pub async fn next_refusals(&self) -> HashMap<String, String> {
        self.refusals.added.notified().await;
        std::mem::take(&mut *lock(&self.refusals.by_node))
    }
}

fn outdated(certificate: &Certificate, why: &ClientCertificateError, advice: &str) -> Status {
    let state = if *why == ClientCertificateError::Expired { "has expired" } else { "is not valid yet" };
    let [from, to] = [certificate.not_before, certificate.not_after].map(Time::from);
    Status::unauthenticated(format!("the client certificate {state} (it is for {from} to {to}); {advice}"))
}
