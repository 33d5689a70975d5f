//! Decides how long a deleted pod *drains*: it keeps running without a stop signal, because clients may still connect
//! to it through a Service. All times count from the deletion.

use minipod_nodeagent_dns::TTL_S;

/// The longest drain time.
const LONGEST_MS: u64 = 15_000;
/// The time for the last connections to arrive and send their requests.
const SETTLE_MS: u64 = 1_000;
/// The time for the last connections to arrive. A pod that then has none waits for no request.
const ARRIVAL_MS: u64 = 200;
/// The shortest time that other nodes get if they cannot confirm a change.
const SHORTEST_ESTIMATE_MS: u64 = 2_000;

/// When other nodes probably have a change that has taken this node `passed_ms`. The slower this node is, the further
/// the others may lag behind it, so they get the same amount of time again.
#[must_use]
pub fn estimate_ms(passed_ms: u64) -> u64 {
    (passed_ms + passed_ms.max(SHORTEST_ESTIMATE_MS)).min(LONGEST_MS)
}

/// How far the removal of a pod's endpoints has spread.
#[derive(Debug, Clone, Copy, Default)]
pub struct DrainProgress {
    /// Whether the pod was an endpoint of a Service with a cluster IP.
    pub is_proxied: bool,
    /// Whether a headless Service that listed the pod has another ready endpoint. Otherwise clients gain nothing from
    /// a new DNS response.
    pub has_dns_alternative: bool,
    /// When this node had removed the endpoints.
    pub removed_ms: Option<u64>,
    /// When the request for the other nodes' confirmation has finished.
    pub responded_ms: Option<u64>,
    /// Whether all ready nodes have confirmed the removal.
    pub is_confirmed: bool,
    /// When the pod was found without a client, at least [`ARRIVAL_MS`] after the confirmation.
    pub idle_ms: Option<u64>,
}

impl DrainProgress {
    /// Whether the drain would end now if the pod had no client.
    #[must_use]
    pub fn waits_for_clients(&self, passed_ms: u64) -> bool {
        self.is_confirmed
            && self.idle_ms.is_none()
            && !self.has_dns_alternative
            && self.responded_ms.is_some_and(|responded_ms| passed_ms >= responded_ms + ARRIVAL_MS)
    }

    /// The drain time by what is known so far. The containers keep at least half of their grace period.
    #[must_use]
    pub fn length_ms(&self, grace_ms: u64) -> u64 {
        self.needed_ms().unwrap_or(LONGEST_MS).min(LONGEST_MS).min(grace_ms / 2)
    }

    fn needed_ms(&self) -> Option<u64> {
        // Only the update that removes this pod is sure to list its replacement.
        let removed_ms = self.removed_ms?;
        if !self.is_proxied && !self.has_dns_alternative {
            return Some(removed_ms);
        }

        let mut needed_ms = (self.responded_ms? + SETTLE_MS).min(self.idle_ms.unwrap_or(u64::MAX));
        if !self.is_confirmed {
            needed_ms = needed_ms.max(estimate_ms(removed_ms));
        }
        if self.has_dns_alternative {
            needed_ms += u64::from(TTL_S) * 1_000;
        }
        Some(needed_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_drains_until_all_nodes_and_dns_caches_have_dropped_it() {
        let confirmed = DrainProgress {
            is_proxied: true,
            has_dns_alternative: false,
            removed_ms: Some(100),
            responded_ms: Some(200),
            is_confirmed: true,
            idle_ms: None,
        };
        let unconfirmed = DrainProgress { is_confirmed: false, ..confirmed };
        let headless = DrainProgress { is_proxied: false, ..confirmed };

        for (case, progress, expected_ms) in [
            ("quick nodes", confirmed, 1_200),
            ("no client", DrainProgress { idle_ms: Some(400), ..confirmed }, 400),
            ("a slow node", DrainProgress { responded_ms: Some(9_000), ..confirmed }, 10_000),
            ("a stalled node", DrainProgress { responded_ms: None, ..unconfirmed }, 15_000),
            ("an old node", unconfirmed, 2_100),
            ("an old and a slow node", DrainProgress { responded_ms: Some(9_000), ..unconfirmed }, 10_000),
            ("headless", DrainProgress { has_dns_alternative: true, ..headless }, 6_200),
            ("the last headless endpoint", DrainProgress { responded_ms: None, ..headless }, 100),
            ("still listed here", DrainProgress { removed_ms: None, responded_ms: None, ..headless }, 15_000),
        ] {
            assert_eq!(progress.length_ms(60_000), expected_ms, "{case}");
            assert_eq!(progress.length_ms(3_000), expected_ms.min(1_500), "{case}, with a short grace period");
        }
    }

    #[test]
    fn only_a_pod_that_no_connection_can_reach_any_more_counts_as_idle() {
        let confirmed = DrainProgress { responded_ms: Some(200), is_confirmed: true, ..DrainProgress::default() };

        assert!(confirmed.waits_for_clients(400));
        assert!(!confirmed.waits_for_clients(399));
        assert!(!DrainProgress { is_confirmed: false, ..confirmed }.waits_for_clients(400));
        assert!(!DrainProgress { has_dns_alternative: true, ..confirmed }.waits_for_clients(400));
    }

    #[test]
    fn a_slow_node_gives_the_others_more_time() {
        assert_eq!([0, 500, 3_000, 9_000].map(estimate_ms), [2_000, 2_500, 6_000, 15_000]);
    }
}
