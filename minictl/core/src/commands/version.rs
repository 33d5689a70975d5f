//! `version`: prints the versions of minictl, of the API server and of the nodes. In a version, the part after `+` is
//! the git commit.

use clap::Args;
use minipod_client::{ClientError, Query};
use minipod_proto::Resource;
use minipod_proto::v1::Node;
use serde::Serialize;

use crate::args::JsonArgs;
use crate::connection::{self, ConnectionArgs};
use crate::console::{print, print_json};
use crate::error::CliError;
use crate::view::{columns, text};

/// The arguments of `minictl version`.
#[derive(Debug, Args)]
pub struct VersionArgs {
    /// Print only the client version, without contacting a server.
    #[arg(long)]
    pub client: bool,
    #[command(flatten)]
    output: JsonArgs,
}

/// The versions that are known so far.
#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Versions {
    client_version: String,
    servers: Vec<String>,
    server_version: Option<String>,
    nodes: Vec<NodeVersion>,
}

#[derive(Serialize)]
struct NodeVersion {
    name: String,
    version: Option<String>,
    status: String,
}

/// Prints the version of minictl. Without `--client` it also prints the addresses of the API servers, the version of
/// the one that responds, and the versions of the nodes.
pub async fn run(args: &ConnectionArgs, options: &VersionArgs) -> Result<(), CliError> {
    let client_version = minipod_component_base::version::full().to_owned();
    let mut versions = Versions { client_version, ..Versions::default() };
    let outcome = collect(args, options, &mut versions).await;
    let printed = if options.output.is_json() { print_json(&versions) } else { Ok(()) };
    outcome.and(printed)
}

/// Prints each line of text as soon as it is known, because the server may be slow or down.
async fn collect(args: &ConnectionArgs, options: &VersionArgs, versions: &mut Versions) -> Result<(), CliError> {
    let print_text = |line: &str| if options.output.is_json() { Ok(()) } else { print(line) };
    print_text(&format!("minictl: {}\n", versions.client_version))?;
    if options.client {
        return Ok(());
    }

    let connection = connection::open(args)?;
    let servers = connection.client.servers();
    print_text(&format!("server:  {servers}\n"))?;
    versions.servers = servers.split(',').map(|server| server.trim().to_owned()).collect();

    let of_server = connection.client.server_version().await?;
    print_text(&format!("apiserver: {}\n", text::line(&of_server)))?;
    versions.server_version = Some(of_server);

    let nodes = match connection.client.list::<Node>(&Query::all()).await {
        // A denial is not an error here, because most users have permissions only in their namespaces and may not list
        // nodes.
        Err(ClientError::Denied { .. }) => Vec::new(),
        answer => answer?.items,
    };
    for node in nodes {
        let version = node.status().node_info.as_ref().map(|info| info.kubelet_version.clone());
        let status = columns::node_status(&node);
        let shown = text::line(version.as_deref().unwrap_or("unknown"));
        print_text(&format!("node {}: {shown} ({status})\n", text::line(node.name())))?;
        versions.nodes.push(NodeVersion { name: node.name().to_owned(), version, status });
    }

    Ok(())
}
