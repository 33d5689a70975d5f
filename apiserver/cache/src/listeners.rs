//! Delivers watch cache changes to the API server's internal tasks. Unlike a watch, a listener covers several kinds and
//! also receives each object's previous state.

use std::sync::{
    Arc, Mutex,
    atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
};

use minipod_component_base::lock;
use minipod_proto::Kind;
use tokio::sync::Notify;

use crate::{Cache, CacheChange, entry::CachedObject};

/// Maximum number of changes queued for a listener. Beyond that, it has to resync.
const MAX_WAITING: usize = 50_000;

/// Decides which changes a listener receives, see [`Cache::follow`].
type Interest = Box<dyn Fn(Kind, bool) -> bool + Send + Sync>;

/// The states of an object before and after a change.
pub type States = (Option<Arc<CachedObject>>, Option<Arc<CachedObject>>);

/// The changes that one task has not read yet.
pub struct ChangeListener {
    wants: Interest,
    /// `None`: the listener has missed changes.
    waiting: Mutex<Option<Vec<States>>>,
    /// Changes only while `waiting` is locked.
    policy_changes: AtomicU64,
    needs_peers: AtomicBool,
    more: Notify,
}

impl ChangeListener {
    pub(super) fn offer(&self, kind: Kind, change: &CacheChange, has_policies: bool) {
        if (self.wants)(kind, has_policies || self.needs_peers.load(SeqCst)) {
            let mut waiting = lock(&self.waiting);
            waiting.iter_mut().for_each(|waiting| waiting.push((change.before.clone(), change.after.clone())));
            self.policy_changes.fetch_add(u64::from(kind == Kind::NetworkPolicy), SeqCst);
            waiting.take_if(|waiting| waiting.len() > MAX_WAITING);
            self.more.notify_one();
        }
    }

    pub(super) fn miss(&self) {
        let mut waiting = lock(&self.waiting);
        *waiting = None;
        self.policy_changes.fetch_add(1, SeqCst);
        self.more.notify_one();
    }

    /// Subscribes the listener to the changes that it would get if a NetworkPolicy existed (those needed to resolve
    /// policy peers), or unsubscribes it. Earlier changes count as missed.
    pub fn need_peers(&self, is_needed: bool) {
        if !self.needs_peers.swap(is_needed, SeqCst) && is_needed {
            self.miss();
        }
    }

    /// Waits for changes. `None` means that some were missed and the caller must resync; the first call always returns
    /// it. Cancel safe.
    pub async fn next(&self) -> Option<Vec<States>> {
        self.next_with_policy_changes().await.0
    }

    /// Like [`ChangeListener::next`], but also returns the value of [`ChangeListener::policy_changes`] after these
    /// changes.
    pub async fn next_with_policy_changes(&self) -> (Option<Vec<States>>, u64) {
        self.more.notified().await;
        let mut waiting = lock(&self.waiting);
        (waiting.replace(Vec::new()), self.policy_changes())
    }

    /// Like [`ChangeListener::next`], without waiting.
    pub fn take(&self) -> Option<Vec<States>> {
        lock(&self.waiting).replace(Vec::new())
    }

    /// Waits until [`ChangeListener::take`] may have something new.
    pub async fn changed(&self) {
        self.more.notified().await;
    }

    /// How many times the listener has received a NetworkPolicy change, or may have missed one.
    pub fn policy_changes(&self) -> u64 {
        self.policy_changes.load(SeqCst)
    }
}

impl Cache {
    /// Adds a listener for the lifetime of the cache. `wants` selects the kinds whose changes it receives, and must not
    /// use the cache. Its second argument is true if a NetworkPolicy exists or [`ChangeListener::need_peers`] is set.
    pub fn follow(&self, wants: impl Fn(Kind, bool) -> bool + Send + Sync + 'static) -> Arc<ChangeListener> {
        let listener = Arc::new(ChangeListener {
            wants: Box::new(wants),
            waiting: Mutex::default(),
            policy_changes: AtomicU64::new(0),
            needs_peers: AtomicBool::new(false),
            more: Notify::new(),
        });
        listener.miss();
        self.write().listeners.push(Arc::clone(&listener));
        listener
    }
}
