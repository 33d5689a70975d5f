//! Maintains a named address group for each set of pods whose traffic does not count as activity for a workload's sleep
//! (pausing or scaling to zero when idle). The addresses go only to the nodes, so a client's new address causes no
//! write, and the workload's owners do not learn it.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
};

use minipod_proto::{
    Kind,
    selector::LabelSelector,
    sleep_ignore::{Client, GATEWAYS, Ignored},
    templates::SLEEPING_KINDS,
};
use minipod_routing::{NAMESPACE, POD_LABEL_KEY, POD_LABEL_VALUE};

use super::groups::{Groups, Namespaces, Peer, Query};
use crate::ClusterView;

#[derive(Default)]
pub(super) struct IgnoredClients {
    /// The name and the id of each group of a workload.
    of_workloads: BTreeMap<(Kind, String), Vec<(String, u64)>>,
    /// The number of uses of each name.
    uses: BTreeMap<String, usize>,
    /// The group ids of added names, and 0 for removed names.
    changed: BTreeMap<String, u64>,
}

impl IgnoredClients {
    pub fn is_empty(&self) -> bool {
        self.uses.is_empty()
    }

    pub fn refresh(&mut self, kind: Kind, key: &str, groups: &mut Groups, view: &dyn ClusterView) {
        let ignored = view.get(kind, key).map(|workload| Ignored::of(workload.meta())).unwrap_or_default();
        let gateways = (!ignored.is_empty()).then(|| GATEWAYS.to_owned());
        let mut new = Vec::new();
        for name in ignored.clients.into_iter().chain(gateways) {
            let Some(peer) = peer_of(&name) else { continue };
            let id = groups.acquire(Query::new(vec![peer], &[]), view);
            if *self.uses.entry(name.clone()).and_modify(|uses| *uses += 1).or_insert(1) == 1 {
                self.changed.insert(name.clone(), id);
            }
            new.push((name, id));
        }

        let key = (kind, key.to_owned());
        let old = if new.is_empty() { self.of_workloads.remove(&key) } else { self.of_workloads.insert(key, new) };
        for (name, id) in old.into_iter().flatten() {
            groups.release(id);
            if *self.uses.entry(name.clone()).and_modify(|uses| *uses -= 1).or_default() == 0 {
                self.uses.remove(&name);
                self.changed.insert(name, 0);
            }
        }
    }

    pub fn refresh_all(&mut self, groups: &mut Groups, view: &dyn ClusterView) {
        let mut keys: BTreeSet<(Kind, String)> = self.of_workloads.keys().cloned().collect();
        for kind in SLEEPING_KINDS {
            keys.extend(view.list(kind, "").iter().map(|workload| (kind, workload.key())));
        }
        for (kind, key) in keys {
            self.refresh(kind, &key, groups, view);
        }
    }

    pub fn take_changes(&mut self) -> BTreeMap<String, u64> {
        mem::take(&mut self.changed)
    }
}

/// `None` for a range of addresses.
fn peer_of(name: &str) -> Option<Peer> {
    if name == GATEWAYS {
        let pods = LabelSelector::default().and(POD_LABEL_KEY, POD_LABEL_VALUE, false).ok()?;
        return Some(Peer { namespaces: Namespaces::Named(NAMESPACE.to_owned()), pods });
    }
    let Client::Pods(namespace, pods) = Client::parse(name)? else { return None };
    Some(Peer { namespaces: Namespaces::Named(namespace), pods })
}
