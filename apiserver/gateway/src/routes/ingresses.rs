//! Tracks Ingresses and IngressClasses for the gateway, the built-in ingress proxy. An Ingress is parsed again only
//! when its spec, its annotations or the classes change.
//!
//! An *internal* class is served on its own addresses instead of the gateway's public ones.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use minipod_api_types::ParsedContent;
use minipod_apiserver_cache::{Cache, entry::CachedObject};
use minipod_apiserver_gateway_rules::{
    ingress::{self, Ingress},
    ports::GatewayPorts,
    settings::HSTS_BY_DEFAULT,
    table::TableBuilder,
};
use minipod_proto::{Kind, v1::Object};
use minipod_routing::class::Classes;

use super::{
    status::{AddressList, IngressStatusRecord},
    writes::GatewayWrite,
};

/// An Ingress of any class.
struct KnownIngress {
    entry: Arc<CachedObject>,
    class: Option<String>,
    status: IngressStatusRecord,
}

#[derive(Default)]
pub(super) struct Ingresses {
    all: BTreeMap<String, KnownIngress>,
    classes: Classes,
    /// The names of all classes, including those of other controllers.
    class_names: BTreeSet<String>,
    pub has_hsts_default: bool,
    /// The addresses to publish in the Ingress status, for each internal class. The key `None` is for the public
    /// classes.
    lists: BTreeMap<Option<String>, AddressList>,
    /// The same for each Ingress that has chosen its nodes.
    chosen_lists: BTreeMap<String, AddressList>,
    /// The keys of the Ingresses whose status may be outdated.
    unchecked: BTreeSet<String>,
}

impl Ingresses {
    pub fn entry(&self, key: &str) -> Option<&CachedObject> {
        self.all.get(key).map(|known| &*known.entry)
    }

    pub fn entries(&self) -> impl Iterator<Item = &CachedObject> {
        self.all.values().map(|known| &*known.entry)
    }

    /// Records the current state of an Ingress.
    pub fn set(&mut self, key: &str, entry: Option<Arc<CachedObject>>, builder: &mut TableBuilder) {
        self.read(key, entry, false, builder);
    }

    fn read(&mut self, key: &str, entry: Option<Arc<CachedObject>>, has_new_classes: bool, builder: &mut TableBuilder) {
        let old = self.all.remove(key);
        let Some(entry) = entry else { return builder.set_ingress(key, None) };
        let old = old.filter(|old| old.entry.summary.uid == entry.summary.uid);

        // Not `entry.typed()`: the entry stays in `all`, and would keep the parsed content in memory.
        let meta = entry.object.meta();
        let content = ParsedContent::<minipod_api_types::Ingress>::of(&entry.object);
        let class = content.value.spec.class(meta).map(str::to_owned);
        let is_ours = self.classes.serves(class.as_deref());
        let mut status = IngressStatusRecord::read(&entry, &content.value, old.as_ref().map(|old| &old.status));

        if has_new_classes || old.as_ref().is_none_or(|old| !has_same_meaning(&old.entry.object, &entry.object)) {
            status.was_ours |= is_ours;
            let missing = class.as_ref().filter(|class| !self.class_names.contains(*class));
            let read = || Ingress::new(meta, &content, &self.classes);
            builder.set_ingress(key, missing.map(|class| read().into_orphan(class)).or_else(|| is_ours.then(read)));
        }

        self.all.insert(key.to_owned(), KnownIngress { entry, class, status });
        self.unchecked.insert(key.to_owned());
    }

    /// Reloads all Ingresses after missed changes.
    pub async fn reload(&mut self, cache: &Cache, builder: &mut TableBuilder) {
        let deleted: Vec<String> = self.all.keys().filter(|key| !cache.has(Kind::Ingress, key)).cloned().collect();
        deleted.iter().for_each(|key| self.set(key, None, builder));
        self.read_all(cache.all(Kind::Ingress), false, builder).await;
    }

    /// Reloads the IngressClasses.
    pub async fn load_classes(&mut self, cache: &Cache, builder: &mut TableBuilder) {
        let stored = cache.all(Kind::IngressClass);
        let built_in = stored.iter().find(|class| class.key == minipod_routing::CLASS);
        let hsts = built_in.and_then(|class| class.object.meta().annotations.get(HSTS_BY_DEFAULT));
        self.has_hsts_default = hsts.is_some_and(|value| value == "true");
        let classes = ingress::classes(stored.iter().map(|class| &*class.object));
        let names: BTreeSet<String> = stored.iter().map(|class| class.key.clone()).collect();
        if classes != self.classes || names != self.class_names {
            (self.classes, self.class_names) = (classes, names);
            let entries = self.all.values().map(|known| Arc::clone(&known.entry)).collect();
            self.read_all(entries, true, builder).await;
        }
    }

    async fn read_all(&mut self, entries: Vec<Arc<CachedObject>>, has_new_classes: bool, builder: &mut TableBuilder) {
        for entry in entries {
            self.read(&entry.key.clone(), Some(entry), has_new_classes, builder);
            tokio::task::coop::consume_budget().await;
        }
    }

    /// Sets the addresses and the ports at which the public classes are served. `chosen` has the addresses of the
    /// Ingresses that have chosen their nodes.
    pub fn set_addresses(&mut self, addresses: &[String], chosen: &[(&String, Vec<String>)], ports: &GatewayPorts) {
        let list = |addresses: &[String]| AddressList::new(&ports.status(addresses.iter().map(String::as_str)));
        let mut lists = BTreeMap::from([(None, list(addresses))]);
        for (class, addresses) in self.classes.addresses() {
            lists.insert(Some(class.clone()), list(&addresses.iter().map(ToString::to_string).collect::<Vec<_>>()));
        }

        let chosen = chosen.iter().map(|(key, addresses)| ((*key).clone(), list(addresses))).collect();
        let has_new_choices = std::mem::replace(&mut self.chosen_lists, chosen) != self.chosen_lists;
        if std::mem::replace(&mut self.lists, lists) != self.lists || has_new_choices {
            self.unchecked.extend(self.all.keys().cloned());
        }
    }

    /// Queues a status check, because the gateway may have started or stopped serving the Ingress.
    pub fn check_status(&mut self, key: String) {
        self.unchecked.insert(key);
    }

    /// The writes for all outdated statuses. An Ingress without any host lists no address, so that no DNS record points
    /// to another tenant's site.
    pub fn status_writes(&mut self, builder: &TableBuilder) -> Vec<GatewayWrite> {
        let empty = AddressList::new(&[]);
        let mut writes = Vec::new();
        self.unchecked.retain(|key| {
            let Some(KnownIngress { entry, class, status }) = self.all.get(key) else { return false };
            let internal_class = self.classes.internal(class.as_deref()).map(str::to_owned);
            let chosen = self.chosen_lists.get(key).filter(|_| internal_class.is_none());
            let wanted = chosen.or(self.lists.get(&internal_class)).filter(|_| builder.serves(key)).unwrap_or(&empty);
            let is_wrong =
                status.digest != wanted.digest && (self.classes.serves(class.as_deref()) || status.is_left_over());
            writes.extend(is_wrong.then(|| GatewayWrite::Status(Arc::clone(entry), Arc::clone(&wanted.status))));
            is_wrong
        });
        writes
    }
}

fn has_same_meaning(old: &Object, new: &Object) -> bool {
    old.meta().annotations == new.meta().annotations && !minipod_api_types::has_new_spec(old, new)
}
