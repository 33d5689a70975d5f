//! API server failover for the node agent: chooses the server for the next session (the agent's stream to a server),
//! and when to connect. Servers are tried round-robin, with exponential back-off once all have failed. A long-lived
//! session resets the back-off.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use minipod_client::Servers;
use minipod_component_base::backoff::Backoff;

use super::dialer::CONNECT_TIMEOUT;

/// The initial and maximum back-off before the agent retries the API servers.
const FIRST_RETRY: Duration = Duration::from_millis(100);
const MAX_RETRY: Duration = Duration::from_secs(5);

/// Response timeout if the agent knows only one API server. After a restart of that server, thousands of nodes connect
/// at once. An agent that gave up early would only add another TLS handshake to the server's work.
const ONLY_SERVER_TIMEOUT: Duration = Duration::from_secs(10);

/// Decides which API server is next, and how long to wait before that.
#[derive(Debug)]
pub(super) struct Rotation {
    servers: Vec<String>,
    /// The number of entries at the start of `servers` that are from the command line. The agent has learned the other
    /// entries from API servers.
    configured_count: usize,
    /// Index of the current server.
    index: usize,
    /// The number of servers that have failed since the last long session or the last back-off.
    failed: usize,
    backoff: Backoff,
}

impl Rotation {
    /// Each node orders the servers differently, based on its name. This spreads the nodes across the servers, and a
    /// failed server's nodes across all the others.
    pub(super) fn new(servers: &Servers, node: &str) -> Rotation {
        let mut servers = servers.as_slice().to_vec();
        servers.sort_by_cached_key(|server| {
            let mut hasher = DefaultHasher::new();
            (node, server).hash(&mut hasher);
            hasher.finish()
        });
        Rotation {
            configured_count: servers.len(),
            servers,
            index: 0,
            failed: 0,
            backoff: Backoff::new(FIRST_RETRY, MAX_RETRY),
        }
    }

    /// Replaces the learned servers. Servers that are already in the list keep their order, and new servers are
    /// appended.
    pub(super) fn set_learned(&mut self, learned: &[String]) {
        let current = self.current().to_owned();
        let before = self.servers.split_off(self.configured_count);
        for server in before.iter().filter(|server| learned.contains(server)).chain(learned) {
            if !self.servers.contains(server) {
                self.servers.push(server.clone());
            }
        }
        self.index = self.servers.iter().position(|server| *server == current).unwrap_or(0);
    }

    pub(super) fn current(&self) -> &str {
        &self.servers[self.index]
    }

    /// The timeout for each response while a session is being established.
    pub(super) fn response_timeout(&self) -> Duration {
        if self.servers.len() == 1 { ONLY_SERVER_TIMEOUT } else { CONNECT_TIMEOUT }
    }

    /// Whether all other servers have failed since the last long session or the last back-off.
    pub(super) fn is_last(&self) -> bool {
        self.failed + 1 >= self.servers.len()
    }

    /// Moves on to the next server after a session has closed or failed to open. Returns how long to wait before
    /// connecting. A long-lived session resets the back-off.
    pub(super) fn leave(&mut self, was_long_lived: bool) -> Duration {
        if was_long_lived {
            self.failed = 0;
            self.backoff.reset();
        }

        self.failed += 1;
        self.index = (self.index + 1) % self.servers.len();
        if self.failed < self.servers.len() {
            // The next server may work, so this wait is short. It is random, so that a thousand agents do not connect
            // at the same moment.
            return Backoff::new(FIRST_RETRY, FIRST_RETRY).next_wait();
        }

        self.failed = 0;
        self.backoff.next_wait()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rotation(servers: &str, node: &str) -> Rotation {
        Rotation::new(&servers.parse().expect("servers"), node)
    }

    const THREE: &str = "http://a:1,http://b:1,http://c:1";

    #[test]
    fn failover_is_fast_and_full_rounds_back_off() {
        let mut rotation = rotation(THREE, "node");
        let order: Vec<String> = (0..3).map(|index| rotation.servers[index].clone()).collect();
        let first = FIRST_RETRY;

        // The longest wait after each failure: two short ones before the other servers, then the back-off, which
        // doubles each time.
        for (step, longest) in
            [first, first, first, first, first, first * 2, first, first, first * 4].into_iter().enumerate()
        {
            assert_eq!(rotation.current(), order[step % 3], "step {step}");
            let wait = rotation.leave(false);
            assert!(wait >= longest / 2 && wait <= longest, "step {step}: {wait:?} of {longest:?}");
        }

        // A long-lived session resets the back-off.
        for was_long_lived in [true, false, false] {
            assert!(rotation.leave(was_long_lived) <= first);
        }
        (0..60).for_each(|_| assert!(rotation.leave(false) <= MAX_RETRY));
    }

    #[test]
    fn retries_of_a_single_server_back_off() {
        let mut rotation = rotation("http://a:1", "node");
        for longest in [1, 2, 4, 8, 16, 32, 50, 50].map(|times| FIRST_RETRY * times) {
            let wait = rotation.leave(false);
            assert!(wait >= longest / 2 && wait <= longest, "{wait:?} of {longest:?}");
        }
    }

    #[test]
    fn nodes_spread_across_servers_before_and_after_a_server_fails() {
        let mut first = [0; 3];
        let mut second = [[0; 3]; 3];
        let index_of = |server: &str| usize::from(server.as_bytes()["http://".len()] - b'a');
        for node in 0..300 {
            let mut rotation = rotation(THREE, &format!("node-{node}"));
            let begin = index_of(rotation.current());
            first[begin] += 1;
            rotation.leave(true);
            second[begin][index_of(rotation.current())] += 1;
        }

        assert!(first.iter().all(|nodes| *nodes > 60), "{first:?}");
        for (dead, next) in second.iter().enumerate() {
            let others = (0..3).filter(|other| *other != dead);
            assert!(others.into_iter().all(|other| next[other] > 20) && next[dead] == 0, "{second:?}");
        }
    }
}
