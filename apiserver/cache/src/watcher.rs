//! One watch, a client's stream of changes to objects: its filter, its queue of events, and the reasons for which the
//! server ends it. The server's cache of the store writes to a [`Watcher`], and the client's call reads from the
//! matching [`Subscription`].

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, PoisonError},
};

use minipod_apiserver_storage::error::ApiError;
use minipod_proto::{
    Kind,
    selector::{FieldSelector, LabelSelector, SelectorError},
    v1::watch_event::Type,
};
use tokio::sync::mpsc;

use crate::entry::Entry;
use crate::{Cache, history::Past, state::Change};

/// Selects objects.
#[derive(Debug, Clone)]
pub struct Filter {
    /// For custom resources: `GROUP/PLURAL/`, with which the keys of one custom kind begin. Otherwise empty.
    pub collection: String,
    /// A namespace; empty: all namespaces.
    pub namespace: String,
    /// A selector for labels.
    pub labels: LabelSelector,
    /// A selector for fields.
    pub fields: FieldSelector,
}

impl Filter {
    /// Parses the filter of a request.
    ///
    /// # Errors
    /// When the namespace or a selector is invalid.
    pub fn parse(kind: Kind, namespace: &str, labels: &str, fields: &str) -> Result<Filter, ApiError> {
        Filter::with_fields(kind, namespace, labels, FieldSelector::parse(kind, fields))
    }

    /// As [`Filter::parse`], with the result of parsing the field selector.
    ///
    /// # Errors
    /// As [`Filter::parse`].
    pub fn with_fields(
        kind: Kind,
        namespace: &str,
        labels: &str,
        fields: Result<FieldSelector, SelectorError>,
    ) -> Result<Filter, ApiError> {
        minipod_apiserver_storage::keys::check_range(kind, namespace)?;
        let labels = LabelSelector::parse(labels).map_err(|e| ApiError::Invalid(format!("labelSelector: {e}")))?;
        let fields = fields.map_err(|e| ApiError::Invalid(format!("fieldSelector: {e}")))?;
        Ok(Filter { collection: String::new(), namespace: namespace.to_owned(), labels, fields })
    }

    /// The beginning of the keys of all objects that the filter can select.
    pub fn prefix(&self) -> String {
        let slash = if self.namespace.is_empty() { "" } else { "/" };
        format!("{}{}{slash}", self.collection, self.namespace)
    }

    /// Selects all objects of a kind.
    ///
    /// # Errors
    /// Never; the selectors are empty.
    pub fn everything(kind: Kind) -> Result<Filter, ApiError> {
        Filter::parse(kind, "", "", "")
    }

    /// Whether the filter selects an object.
    pub fn matches(&self, entry: &Entry) -> bool {
        (self.namespace.is_empty() || self.namespace == entry.namespace())
            && entry.key.starts_with(&self.collection)
            && self.selects_entry(entry)
    }

    /// Whether the selectors match an object. It decodes as little of the object as it can.
    pub(super) fn selects_entry(&self, entry: &Entry) -> bool {
        self.fields.exact("metadata.name").is_none_or(|name| entry.key.ends_with(name))
            && (self.labels.is_everything() || self.labels.matches(&entry.object.labels()))
            && self.selects_fields(entry)
    }

    fn selects_fields(&self, entry: &Entry) -> bool {
        match self.node() {
            Some(node) if self.fields.comparisons() == 1 => entry.node() == node,
            _ => self.fields.is_everything() || self.fields.matches(&entry.object),
        }
    }

    /// Whether an object with this key is in the selected collection and namespace.
    pub(super) fn has_key(&self, key: &str) -> bool {
        let is_in_namespace = |key: &str| key.split_once('/').is_some_and(|(namespace, _)| namespace == self.namespace);
        key.strip_prefix(&self.collection).is_some_and(|key| self.namespace.is_empty() || is_in_namespace(key))
    }

    /// Whether the filter has selectors, so that a key alone does not decide.
    pub(super) fn selects(&self) -> bool {
        !self.labels.is_everything() || !self.fields.is_everything()
    }

    /// The node, if the filter selects only the pods of one node.
    pub(super) fn node(&self) -> Option<&str> {
        self.fields.exact("spec.nodeName").filter(|node| !node.is_empty())
    }
}

/// One event for one watcher.
#[derive(Debug, Clone)]
pub struct Delivery {
    /// The type, from this watcher's view: an object that begins to match its filter is ADDED.
    pub kind: Type,
    /// The object; `None` for a bookmark, an event that only reports a revision.
    pub entry: Option<Arc<Entry>>,
    /// The revision to resume from after this event; 0 before the first bookmark. Only the last event of a transaction
    /// has the transaction's revision. The others have the revision before it, so that a stream that breaks between
    /// them resumes before all of them.
    pub revision: i64,
}

/// Why the server ended a watch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Cut {
    /// The client did not read fast enough.
    Slow {
        /// The revision to resume from. All events up to it were delivered.
        resume: i64,
    },
    /// The server has missed changes.
    Relisted {
        /// The oldest revision that a watch can resume from.
        oldest: i64,
    },
}

impl From<Cut> for ApiError {
    fn from(cut: Cut) -> ApiError {
        match cut {
            Cut::Slow { resume } => ApiError::Stalled(resume),
            Cut::Relisted { oldest } => expired(oldest),
        }
    }
}

pub(super) fn expired(oldest: i64) -> ApiError {
    ApiError::Expired(format!("the changes are no longer kept; list again (the oldest resumable revision is {oldest})"))
}

/// The type of the event that a watcher gets for a change, by whether the object matched its filter before and matches
/// now.
pub(super) fn event(before: bool, after: bool) -> Option<Type> {
    match (before, after) {
        (false, false) => None,
        (false, true) => Some(Type::Added),
        (true, true) => Some(Type::Modified),
        // The object is deleted, or does not match any more.
        (true, false) => Some(Type::Deleted),
    }
}

/// The event that a watcher with this filter gets for a change; `None` if it gets none. The object has its new state,
/// or the last one if it is deleted.
pub(super) fn seen(filter: &Filter, change: &Change) -> Option<(Type, Arc<Entry>)> {
    let matches = |entry: &Option<Arc<Entry>>| entry.as_ref().is_some_and(|entry| filter.matches(entry));
    Some((event(matches(&change.before), matches(&change.after))?, Arc::clone(change.last())))
}

/// Makes the deliveries of one transaction resumable, see [`Delivery::revision`].
pub(super) fn seal(deliveries: &mut [Delivery], revision: i64) {
    let count = deliveries.len();
    for (position, delivery) in deliveries.iter_mut().enumerate() {
        delivery.revision = if position + 1 == count { revision } else { revision - 1 };
    }
}

/// The side of the watch that the cache writes to.
pub(super) struct Watcher {
    pub filter: Filter,
    /// The watcher gets only changes after this revision.
    pub from: i64,
    /// The last revision whose events are all in the queue.
    pub delivered: i64,
    pub queue: mpsc::Sender<Vec<Delivery>>,
    pub end: Arc<Mutex<Option<Cut>>>,
    pub wants_bookmarks: bool,
}

impl Watcher {
    /// Queues the events of one transaction. Returns false if the watcher has to be removed.
    pub fn offer(&mut self, deliveries: Vec<Delivery>, revision: i64) -> bool {
        match self.queue.try_send(deliveries) {
            Ok(()) => {
                self.delivered = revision;
                true
            }
            Err(mpsc::error::TrySendError::Full(_)) => {
                self.cut(Cut::Slow { resume: self.delivered });
                false
            }
            // The reader is gone. Its subscription is being dropped.
            Err(mpsc::error::TrySendError::Closed(_)) => false,
        }
    }

    pub fn cut(&self, cut: Cut) {
        *self.end.lock().unwrap_or_else(PoisonError::into_inner) = Some(cut);
    }
}

/// The side of the watch that is read. Dropping it ends the watch.
pub struct Subscription {
    pub(super) cache: Arc<Cache>,
    pub(super) kind: Kind,
    pub(super) id: u64,
    pub(super) filter: Filter,
    /// The objects that were present when the watch began.
    pub(super) backlog: VecDeque<Vec<Delivery>>,
    /// Changes before the watch began, in the order of their revisions.
    pub(super) past: VecDeque<Arc<Past>>,
    pub(super) queue: mpsc::Receiver<Vec<Delivery>>,
    pub(super) end: Arc<Mutex<Option<Cut>>>,
    /// The revision of the cache when the watch began. The objects in `backlog` are of this revision.
    pub revision: i64,
}

impl Subscription {
    /// Spares a reader that never resumes the regular bookmarks. Each of them would wake its task.
    #[must_use]
    pub fn without_bookmarks(self) -> Subscription {
        self.cache.write().stop_bookmarks(self.kind, self.id);
        self
    }

    /// The next events; those of one transaction come together. Cancel safe.
    ///
    /// # Errors
    /// When the server has ended the watch. All events that were queued before come first.
    pub async fn next(&mut self) -> Result<Vec<Delivery>, Cut> {
        if let Some(deliveries) = self.backlog.pop_front() {
            return Ok(deliveries);
        }
        while let Some(deliveries) = self.next_past()? {
            if !deliveries.is_empty() {
                return Ok(deliveries);
            }
            // Thousands of changes may not concern this watcher, so the loop lets other tasks run. A cancelled call
            // loses nothing here.
            tokio::task::coop::consume_budget().await;
        }
        match self.queue.recv().await {
            Some(deliveries) => Ok(deliveries),
            None => {
                let cut = self.end.lock().unwrap_or_else(PoisonError::into_inner).clone();
                Err(cut.unwrap_or(Cut::Slow { resume: self.revision }))
            }
        }
    }

    /// The events of the next past transaction, perhaps none; `None` after the last transaction.
    fn next_past(&mut self) -> Result<Option<Vec<Delivery>>, Cut> {
        let Some(revision) = self.past.front().map(|past| past.revision) else { return Ok(None) };
        let mut deliveries = Vec::new();
        while let Some(past) = self.past.pop_front_if(|past| past.revision == revision) {
            let seen = past.seen(self.kind, &self.filter).map_err(|error| {
                // This should not happen, because the cache has decoded these bytes before.
                tracing::error!(%error, "a past change cannot be told");
                Cut::Relisted { oldest: self.revision }
            })?;
            deliveries.extend(seen.map(|(kind, entry)| Delivery { kind, entry: Some(entry), revision }));
        }
        seal(&mut deliveries, revision);
        Ok(Some(deliveries))
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.cache.unsubscribe(self.kind, self.id);
    }
}
