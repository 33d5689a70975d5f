//! `volume`: shows the data of claims, moves it, and promotes, brings back or discards its copies.

mod change;
mod undo;

use clap::{Args, Subcommand};
use minipod_client::Query;
use minipod_proto::Resource;
use minipod_proto::v1::PersistentVolumeClaim;

use crate::args::WideFormat;
use crate::connection::Connection;
use crate::console::{print, print_stderr, print_warning};
use crate::error::CliError;
use crate::operations;
use crate::view::claim_data::{self, Layout};
use crate::view::text;
use change::{MoveArgs, PromoteArgs};
use undo::UndoArgs;

#[derive(Debug, Subcommand)]
pub enum VolumeCommand {
    /// List the claims with their nodes, the size of their data, and the age of their standby copy and last backup.
    #[command(visible_alias = "ls")]
    List(ListArgs),
    /// Take a claim to another node, with its pods and all their claims. The pods stop only for the last changes.
    Move(MoveArgs),
    /// Go on with a claim's standby copy after the loss of its node. The writes since that copy are then missing.
    Promote(PromoteArgs),
    /// Get back the data that the last restore has replaced, in all claims of that restore. Their pods restart.
    Undo(UndoArgs),
    /// Delete the old copies that a move, a restore or a promotion has left of a claim.
    Discard(DiscardArgs),
}

#[derive(Debug, Args)]
pub struct ListArgs {
    /// The claims of all namespaces.
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// wide: also the class and the spare copies.
    #[arg(short, long, value_enum)]
    output: Option<WideFormat>,
}

#[derive(Debug, Args)]
pub struct DiscardArgs {
    /// The PersistentVolumeClaim.
    claim: String,
}

/// Runs a subcommand.
pub async fn run(connection: &Connection, command: &VolumeCommand) -> Result<(), CliError> {
    match command {
        VolumeCommand::List(options) => list(connection, options).await,
        VolumeCommand::Move(options) => change::move_claim(connection, options).await,
        VolumeCommand::Promote(options) => change::promote(connection, options).await,
        VolumeCommand::Undo(options) => undo::run(connection, options).await,
        VolumeCommand::Discard(options) => discard(connection, options).await,
    }
}

async fn list(connection: &Connection, options: &ListArgs) -> Result<(), CliError> {
    let namespace = connection.scope(options.all_namespaces);
    // The measurement takes time, so it comes first. Otherwise the standby copies would seem older than they are.
    let measured = connection.client.measure_claims(namespace, "").await;
    let claims = connection.client.list::<PersistentVolumeClaim>(&Query::namespace(namespace)).await?.items;
    if claims.is_empty() {
        print_stderr!("no claims found");
        return Ok(());
    }

    let measured = measured.unwrap_or_else(|error| {
        print_warning!("the used bytes are left out: {error}");
        Vec::new()
    });
    let layout = Layout { has_namespaces: options.all_namespaces, is_wide: options.output.is_some() };
    print(&claim_data::table(&claims, &measured, layout, minipod_clock::now().into()).render(true))
}

async fn discard(connection: &Connection, options: &DiscardArgs) -> Result<(), CliError> {
    let claim = operations::directory_claim(connection, &options.claim).await?;
    let name = claim.name();
    let nodes = connection.client.discard_copies(&connection.namespace, name).await?;
    if nodes.is_empty() {
        return print(&format!("claim {name} has no copy that was replaced or set aside\n"));
    }
    let nodes = nodes.join(", ");
    print(&format!("the old copies of claim {name} are discarded; these nodes delete them: {}\n", text::line(&nodes)))
}
