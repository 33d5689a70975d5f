//! The API server's listeners: they accept connections and determine the peer's credentials.
//!
//! The secure port speaks TLS. The plaintext port serves only local root processes outside of pods. A
//! rejected client keeps its connection, so that its requests get an error with the reason.

use std::{
    io,
    net::SocketAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::{Duration, Instant},
};

use minipod_component_base::coalesce::Coalesced;
use minipod_identity::tls::{self, ClientCertificates, OwnCertificate, TlsError};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::{TcpListener, TcpStream},
    sync::mpsc,
    time::timeout,
};
use tokio_rustls::{TlsAcceptor, rustls::ServerConfig};
use tonic::transport::server::Connected;

use crate::caller::{Peer, PeerCredentials};
use crate::plaintext_listener;

/// Time limit for the TLS handshake of a client.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a connection with an expired or not yet valid certificate stays open: enough to reject or renew it.
const OUTDATED_CONNECTION_LIFETIME: Duration = Duration::from_secs(10);
/// Delay after a failed `accept`. The usual cause is that the process has too many open files.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);
/// Maximum number of accepted connections that are queued for the server.
const ACCEPT_QUEUE_LENGTH: usize = 64;
/// The first byte of every TLS connection: the type of a handshake record.
const TLS_HANDSHAKE: u8 = 0x16;

/// How an API port treats its connections.
#[derive(Clone)]
pub enum ListenerKind {
    /// A port without TLS.
    Plaintext,
    /// A port with TLS.
    Secure {
        /// The server certificate and the allowed TLS versions.
        config: Arc<ServerConfig>,
        /// Checks the clients' certificates.
        clients: Arc<ClientCertificates>,
    },
}

/// An accepted connection whose credentials are known.
pub struct Connection {
    stream: Box<dyn Stream>,
    peer: Peer,
    may_upgrade: bool,
    opened: Instant,
}

/// A stream with or without TLS.
trait Stream: AsyncRead + AsyncWrite + Send + Sync + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Sync + Unpin> Stream for T {}

/// Collects the connections of one or several ports into one stream.
#[derive(Clone)]
pub struct Acceptor {
    sender: mpsc::Sender<io::Result<Connection>>,
}

impl Acceptor {
    /// Returns an `Acceptor` without ports, and the stream from which the server receives connections.
    #[must_use]
    pub fn new() -> (Acceptor, mpsc::Receiver<io::Result<Connection>>) {
        let (sender, receiver) = mpsc::channel(ACCEPT_QUEUE_LENGTH);
        (Acceptor { sender }, receiver)
    }

    /// Adds a connection that was accepted elsewhere.
    pub async fn pass(&self, connection: io::Result<Connection>) {
        // This fails only if the server has stopped.
        let _ = self.sender.send(connection).await;
    }

    /// Accepts connections at a port until the server stops. Cancel safe.
    pub async fn accept(&self, listener: &TcpListener, kind: ListenerKind) {
        loop {
            let accepted = tokio::select! {
                accepted = listener.accept() => accepted,
                () = self.sender.closed() => return,
            };
            let (stream, address) = match accepted {
                // A dual-stack port shows an IPv4 client as `::ffff:A.B.C.D`.
                Ok((stream, client)) => (stream, SocketAddr::new(client.ip().to_canonical(), client.port())),
                Err(error) => {
                    tracing::warn!(%error, "a connection cannot be accepted");
                    tokio::time::sleep(ACCEPT_BACKOFF).await;
                    continue;
                }
            };

            let kind = kind.clone();
            let sender = self.sender.clone();

            // Each client has its own task, so that a slow handshake delays nobody else.
            tokio::spawn(async move {
                match kind.open(stream, address).await {
                    Ok(connection) => drop(sender.send(Ok(connection)).await),
                    Err(error) => tracing::debug!(%address, %error, "a client has not finished its handshake"),
                }
            });
        }
    }
}

impl ListenerKind {
    /// A port with TLS.
    ///
    /// # Errors
    /// When the TLS versions are unsupported.
    pub fn secure(own: Arc<OwnCertificate>, clients: Arc<ClientCertificates>) -> Result<ListenerKind, TlsError> {
        Ok(ListenerKind::Secure { config: tls::server(own, clients.clone())?, clients })
    }

    async fn open(&self, stream: TcpStream, address: SocketAddr) -> io::Result<Connection> {
        stream.set_nodelay(true)?;
        let connection = |stream: Box<dyn Stream>, credentials, may_upgrade| {
            Ok(Connection {
                stream,
                peer: Peer { address: Some(address), credentials },
                may_upgrade,
                opened: Instant::now(),
            })
        };
        let plain = |stream: TcpStream, credentials| connection(Box::new(Coalesced::new(stream)), credentials, false);
        let (config, clients) = match self {
            ListenerKind::Plaintext => {
                let credentials = match plaintext_listener::admits(&stream).await {
                    Ok(()) => PeerCredentials::Root,
                    Err(refused) => PeerCredentials::Refused(refused.to_string().into()),
                };
                return plain(stream, credentials);
            }
            ListenerKind::Secure { config, clients } => (config, clients),
        };

        let mut first = [0];
        let late = |_| io::Error::from(io::ErrorKind::TimedOut);
        timeout(HANDSHAKE_TIMEOUT, stream.peek(&mut first)).await.map_err(late)??;
        if first != [TLS_HANDSHAKE] {
            return plain(stream, PeerCredentials::WithoutTls);
        }

        let acceptor = TlsAcceptor::from(Arc::clone(config));
        let stream = timeout(HANDSHAKE_TIMEOUT, acceptor.accept(stream)).await.map_err(late)??;
        let credentials = PeerCredentials::of(
            clients,
            stream.get_ref().1.peer_certificates().unwrap_or_default(),
            minipod_clock::now(),
        );
        let may_upgrade = stream.get_ref().1.alpn_protocol() != Some(b"h2");
        connection(Box::new(Coalesced::new(stream)), credentials, may_upgrade)
    }
}

impl Connection {
    /// Whether the client speaks TLS and has not requested HTTP/2. Only such a client can upgrade to WebSocket or SPDY.
    #[must_use]
    pub fn may_upgrade(&self) -> bool {
        self.may_upgrade
    }

    /// Whether the client must reconnect. By then it may have a renewed certificate, or the clock may have been
    /// corrected.
    fn needs_new_handshake(&self) -> bool {
        match &self.peer.credentials {
            PeerCredentials::Certificate(shown) => shown.not_after < minipod_clock::now(),
            PeerCredentials::Outdated(..) => self.opened.elapsed() > OUTDATED_CONNECTION_LIFETIME,
            _ => false,
        }
    }
}

impl Connected for Connection {
    type ConnectInfo = Peer;

    fn connect_info(&self) -> Peer {
        self.peer.clone()
    }
}

impl AsyncRead for Connection {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.needs_new_handshake() {
            return Poll::Ready(Err(io::Error::other("the client's certificate has expired or is not valid yet")));
        }
        Pin::new(&mut self.get_mut().stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_shutdown(context)
    }
}
