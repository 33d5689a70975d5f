//! Starts a client's TLS connection. The SNI host name decides between termination and passthrough, and selects the
//! certificate. A *site* is the routing configuration for one host name.

use std::{net::SocketAddr, sync::Arc};

use bytes::Bytes;
use http::StatusCode;
use minipod_routing::{
    conditions::Request,
    gateway_api::Mode,
    matching::host_name,
    route::{Action, Route},
};
use rustls::{ServerConfig, server::Accepted};
use tokio::{io::AsyncWriteExt, net::TcpStream, time::Instant};
use tokio_rustls::server::{StartHandshake, TlsStream};

use super::{Connection, Negotiated, NextProtocol, hello};
use crate::{
    access,
    client::ConnectionStage,
    lookup,
    message::local_reply::LocalReply,
    report::{
        stats::{RequestOutcome, RequestRecord},
        streaks::{BackendCall, CallResult},
    },
    socket::Tunnel,
    table::{CountedRoute, Table},
    tls,
    upstream::{balancing, gap::GapRequest, ignored, stream, wake},
};

impl Connection {
    pub(super) async fn open_tls(&mut self, mut stream: TcpStream) -> Option<Negotiated> {
        let hello::Hello { accepted, bytes } = self.before_deadline(hello::read(&mut stream)).await??;
        let shared = Arc::clone(&self.worker.shared);
        let table = shared.table.get();
        let message = accepted.client_hello();
        let host = message.server_name().map(|name| host_name(name).into_owned()).unwrap_or_default();
        self.client.server_name.get_or_init(|| host.clone());

        let is_own_challenge = tls::is_challenge(&message) && table.challenge(&host).is_some();
        let port = lookup::gateway_port(&table, &self.client, &host).filter(|_| !is_own_challenge);
        let Some((port, listener)) = port.and_then(|port| Some((port, port.listener(&host)?))) else {
            if self.client.port.is_some() {
                return None;
            }

            let site = lookup::site_at_node(&table, &self.client, &host).filter(|_| !is_own_challenge);
            if let Some(route) = site.and_then(|site| site.passthrough_at(self.client.local)) {
                let tunnel = self.connect(&table, Ok(route), &host).await?;
                return Some(Negotiated {
                    socket: Box::new(stream),
                    unread: bytes,
                    next: NextProtocol::Tunnel(tunnel),
                });
            }

            let config = if site.is_some_and(|site| site.is_hidden_at(self.client.local)) {
                shared.tls.of_listener(Arc::clone(&table.certificate(None)?.key), true)
            } else {
                shared.tls.of_sites()
            };

            // A slow client must not keep an old routing table alive.
            drop(table);
            return self.begin_http(accepted, stream, config).await;
        };

        let route = || lookup::in_listener(&table, port, listener, &host, &Request::get("/")).map(|it| it.counted);
        if listener.mode == Mode::Passthrough {
            let tunnel = self.connect(&table, route(), &host).await?;
            return Some(Negotiated { socket: Box::new(stream), unread: bytes, next: NextProtocol::Tunnel(tunnel) });
        }

        let key = lookup::certificate(&table, port, listener, &host, message.signature_schemes())?;
        let config = shared.tls.of_listener(key, listener.mode == Mode::Https);
        if listener.mode == Mode::Terminate {
            let stream = self.tls_handshake(accepted, stream, config).await?;
            let tunnel = self.connect(&table, route(), &host).await?;
            return Some(Negotiated {
                socket: Box::new(stream),
                unread: Bytes::new(),
                next: NextProtocol::Tunnel(tunnel),
            });
        }

        self.client.listener.get_or_init(|| listener.name.clone());
        drop(table);
        self.begin_http(accepted, stream, config).await
    }

    async fn tls_handshake(
        &mut self,
        accepted: Accepted,
        stream: TcpStream,
        config: Arc<ServerConfig>,
    ) -> Option<TlsStream<TcpStream>> {
        self.before_deadline(StartHandshake::from_parts(accepted, stream).into_stream(config)).await?.ok()
    }

    async fn begin_http(
        &mut self,
        accepted: Accepted,
        stream: TcpStream,
        config: Arc<ServerConfig>,
    ) -> Option<Negotiated> {
        let mut stream = self.tls_handshake(accepted, stream, config).await?;
        self.client.stage.set((ConnectionStage::Head, Instant::now()));
        let next = match stream.get_ref().1.alpn_protocol() {
            Some(tls::H2) => NextProtocol::Http2,
            Some(tls::ACME) => {
                self.before_deadline(stream.shutdown()).await;
                return None;
            }
            _ => NextProtocol::Http1,
        };
        Some(Negotiated { socket: Box::new(stream), unread: Bytes::new(), next })
    }

    /// Checks the access rules of a route, and connects to an endpoint of its backend, whose workload may be asleep
    /// (paused or scaled to zero).
    async fn connect_backend(
        &self,
        table: &Table,
        route: &Route,
        action: &Action,
    ) -> Result<(TcpStream, SocketAddr), LocalReply> {
        let shared = &self.worker.shared;
        if access::check_ranges(&route.guards, self.client.peer)? {
            return Err(LocalReply::new(StatusCode::FORBIDDEN, "the gateway cannot check credentials inside of TLS"));
        }

        self.client.slot.set(shared.admit(route, self.client.peer)?);
        let Action::Forward(forward) = action else {
            return Err(LocalReply::new(StatusCode::INTERNAL_SERVER_ERROR, "the route has no valid backend"));
        };

        let name = &forward.backend;
        let request = GapRequest { backend: name, client: &self.client, sender: self.client.peer };
        let after_gap = shared.wait_in_gap(request, table).await?;
        let table = after_gap.as_deref().unwrap_or(table);

        if ignored::is_ignored(table.backend(name), self.client.peer, "")
            && let Some((stream, endpoint)) = ignored::connect(&shared.table, name, false, &shared.limits).await?
        {
            return Ok((stream, endpoint.address));
        }

        let woken = wake::wait_until_awake(&shared.table, table, name).await?;
        stream::connect(&self.worker.pools, woken.as_deref().unwrap_or(table).backend(name)).await
    }

    /// Connects to an endpoint of the host's route. The connection counts as one request with the method `TLS`.
    async fn connect(
        &self,
        table: &Table,
        found: Result<&CountedRoute, LocalReply>,
        host: &str,
    ) -> Option<Box<Tunnel>> {
        let began = Instant::now();
        let shared = &self.worker.shared;
        let mut call = None;
        let (stats, result) = match found.and_then(|found| lookup::offered(table, &self.client, host, found)) {
            Ok(found) => {
                let action = balancing::action(&found.route.action).0;
                let result = Box::pin(self.connect_backend(table, &found.route, action)).await;
                if let Action::Forward(forward) = action
                    && let Some(backend) = table.backend(&forward.backend)
                {
                    call = Some(BackendCall::new(found, backend, began.into_std(), CallResult::of(&result)));
                }
                (&found.stats, result)
            }
            Err(local_reply) => (&shared.unrouted, Err(local_reply)),
        };
        let outcome = match &result {
            Ok((_, endpoint)) => {
                RequestOutcome { status: 200, grpc_status: None, endpoint: Some(*endpoint), reason: "" }
            }
            Err(local_reply) => RequestOutcome::of(local_reply),
        };
        let record = RequestRecord {
            duration: began.elapsed(),
            call: call.as_ref(),
            ..RequestRecord::brief(self.client.peer, ["TLS", host, ""], outcome)
        };
        shared.record(table, stats, &record, None);
        let socket = Box::new(result.ok()?.0);
        Some(Box::new(Tunnel { socket, unread: Bytes::new(), idle_timeout: shared.limits.stream_idle }))
    }
}
