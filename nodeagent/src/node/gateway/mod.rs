//! Runs the gateway, the node's ingress proxy, while the cluster has routes. See `docs/design/gateway.md` for the
//! design.
//!
//! | file | what it does |
//! |---|---|
//! | `access_log.rs` | writes the access log |
//! | `files.rs` | the gateway's state directory |
//! | `table.rs` | stores the routing table that the API servers send |
//! | `ports.rs` | decides on which host ports the gateway listens |
//! | `launch.rs` | starts the gateway with its own address and cgroup, and cleans them up |
//! | `process.rs` | the main function of the gateway process |

pub mod access_log;
mod files;
mod launch;
mod ports;
pub mod process;
mod table;

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use minipod_proto::v1::{self, GatewayChanges};
use minipod_routing::control::GatewayQuery;
use minipod_routing::traffic::FailureStreak;
use tokio::sync::{Notify, watch};

pub(super) use self::launch::ports_of;
pub use self::launch::{Launcher, cgroup};
use self::table::Table;
use super::control_socket;
use super::daemon;
use super::lock;
use super::network::NodeNetwork;
use crate::kubelet_dirs::KubeletDirs;
use crate::net::{Network, PortMapping};
use crate::paths::Paths;

/// How often the agent checks that the gateway is running, and whether a port has become free.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// Timeout for each read of the gateway's response to a query.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// How many characters of the gateway's error message the node's status shows.
const PROBLEM_CHARS: usize = 200;

/// The gateway of this node.
pub struct NodeGateway {
    network: Arc<NodeNetwork>,
    paths: Paths,
    table: Mutex<Table>,
    launcher: Mutex<Launcher>,
    /// A copy from the launcher, which stays locked while it waits for the gateway.
    failures: Mutex<Vec<v1::DaemonFailure>>,
    changed: Notify,
    /// The version of the table that [`NodeGateway::run`] has last applied.
    applied: watch::Sender<u64>,
    /// Notified when the settings may have enabled the access log.
    wants_log: Notify,
}

impl NodeGateway {
    /// Loads the routing table that a previous agent saved, without applying it.
    #[must_use]
    pub fn load(network: Arc<NodeNetwork>, paths: &Paths, launcher: Launcher) -> Self {
        let table = Mutex::new(Table::load(&paths.gateway()));
        let paths = paths.clone();
        let launcher = Mutex::new(launcher);
        Self {
            network,
            paths,
            table,
            launcher,
            failures: Mutex::default(),
            changed: Notify::new(),
            applied: watch::Sender::new(0),
            wants_log: Notify::new(),
        }
    }

    /// Why the gateway does not run, or lacks ports.
    pub(super) fn failures(&self) -> Vec<v1::DaemonFailure> {
        lock(&self.failures).clone()
    }

    /// Records changes from the API server. [`NodeGateway::run`] applies them.
    pub fn update(&self, message: GatewayChanges) {
        if lock(&self.table).update(message) {
            self.changed.notify_one();
            self.wants_log.notify_one();
        }
    }

    /// The message with the whole table; `None` if that is empty.
    #[must_use]
    pub fn whole_table(&self) -> Option<GatewayChanges> {
        let table = lock(&self.table);
        (!table.is_empty()).then(|| table.whole())
    }

    /// Applies each change to the gateway, and restarts it if it has exited. Calls `report` with its state after each
    /// pass. Never returns.
    pub async fn run(self: &Arc<Self>, report: impl Fn(Option<v1::NodeGateway>)) {
        loop {
            let version = lock(&self.table).version();
            let status = self.apply().await;
            self.applied.send_replace(version);

            let is_needed = status.is_some();
            report(status);
            // Both arms are cancel safe: `Notify` stores a permit.
            tokio::select! {
                () = self.changed.notified() => {}
                () = tokio::time::sleep(CHECK_EVERY), if is_needed => {}
            }
        }
    }

    /// Waits until the gateway routes by the current table, or does not respond.
    pub async fn until_loaded(&self) {
        let version = lock(&self.table).version();
        // This cannot fail, because `self` owns the sender.
        let _ = self.applied.subscribe().wait_for(|applied| *applied >= version).await;

        if has_control_socket(&self.paths) {
            let paths = self.paths.clone();
            // An error means that the agent is shutting down.
            let _ = tokio::task::spawn_blocking(move || query_text(&paths, &GatewayQuery::AwaitTable)).await;
        }
    }

    /// Moves the gateway's new log lines into the access log, while that is enabled. Never returns.
    pub async fn keep_access_log(&self, paths: &Paths, dirs: &KubeletDirs) {
        let mut has_failed = false;
        loop {
            while lock(&self.table).has_access_log() {
                let paths = paths.clone();
                let dir = access_log::directory(dirs);
                let copy = move || {
                    // The node's status already reports why the gateway does not respond.
                    let lines = send_query(&paths, &serde_json::to_vec(&GatewayQuery::LogLines)?).unwrap_or_default();
                    access_log::append(&dir, &lines, access_log::FILE_BYTES).map(|()| !lines.is_empty())
                };

                match tokio::task::spawn_blocking(copy).await {
                    Ok(Err(error)) if !std::mem::replace(&mut has_failed, true) => {
                        tracing::warn!(%error, "the gateway's access log loses lines");
                    }
                    Ok(Ok(true)) => has_failed = false,
                    _ => {}
                }
                tokio::time::sleep(CHECK_EVERY).await;
            }
            self.wants_log.notified().await;
        }
    }

    /// Applies the current routing table. Returns the gateway's state; `None` if the node needs no gateway.
    pub async fn apply(self: &Arc<Self>) -> Option<v1::NodeGateway> {
        let is_needed = !lock(&self.table).is_empty();
        // This fails while the node changes its pod CIDR. The gateway must then release its address.
        let network = if is_needed { Some(self.network.for_new_pod().await) } else { None };
        let this = Arc::clone(self);
        let follow = move || {
            let mut launcher = lock(&this.launcher);
            let outcome = match network {
                Some(Ok(network)) => launcher.run(&network, &this.table).map(|status| this.with_own_problem(status)),
                Some(Err(problem)) => launcher.stop(this.network.now().as_deref(), &this.table).and(Err(problem)),
                None => {
                    lock(&this.failures).clear();
                    return launcher.remove(this.network.now().as_deref()).err().map(not_running);
                }
            };
            *lock(&this.failures) = launcher.failures();
            Some(outcome.unwrap_or_else(not_running))
        };

        // An error means that the agent is shutting down.
        tokio::task::spawn_blocking(follow).await.unwrap_or_default()
    }

    /// Adds the error that the gateway reports, because its process has no log. This call blocks.
    fn with_own_problem(&self, mut status: v1::NodeGateway) -> v1::NodeGateway {
        let response = query_text(&self.paths, &GatewayQuery::Problem);
        let cause: String = response.chars().filter(|letter| !letter.is_control()).take(PROBLEM_CHARS).collect();
        if !cause.is_empty() {
            let separator = if status.problem.is_empty() { "" } else { "; " };
            status.problem += &format!("{separator}routes do not follow changes: read the new table: {cause}");
        }
        status
    }
}

fn not_running(problem: String) -> v1::NodeGateway {
    v1::NodeGateway { problem, ..v1::NodeGateway::default() }
}

/// Kills the gateway if it runs.
///
/// # Errors
/// When it does not exit.
pub fn kill(paths: &Paths) -> io::Result<()> {
    daemon::stop(&lock_file(paths))
}

/// The lock file that the gateway holds while it is running.
pub(super) fn lock_file(paths: &Paths) -> std::path::PathBuf {
    paths.gateway().join(files::LOCK)
}

/// Checks that a new `hostPort` does not conflict with WireGuard or the gateway, even while the gateway restarts.
///
/// # Errors
/// A message with the port, and how to free it.
pub fn check_host_port(paths: &Paths, network: &Network, mapping: &PortMapping) -> Result<(), String> {
    let port = mapping.host_port;
    if network.takes_wireguard_port(mapping) {
        return Err(format!(
            "hostPort {port}: WireGuard has this UDP port: use another one, or change the agent's --wireguard-port"
        ));
    }

    let is_held = daemon::last_holder(&lock_file(paths)).is_some_and(|gateway| ports_of(&gateway).contains(&port));
    if is_held && mapping.is_public_tcp() && !network.forwards_tcp(port) {
        return Err(format!(
            "hostPort {port}: the gateway has this port: use an Ingress, or keep the gateway off this node with its \
             setting node-label"
        ));
    }

    Ok(())
}

/// Sends the gateway a [`GatewayQuery`], which is given as JSON. This call blocks.
///
/// # Errors
/// When no gateway runs, or it does not respond.
pub fn send_query(paths: &Paths, request: &[u8]) -> io::Result<Vec<u8>> {
    control_socket::query(&paths.gateway().join(files::CONTROL), &[request, b"\n"].concat(), RESPONSE_TIMEOUT)
}

/// Waits until all threads of the gateway have responded. This call blocks.
pub(super) fn ping(paths: &Paths, timeout: Duration) -> io::Result<()> {
    let request = serde_json::to_string(&GatewayQuery::Ping)? + "\n";
    control_socket::query(&paths.gateway().join(files::CONTROL), request.as_bytes(), timeout).map(drop)
}

/// Whether a gateway may be running.
#[must_use]
pub fn has_control_socket(paths: &Paths) -> bool {
    paths.gateway().join(files::CONTROL).exists()
}

/// The rules whose latest requests have failed; empty if the gateway does not respond. This call blocks.
#[must_use]
pub fn failure_streaks(paths: &Paths) -> Vec<FailureStreak> {
    serde_json::from_str(&query_text(paths, &GatewayQuery::FailureStreaks)).unwrap_or_default()
}

/// The gateway's metrics in Prometheus format; empty if it does not respond. This call blocks.
#[must_use]
pub fn metrics(paths: &Paths) -> String {
    query_text(paths, &GatewayQuery::Metrics)
}

/// Empty if the gateway does not respond.
fn query_text(paths: &Paths, request: &GatewayQuery) -> String {
    let request = serde_json::to_vec(request).unwrap_or_default();
    send_query(paths, &request).ok().and_then(|response| String::from_utf8(response).ok()).unwrap_or_default()
}
