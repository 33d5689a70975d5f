//! Keeps the table of Services that the sessions send to the nodes. The work for a change grows with the changed
//! Services, and not with all Services.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
    time::{Duration, Instant},
};

use minipod_api_types::ClusterView;
use minipod_apiserver_cache::{Cache, States, entry::CachedObject};
use minipod_apiserver_members::Members;
use minipod_apiserver_nodes::network::{Rows, RuleTable};
use minipod_apiserver_write::{registry::Registry, settings::ServiceRange};
use minipod_controllers::network;
use minipod_decisions::exposure;
use minipod_kube_schema::service_traffic::ZONE;
use minipod_proto::{
    Kind,
    v1::{ReservedAddresses, ServiceRoute},
};
use tokio::sync::watch;

/// The minimum pause between two updates of the table, because each update sends a message to every node.
const SETTLE: Duration = Duration::from_millis(5);
/// How often the reserved addresses are determined anew, while a Service may want one of them.
const RESERVE_EVERY: Duration = Duration::from_secs(5);
/// Time limit for the list of the store's members. The changes of Services wait meanwhile.
const MEMBERS_TIMEOUT: Duration = Duration::from_millis(500);

/// Keeps the table up to date.
pub async fn run(registry: Arc<Registry>, members: Members, tables: watch::Sender<Option<Arc<RuleTable>>>) {
    let cache = &*registry.cache;
    super::routes::caught_up(cache, &registry.storage).await;
    let range = registry.settings.until(|_| true).await.services;
    let follower = cache.follow(|kind, _| {
        matches!(kind, Kind::Service | Kind::EndpointSlice | Kind::Namespace | Kind::ConfigMap | Kind::Node)
    });
    let mut services = Services::default();
    let mut reserver = Reserver { members, range, of_store: Vec::new(), due: Instant::now() };
    let mut number = 0;
    loop {
        // All arms are cancel safe.
        let changes = tokio::select! {
            changes = follower.next() => changes,
            () = tokio::time::sleep_until(reserver.due.into()), if !services.exposed.is_empty() => Some(Vec::new()),
            _ = registry.settings.until(|now| now.services != reserver.range) => Some(Vec::new()),
        };
        let start = Instant::now();
        let update = services.follow(cache, changes).await;
        let mut has_changed = update.has_new_rows;
        let range = registry.settings.get().services;
        let has_new_range = std::mem::replace(&mut reserver.range, range) != range;
        let is_due = !services.exposed.is_empty() && start >= reserver.due;
        if number == 0 || update.has_new_addresses || has_new_range || is_due {
            let reserved = reserver.reserve(&registry, &services.exposed).await;
            has_changed |= services.rows.set_reserved(reserved);
        }
        if has_changed {
            number += 1;
            tables.send_replace(Some(Arc::new(RuleTable::new(number, services.rows.clone()))));
        }
        // The pause is at least as long as the work, so the task takes at most half of a core.
        tokio::time::sleep(start.elapsed().max(SETTLE)).await;
    }
}

/// The external IPs of each Service that has some or is a LoadBalancer, by the Service's key.
type Exposed = BTreeMap<Arc<str>, Vec<String>>;

/// The rows, and the indexes with which they follow the cache.
#[derive(Default)]
struct Services {
    rows: Rows,
    /// The keys of each Service's EndpointSlices.
    slices: HashMap<String, BTreeSet<String>>,
    exposed: Exposed,
    is_balancer_on: bool,
}

#[derive(Default)]
struct Update {
    has_new_rows: bool,
    /// Whether [`Services::exposed`] has changed.
    has_new_addresses: bool,
}

impl Services {
    /// Follows changes of the cache. `None`: some changes are not known.
    async fn follow(&mut self, cache: &Cache, changes: Option<Vec<States>>) -> Update {
        let mut stale: BTreeSet<Arc<str>> = BTreeSet::new();
        let is_balancer_on = exposure::is_balancer_on(cache);
        if std::mem::replace(&mut self.is_balancer_on, is_balancer_on) != is_balancer_on || changes.is_none() {
            stale.extend(self.rows.keys().cloned());
            stale.extend(cache.all(Kind::Service).iter().map(|entry| Arc::from(entry.key.as_str())));
        }
        let changes = changes.unwrap_or_else(|| {
            self.slices.clear();
            let entries = [Kind::EndpointSlice, Kind::Node].into_iter().flat_map(|kind| cache.all(kind));
            entries.map(|entry| (None, Some(entry))).collect()
        });
        let is_pool = |entry: &Arc<CachedObject>| {
            entry.object.stored_kind() == Kind::ConfigMap && entry.key == exposure::pool_key()
        };
        if changes.iter().flat_map(|(before, after)| before.iter().chain(after)).any(is_pool) {
            let exposed = cache
                .all(Kind::Service)
                .into_iter()
                .filter(|entry| entry.typed().is_some_and(exposure::may_have_places));
            stale.extend(exposed.map(|entry| Arc::from(entry.key.as_str())));
        }
        let mut update = Update::default();
        for (before, after) in changes {
            if let Some(node) =
                after.as_ref().or(before.as_ref()).filter(|entry| entry.object.stored_kind() == Kind::Node)
            {
                let zone = after.as_ref().and_then(|node| node.object.labels().get(ZONE).cloned());
                update.has_new_rows |= self.rows.set_zone(&node.key, &zone.unwrap_or_default());
            }
            stale.extend(before.and_then(|entry| self.note(&entry, false)));
            stale.extend(after.and_then(|entry| self.note(&entry, true)));
        }
        for key in stale {
            let route = self.route(cache, &key);
            let addresses = route.as_ref().and_then(exposed_addresses);
            update.has_new_addresses |= addresses.as_ref() != self.exposed.get(&key);
            match addresses {
                Some(addresses) => self.exposed.insert(Arc::clone(&key), addresses),
                None => self.exposed.remove(&key),
            };
            update.has_new_rows |= self.rows.set(key, route);
            tokio::task::coop::consume_budget().await;
        }
        update
    }

    /// Notes that a state of an object has come or gone. Returns the key of the Service that it concerns.
    fn note(&mut self, entry: &CachedObject, has_come: bool) -> Option<Arc<str>> {
        match entry.object.stored_kind() {
            Kind::Service => Some(entry.key.as_str().into()),
            Kind::EndpointSlice => {
                let service = network::service_of(&entry.object)?;
                if has_come {
                    self.slices.entry(service.clone()).or_default().insert(entry.key.clone());
                } else if self.slices.get_mut(&service).is_some_and(|keys| keys.remove(&entry.key) && keys.is_empty()) {
                    self.slices.remove(&service);
                }
                Some(service.into())
            }
            _ => None,
        }
    }

    fn route(&self, view: &dyn ClusterView, key: &str) -> Option<ServiceRoute> {
        let keys = self.slices.get(key).into_iter().flatten();
        let mut slices: Vec<_> = keys.filter_map(|slice| view.get(Kind::EndpointSlice, slice)).collect();
        // The cache may be ahead of the index.
        slices.retain(|slice| network::service_of(slice).as_deref() == Some(key));
        network::route(key, &slices, view)
    }
}

/// The value of a Service in [`Exposed`].
fn exposed_addresses(route: &ServiceRoute) -> Option<Vec<String>> {
    let limited = route.limited_balancer.iter().flat_map(|balancer| &balancer.addresses);
    let is_exposed = route.is_load_balancer || route.limited_balancer.is_some() || !route.external_ips.is_empty();
    is_exposed.then(|| route.external_ips.iter().chain(limited).cloned().collect())
}

/// Determines the addresses that no Service may take.
struct Reserver {
    members: Members,
    range: ServiceRange,
    /// The last known addresses of the store's members.
    of_store: Vec<String>,
    due: Instant,
}

impl Reserver {
    async fn reserve(&mut self, registry: &Registry, exposed: &Exposed) -> ReservedAddresses {
        let mut reserved = ReservedAddresses { service_cidr: self.range.to_string(), ..Default::default() };
        if exposed.is_empty() {
            return reserved;
        }
        if let Ok(Ok(addresses)) = tokio::time::timeout(MEMBERS_TIMEOUT, self.members.addresses()).await {
            self.of_store = addresses;
        }
        self.due = Instant::now() + RESERVE_EVERY;
        let of_servers = registry.cache.replicas().into_values().flat_map(|it| [it.address, it.secure, it.relay]);
        let servers: BTreeSet<String> = of_servers.chain(self.of_store.clone()).filter(|it| !it.is_empty()).collect();
        reserved.servers = servers.into_iter().collect();
        reserved.of_nodes = of_nodes(&registry.cache, &exposed.values().flatten().map(String::as_str).collect());
        reserved
    }
}

/// Those of the `external_ips` that a node has. Of a node's further addresses, the server knows only those at which the
/// node has refused a port.
fn of_nodes(cache: &Cache, external_ips: &BTreeSet<&str>) -> Vec<String> {
    let nodes = if external_ips.is_empty() { Vec::new() } else { cache.all(Kind::Node) };
    let mut found = BTreeSet::new();
    for node in nodes.iter().filter_map(|node| node.object.as_node()) {
        let further = node.status().refused_ports.iter().filter(|refused| refused.is_own_address && node.is_ready());
        let addresses = further.map(|refused| refused.address.as_str()).chain(node.address("InternalIP"));
        found.extend(addresses.filter(|address| external_ips.contains(address)));
    }
    found.into_iter().map(str::to_owned).collect()
}
