//! The request counts of one Ingress or route for each minute of the last hour.

use std::{
    collections::VecDeque,
    time::{SystemTime, UNIX_EPOCH},
};

use minipod_routing::traffic::{HISTORY_MINUTES, RequestCounts};

use super::stats::RequestOutcome;

/// Holds only the minutes that had a request: at most 4 KiB, and nothing for an unused route.
#[derive(Default)]
pub struct History {
    /// The oldest first.
    minutes: VecDeque<Minute>,
}

struct Minute {
    /// See [`minute_of`].
    number: u64,
    counts: RequestCounts,
}

/// The whole minutes since 1970.
pub fn minute_of(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs() / 60
}

impl History {
    /// Counts a request.
    pub fn record(&mut self, minute: u64, outcome: RequestOutcome, duration_us: u64) {
        let status = outcome.status;
        // A client that has given up got no response at all.
        let is_abandoned = status == RequestOutcome::CLIENT_GONE.status;
        let is_client_error = (400..500).contains(&status) && !is_abandoned;
        let counts = RequestCounts {
            requests: 1,
            client_errors: is_client_error.into(),
            server_errors: (status >= 500).into(),
            grpc_errors: outcome.is_grpc_error().into(),
            abandoned: is_abandoned.into(),
            total_latency_us: duration_us,
            max_latency_us: duration_us,
        };

        match self.minutes.back_mut() {
            // Another thread may have read the clock later, and taken the lock first.
            Some(newest) if newest.number == minute || newest.number == minute + 1 => newest.counts.merge(&counts),
            _ => {
                // This also drops the minutes from before the clock was set back.
                self.minutes.retain(|old| old.number < minute && minute - old.number < HISTORY_MINUTES as u64);
                self.minutes.push_back(Minute { number: minute, counts });
            }
        }
    }

    /// The counts of the last hour, each after its age in minutes.
    pub fn by_age(&self, current_minute: u64) -> Vec<(usize, RequestCounts)> {
        self.minutes
            .iter()
            .filter_map(|minute| {
                Some((usize::try_from(current_minute.checked_sub(minute.number)?).ok()?, minute.counts))
            })
            .filter(|(age, _)| *age < HISTORY_MINUTES)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(status: u16) -> RequestOutcome {
        RequestOutcome { status, ..RequestOutcome::CLIENT_GONE }
    }

    #[test]
    fn the_history_keeps_one_hour_whatever_the_clock_does() {
        let mut history = History::default();
        for minute in 1_000..1_200 {
            history.record(minute, status(404), 10);
            history.record(minute, status(502), 30);
        }

        let want = RequestCounts {
            requests: 2,
            client_errors: 1,
            server_errors: 1,
            grpc_errors: 0,
            abandoned: 0,
            total_latency_us: 40,
            max_latency_us: 30,
        };
        assert_eq!(history.minutes.len(), HISTORY_MINUTES);
        assert_eq!(history.by_age(1_199).last(), Some(&(0, want)));
        assert_eq!(history.by_age(1_258), [(59, want)]);
        assert!(history.by_age(500).is_empty());

        history.record(500, status(200), 1);
        assert_eq!((history.minutes.len(), history.by_age(500).len()), (1, 1));
    }

    #[test]
    fn a_client_that_gives_up_counts_as_abandoned_and_not_as_an_error() {
        let mut history = History::default();
        history.record(1, RequestOutcome::CLIENT_GONE, 10);

        let want = RequestCounts {
            requests: 1,
            abandoned: 1,
            total_latency_us: 10,
            max_latency_us: 10,
            ..RequestCounts::default()
        };
        assert_eq!(history.by_age(1), [(0, want)]);
    }
}
