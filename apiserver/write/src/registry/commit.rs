//! Creates, changes and deletes one object in the datastore.
//!
//! Each write is a transaction with *guards*: it fails if a guarded key has changed since it was read, and is then
//! tried again with the new state. A node's *ledger* is the datastore's record of its allocatable and used resources.
//! If a write of a pod or node affects a ledger, the same transaction updates the ledger.

use std::{borrow::Cow, sync::Arc, time::Duration};

use minipod_apiserver_cache::{DecodedValue, NodeIdentity, entry::CachedObject};
use minipod_apiserver_storage::{
    CommitOutcome, Guard, Item, KeyWrite, StoreTransaction,
    error::ApiError,
    keys,
    ledger::{self, Charge, Ledger, NodeFitError},
};
use minipod_component_base::backoff::Backoff;
use minipod_proto::{Kind, Resource as _, resize, v1::Object};
use prost::Message;
use tokio::sync::OwnedMutexGuard;

use super::{CreatedObject, MAX_WRITE_ATTEMPTS, Registry, UpdateDecision, WriteResult, addresses::AddressChange};

/// Largest encoded object, in bytes. Together with a ledger it stays below etcd's default limit for a request, 1.5 MiB.
pub(crate) const OBJECT_LIMIT_BYTES: usize = 1_400_000;
/// The same for custom resources and their definitions, whose transactions have no ledger.
const CUSTOM_LIMIT_BYTES: usize = 1_500_000;

/// A change of a node's ledger.
#[derive(Debug)]
enum LedgerChange<'a> {
    /// A pod on the node terminates or is removed.
    Release(Charge),
    /// A pod is created on the node.
    Take(Charge),
    /// The requests or host ports of a pod change. With `must_fit`, the resources that grow must fit.
    Resize { before: Charge, after: Charge, must_fit: bool },
    /// The node object changes.
    NodeChanged(&'a minipod_proto::v1::Node),
    /// The node object is deleted.
    NodeGone,
}

/// A transaction that is ready to be sent.
pub(super) struct Transaction {
    pub(super) part: StoreTransaction,
    ledger_write: Option<LedgerWrite>,
}

/// The write of a ledger in a [`Transaction`], with this server's lock on the ledger.
struct LedgerWrite {
    node: String,
    /// The new ledger; `None` if the ledger is deleted.
    next: Option<Arc<Ledger>>,
    writer: OwnedMutexGuard<()>,
}

impl Transaction {
    /// Sends the transaction.
    pub(super) async fn run(self, registry: &Registry) -> Result<CommitOutcome, ApiError> {
        let outcome = registry.write_batcher.txn(self.part).await?;
        if let (CommitOutcome::Done { revision }, Some(LedgerWrite { node, next, writer })) =
            (&outcome, self.ledger_write)
        {
            registry.write_locks.record_write(&node, next, *revision);
            drop(writer);
        }
        Ok(outcome)
    }
}

impl Registry {
    /// Changes an object: `decide` gets its current state, and the result is written. If the object has changed
    /// meanwhile, `decide` is called again. The write bypasses admission: no defaults, validation, webhooks or quotas.
    /// `docs/design/api.md` lists the writes that may do this.
    ///
    /// # Errors
    /// The error of `decide` for the state in the datastore, and datastore errors.
    pub async fn modify_without_admission<F>(&self, kind: Kind, key: &str, decide: F) -> Result<WriteResult, ApiError>
    where
        F: FnMut(&Object) -> Result<UpdateDecision, ApiError>,
    {
        self.modify_without_admission_while(kind, key, None, decide).await
    }

    /// Same as [`Registry::modify_without_admission`], but writes only while the key of `guard` is unchanged. Otherwise
    /// it returns [`ApiError::Overtaken`].
    ///
    /// # Errors
    /// Same as [`Registry::modify_without_admission`].
    pub async fn modify_without_admission_while<F>(
        &self,
        kind: Kind,
        key: &str,
        guard: Option<&Guard>,
        mut decide: F,
    ) -> Result<WriteResult, ApiError>
    where
        F: FnMut(&Object) -> Result<UpdateDecision, ApiError>,
    {
        let missing = || ApiError::NotFound { kind, key: key.to_owned() };
        let mut known = self.cache.get(kind, key);
        let mut ledger_hint = None;
        let mut backoff = Backoff::new(Duration::from_millis(1), Duration::from_millis(50));
        for attempt in 0..MAX_WRITE_ATTEMPTS {
            // The cache may be behind the datastore.
            let is_cached = attempt == 0 && known.is_some();
            let entry = match known.take() {
                Some(entry) => entry,
                None => Arc::new(self.read(kind, key).await?.ok_or_else(missing)?),
            };
            let decision = match decide(&entry.object) {
                // These results write nothing, so no guard would detect a stale cache. Decide again with the
                // datastore's state.
                Ok(UpdateDecision::Keep) | Err(_) if is_cached => continue,
                decision => decision?,
            };
            let mut new = match decision {
                UpdateDecision::Keep => {
                    return Ok(WriteResult { object: entry.object.clone(), revision: entry.revision, gone: false });
                }
                UpdateDecision::Put(object) => Some(object),
                UpdateDecision::Delete => None,
            };

            // Without this, `encode` would copy the object.
            new.iter_mut().filter_map(|new| new.meta_mut()).for_each(|meta| meta.resource_version.clear());
            match self.write(kind, key, Some(&entry), new.as_deref(), guard.cloned(), ledger_hint.take()).await? {
                CommitOutcome::Done { revision } => {
                    let gone = new.is_none();
                    let mut object = new.map_or_else(|| entry.object.clone(), |new| *new);
                    set_resource_version(&mut object, revision);
                    return Ok(WriteResult { object, revision, gone });
                }
                CommitOutcome::Conflict { present } => {
                    self.conflicts.increment();
                    let mut present = present.into_iter();
                    let object = present.next().flatten();
                    if let Some(guard) = guard
                        && present.next().flatten().map_or(0, |item| item.revision) != guard.revision
                    {
                        let guard_key = String::from_utf8_lossy(&guard.key).into_owned();
                        return Err(ApiError::Overtaken(format!(
                            "{guard_key} has changed since revision {}",
                            guard.revision
                        )));
                    }

                    let Item { value, revision, .. } = object.ok_or_else(missing)?;
                    known = Some(Arc::new(CachedObject::decode(kind, key, &value, revision)?));
                    ledger_hint = present.next();
                }
            }

            if attempt > 2 {
                tokio::time::sleep(backoff.next_wait()).await;
            }
        }

        let detail = format!("others changed it {MAX_WRITE_ATTEMPTS} times meanwhile");
        Err(ApiError::Stale { kind, key: key.to_owned(), detail })
    }

    /// Replaces `old` with `new`, or removes it if `new` is `None`. Returns the revision of the write, or `None` if the
    /// object has changed meanwhile.
    pub(crate) async fn replace(&self, old: &CachedObject, new: Option<&Object>) -> Result<Option<i64>, ApiError> {
        let kind = old.object.stored_kind();
        let mut ledger_hint = None;
        for _ in 0..MAX_WRITE_ATTEMPTS {
            let mut present = match self.write(kind, &old.key, Some(old), new, None, ledger_hint.take()).await? {
                CommitOutcome::Done { revision } => return Ok(Some(revision)),
                CommitOutcome::Conflict { present } => present.into_iter(),
            };

            self.conflicts.increment();
            let is_unchanged = present.next().flatten().is_some_and(|item| item.revision == old.revision);
            if !is_unchanged {
                break;
            }

            // Only the ledger has changed, so the decision on the object still holds.
            ledger_hint = present.next();
        }

        Ok(None)
    }

    /// Writes a new object that has passed admission. `guard` replaces the check of the namespace.
    ///
    /// # Errors
    /// [`ApiError::Stale`] if `guard` fails. Also when the name is taken, or the namespace is missing.
    pub async fn insert(
        &self,
        kind: Kind,
        key: &str,
        object: Box<Object>,
        guard: Option<Guard>,
    ) -> Result<CreatedObject, ApiError> {
        let object_key = keys::object(kind, key);
        let value = encode(kind, key, &object)?;
        let uid = object.meta().uid.clone();

        // A node, or a pod with `spec.nodeName` set, changes a ledger, and each attempt needs its decoded form. Any
        // other object is handed to the cache, which then need not decode it when the datastore reports the write.
        let (object_with_ledger, note) = match ledger_change(None, Some(&object))? {
            Some(_) => (Some(object), None),
            None => {
                let decoded = DecodedValue::Object(object);
                (None, Some(self.cache.register_write(object_key.clone(), &value, decoded)))
            }
        };

        let mut ledger_hint = None;
        for _ in 0..MAX_WRITE_ATTEMPTS {
            let extra = match &guard {
                Some(guard) => Some(guard.clone()),
                None => self.namespace_guard(kind, key).await?,
            };
            let guarded = extra.is_some();

            let outcome = match &object_with_ledger {
                Some(object) => self.write(kind, key, None, Some(object), extra, ledger_hint.take()).await?,
                None => {
                    let guards = std::iter::once(Guard::new(object_key.clone(), 0)).chain(extra).collect();
                    let writes = vec![KeyWrite::Put(object_key.clone(), value.clone())];
                    self.write_batcher.txn(StoreTransaction { guards, writes }).await?
                }
            };

            match outcome {
                CommitOutcome::Done { revision } => {
                    if let Some(note) = note {
                        note.written();
                    }
                    return Ok(CreatedObject { kind, key: key.to_owned(), uid, value, revision });
                }
                CommitOutcome::Conflict { present } => {
                    self.conflicts.increment();
                    let mut present = present.into_iter();
                    if present.next().flatten().is_some() {
                        return Err(ApiError::Exists { kind, key: key.to_owned() });
                    }

                    let extra_item = if guarded { present.next().flatten() } else { None };
                    if let Some(guard) = &guard
                        && extra_item.as_ref().map_or(0, |item| item.revision) != guard.revision
                    {
                        let detail = format!("{} changed meanwhile", String::from_utf8_lossy(&guard.key));
                        return Err(ApiError::Stale { kind, key: key.to_owned(), detail });
                    }

                    // The cache was behind. Before the next attempt it must show the newest revision of the namespace.
                    match extra_item {
                        Some(namespace) if guard.is_none() => self.cache.wait_for_revision(namespace.revision).await?,
                        None if guarded && guard.is_none() => {
                            let namespace = keys::namespace_of(kind, key).unwrap_or_default();
                            return Err(ApiError::NotFound { kind: Kind::Namespace, key: namespace.to_owned() });
                        }
                        _ => {}
                    }

                    ledger_hint = present.next();
                }
            }
        }

        let detail = format!("its namespace or node changed {MAX_WRITE_ATTEMPTS} times meanwhile");
        Err(ApiError::Stale { kind, key: key.to_owned(), detail })
    }

    /// Makes one attempt to write an object. After a conflict, [`CommitOutcome::Conflict`] lists the current values in
    /// the order of the guards: the object, `extra`, the ledger.
    async fn write(
        &self,
        kind: Kind,
        key: &str,
        old: Option<&CachedObject>,
        new: Option<&Object>,
        extra: Option<Guard>,
        ledger_hint: Option<Option<Item>>,
    ) -> Result<CommitOutcome, ApiError> {
        let mut transaction = self.transaction(kind, key, old, new, extra, ledger_hint).await?;
        if kind == Kind::Service {
            AddressChange::between(old, new).add_to(key, &mut transaction.part);
        }
        transaction.run(self).await
    }

    /// Prepares the transaction of [`Registry::write`], without the addresses of a Service. The transaction holds the
    /// lock on the ledger until it is dropped.
    pub(super) async fn transaction(
        &self,
        kind: Kind,
        key: &str,
        old: Option<&CachedObject>,
        new: Option<&Object>,
        extra: Option<Guard>,
        ledger_hint: Option<Option<Item>>,
    ) -> Result<Transaction, ApiError> {
        let object_key = keys::object(kind, key);
        let mut guards = vec![Guard::new(object_key.clone(), old.map_or(0, |old| old.revision))];
        guards.extend(extra);
        let mut writes = vec![match new {
            Some(object) => KeyWrite::Put(object_key, encode(kind, key, object)?),
            None => KeyWrite::Delete(object_key),
        }];

        let mut identity_guard = None;
        if kind == Kind::Node && new.is_none() {
            // Deleting a node revokes its certificates, so the machine must get a new one to come back.
            let (identity, unchanged) = Box::pin(NodeIdentity::read(&self.storage, key)).await?;
            let identity = identity.removed(self.now().unix_ms().saturating_mul(1_000));
            identity_guard = Some(unchanged);
            writes.push(KeyWrite::Put(keys::node_identity(key), identity.encode_to_vec()));
        }

        let mut ledger_write = None;
        if let Some((node, change)) = ledger_change(old.map(|old| &*old.object), new)? {
            let writer = self.write_locks.lock(&node).await;
            let (ledger, revision) = self.ledger(&node, ledger_hint).await?;
            let next = apply_ledger_change(&node, ledger.as_deref(), change)?;

            // A ledger that seems to need no write still needs a guard, because this server's copy may be outdated.
            // Callers find the ledger by the position of its guard, so the guard on the node's identity record must not
            // occupy that position.
            if next.is_some() || !is_same_for_ledger(old.map(|old| &*old.object), new) {
                guards.push(Guard::new(keys::ledger(&node), revision));
            }

            if let Some(next) = next {
                writes.push(match &next {
                    Some(ledger) => KeyWrite::Put(keys::ledger(&node), ledger.encode_to_vec()),
                    None => KeyWrite::Delete(keys::ledger(&node)),
                });
                ledger_write = Some(LedgerWrite { writer, node, next: next.map(Arc::new) });
            }
        }

        guards.extend(identity_guard);
        Ok(Transaction { part: StoreTransaction { guards, writes }, ledger_write })
    }

    /// Checks whether a change of a pod would fit its node now, and writes nothing.
    pub(crate) async fn check_node_capacity(&self, old: &Object, new: &Object) -> Result<(), ApiError> {
        let Some((node, change)) = ledger_change(Some(old), Some(new))? else { return Ok(()) };
        apply_ledger_change(&node, self.ledger(&node, None).await?.0.as_deref(), change).map(drop)
    }

    /// A node's ledger and its revision (0: there is none), from the hint, the cache or the datastore. `hint` is the
    /// ledger's item that the last failed transaction has returned; `Some(None)`: the ledger does not exist.
    async fn ledger(&self, node: &str, hint: Option<Option<Item>>) -> Result<(Option<Arc<Ledger>>, i64), ApiError> {
        let known = match hint {
            Some(Some(item)) => Some((Arc::new(decode_ledger(node, &item)?), item.revision)),
            Some(None) => {
                self.write_locks.record_write(node, None, 0);
                return Ok((None, 0));
            }
            None => self.cache.ledgers(std::iter::once(node)).into_iter().flatten().next(),
        };

        // Another call on this server may have written the ledger since the hint was read.
        if let Some((ledger, revision)) = self.write_locks.newest(node, known) {
            return Ok((Some(ledger), revision));
        }

        let (item, _) = self.storage.get(keys::ledger(node)).await?;
        item.map_or(Ok((None, 0)), |item| Ok((Some(Arc::new(decode_ledger(node, &item)?)), item.revision)))
    }
}

/// Decodes the stored ledger of a node.
pub fn decode_ledger(node: &str, item: &Item) -> Result<Ledger, ApiError> {
    let corrupt = |source| ApiError::Corrupt { kind: "ledger", key: node.to_owned(), source };
    Ledger::decode(item.value.as_slice()).map_err(corrupt)
}

/// Sets the resourceVersion of an object that was written at this revision.
pub(crate) fn set_resource_version(object: &mut Object, revision: i64) {
    if let Some(meta) = object.meta_mut() {
        meta.resource_version = revision.to_string();
    }
}

/// Encodes an object for the datastore, without its resourceVersion, which is the revision of its key.
pub fn encode(kind: Kind, key: &str, object: &Object) -> Result<Vec<u8>, ApiError> {
    let mut bare = Cow::Borrowed(object);
    if !object.meta().resource_version.is_empty()
        && let Some(meta) = bare.to_mut().meta_mut()
    {
        meta.resource_version.clear();
    }

    let bytes = bare.encode_inner();
    let is_custom = matches!(kind, Kind::Custom | Kind::CustomResourceDefinition);
    let limit = if is_custom { CUSTOM_LIMIT_BYTES } else { OBJECT_LIMIT_BYTES };
    if bytes.len() > limit {
        return Err(ApiError::TooLarge(format!(
            "{kind} {key} is {} bytes long; an object may have {limit}",
            bytes.len()
        )));
    }

    Ok(bytes)
}

/// The ledger change that an object's change implies, with the node's name. A bound pod never changes its node, so only
/// one ledger can change.
fn ledger_change<'a>(
    old: Option<&Object>,
    new: Option<&'a Object>,
) -> Result<Option<(String, LedgerChange<'a>)>, ApiError> {
    let invalid_requests = |error| ApiError::invalid_field("spec", format!("the requests cannot be summed: {error}"));
    let either = new.or(old);
    if either.is_some_and(|object| object.as_pod().is_some()) {
        let charge = |object: Option<&Object>| -> Result<Option<(String, Charge)>, ApiError> {
            let Some(pod) = object.and_then(Object::as_pod) else { return Ok(None) };
            let charged = ledger::charged(pod).map_err(invalid_requests)?;
            Ok(charged.map(|(node, charge)| (node.to_owned(), charge)))
        };
        return Ok(match (charge(old)?, charge(new)?) {
            (Some((node, charge)), None) => Some((node, LedgerChange::Release(charge))),
            (None, Some((node, charge))) => Some((node, LedgerChange::Take(charge))),
            (Some((node, before)), Some((_, after)))
                if before.requests != after.requests || before.ports != after.ports =>
            {
                Some((node, LedgerChange::Resize { before, after, must_fit: grants_resources(old, new) }))
            }
            _ => None,
        });
    }

    Ok(match (old.and_then(Object::as_node), new.and_then(Object::as_node)) {
        (_, Some(new)) => Some((new.name().to_owned(), LedgerChange::NodeChanged(new))),
        (Some(old), None) => Some((old.name().to_owned(), LedgerChange::NodeGone)),
        (None, None) => None,
    })
}

/// Whether two versions of a node agree in all fields that its ledger copies. Such a write need not compete with
/// bindings.
fn is_same_for_ledger(old: Option<&Object>, new: Option<&Object>) -> bool {
    let copied = |object: Option<&Object>| Ledger::of_node(object?.as_node()?).ok();
    copied(old).is_some_and(|old| Some(old) == copied(new))
}

/// Whether a change of a pod grants it resources, which then must fit. A change that the node reports has happened
/// already, so it needs no check.
fn grants_resources(old: Option<&Object>, new: Option<&Object>) -> bool {
    let (Some(old), Some(new)) = (old, new) else { return false };
    // Nothing may prevent the removal of an injected sidecar (`helpers`), or a rollback to a version that the pod still
    // has.
    if let Some((old, new)) =
        old.as_pod().zip(new.as_pod()).filter(|(old, new)| old.spec().helpers != new.spec().helpers)
    {
        return new.spec().helpers.iter().any(|injected| old.spec().helper_run_as(&injected.run_name).is_none());
    }
    let has_pending_resize = |object: &Object| object.as_pod().is_some_and(|pod| resize::pending(pod).is_some());
    old.meta().generation != new.meta().generation || (has_pending_resize(old) && !has_pending_resize(new))
}

/// Returns the changed ledger: `None` if the ledger stays as it is, and `Some(None)` if it is deleted.
fn apply_ledger_change(
    node: &str,
    ledger: Option<&Ledger>,
    change: LedgerChange<'_>,
) -> Result<Option<Option<Ledger>>, ApiError> {
    let mut next = ledger.cloned().unwrap_or_default();
    match change {
        LedgerChange::Release(charge) => {
            if ledger.is_none() {
                // This cannot happen through API servers. Without a ledger there is nothing to release.
                tracing::warn!(node, pod = charge.uid, "a pod ends on a node without a ledger");
                return Ok(None);
            }
            next.release(&charge);
        }
        LedgerChange::Take(charge) => {
            let missing = || ApiError::Precondition(format!("spec.nodeName: node {node:?} does not exist"));
            let admitted = ledger.ok_or_else(missing)?.admits(&charge);
            admitted.map_err(|refusal| match refusal {
                NodeFitError::Gone => missing(),
                NodeFitError::Unschedulable(why) => {
                    ApiError::Precondition(format!("spec.nodeName: node {node:?} takes no pods: {why}"))
                }
                NodeFitError::NoFit(short) => {
                    ApiError::Precondition(format!("spec.nodeName: the pod does not fit on node {node:?}: {short}"))
                }
            })?;
            next.take(&charge);
        }
        LedgerChange::Resize { before, after, must_fit } => {
            if ledger.is_none() {
                tracing::warn!(node, pod = after.uid, "a pod changes on a node without a ledger");
                return Ok(None);
            }
            if must_fit && let Err((short, never)) = next.check_capacity(Some(&before), &after) {
                return Err(ApiError::NoRoom { node: node.to_owned(), short, never });
            }
            next.release(&before);
            next.take(&after);
        }
        LedgerChange::NodeChanged(object) => {
            next.follow(object).map_err(|error| ApiError::invalid_field("status.allocatable", error.to_string()))?;
        }
        LedgerChange::NodeGone => next.deleting = true,
    }

    if next.deleting && next.pods() == 0 {
        return Ok(ledger.map(|_| None));
    }
    if ledger == Some(&next) {
        return Ok(None);
    }

    Ok(Some(Some(next)))
}
