//! The registry reads objects from the datastore, and commits writes with compare-and-swap. It validates nothing:
//! [`crate::chain`] does that, and only observed state, such as a node's status report, comes here directly.
//!
//! The caller passes a function that inspects the current state of an object and returns an [`UpdateDecision`].
//! [`commit`] writes the result. The same transaction updates the affected *resource ledger*, the record of a node's
//! allocatable and used resources. If the object has changed meanwhile, the function is called again.
//!
//! The first attempt uses the cache, which may lag. So if it returns an error or [`UpdateDecision::Keep`], the function
//! is called again with the state in the datastore. Routine pod status reports take a fast path (`report`).

pub mod addresses;
mod commit;
pub mod delete;
mod evict;
mod list;
mod lost_nodes;
mod namespace;
mod report;
mod resize;
mod storage_index;
mod write_batcher;

pub(crate) use commit::{OBJECT_LIMIT_BYTES, set_resource_version};
pub use commit::{decode_ledger, encode};
pub(crate) use evict::{EVICTION_MESSAGE, EVICTION_REASON};
pub use lost_nodes::returns_after_eviction;
pub use report::RoutineReport;
pub use storage_index::concerns_storage;

use std::sync::Arc;

use bytes::Bytes;
use minipod_apiserver_cache::{
    Cache,
    entry::{self, CachedObject},
};
use minipod_apiserver_storage::{
    CommitOutcome, Storage, StoreError, StoreTransaction, error::ApiError, keys, ledger::writers::WriteLocks,
    space::SpaceMonitor,
};
use minipod_component_base::metrics::Registry as Metrics;
use minipod_proto::{
    Kind,
    v1::{GetRequest, Object, Time},
};

use crate::{
    admission::levels::{GATED_FEATURES, GatedFeature},
    settings::SettingsSlot,
};

/// Maximum number of attempts for a write while others change the same object.
pub const MAX_WRITE_ATTEMPTS: u32 = 32;

/// What to do with a stored object.
#[derive(Debug)]
pub enum UpdateDecision {
    /// The object stays as it is.
    Keep,
    /// Replaces the object with this one.
    Put(Box<Object>),
    /// The object is removed.
    Delete,
}

impl UpdateDecision {
    /// Replaces the object with this one.
    pub fn put(object: impl Into<Object>) -> UpdateDecision {
        UpdateDecision::Put(Box::new(object.into()))
    }
}

/// The result of a write.
#[derive(Debug)]
pub struct WriteResult {
    /// The object in its current state, or in its last state if it was removed.
    pub object: Object,
    /// The revision of that state.
    pub revision: i64,
    /// Whether the object was removed from the datastore.
    pub gone: bool,
}

/// A newly created object, in the encoded form in which it was written.
#[derive(Debug)]
pub struct CreatedObject {
    /// The kind of the object.
    pub kind: Kind,
    /// `namespace/name` or `name`.
    pub key: String,
    /// The object's `metadata.uid`.
    pub uid: String,
    /// The encoded inner message (such as a Pod, without the `Object` around it), without resourceVersion.
    value: Vec<u8>,
    /// The revision of the write; 0 for a dry run.
    revision: i64,
}

impl CreatedObject {
    /// An object that was written at this revision; 0 for a dry run.
    pub fn new(kind: Kind, key: String, object: &Object, revision: i64) -> Result<CreatedObject, ApiError> {
        let value = encode(kind, &key, object)?;
        Ok(CreatedObject { kind, key, uid: object.meta().uid.clone(), value, revision })
    }

    /// The encoded inner message as clients see it, with its resourceVersion.
    pub fn inner(self) -> Bytes {
        if self.revision == 0 { self.value.into() } else { entry::with_revision(&self.value, self.revision) }
    }

    /// The object's resourceVersion; empty for a dry run.
    pub fn resource_version(&self) -> String {
        if self.revision == 0 { String::new() } else { self.revision.to_string() }
    }

    /// Decodes the object.
    pub fn object(&self) -> Result<Object, ApiError> {
        let CreatedObject { kind, key, value, revision, .. } = self;
        let mut object = Object::decode_inner(*kind, value).map_err(|source| ApiError::Corrupt {
            kind: kind.name(),
            key: key.clone(),
            source,
        })?;

        if *revision != 0 {
            commit::set_resource_version(&mut object, *revision);
        }
        Ok(object)
    }
}

/// The registry. All services share it.
pub struct Registry {
    /// The datastore.
    pub storage: Storage,
    /// The cache of the datastore's objects.
    pub cache: Arc<Cache>,
    /// Serializes the writers of one ledger, quota or contended object.
    pub write_locks: WriteLocks,
    /// How full the datastore is.
    pub space: Arc<SpaceMonitor>,
    storage_index: storage_index::FollowedIndex,
    /// Batches writes into transactions.
    write_batcher: Arc<write_batcher::WriteBatcher>,
    /// The cluster's settings.
    pub settings: SettingsSlot,
    /// What may be stored only from some cluster level on.
    pub gated_features: &'static [GatedFeature],
    conflicts: Arc<minipod_component_base::metrics::Counter>,
}

impl Registry {
    /// A registry over a datastore and its cache.
    pub fn new(storage: Storage, cache: Arc<Cache>, metrics: &Metrics) -> Registry {
        let help = "Writes repeated because the object had changed.";
        Registry {
            storage_index: storage_index::FollowedIndex::new(&cache),
            conflicts: metrics.counter("minipod_write_conflicts_total", &[], help),
            write_batcher: write_batcher::WriteBatcher::new(storage.clone(), metrics),
            space: Arc::clone(&storage.space),
            storage,
            cache,
            write_locks: WriteLocks::default(),
            settings: SettingsSlot::default(),
            gated_features: GATED_FEATURES,
        }
    }

    /// The wall clock.
    pub fn now(&self) -> Time {
        minipod_clock::now().into()
    }

    /// Writes `part` in one transaction together with other pending writes. Each part succeeds or fails independently
    /// of the others.
    pub async fn write_batched(&self, part: StoreTransaction) -> Result<CommitOutcome, StoreError> {
        self.write_batcher.txn(part).await
    }

    /// Reads an object from the datastore. The read is linearizable: it sees every write that was acknowledged before
    /// it.
    ///
    /// # Errors
    /// When the object does not exist, or the datastore cannot be read.
    pub async fn get(&self, request: GetRequest) -> Result<Object, ApiError> {
        let kind = keys::kind(&request.kind)?;
        let key = keys::object_key(kind, &request.namespace, &request.name)?;
        self.get_by_key(kind, &key).await
    }

    /// Same as [`Registry::get`], with the key already built.
    pub async fn get_by_key(&self, kind: Kind, key: &str) -> Result<Object, ApiError> {
        match self.read(kind, key).await? {
            Some(entry) => Ok(entry.object.into_object()),
            None => Err(ApiError::NotFound { kind, key: key.to_owned() }),
        }
    }

    /// Waits until the cache has everything that was written before the call.
    pub async fn catch_up(&self) -> Result<(), ApiError> {
        self.cache.wait_for_revision(self.storage.revision().await?).await
    }

    /// An object from the cache, or else from the datastore: another API server may have created it a moment ago.
    pub(crate) async fn cached_or_stored(&self, kind: Kind, key: &str) -> Result<Option<Arc<CachedObject>>, ApiError> {
        match self.cache.get(kind, key) {
            None => Ok(Box::pin(self.read(kind, key)).await?.map(Arc::new)),
            cached => Ok(cached),
        }
    }

    /// Reads an object from the datastore.
    pub async fn read(&self, kind: Kind, key: &str) -> Result<Option<CachedObject>, ApiError> {
        let (item, _) = self.storage.get(keys::object(kind, key)).await?;
        item.map(|item| CachedObject::decode(kind, key, &item.value, item.revision)).transpose()
    }
}

/// Checks the uid and resourceVersion of a request. Empty ones are not compared.
///
/// # Errors
/// When one of them is different from the object's.
pub(crate) fn check_preconditions(object: &Object, uid: &str, revision: &str) -> Result<(), ApiError> {
    let meta = object.meta();
    let kind = object.kind_of().unwrap_or(Kind::Pod);

    if !uid.is_empty() && uid != meta.uid {
        return Err(ApiError::Precondition(format!(
            "metadata.uid: {kind} {} has the uid {}, not {uid}: it is another object of the same name",
            object.key(),
            meta.uid
        )));
    }

    if !revision.is_empty() && revision != meta.resource_version {
        let detail = format!("it is at revision {}, not {revision}", meta.resource_version);
        return Err(ApiError::Stale { kind, key: object.key(), detail });
    }
    Ok(())
}
