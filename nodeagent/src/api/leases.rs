//! Renews the leases of movable pods, and passes each pod its deadline. A node without such pods sends no requests.
//!
//! A *movable* pod is restarted on another node when its node is lost. It must never run twice, so it needs a *lease*:
//! permission to run until a deadline. With each heartbeat the agent sends a request on its *session*, the stream to an
//! API server. The server responds with a *grant*, which lists the pods that may keep running and their new deadline.

use std::collections::HashMap;
use std::sync::Mutex;

use minipod_component_base::lock;
use minipod_podshim::deadline::Deadline;
use minipod_proto::v1::{LeaseGrant, LeaseRequest};
use tokio::sync::watch;

/// The agent tries another API server when a request has had no grant for this long. The time is long enough for the
/// datastore to elect a leader, and short enough to reach another server before the leases expire.
const GRANT_TIMEOUT_MS: u64 = 8_000;

/// The leases of the node's pods.
#[derive(Debug, Default)]
pub struct Leases {
    /// Whether the session should send a request.
    is_due: watch::Sender<bool>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The channel for each pod's deadline, by uid. The pod's task drops the receiver when it needs no lease any more.
    pods: HashMap<String, watch::Sender<Deadline>>,
    /// When the session sent its first request after the last grant. `None` if it has sent none since then.
    waiting_since_ms: Option<u64>,
}

impl Leases {
    /// Requests a pod's lease now, and with each heartbeat until the returned receiver is dropped. The receiver shows
    /// `initial` until the first grant arrives.
    #[must_use]
    pub fn register(&self, uid: &str, initial: Deadline) -> watch::Receiver<Deadline> {
        let (sender, receiver) = watch::channel(initial);
        lock(&self.state).pods.insert(uid.to_owned(), sender);
        self.is_due.send_replace(true);
        receiver
    }

    /// Restarts the wait for a grant, because requests from the previous session get no response on the new one.
    pub fn begin_session(&self) {
        lock(&self.state).waiting_since_ms = None;
    }

    /// Schedules the next request if any pod needs a lease. Returns `false` if a grant is overdue, so that the agent
    /// should try another API server.
    #[must_use]
    pub fn heartbeat(&self, now_ms: u64) -> bool {
        let mut state = lock(&self.state);
        state.pods.retain(|_, deadline| !deadline.is_closed());
        self.is_due.send_replace(!state.pods.is_empty());
        state.waiting_since_ms.is_none_or(|waiting_since_ms| now_ms < waiting_since_ms + GRANT_TIMEOUT_MS)
    }

    /// Waits until a request is due. Cancel safe.
    pub async fn due(&self) {
        // This cannot fail: `self` holds the sender.
        let _ = self.is_due.subscribe().wait_for(|is_due| *is_due).await;
    }

    /// Builds the request for all pods, and records it as sent at `now_ms`.
    #[must_use]
    pub fn request(&self, now_ms: u64) -> LeaseRequest {
        self.is_due.send_replace(false);
        let mut state = lock(&self.state);
        state.waiting_since_ms.get_or_insert(now_ms);
        LeaseRequest { sent_ms: now_ms, pods: state.pods.keys().cloned().collect() }
    }

    /// Hands the new deadline to the pods that the API server has confirmed.
    pub fn apply_grant(&self, grant: &LeaseGrant) {
        let mut state = lock(&self.state);
        state.waiting_since_ms = None;
        for deadline in grant.pods.iter().filter_map(|uid| state.pods.get(uid)) {
            deadline.send_replace(Deadline { term_at_ms: grant.term_at_ms, kill_at_ms: grant.kill_at_ms });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_confirmed_pods_get_a_lease_renewal() {
        let leases = Leases::default();
        let pods = ["kept", "moved"].map(|uid| leases.register(uid, Deadline::default()));
        assert_eq!(leases.request(0).pods.len(), 2);
        assert!(leases.heartbeat(GRANT_TIMEOUT_MS - 1) && !leases.heartbeat(GRANT_TIMEOUT_MS));
        leases.apply_grant(&LeaseGrant { pods: vec!["kept".into()], term_at_ms: 22, kill_at_ms: 25 });
        assert_eq!(pods.map(|pod| pod.borrow().kill_at_ms), [25, 0]);
        assert!(leases.heartbeat(GRANT_TIMEOUT_MS));
        assert!(!*leases.is_due.borrow(), "no pod is left that needs a lease");
    }
}
