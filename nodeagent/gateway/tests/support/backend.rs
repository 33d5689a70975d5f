//! Mock backends for the ingress proxy's tests.

use std::{
    convert::Infallible,
    net::SocketAddr,
    os::{linux::net::SocketAddrExt, unix::net as unix},
    sync::{
        Arc, LazyLock,
        atomic::{AtomicUsize, Ordering},
    },
};

use bytes::Bytes;
use http::{HeaderMap, Request, Response};
use http_body::Frame;
use http_body_util::BodyExt;
use hyper::{body::Incoming, service::service_fn};
use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    server::conn::auto,
};
use rustls::pki_types::{PrivateKeyDer, pem::PemObject};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpListener, TcpSocket, TcpStream},
    sync::watch,
};
use tokio_rustls::TlsAcceptor;

use super::client::{Body, channel, der, full};

/// The counters of a backend.
#[derive(Default)]
pub struct Counts {
    pub connections: AtomicUsize,
    pub closed_connections: AtomicUsize,
    pub requests: AtomicUsize,
    /// How many endless response bodies the proxy has cancelled.
    pub cancelled: AtomicUsize,
}

pub fn count(counter: &AtomicUsize) -> usize {
    counter.load(Ordering::SeqCst)
}

/// A server for HTTP/1.1 and HTTP/2. When it is dropped, it closes its connections gracefully, and refuses new ones.
pub struct Backend {
    pub address: SocketAddr,
    pub counts: Arc<Counts>,
    _alive: watch::Sender<()>,
}

impl Backend {
    pub fn start(name: &'static str) -> Backend {
        Backend::with(name, None)
    }

    pub fn start_with_tls(name: &'static str) -> Backend {
        let certificate = super::certificate("", "other.test");
        let key = PrivateKeyDer::from_pem_slice(certificate.key.as_bytes()).expect("PEM");
        let config = rustls::ServerConfig::builder_with_provider(minipod_tls::provider().into())
            .with_safe_default_protocol_versions()
            .expect("versions")
            .with_no_client_auth();
        let config = config.with_single_cert(vec![der(&certificate)], key).expect("a pair");
        Backend::with(name, Some(Arc::new(config).into()))
    }

    fn with(name: &'static str, tls: Option<TlsAcceptor>) -> Backend {
        let listener = bound().listen(1_024).expect("a listener");
        let (alive, mut ended) = watch::channel(());
        let counts = Arc::new(Counts::default());
        let backend =
            Backend { address: listener.local_addr().expect("a port"), counts: counts.clone(), _alive: alive };
        tokio::spawn(async move {
            loop {
                let (stream, _) = tokio::select! {
                    accepted = listener.accept() => accepted.expect("a connection"),
                    _ = ended.changed() => return,
                };

                stream.set_nodelay(true).expect("an option");
                let counts = counts.clone();
                let ended = ended.clone();
                let tls = tls.clone();
                tokio::spawn(async move {
                    match tls {
                        Some(tls) => serve(tls.accept(stream).await.expect("TLS"), name, counts, ended).await,
                        None => serve(stream, name, counts, ended).await,
                    }
                });
            }
        });
        backend
    }
}

/// The second byte of this process's loopback addresses, and a socket that reserves it among all test processes. The
/// kernel frees the name of an abstract socket when its process exits.
static BLOCK: LazyLock<(u8, unix::UnixDatagram)> = LazyLock::new(|| {
    let reserve = |block: u8| {
        let name = unix::SocketAddr::from_abstract_name(format!("minipod-test-127.{block}")).expect("a name");
        Some((block, unix::UnixDatagram::bind_addr(&name).ok()?))
    };
    (1..128).find_map(reserve).expect("a free block of loopback addresses")
});

/// A socket that has a port, and refuses connections. Each has a loopback address of its own, so that no other test
/// gets the address of a backend that has stopped.
pub fn bound() -> TcpSocket {
    static NUMBER: AtomicUsize = AtomicUsize::new(1);
    let [.., high, low] = NUMBER.fetch_add(1, Ordering::Relaxed).to_be_bytes();
    let socket = TcpSocket::new_v4().expect("a socket");
    let (block, _reservation) = &*BLOCK;
    socket.bind(([127, *block, high, low], 0).into()).expect("a port");
    socket
}

/// A server that passes each connection to `script`.
pub fn scripted<F: Future<Output: Send> + Send + 'static>(
    mut script: impl FnMut(TcpStream) -> F + Send + 'static,
) -> SocketAddr {
    let listener: TcpListener = bound().listen(1_024).expect("a listener");
    let address = listener.local_addr().expect("a port");
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(script(stream));
        }
    });
    address
}

async fn serve(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    name: &'static str,
    counts: Arc<Counts>,
    mut ended: watch::Receiver<()>,
) {
    counts.connections.fetch_add(1, Ordering::SeqCst);
    let service = service_fn(|request| answer(request, name, counts.clone()));
    let builder = auto::Builder::new(TokioExecutor::new());
    let mut connection = std::pin::pin!(builder.serve_connection_with_upgrades(TokioIo::new(stream), service));
    tokio::select! {
        _ = connection.as_mut() => {}
        _ = ended.changed() => {
            connection.as_mut().graceful_shutdown();
            let _ = connection.await;
        }
    }
    counts.closed_connections.fetch_add(1, Ordering::SeqCst);
}

/// The path suffix selects the behaviour. A request header `reply-NAME` becomes the response header `NAME`, and
/// `status-from-BACKEND` sets the status. The default body describes the request.
async fn answer(
    mut request: Request<Incoming>,
    name: &'static str,
    counts: Arc<Counts>,
) -> Result<Response<Body>, Infallible> {
    counts.requests.fetch_add(1, Ordering::SeqCst);
    let mut response = Response::builder().header("backend", name);
    for (header, value) in request.headers() {
        if let Some(header) = header.as_str().strip_prefix("reply-") {
            response = response.header(header, value);
        } else if header.as_str().strip_prefix("status-from-") == Some(name) {
            response = response.status(value.as_bytes());
        }
    }

    let body = match request.uri().path().rsplit('/').next().unwrap_or_default() {
        _ if request.method() == "HEAD" => {
            response = response.header("content-length", 7);
            full("")
        }
        "hang" => std::future::pending().await,
        "upgrade" if request.headers().contains_key("upgrade") => {
            response = response.status(101).header("connection", "upgrade");
            response = response.header("upgrade", &request.headers()["upgrade"]);
            let upgrade = hyper::upgrade::on(&mut request);
            tokio::spawn(async move {
                let (mut reader, mut writer) = tokio::io::split(TokioIo::new(upgrade.await.expect("an upgrade")));
                tokio::io::copy(&mut reader, &mut writer).await
            });
            full("")
        }
        "endless" => {
            let (sender, body) = channel();
            tokio::spawn(async move {
                while sender.send(Frame::data(Bytes::from_static(&[b'a'; 65_536]))).await.is_ok() {}
                counts.cancelled.fetch_add(1, Ordering::SeqCst);
            });
            body
        }
        "echo" => {
            let (sender, body) = channel();
            tokio::spawn(async move {
                while let Some(Ok(frame)) = request.frame().await {
                    let _ = sender.send(frame).await;
                }
                let status = (http::HeaderName::from_static("grpc-status"), 0.into());
                sender.send(Frame::trailers(HeaderMap::from_iter([status]))).await
            });
            body
        }
        _ => {
            let mut text = format!(":method: {}\n:uri: {}\n", request.method(), request.uri());
            text += &format!(":version: {:?}\n", request.version());
            for (header, value) in request.headers() {
                text += &format!("{header}: {}\n", String::from_utf8_lossy(value.as_bytes()));
            }
            let body = request.collect().await.map_or("broken".into(), |body| body.to_bytes());
            full(format!("{text}:body: {}\n", String::from_utf8_lossy(&body)))
        }
    };
    Ok(response.body(body).expect("an answer"))
}
