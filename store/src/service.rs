//! The datastore's entry point: opens a data directory, and serves clients over TCP or within this process.
//!
//! ```text
//! client / clients  ─▶ etcdapi ─▶ Replica ─▶ inbox ─▶ thread: raft, log, machine ─▶ SharedState ─▶ reads, watches
//!                                    ▲                    │
//!                        peer server ┘                    └▶ Links ─▶ other members
//! ```

use crate::bootstrap::{self, Bootstrap, IdentityLookup};
use crate::compactor::{Retention, run_compaction_loop};
use crate::direct::Transactor;
use crate::disk::{Disk, DiskError, RealDisk};
use crate::etcd_error::EtcdError;
use crate::etcdapi::{EtcdApi, EtcdApiConfig};
use crate::first_start;
use crate::machine::{MemberChange, MemberError, Replicator};
use crate::metrics::{self, StoreMetrics};
use crate::overlay::{Overlay, open_in_memory};
use crate::peer::Links;
use crate::peer::server::{MemberState, PeerService};
use crate::peer::tls::PeerTls;
use crate::quota_alarm::run_alarm_clearing_loop;
use crate::records::DirectoryRecord;
use crate::replica::run::{RaftTiming, Replica, ReplicaExit, ReplicaStarter, Transport, with_causes};
use crate::replica::{Core, NullSink, ReplicaError, Settings, restrict_permissions, snapshot_dir, wal_dir};
use crate::scrub::DatastoreFiles;
use crate::snapshot::Snapshots;
use crate::state::{SharedState, StateMachine};
use crate::wal::{self, Identity, WalError};
use crate::watch::Watches;
use futures_util::future::BoxFuture;
use minipod_component_base::coalesce::Coalesced;
use minipod_component_base::metrics::Registry;
use minipod_component_base::shutdown::{Shutdown, Trigger};
use minipod_component_base::window::CONNECTION_WINDOW_BYTES;
use minipod_scrub::Pass;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fs::{File, TryLockError};
use std::hash::{BuildHasher, RandomState};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;
use tokio_stream::StreamExt;
use tonic::service::Routes;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;
use tower::ServiceExt;
use tower::util::BoxCloneSyncService;

const LOCK_FILE: &str = "lock";
/// A shutdown checks the files only up to this size, which an SD card reads in about ten seconds.
const LAST_CHECK_MAX_BYTES: u64 = 256 << 20;
/// How long a shutdown waits for that check and its repair.
const LAST_CHECK_TIMEOUT: Duration = Duration::from_secs(30);

/// The cluster that a member bootstraps or joins if its data directory is empty. Later starts read the members from the
/// directory.
#[derive(Debug, Clone)]
pub enum Cluster {
    /// A cluster with only this member. Its peer addresses matter only when other members join.
    SingleMember {
        /// The addresses at which others can reach this member.
        peer_urls: Vec<String>,
    },
    /// A new cluster with these members. The list is the same on all of them, and includes this member.
    New {
        /// Peer addresses by member name.
        members: BTreeMap<String, Vec<String>>,
        /// Distinguishes clusters that have the same members.
        token: String,
    },
    /// An existing cluster.
    Join {
        /// Peer addresses of some of its members.
        at: Vec<String>,
        /// The addresses at which the others can reach this member.
        own_urls: Vec<String>,
    },
}

/// The datastore's configuration.
#[derive(Debug, Clone)]
pub struct Config {
    /// The data directory.
    pub data_dir: PathBuf,
    /// This member's name.
    pub name: String,
    /// The cluster to bootstrap or join.
    pub cluster: Cluster,
    /// TLS between members; `None` for unencrypted HTTP.
    pub peer_tls: Option<PeerTls>,
    /// The URLs advertised to clients.
    pub client_urls: Vec<String>,
    /// The heartbeat interval and election timeout.
    pub timing: RaftTiming,
    /// A snapshot is due after this many entries.
    pub snapshot_entries: u64,
    /// How much history is kept.
    pub retention: Retention,
    /// The limits of the etcd API.
    pub etcd_api: EtcdApiConfig,
    /// Metrics for WAL syncs and snapshots.
    pub metrics: StoreMetrics,
}

impl Config {
    /// A single-member cluster, as embedded in an API server.
    #[must_use]
    pub fn single_member(data_dir: PathBuf) -> Self {
        Self {
            data_dir,
            name: "default".to_owned(),
            cluster: Cluster::SingleMember { peer_urls: Vec::new() },
            peer_tls: None,
            client_urls: Vec::new(),
            timing: RaftTiming::default(),
            snapshot_entries: 100_000,
            retention: Retention::All,
            etcd_api: EtcdApiConfig::default(),
            metrics: StoreMetrics::default(),
        }
    }
}

/// Why a store could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The replica failed.
    #[error(transparent)]
    Replica(#[from] ReplicaError),
    /// A thread could not be started.
    #[error("start the datastore's threads")]
    Thread(#[source] std::io::Error),
    /// The configured member list does not include this member.
    #[error(
        "initial cluster: it has no member {name:?}, only {known}; give this member one of these names, or add it to the list"
    )]
    NotAMember {
        /// The name.
        name: String,
        /// The names in the list.
        known: String,
    },
    /// No member of the cluster has responded.
    #[error("join: none of {tried} responded; the last response was: {last}")]
    Join {
        /// The addresses.
        tried: String,
        /// The error from the last address that was tried.
        last: String,
    },
    /// The data directory is empty, and another process is running with the member's data.
    #[error(
        "member {member_id:x} runs elsewhere with its data, {url} says, and the data directory here is empty: name the right directory, or end \
         the other process first"
    )]
    RunsElsewhere {
        /// The member.
        member_id: u64,
        /// The address of the member that reported this.
        url: String,
    },
    /// Another process is using the directory.
    #[error("{} is in use by another process: end it first, or name another directory", dir.display())]
    InUse {
        /// The directory.
        dir: PathBuf,
    },
    /// The directory cannot be locked.
    #[error("lock {}", file.display())]
    Lock {
        /// The lock file.
        file: PathBuf,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
    /// Opening the store was interrupted.
    #[error("opening the datastore was interrupted")]
    Interrupted,
}

impl From<WalError> for StoreError {
    fn from(error: WalError) -> Self {
        Self::Replica(error.into())
    }
}

impl From<DiskError> for StoreError {
    fn from(error: DiskError) -> Self {
        Self::Replica(error.into())
    }
}

/// An open store. It runs until it is shut down or its replica stops.
#[derive(Debug)]
pub struct Store {
    replica: Replica,
    shared: Arc<SharedState>,
    api: Arc<EtcdApi<Replica>>,
    peer_tls: Option<PeerTls>,
    /// This member's phase (waiting or running). The peer server needs it to respond to the other members.
    member_state: watch::Receiver<MemberState>,
    quota_bytes: u64,
    /// Shuts down the servers.
    trigger: Trigger,
    shutdown: Shutdown,
    tasks: JoinSet<()>,
    data_dir: PathBuf,
    files: Arc<DatastoreFiles>,
    /// The data directory belongs to this process while this file is open.
    _lock: Option<File>,
}

/// A replica that has started, will start, or was loaded from a failed disk.
struct OpenReplica {
    replica: Replica,
    shared: Arc<SharedState>,
    member_state: watch::Receiver<MemberState>,
    tasks: JoinSet<()>,
    skipped_damage: Vec<WalError>,
    lock: Option<File>,
}

/// Locks a data directory for this process until the file is closed. Creates the directory if it does not exist.
pub(crate) fn lock(dir: &Path) -> Result<File, StoreError> {
    RealDisk.create_dir(dir)?;
    let file = dir.join(LOCK_FILE);

    match File::options().create(true).truncate(false).write(true).open(&file) {
        Ok(opened) => try_lock(dir, opened),
        Err(source) => Err(DiskError::new("open", &file, source).into()),
    }
}

/// Like [`lock`], but writes nothing. `None` if the lock file cannot be opened, as in a copy of a directory.
pub(crate) fn lock_if_present(dir: &Path) -> Result<Option<File>, StoreError> {
    File::open(dir.join(LOCK_FILE)).ok().map(|opened| try_lock(dir, opened)).transpose()
}

fn try_lock(dir: &Path, opened: File) -> Result<File, StoreError> {
    match opened.try_lock() {
        Ok(()) => Ok(opened),
        Err(TryLockError::WouldBlock) => Err(StoreError::InUse { dir: dir.to_owned() }),
        Err(TryLockError::Error(source)) => Err(StoreError::Lock { file: dir.join(LOCK_FILE), source }),
    }
}

/// A random number for ids and nonces, not for secrets.
pub(crate) fn random() -> u64 {
    RandomState::new().hash_one(std::process::id())
}

impl Store {
    /// Opens the store. If its directory is empty, a new store is created there. Must be called within a tokio runtime.
    ///
    /// If the configuration lists several members and the directory is empty, the replica starts later, in the
    /// background, once the peers' responses show whether the cluster is new. Until then the store has no leader.
    ///
    /// If the disk is readable but takes no writes, the store opens, and has [ended](Self::ended) with
    /// [`ReplicaExit::DiskFailed`].
    ///
    /// # Errors
    /// When the directory is corrupt or belongs to another cluster, or when the cluster to join does not respond.
    pub async fn open(config: Config) -> Result<Self, StoreError> {
        let opened = match open_on_disk(&config).await {
            Err(StoreError::Replica(error)) if error.is_disk_failure() => open_from_failed_disk(&config, error).await?,
            opened => opened?,
        };
        let OpenReplica { replica, shared, member_state, mut tasks, skipped_damage, lock } = opened;

        let files = DatastoreFiles::new(replica.clone(), Arc::clone(&shared), config.data_dir.clone(), skipped_damage);
        let api = EtcdApi::new(replica.clone(), Arc::clone(&shared), config.etcd_api).map_err(StoreError::Thread)?;
        let (trigger, shutdown) = Shutdown::manual();
        tasks.spawn(Arc::clone(&api).run_lease_loop());
        tasks.spawn(run_alarm_clearing_loop(replica.clone(), Arc::clone(&shared), config.etcd_api.quota_bytes));
        if config.retention != Retention::All {
            tasks.spawn(run_compaction_loop(replica.clone(), Arc::clone(&shared), config.retention));
        }

        Ok(Self {
            replica,
            shared,
            api,
            peer_tls: config.peer_tls,
            member_state,
            quota_bytes: config.etcd_api.quota_bytes,
            trigger,
            shutdown,
            tasks,
            data_dir: config.data_dir,
            files: Arc::new(files),
            _lock: lock,
        })
    }

    /// An in-process etcd client. It passes the same messages as over TCP directly to the server's functions. For a
    /// small write, an HTTP/2 connection would cost more than the store's own work.
    ///
    /// # Errors
    /// When the client cannot be created.
    pub fn client(
        &self,
        options: Option<etcd_client::ConnectOptions>,
    ) -> BoxFuture<'_, Result<etcd_client::Client, etcd_client::Error>> {
        Box::pin(async move {
            let routes = self.api.routes().prepare();
            let routes =
                ServiceExt::<http::Request<tonic::body::Body>>::map_err(routes, |never: Infallible| match never {});
            let channel = etcd_client::Channel::Custom(BoxCloneSyncService::new(routes));
            etcd_client::Client::from_channel(channel, options).await
        })
    }

    /// A handle for in-process transactions that bypass the etcd client.
    #[must_use]
    pub fn transactor(&self) -> Transactor {
        Transactor::new(Arc::clone(&self.api))
    }

    /// The replica.
    #[must_use]
    pub const fn replica(&self) -> &Replica {
        &self.replica
    }

    /// The scrub target for the log and the snapshots.
    #[must_use]
    pub fn files(&self) -> Arc<DatastoreFiles> {
        Arc::clone(&self.files)
    }

    /// The state machine's state, as shared with readers.
    #[must_use]
    pub const fn shared(&self) -> &Arc<SharedState> {
        &self.shared
    }

    /// The number of watches, and how many of them lag.
    #[must_use]
    pub fn watchers(&self) -> (usize, usize) {
        self.api.watches().watchers()
    }

    /// All watches.
    #[must_use]
    pub fn watches(&self) -> Arc<Watches> {
        Arc::clone(self.api.watches())
    }

    /// Adds this datastore's gauges to a registry. The other metrics are in [`Config::metrics`].
    pub fn register_gauges(&self, registry: &Registry) {
        metrics::register_gauges(self, registry, self.quota_bytes);
    }

    /// Starts a task that serves clients on a listener until the store stops. With `tls`, clients must present a
    /// certificate signed by the CA that `tls` trusts.
    pub fn serve_clients(&mut self, listener: TcpListener, tls: Option<&PeerTls>) {
        let shutdown = self.shutdown.clone();
        let tls = tls.cloned();
        let shutdown_signal = async move { shutdown.requested().await };
        let incoming = TcpIncoming::from(listener).with_nodelay(Some(true));
        let router = server().accept_http1(true).add_routes(self.api.routes_with_probes());
        self.tasks.spawn(async move {
            let served = match tls {
                Some(tls) => router.serve_with_incoming_shutdown(tls.accept(incoming), shutdown_signal).await,
                None => {
                    let coalesced = incoming.map(|accepted| accepted.map(Coalesced::new));
                    router.serve_with_incoming_shutdown(coalesced, shutdown_signal).await
                }
            };
            if let Err(error) = served {
                tracing::error!(%error, "serve clients");
            }
        });
    }

    /// Starts a task that serves the other members on a listener until the store stops.
    pub fn serve_peers(&mut self, listener: TcpListener) {
        self.serve_peers_with(listener, Routes::default());
    }

    /// Like [`Store::serve_peers`], with the additional services `others`. Their callers need the same certificates as
    /// members.
    pub fn serve_peers_with(&mut self, listener: TcpListener, others: Routes) {
        self.tasks.spawn(self.peer_server().serve(listener, others));
    }

    /// A handle that lets another task start the peer server later.
    #[must_use]
    pub fn peer_server(&self) -> PeerServer {
        let replica = self.replica.clone();
        let member_state = self.member_state.clone();
        PeerServer { replica, member_state, tls: self.peer_tls.clone(), shutdown: self.shutdown.clone() }
    }

    /// Returns when the replica has stopped, on request or by itself.
    pub async fn ended(&self) -> ReplicaExit {
        self.replica.ended().await
    }

    /// The data directory.
    #[must_use]
    pub fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    /// Shuts down gracefully: a leader transfers its leadership, in-flight calls complete, and then the servers close.
    pub async fn shutdown(mut self) -> ReplicaExit {
        self.check_files_once_more().await;
        self.replica.stop();
        let ended = self.replica.ended().await;
        // Watch streams never finish on their own.
        self.api.close_streams();
        self.trigger.end();
        tokio::time::sleep(Duration::from_millis(100)).await;
        self.tasks.shutdown().await;
        ended
    }

    /// A shutdown is the last chance to repair the files from memory.
    async fn check_files_once_more(&self) {
        if self.replica.status().disk_bytes > LAST_CHECK_MAX_BYTES {
            return;
        }

        let files = self.files();
        let (sender, checked) = oneshot::channel();

        // The runtime would wait for one of its own blocking threads, even after the timeout.
        let check = move || drop(sender.send(files.check_and_repair(&Pass::unlimited())));
        if std::thread::Builder::new().name("store-check".to_owned()).spawn(check).is_ok()
            && let Ok(Ok(Err(error))) = tokio::time::timeout(LAST_CHECK_TIMEOUT, checked).await
        {
            tracing::warn!(error = with_causes(&error), "the datastore's files were not checked");
        }
    }
}

/// The gRPC server for the datastore's other members.
#[derive(Debug, Clone)]
pub struct PeerServer {
    replica: Replica,
    member_state: watch::Receiver<MemberState>,
    tls: Option<PeerTls>,
    shutdown: Shutdown,
}

impl PeerServer {
    /// Serves the other members and the services `others` on a listener, until the store stops.
    pub fn serve(self, listener: TcpListener, others: Routes) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let Self { replica, member_state, tls, shutdown } = self;
            let router = server().add_routes(others.add_service(PeerService::server(replica, member_state)));
            let incoming = TcpIncoming::from(listener).with_nodelay(Some(true));
            let shutdown_signal = async move { shutdown.requested().await };
            let served = match tls {
                Some(tls) => router.serve_with_incoming_shutdown(tls.accept(incoming), shutdown_signal).await,
                None => router.serve_with_incoming_shutdown(incoming, shutdown_signal).await,
            };
            if let Err(error) = served {
                tracing::error!(%error, "serve other members");
            }
        })
    }
}

fn server() -> Server {
    Server::builder()
        // Closes the connection and watches of a client that has disappeared.
        .http2_keepalive_interval(Some(Duration::from_secs(30)))
        .http2_keepalive_timeout(Some(Duration::from_secs(20)))
        // Many small calls share a connection. With the default HTTP/2 flow control window of 64 KiB they would wait
        // for each other.
        .initial_stream_window_size(1 << 20)
        // API servers relay users' streams over the connections between members. With a large window, a stalled stream
        // does not block Raft's messages.
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
}

/// Locks the directory, and starts the replica now or, for an empty directory of a static member list, later.
async fn open_on_disk(config: &Config) -> Result<OpenReplica, StoreError> {
    #[cfg(not(feature = "injected-bugs"))]
    let disk: Arc<dyn Disk> = Arc::new(RealDisk);
    #[cfg(feature = "injected-bugs")]
    let disk = crate::injected_bugs::disk();
    let lock = lock(&config.data_dir)?;
    restrict_permissions(&config.data_dir)?;

    let found = bootstrap::resolve_identity(config, &*disk).await?;
    let machine = StateMachine::new();
    let shared = machine.shared();
    let (replica, starter) = Replica::new(config.timing);
    let mut tasks = JoinSet::new();
    let mut skipped_damage = Vec::new();
    let member_state = match found {
        IdentityLookup::Resolved(bootstrap) => {
            let (running_state, skipped) = start(config, bootstrap, disk, machine, &starter).await?;
            skipped_damage = skipped;
            tasks.spawn(announce(replica.clone(), config.clone()));
            watch::channel(running_state).1
        }
        IdentityLookup::EmptyDirectory(bootstrap, record) => {
            let waiting_state = MemberState::Waiting { listed: bootstrap.identity, directory: record.number };
            let (sender, member_state) = watch::channel(waiting_state);
            let replica = replica.clone();
            let config = config.clone();
            tasks.spawn(async move {
                if start_later(&config, (bootstrap, record), disk, machine, (starter, sender)).await {
                    announce(replica, config).await;
                }
            });
            member_state
        }
    };

    Ok(OpenReplica { replica, shared, member_state, tasks, skipped_damage, lock: Some(lock) })
}

/// Loads the state from a disk that takes no writes. The replica has stopped from the beginning.
async fn open_from_failed_disk(config: &Config, error: ReplicaError) -> Result<OpenReplica, StoreError> {
    let lock = lock_if_present(&config.data_dir)?;
    let machine = StateMachine::new();
    let shared = machine.shared();

    let dir = config.data_dir.clone();
    let opening = tokio::task::spawn_blocking(move || open_in_memory(Overlay::default(), &dir, machine));
    let Some(core) = opening.await.map_err(|_| StoreError::Interrupted)?? else { return Err(error.into()) };

    tracing::error!(error = with_causes(&error), "the datastore cannot write, and has only loaded its data");
    let (replica, starter) = Replica::new(config.timing);
    starter.end_with(&core, ReplicaExit::from(&error));

    let cluster_id = replica.identity().cluster_id;
    let snapshots = Snapshots::new(Arc::new(Overlay::default()), &snapshot_dir(&config.data_dir), cluster_id);
    let snapshots = snapshots.map_err(ReplicaError::from)?;
    let (_, member_state) =
        watch::channel(MemberState::Running { snapshots, listed_cluster_id: 0, initial: BTreeMap::new() });
    Ok(OpenReplica { replica, shared, member_state, tasks: JoinSet::new(), skipped_damage: Vec::new(), lock })
}

/// Opens the replica in its directory and starts its thread. Also returns the damage that the start has skipped.
async fn start(
    config: &Config,
    bootstrap: Bootstrap,
    disk: Arc<dyn Disk>,
    machine: StateMachine,
    starter: &ReplicaStarter,
) -> Result<(MemberState, Vec<WalError>), StoreError> {
    let mut settings = Settings::new(bootstrap.identity);
    settings.election_ticks = config.timing.election_ticks;
    settings.snapshot_entries = config.snapshot_entries;
    settings.fit_quota(config.etcd_api.quota_bytes);
    #[cfg(feature = "injected-bugs")]
    {
        settings.injected_bug = crate::injected_bugs::bug();
    }
    settings.wal = wal::Options {
        nonce_seed: random(),
        prepare_ahead: true,
        recovered_bytes: usize::try_from(settings.keep_bytes).unwrap_or(usize::MAX),
        sync_seconds: Some(Arc::clone(&config.metrics.wal_sync)),
        ..wal::Options::default()
    };
    settings.metrics = config.metrics.clone();

    let dir = config.data_dir.clone();
    let boot = bootstrap.boot.clone();

    // Reading a large directory takes seconds, which must not block the runtime's threads.
    let opening = tokio::task::spawn_blocking(move || {
        let mut core = Core::open(&disk, &dir, settings, &boot, machine)?;
        // A serializable read waits for nothing, so the committed part of the log is applied before any client connects.
        core.advance(&mut NullSink)?;
        let record = first_start::load(&*disk, &wal_dir(&dir))?;
        Ok::<_, StoreError>((core, record.map(|record| record.directories()).unwrap_or_default()))
    });
    let (mut core, initial) = opening.await.map_err(|_| StoreError::Interrupted)??;
    let snapshots = core.snapshots().clone();
    let runtime = tokio::runtime::Handle::current();
    let tls = config.peer_tls.clone();
    let member_state =
        MemberState::Running { snapshots: snapshots.clone(), listed_cluster_id: bootstrap.listed_cluster_id, initial };
    let links = |replica: &Replica| -> Arc<dyn Transport> {
        Links::new(bootstrap.identity, tls, Arc::clone(replica.inbox()), snapshots, runtime, bootstrap.known)
    };
    let skipped_damage = core.take_skipped_damage();
    starter.start(core, links).map_err(StoreError::Thread)?;
    Ok((member_state, skipped_damage))
}

/// For a member with an empty data directory: waits until its cluster id and member id are decided, and starts its
/// replica. Returns false if the replica is stopped first or cannot start.
async fn start_later(
    config: &Config,
    (bootstrap, record): (Bootstrap, DirectoryRecord),
    disk: Arc<dyn Disk>,
    machine: StateMachine,
    (starter, member_state): (ReplicaStarter, watch::Sender<MemberState>),
) -> bool {
    // Cancel safe: if the wait is cancelled, the next start resumes from the files written so far.
    let bootstrap = tokio::select! {
        bootstrap = bootstrap::bootstrap_or_rejoin(config, &*disk, bootstrap, &record) => bootstrap,
        () = starter.stop_requested() => {
            starter.give_up(ReplicaExit::Stopped);
            return false;
        }
    };
    let started = match bootstrap {
        Ok(bootstrap) => {
            let Identity { cluster_id, member_id } = bootstrap.identity;
            tracing::info!(
                cluster = format!("{cluster_id:x}"),
                member = format!("{member_id:x}"),
                "this member begins"
            );
            start(config, bootstrap, Arc::clone(&disk), machine, &starter).await
        }
        Err(error) => Err(error),
    };

    match started {
        Ok((running_state, _)) => drop(member_state.send_replace(running_state)),
        Err(error) => {
            starter.give_up(ReplicaExit::Failed(with_causes(&error).into()));
            return false;
        }
    }

    true
}

/// Announces this member's name and addresses to the cluster. If the member has added itself as a learner, which cannot
/// vote, this also promotes it to voter.
async fn announce(replica: Replica, config: Config) {
    replica.publish(&config.name, config.client_urls).await;
    if bootstrap::is_promotion_pending(&config.data_dir) && become_voter(&replica).await {
        bootstrap::clear_promotion_pending(&config.data_dir);
    }
}

/// Promotes this member, which has added itself as a learner, to voter once it has caught up. Returns false if the
/// replica stops first.
async fn become_voter(replica: &Replica) -> bool {
    let id = replica.identity().member_id;
    loop {
        match replica.change_members(MemberChange::Promote { id }).await {
            Ok(_) | Err(MemberError::Rejected(EtcdError::MemberNotLearner)) => {
                tracing::info!("this member has its vote");
                return true;
            }
            Err(MemberError::Propose(crate::machine::ProposeError::Stopped)) => return false,
            Err(error) => tracing::debug!(%error, "ask for the vote"),
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}
