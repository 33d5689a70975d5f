//! Applies the steps to a datastore.
//!
//! One transaction changes an object and stores what it loses. It also compares the keys that say what is left to do.
//! So a slow server cannot touch an object after another server has finished the migration and begun to serve.

use std::{collections::HashMap, time::Duration};

use futures_util::future::try_join_all;
use minipod_apiserver_storage::{
    CommitOutcome, Guard, Item, KeyWrite, PREFIX, StoreError, StoreTransaction, is_locked, keys,
    level::{self, FIRST_LEVEL, Levels, StoredLevel},
};
use minipod_identity::rbac::external_ips_for_all;
use minipod_proto::{
    Kind,
    v1::{Document, Object},
};

use crate::{
    FORMAT,
    datastore::{Datastore, decode},
    set_aside,
    steps::{self, Change, Facts, IgnoredOwners},
};

/// Format 2 and later: the digests of the uids whose `ownerReferences` are ignored. Before, all were.
pub(crate) const OLD_DEPENDENTS: &str = "/minipod/controllers/old-dependents";
/// Exists since format 3, in which `externalIPs` began to need a permission.
pub(crate) const EXTERNAL_IPS: &str = "/minipod/upgrades/external-ips";
/// Exists since format 3, in which pods began to get environment variables for Services.
pub(crate) const SERVICE_LINKS: &str = "/minipod/upgrades/service-links";
const PROGRESS_KEYS: [&str; 5] = [keys::FORMAT, keys::LEVEL, OLD_DEPENDENTS, EXTERNAL_IPS, SERVICE_LINKS];

const SUMMARIES: &str = "/minipod/replicas/";
/// A running API server renews its summary at least twice in this time.
const RENEWAL_WAIT: Duration = Duration::from_secs(11);
/// Concurrent transactions share a disk sync.
const CONCURRENT_WRITES: usize = 32;

/// Why an attempt has stopped.
enum AttemptError {
    /// Another server has changed what the attempt relied on.
    Overtaken,
    Store(StoreError),
}

impl From<StoreError> for AttemptError {
    fn from(error: StoreError) -> AttemptError {
        AttemptError::Store(error)
    }
}

/// See [`crate::run`].
pub(crate) async fn migrate(store: &impl Datastore, supported: Option<Levels>) -> Result<(), StoreError> {
    loop {
        let progress = store.read(PROGRESS_KEYS.map(Vec::from).into()).await?;

        match (Attempt { store, progress }).run(supported).await {
            Ok(()) => return Ok(()),
            Err(AttemptError::Overtaken) => {}
            Err(AttemptError::Store(error)) => return Err(error),
        }
    }
}

struct Attempt<'a, Store> {
    store: &'a Store,
    /// The items of [`PROGRESS_KEYS`].
    progress: Vec<Option<Item>>,
}

/// A change of a stored object.
struct PlannedChange {
    key: Vec<u8>,
    revision: i64,
    original: Object,
    change: Change,
}

impl PlannedChange {
    fn of(item: Item, facts: &Facts) -> Option<PlannedChange> {
        let original = decode(&item)?;
        let change = steps::migrate(&original, facts)?;
        Some(PlannedChange { key: item.key, revision: item.revision, original, change })
    }

    fn transaction(&self) -> StoreTransaction {
        let key = self.key.clone();
        let write = match &self.change.object {
            Some(object) => KeyWrite::Put(key.clone(), object.encode_inner()),
            None => KeyWrite::Delete(key.clone()),
        };
        let entry = set_aside::write(&key, self.revision, &self.original, &self.change);

        StoreTransaction {
            guards: vec![Guard::new(key, self.revision)],
            writes: entry.into_iter().chain([write]).collect(),
        }
    }
}

impl<Store: Datastore> Attempt<'_, Store> {
    async fn run(mut self, supported: Option<Levels>) -> Result<(), AttemptError> {
        let Some(level) = self.level() else { return Ok(()) };
        let Levels { lowest, highest } = supported.unwrap_or(Levels { lowest: level, highest: level });
        if level > highest || (level < lowest && self.is_cluster_running().await?) {
            return Ok(());
        }

        let is_recorded = self.format() >= FORMAT;
        // Only a migrated cluster can have left the first level. Its newer objects have no markers, and are active.
        let is_complete = is_recorded || level > FIRST_LEVEL || self.migrate_from_format_5().await?;

        if level < lowest {
            self.record(vec![level::write(lowest)]).await?;
            tracing::warn!(from = level, to = lowest, "the level of the stopped cluster is raised");
        }
        if is_complete && !is_recorded {
            match self.record(vec![KeyWrite::Put(keys::FORMAT.into(), FORMAT.to_string().into())]).await {
                // Users can free space only through a server. The next start finds nothing left to change.
                Err(AttemptError::Store(StoreError::Full { .. })) => {}
                recorded => recorded?,
            }
        }

        Ok(())
    }

    fn item(&self, key: &str) -> Option<&Item> {
        self.progress.iter().flatten().find(|item| item.key == key.as_bytes())
    }

    /// `None` if the key is damaged.
    fn level(&self) -> Option<i32> {
        let Some(item) = self.item(keys::LEVEL) else { return Some(FIRST_LEVEL) };
        StoredLevel::decode(&item.value, item.revision).map(|stored| stored.level)
    }

    /// 0 if the key is absent or damaged, because repeating the steps is harmless.
    fn format(&self) -> u32 {
        self.item(keys::FORMAT).and_then(|item| str::from_utf8(&item.value).ok()?.parse().ok()).unwrap_or(0)
    }

    /// A crash and a snapshot leave summaries behind too, and their timestamps may be wrong. So this waits for a write.
    async fn is_cluster_running(&self) -> Result<bool, StoreError> {
        let before = self.last_summary_revision().await?;
        if before == 0 {
            return Ok(false);
        }

        self.store.wait(RENEWAL_WAIT).await;
        Ok(self.last_summary_revision().await? > before)
    }

    async fn last_summary_revision(&self) -> Result<i64, StoreError> {
        let mut last = 0;
        self.store.scan(SUMMARIES, |summary| last = last.max(summary.revision)).await?;
        Ok(last)
    }

    /// Covers formats 1 to 5. Returns false if some Secrets must wait for their key.
    async fn migrate_from_format_5(&mut self) -> Result<bool, AttemptError> {
        let facts = self.gather_facts().await?;
        self.migrate_ingresses().await?;

        let prefixes = if facts.concerns_all_kinds() { vec![PREFIX.to_owned()] } else { prefixes_of(steps::KINDS) };
        let mut plans = Vec::new();
        let mut has_locked_secrets = false;
        for prefix in &prefixes {
            let plan = |item: Item| {
                has_locked_secrets |= is_locked(&item.key, &item.value);
                plans.extend(PlannedChange::of(item, &facts));
            };
            self.store.scan(prefix, plan).await?;
        }

        // The garbage collector deletes an object whose owner is gone, so owners go last.
        let (edits, removals): (Vec<_>, Vec<_>) = plans.into_iter().partition(|plan| plan.change.object.is_some());
        let (dependents, owners) =
            removals.into_iter().partition(|plan| !plan.original.meta().owner_references.is_empty());
        for plans in [edits, dependents, owners] {
            self.apply_all(plans, &facts).await?;
        }

        self.finish_one_time_steps(has_locked_secrets).await?;
        Ok(!has_locked_secrets)
    }

    async fn gather_facts(&self) -> Result<Facts, StoreError> {
        let mut facts = Facts {
            ignored_owners: match self.item(OLD_DEPENDENTS) {
                Some(list) => IgnoredOwners::Of(list.value.as_chunks().0.iter().copied().collect()),
                None => IgnoredOwners::OfAll,
            },
            predates_format_3: self.item(SERVICE_LINKS).is_none(),
            ..Facts::default()
        };

        for prefix in prefixes_of(Facts::KINDS) {
            let learn = |item: Item| decode(&item).iter().for_each(|object| facts.learn(object));
            self.store.scan(&prefix, learn).await?;
        }
        Ok(facts)
    }

    /// The Ingresses of a host depend on each other, so a conflict needs a new attempt.
    async fn migrate_ingresses(&self) -> Result<(), AttemptError> {
        let mut objects = Vec::new();
        let mut revisions = HashMap::new();
        for prefix in prefixes_of(&[Kind::Ingress, Kind::IngressClass, Kind::Service]) {
            let collect = |item: Item| {
                if let Some(object) = decode(&item) {
                    revisions.insert(item.key, (item.revision, objects.len()));
                    objects.push(object);
                }
            };
            self.store.scan(&prefix, collect).await?;
        }

        for (name, change) in steps::migrate_ingresses(&objects) {
            let key = keys::object(Kind::Ingress, &name);
            let Some(&(revision, index)) = revisions.get(&key) else { continue };

            let plan = PlannedChange { key, revision, original: objects[index].clone(), change };
            if let CommitOutcome::Conflict { .. } = self.commit_change(&plan).await? {
                return Err(AttemptError::Overtaken);
            }
        }
        Ok(())
    }

    async fn apply_all(&self, plans: Vec<PlannedChange>, facts: &Facts) -> Result<(), AttemptError> {
        let mut plans = plans.into_iter();
        while plans.len() > 0 {
            let mut writes = Vec::new();
            for plan in plans.by_ref().take(CONCURRENT_WRITES) {
                writes.push(self.apply(plan, facts));
            }
            try_join_all(writes).await?;
        }
        Ok(())
    }

    async fn apply(&self, mut plan: PlannedChange, facts: &Facts) -> Result<(), AttemptError> {
        while let CommitOutcome::Conflict { present } = self.commit_change(&plan).await? {
            let current = present.into_iter().next().flatten();
            let Some(next) = current.and_then(|item| PlannedChange::of(item, facts)) else { break };
            plan = next;
        }
        Ok(())
    }

    async fn commit_change(&self, plan: &PlannedChange) -> Result<CommitOutcome, AttemptError> {
        let outcome = self.commit(plan.transaction()).await?;
        if let CommitOutcome::Done { .. } = outcome {
            for reason in &plan.change.reasons {
                tracing::warn!(key = %plan.key.escape_ascii(), reason, "migrated: see `minictl upgrade set-aside`");
            }
        }
        Ok(outcome)
    }

    /// The previous release would repeat these steps if their keys were missing.
    async fn finish_one_time_steps(&mut self, has_locked_secrets: bool) -> Result<(), AttemptError> {
        let mut writes = Vec::new();
        if self.item(EXTERNAL_IPS).is_none() {
            writes.extend(self.keep_external_ips().await?);
        }
        for key in [EXTERNAL_IPS, SERVICE_LINKS].into_iter().filter(|key| self.item(key).is_none()) {
            writes.push(KeyWrite::Put(key.into(), b"decided".to_vec()));
        }
        if self.item(OLD_DEPENDENTS).is_none_or(|list| !list.value.is_empty() && !has_locked_secrets) {
            writes.push(KeyWrite::Put(OLD_DEPENDENTS.into(), Vec::new()));
        }

        if writes.is_empty() { Ok(()) } else { self.record(writes).await }
    }

    /// The users of a cluster that has roles keep their permission to set `externalIPs`.
    async fn keep_external_ips(&self) -> Result<Option<KeyWrite>, StoreError> {
        let Ok(mut binding) = Document::of(&external_ips_for_all()) else { return Ok(None) };
        let key = keys::object(Kind::ClusterRoleBinding, &binding.meta().name);
        let default_role = keys::object(Kind::ClusterRole, "system:aggregate-to-edit");
        let stored = self.store.read(vec![default_role, key.clone()]).await?;
        if !matches!(stored.as_slice(), [Some(_), None]) {
            return Ok(None);
        }

        binding.meta_mut().uid = uuid::Uuid::new_v4().to_string();
        binding.meta_mut().creation_timestamp = Some(minipod_clock::now().into());
        Ok(Some(KeyWrite::Put(key, Object::from(binding).encode_inner())))
    }

    /// Writes progress keys, and updates this attempt's copy of them.
    async fn record(&mut self, writes: Vec<KeyWrite>) -> Result<(), AttemptError> {
        let transaction = StoreTransaction { guards: Vec::new(), writes: writes.clone() };
        let CommitOutcome::Done { revision } = self.commit(transaction).await? else {
            return Err(AttemptError::Overtaken);
        };

        for write in writes {
            if let KeyWrite::Put(key, value) = write
                && let Some(index) = PROGRESS_KEYS.iter().position(|known| known.as_bytes() == key)
            {
                self.progress[index] = Some(Item { key, value, revision });
            }
        }
        Ok(())
    }

    /// Commits unless a progress key has changed.
    async fn commit(&self, mut transaction: StoreTransaction) -> Result<CommitOutcome, AttemptError> {
        let own_guards = transaction.guards.len();
        let guards = PROGRESS_KEYS
            .into_iter()
            .zip(&self.progress)
            .map(|(key, item)| Guard::new(key, revision_of(item.as_ref())));
        transaction.guards.extend(guards);

        let outcome = self.store.commit(transaction).await?;
        if let CommitOutcome::Conflict { present } = &outcome
            && present.iter().skip(own_guards).zip(&self.progress).any(|(now, before)| now != before)
        {
            return Err(AttemptError::Overtaken);
        }
        Ok(outcome)
    }
}

fn revision_of(item: Option<&Item>) -> i64 {
    item.map_or(0, |item| item.revision)
}

/// The only custom resources that have a step are those of the Gateway API.
fn prefixes_of(kinds: &[Kind]) -> Vec<String> {
    let prefix = |kind: &Kind| match kind {
        Kind::Custom => format!("{}{}/", keys::kind_prefix(Kind::Custom), minipod_routing::gateway_api::GROUP),
        kind => keys::kind_prefix(*kind),
    };
    kinds.iter().map(prefix).collect()
}
