//! `minictl compose data`: lists where the mounted paths of a project are, and dispatches the commands that move them.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use minictl_core::args::JsonArgs;
use minictl_core::connection::Connection;
use minictl_core::console::{print_json_items, print_table_or};
use minictl_core::error::CliError;
use minictl_core::view::table::Table;
use minipod_compose::data_decision::current_record;
use minipod_compose::data_layout::{ClusterData, MountPlace, NODE_CLAIM, RecordedMount};
use minipod_compose::object_name;
use minipod_compose_file::ComposeOptions;
use serde::Serialize;

use super::recover;
use super::situation::Survey;
use super::switch::Switcher;
use crate::project;

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct ComposeDataArgs {
    #[command(flatten)]
    output: JsonArgs,
    #[command(subcommand)]
    command: Option<DataCommand>,
}

#[derive(Debug, Subcommand)]
enum DataCommand {
    #[command(flatten)]
    Switch(SwitchCommand),
    /// Write the Compose files, .env and mounted files that are missing here from their copies in the cluster, as after
    /// a deletion or a restore. It overwrites nothing.
    Recover,
}

#[derive(Debug, Subcommand)]
enum SwitchCommand {
    /// Copy the mounted paths of this machine into one PVC, which can move to other nodes. Small read-only paths become
    /// copies. Run `down` first.
    Upload,
    /// Copy the data out of its PVCs into this directory, and mount that from now on, also in place of read-only
    /// copies. What the directory has at the paths of that data is renamed. Run `down` first.
    UseLocal,
    /// Mount this directory as it is from now on, after you have moved or copied the data here. Run `down` first.
    Relocate,
    /// Upload a path again. The next `up` replaces the services' copy with it, and the old copy stays in the PVC.
    Refresh {
        /// An uploaded file or directory, such as ./config.
        path: PathBuf,
    },
}

/// A line of the list.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ListedMount<'a> {
    service: &'a str,
    source: String,
    mode: &'static str,
    node: Option<&'a str>,
    claim: Option<&'a str>,
    /// The path on the node, or in the PVC.
    path: Option<String>,
}

pub async fn run(connection: &Connection, project: ComposeOptions, options: &ComposeDataArgs) -> Result<(), CliError> {
    let working_directory = project.working_directory.clone();
    let files = ComposeOptions { services: Vec::new(), ..project };

    let command = match &options.command {
        Some(DataCommand::Recover) => return recover::run(connection, files).await,
        Some(DataCommand::Switch(command)) => Some(command),
        None => None,
    };

    // The list needs only the project's name.
    let mut project = if command.is_some() { project::load(&files)? } else { project::read_partially(&files)?.0 };
    if project.files.is_empty() {
        project.directory.clone_from(&working_directory);
    }

    let connection = &connection.in_namespace(&object_name(&project.name));
    let survey = Survey::take(connection, &connection.namespace, &project).await?;

    let Some(command) = command else { return list(&survey, options.output) };
    let switcher = || Switcher::new(connection, &project, survey);
    match command {
        SwitchCommand::Upload => switcher()?.upload().await,
        SwitchCommand::UseLocal => switcher()?.use_local().await,
        SwitchCommand::Relocate => switcher()?.relocate().await,
        SwitchCommand::Refresh { path } => switcher()?.refresh(&working_directory.join(path)).await,
    }
}

fn list(survey: &Survey, output: JsonArgs) -> Result<(), CliError> {
    let cluster = &survey.situation.cluster;
    let record = current_record(survey.situation.record.clone(), cluster);
    let mut mounts: Vec<ListedMount> = record.mounts.iter().map(|mount| listed(mount, cluster)).collect();
    mounts.sort_by_key(|mount| (mount.service, mount.source.clone()));
    if output.is_json() {
        return print_json_items(mounts);
    }

    let mut table = Table::new(&["SERVICE", "SOURCE", "MODE", "NODE", "CLAIM", "PATH"]);
    for mount in mounts {
        let cells = [
            Some(mount.service),
            Some(&mount.source),
            Some(mount.mode),
            mount.node,
            mount.claim,
            mount.path.as_deref(),
        ];
        table.row(cells.map(|cell| cell.unwrap_or("-").to_owned()));
    }
    print_table_or(&table, "no mounts are recorded; `minictl compose up` records them")
}

fn listed<'a>(mount: &'a RecordedMount, cluster: &'a ClusterData) -> ListedMount<'a> {
    let (mode, node, path) = match &mount.place {
        MountPlace::Local { node, path } => ("Local", Some(node.as_str()), Some(path)),
        MountPlace::NodePath { path } => ("NodePath", node_of_absolute_path(mount, cluster), Some(path)),
        MountPlace::Uploaded { claim, sub_path } => ("Uploaded", cluster.node_of_claim(claim), Some(sub_path)),
        MountPlace::Claim { claim, sub_path } => ("Claim", cluster.node_of_claim(claim), Some(sub_path)),
        MountPlace::Copy => ("Copy", None, None),
    };
    let path = path.map(|path| path.display().to_string()).filter(|path| !path.is_empty());

    ListedMount { service: &mount.service, source: mount.path.shown(), mode, node, claim: mount.place.claim(), path }
}

fn node_of_absolute_path<'a>(mount: &RecordedMount, cluster: &'a ClusterData) -> Option<&'a str> {
    let claims = cluster.workloads.get(&object_name(&mount.service))?;

    cluster.node_of_claim(claims.get(NODE_CLAIM)?)
}
