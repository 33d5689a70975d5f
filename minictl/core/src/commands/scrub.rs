//! `scrub`: makes the API servers and agents reread and repair their files now, and shows what they have found.

use std::time::Duration;

use clap::Args;
use futures_util::StreamExt;
use minipod_client::{Client, ClientError, Query};
use minipod_proto::Resource;
use minipod_proto::v1::scrub_request::{Action, Daemon};
use minipod_proto::v1::{Node, ScrubStatus};

use crate::args::JsonArgs;
use crate::connection::Connection;
use crate::console::{ProgressLine, print, print_json};
use crate::error::CliError;
use crate::view::json;
use crate::view::scrub::{self, DaemonScrub};

const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// The most daemons that are called at a time.
const MAX_CALLS: usize = 32;

/// The arguments of `minictl scrub`.
#[derive(Debug, Args)]
pub struct ScrubArgs {
    /// Only the files of this node's agent. Can be repeated.
    #[arg(long = "node", value_name = "NAME")]
    nodes: Vec<String>,
    /// Only the files of the API server at this address. Can be repeated.
    #[arg(long = "api-server", value_name = "HOST:PORT")]
    api_servers: Vec<String>,
    /// Show the results of earlier scrubs, and read nothing.
    #[arg(long)]
    status: bool,
    /// Clear the warnings about repaired files, and read nothing.
    #[arg(long, conflicts_with = "status")]
    acknowledge: bool,
    #[command(flatten)]
    output: JsonArgs,
}

impl ScrubArgs {
    fn selects_all(&self) -> bool {
        self.nodes.is_empty() && self.api_servers.is_empty()
    }

    fn action(&self) -> Action {
        match (self.status, self.acknowledge) {
            (true, _) => Action::Status,
            (_, true) => Action::Acknowledge,
            _ => Action::Start,
        }
    }
}

/// Prints the results. Fails if damage remains, or if some files could not be checked.
pub async fn run(connection: &Connection, options: &ScrubArgs) -> Result<(), CliError> {
    let client = &connection.client;
    let daemons = select_daemons(client, options).await?;
    let mut scrubs = call_all(client, daemons, options.action()).await?;
    if options.action() == Action::Start {
        wait_for_passes(client, &mut scrubs).await?;
    }
    if options.selects_all() {
        scrubs.extend(stopped_servers(client).await);
    }

    let printed = if options.output.is_json() {
        print_json(&json::scrub::report(&scrubs))
    } else {
        print(&scrub::render(&scrubs, minipod_clock::now().into()))
    };
    if scrubs.iter().all(DaemonScrub::is_clean) { printed } else { Err(CliError::Exit(1)) }
}

async fn select_daemons(client: &Client, options: &ScrubArgs) -> Result<Vec<Daemon>, CliError> {
    let mut servers = client.scrub_servers().await?;
    if options.selects_all() {
        let nodes = node_names(client).await?;
        return Ok(servers.into_iter().map(Daemon::Server).chain(nodes.into_iter().map(Daemon::Node)).collect());
    }

    retain_named(&mut servers, &options.api_servers, "API server")?;

    let mut nodes = if options.nodes.is_empty() { Vec::new() } else { node_names(client).await? };
    retain_named(&mut nodes, &options.nodes, "node")?;

    Ok(servers.into_iter().map(Daemon::Server).chain(nodes.into_iter().map(Daemon::Node)).collect())
}

/// The API servers that are known only as members of the datastore. Damage may be what keeps them from starting.
async fn stopped_servers(client: &Client) -> Vec<DaemonScrub> {
    let status = client.store_status().await.unwrap_or_default();
    if status.kind != "embedded" {
        return Vec::new();
    }

    let stopped = status.members.into_iter().filter(|member| !member.problem.is_empty());
    stopped.map(DaemonScrub::of_stopped_member).collect()
}

async fn node_names(client: &Client) -> Result<Vec<String>, CliError> {
    let nodes = client.list::<Node>(&Query::all()).await?;
    Ok(nodes.items.iter().map(|node| node.name().to_owned()).collect())
}

fn retain_named(known: &mut Vec<String>, wanted: &[String], what: &str) -> Result<(), CliError> {
    if let Some(unknown) = wanted.iter().find(|name| !known.contains(name)) {
        let names: Vec<&str> = known.iter().map(String::as_str).collect();
        return Err(CliError::unknown(what, unknown, &names, "minictl join"));
    }

    known.retain(|name| wanted.contains(name));
    Ok(())
}

async fn call_all(client: &Client, daemons: Vec<Daemon>, action: Action) -> Result<Vec<DaemonScrub>, CliError> {
    let calls = futures_util::stream::iter(daemons).map(|daemon| call(client, daemon, action));
    let responses: Vec<Result<DaemonScrub, ClientError>> = calls.buffered(MAX_CALLS).collect().await;
    Ok(responses.into_iter().collect::<Result<_, _>>()?)
}

/// One daemon's failure is part of the report. Only a lack of permission fails the command.
async fn call(client: &Client, daemon: Daemon, action: Action) -> Result<DaemonScrub, ClientError> {
    let (status, error) = match client.scrub(&daemon, action).await {
        Ok(status) => (status, None),
        Err(error @ ClientError::Denied { .. }) => return Err(error),
        Err(ClientError::Refused { message, .. }) => (ScrubStatus::default(), Some(message)),
        Err(error) => (ScrubStatus::default(), Some(CliError::from(error).message_with_causes())),
    };
    Ok(DaemonScrub { daemon, status, error })
}

async fn wait_for_passes(client: &Client, scrubs: &mut [DaemonScrub]) -> Result<(), CliError> {
    let at_start: Vec<ScrubStatus> = scrubs.iter().map(|scrub| scrub.status.clone()).collect();
    let mut progress = ProgressLine::default();

    while scrubs.iter().any(DaemonScrub::is_pending) {
        progress.show(&scrub::progress(scrubs));
        tokio::time::sleep(POLL_INTERVAL).await;

        let pending: Vec<&mut DaemonScrub> = scrubs.iter_mut().filter(|scrub| scrub.is_pending()).collect();
        let daemons = pending.iter().map(|scrub| scrub.daemon.clone()).collect();
        for (scrub, latest) in pending.into_iter().zip(call_all(client, daemons, Action::Status).await?) {
            *scrub = latest;
        }
    }
    progress.clear();

    for (scrub, before) in scrubs.iter_mut().zip(&at_start) {
        scrub.require_new_passes(before);
    }
    Ok(())
}
