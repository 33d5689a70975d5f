//! The request counters and the in-memory access log of each Ingress.

use std::{
    collections::{BTreeMap, VecDeque},
    net::{IpAddr, SocketAddr},
    sync::{
        Arc, Mutex, Weak,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, SystemTime},
};

use minipod_component_base::lock;
use minipod_routing::{
    control::{AccessLog, AccessLogEntry},
    traffic::RequestCounts,
};

use super::{
    history::{History, minute_of},
    streaks::{BackendCall, Streak, StreakKey, Streaks},
};
use crate::{
    message::{grpc, local_reply::LocalReply},
    weak_map::WeakMap,
};

/// The upper bounds of the duration histogram's buckets, in microseconds.
pub const BOUNDS_US: [u64; 10] =
    [1_000, 5_000, 10_000, 25_000, 100_000, 250_000, 1_000_000, 2_500_000, 10_000_000, 60_000_000];
/// The memory budget for all access logs. It is divided equally among the namespaces that have had a request, and then
/// among a namespace's Ingresses.
const ALL_LOGS_BYTES: usize = 2 << 20;
/// The maximum size of one log: about 1,300 entries.
const LOG_BYTES: usize = 256 << 10;
/// The maximum lengths of the method, the host and the path in an entry, in bytes.
const TEXT_BYTES: [usize; 3] = [20, 254, 200];

/// The [`Stats`] of all Ingresses.
#[derive(Default)]
pub struct Registry {
    /// Keyed by `NAMESPACE/NAME`. The routes own the values, so they are dropped with their Ingress.
    all: Mutex<BTreeMap<String, Weak<Stats>>>,
    /// The number of non-empty logs in each namespace.
    used_logs: WeakMap<AtomicUsize>,
    used_namespaces: AtomicUsize,
}

/// The counters and the access log of one Ingress.
pub struct Stats {
    source: String,
    registry: Arc<Registry>,
    used_in_namespace: Arc<AtomicUsize>,
    /// Distinguishes the cursors of this log from those of an earlier Ingress or process.
    id: u64,
    state: Mutex<State>,
}

/// The counters of one Ingress.
#[derive(Debug, Clone, Copy, Default)]
pub struct Counters {
    /// The response counts by status class, 1xx to 5xx.
    pub by_class: [u64; 5],
    /// The non-cumulative histogram buckets for [`BOUNDS_US`].
    pub by_duration: [u64; BOUNDS_US.len()],
    /// The sum of all durations.
    pub sum_us: u64,
    /// All requests.
    pub requests: u64,
    /// The gRPC calls that have ended with a server error.
    pub grpc_errors: u64,
    /// The number of retries.
    pub retries: u64,
}

#[derive(Default)]
struct State {
    counters: Counters,
    log: VecDeque<Entry>,
    log_bytes: usize,
    history: History,
    streaks: Streaks,
}

/// How a request finished.
#[derive(Debug, Clone, Copy)]
pub struct RequestOutcome {
    /// The status of the response.
    pub status: u16,
    /// The status with which the endpoint has ended a gRPC call.
    pub grpc_status: Option<u8>,
    /// The endpoint that has responded.
    pub endpoint: Option<SocketAddr>,
    /// Why the gateway (this proxy) generated the response itself.
    pub reason: &'static str,
}

impl RequestOutcome {
    /// The outcome of a request whose client disconnected before the response. The status is nginx's 499.
    pub const CLIENT_GONE: RequestOutcome = RequestOutcome {
        status: 499,
        grpc_status: None,
        endpoint: None,
        reason: "the client has left before the response",
    };

    /// The outcome of a request that the gateway handled locally.
    pub fn of(local_reply: &LocalReply) -> RequestOutcome {
        RequestOutcome {
            status: local_reply.status.as_u16(),
            grpc_status: None,
            endpoint: None,
            reason: local_reply.reason,
        }
    }

    /// Whether only the gRPC status shows a server error.
    pub fn is_grpc_error(&self) -> bool {
        self.status < 500 && self.grpc_status.is_some_and(grpc::is_server_error)
    }
}

/// One request, for the logs.
pub struct RequestRecord<'a> {
    /// The client's address.
    pub client: IpAddr,
    /// The method, the host and the path.
    pub texts: [&'a str; 3],
    /// Its id, or an empty string.
    pub id: &'a str,
    /// How it finished.
    pub outcome: RequestOutcome,
    /// The time until the response headers.
    pub duration: Duration,
    /// Set if the request was passed to a backend.
    pub call: Option<&'a BackendCall<'a>>,
}

impl<'a> RequestRecord<'a> {
    /// A request without an id or a duration.
    pub fn brief(client: IpAddr, texts: [&'a str; 3], outcome: RequestOutcome) -> RequestRecord<'a> {
        RequestRecord { client, texts, id: "", outcome, duration: Duration::ZERO, call: None }
    }

    /// The method, host and path, truncated to their limits.
    pub fn short_texts(&self) -> [&'a str; 3] {
        std::array::from_fn(|at| &self.texts[at][..self.texts[at].floor_char_boundary(TEXT_BYTES[at])])
    }
}

struct Entry {
    time: SystemTime,
    duration_us: u64,
    client: IpAddr,
    /// The method, the host, the path and the id, each with a space after it. None of them has a space.
    request: String,
    outcome: RequestOutcome,
}

impl Entry {
    fn bytes(&self) -> usize {
        size_of::<Entry>() + self.request.capacity()
    }

    fn to_access(&self) -> AccessLogEntry {
        let mut texts = self.request.split(' ').map(str::to_owned);
        let since_1970 = self.time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        AccessLogEntry {
            time_ms: u64::try_from(since_1970.as_millis()).unwrap_or(u64::MAX),
            node: String::new(),
            client: Some(self.client),
            method: texts.next().unwrap_or_default(),
            host: texts.next().unwrap_or_default(),
            path: texts.next().unwrap_or_default(),
            request_id: texts.next().unwrap_or_default(),
            status: self.outcome.status,
            grpc_status: self.outcome.grpc_status,
            duration_us: self.duration_us,
            endpoint: self.outcome.endpoint.map(|endpoint| endpoint.to_string()).unwrap_or_default(),
            reason: self.outcome.reason.to_owned(),
        }
    }
}

impl Registry {
    /// Returns the stats of an Ingress, creating them if no route holds them.
    pub fn stats_of(self: &Arc<Self>, source: &str) -> Arc<Stats> {
        let mut all = lock(&self.all);
        all.get(source).and_then(Weak::upgrade).unwrap_or_else(|| {
            let registry = Arc::clone(self);
            let stats = Stats {
                source: source.to_owned(),
                registry,
                used_in_namespace: self.used_logs.of_namespace(source),
                id: fastrand::u64(..),
                state: Mutex::default(),
            };
            let stats = Arc::new(stats);
            all.insert(source.to_owned(), Arc::downgrade(&stats));
            stats
        })
    }

    /// The counters of all Ingresses, sorted by name.
    pub fn all(&self) -> Vec<Arc<Stats>> {
        lock(&self.all).values().filter_map(Weak::upgrade).collect()
    }

    /// The entries of an Ingress after a cursor.
    pub fn access_log(&self, source: &str, cursor: &str) -> AccessLog {
        let Some(stats) = lock(&self.all).get(source).and_then(Weak::upgrade) else { return AccessLog::default() };
        let start = format!("{:x}-", stats.id);
        let seen: u64 = cursor.strip_prefix(&start).and_then(|seen| seen.parse().ok()).unwrap_or(0);
        let state = lock(&stats.state);
        let unseen = usize::try_from(state.counters.requests.saturating_sub(seen)).unwrap_or(usize::MAX);
        let entries = state.log.iter().skip(state.log.len().saturating_sub(unseen)).map(Entry::to_access).collect();
        AccessLog { entries, cursor: format!("{start}{}", state.counters.requests) }
    }
}

impl State {
    fn trim(&mut self, bytes: usize) {
        while self.log_bytes > bytes
            && let Some(oldest) = self.log.pop_front()
        {
            self.log_bytes -= oldest.bytes();
        }
    }
}

impl Stats {
    /// `NAMESPACE/NAME` of the Ingress. Empty for the requests without a route.
    pub fn source(&self) -> &str {
        &self.source
    }

    /// The counters.
    pub fn counters(&self) -> Counters {
        lock(&self.state).counters
    }

    /// The counts of the last hour, each after its age in minutes.
    pub fn history(&self, current_minute: u64) -> Vec<(usize, RequestCounts)> {
        lock(&self.state).history.by_age(current_minute)
    }

    /// The rules whose latest request has failed.
    pub fn streaks(&self) -> Vec<Streak> {
        lock(&self.state).streaks.all.clone()
    }

    /// Drops a streak that no longer applies.
    pub fn forget_streak(&self, key: StreakKey) {
        lock(&self.state).streaks.all.retain(|streak| streak.key != key);
    }

    /// Counts a retry.
    pub fn count_retry(&self) {
        lock(&self.state).counters.retries += 1;
    }

    /// This log's share of the memory budget, in bytes. The share changes only at powers of two, because each change
    /// must trim the logs.
    fn share(&self) -> usize {
        let parts = |count: &AtomicUsize| count.load(Ordering::Relaxed).next_power_of_two();
        LOG_BYTES.min(ALL_LOGS_BYTES / parts(&self.registry.used_namespaces) / parts(&self.used_in_namespace))
    }

    fn count_as_used(&self) {
        let former = match self.used_in_namespace.fetch_add(1, Ordering::Relaxed) {
            0 => self.registry.used_namespaces.fetch_add(1, Ordering::Relaxed),
            logs => logs,
        };
        if former.is_power_of_two() {
            for stats in self.registry.all() {
                let mut state = lock(&stats.state);
                if state.log_bytes > stats.share() {
                    state.trim(stats.share());
                    state.log.shrink_to_fit();
                }
            }
        }
    }

    /// Updates only the failure streaks, for a request that is counted and logged later.
    pub fn record_streak(&self, record: &RequestRecord<'_>) {
        if let Some(call) = record.call {
            let [_, _, path] = record.short_texts();
            lock(&self.state).streaks.record(call, path, record.outcome.status, record.duration);
        }
    }

    /// Counts and logs a request.
    pub fn record(&self, record: &RequestRecord<'_>) {
        let &RequestRecord { client, outcome, duration, .. } = record;
        let [method, host, path] = record.short_texts();
        let texts = [method, host, path, record.id];
        let mut request = String::with_capacity(texts.iter().map(|text| text.len() + 1).sum());
        for text in texts {
            request.push_str(text);
            request.push(' ');
        }
        let duration_us = u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        let entry = Entry { time: minipod_clock::now(), duration_us, client, request, outcome };
        let minute = minute_of(entry.time);

        let mut state = lock(&self.state);
        state.history.record(minute, outcome, duration_us);
        if let Some(call) = record.call {
            state.streaks.record(call, path, outcome.status, duration);
        }

        let counters = &mut state.counters;
        counters.requests += 1;
        counters.by_class[usize::from(outcome.status / 100).clamp(1, 5) - 1] += 1;
        counters.grpc_errors += u64::from(outcome.is_grpc_error());
        counters.sum_us = counters.sum_us.saturating_add(duration_us);
        if let Some(bucket) = BOUNDS_US.iter().position(|bound| duration_us <= *bound) {
            counters.by_duration[bucket] += 1;
        }
        let is_first = counters.requests == 1;
        state.log_bytes += entry.bytes();
        // Without this, the first entry would allocate capacity for four.
        if is_first {
            state.log.reserve_exact(1);
        }
        state.log.push_back(entry);
        state.trim(self.share());
        drop(state);
        if is_first {
            self.count_as_used();
        }
    }
}

impl Drop for Stats {
    fn drop(&mut self) {
        if lock(&self.state).counters.requests > 0 && self.used_in_namespace.fetch_sub(1, Ordering::Relaxed) == 1 {
            self.registry.used_namespaces.fetch_sub(1, Ordering::Relaxed);
        }
        let mut all = lock(&self.registry.all);
        // A new Ingress of the same name may have taken the entry.
        if all.get(&self.source).is_some_and(|stats| stats.strong_count() == 0) {
            all.remove(&self.source);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn busy_logs_stay_bounded_and_do_not_evict_a_quiet_one() {
        let registry = Arc::new(Registry::default());
        let long = "/ä".repeat(500);
        let record = |stats: &Stats| {
            stats.record(&RequestRecord::brief([10; 4].into(), ["GET", "a", &long], RequestOutcome::CLIENT_GONE))
        };
        let quiet = registry.stats_of("a/quiet");
        record(&quiet);

        let mut loud = Vec::new();
        for number in 0..40 {
            loud.push(registry.stats_of(&format!("a/loud-{number}")));
            (0..1_000).for_each(|_| record(&loud[number]));
            let bytes: usize = registry.all().iter().map(|stats| lock(&stats.state).log_bytes).sum();
            assert!(bytes <= ALL_LOGS_BYTES, "{number}: {bytes}");
        }

        let log = registry.access_log("a/quiet", "");
        assert_eq!(log.entries.iter().map(|entry| entry.path.len()).collect::<Vec<_>>(), [199]);
        let of_other_team = registry.stats_of("b/quiet");
        record(&of_other_team);
        assert_eq!([quiet.share(), of_other_team.share()], [ALL_LOGS_BYTES / 2 / 64, LOG_BYTES]);

        drop((loud, of_other_team));
        assert_eq!((lock(&registry.all).len(), quiet.share()), (1, LOG_BYTES));
    }
}
