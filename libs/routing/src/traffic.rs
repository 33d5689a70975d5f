//! What a gateway (the node's ingress proxy) reports about recent requests: counts per minute, and the rules whose
//! latest requests have all failed. Times are ages, so the clocks of the machines need not agree.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The length of a route's history.
pub const HISTORY_MINUTES: usize = 60;
/// A report has only this many of the busiest routes, so that it fits into one gRPC message.
pub const MAX_REPORTED_ROUTES: usize = 1_500;
/// A streak without a new failure counts for at least this long.
const MIN_STREAK_IDLE: Duration = Duration::from_secs(15 * 60);
/// A streak without a new failure counts for at most this long.
pub const MAX_STREAK_IDLE: Duration = Duration::from_secs(24 * 3_600);

/// The recent requests at one gateway.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct GatewayTraffic {
    /// The Ingresses and routes that had a request in the last hour.
    pub routes: Vec<RouteHistory>,
    /// Their rules whose latest request has failed.
    pub streaks: Vec<FailureStreak>,
}

/// The last hour of one Ingress or route.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RouteHistory {
    /// See [`Route::source`](crate::route::Route::source).
    pub source: String,
    /// The minutes that had a request, each after its age. The current minute has the age 0.
    pub minutes: Vec<(usize, RequestCounts)>,
}

/// The requests of one period. The JSON names are short, because a report may have 90,000 of these.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RequestCounts {
    /// All requests.
    #[serde(rename = "n")]
    pub requests: u64,
    /// Those with a 4xx status.
    #[serde(rename = "4xx")]
    pub client_errors: u64,
    /// Those with a 5xx status.
    #[serde(rename = "5xx")]
    pub server_errors: u64,
    /// The gRPC calls with a lower HTTP status whose `grpc-status` is a server error.
    #[serde(rename = "grpc", skip_serializing_if = "is_zero")]
    pub grpc_errors: u64,
    /// Those whose client left before the response.
    #[serde(rename = "left")]
    pub abandoned: u64,
    /// The sum of the times until the response headers.
    #[serde(rename = "sum")]
    pub total_latency_us: u64,
    /// The longest of these times.
    #[serde(rename = "max")]
    pub max_latency_us: u64,
}

fn is_zero(count: &u64) -> bool {
    *count == 0
}

impl RequestCounts {
    /// Includes the requests of `other`.
    #[inline]
    pub fn merge(&mut self, other: &RequestCounts) {
        self.requests = self.requests.saturating_add(other.requests);
        self.client_errors = self.client_errors.saturating_add(other.client_errors);
        self.server_errors = self.server_errors.saturating_add(other.server_errors);
        self.grpc_errors = self.grpc_errors.saturating_add(other.grpc_errors);
        self.abandoned = self.abandoned.saturating_add(other.abandoned);
        self.total_latency_us = self.total_latency_us.saturating_add(other.total_latency_us);
        self.max_latency_us = self.max_latency_us.max(other.max_latency_us);
    }
}

/// Why a backend has failed a request.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum FailureReason {
    /// Nothing listens at the endpoints' port.
    ConnectionRefused,
    /// Connecting timed out, or the network has no route.
    BackendUnreachable,
    /// The TLS handshake with the endpoint failed.
    BackendTlsFailed,
    /// The endpoint closed the connection or reset the stream.
    ConnectionReset,
    /// The response is not valid HTTP.
    InvalidResponse,
    /// The gateway or the client gave up waiting for a response.
    ResponseTimeout,
    /// The app responded with a 5xx status.
    ServerError,
    /// The external auth server neither allowed nor denied the request.
    AuthServerFailed,
    /// The workload was scaled to zero, and had no ready pod within its wake timeout.
    WakeTimeout,
    /// A reason from a newer release.
    #[default]
    #[serde(other)]
    RequestsFailing,
}

impl FailureReason {
    /// The code in Node statuses and in problems.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            FailureReason::ConnectionRefused => "ConnectionRefused",
            FailureReason::BackendUnreachable => "BackendUnreachable",
            FailureReason::BackendTlsFailed => "BackendTlsFailed",
            FailureReason::ConnectionReset => "ConnectionReset",
            FailureReason::InvalidResponse => "InvalidResponse",
            FailureReason::ResponseTimeout => "ResponseTimeout",
            FailureReason::ServerError => "ServerError",
            FailureReason::AuthServerFailed => "AuthServerFailed",
            FailureReason::WakeTimeout => "WakeTimeout",
            FailureReason::RequestsFailing => "RequestsFailing",
        }
    }

    /// The inverse of [`FailureReason::name`].
    #[must_use]
    pub fn from_name(name: &str) -> FailureReason {
        serde_json::from_value(name.into()).unwrap_or_default()
    }

    /// Whether the app has not seen the request, so that any other path would have failed too.
    #[must_use]
    pub fn is_independent_of_path(self) -> bool {
        use FailureReason::{AuthServerFailed, BackendTlsFailed, BackendUnreachable, ConnectionRefused, WakeTimeout};
        matches!(self, ConnectionRefused | BackendUnreachable | BackendTlsFailed | AuthServerFailed | WakeTimeout)
    }
}

/// Consecutive failures of one backend of one rule, without a success since.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct FailureStreak {
    /// See [`Route::source`](crate::route::Route::source).
    pub source: String,
    /// See [`rule_name`].
    pub rule: String,
    /// The name of the [`Backend`](crate::table::Backend).
    pub backend: String,
    /// The reason of the latest failure.
    pub reason: FailureReason,
    /// The status of the latest failure.
    pub status: u16,
    /// The number of failed requests.
    pub failures: u64,
    /// False if the failures may be specific to the few paths that were requested.
    pub affects_whole_rule: bool,
    /// The time since the first failure.
    pub age_ms: u64,
    /// The time since the latest failure.
    pub idle_ms: u64,
    /// The longest time between two failures.
    pub longest_gap_ms: u64,
}

impl FailureStreak {
    /// Whether the latest failure is recent enough to assume that the next request would fail too. The rarer the
    /// requests, the longer that holds, so that the alert for a quiet site does not resolve between visitors. `haste`
    /// divides the time limits.
    #[must_use]
    pub fn is_current(&self, haste: u32) -> bool {
        let haste = haste.max(1);
        let expected = Duration::from_millis(self.longest_gap_ms.saturating_mul(4));
        Duration::from_millis(self.idle_ms) < expected.clamp(MIN_STREAK_IDLE / haste, MAX_STREAK_IDLE / haste)
    }
}

/// Names a rule by its host and its path, in at most 200 characters: `shop.example/cart`.
#[must_use]
pub fn rule_name(host: &str, path: &crate::route::PathMatch) -> String {
    use crate::route::PathMatch::{Exact, Pattern, Prefix};
    let (Exact(path) | Prefix(path) | Pattern(path)) = path;
    host.chars().chain(path.chars()).take(200).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_streak_outlasts_the_usual_gap_between_visitors() {
        for (idle_minutes, gap_minutes, haste, want) in [
            (14, 0, 1, true),
            (16, 0, 1, false),
            (1, 0, 60, false),
            (200, 60, 1, true),
            (250, 60, 1, false),
            (1_500, 1_000, 1, false),
        ] {
            let streak = FailureStreak {
                idle_ms: idle_minutes * 60_000,
                longest_gap_ms: gap_minutes * 60_000,
                ..FailureStreak::default()
            };
            assert_eq!(streak.is_current(haste), want, "{streak:?}");
        }
    }

    #[test]
    fn a_reason_from_a_newer_release_is_still_a_failure() {
        assert_eq!(FailureReason::from_name(FailureReason::ServerError.name()), FailureReason::ServerError);
        assert_eq!(FailureReason::from_name("Novel"), FailureReason::RequestsFailing);
    }
}
