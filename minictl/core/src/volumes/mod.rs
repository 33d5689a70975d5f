//! `minictl volume`: lists, moves, imports and exports the data of PVCs, and manages its
//! copies: promotes a standby copy (a replica on another node), or reverts to or discards an old copy.

mod app_move;
mod change;
mod deleted;
mod discard;
pub mod engine;
mod import_export;
pub mod operations;
mod orphans;
pub mod recreation;
pub mod transfer;
mod undo;
pub mod view;

use std::path::Path;

use clap::{Args, Subcommand};
use minipod_client::Query;
use minipod_proto::v1::PersistentVolumeClaim;

use crate::args::WideFormat;
use crate::connection::Connection;
use crate::console::{print, print_json_items, print_stderr, print_warning};
use crate::error::CliError;
use crate::projects;
use crate::view::project_names::ProjectNames;
use change::{MoveArgs, PromoteArgs};
use discard::DiscardArgs;
use engine::EngineContainer;
use import_export::{ExportArgs, ImportArgs};
use orphans::{OrphansArgs, RemoveOrphanArgs};
use undo::UndoArgs;
use view::list_json;
use view::volume_data::{self, Layout};

/// The subcommands of `minictl volume`.
#[derive(Debug, Subcommand)]
pub enum VolumeCommand {
    /// List PVCs with their node, data size, the age of their standby copy and last backup, and their Compose services.
    #[command(visible_alias = "ls")]
    List(ListArgs),
    /// Move a PVC and its pods to another node, or a whole app with its host paths. The pods stop only for the final sync.
    Move(MoveArgs),
    /// Copy a directory or a Docker volume into a PVC. A repeated import sends only the changes.
    Import(ImportArgs),
    /// Copy a PVC to a directory or a Docker volume. A repeated export sends only the changes.
    Export(ExportArgs),
    /// Fail over to a PVC's standby copy (its replica) after losing its node. Writes since the last sync are missing.
    Promote(PromoteArgs),
    /// Bring back a deleted PVC, or revert the last restore or import for all PVCs that it overwrote.
    Undo(UndoArgs),
    /// Erase a deleted PVC's data, or the old copies left by a move, restore or promotion.
    Discard(DiscardArgs),
    /// List deleted volumes and other data that no PVC owns, with the commands that bring it back or erase it.
    Orphans(OrphansArgs),
    /// Delete volume data that no PVC owns.
    RemoveOrphan(RemoveOrphanArgs),
}

/// The arguments of `minictl volume list`.
#[derive(Debug, Args)]
pub struct ListArgs {
    /// List PVCs across all namespaces.
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// Output format: wide adds the StorageClass and the old copies (SPARE COPIES).
    #[arg(short, long, value_enum)]
    output: Option<WideFormat>,
}

/// Runs a subcommand. Before an export to a Docker volume, `check_export` gets the value of `--engine` and the
/// containers that use the volume, and may refuse. Compose checks the versions of their images there.
pub async fn run(
    connection: &Connection,
    command: &VolumeCommand,
    check_export: impl AsyncFnOnce(Option<&Path>, &[EngineContainer]) -> Result<(), CliError>,
) -> Result<(), CliError> {
    match command {
        VolumeCommand::List(options) => list(connection, options).await,
        VolumeCommand::Move(options) => change::move_claim(connection, options).await,
        VolumeCommand::Import(options) => import_export::import(connection, options).await,
        VolumeCommand::Export(options) => import_export::export(connection, options, check_export).await,
        VolumeCommand::Promote(options) => change::promote(connection, options).await,
        VolumeCommand::Undo(options) => undo::run(connection, options).await,
        VolumeCommand::Discard(options) => discard::run(connection, options).await,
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
        print_stderr!("no PVCs found");
        return Ok(());
    }

    let measured = measured.unwrap_or_else(|error| {
        print_warning!("the used bytes are left out: {error}");
        Vec::new()
    });
    let names = ProjectNames::new(&claims, &projects::list_services(connection, namespace).await);
    if is_json {
        return print_json_items(list_json::items(&claims, &measured, &names));
    }

    let layout = Layout { has_namespaces: options.all_namespaces, is_wide: options.output.is_some() };
    print(&volume_data::table(&claims, &measured, &names, layout, minipod_clock::now().into()).render(true))
}
