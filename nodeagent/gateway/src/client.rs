//! The state of a client connection to the gateway (the node's ingress proxy), shared by its socket, requests and
//! timer.

use std::{
    cell::{Cell, OnceCell, RefCell},
    net::IpAddr,
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use http::HeaderValue;
use minipod_routing::HTTPS_PORT;
use tokio::time::Instant;

use crate::{
    access::connections::RequestSlot,
    limits::Limits,
    message::{forwarded, framing::FramingHeaderScanner, proxy_protocol::Origin},
    socket::Tunnel,
};

/// The window to which [`Limits::h2_resets`] applies.
const RESET_PERIOD: Duration = Duration::from_secs(10);

/// The stage of a connection without an open request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConnectionStage {
    /// The TLS handshake is in progress.
    Handshake,
    /// The gateway is waiting for the first request head (request line and headers), or for the rest of one.
    Head,
    /// The last request has completed.
    Idle,
}

/// The conditions under which the gateway closes idle connections sooner.
#[derive(Debug, Clone, Copy, Default)]
pub struct Pressure {
    /// The start of the drain.
    pub draining_since: Option<Instant>,
    /// Whether the gateway has too many connections.
    pub is_overloaded: bool,
}

/// The port on which a client connected.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EntryPoint {
    /// The name of a port of a Gateway API `Gateway`. `None`: a port of the node, or of the gateway's own Service.
    pub port: Option<Arc<str>>,
    /// Whether clients begin with TLS.
    pub is_tls: bool,
}

/// A client's connection.
pub struct Client {
    /// The connection's local address. No header can override it.
    pub local: IpAddr,
    /// The peer's address, or the client address from its PROXY protocol header.
    pub peer: IpAddr,
    /// `peer` as text.
    pub peer_text: HeaderValue,
    /// Whether the connection has TLS.
    pub is_tls: bool,
    /// Whether it has TLS, or a load balancer has terminated TLS.
    pub is_https: bool,
    /// The SNI host name from the TLS handshake.
    pub server_name: OnceCell<String>,
    /// See [`EntryPoint::port`].
    pub port: Option<Arc<str>>,
    /// The name of the listener whose certificate the client has received.
    pub listener: OnceCell<String>,
    /// The current stage, and when it began. Relevant only while no request is open.
    pub stage: Cell<(ConnectionStage, Instant)>,
    /// Since when writes to the socket have been blocked.
    pub blocked_since: Cell<Option<Instant>>,
    /// Whether data has moved since the tunnel last checked.
    pub has_traffic: Cell<bool>,
    /// The framing headers seen in the incoming HTTP/1 request head.
    pub framing_scanner: Cell<FramingHeaderScanner>,
    /// The streams that h2 has reset because of a client error, since the connection last checked.
    pub malformed: RefCell<Vec<u32>>,
    /// Counts against the route's concurrency limit while the connection is a tunnel.
    pub slot: Cell<Option<RequestSlot>>,
    /// The upstream connection of an upgrade.
    pub tunnel: Cell<Option<Tunnel>>,
    /// Set by [`Client::check_presence`] for the code that has the socket.
    pub needs_presence_check: Cell<bool>,
    open_requests: Cell<usize>,
    has_had_request: Cell<bool>,
    /// The number of cancelled requests in the current window, and when that window began.
    resets: Cell<(u32, Instant)>,
}

impl Client {
    /// Creates the state for a new connection.
    pub fn new(local: IpAddr, peer: IpAddr, entry_point: EntryPoint) -> Client {
        let EntryPoint { port, is_tls } = entry_point;
        let now = Instant::now();
        Client {
            local,
            peer,
            peer_text: forwarded::address_text(peer),
            is_tls,
            is_https: is_tls,
            server_name: OnceCell::new(),
            port,
            listener: OnceCell::new(),
            stage: Cell::new((if is_tls { ConnectionStage::Handshake } else { ConnectionStage::Head }, now)),
            blocked_since: Cell::default(),
            has_traffic: Cell::default(),
            framing_scanner: Cell::default(),
            malformed: RefCell::default(),
            slot: Cell::default(),
            tunnel: Cell::default(),
            needs_presence_check: Cell::default(),
            open_requests: Cell::default(),
            has_had_request: Cell::default(),
            resets: Cell::new((0, now)),
        }
    }

    /// The same connection, with the client address that a load balancer reported.
    pub fn with_origin(&self, origin: Origin) -> Client {
        let client =
            Client::new(self.local, origin.client, EntryPoint { port: self.port.clone(), is_tls: self.is_tls });
        Client { is_https: self.is_tls || origin.port == HTTPS_PORT, ..client }
    }

    /// Lets the connection cancel a request that has waited, if its client has left. hyper does not notice that behind
    /// an unread body. It flushes the socket whenever the request yields, and the socket then makes the check.
    pub async fn check_presence(&self) {
        self.needs_presence_check.set(true);
        tokio::task::yield_now().await;
    }

    /// Whether a request is in flight.
    pub fn is_busy(&self) -> bool {
        self.open_requests.get() > 0
    }

    /// Whether the head of a request has ever arrived.
    pub fn has_had_request(&self) -> bool {
        self.has_had_request.get()
    }

    /// The requests that the client has cancelled in the current period.
    pub fn resets(&self) -> u32 {
        self.resets.get().0
    }

    /// The time at which the connection must be closed, unless something happens. Open requests have their own timers.
    pub fn deadline(&self, limits: &Limits, pressure: Pressure) -> Option<Instant> {
        if let Some(since) = self.blocked_since.get() {
            return Some(since + limits.stall);
        }
        if self.is_busy() {
            return None;
        }

        let (stage, since) = self.stage.get();
        let usual = match (stage, pressure.draining_since) {
            (ConnectionStage::Handshake, _) => since + limits.handshake,
            (ConnectionStage::Head, _) => since + limits.head,
            (ConnectionStage::Idle, None) => since + limits.idle,
            (ConnectionStage::Idle, Some(drain)) => (since + limits.idle).min(since.max(drain) + limits.drain_idle),
        };
        Some(if pressure.is_overloaded { usual.min(since + limits.overload_idle) } else { usual })
    }
}

/// Counts as an open request of its connection until it is dropped.
pub struct OpenRequest {
    /// The connection.
    pub client: Rc<Client>,
    /// Whether response headers were produced. If this is false on drop, the client cancelled the request.
    pub is_answered: bool,
    /// Counts against the route's concurrency limit.
    pub slot: Option<RequestSlot>,
}

impl OpenRequest {
    /// Begins a request.
    pub fn new(client: Rc<Client>) -> OpenRequest {
        client.open_requests.set(client.open_requests.get() + 1);
        client.has_had_request.set(true);
        OpenRequest { client, is_answered: false, slot: None }
    }
}

impl Drop for OpenRequest {
    fn drop(&mut self) {
        let client = &self.client;
        let now = Instant::now();
        client.open_requests.set(client.open_requests.get() - 1);
        client.stage.set((ConnectionStage::Idle, now));
        if !self.is_answered {
            let (count, since) = client.resets.get();
            client.resets.set(if now < since + RESET_PERIOD { (count + 1, since) } else { (1, now) });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_stage_has_its_deadline() {
        let address = [127, 0, 0, 1].into();
        let client = Rc::new(Client::new(address, address, EntryPoint { port: None, is_tls: true }));
        let start = Instant::now();
        let draining =
            |after| Pressure { draining_since: Some(start + Duration::from_secs(after)), is_overloaded: false };
        let crowded = Pressure { draining_since: None, is_overloaded: true };
        let seconds = |pressure| client.deadline(&Limits::default(), pressure).map(|end| (end - start).as_secs());

        for (stage, pressure, want) in [
            (ConnectionStage::Handshake, Pressure::default(), 10),
            (ConnectionStage::Head, draining(0), 30),
            (ConnectionStage::Idle, Pressure::default(), 75),
            (ConnectionStage::Idle, draining(20), 30),
            (ConnectionStage::Idle, draining(70), 75),
            (ConnectionStage::Head, crowded, 2),
        ] {
            client.stage.set((stage, start));
            assert_eq!(seconds(pressure), Some(want), "{stage:?} {pressure:?}");
        }

        let _open = OpenRequest::new(Rc::clone(&client));
        assert_eq!(seconds(crowded), None);
        client.blocked_since.set(Some(start));
        assert_eq!(seconds(crowded), Some(60));
    }
}
