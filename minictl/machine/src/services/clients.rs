//! API clients with the credentials of this machine's daemons.

use std::path::{Path, PathBuf};

use minictl_core::connection::{self, ConnectionArgs};
use minictl_core::error::CliError;
use minipod_client::Client;

use super::options::OptionsFile;

/// The path of the node agent's kubeconfig on this machine.
pub fn node_kubeconfig(options: &OptionsFile) -> PathBuf {
    options.flag("--kubeconfig").map_or_else(|| options.agent_data_dir().join("node.conf"), PathBuf::from)
}

/// A client for this machine's API server only. `kubeconfig_path` is its `admin.conf`, which lists that server first.
pub fn own_server(kubeconfig_path: &Path) -> Result<Client, CliError> {
    let all = client_at(kubeconfig_path, &[])?;
    let first = all.each().next();
    Ok(first.unwrap_or(all))
}

/// A client with the given kubeconfig. Any `addresses` (`HOST:PORT`) override its API servers.
pub fn client_at(kubeconfig_path: &Path, addresses: &[String]) -> Result<Client, CliError> {
    let urls: Vec<String> = addresses.iter().map(|address| format!("https://{address}")).collect();
    let args = ConnectionArgs {
        kubeconfig: Some(kubeconfig_path.to_owned()),
        server: Some(urls.join(",")),
        ..ConnectionArgs::default()
    };
    Ok(connection::open(&args)?.client)
}
