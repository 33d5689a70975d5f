//! Confirms the heartbeats of a node with movable pods. A confirmed heartbeat is a lease for these pods.
//!
//! The server writes the node's lease key, waits until its cache shows that write, and confirms the pods that are then
//! bound to the node. The move of a pod compares the same key ([`crate::loops::lost`]). If the move comes first, the
//! pod is not confirmed. If the lease comes first, the move fails.

use std::{collections::HashSet, time::Duration};

use minipod_daemon::backoff::Backoff;
use minipod_proto::{
    Kind,
    node_loss::{KILL_AFTER_GRACE, MOVE_AFTER_GRACE, TERM_AFTER_GRACE},
    v1::{LeaseGrant, LeaseRequest, ServerMessage, server_message},
};
use prost::Message;
use tokio::sync::{mpsc, watch};
use tonic::Status;

use crate::{
    cache::LeaseRecord,
    error::ApiError,
    keys,
    registry::Registry,
    storage::{Guard, Outcome, Part, Write},
};

/// The requests of one session.
pub(super) struct Renewals {
    /// The boot id of the agent's machine.
    boot_id: String,
    newest: watch::Sender<Option<LeaseRequest>>,
}

impl Renewals {
    pub(super) fn new(boot_id: String) -> Renewals {
        Renewals { boot_id, newest: watch::Sender::default() }
    }

    /// Takes a request. It replaces one that has no answer yet.
    pub(super) fn ask(&self, request: LeaseRequest) {
        self.newest.send_replace(Some(request));
    }

    /// Answers the requests until the session ends. `session` has the node's name and the session's guard.
    pub(super) async fn run(
        &self,
        registry: &Registry,
        session: (&str, &Guard),
        grace: Duration,
        control: &mpsc::Sender<ServerMessage>,
    ) -> Option<Status> {
        let mut requests = self.newest.subscribe();
        requests.mark_changed();
        let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));
        loop {
            requests.changed().await.ok()?;
            let Some(request) = requests.borrow_and_update().clone() else { continue };
            // The box keeps the sessions small that never get here.
            match Box::pin(confirm(registry, session, &self.boot_id, grace, request.pods)).await {
                Ok(pods) => {
                    backoff.reset();
                    let at_ms = |after_grace| request.sent_ms.saturating_add(millis(grace + after_grace));
                    let grant =
                        LeaseGrant { pods, term_at_ms: at_ms(TERM_AFTER_GRACE), kill_at_ms: at_ms(KILL_AFTER_GRACE) };
                    control
                        .send(ServerMessage { message: Some(server_message::Message::LeaseGrant(grant)) })
                        .await
                        .ok()?;
                }
                Err(error) => {
                    tracing::debug!(node = session.0, %error, "a heartbeat is not confirmed yet");
                    tokio::time::sleep(backoff.next_wait()).await;
                    requests.mark_changed();
                }
            }
        }
    }
}

/// Renews the node's lease. Returns those of the uids in `pods` that it covers.
async fn confirm(
    registry: &Registry,
    (node, session): (&str, &Guard),
    boot_id: &str,
    grace: Duration,
    mut pods: Vec<String>,
) -> Result<Vec<String>, ApiError> {
    let cache = &registry.cache;
    let former = cache.lease_of(node);
    // This machine may have taken the name of one that is only cut off, and still runs the pods.
    let is_taken = former.as_ref().is_some_and(|seen| seen.boot_id != boot_id && !seen.rest().is_zero());
    if is_taken || cache.get(Kind::Node, node).is_none() {
        return Ok(Vec::new());
    }
    // A server with a longer grace may have promised more, and the node may never get this server's answer.
    let (revision, rest) = former.map_or((0, Duration::ZERO), |seen| (seen.revision, seen.rest()));
    let record = LeaseRecord { lasts_ms: millis(rest.max(grace + MOVE_AFTER_GRACE)), boot_id: boot_id.to_owned() };
    let guards = vec![session.clone(), Guard::new(keys::node_lease(node), revision)];
    let writes = vec![Write::Put(keys::node_lease(node), record.encode_to_vec())];
    let Outcome::Done { revision } = registry.write_batched(Part { guards, writes }).await? else {
        return Err(ApiError::Overtaken(format!("the session or the lease of node {node} has changed")));
    };
    cache.reach(revision).await?;
    let entries = cache.pods_of(node);
    let bound: HashSet<&String> = entries.iter().map(|entry| &entry.object.meta().uid).collect();
    pods.retain(|uid| bound.contains(uid));
    Ok(pods)
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
