//! Performs the writes that the last round has found necessary, and repeats those that fail. The table does not wait
//! for them.

use std::{collections::HashMap, sync::Arc, time::Duration};

use futures_util::{StreamExt, stream};
use minipod_apiserver_cache::entry::CachedObject;
use minipod_apiserver_kinds::Subresource;
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_write::{
    chain::WriteChain,
    request::{Operation, WriteRequest},
};
use minipod_component_base::backoff::Backoff;
use minipod_proto::v1::Object;
use serde_json::Value as Json;
use tokio::{sync::watch, time::Instant};

/// The name under which the API servers own fields in `managedFields`.
pub(super) const MANAGER: &str = "minipod-gateway";
/// A small part of what fits into one transaction of the store.
const CONCURRENT_WRITES: usize = 16;

/// One write to the store.
pub(super) trait Write: Send + Sync {
    /// Equal for the writes of two rounds if the second would fail as the first one has.
    fn subject(&self) -> String;

    fn perform(&self, chain: &WriteChain) -> impl Future<Output = Result<(), ApiError>> + Send;
}

/// The writes that the last round has found necessary.
pub(super) type Wanted<T> = watch::Sender<Arc<Vec<T>>>;

/// Replaces the wanted writes.
pub(super) fn want<T>(wanted: &Wanted<T>, writes: Vec<T>) {
    if !writes.is_empty() || !wanted.borrow().is_empty() {
        wanted.send_replace(Arc::new(writes));
    }
}

/// A write that has failed.
struct Failure {
    pauses: Backoff,
    due: Instant,
}

pub(super) async fn run<T: Write>(chain: &WriteChain, mut wanted: watch::Receiver<Arc<Vec<T>>>) {
    // By the subject. A new round must not repeat a write that a quota or a webhook keeps refusing.
    let mut failures: HashMap<String, Failure> = HashMap::new();
    loop {
        let writes = Arc::clone(&wanted.borrow_and_update());
        let subjects: Vec<String> = writes.iter().map(Write::subject).collect();
        let mut former = std::mem::take(&mut failures);
        let mut due = Vec::new();
        for (index, subject) in subjects.iter().enumerate() {
            match former.remove_entry(subject) {
                Some((subject, failure)) if failure.due > Instant::now() => drop(failures.insert(subject, failure)),
                other => due.push((index, other.map(|(_, failure)| failure.pauses))),
            }
        }
        let attempts = stream::iter(0..due.len()).map(|at| writes[due[at].0].perform(chain));
        let results: Vec<_> = attempts.buffered(CONCURRENT_WRITES).collect().await;
        for ((index, pauses), result) in due.into_iter().zip(results) {
            let Err(error) = result else { continue };
            tracing::debug!(%error, "an object of the gateway is not written yet");
            let mut pauses =
                pauses.unwrap_or_else(|| Backoff::new(Duration::from_millis(100), Duration::from_secs(30)));
            failures.insert(subjects[index].clone(), Failure { due: Instant::now() + pauses.next_wait(), pauses });
        }
        let next = failures.values().map(|failure| failure.due).min();
        // Both arms are cancel safe.
        tokio::select! {
            changed = wanted.changed() => if changed.is_err() { return },
            () = tokio::time::sleep_until(next.unwrap_or_else(Instant::now)), if next.is_some() => {}
        }
    }
}

/// Names one state of an object.
pub(super) fn state_of(entry: &CachedObject) -> String {
    format!("{} {}", entry.outline.uid, entry.revision)
}

/// Whether the cache has no newer state of the object.
pub(super) fn is_current(chain: &WriteChain, entry: &CachedObject) -> bool {
    let now = chain.registry.cache.get(entry.object.stored_kind(), &entry.key);
    now.is_some_and(|now| now.revision == entry.revision)
}

/// A change of the object brings a new round, so an outdated write is no failure.
pub(super) fn unless_outdated<T>(result: Result<T, ApiError>) -> Result<(), ApiError> {
    match result {
        Ok(_)
        | Err(
            ApiError::Stale { .. }
            | ApiError::NotFound { .. }
            | ApiError::Exists { .. }
            | ApiError::Precondition(_)
            | ApiError::NamespaceTerminating { .. },
        ) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Replaces the status of this state of an object.
pub(super) async fn set_status(chain: &WriteChain, entry: &CachedObject, status: Json) -> Result<(), ApiError> {
    let kind = entry.object.stored_kind();
    if !is_current(chain, entry) {
        return Ok(());
    }
    let mut new = Object::clone(&entry.object);
    if let Some(document) = new.as_document_mut() {
        let mut fields = document.fields().unwrap_or_default();
        fields.insert("status".to_owned(), status);
        document.set_content(fields.into());
    }
    let request = WriteRequest::by_server(Operation::Update, chain.extensions.resource_of(kind, &entry.key));
    let request = WriteRequest { field_manager: MANAGER, ..request.with_subresource(Subresource::Status) };
    unless_outdated(chain.update(&request, &entry.key, &|_| Ok(new.clone())).await)
}
