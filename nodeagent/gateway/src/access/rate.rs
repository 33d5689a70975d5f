//! Rate limiting with the generic cell rate algorithm (GCRA): one timestamp per client says when its bucket is full
//! again.

use std::{
    collections::HashMap,
    hash::{BuildHasher, RandomState},
    net::{IpAddr, Ipv6Addr},
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

use http::{StatusCode, header};
use minipod_routing::route::RateLimit;

use crate::message::{forwarded::is_in, local_reply::LocalReply};

/// The number of buckets per generation. Two full generations take 1.1 MB.
const GENERATION: usize = 28_000;

/// The buckets of all Ingresses. They do not depend on the routing table, so they survive route changes.
pub struct RateLimiter {
    start: Instant,
    hasher: RandomState,
    generations: Mutex<Generations>,
}

/// The time at which each bucket is full, in nanoseconds after the start. A full young generation replaces the old one.
/// So the limiter forgets only a client that has been inactive while [`GENERATION`] others arrived.
#[derive(Default)]
struct Generations {
    young: HashMap<u64, u64>,
    old: HashMap<u64, u64>,
}

impl Default for RateLimiter {
    fn default() -> RateLimiter {
        RateLimiter { start: Instant::now(), hasher: RandomState::new(), generations: Mutex::default() }
    }
}

impl RateLimiter {
    /// Counts a request of `client` for the Ingress `source`, or refuses it.
    pub fn admit(&self, rate: &RateLimit, source: &str, client: IpAddr) -> Result<(), LocalReply> {
        if is_in(&rate.exempt, client) {
            return Ok(());
        }

        let key = self.hasher.hash_one((source, limit_key(client), rate.per_minute, rate.burst));
        let now = u64::try_from(self.start.elapsed().as_nanos()).unwrap_or(u64::MAX);
        let taken = self.generations.lock().unwrap_or_else(PoisonError::into_inner).take(key, rate, now);
        taken.map_err(|wait| {
            LocalReply::new(StatusCode::TOO_MANY_REQUESTS, "the client has sent more requests than the route allows")
                .with(header::RETRY_AFTER, (wait.as_secs() + 1).into())
        })
    }
}

/// The address that identifies a client for limits. One IPv6 host usually has a whole /64.
pub fn limit_key(client: IpAddr) -> IpAddr {
    match client {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        IpAddr::V4(_) => client,
    }
}

impl Generations {
    /// The error is the time until the next request is allowed.
    fn take(&mut self, key: u64, rate: &RateLimit, now: u64) -> Result<(), Duration> {
        if self.young.len() >= GENERATION {
            self.old = std::mem::take(&mut self.young);
        }

        let full_at = self.young.entry(key).or_insert_with(|| self.old.get(&key).copied().unwrap_or(0));
        let interval = 60_000_000_000 / u64::from(rate.per_minute.max(1));
        let allowed_debt = interval.saturating_mul(u64::from(rate.burst.max(1) - 1));
        let debt = full_at.saturating_sub(now);
        if debt > allowed_debt {
            return Err(Duration::from_nanos(debt - allowed_debt));
        }

        *full_at = now.saturating_add(debt).saturating_add(interval);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;

    #[test]
    fn a_burst_is_allowed_and_then_the_rate_limit_applies() {
        let rate = RateLimit { per_minute: 60, burst: 3, exempt: Vec::new() };
        let mut buckets = Generations::default();
        let mut passed = |second: u64| (0..10).filter(|_| buckets.take(1, &rate, second * SECOND).is_ok()).count();
        assert_eq!([0, 0, 1, 3, 100].map(&mut passed), [3, 0, 1, 2, 3]);
    }

    #[test]
    fn many_clients_take_bounded_memory_and_do_not_free_a_busy_one() {
        let rate = RateLimit { per_minute: 1, burst: 1, exempt: Vec::new() };
        let mut buckets = Generations::default();
        assert_eq!(buckets.take(0, &rate, 0), Ok(()));

        for key in 1..100_000 {
            assert_eq!(buckets.take(key, &rate, 0), Ok(()));
            if key % 10_000 == 0 {
                assert_eq!(buckets.take(0, &rate, 0), Err(Duration::from_secs(60)));
            }
        }

        assert!(buckets.young.len() + buckets.old.len() <= 2 * GENERATION);
    }
}
