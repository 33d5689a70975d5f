//! `minictl volume`: lists, moves, imports and exports the data of PersistentVolumeClaims (PVCs), and manages its
//! copies: promotes a standby copy (a replica on another node), or reverts to or discards an old copy.

mod change;
pub mod engine;
mod import_export;
mod orphans;
pub mod transfer;
mod undo;

use clap::{Args, Subcommand};
use minipod_client::Query;
use minipod_proto::Resource;
use minipod_proto::v1::PersistentVolumeClaim;

use crate::args::WideFormat;
use crate::connection::Connection;
use crate::console::{print, print_json_items, print_stderr, print_warning};
use crate::error::CliError;
use crate::operations;
use crate::view::claim_data::{self, Layout};
use crate::view::json;
use crate::view::text;
use change::{MoveArgs, PromoteArgs};
use import_export::{ExportArgs, ImportArgs};
use orphans::{OrphansArgs, RemoveOrphanArgs};
use undo::UndoArgs;

#[derive(Debug, Subcommand)]
pub enum VolumeCommand {
    /// List PVCs with their node, data size, and the age of their standby copy and last backup.
    #[command(visible_alias = "ls")]
    List(ListArgs),
    /// Move a PVC to another node, with its pods and their other PVCs. The pods stop only for the final sync.
    Move(MoveArgs),
    /// Copy a directory or a Docker volume into a PVC. A repeated import sends only the changes.
    Import(ImportArgs),
    /// Copy a PVC to a directory or a Docker volume. A repeated export sends only the changes.
    Export(ExportArgs),
    /// Fail over to a PVC's standby copy (its replica) after losing its node. Writes since the last sync are missing.
    Promote(PromoteArgs),
    /// Revert the last restore or import, for all PVCs that it overwrote. Their pods restart.
    Undo(UndoArgs),
    /// Delete the old copies of a PVC left by a move, restore or promotion.
    Discard(DiscardArgs),
    /// List the volume data on all nodes that no PVC owns, with the commands that import or delete it.
    Orphans(OrphansArgs),
    /// Delete volume data that no PVC owns.
    RemoveOrphan(RemoveOrphanArgs),
}

#[derive(Debug, Args)]
pub struct ListArgs {
    /// List PVCs across all namespaces.
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// Output format: wide adds the StorageClass and the old copies (SPARE COPIES).
    #[arg(short, long, value_enum)]
    output: Option<WideFormat>,
}

#[derive(Debug, Args)]
pub struct DiscardArgs {
    /// Name of the PersistentVolumeClaim.
    claim: String,
}

/// Runs a subcommand.
pub async fn run(connection: &Connection, command: &VolumeCommand) -> Result<(), CliError> {
    match command {
        VolumeCommand::List(options) => list(connection, options).await,
        VolumeCommand::Move(options) => change::move_claim(connection, options).await,
        VolumeCommand::Import(options) => import_export::import(connection, options).await,
        VolumeCommand::Export(options) => import_export::export(connection, options).await,
        VolumeCommand::Promote(options) => change::promote(connection, options).await,
        VolumeCommand::Undo(options) => undo::run(connection, options).await,
        VolumeCommand::Discard(options) => discard(connection, options).await,
        VolumeCommand::Orphans(options) => orphans::list(connection, options).await,
        VolumeCommand::RemoveOrphan(options) => orphans::remove(connection, options).await,
    }
}

async fn list(connection: &Connection, options: &ListArgs) -> Result<(), CliError> {
    let namespace = connection.scope(options.all_namespaces);
    // The measurement takes time, so it comes first. Otherwise the standby copies would seem older than they are.
    let measured = connection.client.measure_claims(namespace, "").await;
    let claims = connection.client.list::<PersistentVolumeClaim>(&Query::namespace(namespace)).await?.items;
    let is_json = options.output == Some(WideFormat::Json);
    if claims.is_empty() && !is_json {
        print_stderr!("no claims found");
        return Ok(());
    }

    let measured = measured.unwrap_or_else(|error| {
        print_warning!("the used bytes are left out: {error}");
        Vec::new()
    });
    if is_json {
        return print_json_items(json::volumes::items(&claims, &measured));
    }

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
