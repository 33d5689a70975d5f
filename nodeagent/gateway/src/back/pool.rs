//! The kept connections of one worker, and the endpoints that it avoids.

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

use super::link::{self, Http1, Http2, Link};
use crate::{limits::Limits, tls::Connectors};

/// The unused HTTP/1 connections that one worker keeps to one endpoint.
const IDLE_FOR_ENDPOINT: usize = 256;
/// The unused HTTP/1 connections that one worker keeps in all.
const IDLE_IN_ALL: usize = 1_024;
/// The time between two searches for old connections.
const SWEEP_PERIOD: Duration = Duration::from_secs(1);

/// An endpoint and its protocol.
pub type Key = (SocketAddr, Protocol);

/// The kept connections of one worker. They do not depend on the table, so a change of a route keeps them.
pub struct Pools {
    limits: Limits,
    tls: Connectors,
    /// Unused connections with the end of their last request. The newest is last.
    http1: RefCell<BTreeMap<(SocketAddr, bool), Vec<Idle>>>,
    idle_count: Cell<usize>,
    http2: RefCell<HashMap<Key, Vec<Rc<Http2>>>>,
    avoided_until: RefCell<HashMap<SocketAddr, Instant>>,
}

struct Idle {
    link: Box<Http1>,
    since: Instant,
}

/// The key of an HTTP/1 connection for a tree. A search there takes less time than the hash of an address.
fn ordered((address, protocol): Key) -> (SocketAddr, bool) {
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

    /// The gateway's limits.
    pub fn limits(&self) -> &Limits {
        &self.limits
    }

    /// Whether the endpoint has lately not accepted a connection.
    pub fn is_avoided(&self, address: SocketAddr) -> bool {
        self.avoided_until.borrow().get(&address).is_some_and(|until| Instant::now() < *until)
    }

    /// A kept connection that can take a request.
    pub fn take(&self, key: Key) -> Option<Link> {
        if matches!(key.1, Protocol::H2c | Protocol::H2) {
            let has_room = |link: &&Rc<Http2>| self.is_usable(link) && Rc::strong_count(link) <= link.max_streams.get();
            return self.http2.borrow().get(&key)?.iter().find(has_room).cloned().map(Link::Http2);
        }
        let is_young = |idle: &mut Idle| idle.since.elapsed() < self.limits.backend_idle;
        let idle = self.http1.borrow_mut().get_mut(&ordered(key))?.pop_if(is_young)?;
        self.idle_count.set(self.idle_count.get() - 1);
        Some(Link::Http1(idle.link))
    }

    fn is_usable(&self, link: &Rc<Http2>) -> bool {
        let is_young = Rc::strong_count(link) > 1 || link.used_at.get().elapsed() < self.limits.backend_idle;
        is_young && link.max_streams.get() > 0 && !link.sender.is_closed()
    }

    /// Keeps a connection whose answer is complete, if it can take another request.
    pub fn give_back(&self, key: Key, link: Link) {
        match link {
            Link::Http2(link) => link.used_at.set(Instant::now()),
            Link::Http1(mut link) => {
                if self.idle_count.get() >= IDLE_IN_ALL || !link.is_ready() {
                    return;
                }
                let mut pools = self.http1.borrow_mut();
                let pool = pools.entry(ordered(key)).or_default();
                if pool.len() < IDLE_FOR_ENDPOINT {
                    pool.push(Idle { link, since: Instant::now() });
                    self.idle_count.set(self.idle_count.get() + 1);
                }
            }
        }
    }

    /// Makes a new connection. The endpoint must accept it within `limit`.
    pub async fn connect(&self, key: Key, limit: Duration) -> io::Result<Link> {
        let connect = async {
            let stream = timeout(limit, TcpStream::connect(key.0)).await??;
            self.open(stream, key).await
        };
        let result = connect.await;
        match &result {
            Ok(Link::Http2(link)) => self.http2.borrow_mut().entry(key).or_default().push(Rc::clone(link)),
            Ok(Link::Http1(_)) => {}
            Err(_) => self.avoid(key.0),
        }

        result
    }

    /// Begins TLS and HTTP on a connection, and does not keep it.
    pub async fn open(&self, stream: TcpStream, key: Key) -> io::Result<Link> {
        timeout(self.limits.handshake, link::open(stream, key, &self.tls, self.limits.head_bytes)).await?
    }

    /// Notes that an endpoint has not accepted a connection.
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
                pool.retain(|link| self.is_usable(link));
                !pool.is_empty()
            });

            let mut pools = self.http1.borrow_mut();
            pools.retain(|_, pool| {
                pool.retain_mut(|idle| {
                    idle.link.drive();
                    now < idle.since + self.limits.backend_idle && idle.link.is_ready()
                });
                !pool.is_empty()
            });
            self.idle_count.set(pools.values().map(Vec::len).sum());
        }
    }
}
