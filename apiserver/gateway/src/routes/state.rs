//! The state of the task that configures the gateway, minipod's built-in ingress proxy. It passes each cache change to
//! the [`TableBuilder`], which recomputes the affected part of the routing table.
//!
//! Ingresses, Gateways, nodes and *host records* (which namespace owns which host name) come from the change stream
//! rather than the cache, which may be ahead. They therefore share one revision, and a write never undoes a change that
//! this server has not seen.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
    time::{Duration, Instant},
};

use minipod_api_types::{ClusterView as _, SharedObject};
use minipod_apiserver_cache::{Cache, LockedSecrets, States, entry::CachedObject};
use minipod_apiserver_certificates::machine_roots;
use minipod_apiserver_gateway_rules::{
    endpoints::Network,
    gateway_api::service,
    objects::{ObjectReader, data_of},
    own_service,
    ports::GatewayPorts,
    publishing::RouteChoices,
    settings::Settings,
    sites::ReferencedObjects,
    table::{GatewayPlacement, GatewayTable, TableBuilder, TableUpdate},
};
use minipod_apiserver_network_rules::{address_pool, services::service_of};
use minipod_apiserver_write::chain::WriteChain;
use minipod_clock::Timers;
use minipod_decisions::{exposure, service_ranges::additional_ranges};
use minipod_proto::{Kind, publishing::publishes_only_requested, v1::Time};
use minipod_routing::{
    HOSTS, NAMESPACE, PORTS, SETTINGS,
    gateway_api::Source,
    pool,
    publishing::{NodePublishing, private_domains},
    table::Range,
};
use tokio::sync::watch;

use super::{
    api::GatewayApi,
    backends,
    events::{self, ReportedConfigErrors},
    ingresses::Ingresses,
    nodes::GatewayNodes,
    records::{self, StoredHosts},
    writer::PendingWrites,
};

/// The delay after a failed write of the host records.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// How many reconcile passes may wait for another server's write of the host records before the table is published
/// without it.
const MAX_CONFLICTS: u32 = 3;
/// The wall clock may jump, so it is reread this often while a record or certificate is waiting to expire.
const LONGEST_WAIT_S: i64 = 600;

/// Which derived results outside the builder are stale. Each also invalidates the ones after it.
#[derive(Default, PartialEq)]
struct Stale {
    classes: bool,
    /// The settings that the builder has.
    settings: bool,
    /// The host records, and the gateway's host ports.
    hosts: bool,
    /// The nodes and the addresses at which the gateway is reached.
    entry_points: bool,
    api_writes: bool,
    statuses: bool,
}

/// The channels through which the task publishes its results.
pub(super) struct GatewayOutputs {
    pub tables: watch::Sender<Option<Arc<GatewayTable>>>,
    pub statuses: PendingWrites,
    pub api_writes: PendingWrites,
}

/// The task's state between rounds (reconcile passes).
#[derive(Default)]
pub(super) struct GatewayState {
    builder: TableBuilder,
    ingresses: Ingresses,
    api: GatewayApi,
    settings: Settings,
    stored: StoredHosts,
    setting_errors: ReportedConfigErrors,
    record_errors: ReportedConfigErrors,
    /// Whether `nodes` and `network` are kept in sync with the cache. They are empty without Ingresses and Gateways.
    pub is_active: bool,
    /// The Secrets that this server could not decrypt when the builder was last reset.
    locked: LockedSecrets,
    /// Whether the routes need one of them.
    is_locked: bool,
    nodes: GatewayNodes,
    choices: RouteChoices,
    /// Whether `choices` and the nodes' publishing policies apply.
    is_closed_by_default: bool,
    network: Network,
    ports: GatewayPorts,
    /// The addresses at which the public (non-internal) IngressClasses are served.
    addresses: Vec<String>,
    stale: Stale,
    /// When the host records and the certificates must be reevaluated even if nothing changes.
    hosts_due: Option<Instant>,
    certificates_due: Option<Instant>,
    /// No write of the host records begins before this time.
    next_write: Option<Instant>,
    conflicts: u32,
}

impl GatewayState {
    pub fn due(&self) -> Option<Instant> {
        self.hosts_due.into_iter().chain(self.certificates_due).min()
    }

    /// Whether a round would do something.
    pub fn has_work(&self) -> bool {
        self.stale != Stale::default() || self.builder.has_work() || self.due().is_some_and(|due| due <= Instant::now())
    }

    /// Applies cache changes. `None` means that some were missed.
    pub async fn follow(&mut self, chain: &WriteChain, changes: Option<Vec<States>>) {
        let cache = &chain.registry.cache;
        for change in changes.as_deref().unwrap_or_default() {
            self.follow_change(chain, change);
            tokio::task::coop::consume_budget().await;
        }
        if std::mem::take(&mut self.stale.classes) || changes.is_none() {
            self.ingresses.load_classes(cache, &mut self.builder).await;
            self.stale.settings = true;
        }

        if changes.is_none() {
            self.locked = cache.locked();
            // Read the records first. If the Ingresses were older than them, the next round would drop a new Ingress's
            // record.
            self.set_records(chain, cache.get(Kind::ConfigMap, &format!("{NAMESPACE}/{HOSTS}")).as_deref());
            self.set_settings(chain, cache.get(Kind::ConfigMap, &format!("{NAMESPACE}/{SETTINGS}")).as_deref());
            self.ingresses.reload(cache, &mut self.builder).await;
            self.api.reload(cache);
            self.reload_choices();
            self.stale.entry_points = true;
        }

        let is_closed = cache.is_closed_by_default();
        self.stale.entry_points |= std::mem::replace(&mut self.is_closed_by_default, is_closed) != is_closed;

        let was_active = self.is_active;
        if self.has_work() {
            self.is_active = self.builder.has_ingresses() || self.api.has_gateways();
        }
        if changes.is_none() || self.is_active != was_active {
            self.builder.note_all_objects();
            self.load_nodes(chain);
        }
    }

    fn follow_change(&mut self, chain: &WriteChain, change: &States) {
        let (before, after) = change;
        let Some(entry) = after.as_ref().or(before.as_ref()) else { return };
        let states = || before.iter().chain(after);
        let is_named = |name: &str| entry.key.split_once('/') == Some((NAMESPACE, name));
        let awaits_port = !self.ports.withheld.is_empty();
        let has_gateways = !self.api.outcome.gateways.is_empty();
        let kind = entry.object.stored_kind();
        if matches!(kind, Kind::Service | Kind::EndpointSlice) {
            self.stale.api_writes |=
                is_named(own_service::NAME) || (has_gateways && entry.key.ends_with(service::SUFFIX));
        }
        if matches!(kind, Kind::Service | Kind::Secret | Kind::ConfigMap) {
            self.builder.note_object(kind, &entry.key);
        }

        match kind {
            Kind::Custom => {
                let Some(source) = Source::of_stored_key(&entry.key) else { return };
                let meta = after.as_ref().map(|after| after.object.meta());
                self.stale.entry_points |= self.choices.set(&source.to_string(), meta);
                if self.api.set(source, after.clone()) {
                    self.builder.note_gateways();
                }
                self.stale.api_writes = true;
            }
            Kind::ConfigMap if is_named(PORTS) => {
                self.api.set_inner_ports(after.as_deref());
                self.builder.note_gateways();
            }
            Kind::Ingress => {
                let meta = after.as_ref().map(|after| after.object.meta());
                self.stale.entry_points |= self.choices.set(&entry.key, meta);
                self.ingresses.set(&entry.key, after.clone(), &mut self.builder);
                self.stale.statuses = true;
            }
            Kind::IngressClass => self.stale.classes = true,
            Kind::ConfigMap if is_named(SETTINGS) => self.set_settings(chain, after.as_deref()),
            // This server knows the result of its own write before the cache does.
            Kind::ConfigMap
                if is_named(HOSTS) && entry.revision + i64::from(after.is_none()) > self.stored.revision =>
            {
                self.set_records(chain, after.as_deref());
            }
            _ if !self.is_active => {}
            // A LoadBalancer with a virtual IP from the address pool leaves the host ports to the gateway.
            Kind::ConfigMap => self.stale.settings |= is_named(pool::CONFIG_MAP),
            Kind::Service => {
                self.stale.hosts |=
                    awaits_port && states().any(|service| service.typed().is_some_and(exposure::may_be_exposed));
            }
            Kind::EndpointSlice => {
                let services = states().filter_map(|slice| service_of(&slice.object.peek()));
                services.for_each(|service| self.builder.note_endpoints(&service));
            }
            Kind::Pod if self.builder.has_backends_in(entry.namespace()) => {
                backends::follow_pod(&mut self.builder, change)
            }
            Kind::Node => {
                let change = self.nodes.set(&entry.key, after.as_deref());
                self.stale.entry_points |= change.has_new_gateway;
                if change.has_new_addresses {
                    self.network.nodes = self.nodes.addresses();
                    self.builder.note_all_endpoints();
                    self.stale.hosts |= awaits_port;
                }
            }
            Kind::NetworkPolicy => self.builder.note_policies(entry.namespace()),
            Kind::ServiceCIDR => self.load_nodes(chain),
            Kind::Namespace => {
                // The setting that enables the built-in load balancer is on `kube-system`.
                self.stale.settings |= entry.key == NAMESPACE;
                // A listener can select routes by the labels of the route's namespace.
                if has_gateways {
                    self.builder.note_gateways();
                }
            }
            _ => {}
        }
    }

    fn reload_choices(&mut self) {
        self.choices = RouteChoices::default();
        for entry in self.ingresses.entries() {
            self.choices.set(&entry.key, Some(entry.object.meta()));
        }
        for (source, entry) in self.api.entries() {
            self.choices.set(&source.to_string(), Some(entry.object.meta()));
        }
    }

    /// See [`GatewayTable::publishing`].
    fn node_publishing(&self, chain: &WriteChain) -> Option<Arc<BTreeMap<String, NodePublishing>>> {
        let is_closed = chain.registry.cache.is_closed_after_restore();
        let common = NodePublishing {
            is_closed,
            private_domains: private_domains(&self.settings.private_domains),
            pods: Range::try_from(chain.registry.settings.get().pods.addresses().to_string()).ok(),
            ..NodePublishing::default()
        };
        let rows = self.nodes.labels().map(|(node, labels)| (node.clone(), self.choices.on(labels, common.clone())));
        (self.is_closed_by_default || is_closed).then(|| Arc::new(rows.collect()))
    }

    /// Gives each Ingress's status the addresses of the nodes that publish it.
    fn list_addresses(&mut self, virtual_ip: Option<Ipv4Addr>) {
        let is_closed = self.is_closed_by_default;
        self.addresses = self.nodes.listed(virtual_ip, |_| true);

        let by_default = self.nodes.listed(virtual_ip, |node| !(is_closed && publishes_only_requested(node)));
        let choices = self.choices.iter().filter(|_| is_closed);
        let chosen = choices.map(|(source, chosen)| (source, self.nodes.listed(virtual_ip, |it| chosen.contains(it))));
        self.ingresses.set_addresses(&by_default, &Vec::from_iter(chosen), &self.ports);
    }

    fn set_records(&mut self, chain: &WriteChain, entry: Option<&CachedObject>) {
        self.stored = entry.map(|entry| StoredHosts::read(&entry.object)).unwrap_or_default();
        if let Some(entry) = entry {
            let problems = self.stored.records.problems();
            self.record_errors.set(&chain.recorder, entry.object.meta(), "InvalidHostRecord", problems);
        }
        self.stale.hosts = true;
    }

    fn set_settings(&mut self, chain: &WriteChain, entry: Option<&CachedObject>) {
        let (settings, problems) = entry.map(|entry| Settings::read(data_of(&entry.object))).unwrap_or_default();
        if let Some(entry) = entry {
            self.setting_errors.set(&chain.recorder, entry.object.meta(), "InvalidSetting", problems);
        }
        if std::mem::replace(&mut self.settings, settings) != self.settings {
            self.load_nodes(chain);
        }
    }

    fn load_nodes(&mut self, chain: &WriteChain) {
        let cluster = chain.registry.settings.get();
        let choice = self.settings.nodes.clone();
        self.nodes =
            if self.is_active { GatewayNodes::load(&chain.registry.cache, choice) } else { GatewayNodes::default() };
        let ranges = [cluster.pods.addresses(), cluster.services.addresses()];
        let additional = additional_ranges(&*chain.registry.cache, cluster.pods.addresses());
        self.network = Network {
            ranges: ranges.into_iter().chain(additional.iter().map(|range| range.network)).collect(),
            nodes: self.nodes.addresses(),
            allows_outside: self.settings.allows_outside_backends,
            host_network_namespaces: self.settings.host_network_namespaces.clone(),
        };
        self.builder.note_all_endpoints();
        self.stale.settings = true;
    }

    /// Recomputes the stale results. Returns the time spent, excluding waits for the datastore.
    pub async fn round(&mut self, chain: &WriteChain, outputs: &GatewayOutputs) -> Duration {
        let cache = &*chain.registry.cache;
        let mut start = Instant::now();
        let timers = Timers::now();
        let now_s = timers.now_ms / 1_000;
        if self.certificates_due.take_if(|due| *due <= start).is_some() {
            self.builder.mark_all_stale();
        }

        if std::mem::take(&mut self.stale.settings) {
            let foreign_addresses =
                address_pool::addresses_closed_to_gateway(cache).into_iter().map(IpAddr::V4).collect();
            let has_hsts_default = self.ingresses.has_hsts_default;
            self.builder.set_settings(Settings { foreign_addresses, has_hsts_default, ..self.settings.clone() });
            self.stale.hosts = true;
        }

        if self.builder.has_stale_gateways() {
            self.api.decide(cache, &mut self.builder, &mut objects_in(cache), now_s);
            self.stale.api_writes = true;
        }

        if self.stale.hosts || self.builder.has_new_host_claims() || self.hosts_due.is_some_and(|due| due <= start) {
            let Some(waited) = self.store_hosts(chain, timers).await else { return Duration::ZERO };
            start += waited;
            (self.stale.hosts, self.stale.entry_points) = (false, true);
        }

        let next_s = self.builder.decide(&mut objects_in(cache), now_s);
        self.certificates_due =
            self.certificates_due.into_iter().chain(next_s.map(|next_s| due_at(next_s, now_s))).min();

        // A server that has just joined lacks the Secret encryption key. Its node agents keep their last table
        // meanwhile. If the key was added or removed during this round, the builder may lack Secrets, and a relist
        // follows.
        if cache.check_locked(&self.locked).is_ok() && !self.needs_locked_secret() {
            backends::refresh(&mut self.builder, cache, &self.network).await;
            self.publish(chain, outputs);
        }

        start.elapsed()
    }

    /// Stores the host records that the routes need. Returns the duration of the write, or `None` if another server
    /// wrote first; the next round then sees its records.
    async fn store_hosts(&mut self, chain: &WriteChain, timers: Timers) -> Option<Duration> {
        let plan = self.builder.plan_hosts(&self.stored.records, timers);
        let rival = |port| records::conflicting_service(&chain.registry.cache, &self.network.nodes, port);
        self.ports = GatewayPorts::decide(&self.stored.ports, plan.has_routes(), rival);

        let start = Instant::now();
        let revision = self.stored.revision;
        let is_stored = |stored: &StoredHosts| stored.records == plan.records && stored.ports == self.ports.held;
        if !is_stored(&self.stored) && self.next_write.is_none_or(|next| start >= next) {
            match self.stored.replace(chain, &plan.records, &self.ports.held).await {
                Ok(Some(stored)) => self.stored = stored,
                Ok(None) if self.conflicts < MAX_CONFLICTS => {
                    self.conflicts += 1;
                    (self.stale.hosts, self.hosts_due) = (true, Some(Instant::now() + RETRY_DELAY));
                    return None;
                }
                Ok(None) => {}
                Err(reason) => {
                    tracing::warn!(%reason, "the gateway's host records are not stored yet, so new hosts wait");
                    self.next_write = Some(Instant::now() + RETRY_DELAY);
                }
            }
        }
        self.conflicts = 0;
        let waited = start.elapsed();
        let next_end = self.stored.records.next_end_s(timers).map(|end_s| due_at(end_s, timers.now_ms / 1_000));
        self.hosts_due = if is_stored(&self.stored) { next_end } else { Some(Instant::now() + RETRY_DELAY) };
        // All servers must give the same reasons for their refusals, and the others plan with the new records.
        let plan =
            if self.stored.revision == revision { plan } else { self.builder.plan_hosts(&self.stored.records, timers) };
        self.builder.set_hosts(self.stored.records.clone(), plan);
        Some(waited)
    }

    fn needs_locked_secret(&mut self) -> bool {
        let locked = &self.locked;
        let needed = if locked.is_empty() { None } else { self.builder.secrets().find(|key| locked.contains(key)) };
        if let Some(secret) = needed.filter(|_| !self.is_locked) {
            tracing::warn!(secret, "this server sends no routes to gateways until it can decrypt their Secrets");
        }
        self.is_locked = needed.is_some();
        self.is_locked
    }

    /// Updates the table, and then the events and the pending writes.
    fn publish(&mut self, chain: &WriteChain, outputs: &GatewayOutputs) {
        let registry = &chain.registry;
        let stale = std::mem::take(&mut self.stale);
        if stale.entry_points {
            let ports = self.ports.clone();
            let recorded_ports = self.stored.ports.clone();
            self.builder.set_placement(GatewayPlacement { ports, recorded_ports, nodes: self.nodes.chosen() });
            self.list_addresses(exposure::pool(&*registry.cache).gateway);
        }
        let publishing = stale.entry_points.then(|| self.node_publishing(chain));

        let mut update = TableUpdate::default();
        outputs.tables.send_if_modified(|table| {
            let is_first = table.is_none();
            // The table is copied only while a request or a scan for problems holds a reference to it.
            let table = Arc::make_mut(table.get_or_insert_default());
            let notes_version = table.notes_version;
            update = self.builder.publish(table);
            let has_new_publishing =
                publishing.is_some_and(|new| std::mem::replace(&mut table.publishing, new) != table.publishing);
            is_first || has_new_publishing || update.has_changes || table.notes_version != notes_version
        });

        let mut needs_api_writes = stale.entry_points || stale.api_writes;
        for (key, news) in update.sources {
            let source = Source::parse(&key);
            needs_api_writes |= source.is_some();
            if let Some(entry) = source.map_or_else(|| self.ingresses.entry(&key), |source| self.api.entry(&source)) {
                events::record_new_notes(&chain.recorder, entry, &news);
            }
            self.ingresses.check_status(key);
        }

        outputs.statuses.set(self.ingresses.status_writes(&self.builder));
        if needs_api_writes {
            if let Some(table) = &*outputs.tables.borrow() {
                self.api.outcome.note_refused_hosts(&table.notes);
            }
            let shared: Vec<&str> =
                self.addresses.iter().filter(|_| !self.ports.held.is_empty()).map(String::as_str).collect();
            let now = Time::from_unix(registry.now().seconds, 0).to_string();
            outputs.api_writes.set(self.api.writes(&registry.cache, &self.nodes, &shared, &now));
        }
    }
}

/// Converts a wall clock deadline to the instant at which to reevaluate.
fn due_at(time_s: i64, now_s: i64) -> Instant {
    Instant::now() + Duration::from_secs((time_s - now_s).clamp(1, LONGEST_WAIT_S).unsigned_abs())
}

/// The builder keeps what it needs of these objects, so they need not stay decoded in the cache.
fn objects_in(cache: &Cache) -> impl ReferencedObjects {
    let find =
        |kind: Kind, key: &str| cache.get(kind, key).map(|entry| SharedObject::from(entry.object.peek().into_owned()));
    ObjectReader { find, authorities: Some(machine_roots) }
}
