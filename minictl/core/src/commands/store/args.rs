//! Flags shared by the `minictl store` commands for connecting directly to datastore members instead of the API server.

use std::path::PathBuf;

use clap::Args;
use minipod_store::peer::tls::{PeerTls, TlsFiles};
use minipod_store::remote::RemoteError;

use crate::error::CliError;

/// Datastore members to query instead of the API server.
#[derive(Debug, Args)]
pub struct EndpointsArgs {
    /// Query these datastore members directly, as HOST:PORT,… (an API server's --store-listen, minipod-store or etcd).
    #[arg(long, value_name = "LIST", value_delimiter = ',', env = "MINIPOD_STORE_ENDPOINTS", hide_env_values = true)]
    pub endpoints: Vec<String>,
    #[command(flatten)]
    pub tls: StoreTlsArgs,
}

/// A datastore member to query instead of the API server.
#[derive(Debug, Args)]
pub struct EndpointArgs {
    /// Query this datastore member directly, as HOST:PORT (an API server's --store-listen, minipod-store or etcd).
    #[arg(long, value_name = "ENDPOINT", env = "MINIPOD_STORE_ENDPOINTS", hide_env_values = true)]
    pub endpoints: Option<String>,
    #[command(flatten)]
    pub tls: StoreTlsArgs,
}

/// TLS files for connections to datastore members.
#[derive(Debug, Args)]
pub struct StoreTlsArgs {
    /// Client certificate for the datastore (PEM). Requires --store-key and --store-cacert.
    #[arg(long, value_name = "FILE", env = "MINIPOD_STORE_CERT", hide_env_values = true)]
    store_cert: Option<PathBuf>,
    /// Private key of the client certificate (PEM).
    #[arg(long, value_name = "FILE", env = "MINIPOD_STORE_KEY", hide_env_values = true)]
    store_key: Option<PathBuf>,
    /// CA certificate to verify the datastore with (PEM).
    #[arg(long, value_name = "FILE", env = "MINIPOD_STORE_CACERT", hide_env_values = true)]
    store_cacert: Option<PathBuf>,
}

impl StoreTlsArgs {
    /// Reads the files. `None` if none were specified.
    pub fn load(&self) -> Result<Option<PeerTls>, CliError> {
        let flags = ["--store-cert", "--store-key", "--store-cacert"];
        let cert = self.store_cert.clone();
        let key = self.store_key.clone();
        let ca = self.store_cacert.clone();
        let files = TlsFiles::from_named_flags(flags, cert, key, ca).map_err(RemoteError::from)?;
        Ok(files.as_ref().map(PeerTls::load).transpose().map_err(RemoteError::from)?)
    }
}
