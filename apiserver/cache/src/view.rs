//! The controllers' read-only view of the watch cache, like client-go's listers. Most lookups use a secondary index, in
//! which a *group* is the objects that share an index key.

use std::{sync::Arc, time::Instant};

use minipod_api_types::{ClusterView, SharedObject};
use minipod_proto::{
    Kind, Resource,
    disruption::Counted,
    selector::LabelSelector,
    v1::{Object, PodDisruptionBudget},
};

use crate::{Cache, entry::CachedObject, secondary_index::IndexKey, state::key_prefix};

/// The leader election record: which API server runs the controllers.
#[derive(Debug, Clone)]
pub struct ObservedLeader {
    /// The server's id and address, separated by a space.
    pub holder: String,
    /// The revision of the record.
    pub revision: i64,
    /// When the record reached this server.
    pub at: Instant,
}

fn shared<'a>(entries: impl Iterator<Item = &'a Arc<CachedObject>>) -> Vec<SharedObject> {
    entries.map(|entry| SharedObject(Arc::<CachedObject>::clone(entry))).collect()
}

impl Cache {
    /// The PVCs whose node-local directory is on a node.
    pub fn claims_on(&self, node: &str) -> Vec<Arc<CachedObject>> {
        self.read().kind(Kind::PersistentVolumeClaim).in_group(IndexKey::ClaimsOn(node), "").cloned().collect()
    }

    /// The nodes whose kernel has this boot id.
    pub fn nodes_with_boot_id(&self, boot_id: &str) -> Vec<SharedObject> {
        shared(self.read().kind(Kind::Node).in_group(IndexKey::WithBootId(boot_id), ""))
    }

    /// The Ingresses that have a rule for this host, in key order. The host may be empty.
    pub fn ingresses_with_host(&self, host: &str) -> Vec<Arc<CachedObject>> {
        self.read().kind(Kind::Ingress).in_group(IndexKey::WithHost(host), "").cloned().collect()
    }

    /// The most recent leader.
    pub fn leader(&self) -> Option<ObservedLeader> {
        self.read().leader.clone()
    }

    /// The objects that have an owner and match a predicate. For a pod, the predicate sees only the metadata, phase and
    /// IP address.
    pub fn owned_where(&self, is_wanted: impl Fn(&Object) -> bool) -> Vec<Arc<CachedObject>> {
        let all = self.in_namespace("").into_iter().flat_map(|(_, entries)| entries);
        let owned = all.filter(|entry| entry.summary.has_owners);
        owned.filter(|entry| is_wanted(&entry.object.peek_metadata())).collect()
    }
}

impl ClusterView for Cache {
    fn get(&self, kind: Kind, key: &str) -> Option<SharedObject> {
        Cache::get(self, kind, key).map(|entry| SharedObject(entry))
    }

    fn select(&self, kind: Kind, namespace: &str, labels: &LabelSelector) -> Vec<SharedObject> {
        let mut entries = self.read().kind(kind).candidates(&key_prefix(namespace), labels);
        entries.retain(|entry| labels.is_everything() || labels.matches(&entry.object.labels()));
        entries.into_iter().map(|entry| SharedObject(entry)).collect()
    }

    fn cluster_level(&self) -> i32 {
        self.level().level
    }

    fn is_closed_by_default(&self) -> bool {
        self.level().level >= minipod_proto::publishing::CLOSED_LEVEL
    }

    // `helpers` are the containers injected by Sidecar objects, and `source` identifies one such object.
    fn pods_with_injected_sidecar(&self, namespace: &str, source: &str) -> Vec<SharedObject> {
        shared(self.read().kind(Kind::Pod).with_prefix(&key_prefix(namespace)).filter(|entry| {
            entry.summary.helpers.iter().flat_map(|helpers| &helpers.sources).any(|other| other == source)
        }))
    }

    // The workloads that are paused or scaled to zero when idle.
    fn with_sleep_enabled(&self, kind: Kind, namespace: &str) -> Vec<SharedObject> {
        shared(self.read().kind(kind).in_group(IndexKey::SleepEnabled, &key_prefix(namespace)))
    }

    fn services_with_port(&self, number: u64) -> Vec<SharedObject> {
        shared(self.read().kind(Kind::Service).in_group(IndexKey::WithExternalPort(number), ""))
    }

    // The Services that may have external addresses.
    fn exposed_services(&self) -> Vec<SharedObject> {
        shared(self.read().kind(Kind::Service).in_group(IndexKey::Exposed, ""))
    }

    fn pods_of_budget(&self, budget: &PodDisruptionBudget) -> Option<Counted> {
        self.read().counted(budget.namespace(), &budget.key())
    }

    fn custom_resources(&self, collection: &str, namespace: &str) -> Vec<SharedObject> {
        shared(self.read().kind(Kind::Custom).with_prefix(&format!("{collection}{namespace}/")))
    }

    fn dependents(&self, uid: &str) -> Vec<SharedObject> {
        let state = self.read();
        let kinds = state.kinds.iter().filter(|kind| !kind.objects.is_empty());
        shared(kinds.flat_map(|kind| kind.in_group(IndexKey::OwnedBy(uid), "")))
    }

    // A locked Secret is one that this server cannot decrypt.
    fn is_locked_secret(&self, key: &str) -> bool {
        self.read().locked.contains(key)
    }
}
