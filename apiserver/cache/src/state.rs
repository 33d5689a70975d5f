//! The content of the cache: the store's objects, the API servers' own records, and the open watches. No I/O;
//! [`super::Cache`] keeps it under a lock.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque, btree_map},
    sync::{Arc, Mutex, Weak},
    time::Instant,
};

use minipod_apiserver_storage::{error::ApiError, ledger::Ledger};
use minipod_proto::{
    Kind,
    disruption::Counted,
    node_loss,
    v1::{Pod, object, watch_event::Type},
};
use tokio::sync::mpsc;

use crate::{
    Cache, Follower, LeaderSeen, Limits, Locked, ReplicaSeen, Reservation, SessionSeen,
    change::CacheChange,
    counts::Counts,
    entry::CachedObject,
    filter::Filter,
    history::{History, Recent},
    leases::LeaseSeen,
    node_identity::NodeIdentity,
    records::{Decoded, Record, ReplicaSummary},
    rules::{
        counter::ChangesSince,
        registered_rules::{CONFLICT_KEYS, RegisteredRules},
    },
    service_ports::ServicePorts,
    subscription::Subscription,
    view::Dependents,
    watcher::{self, Cut, Delivery, Watcher},
};

/// The objects of one kind, and the watchers of that kind.
pub(super) struct KindState {
    pub objects: BTreeMap<String, Arc<CachedObject>>,
    recent: Recent,
    watchers: HashMap<u64, Watcher>,
    /// Ids of the watchers that watch only the pods of one node, by node.
    by_node: HashMap<String, HashSet<u64>>,
    /// Ids of the other watchers that watch only one namespace, by namespace.
    by_namespace: HashMap<String, HashSet<u64>>,
    /// Ids of all other watchers.
    unindexed: HashSet<u64>,
}

pub(super) struct State {
    pub revision: i64,
    /// The store's revision when the cache began its present watch. Changes up to it arrive late, so the time of their
    /// arrival says nothing.
    pub replayed_until: i64,
    pub limits: Limits,
    kinds: [KindState; Kind::COUNT],
    pub history: History,
    /// The entries that were written last, oldest first. They stay decoded, because they are often written again soon.
    decoded: VecDeque<(Kind, Weak<CachedObject>)>,
    /// Names of the nodes that have a `NoExecute` taint or are marked as silent.
    pub troubled_nodes: BTreeSet<String>,
    /// When this server last saw each node return from silence.
    pub node_returns: HashMap<String, Instant>,
    /// Keys of the bound pods, by node.
    pub pods_by_node: HashMap<String, BTreeSet<String>>,
    pub ledgers: HashMap<String, (Arc<Ledger>, i64)>,
    pub replicas: HashMap<String, ReplicaSeen>,
    /// The API server that each node's agent is connected to, by node name.
    pub sessions: HashMap<String, SessionSeen>,
    /// The leases, during which a node's pods must not move to other nodes, by node name.
    pub leases: HashMap<String, LeaseSeen>,
    /// The machine and the revoked certificates of each node, by node name.
    pub identities: HashMap<String, NodeIdentity>,
    /// Counts of the pods of disruption budgets.
    pub counts: Counts,
    /// The selectors of the rules between pods, such as anti-affinity, and the revision of their last write.
    pub registered_rules: (Arc<RegisteredRules>, i64),
    /// The revision of each conflict key's last write; 0: never. See [`super::RuleKeys`] for conflict keys.
    pub conflict_keys: [i64; CONFLICT_KEYS],
    /// The API server that has reserved each conflict key, if any.
    pub held: [Option<Reservation>; CONFLICT_KEYS],
    /// The revision at which the labels of any namespace changed last.
    pub namespaces_relabelled: i64,
    pub locked: Locked,
    pub dependents: Dependents,
    pub service_ports: ServicePorts,
    /// See [`Cache::set_old_dependents`].
    pub old_dependents: Option<HashSet<[u8; 8]>>,
    pub leader: Option<LeaderSeen>,
    pub followers: Vec<Arc<Follower>>,
    next_watcher: u64,
}

impl KindState {
    fn new() -> KindState {
        KindState {
            objects: BTreeMap::new(),
            recent: Recent::default(),
            watchers: HashMap::new(),
            by_node: HashMap::new(),
            by_namespace: HashMap::new(),
            unindexed: HashSet::new(),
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

    fn remove(&mut self, id: u64) {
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

    /// Ids of the watchers that a change may concern, each once.
    fn concerned<'a>(&'a self, change: &'a CacheChange) -> impl Iterator<Item = u64> + 'a {
        let state = |entry: &'a Option<Arc<CachedObject>>| entry.as_deref();
        let (before, after) = (state(&change.before), state(&change.after));
        let nodes = [before.map_or("", CachedObject::node), after.map_or("", CachedObject::node)];
        let second = if nodes[0] == nodes[1] { "" } else { nodes[1] };
        let of_nodes = [nodes[0], second].into_iter().filter(|node| !node.is_empty());
        let by_node = of_nodes.filter_map(|node| self.by_node.get(node)).flatten();
        let by_namespace = self.by_namespace.get(change.last().namespace()).into_iter().flatten();
        self.unindexed.iter().chain(by_namespace).chain(by_node).copied()
    }
}

impl State {
    pub fn new(limits: Limits) -> State {
        State {
            revision: 0,
            replayed_until: 0,
            limits,
            kinds: std::array::from_fn(|_| KindState::new()),
            history: History::default(),
            decoded: VecDeque::new(),
            troubled_nodes: BTreeSet::new(),
            node_returns: HashMap::new(),
            pods_by_node: HashMap::new(),
            ledgers: HashMap::new(),
            replicas: HashMap::new(),
            sessions: HashMap::new(),
            leases: HashMap::new(),
            identities: HashMap::new(),
            counts: Counts::default(),
            registered_rules: (Arc::default(), 0),
            conflict_keys: [0; CONFLICT_KEYS],
            held: Default::default(),
            namespaces_relabelled: 0,
            locked: Locked::default(),
            dependents: Dependents::default(),
            service_ports: ServicePorts::default(),
            old_dependents: None,
            leader: None,
            followers: Vec::new(),
            next_watcher: 0,
        }
    }

    pub fn kind(&self, kind: Kind) -> &KindState {
        &self.kinds[kind as usize]
    }

    pub fn pods_of(&self, node: &str) -> Vec<Arc<CachedObject>> {
        let keys = self.pods_by_node.get(node).into_iter().flatten();
        keys.filter_map(|key| self.kind(Kind::Pod).objects.get(key).cloned()).collect()
    }

    /// See [`Cache::changes_since`].
    pub fn changes_since(&self, kind: Kind, since: i64) -> ChangesSince {
        let state = self.kind(kind);
        if let Some(changes) = state.recent.after(since) {
            return ChangesSince::Changes(changes, self.revision);
        }
        let all: Vec<Arc<CachedObject>> = if kind == Kind::Pod {
            let keys = self.pods_by_node.values().flatten();
            keys.filter_map(|key| state.objects.get(key).cloned()).collect()
        } else {
            state.objects.values().cloned().collect()
        };
        ChangesSince::All(all, self.revision)
    }

    /// The objects that a filter may select, by the indexes alone. [`Filter::selects_entry`] decides about each.
    pub fn candidates(&self, kind: Kind, filter: &Filter) -> Vec<Arc<CachedObject>> {
        if let (Kind::Pod, Some(node)) = (kind, filter.node()) {
            let mut entries = self.pods_of(node);
            entries.retain(|entry| filter.has_key(&entry.key));
            return entries;
        }
        let prefix = filter.prefix();
        let range = self.kind(kind).objects.range(prefix.clone()..);
        range.take_while(|(key, _)| key.starts_with(&prefix)).map(|(_, entry)| Arc::clone(entry)).collect()
    }

    pub fn subscribe(
        &mut self,
        cache: &Arc<Cache>,
        kind: Kind,
        filter: Filter,
        from: i64,
    ) -> Result<Subscription, ApiError> {
        let revision = self.revision;
        let (mut backlog, mut past) = (VecDeque::new(), VecDeque::new());
        if from == 0 {
            let present = self.candidates(kind, &filter).into_iter().filter(|entry| filter.selects_entry(entry));
            let mut initial: Vec<Delivery> =
                present.map(|entry| Delivery { kind: Type::Added, entry: Some(entry), revision: 0 }).collect();
            initial.push(Delivery { kind: Type::Bookmark, entry: None, revision });
            backlog.push_back(initial);
        } else {
            let oldest = self.history.oldest(kind);
            if from < oldest {
                return Err(watcher::expired(oldest));
            }
            past = self.history.after(kind, from);
        }
        let id = self.next_watcher;
        self.next_watcher += 1;
        let (sender, queue) = mpsc::channel(self.limits.queue);
        let end = Arc::new(Mutex::new(None));
        let state = &mut self.kinds[kind as usize];
        state.index_of(&filter).insert(id);
        let start = revision.max(from);
        let watcher = Watcher {
            filter: filter.clone(),
            from: start,
            delivered: start,
            queue: sender,
            end: Arc::clone(&end),
            wants_bookmarks: true,
        };
        state.watchers.insert(id, watcher);
        Ok(Subscription { cache: Arc::clone(cache), kind, id, filter, backlog, past, queue, end, revision })
    }

    pub fn unsubscribe(&mut self, kind: Kind, id: u64) {
        self.kinds[kind as usize].remove(id);
    }

    pub fn stop_bookmarks(&mut self, kind: Kind, id: u64) {
        if let Some(watcher) = self.kinds[kind as usize].watchers.get_mut(&id) {
            watcher.wants_bookmarks = false;
        }
    }

    /// Sends a bookmark to each watcher whose queue has space.
    pub fn bookmark(&mut self) {
        let revision = self.revision;
        for state in &mut self.kinds {
            state.recent.tick(revision);
            for watcher in
                state.watchers.values_mut().filter(|watcher| watcher.wants_bookmarks && watcher.from <= revision)
            {
                let bookmark = Delivery { kind: Type::Bookmark, entry: None, revision };
                // A full queue needs no bookmark, because its events have revisions too.
                if watcher.queue.try_send(vec![bookmark]).is_ok() {
                    watcher.delivered = revision;
                }
            }
        }
    }

    pub fn replace(&mut self, decoded: Vec<Decoded>, revision: i64) {
        for state in &mut self.kinds {
            for watcher in state.watchers.values() {
                watcher.cut(Cut::Relisted { oldest: revision });
            }
            *state = KindState::new();
            state.recent.restart(revision);
        }
        self.history.restart(revision);
        self.followers.iter().for_each(|follower| follower.miss());
        (self.dependents, self.service_ports, self.leader) = Default::default();
        self.pods_by_node.clear();
        self.troubled_nodes.clear();
        self.node_returns.clear();
        self.counts = Counts::default();
        self.ledgers.clear();
        self.replicas.clear();
        self.sessions.clear();
        self.leases.clear();
        self.registered_rules = (Arc::default(), 0);
        self.conflict_keys = [0; CONFLICT_KEYS];
        self.held = Default::default();
        self.namespaces_relabelled = revision;
        self.revision = revision;
        for one in decoded {
            match one.content {
                Record::Object(kind, key, Some(entry)) => {
                    self.index(kind, &key, None, Some(&entry));
                    self.kinds[kind as usize].objects.insert(key, entry);
                }
                other => self.apply_internal_record(other, one.revision),
            }
        }
        // Count the pods of the disruption budgets only now, because the list may have a budget before its pods.
        let budgets: Vec<Arc<CachedObject>> = self.kind(Kind::PodDisruptionBudget).objects.values().cloned().collect();
        budgets.iter().for_each(|entry| self.count(None, Some(entry)));
    }

    /// Applies changes and sends their events. Returns the number of watches that it has ended, because their clients
    /// were too slow or gone.
    pub fn apply(&mut self, decoded: Vec<Decoded>, revision: i64) -> u64 {
        let (mut cut, now_us) = (0, minipod_component_base::clock::wall_us());
        let mut decoded = decoded.into_iter().peekable();
        while let Some(first) = decoded.next() {
            let at = first.revision;
            let mut group = vec![first.content];
            while let Some(next) = decoded.next_if(|next| next.revision == at) {
                group.push(next.content);
            }
            // After a break of the feed, the store may repeat changes that the cache has already.
            if at > self.revision {
                let seen_us = if at > self.replayed_until { now_us } else { 0 };
                cut += self.apply_transaction(group, at, seen_us);
                self.revision = at;
            }
        }
        self.revision = self.revision.max(revision);
        cut
    }

    /// `seen_us` is the time of the transaction for [`CachedObject::committed_us`].
    fn apply_transaction(&mut self, group: Vec<Record>, revision: i64, seen_us: u64) -> u64 {
        let mut pending: HashMap<(Kind, u64), Vec<Delivery>> = HashMap::new();
        for content in group {
            let Record::Object(kind, key, entry) = content else {
                self.apply_internal_record(content, revision);
                continue;
            };
            let Some(change) = self.change_object(kind, key, entry, (revision, seen_us)) else { continue };
            let has_policies = !self.kind(Kind::NetworkPolicy).objects.is_empty();
            let state = &mut self.kinds[kind as usize];
            for change in change.per_object() {
                self.followers.iter().for_each(|follower| follower.offer(kind, &change, has_policies));
                for id in state.concerned(&change) {
                    let Some(watcher) = state.watchers.get(&id).filter(|watcher| watcher.from < revision) else {
                        continue;
                    };
                    if let Some((event, entry)) = watcher::seen(&watcher.filter, &change) {
                        let delivery = Delivery { kind: event, entry: Some(entry), revision };
                        pending.entry((kind, id)).or_default().push(delivery);
                    }
                }
                state.recent.keep(&change);
                self.history.keep(kind, &change, self.limits);
            }
        }
        let mut cut = 0;
        for ((kind, id), mut deliveries) in pending {
            watcher::seal(&mut deliveries, revision);
            let state = &mut self.kinds[kind as usize];
            let keep = state.watchers.get_mut(&id).is_none_or(|watcher| watcher.offer(deliveries, revision));
            if !keep {
                state.remove(id);
                cut += 1;
            }
        }
        cut
    }

    fn change_object(
        &mut self,
        kind: Kind,
        key: String,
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
        // Most writes of a running pod are reports, which edit its bytes. So a large cache frees the decoded pod as
        // soon as the watchers have it.
        let keeps_bytes = entry.outline.has_container_statuses && objects.len() > self.limits.decoded;
        let kept =
            |entry: &Arc<CachedObject>| if keeps_bytes { Arc::new(entry.undecoded()) } else { Arc::clone(entry) };
        // One lookup for reading and writing: with many objects, comparing keys is a large part of a change's cost.
        let before = match objects.entry(key) {
            btree_map::Entry::Occupied(mut present) => {
                let (before, after) = (present.get(), &entry);
                let (old, new) = (&before.outline, &after.outline);
                let (same_object, same_generation) = (old.uid == new.uid, old.generation == new.generation);
                // `get_mut` always succeeds, because the new entry is not shared yet.
                if let Some(after) = Arc::get_mut(&mut entry) {
                    after.is_routine = after.follows_routinely(before);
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
        self.index(kind, &entry.key, before.as_deref(), Some(&entry));
        self.count(before.as_deref(), Some(&entry));
        if !keeps_bytes {
            self.decoded.push_back((kind, Arc::downgrade(&entry)));
        }
        if self.decoded.len() > self.limits.decoded
            && let Some((kind, oldest)) = self.decoded.pop_front()
            && let Some(oldest) = oldest.upgrade()
        {
            self.drop_decoded(kind, &oldest);
        }
        // `before` and `after` may be different objects of the same name. Their uids tell them apart.
        Some(CacheChange::write(revision, before, entry))
    }

    /// Replaces an entry by one without the decoded object, unless the object has changed since. The memory is freed
    /// when the last user of `entry` drops it.
    pub fn drop_decoded(&mut self, kind: Kind, entry: &Arc<CachedObject>) {
        let present = self.kinds[kind as usize].objects.get_mut(&entry.key);
        if let Some(present) = present.filter(|present| Arc::ptr_eq(present, entry)) {
            *present = Arc::new(entry.undecoded());
        }
    }

    /// The counts of a disruption budget's pods.
    pub fn counted(&self, namespace: &str, key: &str) -> Option<Counted> {
        self.counts.of(namespace, key, |kind, key| Some(self.kind(kind).objects.get(key)?.object.decoded()))
    }

    /// Updates the counts of the disruption budgets.
    fn count(&mut self, before: Option<&CachedObject>, after: Option<&CachedObject>) {
        let Some(one) = after.or(before) else { return };
        let namespace = one.namespace();
        match one.object.stored_kind() {
            Kind::Pod if self.counts.has_budgets(namespace) => {
                self.counts.pod(namespace, pod_of(before), pod_of(after))
            }
            Kind::PodDisruptionBudget if after.is_none() => self.counts.forget(namespace, &one.key),
            Kind::PodDisruptionBudget if before.is_none_or(|before| before.spec_revision != one.spec_revision) => {
                let Some(object::Kind::PodDisruptionBudget(budget)) = &one.object.kind else { return };
                let prefix = format!("{namespace}/");
                let pods = self.kinds[Kind::Pod as usize].objects.range(prefix.clone()..);
                let pods = pods.take_while(|(key, _)| key.starts_with(&prefix));
                self.counts.budget(&one.key, budget, pods.filter_map(|(_, entry)| entry.object.as_pod()));
            }
            _ => {}
        }
    }

    /// Updates the set of troubled nodes, and the times of their returns.
    fn index_node(&mut self, name: &str, before: Option<&CachedObject>, after: Option<&CachedObject>) {
        if after.is_some_and(|entry| entry.outline.is_troubled_node) {
            self.troubled_nodes.insert(name.to_owned());
        } else {
            self.troubled_nodes.remove(name);
        }
        if after.is_none() {
            self.node_returns.remove(name);
        } else if before.is_some_and(has_mark_of_silence) && !after.is_some_and(has_mark_of_silence) {
            self.node_returns.insert(name.to_owned(), Instant::now());
        }
    }

    /// Updates the indexes by owner, by port and by node.
    fn index(&mut self, kind: Kind, key: &str, before: Option<&CachedObject>, after: Option<&CachedObject>) {
        self.dependents.change(kind, before, after);
        if kind == Kind::Service {
            self.service_ports.change(key, before.map(|entry| &*entry.outline), after.map(|entry| &*entry.outline));
        }
        if kind == Kind::Node {
            self.index_node(key, before, after);
        }
        let (old, new) = (before.map_or("", CachedObject::node), after.map_or("", CachedObject::node));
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
            self.pods_by_node.entry(new.to_owned()).or_default().insert(key.to_owned());
        }
    }

    fn apply_internal_record(&mut self, content: Record, revision: i64) {
        match content {
            Record::Ledger(node, Some(ledger)) => drop(self.ledgers.insert(node, (ledger, revision))),
            Record::Ledger(node, None) => drop(self.ledgers.remove(&node)),
            Record::Replica(id, Some(summary)) => {
                let ReplicaSummary { address, nodes, relay, key, secure, flags, knows_additions } = summary;
                let seen = ReplicaSeen {
                    address,
                    nodes: nodes.into(),
                    relay,
                    key,
                    secure,
                    flags,
                    knows_additions,
                    at: Instant::now(),
                    revision,
                };
                drop(self.replicas.insert(id, seen));
            }
            Record::Replica(id, None) => drop(self.replicas.remove(&id)),
            Record::Session(node, Some(record)) => {
                drop(
                    self.sessions.insert(node, SessionSeen { record: Arc::new(record), revision, at: Instant::now() }),
                );
            }
            Record::Session(node, None) => drop(self.sessions.remove(&node)),
            Record::NodeLease(node, Some(record)) => drop(self.leases.insert(node, LeaseSeen::new(record, revision))),
            Record::NodeLease(node, None) => drop(self.leases.remove(&node)),
            Record::NodeIdentity(node, Some(record)) => drop(self.identities.insert(node, record)),
            Record::NodeIdentity(node, None) => drop(self.identities.remove(&node)),
            Record::RegisteredRules(Some(registered_rules)) => {
                self.registered_rules = (Arc::new(registered_rules), revision)
            }
            Record::RegisteredRules(None) => self.registered_rules = (Arc::default(), 0),
            Record::ConflictKey(number, holder) => {
                if let (Some(conflict_key), Some(held)) =
                    (self.conflict_keys.get_mut(number), self.held.get_mut(number))
                {
                    *conflict_key = if holder.is_some() { revision } else { 0 };
                    let holder = holder.filter(|holder| !holder.is_empty());
                    *held = holder.map(|by| Reservation { by: by.into(), seen: Instant::now() });
                }
            }
            Record::Leader(holder) => {
                self.leader = holder.map(|holder| LeaderSeen { holder, revision, at: Instant::now() });
            }
            Record::Object(..) => {}
        }
    }
}

fn pod_of(entry: Option<&CachedObject>) -> Option<&Pod> {
    entry.and_then(|entry| entry.object.as_pod())
}

/// A node that is not ready for another reason has only the taint.
fn has_mark_of_silence(entry: &CachedObject) -> bool {
    let is_marked = |node| node_loss::is_marked_silent(node) || node_loss::unreachable(node).is_some();
    entry.outline.is_troubled_node && entry.object.as_node().is_some_and(is_marked)
}
