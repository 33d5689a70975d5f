//! Tracks which upstream nameservers are unresponsive, so that queries go to the others first.

use std::{
    cmp::Reverse,
    collections::HashMap,
    net::SocketAddr,
    time::{Duration, Instant},
};

/// A nameserver counts as unresponsive if it was sent a query this long ago and has answered none since. This is well
/// below the query timeout, because all queries sent in the meantime wait too.
const UNRESPONSIVE_AFTER: Duration = Duration::from_millis(500);
/// An unresponsive nameserver is probed with a copy of a query at most this often. A response restores its position in
/// the order.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);

/// The queries that a nameserver has received since its last response.
#[derive(Debug, Clone, Copy)]
struct Unanswered {
    first: Instant,
    last: Instant,
}

/// The nameservers that have unanswered queries.
#[derive(Debug, Default)]
pub(crate) struct UpstreamHealth(HashMap<SocketAddr, Unanswered>);

/// The nameservers that get a query.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct QueryPlan {
    /// The nameservers to query, in order.
    pub order: Vec<SocketAddr>,
    /// The unresponsive nameservers that get a copy of the query as a background probe.
    pub probes: Vec<SocketAddr>,
}

impl UpstreamHealth {
    /// `servers` is in the host's configured order. Unresponsive servers move to the end, the longest unresponsive one
    /// last.
    pub fn plan(&mut self, servers: &[SocketAddr], now: Instant) -> QueryPlan {
        self.0.retain(|server, _| servers.contains(server));
        let unresponsive = |server: &SocketAddr| {
            self.0.get(server).filter(|unanswered| now >= unanswered.first + UNRESPONSIVE_AFTER).copied()
        };
        let mut order = servers.to_vec();
        order.sort_by_key(|server| unresponsive(server).map(|unanswered| Reverse(unanswered.first)));
        let is_due = |server: &SocketAddr| {
            unresponsive(server).is_some_and(|unanswered| now >= unanswered.last + PROBE_INTERVAL)
        };
        let probes: Vec<SocketAddr> = order.iter().skip(1).copied().filter(is_due).collect();
        for server in &probes {
            self.record_query(*server, now);
        }

        QueryPlan { order, probes }
    }

    pub fn record_query(&mut self, server: SocketAddr, now: Instant) {
        self.0.entry(server).or_insert(Unanswered { first: now, last: now }).last = now;
    }

    pub fn record_response(&mut self, server: SocketAddr) {
        self.0.remove(&server);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unresponsive_nameserver_comes_last_until_it_responds() {
        let [a, b] = [1, 2].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let plan =
            |order: [SocketAddr; 2], probes: &[SocketAddr]| QueryPlan { order: order.into(), probes: probes.into() };
        let mut upstream = UpstreamHealth::default();
        upstream.record_query(a, at(0));
        assert_eq!(upstream.plan(&[a, b], at(400)), plan([a, b], &[]));
        assert_eq!(upstream.plan(&[a, b], at(500)), plan([b, a], &[]));
        assert_eq!(upstream.plan(&[a, b], at(2_000)), plan([b, a], &[a]));
        assert_eq!(upstream.plan(&[a, b], at(2_001)), plan([b, a], &[]), "one copy is enough");

        upstream.record_query(b, at(2_001));
        assert_eq!(upstream.plan(&[a, b], at(3_000)), plan([b, a], &[]), "both are silent, and b has answered later");
        upstream.record_response(a);
        assert_eq!(upstream.plan(&[a, b], at(3_001)), plan([a, b], &[]));
    }
}
