//! Sends a request to an endpoint, and to another one if that is safe.

use std::{
    error::Error,
    future::poll_fn,
    io,
    net::SocketAddr,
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
use minipod_routing::route::{Forward, Protocol};
use tokio::{net::TcpStream, task::unconstrained, time::Instant};

use super::{
    choice,
    download::Download,
    link::Link,
    pool::Pools,
    upload::{Outgoing, Phase, Upload},
};
use crate::{
    alarm::Alarm,
    interim::Interim,
    limits::Limits,
    message::{hops, refusal::Refusal},
    report::stats::Stats,
    table::{Backend, Endpoint},
};

const NO_ANSWER: &str = "the endpoint has closed the connection without an answer";
/// The attempts for one request.
pub(super) const ATTEMPTS: usize = 6;
/// The longest time that a route can set: a year, in milliseconds. A much longer one would overflow a deadline.
pub const LONGEST_MS: u64 = 365 * 24 * 3_600_000;

/// The time limits of one request. [`Limits`] explains them.
#[derive(Debug, Clone, Copy)]
pub struct Times {
    connect: Duration,
    last_connect: Duration,
    read: Duration,
    send: Duration,
    client: Duration,
    /// The silence of a stream or a tunnel.
    pub stream: Duration,
}

impl Times {
    /// The route's times, else the gateway's.
    pub fn new(limits: &Limits, route: Option<&Forward>, is_stream: bool) -> Times {
        let time = |ms: Option<u64>| ms.map(|ms| Duration::from_millis(ms.clamp(1, LONGEST_MS)));
        let connect = time(route.and_then(|route| route.connect_timeout_ms));
        let read = time(route.and_then(|route| route.read_timeout_ms));
        let stream = read.unwrap_or(limits.stream_silence);
        Times {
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
    /// The backend, if the table has it.
    pub backend: Option<&'a Backend>,
    /// The protocol of its endpoints.
    pub protocol: Protocol,
    /// The token of the endpoint that the client wants.
    pub token: Option<u64>,
    /// The time limits.
    pub times: Times,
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
    /// Takes the interim answers, if the client may get them.
    pub interim: Option<&'a Interim>,
}

/// Why an attempt has no answer.
enum Failure {
    /// The endpoint has certainly not processed the request.
    Unprocessed,
    /// The connection has ended. The endpoint may have processed the request.
    Closed,
    /// Another attempt would not help.
    Final(Refusal),
}

const fn bad_gateway(reason: &'static str) -> Refusal {
    Refusal::new(StatusCode::BAD_GATEWAY, reason)
}

impl Exchange<'_> {
    /// The answer, and the endpoint that has given it.
    pub async fn run(&mut self) -> Result<(Response<Download>, Endpoint), Refusal> {
        let mut refusal = Refusal::new(StatusCode::SERVICE_UNAVAILABLE, "the Service has no ready endpoint");
        let Some(backend) = self.backend else { return Err(refusal) };
        let may_upgrade = self.frame();
        let turn = backend.turn.fetch_add(1, Ordering::Relaxed);
        let mut failed = Vec::new();
        let mut needs_new_link = false;

        // A request that makes its endpoint crash must not get to all of them.
        let mut may_lose_new_link = true;
        for attempt in 0..ATTEMPTS {
            let is_avoided = |address| self.pools.is_avoided(address);
            let Some(endpoint) = choice::endpoint(&backend.endpoints, turn, self.token, &failed, is_avoided) else {
                break;
            };

            if attempt > 0 {
                self.stats.count_retry();
            }

            let key = (endpoint.address, self.protocol);
            let kept = if needs_new_link { None } else { self.pools.take(key) };
            let is_new = kept.is_none();
            let is_last = failed.len() + 1 == backend.endpoints.len() || attempt + 1 == ATTEMPTS;
            let limit = if is_last { self.times.last_connect } else { self.times.connect };
            let link = match kept {
                Some(link) => Ok(link),
                None => Box::pin(self.pools.connect(key, limit)).await,
            };
            let mut link = match link {
                Ok(link) => link,
                Err(error) => {
                    failed.push(endpoint.address);
                    refusal = not_connected(&error);
                    continue;
                }
            };

            let is_repeatable = self.upload.is_none() && self.method.is_idempotent();
            refusal = bad_gateway(NO_ANSWER);
            match self.attempt(&mut link, endpoint.address).await {
                Ok(response) => return Ok((self.finish(response, link, endpoint, may_upgrade)?, endpoint)),
                Err(Failure::Final(refusal)) => return Err(refusal),
                Err(Failure::Unprocessed) if self.upload.as_ref().is_none_or(Upload::can_start_again) => {}
                Err(Failure::Closed) if is_repeatable && (!is_new || std::mem::take(&mut may_lose_new_link)) => {}
                Err(Failure::Unprocessed | Failure::Closed) => break,
            }

            if let Link::Http2(link) = link {
                link.max_streams.set(0);
            }

            // The other kept connections are probably closed too.
            needs_new_link = true;
            if is_new {
                failed.push(endpoint.address);
            }
        }

        Err(refusal)
    }

    /// As [`Exchange::run`], on a connection that is only for this request.
    pub async fn run_on(
        &mut self,
        stream: TcpStream,
        endpoint: Endpoint,
    ) -> Result<(Response<Download>, Endpoint), Refusal> {
        let may_upgrade = self.frame();
        let link = self.pools.open(stream, (endpoint.address, self.protocol)).await;
        let mut link = link.map_err(|error| not_connected(&error))?;
        let response = self.attempt(&mut link, endpoint.address).await.map_err(|failure| match failure {
            Failure::Final(refusal) => refusal,
            Failure::Unprocessed | Failure::Closed => bad_gateway(NO_ANSWER),
        })?;
        let mut response = self.finish(response, link, endpoint, may_upgrade)?;
        response.body_mut().forbid_reuse();
        Ok((response, endpoint))
    }

    /// Sets the headers for the body and for an upgrade. Returns whether it has asked for an upgrade.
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

        // hyper uses the map again for later heads. The original has room for those, and the copy has none.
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

    async fn attempt(&mut self, link: &mut Link, endpoint: SocketAddr) -> Result<Response<Incoming>, Failure> {
        let request = self.request(endpoint).map_err(|_| Failure::Final(Refusal::misconfigured()))?;
        let result = match link {
            Link::Http1(link) => {
                // The answer gets no real waker, so tokio's budget must not delay it.
                let mut answer = pin!(unconstrained(link.sender.try_send_request(request)));
                let mut alarm = std::mem::take(&mut link.alarm);
                let result = self.in_time(&mut alarm, |cx| link.poll(cx, |cx| answer.as_mut().poll(cx))).await;
                link.alarm = alarm;
                result
            }
            Link::Http2(link) => {
                let mut answer = Box::pin(link.sender.clone().try_send_request(request));
                self.in_time(&mut Alarm::default(), |cx| answer.as_mut().poll(cx)).await
            }
        };
        result.map_err(Failure::Final)?.map_err(|error| self.failure(&error))
    }

    async fn in_time<T>(
        &self,
        alarm: &mut Alarm,
        mut poll: impl FnMut(&mut Context<'_>) -> Poll<T>,
    ) -> Result<T, Refusal> {
        let times = &self.times;
        let start = Instant::now();
        poll_fn(|cx| {
            if let Poll::Ready(result) = poll(cx) {
                return Poll::Ready(Ok(result));
            }

            let (phase, since) = self.upload.as_ref().map_or((Phase::Sent, start), Upload::phase);
            let (limit, status, reason) = match phase {
                Phase::Client => {
                    (times.client, StatusCode::REQUEST_TIMEOUT, "the client has not sent its body in time")
                }
                Phase::Backend => (times.send, StatusCode::GATEWAY_TIMEOUT, "the endpoint does not take the request"),
                _ => (times.read, StatusCode::GATEWAY_TIMEOUT, "the endpoint has not answered in time"),
            };

            let deadline = since + limit;
            // With HTTP/2 another task moves the body, and the next phase may have a shorter limit.
            let next_look = match phase {
                Phase::Sent => deadline,
                _ => deadline.min(Instant::now() + times.read.min(times.send).min(times.client)),
            };

            if alarm.poll(next_look, cx).is_ready() {
                if next_look == deadline {
                    return Poll::Ready(Err(Refusal::new(status, reason)));
                }
                cx.waker().wake_by_ref();
            }
            Poll::Pending
        })
        .await
    }

    fn failure(&self, failed: &TrySendError<Request<Outgoing>>) -> Failure {
        let error = failed.error();
        let h2 = error.source().and_then(|source| source.downcast_ref::<h2::Error>());

        // RFC 9113, section 8.7. h2 gives the error of an orderly GOAWAY only to the streams after its last one.
        let is_refused = h2.filter(|h2| h2.is_remote()).is_some_and(|h2| {
            h2.reason() == Some(if h2.is_go_away() { h2::Reason::NO_ERROR } else { h2::Reason::REFUSED_STREAM })
        });
        match self.upload.as_ref().map(|upload| upload.phase().0) {
            Some(Phase::TooLarge) => Failure::Final(Refusal::too_large()),
            Some(Phase::Broken) => Failure::Final(Refusal::bad("the body of the request is malformed or incomplete")),
            _ if failed.message().is_some() || is_refused => Failure::Unprocessed,
            _ if error.is_parse() => Failure::Final(bad_gateway("the endpoint's answer is malformed or too large")),
            _ if h2.is_some_and(h2::Error::is_reset) => {
                Failure::Final(bad_gateway("the endpoint has reset the stream"))
            }
            _ => Failure::Closed,
        }
    }

    fn finish(
        &self,
        mut response: Response<Incoming>,
        link: Link,
        endpoint: Endpoint,
        may_upgrade: bool,
    ) -> Result<Response<Download>, Refusal> {
        hops::clean_response(response.status(), response.headers_mut(), may_upgrade)?;
        *response.version_mut() = Version::HTTP_11;
        if let Some(upload) = &self.upload {
            upload.commit();
        }
        let silence = if response.body().size_hint().exact().is_some() { self.times.read } else { self.times.stream };
        let key = (endpoint.address, self.protocol);
        Ok(response.map(|body| Download::new(body, link, Rc::clone(self.pools), key, self.upload.clone(), silence)))
    }
}

pub(super) fn not_connected(error: &io::Error) -> Refusal {
    match error.kind() {
        io::ErrorKind::TimedOut => {
            Refusal::new(StatusCode::GATEWAY_TIMEOUT, "no endpoint has accepted a connection in time")
        }
        io::ErrorKind::ConnectionRefused => bad_gateway("the endpoint has refused the connection"),
        io::ErrorKind::InvalidData => bad_gateway("the TLS handshake with the endpoint has failed"),
        _ => bad_gateway("the gateway cannot connect to an endpoint"),
    }
}
