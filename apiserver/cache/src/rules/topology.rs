//! Assigns sequential numbers to nodes and their topology domains, for the API server's affinity and spread checks. A
//! *domain* is the set of nodes with the same value of a label, for example a zone. With the numbers, a pod counter
//! ([`super::counter`]) can use arrays instead of maps keyed by name.

use std::{collections::HashMap, sync::Arc};

use minipod_proto::{Resource, v1::Node};

use super::counter::ChangesSince;
use crate::entry::CachedObject;

/// The domain of a node without the label.
pub const NO_DOMAIN: u32 = u32::MAX;

/// Deleted nodes keep their numbers until the topology is rebuilt. They cause a rebuild only when more than this many
/// nodes have a number, see [`Topology::needs_rebuild`].
const REBUILD_AT: usize = 1 << 16;

/// The topology is rebuilt when it has numbered the domains of more node labels than this. Each label needs memory for
/// one number per node. Only labels that rules use are numbered.
const KEYS_LIMIT: usize = 1_024;

/// All nodes, with their numbers and domains.
#[derive(Debug)]
pub struct Topology {
    /// All node changes up to this revision are applied.
    revision: i64,
    /// The number of each node, by name.
    ids: HashMap<String, usize>,
    /// Indexed by node number. `None` if the node does not exist.
    nodes: Vec<Option<Arc<CachedObject>>>,
    /// The domains of each label key.
    by_label: HashMap<String, LabelDomains>,
    changed: Vec<usize>,
}

/// The domains of one node label.
#[derive(Debug, Default)]
struct LabelDomains {
    /// The number of each domain, by the label's value.
    numbers: HashMap<String, u32>,
    /// The domain of each node, by the node's number.
    by_node: Vec<u32>,
}

impl LabelDomains {
    fn set(&mut self, id: usize, node: Option<&Node>, key: &str) {
        let value = node.and_then(|node| node.meta().labels.get(key));
        let number = value.map_or(NO_DOMAIN, |value| {
            let next = u32::try_from(self.numbers.len()).unwrap_or(NO_DOMAIN);
            *self.numbers.entry(value.clone()).or_insert(next)
        });

        if self.by_node.len() <= id {
            self.by_node.resize(id + 1, NO_DOMAIN);
        }
        if let Some(domain) = self.by_node.get_mut(id) {
            *domain = number;
        }
    }
}

impl Default for Topology {
    fn default() -> Topology {
        let (ids, nodes, by_label, changed) = Default::default();
        Topology { revision: -1, ids, nodes, by_label, changed }
    }
}

impl Topology {
    /// Applies node changes. `changes_since` returns the changes since a revision.
    pub fn follow(&mut self, changes_since: impl FnOnce(i64) -> ChangesSince) {
        match changes_since(self.revision) {
            ChangesSince::Changes(changes, revision) => {
                for (before, after) in changes {
                    let Some(name) = after.as_ref().or(before.as_ref()).map(|entry| entry.key.clone()) else {
                        continue;
                    };
                    self.set(&name, after);
                }
                self.revision = revision;
            }
            ChangesSince::All(nodes, revision) => {
                // A known node that is missing from the new list keeps `None`, and so is deleted.
                let mut updates =
                    self.nodes.iter().flatten().map(|node| (node.key.clone(), None)).collect::<HashMap<_, _>>();
                updates.extend(nodes.into_iter().map(|node| (node.key.clone(), Some(node))));
                for (name, node) in updates {
                    self.set(&name, node);
                }
                self.revision = revision;
            }
        }
    }

    fn set(&mut self, name: &str, node: Option<Arc<CachedObject>>) {
        let id = self.id(name);
        let Some(slot) = self.nodes.get_mut(id) else { return };
        let old = std::mem::replace(slot, node);
        let old = old.as_deref().and_then(as_node);
        let new = slot.as_deref().and_then(as_node);
        let same = match (old, new) {
            (Some(old), Some(new)) => old.meta().labels == new.meta().labels && old.spec().taints == new.spec().taints,
            (None, None) => true,
            _ => false,
        };
        if same {
            return;
        }
        for (key, domains) in &mut self.by_label {
            domains.set(id, new, key);
        }

        self.changed.push(id);
    }

    /// Returns the number of a node, and assigns one if the name is new. A node that does not exist gets a number too,
    /// because pods may still be bound to it.
    pub fn id(&mut self, name: &str) -> usize {
        if let Some(id) = self.ids.get(name) {
            return *id;
        }
        let id = self.nodes.len();
        self.ids.insert(name.to_owned(), id);
        self.nodes.push(None);
        id
    }

    /// A node by its number.
    pub fn node(&self, id: usize) -> Option<&Node> {
        self.entry(id).and_then(|entry| as_node(entry))
    }

    /// A node's watch cache entry.
    pub fn entry(&self, id: usize) -> Option<&Arc<CachedObject>> {
        self.nodes.get(id)?.as_ref()
    }

    /// How many nodes have a number, deleted ones included.
    pub fn count(&self) -> usize {
        self.nodes.len()
    }

    /// Numbers the domains of a label, unless this has been done before.
    pub fn number_domains(&mut self, key: &str) {
        if self.by_label.contains_key(key) {
            return;
        }
        let mut domains = LabelDomains::default();
        for (id, node) in self.nodes.iter().enumerate() {
            domains.set(id, node.as_deref().and_then(as_node), key);
        }
        self.by_label.insert(key.to_owned(), domains);
    }

    /// The domain of a node for the label `key`. Call [`Topology::number_domains`] for the label first.
    pub fn domain(&self, id: usize, key: &str) -> u32 {
        self.by_label.get(key).and_then(|domains| domains.by_node.get(id)).copied().unwrap_or(NO_DOMAIN)
    }

    /// A log of node numbers. A node is appended when it is created or deleted, or when its labels or taints change.
    pub fn changed(&self) -> &[usize] {
        &self.changed
    }

    /// Whether the topology should be rebuilt, because too much of its data belongs to deleted nodes, old changes, or
    /// labels that rules may no longer use.
    pub fn needs_rebuild(&self) -> bool {
        let limit = REBUILD_AT.max(2 * self.nodes.iter().flatten().count());
        self.nodes.len() > limit || self.changed.len() > 2 * limit || self.by_label.len() > KEYS_LIMIT
    }
}

fn as_node(entry: &CachedObject) -> Option<&Node> {
    entry.object.as_node()
}
