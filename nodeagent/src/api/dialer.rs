//! Connects the agent to API servers, with TLS and the node's certificate if the address begins with `https://`.

use std::time::Duration;

use minipod_client::Credentials;
use minipod_component_base::window::CONNECTION_WINDOW_BYTES;
use minipod_identity::tls::{TlsError, Trust};
use tonic::transport::{Channel, Endpoint};

/// Time limit for opening a connection.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The agent sends an HTTP/2 ping after this long without traffic, to detect a half-open connection or a stopped
/// server. This exceeds the 5 s heartbeat interval, so a healthy connection needs no pings.
const PING_AFTER: Duration = Duration::from_millis(5_500);
/// Timeout for the reply to a ping.
const PING_TIMEOUT: Duration = Duration::from_secs(3);

/// Connects to API servers.
#[derive(Debug, Clone, Default)]
pub struct Dialer {
    /// The node's TLS client credentials. `None` if the node uses the API servers' plaintext port.
    pub credentials: Option<Credentials>,
}

/// Why the agent cannot connect.
#[derive(Debug, thiserror::Error)]
pub enum DialError {
    /// An address in `--server` is not valid.
    #[error("API server address {0:?}")]
    Address(String, #[source] tonic::transport::Error),
    /// The API server is unreachable.
    #[error("connect to the API server")]
    Connect(#[source] tonic::transport::Error),
    /// The node's credentials cannot be used.
    #[error("use the node's credentials")]
    Credentials(#[source] TlsError),
}

impl Dialer {
    /// Connects to an API server. With TLS, the connection is opened lazily, by the first gRPC call on the channel.
    ///
    /// # Errors
    /// See [`DialError`].
    pub async fn connect(&self, server: &str) -> Result<Channel, DialError> {
        self.connect_within(server, CONNECT_TIMEOUT).await
    }

    /// As [`Dialer::connect`], with `limit` as the time limit for opening the connection.
    ///
    /// # Errors
    /// See [`DialError`].
    pub async fn connect_within(&self, server: &str, limit: Duration) -> Result<Channel, DialError> {
        let configure = |endpoint| configure(endpoint).connect_timeout(limit);
        if server.starts_with("https://") {
            let credentials = self.credentials.clone().unwrap_or_else(|| Credentials::none(Trust::System));
            return credentials.channel(server, configure).map_err(DialError::Credentials);
        }
        let endpoint =
            Endpoint::from_shared(server.to_owned()).map_err(|error| DialError::Address(server.to_owned(), error))?;
        configure(endpoint).connect().await.map_err(DialError::Connect)
    }
}

fn configure(endpoint: Endpoint) -> Endpoint {
    endpoint
        .tcp_nodelay(true)
        .http2_keep_alive_interval(PING_AFTER)
        .keep_alive_timeout(PING_TIMEOUT)
        .keep_alive_while_idle(true)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
}
