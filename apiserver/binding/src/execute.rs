//! Executes bindings with optimistic concurrency: reads the state, gets a plan from [`super::decide`], and commits it
//! in a transaction. If the state has changed in the meantime, the transaction fails and the API server plans again.
//!
//! - An *item* is a scheduler's request to bind one pod to one node. A *batch* is the items of one transaction.
//! - A node's resource *ledger* is the stored record of its allocatable and used resources. A pod's *charge* is its
//!   share of them.
//! - A *guard* is an etcd compare: it fails the transaction if a key has changed since it was read.
//! - A *conflict key* serializes the bindings that an inter-pod rule, such as anti-affinity, affects. They all compare
//!   and write that key, so only one of two concurrent bindings succeeds.
//! - The *cache* is this server's watch cache, which may lag behind the datastore. The object `registry` gives access
//!   to both.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures_util::{StreamExt, stream};
use minipod_apiserver_cache::{
    DecodedValue, PendingWriteGuard,
    entry::CachedObject,
    rules::registered_rules::{self, ConflictKeys},
};
use minipod_apiserver_storage::{
    CommitOutcome, Guard, Item as StoreItem, KeyWrite, StoreError, StoreTransaction, error::ApiError,
    injected_bugs::Bug, keys, ledger::Ledger,
};
use minipod_apiserver_write::registry::decode_ledger;
use minipod_component_base::{
    backoff::Backoff,
    trace::{self, Span},
};
use minipod_proto::{
    Kind, node_loss,
    v1::{BindResult, Object, Pod, bind_batch_request::Item, bind_result::Code},
};
use prost::Message;

use super::{
    Binder,
    batches::{self, BindingLoad, TransactionLimits},
    claims::Claims,
    decide::{self, BatchDecision, PodRequirements},
    reservation::{Contention, write_conflict_keys},
    rule_snapshot::MinRevision,
    volumes::NodeSelection,
};

/// Maximum number of attempts for a transaction. After that, its items are returned to their scheduler.
pub(super) const MAX_ATTEMPTS: u32 = 16;

/// Transient datastore errors are retried only during this many initial attempts.
const MAX_STORE_ERROR_RETRIES: u32 = 3;

/// Maximum number of transactions that one call runs concurrently. This is enough to keep the datastore's disk busy
/// while other transactions wait for their responses.
const MAX_IN_FLIGHT: usize = 4;

/// Maximum number of bytes of pods and ledgers in one transaction: half of etcd's request size limit, as in
/// [`minipod_apiserver_write::registry`].
const BATCH_BYTES: usize = 768 * 1024;

/// Bytes that a binding adds to the pod's size: the node's name, the condition, and the pod's share of the node's
/// ledger.
const BINDING_BYTES: usize = 512;

/// An item that may still be bound.
pub(super) struct Candidate {
    /// The item's position in the request.
    index: usize,
    item: Arc<Item>,
    /// The pod's state in the datastore. A pod that does not exist yet has the revision 0.
    pub(super) pod: Arc<CachedObject>,
    pub(super) requirements: PodRequirements,
    /// For a new pod: a guard that fails the transaction if the namespace has been deleted meanwhile.
    namespace: Option<Guard>,
}

impl Candidate {
    /// A new pod that sets `spec.nodeName`.
    pub(super) fn new(
        pod: CachedObject,
        node: &str,
        requirements: PodRequirements,
        namespace: Option<Guard>,
    ) -> Candidate {
        let meta = pod.object.meta();
        let uid = meta.uid.clone();
        let name = meta.name.clone();
        let item = Item { namespace: meta.namespace.clone(), pod: name, uid, revision: 0, node: node.to_owned() };
        Candidate { index: 0, item: Arc::new(item), pod: Arc::new(pod), requirements, namespace }
    }

    /// A candidate for a stored pod. `index` is the item's position in the request.
    fn existing(index: usize, item: &Arc<Item>, pod: Arc<CachedObject>, requirements: PodRequirements) -> Candidate {
        Candidate { index, item: Arc::clone(item), pod, requirements, namespace: None }
    }

    fn is_new(&self) -> bool {
        self.pod.revision == 0
    }

    /// The proposed node.
    pub(super) fn node(&self) -> &str {
        &self.item.node
    }
}

/// Batches that are written one after the other, because each may change the decision on the next. Different sequences
/// are written concurrently.
pub(super) struct BatchSequence {
    pub(super) batches: Vec<Vec<Candidate>>,
    pub(super) conflict_keys: ConflictKeys,
}

type Results = Vec<(usize, BindResult)>;

/// The known ledgers of a transaction's nodes, with their revisions.
type KnownLedgers = BTreeMap<String, KnownLedger>;

struct KnownLedger {
    /// `None` if the node has no ledger, or it cannot be decoded.
    ledger: Option<Arc<Ledger>>,
    /// Revision of the last write; 0 if the key does not exist.
    revision: i64,
}

impl Binder {
    pub(super) async fn execute(
        &self,
        items: &[Arc<Item>],
        keys: Vec<String>,
        all_or_none: bool,
    ) -> Result<Vec<BindResult>, ApiError> {
        let (candidates, mut done) = self.candidates(items, &keys).await?;
        let sequences =
            if all_or_none { vec![self.single_transaction(items, candidates)?] } else { self.sequences(candidates) };

        if all_or_none && !done.is_empty() {
            let rest = sequences.iter().flat_map(|sequence| sequence.batches.iter().flatten());
            done.extend(rest.map(|candidate| (candidate.index, decide::gang_refusal())));
        } else {
            // The sequences may finish in any order, because each result carries its position.
            let running = stream::iter(sequences).map(|sequence| self.bind_sequence(sequence, all_or_none));
            done.extend(running.buffer_unordered(MAX_IN_FLIGHT).concat().await);
        }

        let mut results = vec![BindResult::default(); items.len()];
        for (index, result) in done {
            results[index] = result;
        }
        Ok(results)
    }

    /// Returns the items that may still be bound, and the rejections for the rest, such as deleted pods. The cache may
    /// lag, so a rejection whose cause could be temporary is first verified against the datastore.
    async fn candidates(&self, items: &[Arc<Item>], keys: &[String]) -> Result<(Vec<Candidate>, Results), ApiError> {
        let cached = self.registry.cache.get_many(Kind::Pod, keys.iter().map(String::as_str));

        let mut candidates = Vec::with_capacity(items.len());
        let mut done = Results::new();
        let mut to_reread = Vec::new();
        for (index, ((item, key), cached)) in items.iter().zip(keys).zip(cached).enumerate() {
            match (decide::check_pod(item, cached.as_deref()), cached) {
                (Ok(requirements), Some(pod)) => candidates.push(Candidate::existing(index, item, pod, requirements)),
                (Err(result), _) if decide::is_final(&result) => done.push((index, *result)),
                (_, cached) => to_reread.push((index, item, key, cached)),
            }
        }

        let store_keys = to_reread.iter().map(|(_, _, key, _)| keys::object(Kind::Pod, key)).collect();
        let reads = self.registry.storage.get_many(store_keys).await?;
        for ((index, item, key, cached), read) in to_reread.into_iter().zip(reads) {
            let read = read.map(|read| CachedObject::decode(Kind::Pod, key, &read.value, read.revision)).transpose()?;
            let fresh = read.map(|read| Arc::new(with_known_spec_revision(read, cached.as_deref())));
            match (decide::check_pod(item, fresh.as_deref()), fresh) {
                (Ok(requirements), Some(pod)) => candidates.push(Candidate::existing(index, item, pod, requirements)),
                (Err(result), _) => done.push((index, *result)),
                (Ok(_), None) => {}
            }
        }

        Ok((candidates, done))
    }

    /// Distributes items over sequences. Pods that are not affected by any inter-pod rule may be written concurrently.
    /// The other pods share one sequence and keep the scheduler's order, because the scheduler chose each pod's node as
    /// if the earlier pods were already placed.
    fn sequences(&self, candidates: Vec<Candidate>) -> Vec<BatchSequence> {
        let rule_keys = self.registry.cache.rule_keys();
        let limit = self.registry.storage.max_ops();

        let mut without_rules = Vec::new();
        let mut with_rules = Vec::new();
        let mut conflict_keys = 0;
        for candidate in candidates {
            let pod_keys = self.conflict_keys_for(&rule_keys, &candidate);
            conflict_keys |= pod_keys;
            if pod_keys == 0 { without_rules.push(candidate) } else { with_rules.push(candidate) }
        }

        // Each transaction reserves some keys for inter-pod rules: one for the stored list of all rules, plus the
        // conflict keys if a rule applies.
        let limits =
            |reserved_keys: usize| TransactionLimits { keys: limit.saturating_sub(reserved_keys), bytes: BATCH_BYTES };
        let mut sequences: Vec<BatchSequence> = batches::by_node(without_rules, load, limits(1))
            .into_iter()
            .map(|batch| BatchSequence { batches: vec![batch], conflict_keys: 0 })
            .collect();
        if !with_rules.is_empty() {
            let batches = batches::in_order(with_rules, load, limits(1 + registered_rules::CONFLICT_KEYS));
            // This sequence takes longest, so it starts first.
            sequences.insert(0, BatchSequence { batches, conflict_keys });
        }

        sequences
    }

    /// Puts an all-or-none request into one transaction. A request that does not fit is an error, even if its items
    /// would be rejected anyway.
    fn single_transaction(&self, items: &[Arc<Item>], candidates: Vec<Candidate>) -> Result<BatchSequence, ApiError> {
        let rule_keys = self.registry.cache.rule_keys();
        let limit = self.registry.storage.max_ops();
        let conflict_keys =
            candidates.iter().fold(0, |all, candidate| all | self.conflict_keys_for(&rule_keys, candidate));

        let pods = items.len();
        let nodes = items.iter().map(|item| item.node.as_str()).collect::<BTreeSet<_>>().len();
        let claims =
            candidates.iter().flat_map(|candidate| &candidate.requirements.claims).collect::<BTreeSet<_>>().len();
        let rules = 1 + conflict_keys.count_ones() as usize;
        let keys = pods + nodes + rules + claims;

        if keys > limit {
            return Err(ApiError::invalid_field(
                "items",
                format!(
                    "an ALL batch is one transaction; {pods} pods on {nodes} nodes with {claims} volume claims and \
                     {rules} keys for rules between pods are {keys} keys, but the datastore takes {limit}"
                ),
            ));
        }

        Ok(BatchSequence { batches: vec![candidates], conflict_keys })
    }

    pub(super) async fn bind_sequence(&self, sequence: BatchSequence, all_or_none: bool) -> Results {
        let mut done = Results::new();

        // A sequence locks its conflict keys before its nodes, each in a fixed order, so that two sequences cannot
        // deadlock. Neither lock is needed for correctness; they only avoid conflicts between this server's own
        // transactions.
        let mut locks = Vec::new();
        for conflict_key in registered_rules::numbers(sequence.conflict_keys) {
            if let Some(lock) = self.conflict_key_locks.get(conflict_key) {
                locks.push(lock.lock().await);
            }
        }

        for batch in sequence.batches {
            let mut contention = Contention::default();
            let spans = begin_spans(&batch);
            let results = self.bind_batch(batch, &mut contention, all_or_none).await;
            end_spans(spans, &results);
            self.release(contention).await;
            done.extend(results);
        }

        done
    }

    /// Writes one batch in a transaction. Retries until each item is bound or rejected, for at most `MAX_ATTEMPTS`
    /// attempts.
    async fn bind_batch(&self, mut batch: Vec<Candidate>, contention: &mut Contention, all_or_none: bool) -> Results {
        let nodes: BTreeSet<String> = batch.iter().map(|candidate| candidate.item.node.clone()).collect();

        // Lock the nodes in name order, so that two batches cannot deadlock.
        let mut ledger_locks = Vec::with_capacity(nodes.len());
        for node in &nodes {
            ledger_locks.push(self.registry.write_locks.lock(node).await);
        }

        let mut known = self.known_ledgers(&nodes);
        let mut min_revision = MinRevision::default();
        let mut done = Results::new();
        let mut backoff = Backoff::new(Duration::from_millis(2), Duration::from_millis(100));
        let mut failure = decide::result(Code::Conflict, format!("the datastore was contended {MAX_ATTEMPTS} times"));

        for attempt in 0..MAX_ATTEMPTS {
            if batch.is_empty() {
                return done;
            }

            match self.attempt(&mut batch, &mut known, &mut min_revision, contention, &mut done, all_or_none).await {
                Ok(()) => {}
                // The guards make a second attempt safe. If the first transaction did commit, the guards fail, and the
                // server then sees that the pods are bound.
                Err(error @ StoreError::Uncertain { .. }) if attempt < MAX_STORE_ERROR_RETRIES => {
                    failure = decide::result(Code::UnknownOutcome, error.to_string());
                }
                Err(error @ StoreError::Unavailable { .. }) if attempt < MAX_STORE_ERROR_RETRIES => {
                    if failure.code() != Code::UnknownOutcome {
                        failure = decide::result(Code::Conflict, format!("nothing was done: {error}"));
                    }
                }
                Err(error) => {
                    let uncertain =
                        matches!(error, StoreError::Uncertain { .. }) || failure.code() == Code::UnknownOutcome;
                    let code = if uncertain { Code::UnknownOutcome } else { Code::Conflict };
                    failure = decide::result(code, error.to_string());
                    break;
                }
            }

            if attempt > 0 && !batch.is_empty() {
                self.retries.increment();
                tokio::time::sleep(backoff.next_wait()).await;
            }
        }

        done.extend(batch.iter().map(|candidate| (candidate.index, failure.clone())));
        done
    }

    /// The newest ledgers that this server knows.
    fn known_ledgers(&self, nodes: &BTreeSet<String>) -> KnownLedgers {
        let cached = self.registry.cache.ledgers(nodes.iter().map(String::as_str));

        nodes
            .iter()
            .zip(cached)
            .map(|(node, cached)| {
                let known = match self.registry.write_locks.newest(node, cached) {
                    Some((ledger, revision)) => KnownLedger { ledger: Some(ledger), revision },
                    None => KnownLedger { ledger: None, revision: 0 },
                };
                (node.clone(), known)
            })
            .collect()
    }

    /// Plans against the known state and commits the plan. Bound and rejected items move to `done`. The others stay in
    /// `batch`, and `known` is updated for the next attempt.
    async fn attempt(
        &self,
        batch: &mut Vec<Candidate>,
        known: &mut KnownLedgers,
        min_revision: &mut MinRevision,
        contention: &mut Contention,
        done: &mut Results,
        all_or_none: bool,
    ) -> Result<(), StoreError> {
        let mut rule_snapshot = self.snapshot_rules(batch, min_revision.next_attempt).await?;
        if rule_snapshot.batch_rules.is_some() {
            let newer = self.newer_cached_pods(batch);
            if !newer.is_empty() {
                recheck_pods(batch, newer, done, all_or_none);
                return Ok(());
            }
        }

        // In Kubernetes only the scheduler checks inter-pod rules, and no scheduler handles a pod that sets
        // `spec.nodeName`. So such a pod is bound without the check. Its own rules do apply to later pods.
        let batch_rules = if batch.iter().any(Candidate::is_new) { None } else { rule_snapshot.batch_rules.take() };

        let mut claims = self.claims(batch).await?;
        let proposals = batch.iter().map(|candidate| (candidate.item.node.as_str(), &candidate.requirements.charge));
        let ledger_of = |node: &str| known.get(node).and_then(|entry| entry.ledger.as_deref());
        let mut plan = decide::plan(proposals, ledger_of, (batch_rules, &mut claims), all_or_none);

        // The cache may lag. It may still show a deleted pod that violates a rule, or lack a new pod that a rule needs.
        // So a rule's rejection is final only if the cache has reached the revision that the datastore had during this
        // call.
        if plan.has_inter_pod_rule_rejection()
            && min_revision.final_refusal.is_none_or(|needed| rule_snapshot.revision < needed)
        {
            let store_revision = self.registry.storage.revision().await?;
            min_revision.final_refusal = Some(store_revision);
            min_revision.next_attempt = min_revision.next_attempt.max(store_revision);
            return Ok(());
        }

        if plan.granted.is_empty() {
            return self.confirm_refusals(batch, known, done, plan).await;
        }

        let selections = claims.take_selections();
        if !selections.is_empty() {
            return Box::pin(self.select_nodes(selections, batch, done, all_or_none)).await;
        }

        let granted: Vec<&Candidate> = plan.granted.iter().filter_map(|position| batch.get(*position)).collect();
        let guarded = guarded_nodes(batch, &plan, known);
        let guards = binding_guards(&granted, &guarded, known, &rule_snapshot.guards, &claims);

        let ledgers: Vec<(String, Arc<Ledger>)> =
            std::mem::take(&mut plan.ledgers).into_iter().map(|(node, ledger)| (node, Arc::new(ledger))).collect();
        let (mut writes, pending_writes) =
            self.binding_writes(&granted, &plan.granted, &claims, &ledgers, guards.len());

        let conflict_keys = rule_snapshot.conflict_keys_of(&plan.granted);
        writes.extend(write_conflict_keys(conflict_keys, b""));

        let pods = granted.len();
        match self.registry.write_batched(StoreTransaction { guards, writes }).await? {
            CommitOutcome::Done { revision } => {
                pending_writes.into_iter().for_each(PendingWriteGuard::written);
                self.note_written(conflict_keys, revision);
                contention.note_written(conflict_keys);
                for (node, ledger) in ledgers {
                    self.registry.write_locks.record_write(&node, Some(ledger), revision);
                }
                record_results(batch, plan, revision, done);
            }
            CommitOutcome::Conflict { present } => {
                let mut present = present.into_iter();
                let fresh: Vec<_> = present.by_ref().take(pods).collect();
                for (node, item) in guarded.into_iter().zip(present.by_ref()) {
                    self.refresh_ledger(known, node, item);
                }

                // `present` holds the current values of the compared keys, with the PVCs after the rule keys. The PVCs
                // are ignored here, because every attempt rereads them.
                let rule_items: Vec<_> = present.take(rule_snapshot.guards.len()).collect();
                let conflict_revision = rule_snapshot.conflict_revision(&rule_items);
                min_revision.next_attempt = min_revision.next_attempt.max(conflict_revision);
                if conflict_revision > 0 {
                    let reservation_revision = self.handle_conflict(contention, &rule_snapshot, &rule_items).await?;
                    min_revision.next_attempt = min_revision.next_attempt.max(reservation_revision);
                }

                let newer = changed_pods(batch, &plan.granted, fresh);
                recheck_pods(batch, newer, done, all_or_none);
            }
        }

        Ok(())
    }

    /// Encodes the bound pods, their PVCs and the new ledgers. Each value is also registered with the watch cache,
    /// which then need not decode it. `positions` holds the batch position of each accepted pod.
    fn binding_writes(
        &self,
        granted: &[&Candidate],
        positions: &[usize],
        claims: &Claims,
        ledgers: &[(String, Arc<Ledger>)],
        capacity: usize,
    ) -> (Vec<KeyWrite>, Vec<PendingWriteGuard>) {
        let now = self.registry.now();
        let mut writes = Vec::with_capacity(capacity);
        let mut pending_writes = Vec::with_capacity(capacity);
        let mut write = |key: Vec<u8>, value: Vec<u8>, decoded| {
            pending_writes.push(self.registry.cache.register_write(key.clone(), &value, decoded));
            writes.push(KeyWrite::Put(key, value));
        };

        for (candidate, position) in granted.iter().zip(positions) {
            let Some(mut pod) = bound_pod(&candidate.pod.object, &candidate.item.node, now) else { continue };
            let are_shared = claims.are_shared(*position) && !candidate.pod.summary.has_ephemeral_volumes;
            node_loss::record_claims(&mut pod, are_shared, now);
            // A pod whose volumes fail over to another node must be fenced by a lease.
            if claims.fail_over(*position) {
                node_loss::require_lease(&mut pod, now);
            }

            let key = keys::object(Kind::Pod, &candidate.pod.key);
            let value = pod.encode_to_vec();
            write(key, value, DecodedValue::Object(Box::new(pod.into())));
        }

        for (key, claim) in claims.placed() {
            let key = keys::object(Kind::PersistentVolumeClaim, key);
            write(key, claim.encode_to_vec(), DecodedValue::Object(Box::new(claim.into())));
        }

        for (node, ledger) in ledgers {
            write(keys::ledger(node), ledger.encode_to_vec(), DecodedValue::Ledger(Arc::clone(ledger)));
        }

        (writes, pending_writes)
    }

    /// Replaces a node's known ledger with the current value, which a failed transaction has returned.
    fn refresh_ledger(&self, known: &mut KnownLedgers, node: String, item: Option<StoreItem>) {
        let ledger = item.as_ref().and_then(|item| decode_ledger(&node, item).ok().map(Arc::new));
        if item.is_none() {
            self.registry.write_locks.record_write(&node, None, 0);
        }

        let revision = item.map_or(0, |item| item.revision);
        known.insert(node, KnownLedger { ledger, revision });
    }

    /// Writes the selected node to `WaitForFirstConsumer` PVCs. Their pods are returned to the scheduler, with the node
    /// in the result. The next attempt binds the other pods, and a new pod that sets `spec.nodeName`.
    async fn select_nodes(
        &self,
        selections: Vec<NodeSelection>,
        batch: &mut Vec<Candidate>,
        done: &mut Results,
        all_or_none: bool,
    ) -> Result<(), StoreError> {
        let mut waiting = BTreeMap::new();
        for selection in selections {
            let Some(candidate) = batch.get(selection.position) else { continue };
            let node = candidate.node().to_owned();
            let result = match selection.transaction() {
                Err(error) => decide::result(Code::NoFit, format!("{node}: {error}")),
                Ok(part) => match self.registry.write_batched(part).await? {
                    CommitOutcome::Done { .. } if !candidate.is_new() => {
                        let message = format!("{node}: the pod's PVCs get their volumes first");
                        BindResult { node, ..decide::result(Code::NoFit, message) }
                    }
                    _ => continue,
                },
            };
            waiting.insert(candidate.index, result);
        }

        record_refusals(batch, waiting, done, all_or_none);
        Ok(())
    }

    /// The pods that have a newer revision in the cache, each with its position in the batch. A transaction of unknown
    /// outcome may have bound such a pod, and the rules would then count the pod against itself.
    fn newer_cached_pods(&self, batch: &[Candidate]) -> Vec<(usize, Option<Arc<CachedObject>>)> {
        let keys = batch.iter().map(|candidate| candidate.pod.key.as_str());
        let cached = self.registry.cache.get_many(Kind::Pod, keys).into_iter().enumerate();
        let known = |position: usize| batch.get(position).map_or(0, |candidate| candidate.pod.revision);
        cached.filter(|(at, pod)| pod.as_ref().is_some_and(|pod| pod.revision > known(*at))).collect()
    }

    /// Handles a plan that accepts nothing. If the known ledgers are still current, the rejections are final. Otherwise
    /// `known` is updated for the next attempt.
    async fn confirm_refusals(
        &self,
        batch: &mut Vec<Candidate>,
        known: &mut KnownLedgers,
        done: &mut Results,
        plan: BatchDecision,
    ) -> Result<(), StoreError> {
        let mut changed = false;
        let items = self.registry.storage.get_many(known.keys().map(|node| keys::ledger(node)).collect()).await?;
        for ((node, KnownLedger { ledger, revision }), item) in known.iter_mut().zip(items) {
            let now = item.as_ref().map_or(0, |item| item.revision);
            if now != *revision {
                changed = true;
                *revision = now;
                *ledger = item.and_then(|item| decode_ledger(node, &item).ok().map(Arc::new));
            }
        }

        if !changed {
            record_results(batch, plan, 0, done);
        }
        Ok(())
    }
}

/// The nodes whose ledgers the transaction compares. This includes nodes that rejected a pod, so that no rejection is
/// based on a stale ledger.
fn guarded_nodes(batch: &[Candidate], plan: &BatchDecision, known: &KnownLedgers) -> Vec<String> {
    if Bug::LedgerNotCompared.is_injected() {
        return Vec::new();
    }

    let refusing: BTreeSet<&str> =
        plan.refused.iter().filter_map(|(position, _)| batch.get(*position)).map(Candidate::node).collect();

    known.keys().filter(|node| plan.ledgers.contains_key(*node) || refusing.contains(node.as_str())).cloned().collect()
}

/// The guards of a binding transaction: pods, ledgers, rule keys, PVCs and namespaces. A failed transaction returns the
/// current values in the same order, and `Binder::attempt` relies on that.
fn binding_guards(
    granted: &[&Candidate],
    nodes: &[String],
    known: &KnownLedgers,
    rule_guards: &[Guard],
    claims: &Claims,
) -> Vec<Guard> {
    let mut guards: Vec<Guard> = granted
        .iter()
        .map(|candidate| Guard::new(keys::object(Kind::Pod, &candidate.pod.key), candidate.pod.revision))
        .collect();

    guards.extend(nodes.iter().filter_map(|node| Some(Guard::new(keys::ledger(node), known.get(node)?.revision))));
    guards.extend_from_slice(rule_guards);
    guards.extend(claims.guards());
    guards.extend(granted.iter().filter_map(|candidate| candidate.namespace.clone()));
    guards
}

/// The pods that changed since they were read, each with its batch position. `current` holds the stored value of the
/// pod at each of the `positions`.
fn changed_pods(
    batch: &[Candidate],
    positions: &[usize],
    current: Vec<Option<StoreItem>>,
) -> Vec<(usize, Option<Arc<CachedObject>>)> {
    let mut changed = Vec::new();
    for (position, item) in positions.iter().zip(current) {
        let Some(candidate) = batch.get(*position) else { continue };
        let known = &candidate.pod;
        if item.as_ref().map_or(0, |item| item.revision) == known.revision {
            continue;
        }

        let pod = item
            .and_then(|item| CachedObject::decode(Kind::Pod, &known.key, &item.value, item.revision).ok())
            .map(|read| Arc::new(with_known_spec_revision(read, Some(known))));
        changed.push((*position, pod));
    }

    changed
}

/// Rechecks pods that have changed. `newer` holds each one's batch position and new state.
fn recheck_pods(
    batch: &mut Vec<Candidate>,
    newer: Vec<(usize, Option<Arc<CachedObject>>)>,
    done: &mut Results,
    all_or_none: bool,
) {
    let mut refusals = BTreeMap::new();
    for (position, pod) in newer {
        let Some(candidate) = batch.get_mut(position) else { continue };
        match (decide::check_pod(&candidate.item, pod.as_deref()), pod) {
            (Ok(requirements), Some(pod)) => {
                candidate.requirements = requirements;
                candidate.pod = pod;
            }
            (Err(result), _) => {
                refusals.insert(candidate.index, *result);
            }
            (Ok(_), None) => {}
        }
    }

    record_refusals(batch, refusals, done, all_or_none);
}

/// Moves the rejected items to `done`, or all items with `all_or_none`. `refusals` is keyed by [`Candidate::index`].
fn record_refusals(
    batch: &mut Vec<Candidate>,
    refusals: BTreeMap<usize, BindResult>,
    done: &mut Results,
    all_or_none: bool,
) {
    batch.retain(|candidate| !refusals.contains_key(&candidate.index));
    if all_or_none && !refusals.is_empty() {
        done.extend(batch.drain(..).map(|candidate| (candidate.index, decide::gang_refusal())));
    }
    done.extend(refusals);
}

/// Moves all items of a batch to `done`. `revision` is the transaction's revision, if the plan binds any pod.
fn record_results(batch: &mut Vec<Candidate>, plan: BatchDecision, revision: i64, done: &mut Results) {
    for candidate in plan.granted.into_iter().filter_map(|position| batch.get(position)) {
        let node = candidate.node().to_owned();
        done.push((candidate.index, BindResult { node, revision, ..decide::result(Code::Bound, "") }));
    }

    done.extend(plan.refused.into_iter().filter_map(|(position, result)| Some((batch.get(position)?.index, result))));
    batch.clear();
}

/// Starts a tracing span for each pod, keyed by its position in the request. The span is empty if the pod is not
/// traced.
fn begin_spans(batch: &[Candidate]) -> BTreeMap<usize, Span> {
    if !trace::is_on() {
        return BTreeMap::new();
    }

    batch.iter().map(|candidate| (candidate.index, begin_span(candidate))).collect()
}

fn begin_span(candidate: &Candidate) -> Span {
    let span = Span::child("bind", &candidate.pod.object.meta().traceparent);
    span.set(trace::NODE, candidate.node());
    span
}

fn end_spans(spans: BTreeMap<usize, Span>, results: &Results) {
    for (index, result) in results {
        if let Some(span) = spans.get(index)
            && result.code() != Code::Bound
        {
            span.fail(&format_args!("{}: {}", result.code().as_str_name(), result.message));
        }
    }
}

fn load(candidate: &Candidate) -> BindingLoad<'_> {
    let keys = 1 + candidate.requirements.claims.len();
    BindingLoad { node: candidate.node(), keys, bytes: candidate.pod.inner.len() + BINDING_BYTES }
}

/// Sets `spec_revision`, the revision of the last spec change, in a pod that was just read. The datastore only knows
/// the last write of any field. If `known` has the same uid and generation, the spec is unchanged, so
/// `known.spec_revision` is still correct.
fn with_known_spec_revision(mut read: CachedObject, known: Option<&CachedObject>) -> CachedObject {
    if let Some(known) = known {
        let old = known.object.meta();
        let new = read.object.meta();
        if old.uid == new.uid && old.generation == new.generation {
            read.spec_revision = known.spec_revision;
        }
    }
    read
}

/// The bound pod in its stored form.
fn bound_pod(object: &Object, node: &str, now: minipod_proto::v1::Time) -> Option<Pod> {
    let mut pod = object.as_pod()?.clone();
    pod.metadata.get_or_insert_default().resource_version.clear();
    pod.spec_mut().node_name = node.to_owned();

    // A nomination reserves resources for a pod that is not bound yet, so a bound pod needs none.
    pod.status_mut().nominated_node_name.clear();
    pod.set_condition("PodScheduled", "True", "", "", now);
    Some(pod)
}
