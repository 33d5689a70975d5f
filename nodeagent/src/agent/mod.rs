//! Assembles the node agent, minipod's equivalent of the kubelet, from its components.
//!
//! The *session* is the agent's long-lived gRPC stream to an API server. Each pod has a *worker*, a task that runs
//! *steps* such as starting a container, and a *supervisor* (shim), the parent process of its containers. A *lease* is
//! a pod's time-limited permission to run, and the *outbox* queues reports for the API server.

mod alone;
mod devices;
pub mod disks;
mod recording;
mod routing;
mod scrub;
mod server_names;
mod session;
mod shutdown;
mod sleep;
mod stopped_services;
mod tokens;

use std::net::Ipv4Addr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use minipod_podshim::program::Program;
use minipod_proto::features::{INIT_CONTAINER_RESIZE, NETWORK_BOUNDARY, POD_LEVEL_RESIZE, RETAINED_LOGS};
use minipod_scrub::Scrubber;
use tokio::sync::watch;

use crate::api::cluster::Membership;
use crate::api::dialer::Dialer;
use crate::api::image_blobs::BlobClient;
use crate::api::outbox::Outbox;
use crate::api::routes::KnownRoutes;
use crate::api::servers::KnownServers;
use crate::api::session::Sessions;
use crate::api::sources::Sources;
use crate::api::start_ids::StartIds;
use crate::api::tokens::Tokens;
use crate::apparmor;
use crate::config::Config;
use crate::devices::DeviceManager;
use crate::freezer::Freezer;
use crate::housekeeping::{Housekeeper, HousekeepingSettings};
use crate::image::cluster::ClusterImageStore;
use crate::image::pull::Puller;
use crate::image::{ImageError, ImageStore, StoreOptions};
use crate::kubelet_dirs::KubeletDirs;
use crate::logs::retained::RetainedLogs;
use crate::manifest::Uid;
use crate::migrate::{self, NewerFormatError};
use crate::net::{Cidr, NetConfig, PolicyRules, ServiceRules};
use crate::node::allocatable::{PodLimits, protect_daemons};
use crate::node::dns::DnsProcess;
use crate::node::encryption::LocalPeer;
use crate::node::gateway::{Launcher, NodeGateway};
use crate::node::local::{LocalNode, NodeSettings, StatusInputs};
use crate::node::machine::Machine;
use crate::node::network::NodeNetwork;
use crate::node::policies::NodePolicies;
use crate::node::problems::Subsystem;
use crate::node::requirements;
use crate::node::services::NodeServices;
use crate::node::sleep::NodeSleep;
use crate::node::virtual_ips::NodeVirtualIps;
use crate::node::watchdog::Watchdog;
use crate::pages::KubeletPages;
use crate::paths::Paths;
use crate::pod::execute::make_mount_points;
use crate::pod::host::{PodHost, PodSettings};
use crate::pod::images::Images;
use crate::pod::pods::Pods;
use crate::pod::recover::{adopt_pods, saved_pods};
use crate::pod::shim::Supervisors;
use crate::pod::state::PodStates;
use crate::pod::step_permits::StepPermits;
use crate::pod::volume_hooks::AgentVolumeHooks;
use crate::pod::worker::WorkerSpawner;
use crate::previous_release;
use crate::seccomp::Profiles;
use crate::security::Security;
use crate::security::users::{UserRanges, UsersError};
use crate::streams::{StreamLimits, Streams};
use crate::volume_data::ClaimData;
use crate::warnings::WarningMonitor;
use minipod_fs::{FileError, file_error};

/// The reason why the agent cannot start.
#[derive(Debug, thiserror::Error)]
pub enum AgentError {
    /// A flag has an invalid value, or the podshim or pause binary is missing.
    #[error("{0}")]
    Settings(String),
    /// The agent cannot create a directory or its lock file.
    #[error(transparent)]
    Directory(#[from] FileError),
    /// The data directory has a format that the agent does not know.
    #[error(transparent)]
    Format(#[from] NewerFormatError),
    /// The agent cannot open the list of the pods' user ids.
    #[error("open the book of pods' user ids")]
    Users(#[from] UsersError),
    /// The agent cannot open the image store.
    #[error("open the image store")]
    Images(#[from] ImageError),
    /// The path of `--run-dir` is too long for the sockets below it.
    #[error("run directory {0} is too long for the sockets in it: at most {1} bytes")]
    RunDir(String, usize),
    /// Another agent uses the same run directory.
    #[error("run directory {} is in use by another agent", .0.display())]
    InUse(PathBuf),
}

/// All components of the agent. They do not depend on this type: each is handed only the components that it needs.
pub struct Agent {
    /// The built-in reverse proxy that serves Ingresses.
    pub gateway: Arc<NodeGateway>,
    /// Manages the virtual IPs that this node may own.
    addresses: Arc<NodeVirtualIps>,
    /// Detects problems that are only visible on this node.
    pub warnings: Arc<WarningMonitor>,
    /// The node's pods.
    pods: Arc<Pods>,
    /// The components that pod workers use.
    pub host: Arc<PodHost>,
    /// Serves user requests, such as `logs`, `exec` and `port-forward`.
    streams: Arc<Streams>,
    /// Maintains a session with an API server.
    sessions: Sessions,
    /// Locked while the servers are applied, so that an older list cannot replace a newer one.
    latest_servers: server_names::LatestServers,
    /// The random ids of the current and previous agent starts.
    starts: StartIds,
    housekeeping: HousekeepingSettings,
    /// Whether there is a session with an API server.
    is_connected: AtomicBool,
    /// Notified when a session has ended or failed to open.
    session_lost: tokio::sync::Notify,
    /// Locked while a message from an API server or the boot record is applied.
    applying: tokio::sync::Mutex<()>,
    recorder: recording::Recorder,
    /// The revision of the Service endpoints that the API server has last asked this node to confirm.
    routing_revision: watch::Sender<Option<i64>>,
}

/// Maximum length of the run directory's path. The path of a unix socket has at most 107 bytes (sun_path without the
/// trailing NUL), and the supervisors' sockets are `<run-dir>/pods/<uid>/shim.sock`. A uid has 36 bytes.
const MAX_RUN_DIR_BYTES: usize = 107 - "/pods/".len() - 36 - "/shim.sock".len();

/// How often to recheck a machine that does not meet the requirements for running containers.
const CHECK_MACHINE_EVERY: Duration = Duration::from_secs(10);

impl Agent {
    /// Creates the agent's directories, locks the run directory, migrates the data directory, reads the machine's
    /// properties, and builds all components. Starts no task.
    ///
    /// # Errors
    /// See [`AgentError`].
    pub fn new(config: &Config, dialer: Dialer) -> Result<Self, AgentError> {
        check_run_dir(config)?;
        let paths = Paths::new(&config.run_dir, &config.data_dir);
        // On a failed disk the agent still starts, to report that and to let the data be read.
        minipod_fs::ignore_disk_failure(create_dirs(&paths))?;
        let lock = lock_dir(&config.run_dir)?;
        migrate::run(&paths)?;

        let scrubber = Scrubber::load(Some(paths.scrub_results()));
        let kubelet_dirs = open_kubelet_dirs(config, &paths);

        let supervisors = supervisors(config)?;
        let users = UserRanges::open(paths.users(), config.pod_user_ids)?;
        let housekeeping = housekeeping_settings(config).map_err(AgentError::Settings)?;

        let machine = Machine::read(&config.data_dir, config.configured_allocatable());
        let name = config.node_name(&machine.hostname);
        let store = ImageStore::open_on_node(&config.data_dir, StoreOptions::default(), &name, scrubber.clone())?;
        let puller = Puller::new(store.clone(), config.registries().map_err(AgentError::Settings)?);
        let settings = node_settings(config);
        let known = KnownServers::load(paths.api_servers());

        let network = Arc::new(NodeNetwork::new(net_config(config, &settings, &known), paths.pod_cidr()));
        let mut rules = ServiceRules::new(&config.bridge, &name);
        // Until an API server has sent the node's labels, those from the flags may keep it from publishing Services.
        rules.set_labels(&config.node_labels().into_iter().collect());
        let dns = DnsProcess::new(paths.clone(), config.resolv_conf.clone());
        let freezer = recover_claims(&paths, config);
        let sleep = Arc::new(NodeSleep::new(&config.bridge, freezer.clone()));
        let services = Arc::new(NodeServices::load(network.clone(), paths.network_rules(), rules, dns, sleep.clone()));

        let policy_rules = PolicyRules::new(&config.bridge);
        let policies = Arc::new(NodePolicies::load(network.clone(), &paths, policy_rules, saved_pods(&paths)));
        sleep.set_groups(policies.named_groups());
        let launcher = Launcher::new(&paths, config.cgroup_root.clone(), policies.clone());
        let gateway = Arc::new(NodeGateway::load(network.clone(), &paths, launcher));
        let addresses = Arc::new(NodeVirtualIps::new(name.clone(), paths.clone(), services.clone()));

        let cluster = Arc::new(Membership::load(paths.cluster()));
        let outbox = Arc::<Outbox>::default();
        let inputs = StatusInputs {
            network: network.clone(),
            cluster: cluster.clone(),
            images: store.clone(),
            outbox: outbox.clone(),
        };
        let node = Arc::new(LocalNode::new(name, machine, settings, inputs));

        let tokens = Arc::new(Tokens::new(config.max_token_age_ms));
        let images = open_images(store, puller, &paths, &node, &tokens, &dialer, &housekeeping)?;
        let states: Arc<PodStates> = images.pods.clone();
        let start_inputs = images.start_inputs.clone();

        let sources = Arc::new(Sources::load(paths.sources()));
        let hooks = Arc::new(AgentVolumeHooks { states: states.clone(), outbox: outbox.clone() });
        let mounter = crate::volumes::external::mounter(&node, &paths, kubelet_dirs.clone(), &tokens, hooks)?;

        let host = Arc::new(PodHost {
            freezer,
            sleep,
            settings: pod_settings(config),
            limits: PodLimits::new(config.limit_settings()),
            devices: DeviceManager::load(devices::settings(config), &paths, kubelet_dirs.clone()),
            retained_logs: RetainedLogs::new(paths.retained_logs(), config.log_retention_limits()),
            kubelet_dirs,
            paths: paths.clone(),
            node,
            network,
            services,
            policies,
            sources,
            tokens,
            mounter,
            refreshing: Mutex::default(),
            outbox,
            images,
            security: Arc::new(security(config, users)),
            supervisors,
            steps: StepPermits::default(),
            leases: Arc::default(),
            states,
            start_inputs,
            fills: Default::default(),
            metrics: Arc::default(),
            scrubber,
            lock,
        });

        let pods =
            Arc::new_cyclic(|pods| Pods::new(Box::new(WorkerSpawner { host: host.clone(), pods: pods.clone() })));
        let streams = streams(config, &host, &dialer, &cluster);
        let sessions = sessions(config, &host, known, dialer, cluster);
        let warnings =
            WarningMonitor::load(host.clone(), config.kubeconfig_path(), housekeeping.eviction.thresholds.clone());

        Ok(Self {
            gateway,
            warnings: Arc::new(warnings),
            addresses,
            pods,
            host,
            streams,
            sessions,
            latest_servers: tokio::sync::Mutex::default(),
            starts: StartIds::begin(&paths.starts()),
            housekeeping,
            is_connected: AtomicBool::new(false),
            session_lost: tokio::sync::Notify::new(),
            applying: tokio::sync::Mutex::default(),
            recorder: recording::Recorder::new(&paths),
            routing_revision: watch::Sender::new(None),
        })
    }

    /// Creates the task that protects the node when memory, disk or process ids run short. This measures the node, so
    /// call it before [`Self::adopt_pods`].
    #[must_use]
    pub fn housekeeper(&self) -> Housekeeper {
        Housekeeper::new(self.housekeeping.clone(), self.pods.clone(), self.host.clone())
    }

    /// Checks that the machine meets the requirements for running containers, and caps the pods' total resources. A
    /// node that misses a requirement is not ready.
    pub fn prepare_machine(&self, config: &Config) {
        let problems = &self.host.network.problems;
        let release = &self.host.node.machine.info.kernel_version;
        problems.record(Subsystem::Kernel, requirements::check_kernel(release, &config.data_dir));
        let cgroups = requirements::check_cgroups(&config.cgroup_root);
        if cgroups.is_ok() {
            self.enforce_allocatable();
        }
        problems.record(Subsystem::Cgroups, cgroups);
    }

    /// Repeats [`Self::prepare_machine`] while a requirement is unmet. Never returns.
    pub async fn retry_machine_preparation(&self, config: &Config) {
        while [Subsystem::Kernel, Subsystem::Cgroups].into_iter().any(|part| self.host.network.problems.fails(part)) {
            tokio::time::sleep(CHECK_MACHINE_EVERY).await;
            self.prepare_machine(config);
        }
        std::future::pending::<()>().await;
    }

    /// Caps the pods' total resources at the node's allocatable resources, or removes that limit, depending on the
    /// flags. If this fails, the agent only logs a warning, because a node without the limit is better than no node.
    fn enforce_allocatable(&self) {
        protect_daemons();
        if let Err(error) = self.host.limits.set_up(&self.host.node.machine) {
            tracing::warn!(error = crate::report::chain(&error), "enforce the node's allocatable on its pods");
        }
    }

    /// Opens the kubelet API port, if the flags enable it.
    ///
    /// # Errors
    /// When the address or the certificate cannot be used.
    pub async fn open_kubelet_port(&self, config: &Config) -> Result<(), String> {
        crate::kubelet_port::open(&config.kubelet_port, &self.host, self.streams.pages.clone()).await
    }

    /// Starts a worker for every pod that is found on the node. Returns the number of these pods.
    pub fn adopt_pods(&self) -> usize {
        adopt_pods(&self.host.paths, &self.pods)
    }

    /// Maintains a session with one of the API servers, and renews the pods' service account tokens. Never returns.
    pub async fn run_sessions(&self) {
        tokio::join!(self.sessions.run(self), self.run_token_renewal(), self.follow_server_name());
    }

    /// Returns once this agent supports the level of the node's files, which is normally at once. Until then it only
    /// keeps a session, through which it reports the reason and can be upgraded.
    pub async fn wait_for_supported_level(&self) {
        if let Some(error) = self.sessions.cluster.level.conflict() {
            tracing::error!(%error, "the agent changes nothing and takes no new pods; its pods run on");
            self.sessions.run_until_level_is_supported(self).await;
        }
    }

    /// Writes the gateway's access log. Never returns.
    pub async fn keep_access_log(&self) {
        self.gateway.keep_access_log(&self.host.paths, &self.host.kubelet_dirs).await;
    }

    /// Manages this node's virtual IPs. Never returns.
    pub async fn run_virtual_ips(&self) {
        let is_connected = || self.is_connected.load(Ordering::Relaxed);
        self.addresses
            .run(is_connected, |addresses| self.host.node.update_observations(|node| node.moving_addresses = addresses))
            .await;
    }

    /// Replaces node daemons that hang, and reports those that do not work. Never returns.
    pub async fn run_watchdog(&self) {
        let watchdog = Arc::new(Watchdog {
            paths: self.host.paths.clone(),
            node: Arc::clone(&self.host.node),
            network: Arc::clone(&self.host.network),
            gateway: Arc::clone(&self.gateway),
            virtual_ips: Arc::clone(&self.addresses),
        });
        watchdog.run(&self.warnings.daemon_failures(), |failures| self.warnings.record_daemon_failures(failures)).await;
    }

    /// Registers CSI drivers, and maintains the mounted volumes. Never returns.
    pub async fn run_volume_manager(&self) {
        let is_deleted = |uid: &str| self.host.states.has_snapshot() && !self.pods.has(&Uid(uid.to_owned()));
        self.host.mounter.run(self.host.kubelet_dirs.until_prepared(), is_deleted).await;
    }

    /// The API servers that the agent has learned of in its sessions, `https://HOST:PORT` each.
    #[must_use]
    pub fn known_servers(&self) -> Vec<String> {
        self.sessions.known.urls()
    }

    /// Keeps a spare (pre-started) supervisor ready, so that the next pod starts faster. Never returns.
    pub async fn maintain_spare(&self) {
        self.host.supervisors.maintain_spare(&self.host.paths.pods_run(), &self.host.steps).await;
    }

    /// Stops admitting steps, and waits up to `time_limit` for the running ones to finish. Thaws pods that were frozen
    /// for being idle. Returns the number of pods that stay on the node.
    pub async fn drain(&self, time_limit: Duration) -> usize {
        let cluster = Arc::clone(&self.sessions.cluster);
        let saving = tokio::task::spawn_blocking(move || cluster.history.save());
        let _ = tokio::join!(tokio::time::timeout(time_limit, saving), self.host.steps.drain(time_limit));

        let sleep = self.host.sleep.clone();
        // An error means that the runtime has shut down. The next agent then thaws the pods.
        let _ = tokio::task::spawn_blocking(move || sleep.end()).await;
        self.pods.count()
    }

    /// Checks that the agent is healthy. The error says what is wrong.
    ///
    /// # Errors
    /// When the agent cannot start pods or cannot report their status.
    pub fn health(&self) -> Result<(), String> {
        if let Some(error) = self.sessions.cluster.level.conflict() {
            return Err(error.to_string());
        }
        if !self.is_connected.load(Ordering::Relaxed) {
            return Err(format!("no session with an API server at {}", self.sessions.servers));
        }
        if self.host.network.now().is_none() {
            return Err("the pod network is not set up".to_owned());
        }
        if let Some(reason) = self.sessions.cluster.not_ready_reason(&self.host.node.name) {
            return Err(reason.message);
        }

        self.host.network.problems.not_ready_reason().map_or(Ok(()), |reason| Err(reason.message))
    }
}

/// Mounts the disks that back PersistentVolumeClaims, and thaws pods that a previous agent process left frozen.
fn recover_claims(paths: &Paths, config: &Config) -> Freezer {
    let freezer = Freezer::new(&config.cgroup_root);
    freezer.thaw_all();
    crate::volumes::disk::mount_all(&paths.claims());
    crate::volumes::quota::watch_all(&paths.claims());
    freezer
}

pub(crate) fn check_run_dir(config: &Config) -> Result<(), AgentError> {
    let run_dir = config.run_dir.to_string_lossy().into_owned();
    if run_dir.len() > MAX_RUN_DIR_BYTES {
        return Err(AgentError::RunDir(run_dir, MAX_RUN_DIR_BYTES));
    }

    Ok(())
}

fn open_images(
    store: Arc<ImageStore>,
    puller: Puller,
    paths: &Paths,
    node: &Arc<LocalNode>,
    tokens: &Tokens,
    dialer: &Dialer,
    housekeeping: &HousekeepingSettings,
) -> Result<Arc<Images>, AgentError> {
    Ok(Arc::new(Images {
        session: tokens.sessions(),
        cluster: ClusterImageStore::open(store.clone(), node.name.clone())?,
        blob_client: BlobClient::new(node.name.clone(), dialer.clone()),
        eviction_thresholds: housekeeping.eviction.thresholds.clone(),
        store,
        puller,
        dir: paths.images(),
        claims: paths.claims(),
        pods: Arc::default(),
        node: node.clone(),
        start_inputs: watch::Sender::new(()),
        repairs: Default::default(),
    }))
}

fn streams(config: &Config, host: &Arc<PodHost>, dialer: &Dialer, cluster: &Arc<Membership>) -> Arc<Streams> {
    Arc::new(Streams {
        limits: StreamLimits::default(),
        host: host.clone(),
        pages: Arc::new(KubeletPages::new(host.clone(), config.kubeconfig_path())),
        dialer: dialer.clone(),
        cluster: cluster.clone(),
        volume_data: Arc::new(ClaimData::new(
            host.node.name.clone(),
            host.paths.clone(),
            host.states.clone(),
            host.freezer.clone(),
            host.scrubber.clone(),
        )),
    })
}

fn sessions(
    config: &Config,
    host: &PodHost,
    known: KnownServers,
    dialer: Dialer,
    cluster: Arc<Membership>,
) -> Sessions {
    Sessions {
        servers: config.server.clone(),
        known,
        is_installed: config.run_dir == Path::new(minipod_proto::boot_record::DEFAULT_RUN_DIR),
        tokens: host.tokens.clone(),
        dialer,
        node: host.node.name.clone(),
        boot_id: host.node.machine.info.boot_id.clone(),
        leases: host.leases.clone(),
        outbox: host.outbox.clone(),
        sources: host.sources.clone(),
        routes: KnownRoutes::default(),
        cluster,
    }
}

fn create_dirs(paths: &Paths) -> Result<(), FileError> {
    for path in [paths.pods_run(), paths.pods_data(), paths.claims()] {
        std::fs::create_dir_all(&path).map_err(file_error("create", &path))?;
    }

    // Only root may enter these. Images have private files and setuid programs, and a PVC's directory is
    // world-writable, because its containers can run as any user. `claims` may be a link to another disk.
    for dir in [paths.data(), paths.run(), &paths.claims()] {
        let only_root = std::fs::Permissions::from_mode(0o700);
        std::fs::set_permissions(dir, only_root).map_err(file_error("set the mode of", dir))?;
    }

    if let Err(error) = minipod_installation::close_local_clusters() {
        tracing::warn!(%error, "other users may read the files of local clusters");
    }

    for has_token in [false, true] {
        let mount_points = paths.mount_points(has_token);
        make_mount_points(&mount_points, has_token).map_err(file_error("create", &mount_points))?;
    }

    Ok(())
}

/// A failure is not fatal, because most pods run without these directories.
fn open_kubelet_dirs(config: &Config, paths: &Paths) -> KubeletDirs {
    let dirs = KubeletDirs::choose(config.kubelet_view(), paths);
    match dirs.open(paths) {
        Ok(()) => tracing::info!(path = %dirs.pod_logs().display(), "the place of the pods' logs"),
        Err(error) => tracing::warn!(error = crate::report::chain(&error), "log collectors or plugins will not work"),
    }
    dirs
}

/// Locks the run directory. Two agents with the same run directory would both start every pod.
pub(crate) fn lock_dir(run_dir: &Path) -> Result<std::fs::File, AgentError> {
    let path = run_dir.join("agent.lock");
    let open = std::fs::OpenOptions::new().create(true).truncate(false).write(true).open(&path);
    let file = open.map_err(file_error("create", &path))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(std::fs::TryLockError::WouldBlock) => Err(AgentError::InUse(run_dir.to_owned())),
        Err(std::fs::TryLockError::Error(source)) => Err(file_error("create", &path)(source).into()),
    }
}

fn supervisors(config: &Config) -> Result<Supervisors, AgentError> {
    let podshim = Config::companion_binary(config.podshim.as_ref(), "minipod-podshim").map_err(AgentError::Settings)?;
    let podshim = Program::sealed(&podshim).unwrap_or_else(|error| {
        tracing::warn!(%error, "containers are kept from the supervisor's file only while it runs");
        Program::plain(podshim)
    });
    let pause = Config::companion_binary(config.pause.as_ref(), "minipod-pause").map_err(AgentError::Settings)?;
    Ok(Supervisors::new(podshim, pause, config.cgroup_root.clone()))
}

fn security(config: &Config, users: UserRanges) -> Security {
    let profiles = config.seccomp_profile_root.clone().unwrap_or_else(|| config.data_dir.join("seccomp"));
    Security {
        users: Mutex::new(users),
        seccomp: Profiles::new(profiles),
        seccomp_default: config.seccomp_default,
        apparmor: apparmor::Support::detect(),
        allowed_sysctls: config.allowed_unsafe_sysctls.clone(),
    }
}

fn housekeeping_settings(config: &Config) -> Result<HousekeepingSettings, String> {
    Ok(HousekeepingSettings {
        interval: Duration::from_millis(config.housekeeping_interval_ms),
        eviction: config.eviction_rules()?,
        images: config.image_rules()?,
        data_dir: config.data_dir.clone(),
    })
}

fn pod_settings(config: &Config) -> PodSettings {
    PodSettings {
        max_restart_backoff_ms: config.max_restart_backoff_ms,
        resolv_conf: config.resolv_conf.clone(),
        log_max_bytes: config.container_log_max_bytes,
        log_max_files: config.container_log_max_files,
        open_files: minipod_component_base::open_file_limit::raise_open_files(),
    }
}

fn node_settings(config: &Config) -> NodeSettings {
    let always = [POD_LEVEL_RESIZE, INIT_CONTAINER_RESIZE, NETWORK_BOUNDARY];
    let mut features: Vec<String> =
        always.into_iter().chain(previous_release::DECLARED_FEATURES).map(str::to_owned).collect();
    features.extend(config.allowed_unsafe_sysctls.iter().map(crate::security::sysctls::SysctlPattern::feature));
    features.extend((config.kept_logs_time_ms > 0).then(|| RETAINED_LOGS.to_owned()));

    NodeSettings {
        labels: config.node_labels(),
        taints: config.taints.clone(),
        bridge: config.bridge.clone(),
        features,
        data_dir: config.data_dir.clone(),
        configured_ip: config.node_ip,
        peer: LocalPeer { port: config.wireguard_port, is_behind_nat: config.behind_nat, ..LocalPeer::default() },
        kubelet_port: config.kubelet_port.kubelet_listen.map(|address| address.port()),
        servers: config.server.clone(),
    }
}

/// The configuration of the pod network from the flags. The address ranges are only placeholders: the API server
/// assigns them.
fn net_config(config: &Config, node: &NodeSettings, known: &KnownServers) -> NetConfig {
    NetConfig {
        bridge: config.bridge.clone(),
        pod_cidr: Cidr { base: Ipv4Addr::UNSPECIFIED, prefix: 32 },
        cluster_cidr: None,
        node_ip: node.find_ip().ok(),
        tunnel: config.tunnel,
        tunnel_port: config.tunnel_port,
        data_dir: config.data_dir.clone(),
        mtu: None,
        api: known.forward(),
        wireguard_port: config.wireguard_port,
        path_mtu: config.path_mtu,
        stage: None,
        screens_clients: false,
        paths_changed: Arc::default(),
    }
}
