//! `store restore`: makes a data directory from a saved snapshot.

use std::path::PathBuf;

use clap::Args;
use minipod_store::members::{Members, parse_members};
use minipod_store::service::Cluster;
use minipod_store::tool;

use crate::console::{print, print_stderr};
use crate::error::CliError;

/// The text from which the members of the store derive the id of their cluster. It must equal the token that the API
/// servers use.
const CLUSTER_TOKEN: &str = "minipod";

#[derive(Debug, Args)]
pub struct RestoreArgs {
    /// The saved snapshot.
    snapshot: PathBuf,
    /// The directory to make.
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// The members, as for the API servers: name=https://host:port,…
    #[arg(long, value_name = "LIST", value_parser = parse_members, requires = "name")]
    peers: Option<Members>,
    /// The name of this member in --peers.
    #[arg(long, requires = "peers")]
    name: Option<String>,
    /// Raise the revision by this number and compact all history before it, so that clients that saw newer data
    /// load everything again; 0 keeps the snapshot's revision.
    #[arg(long, value_name = "NUMBER", default_value_t = 1_000_000_000)]
    bump_revision: u32,
}

/// Makes the data directory, and prints the command that starts an API server with it.
pub fn run(options: &RestoreArgs) -> Result<(), CliError> {
    let RestoreArgs { snapshot, data_dir, peers, name, bump_revision } = options;
    let name = name.as_deref().unwrap_or("default");
    let cluster = match peers {
        Some(members) => Cluster::New { members: members.clone(), token: CLUSTER_TOKEN.to_owned() },
        None => Cluster::Alone { peer_urls: Vec::new() },
    };
    let revision = tool::restore(snapshot, data_dir, name, &cluster, *bump_revision)?;
    print(&format!("restored {} at revision {revision}\n", data_dir.display()))?;
    super::keys::restore(snapshot, data_dir)?;
    let more = match peers {
        Some(_) => format!(" --name={name} --peers=…, and the same on every other member"),
        None => String::new(),
    };
    print_stderr!("start it with: minipod-apiserver --store=embedded --data-dir={}{more}", data_dir.display());
    Ok(())
}
