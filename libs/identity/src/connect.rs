//! Connects gRPC clients with TLS. The module has its own connector, because with tonic's TLS a renewed certificate
//! would need a new channel.

use std::{
    future::Future,
    io,
    net::{IpAddr, Ipv4Addr, UdpSocket},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use hyper_util::rt::TokioIo;
use rustls::{CertificateError as Reason, ClientConfig, Error, InvalidMessage, pki_types::ServerName};
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, client::TlsStream};
use tonic::{
    codegen::{Service, http::Uri},
    transport::{Channel, Endpoint},
};

use crate::proxy::Proxy;

/// The file with the IP address at which others reach this machine, if `minictl init` or `minictl join` was given one.
pub const OWN_ADDRESS_FILE: &str = "/etc/minipod/address";

/// The address in [`OWN_ADDRESS_FILE`].
#[must_use]
pub fn own_address() -> Option<IpAddr> {
    std::fs::read_to_string(OWN_ADDRESS_FILE).ok()?.trim().parse().ok()
}

/// The file with the DNS name of this machine's API server, if `minictl init` or `minictl join` was given one.
pub const OWN_NAME_FILE: &str = "/etc/minipod/dns-name";

/// Whether `host` is the name in [`OWN_NAME_FILE`]. This machine reaches that server at loopback, so it depends neither
/// on DNS nor on its router.
#[must_use]
pub fn is_own_name(host: &str) -> bool {
    let is_name = !host.is_empty() && host.parse::<IpAddr>().is_err();
    is_name && std::fs::read_to_string(OWN_NAME_FILE).is_ok_and(|own| own.trim().eq_ignore_ascii_case(host))
}

/// Creates a channel to an `https://` address. The channel connects lazily, on the first call. `set_up` sets the
/// endpoint's timeouts and HTTP/2 window sizes. `server_name` is the name in the server's certificate, if that name
/// differs from the host in `address`.
///
/// # Errors
/// When the address is invalid.
pub fn channel(
    address: &str,
    config: Arc<ClientConfig>,
    server_name: Option<String>,
    set_up: impl FnOnce(Endpoint) -> Endpoint,
) -> Result<Channel, tonic::transport::Error> {
    changing_channel(address, move || Arc::clone(&config), server_name, set_up)
}

/// Like [`channel`], but calls `config` for each new connection.
///
/// # Errors
/// When the address is invalid.
pub fn changing_channel(
    address: &str,
    config: impl Fn() -> Arc<ClientConfig> + Send + Sync + 'static,
    server_name: Option<String>,
    set_up: impl FnOnce(Endpoint) -> Endpoint,
) -> Result<Channel, tonic::transport::Error> {
    open(address, Connector { config: Arc::new(config), server_name, proxy: None }, set_up)
}

/// Like [`channel`], but all connections go through `proxy`.
///
/// # Errors
/// When the address is invalid.
pub fn proxied_channel(
    address: &str,
    config: Arc<ClientConfig>,
    server_name: Option<String>,
    proxy: Proxy,
    set_up: impl FnOnce(Endpoint) -> Endpoint,
) -> Result<Channel, tonic::transport::Error> {
    let config = Arc::new(move || Arc::clone(&config));
    open(address, Connector { config, server_name, proxy: Some(proxy) }, set_up)
}

fn open(
    address: &str,
    connector: Connector,
    set_up: impl FnOnce(Endpoint) -> Endpoint,
) -> Result<Channel, tonic::transport::Error> {
    // tonic refuses an https:// endpoint unless tonic itself does the TLS. So the endpoint gets http://, and `origin`
    // puts https:// back into the requests.
    let plain = address.strip_prefix("https://").map_or_else(|| address.to_owned(), |rest| format!("http://{rest}"));
    let endpoint = Endpoint::from_shared(plain)?;
    let endpoint = match address.parse() {
        Ok(origin) => endpoint.origin(origin),
        Err(_) => endpoint,
    };
    Ok(set_up(endpoint).connect_with_connector_lazy(connector))
}

#[derive(Clone)]
struct Connector {
    config: Arc<dyn Fn() -> Arc<ClientConfig> + Send + Sync>,
    server_name: Option<String>,
    proxy: Option<Proxy>,
}

impl Service<Uri> for Connector {
    type Response = TokioIo<TlsStream<TcpStream>>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let config = (self.config)();
        let server_name = self.server_name.clone();
        let proxy = self.proxy.clone();
        Box::pin(async move {
            let host = uri.host().unwrap_or_default().trim_matches(['[', ']']).to_owned();
            let name = server_name.unwrap_or_else(|| host.clone());
            let name = ServerName::try_from(name).map_err(io::Error::other)?;
            let stream = match proxy {
                Some(proxy) => proxy.connect(uri).await?,
                None => connect(&host, uri.port_u16().unwrap_or(443), own_address()).await?,
            };
            stream.set_nodelay(true)?;
            let connected = TlsConnector::from(config).connect(name, stream).await;
            connected.map(TokioIo::new).map_err(with_advice)
        })
    }
}

/// Behind 1:1 NAT, this machine's advertised address (`own`) belongs to a router that may not support hairpinning, so a
/// local server is reached over loopback. Other ports of the router may forward to other machines.
async fn connect(host: &str, port: u16, own: Option<IpAddr>) -> io::Result<TcpStream> {
    let is_of_router = own.is_some_and(|own| host.parse() == Ok(own) && UdpSocket::bind((own, 0)).is_err());
    if (is_of_router || is_own_name(host))
        && let Ok(stream) = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await
    {
        return Ok(stream);
    }
    TcpStream::connect((host, port)).await
}

const NO_TLS_MESSAGE: &str = "the server does not speak TLS at this port: use http://, or the port of --secure-listen";

/// Adds a hint for the user to a TLS handshake error.
fn with_advice(error: io::Error) -> io::Error {
    let advice = match error.get_ref().and_then(|cause| cause.downcast_ref::<Error>()) {
        Some(Error::InvalidMessage(InvalidMessage::InvalidContentType)) => return io::Error::other(NO_TLS_MESSAGE),
        Some(Error::InvalidCertificate(reason)) => match reason {
            Reason::NotValidForName | Reason::NotValidForNameContext { .. } => {
                "use one of the server's names, or start the API server with --tls-san=NAME"
            }
            Reason::UnknownIssuer | Reason::BadSignature => "use a kubeconfig or a join token of this server's cluster",
            _ => return error,
        },
        _ => return error,
    };
    io::Error::other(format!("{error}; {advice}"))
}
