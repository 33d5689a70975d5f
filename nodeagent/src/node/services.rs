//! Caches the cluster's Services, and applies them to the node's data plane: the nftables rules, the DNS server and the
//! health check node ports. A copy on disk is read by the DNS server, and by the agent after a restart.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use minipod_nodeagent_dns::{RulesReader, RulesWriter};
use minipod_proto::ipv6_egress::Ipv6Egress;
use minipod_proto::v1::service_route::Gap;
use minipod_proto::v1::{NetworkRules, ObjectMeta, PublishingLabels, RefusedPort, ReservedAddresses, ServiceRoute};
use minipod_scrub::{Area, Pass, ScrubError, ScrubTarget};
use tokio::sync::Notify;

use super::dns::DnsProcess;
use super::health_ports::HealthPorts;
use super::lock;
use super::network::{CHECK_RULES_EVERY, NodeNetwork};
use super::problems::Subsystem;
use super::server_addresses::ServerAddresses;
use super::sleep::NodeSleep;
use crate::net::{Cidr, NAMESERVER, Network, ServiceChanges, ServiceExclusions, ServiceRules};
use crate::node::saved_rules::{read_for_scrub, report_rewrite};
use crate::report::chain;

/// How often the agent checks that the DNS server is running, and which ports host processes listen on.
const CHECK_EVERY: Duration = Duration::from_secs(5);
/// How often it checks that no other software has deleted the nftables rules, and resolves the names of the API
/// servers.
const REPAIR_EVERY: Duration = Duration::from_secs(30);

/// The Services that the API servers have sent, and the reserved addresses, which no Service may use.
#[derive(Debug, Default)]
struct ServiceCache {
    /// Keyed by `namespace/name`.
    services: BTreeMap<String, Arc<ServiceRoute>>,
    reserved: ReservedAddresses,
    /// This node's topology zone, or empty if it has none.
    zone: String,
    /// `None` until an API server has sent this node's labels.
    labels: Option<PublishingLabels>,
    /// The changes to `services` that the data plane does not have yet.
    changes: ServiceChanges,
    /// The pods that were removed from lost nodes, and whose connections are not reset yet.
    lost_pods: BTreeSet<Ipv4Addr>,
    /// The Services as currently loaded into nftables. On a busy machine they are seconds behind `services`.
    loaded: BTreeMap<String, Arc<ServiceRoute>>,
    /// The keys of the `services` that are in a planned gap.
    in_gap: BTreeSet<String>,
    /// For each Service, whether the pod that has left it last on this node had a listening socket.
    had_listener: BTreeMap<String, bool>,
}

impl ServiceCache {
    fn record_loaded(&mut self, changes: ServiceChanges) {
        for (key, service) in changes {
            match service {
                Some(service) => self.loaded.insert(key, service),
                None => self.loaded.remove(&key),
            };
        }
    }

    fn is_endpoint(&self, ip: &str, include_terminating: bool) -> bool {
        self.proxying_to(ip, include_terminating).next().is_some()
    }

    /// The Services with a cluster IP that have this endpoint. One may come twice.
    fn proxying_to(&self, ip: &str, include_terminating: bool) -> impl Iterator<Item = &Arc<ServiceRoute>> {
        let services = self.services.values().chain(self.loaded.values());
        services.filter(|service| service.cluster_ip != "None").filter(move |service| {
            let found = service.endpoints.binary_search_by(|endpoint| endpoint.ip.as_str().cmp(ip));
            let takes_connections = |at: usize| !service.endpoints[at].is_ending && service.planned_gap.is_none();
            found.is_ok_and(|at| include_terminating || takes_connections(at))
        })
    }

    fn update(&mut self, message: NetworkRules) {
        let mut removed = message.removed_services;
        if message.is_complete {
            let present: BTreeSet<&String> = message.services.iter().map(|service| &service.key).collect();
            removed.extend(self.services.keys().filter(|key| !present.contains(key)).cloned());
        }
        for key in removed {
            self.services.remove(&key);
            self.in_gap.remove(&key);
            self.had_listener.remove(&key);
            self.changes.insert(key, None);
        }

        for service in message.services {
            if self.services.get(&service.key).is_none_or(|known| **known != service) {
                if service.planned_gap.is_some() {
                    self.in_gap.insert(service.key.clone());
                } else {
                    self.in_gap.remove(&service.key);
                }

                let service = Arc::new(service);
                self.services.insert(service.key.clone(), Arc::clone(&service));
                self.changes.insert(service.key.clone(), Some(service));
            }
        }

        self.lost_pods.extend(message.lost_pods.iter().filter_map(|address| address.parse::<Ipv4Addr>().ok()));
        if let Some(reserved) = message.reserved_addresses {
            self.reserved = reserved;
        }

        if let Some(zone) = message.zone {
            self.zone = zone;
        }
        if message.publishing_labels.is_some() {
            self.labels = message.publishing_labels;
        }
    }
}

/// The components that are kept in sync with the `ServiceCache`.
#[derive(Debug)]
struct DataPlane {
    rules: ServiceRules,
    dns: DnsProcess,
    health_ports: HealthPorts,
    file: RulesWriter,
    /// The reserved addresses, the zone and the labels as last saved.
    saved_settings: NetworkRules,
    /// Whether the last write of the file has failed, which is logged only once.
    is_file_behind: bool,
    repaired: Instant,
}

/// The Services of this node.
#[derive(Debug)]
pub struct NodeServices {
    network: Arc<NodeNetwork>,
    sleep: Arc<NodeSleep>,
    file: PathBuf,
    /// `None` if no API server has sent Services.
    known: Mutex<Option<ServiceCache>>,
    /// The URLs of the API servers that the agent may connect to.
    own_servers: Mutex<Vec<String>>,
    server_addresses: ServerAddresses,
    data_plane: Mutex<DataPlane>,
    refused: Mutex<Vec<RefusedPort>>,
    /// Whether any Service requests a port beyond its cluster IP: the last value of [`ServiceRules::has_requests`].
    has_requests: AtomicBool,
    /// Whether this agent has seen the DNS server run.
    has_dns: AtomicBool,
    /// See [`NodeServices::freeze_file`].
    is_file_frozen: AtomicBool,
    changed: Notify,
}

impl ScrubTarget for NodeServices {
    fn area(&self) -> Area {
        Area::Records
    }

    fn scrub(&self, pass: &Pass) -> Result<(), ScrubError> {
        let data_plane = &mut *lock(&self.data_plane);
        if !data_plane.file.is_current() || data_plane.file.verify(&read_for_scrub(&self.file, pass)?) {
            return Ok(());
        }

        let settings = data_plane.saved_settings.clone();
        let saved = self.save(data_plane, ServiceChanges::default(), settings);
        report_rewrite(&self.file, saved.is_ok(), pass);
        Ok(())
    }
}

impl NodeServices {
    /// Loads the Services saved in `file` without applying them.
    #[must_use]
    pub fn load(
        network: Arc<NodeNetwork>,
        file: PathBuf,
        rules: ServiceRules,
        dns: DnsProcess,
        sleep: Arc<NodeSleep>,
    ) -> Self {
        let copy = RulesReader::new(file.clone()).read_updates();
        let data_plane = DataPlane {
            rules,
            dns,
            health_ports: HealthPorts::default(),
            file: RulesWriter::new(file.clone()),
            saved_settings: NetworkRules::default(),
            is_file_behind: false,
            repaired: Instant::now(),
        };
        let services = Self {
            network,
            sleep,
            file,
            known: Mutex::default(),
            own_servers: Mutex::default(),
            server_addresses: ServerAddresses::default(),
            data_plane: Mutex::new(data_plane),
            refused: Mutex::default(),
            has_requests: AtomicBool::new(false),
            has_dns: AtomicBool::new(false),
            is_file_frozen: AtomicBool::new(false),
            changed: Notify::new(),
        };
        for message in copy {
            services.update(message);
        }

        services
    }

    /// Records changes from the API server. [`NodeServices::run`] applies them.
    pub fn update(&self, message: NetworkRules) {
        lock(&self.known).get_or_insert_default().update(message);
        self.changed.notify_one();
    }

    /// Sets the URLs of the API servers that the agent may connect to. No Service may use their ports, regardless of
    /// the saved state. Call it before the first [`NodeServices::apply`].
    pub fn reserve_servers(&self, urls: Vec<String>) {
        *lock(&self.own_servers) = urls;
        self.changed.notify_one();
    }

    /// Saves no further change, so that a boot without an API server finds the endpoints from before the shutdown.
    pub fn freeze_file(&self) {
        self.is_file_frozen.store(true, Ordering::Relaxed);
    }

    /// Whether the node has the Services, from an API server or from its file. Without them it has no DNS server.
    #[must_use]
    pub fn are_known(&self) -> bool {
        lock(&self.known).is_some()
    }

    /// The node's labels as an API server has sent them. Empty until then.
    #[must_use]
    pub fn labels(&self) -> BTreeMap<String, String> {
        let known = lock(&self.known);
        known.as_ref().and_then(|known| known.labels.clone()).map(|own| own.labels).unwrap_or_default()
    }

    /// The nameserver for new pods; `None` if the node has none.
    #[must_use]
    pub fn nameserver(&self) -> Option<Ipv4Addr> {
        self.has_dns.load(Ordering::Relaxed).then_some(NAMESERVER)
    }

    /// The Services of a namespace. The lookup time does not grow with the number of other Services.
    #[must_use]
    pub fn of_namespace(&self, namespace: &str) -> Vec<Arc<ServiceRoute>> {
        // `0` is the character after `/`.
        let keys = format!("{namespace}/")..format!("{namespace}0");
        let known = lock(&self.known);
        known.iter().flat_map(|known| known.services.range(keys.clone())).map(|(_, it)| Arc::clone(it)).collect()
    }

    /// Whether this address is a Service endpoint, or still is one in the nftables rules. With `include_terminating`,
    /// terminating endpoints and those of a Service in a planned gap count too.
    #[must_use]
    pub fn is_endpoint(&self, ip: &str, include_terminating: bool) -> bool {
        lock(&self.known).as_ref().is_some_and(|known| known.is_endpoint(ip, include_terminating))
    }

    /// The Services with a cluster IP that have this endpoint, even a terminating one.
    #[must_use]
    pub fn proxying_to(&self, ip: &str) -> Vec<Arc<ServiceRoute>> {
        lock(&self.known).iter().flat_map(|known| known.proxying_to(ip, true)).cloned().collect()
    }

    /// The keys of the headless Services that list this pod address, and drop it from DNS when the pod is deleted.
    #[must_use]
    pub fn headless_services_of(&self, namespace: &str, ip: &str) -> Vec<String> {
        self.of_namespace(namespace)
            .iter()
            .filter(|service| service.withdraws_deleted_pods)
            .filter(|service| service.endpoints.binary_search_by(|endpoint| endpoint.ip.as_str().cmp(ip)).is_ok())
            .map(|service| service.key.clone())
            .collect()
    }

    /// Whether one of these Services has a ready endpoint whose address `matches`.
    #[must_use]
    pub fn has_ready_endpoint(&self, keys: &[String], matches: impl Fn(&str) -> bool) -> bool {
        let known = lock(&self.known);
        keys.iter()
            .filter_map(|key| known.as_ref()?.services.get(key))
            .flat_map(|service| &service.endpoints)
            .any(|endpoint| !endpoint.is_ending && matches(&endpoint.ip))
    }

    /// Whether one of these Services is in a planned gap.
    #[must_use]
    pub fn has_gap(&self, keys: &[String]) -> bool {
        lock(&self.known).as_ref().is_some_and(|known| keys.iter().any(|key| known.in_gap.contains(key)))
    }

    /// The Services that select this pod, and are in a planned gap.
    #[must_use]
    pub fn waiting_for(&self, pod: &ObjectMeta) -> Vec<Arc<ServiceRoute>> {
        let selects = |gap: &Gap| gap.selector.iter().all(|(key, value)| pod.labels.get(key) == Some(value));
        let known = lock(&self.known);
        known
            .iter()
            .flat_map(|known| known.in_gap.iter().filter_map(|key| known.services.get(key)))
            .filter(|service| service.key.split_once('/').is_some_and(|(namespace, _)| namespace == pod.namespace))
            .filter(|service| service.planned_gap.as_ref().is_some_and(selects))
            .cloned()
            .collect()
    }

    /// Records whether a pod that leaves these Services has a listening socket.
    pub fn record_listener(&self, keys: Vec<String>, has_listener: bool) {
        let Some(known) = &mut *lock(&self.known) else { return };
        for key in keys {
            if known.services.contains_key(&key) {
                known.had_listener.insert(key, has_listener);
            }
        }
    }

    /// Whether the Service's previous pod had a listening socket. `None` if this agent has not seen one leave.
    #[must_use]
    pub fn had_listener(&self, key: &str) -> Option<bool> {
        lock(&self.known).as_ref()?.had_listener.get(key).copied()
    }

    /// Whether a Service still routes to one of these ports of an address, as far as this node knows.
    #[must_use]
    pub fn routes_to(&self, ip: &str, ports: &[u32]) -> bool {
        let known = lock(&self.known);
        known.iter().flat_map(|known| known.services.values().chain(known.loaded.values())).any(|service| {
            let found = service.endpoints.binary_search_by(|endpoint| endpoint.ip.as_str().cmp(ip));
            found.is_ok_and(|at| service.endpoints[at].ports.iter().any(|port| ports.contains(port)))
        })
    }

    /// Whether this node can serve the connections to a Service's virtual IP.
    #[must_use]
    pub fn serves(&self, key: &str, address: &str, node: &str) -> bool {
        let known = lock(&self.known);
        let Some(service) = known.as_ref().and_then(|known| known.services.get(key)) else { return false };
        let has_endpoint = service.endpoints.iter().any(|endpoint| endpoint.node == node && !endpoint.is_ending);
        let limited = service.limited_balancer.as_ref();
        limited.map_or(&service.moving_address, |balancer| &balancer.moving_address) == address
            && (has_endpoint || !service.is_external_local)
            && !self.network.problems.fails(Subsystem::Services)
    }

    /// Applies each change, and repairs what other software has modified. After each pass, calls `report` with the
    /// ports that the node refuses to Services. Never returns.
    pub async fn run(self: &Arc<Self>, report: impl Fn(Vec<RefusedPort>)) {
        let following = async {
            loop {
                // Cancel safe: `Notify` stores a permit.
                let _ = tokio::time::timeout(CHECK_EVERY, self.changed.notified()).await;
                self.apply().await;
                let refused = lock(&self.refused).clone();
                report(refused);
            }
        };

        let resolving = async {
            loop {
                tokio::time::sleep(REPAIR_EVERY).await;
                if self.has_requests.load(Ordering::Relaxed) {
                    self.server_addresses.refresh().await;
                }
            }
        };

        // Without the rules, Services refuse, and packets for their external addresses leave the node unencrypted.
        let guarding = async {
            loop {
                tokio::time::sleep(CHECK_RULES_EVERY).await;
                let services = Arc::clone(self);
                let has_lost_rules = move || lock(&services.data_plane).rules.has_lost_rules();
                // An error means that the agent is shutting down.
                if tokio::task::spawn_blocking(has_lost_rules).await.unwrap_or_default() {
                    self.changed.notify_one();
                }
            }
        };
        tokio::join!(following, resolving, guarding);
    }

    /// Applies the current Services.
    pub async fn apply(self: &Arc<Self>) {
        let Some(network) = self.network.now() else { return };
        let Some(mut servers) = lock(&self.known).as_ref().map(|known| known.reserved.servers.clone()) else { return };
        servers.extend_from_slice(&lock(&self.own_servers));
        self.server_addresses.reconcile(servers.into_iter().collect()).await;
        let services = Arc::clone(self);
        // An error means that the agent is shutting down.
        let _ = tokio::task::spawn_blocking(move || services.reconcile(&network)).await;
    }

    fn reconcile(&self, network: &Network) {
        let data_plane = &mut *lock(&self.data_plane);
        let lost_pods =
            lock(&self.known).as_mut().map(|known| std::mem::take(&mut known.lost_pods)).unwrap_or_default();
        let (changes, reserved, zone, labels) = match &mut *lock(&self.known) {
            Some(known) => {
                (std::mem::take(&mut known.changes), known.reserved.clone(), known.zone.clone(), known.labels.clone())
            }
            None => return,
        };
        data_plane.rules.set_zone(&zone);
        if let Some(own) = &labels {
            data_plane.rules.set_labels(&own.labels);
        }

        let outcome = self.sync_rules(network, data_plane, changes.clone(), &reserved);
        // Only now does a client that reconnects get another pod.
        if let Err(error) = network.reset_connections_to(&lost_pods) {
            tracing::warn!(%error, "connections to the pods of a lost node stay open until their clients give up");
        }

        let mut refused = data_plane.rules.refused();
        refused.extend(data_plane.health_ports.reconcile(data_plane.rules.health_ports(), outcome.is_ok()));
        *lock(&self.refused) = refused;

        // Record the changes as loaded even after a failure, because making pods wait would not fix the rules.
        lock(&self.known).get_or_insert_default().record_loaded(changes.clone());
        self.network.problems.record(Subsystem::Services, outcome);
        let settings = NetworkRules {
            reserved_addresses: Some(reserved),
            zone: Some(zone),
            publishing_labels: labels,
            ..NetworkRules::default()
        };
        let saved = self.save(data_plane, changes, settings);
        let outcome = self.sync_dns(network, data_plane, saved);
        self.network.problems.record(Subsystem::Dns, outcome.map_err(|error| chain(&error)));
    }

    fn sync_rules(
        &self,
        network: &Network,
        data_plane: &mut DataPlane,
        changes: ServiceChanges,
        reserved: &ReservedAddresses,
    ) -> Result<(), String> {
        if let Some(sources) = &reserved.cluster_ip_sources {
            let ranges: Vec<Cidr> = sources.ranges.iter().filter_map(|range| range.parse().ok()).collect();
            network.set_cluster_ip_sources(&ranges);
        }
        if let Some(setting) = Ipv6Egress::parse(&reserved.ipv6_egress) {
            self.network.record_ipv6(network.set_ipv6_egress(setting));
        }

        let mut checked = Ok(());
        if data_plane.repaired.elapsed() > REPAIR_EVERY {
            data_plane.repaired = Instant::now();
            checked = data_plane.rules.check().map_err(|error| chain(&error));
        }
        let mut servers = self.server_addresses.all();
        // This address is known even if no nameserver responds.
        servers.extend(self.network.api().map(|api| api.server));
        let of_nodes = reserved.of_nodes.iter().filter_map(|ip| ip.parse().ok()).collect();
        let reserved = ServiceExclusions { services: reserved.service_cidr.parse().ok(), servers, of_nodes };
        self.sleep.begin_change();
        data_plane.rules.apply(network, changes, &reserved).map_err(|error| chain(&error))?;
        self.sleep.end_change(data_plane.rules.waiting_ports());
        self.has_requests.store(data_plane.rules.has_requests(), Ordering::Relaxed);
        checked
    }

    /// Updates the file. `settings` contains the reserved addresses, the zone and the labels.
    fn save(&self, data_plane: &mut DataPlane, changes: ServiceChanges, settings: NetworkRules) -> io::Result<()> {
        if self.is_file_frozen.load(Ordering::Relaxed) {
            return Ok(());
        }

        let has_new_settings = settings != data_plane.saved_settings;
        if data_plane.file.is_current() && (!changes.is_empty() || has_new_settings) {
            let mut change = if has_new_settings { settings.clone() } else { NetworkRules::default() };
            for (key, service) in changes {
                match service {
                    Some(service) => change.services.push(Arc::unwrap_or_clone(service)),
                    None => change.removed_services.push(key),
                }
            }
            data_plane.file.append(&change);
        }

        data_plane.saved_settings = settings;
        if data_plane.file.is_current() {
            return Ok(());
        }

        // These may be newer than `changes`. The next round then appends what the file has already, which does no harm.
        let all: Vec<Arc<ServiceRoute>> =
            lock(&self.known).iter().flat_map(|known| known.services.values().cloned()).collect();
        data_plane.file.replace(all.iter().map(|service| &**service), &data_plane.saved_settings)
    }

    fn sync_dns(&self, network: &Network, data_plane: &mut DataPlane, saved: io::Result<()>) -> io::Result<()> {
        let was_behind = std::mem::replace(&mut data_plane.is_file_behind, saved.is_err());
        match saved {
            Err(error) if !self.file.exists() => return Err(error),
            // On a full disk, serving stale names is better than serving none.
            Err(error) if !was_behind => tracing::warn!(%error, "the names of Services do not follow changes"),
            _ => {}
        }

        data_plane.dns.ensure(network.ranges().0.gateway())?;
        self.has_dns.store(true, Ordering::Relaxed);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_complete_message_changes_only_the_services_that_differ() {
        let complete = |services: &[(&str, &str)]| {
            let route = |&(key, ip): &(&str, &str)| ServiceRoute {
                key: key.into(),
                cluster_ip: ip.into(),
                ..Default::default()
            };
            NetworkRules { services: services.iter().map(route).collect(), is_complete: true, ..Default::default() }
        };

        let mut known = ServiceCache::default();
        known.update(complete(&[("same", "1"), ("changed", "2"), ("gone", "3")]));
        known.changes.clear();
        known.update(complete(&[("same", "1"), ("changed", "4"), ("new", "5")]));
        let changes: Vec<_> = known.changes.iter().map(|(key, now)| (key.as_str(), now.is_some())).collect();
        assert_eq!(changes, [("changed", true), ("gone", false), ("new", true)]);
        assert_eq!(known.services.keys().collect::<Vec<_>>(), ["changed", "new", "same"]);
    }

    #[test]
    fn an_endpoint_is_released_only_after_the_firewall_rules_have_changed() {
        let mut known = ServiceCache::default();
        // Whether the address is an endpoint before and after the rules are loaded.
        for (is_ending, wanted) in [(Some(false), [true, true]), (Some(true), [true, false]), (None, [false, false])] {
            let mut service = ServiceRoute { key: "web".into(), cluster_ip: "1".into(), ..Default::default() };
            if let Some(is_ending) = is_ending {
                let endpoint = service.endpoints.push_mut(Default::default());
                (endpoint.ip, endpoint.is_ending) = ("10.0.0.1".into(), is_ending);
            }

            known.update(NetworkRules { services: vec![service], ..Default::default() });
            let before = known.is_endpoint("10.0.0.1", false);
            let changes = std::mem::take(&mut known.changes);
            known.record_loaded(changes);
            assert_eq!([before, known.is_endpoint("10.0.0.1", false)], wanted, "{is_ending:?}");
        }
    }

    #[test]
    fn the_zone_and_the_labels_outlast_a_restart_and_a_message_without_them() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("rules");
        let labels = Some(PublishingLabels { labels: [("minipod.dev/publish".into(), "requested".into())].into() });
        let settings =
            NetworkRules { zone: Some("east".into()), publishing_labels: labels.clone(), ..Default::default() };
        RulesWriter::new(path.clone()).replace(std::iter::empty(), &settings).expect("written");
        let mut known = ServiceCache::default();
        RulesReader::new(path).read_updates().into_iter().for_each(|message| known.update(message));
        known.update(NetworkRules { is_complete: true, ..Default::default() });
        assert_eq!(known.zone, "east");
        assert_eq!(known.labels, labels);
    }
}
