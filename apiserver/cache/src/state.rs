//! The contents of the API server's watch cache: objects, indexes, internal records and open watches. No I/O;
//! [`super::Cache`] keeps it behind a lock.
//!
//! The internal records (see `records`) include each node's *ledger* of allocatable and used resources, and the
//! heartbeat of each API server *replica*. *Locked* Secrets are those that this server cannot decrypt. An object's
//! *summary* holds its frequently read fields, and a *group* is the objects that share a secondary index key.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque, btree_map},
    ops::Bound,
    sync::{Arc, Weak},
    time::Instant,
};

use minipod_apiserver_storage::{error::ApiError, ledger::Ledger, timelines::Timelines};
use minipod_proto::{
    Kind,
    disruption::Counted,
    node_loss,
    selector::LabelSelector,
    v1::{Pod, watch_event::Type},
};

use crate::{
    Cache, ChangeListener, ConflictKeyReservation, Limits, LockedSecrets, ObservedLeader, ObservedReplica,
    ObservedSession, RuleKeys, StoredStage,
    change::CacheChange,
    counts::BudgetCounts,
    entry::CachedObject,
    filter::Filter,
    history::{ChangeHistory, RecentChanges},
    leases::ObservedLease,
    node_identity::NodeIdentity,
    records::{DecodedChange, StoreRecord},
    rules::counter::ChangesSince,
    secondary_index::{IndexKey, SecondaryIndex},
    subscription::Subscription,
    watch_queue::{StallCheck, WatchQueue},
    watcher::{self, Delivery, WatchSender, WatchTermination},
};

/// The memory of a decoded pod without content, with its index entries.
const POD_BYTES: usize = 8 << 10;

/// The objects of one kind, and the watchers of that kind.
#[derive(Default)]
pub(super) struct KindState {
    /// The indexes share these keys.
    pub objects: BTreeMap<Arc<str>, Arc<CachedObject>>,
    /// No object of this kind has changed after this revision, see [`Cache::changed_at`].
    pub changed_at: i64,
    groups: SecondaryIndex,
    recent: RecentChanges,
    pub watchers: HashMap<u64, WatchSender>,
    /// Ids of the watchers that watch only the pods of one node, by node.
    by_node: HashMap<String, HashSet<u64>>,
    /// Ids of the other watchers that watch only one namespace, by namespace.
    by_namespace: HashMap<String, HashSet<u64>>,
    /// Ids of all other watchers.
    unindexed: HashSet<u64>,
}

#[derive(Default)]
pub(super) struct CacheState {
    pub revision: i64,
    /// The datastore's revision when the current watch began. Changes up to it are replayed, so their arrival time is
    /// meaningless.
    pub replayed_until: i64,
    pub limits: Limits,
    /// Indexed by kind.
    pub kinds: Vec<KindState>,
    pub history: ChangeHistory,
    /// The most recently written entries, oldest first. They stay decoded, because they are often written again soon.
    /// Each has its stored size.
    decoded: VecDeque<(Kind, Weak<CachedObject>, usize)>,
    /// The sum of those sizes.
    decoded_bytes: usize,
    /// The [memory](Limits::pods_bytes) that all pods take when they are decoded.
    pub pods_bytes: usize,
    /// Names of the nodes that have a `NoExecute` taint or are marked unreachable.
    pub evicting_nodes: BTreeSet<String>,
    /// When this server last saw each unreachable node recover.
    pub node_recoveries: HashMap<String, Instant>,
    /// Keys of the bound pods, by node.
    pub pods_by_node: HashMap<String, BTreeSet<Arc<str>>>,
    pub ledgers: HashMap<String, (Arc<Ledger>, i64)>,
    pub replicas: HashMap<String, ObservedReplica>,
    /// The API server that each node's agent is connected to, by node name.
    pub sessions: HashMap<String, ObservedSession>,
    /// The leases, during which a node's pods must not move to other nodes, by node name.
    pub leases: HashMap<String, ObservedLease>,
    /// The machine and the revoked certificates of each node, by node name.
    pub identities: HashMap<String, NodeIdentity>,
    /// The pod counts of PodDisruptionBudgets.
    pub counts: BudgetCounts,
    /// The registered inter-pod rules, such as anti-affinity, and the *conflict keys* that serialize the bindings they
    /// affect. Its `revision` is not kept up to date.
    pub rule_keys: RuleKeys,
    /// The revision of the last namespace label change.
    pub namespaces_relabelled: i64,
    pub locked: LockedSecrets,
    pub leader: Option<ObservedLeader>,
    pub encryption_stage: StoredStage,
    pub level: minipod_apiserver_storage::level::StoredLevel,
    pub timelines: Timelines,
    pub listeners: Vec<Arc<ChangeListener>>,
    next_watcher: u64,
}

/// The key prefix of a namespace. An empty name means all namespaces.
pub(super) fn key_prefix(namespace: &str) -> String {
    if namespace.is_empty() { String::new() } else { format!("{namespace}/") }
}

impl KindState {
    pub fn get(&self, key: &str) -> Option<&Arc<CachedObject>> {
        self.objects.get(key)
    }

    /// The objects whose keys begin with `prefix`.
    pub fn with_prefix<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a Arc<CachedObject>> {
        let later = self.objects.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
        later.take_while(move |(key, _)| key.starts_with(prefix)).map(|(_, entry)| entry)
    }

    /// The objects in a group whose keys begin with `prefix`.
    pub fn in_group<'a>(&'a self, group: IndexKey, prefix: &'a str) -> impl Iterator<Item = &'a Arc<CachedObject>> {
        self.groups.keys(group, prefix).filter_map(|key| self.get(key))
    }

    /// The objects whose keys begin with `prefix`, and which may have these labels.
    pub fn candidates(&self, prefix: &str, labels: &LabelSelector) -> Vec<Arc<CachedObject>> {
        match self.groups.candidates(labels, prefix) {
            Some(keys) => keys.filter_map(|key| self.get(key)).cloned().collect(),
            None => self.with_prefix(prefix).cloned().collect(),
        }
    }

    #[cfg(test)]
    pub fn is_unwatched(&self) -> bool {
        self.watchers.is_empty() && self.by_node.is_empty() && self.by_namespace.is_empty() && self.unindexed.is_empty()
    }

    fn index_of(&mut self, filter: &Filter) -> &mut HashSet<u64> {
        match (filter.node(), filter.namespace.as_str()) {
            (Some(node), _) => self.by_node.entry(node.to_owned()).or_default(),
            (None, "") => &mut self.unindexed,
            (None, namespace) => self.by_namespace.entry(namespace.to_owned()).or_default(),
        }
    }

    pub fn remove(&mut self, id: u64) {
        let Some(watcher) = self.watchers.remove(&id) else { return };
        let ids = self.index_of(&watcher.filter);
        ids.remove(&id);
        if ids.is_empty() {
            match watcher.filter.node() {
                Some(node) => self.by_node.remove(node),
                None => self.by_namespace.remove(&watcher.filter.namespace),
            };
        }
    }

    /// Ids of the watchers that a change may affect, without duplicates.
    fn concerned<'a>(&'a self, change: &'a CacheChange) -> impl Iterator<Item = u64> + 'a {
        let state = |entry: &'a Option<Arc<CachedObject>>| entry.as_deref();
        let before = state(&change.before);
        let after = state(&change.after);
        let nodes = [before.map_or("", CachedObject::node), after.map_or("", CachedObject::node)];
        let second = if nodes[0] == nodes[1] { "" } else { nodes[1] };
        let of_nodes = [nodes[0], second].into_iter().filter(|node| !node.is_empty());
        let by_node = of_nodes.filter_map(|node| self.by_node.get(node)).flatten();
        let by_namespace = self.by_namespace.get(change.last().namespace()).into_iter().flatten();
        self.unindexed.iter().chain(by_namespace).chain(by_node).copied()
    }
}

impl CacheState {
    pub fn new(limits: Limits) -> CacheState {
        CacheState { limits, kinds: (0..Kind::COUNT).map(|_| KindState::default()).collect(), ..CacheState::default() }
    }

    pub fn kind(&self, kind: Kind) -> &KindState {
        &self.kinds[kind as usize]
    }

    pub fn pods_of(&self, node: &str) -> Vec<Arc<CachedObject>> {
        let keys = self.pods_by_node.get(node).into_iter().flatten();
        keys.filter_map(|key| self.kind(Kind::Pod).get(key).cloned()).collect()
    }

    /// See [`Cache::changes_since`].
    pub fn changes_since(&self, kind: Kind, since: i64) -> ChangesSince {
        let state = self.kind(kind);
        if let Some(changes) = state.recent.after(since) {
            return ChangesSince::Changes(changes, self.revision);
        }
        let all = state.objects.values().filter(|entry| kind != Kind::Pod || !entry.node().is_empty());
        ChangesSince::All(all.cloned().collect(), self.revision)
    }

    /// The objects that may match a filter, based on the indexes alone. [`Filter::selects_entry`] does the exact check.
    pub fn candidates(&self, kind: Kind, filter: &Filter) -> Vec<Arc<CachedObject>> {
        if let (Kind::Pod, Some(node)) = (kind, filter.node()) {
            let mut entries = self.pods_of(node);
            entries.retain(|entry| filter.has_key(&entry.key));
            return entries;
        }
        self.kind(kind).candidates(&filter.prefix(), &filter.labels)
    }

    pub fn subscribe(
        &mut self,
        cache: &Arc<Cache>,
        kind: Kind,
        filter: Filter,
        from: i64,
    ) -> Result<Subscription, ApiError> {
        let revision = self.revision;
        let mut backlog = None;
        let queue = Arc::new(WatchQueue::default());
        if from == 0 {
            let present = self.candidates(kind, &filter).into_iter().filter(|entry| filter.selects_entry(entry));
            let mut initial: Vec<Delivery> =
                present.map(|entry| Delivery { kind: Type::Added, entry: Some(entry), revision: 0 }).collect();
            initial.push(Delivery { kind: Type::Bookmark, entry: None, revision });
            backlog = Some(initial);
        } else {
            let oldest = self.history.oldest(kind);
            if from < oldest {
                return Err(watcher::expired(oldest));
            }
            queue.start(self.history.after(kind, from));
        }

        let id = self.next_watcher;
        self.next_watcher += 1;
        let state = &mut self.kinds[kind as usize];
        state.index_of(&filter).insert(id);

        let start = revision.max(from);
        let watcher = WatchSender {
            filter: filter.clone(),
            from: start,
            delivered: start,
            queue: Arc::clone(&queue),
            wants_bookmarks: true,
            is_pausable: false,
            is_paused: false,
            unread_events: 0,
        };
        state.watchers.insert(id, watcher);
        Ok(Subscription { cache: Arc::clone(cache), kind, id, filter, backlog, queue, revision })
    }

    /// See [`Cache::pause_stalled_watches`].
    pub fn pause_stalled_watches(&mut self) -> bool {
        let mut has_suspects = false;
        let watchers = self.kinds.iter_mut().flat_map(|state| state.watchers.values_mut());
        for watcher in watchers.filter(|watcher| watcher.is_pausable) {
            match watcher.queue.check_for_stall(self.limits.unpaused_events) {
                StallCheck::LittleUnread => {}
                StallCheck::Suspect => has_suspects = true,
                StallCheck::Paused => watcher.is_paused = true,
            }
        }
        has_suspects
    }

    /// Continues a paused watch with the changes after a revision. Returns false if it has terminated the watch
    /// instead, because the history no longer has them.
    pub fn continue_watch(&mut self, kind: Kind, id: u64, after: i64) -> bool {
        let state = &mut self.kinds[kind as usize];
        // A missing watcher has been terminated by a relist.
        let Some(watcher) = state.watchers.get_mut(&id) else { return true };

        let oldest = self.history.oldest(kind);
        if after < oldest {
            watcher.queue.terminate(WatchTermination::Relisted { oldest });
            state.remove(id);
            return false;
        }

        watcher.queue.start(self.history.after(kind, after));
        watcher.is_paused = false;
        true
    }

    /// Sends a bookmark to each watcher whose queue has space.
    pub fn bookmark(&mut self) {
        let revision = self.revision;
        for state in &mut self.kinds {
            state.recent.tick(revision);
            for watcher in state.watchers.values_mut() {
                watcher.offer_bookmark(revision, self.limits);
            }
        }
    }

    pub fn replace(&mut self, decoded: Vec<DecodedChange>, revision: i64) {
        for watcher in self.kinds.iter().flat_map(|state| state.watchers.values()) {
            watcher.queue.terminate(WatchTermination::Relisted { oldest: revision });
        }

        self.listeners.iter().for_each(|listener| listener.miss());
        *self = CacheState {
            revision,
            namespaces_relabelled: revision,
            identities: std::mem::take(&mut self.identities),
            locked: self.locked.clone(),
            listeners: std::mem::take(&mut self.listeners),
            replayed_until: self.replayed_until,
            next_watcher: self.next_watcher,
            ..CacheState::new(self.limits)
        };
        for state in &mut self.kinds {
            state.recent.restart(revision);
            state.changed_at = revision;
        }

        self.history.restart(revision);
        for record in decoded {
            match record.content {
                StoreRecord::Object(kind, key, Some(entry)) => {
                    self.index(kind, &key, None, Some(&entry));
                    self.kinds[kind as usize].objects.insert(key, entry);
                }
                other => self.apply_internal_record(other, record.revision),
            }
        }

        // Compute the PodDisruptionBudget counts last, because a budget may precede its pods in the list.
        let budgets: Vec<Arc<CachedObject>> = self.kind(Kind::PodDisruptionBudget).objects.values().cloned().collect();
        budgets.iter().for_each(|entry| self.count(None, Some(entry)));
    }

    /// Applies changes and sends their events. Returns the number of watches terminated because their readers were too
    /// slow.
    pub fn apply(&mut self, decoded: Vec<DecodedChange>, revision: i64) -> u64 {
        let mut termination = 0;
        let now_us = minipod_component_base::clock::wall_us();
        let mut decoded = decoded.into_iter().peekable();
        while let Some(first) = decoded.next() {
            let at = first.revision;
            let mut group = vec![first.content];
            while let Some(next) = decoded.next_if(|next| next.revision == at) {
                group.push(next.content);
            }

            // After a reconnect, the datastore may repeat changes that the cache already has.
            if at > self.revision {
                let seen_us = if at > self.replayed_until { now_us } else { 0 };
                termination += self.apply_transaction(group, at, seen_us);
                self.revision = at;
            }
        }

        self.revision = self.revision.max(revision);
        termination
    }

    /// `seen_us` is the time of the transaction for [`CachedObject::committed_us`].
    fn apply_transaction(&mut self, group: Vec<StoreRecord>, revision: i64, seen_us: u64) -> u64 {
        let mut pending: HashMap<(Kind, u64), Vec<Delivery>> = HashMap::new();
        for content in group {
            let StoreRecord::Object(kind, key, entry) = content else {
                self.apply_internal_record(content, revision);
                continue;
            };

            let Some(change) = self.change_object(kind, key, entry, (revision, seen_us)) else { continue };
            let has_policies = !self.kind(Kind::NetworkPolicy).objects.is_empty();
            let state = &mut self.kinds[kind as usize];
            state.changed_at = revision;
            for change in change.per_object() {
                self.listeners.iter().for_each(|listener| listener.offer(kind, &change, has_policies));
                for id in state.concerned(&change) {
                    let Some(watcher) = state.watchers.get(&id).filter(|watcher| watcher.wants(revision)) else {
                        continue;
                    };
                    if let Some((event, entry)) = watcher.event_for(&change, self.limits.decoded) {
                        let delivery = Delivery { kind: event, entry: Some(entry), revision };
                        pending.entry((kind, id)).or_default().push(delivery);
                    }
                }

                state.recent.keep(&change);
                self.history.keep(kind, &change, self.limits);
            }
        }

        let limits = self.limits;
        let mut termination = 0;
        for ((kind, id), mut deliveries) in pending {
            watcher::set_resume_revisions(&mut deliveries, revision);
            let state = &mut self.kinds[kind as usize];
            let keep = state.watchers.get_mut(&id).is_none_or(|watcher| watcher.offer(deliveries, revision, limits));
            if !keep {
                state.remove(id);
                termination += 1;
            }
        }

        termination
    }

    fn change_object(
        &mut self,
        kind: Kind,
        key: Arc<str>,
        entry: Option<Arc<CachedObject>>,
        (revision, seen_us): (i64, u64),
    ) -> Option<CacheChange> {
        let objects = &mut self.kinds[kind as usize].objects;
        let Some(mut entry) = entry else {
            let before = objects.remove(&key)?;
            self.index(kind, &key, Some(&before), None);
            self.count(Some(&before), None);
            return Some(CacheChange::deletion(revision, before));
        };

        // Most writes to a running pod are status updates, which edit its bytes. So a large cache frees the decoded pod
        // as soon as the watchers have it. Most Events are never read or written again.
        let is_running_in_large_cache = entry.summary.has_container_statuses && objects.len() > self.limits.decoded;
        let keeps_bytes = is_running_in_large_cache || kind == Kind::Event;
        let kept =
            |entry: &Arc<CachedObject>| if keeps_bytes { Arc::new(entry.undecoded()) } else { Arc::clone(entry) };

        // One lookup for reading and writing: with many objects, comparing keys is a large part of a change's cost.
        let place = objects.entry(key);
        let key = Arc::clone(place.key());
        let before = match place {
            btree_map::Entry::Occupied(mut present) => {
                let before = present.get();
                let after = &entry;
                let old = &before.summary;
                let new = &after.summary;
                let same_object = old.uid == new.uid;
                let same_generation = old.generation == new.generation;

                // `get_mut` always succeeds, because the new entry is not shared yet. A *routine* update is a pod
                // status change that does not affect scheduling.
                if let Some(after) = Arc::get_mut(&mut entry) {
                    after.is_routine = after.is_routine_update_of(before);
                    after.committed_us = if same_object { before.committed_us } else { seen_us };
                    if same_object && same_generation {
                        after.spec_revision = before.spec_revision;
                    }
                }
                Some(present.insert(kept(&entry)))
            }
            btree_map::Entry::Vacant(place) => {
                if let Some(new) = Arc::get_mut(&mut entry) {
                    new.committed_us = seen_us;
                }
                place.insert(kept(&entry));
                None
            }
        };
        let old_labels = || before.as_ref().map(|before| &before.object.meta().labels);
        if kind == Kind::Namespace && old_labels() != Some(&entry.object.meta().labels) {
            self.namespaces_relabelled = revision;
        }

        self.index(kind, &key, before.as_deref(), Some(&entry));
        self.count(before.as_deref(), Some(&entry));
        if !keeps_bytes {
            self.decoded.push_back((kind, Arc::downgrade(&entry), entry.inner.len()));
            self.decoded_bytes += entry.inner.len();
        }

        while (self.decoded.len() > self.limits.decoded || self.decoded_bytes > self.limits.decoded_bytes)
            && let Some((kind, oldest, bytes)) = self.decoded.pop_front()
        {
            self.decoded_bytes -= bytes;
            if let Some(oldest) = oldest.upgrade() {
                self.drop_decoded(kind, &oldest);
            }
        }

        // `before` and `after` may be different objects of the same name. Their uids tell them apart.
        Some(CacheChange::write(revision, before, entry))
    }

    /// Replaces an entry by one without the decoded object, unless the object has changed since. The memory is freed
    /// when the last user of `entry` drops it.
    pub fn drop_decoded(&mut self, kind: Kind, entry: &Arc<CachedObject>) {
        let present = self.kinds[kind as usize].objects.get_mut(entry.key.as_str());
        if let Some(present) = present.filter(|present| Arc::ptr_eq(present, entry)) {
            *present = Arc::new(entry.undecoded());
        }
    }

    /// A PodDisruptionBudget's pod counts.
    pub fn counted(&self, namespace: &str, key: &str) -> Option<Counted> {
        self.counts.of(namespace, key, |kind, key| Some(self.kind(kind).get(key)?.object.decoded()))
    }

    /// Updates the counts of the disruption budgets.
    fn count(&mut self, before: Option<&CachedObject>, after: Option<&CachedObject>) {
        let Some(last) = after.or(before) else { return };
        let namespace = last.namespace();
        match last.object.stored_kind() {
            Kind::Pod if self.counts.has_budgets(namespace) => {
                self.counts.pod(namespace, pod_of(before), pod_of(after))
            }
            Kind::PodDisruptionBudget if after.is_none() => self.counts.forget(namespace, &last.key),
            Kind::PodDisruptionBudget if before.is_none_or(|before| before.spec_revision != last.spec_revision) => {
                let Some(budget) = last.object.as_budget() else { return };
                let prefix = key_prefix(namespace);
                let pods = self.kinds[Kind::Pod as usize].with_prefix(&prefix);
                self.counts.budget(&last.key, budget, pods.filter_map(|entry| entry.object.as_pod()));
            }
            _ => {}
        }
    }

    /// Updates `evicting_nodes` and `node_recoveries`.
    fn index_node(&mut self, name: &str, before: Option<&CachedObject>, after: Option<&CachedObject>) {
        if after.is_some_and(|entry| entry.summary.is_evicting_node) {
            self.evicting_nodes.insert(name.to_owned());
        } else {
            self.evicting_nodes.remove(name);
        }

        if after.is_none() {
            self.node_recoveries.remove(name);
        } else if before.is_some_and(is_marked_unreachable_node) && !after.is_some_and(is_marked_unreachable_node) {
            self.node_recoveries.insert(name.to_owned(), Instant::now());
        }
    }

    /// Updates the secondary index and the pods by node.
    fn index(&mut self, kind: Kind, key: &Arc<str>, before: Option<&CachedObject>, after: Option<&CachedObject>) {
        let [old, new] = [before, after].map(|state| state.map_or(&[][..], |entry| &*entry.summary.groups));
        self.kinds[kind as usize].groups.change(key, old, new);
        if kind == Kind::Node {
            self.index_node(key, before, after);
        } else if kind == Kind::Pod {
            let [old, new] = [before, after].map(|pod| pod.map_or(0, |pod| POD_BYTES + 10 * pod.inner.len()));
            self.pods_bytes = (self.pods_bytes + new).saturating_sub(old);
        }

        let old = before.map_or("", CachedObject::node);
        let new = after.map_or("", CachedObject::node);
        if kind != Kind::Pod || old == new {
            return;
        }

        if let Some(keys) = self.pods_by_node.get_mut(old) {
            keys.remove(key);
            if keys.is_empty() {
                self.pods_by_node.remove(old);
            }
        }

        if !new.is_empty() {
            self.pods_by_node.entry(new.to_owned()).or_default().insert(Arc::clone(key));
        }
    }

    fn apply_internal_record(&mut self, content: StoreRecord, revision: i64) {
        let at = Instant::now();
        match content {
            StoreRecord::Ledger(node, ledger) => set(&mut self.ledgers, node, ledger.map(|ledger| (ledger, revision))),
            StoreRecord::Replica(id, summary) => {
                let seen = summary.map(|summary| ObservedReplica {
                    address: summary.address,
                    nodes: summary.nodes.into(),
                    relay: summary.relay,
                    key: summary.key,
                    secure: summary.secure,
                    second: summary.second,
                    flags: summary.flags,
                    written_ms: summary.written_ms,
                    snapshot_failure: summary.snapshot_failure,
                    renewal_failure: summary.renewal_failure,
                    scrub: summary.scrub.map(|report| *report),
                    version: summary.version,
                    levels: minipod_apiserver_storage::level::from_api(summary.levels),
                    at,
                    revision,
                });
                set(&mut self.replicas, id, seen);
            }
            StoreRecord::Session(node, record) => {
                set(
                    &mut self.sessions,
                    node,
                    record.map(|record| ObservedSession { record: record.into(), revision, at }),
                );
            }
            StoreRecord::NodeLease(node, record) => {
                set(&mut self.leases, node, record.map(|record| ObservedLease::new(record, revision)));
            }
            StoreRecord::NodeIdentity(node, record) => set(&mut self.identities, node, record),
            StoreRecord::RegisteredRules(rules) => {
                self.rule_keys.registered_at = if rules.is_some() { revision } else { 0 };
                self.rule_keys.registered_rules = Arc::new(rules.unwrap_or_default());
            }
            StoreRecord::ConflictKey(number, holder) => {
                self.rule_keys.conflict_keys[number] = if holder.is_some() { revision } else { 0 };
                let holder = holder.filter(|holder| !holder.is_empty());
                self.rule_keys.reserved[number] = holder.map(|by| ConflictKeyReservation { by: by.into(), seen: at });
            }
            StoreRecord::Leader(holder) => self.leader = holder.map(|holder| ObservedLeader { holder, revision, at }),
            StoreRecord::EncryptionStage(stage) => self.encryption_stage = stage.unwrap_or_default(),
            StoreRecord::Level(level) => {
                let before = std::mem::replace(&mut self.level, level.unwrap_or_default());
                // Controllers may now store what the lower level forbade.
                if before.level != self.level.level {
                    self.listeners.iter().for_each(|listener| listener.miss());
                }
            }
            StoreRecord::Timelines(timelines) => {
                let before = std::mem::replace(&mut self.timelines, timelines.unwrap_or_default());
                // A restore concerns all published ports and token Secrets.
                if before.last_restore != self.timelines.last_restore {
                    self.listeners.iter().for_each(|listener| listener.miss());
                }
            }
            StoreRecord::Object(..) => {}
        }
    }
}

/// Sets or removes a record.
fn set<T>(records: &mut HashMap<String, T>, name: String, record: Option<T>) {
    match record {
        Some(record) => records.insert(name, record),
        None => records.remove(&name),
    };
}

fn pod_of(entry: Option<&CachedObject>) -> Option<&Pod> {
    entry.and_then(|entry| entry.object.as_pod())
}

/// Whether a node is marked unreachable, by `Ready=Unknown` (`silent`) or by the unreachable taint. A node that is not
/// ready for another reason has only the taint.
fn is_marked_unreachable_node(entry: &CachedObject) -> bool {
    let is_marked = |node| node_loss::is_marked_silent(node) || node_loss::unreachable(node).is_some();
    entry.summary.is_evicting_node && entry.object.as_node().is_some_and(is_marked)
}
