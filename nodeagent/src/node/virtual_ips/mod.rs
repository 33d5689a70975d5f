//! Lets this node take part in electing the owner of each virtual IP (VIP; `MovingAddresses` in the API). A node
//! daemon, which outlives the agent, runs the election. Its input is the *plan*, a file that the agent writes. See
//! `docs/design/gateway.md` for the design.
//!
//! | file | what it does |
//! |---|---|
//! | `plan.rs` | the file with the VIPs that this node could serve |
//! | `process.rs` | the main function of the daemon |
//! | `api_check.rs` | checks whether this machine has a ready API server |

mod api_check;
mod plan;
pub mod process;

use std::fs;
use std::io;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use minipod_proto::v1::daemon_failure::Daemon;
use minipod_proto::v1::{DaemonFailure, MovingAddresses, NodeMovingAddresses};
use tokio::sync::Notify;

use super::control_socket;
use super::daemon::{self, NodeDaemon};
use super::lock;
use super::services::NodeServices;
use crate::net::virtual_ip::Links;
use crate::paths::Paths;

/// How often the agent updates the plan. A terminating pod keeps serving for another 2 s.
const CHECK_EVERY: Duration = Duration::from_millis(500);
/// The daemon's lock file, in its directory.
const LOCK: &str = "lock";
/// The Unix socket on which the daemon shows that it is alive, by closing each connection.
const CONTROL: &str = "control";

/// Manages this node's virtual IPs.
///
/// Has no `Debug`, because the list contains a secret key.
pub struct NodeVirtualIps {
    node: String,
    paths: Paths,
    services: Arc<NodeServices>,
    /// `None` until an API server has sent the VIP list. Until then, the daemon keeps using its existing plan.
    list: Mutex<Option<MovingAddresses>>,
    node_daemon: Mutex<NodeDaemon>,
    failure: Mutex<Option<DaemonFailure>>,
    has_withdrawn: AtomicBool,
    changed: Notify,
}

impl NodeVirtualIps {
    /// Has no side effects.
    #[must_use]
    pub fn new(node: String, paths: Paths, services: Arc<NodeServices>) -> Self {
        let node_daemon = Mutex::new(NodeDaemon::new(lock_file(&paths)));
        Self {
            node,
            paths,
            services,
            list: Mutex::default(),
            node_daemon,
            failure: Mutex::default(),
            has_withdrawn: AtomicBool::new(false),
            changed: Notify::new(),
        }
    }

    /// Stores the VIP list from an API server. An empty list makes the node release all VIPs.
    pub fn update(&self, list: MovingAddresses) {
        *lock(&self.list) = Some(list);
        self.changed.notify_one();
    }

    /// Releases all VIPs permanently, because the machine is shutting down.
    pub fn withdraw(&self) {
        self.has_withdrawn.store(true, Ordering::Relaxed);
        self.update(MovingAddresses::default());
    }

    /// Keeps the plan up to date, and the daemon running. `is_connected` says whether the agent is connected to an API
    /// server. After each round, calls `report` with the node's state. Never returns.
    pub async fn run(self: &Arc<Self>, is_connected: impl Fn() -> bool, report: impl Fn(Option<NodeMovingAddresses>)) {
        loop {
            let this = Arc::clone(self);
            let is_connected = is_connected();

            // An error means that the agent is shutting down.
            let status = tokio::task::spawn_blocking(move || this.reconcile(is_connected)).await.unwrap_or_default();
            let is_needed = status.is_some();
            *lock(&self.failure) = status.as_ref().and_then(|status| self.start_failure(status));
            report(status);

            // Both arms are cancel safe: `Notify` stores a permit.
            tokio::select! {
                () = self.changed.notified() => {}
                () = tokio::time::sleep(CHECK_EVERY), if is_needed => {}
            }
        }
    }

    /// Why the daemon does not run, although the node needs it.
    pub(super) fn failure(&self) -> Option<DaemonFailure> {
        lock(&self.failure).clone()
    }

    fn start_failure(&self, status: &NodeMovingAddresses) -> Option<DaemonFailure> {
        let has_failed = !status.problem.is_empty() && daemon::running(&lock_file(&self.paths)).is_none();
        has_failed.then(|| daemon::start_failure(Daemon::VirtualIp, &status.problem))
    }

    fn reconcile(&self, is_connected: bool) -> Option<NodeMovingAddresses> {
        let dir = self.paths.virtual_ips();
        let known = lock(&self.list).clone();
        let list = known.clone().or_else(|| plan::read(&dir))?;
        if plan::all(&list).next().is_none() || self.has_withdrawn.load(Ordering::Relaxed) {
            lock(&self.node_daemon).collect_exit_codes();
            // The daemon releases its VIPs and exits when its files are removed.
            let error = fs::remove_dir_all(&dir).err().filter(|error| error.kind() != io::ErrorKind::NotFound)?;
            let problem = format!("remove {}: {error}", dir.display());
            return Some(NodeMovingAddresses { problem, ..NodeMovingAddresses::default() });
        }

        let written = known.map_or(Ok(()), |mut plan| {
            let unserved =
                plan.of_services.extract_if(.., |key, address| !self.services.serves(key, address, &self.node));
            plan.unserved = unserved.map(|(_, address)| address).collect();
            plan::write(&dir, &plan, is_connected)
        });
        let problem = written.and_then(|()| self.ensure()).err().map(|error| error.to_string()).unwrap_or_default();
        let links = Links::read().unwrap_or_default();
        let texts = |addresses: &mut dyn Iterator<Item = Ipv4Addr>| addresses.map(|it| it.to_string()).collect();
        let outside = texts(&mut plan::all(&list).filter(|address| !links.reaches(*address)));
        Some(NodeMovingAddresses { held: texts(&mut links.held()), outside, problem })
    }

    fn ensure(&self) -> io::Result<()> {
        let mut node_daemon = lock(&self.node_daemon);
        if node_daemon.runs_with(&self.node)? {
            return Ok(());
        }
        let mut command = NodeDaemon::command(process::FLAG);
        command.arg(self.paths.virtual_ips()).arg(&self.node).arg(super::gateway::lock_file(&self.paths));
        let started = node_daemon.start(command, &self.node);
        started.map_err(|error| io::Error::new(error.kind(), format!("start the process for addresses: {error}")))
    }
}

/// Kills the daemon if it is running. Its VIPs expire within a few seconds.
///
/// # Errors
/// When it does not exit.
pub fn kill(paths: &Paths) -> io::Result<()> {
    daemon::stop(&lock_file(paths))
}

/// The lock file that the daemon holds while it is running.
pub(super) fn lock_file(paths: &Paths) -> PathBuf {
    paths.virtual_ips().join(LOCK)
}

/// Waits until the thread that runs the election has responded. This call blocks.
pub(super) fn ping(paths: &Paths, timeout: Duration) -> io::Result<()> {
    control_socket::query(&paths.virtual_ips().join(CONTROL), &[], timeout).map(drop)
}
