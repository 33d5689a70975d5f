//! The steps of one request, in the order that [`minipod_routing::route`] states.

use std::{
    convert::Infallible,
    rc::Rc,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use http::{HeaderValue, Method, Request, Response, StatusCode, Version, header, request::Parts};
use http_body::Body;
use hyper::body::Incoming;
use minipod_routing::{
    conditions,
    route::{Action, Forward, Protocol},
};

use crate::{
    answer::{self, Answer, Content},
    back::{
        choice,
        exchange::{Exchange, LONGEST_MS, Times},
        ignored,
        upload::Upload,
        wake,
    },
    client::{Client, OpenRequest},
    guards::{self, external},
    lookup::{self, Found},
    message::{
        cookies, cors, edits,
        forwarded::{self, Sender},
        hops,
        refusal::Refusal,
        target::Target,
    },
    report::stats::{Outcome, Stats},
    table::Table,
    worker::Worker,
};

const CHALLENGE_PATH: &str = "/.well-known/acme-challenge/";

/// Answers one request.
pub async fn handle(
    worker: Rc<Worker>,
    mut open: OpenRequest,
    request: Request<Incoming>,
) -> Result<Response<Answer>, Infallible> {
    let (mut head, body) = request.into_parts();
    let is_http1 = head.version < Version::HTTP_2;
    let client = &*open.client;
    let table = worker.shared.table.get();
    let target = hops::check_framing(&head, client.scan.take()).and_then(|()| Target::of(&head));
    let is_malformed = target.is_err();
    let (target, refusal) = match target {
        Ok(target) => (target, None),
        Err(refusal) => (Target::default(), Some(refusal)),
    };
    let mut visit = Visit {
        worker: &worker,
        table: &table,
        client,
        target: &target,
        method: head.method.clone(),
        sender: Sender::direct(client.peer, client.is_tls),
        began: Instant::now(),
        stats: &worker.shared.unrouted,
        outcome: Outcome::CLIENT_GONE,
    };
    let result = match refusal {
        None => visit.route(&mut head, body).await,
        Some(refusal) => Err(refusal),
    };
    let mut response = visit.conclude(result);
    drop(visit);
    let must_close = is_malformed || worker.draining_since.get().is_some();
    if is_http1 && must_close && response.status() != StatusCode::SWITCHING_PROTOCOLS {
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    // hyper leaves out the body of an answer to HEAD only in HTTP/1.
    if !is_http1 && head.method == Method::HEAD {
        *response.body_mut() = Content::Text(Bytes::new());
    }
    open.is_answered = true;
    Ok(response.map(|content| Answer { content, open }))
}

/// One request up to the head of its answer. It is counted when it is dropped, so also when the client leaves.
struct Visit<'a> {
    worker: &'a Worker,
    table: &'a Table,
    client: &'a Client,
    target: &'a Target,
    method: Method,
    sender: Sender,
    began: Instant,
    stats: &'a Arc<Stats>,
    outcome: Outcome,
}

impl Drop for Visit<'_> {
    fn drop(&mut self) {
        let request = [self.method.as_str(), &self.target.host(), self.target.path()];
        self.stats.record(self.sender.address, request, self.outcome, self.began.elapsed());
    }
}

impl<'a> Visit<'a> {
    fn conclude(&mut self, result: Result<Response<Content>, Refusal>) -> Response<Content> {
        let response = result.unwrap_or_else(|refusal| {
            self.outcome.reason = refusal.reason;
            answer::refused(refusal)
        });
        self.outcome.status = response.status().as_u16();
        response
    }

    async fn route(&mut self, head: &mut Parts, body: Incoming) -> Result<Response<Content>, Refusal> {
        let host = self.target.host();
        if let Some(token) = self.target.path().strip_prefix(CHALLENGE_PATH)
            && let Some(challenge) = self.table.challenge(&host).filter(|it| !token.is_empty() && it.token == token)
        {
            self.outcome.reason = "the gateway answers the challenge of a certificate authority";
            return Ok(answer::text(StatusCode::OK, challenge.answer.clone().into()));
        }
        // This comes before the choice of the route, so that no condition believes a client's `X-Forwarded-*`.
        let upgrade = hops::clean_request(head);
        let trusted = &self.table.settings.trusted_proxies;
        let peer_text = &self.client.peer_text;
        self.sender = forwarded::replace(&mut head.headers, self.sender, peer_text, self.target.authority(), trusted);
        let header = |name: &str| match name {
            "host" => edits::joined([self.target.authority()]),
            "upgrade" => edits::joined(&upgrade),
            _ => edits::joined(head.headers.get_all(name)),
        };
        let query = self.target.path_and_query().query().unwrap_or_default();
        let question =
            conditions::Request { method: self.method.as_str(), path: self.target.path(), query, header: &header };
        let found = lookup::route(self.table, self.client, &host, &question)?;
        let route = &found.counted.route;
        self.stats = &found.counted.stats;

        let span = self.worker.shared.tracer.as_ref().map(|tracer| tracer(&mut head.headers, &route.source));
        if let Some(span) = span.as_ref().filter(|span| !span.is_disabled()) {
            span.record("http.request.method", self.method.as_str());
            span.record("server.address", &*host);
            span.record("network.peer.address", tracing::field::display(self.client.peer));
        }

        let origin = route.cors.as_ref().and_then(|_| head.headers.get(header::ORIGIN).cloned());
        let result = self.serve(found, head, body, upgrade).await;
        let mut response = self.conclude(result);
        if let Some(cors) = &route.cors {
            cors::add_headers(cors, origin.as_ref(), response.headers_mut());
        }
        if let Some(span) = span {
            span.record("http.response.status_code", i64::from(response.status().as_u16()));
        }
        Ok(response)
    }

    async fn serve(
        &mut self,
        found: Found<'a>,
        head: &mut Parts,
        body: Incoming,
        upgrade: Option<HeaderValue>,
    ) -> Result<Response<Content>, Refusal> {
        let route = &found.counted.route;
        let shared = &self.worker.shared;
        let is_https = self.sender.is_https;
        let address = self.sender.address;
        if route.needs_https && !is_https {
            let location = self.target.expand("https://$host$request_uri", is_https);
            return Err(Refusal::redirect(308, &location, "the route needs HTTPS"));
        }
        guards::check_ranges(&route.guards, address)?;
        if let Some(rate) = &route.guards.rate {
            shared.buckets.admit(rate, &route.source, address)?;
        }
        if let Some(preflight) = route.cors.as_ref().and_then(|cors| cors::preflight(cors, head)) {
            return Err(preflight);
        }
        // The boxes keep the state of rare steps out of each connection's memory.
        if let Some(basic) = &route.guards.basic {
            Box::pin(shared.passwords.check(basic, &route.source, &head.headers)).await?;
        }
        let mut new_cookies = Vec::new();
        if let Some(auth) = &route.guards.external {
            let woken = wake::table_after(&shared.table, self.table, &auth.backend).await?;
            let backend = woken.as_deref().unwrap_or(self.table).backend(&auth.backend);
            let question = external::Question { auth, backend, target: self.target, is_https, stats: self.stats };
            new_cookies = Box::pin(question.ask(&self.worker.pools, head)).await?;
        }
        if route.guards.basic.is_some() {
            // The password is for the gateway. The backend must not learn it.
            head.headers.remove(header::AUTHORIZATION);
        }
        let (action, changes) = choice::action(&route.action);
        head.headers.insert(header::HOST, self.target.authority().clone());
        for change in &changes {
            edits::apply(&change.request, &mut head.headers)?;
        }
        let result = match action {
            Action::Forward(forward) => self.forward(found, forward, head, body, upgrade).await,
            Action::Redirect { status, location } => {
                Err(Refusal::redirect(*status, &self.target.expand(location, is_https), "the route redirects"))
            }
            Action::Relocate(to) => self
                .target
                .relocated(to, is_https, Some(found.port).filter(|port| *port != lookup::usual_port(self.client)))
                .and_then(|location| Err(Refusal::redirect(to.status, &location, "the route redirects"))),
            Action::Fail { status, .. } => {
                let status = StatusCode::from_u16(*status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
                Err(Refusal::new(status, "the route has no valid backend, or a filter that the gateway lacks"))
            }
            Action::Refuse | Action::Split(_) | Action::Edit(_) => {
                Err(Refusal::new(StatusCode::SERVICE_UNAVAILABLE, "the route is not safe to serve"))
            }
        };
        let mut response = self.conclude(result);
        for change in &changes {
            edits::apply(&change.answer, response.headers_mut())?;
        }
        for cookie in new_cookies {
            response.headers_mut().append(header::SET_COOKIE, cookie);
        }
        Ok(response)
    }

    async fn forward(
        &mut self,
        found: Found<'a>,
        forward: &Forward,
        head: &mut Parts,
        body: Incoming,
        upgrade: Option<HeaderValue>,
    ) -> Result<Response<Content>, Refusal> {
        let max_bytes = forward.max_body_bytes.unwrap_or(u64::MAX);
        if body.size_hint().lower() > max_bytes {
            return Err(Refusal::too_large());
        }
        let path = match (&forward.rewrite, &forward.new_path) {
            (Some(to), _) => self.target.rewritten(&found.site.matcher.rewrite(found.index, self.target.path(), to))?,
            (None, Some(new)) => self.target.rewritten(&new.apply(self.target.path()))?,
            (None, None) => self.target.path_and_query().clone(),
        };
        if let Some(host) = &forward.host {
            head.headers.insert(header::HOST, HeaderValue::from_str(host).map_err(|_| Refusal::misconfigured())?);
        }

        let token = forward.sticky.as_ref().and_then(|sticky| cookies::sticky_token(&head.headers, &sticky.name));
        let mut backend = &forward.backend;
        if let Some(canary) = choice::canary(forward, self.table, &head.headers, token) {
            backend = &canary.backend;
            self.stats = found.counted.canary_stats.as_ref().unwrap_or(self.stats);
        }
        let shared = &self.worker.shared;
        let row = self.table.backend(backend);
        let is_ignored = ignored::is_ignored(row, self.sender.address, self.target.path());
        let woken = if is_ignored { None } else { wake::table_after(&shared.table, self.table, backend).await? };
        let times = Times::new(&shared.limits, Some(forward), hops::is_grpc(&head.headers));
        let protocol = match forward.protocol {
            // Only HTTP/1.1 has upgrades. Servers with both gRPC and WebSocket speak both versions at one port.
            Protocol::H2c if upgrade.is_some() => Protocol::Http,
            Protocol::H2 if upgrade.is_some() => Protocol::Https,
            protocol => protocol,
        };
        let mut exchange = Exchange {
            pools: &self.worker.pools,
            backend: woken.as_deref().map_or(row, |table| table.backend(backend)),
            protocol,
            token,
            times,
            stats: self.stats,
            method: &self.method,
            path,
            headers: &mut head.headers,
            upgrade,
            upload: Upload::new(body, max_bytes, protocol),
        };
        let (mut response, endpoint) = match forward.answer_timeout_ms {
            None if !is_ignored => exchange.run().await?,
            limit_ms => {
                let deadline = self.began + Duration::from_millis(limit_ms.unwrap_or(LONGEST_MS).min(LONGEST_MS));
                let late = Refusal::new(StatusCode::GATEWAY_TIMEOUT, "the route's timeout has passed");
                let run = async {
                    if is_ignored {
                        return Box::pin(ignored::run(&mut exchange, &shared.table, backend)).await;
                    }
                    exchange.run().await
                };
                Box::pin(tokio::time::timeout_at(deadline.into(), run)).await.map_err(|_| late)??
            }
        };
        self.outcome.endpoint = Some(endpoint.address);
        self.outcome.reason = "";
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            let broken = Refusal::new(StatusCode::BAD_GATEWAY, "the endpoint has not completed the upgrade");
            self.client.tunnel.set(Some(response.body_mut().take_tunnel(times.stream).ok_or(broken)?));
        }
        if let Some(sticky) = forward.sticky.as_ref().filter(|_| token != Some(endpoint.token))
            && let Some(cookie) = cookies::sticky_cookie(sticky, endpoint.token, self.sender.is_https)
        {
            response.headers_mut().append(header::SET_COOKIE, cookie);
        }
        Ok(response.map(Content::Backend))
    }
}
