//! Finds out when all ready nodes have loaded a change of Service endpoints, so that a deleted pod can stop.
//!
//! While a pod waits, each API server *announces* on its sessions the datastore revision that its Service and gateway
//! tables include. Each agent responds with that number once it has loaded the tables. The API server of the waiting
//! pod polls the others for their nodes' numbers. All pods share these messages, and nothing is stored.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{
        Arc, Mutex,
        atomic::{AtomicI64, Ordering::SeqCst},
    },
    time::{Duration, Instant},
};

use futures_util::future::join_all;
use minipod_apiserver_cache::{Cache, SessionRecord};
use minipod_component_base::lock;
use minipod_proto::{
    Kind,
    v1::{AwaitRoutingResponse, Node, PollRoutingRequest, routing_peers_client::RoutingPeersClient},
};
use tokio::sync::watch;
use tonic::{Status, transport::Channel};

use crate::{Tunnels, sessions::SessionLocation};

/// The shortest time between two polls. It also limits the rate of announcements.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Timeout for the response of another API server, which waits for nothing.
const PEER_TIMEOUT: Duration = Duration::from_secs(2);

/// How far the tables that this server sends to agents have followed the EndpointSlices.
#[derive(Default)]
pub struct TableRevisions {
    services: AtomicI64,
    gateway: AtomicI64,
    announced: watch::Sender<i64>,
}

impl TableRevisions {
    /// Records that the published Service table includes the EndpointSlices of this revision.
    pub fn set_services(&self, revision: i64) {
        self.services.store(revision, SeqCst);
    }

    /// The same for the gateway's table. `None` while it depends on no EndpointSlice.
    pub fn set_gateway(&self, revision: Option<i64>) {
        self.gateway.store(revision.unwrap_or(i64::MAX), SeqCst);
    }

    /// The revisions that a new session must announce.
    pub fn announcements(&self) -> watch::Receiver<i64> {
        let mut announcements = self.announced.subscribe();
        if *announcements.borrow() > 0 {
            announcements.mark_changed();
        }
        announcements
    }

    /// Announces the tables' revision, unless an earlier announcement covers `wanted`.
    pub(crate) fn request(&self, wanted: i64, cache: &Cache) {
        let cached = cache.revision();
        self.announce(wanted, cached, cache.changed_at(Kind::EndpointSlice));
    }

    fn announce(&self, wanted: i64, cached: i64, slices_changed_at: i64) {
        let built = self.services.load(SeqCst).min(self.gateway.load(SeqCst));
        let included = if built >= slices_changed_at { cached } else { built };

        self.announced.send_if_modified(|announced| {
            let is_due = *announced < wanted.min(included);
            if is_due {
                *announced = included;
            }
            is_due
        });
    }
}

/// Lets any number of callers wait for the nodes, with one poll at a time.
pub struct RoutingBarrier {
    tunnels: Arc<Tunnels>,
    /// The highest revision that a caller has waited for.
    wanted: AtomicI64,
    /// The lowest revision that the ready nodes had loaded at the last poll.
    loaded: AtomicI64,
    /// The earliest time of the next poll. The caller that polls holds the lock.
    next_poll: tokio::sync::Mutex<Instant>,
    /// The connections to other API servers, by server id, while a caller waits.
    peers: Mutex<HashMap<String, Channel>>,
}

impl RoutingBarrier {
    /// Creates a barrier. It does nothing until a caller waits.
    pub fn new(tunnels: Arc<Tunnels>) -> RoutingBarrier {
        RoutingBarrier {
            tunnels,
            wanted: AtomicI64::new(0),
            loaded: AtomicI64::new(0),
            next_poll: tokio::sync::Mutex::new(Instant::now()),
            peers: Mutex::default(),
        }
    }

    /// Waits until all ready nodes have loaded the endpoints that this server knows now. Cancel safe.
    pub async fn wait(&self) -> AwaitRoutingResponse {
        let revision = self.tunnels.cache.changed_at(Kind::EndpointSlice);
        self.wanted.fetch_max(revision, SeqCst);

        loop {
            self.poll_if_due().await;

            if self.loaded.load(SeqCst) >= revision {
                return AwaitRoutingResponse {};
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn poll_if_due(&self) {
        let Ok(mut next_poll) = self.next_poll.try_lock() else { return };
        let wanted = self.wanted.load(SeqCst);
        if Instant::now() < *next_poll || self.loaded.load(SeqCst) >= wanted {
            return;
        }

        let loaded = self.poll(wanted).await;
        if loaded >= wanted {
            lock(&self.peers).clear();
        }

        self.loaded.store(loaded, SeqCst);
        *next_poll = Instant::now() + POLL_INTERVAL;
    }

    /// The lowest revision that a ready node has loaded, up to `wanted`.
    async fn poll(&self, wanted: i64) -> i64 {
        let Tunnels { sessions, cache, .. } = &*self.tunnels;
        let here = sessions.poll_routing(wanted);

        let nodes = cache.all(Kind::Node);
        let locations: Vec<SessionLocation> = nodes.iter().map(|node| sessions.locate(&node.key)).collect();
        let mut servers = BTreeMap::new();
        for location in &locations {
            if let SessionLocation::There(record) = location {
                servers.insert(record.replica.clone(), Arc::clone(record));
            }
        }

        let polls: Vec<_> = servers.values().map(|server| self.poll_peer(server, wanted)).collect();
        let responses = join_all(polls).await;
        let elsewhere: BTreeMap<_, _> = servers.keys().zip(&responses).collect();

        let mut lowest = wanted;
        for (entry, location) in nodes.iter().zip(&locations) {
            let revisions = match location {
                SessionLocation::There(record) => elsewhere[&record.replica],
                SessionLocation::Here | SessionLocation::Nowhere => &here,
            };
            // A ready node without a session still routes by its old rules, so it counts with revision 0.
            let loaded = revisions.get(&entry.key).copied().unwrap_or(0);

            if loaded < lowest && entry.object.as_node().is_some_and(delays_pods) {
                lowest = loaded;
            }
        }

        lowest
    }

    /// The revisions of another server's nodes: empty if it does not respond.
    async fn poll_peer(&self, server: &SessionRecord, revision: i64) -> BTreeMap<String, i64> {
        let response = tokio::time::timeout(PEER_TIMEOUT, self.call_peer(server, revision)).await;
        response.ok().and_then(Result::ok).unwrap_or_default()
    }

    async fn call_peer(&self, server: &SessionRecord, revision: i64) -> Result<BTreeMap<String, i64>, Status> {
        let open = lock(&self.peers).remove(&server.replica);
        let channel = match open {
            Some(channel) => channel,
            None => self.tunnels.dialer.connect(&server.relay).await.map_err(Status::unavailable)?,
        };

        let request = PollRoutingRequest { replica: server.replica.clone(), key: server.key.clone(), revision };
        let response = RoutingPeersClient::new(channel.clone()).poll(request).await?;

        lock(&self.peers).insert(server.replica.clone(), channel);
        Ok(response.into_inner().loaded_revisions)
    }
}

/// Whether a deleted pod waits for this node.
fn delays_pods(node: &Node) -> bool {
    node.is_ready() && node.has_agent()
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::Time;

    use super::*;

    #[test]
    fn a_revision_is_announced_once_and_only_when_both_tables_include_it() {
        let tables = TableRevisions::default();
        let mut session = tables.announcements();

        // The last EndpointSlice has changed at revision 10.
        for (services, gateway, wanted, cached, expected) in [
            (10, Some(0), 10, 12, None),
            (7, Some(10), 10, 12, Some(7)),
            (10, None, 10, 12, Some(12)),
            (10, None, 11, 15, None),
            // Another API server is ahead of this one.
            (10, None, 20, 15, Some(15)),
        ] {
            tables.set_services(services);
            tables.set_gateway(gateway);
            tables.announce(wanted, cached, 10);

            let sent = session.has_changed().unwrap().then(|| *session.borrow_and_update());
            assert_eq!(sent, expected, "{services} {gateway:?} {wanted} {cached}");
        }

        assert!(tables.announcements().has_changed().unwrap(), "a node that reconnects must confirm again");
    }

    #[test]
    fn only_ready_nodes_with_an_agent_delay_a_pod() {
        for (ready, has_agent, delays) in [("True", true, true), ("Unknown", true, false), ("True", false, false)] {
            let mut node = Node::default();
            node.status_mut().set_condition("Ready", ready, "", "", Time::default());
            node.status_mut().levels = has_agent.then(Default::default);

            assert_eq!(delays_pods(&node), delays, "{ready} {has_agent}");
        }
    }
}
