//! Begins a TLS connection. The name that the client asks for decides who ends TLS, and with which certificate.

use std::{net::SocketAddr, sync::Arc};

use bytes::Bytes;
use http::StatusCode;
use minipod_routing::{
    conditions::Request,
    gateway_api::{Listener, Mode, Port},
    matching::host_name,
    route::Action,
};
use rustls::{ServerConfig, server::Accepted};
use tokio::{io::AsyncWriteExt, net::TcpStream, time::Instant};
use tokio_rustls::server::{StartHandshake, TlsStream};

use super::{Connection, Next, Start, hello};
use crate::{
    back::{choice, ignored, stream, wake},
    client::Stage,
    lookup,
    message::refusal::Refusal,
    report::stats::Outcome,
    socket::Tunnel,
    table::Table,
    tls,
};

impl Connection {
    pub(super) async fn open_tls(&mut self, mut stream: TcpStream) -> Option<Start> {
        let hello::Hello { accepted, bytes } = self.before_deadline(hello::read(&mut stream)).await??;
        let shared = Arc::clone(&self.worker.shared);
        let table = shared.table.get();
        let message = accepted.client_hello();
        let host = message.server_name().map(|name| host_name(name).into_owned()).unwrap_or_default();
        let is_own_challenge = tls::is_challenge(&message) && table.challenge(&host).is_some();
        let port = lookup::gateway_port(&table, &self.client, &host).filter(|_| !is_own_challenge);
        let Some((port, listener)) = port.and_then(|port| Some((port, port.listener(&host)?))) else {
            if self.client.port.is_some() {
                return None;
            }
            // A slow client must not keep an old table alive.
            drop(table);
            return self.begin_http(accepted, stream, shared.tls.of_sites()).await;
        };
        if listener.mode == Mode::Passthrough {
            let tunnel = self.connect(&table, port, listener, &host).await?;
            return Some(Start { socket: Box::new(stream), unread: bytes, next: Next::Tunnel(tunnel) });
        }
        let key = lookup::certificate(&table, port, listener, &host, message.signature_schemes())?;
        let config = shared.tls.of_listener(key, listener.mode == Mode::Https);
        if listener.mode == Mode::Terminate {
            let stream = self.shake_hands(accepted, stream, config).await?;
            let tunnel = self.connect(&table, port, listener, &host).await?;
            return Some(Start { socket: Box::new(stream), unread: Bytes::new(), next: Next::Tunnel(tunnel) });
        }
        self.client.listener.get_or_init(|| listener.name.clone());
        drop(table);
        self.begin_http(accepted, stream, config).await
    }

    async fn shake_hands(
        &mut self,
        accepted: Accepted,
        stream: TcpStream,
        config: Arc<ServerConfig>,
    ) -> Option<TlsStream<TcpStream>> {
        self.before_deadline(StartHandshake::from_parts(accepted, stream).into_stream(config)).await?.ok()
    }

    async fn begin_http(&mut self, accepted: Accepted, stream: TcpStream, config: Arc<ServerConfig>) -> Option<Start> {
        let mut stream = self.shake_hands(accepted, stream, config).await?;
        self.client.stage.set((Stage::Head, Instant::now()));
        let next = match stream.get_ref().1.alpn_protocol() {
            Some(tls::H2) => Next::Http2,
            Some(tls::ACME) => {
                self.before_deadline(stream.shutdown()).await;
                return None;
            }
            _ => Next::Http1,
        };
        Some(Start { socket: Box::new(stream), unread: Bytes::new(), next })
    }

    /// Connects to an endpoint of a backend, whose workload may sleep.
    async fn reach(&self, table: &Table, name: &str) -> Result<(TcpStream, SocketAddr), Refusal> {
        let shared = &self.worker.shared;
        if ignored::is_ignored(table.backend(name), self.client.peer, "")
            && let Some((stream, endpoint)) = ignored::connect(&shared.table, name, false, &shared.limits).await?
        {
            return Ok((stream, endpoint.address));
        }
        let woken = wake::table_after(&shared.table, table, name).await?;
        stream::connect(&self.worker.pools, woken.as_deref().unwrap_or(table).backend(name)).await
    }

    /// Connects to an endpoint of the host's TLSRoute. The connection counts as one request with the method `TLS`.
    async fn connect(&self, table: &Table, port: &Port, listener: &Listener, host: &str) -> Option<Box<Tunnel>> {
        let began = Instant::now();
        let shared = &self.worker.shared;
        let found = lookup::in_listener(table, port, listener, host, &Request::get("/"));
        let stats = found.as_ref().map_or(&shared.unrouted, |found| &found.counted.stats);
        let result = match found.map(|found| choice::action(&found.counted.route.action).0) {
            Ok(Action::Forward(forward)) => Box::pin(self.reach(table, &forward.backend)).await,
            Ok(_) => Err(Refusal::new(StatusCode::INTERNAL_SERVER_ERROR, "the route has no valid backend")),
            Err(refusal) => Err(refusal),
        };
        let outcome = match &result {
            Ok((_, endpoint)) => Outcome { status: 200, endpoint: Some(*endpoint), reason: "" },
            Err(refusal) => Outcome { status: refusal.status.as_u16(), endpoint: None, reason: refusal.reason },
        };
        stats.record(self.client.peer, ["TLS", host, ""], outcome, began.elapsed());
        let socket = Box::new(result.ok()?.0);
        Some(Box::new(Tunnel { socket, unread: Bytes::new(), silence: shared.limits.stream_silence }))
    }
}
