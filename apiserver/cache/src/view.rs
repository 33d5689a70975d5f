//! The cache as the controllers read it.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    sync::Arc,
    time::Instant,
};

use minipod_api_types::{ClusterView, SharedObject};
use minipod_proto::{
    Kind, Resource,
    disruption::Counted,
    selector::LabelSelector,
    v1::{Object, PodDisruptionBudget},
};
use sha2::{Digest, Sha256};

use crate::Cache;
use crate::entry::CachedObject;

/// The record that says which API server runs the controllers.
#[derive(Debug, Clone)]
pub struct LeaderSeen {
    /// The server's id and address, with a blank between them.
    pub holder: String,
    /// The revision of the record.
    pub revision: i64,
    /// When the record reached this server.
    pub at: Instant,
}

/// The kinds and keys of the objects that name an owner, by the owner's uid.
#[derive(Default)]
pub(super) struct Dependents(HashMap<String, BTreeSet<(Kind, String)>>);

impl Dependents {
    pub fn change(&mut self, kind: Kind, before: Option<&CachedObject>, after: Option<&CachedObject>) {
        fn owners(entry: Option<&CachedObject>) -> impl Iterator<Item = &str> {
            entry.into_iter().flat_map(|entry| &entry.outline.owners).map(|uid| &**uid)
        }
        let Some(entry) = before.or(after).filter(|_| !owners(before).eq(owners(after))) else { return };
        let key = (kind, entry.key.clone());
        for uid in owners(before) {
            if self.0.get_mut(uid).is_some_and(|keys| keys.remove(&key) && keys.is_empty()) {
                self.0.remove(uid);
            }
        }
        for uid in owners(after) {
            self.0.entry(uid.to_owned()).or_default().insert(key.clone());
        }
    }
}

/// A short form of a uid, for the list of the objects whose owners have no effect.
pub fn uid_digest(uid: &str) -> [u8; 8] {
    Sha256::digest(uid).first_chunk().copied().unwrap_or_default()
}

impl Cache {
    fn shared_where(
        &self,
        kind: Kind,
        namespace: &str,
        is_wanted: impl Fn(&CachedObject) -> bool,
    ) -> Vec<SharedObject> {
        let (state, prefix) = (self.read(), if namespace.is_empty() { String::new() } else { format!("{namespace}/") });
        let entries = state.kind(kind).objects.range(prefix.clone()..).take_while(|(key, _)| key.starts_with(&prefix));
        let wanted = entries.filter(|(_, entry)| is_wanted(entry));
        wanted.map(|(_, entry)| SharedObject(Arc::<CachedObject>::clone(entry))).collect()
    }

    /// The API server that has run the controllers last.
    pub fn leader(&self) -> Option<LeaderSeen> {
        self.read().leader.clone()
    }

    /// Sets the objects whose `ownerReferences` have no effect. Until then, those of no object have any.
    pub fn set_old_dependents(&self, digests: HashSet<[u8; 8]>) {
        self.write().old_dependents = Some(digests);
    }

    /// The objects that name an owner and pass a test. Of a pod, the test gets only the metadata, the phase and the
    /// address. `None` while this server does not know yet whose `ownerReferences` have an effect.
    pub fn owned_where(&self, is_wanted: impl Fn(&Object) -> bool) -> Option<Vec<Arc<CachedObject>>> {
        self.read().old_dependents.as_ref()?;
        let all = self.in_namespace("").into_iter().flat_map(|(_, entries)| entries);
        let owned = all.filter(|entry| !entry.outline.owners.is_empty());
        Some(owned.filter(|entry| is_wanted(&entry.object.peek_head())).collect())
    }
}

impl ClusterView for Cache {
    fn get(&self, kind: Kind, key: &str) -> Option<SharedObject> {
        Cache::get(self, kind, key).map(|entry| SharedObject(entry))
    }

    fn select(&self, kind: Kind, namespace: &str, labels: &LabelSelector) -> Vec<SharedObject> {
        self.shared_where(kind, namespace, |entry| labels.matches(&entry.object.labels()))
    }

    fn pods_with_helper(&self, namespace: &str, source: &str) -> Vec<SharedObject> {
        self.shared_where(Kind::Pod, namespace, |entry| {
            entry.outline.helpers.iter().flat_map(|helpers| &helpers.sources).any(|other| other == source)
        })
    }

    fn services_with_port(&self, number: u64) -> Vec<SharedObject> {
        let state = self.read();
        let entries = state.service_ports.keys(number).filter_map(|key| state.kind(Kind::Service).objects.get(key));
        entries.map(|entry| SharedObject(Arc::<CachedObject>::clone(entry))).collect()
    }

    fn pods_of_budget(&self, budget: &PodDisruptionBudget) -> Option<Counted> {
        self.read().counted(budget.namespace(), &budget.key())
    }

    fn custom_resources(&self, collection: &str, namespace: &str) -> Vec<SharedObject> {
        self.shared_where(Kind::Custom, &format!("{collection}{namespace}"), |_| true)
    }

    fn dependents(&self, uid: &str) -> Vec<SharedObject> {
        let state = self.read();
        let keys = state.dependents.0.get(uid).into_iter().flatten();
        keys.filter_map(|(kind, key)| {
            Some(SharedObject(Arc::<CachedObject>::clone(state.kind(*kind).objects.get(key)?)))
        })
        .collect()
    }

    fn obeys_owners(&self, uid: &str) -> bool {
        self.read().old_dependents.as_ref().is_some_and(|old| old.is_empty() || !old.contains(&uid_digest(uid)))
    }
}
