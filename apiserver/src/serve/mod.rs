//! API server startup. Read from [`start`] to see the server's components and the order in which they start.
//!
//! | file | purpose |
//! |---|---|
//! | `config.rs` | the configuration |
//! | `check.rs` | validates the configuration without starting |
//! | `advertise.rs` | the addresses advertised to clients and other API servers |
//! | `etcd_flags.rs` | TLS and credentials for an external etcd |
//! | `join.rs` | fetches the cluster's keys with a join token |
//! | `store.rs` | opens the datastore |
//! | `peer_list.rs` | warns about likely typos in `--peers` |
//! | `address_change.rs` | detects that the machine's address has changed |
//! | `ports.rs` | the plaintext port and the secure port |
//! | `early_listener.rs` | TLS handshakes while the datastore opens |
//! | `grpc.rs` | assembles and serves the services |
//! | `scrub.rs` | lists the files that the scrubber rereads |
//! | `state_metrics.rs` | metrics about the process and the stored objects |
//! | `workload_metrics.rs` | metrics about scaled-to-zero or paused workloads and sidecar rollouts |
//! | `upgrades.rs` | serves connections that may upgrade to WebSocket or SPDY |

mod address_change;
mod advertise;
mod check;
mod config;
mod early_listener;
mod error;
mod etcd_flags;
mod grpc;
mod join;
mod peer_list;
mod ports;
mod scrub;
mod state_metrics;
mod store;
mod upgrades;
mod workload_metrics;

use std::{
    io,
    net::SocketAddr,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures_util::future::BoxFuture;
use minipod_apiserver_auth::{
    AccessControl, audit::AuditLog, listener::Connection, middleware::AuthLayer, oidc::Provider,
};
use minipod_apiserver_binding::Binder;
use minipod_apiserver_cache::{Cache, reflector};
use minipod_apiserver_volumes as volume_data;
use minipod_apiserver_grpc::{daemons::Daemons, explaining::SchedulerLink, upgrades::UpgradesApi, usage::UsageApi};
use minipod_apiserver_image_replicas::{ImageReconciler, ImageReplicas};
use minipod_apiserver_gateway_rules::table::GatewayTable;
use minipod_apiserver_members::{Members, cluster_keys::KeyManager};
use minipod_apiserver_nodes::session::SessionContext;
use minipod_apiserver_outbound::Outbound;
use minipod_apiserver_pki::SharedPki;
use minipod_apiserver_tunnels::{
    Tunnels,
    relay::Dialer,
    sessions::{Identity, Sessions},
};
use minipod_apiserver_write::{
    chain::WriteChain,
    events::{Queue, Recorder},
    extensions::Extensions,
    registry::Registry,
    settings::SettingsSlot,
};
use minipod_component_base::{http, metrics::Registry as Metrics, shutdown::Shutdown};
use minipod_scrub::Scrubber;
use minipod_store::service::Store;
use ports::Ports;
use tokio::{
    sync::{mpsc, watch},
    task::JoinHandle,
};
use tonic_health::server::HealthReporter;

pub(crate) use check::{check, check_parent};
pub use config::{Config, MemberSettings, Replica, SecureListen, StoreBackend, StoreListen};
pub use error::{ServeError, StartError};
pub use etcd_flags::EtcdFlags;
pub use join::JoinFlags;

use crate::{
    controller_manager::{Controller, Controllers, QueueMetrics, SetupController, runner},
    problems::{ProblemFinder, ProblemSources, register_metric},
    tasks::{
        self,
        accounts::AccountController,
        alerts::AlertsTask,
        api_endpoints::ApiEndpointController,
        api_services::ApiServiceController,
        budgets::BudgetController,
        claim_directories::DirectoryController,
        claims::ClaimRemovalController,
        credentials::CredentialController,
        data_facts::{DataFactsTask, LocalFailures},
        images::ImageController,
        namespaces::NamespaceController,
        network_taints::NetworkTaintController,
        node_monitor::NodeMonitor,
        release_keys::ReleaseKeyController,
        roles::RoleController,
        safe_defaults::SafeDefaultsController,
        service_ranges::ServiceRangeController,
        snapshots::Snapshotter,
        taints::TaintController,
        virtual_ips::VirtualIpController,
        volumes::{AttachmentController, EphemeralClaimController, HostClaimController, VolumeBindingController},
    },
};

/// How long open connections get to finish during shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
/// Capacity of the channel that reports newly connected nodes to `DirectoryController`, which drains it promptly.
const NEW_SESSION_QUEUE_SIZE: usize = 256;

/// A running server.
pub struct RunningServer {
    /// The address of the plaintext port, or of the secure port if the former is disabled.
    pub address: SocketAddr,
    /// The address of the secure port.
    pub secure: Option<SocketAddr>,
    /// The cluster's CA and this server's certificate, once the server has them.
    pub pki: SharedPki,
    /// The address of /healthz and /metrics.
    pub metrics_address: Option<SocketAddr>,
    /// Completes when the server has stopped.
    pub ended: JoinHandle<Result<(), ServeError>>,
}

/// The components that the background tasks and the API services share. `chain` runs writes through admission and
/// validation, `registry` commits them, and `tunnels` sends requests to node agents.
struct Components {
    /// The current list of virtual IPs.
    addresses: watch::Sender<Option<minipod_apiserver_nodes::virtual_ips::VirtualIpList>>,
    /// The current routing table of the gateway (the built-in ingress proxy).
    gateway: watch::Sender<Option<Arc<GatewayTable>>>,
    /// The current health of the datastore, the API servers and the certificates.
    data_facts: watch::Sender<Arc<minipod_apiserver_problem_rules::data::DataFacts>>,
    own_failures: Arc<LocalFailures>,
    scrubber: Arc<Scrubber>,
    /// The machines that were rejected as copies of nodes.
    copies: Arc<minipod_apiserver_nodes::copies::CopyTracker>,
    scheduler_link: watch::Sender<SchedulerLink>,
    problems: Arc<ProblemFinder>,
    /// Carries the name of each node whose agent opens a session (its long-lived stream to this server).
    begun_sessions: mpsc::Sender<String>,
    chain: Arc<WriteChain>,
    outbound: Arc<Outbound>,
    registry: Arc<Registry>,
    sessions: Arc<Sessions>,
    tunnels: Arc<Tunnels>,
    members: Members,
    metrics: Arc<Metrics>,
    pki: SharedPki,
    key_manager: Arc<KeyManager>,
    snapshots: Option<Arc<Snapshotter>>,
    image_replicas: ImageReplicas,
    volume_data: Arc<volume_data::Cluster>,
}

/// The components of a server that is not serving yet, and the values that are each moved into a single task.
struct Assembly {
    components: Components,
    embedded_store: Option<Store>,
    /// The Kubernetes events that are waiting to be written.
    event_queue: Queue,
    /// The names of the nodes whose agents have just connected.
    new_sessions: mpsc::Receiver<String>,
}

/// Starts a server. It accepts requests immediately, but returns UNAVAILABLE until it has reached the datastore.
///
/// # Errors
/// When the server cannot listen or cannot open its embedded datastore, or its configuration is invalid.
pub fn start(config: Config, shutdown: Shutdown) -> BoxFuture<'static, Result<RunningServer, StartError>> {
    // Without boxing, every crate that awaits this future would recompile it and all of its tasks.
    Box::pin(start_server(config, shutdown))
}

async fn start_server(config: Config, shutdown: Shutdown) -> Result<RunningServer, StartError> {
    // Bind first, so that an invalid address is reported before the datastore is opened.
    let ports = Ports::bind(&config)?;
    let audit = AuditLog::open(&config.audit)?;
    let Assembly { components, embedded_store, event_queue, new_sessions } =
        assemble(&config, &ports, &shutdown).await?;

    let metrics_address = match config.metrics_listen {
        Some(wanted) => {
            let bound =
                http::serve_checks(wanted, Arc::clone(&components.metrics), components.checks(), shutdown.clone())
                    .await;
            Some(bound.map_err(|source| StartError::Listen { address: wanted, source })?)
        }
        None => None,
    };

    let health = components.checks().health;
    minipod_installation::notify::spawn(move || health());

    let reporter = HealthReporter::new();
    let session_context = components.start_loops(&config, event_queue, reporter.clone(), &shutdown);
    let plaintext = ports.plaintext_address;
    let secure = ports.secure_address;
    components.start_leading(&config, &shutdown);
    components.start_controllers(&config, secure, new_sessions, &shutdown);
    let services = grpc::services(&components, &config, session_context, reporter)?;
    components.start_pki(&config, &shutdown);
    components.start_scrubber(&config, embedded_store.as_ref(), &shutdown);

    let connections = ports.open(components.pki.clone(), &shutdown);
    let auth = AuthLayer::new(Arc::clone(&components.chain.access), audit, Arc::clone(&components.metrics));
    let cache = Arc::clone(&components.registry.cache);
    let ended = tokio::spawn(serve(connections, services, auth, embedded_store, cache, shutdown));

    // The fallback is never used, because `Ports::bind` refuses a configuration without any port.
    let address = plaintext.or(secure).unwrap_or(SocketAddr::from(([0, 0, 0, 0], 0)));
    Ok(RunningServer { address, secure, pki: components.pki, metrics_address, ended })
}

/// Opens the datastore and connects the components of the server to each other.
async fn assemble(config: &Config, ports: &Ports, shutdown: &Shutdown) -> Result<Assembly, StartError> {
    let scrubber = scrub::load(config);
    let provider = Provider::new(&config.oidc)?;
    let metrics = Arc::new(Metrics::default());
    let cache = Cache::new(config.limits, &metrics);
    state_metrics::register(&metrics, Arc::clone(&cache));

    // The server reaches a node through its agent's session, or by relaying through the API server that has the
    // session.
    let slot = SharedPki::default();
    let (identity, tls) = advertise::identity(config, ports.plaintext_address, ports.secure_address)?;
    let sessions = Sessions::new(identity, Arc::clone(&cache), &metrics);
    let dialer = Dialer { tls, pki: slot.clone() };
    let tunnels = Tunnels::new(Arc::clone(&sessions), Arc::clone(&cache), dialer.clone());

    let store = ports.prepare_during(store::open(config, dialer.clone(), &tunnels, &metrics, &scrubber)).await?;
    let Identity { id, address: advertised, relay, .. } = sessions.identity();
    tracing::info!(store = %config.store, id, address = advertised, relay, "starting");
    tasks::spawn(address_change::watch(config, sessions.identity()), shutdown);

    let access = AccessControl::new(Arc::clone(&cache), slot.clone(), provider);
    let storage = store.storage.with_keys(slot.keys.clone()).with_levels(config.levels);
    let key_manager = Arc::new(KeyManager {
        storage: storage.clone(),
        cache: Arc::clone(&cache),
        members: store.members.clone(),
        store_dir: config.store.dir(),
        dialer,
        identity: sessions.identity().clone(),
        slot: slot.clone(),
        settings: config.pki.clone(),
        grace: config.node_grace,
    });

    // Load the Secret encryption keys before the cache first reads the datastore, so that the cache can decrypt
    // Secrets. If loading fails, the `pki` task retries and logs the reason.
    let _ = key_manager.load();

    let mut registry = Registry::new(storage, cache, &metrics);
    registry.settings = SettingsSlot::new(config.settings.values);
    registry.gated_features = config.gated_features;
    let registry = Arc::new(registry);

    let (recorder, event_queue) = Recorder::new(&metrics);
    let outbound = Arc::new(Outbound::new(Arc::clone(&registry), Arc::clone(&tunnels), slot.clone()));
    let extensions =
        Extensions::new(Arc::clone(&registry), outbound.clone(), Arc::clone(&access), Arc::clone(&metrics));
    let chain = Arc::new(WriteChain {
        injectors: Default::default(),
        registry: Arc::clone(&registry),
        binder: Arc::new(Binder::new(Arc::clone(&registry), recorder.clone(), Arc::clone(&metrics))),
        recorder,
        access,
        extensions: Arc::new(extensions),
    });

    let image_replicas = ImageReplicas::new(&registry, &tunnels);
    let volume_data = volume_data::Cluster::new(&chain, &image_replicas, &sessions, &key_manager, config.node_grace);
    let (begun_sessions, new_sessions) = mpsc::channel(NEW_SESSION_QUEUE_SIZE);

    let data_facts = watch::Sender::default();
    let scheduler_link = watch::Sender::default();
    let gateway = watch::Sender::new(None);
    let problems = ProblemFinder::new(ProblemSources {
        gateway: gateway.subscribe(),
        last_route_search: std::sync::Mutex::default(),
        restarted_ms: ProblemSources::restart_ms(),
        cache: Arc::clone(&registry.cache),
        sessions: Arc::clone(&sessions),
        data: data_facts.subscribe(),
        scheduler: scheduler_link.subscribe(),
        time_scale: config.problem_time_scale,
    });
    register_metric(&metrics, Arc::clone(&problems));

    let replica = store.embedded.as_ref().map(|store| store.replica().clone());
    let components = Components {
        snapshots: config
            .snapshots
            .clone()
            .map(|schedule| Snapshotter::new(schedule, Arc::clone(&key_manager), replica)),
        scheduler_link,
        problems,
        data_facts,
        own_failures: Arc::new(LocalFailures::new(scrubber.watch_report())),
        scrubber,
        copies: Arc::default(),
        addresses: watch::Sender::new(None),
        gateway,
        begun_sessions,
        chain,
        outbound,
        registry,
        sessions,
        tunnels,
        members: store.members,
        metrics,
        pki: slot,
        key_manager,
        image_replicas,
        volume_data,
    };

    Ok(Assembly { components, embedded_store: store.embedded, event_queue, new_sessions })
}

/// Serves the API until shutdown, or until the embedded datastore stops.
async fn serve(
    connections: mpsc::Receiver<io::Result<Connection>>,
    services: grpc::Services,
    auth: AuthLayer,
    embedded: Option<Store>,
    cache: Arc<Cache>,
    shutdown: Shutdown,
) -> Result<(), ServeError> {
    let drained = async {
        shutdown.requested().await;
        tokio::time::sleep(DRAIN_TIMEOUT).await;
    };

    // Watches never finish on their own, so they are dropped after the drain timeout.
    let outcome = tokio::select! {
        served = grpc::serve(connections, services, auth, shutdown.clone()) => served.map_err(ServeError::from),
        () = drained => Ok(()),
        reason = store::ended(embedded.as_ref(), &cache) => Err(ServeError::Store(reason)),
    };

    if let Some(store) = embedded {
        store.shutdown().await;
    }
    outcome
}

impl Components {
    /// Starts the work that only the leader performs, and the setup that its controllers wait for.
    fn start_leading(&self, config: &Config, shutdown: &Shutdown) {
        let usage = UsageApi { registry: Arc::clone(&self.registry), tunnels: Arc::clone(&self.tunnels) };
        let controllers = Controllers::new(
            Arc::clone(&self.chain),
            usage,
            Arc::clone(&self.outbound),
            self.sessions.identity(),
            config.node_grace,
            config.controller_tasks,
            &self.metrics,
        );
        tasks::spawn(volume_data::runner::run(Arc::clone(&self.volume_data), Arc::clone(&controllers.leader)), shutdown);

        let chain = Arc::clone(&self.chain);
        let leader = Arc::clone(&controllers.leader);
        tasks::spawn(
            tasks::site_certificates::run(chain, self.pki.clone(), self.gateway.subscribe(), leader),
            shutdown,
        );

        let upkeep = ImageReconciler::new(self.image_replicas.clone(), self.chain.recorder.clone(), config.node_grace);
        let cache = Arc::clone(&self.registry.cache);
        let leader = Arc::clone(&controllers.leader);
        self.start_controller(ImageController { upkeep, cache, leader }, shutdown);

        let chain = Arc::clone(&self.chain);
        let started = self.registry.now();
        let setup = SetupController { chain, started, is_done: Arc::default() };
        tokio::spawn(controllers.run(Arc::clone(&setup.is_done), shutdown.clone()));
        self.start_controller(setup, shutdown);
    }

    /// Starts the controllers that every server runs. `secure` is the address of the secure port.
    fn start_controllers(
        &self,
        config: &Config,
        secure: Option<SocketAddr>,
        new_sessions: mpsc::Receiver<String>,
        shutdown: &Shutdown,
    ) {
        let chain = || Arc::clone(&self.chain);
        let pki = || self.pki.clone();
        let registry = || Arc::clone(&self.registry);
        let tunnels = || Arc::clone(&self.tunnels);

        self.start_controller(RoleController { chain: chain(), has_defaults: Default::default() }, shutdown);
        self.start_controller(AccountController { chain: chain(), pki: pki() }, shutdown);
        self.start_controller(CredentialController::new(chain(), pki()), shutdown);
        self.start_controller(BudgetController { registry: registry(), scopes: Mutex::default() }, shutdown);
        self.start_controller(NamespaceController::new(chain()), shutdown);
        self.start_controller(ServiceRangeController { registry: registry() }, shutdown);
        self.start_controller(SafeDefaultsController { registry: registry() }, shutdown);
        self.start_controller(TaintController { chain: chain() }, shutdown);
        self.start_controller(NetworkTaintController { registry: registry() }, shutdown);
        self.start_controller(VolumeBindingController::new(chain()), shutdown);
        self.start_controller(AttachmentController::new(chain()), shutdown);
        self.start_controller(EphemeralClaimController::new(chain()), shutdown);
        self.start_controller(HostClaimController { chain: chain() }, shutdown);
        self.start_controller(ClaimRemovalController { registry: registry(), tunnels: tunnels() }, shutdown);

        let outbound = Arc::clone(&self.outbound);
        let metrics = Arc::clone(&self.metrics);
        self.start_controller(ApiServiceController { chain: chain(), outbound, pki: pki(), metrics }, shutdown);

        let sessions = Arc::clone(&self.sessions);
        let begun_sessions = Mutex::new(Some(new_sessions));
        self.start_controller(
            DirectoryController {
                chain: chain(),
                tunnels: tunnels(),
                sessions,
                begun_sessions,
                nodes_with_copies: Mutex::default(),
            },
            shutdown,
        );

        let upgrades = UpgradesApi(self.daemons());
        let sessions = Arc::clone(&self.sessions);
        self.start_controller(ReleaseKeyController { upgrades, sessions, sent: Mutex::default() }, shutdown);

        let api_port = secure.map_or(0, |address| address.port());
        let lists = self.addresses.clone();
        self.start_controller(VirtualIpController::new(chain(), pki(), api_port, lists, config.node_grace), shutdown);

        if secure.is_some() {
            let sessions = Arc::clone(&self.sessions);
            self.start_controller(ApiEndpointController { chain: chain(), sessions }, shutdown);
        }
    }

    fn daemons(&self) -> Daemons {
        Daemons {
            cache: Arc::clone(&self.registry.cache),
            dialer: self.key_manager.dialer.clone(),
            tunnels: Arc::clone(&self.tunnels),
        }
    }

    fn start_controller<C: Controller>(&self, controller: C, shutdown: &Shutdown) {
        let metrics = QueueMetrics::new(&self.metrics, C::NAME);
        tasks::spawn(runner::run(Arc::new(controller), Arc::clone(&self.registry), metrics), shutdown);
    }

    /// Starts the tasks that get the cluster's keys and this server's certificate.
    fn start_pki(&self, config: &Config, shutdown: &Shutdown) {
        let url = config.secure.map(|_| format!("https://{}", self.sessions.identity().secure));
        let key_manager = Arc::clone(&self.key_manager);
        let settings = self.registry.settings.clone();
        let hosts = config.hosts(settings.clone());
        let failures = Arc::clone(&self.own_failures);
        tasks::spawn(
            tasks::pki::run(key_manager, settings, hosts, self.addresses.subscribe(), url, failures),
            shutdown,
        );
        if config.secure.is_some() {
            tasks::spawn(
                tasks::admin_kubeconfig::run(Arc::clone(&self.key_manager), self.sessions.watch_servers()),
                shutdown,
            );
        }

        tasks::spawn(tasks::pki::follow_keys(Arc::clone(&self.key_manager), self.snapshots.clone()), shutdown);
    }

    fn data_facts_task(&self, config: &Config) -> DataFactsTask {
        DataFactsTask {
            registry: Arc::clone(&self.registry),
            sessions: Arc::clone(&self.sessions),
            members: self.members.clone(),
            own_failures: Arc::clone(&self.own_failures),
            pki: self.pki.clone(),
            gateway: self.gateway.subscribe(),
            member_certificate: match &config.store {
                StoreBackend::Replica(replica) => replica.tls.as_ref().map(|files| files.cert.clone()),
                StoreBackend::Etcd(_) | StoreBackend::Embedded(_) => None,
            },
            facts: self.data_facts.clone(),
        }
    }

    /// The server is healthy while its cache is in sync with the datastore, and ready if there is also space for new
    /// objects.
    fn checks(&self) -> http::Checks {
        let cache = Arc::clone(&self.registry.cache);
        let registry = Arc::clone(&self.registry);
        http::Checks {
            health: Arc::new(move || cache.unhealthy_reason().map_or(Ok(()), Err)),
            ready: Arc::new(move || {
                registry.cache.unhealthy_reason().or_else(|| registry.space.unhealthy_reason()).map_or(Ok(()), Err)
            }),
        }
    }

    /// Starts the background tasks. Returns the state shared by all node sessions, including the route, Service and
    /// other tables that these tasks maintain.
    fn start_loops(
        &self,
        config: &Config,
        queue: Queue,
        reporter: HealthReporter,
        shutdown: &Shutdown,
    ) -> SessionContext {
        let registry = || Arc::clone(&self.registry);
        let chain = || Arc::clone(&self.chain);
        let cache = || Arc::clone(&self.registry.cache);
        let storage = || self.registry.storage.clone();
        let sessions = || Arc::clone(&self.sessions);
        let recorder = || self.chain.recorder.clone();

        if let Some(snapshots) = self.snapshots.clone() {
            tasks::spawn(snapshots.run(recorder(), Arc::clone(&self.own_failures)), shutdown);
        }
        tokio::spawn(reflector::sync_with_store(cache(), storage(), shutdown.clone()));
        tasks::spawn(tasks::settings::run(registry(), sessions(), recorder(), config.settings.clone()), shutdown);

        let members = self.members.clone();
        let grace = config.node_grace;
        let own_failures = Arc::clone(&self.own_failures);
        let contact = NodeMonitor {
            registry: registry(),
            sessions: sessions(),
            members,
            recorder: recorder(),
            own_failures,
            grace,
        };
        tokio::spawn(contact.run(shutdown.clone()));

        tasks::spawn(tasks::space::run(Arc::clone(&self.registry.space), self.members.clone()), shutdown);
        tasks::spawn(self.data_facts_task(config).run(grace), shutdown);
        tasks::spawn(tasks::namespaces::prepare(chain()), shutdown);
        tasks::spawn(tasks::refused_nodes::run(registry(), Arc::clone(&self.chain.access)), shutdown);
        tasks::spawn(Arc::clone(&self.copies).run(registry()), shutdown);
        let endpoints = tasks::api_endpoints::ApiEndpointController { chain: chain(), sessions: sessions() };
        tasks::spawn(tasks::own_name::run(endpoints), shutdown);
        tasks::spawn(registry().keep_storage_index(), shutdown);

        // The tables that the sessions push to the node agents.
        let revisions = || Arc::clone(&self.sessions.table_revisions);
        let (routes_sender, routes) = watch::channel(None);
        tasks::spawn(tasks::routes::run(registry(), self.addresses.subscribe(), routes_sender), shutdown);
        let (rules_sender, rules) = watch::channel(None);
        tasks::spawn(tasks::network::run(registry(), self.members.clone(), rules_sender, revisions()), shutdown);
        let policies = tasks::policies::start(registry(), shutdown);
        tasks::spawn(tasks::gateway::run(chain(), self.gateway.clone(), revisions()), shutdown);

        tasks::spawn(tasks::events::run(chain(), queue), shutdown);
        tasks::spawn(tasks::health::run(reporter, cache()), shutdown);
        tasks::spawn(Arc::clone(&self.problems).run(), shutdown);

        let tunnels = Arc::clone(&self.tunnels);
        let problems = Arc::clone(&self.problems);
        let identity = sessions().identity().clone();
        let dir = config.pki.dir.clone();
        let time_scale = config.problem_time_scale;
        let alerts = AlertsTask { registry: registry(), tunnels, problems, identity, grace, time_scale, dir };
        tasks::spawn(Arc::new(alerts).run(), shutdown);

        tasks::spawn(tasks::memory::run(cache()), shutdown);
        if let Some(keep) = config.keep_history {
            tasks::spawn(tasks::compaction::run(storage(), cache(), keep), shutdown);
        }

        SessionContext {
            registry: registry(),
            sessions: sessions(),
            recorder: recorder(),
            begun_sessions: self.begun_sessions.clone(),
            routes,
            rules,
            policies,
            gateway: self.gateway.subscribe(),
            addresses: self.addresses.subscribe(),
            grace,
        }
    }
}
