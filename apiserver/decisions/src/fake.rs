//! An in-memory `ClusterView` for tests.

use std::collections::BTreeMap;

use minipod_proto::{Kind, selector::LabelSelector};

use crate::{ClusterView, SharedObject};

/// The stored objects, by kind and key.
#[derive(Default)]
pub struct Objects(pub BTreeMap<(Kind, String), SharedObject>);

impl ClusterView for Objects {
    fn get(&self, kind: Kind, key: &str) -> Option<SharedObject> {
        self.0.get(&(kind, key.to_owned())).cloned()
    }

    fn select(&self, kind: Kind, namespace: &str, labels: &LabelSelector) -> Vec<SharedObject> {
        let of_kind =
            self.0.values().filter(|object| object.kind_of() == Some(kind) && labels.matches(&object.meta().labels));
        of_kind.filter(|object| namespace.is_empty() || object.meta().namespace == namespace).cloned().collect()
    }

    fn dependents(&self, uid: &str) -> Vec<SharedObject> {
        self.0
            .values()
            .filter(|object| object.meta().owner_references.iter().any(|owner| owner.uid == uid))
            .cloned()
            .collect()
    }
}
