//! `minictl cordon` and `uncordon`: mark nodes as unschedulable or schedulable. `drain` uses the same code.

use clap::Args;
use minipod_client::Query;
use minipod_proto::v1::Node;
use minipod_proto::{Kind, Resource};

use crate::connection::Connection;
use crate::console::print;
use crate::error::CliError;
use crate::targets;
use crate::view::text;

/// The nodes that a command acts on.
#[derive(Debug, Default, Args)]
pub struct NodesArgs {
    /// Node names.
    #[arg(required_unless_present = "selector")]
    pub(crate) nodes: Vec<String>,
    /// Select nodes by label instead, such as pool=old.
    #[arg(short = 'l', long, value_name = "SELECTOR", conflicts_with = "nodes")]
    pub selector: Option<String>,
}

/// Cordons or uncordons the chosen nodes.
pub async fn run(connection: &Connection, options: &NodesArgs, cordoned: bool) -> Result<(), CliError> {
    set_cordoned(connection, &chosen_nodes(connection, options).await?, cordoned).await
}

/// The names of the nodes given by name or by selector.
pub(crate) async fn chosen_nodes(connection: &Connection, options: &NodesArgs) -> Result<Vec<String>, CliError> {
    let Some(selector) = &options.selector else {
        let name = |word: &String| targets::name_of(Kind::Node, word).map(str::to_owned);
        return options.nodes.iter().map(name).collect();
    };

    // An empty selector would select all nodes. It is probably an unset shell variable, as in `-l "$POOL"`.
    if selector.trim().is_empty() {
        return Err(CliError::usage("the selector of nodes is empty", "such as -l pool=old; or name the nodes"));
    }

    let nodes = connection.client.list::<Node>(&Query::all().with_labels(selector)).await?.items;
    if nodes.is_empty() {
        return Err(CliError::usage(format!("no node matches {selector:?}"), "see: minictl get nodes --show-labels"));
    }
    Ok(nodes.iter().map(|node| node.name().to_owned()).collect())
}

/// Cordons or uncordons nodes by name.
pub(crate) async fn set_cordoned(connection: &Connection, nodes: &[String], cordoned: bool) -> Result<(), CliError> {
    for name in nodes {
        let node: Node = connection.client.get("", name).await?;
        let word = if cordoned { "cordoned" } else { "uncordoned" };
        if node.spec().unschedulable == cordoned {
            print(&format!("node/{} already {word}\n", text::line(node.name())))?;
            continue;
        }
        connection.client.patch::<Node>("", name, &format!(r#"{{"spec":{{"unschedulable":{cordoned}}}}}"#)).await?;
        print(&format!("node/{} {word}\n", text::line(node.name())))?;
    }

    Ok(())
}
