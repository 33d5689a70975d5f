//! Test clients for HTTP/1.1, HTTP/2, TLS, and raw bytes.

use std::{
    convert::Infallible,
    net::SocketAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::Bytes;
use http::{HeaderMap, Request, Response, request::Builder};
use http_body::Frame;
use http_body_util::{BodyExt, Full, combinators::BoxBody};
use hyper::{
    body::Incoming,
    client::conn::{http1, http2},
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use minipod_routing::table::Certificate;
use rustls::{
    ClientConfig, RootCertStore,
    pki_types::{CertificateDer, ServerName, pem::PemObject},
};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::TcpStream,
    sync::mpsc,
};
use tokio_rustls::{TlsConnector, client::TlsStream};

use super::{HOST, with_timeout};

pub type Body = BoxBody<Bytes, Infallible>;

pub fn full(bytes: impl Into<Bytes>) -> Body {
    Full::new(bytes.into()).boxed()
}

struct Channel(mpsc::Receiver<Frame<Bytes>>);

impl http_body::Body for Channel {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        self.0.poll_recv(cx).map(|frame| frame.map(Ok))
    }
}

/// A body without a length.
pub fn channel() -> (mpsc::Sender<Frame<Bytes>>, Body) {
    let (sender, receiver) = mpsc::channel(1);
    (sender, Channel(receiver).boxed())
}

pub fn get(path: &str) -> Builder {
    Request::get(path)
}

/// A whole response.
#[derive(Debug)]
pub struct Reply {
    pub status: u16,
    pub headers: HeaderMap,
    pub body: String,
}

impl Reply {
    pub async fn of(response: Response<Incoming>) -> Reply {
        let (head, body) = response.into_parts();
        let body = with_timeout(body.collect()).await.expect("a whole body").to_bytes();
        Reply { status: head.status.as_u16(), headers: head.headers, body: String::from_utf8_lossy(&body).into() }
    }

    /// A header of the response, or an empty string.
    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().expect("text"))
    }

    /// The values of a header that the backend has seen.
    pub fn seen(&self, name: &str) -> Vec<&str> {
        self.body.lines().filter_map(|line| line.strip_prefix(name)?.strip_prefix(": ")).collect()
    }
}

pub enum Connection {
    Http1(http1::SendRequest<Body>),
    Http2(http2::SendRequest<Body>),
}

pub async fn tcp(address: SocketAddr) -> TcpStream {
    let stream = with_timeout(TcpStream::connect(address)).await.expect("a connection");
    stream.set_nodelay(true).expect("an option");
    stream
}

impl Connection {
    pub async fn http1(address: SocketAddr) -> Connection {
        Connection::over(tcp(address).await, false).await
    }

    pub async fn http2(address: SocketAddr) -> Connection {
        Connection::over(tcp(address).await, true).await
    }

    pub async fn over(stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static, is_h2: bool) -> Connection {
        if is_h2 {
            let (sender, work) = http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await.expect("HTTP/2");
            tokio::spawn(work);
            return Connection::Http2(sender);
        }
        let (sender, work) = http1::handshake(TokioIo::new(stream)).await.expect("HTTP/1");
        tokio::spawn(work.with_upgrades());
        Connection::Http1(sender)
    }

    /// Sends a request. Its host is [`HOST`], unless it has another.
    pub async fn send(&mut self, request: Builder, body: Body) -> hyper::Result<Response<Incoming>> {
        let mut request = request.body(body).expect("a request");
        match self {
            Connection::Http1(sender) => {
                request.headers_mut().entry("host").or_insert(http::HeaderValue::from_static(HOST));
                with_timeout(sender.ready()).await?;
                with_timeout(sender.send_request(request)).await
            }
            Connection::Http2(sender) => {
                *request.uri_mut() = format!("http://{HOST}{}", request.uri()).parse().expect("a URI");
                with_timeout(sender.send_request(request)).await
            }
        }
    }

    pub async fn fetch(&mut self, request: Builder) -> Reply {
        self.fetch_with(request, full("")).await
    }

    pub async fn fetch_with(&mut self, request: Builder, body: Body) -> Reply {
        Reply::of(self.send(request, body).await.expect("an answer")).await
    }

    pub fn is_closed(&self) -> bool {
        match self {
            Connection::Http1(sender) => sender.is_closed(),
            Connection::Http2(sender) => sender.is_closed(),
        }
    }
}

/// Sends bytes, and returns everything received until the server closes the connection.
pub async fn raw(address: SocketAddr, bytes: impl AsRef<[u8]>) -> String {
    let mut stream = tcp(address).await;
    stream.write_all(bytes.as_ref()).await.expect("a request");
    rest(&mut stream).await
}

/// Reads until the connection is closed or reset.
pub async fn rest(stream: &mut (impl AsyncRead + Unpin)) -> String {
    let mut bytes = Vec::new();
    let _ = with_timeout(stream.read_to_end(&mut bytes)).await;
    String::from_utf8_lossy(&bytes).into()
}

/// Reads up to an empty line.
pub async fn read_head(stream: &mut TcpStream) -> Option<String> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(stream.read_u8().await.ok()?.into());
    }
    Some(head)
}

/// A connection that has been upgraded to the backend's echo protocol.
pub async fn websocket(address: SocketAddr) -> TcpStream {
    let mut stream = tcp(address).await;
    let head = format!("GET /upgrade HTTP/1.1\r\nHost: {HOST}\r\nConnection: keep-alive, Upgrade\r\n");
    stream.write_all(format!("{head}Upgrade: websocket\r\n\r\n").as_bytes()).await.expect("a request");
    let head = with_timeout(read_head(&mut stream)).await.expect("an answer");
    assert!(head.starts_with("HTTP/1.1 101 ") && head.contains("upgrade: websocket\r\n"), "{head}");
    assert!(head.contains("connection: upgrade\r\n"), "{head}");
    stream
}

pub async fn assert_echoes(stream: &mut TcpStream) {
    stream.write_u64(42).await.expect("an open tunnel");
    assert_eq!(with_timeout(stream.read_u64()).await.expect("an echo"), 42);
}

pub fn der(certificate: &Certificate) -> CertificateDer<'static> {
    CertificateDer::from_pem_slice(certificate.chain.as_bytes()).expect("PEM")
}

/// Trusts only these certificates, and offers one protocol.
pub fn tls_config_trusting(certificates: &[&Certificate], protocol: &str) -> ClientConfig {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates.iter().map(|certificate| der(certificate)));
    let mut config = ClientConfig::builder_with_provider(minipod_tls::provider().into())
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_root_certificates(roots)
        .with_no_client_auth();
    config.alpn_protocols = vec![protocol.into()];
    config
}

pub async fn tls(address: SocketAddr, host: &str, config: &Arc<ClientConfig>) -> std::io::Result<TlsStream<TcpStream>> {
    let name = ServerName::try_from(host.to_owned()).expect("a name");
    with_timeout(TlsConnector::from(Arc::clone(config)).connect(name, tcp(address).await)).await
}
