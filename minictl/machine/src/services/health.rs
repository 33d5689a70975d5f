//! The one wait for health, which `init`, `join`, `install.sh` and upgrades share. It polls conditions, and gives up as
//! soon as a service crashes. [`super::checks`] has the conditions of a healthy machine.

use std::time::{Duration, Instant};

use minictl_core::error::CliError;
use minictl_core::view::text;

use super::Service;

/// How long a service may take to become healthy, unless the user chooses otherwise.
pub const START_TIMEOUT: Duration = Duration::from_secs(60);
const START_INTERVAL: Duration = Duration::from_millis(100);
const OBSERVE_INTERVAL: Duration = Duration::from_millis(500);

/// When a wait ends.
#[derive(Debug, Clone, Copy)]
pub struct HealthLimits {
    /// The longest time without health.
    pub timeout: Duration,
    /// How long to keep watching after the first healthy moment.
    pub observe: Duration,
    /// How often a service may exit.
    pub tolerated_exits: u32,
}

/// A service, and what is wrong with it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unhealthy {
    pub service: Service,
    pub problem: String,
}

impl HealthLimits {
    /// For a service that is being set up. It may exit once, for example while the datastore adds its member.
    pub const SETUP: HealthLimits =
        HealthLimits { timeout: START_TIMEOUT, observe: Duration::ZERO, tolerated_exits: 1 };
}

impl std::fmt::Display for Unhealthy {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{} does not work: {}", self.service.unit(), self.problem)
    }
}

impl From<Unhealthy> for CliError {
    fn from(unhealthy: Unhealthy) -> CliError {
        let log = unhealthy.service.log_tail();
        let message = format!("{unhealthy}; the end of its log:\n{}", text::block(&log));
        CliError::failed(
            message,
            format!("systemd keeps trying; follow it: journalctl -f -u {}", unhealthy.service.unit()),
        )
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Progress {
    Starting,
    Observing,
    Passed,
    TimedOut,
}

/// The times, since the start of a wait, at which it has seen health.
#[derive(Debug, Default)]
struct HealthHistory {
    first: Option<Duration>,
    last: Duration,
}

impl HealthHistory {
    /// A loss of health that is shorter than the timeout is tolerated, because another machine may have caused it.
    fn record(&mut self, elapsed: Duration, is_healthy: bool, limits: HealthLimits) -> Progress {
        if is_healthy {
            self.last = elapsed;
            self.first.get_or_insert(elapsed);
        }

        match self.first {
            Some(first) if is_healthy && elapsed - first >= limits.observe => Progress::Passed,
            _ if elapsed - self.last > limits.timeout => Progress::TimedOut,
            Some(_) => Progress::Observing,
            None => Progress::Starting,
        }
    }
}

/// Repeats `probe` until it has succeeded for long enough, and returns its last value. Fails after the timeout, or once
/// one of `services` has exited too often.
pub async fn wait<T>(
    services: &[Service],
    limits: HealthLimits,
    mut probe: impl AsyncFnMut() -> Result<T, Unhealthy>,
) -> Result<T, Unhealthy> {
    let restarts_before: Vec<u32> = services.iter().map(|service| service.state().restarts).collect();
    let started = Instant::now();
    let mut history = HealthHistory::default();

    loop {
        let outcome = probe().await;

        for (service, before) in services.iter().copied().zip(&restarts_before) {
            if service.state().exits_since(*before) > limits.tolerated_exits {
                let seen = outcome.err().filter(|unhealthy| unhealthy.service == service && limits.tolerated_exits > 0);
                return Err(seen.unwrap_or(Unhealthy { service, problem: "it has exited".to_owned() }));
            }
        }

        match history.record(started.elapsed(), outcome.is_ok(), limits) {
            Progress::Passed | Progress::TimedOut => return outcome,
            Progress::Starting => tokio::time::sleep(START_INTERVAL).await,
            Progress::Observing => tokio::time::sleep(OBSERVE_INTERVAL).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_ends_after_enough_health_or_too_long_without_it() {
        // One sign for each second: `+` is healthy. The timeout is 2 s, and the observation 3 s.
        for (seconds, expected) in [
            ("--", Progress::Starting),
            ("----", Progress::TimedOut),
            ("--+++", Progress::Observing),
            ("--++++", Progress::Passed),
            ("+--+", Progress::Passed),
            ("+++-", Progress::Observing),
            ("++---", Progress::TimedOut),
        ] {
            let limits =
                HealthLimits { timeout: Duration::from_secs(2), observe: Duration::from_secs(3), tolerated_exits: 0 };
            let mut history = HealthHistory::default();
            let samples = (0..).map(Duration::from_secs).zip(seconds.chars());
            let progress: Vec<Progress> =
                samples.map(|(elapsed, sign)| history.record(elapsed, sign == '+', limits)).collect();

            assert_eq!(progress.last(), Some(&expected), "{seconds}");
        }
    }
}
