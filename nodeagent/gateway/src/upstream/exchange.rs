//! Sends a request to an upstream endpoint, and retries on another one if that is safe.

use std::{
    error::Error,
    future::poll_fn,
    io,
    net::{IpAddr, SocketAddr},
    pin::pin,
    rc::Rc,
    sync::atomic::Ordering,
    task::{Context, Poll},
    time::Duration,
};

use http::{
    HeaderMap, HeaderValue, Method, Request, Response, StatusCode, Uri, Version, header,
    uri::{PathAndQuery, Scheme},
};
use http_body::Body;
use hyper::{body::Incoming, client::conn::TrySendError};
use minipod_routing::{
    route::{Forward, Protocol},
    samples::SampleResult,
    traffic::FailureReason,
};
use tokio::{net::TcpStream, task::unconstrained, time::Instant};

use super::{
    balancing,
    connection::UpstreamConnection,
    download::Download,
    pool::Pools,
    upload::{Outgoing, Upload, UploadPhase},
};
use crate::{
    interim::InterimResponses,
    limits::Limits,
    message::{grpc, hops, local_reply::LocalReply},
    report::stats::Stats,
    table::{Backend, Endpoint},
    timer::DeadlineTimer,
};

const NO_RESPONSE: LocalReply = LocalReply::bad_gateway(
    FailureReason::ConnectionReset,
    "the endpoint has closed the connection without a response",
);
/// The maximum number of attempts for one request.
pub(super) const MAX_ATTEMPTS: usize = 6;
/// The longest timeout that a route can set: a year, in milliseconds. A much longer one would overflow a deadline.
pub const MAX_TIMEOUT_MS: u64 = 365 * 24 * 3_600_000;

/// The timeouts of one request. [`Limits`] explains them.
#[derive(Debug, Clone, Copy)]
pub struct Timeouts {
    connect: Duration,
    last_connect: Duration,
    read: Duration,
    send: Duration,
    client: Duration,
    /// The idle timeout of a stream or a tunnel.
    pub stream: Duration,
}

impl Timeouts {
    /// The route's timeouts, falling back to the proxy's defaults.
    pub fn new(limits: &Limits, route: Option<&Forward>, is_stream: bool) -> Timeouts {
        let time = |ms: Option<u64>| ms.map(|ms| Duration::from_millis(ms.clamp(1, MAX_TIMEOUT_MS)));
        let connect = time(route.and_then(|route| route.connect_timeout_ms));
        let read = time(route.and_then(|route| route.read_timeout_ms));
        let stream = read.unwrap_or(limits.stream_idle);
        Timeouts {
            connect: connect.unwrap_or(limits.connect),
            last_connect: connect.unwrap_or(limits.last_connect),
            read: if is_stream { stream } else { read.unwrap_or(limits.read) },
            send: time(route.and_then(|route| route.send_timeout_ms)).unwrap_or(limits.send),
            client: if is_stream { stream } else { limits.stall },
            stream,
        }
    }
}

/// A request for a backend.
pub struct Exchange<'a> {
    /// The worker's connections.
    pub pools: &'a Rc<Pools>,
    /// The backend, if the routing table has it.
    pub backend: Option<&'a Backend>,
    /// The protocol of its endpoints.
    pub protocol: Protocol,
    /// The client's address.
    pub client: IpAddr,
    /// Identifies the preferred endpoint, for session affinity.
    pub token: Option<u64>,
    /// The timeouts.
    pub timeouts: Timeouts,
    /// Counts the retries.
    pub stats: &'a Stats,
    /// The method.
    pub method: &'a Method,
    /// The path and the query.
    pub path: PathAndQuery,
    /// The headers, with `Host`.
    pub headers: &'a mut HeaderMap,
    /// The protocols of an upgrade.
    pub upgrade: Option<HeaderValue>,
    /// The body.
    pub upload: Option<Upload>,
    /// Collects 1xx responses, if the client may receive them.
    pub interim: Option<&'a InterimResponses>,
}

/// Why an attempt got no response.
enum AttemptError {
    /// The endpoint has certainly not processed the request.
    Unprocessed,
    /// The connection has closed. The endpoint may have processed the request.
    Closed,
    /// Another attempt would not help.
    Final(LocalReply),
}

impl Exchange<'_> {
    /// Sends the request. Returns the response, and the endpoint that sent it.
    pub async fn run(&mut self) -> Result<(Response<Download>, Endpoint), LocalReply> {
        let mut local_reply = LocalReply::new(StatusCode::SERVICE_UNAVAILABLE, "the Service has no ready endpoint");
        let Some(backend) = self.backend else { return Err(local_reply) };
        let may_upgrade = self.frame();
        let round_robin = backend.round_robin.fetch_add(1, Ordering::Relaxed);
        let mut failed = Vec::new();
        let mut needs_new_connection = false;

        // A request that crashes its endpoint must not be retried on all of them.
        let mut may_lose_new_connection = true;
        for attempt in 0..MAX_ATTEMPTS {
            let is_avoided = |address| self.pools.is_avoided(address);
            let Some(endpoint) = balancing::endpoint(&backend.endpoints, round_robin, self.token, &failed, is_avoided)
            else {
                break;
            };

            if attempt > 0 {
                self.stats.count_retry();
            }

            let sample = backend.samples.begin(endpoint.address.ip(), self.client, std::time::Instant::now());
            let key = (endpoint.address, self.protocol);
            let pooled = if needs_new_connection { None } else { self.pools.take(key) };
            let is_new = pooled.is_none();
            let is_last = failed.len() + 1 == backend.endpoints.len() || attempt + 1 == MAX_ATTEMPTS;
            let limit = if is_last { self.timeouts.last_connect } else { self.timeouts.connect };
            let conn = match pooled {
                Some(conn) => Ok(conn),
                None => Box::pin(self.pools.connect(key, limit)).await,
            };
            let mut conn = match conn {
                Ok(conn) => conn,
                Err(error) => {
                    if let Some(sample) = sample {
                        sample.finish(SampleResult::Unreachable);
                    }
                    failed.push(endpoint.address);
                    local_reply = not_connected(&error);
                    continue;
                }
            };

            let is_repeatable = self.upload.is_none() && self.method.is_idempotent();
            local_reply = NO_RESPONSE;
            let result = self.attempt(&mut conn, endpoint.address).await;
            if let Some(sample) = &sample {
                sample.finish(sample_result(&result, is_new || !is_repeatable));
            }

            match result {
                Ok(response) => {
                    let mut response = self.finish(response, conn, endpoint, may_upgrade)?;
                    response.body_mut().sample = sample;
                    return Ok((response, endpoint));
                }
                Err(AttemptError::Final(local_reply)) => return Err(local_reply),
                Err(AttemptError::Unprocessed) if self.upload.as_ref().is_none_or(Upload::can_replay) => {}
                Err(AttemptError::Closed)
                    if is_repeatable && (!is_new || std::mem::take(&mut may_lose_new_connection)) => {}
                Err(AttemptError::Unprocessed | AttemptError::Closed) => break,
            }

            if let UpstreamConnection::Http2(conn) = conn {
                conn.max_streams.set(0);
            }

            // The other pooled connections are probably closed too.
            needs_new_connection = true;
            if is_new {
                failed.push(endpoint.address);
            }
        }

        Err(local_reply)
    }

    /// As [`Exchange::run`], on a dedicated connection.
    pub async fn run_on(
        &mut self,
        stream: TcpStream,
        endpoint: Endpoint,
    ) -> Result<(Response<Download>, Endpoint), LocalReply> {
        let may_upgrade = self.frame();
        let conn = self.pools.open(stream, (endpoint.address, self.protocol)).await;
        let mut conn = conn.map_err(|error| not_connected(&error))?;
        let response = self.attempt(&mut conn, endpoint.address).await.map_err(|failure| match failure {
            AttemptError::Final(local_reply) => local_reply,
            AttemptError::Unprocessed | AttemptError::Closed => NO_RESPONSE,
        })?;
        let mut response = self.finish(response, conn, endpoint, may_upgrade)?;
        response.body_mut().forbid_reuse();
        Ok((response, endpoint))
    }

    /// Sets the headers for the body and for an upgrade. Returns whether an upgrade is requested.
    fn frame(&mut self) -> bool {
        let is_http1 = matches!(self.protocol, Protocol::Http | Protocol::Https);
        hops::set_framing(self.headers, self.method, self.upload.as_ref().map_or(Some(0), Upload::length), is_http1);
        let Some(protocols) = self.upgrade.take().filter(|_| is_http1 && self.upload.is_none()) else { return false };
        hops::set_upgrade(self.headers, protocols);
        true
    }

    fn request(&mut self, endpoint: SocketAddr) -> Result<Request<Outgoing>, http::Error> {
        let mut request = Request::new(self.upload.as_ref().map(Upload::start).unwrap_or_default());
        *request.method_mut() = self.method.clone();

        // hyper reuses the map for later messages. The original has spare capacity for those, and the copy has none.
        let mut headers = self.headers.clone();
        std::mem::swap(&mut headers, self.headers);
        if headers.get(header::HOST).is_none_or(HeaderValue::is_empty) {
            headers.insert(header::HOST, endpoint.to_string().try_into()?);
        }

        *request.uri_mut() = match self.protocol {
            Protocol::Http | Protocol::Https => self.path.clone().into(),
            Protocol::H2c | Protocol::H2 => {
                let scheme = if self.protocol == Protocol::H2 { Scheme::HTTPS } else { Scheme::HTTP };
                let host = headers.remove(header::HOST);
                let host = host.as_ref().map_or(&[][..], HeaderValue::as_bytes);
                Uri::builder().scheme(scheme).authority(host).path_and_query(self.path.clone()).build()?
            }
        };
        *request.headers_mut() = headers;
        if let Some(interim) = self.interim {
            interim.listen(&mut request);
        }

        Ok(request)
    }

    async fn attempt(
        &mut self,
        conn: &mut UpstreamConnection,
        endpoint: SocketAddr,
    ) -> Result<Response<Incoming>, AttemptError> {
        let request = self.request(endpoint).map_err(|_| AttemptError::Final(LocalReply::misconfigured()))?;
        let result = match conn {
            UpstreamConnection::Http1(conn) => {
                // The response gets no real waker, so tokio's cooperative scheduling budget must not delay it.
                let mut pending_response = pin!(unconstrained(conn.sender.try_send_request(request)));
                let mut timer = std::mem::take(&mut conn.timer);
                let result =
                    self.with_timeouts(&mut timer, |cx| conn.poll(cx, |cx| pending_response.as_mut().poll(cx))).await;
                conn.timer = timer;
                result
            }
            UpstreamConnection::Http2(conn) => {
                let mut pending_response = Box::pin(conn.sender.clone().try_send_request(request));
                self.with_timeouts(&mut DeadlineTimer::default(), |cx| pending_response.as_mut().poll(cx)).await
            }
        };
        result.map_err(AttemptError::Final)?.map_err(|error| self.failure(&error))
    }

    async fn with_timeouts<T>(
        &self,
        timer: &mut DeadlineTimer,
        mut poll: impl FnMut(&mut Context<'_>) -> Poll<T>,
    ) -> Result<T, LocalReply> {
        let timeouts = &self.timeouts;
        let start = Instant::now();
        poll_fn(|cx| {
            if let Poll::Ready(result) = poll(cx) {
                return Poll::Ready(Ok(result));
            }

            let (phase, since) = self.upload.as_ref().map_or((UploadPhase::Sent, start), Upload::phase);
            let (limit, status, reason) = match phase {
                UploadPhase::Client => {
                    (timeouts.client, StatusCode::REQUEST_TIMEOUT, "the client has not sent its body in time")
                }
                UploadPhase::Backend => {
                    (timeouts.send, StatusCode::GATEWAY_TIMEOUT, "the endpoint does not take the request")
                }
                _ => (timeouts.read, StatusCode::GATEWAY_TIMEOUT, "the endpoint has not responded in time"),
            };

            let deadline = since + limit;
            // With HTTP/2 another task moves the body, and the next phase may have a shorter limit.
            let next_check = match phase {
                UploadPhase::Sent => deadline,
                _ => deadline.min(Instant::now() + timeouts.read.min(timeouts.send).min(timeouts.client)),
            };

            if timer.poll(next_check, cx).is_ready() {
                if next_check == deadline {
                    let failure = status.is_server_error().then_some(FailureReason::ResponseTimeout);
                    return Poll::Ready(Err(LocalReply { failure, ..LocalReply::new(status, reason) }));
                }
                cx.waker().wake_by_ref();
            }
            Poll::Pending
        })
        .await
    }

    fn failure(&self, failed: &TrySendError<Request<Outgoing>>) -> AttemptError {
        let error = failed.error();
        let h2 = error.source().and_then(|source| source.downcast_ref::<h2::Error>());

        // RFC 9113, section 8.7. h2 gives the error of an orderly GOAWAY only to the streams after its last one.
        let is_refused = h2.filter(|h2| h2.is_remote()).is_some_and(|h2| {
            h2.reason() == Some(if h2.is_go_away() { h2::Reason::NO_ERROR } else { h2::Reason::REFUSED_STREAM })
        });
        match self.upload.as_ref().map(|upload| upload.phase().0) {
            Some(UploadPhase::TooLarge) => AttemptError::Final(LocalReply::too_large()),
            Some(UploadPhase::Broken) => {
                AttemptError::Final(LocalReply::bad("the body of the request is malformed or incomplete"))
            }
            _ if failed.message().is_some() || is_refused => AttemptError::Unprocessed,
            _ if error.is_parse() => AttemptError::Final(LocalReply::bad_gateway(
                FailureReason::InvalidResponse,
                "the endpoint's response is malformed or too large",
            )),
            _ if h2.is_some_and(h2::Error::is_reset) => AttemptError::Final(LocalReply::bad_gateway(
                FailureReason::ConnectionReset,
                "the endpoint has reset the stream",
            )),
            _ => AttemptError::Closed,
        }
    }

    fn finish(
        &self,
        mut response: Response<Incoming>,
        conn: UpstreamConnection,
        endpoint: Endpoint,
        may_upgrade: bool,
    ) -> Result<Response<Download>, LocalReply> {
        hops::clean_response(response.status(), response.headers_mut(), may_upgrade)?;
        *response.version_mut() = Version::HTTP_11;
        if let Some(upload) = &self.upload {
            upload.commit();
        }
        let idle_timeout =
            if response.body().size_hint().exact().is_some() { self.timeouts.read } else { self.timeouts.stream };
        let key = (endpoint.address, self.protocol);
        Ok(response
            .map(|body| Download::new(body, conn, Rc::clone(self.pools), key, self.upload.clone(), idle_timeout)))
    }
}

/// What an attempt says about its endpoint. `is_closing_a_failure` is false where the endpoint may just have closed an
/// idle connection, and the client does not notice.
fn sample_result(result: &Result<Response<Incoming>, AttemptError>, is_closing_a_failure: bool) -> SampleResult {
    match result {
        // The client has used a method or a protocol version that the app lacks.
        Ok(response) if matches!(response.status().as_u16(), 501 | 505) => SampleResult::Served,
        Ok(response) if response.status().is_server_error() || grpc::has_server_error(response.headers()) => {
            SampleResult::Failed
        }
        Ok(_) => SampleResult::Served,
        Err(AttemptError::Final(local_reply)) if local_reply.failure.is_some() => SampleResult::Failed,
        Err(AttemptError::Closed) if is_closing_a_failure => SampleResult::Failed,
        Err(_) => SampleResult::Abandoned,
    }
}

pub(super) fn not_connected(error: &io::Error) -> LocalReply {
    match error.kind() {
        io::ErrorKind::TimedOut => {
            LocalReply::timeout(FailureReason::BackendUnreachable, "no endpoint has accepted a connection in time")
        }
        io::ErrorKind::ConnectionRefused => {
            LocalReply::bad_gateway(FailureReason::ConnectionRefused, "the endpoint has refused the connection")
        }
        io::ErrorKind::InvalidData => {
            LocalReply::bad_gateway(FailureReason::BackendTlsFailed, "the TLS handshake with the endpoint has failed")
        }
        _ => LocalReply::bad_gateway(FailureReason::BackendUnreachable, "the gateway cannot connect to an endpoint"),
    }
}
