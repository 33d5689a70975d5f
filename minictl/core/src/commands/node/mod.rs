//! `node`: lists nodes, cordons and removes them, and accepts nodes from another cluster.

mod accept;
mod member;
mod remove;

use clap::Subcommand;

use crate::args::Format;
use crate::commands::cordon::{self, NodesArgs};
use crate::commands::get::{self, GetArgs};
use crate::connection::Connection;
use crate::error::CliError;
use crate::targets::{SelectArgs, TargetArgs};

/// The subcommands of `minictl node`.
#[derive(Debug, Subcommand)]
pub enum NodeCommand {
    /// List nodes; same as `get nodes`.
    #[command(visible_alias = "ls")]
    List {
        /// Output format, as for get [default: a table].
        #[arg(short, long, value_name = "FORMAT")]
        output: Option<Format>,
    },
    /// Mark nodes as unschedulable. Their pods keep running.
    Cordon(NodesArgs),
    /// Mark nodes as schedulable.
    Uncordon(NodesArgs),
    /// Permanently remove a machine from the cluster, whether it is running or dead.
    ///
    /// Drains the node if it is ready, deletes it, and removes the machine's datastore member. Fails if the cluster
    /// would lose quorum. PVC data remains on the machine's disk.
    #[command(visible_aliases = ["rm", "delete"])]
    Remove(remove::RemoveArgs),
    /// Accept a node that has pods from another cluster, or has seen a newer datastore. The node terminates the pods
    /// that this cluster does not know.
    Accept(accept::AcceptArgs),
}

/// Runs a subcommand of `node`.
pub async fn run(connection: &Connection, command: &NodeCommand) -> Result<(), CliError> {
    match command {
        NodeCommand::List { output } => {
            let target = TargetArgs { targets: vec!["nodes".to_owned()], select: SelectArgs::default() };
            let options = GetArgs { target, output: output.clone(), ..GetArgs::default() };
            get::run(connection, &options).await
        }
        NodeCommand::Cordon(options) => cordon::run(connection, options, true).await,
        NodeCommand::Uncordon(options) => cordon::run(connection, options, false).await,
        NodeCommand::Remove(options) => remove::run(connection, options).await,
        NodeCommand::Accept(options) => accept::run(connection, options).await,
    }
}
