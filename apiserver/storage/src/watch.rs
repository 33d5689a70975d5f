//! Watches the datastore: a stream of all changes in revision order, from which the API server updates its watch cache.

use etcd_client::{ConnectOptions, EventType, WatchOptions, WatchStream};
use minipod_apiserver_pki::keyring::SharedKeyring;

use crate::{Storage, StoreError, encryption::decrypt, endpoints::Endpoints, store_error::read_error};

/// A change to a key, as reported by the datastore's watch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RawEvent {
    /// The full key.
    pub key: Vec<u8>,
    /// The new value; `None` if the key was deleted.
    pub value: Option<Vec<u8>>,
    /// The revision of the change.
    pub revision: i64,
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
    stream: WatchStream,
    /// The first revision that the caller wants. The watch begins before it.
    from: i64,
    endpoints: Endpoints,
    /// The index of the endpoint that serves the watch.
    index: usize,
    keys: SharedKeyring,
}

/// Client options for watches: a watch fails when its member has no leader. Otherwise a member that has lost quorum
/// would send nothing, as if nothing had changed. Clients for reads and writes omit this option, so that they wait
/// through an election.
pub fn watch_client_options() -> ConnectOptions {
    ConnectOptions::new().with_require_leader(true)
}

impl Storage {
    /// Watches all datastore changes, starting at this revision.
    ///
    /// # Errors
    /// When the datastore cannot be reached. If it has been compacted up to or beyond this revision, the first
    /// [`StoreWatch::next`] reports that.
    pub async fn watch_from(&self, from: i64) -> Result<StoreWatch, StoreError> {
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
        Ok(StoreWatch { stream, from, endpoints: self.endpoints.clone(), index, keys: self.keys.clone() })
    }
}

impl StoreWatch {
    /// The next changes.
    ///
    /// # Errors
    /// [`StoreError::Compacted`] if the first revision has been compacted. After any other error the watch is broken,
    /// and the caller must open a new one after the last revision that it received.
    pub async fn next(&mut self) -> Result<EventBatch, StoreError> {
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
            let events = response.events().iter().filter_map(|event| raw_event(event, &self.keys));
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

fn raw_event(event: &etcd_client::Event, keys: &SharedKeyring) -> Option<RawEvent> {
    let kv = event.kv()?;
    let mut value = (event.event_type() == EventType::Put).then(|| kv.value().to_vec());
    if let Some(value) = &mut value {
        decrypt(keys, kv.key(), value);
    }
    Some(RawEvent { key: kv.key().to_vec(), value, revision: kv.mod_revision() })
}
