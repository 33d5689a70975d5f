//! Serves the kubelet's read-only endpoints ("pages": metrics, stats and the pod list) to clients that scrape kubelets
//! directly. The port opens only with `--kubelet-listen`. It speaks HTTP/1.1 over TLS, and each request is
//! authenticated and authorized.

mod certificate;
mod requests;
mod reviews;

use std::convert::Infallible;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use prost::bytes::Bytes;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

use crate::connections::Connections;
use crate::pages::KubeletPages;
use crate::pod::host::PodHost;
use certificate::ServingCertificate;
use requests::Handler;
use reviews::AccessReviewer;

/// Time limit for the TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// An idle connection is closed after this time, which is longer than the usual scrape interval.
const IDLE_TIMEOUT: Duration = Duration::from_secs(90);
/// A connection accepts no more requests after this time, and closes at most [`IDLE_TIMEOUT`] later. So a client that
/// does not read its response cannot keep it in memory.
const CONNECTION_LIFETIME: Duration = Duration::from_secs(600);
/// Maximum size of a request's headers.
const HEAD_LIMIT_BYTES: usize = 64 << 10;
/// Back-off after a failed `accept`. The usual cause is that the process has too many open files.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// The flags for the port.
#[derive(Debug, Clone, clap::Args)]
pub struct KubeletPortArgs {
    /// Address at which the node serves the kubelet's metrics, statistics and list of pods, such as 0.0.0.0:10250. The
    /// port uses TLS, and requires authentication and authorization [default: no port].
    #[arg(long, env = "MINIPOD_KUBELET_LISTEN", value_name = "ADDRESS:PORT", value_parser = parse_address)]
    pub kubelet_listen: Option<SocketAddr>,
    /// PEM file with the certificate for --kubelet-listen. The agent reads it for each connection [default: a
    /// self-signed certificate].
    #[arg(long, value_name = "FILE", requires_all = ["kubelet_listen", "kubelet_key"])]
    pub kubelet_certificate: Option<PathBuf>,
    /// PEM file with the key of --kubelet-certificate.
    #[arg(long, value_name = "FILE", requires = "kubelet_certificate")]
    pub kubelet_key: Option<PathBuf>,
}

impl KubeletPortArgs {
    /// Checks the files of `--kubelet-certificate` and `--kubelet-key`, if they are set.
    ///
    /// # Errors
    /// When they cannot be used.
    pub fn check_certificate(&self) -> Result<(), String> {
        match (&self.kubelet_certificate, &self.kubelet_key) {
            (Some(certificate), Some(key)) => ServingCertificate::of_files(certificate, key).map(drop),
            _ => Ok(()),
        }
    }
}

fn parse_address(text: &str) -> Result<SocketAddr, &'static str> {
    let address = text.parse().ok().filter(|address: &SocketAddr| address.port() != 0);
    address.ok_or("want an IP address and a port from 1 to 65535, such as 0.0.0.0:10250")
}

/// Opens the port if the flags enable it, and serves it until the agent exits.
///
/// # Errors
/// When the address or the certificate cannot be used.
pub async fn open(args: &KubeletPortArgs, host: &PodHost, pages: Arc<KubeletPages>) -> Result<(), String> {
    let Some(address) = args.kubelet_listen else { return Ok(()) };
    let certificate = match (&args.kubelet_certificate, &args.kubelet_key) {
        (Some(certificate), Some(key)) => ServingCertificate::of_files(certificate, key)?,
        _ => ServingCertificate::self_signed(&host.node.name, host.node.ip())?,
    };

    let listener = TcpListener::bind(address).await.map_err(|error| {
        format!("--kubelet-listen {address}: {error}; want an address of this machine, and a port that is free")
    })?;
    tracing::info!(%address, "serving the kubelet's pages");
    let handler = Handler { node: host.node.name.clone(), pages, reviews: AccessReviewer::new(host.tokens.clone()) };
    tokio::spawn(accept(listener, certificate, Arc::new(handler)));
    Ok(())
}

async fn accept(listener: TcpListener, certificate: ServingCertificate, handler: Arc<Handler>) {
    let mut connections = Connections::default();
    loop {
        let (stream, client) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "accept a connection at the kubelet's port");
                tokio::time::sleep(ACCEPT_BACKOFF).await;
                continue;
            }
        };

        let served = serve(stream, certificate.acceptor(), Arc::clone(&handler));
        let task = tokio::spawn(async move {
            if let Err(error) = served.await {
                tracing::debug!(%client, %error, "a connection at the kubelet's port has ended");
            }
        });
        connections.add(client.ip(), task.abort_handle());
    }
}

async fn serve(stream: TcpStream, acceptor: TlsAcceptor, handler: Arc<Handler>) -> std::io::Result<()> {
    stream.set_nodelay(true)?;
    let stream = timeout(HANDSHAKE_TIMEOUT, acceptor.accept(stream)).await??;
    let shown = stream.get_ref().1.peer_certificates().unwrap_or_default();
    let certificates: Vec<Bytes> = shown.iter().map(|der| Bytes::copy_from_slice(der)).collect();
    let service = service_fn(move |request: http::Request<hyper::body::Incoming>| {
        let handler = Arc::clone(&handler);
        let certificates = certificates.clone();
        async move { Ok::<_, Infallible>(handler.answer(request.into_parts().0, certificates).await) }
    });

    let mut server = http1::Builder::new();
    server.timer(TokioTimer::new()).header_read_timeout(IDLE_TIMEOUT).max_buf_size(HEAD_LIMIT_BYTES);
    let mut connection = pin!(server.serve_connection(TokioIo::new(stream), service));
    if let Ok(ended) = timeout(CONNECTION_LIFETIME, connection.as_mut()).await {
        return ended.map_err(std::io::Error::other);
    }

    connection.as_mut().graceful_shutdown();
    timeout(IDLE_TIMEOUT, connection).await?.map_err(std::io::Error::other)
}
