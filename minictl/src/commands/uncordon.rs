//! `uncordon`: makes nodes available for scheduling again.

use super::cordon::{NodesArgs, chosen_nodes, set_cordoned};
use crate::connection::Connection;
use crate::error::CliError;

/// Uncordons the chosen nodes.
pub async fn run(connection: &Connection, options: &NodesArgs) -> Result<(), CliError> {
    set_cordoned(connection, &chosen_nodes(connection, options).await?, false).await
}
