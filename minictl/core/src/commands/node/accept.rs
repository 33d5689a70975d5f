//! `node accept`: lets nodes follow a datastore that is not the one their pods come from: that of another cluster, or
//! one that has gone back in time.

use clap::Args;
use minipod_proto::conditions::DATASTORE_WENT_BACK;
use minipod_proto::v1::Node;
use minipod_proto::{Kind, Resource};

use crate::commands::store::print_how_to_reopen;
use crate::connection::Connection;
use crate::console::{print, print_note, print_stderr, report_all};
use crate::error::CliError;
use crate::view::text;
use crate::{acceptance, targets};

#[derive(Debug, Args)]
pub struct AcceptArgs {
    /// Node to accept. Its Ready condition has the reason OtherCluster or DatastoreWentBack.
    #[arg(required_unless_present = "all")]
    node: Option<String>,
    /// Accept all nodes with one of these reasons.
    #[arg(long, conflicts_with = "node")]
    all: bool,
}

pub async fn run(connection: &Connection, options: &AcceptArgs) -> Result<(), CliError> {
    let nodes = match &options.node {
        // For a missing node, this gives a clearer error than `accept_node` does.
        Some(word) => vec![connection.client.get::<Node>("", targets::name_of(Kind::Node, word)?).await?],
        None => acceptance::waiting_nodes(&connection.client).await?,
    };
    if nodes.is_empty() {
        print_stderr!("no node waits to be accepted");
        return Ok(());
    }

    let mut errors = Vec::new();
    for name in nodes.iter().map(Resource::name) {
        match connection.client.accept_node(name).await {
            Ok(()) => {
                print(&format!(
                    "node/{} accepted: it ends the pods that this cluster does not have\n",
                    text::line(name)
                ))?;
            }
            Err(error) => errors.push(error.into()),
        }
    }

    if errors.len() < nodes.len() {
        print_note!("volume data stays on the nodes: `minictl volume orphans` lists what no PVC owns");
        if nodes.iter().filter_map(|node| node.condition("Ready")).any(|ready| ready.reason == DATASTORE_WENT_BACK) {
            print_how_to_reopen();
        }
    }
    report_all(errors, nodes.len())
}
