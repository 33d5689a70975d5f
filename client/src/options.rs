//! The settings of a client.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use minipod_identity::credentials::{Credentials, Secret};
use minipod_identity::kubeconfig::Impersonation;
use minipod_identity::proxy::Proxy;

use crate::servers::Servers;

/// The API server's default address.
pub const DEFAULT_SERVER: &str = "http://127.0.0.1:7650";
/// The environment variable with the API servers' addresses, separated by commas.
pub const SERVER_VARIABLE: &str = "MINIPOD_SERVER";

/// Supplies a bearer token that may change during a client's lifetime.
pub trait TokenSource: std::fmt::Debug + Send + Sync {
    /// The token for the next request, if there is one. The request waits for this call.
    fn token(&self) -> Option<Secret>;

    /// Tells the source that a server has not accepted the credentials (401). A call is then repeated once.
    fn rejected(&self) {}
}

/// Settings of a client.
#[derive(Debug, Clone)]
pub struct Options {
    /// Addresses of API servers, in the form of [`Servers`]. The client uses the first that responds.
    pub servers: Vec<String>,
    /// Timeout for opening a connection.
    pub connect_timeout: Duration,
    /// Timeout for a response.
    pub request_timeout: Duration,
    /// Interval between HTTP/2 pings on a connection. It is also the timeout for their responses, after which the
    /// client closes the connection.
    pub keep_alive: Duration,
    /// The credentials for `https://` servers. `None`: the client looks for them in `MINIPOD_KUBECONFIG`, in the
    /// kubeconfig files of minictl's contexts, and in the local API server's admin kubeconfig.
    pub credentials: Option<Credentials>,
    /// minictl's configuration file, if it is not the usual one.
    pub config: Option<PathBuf>,
    /// A bearer token that replaces the certificate or token in `credentials`. The client sends it only with TLS.
    pub token: Option<Secret>,
    /// Replaces the token in `credentials`, unless `token` is set. The client uses it only with TLS.
    pub token_source: Option<Arc<dyn TokenSource>>,
    /// The user to impersonate. `None`: the kubeconfig's `as` field, if the client discovers its own credentials.
    pub impersonation: Option<Impersonation>,
    /// The proxy for `https://` servers. `None`: the kubeconfig's `proxy-url`, if the client discovers its own
    /// credentials.
    pub proxy: Option<Proxy>,
    /// The trace that the client's requests belong to, as a W3C `traceparent`. Pods that the client creates join this
    /// trace.
    pub traceparent: Option<String>,
    /// The name under which the client owns the fields that it writes. `None`: `minipod-grpc`.
    pub field_manager: Option<String>,
    /// Called with each warning that a server adds to a response.
    pub on_warning: fn(&str),
}

impl Default for Options {
    fn default() -> Options {
        Options {
            servers: vec![DEFAULT_SERVER.to_owned()],
            connect_timeout: Duration::from_secs(3),
            request_timeout: Duration::from_secs(15),
            // The client notices within twice this time that a server has stopped.
            keep_alive: Duration::from_secs(4),
            credentials: None,
            config: None,
            token: None,
            token_source: None,
            impersonation: None,
            proxy: None,
            traceparent: None,
            field_manager: None,
            on_warning: |warning| tracing::warn!(warning, "the API server warns"),
        }
    }
}

impl From<Servers> for Options {
    fn from(servers: Servers) -> Options {
        Options { servers: servers.as_slice().to_vec(), ..Options::default() }
    }
}

impl Options {
    /// Default options with the servers in `text`: addresses separated by commas, as in `MINIPOD_SERVER`. `Client::new`
    /// validates the addresses.
    #[must_use]
    pub fn servers(text: &str) -> Options {
        Options { servers: text.split(',').map(str::to_owned).collect(), ..Options::default() }
    }

    /// The servers in `MINIPOD_SERVER`, or [`DEFAULT_SERVER`] if that is unset.
    #[must_use]
    pub fn from_env() -> Options {
        match std::env::var(SERVER_VARIABLE) {
            Ok(text) if !text.trim().is_empty() => Options::servers(&text),
            _ => Options::default(),
        }
    }
}
