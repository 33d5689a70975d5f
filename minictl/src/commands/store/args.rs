//! Options of several `store` commands: members of the store to ask instead of the API server.

use std::path::PathBuf;

use clap::Args;
use minipod_store::peer::tls::{PeerTls, TlsFiles};
use minipod_store::remote::RemoteError;

use crate::error::CliError;

/// Members of the store to ask instead of the API server.
#[derive(Debug, Args)]
pub struct EndpointsArgs {
    /// Members of the store to ask instead of the API server: HOST:PORT,… (its --store-listen, a minipod-store, an
    /// etcd).
    #[arg(long, value_name = "LIST", value_delimiter = ',', env = "MINIPOD_STORE_ENDPOINTS", hide_env_values = true)]
    pub endpoints: Vec<String>,
    #[command(flatten)]
    pub tls: StoreTlsArgs,
}

/// A member of the store to ask instead of the API server.
#[derive(Debug, Args)]
pub struct EndpointArgs {
    /// A member of the store to ask instead of the API server: HOST:PORT (its --store-listen, a minipod-store, an
    /// etcd).
    #[arg(long, value_name = "ENDPOINT", env = "MINIPOD_STORE_ENDPOINTS", hide_env_values = true)]
    pub endpoints: Option<String>,
    #[command(flatten)]
    pub tls: StoreTlsArgs,
}

/// The certificates for connections to members of the store.
#[derive(Debug, Args)]
pub struct StoreTlsArgs {
    /// The PEM certificate to show to the store; the three files belong together.
    #[arg(long, value_name = "FILE", env = "MINIPOD_STORE_CERT", hide_env_values = true)]
    store_cert: Option<PathBuf>,
    /// Its PEM key.
    #[arg(long, value_name = "FILE", env = "MINIPOD_STORE_KEY", hide_env_values = true)]
    store_key: Option<PathBuf>,
    /// The PEM certificate of the authority that has signed the store's certificate.
    #[arg(long, value_name = "FILE", env = "MINIPOD_STORE_CACERT", hide_env_values = true)]
    store_cacert: Option<PathBuf>,
}

impl StoreTlsArgs {
    /// Reads the files. `None` if the command line names none.
    pub fn load(&self) -> Result<Option<PeerTls>, CliError> {
        let flags = ["--store-cert", "--store-key", "--store-cacert"];
        let cert = self.store_cert.clone();
        let key = self.store_key.clone();
        let ca = self.store_cacert.clone();
        let files = TlsFiles::from_named_flags(flags, cert, key, ca).map_err(RemoteError::from)?;
        Ok(files.as_ref().map(PeerTls::load).transpose().map_err(RemoteError::from)?)
    }
}
