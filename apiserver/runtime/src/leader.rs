//! Elects the *leader*: the one API server that runs the workload controllers, image replication and volume jobs.
//!
//! A server that has something to write writes its name to one key of the datastore, and renews the key as long as it
//! has more to write. So an idle cluster writes nothing. Another server takes over when it has seen no renewal for one
//! *term*, measured by its own clock.
//!
//! A server that freezes in the middle of a plan (the writes of one reconcile pass) may finish it later. This does no
//! lasting harm:
//!
//! - Each change compares the object's revision or uid.
//! - Pods of Jobs and StatefulSets have fixed names, so a second creation fails.
//! - The other controllers delete their surplus pods.

use std::{
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use minipod_apiserver_cache::ObservedLeader;
use minipod_apiserver_storage::{CommitOutcome, Guard, KeyWrite, keys};
use minipod_apiserver_tunnels::sessions::Identity;
use minipod_apiserver_write::registry::Registry;
use tokio::sync::Mutex;

/// The minimum and maximum of the term: the time after a renewal during which no other server takes over.
const MIN_TERM: Duration = Duration::from_secs(2);
const MAX_TERM: Duration = Duration::from_secs(10);

/// Decides which API server runs the controllers. Tests of a loop replace it.
pub trait LeaderElection: Send + Sync {
    /// Whether no other server is the leader.
    fn may_lead(&self) -> bool;
    /// Acquires or renews leadership. Returns whether the caller may write what it has planned. That is false right
    /// after a takeover too, because the plan may lack the former leader's last writes.
    fn confirm(&self) -> impl Future<Output = bool> + Send;
}

/// This server's part in the election.
pub struct Leader {
    registry: Arc<Registry>,
    /// This server's id and address, separated by a space.
    name: String,
    term: Duration,
    /// The revision that the leader key had when this server first read it; 0 if the key did not exist.
    found: OnceLock<i64>,
    /// When this server sent its last successful renewal.
    renewed: Mutex<Option<Instant>>,
}

impl Leader {
    /// Another server takes over within `node_grace` after this one has stopped.
    pub fn new(registry: Arc<Registry>, server: &Identity, node_grace: Duration) -> Leader {
        let name = format!("{} {}", server.id, server.relay);
        let term = (node_grace * 2 / 3).clamp(MIN_TERM, MAX_TERM);
        Leader { registry, name, term, found: OnceLock::new(), renewed: Mutex::default() }
    }

    fn is_free(&self, seen: Option<&ObservedLeader>) -> bool {
        let found = *self.found.get_or_init(|| seen.map_or(0, |seen| seen.revision));
        seen.is_none_or(|seen| {
            // If the key is unchanged since this server's start and has this server's address, the previous process of
            // this server wrote it. That process has exited, so there is no need to wait.
            let is_predecessor = seen.revision == found && seen.holder.split(' ').nth(1) == self.name.split(' ').nth(1);
            seen.holder == self.name || is_predecessor || seen.at.elapsed() > self.term
        })
    }

    /// Lets the next server take over at once.
    pub async fn resign(&self) {
        if let Some(own) = self.registry.cache.leader().filter(|seen| seen.holder == self.name) {
            let guard = Guard::new(keys::leader(), own.revision);
            let deletion = KeyWrite::Delete(keys::leader());
            // If this fails, the next server only waits longer.
            let _ = self.registry.storage.txn(vec![guard], vec![deletion]).await;
        }
    }
}

impl LeaderElection for Leader {
    /// Whether no other server leads, as far as the cache knows.
    fn may_lead(&self) -> bool {
        self.registry.cache.unhealthy_reason().is_none() && self.is_free(self.registry.cache.leader().as_ref())
    }

    /// Acquires or renews the leadership if needed. Returns whether a plan that was just computed may be executed.
    async fn confirm(&self) -> bool {
        let mut renewed = self.renewed.lock().await;
        let seen = self.registry.cache.leader();
        let is_ours = seen.as_ref().is_some_and(|seen| seen.holder == self.name);
        if is_ours && renewed.is_some_and(|at| at.elapsed() < self.term / 3) {
            return true;
        } else if !self.is_free(seen.as_ref()) {
            return false;
        }

        let sent = Instant::now();
        let guard = Guard::new(keys::leader(), seen.map_or(0, |seen| seen.revision));
        let written =
            self.registry.storage.txn(vec![guard], vec![KeyWrite::Put(keys::leader(), self.name.clone().into())]).await;
        let Ok(CommitOutcome::Done { revision }) = written else { return false };
        *renewed = self.registry.cache.wait_for_revision(revision).await.ok().map(|()| sent);

        // Right after a takeover this returns false, because the plan may have missed the previous leader's last
        // writes.
        is_ours && renewed.is_some()
    }
}
