//! The scheduler's index of Service selectors. It finds the Services that select a pod, for the default topology
//! spread.

use std::collections::{BTreeMap, HashMap};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use super::requirements::Requirements;

/// The pods that a Service selects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceSelector {
    /// The namespace of the Service.
    pub namespace: String,
    /// spec.selector. An empty selector selects no pods.
    pub labels: BTreeMap<String, String>,
}

impl ServiceSelector {
    /// Whether the Service selects the pods with these requirements.
    pub(super) fn selects(&self, requirements: &Requirements) -> bool {
        self.namespace == requirements.namespace
            && self.labels.iter().all(|(key, value)| requirements.labels.get(key) == Some(value))
    }

    /// The selector's key in the index: the hash of its first label. `None` if the selector has no label.
    fn index_key(&self) -> Option<u64> {
        self.labels.first_key_value().map(|(key, value)| label_hash(&self.namespace, key, value))
    }
}

fn label_hash(namespace: &str, key: &str, value: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    (namespace, key, value).hash(&mut hasher);
    hasher.finish()
}

/// A selector that one or more Services have, or had.
pub struct Selection {
    /// The selector.
    pub selector: ServiceSelector,
    /// Number of Services with this selector.
    pub services: usize,
    /// Index of the `SiblingCounts`, which count the selected pods per node and zone. They are created on first use,
    /// and kept until the scheduler next rebuilds its indexes.
    pub sibling_counts: Option<usize>,
}

/// All Services that have a selector.
#[derive(Default)]
pub struct Services {
    /// The selector of each Service, by `namespace/name`.
    selectors: HashMap<Arc<str>, ServiceSelector>,
    index: HashMap<u64, Vec<Selection>>,
    /// Incremented whenever a selector changes; 0 until the first Service is added.
    pub version: u64,
}

impl Services {
    /// Adds, updates or removes (`None`) the Service `namespace/name`.
    pub fn set(&mut self, key: Arc<str>, selector: Option<ServiceSelector>) {
        let selector = selector.filter(|selector| !selector.labels.is_empty());
        if self.selectors.get(&key) == selector.as_ref() {
            return;
        }

        self.version += 1;
        if let Some(old) = self.selectors.remove(&key) {
            self.release(&old);
        }

        let Some(selector) = selector else { return };
        let Some(index_key) = selector.index_key() else { return };
        let bucket = self.index.entry(index_key).or_default();
        match bucket.iter_mut().find(|selection| selection.selector == selector) {
            Some(selection) => selection.services += 1,
            None => bucket.push(Selection { selector: selector.clone(), services: 1, sibling_counts: None }),
        }

        self.selectors.insert(key, selector);
    }

    fn release(&mut self, selector: &ServiceSelector) {
        let Some(index_key) = selector.index_key() else { return };
        let Some(bucket) = self.index.get_mut(&index_key) else { return };
        for selection in bucket.iter_mut().filter(|selection| selection.selector == *selector) {
            selection.services -= 1;
        }
        bucket.retain(|selection| selection.services > 0 || selection.sibling_counts.is_some());
        if bucket.is_empty() {
            self.index.remove(&index_key);
        }
    }

    /// Calls `visit` for each selector that matches pods with these requirements.
    pub fn visit(&mut self, requirements: &Requirements, mut visit: impl FnMut(&mut Selection)) {
        for (key, value) in &requirements.labels {
            let Some(bucket) = self.index.get_mut(&label_hash(&requirements.namespace, key, value)) else { continue };
            for selection in bucket.iter_mut().filter(|selection| selection.selector.selects(requirements)) {
                visit(selection);
            }
        }
    }

    /// The same Services without their pod counts, for an index rebuild.
    pub fn without_sibling_counts(self) -> Services {
        let mut fresh = Services::default();
        for (key, selector) in self.selectors {
            fresh.set(key, Some(selector));
        }
        fresh
    }
}
