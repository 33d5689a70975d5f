//! A worker's upstream connection pool. It also tracks endpoints that recently failed to connect, so that they can be
//! avoided.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, HashMap},
    io,
    net::SocketAddr,
    rc::Rc,
    time::Duration,
};

use minipod_routing::route::Protocol;
use tokio::{
    net::TcpStream,
    time::{Instant, sleep, timeout},
};

use super::connection::{self, Http1, Http2, UpstreamConnection};
use crate::{limits::Limits, tls::Connectors};

/// The maximum number of idle HTTP/1 connections per worker and endpoint.
const MAX_IDLE_PER_ENDPOINT: usize = 256;
/// The maximum number of idle HTTP/1 connections per worker.
const MAX_IDLE_TOTAL: usize = 1_024;
/// How often to sweep for expired connections.
const SWEEP_PERIOD: Duration = Duration::from_secs(1);

/// An endpoint and its protocol.
pub type PoolKey = (SocketAddr, Protocol);

/// The pooled connections of one worker. They do not depend on the routing table, so they survive route changes.
pub struct Pools {
    limits: Limits,
    tls: Connectors,
    /// Idle connections, each with the time at which its last request finished. The newest is last.
    http1: RefCell<BTreeMap<(SocketAddr, bool), Vec<Idle>>>,
    idle_count: Cell<usize>,
    http2: RefCell<HashMap<PoolKey, Vec<Rc<Http2>>>>,
    avoided_until: RefCell<HashMap<SocketAddr, Instant>>,
}

struct Idle {
    conn: Box<Http1>,
    since: Instant,
}

/// Converts the key for the `BTreeMap`, where a lookup is faster than hashing an address.
fn ordered((address, protocol): PoolKey) -> (SocketAddr, bool) {
    (address, protocol == Protocol::Https)
}

impl Pools {
    /// Empty pools.
    pub fn new(limits: Limits, tls: Connectors) -> Pools {
        Pools {
            limits,
            tls,
            http1: RefCell::default(),
            idle_count: Cell::new(0),
            http2: RefCell::default(),
            avoided_until: RefCell::default(),
        }
    }

    /// The proxy's limits and timeouts.
    pub fn limits(&self) -> &Limits {
        &self.limits
    }

    /// Whether connecting to the endpoint has failed recently.
    pub fn is_avoided(&self, address: SocketAddr) -> bool {
        self.avoided_until.borrow().get(&address).is_some_and(|until| Instant::now() < *until)
    }

    /// A pooled connection that can take a request.
    pub fn take(&self, key: PoolKey) -> Option<UpstreamConnection> {
        if matches!(key.1, Protocol::H2c | Protocol::H2) {
            let has_capacity =
                |conn: &&Rc<Http2>| self.is_usable(conn) && Rc::strong_count(conn) <= conn.max_streams.get();
            return self.http2.borrow().get(&key)?.iter().find(has_capacity).cloned().map(UpstreamConnection::Http2);
        }
        let is_fresh = |idle: &mut Idle| idle.since.elapsed() < self.limits.backend_idle;
        let idle = self.http1.borrow_mut().get_mut(&ordered(key))?.pop_if(is_fresh)?;
        self.idle_count.set(self.idle_count.get() - 1);
        Some(UpstreamConnection::Http1(idle.conn))
    }

    fn is_usable(&self, conn: &Rc<Http2>) -> bool {
        let is_fresh = Rc::strong_count(conn) > 1 || conn.used_at.get().elapsed() < self.limits.backend_idle;
        is_fresh && conn.max_streams.get() > 0 && !conn.sender.is_closed()
    }

    /// Returns a connection to the pool after its response is complete, if it is reusable.
    pub fn check_in(&self, key: PoolKey, conn: UpstreamConnection) {
        match conn {
            UpstreamConnection::Http2(conn) => conn.used_at.set(Instant::now()),
            UpstreamConnection::Http1(mut conn) => {
                if self.idle_count.get() >= MAX_IDLE_TOTAL || !conn.is_ready() {
                    return;
                }
                let mut pools = self.http1.borrow_mut();
                let pool = pools.entry(ordered(key)).or_default();
                if pool.len() < MAX_IDLE_PER_ENDPOINT {
                    pool.push(Idle { conn, since: Instant::now() });
                    self.idle_count.set(self.idle_count.get() + 1);
                }
            }
        }
    }

    /// Creates a new connection. The endpoint must accept it within `limit`.
    pub async fn connect(&self, key: PoolKey, limit: Duration) -> io::Result<UpstreamConnection> {
        let connect = async {
            let stream = timeout(limit, TcpStream::connect(key.0)).await??;
            self.open(stream, key).await
        };
        let result = connect.await;
        match &result {
            Ok(UpstreamConnection::Http2(conn)) => {
                self.http2.borrow_mut().entry(key).or_default().push(Rc::clone(conn))
            }
            Ok(UpstreamConnection::Http1(_)) => {}
            Err(_) => self.avoid(key.0),
        }

        result
    }

    /// Performs the TLS and HTTP handshakes on a connection that is not pooled.
    pub async fn open(&self, stream: TcpStream, key: PoolKey) -> io::Result<UpstreamConnection> {
        timeout(self.limits.handshake, connection::open(stream, key, &self.tls, self.limits.head_bytes)).await?
    }

    /// Records that an endpoint has not accepted a connection.
    pub fn avoid(&self, address: SocketAddr) {
        self.avoided_until.borrow_mut().insert(address, Instant::now() + self.limits.avoid);
    }

    /// Closes old connections, and those that their endpoints have closed. It never returns.
    pub async fn sweep(self: Rc<Self>) {
        loop {
            sleep(SWEEP_PERIOD).await;
            let now = Instant::now();
            self.avoided_until.borrow_mut().retain(|_, until| now < *until);
            self.http2.borrow_mut().retain(|_, pool| {
                pool.retain(|conn| self.is_usable(conn));
                !pool.is_empty()
            });

            let mut pools = self.http1.borrow_mut();
            pools.retain(|_, pool| {
                pool.retain_mut(|idle| {
                    idle.conn.drive();
                    now < idle.since + self.limits.backend_idle && idle.conn.is_ready()
                });
                !pool.is_empty()
            });
            self.idle_count.set(pools.values().map(Vec::len).sum());
        }
    }
}
