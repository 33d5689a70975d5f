//! Grants leases for movable pods, so that such a pod never runs on two nodes at once.
//!
//! A *movable* pod is one that the API server recreates on another node when its node is lost (a *move*). A
//! *lease* is the API server's promise not to move a node's pods for some time. The node's agent regularly asks for a
//! renewal on its *session*, its stream to an API server. Without a renewal, the agent stops the pods before the lease
//! expires.
//!
//! A renewal writes the node's lease key in the datastore, waits until this server's cache reflects that write, and
//! covers the pods that are then bound to the node. A move's transaction requires that the lease key is unchanged
//! (`minipod_apiserver::tasks::lost`). So if the move comes first, the lease does not cover the pod. If the renewal
//! comes first, the move fails.

use std::{collections::HashSet, time::Duration};

use minipod_apiserver_cache::LeaseRecord;
use minipod_apiserver_storage::{CommitOutcome, Guard, KeyWrite, StoreTransaction, error::ApiError, keys};
use minipod_apiserver_write::registry::Registry;
use minipod_component_base::backoff::Backoff;
use minipod_proto::{
    Kind,
    node_loss::{KILL_AFTER_GRACE, MOVE_AFTER_GRACE, TERM_AFTER_GRACE},
    unwritable,
    v1::{LeaseGrant, LeaseRequest, ServerMessage, server_message},
};
use prost::Message;
use tokio::sync::{mpsc, watch};
use tonic::Status;

/// The lease requests of one session. Only the newest request needs a response.
pub(super) struct LeaseRenewals {
    /// The kernel's boot id of the agent's machine. It distinguishes two machines that use the same node name.
    pub(super) boot_id: String,
    newest_request: watch::Sender<Option<LeaseRequest>>,
}

impl LeaseRenewals {
    pub(super) fn new(boot_id: String) -> LeaseRenewals {
        LeaseRenewals { boot_id, newest_request: watch::Sender::default() }
    }

    /// Hands a request to [`LeaseRenewals::run`]. It replaces an earlier request that is still pending.
    pub(super) fn submit(&self, request: LeaseRequest) {
        self.newest_request.send_replace(Some(request));
    }

    /// Handles lease requests until the session ends, and sends the responses to the agent through `control`.
    ///
    /// `session` has the node's name, and a transaction guard that makes writes fail once the node has a newer session.
    /// `grace` is how long a node may go without a heartbeat before it counts as not ready.
    pub(super) async fn run(
        &self,
        registry: &Registry,
        session: (&str, &Guard),
        grace: Duration,
        control: &mpsc::Sender<Box<ServerMessage>>,
    ) -> Option<Status> {
        let mut requests = self.newest_request.subscribe();
        requests.mark_changed();
        let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));
        loop {
            requests.changed().await.ok()?;
            let Some(request) = requests.borrow_and_update().clone() else { continue };

            // The future is boxed, because otherwise it would take memory in every session, even in those without
            // movable pods.
            match Box::pin(renew(registry, session, &self.boot_id, grace, request.pods)).await {
                Ok(pods) => {
                    backoff.reset();
                    let deadline_ms = |after_grace| request.sent_ms.saturating_add(millis(grace + after_grace));
                    let grant = LeaseGrant {
                        pods,
                        term_at_ms: deadline_ms(TERM_AFTER_GRACE),
                        kill_at_ms: deadline_ms(KILL_AFTER_GRACE),
                    };
                    let message = Some(server_message::Message::LeaseGrant(grant));
                    control.send(Box::new(ServerMessage { message })).await.ok()?;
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

/// Renews the node's lease. `pods` lists the uids of the pods that the agent wants covered. Returns the subset that the
/// lease covers.
async fn renew(
    registry: &Registry,
    (node, session): (&str, &Guard),
    boot_id: &str,
    grace: Duration,
    mut pods: Vec<String>,
) -> Result<Vec<String>, ApiError> {
    let cache = &registry.cache;
    let Some(entry) = cache.get(Kind::Node, node) else { return Ok(Vec::new()) };
    let previous_lease = cache.lease_of(node);

    // Only one machine may hold a node's lease at a time. A lease with another boot id must expire first, because its
    // machine may only be cut off from the network and still run the pods.
    let is_leased_to_other_machine =
        previous_lease.as_ref().is_some_and(|lease| lease.boot_id != boot_id && !lease.rest().is_zero());
    if is_leased_to_other_machine {
        return Ok(Vec::new());
    }

    // The lease of a node that cannot write runs out, so that its pods can move. A missing one is stored once more,
    // because only its expiry proves that the pods have stopped.
    if entry.object.as_node().and_then(unwritable::of_node).is_some() {
        pods.clear();
        if previous_lease.is_some() {
            return Ok(pods);
        }
    }

    // A renewal must never shorten the stored lease. An API server with a longer `grace` may have granted the previous
    // lease, and the agent keeps those later deadlines if it does not get this server's response.
    let (revision, rest) = previous_lease.map_or((0, Duration::ZERO), |lease| (lease.revision, lease.rest()));
    let record = LeaseRecord { lasts_ms: millis(rest.max(grace + MOVE_AFTER_GRACE)), boot_id: boot_id.to_owned() };
    let guards = vec![session.clone(), Guard::new(keys::node_lease(node), revision)];
    let writes = vec![KeyWrite::Put(keys::node_lease(node), record.encode_to_vec())];
    let CommitOutcome::Done { revision } = registry.write_batched(StoreTransaction { guards, writes }).await? else {
        return Err(ApiError::Overtaken(format!("the session or the lease of node {node} has changed")));
    };

    cache.wait_for_revision(revision).await?;
    let entries = cache.pods_of(node);
    let bound_uids: HashSet<&str> = entries.iter().map(|entry| &*entry.summary.uid).collect();
    pods.retain(|uid| bound_uids.contains(uid.as_str()));
    Ok(pods)
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
