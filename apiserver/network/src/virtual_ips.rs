//! Assigns addresses from the cluster's address pool to LoadBalancer Services, and maintains the list of virtual IPs
//! (VIPs) for the nodes. Another node takes over a VIP when its owner fails. The protocol calls the list
//! `MovingAddresses`.

use std::{
    collections::BTreeSet,
    net::Ipv4Addr,
    sync::{Arc, Mutex},
    time::Duration,
};

use minipod_apiserver_cache::{Cache, entry::CachedObject};
use minipod_apiserver_network_rules::address_pool;
use minipod_apiserver_nodes::{
    vip_site::{self, SiteConflict},
    virtual_ips::VirtualIpList,
};
use minipod_apiserver_pki::{Pki, SharedPki};
use minipod_apiserver_runtime::{
    Controller, ObjectChange, Runtime, TaskOutcome, TaskQueue, retry::caught_up, writes::write_unless_changed,
};
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_write::{chain::WriteChain, registry::UpdateDecision};
use minipod_component_base::lock;
use minipod_decisions::{exposure, service_ranges::additional_cluster_ips};
use minipod_proto::{
    Kind, Resource, publishing,
    v1::{MovingAddresses, Node},
};
use minipod_routing::pool::{self, Pool};
use ring::hmac;
use tokio::{sync::watch, time::Instant};

/// Changes within this window are batched into one run, which reads all LoadBalancers and nodes.
const DEBOUNCE: Duration = Duration::from_millis(100);
/// Kubernetes' label for a node that should get no connections from outside.
const EXCLUDED: &str = "node.kubernetes.io/exclude-from-external-load-balancers";

/// A failed owner keeps its virtual IPs in its status until it counts as unreachable, which takes longer than the node
/// grace period if its API server has failed with it. So two owners are a conflict only after this many such periods.
const CONFLICT_GRACE_PERIODS: u32 = 3;
/// The old and the new owner report a handover up to a few seconds apart.
const MIN_CONFLICT_DURATION: Duration = Duration::from_secs(5);

/// Reconciles the whole pool in a single task.
pub(crate) struct VirtualIpController {
    chain: Arc<WriteChain>,
    pki: SharedPki,
    /// This server's secure port.
    api_port: u16,
    lists: watch::Sender<Option<VirtualIpList>>,
    /// The pool's configuration errors for which an event was already recorded.
    reported: Mutex<Vec<String>>,
    /// How long two sites must hold one address before one of them is chosen.
    conflict_duration: Duration,
    /// The current conflict, and when this server first saw it.
    conflict: Mutex<Option<(SiteConflict, Instant)>>,
}

impl Controller for VirtualIpController {
    type Key = ();

    const NAME: &'static str = "moving_addresses";

    fn watches(kind: Kind) -> bool {
        kind == Kind::ConfigMap
    }

    /// The task waits in the queue while the cluster has a pool.
    fn watches_while_busy(kind: Kind) -> bool {
        matches!(kind, Kind::Service | Kind::Namespace | Kind::Node)
    }

    fn after_relist(&self, _: &mut Vec<Arc<CachedObject>>, queue: &mut TaskQueue<()>) {
        queue.push(());
    }

    fn on_change(&self, change: &ObjectChange, queue: &mut TaskQueue<()>) {
        let mut states = change.before.into_iter().chain(change.after);
        let is_concerned = match change.kind {
            Kind::ConfigMap => change.last.key == exposure::pool_key(),
            Kind::Service => states.any(|service| service.typed().is_some_and(exposure::may_be_exposed)),
            Kind::Node => change.before.zip(change.after).is_none_or(|(old, new)| affects_election(old, new)),
            _ => change.last.key == exposure::SWITCH_NAMESPACE,
        };
        if is_concerned {
            queue.push_after((), DEBOUNCE);
        }
    }

    async fn reconcile(&self, (): &(), _: Option<String>) -> Result<TaskOutcome, ApiError> {
        let registry = &self.chain.registry;
        let pki = self.pki.wait().await;
        if self.lists.borrow().is_none() {
            caught_up(registry).await;
        }

        let cache = &*registry.cache;
        let Some(stored) = exposure::stored_pool(cache) else {
            self.send(VirtualIpList::default());
            return Ok(TaskOutcome::DONE);
        };

        let settings = registry.settings.get();
        let nodes = cache.all(Kind::Node);
        let mut taken = own_addresses(&nodes, cache);
        taken.extend(additional_cluster_ips(cache, settings.pods.addresses()));
        let is_usable =
            |ip: Ipv4Addr| !taken.contains(&ip) && !settings.pods.contains(ip) && !settings.services.contains(ip);
        let pool = exposure::pool_in(&stored, cache);
        let typed_nodes: Vec<&Node> = nodes.iter().filter_map(|node| node.object.as_node()).collect();
        let mut problems = problems(&pool, is_usable);
        problems.extend(vip_site::problem(stored.meta(), &typed_nodes));
        let reported = std::mem::replace(&mut *lock(&self.reported), problems.clone());
        for problem in problems.into_iter().filter(|problem| !reported.contains(problem)) {
            self.chain.recorder.of_controlled(Kind::ConfigMap, stored.meta(), ("Warning", "BadAddress", problem));
        }

        let spared_nodes = nodes.iter().filter(|node| is_last_resort(node)).map(|node| node.key.clone()).collect();
        let all = MovingAddresses { spared_nodes, ..list_of(&pool, is_usable, &pki, self.api_port) };
        self.send(VirtualIpList { all, site: vip_site::limit(stored.meta(), &typed_nodes) });

        let conflict = vip_site::conflict(stored.meta(), &typed_nodes);
        let wait = self.time_until_lasting(conflict.as_ref());
        let lasting = if wait.is_none() { conflict } else { None };
        let mut next = address_pool::next(&stored, cache, is_usable, registry.now());
        vip_site::update(next.meta_mut(), &typed_nodes, lasting.as_ref(), |address| pool.contains(address));

        if next != stored && settings.has_controllers {
            let site = vip_site::chosen(next.meta()).unwrap_or_default().to_owned();
            let is_written = write_unless_changed(registry, next.into(), UpdateDecision::put).await?;
            if is_written && let Some(SiteConflict { address, .. }) = lasting {
                let message = format!("nodes of several sites held {address}, so the virtual IPs now stay in {site}");
                self.chain.recorder.of_controlled(Kind::ConfigMap, stored.meta(), ("Warning", "SiteChosen", message));
            }
        }

        Ok(wait.map_or(TaskOutcome::Waiting, TaskOutcome::again_after))
    }
}

impl VirtualIpController {
    pub fn new(runtime: &Runtime, api_port: u16, lists: watch::Sender<Option<VirtualIpList>>) -> Self {
        Self {
            chain: Arc::clone(&runtime.chain),
            pki: runtime.pki.clone(),
            api_port,
            lists,
            reported: Mutex::default(),
            conflict_duration: (runtime.node_grace * CONFLICT_GRACE_PERIODS).max(MIN_CONFLICT_DURATION),
            conflict: Mutex::default(),
        }
    }

    fn send(&self, list: VirtualIpList) {
        self.lists.send_if_modified(|known| known.replace(list.clone()) != Some(list));
    }

    /// Notes the current conflict. `None` if there is none, or if it has lasted long enough.
    fn time_until_lasting(&self, conflict: Option<&SiteConflict>) -> Option<Duration> {
        let mut known = lock(&self.conflict);
        if known.as_ref().map(|(conflict, _)| conflict) != conflict {
            *known = conflict.map(|conflict| (conflict.clone(), Instant::now()));
        }

        let (_, since) = known.as_ref()?;
        self.conflict_duration.checked_sub(since.elapsed())
    }
}

/// Whether a change of a node concerns its rank, its site, or the addresses that it holds.
fn affects_election(old: &CachedObject, new: &CachedObject) -> bool {
    let (Some(old_node), Some(new_node)) = (old.object.as_node(), new.object.as_node()) else { return false };
    let site_label = |node: &Node| node.meta().labels.contains_key(publishing::SITE_LABEL);

    is_last_resort(old) != is_last_resort(new)
        || publishing::site(old_node) != publishing::site(new_node)
        || site_label(old_node) != site_label(new_node)
        || old_node.is_ready() != new_node.is_ready()
        || old_node.status().moving_addresses != new_node.status().moving_addresses
}

/// Whether this node should own a VIP only if no other node can.
fn is_last_resort(entry: &CachedObject) -> bool {
    let object = entry.object.peek();
    object.as_node().is_some_and(|node| node.spec().unschedulable || node.meta().labels.contains_key(EXCLUDED))
}

/// The nodes' and API servers' own addresses.
fn own_addresses(nodes: &[Arc<CachedObject>], cache: &Cache) -> BTreeSet<Ipv4Addr> {
    let of_nodes = nodes.iter().filter_map(|node| node.object.as_node()).flat_map(|node| &node.status().addresses);
    let of_servers = cache.replicas().into_values().filter_map(|seen| seen.secure.rsplit_once(':')?.0.parse().ok());
    of_nodes.filter_map(|address| address.address.parse().ok()).chain(of_servers).collect()
}

fn problems(pool: &Pool, is_usable: impl Fn(Ipv4Addr) -> bool) -> Vec<String> {
    let of_pool = pool.addresses.iter().copied().find(|address| !is_usable(*address));
    let named = [(pool::POOL, of_pool), (pool::GATEWAY, pool.gateway), (pool::API, pool.api)];
    let of_classes = pool.classes.iter().map(|address| (pool::CLASSES, Some(*address)));
    let unusable = named.into_iter().chain(of_classes).filter_map(|(key, address)| {
        let address = address.filter(|address| !is_usable(*address))?;
        Some(format!("{key}: found {address}: a node, the pods or the Services have it, so choose a free address"))
    });
    pool.problems.iter().cloned().chain(unusable).collect()
}

fn list_of(pool: &Pool, is_usable: impl Fn(Ipv4Addr) -> bool, pki: &Pki, api_port: u16) -> MovingAddresses {
    let text = |address: Option<Ipv4Addr>| address.filter(|ip| is_usable(*ip)).map(|ip| ip.to_string());
    let of_services = pool.given.iter().filter_map(|(key, address)| Some((key.clone(), text(Some(*address))?)));
    let list = MovingAddresses {
        of_services: of_services.collect(),
        of_gateway: text(pool.gateway).unwrap_or_default(),
        of_classes: pool.classes.iter().filter_map(|address| text(Some(*address))).collect(),
        of_api: text(pool.api).unwrap_or_default(),
        ..MovingAddresses::default()
    };
    if list == MovingAddresses::default() {
        return list;
    }

    let key = shared_key(pki.authority.key().as_bytes());
    let authority = pki.authority.certificate().to_owned();
    MovingAddresses { api_port: api_port.into(), authority, key: key.as_ref().to_vec().into(), ..list }
}

/// Derives the key that the nodes share. It reveals nothing about the CA's key. API servers of all releases must derive
/// the same one, so the label never changes.
fn shared_key(authority_key: &[u8]) -> hmac::Tag {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, authority_key), b"moving addresses")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shared_key_is_that_of_earlier_releases() {
        assert_eq!(shared_key(b"key").as_ref()[..8], [164, 243, 134, 33, 74, 162, 171, 251]);
    }
}
