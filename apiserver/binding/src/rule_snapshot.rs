//! Collects the inter-pod rules, such as anti-affinity, that a *batch* (the pods that one transaction binds) could
//! violate. The API server reads the rules from its watch cache, which may lag. So the transaction compares some keys
//! (its *guards*), and fails if they have changed since that read.
//!
//! Before a server binds a pod with a rule, it *registers* the rule's selector in a list in the datastore (logs and
//! metrics say `announce`). Every binding compares this list. Each selector also maps to a *conflict key*, which the
//! binding of a matching pod compares and writes. `minipod_apiserver_cache::rules::registered_rules` explains why
//! concurrent bindings then cannot violate a rule.

use std::{collections::BTreeSet, sync::PoisonError};

use minipod_apiserver_cache::{
    RuleKeys,
    rules::{
        PodRules,
        batch_rules::{BatchPod, BatchRules},
        counter_cache::ClusterView,
        registered_rules::{self, ConflictKeys, RegisteredRules, RuleSelector},
    },
};
use minipod_apiserver_storage::{CommitOutcome, Guard, Item, KeyWrite, StoreError, error::ApiError, keys};
use minipod_proto::{Kind, Resource, rules::Labels};

use super::{
    Binder,
    execute::{Candidate, MAX_ATTEMPTS},
};

/// Revisions that the cache must reach before the next decision on a batch.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct MinRevision {
    /// The cache must reach this revision before the next attempt.
    pub(super) next_attempt: i64,
    /// A lagging cache can make a rule reject a pod by mistake, so a rejection is final only once the cache has reached
    /// this revision: the datastore's revision at the first rejection.
    pub(super) final_refusal: Option<i64>,
}

/// The state that a batch was checked against.
pub(super) struct RuleSnapshot {
    /// The cache reflected all changes up to this revision, and possibly later ones.
    pub(super) revision: i64,
    /// The keys that the transaction compares: first the list of registered selectors, and then the conflict keys of
    /// the batch.
    pub(super) guards: Vec<Guard>,
    /// The conflict keys of the batch.
    pub(super) conflict_keys: ConflictKeys,
    /// Conflict keys of each pod, by its position in the batch.
    keys_by_pod: Vec<ConflictKeys>,
    /// The rules, with the counts of the pods that they select; `None` if no rule affects a pod of the batch.
    pub(super) batch_rules: Option<BatchRules>,
}

impl RuleSnapshot {
    /// After a failed transaction: the newest revision among the compared keys that have changed; 0 if none has.
    /// `present` holds the current values of the keys in [`RuleSnapshot::guards`].
    pub(super) fn conflict_revision(&self, present: &[Option<Item>]) -> i64 {
        let expected = self.guards.iter().map(|guard| guard.revision);
        let now = present.iter().map(|item| item.as_ref().map_or(0, |item| item.revision));
        expected.zip(now).filter(|(expected, now)| expected != now).map(|(_, now)| now).max().unwrap_or(0)
    }

    /// The conflict keys that the bindings of the pods at these positions write.
    pub(super) fn conflict_keys_of(&self, positions: &[usize]) -> ConflictKeys {
        positions.iter().filter_map(|position| self.keys_by_pod.get(*position)).fold(0, |all, own| all | own)
    }
}

impl Binder {
    /// The conflict keys that a pod's binding writes, according to the selectors in the cache.
    pub(super) fn conflict_keys_for(&self, rule_keys: &RuleKeys, candidate: &Candidate) -> ConflictKeys {
        let own = candidate
            .requirements
            .pod_rules
            .iter()
            .flat_map(|pod_rules| pod_rules.selectors())
            .filter_map(RuleSelector::of);
        let own = own.map(|rule_selector| {
            rule_keys.registered_rules.covering(&rule_selector).unwrap_or_else(|| rule_selector.conflict_key())
        });
        own.fold(matching_conflict_keys(&rule_keys.registered_rules, candidate), |all, conflict_keys| {
            all | conflict_keys
        })
    }

    /// Waits until the cache has reached `min_revision`, and collects the rules that a batch could violate. If the
    /// batch has rules that are not registered yet, it registers them first.
    pub(super) async fn snapshot_rules(
        &self,
        batch: &[Candidate],
        mut min_revision: i64,
    ) -> Result<RuleSnapshot, StoreError> {
        self.caught_up.get_or_try_init(|| self.register_existing_rules()).await?;
        for _ in 0..MAX_ATTEMPTS {
            self.wait_for_revision(min_revision).await?;
            // Read the keys before the pods. A binding between the two reads then fails the transaction. In the other
            // order it would go unnoticed.
            let rule_keys = self.registry.cache.rule_keys();
            let mut keys_by_pod = Vec::with_capacity(batch.len());
            let mut missing = BTreeSet::new();

            for candidate in batch {
                let mut conflict_keys = matching_conflict_keys(&rule_keys.registered_rules, candidate);
                let selectors = candidate.requirements.pod_rules.iter().flat_map(|pod_rules| pod_rules.selectors());
                for rule_selector in selectors.filter_map(RuleSelector::of) {
                    match rule_keys.registered_rules.covering(&rule_selector) {
                        Some(own) => conflict_keys |= own,
                        None => drop(missing.insert(rule_selector)),
                    }
                }
                keys_by_pod.push(conflict_keys);
            }

            if !missing.is_empty() {
                min_revision = min_revision.max(self.register_selectors(&missing).await?);
                continue;
            }

            let all = keys_by_pod.iter().fold(0, |all, conflict_keys| all | conflict_keys);
            if self.wait_for_reservations(&rule_keys, all).await {
                continue;
            }

            // The transaction would fail if the cache does not yet reflect this server's own last write to these keys.
            let own = self.last_write(all);
            if rule_keys.revision < own {
                min_revision = min_revision.max(own);
                continue;
            }

            let has_rules = all != 0 || batch.iter().any(|candidate| candidate.requirements.pod_rules.is_some());
            let rules_guard = Guard::new(keys::registered_rules(), rule_keys.registered_at);
            return Ok(RuleSnapshot {
                revision: rule_keys.revision,
                guards: std::iter::once(rules_guard).chain(conflict_guards(&rule_keys, all)).collect(),
                conflict_keys: all,
                keys_by_pod,
                batch_rules: has_rules.then(|| self.batch_rules(batch)),
            });
        }

        Err(contended("look at the rules between pods", "they changed"))
    }

    fn batch_rules(&self, batch: &[Candidate]) -> BatchRules {
        let cache = &self.registry.cache;
        let batch_pods = batch.iter().filter_map(|candidate| {
            Some(BatchPod {
                pod: candidate.pod.object.as_pod()?,
                pod_rules: candidate.requirements.pod_rules.as_deref(),
            })
        });
        let batch_pods: Vec<BatchPod> = batch_pods.collect();
        let nodes: BTreeSet<&str> = batch.iter().map(Candidate::node).collect();
        let nodes: Vec<&str> = nodes.into_iter().collect();
        let labels_of = |namespace: &str| {
            cache.get(Kind::Namespace, namespace).map_or_else(Labels::new, |entry| entry.object.meta().labels.clone())
        };
        let cluster_view = ClusterView {
            labels_of: &labels_of,
            // This must be read before the labels. If a label changes in between, the pods are merely counted again
            // later. In the other order, the change would be missed.
            namespaces_at: cache.namespaces_relabelled(),
            pods: &|since| cache.changes_since(Kind::Pod, since),
            nodes: &|since| cache.changes_since(Kind::Node, since),
        };
        let mut counter_cache = self.counter_cache.lock().unwrap_or_else(PoisonError::into_inner);
        BatchRules::new(&batch_pods, &nodes, cluster_view, &mut counter_cache)
    }

    /// Adds what the list lacks of the bound pods' rules. The list is derived from the pods, so it needs no migration.
    /// Runs once, before this server's first binding.
    async fn register_existing_rules(&self) -> Result<(), StoreError> {
        self.wait_for_revision(self.registry.storage.revision().await?).await?;
        let registered_rules = self.registry.cache.rule_keys().registered_rules;
        let mut missing = self.needed_selectors();
        missing.retain(|rule_selector| registered_rules.covering(rule_selector).is_none());
        self.register_selectors(&missing).await.map(drop)
    }

    /// Adds selectors to the stored list. Returns a revision at which the list contains them.
    async fn register_selectors(&self, additions: &BTreeSet<RuleSelector>) -> Result<i64, StoreError> {
        for attempt in 0..MAX_ATTEMPTS {
            // Read the keys before the pods, so that a binding between the two reads fails the transaction.
            let rule_keys = self.registry.cache.rule_keys();
            let (item, _) = self.registry.storage.get(keys::registered_rules()).await?;
            let list_revision = item.as_ref().map_or(0, |item| item.revision);
            let known = item.map_or_else(RegisteredRules::default, |item| {
                RegisteredRules::decode(&item.value).unwrap_or_else(|_| RegisteredRules::everything())
            });
            let additions: Vec<RuleSelector> =
                additions.iter().filter(|rule_selector| known.covering(rule_selector).is_none()).cloned().collect();
            if additions.is_empty() {
                return Ok(list_revision);
            }

            // Only the first attempts remove unused selectors. A removal compares conflict keys, so it might never
            // succeed while other servers keep writing these keys.
            let prunes = known.should_prune(additions.len()) && attempt < MAX_ATTEMPTS / 4;
            let needed = prunes.then(|| self.needed_selectors());
            let (next, dropped) = known.with(&additions, needed.as_ref());
            let mut guards = vec![Guard::new(keys::registered_rules(), list_revision)];

            // Another server may have just bound a pod whose rule needs one of the removed selectors. That binding
            // wrote the selector's conflict key, so comparing the key detects it.
            guards.extend(conflict_guards(&rule_keys, dropped));
            let write = KeyWrite::Put(keys::registered_rules(), next.encode());
            match self.registry.storage.txn(guards, vec![write]).await? {
                CommitOutcome::Done { revision } => {
                    tracing::debug!(announcements = next.len(), revision, "rules between pods are announced");
                    self.registrations.increment();
                    return Ok(revision);
                }
                CommitOutcome::Conflict { present } => {
                    self.wait_for_revision(present.iter().flatten().map(|item| item.revision).max().unwrap_or(0))
                        .await?;
                }
            }
        }

        Err(contended("announce a rule between pods", "the announcements changed"))
    }

    /// Selectors for the rules of all pods that have not terminated.
    fn needed_selectors(&self) -> BTreeSet<RuleSelector> {
        let pods = self.registry.cache.all(Kind::Pod);
        let living = pods.iter().filter_map(|entry| entry.object.as_pod()).filter(|pod| !pod.is_terminal());
        // A pod with invalid rules was never bound.
        let all_rules = living.filter_map(|pod| PodRules::of(pod).ok().flatten());
        all_rules.flat_map(|pod_rules| pod_rules.selectors().filter_map(RuleSelector::of).collect::<Vec<_>>()).collect()
    }

    /// Waits until the cache has reached a revision.
    pub(super) async fn wait_for_revision(&self, revision: i64) -> Result<(), StoreError> {
        if self.registry.cache.revision() >= revision {
            return Ok(());
        }
        let reached = self.registry.cache.wait_for_revision(revision).await;
        reached.map_err(|error: ApiError| StoreError::Unavailable {
            operation: "follow the datastore",
            detail: error.to_string(),
        })
    }

    /// The revision at which this server last wrote any of these conflict keys.
    fn last_write(&self, conflict_keys: ConflictKeys) -> i64 {
        if conflict_keys == 0 {
            return 0;
        }
        let last_writes = self.last_writes.lock().unwrap_or_else(PoisonError::into_inner);
        registered_rules::numbers(conflict_keys).map(|number| last_writes[number]).max().unwrap_or(0)
    }

    /// Records that this server has written conflict keys.
    pub(super) fn note_written(&self, conflict_keys: ConflictKeys, revision: i64) {
        if conflict_keys == 0 {
            return;
        }
        let mut last_writes = self.last_writes.lock().unwrap_or_else(PoisonError::into_inner);
        for number in registered_rules::numbers(conflict_keys) {
            last_writes[number] = revision.max(last_writes[number]);
        }
    }
}

/// Guards that require these conflict keys to be unchanged since they were read from the cache.
fn conflict_guards(rule_keys: &RuleKeys, conflict_keys: ConflictKeys) -> impl Iterator<Item = Guard> {
    registered_rules::numbers(conflict_keys)
        .map(|number| Guard::new(keys::conflict_key(number), rule_keys.conflict_keys.get(number).copied().unwrap_or(0)))
}

/// Conflict keys of the selectors that match a pod.
fn matching_conflict_keys(registered_rules: &RegisteredRules, candidate: &Candidate) -> ConflictKeys {
    match candidate.pod.object.as_pod() {
        Some(pod) if !registered_rules.is_empty() => {
            registered_rules.conflict_keys_of(pod.namespace(), &pod.meta().labels)
        }
        _ => 0,
    }
}

fn contended(operation: &'static str, what: &str) -> StoreError {
    StoreError::Unavailable { operation, detail: format!("{what} {MAX_ATTEMPTS} times meanwhile") }
}
