//! Maintains the table of Services that is pushed to the node agents. Updates are incremental: their cost depends only
//! on the Services that changed.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use minipod_api_types::{ClusterView, SharedObject};
use minipod_apiserver_cache::{Cache, States, entry::CachedObject};
use minipod_apiserver_members::Members;
use minipod_apiserver_network_rules::{lost_pods::LostPods, services, short_names};
use minipod_apiserver_nodes::network::{RuleTable, ServiceRows};
use minipod_apiserver_runtime::retry::caught_up;
use minipod_apiserver_tunnels::routing::TableRevisions;
use minipod_apiserver_write::registry::Registry;
use minipod_decisions::exposure;
use minipod_proto::{
    Kind,
    cluster_ip_sources::{self, AllowedSources},
    ipv6_egress::{self, Ipv6Egress},
    publishing::{self, POLICY_CLOSED, POLICY_LABEL},
    v1::{ClusterIpSources, Node, ReservedAddresses, ServiceRoute},
};
use tokio::sync::watch;

/// The minimum interval between two updates of the table, because each update sends a message to every node.
const MIN_UPDATE_INTERVAL: Duration = Duration::from_millis(5);
/// How often the servers' addresses are refreshed while a Service might claim one of them.
const RESERVE_EVERY: Duration = Duration::from_secs(5);
/// Timeout for listing the datastore's members. Service updates are blocked meanwhile.
const MEMBERS_TIMEOUT: Duration = Duration::from_millis(500);

/// Keeps the table up to date.
pub async fn run(
    registry: Arc<Registry>,
    members: Members,
    tables: watch::Sender<Option<Arc<RuleTable>>>,
    revisions: Arc<TableRevisions>,
) {
    let cache = &*registry.cache;
    caught_up(&registry).await;
    let mut range = registry.settings.until(|_| true).await.services;
    let change_listener = cache.follow(|kind, has_policies| match kind {
        Kind::Service | Kind::EndpointSlice | Kind::Namespace | Kind::ConfigMap | Kind::Node | Kind::NetworkPolicy => {
            true
        }
        // Only the Deployments of Compose projects matter, and each project has a policy.
        Kind::Deployment => has_policies,
        _ => false,
    });

    let mut services = Services::default();
    let mut servers = ServerAddresses { members, of_store: Vec::new(), due: Instant::now() };
    let mut number = 0;
    let mut slices_revision = 0;
    loop {
        let lost_pod_expiry = services.lost_pods.next_expiry();
        let expiry = tokio::time::sleep_until(lost_pod_expiry.unwrap_or(servers.due).into());

        // All arms are cancel safe.
        let changes = tokio::select! {
            () = change_listener.changed() => {
                slices_revision = cache.changed_at(Kind::EndpointSlice);
                change_listener.take()
            }
            () = tokio::time::sleep_until(servers.due.into()), if !services.exposed.is_empty() => Some(Vec::new()),
            () = expiry, if lost_pod_expiry.is_some() => Some(Vec::new()),
            _ = registry.settings.until(|now| now.services != range) => Some(Vec::new()),
        };

        let start = Instant::now();
        let has_new_rows = services.follow(cache, changes).await;
        range = registry.settings.get().services;
        let mut reserved = ReservedAddresses {
            service_cidr: range.to_string(),
            cluster_ip_sources: Some(allowed_sources(cache)),
            ipv6_egress: ipv6_setting(cache).name().to_owned(),
            ..Default::default()
        };
        if !services.exposed.is_empty() {
            reserved.servers = servers.get(cache).await;
            reserved.of_nodes = services.addresses.of_both.iter().cloned().collect();
        }
        if services.rows.set_reserved(reserved) || has_new_rows {
            number += 1;
            tables.send_replace(Some(Arc::new(RuleTable::new(number, services.rows.clone()))));
        }
        revisions.set_services(slices_revision);

        // Sleep at least as long as the work took, which limits the task to half a core.
        tokio::time::sleep(start.elapsed().max(MIN_UPDATE_INTERVAL)).await;
    }
}

/// The source ranges that an administrator has allowed for cluster IPs.
fn allowed_sources(cache: &Cache) -> ClusterIpSources {
    if cache.is_closed_after_restore() {
        return ClusterIpSources::default();
    }

    let Some(namespace) = cache.get(Kind::Namespace, cluster_ip_sources::NAMESPACE) else {
        return ClusterIpSources::default();
    };

    let allowed = AllowedSources::of(namespace.object.peek().meta());
    ClusterIpSources { ranges: allowed.ranges.iter().map(ToString::to_string).collect() }
}

/// An invalid value counts as the default.
fn ipv6_setting(cache: &Cache) -> Ipv6Egress {
    let namespace = cache.get(Kind::Namespace, ipv6_egress::NAMESPACE);
    namespace.and_then(|namespace| Ipv6Egress::of(namespace.object.peek().meta()).ok()).unwrap_or_default()
}

/// The table's rows, and the indexes for updating them incrementally.
#[derive(Default)]
struct Services {
    rows: ServiceRows,
    /// The external IPs of each Service that has some or is a LoadBalancer, by the Service's key.
    exposed: BTreeMap<String, Vec<String>>,
    addresses: ExternalAddresses,
    lost_pods: LostPods,
    is_balancer_on: bool,
    is_closed_by_default: bool,
    /// A change of it counts as missed changes, which rebuilds all rows.
    is_closed_after_restore: bool,
}

impl Services {
    /// Applies cache changes, and returns whether the rows changed. `None` means that some changes were missed.
    async fn follow(&mut self, cache: &Cache, changes: Option<Vec<States>>) -> bool {
        let mut stale = BTreeSet::<String>::new();
        self.is_closed_after_restore = cache.is_closed_after_restore();
        let is_balancer_on = exposure::is_balancer_on(cache);
        let is_closed = cache.is_closed_by_default();
        let has_new_level = std::mem::replace(&mut self.is_closed_by_default, is_closed) != is_closed;
        let has_new_switch = std::mem::replace(&mut self.is_balancer_on, is_balancer_on) != is_balancer_on;
        if has_new_level || has_new_switch || changes.is_none() {
            stale.extend(self.rows.keys().map(|key| key.to_string()));
            stale.extend(cache.all(Kind::Service).iter().map(|entry| entry.key.clone()));
        }

        let changes = changes.unwrap_or_else(|| {
            self.addresses = ExternalAddresses::default();
            cache.all(Kind::Node).into_iter().map(|node| (None, Some(node))).collect()
        });

        let mut has_new_rows = false;
        let mut has_new_pool = false;
        for (before, after) in &changes {
            let Some(last) = after.as_ref().or(before.as_ref()) else { continue };
            match last.object.stored_kind() {
                Kind::Node => has_new_rows |= self.follow_node(&last.key, [before.as_deref(), after.as_deref()]),
                Kind::Service => drop(stale.insert(last.key.clone())),
                Kind::EndpointSlice => {
                    stale.extend(before.iter().chain(after).filter_map(|slice| services::service_of(&slice.object)));
                    if let Some(before) = before {
                        let after = after.clone().map(|slice| SharedObject(slice));
                        self.lost_pods.follow_slice(
                            &SharedObject(Arc::<CachedObject>::clone(before)),
                            after.as_ref(),
                            cache,
                            Instant::now(),
                        );
                    }
                }
                Kind::NetworkPolicy => {
                    for policy in before.iter().chain(after) {
                        stale.extend(short_names::concerned_by(policy.object.meta(), cache));
                    }
                }
                Kind::Deployment => {
                    let service = cache.get(Kind::Service, &last.key);
                    if service.is_some_and(|service| short_names::has_short_names(service.object.meta())) {
                        stale.insert(last.key.clone());
                    }
                }
                Kind::ConfigMap => has_new_pool |= last.key == exposure::pool_key(),
                _ => {}
            }
        }

        self.lost_pods.expire(cache, Instant::now());
        has_new_rows |= self.rows.set_lost_pods(self.lost_pods.addresses());

        if has_new_pool {
            stale.extend(cache.exposed_services().iter().map(|service| service.key()));
        }

        for key in stale {
            let mut route = services::route(&key, &services::slices_of(&key, cache), cache);
            if self.is_closed_after_restore {
                route = route.map(services::unpublished);
            }

            let old = self.exposed.remove(&key);
            let new = route.as_ref().and_then(exposed_addresses);
            self.addresses.change(Kind::Service, &key, &old.unwrap_or_default(), new.as_deref().unwrap_or_default());
            has_new_rows |= self.rows.set(key.as_str().into(), route);
            self.exposed.extend(new.map(|addresses| (key, addresses)));
            tokio::task::coop::consume_budget().await;
        }

        has_new_rows
    }

    /// Returns whether the node's labels have changed.
    fn follow_node(&mut self, name: &str, states: [Option<&CachedObject>; 2]) -> bool {
        let objects = states.map(|state| state.map(|entry| entry.object.peek()));
        let [old, new] = objects.each_ref().map(|object| object.as_ref().and_then(|object| object.as_node()));
        self.addresses.change(Kind::Node, name, &own_addresses(old), &own_addresses(new));

        let mut labels = new.map(publishing::labels);
        if self.is_closed_after_restore
            && let Some(labels) = &mut labels
        {
            labels.insert(POLICY_LABEL.to_owned(), POLICY_CLOSED.to_owned());
        }
        self.rows.set_node(name, labels)
    }
}

/// The value of a Service in [`Services::exposed`].
fn exposed_addresses(route: &ServiceRoute) -> Option<Vec<String>> {
    let limited = route.limited_balancer.iter().flat_map(|balancer| &balancer.addresses);
    let is_exposed = route.is_load_balancer
        || route.limited_balancer.is_some()
        || route.restricted_ports.is_some()
        || !route.external_ips.is_empty();
    is_exposed.then(|| route.external_ips.iter().chain(limited).cloned().collect())
}

/// A node's secondary addresses are known only if it has refused a Service port on them.
fn own_addresses(node: Option<&Node>) -> Vec<String> {
    let Some(node) = node else { return Vec::new() };
    let additional = node.status().refused_ports.iter().filter(|refused| refused.is_own_address && node.is_ready());
    additional.map(|refused| refused.address.as_str()).chain(node.address("InternalIP")).map(str::to_owned).collect()
}

/// The nodes' own addresses, and the Services' external IPs.
#[derive(Default)]
struct ExternalAddresses {
    /// Each address, with the kind and the key of an object that has it.
    users: BTreeSet<(String, Kind, String)>,
    /// The addresses that both a node and a Service have.
    of_both: BTreeSet<String>,
}

impl ExternalAddresses {
    fn change(&mut self, kind: Kind, key: &str, before: &[String], after: &[String]) {
        for address in before {
            self.users.remove(&(address.clone(), kind, key.to_owned()));
        }

        self.users.extend(after.iter().map(|address| (address.clone(), kind, key.to_owned())));
        for address in before.iter().chain(after) {
            if self.has(address, Kind::Node) && self.has(address, Kind::Service) {
                self.of_both.insert(address.clone());
            } else {
                self.of_both.remove(address);
            }
        }
    }

    fn has(&self, address: &str, kind: Kind) -> bool {
        let first = self.users.range((address.to_owned(), kind, String::new())..).next();
        first.is_some_and(|user| user.0 == address && user.1 == kind)
    }
}

/// The addresses of the API servers and of the datastore's members.
struct ServerAddresses {
    members: Members,
    /// The last known addresses of the datastore's members.
    of_store: Vec<String>,
    due: Instant,
}

impl ServerAddresses {
    async fn get(&mut self, cache: &Cache) -> Vec<String> {
        if Instant::now() >= self.due {
            if let Ok(Ok(addresses)) = tokio::time::timeout(MEMBERS_TIMEOUT, self.members.addresses()).await {
                self.of_store = addresses;
            }
            self.due = Instant::now() + RESERVE_EVERY;
        }
        let of_servers = cache.replicas().into_values().flat_map(|seen| [seen.address, seen.secure, seen.relay]);
        let all = of_servers.chain(self.of_store.clone()).filter(|address| !address.is_empty());
        Vec::from_iter(all.collect::<BTreeSet<String>>())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_reserved_while_a_node_and_a_service_have_it() {
        let mut addresses = ExternalAddresses::default();
        let list = |text: &str| text.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
        for (kind, key, before, after, reserved) in [
            (Kind::Node, "a", "", "1 2", ""),
            (Kind::Service, "n/s", "", "2 3", "2"),
            (Kind::Service, "n/t", "", "2", "2"),
            (Kind::Node, "b", "", "3", "2 3"),
            (Kind::Service, "n/s", "2 3", "1", "1 2"),
            (Kind::Node, "a", "1 2", "", ""),
        ] {
            addresses.change(kind, key, &list(before), &list(after));
            assert_eq!(Vec::from_iter(addresses.of_both.clone()), list(reserved), "{key} {after}");
        }
    }
}
