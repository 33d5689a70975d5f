//! Sends the HTTP requests of probes and hooks to containers in the same way as the kubelet: it uses a new connection
//! for each request, follows redirects only within the same host, and accepts any certificate.

use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::OnceLock;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use futures_util::future::{Either, select};
use hyper::body::{Body, Incoming};
use hyper_util::rt::TokioIo;
use minipod_diagnosis::ProbeError;
use minipod_nodeagent_gateway::Connectors;
use reqwest::header::{ACCEPT, CONNECTION, HOST, HeaderMap, HeaderValue, LOCATION, USER_AGENT};
use reqwest::{StatusCode, Url};
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::Failure;
use crate::security::unprivileged;

/// How many redirects are followed, as in Kubernetes.
const MAX_REDIRECTS: usize = 10;
/// The User-Agent. Some apps recognise probes by its first word, serve them without authentication, and do not log
/// them. `1.37` is the Kubernetes release whose pods this agent supports.
const PROBE_USER_AGENT: &str = concat!("kube-probe/1.37 minipod-probe/", env!("CARGO_PKG_VERSION"));

/// How much of a response body is kept for an event.
const MAX_BODY_BYTES: usize = 512;
/// The longest wait for a body. The body is only for an event, so a slow one must not fail the probe.
const BODY_TIMEOUT: Duration = Duration::from_millis(100);

/// The response to a probe or hook request.
#[derive(Debug)]
pub struct ProbeResponse {
    /// The HTTP status code.
    pub status: StatusCode,
    /// The beginning of the body of a redirect that is not followed. Otherwise empty.
    pub body: String,
    /// The redirect to follow.
    next: Option<Url>,
}

/// Requests a URL and follows redirects within the URL's host. Returns the last response. A redirect to another host is
/// returned and not followed.
///
/// # Errors
/// When there is no response. The message gives the reason.
pub async fn get(url: &str, headers: &HeaderMap) -> Result<ProbeResponse, Failure> {
    let mut url = Url::parse(url).map_err(|error| Failure::other(format!("{url}: {error}")))?;
    for _ in 0..=MAX_REDIRECTS {
        match send(&url, headers).await? {
            ProbeResponse { next: Some(next), .. } => url = next,
            response => return Ok(response),
        }
    }
    Err(Failure::other(format!("{url}: too many redirects")))
}

async fn send(url: &Url, headers: &HeaderMap) -> Result<ProbeResponse, Failure> {
    let mut headers = headers.clone();
    for (name, value) in [(USER_AGENT, PROBE_USER_AGENT), (ACCEPT, "*/*"), (CONNECTION, "close")] {
        headers.entry(name).or_insert(HeaderValue::from_static(value));
    }

    let host = url.host_str().unwrap_or_default();
    let port = url.port_or_known_default().unwrap_or(80);
    let describe = |error: &(dyn std::error::Error + 'static)| format!("get {url}: {}", crate::report::chain(error));
    let failed = |error: &(dyn std::error::Error + 'static)| Failure::other(describe(error));
    let own = url.port().map_or_else(|| host.to_owned(), |port| format!("{host}:{port}"));
    if !headers.contains_key(HOST) {
        headers.insert(HOST, HeaderValue::from_str(&own).map_err(|error| failed(&error))?);
    }

    let path = url.query().map_or_else(|| url.path().to_owned(), |query| format!("{}?{query}", url.path()));
    let mut request = http::Request::get(path).body(String::new()).map_err(|error| failed(&error))?;
    *request.headers_mut() = headers;
    let host = host.trim_matches(['[', ']']);
    let stream =
        unprivileged::connect(host, port).await.map_err(|cause| Failure::of_connect(&cause, describe(&cause)))?;
    let response = if url.scheme() == "http" {
        exchange(stream, url, request).await
    } else {
        let name = ServerName::try_from(host.to_owned()).map_err(|error| failed(&error))?;
        let handshake = tls().map_err(Failure::other)?.http1.connect(name, stream).await;
        let stream =
            handshake.map_err(|cause| Failure { error: ProbeError::TlsHandshake, message: describe(&cause) })?;
        exchange(stream, url, request).await
    };
    response.map_err(|cause| Failure { error: ProbeError::InvalidResponse, message: describe(&cause) })
}

/// This does not use reqwest, which fails if the response arrives before the request was sent. Simple servers, such as
/// a shell one-liner, do that.
async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    url: &Url,
    request: http::Request<String>,
) -> hyper::Result<ProbeResponse> {
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(WriteFirst::new(stream))).await?;
    let talk = async {
        let (head, body) = sender.send_request(request).await?.into_parts();
        let next = redirect_within_host(url, &head);
        let body =
            if head.status.is_redirection() && next.is_none() { beginning_of(body).await } else { String::new() };
        Ok::<_, hyper::Error>(ProbeResponse { status: head.status, body, next })
    };

    // If the connection fails, `send_request` returns the error.
    match select(pin!(talk), pin!(connection)).await {
        Either::Left((response, _)) => response,
        Either::Right((_, response)) => response.await,
    }
}

fn redirect_within_host(url: &Url, head: &http::response::Parts) -> Option<Url> {
    let location =
        head.headers.get(LOCATION).filter(|_| matches!(head.status.as_u16(), 301 | 302 | 303 | 307 | 308))?;
    url.join(location.to_str().ok()?).ok().filter(|next| next.host_str() == url.host_str())
}

async fn beginning_of(mut body: Incoming) -> String {
    let mut bytes = Vec::new();
    let read = async {
        while bytes.len() < MAX_BODY_BYTES
            && let Some(Ok(frame)) = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await
        {
            bytes.extend_from_slice(&frame.into_data().unwrap_or_default());
        }
    };

    // After the timeout, the part that has arrived is enough.
    let _ = tokio::time::timeout(BODY_TIMEOUT, read).await;
    bytes.truncate(MAX_BODY_BYTES);
    String::from_utf8_lossy(&bytes).trim_end().to_owned()
}

/// As in Kubernetes, a probe tests whether the server responds, not whether its certificate is valid.
fn tls() -> Result<&'static Connectors, String> {
    static CONNECTORS: OnceLock<Result<Connectors, String>> = OnceLock::new();
    CONNECTORS.get_or_init(|| Connectors::new().map_err(|error| error.to_string())).as_ref().map_err(Clone::clone)
}

/// A connection that returns no data before something was written to it. Some servers send their response and close the
/// connection before they get the request. Writing the request then fails, but this counts as a success, so that the
/// response is still read.
struct WriteFirst<T> {
    stream: T,
    has_written: bool,
    reader: Option<Waker>,
}

impl<T> WriteFirst<T> {
    fn new(stream: T) -> Self {
        Self { stream, has_written: false, reader: None }
    }

    fn mark_written(&mut self) {
        self.has_written = true;
        if let Some(reader) = self.reader.take() {
            reader.wake();
        }
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for WriteFirst<T> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if !self.has_written {
            self.reader = Some(cx.waker().clone());
            return Poll::Pending;
        }
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for WriteFirst<T> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.stream).poll_write(cx, bytes));
        self.mark_written();
        Poll::Ready(Ok(written.unwrap_or(bytes.len())))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // If the request cannot be sent, that surfaces as a missing response.
        Pin::new(&mut self.stream).poll_flush(cx).map(|_| Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    /// A server such as `printf … | nc -l`. It may have closed the connection before the request arrives.
    #[tokio::test]
    async fn a_response_sent_before_the_request_is_accepted() {
        for waits in [false, true] {
            let listener = TcpListener::bind("127.0.0.1:0").await.expect("bind");
            let url = format!("http://{}/", listener.local_addr().expect("address"));
            tokio::spawn(async move {
                while let Ok((mut stream, _)) = listener.accept().await {
                    stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\nok\n").await.expect("answered");
                    if waits {
                        // An error means that the client has closed the connection.
                        let _ = stream.read_to_end(&mut Vec::new()).await;
                    }
                }
            });

            for round in 0..100 {
                assert_eq!(
                    get(&url, &HeaderMap::new()).await.map(|it| it.status),
                    Ok(StatusCode::OK),
                    "round {round}, it waits: {waits}"
                );
            }
        }
    }

    #[tokio::test]
    async fn a_missing_response_is_explained() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("bind");
        let url = format!("http://{}/", listener.local_addr().expect("address"));
        let asked = tokio::spawn({
            let url = url.clone();
            async move { get(&url, &HeaderMap::new()).await }
        });

        drop(listener.accept().await.expect("a connection"));
        let why = asked.await.expect("an answer").expect_err("no response");
        assert!(why.message.starts_with(&format!("get {url}: ")), "{why:?}");
        assert_eq!(why.error, ProbeError::InvalidResponse);

        drop(listener);
        let why = get(&url, &HeaderMap::new()).await.expect_err("nobody listens");
        assert!(why.message.contains("refused"), "{why:?}");
        assert_eq!(why.error, ProbeError::ConnectionRefused);
    }

    #[tokio::test]
    async fn a_cross_host_redirect_reports_the_start_of_its_body() {
        let long = "x".repeat(2 * MAX_BODY_BYTES);
        // The last body never ends.
        for (length, sent, kept) in
            [(6, "Found\n", "Found"), (long.len(), long.as_str(), &long[..MAX_BODY_BYTES]), (99, "slow", "slow")]
        {
            let listener = TcpListener::bind("127.0.0.1:0").await.expect("bind");
            let url = format!("http://{}/", listener.local_addr().expect("address"));
            let text =
                format!("HTTP/1.1 302 Found\r\nLocation: http://a.invalid/\r\nContent-Length: {length}\r\n\r\n{sent}");
            tokio::spawn(async move {
                let (mut stream, _) = listener.accept().await.expect("a connection");
                stream.write_all(text.as_bytes()).await.expect("answered");
                // An error means that the client has closed the connection.
                let _ = stream.read_to_end(&mut Vec::new()).await;
            });
            let response = get(&url, &HeaderMap::new()).await.expect("an answer");
            assert_eq!((response.status, response.body.as_str()), (StatusCode::FOUND, kept));
        }
    }
}
