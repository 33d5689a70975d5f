//! `minictl store restore`: creates a datastore directory from a snapshot.

use std::path::Path;

use minictl_core::commands::machine::{DEFAULT_REVISION_BUMP, StoreRestoreArgs};
use minictl_core::commands::store;
use minictl_core::console::{print, print_stderr};
use minictl_core::error::CliError;
use minipod_store::admin;
use minipod_store::service::Cluster;

use crate::services::Service;
use crate::services::options::OptionsFile;
use crate::services::store_dir::StoreDir;

/// The string from which the datastore members derive their cluster id. It must equal the token that the API servers
/// use.
const CLUSTER_TOKEN: &str = "minipod";
/// The member name in a single-member datastore.
const ONLY_MEMBER: &str = "default";

/// Creates the data directory, and prints the command that starts an API server with it.
pub fn run(options: &StoreRestoreArgs) -> Result<(), CliError> {
    let StoreRestoreArgs { snapshot, data_dir, peers, name, bump_revision, set_aside } = options;
    let name = name.as_deref().unwrap_or(ONLY_MEMBER);
    let cluster = match peers {
        Some(members) => Cluster::New { members: members.clone(), token: CLUSTER_TOKEN.to_owned() },
        None => Cluster::SingleMember { peer_urls: Vec::new() },
    };

    store::keys::verify(snapshot)?;
    if *set_aside && data_dir.exists() {
        set_store_aside(snapshot, data_dir)?;
    }

    restore(snapshot, data_dir, name, &cluster, *bump_revision)?;
    store::print_how_to_reopen();
    if is_of_service(data_dir) {
        print_stderr!(
            "start it with: minictl init{}",
            if peers.is_some() { ", and the same on every other member" } else { "" }
        );
        return Ok(());
    }

    if *set_aside {
        print_stderr!("start the API server again, in the same way as before");
        return Ok(());
    }

    let more = match peers {
        Some(_) => format!(" --name={name} --peers=…, and the same on every other member"),
        None => String::new(),
    };
    print_stderr!("start it with: minipod-apiserver --store=embedded --data-dir={}{more}", data_dir.display());
    Ok(())
}

/// Moves the existing datastore aside, unless the snapshot is damaged or a server uses the directory.
fn set_store_aside(snapshot: &Path, data_dir: &Path) -> Result<(), CliError> {
    admin::verify_snapshot(snapshot)?;

    let dir = StoreDir(data_dir.to_owned());
    let _lock = dir.lock()?;
    dir.set_aside(store::keys::has_keys(snapshot))
}

/// Creates the data directory of a single-member datastore.
pub fn restore_single_member(snapshot: &Path, data_dir: &Path) -> Result<(), CliError> {
    restore(snapshot, data_dir, ONLY_MEMBER, &Cluster::SingleMember { peer_urls: Vec::new() }, DEFAULT_REVISION_BUMP)
}

fn restore(snapshot: &Path, data_dir: &Path, name: &str, cluster: &Cluster, bump: u32) -> Result<(), CliError> {
    let revision = admin::restore(snapshot, data_dir, name, cluster, bump)?;
    print(&format!("restored {} at revision {revision}\n", data_dir.display()))?;
    store::keys::restore(snapshot, data_dir)
}

/// Whether the API server service on this machine uses the directory.
fn is_of_service(data_dir: &Path) -> bool {
    let own =
        OptionsFile::read(Service::ApiServer).ok().and_then(|options| StoreDir::of(&options).0.canonicalize().ok());
    own.is_some() && own == data_dir.canonicalize().ok() && Service::ApiServer.is_installed()
}
