//! A local copy of the objects of one kind. One task, the *reflector*, keeps the copy up to date with a *list-watch*:
//! it lists all objects once and then watches for changes. The state machine in [`crate::reflector`] decides which call
//! comes next. The reflector also sends each change to an optional subscriber.

use std::collections::HashMap;
use std::marker::PhantomData;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use minipod_component_base::backoff::Backoff;
use minipod_proto::Resource;
use minipod_proto::v1::{Object, WatchRequest};
use tokio::sync::{mpsc, watch};
use tokio::task::AbortHandle;

use crate::calls::{Query, listing, typed};
use crate::client::Client;
use crate::error::ClientError;
use crate::reflector::{Input, Output, State};
use crate::watch::Watch;

/// Length of the subscriber's queue. At ten thousand changes a second, it is full after 100 ms. When the queue is full,
/// the reflector stops reading, and the server closes the watch. The reflector resumes later, so no change is lost and
/// memory does not grow.
pub const SUBSCRIBER_QUEUE: usize = 1024;
/// Initial delay after a failed call. A successful call resets the back-off.
const INITIAL_BACKOFF: Duration = Duration::from_millis(50);
/// Maximum delay after failed calls.
const MAX_BACKOFF: Duration = Duration::from_secs(5);
/// Initial delay before a relist. Lists are expensive, and the watch may keep failing although the list succeeds, so
/// only watch events reset this back-off.
const INITIAL_LIST_BACKOFF: Duration = Duration::from_millis(50);
/// Maximum delay before a relist.
const MAX_LIST_BACKOFF: Duration = Duration::from_secs(3);

/// A change to the cache.
#[derive(Debug, Clone, PartialEq)]
pub enum Delta<K> {
    /// A new object.
    Added(Arc<K>),
    /// A changed object with the same uid.
    Modified {
        /// The former state of the object in the cache. The watch may have missed states in between.
        old: Arc<K>,
        /// The current state of the object.
        new: Arc<K>,
    },
    /// The last known state of a deleted object.
    Deleted(Arc<K>),
    /// A list is complete. The cache is up to date as of `revision`.
    Synced {
        /// The revision of the list.
        revision: i64,
    },
}

impl<K> Delta<K> {
    /// The object, in its current or last state.
    pub fn object(&self) -> Option<&Arc<K>> {
        match self {
            Delta::Added(object) | Delta::Modified { new: object, .. } | Delta::Deleted(object) => Some(object),
            Delta::Synced { .. } => None,
        }
    }
}

/// The objects of one kind. Clones share them.
#[derive(Debug)]
pub struct Cache<K> {
    table: Arc<RwLock<Table<K>>>,
    status: watch::Receiver<Status>,
    _task: Arc<Task>,
}

impl<K> Clone for Cache<K> {
    fn clone(&self) -> Cache<K> {
        Cache { table: Arc::clone(&self.table), status: self.status.clone(), _task: Arc::clone(&self._task) }
    }
}

/// A cache's changes, in order and without gaps.
#[derive(Debug)]
pub struct Deltas<K> {
    receiver: mpsc::Receiver<Delta<K>>,
    _task: Arc<Task>,
}

/// A list-watch that has not started.
#[derive(Debug)]
pub struct Reflector<K> {
    client: Client,
    query: Query,
    skips_routine_changes: bool,
    kind: PhantomData<fn() -> K>,
}

/// The state of the list-watch, for functions such as [`Cache::synced`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Status {
    synced: bool,
    last_error: Option<String>,
}

/// Aborts the reflector's task when the last [`Cache`] or [`Deltas`] is dropped.
#[derive(Debug)]
struct Task(AbortHandle);

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl<K: Resource + Send + Sync + 'static> Reflector<K> {
    /// A list-watch for the objects that match a query.
    #[must_use]
    pub fn new(client: &Client, query: Query) -> Reflector<K> {
        Reflector { client: client.clone(), query, skips_routine_changes: false, kind: PhantomData }
    }

    /// Lets the server omit pod changes that are irrelevant to a scheduler, see [`WatchRequest::skip_routine_changes`].
    /// Pod statuses may then be out of date.
    #[must_use]
    pub fn without_routine_changes(self) -> Reflector<K> {
        Reflector { skips_routine_changes: true, ..self }
    }

    /// Starts the list-watch without a subscriber.
    #[must_use]
    pub fn start(self) -> Cache<K> {
        self.launch(Table::default(), None)
    }

    /// Starts the list-watch with a subscriber. The subscriber gets every change from the first list on, and must keep
    /// reading.
    #[must_use]
    pub fn start_with_deltas(self) -> (Cache<K>, Deltas<K>) {
        self.launch_with_deltas(Table::default())
    }

    /// Like [`Reflector::start_with_deltas`], for a subscriber that keeps its own summary of each object. The reflector
    /// keeps no copies, which saves some kilobytes for each pod.
    ///
    /// In two cases, an object therefore has only its namespace, name, uid and resourceVersion. One is `old` in
    /// [`Delta::Modified`]. The other is a deleted object whose deletion the watch has missed.
    #[must_use]
    pub fn start_deltas_only(self) -> Deltas<K> {
        let table = Table { keeps_copies: false, ..Table::default() };
        let (_, deltas) = self.launch_with_deltas(table);
        deltas
    }

    fn launch_with_deltas(self, table: Table<K>) -> (Cache<K>, Deltas<K>) {
        let (sender, receiver) = mpsc::channel(SUBSCRIBER_QUEUE);
        let cache = self.launch(table, Some(sender));
        let deltas = Deltas { receiver, _task: Arc::clone(&cache._task) };
        (cache, deltas)
    }

    fn launch(self, table: Table<K>, subscriber: Option<mpsc::Sender<Delta<K>>>) -> Cache<K> {
        let table = Arc::new(RwLock::new(table));
        let (sender, status) = watch::channel(Status::default());
        let driver = Driver {
            reflector: self,
            table: Arc::clone(&table),
            subscriber,
            status: sender,
            backoff: Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF),
            list_backoff: Backoff::new(INITIAL_LIST_BACKOFF, MAX_LIST_BACKOFF),
            stream: None,
        };

        let task = Arc::new(Task(tokio::spawn(driver.run()).abort_handle()));
        Cache { table, status, _task: task }
    }
}

impl<K> Cache<K> {
    /// The object with that key (`namespace/name`, or the name alone).
    #[must_use]
    pub fn get(&self, key: &str) -> Option<Arc<K>> {
        self.read(|table| table.objects.get(key)?.copy())
    }

    /// All objects, in arbitrary order.
    #[must_use]
    pub fn list(&self) -> Vec<Arc<K>> {
        self.read(|table| table.objects.values().filter_map(CacheEntry::copy).collect())
    }

    /// Number of objects.
    #[must_use]
    pub fn len(&self) -> usize {
        self.read(|table| table.objects.len())
    }

    /// Whether the cache has no objects.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The cache has all changes up to this revision; 0 before the first list.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.read(|table| table.revision)
    }

    /// Whether the initial list has completed.
    #[must_use]
    pub fn is_synced(&self) -> bool {
        self.status.borrow().synced
    }

    /// Waits for the first list.
    pub async fn synced(&self) {
        // An error would mean that the task has ended, but the task lives as long as this handle.
        let _ = self.status.clone().wait_for(|status| status.synced).await;
    }

    /// The last error of the list-watch; `None` while the list-watch works. After an error the objects may be out of
    /// date.
    #[must_use]
    pub fn trouble(&self) -> Option<String> {
        self.status.borrow().last_error.clone()
    }

    fn read<R>(&self, reader: impl FnOnce(&Table<K>) -> R) -> R {
        // The writer replaces whole values, so the table is valid even if the writer has panicked.
        reader(&self.table.read().unwrap_or_else(PoisonError::into_inner))
    }
}

impl<K> Deltas<K> {
    /// The next change; `None` only when the runtime shuts down. Cancel safe.
    pub async fn next(&mut self) -> Option<Delta<K>> {
        self.receiver.recv().await
    }

    /// The next change, if one has arrived already.
    pub fn try_next(&mut self) -> Option<Delta<K>> {
        self.receiver.try_recv().ok()
    }
}

/// The objects by key.
#[derive(Debug)]
struct Table<K> {
    objects: HashMap<String, CacheEntry<K>>,
    revision: i64,
    /// Whether entries are `CacheEntry::Full`. Otherwise they are `CacheEntry::Version`.
    keeps_copies: bool,
}

impl<K> Default for Table<K> {
    fn default() -> Table<K> {
        Table { objects: HashMap::new(), revision: 0, keeps_copies: true }
    }
}

/// The part of an object that the table keeps.
#[derive(Debug)]
enum CacheEntry<K> {
    Full(Arc<K>),
    /// Enough to find out, after a new list, whether the object has changed.
    Version {
        uid: Box<str>,
        revision: i64,
    },
}

impl<K> CacheEntry<K> {
    fn copy(&self) -> Option<Arc<K>> {
        match self {
            CacheEntry::Full(object) => Some(Arc::clone(object)),
            CacheEntry::Version { .. } => None,
        }
    }
}

impl<K: Resource> CacheEntry<K> {
    fn is_state_of(&self, object: &K) -> bool {
        let (uid, revision) = match self {
            CacheEntry::Full(entry) => (entry.uid(), entry.revision()),
            CacheEntry::Version { uid, revision } => (&**uid, *revision),
        };
        uid == object.uid() && revision == object.revision() && revision != 0
    }

    /// The object, with as many fields as the entry retained.
    fn into_object(self, key: &str) -> Arc<K> {
        match self {
            CacheEntry::Full(object) => object,
            CacheEntry::Version { uid, revision } => {
                let (namespace, name) = key.split_once('/').unwrap_or(("", key));

                let mut object = K::default();
                let meta = object.meta_mut();
                meta.namespace = namespace.to_owned();
                meta.name = name.to_owned();
                meta.uid = uid.into();
                meta.resource_version = revision.to_string();
                Arc::new(object)
            }
        }
    }
}

impl<K: Resource> Table<K> {
    /// Applies an update from the state machine, and returns the changes for the subscriber.
    fn apply(&mut self, output: Output<K>) -> Vec<Delta<K>> {
        match output {
            Output::Reset { items, revision } => self.reset(items, revision),
            Output::Upsert { object, revision } => {
                self.revision = revision;
                self.upsert(object)
            }
            Output::Remove { object, revision } => {
                self.revision = revision;
                let key = object.key();
                // The event has the object's last state, which is newer than the state in the table.
                match self.objects.remove(&key) {
                    Some(_) => vec![Delta::Deleted(Arc::new(object))],
                    None => Vec::new(),
                }
            }
            Output::Progress { revision } => {
                self.revision = revision;
                Vec::new()
            }
        }
    }

    fn upsert(&mut self, object: K) -> Vec<Delta<K>> {
        let new = Arc::new(object);
        let key = new.key();
        let entry = self.entry_for(&new);
        let old = match self.objects.get_mut(&key) {
            Some(old) => Some(std::mem::replace(old, entry).into_object(&key)),
            None => {
                self.objects.insert(key, entry);
                None
            }
        };
        compare(old, new)
    }

    fn entry_for(&self, object: &Arc<K>) -> CacheEntry<K> {
        if self.keeps_copies {
            CacheEntry::Full(Arc::clone(object))
        } else {
            CacheEntry::Version { uid: object.uid().into(), revision: object.revision() }
        }
    }

    /// Replaces the whole table with a list result. Returns the differences, which an uninterrupted watch would have
    /// reported as changes.
    fn reset(&mut self, items: Vec<K>, revision: i64) -> Vec<Delta<K>> {
        let mut objects = HashMap::with_capacity(items.len());
        let mut deleted = Vec::new();
        let mut changes = Vec::new();
        for item in items {
            let key = item.key();
            match self.objects.remove(&key) {
                Some(old) if old.is_state_of(&item) => {
                    objects.insert(key, old);
                }
                old => {
                    let new = Arc::new(item);
                    objects.insert(key.clone(), self.entry_for(&new));
                    for change in compare(old.map(|old| old.into_object(&key)), new) {
                        match change {
                            Delta::Deleted(old) => deleted.push((key.clone(), old)),
                            change => changes.push(change),
                        }
                    }
                }
            }
        }

        let missing = std::mem::replace(&mut self.objects, objects);
        deleted.extend(missing.into_iter().map(|(key, entry)| (key.clone(), entry.into_object(&key))));
        self.revision = revision;
        deleted.sort_unstable_by(|(left_key, _), (right_key, _)| left_key.cmp(right_key));

        // Deletions come first. A subscriber that adds up the resources of pods must release those of deleted pods
        // before it counts new pods.
        let deletions = deleted.into_iter().map(|(_, object)| Delta::Deleted(object));
        deletions.chain(changes).chain([Delta::Synced { revision }]).collect()
    }
}

fn compare<K: Resource>(old: Option<Arc<K>>, new: Arc<K>) -> Vec<Delta<K>> {
    match old {
        None => vec![Delta::Added(new)],
        Some(old) if old.uid() == new.uid() => vec![Delta::Modified { old, new }],
        // The object was deleted, and another one got its name, while the watch was down.
        Some(old) => vec![Delta::Deleted(old), Delta::Added(new)],
    }
}

/// Performs the calls that the state machine requests. Only the driver writes to the table.
struct Driver<K> {
    reflector: Reflector<K>,
    table: Arc<RwLock<Table<K>>>,
    subscriber: Option<mpsc::Sender<Delta<K>>>,
    status: watch::Sender<Status>,
    backoff: Backoff,
    list_backoff: Backoff,
    stream: Option<Watch<K>>,
}

impl<K: Resource + Send + Sync + 'static> Driver<K> {
    async fn run(mut self) {
        let mut state = State::start();
        loop {
            let input = self.perform(&state).await;
            self.reset_after_success(&input);

            let (next, output) = state.step(input);
            state = next;

            if let Some(output) = output {
                let changes = self.table.write().unwrap_or_else(PoisonError::into_inner).apply(output);
                self.notify_subscriber(changes).await;
                if matches!(state, State::Opening { .. }) {
                    self.status.send_if_modified(|status| !std::mem::replace(&mut status.synced, true));
                }
            }
        }
    }

    /// Performs the state's call.
    async fn perform(&mut self, state: &State<K>) -> Input<K> {
        let Reflector { client, query, .. } = &self.reflector;
        match state {
            State::Listing { page: page_token, .. } => {
                let page = match client.list_page(K::KIND, query, page_token).await {
                    Ok(page) => page,
                    Err(error) => return self.failed(&error),
                };

                match self.typed(page.items) {
                    Ok(items) => Input::Page { items, revision: page.revision, next: page.next },
                    Err(error) => self.failed(&error),
                }
            }
            State::Opening { revision } => match client.watch_from(self.watch_request(*revision)).await {
                Ok(stream) => {
                    self.stream = Some(stream);
                    Input::Opened
                }
                Err(error) => self.failed(&error),
            },
            State::Watching { .. } => match &mut self.stream {
                Some(stream) => match stream.next().await {
                    Ok(Some(change)) => Input::Event(change),
                    Ok(None) => Input::Ended,
                    Err(error) => self.failed(&error),
                },
                None => Input::Ended,
            },
            State::Waiting { revision } => {
                self.stream = None;
                let backoff = if revision.is_some() { &mut self.backoff } else { &mut self.list_backoff };
                tokio::time::sleep(backoff.next_wait()).await;
                Input::Waited
            }
        }
    }

    fn watch_request(&self, revision: i64) -> WatchRequest {
        let skip_routine_changes = self.reflector.skips_routine_changes;
        WatchRequest { revision, skip_routine_changes, ..crate::watch::request(K::KIND, &self.reflector.query) }
    }

    fn typed(&self, objects: Vec<Object>) -> Result<Vec<K>, ClientError> {
        objects.into_iter().map(|object| typed(object, || listing(K::KIND, &self.reflector.query))).collect()
    }

    fn failed(&self, error: &ClientError) -> Input<K> {
        let expired = error.is_expired();
        if expired {
            tracing::info!(kind = K::KIND.name(), %error, "the watch cannot be resumed: listing again");
        } else {
            tracing::warn!(kind = K::KIND.name(), %error, "list-watch failed: trying again");
        }

        self.status.send_modify(|status| status.last_error = Some(error.to_string()));
        Input::Failed { expired }
    }

    /// Resets the back-offs and the last error when calls succeed again.
    fn reset_after_success(&mut self, input: &Input<K>) {
        match input {
            Input::Page { .. } | Input::Opened => self.backoff.reset(),
            Input::Event(_) => {
                self.backoff.reset();
                self.list_backoff.reset();
            }
            Input::Failed { .. } | Input::Ended | Input::Waited => return,
        }

        // Every successful call clears the error. Even after a list alone, the cache is up to date.
        self.status.send_if_modified(|status| status.last_error.take().is_some());
    }

    /// Sends the changes to the subscriber, and waits while its queue is full.
    async fn notify_subscriber(&mut self, changes: Vec<Delta<K>>) {
        let Some(subscriber) = &self.subscriber else { return };
        for change in changes {
            if subscriber.send(change).await.is_err() {
                self.subscriber = None;
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::Pod;

    use super::*;

    fn pod(name: &str, uid: &str, revision: i64) -> Pod {
        let mut pod = Pod::default();
        let meta = pod.meta_mut();
        (meta.name, meta.namespace, meta.uid) = (name.into(), "default".into(), uid.into());
        meta.resource_version = revision.to_string();
        pod
    }

    fn shown(changes: &[Delta<Pod>]) -> String {
        let show = |change: &Delta<Pod>| match change {
            Delta::Added(pod) => format!("+{}/{}", pod.name(), pod.uid()),
            Delta::Modified { old, new } => format!("~{}@{}->{}", new.name(), old.revision(), new.revision()),
            Delta::Deleted(pod) => format!("-{}/{}", pod.name(), pod.uid()),
            Delta::Synced { revision } => format!("synced {revision}"),
        };
        changes.iter().map(show).collect::<Vec<_>>().join(" ")
    }

    fn reset(items: Vec<Pod>, revision: i64) -> Output<Pod> {
        Output::Reset { items, revision }
    }

    #[test]
    fn a_relist_emits_the_changes_that_the_watch_missed() {
        for keeps_copies in [true, false] {
            let mut table = Table { keeps_copies, ..Table::default() };
            let changes = table.apply(reset(vec![pod("a", "1", 2), pod("b", "2", 3), pod("c", "3", 4)], 5));
            assert_eq!(shown(&changes), "+a/1 +b/2 +c/3 synced 5");
            // The object a is the same, b is gone, c is a new object with the old name, and d is new.
            let changes = table.apply(reset(vec![pod("a", "1", 2), pod("c", "9", 8), pod("d", "4", 9)], 10));
            assert_eq!(shown(&changes), "-b/2 -c/3 +c/9 +d/4 synced 10");
            let changes = table.apply(reset(vec![pod("a", "1", 11)], 12));
            assert_eq!(shown(&changes), "-c/9 -d/4 ~a@2->11 synced 12");
            assert_eq!((table.objects.len(), table.revision), (1, 12));
        }
    }

    #[test]
    fn events_change_one_object() {
        let mut table = Table::default();
        let upsert = |pod: Pod| Output::Upsert { revision: pod.revision(), object: pod };
        assert_eq!(shown(&table.apply(upsert(pod("a", "1", 2)))), "+a/1");
        assert_eq!(shown(&table.apply(upsert(pod("a", "1", 3)))), "~a@2->3");
        assert_eq!(shown(&table.apply(upsert(pod("a", "2", 4)))), "-a/1 +a/2");

        let remove = |pod: Pod| Output::Remove { revision: pod.revision(), object: pod };
        assert_eq!(shown(&table.apply(remove(pod("a", "2", 5)))), "-a/2");
        assert_eq!(shown(&table.apply(remove(pod("a", "2", 5)))), "");
        assert_eq!(shown(&table.apply(Output::Progress { revision: 7 })), "");
        assert_eq!(table.revision, 7);
    }
}
