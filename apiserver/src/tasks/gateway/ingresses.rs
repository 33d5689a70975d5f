//! The Ingresses and their classes. An Ingress is read again only when its spec or its annotations change.

use std::{
    collections::{BTreeMap, HashSet},
    sync::Arc,
};

use minipod_apiserver_cache::{Cache, entry::CachedObject};
use minipod_apiserver_ingress::{
    annotations::WRITTEN,
    ingress::{self, Ingress},
    settings::HSTS_BY_DEFAULT,
};
use minipod_proto::{Kind, v1::Object};
use minipod_routing::class::Classes;

use super::status::IngressStatusRecord;

/// An Ingress of any class.
pub(super) struct Known {
    pub entry: Arc<CachedObject>,
    pub class: Option<String>,
    /// Set while the gateway serves its class.
    pub ours: Option<Ingress>,
    /// Set while its class does not exist, unless an earlier release has stored it.
    pub orphan: Option<Ingress>,
    pub listed: IngressStatusRecord,
}

impl Known {
    fn shapes_routes(&self) -> bool {
        self.ours.is_some() || self.orphan.is_some()
    }
}

#[derive(Default)]
pub(super) struct Ingresses {
    pub all: BTreeMap<String, Known>,
    pub classes: Classes,
    pub has_hsts_default: bool,
    /// Whether an Ingress of the gateway has changed, come or gone since the last [`Ingresses::settle`].
    has_changed: bool,
}

impl Ingresses {
    /// Follows the present state of an Ingress.
    pub fn set(&mut self, key: &str, entry: Option<Arc<CachedObject>>) {
        let old = self.all.remove(key);
        let Some(entry) = entry else {
            self.has_changed |= old.is_some_and(|old| old.shapes_routes());
            return;
        };
        let old = match old {
            Some(old) if old.entry.outline.uid != entry.outline.uid => {
                self.has_changed |= old.shapes_routes();
                None
            }
            old => old,
        };
        // Not `entry.typed()`: the entry stays in `all`, and would keep the parsed content in memory.
        let content = minipod_api_types::Ingress::of(&entry.object);
        let listed = IngressStatusRecord::read(&entry, &content, old.as_ref().map(|old| &old.listed));
        let known = match old {
            Some(old) if has_same_meaning(&old.entry.object, &entry.object) => Known { entry, listed, ..old },
            old => {
                self.has_changed |= old.is_some_and(|old| old.shapes_routes());
                let class = content.spec.class(entry.object.meta()).map(str::to_owned);
                Known { entry, class, ours: None, orphan: None, listed }
            }
        };
        self.all.insert(key.to_owned(), known);
    }

    /// Follows all Ingresses after some changes were missed.
    pub fn reload(&mut self, cache: &Cache) {
        let gone: Vec<String> = self.all.keys().filter(|key| !cache.has(Kind::Ingress, key)).cloned().collect();
        gone.iter().for_each(|key| self.set(key, None));
        for entry in cache.all(Kind::Ingress) {
            self.set(&entry.key.clone(), Some(entry));
        }
    }

    /// Reads the classes, and the Ingresses that need it. Returns whether those of the gateway have changed.
    pub async fn settle(&mut self, cache: &Cache) -> bool {
        let stored = cache.all(Kind::IngressClass);
        let names: HashSet<&str> = stored.iter().map(|class| class.object.meta().name.as_str()).collect();
        let classes = ingress::classes(stored.iter().map(|class| &*class.object));
        let has_new_classes = std::mem::replace(&mut self.classes, classes) != self.classes;
        let built_in = cache.get(Kind::IngressClass, minipod_routing::CLASS);
        let has_hsts =
            built_in.is_some_and(|it| it.object.meta().annotations.get(HSTS_BY_DEFAULT).is_some_and(|it| it == "true"));
        self.has_changed |= std::mem::replace(&mut self.has_hsts_default, has_hsts) != has_hsts;
        for known in self.all.values_mut() {
            let object = &known.entry.object;
            let missing = known
                .class
                .as_deref()
                .filter(|class| !names.contains(class) && object.meta().annotations.contains_key(WRITTEN));
            if missing.is_some() != known.orphan.is_some() {
                self.has_changed = true;
                known.orphan = missing.map(|class| Ingress::of(object, &self.classes).into_orphan(class));
                tokio::task::coop::consume_budget().await;
            }
            let is_ours = self.classes.serves(known.class.as_deref());
            if is_ours == known.ours.is_some() && !(is_ours && has_new_classes) {
                continue;
            }
            self.has_changed = true;
            known.ours = is_ours.then(|| Ingress::of(&known.entry.object, &self.classes));
            known.listed.was_ours |= is_ours;
            tokio::task::coop::consume_budget().await;
        }
        std::mem::take(&mut self.has_changed)
    }

    /// The Ingresses of the gateway.
    pub fn ours(&self) -> impl Iterator<Item = &Ingress> {
        self.all.values().filter_map(|known| known.ours.as_ref())
    }
}

fn has_same_meaning(old: &Object, new: &Object) -> bool {
    old.meta().annotations == new.meta().annotations && !minipod_api_types::has_new_spec(old, new)
}
