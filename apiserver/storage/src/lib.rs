//! The API server's storage layer. All reads, writes and watches of the datastore go through [`Storage`]. It uses an
//! etcd client for both an external etcd and the embedded datastore, minipod's in-process etcd replacement. With the
//! latter, transactions, single-key reads and the watch cache's list and watch bypass the client ([`embedded`]).
//!
//! A transaction consists of guards and writes. A [`Guard`] is an etcd compare: it requires that a key has not changed
//! since a revision. The writes are applied atomically if all guards hold.
//!
//! | module | purpose |
//! |---|---|
//! | `transaction`, `watch` | transactions, and the stream of changes |
//! | `keys` | the key layout |
//! | `ledger` | each node's allocatable and used resources |
//! | `encryption` | encryption of Secrets at rest |
//! | `endpoints`, `etcd_access` | connections, failover, TLS and authentication |
//! | `cluster` | the cluster id, which detects a replaced datastore |
//! | `level` | the cluster's level; refuses writes if this release does not support it |
//! | `timelines` | identifies the history, which detects a datastore that has gone back in time |
//! | `space` | rejects new objects when the quota is nearly used up |
//! | `error`, `store_error` | API errors and datastore errors |
//! | `injected_bugs` | deliberate bugs that the chaos tests must detect |
#![forbid(unsafe_code)]

mod cluster;
mod embedded;
mod encryption;
mod endpoints;
pub mod error;
mod etcd_access;
pub mod growth;
pub mod injected_bugs;
pub mod keys;
pub mod ledger;
pub mod level;
pub mod space;
mod store_error;
pub mod timelines;
mod transaction;
mod watch;

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use etcd_client::{Client, CompactionOptions, Error, GetOptions, Txn, TxnOp, TxnOpResponse, TxnResponse};
use minipod_apiserver_pki::keyring::SharedKeyring;
use minipod_store::direct::Transactor;

pub use encryption::{ENCRYPTION, Encryption, SECRETS, is_locked};
use endpoints::{Endpoints, Request, timeout_error};
pub use etcd_access::EtcdAccess;
use store_error::read_error;
pub use store_error::{ADVICE, ETCD_ADVICE, StoreError};
pub use transaction::{CommitOutcome, Guard, KeyWrite, StoreTransaction};
pub use watch::{EventBatch, RawEvent, StoreWatch, watch_client_options};

/// The prefix of all of minipod's keys.
pub const PREFIX: &str = "/minipod/";

/// Maximum number of comparisons, and of operations, in one transaction: etcd's default for `--max-txn-ops`.
pub const DEFAULT_MAX_OPS: usize = 128;

/// The maximum number of comparisons, and of operations, per transaction in the embedded datastore. It is high enough
/// to bind a scheduler's whole batch of pods in one transaction. That saves work: a transaction costs a log entry, a
/// disk sync and three wake-ups, whether it binds one pod or hundreds.
pub const EMBEDDED_MAX_OPS: usize = 1_024;

/// The timeout for a read or write.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Items per page: large enough to read thousands of pods in a few requests, and small enough for the datastore's
/// response limits.
const PAGE_ITEMS: u16 = 2_000;

/// The maximum datastore response size. It allows for a page of the largest objects, or a burst of watch events.
const RESPONSE_LIMIT_BYTES: usize = 512 * 1024 * 1024;

/// A key with its value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Item {
    /// The full key.
    pub key: Vec<u8>,
    /// The value.
    pub value: Vec<u8>,
    /// The revision of the key's last write.
    pub revision: i64,
}

/// One page of a key range.
#[derive(Debug)]
pub struct Page {
    /// The items, in key order.
    pub items: Vec<Item>,
    /// The datastore's revision when the page was read.
    pub revision: i64,
    /// Whether the range has more items after this page.
    pub more: bool,
    /// The number of items in the whole range.
    pub count: i64,
}

/// A connection to the datastore. Clones are cheap and share the connections.
#[derive(Clone)]
pub struct Storage {
    endpoints: Endpoints,
    /// The embedded datastore, if there is one. Transactions and single-key reads go straight to it.
    embedded: Option<Transactor>,
    max_ops: usize,
    /// The id of the cluster that the datastore held at the first call of [`Storage::cluster`].
    cluster: Arc<OnceLock<String>>,
    /// See [`Storage::end_timeline`].
    ending_timeline: Arc<tokio::sync::Mutex<()>>,
    /// The encryption keys for Secrets.
    keys: SharedKeyring,
    /// See [`Storage::with_levels`].
    level_gate: Option<Arc<level::LevelGate>>,
    /// What the last poll of the members has found.
    pub space: Arc<space::SpaceMonitor>,
    early_compaction: Arc<growth::EarlyCompaction>,
}

impl Storage {
    /// Connects to a datastore at `host:port` addresses. Requests fail over to the next address when one is
    /// unreachable. This call does not wait: the connection is opened on the first request.
    ///
    /// # Errors
    /// When an address is invalid.
    pub fn connect(addresses: &[String], access: &EtcdAccess, max_ops: usize) -> Result<Storage, StoreError> {
        Ok(Storage::at(Endpoints::connect(addresses, access)?, max_ops))
    }

    /// Uses existing clients, for a datastore that is not reached over TCP: `client` for reads and writes, and
    /// `watcher` for watches. `watcher` needs the options of [`watch_client_options`].
    pub fn from_clients(client: &Client, watcher: &Client, max_ops: usize) -> Storage {
        Storage::at(Endpoints::of(client, watcher), max_ops)
    }

    fn at(endpoints: Endpoints, max_ops: usize) -> Storage {
        Storage {
            endpoints,
            embedded: None,
            space: Arc::default(),
            early_compaction: Arc::default(),
            max_ops: max_ops.max(2),
            cluster: Arc::default(),
            ending_timeline: Arc::default(),
            keys: SharedKeyring::default(),
            level_gate: None,
        }
    }

    /// Sends transactions straight to the embedded datastore, bypassing the etcd client.
    #[must_use]
    pub fn with_embedded(self, embedded: Transactor) -> Storage {
        Storage { embedded: Some(embedded), ..self }
    }

    /// Maximum number of guards, and of writes, in one transaction.
    pub fn max_ops(&self) -> usize {
        self.max_ops
    }

    /// Reads a key and the datastore's revision. The read is linearizable: it sees every previously completed write.
    ///
    /// # Errors
    /// When the datastore cannot be read.
    pub async fn get(&self, key: impl Into<Vec<u8>>) -> Result<(Option<Item>, i64), StoreError> {
        let (item, revision) = self.read_key("get", key.into()).await?;
        Ok((item.map(|item| self.decrypted(item)), revision))
    }

    async fn read_key(&self, operation: &'static str, key: Vec<u8>) -> Result<(Option<Item>, i64), StoreError> {
        if let Some(embedded) = &self.embedded {
            let read = tokio::time::timeout(REQUEST_TIMEOUT, embedded.txn(&embedded::get(&key)))
                .await
                .map_err(|_| timeout_error(operation, Request::Read))?;
            let (revision, response) = read.map_err(|status| read_error(operation, &Error::GRpcStatus(status)))?;
            return Ok((embedded::items(response).next().flatten(), revision));
        }

        let get = self.endpoints.keys(operation, Request::Read, |mut kv| {
            let key = key.clone();
            async move { kv.get(key, None).await }
        });

        // Boxed, so that the etcd client's large future does not enlarge each read of the embedded datastore.
        let mut response = Box::pin(get).await?;
        let revision = response.header().map_or(0, |header| header.revision());
        Ok((response.take_kvs().into_iter().next().map(item), revision))
    }

    /// Reads several keys, and returns their items in the same order. The reads are linearizable. One request reads up
    /// to [`Storage::max_ops`] keys.
    ///
    /// # Errors
    /// When the datastore cannot be read.
    pub async fn get_many(&self, keys: Vec<Vec<u8>>) -> Result<Vec<Option<Item>>, StoreError> {
        let mut items = Vec::with_capacity(keys.len());
        for chunk in keys.chunks(self.max_ops) {
            let gets: Vec<TxnOp> = chunk.iter().map(|key| TxnOp::get(key.clone(), None)).collect();
            let response = self.send("get", Request::Read, Txn::new().and_then(gets)).await?;
            items.extend(response.op_responses().into_iter().map(|read| Some(self.decrypted(read_item(read)?))));
        }
        Ok(items)
    }

    /// Reads the datastore's revision. The read is linearizable.
    ///
    /// # Errors
    /// When the datastore cannot be read.
    pub async fn revision(&self) -> Result<i64, StoreError> {
        // The key does not exist; only the response's revision is needed.
        let (_, revision) = self.read_key("read the revision", PREFIX.into()).await?;
        Ok(revision)
    }

    /// The modification revision of each key with this prefix.
    ///
    /// # Errors
    /// When the datastore cannot be read.
    pub async fn last_writes(&self, prefix: &'static str) -> Result<Vec<i64>, StoreError> {
        let get = self.endpoints.keys("list", Request::Read, |mut kv| async move {
            kv.get(prefix, Some(GetOptions::new().with_prefix().with_keys_only())).await
        });
        Ok(get.await?.kvs().iter().map(etcd_client::KeyValue::mod_revision).collect())
    }

    /// Reads up to `limit` items of the range `from..end` at `revision` (0: the current revision).
    ///
    /// # Errors
    /// When the datastore cannot be read, or the revision has been compacted.
    pub async fn page(
        &self,
        from: impl Into<Vec<u8>>,
        end: impl Into<Vec<u8>>,
        limit: i64,
        revision: i64,
    ) -> Result<Page, StoreError> {
        let from: Vec<u8> = from.into();
        let options = GetOptions::new().with_range(end).with_limit(limit).with_revision(revision);
        let get = self.endpoints.keys("list", Request::Read, |mut kv| {
            let from = from.clone();
            let options = options.clone();
            async move { kv.get(from, Some(options)).await }
        });
        let mut response = get.await?;

        let read_at = response.header().map_or(0, |header| header.revision());
        let more = response.more();
        let count = response.count();
        let items = response.take_kvs().into_iter().map(|kv| self.decrypted(item(kv))).collect();
        Ok(Page { items, revision: read_at, more, count })
    }

    /// Reads all items under a prefix, page by page, at one revision (0: the current one). Returns that revision too.
    ///
    /// # Errors
    /// When the datastore cannot be read, or the revision has been compacted.
    pub async fn all(&self, prefix: &str, revision: i64) -> Result<(Vec<Item>, i64), StoreError> {
        let mut items = Vec::new();
        let revision = self.each_page(prefix, revision, |page| items.extend(page)).await?;
        Ok((items, revision))
    }

    /// Like [`Storage::all`], but passes each page to `on_page` as soon as it is read.
    ///
    /// # Errors
    /// As [`Storage::all`].
    pub async fn each_page(
        &self,
        prefix: &str,
        revision: i64,
        mut on_page: impl FnMut(Vec<Item>),
    ) -> Result<i64, StoreError> {
        // The datastore counts all remaining keys for every page, so a long range uses larger pages rather than more
        // pages.
        const MAX_PAGES: i64 = 16;

        let end = prefix_end(prefix);
        let mut at = revision;
        let mut from = prefix.as_bytes().to_vec();
        let mut limit = i64::from(PAGE_ITEMS);

        loop {
            let page = self.page(from, end.clone(), limit, at).await?;
            limit = limit.max(page.count / MAX_PAGES);
            if at == 0 {
                at = page.revision;
            }

            let next = if page.more { page.items.last().map(|last| after(&last.key)) } else { None };
            on_page(page.items);
            match next {
                Some(next) => from = next,
                None => return Ok(at),
            }
        }
    }

    /// Compacts the history before a revision. Compacting twice is not an error.
    ///
    /// # Errors
    /// When the datastore cannot be reached.
    pub async fn compact(&self, revision: i64) -> Result<(), StoreError> {
        self.compact_with(revision, CompactionOptions::new()).await
    }

    /// Like [`Storage::compact`], but waits until the member that serves the request has removed the history from its
    /// database.
    ///
    /// # Errors
    /// When the datastore cannot be reached.
    pub async fn compact_now(&self, revision: i64) -> Result<(), StoreError> {
        self.compact_with(revision, CompactionOptions::new().with_physical()).await
    }

    async fn compact_with(&self, revision: i64, options: CompactionOptions) -> Result<(), StoreError> {
        self.require_supported_level().await?;

        let compact = self.endpoints.keys("compact", Request::Read, |mut kv| {
            let options = options.clone();
            async move { kv.compact(revision, Some(options)).await }
        });
        match compact.await {
            Ok(_) | Err(StoreError::Compacted { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    async fn send(&self, operation: &'static str, request: Request, txn: Txn) -> Result<TxnResponse, StoreError> {
        let send = self.endpoints.keys(operation, request, |mut kv| {
            let txn = txn.clone();
            async move { kv.txn(txn).await }
        });
        send.await
    }
}

/// The item that a read inside a transaction found.
fn read_item(response: TxnOpResponse) -> Option<Item> {
    match response {
        TxnOpResponse::Get(mut get) => get.take_kvs().into_iter().next().map(item),
        _ => None,
    }
}

fn item(kv: etcd_client::KeyValue) -> Item {
    let revision = kv.mod_revision();
    let (key, value) = kv.into_key_value();
    Item { key, value, revision }
}

/// The smallest key that is larger than every key with the prefix.
pub fn prefix_end(prefix: &str) -> Vec<u8> {
    let mut end = prefix.as_bytes().to_vec();
    while let Some(last) = end.pop() {
        if last < u8::MAX {
            end.push(last + 1);
            return end;
        }
    }
    vec![0]
}

/// The smallest key that is larger than `key`.
pub fn after(key: &[u8]) -> Vec<u8> {
    let mut next = key.to_vec();
    next.push(0);
    next
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ends_of_ranges() {
        assert_eq!(prefix_end("/a/"), b"/a0");
        assert_eq!(after(b"/a"), b"/a\0");
        assert_eq!(prefix_end("\u{7f}"), [0x80]);
    }
}
