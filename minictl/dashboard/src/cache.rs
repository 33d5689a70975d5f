//! Runs the dashboard's API calls in the background and caches their latest responses. A view renders whatever is
//! cached, so one hanging call does not delay the rest. Only views start calls, so minictl is idle while no browser tab
//! is polling.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use minictl_core::connection::WITHOUT_WARNINGS;
use minictl_core::error::CliError;
use minipod_client::{ChangeKind, Client, ClientError, Query};
use minipod_component_base::clock::boot_ms;
use minipod_proto::Kind;
use minipod_proto::v1::Object;
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// How long a view waits for a call that it has started. Most calls are faster, so the view gets fresh responses.
const FRESH_RESPONSE_WAIT: Duration = Duration::from_millis(250);
/// An entry that no view has read for this long is evicted. A visible tab polls every two seconds.
const UNUSED_MS: u64 = 15_000;
/// The maximum retry delay after a failure, and the retry delay after a denial.
const AFTER_FAILURE_MS: u64 = 5_000;
const AFTER_DENIAL_MS: u64 = 15_000;
/// The capacity of one cache. A view needs at most 63 entries: seven kinds, cluster-wide and in eight namespaces.
const MAX_ENTRIES: usize = 128;

/// How often a call is repeated, and how long it may take.
#[derive(Clone, Copy)]
pub struct RefreshPolicy {
    /// The minimum time between the starts of two calls.
    pub interval_ms: u64,
    pub limit: Duration,
}

impl RefreshPolicy {
    /// For calls that are repeated on every browser refresh.
    pub const QUICK: RefreshPolicy = RefreshPolicy { interval_ms: 1_000, limit: Duration::from_secs(6) };
    /// For results that need several requests.
    pub const SLOW: RefreshPolicy = RefreshPolicy { interval_ms: 5_000, limit: Duration::from_secs(20) };
    /// For calls that reach all nodes, or read a disk.
    pub const RARE: RefreshPolicy = RefreshPolicy { interval_ms: 30_000, limit: Duration::from_secs(20) };
}

/// Why the last call has failed.
#[derive(Debug, Clone)]
pub struct CallFailure {
    pub is_denied: bool,
    pub reason: String,
}

impl From<CliError> for CallFailure {
    fn from(error: CliError) -> CallFailure {
        let is_denied = matches!(error, CliError::Client(ClientError::Denied { .. }));
        // Omits the operation, because the dashboard itself says what is missing.
        let reason = match &error {
            CliError::Client(error) => error.description(),
            other => other.message_with_causes(),
        };

        CallFailure { is_denied, reason }
    }
}

/// A call's last response, and any failure since then. Both are initially `None`.
pub struct CachedResponse<T> {
    pub value: Option<Rc<T>>,
    pub failure: Option<CallFailure>,
}

impl<T> CachedResponse<T> {
    fn of(value: Option<T>) -> CachedResponse<T> {
        CachedResponse { value: value.map(Rc::new), failure: None }
    }

    pub fn is_denied(&self) -> bool {
        self.failure.as_ref().is_some_and(|failure| failure.is_denied)
    }
}

struct Slot<T> {
    response: watch::Sender<CachedResponse<T>>,
    task: Option<JoinHandle<()>>,
    /// Timestamps use `boot_ms`, which includes suspend, so entries expire while a laptop sleeps.
    begun_ms: u64,
    read_ms: u64,
}

impl<T> Slot<T> {
    fn is_due(&self, interval_ms: u64, now_ms: u64) -> bool {
        let interval_ms = match &self.response.borrow().failure {
            Some(CallFailure { is_denied: true, .. }) => AFTER_DENIAL_MS,
            Some(_) => interval_ms.min(AFTER_FAILURE_MS),
            None => interval_ms,
        };
        self.task.as_ref().is_none_or(|task| task.is_finished() && now_ms >= self.begun_ms + interval_ms)
    }
}

impl<T> Drop for Slot<T> {
    fn drop(&mut self) {
        if let Some(task) = &self.task {
            task.abort();
        }
    }
}

/// Caches the responses of one type of call. The key encodes everything that the response depends on.
pub struct ResponseCache<T>(RefCell<BTreeMap<String, Slot<T>>>);

impl<T> Default for ResponseCache<T> {
    fn default() -> Self {
        ResponseCache(RefCell::default())
    }
}

impl<T: 'static> ResponseCache<T> {
    /// Returns the cached response, and runs `call` if a refresh is due.
    pub async fn fetch(
        &self,
        key: String,
        policy: RefreshPolicy,
        call: impl Future<Output = Result<T, CliError>> + 'static,
    ) -> CachedResponse<T> {
        let call = Box::pin(call);
        let task = move |response: watch::Sender<CachedResponse<T>>| async move {
            let late = || CliError::FailedWithoutHint(format!("no response within {} s", policy.limit.as_secs()));
            match tokio::time::timeout(policy.limit, call).await.unwrap_or_else(|_| Err(late())) {
                Ok(value) => drop(response.send_replace(CachedResponse::of(Some(value)))),
                Err(error) => response.send_modify(|last| last.failure = Some(error.into())),
            }
        };
        self.read(key, policy.interval_ms, task).await
    }

    async fn read<F: Future<Output = ()> + 'static>(
        &self,
        key: String,
        interval_ms: u64,
        task: impl FnOnce(watch::Sender<CachedResponse<T>>) -> F,
    ) -> CachedResponse<T> {
        let (mut response, has_begun) = self.begin_if_due(key, interval_ms, boot_ms(), task);
        if has_begun {
            let _ = tokio::time::timeout(FRESH_RESPONSE_WAIT, response.changed()).await;
        }
        let last = response.borrow();
        CachedResponse { value: last.value.clone(), failure: last.failure.clone() }
    }

    fn begin_if_due<F: Future<Output = ()> + 'static>(
        &self,
        key: String,
        interval_ms: u64,
        now_ms: u64,
        task: impl FnOnce(watch::Sender<CachedResponse<T>>) -> F,
    ) -> (watch::Receiver<CachedResponse<T>>, bool) {
        self.drop_unused(now_ms);
        let mut slots = self.0.borrow_mut();
        if slots.len() >= MAX_ENTRIES
            && !slots.contains_key(&key)
            && let Some(oldest) = slots.iter().min_by_key(|(_, slot)| slot.read_ms).map(|(key, _)| key.clone())
        {
            slots.remove(&oldest);
        }

        let empty =
            || Slot { response: watch::Sender::new(CachedResponse::of(None)), task: None, begun_ms: 0, read_ms: 0 };
        let slot = slots.entry(key).or_insert_with(empty);
        slot.read_ms = now_ms;
        let is_due = slot.is_due(interval_ms, now_ms);
        if is_due {
            // The API server would repeat its warnings in the terminal with each call.
            slot.task = Some(tokio::task::spawn_local(WITHOUT_WARNINGS.scope((), task(slot.response.clone()))));
            slot.begun_ms = now_ms;
        }

        (slot.response.subscribe(), is_due)
    }

    /// Evicts the entries that no view reads any more, and cancels their calls.
    pub fn drop_unused(&self, now_ms: u64) {
        self.0.borrow_mut().retain(|_, slot| now_ms < slot.read_ms + UNUSED_MS);
    }
}

/// The part of an object that the dashboard needs.
pub trait ObjectSummary: Sized + 'static {
    fn of(object: Object) -> Option<Self>;
}

/// The object summaries from one watch, by object key.
pub type SummaryTable<T> = BTreeMap<String, Rc<T>>;

impl<T: ObjectSummary> ResponseCache<SummaryTable<T>> {
    /// The objects of a kind in a namespace, or in all namespaces if `namespace` is empty. A watch keeps them up to
    /// date.
    pub async fn watch(&self, client: &Client, kind: Kind, namespace: &str) -> CachedResponse<SummaryTable<T>> {
        let client = client.clone();
        let query = Query::namespace(namespace);
        let task = move |response: watch::Sender<CachedResponse<SummaryTable<T>>>| async move {
            if let Err(error) = follow(&client, kind, &query, &response).await {
                response.send_modify(|last| last.failure = Some(CliError::from(error).into()));
            }
        };
        self.read(format!("{}/{namespace}", kind.name()), RefreshPolicy::QUICK.interval_ms, task).await
    }
}

/// Fails only before the initial sync. A watch that breaks later is not a failure, because the next view restarts it.
async fn follow<T: ObjectSummary>(
    client: &Client,
    kind: Kind,
    query: &Query,
    response: &watch::Sender<CachedResponse<SummaryTable<T>>>,
) -> Result<(), ClientError> {
    // The watch sends the existing objects one by one, so a large list is never in memory.
    let mut changes = client.watch_objects(kind, query, 0).await?;
    let mut table = SummaryTable::new();
    loop {
        match changes.next().await?.map(|change| change.kind) {
            None => return Ok(()),
            Some(ChangeKind::Bookmark) => break,
            Some(change) => apply(&mut table, change),
        }
    }

    response.send_replace(CachedResponse::of(Some(table)));
    while let Ok(Some(change)) = changes.next().await {
        response.send_modify(|last| apply(Rc::make_mut(last.value.get_or_insert_default()), change.kind));
    }
    Ok(())
}

fn apply<T: ObjectSummary>(table: &mut SummaryTable<T>, change: ChangeKind<Object>) {
    match change {
        ChangeKind::Added(object) | ChangeKind::Modified(object) => {
            let key = object.key();
            table.extend(T::of(object).map(|summary| (key, Rc::new(summary))));
        }
        ChangeKind::Deleted(object) => drop(table.remove(&object.key())),
        ChangeKind::Bookmark => {}
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use tokio::task::{LocalSet, yield_now};

    use super::*;

    #[test]
    fn the_reason_of_a_failure_lacks_the_name_of_the_call() {
        let operation = minipod_client::Operation::new("get", "Pod shop/web");
        let error = ClientError::Unavailable { operation, message: "the datastore: no majority".to_owned() };
        assert_eq!(CallFailure::from(CliError::from(error)).reason, "the datastore: no majority");
        assert_eq!(CallFailure::from(CliError::FailedWithoutHint("a: b".to_owned())).reason, "a: b");
    }

    #[tokio::test]
    async fn a_call_that_hangs_delays_no_view_and_then_fails() {
        let test = async {
            let cache = ResponseCache::<u8>::default();
            let policy = RefreshPolicy { interval_ms: 0, limit: Duration::from_secs(3_600) };
            assert_eq!(cache.fetch("a".into(), policy, ready(Ok(1))).await.value, Some(Rc::new(1)));
            let meanwhile = cache.fetch("a".into(), policy, pending()).await;
            assert!(meanwhile.value == Some(Rc::new(1)) && meanwhile.failure.is_none());
            let late = cache.fetch("b".into(), RefreshPolicy { limit: Duration::ZERO, ..policy }, pending()).await;
            assert_eq!(late.failure.expect("a failure").reason, "no response within 0 s");
        };
        LocalSet::new().run_until(test).await;
    }

    #[tokio::test]
    async fn a_call_respects_its_interval_and_stops_without_a_reader() {
        let test = async {
            let cache = ResponseCache::<u8>::default();
            for (now_ms, is_due) in [(0, true), (999, false), (1_000, true), (1_001, false)] {
                assert_eq!(cache.begin_if_due("a".into(), 1_000, now_ms, |_| ready(())).1, is_due, "{now_ms}");
                yield_now().await;
            }

            let held = Rc::new(());
            for number in 0..2 * MAX_ENTRIES {
                let held = Rc::clone(&held);
                cache.begin_if_due(number.to_string(), 0, 2_000, |_| async move {
                    pending::<()>().await;
                    drop(held)
                });
            }

            assert_eq!(cache.0.borrow().len(), MAX_ENTRIES);
            cache.drop_unused(2_000 + UNUSED_MS);
            let ended = async {
                while Rc::strong_count(&held) > 1 {
                    yield_now().await;
                }
            };
            tokio::time::timeout(Duration::from_secs(60), ended).await.expect("the calls end");
        };
        LocalSet::new().run_until(test).await;
    }
}
