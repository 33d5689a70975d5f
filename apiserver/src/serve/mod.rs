//! API server startup. Read from [`start`] to see the server's components and the order in which they start.
//!
//! | file | purpose |
//! |---|---|
//! | `config.rs` | the configuration |
//! | `memory_budget.rs` | divides the server's memory |
//! | `check.rs` | validates the configuration without starting |
//! | `advertise.rs` | the addresses advertised to clients and other API servers |
//! | `etcd_flags.rs` | TLS and credentials for an external etcd |
//! | `join.rs` | fetches the cluster's keys with a join token |
//! | `store.rs` | opens the datastore |
//! | `peer_list.rs` | warns about likely typos in `--peers` |
//! | `address_change.rs` | detects that the machine's address has changed |
//! | `ports.rs` | the plaintext port and the secure port |
//! | `early_listener.rs` | TLS handshakes while the datastore opens |
//! | `features.rs` | starts the features: gateway, network, images, volumes and problems |
//! | `own_tasks.rs` | starts the server's own controllers and loops |
//! | `migration.rs` | migrates the datastore before anything else uses it |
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
mod features;
mod grpc;
mod join;
mod memory_budget;
mod migration;
mod own_tasks;
mod peer_list;
mod ports;
mod scrub;
mod state_metrics;
mod store;
mod upgrades;
mod workload_metrics;

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use features::Features;
use futures_util::future::BoxFuture;
use minipod_apiserver_auth::{
    AccessControl, audit::AuditLog, listener::Connection, middleware::AuthLayer, oidc::Provider,
};
use minipod_apiserver_binding::Binder;
use minipod_apiserver_cache::Cache;
use minipod_apiserver_grpc::daemons::Daemons;
use minipod_apiserver_members::{Members, cluster_keys::KeyManager};
use minipod_apiserver_nodes::copies::CopyTracker;
use minipod_apiserver_outbound::Outbound;
use minipod_apiserver_pki::SharedPki;
use minipod_apiserver_problems::LocalFailures;
use minipod_apiserver_runtime::{Leader, Runtime, spawn};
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
use tokio::{sync::mpsc, task::JoinHandle};
use tonic_health::server::HealthReporter;

pub(crate) use check::{check, check_parent};
pub use config::{Config, MemberSettings, Replica, SecureListen, StoreBackend, StoreListen};
pub use error::{ServeError, StartError};
pub use etcd_flags::EtcdFlags;
pub use join::JoinFlags;
pub use memory_budget::{MIN_STORE_QUOTA_BYTES, MemoryBudget};

use crate::{controller_manager, tasks::snapshots::Snapshotter};

/// How long open connections get to finish during shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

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

/// The components that the background tasks and the API services share.
struct Components {
    /// What the features get too.
    runtime: Runtime,
    outbound: Arc<Outbound>,
    members: Members,
    key_manager: Arc<KeyManager>,
    snapshots: Option<Arc<Snapshotter>>,
    scrubber: Arc<Scrubber>,
    /// The failures of this server's own tasks, which become problems.
    own_failures: Arc<LocalFailures>,
    /// The machines that were rejected as copies of nodes.
    copies: Arc<CopyTracker>,
}

/// The components of a server that is not serving yet, and the values that are each moved into a single task.
struct Assembly {
    components: Components,
    embedded_store: Option<Store>,
    /// The Kubernetes events that are waiting to be written.
    event_queue: Queue,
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
    let Assembly { components, embedded_store, event_queue } = assemble(&config, &ports, &shutdown).await?;
    let runtime = &components.runtime;

    let metrics_address = match config.metrics_listen {
        Some(wanted) => {
            let bound =
                http::serve_checks(wanted, Arc::clone(&runtime.metrics), components.checks(), shutdown.clone()).await;
            Some(bound.map_err(|source| StartError::Listen { address: wanted, source })?)
        }
        None => None,
    };

    let health = components.checks().health;
    minipod_installation::notify::spawn(move || health());

    let reporter = HealthReporter::new();
    let plaintext = ports.plaintext_address;
    let secure = ports.secure_address;
    components.start_loops(&config, event_queue, reporter.clone());
    components.start_controllers(secure.is_some());

    let features = Features::start(&components, &config, secure);
    let outbound = Arc::clone(&components.outbound);
    controller_manager::start(runtime, outbound, features.gateway.clone(), config.controller_tasks);

    let services = grpc::services(&components, &features, &config, reporter)?;
    components.start_pki(&config, features.network.virtual_ips.clone());
    components.start_scrubber(&config, embedded_store.as_ref());

    let connections = ports.open(runtime.pki.clone(), &shutdown);
    let auth = AuthLayer::new(
        Arc::clone(&runtime.chain.access),
        audit,
        Arc::clone(&runtime.metrics),
        config.memory.request_limits(),
    );
    let cache = Arc::clone(&runtime.registry.cache);
    let ended = tokio::spawn(serve(connections, services, auth, embedded_store, cache, shutdown));

    // The fallback is never used, because `Ports::bind` refuses a configuration without any port.
    let address = plaintext.or(secure).unwrap_or(SocketAddr::from(([0, 0, 0, 0], 0)));
    Ok(RunningServer { address, secure, pki: runtime.pki.clone(), metrics_address, ended })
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
    tracing::info!(store = %config.store, id, address = advertised, relay, memory_budget_mib = config.memory.bytes >> 20, "starting");
    spawn(address_change::watch(config, sessions.identity()), shutdown);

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

    let replica = store.embedded.as_ref().map(|store| store.replica().clone());
    let snapshots =
        config.snapshots.clone().map(|schedule| Snapshotter::new(schedule, Arc::clone(&key_manager), replica));
    let runtime = Runtime {
        leader: Arc::new(Leader::new(Arc::clone(&registry), sessions.identity(), config.node_grace)),
        chain,
        registry,
        sessions,
        tunnels,
        pki: slot,
        metrics,
        node_grace: config.node_grace,
        shutdown: shutdown.clone(),
    };
    let components = Components {
        runtime,
        outbound,
        members: store.members,
        key_manager,
        snapshots,
        own_failures: Arc::new(LocalFailures::new(scrubber.watch_report())),
        scrubber,
        copies: Arc::default(),
    };

    Ok(Assembly { components, embedded_store: store.embedded, event_queue })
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
    fn daemons(&self) -> Daemons {
        Daemons {
            cache: Arc::clone(&self.runtime.registry.cache),
            dialer: self.key_manager.dialer.clone(),
            tunnels: Arc::clone(&self.runtime.tunnels),
        }
    }

    /// The server is healthy while its cache is in sync with the datastore, and ready if there is also space for new
    /// objects.
    fn checks(&self) -> http::Checks {
        let cache = Arc::clone(&self.runtime.registry.cache);
        let registry = Arc::clone(&self.runtime.registry);
        http::Checks {
            health: Arc::new(move || cache.unhealthy_reason().map_or(Ok(()), Err)),
            ready: Arc::new(move || {
                registry.cache.unhealthy_reason().or_else(|| registry.space.unhealthy_reason()).map_or(Ok(()), Err)
            }),
        }
    }
}
