//! Remembers which registries have asked for fewer requests (HTTP 429), and for how long.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use crate::registries::Credentials;

/// The delay if a registry sends no `Retry-After`.
pub(super) const DEFAULT_DELAY: Duration = Duration::from_secs(60);
/// A wrong `Retry-After` must not block rollouts until the agent restarts.
pub(super) const MAX_DELAY: Duration = Duration::from_secs(6 * 3600);

/// A registry or mirror, and the credentials for it. Registries count by account, so one team's limit does not delay
/// another team.
pub(super) type Account = (String, Option<Credentials>);

/// When each limited account may send requests again.
#[derive(Debug, Default)]
pub(super) struct RateLimits(HashMap<Account, Instant>);

impl RateLimits {
    pub(super) fn record(&mut self, account: Account, delay: Duration, now: Instant) {
        self.0.retain(|_, end| *end > now);
        self.0.insert(account, now + delay);
    }

    pub(super) fn remaining(&self, account: &Account, now: Instant) -> Option<Duration> {
        self.0.get(account)?.checked_duration_since(now).filter(|delay| !delay.is_zero())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_applies_to_one_account_until_its_end() {
        let now = Instant::now();
        let anonymous = ("a".to_owned(), None);
        let credentials = Credentials { user: "user".into(), password: "word".into() };
        let mut limits = RateLimits::default();
        limits.record(anonymous.clone(), DEFAULT_DELAY, now);

        assert_eq!(limits.remaining(&anonymous, now + DEFAULT_DELAY / 2), Some(DEFAULT_DELAY / 2));
        assert_eq!(limits.remaining(&anonymous, now + DEFAULT_DELAY), None);
        assert_eq!(limits.remaining(&("a".to_owned(), Some(credentials)), now), None);
        assert_eq!(limits.remaining(&("b".to_owned(), None), now), None);
    }
}
