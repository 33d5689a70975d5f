//! `--join`: a further API server gets the cluster's keys with a join token, before its store starts.

use minipod_client::{Servers, daemon};
use minipod_identity::{join::JoinToken, tls::fingerprint};

use crate::pki::Directory;

/// The flags with which an API server joins a cluster.
#[derive(Debug, clap::Args)]
#[command(about = None)]
pub struct JoinFlags {
    /// The token of `minictl token create --for=apiserver`. With it, this server gets the cluster's CA and keys from a
    /// running API server. It needs the token only once.
    #[arg(
        long,
        env = "MINIPOD_APISERVER_JOIN",
        hide_env_values = true,
        value_name = "TOKEN",
        conflicts_with = "ca_cert"
    )]
    join: Option<JoinToken>,
    /// The API servers to ask for the keys, https://HOST:PORT [default: those in the token].
    #[arg(long, value_name = "URL", requires = "join")]
    server: Option<Servers>,
}

impl JoinFlags {
    /// Writes the cluster's keys into the directory. Does nothing without a token, or if the directory has these keys.
    /// Waits as long as no API server answers.
    ///
    /// # Errors
    /// When the cluster refuses the token, or the directory has the keys of another cluster.
    pub async fn fetch_keys(&self, directory: &Directory) -> Result<(), String> {
        let Some(token) = &self.join else { return Ok(()) };
        let failed = |error: &dyn std::fmt::Display| format!("--join: {error}");
        if let Some(own) = directory.read().map_err(|error| failed(&error))? {
            if fingerprint(&own.authority_certificate).ok() == Some(token.authority) {
                return Ok(());
            }
            return Err(format!(
                "--join: {} has the keys of another cluster; use an empty --data-dir",
                directory.0.display()
            ));
        }
        let token = daemon::at_servers(token, self.server.as_ref());
        let keys = daemon::cluster_keys(&directory.0, &token).await.map_err(|error| failed(&error))?;
        directory.write(&keys).map_err(|error| failed(&error))
    }
}
