//! Checks that the node daemons respond, and kills one that hangs. The task that manages the daemon then starts a new
//! one, as after a crash. See `docs/design/node.md` for the design.
//!
//! | file | what it does |
//! |---|---|
//! | `check.rs` | checks a daemon once |
//! | `liveness.rs` | decides when to replace a daemon, and when to report it |

mod check;
mod liveness;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use minipod_proto::event_sources::DAEMON_REPLACED;
use minipod_proto::v1::daemon_failure::{Daemon, Reason};
use minipod_proto::v1::{DaemonFailure, EventReport};

use self::liveness::{Action, Check, Liveness};
use super::daemon::{self, DaemonProcess};
use super::gateway::{self, NodeGateway};
use super::local::LocalNode;
use super::network::NodeNetwork;
use super::virtual_ips::{self, NodeVirtualIps};
use crate::net::DNS_PORT;
use crate::paths::Paths;

/// The delay before each round of checks.
const CHECK_EVERY: Duration = Duration::from_secs(5);

/// How to find and check one daemon.
#[derive(Clone, Copy)]
struct Target {
    daemon: Daemon,
    process_name: &'static str,
    lock_file: fn(&Paths) -> PathBuf,
    ping: fn(&Watchdog, Duration) -> io::Result<()>,
}

const TARGETS: [Target; 3] = [
    Target { daemon: Daemon::Dns, process_name: "minipod-dns", lock_file: Paths::dns_lock, ping: Watchdog::ping_dns },
    Target {
        daemon: Daemon::Gateway,
        process_name: "minipod-gateway",
        lock_file: gateway::lock_file,
        ping: |watchdog, timeout| gateway::ping(&watchdog.paths, timeout),
    },
    Target {
        daemon: Daemon::VirtualIp,
        process_name: "minipod-address",
        lock_file: virtual_ips::lock_file,
        ping: |watchdog, timeout| virtual_ips::ping(&watchdog.paths, timeout),
    },
];

/// Monitors the daemons of this node.
pub struct Watchdog {
    /// The agent's directories.
    pub paths: Paths,
    /// Receives the events.
    pub node: Arc<LocalNode>,
    /// Has the DNS server's address, and replaces `wireguard-go` itself.
    pub network: Arc<NodeNetwork>,
    /// Knows why the gateway does not run, or lacks ports.
    pub gateway: Arc<NodeGateway>,
    /// Knows why the daemon for virtual IPs does not run.
    pub virtual_ips: Arc<NodeVirtualIps>,
}

impl Watchdog {
    /// Calls `report` with all failures after each round. `saved` has those of the previous agent. Never returns.
    pub async fn run(self: Arc<Self>, saved: &[DaemonFailure], report: impl Fn(Vec<DaemonFailure>)) {
        let mut histories = TARGETS.map(|target| Liveness::new(was_unresponsive(saved, target.daemon)));
        let mut wireguard_replacements = 0;
        loop {
            tokio::time::sleep(CHECK_EVERY).await;

            let mut failures = Vec::new();
            for (target, liveness) in TARGETS.into_iter().zip(&mut histories) {
                self.check(target, liveness).await;
                if liveness.is_unresponsive() {
                    failures.push(daemon::failure(target.daemon, Reason::Unresponsive));
                }
            }
            failures.extend(self.virtual_ips.failure());
            failures.extend(self.gateway.failures());
            report(failures);

            let replacements = self.network.wireguard_replacements();
            if replacements > wireguard_replacements {
                self.report_replacement("wireguard-go");
            }
            wireguard_replacements = replacements;
        }
    }

    async fn check(self: &Arc<Self>, target: Target, liveness: &mut Liveness) {
        let Some(process) = DaemonProcess::find(&(target.lock_file)(&self.paths)) else {
            liveness.record(Check::NotRunning);
            return;
        };

        let watchdog = Arc::clone(self);
        let pid = process.pid;
        let checked = tokio::task::spawn_blocking(move || check::run(pid, |timeout| (target.ping)(&watchdog, timeout)));
        // An error means that the agent is shutting down.
        if liveness.record(checked.await.unwrap_or(Check::Inconclusive)) == Action::Replace {
            process.kill();
            self.report_replacement(target.process_name);
        }
    }

    fn ping_dns(&self, timeout: Duration) -> io::Result<()> {
        let network = self.network.now().ok_or(io::ErrorKind::NetworkDown)?;
        let (pod_cidr, _) = network.ranges();
        minipod_nodeagent_dns::probe((pod_cidr.gateway(), DNS_PORT).into(), timeout)
    }

    fn report_replacement(&self, process_name: &str) {
        tracing::warn!(process_name, "replacing a daemon that does not respond");
        self.node.report_event(EventReport {
            r#type: "Warning".to_owned(),
            reason: DAEMON_REPLACED.to_owned(),
            message: format!("{process_name} did not respond, so the agent is replacing it"),
            ..EventReport::default()
        });
    }
}

fn was_unresponsive(saved: &[DaemonFailure], daemon: Daemon) -> bool {
    saved.iter().any(|failure| failure.daemon() == daemon && failure.reason() == Reason::Unresponsive)
}
