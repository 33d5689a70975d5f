//! The node agent's registry configuration: mirrors, TLS and credentials.

mod address;
mod docker_config;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

pub use self::address::Address;
use super::keyring::Keyring;

/// A registry that sends no data for this long is considered stalled.
const DEFAULT_IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// The user name that marks an identity token. docker's credential helpers write it in the same way.
const TOKEN_USER: &str = "<token>";

/// User and password for a registry, or an identity token.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Credentials {
    /// The user's name, or `<token>` if `password` is an identity token.
    pub user: String,
    /// The password or token.
    pub password: String,
}

impl Credentials {
    /// Credentials from an identity token, which a registry issued in place of a password. The agent exchanges it for
    /// short-lived tokens.
    #[must_use]
    pub fn of_identity_token(token: String) -> Self {
        Self { user: TOKEN_USER.to_owned(), password: token }
    }

    /// The identity token, if these credentials are one.
    #[must_use]
    pub fn identity_token(&self) -> Option<&str> {
        (self.user == TOKEN_USER).then_some(&self.password)
    }
}

impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Credentials({})", self.user)
    }
}

/// The node's configuration for registries.
#[derive(Debug, Clone)]
pub struct Registries {
    /// `host[:port]` of registries that the agent contacts without TLS.
    pub plain_http: Vec<String>,
    /// Whether the agent may fall back to plain HTTP for an image such as `localhost:5000/app`, whose name has a
    /// loopback host. This setting does not apply to mirrors.
    pub plain_http_on_loopback: bool,
    /// By registry: the mirrors to try before it, in order.
    pub mirrors: BTreeMap<String, Vec<Address>>,
    /// The node's own credentials.
    pub credentials: Keyring,
    /// The file with the node's own credentials. The agent reads the file again for each pull, because some registries'
    /// tokens expire after half a day.
    pub credentials_file: Option<PathBuf>,
    /// How long a connection to a registry may stay idle.
    pub idle_timeout: Duration,
    /// The directory that has a subdirectory of certificates for each registry, see `certs.rs`.
    pub certs_dir: PathBuf,
}

/// The default directory for registry certificates.
pub const DEFAULT_CERTS_DIR: &str = "/etc/minipod/certs.d";

impl Default for Registries {
    fn default() -> Self {
        let (plain_http, mirrors, credentials, credentials_file) = Default::default();
        let plain_http_on_loopback = true;
        let idle_timeout = DEFAULT_IDLE_TIMEOUT;
        let certs_dir = DEFAULT_CERTS_DIR.into();
        Self { plain_http, plain_http_on_loopback, mirrors, credentials, credentials_file, idle_timeout, certs_dir }
    }
}

impl Registries {
    /// The node's current credentials. If their file cannot be read, returns the credentials that the agent read at
    /// startup.
    pub(super) fn node_credentials(&self) -> Cow<'_, Keyring> {
        match self.credentials_file.as_deref().map(Self::read_credentials) {
            None => Cow::Borrowed(&self.credentials),
            Some(Ok(now)) => Cow::Owned(now),
            Some(Err(error)) => {
                tracing::warn!(error, "the node shows registries the credentials that it had at the agent's start");
                Cow::Borrowed(&self.credentials)
            }
        }
    }

    /// Reads a credentials file.
    ///
    /// # Errors
    /// The file's path, and why it cannot be used.
    pub fn read_credentials(path: &Path) -> Result<Keyring, String> {
        let text = std::fs::read(path).map_err(|error| error.to_string());
        text.and_then(|text| Self::docker_config(&text)).map_err(|error| format!("{}: {error}", path.display()))
    }

    /// Reads credentials in the format of docker's config.json, which Kubernetes' Secrets of type
    /// `kubernetes.io/dockerconfigjson` use too.
    ///
    /// # Errors
    /// A description of the problem. The description does not quote `text`, which contains passwords.
    pub fn docker_config(text: &[u8]) -> Result<Keyring, String> {
        docker_config::read(text)
    }
}
