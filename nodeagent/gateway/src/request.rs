//! The request pipeline of the gateway (the node's ingress proxy): validation, routing, access rules and forwarding, in
//! the order that [`minipod_routing::route`] documents. A *site* is the set of routes for one host name.

use std::{
    convert::Infallible,
    rc::Rc,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use http::{HeaderValue, Method, Response, StatusCode, Version, header, request::Parts, uri::PathAndQuery};
use minipod_routing::{
    conditions,
    route::{Action, Forward, Protocol},
    traffic::FailureReason,
};

use crate::{
    access::{self, connections::RequestSlot, external},
    client::{Client, OpenRequest},
    interim::InterimResponses,
    lookup::{self, MatchedRoute},
    message::{
        cookies, cors, edits,
        forwarded::{self, ClientIdentity, REQUEST_ID},
        grpc, hops,
        local_reply::LocalReply,
        malformed,
        target::{self, Target},
        variables::TemplateValues,
    },
    report::{
        grpc_call::OpenGrpcCall,
        log_buffer::LogDetails,
        stats::{RequestOutcome, RequestRecord, Stats},
        streaks::{BackendCall, CallResult},
    },
    response::{self, BodyContent, ResponseBody},
    table::{CountedRoute, Table},
    upstream::{
        balancing,
        exchange::{Exchange, MAX_TIMEOUT_MS, Timeouts},
        gap::GapRequest,
        ignored,
        request_body::RequestBody,
        upload::Upload,
        wake,
    },
    worker::Worker,
};

const CHALLENGE_PATH: &str = "/.well-known/acme-challenge/";
/// The bytes that HTTP/2 counts for a header in addition to its name and value (RFC 9113, section 6.5.2).
const HEADER_OVERHEAD: usize = 32;

/// Handles one request.
pub async fn handle(
    worker: Rc<Worker>,
    mut open: OpenRequest,
    mut head: Parts,
    body: RequestBody,
    interim: InterimResponses,
) -> Result<Response<ResponseBody>, Infallible> {
    let is_http1 = head.version < Version::HTTP_2;
    let client = &*open.client;
    let shared = &worker.shared;
    let target = check_size(&head, shared.limits.head_bytes)
        .and_then(|()| hops::check_framing(&head, client.framing_scanner.take()))
        .and_then(|()| Target::of(&head));
    let is_malformed = target.as_ref().is_err_and(|local_reply| !local_reply.status.is_success());
    let mut grpc_call = None;
    let mut response = match target {
        Ok(ref target) => {
            let table = shared.table.get();
            let mut context = RequestContext {
                worker: &worker,
                table: &table,
                client,
                target,
                host: &target.host(),
                uri: target.path_and_query(),
                method: head.method.clone(),
                id: forwarded::request_id(&head.headers, fastrand::u128(..)),
                sender: ClientIdentity::direct(client.peer, client.is_https),
                interim: (head.version > Version::HTTP_10).then_some(&interim),
                hsts: None,
                origin: None,
                proxy_authorization: None,
                user: String::new(),
                slot: &mut open.slot,
                began: Instant::now(),
                stats: &shared.unrouted,
                outcome: RequestOutcome::CLIENT_GONE,
                call: None,
                is_recorded_later: false,
                details: table.settings.access_log.map(|_| Box::new(LogDetails::of(&head))),
            };
            let result = context.route(&mut head, body).await;
            let mut response = context.conclude(result);
            grpc_call = context.open_grpc_call(&mut response);
            response
        }
        Err(local_reply) => {
            let authority = target::authority_of(&head).ok();
            let host = authority.as_ref().and_then(|it| it.to_str().ok()).unwrap_or_default();
            shared.record_early(client, [head.method.as_str(), host, head.uri.path()], &local_reply);
            response::from_local_reply(local_reply)
        }
    };

    interim.finish().await;
    let must_close = is_malformed || worker.draining_since.get().is_some();
    if is_http1 && must_close && response.status() != StatusCode::SWITCHING_PROTOCOLS {
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    }

    // hyper leaves out the body of a response to HEAD, but h2 does not.
    if !is_http1 && head.method == Method::HEAD {
        *response.body_mut() = BodyContent::Text(Bytes::new());
    }

    open.is_answered = true;
    Ok(response.map(|content| ResponseBody { content, grpc_call, _open: open }))
}

/// Refuses a large HTTP/2 request head. h2 could do that too, but the access log would not have the request.
fn check_size(head: &Parts, limit: usize) -> Result<(), LocalReply> {
    let headers = head.headers.iter().map(|(name, value)| name.as_str().len() + value.len() + HEADER_OVERHEAD);
    let path = head.uri.path_and_query().map(|path| path.as_str().len());
    if head.version == Version::HTTP_2 && headers.chain(path).sum::<usize>() > limit {
        return Err(LocalReply::new(StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE, malformed::TOO_LARGE));
    }
    Ok(())
}

/// The state of one request until its response headers are ready. The request is recorded on drop, which covers client
/// disconnects.
struct RequestContext<'a> {
    worker: &'a Worker,
    table: &'a Table,
    client: &'a Client,
    target: &'a Target,
    host: &'a str,
    /// The path and the query for a backend.
    uri: &'a PathAndQuery,
    method: Method,
    id: HeaderValue,
    origin: Option<HeaderValue>,
    proxy_authorization: Option<HeaderValue>,
    user: String,
    sender: ClientIdentity,
    interim: Option<&'a InterimResponses>,
    /// Applied before the route's response header edits, so that the route can override it.
    hsts: Option<&'a HeaderValue>,
    slot: &'a mut Option<RequestSlot>,
    began: Instant,
    stats: &'a Arc<Stats>,
    outcome: RequestOutcome,
    call: Option<BackendCall<'a>>,
    /// Whether an [`OpenGrpcCall`] counts and logs the request.
    is_recorded_later: bool,
    details: Option<Box<LogDetails>>,
}

impl Drop for RequestContext<'_> {
    fn drop(&mut self) {
        if self.is_recorded_later {
            self.stats.record_streak(&self.record());
        } else {
            self.worker.shared.record(self.table, self.stats, &self.record(), self.details.as_deref());
        }
    }
}

impl<'a> RequestContext<'a> {
    fn record(&self) -> RequestRecord<'_> {
        RequestRecord {
            client: self.sender.address,
            texts: [self.method.as_str(), self.host, self.target.path()],
            id: self.id.to_str().unwrap_or_default(),
            outcome: self.outcome,
            duration: self.began.elapsed(),
            call: self.call.as_ref(),
        }
    }

    /// Hands the record over to the response's body, if that will end with a gRPC status.
    fn open_grpc_call(&mut self, response: &mut Response<BodyContent>) -> Option<Box<OpenGrpcCall>> {
        self.outcome.grpc_status = grpc::status_of(response.headers());
        if self.outcome.grpc_status.is_some() || !hops::is_grpc(response.headers()) {
            return None;
        }

        let mut call = OpenGrpcCall::new(&self.worker.shared, self.stats, &self.record());
        call.details = self.details.take();
        if let BodyContent::Backend(download) = response.body_mut() {
            call.sample = download.sample.take();
        }

        self.is_recorded_later = true;
        Some(Box::new(call))
    }

    fn values(&self) -> TemplateValues<'_> {
        let id = self.id.to_str().unwrap_or_default();
        let origin = self.origin.as_ref().and_then(|origin| origin.to_str().ok()).unwrap_or_default();
        TemplateValues {
            target: self.target,
            uri: self.uri,
            sender: self.sender,
            method: &self.method,
            id,
            origin,
            user: &self.user,
        }
    }

    fn conclude(&mut self, result: Result<Response<BodyContent>, LocalReply>) -> Response<BodyContent> {
        let mut response = result.unwrap_or_else(|local_reply| {
            self.outcome.reason = local_reply.reason;
            // A response header edit may fail after an upgrade.
            self.client.tunnel.take();
            response::from_local_reply(local_reply.with(REQUEST_ID.clone(), self.id.clone()))
        });
        self.outcome.status = response.status().as_u16();
        if let Some(hsts) = self.hsts.take() {
            response.headers_mut().entry(header::STRICT_TRANSPORT_SECURITY).or_insert_with(|| hsts.clone());
        }
        if let Some(details) = &mut self.details {
            details.bytes = response.body().size_hint().exact();
        }

        response
    }

    async fn route(&mut self, head: &mut Parts, body: RequestBody) -> Result<Response<BodyContent>, LocalReply> {
        let host = self.host;
        if let Some(token) = self.target.path().strip_prefix(CHALLENGE_PATH)
            && let Some(challenge) = self.table.challenge(host).filter(|it| !token.is_empty() && it.token == token)
        {
            self.outcome.reason = "the gateway answers the challenge of a certificate authority";
            return Ok(response::text(StatusCode::OK, challenge.answer.clone().into()));
        }
        self.proxy_authorization = head.headers.remove(header::PROXY_AUTHORIZATION);
        // This comes before routing, so that no condition trusts a client's `X-Forwarded-*`.
        let upgrade = hops::clean_request(head);
        let trusted = &self.table.settings.trusted_proxies;
        let peer_text = &self.client.peer_text;
        self.sender = forwarded::replace(&mut head.headers, self.sender, peer_text, self.target.authority(), trusted);
        head.headers.insert(&REQUEST_ID, self.id.clone());
        if self.client.is_tls {
            let site = lookup::site_at_node(self.table, self.client, host);
            self.hsts = site.filter(|site| !site.is_hidden_at(self.client.local)).and_then(|site| site.hsts.as_ref());
        }
        let header = |name: &str| match name {
            "host" => edits::joined([self.target.authority()]),
            "upgrade" => edits::joined(&upgrade),
            _ => edits::joined(head.headers.get_all(name)),
        };
        let query = self.target.path_and_query().query().unwrap_or_default();
        let match_input =
            conditions::Request { method: self.method.as_str(), path: self.target.path(), query, header: &header };
        let found = lookup::route(self.table, self.client, host, &match_input).inspect_err(|local_reply| {
            if local_reply.status == StatusCode::BAD_REQUEST
                && let Some(nearest) = lookup::nearest(self.table, self.client, host, "/")
            {
                self.stats = &nearest.stats;
            }
        })?;
        let route = &found.counted.route;
        self.stats = &found.counted.stats;
        self.uri = found.upstream_path(self.target, &match_input)?;
        forwarded::add_via(&mut head.headers, head.version);

        let span = self.worker.shared.tracer.as_ref().map(|tracer| tracer(&mut head.headers, &route.source));
        if let Some(span) = span.as_ref().filter(|span| !span.is_disabled()) {
            span.record("http.request.method", self.method.as_str());
            span.record("server.address", host);
            span.record("network.peer.address", tracing::field::display(self.client.peer));
        }

        self.origin = head.headers.get(header::ORIGIN).cloned();
        let result = self.serve(found, head, body, upgrade).await;
        let mut response = self.conclude(result);
        if let Some(cors) = &route.cors {
            cors::add_headers(cors, self.origin.as_ref(), response.headers_mut());
        }
        if let Some(changes) = &route.headers {
            edits::apply_with(&self.values(), &changes.answer, response.headers_mut())?;
        }
        if let Some(span) = span {
            span.record("http.response.status_code", i64::from(response.status().as_u16()));
        }
        Ok(response)
    }

    async fn serve(
        &mut self,
        found: MatchedRoute<'a>,
        head: &mut Parts,
        body: RequestBody,
        upgrade: Option<HeaderValue>,
    ) -> Result<Response<BodyContent>, LocalReply> {
        let route = &found.counted.route;
        if route.needs_https && !self.sender.is_https {
            let location = self.values().expand("https://$host$request_uri");
            return Err(LocalReply::redirect(308, &location, "the route needs HTTPS"));
        }

        let must_authenticate = access::check_ranges(&route.guards, self.sender.address)?;
        *self.slot = self.worker.shared.admit(route, self.sender.address)?;
        if let Some(preflight) = route.cors.as_ref().and_then(|cors| cors::preflight(cors, head)) {
            return Err(preflight);
        }

        // The box keeps the state of this rare step out of each connection's memory.
        let new_cookies =
            if must_authenticate { Box::pin(self.authenticate(found.counted, head)).await? } else { None };
        if let Some(auth) = route.guards.external.as_ref().filter(|_| new_cookies.is_none()) {
            external::remove_identity_headers(auth, &mut head.headers);
        }
        if route.guards.basic.is_some() {
            // The password is for the gateway. The backend must not learn it.
            head.headers.remove(header::AUTHORIZATION);
        }

        let (action, changes) = balancing::action(&route.action);
        head.headers.insert(header::HOST, self.target.authority().clone());
        for change in &changes {
            edits::apply(&change.request, &mut head.headers)?;
        }
        if let Some(changes) = &route.headers {
            edits::apply_with(&self.values(), &changes.request, &mut head.headers)?;
        }

        let result = match action {
            Action::Forward(forward) => {
                let result = self.forward(found, forward, head, body, upgrade).await;
                if let Some(call) = &mut self.call {
                    call.result = CallResult::of(&result);
                }
                result
            }
            Action::Redirect { status, location } => {
                Err(LocalReply::redirect(*status, &self.values().expand(location), "the route redirects"))
            }
            Action::Relocate(to) => self
                .values()
                .relocated(to, Some(found.port).filter(|port| *port != lookup::default_port(self.client)))
                .and_then(|location| Err(LocalReply::redirect(to.status, &location, "the route redirects"))),
            Action::Fail { status, .. } => {
                let status = StatusCode::from_u16(*status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
                let broken = "the route has no valid backend, or a filter that the gateway lacks";
                Err(LocalReply::new(
                    status,
                    if status.is_server_error() { broken } else { "the route denies this path" },
                ))
            }
            Action::Refuse | Action::Split(_) | Action::Edit(_) => {
                Err(LocalReply::new(StatusCode::SERVICE_UNAVAILABLE, "the route is not safe to serve"))
            }
        };
        let mut response = self.conclude(result);
        for change in &changes {
            edits::apply(&change.answer, response.headers_mut())?;
        }
        for cookie in new_cookies.into_iter().flatten() {
            response.headers_mut().append(header::SET_COOKIE, cookie);
        }

        Ok(response)
    }

    /// Waits while a backend is between two pods or, with `may_wake`, asleep. Returns the routing table after a wait.
    async fn wait_for_pod(&self, backend: &str, may_wake: bool) -> Result<Option<Arc<Table>>, LocalReply> {
        let shared = &self.worker.shared;
        let request = GapRequest { backend, client: self.client, sender: self.sender.address };
        match shared.wait_in_gap(request, self.table).await? {
            None if may_wake => wake::wait_until_awake(&shared.table, self.table, backend).await,
            after_gap => Ok(after_gap),
        }
    }

    /// Checks basic authentication, and calls the auth server. Returns that server's cookies if it made the decision.
    async fn authenticate(
        &mut self,
        counted: &'a CountedRoute,
        head: &mut Parts,
    ) -> Result<Option<Vec<HeaderValue>>, LocalReply> {
        let route = &counted.route;
        let shared = &self.worker.shared;
        let mut challenge = None;
        if let Some(basic) = &route.guards.basic {
            match shared.passwords.check(basic, &route.source, &head.headers).await {
                Err(local_reply) if route.guards.is_any_enough => challenge = Some(local_reply),
                user => self.user = user?,
            }
            if route.guards.is_any_enough && challenge.is_none() {
                return Ok(None);
            }
        }

        let Some(auth) = &route.guards.external else { return challenge.map_or(Ok(None), Err) };
        let woken = self.wait_for_pod(&auth.backend, true).await;
        if woken.is_err() {
            let result = CallResult::Failed(FailureReason::AuthServerFailed);
            self.call = self.table.backend(&auth.backend).map(|row| BackendCall::new(counted, row, self.began, result));
        }

        let woken = woken?;
        let backend = woken.as_deref().unwrap_or(self.table).backend(&auth.backend);
        let proxy_authorization = self.proxy_authorization.take();
        let auth_request =
            external::AuthRequest { auth, backend, proxy_authorization, values: self.values(), stats: self.stats };
        let cookies = auth_request.authorize(&self.worker.pools, head).await;
        if let Err(local_reply) = &cookies {
            let result = local_reply.failure.map_or(CallResult::Responded, CallResult::Failed);
            self.call = backend.map(|backend| BackendCall::new(counted, backend, self.began, result));
        }

        cookies
            .map(Some)
            .map_err(|local_reply| challenge.filter(|_| local_reply.status.is_client_error()).unwrap_or(local_reply))
    }

    async fn forward(
        &mut self,
        found: MatchedRoute<'a>,
        forward: &Forward,
        head: &mut Parts,
        body: RequestBody,
        upgrade: Option<HeaderValue>,
    ) -> Result<Response<BodyContent>, LocalReply> {
        let max_bytes = forward.max_body_bytes.unwrap_or(u64::MAX);
        if body.length().is_some_and(|length| length > max_bytes) {
            return Err(LocalReply::too_large());
        }
        let path = match (&forward.rewrite, &forward.new_path) {
            (Some(to), _) => self.target.rewritten(&found.site.matcher.rewrite(found.index, self.target.path(), to))?,
            (None, Some(new)) => self.target.rewritten(&new.apply(self.target.path()))?,
            (None, None) => self.uri.clone(),
        };
        if let Some(prefix) = &forward.forwarded_prefix {
            let prefix = found.site.matcher.rewrite(found.index, self.target.path(), prefix);
            head.headers.insert("x-forwarded-prefix", prefix.try_into().map_err(|_| LocalReply::misconfigured())?);
        }
        if let Some(host) = &forward.host {
            head.headers.insert(header::HOST, HeaderValue::from_str(host).map_err(|_| LocalReply::misconfigured())?);
        }

        let token = forward.sticky.as_ref().and_then(|sticky| cookies::sticky_token(&head.headers, &sticky.name));
        let mut backend = &forward.backend;
        if let Some(canary) = balancing::canary(forward, self.table, &head.headers, token) {
            backend = &canary.backend;
            self.stats = found.counted.canary_stats.as_ref().unwrap_or(self.stats);
        }
        let shared = &self.worker.shared;
        let row = self.table.backend(backend);
        let is_ignored = ignored::is_ignored(row, self.sender.address, self.target.path());
        if let Some(row) = row.filter(|row| row.wake.is_some() && !is_ignored) {
            self.call = Some(BackendCall::new(found.counted, row, self.began, wake::begin_waiting(row, self.began)));
        }
        let woken = self.wait_for_pod(backend, !is_ignored).await?;
        let timeouts = Timeouts::new(&shared.limits, Some(forward), hops::is_grpc(&head.headers));
        let protocol = match forward.protocol {
            // Only HTTP/1.1 has upgrades. Servers with both gRPC and WebSocket speak both versions at one port.
            Protocol::H2c if upgrade.is_some() => Protocol::Http,
            Protocol::H2 if upgrade.is_some() => Protocol::Https,
            protocol => protocol,
        };
        let row = woken.as_deref().map_or(row, |table| table.backend(backend));
        let hashed = row
            .filter(|_| !forward.hash_by.is_empty())
            .and_then(|row| balancing::hashed(&row.endpoints, &forward.hash_by, &self.values(), &head.headers));

        // This result stands if the client leaves. It may have waited for its own upload, or for a wake-up.
        let upload = Upload::new(body, max_bytes, protocol);
        let result = if upload.is_none() && woken.is_none() { CallResult::Abandoned } else { CallResult::Inconclusive };
        self.call = row.map(|row| BackendCall::new(found.counted, row, self.began, result));

        let mut exchange = Exchange {
            pools: &self.worker.pools,
            backend: row,
            protocol,
            client: self.sender.address,
            token: token.or(hashed),
            timeouts,
            stats: self.stats,
            method: &self.method,
            path,
            headers: &mut head.headers,
            upgrade,
            upload,
            interim: self.interim,
        };
        let (mut response, endpoint) = match forward.answer_timeout_ms {
            None if !is_ignored => exchange.run().await?,
            limit_ms => {
                let deadline =
                    self.began + Duration::from_millis(limit_ms.unwrap_or(MAX_TIMEOUT_MS).min(MAX_TIMEOUT_MS));
                let late = LocalReply::timeout(FailureReason::ResponseTimeout, "the route's timeout has passed");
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
            let broken =
                LocalReply::bad_gateway(FailureReason::InvalidResponse, "the endpoint has not completed the upgrade");
            self.client.tunnel.set(Some(response.body_mut().take_tunnel(timeouts.stream).ok_or(broken)?));
            self.client.slot.set(self.slot.take());
        }
        if let Some(sticky) = forward.sticky.as_ref().filter(|_| token != Some(endpoint.token))
            && let Some(cookie) = cookies::sticky_cookie(sticky, endpoint.token, self.sender.is_https)
        {
            response.headers_mut().append(header::SET_COOKIE, cookie);
        }
        Ok(response.map(|download| BodyContent::Backend(Box::new(download))))
    }
}
