//! The load generator and backend of the `gateway` (reverse proxy) benchmark. They do as little as HTTP allows, so that
//! the proxy is the bottleneck.

use std::{
    io,
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use minipod_component_base::unverified_tls::AnyCertificate;
use rustls::{ClientConfig, Error, client::Resumption, crypto::ring, pki_types::ServerName};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::{TcpSocket, TcpStream},
    task::JoinSet,
    time::timeout,
};
use tokio_rustls::TlsConnector;

/// The body sizes for `/` and `/large`. The large body is one megabyte, so its requests per second equal MB/s.
const BODY_BYTES: [usize; 2] = [100, 1_000_000];
/// The time after which a proxy is considered hung.
const HANG_TIMEOUT: Duration = Duration::from_secs(60);

/// The host of a route.
pub fn host(route: usize) -> String {
    format!("site-{route}.test")
}

/// Starts the backend in this thread's runtime.
pub fn start_backend() -> io::Result<SocketAddr> {
    let answers = Arc::new(BODY_BYTES.map(|bytes| {
        format!("HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nContent-Length: {bytes}\r\n\r\n{}", "a".repeat(bytes))
    }));
    let socket = TcpSocket::new_v4()?;
    socket.bind(([127, 0, 0, 1], 0).into())?;

    let listener = socket.listen(4_096)?;
    let address = listener.local_addr()?;
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(answer(stream, Arc::clone(&answers)));
        }
    });
    Ok(address)
}

async fn answer(mut stream: TcpStream, answers: Arc<[String; 2]>) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let mut head = Vec::with_capacity(1_024);
    while stream.read_buf(&mut head).await? > 0 {
        if head.ends_with(b"\r\n\r\n") {
            stream.write_all(answers[usize::from(head.starts_with(b"GET /large"))].as_bytes()).await?;
            head.clear();
        }
    }
    Ok(())
}

/// Closed-loop clients: each sends its next request as soon as it has the previous response.
#[derive(Clone, Copy)]
pub struct Load {
    pub connections: usize,
    pub path: &'static str,
    /// The requests go to this many hosts in turn.
    pub hosts: usize,
    pub is_tls: bool,
    /// If false, each request opens a new connection, with a full handshake for TLS.
    pub keeps_connections: bool,
}

trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

impl Load {
    /// Returns the latency of each request. One failed request fails the run.
    pub async fn run(self, address: SocketAddr, time: Duration) -> io::Result<Vec<Duration>> {
        let tls = connector().map_err(io::Error::other)?;
        let requests: Arc<[String]> = (0..self.hosts).map(|route| request(self.path, route)).collect();
        let end = Instant::now() + time;
        let mut clients = JoinSet::new();
        for client in 0..self.connections {
            let tls = tls.clone();
            let requests = Arc::clone(&requests);
            clients.spawn(async move {
                let mut times = Vec::new();
                let mut buffer = vec![0; 128 << 10];
                let mut kept = None;
                for request in requests.iter().cycle().skip(client * self.hosts / self.connections) {
                    let began = Instant::now();
                    if began > end && !times.is_empty() {
                        break;
                    }

                    let mut stream = match kept.take() {
                        Some(stream) => stream,
                        None => self.connect(address, &tls).await?,
                    };
                    exchange(&mut stream, request, &mut buffer, BODY_BYTES[usize::from(self.path != "/")]).await?;
                    times.push(began.elapsed());
                    kept = self.keeps_connections.then_some(stream);
                }
                Ok::<_, io::Error>(times)
            });
        }

        let times: io::Result<Vec<_>> = timeout(HANG_TIMEOUT, clients.join_all()).await?.into_iter().collect();
        Ok(times?.concat())
    }

    async fn connect(self, address: SocketAddr, tls: &TlsConnector) -> io::Result<Box<dyn Stream>> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        if !self.is_tls {
            return Ok(Box::new(stream));
        }
        Ok(Box::new(tls.connect(ServerName::try_from(host(0)).map_err(io::Error::other)?, stream).await?))
    }
}

/// Sends one request for a route over a new connection.
pub async fn probe(address: SocketAddr, route: usize) -> io::Result<()> {
    let mut stream = TcpStream::connect(address).await?;
    timeout(HANG_TIMEOUT, exchange(&mut stream, &request("/", route), &mut [0; 4_096], BODY_BYTES[0])).await?
}

fn request(path: &str, route: usize) -> String {
    format!("GET {path} HTTP/1.1\r\nHost: {}\r\nUser-Agent: bench\r\nAccept: */*\r\n\r\n", host(route))
}

/// All four proxies keep the backend's `Content-Length`, so the body's size is known.
async fn exchange(stream: &mut impl Stream, request: &str, buffer: &mut [u8], body_bytes: usize) -> io::Result<()> {
    stream.write_all(request.as_bytes()).await?;
    let mut read = async |buffer: &mut [u8]| match stream.read(buffer).await? {
        0 => Err(io::Error::from(io::ErrorKind::UnexpectedEof)),
        bytes => Ok(bytes),
    };

    let mut bytes = 0;
    let head_bytes = loop {
        bytes += read(&mut buffer[bytes..]).await?;
        if let Some(start) = buffer[..bytes].windows(4).position(|four| four == b"\r\n\r\n") {
            break start + 4;
        }
    };
    if !buffer.starts_with(b"HTTP/1.1 200 ") {
        return Err(io::Error::other(format!("the response is {:?}", String::from_utf8_lossy(&buffer[..head_bytes]))));
    }
    while bytes < head_bytes + body_bytes {
        bytes += read(buffer).await?;
    }

    Ok(())
}

/// TLS 1.3 with X25519 and AES-128-GCM for all proxies, without resumption.
fn connector() -> Result<TlsConnector, Error> {
    let mut provider = minipod_tls::provider();
    provider.cipher_suites = vec![ring::cipher_suite::TLS13_AES_128_GCM_SHA256];
    provider.kx_groups = vec![ring::kx_group::X25519];
    let builder = ClientConfig::builder_with_provider(provider.into());
    let builder = builder.with_protocol_versions(&[&rustls::version::TLS13])?.dangerous();
    // Verifying a signature is slower than signing, so a verifying client would be the bottleneck.
    let mut config = builder.with_custom_certificate_verifier(Arc::new(AnyCertificate)).with_no_client_auth();
    config.resumption = Resumption::disabled();
    Ok(Arc::new(config).into())
}
