//! Asks every API server and agent about its machine, and groups the daemons by machine.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::StreamExt;
use minipod_client::{Client, ClientError, Query};
use minipod_proto::Resource;
use minipod_proto::encryption::is_absent;
use minipod_proto::v1::machine_request::{Action, Daemon};
use minipod_proto::v1::switch_report::Phase;
use minipod_proto::v1::{MachineStatus, MachineStatusRequest, Node, StoreMember, StoreStatus};
use minipod_release::Version;
use tokio::time::{Instant, sleep};

use super::ScopeArgs;
use crate::console::print_progress;
use crate::error::CliError;
use crate::members::is_responsive;
use crate::view::text;

/// The most daemons that are called at a time.
pub(super) const MAX_CALLS: usize = 32;
/// How long a daemon may be unreachable because it restarts.
const RESTART_TIMEOUT: Duration = Duration::from_secs(75);
/// How long to wait for a switch that is running. One that is stuck must end in an error.
const SWITCH_TIMEOUT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A machine whose daemons respond.
#[derive(Debug, Clone, Default)]
pub(super) struct Machine {
    /// The name of its node, or else its host name.
    pub name: String,
    /// Its API server first, if it has one.
    pub daemons: Vec<Daemon>,
    /// Whether its API server leads the datastore.
    pub is_leader: bool,
    pub status: MachineStatus,
    /// Whether some of its daemons run another release than the selected one.
    pub needs_restart: bool,
}

/// A daemon that has not reported its machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct MissingDaemon {
    /// Such as `node a`.
    pub name: String,
    pub kind: MissingKind,
    pub reason: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MissingKind {
    /// The cluster has marked the node as unreachable.
    AbsentNode,
    /// The node's agent may only be restarting.
    Node,
    Server,
}

/// What the machines of a cluster report.
#[derive(Debug, Default)]
pub(super) struct Survey {
    /// Sorted by name.
    pub machines: Vec<Machine>,
    pub missing: Vec<MissingDaemon>,
}

impl Machine {
    pub fn has_server(&self) -> bool {
        matches!(self.daemons.first(), Some(Daemon::Server(_)))
    }

    /// The selected release. `None` if `minictl upgrade` cannot manage the machine.
    pub fn current(&self) -> Option<Version> {
        self.status.current.parse().ok()
    }

    pub fn is_switching(&self) -> bool {
        self.status.last_switch.as_ref().is_some_and(|report| {
            matches!(report.phase(), Phase::Checking | Phase::Starting | Phase::Observing | Phase::RollingBack)
        })
    }

    /// Sends a request to the first of the machine's daemons that accepts it. Otherwise returns the first error.
    pub async fn call(&self, client: &Client, action: &Action) -> Result<MachineStatus, CliError> {
        let mut first_error = None;
        for daemon in &self.daemons {
            match client.call_machine(daemon, action.clone()).await {
                Ok(status) => return Ok(status),
                Err(error) => first_error = first_error.or(Some(error)),
            }
        }

        Err(first_error.map_or_else(|| CliError::FailedWithoutHint(format!("{} has no daemon", self.name)), Into::into))
    }
}

impl Survey {
    pub async fn take(client: &Client) -> Result<Survey, CliError> {
        let servers = client.upgrade_servers().await?;
        let store = client.store_status().await?;
        let mut nodes = client.list::<Node>(&Query::all()).await?.items;
        // A Node object without an agent has no machine.
        nodes.retain(Node::has_agent);

        let mut daemons: Vec<(Daemon, MissingKind)> =
            servers.into_iter().map(|address| (Daemon::Server(address), MissingKind::Server)).collect();
        for node in &nodes {
            let kind = if is_absent(node) { MissingKind::AbsentNode } else { MissingKind::Node };
            daemons.push((Daemon::Node(node.name().to_owned()), kind));
        }

        let calls = futures_util::stream::iter(daemons).map(|(daemon, kind)| ask(client, daemon, kind));
        let mut reports = Vec::new();
        let mut missing = Vec::new();
        for response in calls.buffered(MAX_CALLS).collect::<Vec<_>>().await {
            match response {
                Ok(report) => reports.push(report),
                Err(daemon) => missing.push(daemon),
            }
        }

        Ok(Survey::assemble(reports, missing, &store))
    }

    /// Like [`Survey::take`], but first waits for switches that an interrupted command has left running.
    pub async fn take_when_settled(client: &Client, scope: &ScopeArgs) -> Result<Survey, CliError> {
        let started = Instant::now();
        let mut deadline = started + RESTART_TIMEOUT;
        let mut shown = String::new();
        loop {
            let survey = Survey::take(client).await;
            let awaited = match &survey {
                Ok(survey) => survey.awaited(),
                Err(CliError::Client(error)) if is_outage(error) => Some("the API servers".to_owned()),
                Err(_) => None,
            };

            if survey.as_ref().is_ok_and(|survey| survey.machines.iter().any(Machine::is_switching)) {
                deadline = (Instant::now() + RESTART_TIMEOUT).min(started + SWITCH_TIMEOUT);
            }
            let Some(awaited) = awaited else { return survey };
            if scope.dry_run || Instant::now() > deadline {
                return survey;
            }

            if awaited != shown {
                print_progress!("waiting for {}", text::line(&awaited));
                shown = awaited;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// What is likely to change within a minute.
    fn awaited(&self) -> Option<String> {
        if let Some(machine) = self.machines.iter().find(|machine| machine.is_switching()) {
            return Some(format!("the switch on {}", machine.name));
        }

        let restarting =
            self.missing.iter().find(|daemon| matches!(daemon.kind, MissingKind::Node | MissingKind::Server));
        restarting.map(|daemon| daemon.name.clone())
    }

    /// `reports` has the API servers first.
    pub fn assemble(
        reports: Vec<(Daemon, MachineStatus)>,
        mut missing: Vec<MissingDaemon>,
        store: &StoreStatus,
    ) -> Survey {
        let server_count = reports.iter().filter(|(daemon, _)| matches!(daemon, Daemon::Server(_))).count();
        if store.kind == "embedded" {
            // The members are the truth: the list of servers keeps removed ones for a while, and drops stopped ones.
            let stopped: Vec<&StoreMember> = store.members.iter().filter(|member| !is_responsive(member)).collect();
            if server_count + stopped.len() >= store.members.len() {
                missing.retain(|daemon| daemon.kind != MissingKind::Server);
            }
            missing.extend(stopped.into_iter().map(|member| MissingDaemon {
                name: format!("API server {}", member.name),
                kind: MissingKind::Server,
                reason: member.problem.clone(),
            }));
        }

        let mut by_id: BTreeMap<String, Machine> = BTreeMap::new();
        for (daemon, status) in reports {
            let machine = by_id.entry(status.id.clone()).or_default();
            match &daemon {
                Daemon::Node(name) => machine.name.clone_from(name),
                Daemon::Server(address) => {
                    machine.name.clone_from(&status.hostname);
                    machine.is_leader |= leads(address, store);
                }
            }

            machine.needs_restart |= status.unmanaged_reason.is_empty() && status.running != status.current;
            machine.daemons.push(daemon);
            machine.status = status;
        }

        let mut machines: Vec<Machine> = by_id.into_values().collect();
        machines.sort_by(|one, other| one.name.cmp(&other.name));
        Survey { machines, missing }
    }
}

async fn ask(client: &Client, daemon: Daemon, kind: MissingKind) -> Result<(Daemon, MachineStatus), MissingDaemon> {
    let name = match &daemon {
        Daemon::Node(node) => format!("node {node}"),
        Daemon::Server(address) => format!("API server {address}"),
    };

    match client.call_machine(&daemon, Action::Status(MachineStatusRequest {})).await {
        Ok(status) => Ok((daemon, status)),
        Err(ClientError::Refused { .. }) if kind == MissingKind::AbsentNode => {
            Err(MissingDaemon { name, kind, reason: "it is out of contact".to_owned() })
        }
        Err(ClientError::Refused { message, .. }) => Err(MissingDaemon { name, kind, reason: message }),
        Err(error) => Err(MissingDaemon { name, kind, reason: error.to_string() }),
    }
}

/// Whether the API server at `address` runs on the machine of the datastore's leader.
fn leads(address: &str, store: &StoreStatus) -> bool {
    let host = host_of(address);
    store.members.iter().any(|member| {
        member.status.as_ref().is_some_and(|status| {
            let has_host = status.machine_addresses.iter().any(|own| own == host)
                || member.peer_urls.iter().any(|url| host_of(url) == host);
            status.leader_id == member.id && has_host
        })
    })
}

/// The host of `HOST:PORT` or of a URL.
fn host_of(address: &str) -> &str {
    let authority = address.split_once("://").map_or(address, |(_, rest)| rest);
    authority.rsplit_once(':').map_or(authority, |(host, _)| host).trim_matches(['[', ']'])
}

/// Whether a call may succeed once an API server has restarted.
pub(super) fn is_outage(error: &ClientError) -> bool {
    matches!(error, ClientError::Unreachable { .. } | ClientError::Unavailable { .. } | ClientError::Timeout { .. })
}
