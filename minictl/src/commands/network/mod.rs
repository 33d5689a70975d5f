//! `network`: turns the encryption between the nodes on and off, and shows the paths between them.
//!
//! ```text
//! steps      decides the next step from one stage to another; pure
//! walk       performs these steps
//! own_node   tells `join` about the paths of the new node
//! ```

mod own_node;
mod steps;
mod transition;

use std::time::Duration;

use clap::{Args, Subcommand};
use minipod_client::{Client, ClientError, Query};
use minipod_proto::Resource;
use minipod_proto::cluster_ip_sources::{self, AllowedSources};
use minipod_proto::v1::{EncryptionStage, Namespace, Node};

pub use self::own_node::report_paths;
use self::steps::EncryptionRequest;
pub use self::transition::{EncryptOutcome, turn_on};
use crate::args::duration_or_unlimited;
use crate::connection::Connection;
use crate::console::{print, print_note, print_warning};
use crate::error::CliError;
use crate::view::network::{self, NetworkFinding, Severity};

#[derive(Debug, Subcommand)]
pub enum NetworkCommand {
    /// Encrypt all packets of pods between the nodes, with WireGuard. Connections stay open.
    ///
    /// First checks that every node can encrypt and reaches every other node. If not, the network stays plain. After an
    /// interruption, run `encrypt` or `decrypt` again.
    Encrypt(ChangeArgs),
    /// Send plain packets between the nodes again. Connections stay open.
    Decrypt {
        #[command(flatten)]
        change: ChangeArgs,
        /// Go on although some nodes need the encrypted network: those behind NAT, with a relay, or with IPv6 only.
        #[arg(long)]
        force: bool,
    },
    /// Show whether the network is encrypted, how the nodes reach each other, and who may use cluster IPs.
    ///
    /// In an encrypted cluster, only pods and nodes reach cluster IPs. To allow other machines, run `minictl annotate
    /// namespace kube-system --overwrite minipod.dev/cluster-ip-source-ranges=192.168.1.0/24`.
    Status,
}

#[derive(Debug, Args)]
pub struct ChangeArgs {
    /// Go on without the nodes that are out of contact. Their pods are cut off until their agents return.
    #[arg(long)]
    ignore_absent_nodes: bool,
    /// How long to wait for the nodes at each stage; 0: without a limit [default: 40s].
    #[arg(long, value_name = "DURATION", value_parser = duration_or_unlimited)]
    timeout: Option<Duration>,
}

/// Runs a subcommand of `network`.
pub async fn run(connection: &Connection, command: &NetworkCommand) -> Result<(), CliError> {
    let client = &connection.client;
    let (goal, change, is_forced) = match command {
        NetworkCommand::Encrypt(change) => (EncryptionStage::On, change, false),
        NetworkCommand::Decrypt { change, force } => (EncryptionStage::Off, change, *force),
        NetworkCommand::Status => return status(client).await,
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

async fn status(client: &Client) -> Result<(), CliError> {
    let stage = match client.encryption_stage().await {
        Err(ClientError::Unsupported { .. }) => {
            print_note!("the API server is too old for encryption, so the cluster's stage is not known");
            EncryptionStage::Unspecified
        }
        Err(ClientError::Denied { .. }) => EncryptionStage::Unspecified,
        stage => stage?,
    };
    let nodes = client.list::<Node>(&Query::all()).await?.items;
    print(&network::status::page(stage, &nodes))?;

    let allowed = match client.get::<Namespace>("", cluster_ip_sources::NAMESPACE).await {
        Ok(namespace) => AllowedSources::of(namespace.meta()),
        Err(ClientError::NotFound { .. }) => AllowedSources::default(),
        Err(ClientError::Denied { .. }) => return Ok(()),
        Err(error) => return Err(error.into()),
    };
    print(&network::allowed_sources::lines(stage, &allowed, &nodes))
}

/// Warns if the nodes send plain packets. The caller's work is done, so a failed call is no error.
pub async fn warn_if_unencrypted(client: &Client) {
    if matches!(client.encryption_stage().await, Ok(EncryptionStage::Off | EncryptionStage::Prepared)) {
        print_warning!("the network between the nodes is not encrypted; to change that: minictl network encrypt");
    }
}

/// All nodes of the cluster, if one of `nodes` has remarks that depend on the others. Empty if none has, or if the
/// user may not list the nodes.
pub async fn nodes_around(client: &Client, nodes: &[&Node]) -> Vec<Node> {
    if nodes.iter().all(|node| network::NetworkReports::default().remarks_on(node).is_empty()) {
        return Vec::new();
    }
    client.list::<Node>(&Query::all()).await.map(|list| list.items).unwrap_or_default()
}

/// Prints remarks on standard error.
fn print_remarks(remarks: Vec<NetworkFinding>) {
    for NetworkFinding { weight, text, .. } in network::shortened(remarks) {
        if weight == Severity::Note {
            print_note!("{text}");
        } else {
            print_warning!("{text}");
        }
    }
}
