//! `--join`: an additional API server gets the cluster's keys with a join token, before its store starts.

use std::path::Path;

use minipod_apiserver_members::growth::{MemberRecord, has_log};
use minipod_apiserver_pki::Directory;
use minipod_client::{Servers, daemon};
use minipod_identity::{join::JoinToken, tls::fingerprint};

use super::{Config, StoreAt};

/// The flags with which an API server joins a cluster.
#[derive(Debug, clap::Args)]
#[command(about = None)]
pub struct JoinFlags {
    /// The token of `minictl token create --for=apiserver`. With it, this server gets the cluster's CA and keys from a
    /// running API server. With --store=embedded and without --peers, it also becomes a member of their store. It needs
    /// the token only once.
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
    /// Fetches and saves the cluster's keys. For an embedded store, it also saves the addresses of the members to join.
    /// Does nothing without a token, or if the server already has the keys. Waits until an API server answers.
    ///
    /// # Errors
    /// When the cluster refuses the token, the data directory belongs to another cluster, or a file cannot be read or
    /// written.
    pub async fn join_cluster(&self, config: &Config) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        let Some(token) = &self.join else { return Ok(()) };
        let directory = Directory(config.pki.dir.clone());
        let other_cluster =
            |dir: &Path, what| format!("{} has {what} of another cluster; use an empty --data-dir", dir.display());
        if let Some(own) = directory.read()? {
            let is_ours = fingerprint(&own.authority_certificate).ok() == Some(token.authority);
            return if is_ours { Ok(()) } else { Err(other_cluster(&directory.0, "the keys").into()) };
        }
        let store_dir = if let StoreAt::Embedded(dir) = &config.store { Some(dir) } else { None };
        let record = store_dir.map(|dir| MemberRecord::read(dir)).transpose()?.flatten();
        if let Some(dir) = store_dir.filter(|dir| record.is_none() && has_log(dir)) {
            return Err(other_cluster(dir, "the store").into());
        }
        let token = daemon::at_servers(token, self.server.as_ref());
        let (keys, join_at) = daemon::cluster_keys(&directory.0, &token, store_dir.is_some()).await?;
        // Write the record first. If only the keys were saved, a restart would create a second store for the cluster.
        if let Some(dir) = store_dir {
            MemberRecord { join_at, ..record.unwrap_or_default() }.write(dir)?;
        }
        Ok(directory.write(&keys)?)
    }
}
