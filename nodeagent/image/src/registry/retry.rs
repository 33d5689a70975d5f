//! Retry and back-off policy for the registry requests of an image pull.
//!
//! Registries rate-limit, restart, and run behind proxies that fail briefly. An outage of a few seconds must not fail a
//! pull.

use std::time::Duration;

use reqwest::StatusCode;

use super::error::RegistryError;

/// Maximum number of requests for one manifest or blob before the pull gives up. Each back-off is twice as long as the
/// one before it. If the first back-off is 250 ms, the last request follows about 8 s after the first.
const MAX_REQUESTS: u32 = 6;
/// If the registry requests a longer delay than this, the pull fails. The pod tries again later, and the user can read
/// the reason until then.
const MAX_BACKOFF: Duration = Duration::from_secs(20);

/// Counts the failed requests for one manifest or blob.
#[derive(Debug, Default)]
pub(crate) struct Retries {
    failed: u32,
}

impl Retries {
    /// Counts a failure, and returns the back-off before the next request. `None` means give up, because a retry would
    /// not help or a limit is reached. `first` is the initial back-off. A failed connection is retried only if the
    /// registry has already responded during this pull (`has_responded`). Otherwise its host name is probably wrong.
    pub(super) fn next_backoff(
        &mut self,
        error: &RegistryError,
        has_responded: bool,
        first: Duration,
    ) -> Option<Duration> {
        self.failed += 1;
        let requested_delay = match error {
            RegistryError::Status { status, retry_after, .. } if is_transient(*status) => {
                retry_after.unwrap_or_default()
            }
            // No retry after a timeout, which was a long wait already.
            RegistryError::Http(error) if has_responded && !error.is_timeout() => Duration::ZERO,
            RegistryError::ConnectionClosed(_) if has_responded => Duration::ZERO,
            RegistryError::Truncated { .. } => Duration::ZERO,
            _ => return None,
        };
        let delay = requested_delay.max(first * 2_u32.pow(self.failed - 1));
        (self.failed < MAX_REQUESTS && requested_delay <= MAX_BACKOFF).then_some(delay)
    }
}

/// Whether the same request may succeed a moment later. Docker Hub answers single requests with 500.
pub(crate) fn is_transient(status: StatusCode) -> bool {
    matches!(
        status,
        StatusCode::REQUEST_TIMEOUT
            | StatusCode::TOO_MANY_REQUESTS
            | StatusCode::INTERNAL_SERVER_ERROR
            | StatusCode::BAD_GATEWAY
            | StatusCode::SERVICE_UNAVAILABLE
            | StatusCode::GATEWAY_TIMEOUT
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_grows_and_honours_retry_after() {
        let status = |status, seconds: Option<u64>| RegistryError::Status {
            status,
            reason: String::new(),
            retry_after: seconds.map(Duration::from_secs),
        };

        let delays = |error: &RegistryError| -> Vec<u128> {
            let mut retries = Retries::default();
            let next = || retries.next_backoff(error, true, Duration::from_millis(250)).map(|delay| delay.as_millis());
            std::iter::from_fn(next).collect()
        };

        let growing = [250, 500, 1000, 2000, 4000];
        assert_eq!(delays(&status(StatusCode::SERVICE_UNAVAILABLE, None)), growing);
        assert_eq!(delays(&status(StatusCode::INTERNAL_SERVER_ERROR, None)), growing);
        assert_eq!(delays(&status(StatusCode::BAD_GATEWAY, Some(0))), growing);
        assert_eq!(delays(&RegistryError::Truncated { bytes: 1, of_bytes: 2 }), growing);
        assert_eq!(delays(&status(StatusCode::TOO_MANY_REQUESTS, Some(3))), [3000, 3000, 3000, 3000, 4000]);

        for permanent_error in [
            status(StatusCode::TOO_MANY_REQUESTS, Some(3600)),
            status(StatusCode::NOT_IMPLEMENTED, None),
            status(StatusCode::BAD_REQUEST, Some(1)),
            RegistryError::TimedOut(Duration::from_secs(1)),
            RegistryError::NotFound,
            RegistryError::Unauthorized,
        ] {
            assert_eq!(delays(&permanent_error), [0_u128; 0], "{permanent_error}");
        }
    }
}
