//! Creates, changes and deletes objects: sets defaults, validates, and writes an object only if it has not changed
//! meanwhile (compare-and-swap).
//!
//! The caller passes a function that looks at the current state of an object and decides what happens to it
//! ([`Verdict`]). [`commit`] writes the result. The same transaction updates the affected *ledger*, the record of a
//! node's allocatable and used resources. If the object has changed meanwhile, the function decides again. The first
//! attempt uses the state in the cache, which may lag. So if that attempt returns an error or [`Verdict::Keep`], the
//! function decides again with the state in the store. The usual status report of a node takes a shorter way
//! (`report`).

mod accounts;
pub mod addresses;
pub mod admission;
mod commit;
pub mod delete;
mod documents;
mod evict;
mod exposure;
mod lost;
pub mod namespace;
pub mod owners;
mod pod_security;
mod quotas;
mod report;
mod resize;
mod update;
mod write_batcher;

pub use commit::{decode_ledger, encode};
pub use lost::successor;
pub use report::UsualReport;
pub use update::{check_stated, target};

use std::sync::Arc;

use bytes::Bytes;
use minipod_apiserver_cache::{
    Cache,
    entry::{self, Entry},
};
use minipod_apiserver_storage::{
    Guard, Outcome, Part, Storage, StoreError, error::ApiError, keys, ledger::writers::Writers, space::Space,
};
use minipod_component_base::{metrics::Registry as Metrics, trace::Span};
use minipod_proto::{
    Kind,
    v1::{CreateRequest, GetRequest, Object, Time},
};

use crate::settings::SettingsSlot;

/// Maximum number of attempts for a write while others change the same object.
pub const ATTEMPTS: u32 = 32;

/// Maximum number of names that are tried for one generateName.
pub(crate) const NAME_ATTEMPTS: u32 = 8;

/// Decides whether the caller may make this change. Gets the stored object, if there is one, and the new one.
pub type MayWrite<'a> = &'a (dyn Fn(Option<&Object>, &Object) -> Result<(), ApiError> + Send + Sync);

/// Allows every change.
pub const ANY_WRITE: MayWrite<'static> = &|_, _| Ok(());

/// The decision on an object.
#[derive(Debug)]
pub enum Verdict {
    /// The object stays as it is.
    Keep,
    /// Replaces the object with this one.
    Put(Box<Object>),
    /// The object is removed.
    Remove,
}

impl Verdict {
    /// Replaces the object with this one.
    pub fn put(object: impl Into<Object>) -> Verdict {
        Verdict::Put(Box::new(object.into()))
    }
}

/// The part of an object that a request changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Changed {
    /// Everything except the status.
    Spec,
    /// The status.
    Status,
    /// The debug containers of a pod (`ephemeralContainers`).
    DebugContainers,
}

impl Changed {
    /// The part that a request for this subresource changes.
    #[must_use]
    pub fn by(subresource: &str) -> Changed {
        match subresource {
            "status" | "approval" => Changed::Status,
            "ephemeralcontainers" => Changed::DebugContainers,
            _ => Changed::Spec,
        }
    }

    /// The subresource for this part.
    #[must_use]
    pub fn subresource(self) -> &'static str {
        match self {
            Changed::Spec => "",
            Changed::Status => "status",
            Changed::DebugContainers => "ephemeralcontainers",
        }
    }
}

/// The result of a write.
#[derive(Debug)]
pub struct Written {
    /// The object in its current state, or in its last state if it was removed.
    pub object: Object,
    /// The revision of that state.
    pub revision: i64,
    /// Whether the object was removed from the store.
    pub gone: bool,
}

/// An object in the form in which it was written.
#[derive(Debug)]
pub struct Stored {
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

impl Stored {
    /// A pod that was written at this revision; 0 for a dry run.
    pub fn pod(key: String, uid: String, value: Vec<u8>, revision: i64) -> Stored {
        Stored { kind: Kind::Pod, key, uid, value, revision }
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
        let Stored { kind, key, value, revision, .. } = self;
        let decoded = Object::decode_inner(*kind, value);
        let mut object = decoded.map_err(|source| ApiError::Corrupt { kind: kind.name(), key: key.clone(), source })?;
        if *revision != 0 {
            commit::stamp(&mut object, *revision);
        }
        Ok(object)
    }
}

/// The registry. All services share it.
pub struct Registry {
    /// The store.
    pub storage: Storage,
    /// The cache of the store's objects.
    pub cache: Arc<Cache>,
    /// The locks for writes of ledgers.
    pub writers: Writers,
    /// How full the store is.
    pub space: Arc<Space>,
    /// Joins writes into transactions.
    write_batcher: Arc<write_batcher::WriteBatcher>,
    /// The wall clock, for times that users read.
    clock: fn() -> Time,
    /// The cluster's settings.
    pub settings: SettingsSlot,
    conflicts: Arc<minipod_component_base::metrics::Counter>,
}

impl Registry {
    /// A registry over a store and its cache.
    pub fn new(storage: Storage, cache: Arc<Cache>, metrics: &Metrics) -> Registry {
        let conflicts =
            metrics.counter("minipod_write_conflicts_total", &[], "Writes repeated because the object had changed.");
        let clock = || Time::from(std::time::SystemTime::now());
        let write_batcher = write_batcher::WriteBatcher::new(storage.clone(), metrics);
        let (writers, space) = (Writers::default(), Arc::default());
        let settings = SettingsSlot::default();
        Registry { storage, cache, writers, space, write_batcher, clock, settings, conflicts }
    }

    /// The wall clock.
    pub fn now(&self) -> Time {
        (self.clock)()
    }

    /// Writes `part` in one transaction together with other pending writes. Each part succeeds or fails independently
    /// of the others.
    pub async fn write_batched(&self, part: Part) -> Result<Outcome, StoreError> {
        self.write_batcher.txn(part).await
    }

    /// Creates an object.
    ///
    /// # Errors
    /// When the object is invalid, its name is taken, its namespace does not exist, or the store has no space for new
    /// objects.
    pub async fn create(&self, request: CreateRequest) -> Result<Object, ApiError> {
        self.create_stored(request).await?.object()
    }

    /// As [`Registry::create`], but the result is not decoded.
    ///
    /// # Errors
    /// As [`Registry::create`].
    pub async fn create_stored(&self, request: CreateRequest) -> Result<Stored, ApiError> {
        // A full store refuses a dry run too, because a dry run must give the result of the real request.
        self.space.admit()?;
        self.create_named(request, None).await
    }

    /// Creates an object only if the key of `guard` is unchanged, and otherwise returns [`ApiError::Stale`]. Use it
    /// only for kinds without a namespace, because `guard` replaces the check of the namespace.
    pub async fn create_while(&self, request: CreateRequest, guard: Option<Guard>) -> Result<Object, ApiError> {
        self.create_named(request, guard).await?.object()
    }

    async fn create_named(&self, request: CreateRequest, guard: Option<Guard>) -> Result<Stored, ApiError> {
        let given = request.object.ok_or_else(|| ApiError::Invalid("object: missing".into()))?;
        let generated = given.meta().name.is_empty() && !given.meta().generate_name.is_empty();
        if !generated {
            return self.create_once(given, request.dry_run, guard).await;
        }
        for _ in 0..NAME_ATTEMPTS {
            match self.create_once(given.clone(), request.dry_run, guard.clone()).await {
                Err(ApiError::Exists { .. }) => {}
                done => return done,
            }
        }
        let prefix = &given.meta().generate_name;
        Err(ApiError::Unavailable(format!(
            "metadata.generateName: {NAME_ATTEMPTS} names that begin with {prefix:?} were taken; try again"
        )))
    }

    /// Applies the defaults to an object, validates it and writes it. With `generateName`, each call generates a new
    /// name.
    async fn create_once(&self, object: Object, dry_run: bool, guard: Option<Guard>) -> Result<Stored, ApiError> {
        let (kind, key, object) = self.admitted(object).await?;
        if dry_run {
            self.namespace_guard(kind, &key).await?;
            let (uid, value) = (object.meta().uid.clone(), object.encode_inner());
            return Ok(Stored { kind, key, uid, value, revision: 0 });
        }
        if kind == Kind::Service {
            return Box::pin(self.insert_service(key, object)).await;
        }
        let span = Span::child("commit", &object.meta().traceparent);
        self.insert(kind, &key, object, guard).await.inspect_err(|error| span.fail(error))
    }

    /// Prepares and validates an object for its creation, and returns it with its kind and key.
    ///
    /// # Errors
    /// When the object is invalid.
    pub(crate) async fn admitted(&self, mut object: Object) -> Result<(Kind, String, Object), ApiError> {
        self.apply_limit_ranges(&mut object)?;
        let kind = admission::prepare(&mut object, self.now())?;
        if kind == Kind::Pod && admission::resolve_priority(&mut object, &self.cache).is_err() {
            // Another API server may have created the priority class a moment ago.
            self.catch_up().await?;
            admission::resolve_priority(&mut object, &self.cache)?;
        }
        admission::validate(&object)?;
        // Validation has checked the names.
        let key = object.key();
        self.check_exposure(None, &object)?;
        self.resolve_account(&mut object).await?;
        self.check_pod_security(&object).await?;
        Ok((kind, key, object))
    }

    /// Reads an object from the store. The read is linearizable: it sees every write that was acknowledged before it.
    ///
    /// # Errors
    /// When the object does not exist, or the store cannot be read.
    pub async fn get(&self, request: GetRequest) -> Result<Object, ApiError> {
        let kind = keys::kind(&request.kind)?;
        self.get_by_key(kind, &keys::object_key(kind, &request.namespace, &request.name)?).await
    }

    /// As [`Registry::get`], with the key already built.
    pub async fn get_by_key(&self, kind: Kind, key: &str) -> Result<Object, ApiError> {
        let entry = self.read(kind, key).await?;
        entry.map(|entry| entry.object.into_object()).ok_or_else(|| ApiError::NotFound { kind, key: key.to_owned() })
    }

    /// Waits until the cache has all that was written before the call.
    pub async fn catch_up(&self) -> Result<(), ApiError> {
        self.cache.reach(self.storage.revision().await?).await
    }

    /// Reads an object from the store.
    pub async fn read(&self, kind: Kind, key: &str) -> Result<Option<Entry>, ApiError> {
        let (item, _) = self.storage.get(keys::object(kind, key)).await?;
        item.map(|item| Entry::decode(kind, key, &item.value, item.revision)).transpose()
    }
}

/// Merges a node's report into the status of a pod. It works like [`merge_status`], but takes only those conditions
/// that the node owns. The node's copies of the other conditions, such as readiness gates, may be outdated.
pub fn merge_report(
    pod: &minipod_proto::v1::Pod,
    mut reported: minipod_proto::v1::PodStatus,
) -> minipod_proto::v1::PodStatus {
    reported.conditions = minipod_proto::conditions::after_report(&pod.status().conditions, reported.conditions);
    merge_status(pod, reported)
}

/// Merges a new status into the status of a pod. A terminal phase never changes, and values that only the API server
/// knows are kept.
pub fn merge_status(
    pod: &minipod_proto::v1::Pod,
    mut reported: minipod_proto::v1::PodStatus,
) -> minipod_proto::v1::PodStatus {
    let old = pod.status();
    let phase = minipod_proto::Phase::from(reported.phase.as_str());
    if pod.is_terminal() && phase != pod.phase() {
        reported.phase.clone_from(&old.phase);
        reported.reason.clone_from(&old.reason);
        reported.message.clone_from(&old.message);
    }
    if reported.phase.is_empty() {
        reported.phase.clone_from(&old.phase);
    }
    if reported.qos_class.is_empty() {
        reported.qos_class.clone_from(&old.qos_class);
    }
    // Only the API server knows that a pod is bound, and that somebody has chosen to end it. A status without these
    // conditions does not remove them.
    for kind in [minipod_proto::disruption::DISRUPTION_TARGET, "PodScheduled"] {
        if let Some(ours) = pod.condition(kind)
            && !reported.conditions.iter().any(|condition| condition.r#type == kind)
        {
            reported.conditions.insert(0, ours.clone());
        }
    }
    // No status update may change the condition that says whether the pod can move to another node. It is set when the
    // pod is created, and the node's agent relies on it.
    let movable = minipod_proto::node_loss::MOVABLE;
    reported.conditions.retain(|condition| condition.r#type != movable);
    reported.conditions.extend(pod.condition(movable).cloned());
    minipod_proto::resize::keep_decision(pod, &mut reported);
    reported
}
