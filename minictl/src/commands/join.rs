//! `join`: gets the login of a new node with a join token.

use std::path::PathBuf;

use clap::Args;
use minipod_client::daemon::DaemonLogin;
use minipod_identity::join::JoinToken;

use crate::console::print;
use crate::error::CliError;

#[derive(Debug, Args)]
pub struct JoinArgs {
    /// The token that `minictl token create` has printed.
    token: JoinToken,
    /// The node's name [default: the host name].
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// The agent's --data-dir. The login is the file node.conf there.
    #[arg(long, value_name = "DIR", default_value = "/var/lib/minipod")]
    data_dir: PathBuf,
}

/// Writes the login of the machine's node agent.
pub async fn run(options: &JoinArgs) -> Result<(), CliError> {
    let name = match &options.name {
        Some(name) => name.clone(),
        None => std::fs::read_to_string("/proc/sys/kernel/hostname")
            .map_err(CliError::file("read", "/proc/sys/kernel/hostname"))?
            .trim()
            .to_lowercase(),
    };
    let path = options.data_dir.join("node.conf");
    let joined = DaemonLogin::join(&path, &options.token, &name).await;
    joined.map_err(|error| {
        CliError::usage(error.to_string(), "ask the cluster's administrator for a new token: minictl token create")
    })?;
    print(&format!(
        "node {name:?} has its login in {}; now start or restart its agent: minipod-nodeagent\n",
        path.display()
    ))
}
