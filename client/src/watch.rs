//! A single watch stream, from one revision until it breaks. [`crate::cache`] resumes a broken watch.
//!
//! Every call can fail with `Unreachable`, `Unavailable`, `Timeout` or `Denied`, among others; see [`ClientError`].

use futures_util::future::BoxFuture;
use minipod_proto::v1::{Object, WatchEvent, WatchRequest, watch_event};
use minipod_proto::{Kind, Resource};

use crate::calls::{Query, typed};
use crate::client::{Client, objects_client};
use crate::error::{ClientError, Operation};
use crate::response_stream::ResponseStream;
use crate::servers::Retry;

/// The kind of a change.
#[derive(Debug, Clone, PartialEq)]
pub enum ChangeKind<T> {
    /// The object is new, or matches the selector now.
    Added(T),
    /// The object has changed.
    Modified(T),
    /// The object is gone, or no longer matches the selector. The variant has its last state.
    Deleted(T),
    /// No change. The server has sent everything up to the revision.
    Bookmark,
}

/// One event of a watch.
#[derive(Debug, Clone, PartialEq)]
pub struct Change<T> {
    /// The kind of the change, with the object.
    pub kind: ChangeKind<T>,
    /// The datastore's revision of the change. A new watch can continue from here.
    pub revision: i64,
}

/// An event about an object of a kind that is known at run time.
pub type ObjectChange = Change<Object>;

/// A running watch. Dropping it closes the stream.
#[derive(Debug)]
pub struct Watch<T> {
    events: ResponseStream<WatchEvent>,
    convert: fn(Object, &Operation) -> Result<T, ClientError>,
}

impl<T> Watch<T> {
    /// The next event; `None` when the server has closed the stream. Cancel safe: no event is lost if the caller stops
    /// waiting.
    ///
    /// # Errors
    /// `Expired` when the datastore has compacted the revision. Any other error means that the stream broke.
    pub async fn next(&mut self) -> Result<Option<Change<T>>, ClientError> {
        self.events.next().await?.map(|event| self.change(event)).transpose()
    }

    fn change(&self, event: WatchEvent) -> Result<Change<T>, ClientError> {
        let operation = &self.events.operation;
        let wrong = |message: &str| ClientError::Answer { operation: operation.clone(), message: message.into() };
        let kind = watch_event::Type::try_from(event.r#type).unwrap_or(watch_event::Type::Unknown);
        if kind == watch_event::Type::Bookmark {
            return Ok(Change { kind: ChangeKind::Bookmark, revision: event.revision });
        }

        let object = event.object.ok_or_else(|| wrong("an event without object"))?;
        let object = (self.convert)(object, operation)?;
        let kind = match kind {
            watch_event::Type::Added => ChangeKind::Added(object),
            watch_event::Type::Modified => ChangeKind::Modified(object),
            watch_event::Type::Deleted => ChangeKind::Deleted(object),
            watch_event::Type::Unknown | watch_event::Type::Bookmark => return Err(wrong("an event of unknown type")),
        };
        Ok(Change { kind, revision: event.revision })
    }
}

/// The request that watches the objects of a query from revision 0.
pub(crate) fn request(kind: Kind, query: &Query) -> WatchRequest {
    WatchRequest {
        kind: kind.name().to_owned(),
        namespace: query.namespace.clone(),
        label_selector: query.labels.clone(),
        field_selector: query.fields.clone(),
        ..WatchRequest::default()
    }
}

impl Client {
    /// Watches objects. The watch begins with the changes after `revision`. With 0, it first returns all existing
    /// objects as `Added`, and a `Bookmark`.
    ///
    /// # Errors
    /// `Expired` when the datastore has compacted the revision, `Invalid` for a bad selector, and the errors common to
    /// all calls.
    pub async fn watch<K: Resource>(&self, query: &Query, revision: i64) -> Result<Watch<K>, ClientError> {
        self.watch_from(WatchRequest { revision, ..request(K::KIND, query) }).await
    }

    /// Like [`Client::watch`], with a request for the kind `K`.
    pub(crate) async fn watch_from<K: Resource>(&self, request: WatchRequest) -> Result<Watch<K>, ClientError> {
        let events = self.open_watch(K::KIND, request).await?;
        Ok(Watch { events, convert: |object, operation| typed(object, || operation.clone()) })
    }

    /// Like [`Client::watch`], for a kind that is known at run time.
    ///
    /// # Errors
    /// As [`Client::watch`].
    pub async fn watch_objects(&self, kind: Kind, query: &Query, revision: i64) -> Result<Watch<Object>, ClientError> {
        let events = self.open_watch(kind, WatchRequest { revision, ..request(kind, query) }).await?;
        Ok(Watch { events, convert: |object, _| Ok(object) })
    }

    fn open_watch(
        &self,
        kind: Kind,
        request: WatchRequest,
    ) -> BoxFuture<'_, Result<ResponseStream<WatchEvent>, ClientError>> {
        Box::pin(async move {
            let operation = Operation::new("watch", kind.plural());
            let call = |channel| async { objects_client(channel).watch(request.clone()).await };
            let stream = self.call(operation.clone(), Retry::Always, call).await?;
            Ok(ResponseStream { stream, operation })
        })
    }
}
