//! `--join`: an additional API server gets the cluster's keys with a join token, before its datastore starts.

use std::path::{Path, PathBuf};

use minipod_apiserver_members::joining::{MemberRecord, has_log};
use minipod_apiserver_pki::PkiDirectory;
use minipod_client::{Servers, daemon};
use minipod_identity::{join::JoinToken, tls::fingerprint};
use minipod_proto::v1::JoiningMachine;
use minipod_store::members::host_and_port;

use super::{Config, StartError, StoreBackend, advertise, store};

/// The flags with which an API server joins a cluster.
#[derive(Debug, clap::Args)]
#[command(about = None)]
pub struct JoinFlags {
    /// Join token from `minictl token create --for=apiserver`. The server uses it to fetch the cluster's CA and keys
    /// from a running API server. With --store=embedded and without --peers, it also joins the datastore as a member.
    /// The token is needed only once.
    #[arg(
        long,
        env = "MINIPOD_APISERVER_JOIN",
        hide_env_values = true,
        value_name = "TOKEN",
        conflicts_with = "ca_cert"
    )]
    join: Option<JoinToken>,
    /// API servers to fetch the keys from, https://HOST:PORT [default: those in the token].
    #[arg(long, value_name = "URL", requires = "join")]
    server: Option<Servers>,
    /// Kubeconfig of this machine's node agent. It allows a joining server to use that node's name even if the node is
    /// registered with a different address.
    #[arg(long, env = "MINIPOD_NODE_KUBECONFIG", value_name = "FILE")]
    node_kubeconfig: Option<PathBuf>,
}

impl JoinFlags {
    /// Whether `--join` is set.
    #[must_use]
    pub fn has_token(&self) -> bool {
        self.join.is_some()
    }

    /// Fetches and saves the cluster's keys. For an embedded datastore, it also saves the addresses of the members to
    /// join. Does nothing without a token, or if the server already has the keys. Waits until an API server responds.
    ///
    /// # Errors
    /// When the cluster refuses the token or the name, the data directory belongs to another cluster, or a file cannot
    /// be read or written.
    pub async fn join_cluster(&self, config: &Config) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        // Reading the id of an earlier join repairs its file, and lets the scrubber know of it.
        if config.pki.dir.is_dir() {
            let _ = daemon::saved_machine_id(&config.pki.dir.join("join"));
        }

        let Some(token) = &self.join else { return Ok(()) };
        let directory = PkiDirectory(config.pki.dir.clone());
        let other_cluster =
            |dir: &Path, what| format!("{} has {what} of another cluster; use an empty --data-dir", dir.display());
        if let Some(own) = directory.read()? {
            let is_ours = fingerprint(&own.authority_certificate).ok() == Some(token.authority);
            return if is_ours { Ok(()) } else { Err(other_cluster(&directory.0, "the keys").into()) };
        }

        let store_dir = if let StoreBackend::Embedded(dir) = &config.store { Some(dir) } else { None };
        let record = store_dir.map(|dir| MemberRecord::read(dir)).transpose()?.flatten();
        if let Some(dir) = store_dir.filter(|dir| record.is_none() && has_log(dir)) {
            return Err(other_cluster(dir, "the datastore").into());
        }

        let token = daemon::at_servers(token, self.server.as_ref());
        let joining = match store_dir {
            Some(dir) => self.describe_member(dir, record.clone().unwrap_or_default(), config)?,
            None => daemon::this_machine(),
        };
        let (keys, join_at) = daemon::cluster_keys_as(&directory.0, &token, store_dir.is_some(), joining).await?;

        // Write the member record first. If only the keys were saved, a restart would create a second datastore for the
        // cluster.
        if let Some(dir) = store_dir {
            MemberRecord { join_at, ..record.unwrap_or_default() }.write(dir)?;
        }
        Ok(directory.write(&keys)?)
    }

    /// The name and peer URL that this server will have as a datastore member.
    fn describe_member(&self, dir: &Path, record: MemberRecord, config: &Config) -> Result<JoiningMachine, StartError> {
        let (identity, _) = advertise::identity(config, config.listen, config.secure.map(|secure| secure.address))?;
        let MemberRecord { name, url, .. } = store::member_identity(dir, record, config, &identity).record;

        let mut joining = daemon::this_machine();
        joining.hosts.extend(host_and_port(&url).map(|(host, _)| host.to_owned()));
        let node_machine = self.node_kubeconfig.as_deref().and_then(daemon::saved_machine_id).unwrap_or_default();

        Ok(JoiningMachine { member_name: name, peer_url: url, node_machine, ..joining })
    }
}
