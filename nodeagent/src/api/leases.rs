//! Asks the API server for the leases of the movable pods, and hands each pod its deadline. A node without such pods
//! asks for nothing.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Mutex, MutexGuard, PoisonError};

use minipod_podshim::deadline::Deadline;
use minipod_proto::v1::{LeaseGrant, LeaseRequest, Pod};
use minipod_proto::{Resource, node_loss};
use tokio::sync::watch;

/// The agent leaves an API server that has confirmed nothing for this long. The store can elect a leader in this time,
/// and enough of the lease is left to ask another server.
const PATIENCE_MS: u64 = 8_000;

/// The leases of the node's pods.
#[derive(Debug, Default)]
pub struct Leases {
    /// Uids of the movable pods that an older agent or supervisor has started without a deadline.
    exempt: BTreeSet<String>,
    /// Whether the session should send a request.
    is_due: watch::Sender<bool>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The deadlines, by the pod's uid. A pod needs its lease as long as somebody has the receiver.
    pods: HashMap<String, watch::Sender<Deadline>>,
    /// The time of the session's first request since its last grant.
    asked_ms: Option<u64>,
}

impl Leases {
    /// Leases for all movable pods but those with these uids.
    #[must_use]
    pub fn except(exempt: BTreeSet<String>) -> Self {
        Self { exempt, ..Self::default() }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The node's declared features, which tell the API server which pods it may move.
    #[must_use]
    pub fn features(&self) -> Vec<String> {
        let exceptions = self.exempt.iter().map(|uid| node_loss::without_deadline(uid));
        std::iter::once(node_loss::DEADLINES.to_owned()).chain(exceptions).collect()
    }

    /// Whether the pod may run only with a lease.
    #[must_use]
    pub fn is_needed_by(&self, pod: &Pod) -> bool {
        node_loss::is_movable(pod) && !self.exempt.contains(pod.uid())
    }

    /// Asks for a pod's lease now, and with each heartbeat until the result is dropped.
    #[must_use]
    pub fn hold(&self, uid: &str, known: Deadline) -> watch::Receiver<Deadline> {
        let (sender, receiver) = watch::channel(known);
        self.lock().pods.insert(uid.to_owned(), sender);
        self.is_due.send_replace(true);
        receiver
    }

    /// Forgets the requests of the former session.
    pub fn begin_session(&self) {
        self.lock().asked_ms = None;
    }

    /// Makes a request due if a pod needs it. Returns `false` if the agent should try another API server.
    #[must_use]
    pub fn heartbeat(&self, now_ms: u64) -> bool {
        let mut state = self.lock();
        state.pods.retain(|_, deadline| !deadline.is_closed());
        self.is_due.send_replace(!state.pods.is_empty());
        state.asked_ms.is_none_or(|asked_ms| now_ms < asked_ms + PATIENCE_MS)
    }

    /// Waits until a request is due. Cancel safe.
    pub async fn due(&self) {
        // This cannot fail: `self` has the sender.
        let _ = self.is_due.subscribe().wait_for(|is_due| *is_due).await;
    }

    /// The request to send now.
    #[must_use]
    pub fn request(&self, now_ms: u64) -> LeaseRequest {
        self.is_due.send_replace(false);
        let mut state = self.lock();
        state.asked_ms.get_or_insert(now_ms);
        LeaseRequest { sent_ms: now_ms, pods: state.pods.keys().cloned().collect() }
    }

    /// Hands the new deadline to the pods that the API server has confirmed.
    pub fn take(&self, grant: &LeaseGrant) {
        let mut state = self.lock();
        state.asked_ms = None;
        for deadline in grant.pods.iter().filter_map(|uid| state.pods.get(uid)) {
            deadline.send_replace(Deadline { term_at_ms: grant.term_at_ms, kill_at_ms: grant.kill_at_ms });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_confirmed_pods_get_more_time() {
        let leases = Leases::default();
        let pods = ["kept", "moved"].map(|uid| leases.hold(uid, Deadline::default()));
        assert_eq!(leases.request(0).pods.len(), 2);
        assert!(leases.heartbeat(PATIENCE_MS - 1) && !leases.heartbeat(PATIENCE_MS));
        leases.take(&LeaseGrant { pods: vec!["kept".into()], term_at_ms: 22, kill_at_ms: 25 });
        assert_eq!(pods.map(|pod| pod.borrow().kill_at_ms), [25, 0]);
        assert!(leases.heartbeat(PATIENCE_MS));
        assert!(!*leases.is_due.borrow(), "no pod is left that needs a lease");
    }
}
