//! `node`: lists nodes, cordons and removes them, and accepts nodes of another cluster.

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

#[derive(Debug, Subcommand)]
pub enum NodeCommand {
    /// The same as `get nodes`.
    #[command(visible_alias = "ls")]
    List {
        /// How to print them, as with get [default: a table].
        #[arg(short, long, value_name = "FORMAT")]
        output: Option<Format>,
    },
    /// Take nodes out of scheduling; their pods stay.
    Cordon(NodesArgs),
    /// Give nodes back to scheduling.
    Uncordon(NodesArgs),
    /// Take a machine out of the cluster for good, whether it runs or is dead.
    ///
    /// Drains the node if it is ready, deletes it, and removes the store's member of the same name. Refused if the
    /// cluster would stop. The data of volume claims stays on the machine's disk.
    #[command(visible_aliases = ["rm", "delete"])]
    Remove(remove::RemoveArgs),
    /// Let a node join this cluster although it still has pods of another one. The node ends the pods that this cluster
    /// does not have.
    Accept {
        /// The node. Its condition Ready has the reason OtherCluster.
        node: String,
    },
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
        NodeCommand::Accept { node } => accept::run(connection, node).await,
    }
}
