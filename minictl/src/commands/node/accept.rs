//! `node accept`: lets a node join although it still has pods from another cluster.

use minipod_proto::Kind;
use minipod_proto::v1::Node;

use crate::connection::Connection;
use crate::console::print;
use crate::error::CliError;
use crate::targets;
use crate::view::text;

/// Accepts the node. `word` is `NAME` or `node/NAME`.
pub async fn run(connection: &Connection, word: &str) -> Result<(), CliError> {
    let name = targets::name_of(Kind::Node, word)?;
    // Reads the node first, because for a missing node this gives a clearer error than `accept_node` does.
    connection.client.get::<Node>("", name).await?;
    connection.client.accept_node(name).await?;
    print(&format!("node/{} accepted: it ends the pods that this cluster does not have\n", text::line(name)))
}
