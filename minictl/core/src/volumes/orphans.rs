//! `minictl volume orphans` and `remove-orphan`: list and delete volume data on the nodes that no PVC owns.

use std::io::IsTerminal;

use clap::Args;
use minipod_client::{ClientError, Query};
use minipod_proto::v1::{PersistentVolumeClaim, VolumeDirectory};

use crate::args::JsonArgs;
use crate::connection::Connection;
use crate::console::{confirm, print, print_escaped, print_json, print_note, print_stderr, print_warning};
use crate::error::CliError;
use crate::volumes::operations;
use crate::volumes::view::orphans;

#[derive(Debug, Args)]
pub struct OrphansArgs {
    /// Ask only this node.
    #[arg(long)]
    node: Option<String>,
    /// Also list the copies that are kept on purpose, such as standby copies and retained volumes.
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    output: JsonArgs,
}

#[derive(Debug, Args)]
pub struct RemoveOrphanArgs {
    /// The node and the path, as `minictl volume orphans` shows them.
    #[arg(value_name = "NODE:/PATH")]
    place: String,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
}

pub async fn list(connection: &Connection, options: &OrphansArgs) -> Result<(), CliError> {
    if let Some(node) = &options.node {
        operations::check_node(connection, node).await?;
    }

    // Other users than administrators see the deleted volumes of their namespace.
    let node = options.node.as_deref().unwrap_or_default();
    let (listed, namespace) = match connection.client.list_volume_directories(node, "").await {
        Err(ClientError::Denied { .. }) => {
            (connection.client.list_volume_directories(node, &connection.namespace).await, &*connection.namespace)
        }
        listed => (listed, ""),
    };

    let mut found = listed?;
    let count = found.directories.len();
    found.directories.retain(|copy| options.all || copy.kept_as.is_empty());
    let claims = connection.client.list::<PersistentVolumeClaim>(&Query::namespace(namespace)).await?.items;

    if options.output.is_json() {
        print_json(&orphans::json(&found, &claims))?;
    } else {
        print_text(&found.directories, &claims, options.all)?;
        if count > found.directories.len() {
            print_note!("--all also lists the copies that are kept on purpose ({})", count - found.directories.len());
        }
    }

    for (node, reason) in &found.unchecked_nodes {
        print_warning!("node {node} was not searched: {reason}");
    }
    if found.unchecked_nodes.is_empty() { Ok(()) } else { Err(CliError::Exit(1)) }
}

fn print_text(copies: &[VolumeDirectory], claims: &[PersistentVolumeClaim], has_kept: bool) -> Result<(), CliError> {
    if copies.is_empty() {
        print_stderr!("no orphaned volume data found");
        return Ok(());
    }

    print(&orphans::table(copies, has_kept, minipod_clock::now().into()).render(true))?;
    print_escaped(&orphans::advice(copies, claims))
}

pub async fn remove(connection: &Connection, options: &RemoveOrphanArgs) -> Result<(), CliError> {
    let place = &options.place;
    let (node, path) =
        place.split_once(':').filter(|(node, path)| !node.is_empty() && path.starts_with('/')).ok_or_else(|| {
            CliError::usage(format!("{place:?} is not NODE:/PATH"), "copy it from `minictl volume orphans`")
        })?;
    let path = path.trim_end_matches('/');
    operations::check_node(connection, node).await?;

    if !options.yes {
        if !std::io::stdin().is_terminal() {
            return Err(CliError::usage("nothing was deleted, because minictl cannot ask you", "add --yes"));
        }
        if !confirm(&format!("This deletes {path} on node {node} with all its files, for good. Go on? [y/N]")) {
            return Err(CliError::usage("nothing was deleted", "answer y to go on"));
        }
    }

    connection.client.remove_volume_directory(node, path, "").await?;
    print_escaped(&format!("{node}:{path} deleted\n"))
}
