//! Connects to an external etcd, with TLS and password authentication if configured.

use std::{io, path::PathBuf, sync::Arc, time::Duration};

use etcd_client::{Client, ConnectOptions};
use futures_util::future::BoxFuture;
use minipod_identity::{
    KeyAndCertificate, connect,
    credentials::Secret,
    reload::{LoadError, Reloaded},
    tls::{self, OwnCertificate, Trust},
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
};
use tokio_rustls::{
    TlsConnector,
    rustls::{ClientConfig, pki_types::ServerName},
};
use tonic::transport::Endpoint;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The keep-alive ping interval and timeout. Without pings, a watch would wait forever for an etcd member that has
/// vanished without closing its connections.
const KEEP_ALIVE: Duration = Duration::from_secs(5);

/// The certificates and credentials for etcd. The default has neither.
#[derive(Debug, Clone, Default)]
pub struct EtcdAccess {
    tls: Option<Arc<Reloaded<Arc<ClientConfig>>>>,
    /// The username and password.
    credentials: Option<(String, Secret)>,
}

/// A connection with or without TLS.
pub trait Connection: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Connection for T {}

impl EtcdAccess {
    /// Enables TLS. `ca_file` holds etcd's CA certificate, and `own` the paths of this server's client certificate and
    /// key. Each new connection uses the current contents of the files.
    ///
    /// # Errors
    /// When a file cannot be read or is invalid.
    pub fn with_tls(self, ca_file: PathBuf, own: Option<[PathBuf; 2]>) -> Result<EtcdAccess, LoadError> {
        let paths = [ca_file].into_iter().chain(own.into_iter().flatten()).collect();
        let config = Reloaded::new(paths, |texts| {
            let own = match texts {
                [_, certificate, key] => Some(KeyAndCertificate { certificate: certificate.clone(), key: key.clone() }),
                _ => None,
            };
            tls::client(&Trust::Authorities(texts[0].clone()), own.as_ref().map(OwnCertificate::new).transpose()?)
        })?;
        Ok(EtcdAccess { tls: Some(Arc::new(config)), ..self })
    }

    /// Sets the username and password for etcd authentication.
    #[must_use]
    pub fn with_credentials(self, user: String, password: Secret) -> EtcdAccess {
        EtcdAccess { credentials: Some((user, password)), ..self }
    }

    /// The URL of the member at `host:port`.
    pub fn url(&self, address: &str) -> String {
        format!("{}://{address}", if self.tls.is_some() { "https" } else { "http" })
    }

    /// Creates a client for the member at `host:port`. It connects immediately if it has credentials, and otherwise on
    /// its first request.
    ///
    /// # Errors
    /// When the address is invalid or authentication fails.
    pub fn client<'a>(
        &'a self,
        address: &'a str,
        mut options: ConnectOptions,
    ) -> BoxFuture<'a, Result<Client, etcd_client::Error>> {
        Box::pin(async move {
            let url = self.url(address);
            let channel = match self.tls.clone() {
                Some(config) => connect::changing_channel(&url, move || config.current(), None, set_up)?,
                None => set_up(Endpoint::from_shared(url)?).connect_lazy(),
            };
            if let Some((user, Secret(password))) = &self.credentials {
                options = options.with_user(user, password).with_auto_token_refresh(true);
            }
            Client::from_channel(etcd_client::Channel::Tonic(channel), Some(options)).await
        })
    }

    /// Opens an HTTP/1 connection to the member at `host:port`.
    ///
    /// # Errors
    /// When the connection or the TLS handshake fails.
    pub async fn connect_http1(&self, address: &str) -> io::Result<Box<dyn Connection>> {
        let stream = TcpStream::connect(address).await?;
        let Some(config) = &self.tls else { return Ok(Box::new(stream)) };
        let mut config = Arc::unwrap_or_clone(config.current());
        config.alpn_protocols.clear();
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        Ok(Box::new(TlsConnector::from(Arc::new(config)).connect(name, stream).await?))
    }
}

fn set_up(endpoint: Endpoint) -> Endpoint {
    endpoint
        .connect_timeout(CONNECT_TIMEOUT)
        .http2_keep_alive_interval(KEEP_ALIVE)
        .keep_alive_timeout(KEEP_ALIVE)
        .keep_alive_while_idle(true)
}
