//! Follows the cache, and decides again where a change matters.
//!
//! The Ingresses, Gateways, nodes and records come from the follower's changes, and not from the cache, which may be
//! ahead. So they are all of one revision, and a write never undoes something that this server has not seen.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use minipod_apiserver_cache::{States, entry::CachedObject};
use minipod_apiserver_ingress::{
    endpoints::Network,
    gateway_api::service,
    hosts::Plan,
    ingress::Ingress,
    own_service,
    ports::Ports,
    settings::Settings,
    sites::{self, Decision, Inputs},
};
use minipod_apiserver_nodes::gateway::GatewayTable;
use minipod_apiserver_write::chain::WriteChain;
use minipod_decisions::exposure;
use minipod_proto::{Kind, v1::Time};
use minipod_routing::{HOSTS, NAMESPACE, PORTS, SETTINGS, gateway_api::Source, pool};
use tokio::sync::watch;

use super::{
    addresses,
    api::GatewayApi,
    api_writes::ApiWrite,
    backends::Backends,
    events::{self, Mistakes},
    ingresses::Ingresses,
    lookups::Lookups,
    nodes::Nodes,
    records::{self, Stored},
    status::{self, StatusWrite},
    table::Parts,
    writer::{self, Wanted},
};

/// The pause after a failed write of the host records.
const RETRY_PAUSE: Duration = Duration::from_secs(2);
/// The rounds that may wait for another server's write of the host records, before the table goes out without it.
const CONFLICTS: u32 = 3;
/// The wall clock may jump, so the task reads it again after this time while a record or a certificate will end.
const LONGEST_WAIT_S: i64 = 600;

/// The results that changes have made stale.
#[derive(Default, PartialEq)]
struct Stale {
    ingresses: bool,
    gateways: bool,
    routes: bool,
    table: bool,
    statuses: bool,
}

pub(super) struct State {
    chain: Arc<WriteChain>,
    tables: watch::Sender<Option<Arc<GatewayTable>>>,
    statuses: Wanted<StatusWrite>,
    api_writes: Wanted<ApiWrite>,
    ingresses: Ingresses,
    api: GatewayApi,
    settings: Settings,
    stored: Stored,
    setting_mistakes: Mistakes,
    record_mistakes: Mistakes,
    /// Whether `nodes`, `network` and `backends` follow the cache. They are empty without Ingresses and Gateways.
    is_active: bool,
    nodes: Nodes,
    network: Network,
    lookups: Lookups,
    backends: Backends,
    ports: Ports,
    decision: Decision,
    stale: Stale,
    /// The time at which the routes become stale by themselves.
    due: Option<Instant>,
    /// No write of the host records begins before this time.
    next_write: Instant,
    conflicts: u32,
}

impl State {
    pub fn new(
        chain: Arc<WriteChain>,
        tables: watch::Sender<Option<Arc<GatewayTable>>>,
        statuses: Wanted<StatusWrite>,
        api_writes: Wanted<ApiWrite>,
    ) -> State {
        State {
            lookups: Lookups::new(Arc::clone(&chain.registry.cache)),
            chain,
            tables,
            statuses,
            api_writes,
            ingresses: Ingresses::default(),
            api: GatewayApi::default(),
            settings: Settings::default(),
            stored: Stored::default(),
            setting_mistakes: Mistakes::default(),
            record_mistakes: Mistakes::default(),
            is_active: false,
            nodes: Nodes::default(),
            network: Network::default(),
            backends: Backends::default(),
            ports: Ports::default(),
            decision: Decision::default(),
            stale: Stale::default(),
            due: None,
            next_write: Instant::now(),
            conflicts: 0,
        }
    }

    pub fn due(&self) -> Option<Instant> {
        self.due
    }

    pub fn is_active(&self) -> bool {
        self.is_active
    }

    /// Whether a round would do something.
    pub fn has_work(&self) -> bool {
        self.stale != Stale::default() || self.backends.has_stale() || self.due.is_some_and(|due| due <= Instant::now())
    }

    /// Follows changes of the cache. `None`: some changes are not known.
    pub async fn follow(&mut self, changes: Option<Vec<States>>) {
        let cache = Arc::clone(&self.chain.registry.cache);
        match &changes {
            Some(changes) => changes.iter().for_each(|change| self.follow_change(change)),
            None => {
                // The records come first. With older Ingresses, a plan would end the record of a new one.
                self.set_records(cache.get(Kind::ConfigMap, &format!("{NAMESPACE}/{HOSTS}")).as_deref());
                self.set_settings(cache.get(Kind::ConfigMap, &format!("{NAMESPACE}/{SETTINGS}")).as_deref());
                self.ingresses.reload(&cache);
                self.lookups = Lookups::new(Arc::clone(&cache));
                self.api.reload(&cache);
                self.stale.ingresses = true;
            }
        }
        let was_active = self.is_active;
        if self.stale.ingresses {
            self.stale.routes |= self.ingresses.settle(&cache).await;
        }
        self.stale.routes |= self.stale.gateways;
        if std::mem::take(&mut self.stale.ingresses) | std::mem::take(&mut self.stale.gateways) {
            self.stale.statuses = true;
            self.is_active = self.ingresses.ours().next().is_some() || self.api.has_gateways();
        }
        if self.is_active && (changes.is_none() || !was_active) {
            self.backends = Backends::reload(&cache);
            self.load_nodes();
        } else if was_active && !self.is_active {
            (self.backends, self.nodes, self.network) = Default::default();
        }
    }

    fn follow_change(&mut self, change: &States) {
        let (before, after) = change;
        let Some(entry) = after.as_ref().or(before.as_ref()) else { return };
        let states = || before.iter().chain(after);
        let is_named = |name: &str| entry.key.split_once('/') == Some((NAMESPACE, name));
        let awaits_port = !self.ports.withheld.is_empty();
        let kind = entry.object.stored_kind();
        if matches!(kind, Kind::Service | Kind::EndpointSlice) {
            self.stale.statuses |= is_named(own_service::NAME)
                || (entry.key.ends_with(service::SUFFIX) && !self.api.outcome.gateways.is_empty());
        }
        match kind {
            Kind::Custom => {
                if let Some(source) = Source::of_stored_key(&entry.key) {
                    self.stale.gateways |= self.api.set(source, after.clone());
                    self.stale.statuses = true;
                }
            }
            Kind::ConfigMap if is_named(PORTS) => {
                self.api.set_inner_ports(after.as_deref());
                self.stale.routes = true;
            }
            Kind::Ingress => {
                self.ingresses.set(&entry.key, after.clone());
                self.stale.ingresses = true;
            }
            Kind::IngressClass => self.stale.ingresses = true,
            Kind::ConfigMap if is_named(SETTINGS) => self.set_settings(after.as_deref()),
            // This server knows the result of its own write before the cache does.
            Kind::ConfigMap
                if is_named(HOSTS) && entry.revision + i64::from(after.is_none()) > self.stored.revision =>
            {
                self.set_records(after.as_deref());
            }
            _ if !self.is_active => {}
            // A LoadBalancer with an address of the pool leaves the nodes' ports to the gateway.
            Kind::ConfigMap if is_named(pool::CONFIG_MAP) => (self.stale.routes, self.stale.statuses) = (true, true),
            Kind::ConfigMap => self.stale.routes |= self.lookups.forget_config_map(&entry.key),
            Kind::Secret => states().for_each(|secret| self.stale.routes |= self.lookups.forget_secret(secret)),
            Kind::Service => {
                self.backends.mark_stale(&entry.key);
                self.stale.routes |= self.lookups.forget_service(&entry.key)
                    || (awaits_port && states().any(|service| service.typed().is_some_and(exposure::may_have_places)));
            }
            Kind::EndpointSlice => {
                before.iter().for_each(|slice| self.backends.follow_slice(slice, false));
                after.iter().for_each(|slice| self.backends.follow_slice(slice, true));
            }
            Kind::Pod => self.backends.follow_pod(entry.namespace(), change),
            Kind::Node => {
                let change = self.nodes.set(&entry.key, after.as_deref());
                self.stale.table |= change.has_new_choice;
                self.stale.statuses |= change.has_new_listing;
                if change.has_new_addresses {
                    self.network.nodes = self.nodes.addresses();
                    self.backends.mark_all_stale();
                    self.stale.routes |= awaits_port;
                }
            }
            // `kube-system` has the switch of the built-in LoadBalancer.
            // A listener can select routes by the labels of the route's namespace.
            Kind::Namespace => {
                self.stale.routes |= (awaits_port && entry.key == NAMESPACE) || !self.api.outcome.gateways.is_empty();
            }
            _ => {}
        }
    }

    fn set_records(&mut self, entry: Option<&CachedObject>) {
        self.stored = entry.map(|entry| Stored::read(&entry.object)).unwrap_or_default();
        if let Some(entry) = entry {
            let problems = self.stored.records.problems();
            self.record_mistakes.set(&self.chain.recorder, entry.object.meta(), "InvalidHostRecord", problems);
        }
        self.stale.routes = true;
    }

    fn set_settings(&mut self, entry: Option<&CachedObject>) {
        let (settings, problems) = entry.map(|it| Settings::read(records::data_of(&it.object))).unwrap_or_default();
        if let Some(entry) = entry {
            self.setting_mistakes.set(&self.chain.recorder, entry.object.meta(), "InvalidSetting", problems);
        }
        if std::mem::replace(&mut self.settings, settings) != self.settings && self.is_active {
            self.load_nodes();
            self.stale.routes = true;
        }
    }

    fn load_nodes(&mut self) {
        let cluster = self.chain.registry.settings.get();
        self.nodes = Nodes::load(&self.chain.registry.cache, self.settings.nodes.clone());
        let ranges = [cluster.pods.to_string(), cluster.services.to_string()];
        self.network = Network {
            ranges: ranges.iter().filter_map(|range| range.parse().ok()).collect(),
            nodes: self.nodes.addresses(),
            allows_outside: self.settings.allows_outside_backends,
            host_network_namespaces: self.settings.host_network_namespaces.clone(),
        };
        self.backends.mark_all_stale();
    }

    /// Brings the stale results up to date. Returns the time that this took, without the waits for the store.
    pub async fn round(&mut self) -> Duration {
        let mut start = Instant::now();
        self.stale.routes |= self.due.is_some_and(|due| due <= start);
        if self.stale.routes {
            let Some(waited) = self.decide_routes().await else { return Duration::ZERO };
            start += waited;
            self.stale = Stale { table: true, statuses: true, ..Stale::default() };
        }
        // A server that has just joined lacks the key for Secrets. Its agents keep their last table meanwhile.
        if self.lookups.locked().is_some() {
            return start.elapsed();
        }
        if std::mem::take(&mut self.stale.table) || self.backends.has_stale() {
            self.backends.refresh(&self.chain.registry.cache, &self.network, &self.decision.backends).await;
            self.publish();
        }
        if std::mem::take(&mut self.stale.statuses) {
            self.plan_statuses();
        }
        start.elapsed()
    }

    /// Stores the records that the Ingresses need, and decides the sites. Returns the time of the write.
    /// `None`: another server was faster, and the next round has its records.
    async fn decide_routes(&mut self) -> Option<Duration> {
        let registry = &self.chain.registry;
        let timers = minipod_clock::Timers::now();
        let now_s = timers.now_ms / 1_000;
        let mut ingresses: Vec<&Ingress> = self.ingresses.ours().collect();
        Ingress::sort(&mut ingresses);
        let was_locked = self.lookups.locked().is_some();
        let of_gateways = self.api.decide(&registry.cache, &mut self.lookups, &self.settings, now_s);
        let shared_hosts = &self.api.outcome.shared_hosts;
        let plan = Plan::new(&self.stored.records, &ingresses, shared_hosts, timers);
        let rival = |port| records::rival(&registry.cache, &self.network.nodes, port);
        self.ports = Ports::decide(&self.stored.ports, plan.has_routes(), rival);

        let start = Instant::now();
        let is_stored = |stored: &Stored| stored.records == plan.records && stored.ports == self.ports.held;
        if !is_stored(&self.stored) && start >= self.next_write {
            match self.stored.replace(&self.chain, &plan.records, &self.ports.held).await {
                Ok(Some(stored)) => self.stored = stored,
                Ok(None) if self.conflicts < CONFLICTS => {
                    self.conflicts += 1;
                    self.due = Some(Instant::now() + RETRY_PAUSE);
                    return None;
                }
                Ok(None) => {}
                Err(reason) => {
                    tracing::warn!(reason, "the gateway's host records are not stored yet, so new hosts wait");
                    self.next_write = Instant::now() + RETRY_PAUSE;
                }
            }
        }
        self.conflicts = 0;
        let waited = start.elapsed();

        let records = &self.stored.records;
        let inputs = Inputs {
            ingresses: &ingresses,
            orphans: &self.ingresses.all.values().filter_map(|it| it.orphan.as_ref()).collect::<Vec<_>>(),
            shared_hosts,
            records,
            plan: &plan,
            settings: &self.settings,
            has_hsts_default: self.ingresses.has_hsts_default,
            now_s,
        };
        self.decision = sites::decide(&inputs, &mut self.lookups, of_gateways);
        self.api.outcome.add_refused_hosts(&self.decision);
        self.lookups.forget_unused();
        if let Some(secret) = self.lookups.locked().filter(|_| !was_locked) {
            tracing::warn!(secret, "this server sends no routes to gateways until it can decrypt their Secrets");
        }
        let next_s = records.next_end_s(timers).into_iter().chain(self.decision.changes_at_s).min();
        let wait = next_s.map(|next_s| Duration::from_secs((next_s - now_s).clamp(1, LONGEST_WAIT_S).unsigned_abs()));
        self.due = if is_stored(&self.stored) { wait } else { Some(RETRY_PAUSE) }.map(|wait| Instant::now() + wait);
        Some(waited)
    }

    fn publish(&self) {
        let State { decision, backends, nodes, ports, stored, .. } = self;
        let mut table = Parts { decision, backends, nodes, ports, recorded_ports: &stored.ports }.assemble();
        addresses::add_to_settings(&mut table, &self.chain.registry.cache);
        let old = self.tables.borrow().clone();
        if old.as_deref() != Some(&table) {
            let table = Arc::new(table);
            self.tables.send_replace(Some(Arc::clone(&table)));
            let find = |key: &str| match Source::parse(key) {
                Some(source) => self.api.entry(&source),
                None => self.ingresses.all.get(key).map(|known| &*known.entry),
            };
            events::of_notes(&self.chain.recorder, find, old.as_deref(), &table);
        }
    }

    /// An Ingress without any host lists no address, so that no DNS record leads to the site of another team.
    fn plan_statuses(&self) {
        let registry = &self.chain.registry;
        let moving = exposure::pool(&*registry.cache).gateway.map(|address| address.to_string());
        let addresses: Vec<&str> =
            moving.as_deref().map_or_else(|| self.nodes.listed().collect(), |moving| vec![moving]);
        let shared = if self.ports.held.is_empty() { &[][..] } else { &addresses };
        let now = Time::from_unix(registry.now().seconds, 0).to_string();
        let mut api_writes = self.api.writes(&registry.cache, &self.nodes.gateways(), shared, &now);
        api_writes.extend(addresses::service_write(&registry.cache, &self.nodes));
        writer::want(&self.api_writes, api_writes);
        let with_digest = |list: Vec<_>| (status::digest(&list), Arc::<[_]>::from(list));
        let [empty, public] = [Vec::new(), self.ports.status(addresses.into_iter())].map(with_digest);
        let mut of_classes = BTreeMap::new();
        for (class, addresses) in self.ingresses.classes.addresses() {
            let texts: Vec<String> = addresses.iter().map(ToString::to_string).collect();
            of_classes.insert(class.as_str(), with_digest(self.ports.status(texts.iter().map(String::as_str))));
        }
        let mut writes = Vec::new();
        for (key, known) in self.ingresses.all.iter().filter(|(_, it)| it.ours.is_some() || it.listed.is_left_over()) {
            let (digest, list) = match self.ingresses.classes.internal(known.class.as_deref()) {
                _ if !self.decision.served.contains(key) => &empty,
                Some(class) => &of_classes[class],
                None => &public,
            };
            if known.listed.digest != *digest {
                writes.push(StatusWrite { ingress: Arc::clone(&known.entry), list: Arc::clone(list) });
            }
        }
        writer::want(&self.statuses, writes);
    }
}
