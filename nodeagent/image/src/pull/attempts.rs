//! The attempts of one image pull, in order. An attempt contacts one registry or mirror, with one set of credentials.

use std::collections::VecDeque;

use super::attempt::PullAttempt;
use super::error::PullError;
use crate::Reference;
use minipod_component_base::report::chain;

/// The remaining attempts: first the mirrors, then the registry itself, each with all matching credentials.
pub(super) struct PullAttempts<'a> {
    image: &'a Reference,
    remaining: VecDeque<PullAttempt<'a>>,
    /// The last error of each registry, in the order of the attempts.
    errors: Vec<(String, PullError)>,
}

impl<'a> PullAttempts<'a> {
    pub(super) fn new(image: &'a Reference, remaining: VecDeque<PullAttempt<'a>>) -> Self {
        Self { image, remaining, errors: Vec::new() }
    }

    pub(super) fn next(&mut self) -> Option<PullAttempt<'a>> {
        self.remaining.pop_front()
    }

    /// Records a failed attempt. If the registry rejected the credentials or did not find the image, other credentials
    /// may still succeed. After any other error, other credentials would not help, so the registry's remaining attempts
    /// are dropped.
    pub(super) fn failed(&mut self, attempt: &PullAttempt<'_>, error: PullError) {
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
