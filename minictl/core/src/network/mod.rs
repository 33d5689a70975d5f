//! `minictl network`: turns WireGuard encryption between the nodes on and off, and shows their connectivity. To keep
//! connections open, the cluster passes through the stages `Off`, `Prepared`, `Sending` and `On`.
//!
//! ```text
//! steps       decides the next step from one stage to another; pure
//! transition  performs these steps
//! own_node    reports a new node's connectivity after `join`
//! ports       lists the open ports
//! ```

pub mod address;
mod own_node;
mod ports;
pub(crate) mod public_ports;
mod steps;
mod transition;
pub mod view;

use std::time::Duration;

use clap::{Args, Subcommand};
use minipod_client::{Client, ClientError, Query};
use minipod_proto::Resource;
use minipod_proto::cluster_ip_sources::{self, AllowedSources};
use minipod_proto::encryption::EncryptionChoice;
use minipod_proto::ipv6_egress::Ipv6Egress;
use minipod_proto::v1::{EncryptionStage, Namespace, Node};
use tokio::time::{Instant, sleep};

pub use self::own_node::report_paths;
use self::steps::EncryptionRequest;
pub use self::transition::{EncryptOutcome, turn_on};
use crate::args::{JsonArgs, duration_or_unlimited};
use crate::connection::Connection;
use crate::console::{print, print_json, print_note, print_warning};
use crate::error::CliError;
use view::{NetworkFinding, Severity, allowed_sources, ipv6, status, status_json};

/// How long a new cluster may take to create its namespaces, and how often to check.
const NAMESPACE_TIMEOUT: Duration = Duration::from_secs(30);
const NAMESPACE_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The subcommands of `minictl network`.
#[derive(Debug, Subcommand)]
pub enum NetworkCommand {
    /// Encrypt all pod traffic between nodes with WireGuard, without dropping connections.
    ///
    /// First checks that every node supports encryption and can reach every other node. If not, the network stays
    /// unencrypted. If interrupted, run `encrypt` or `decrypt` again.
    Encrypt(ChangeArgs),
    /// Turn off encryption between nodes, without dropping connections.
    ///
    /// Also records that choice in a cluster that is unencrypted already. Then `upgrade finish` does not encrypt it,
    /// and public nodes may join.
    Decrypt {
        /// The options that `encrypt` has too.
        #[command(flatten)]
        change: ChangeArgs,
        /// Continue even if some nodes depend on the encrypted network (behind NAT, relayed or IPv6-only).
        #[arg(long)]
        force: bool,
    },
    /// Show the encryption status, the connectivity between nodes, and who may access cluster IPs.
    ///
    /// In an encrypted cluster, only pods and nodes can reach cluster IPs. To allow other machines, run `minictl
    /// annotate namespace kube-system --overwrite minipod.dev/cluster-ip-source-ranges=192.168.1.0/24`.
    Status(JsonArgs),
    /// List the ports that the cluster opens on its machines, and whether the host firewall applies to them.
    ///
    /// A node forwards the ports of Services and hostPorts before its firewall sees an incoming connection, so ufw and
    /// firewalld cannot close them. Ports at public addresses come first.
    Ports(ports::PortsArgs),
}

/// The options of `minictl network encrypt` and `decrypt`.
#[derive(Debug, Args)]
pub struct ChangeArgs {
    /// Continue without unreachable nodes. Their pods lose connectivity until their node agents reconnect.
    #[arg(long)]
    ignore_absent_nodes: bool,
    /// Maximum time to wait for the nodes at each stage; 0 waits forever [default: 40s].
    #[arg(long, value_name = "DURATION", value_parser = duration_or_unlimited)]
    timeout: Option<Duration>,
}

/// Runs a subcommand of `network`.
pub async fn run(connection: &Connection, command: &NetworkCommand) -> Result<(), CliError> {
    let client = &connection.client;
    let (goal, change, is_forced) = match command {
        NetworkCommand::Encrypt(change) => (EncryptionStage::On, change, false),
        NetworkCommand::Decrypt { change, force } => (EncryptionStage::Off, change, *force),
        NetworkCommand::Status(output) => return status(client, *output).await,
        NetworkCommand::Ports(options) => return ports::run(client, options).await,
    };
    let request = EncryptionRequest { goal, ignores_absent_nodes: change.ignore_absent_nodes, is_forced };
    tokio::select! {
        ended = transition::change(client, request, change.timeout.unwrap_or(transition::STAGE_TIMEOUT)) => ended,
        _ = tokio::signal::ctrl_c() => Err(CliError::failed(
            "interrupted; the cluster stays in the stage that it has reached",
            "run `minictl network encrypt` or `minictl network decrypt` to finish",
        )),
    }
}

async fn status(client: &Client, output: JsonArgs) -> Result<(), CliError> {
    let stage = match client.encryption_stage().await {
        Err(ClientError::Denied { .. }) => EncryptionStage::Unspecified,
        stage => stage?,
    };
    let nodes = client.list::<Node>(&Query::all()).await?.items;
    let settings = settings_namespace(client).await?;
    let allowed = settings.as_ref().map(|namespace| AllowedSources::of(namespace.meta()));
    let ipv6_setting = settings.as_ref().map(|namespace| Ipv6Egress::of(namespace.meta()));
    let ports_note = public_ports::note(client).await;
    if output.is_json() {
        let mut report = status_json::report(stage, &nodes, allowed.as_ref(), ipv6_setting.as_ref());
        if let Some(note) = ports_note {
            report.add_note(note);
        }
        return print_json(&report);
    }

    print(&status::page(stage, &nodes))?;
    print(&ports_note.map(|note| format!("note: {note}\n")).unwrap_or_default())?;
    print(&ipv6::lines(ipv6_setting.as_ref(), &nodes))?;
    let Some(allowed) = allowed else { return Ok(()) };
    print(&allowed_sources::lines(stage, &allowed, &nodes))
}

/// The namespace whose annotations are the network's settings. `None` if the user may not read it.
async fn settings_namespace(client: &Client) -> Result<Option<Namespace>, ClientError> {
    match client.get::<Namespace>("", cluster_ip_sources::NAMESPACE).await {
        Ok(namespace) => Ok(Some(namespace)),
        Err(ClientError::NotFound { .. }) => Ok(Some(Namespace::default())),
        Err(ClientError::Denied { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Records whether the cluster is meant to encrypt. A new cluster creates the namespace for that in its first moments.
pub async fn record_choice(client: &Client, choice: EncryptionChoice) -> Result<(), CliError> {
    let deadline = Instant::now() + NAMESPACE_TIMEOUT;
    loop {
        match client.record_encryption_choice(choice).await {
            Err(ClientError::NotFound { .. }) if Instant::now() < deadline => sleep(NAMESPACE_POLL_INTERVAL).await,
            recorded => return Ok(recorded?),
        }
    }
}

/// Warns if traffic between nodes is unencrypted. The caller's work is done, so a failed request is ignored.
pub async fn warn_if_unencrypted(client: &Client) {
    if matches!(client.encryption_stage().await, Ok(EncryptionStage::Off | EncryptionStage::Prepared)) {
        print_warning!("the network between the nodes is not encrypted; to change that: minictl network encrypt");
    }
}

/// All nodes in the cluster, if the network findings for any of `nodes` depend on other nodes. Empty otherwise, or if
/// the user may not list nodes.
pub(crate) async fn list_nodes_for_findings(client: &Client, nodes: &[&Node]) -> Vec<Node> {
    if nodes.iter().all(|node| view::NetworkReports::default().findings_for(node).is_empty()) {
        return Vec::new();
    }
    client.list::<Node>(&Query::all()).await.map(|list| list.items).unwrap_or_default()
}

/// Prints the findings to stderr.
fn print_findings(findings: Vec<NetworkFinding>) {
    for NetworkFinding { severity, text, .. } in view::shortened(findings) {
        if severity == Severity::Note {
            print_note!("{text}");
        } else {
            print_warning!("{text}");
        }
    }
}
