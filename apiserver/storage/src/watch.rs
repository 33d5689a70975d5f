//! Watches the datastore: a stream of all changes in revision order, from which the API server updates its watch cache.

use bytes::Bytes;
use etcd_client::{ConnectOptions, Error, EventType, WatchOptions, WatchStream};
use minipod_apiserver_pki::keyring::SharedKeyring;
use minipod_store::{etcdapi::feed::Feed, mvcc::Version, replica::run::Replica, wire::Range};
use tonic::Status;

use crate::{
    Item, PAGE_ITEMS, REQUEST_TIMEOUT, Storage, StoreError,
    endpoints::{Endpoints, Request, timeout_error},
    is_locked, prefix_end,
    store_error::read_error,
};

/// A change to a key, as reported by the datastore's watch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RawEvent {
    /// The full key.
    pub key: Vec<u8>,
    /// The new value; `None` if the key was deleted. It shares its memory with the embedded datastore, unless it was
    /// decrypted.
    pub value: Option<Bytes>,
    /// The revision of the change.
    pub revision: i64,
}

impl From<Item> for RawEvent {
    fn from(Item { key, value, revision }: Item) -> RawEvent {
        RawEvent { key, value: Some(value.into()), revision }
    }
}

impl RawEvent {
    fn of_etcd(event: &etcd_client::Event) -> Option<RawEvent> {
        let kv = event.kv()?;
        let value = (event.event_type() == EventType::Put).then(|| Bytes::copy_from_slice(kv.value()));
        Some(RawEvent { key: kv.key().to_vec(), value, revision: kv.mod_revision() })
    }

    fn of_embedded(version: &Version) -> RawEvent {
        RawEvent { key: version.key().to_vec(), value: version.shared_value(), revision: version.at.main }
    }

    /// Decrypts a Secret, if this server has its key.
    fn decrypt(&mut self, keys: &SharedKeyring) {
        if let Some(value) = &mut self.value
            && is_locked(&self.key, value)
            && let Some(plain) = keys.borrow().decrypt(&self.key, value)
        {
            *value = plain.into();
        }
    }
}

/// Changes that arrive together.
#[derive(Debug)]
pub struct EventBatch {
    /// The events, in revision order.
    pub events: Vec<RawEvent>,
    /// With this batch, the watch has delivered all changes up to this revision.
    pub revision: i64,
}

/// A running watch.
pub struct StoreWatch {
    source: Source,
    keys: SharedKeyring,
}

enum Source {
    Embedded(Feed<Replica>),
    Etcd(Box<EtcdWatch>),
}

/// A watch through the etcd client.
struct EtcdWatch {
    stream: WatchStream,
    /// The first revision that the caller wants. The watch begins before it.
    from: i64,
    endpoints: Endpoints,
    /// The index of the endpoint that serves the watch.
    index: usize,
}

/// Client options for watches: a watch fails when its member has no leader. Otherwise a member that has lost quorum
/// would send nothing, as if nothing had changed. Clients for reads and writes omit this option, so that they wait
/// through an election.
pub fn watch_client_options() -> ConnectOptions {
    ConnectOptions::new().with_require_leader(true)
}

impl Storage {
    /// Reads the last change of each key under a prefix as of `revision`, and passes them to `on_page` in key order. A
    /// watch from the next revision continues them.
    ///
    /// # Errors
    /// When the datastore cannot be read, or the revision has been compacted.
    pub async fn list_for_watch(
        &self,
        prefix: &str,
        revision: i64,
        mut on_page: impl FnMut(Vec<RawEvent>),
    ) -> Result<(), StoreError> {
        let Some(embedded) = &self.embedded else {
            self.each_page(prefix, revision, |items| on_page(items.into_iter().map(RawEvent::from).collect())).await?;
            return Ok(());
        };

        let end = prefix_end(prefix);
        let range = Range { key: prefix.as_bytes(), range_end: &end, revision, ..Range::default() };
        let found = tokio::time::timeout(REQUEST_TIMEOUT, embedded.range(&range))
            .await
            .map_err(|_| timeout_error("list", Request::Read))?
            .map_err(|status| embedded_error("list", status))?;

        for versions in found.versions.chunks(PAGE_ITEMS.into()) {
            let mut page: Vec<_> = versions.iter().map(RawEvent::of_embedded).collect();
            page.iter_mut().for_each(|event| event.decrypt(&self.keys));
            on_page(page);
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    /// Watches all datastore changes, starting at this revision.
    ///
    /// # Errors
    /// When the datastore cannot be reached. If a compaction has removed changes, this function or the first
    /// [`StoreWatch::next`] reports that.
    pub async fn watch_from(&self, from: i64) -> Result<StoreWatch, StoreError> {
        let source = match &self.embedded {
            Some(embedded) => Source::Embedded(embedded.feed(from).map_err(|status| embedded_error("watch", status))?),
            None => Source::Etcd(Box::new(self.watch_etcd(from).await?)),
        };
        Ok(StoreWatch { source, keys: self.keys.clone() })
    }

    async fn watch_etcd(&self, from: i64) -> Result<EtcdWatch, StoreError> {
        // etcd 3.4.23 accepts a watch from the revision of its last compaction, but omits the deletions of that
        // revision. It rejects a watch that begins one revision earlier, so the caller learns of the gap.
        let start = if from > 1 { from - 1 } else { from };

        // The watch covers all keys, not only minipod's. So the revisions of its events and progress notifications
        // track the datastore's revision, even if another client writes to the datastore.
        let options = WatchOptions::new().with_all_keys().with_start_revision(start).with_progress_notify();
        let watch = self.endpoints.watch(|mut watch| {
            let options = options.clone();
            async move { watch.watch(Vec::new(), Some(options)).await }
        });
        let (stream, index) = watch.await?;
        Ok(EtcdWatch { stream, from, endpoints: self.endpoints.clone(), index })
    }
}

fn embedded_error(operation: &'static str, status: Status) -> StoreError {
    read_error(operation, &Error::GRpcStatus(status))
}

impl StoreWatch {
    /// The next changes.
    ///
    /// # Errors
    /// [`StoreError::Compacted`] if the first revision has been compacted. After any other error the watch is broken,
    /// and the caller must open a new one after the last revision that it received.
    pub async fn next(&mut self) -> Result<EventBatch, StoreError> {
        let mut batch = match &mut self.source {
            Source::Embedded(feed) => {
                let batch = feed.next().await.map_err(|error| embedded_error("watch", error.into()))?;
                let events = batch.versions.iter().map(RawEvent::of_embedded).collect();
                EventBatch { events, revision: batch.revision }
            }
            Source::Etcd(watch) => watch.next().await?,
        };

        batch.events.iter_mut().for_each(|event| event.decrypt(&self.keys));
        Ok(batch)
    }
}

impl EtcdWatch {
    async fn next(&mut self) -> Result<EventBatch, StoreError> {
        let next = self.batch().await;
        if matches!(next, Err(StoreError::Unavailable { .. })) {
            // This member may have lost its leader while another member still has one.
            self.endpoints.switch_from(self.index);
        }
        next
    }

    async fn batch(&mut self) -> Result<EventBatch, StoreError> {
        loop {
            let response = self.stream.message().await.map_err(|error| read_error("watch", &error))?;
            let Some(response) = response else {
                return Err(StoreError::Unavailable { operation: "watch", detail: "the stream has ended".into() });
            };

            if response.compact_revision() > 0 {
                return Err(StoreError::Compacted { operation: "watch" });
            }
            if response.canceled() {
                let detail = format!("the watch was cancelled: {}", response.cancel_reason());
                return Err(StoreError::Unavailable { operation: "watch", detail });
            }
            if response.created() {
                continue;
            }

            let revision = response.header().map_or(0, |header| header.revision());
            let events = response.events().iter().filter_map(RawEvent::of_etcd);
            let events: Vec<RawEvent> = events.filter(|event| event.revision >= self.from).collect();
            if events.is_empty() && !response.events().is_empty() {
                continue;
            }

            // The header has the datastore's revision. But if the watch is behind, the datastore has sent only the
            // changes up to the last event.
            let sent = events.last().map_or(revision, |event| event.revision);
            return Ok(EventBatch { events, revision: sent });
        }
    }
}
