//! `version`: prints the versions of minictl, of the API server and of the nodes. In a version, the part after `+` is
//! the git commit.

use clap::Args;
use minipod_client::{ClientError, Query};
use minipod_proto::Resource;
use minipod_proto::v1::Node;

use crate::connection::{self, ConnectionArgs};
use crate::console::print;
use crate::error::CliError;
use crate::view::{columns, text};

#[derive(Debug, Args)]
pub struct VersionArgs {
    /// Print only the client version, without contacting a server.
    #[arg(long)]
    pub client: bool,
}

/// Prints the version of minictl. Without `--client` it also prints the addresses of the API servers, the version of
/// the one that responds, and the versions of the nodes.
pub async fn run(args: &ConnectionArgs, options: &VersionArgs) -> Result<(), CliError> {
    print(&format!("minictl: {}\n", minipod_component_base::version::full()))?;
    if options.client {
        return Ok(());
    }

    let connection = connection::open(args)?;
    print(&format!("server:  {}\n", connection.client.servers()))?;
    let of_server = match connection.client.server_version().await {
        Err(ClientError::Unsupported { .. }) => "0.1.0, which does not tell its version".to_owned(),
        answer => answer?,
    };
    print(&format!("apiserver: {}\n", text::line(&of_server)))?;

    let nodes = match connection.client.list::<Node>(&Query::all()).await {
        // A denial is not an error here, because most users have permissions only in their namespaces and may not list
        // nodes.
        Err(ClientError::Denied { .. }) => Vec::new(),
        answer => answer?.items,
    };
    for node in nodes {
        let version = node.status().node_info.as_ref().map_or("unknown", |info| info.kubelet_version.as_str());
        let status = columns::node_status(&node);
        print(&format!("node {}: {} ({status})\n", text::line(node.name()), text::line(version)))?;
    }

    Ok(())
}
