//! The attempts of one image pull, in order. An attempt contacts one registry or mirror, with one set of credentials.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::time::Instant;

use minipod_component_base::lock;
use minipod_component_base::report::chain;
use reqwest::StatusCode;

use super::attempt::PullAttempt;
use super::error::PullError;
use super::rate_limits::{Account, RateLimits};
use crate::Reference;
use crate::registry::RegistryError;

/// The remaining attempts: first the mirrors, then the registry itself, each with all matching credentials.
pub(super) struct PullAttempts<'a> {
    image: &'a Reference,
    remaining: VecDeque<PullAttempt<'a>>,
    /// The last error of each registry, in the order of the attempts.
    errors: Vec<(String, PullError)>,
    rate_limits: &'a Mutex<RateLimits>,
    skips_limited: bool,
}

impl<'a> PullAttempts<'a> {
    pub(super) fn new(
        image: &'a Reference,
        remaining: VecDeque<PullAttempt<'a>>,
        rate_limits: &'a Mutex<RateLimits>,
    ) -> Self {
        Self { image, remaining, errors: Vec::new(), rate_limits, skips_limited: false }
    }

    /// Makes attempts fail without a request while their registry's rate limit lasts.
    pub(super) fn within_rate_limits(self) -> Self {
        Self { skips_limited: true, ..self }
    }

    pub(super) fn next(&mut self) -> Option<PullAttempt<'a>> {
        loop {
            let attempt = self.remaining.pop_front()?;
            let retry_after = lock(self.rate_limits).remaining(&account_of(&attempt), Instant::now());
            if !self.skips_limited || retry_after.is_none() {
                return Some(attempt);
            }

            let status = StatusCode::TOO_MANY_REQUESTS;
            let limited = RegistryError::Status { status, reason: String::new(), retry_after };
            self.failed(&attempt, attempt.error("wait for its rate limit", limited));
        }
    }

    /// Records a failed attempt. If the registry rejected the credentials or did not find the image, other credentials
    /// may still succeed. After any other error, other credentials would not help, so the registry's remaining attempts
    /// are dropped.
    pub(super) fn failed(&mut self, attempt: &PullAttempt<'_>, error: PullError) {
        if let Some(delay) = error.rate_limit() {
            lock(self.rate_limits).record(account_of(attempt), delay, Instant::now());
        }

        let registry = &attempt.registry;
        let image = self.image;
        let refused = matches!(error, PullError::Unauthorized { .. });
        let is_absent = matches!(error, PullError::NotFound { .. });
        if attempt.is_mirror && !is_absent {
            tracing::warn!(mirror = registry, %image, error = chain(&error), "a mirror fails");
        } else {
            tracing::debug!(registry, %image, error = chain(&error), "pull failed");
        }

        if !refused && !is_absent {
            self.remaining.retain(|next| next.registry != *registry);
        }

        match self.errors.iter_mut().find(|(other, _)| other == registry) {
            // `NotFound` is kept: the registry accepted those credentials, so this error is more informative than
            // `Unauthorized`.
            Some((_, PullError::NotFound { .. })) if refused => {}
            Some((_, last)) => *last = error,
            None => self.errors.push((registry.clone(), error)),
        }
    }

    /// The error of the registry itself, which comes last, with the errors of its mirrors.
    pub(super) fn error(mut self) -> PullError {
        let Some((_, own)) = self.errors.pop() else {
            let registry = super::registry_of(self.image).to_owned();
            let image = self.image.to_string();
            return PullError::NotFound { registry, image };
        };

        if self.errors.is_empty() {
            return own;
        }

        let mirrors: Vec<String> = self.errors.iter().map(|(_, error)| chain(error)).collect();
        PullError::Mirrored { own: Box::new(own), mirrors: mirrors.join("; ") }
    }
}

fn account_of(attempt: &PullAttempt<'_>) -> Account {
    (attempt.registry.clone(), attempt.credentials.clone())
}
