//! Tracks consecutive failures for each backend of each rule of one Ingress or route. A success ends a *streak*.
//! No I/O and no clock.

use std::{
    hash::{DefaultHasher, Hash, Hasher},
    time::{Duration, Instant},
};

use minipod_routing::{
    route::PathMatch,
    traffic::{FailureReason, FailureStreak, MAX_STREAK_IDLE},
};

use super::usual_paths::UsualPaths;
use crate::{
    message::local_reply::LocalReply,
    table::{Backend, CountedRoute},
};

/// The maximum number of streaks per Ingress. Each of its requests scans them.
const MAX_STREAKS: usize = 32;
/// Errors at this many different paths are not the fault of one odd path.
const ENOUGH_PATHS: usize = 3;
/// If a rule has never had a success, this many errors count at two paths. A single one may still be an odd path.
const ENOUGH_FAILURES: u64 = 20;
/// A client that leaves sooner has not given the backend a chance.
const MIN_PATIENCE: Duration = Duration::from_millis(900);
/// A streak survives a change of its endpoints if it fails again within this time.
const CONTINUES_WITHIN: Duration = Duration::from_secs(10);

/// Identifies one backend of one rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct StreakKey {
    /// See [`CountedRoute::id`].
    pub rule: u64,
    /// See [`Backend::id`].
    pub backend: u64,
}

/// What became of a request at its backend.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallResult {
    /// The backend has sent the response.
    Responded,
    /// The client has left while waiting.
    Abandoned,
    /// The gateway has sent an error on the backend's behalf.
    Failed(FailureReason),
    /// The request says nothing about the backend, for example because its body was malformed.
    Inconclusive,
}

impl CallResult {
    /// Classifies the result of an exchange with a backend.
    pub fn of<T>(result: &Result<T, LocalReply>) -> CallResult {
        match result {
            Ok(_) => CallResult::Responded,
            Err(local_reply) => local_reply.failure.map_or(CallResult::Inconclusive, CallResult::Failed),
        }
    }
}

/// A request that the gateway has passed to a backend.
#[derive(Clone, Copy)]
pub struct BackendCall<'a> {
    key: StreakKey,
    /// See [`Backend::epoch`].
    epoch: u64,
    rule_path: &'a PathMatch,
    began: Instant,
    /// What became of it.
    pub result: CallResult,
}

impl<'a> BackendCall<'a> {
    /// `began` is the start of the request.
    pub fn new(route: &'a CountedRoute, backend: &Backend, began: Instant, result: CallResult) -> BackendCall<'a> {
        BackendCall {
            key: StreakKey { rule: route.id, backend: backend.id },
            epoch: backend.epoch,
            rule_path: &route.route.path,
            began,
            result,
        }
    }

    /// Whether `path` is the rule's front page: the shortest path that it matches.
    fn is_front_page(&self, path: &str) -> bool {
        let front = match self.rule_path {
            PathMatch::Exact(_) => return true,
            PathMatch::Prefix(prefix) => prefix.as_str(),
            PathMatch::Pattern(pattern) => {
                pattern.trim_start_matches('^').split(['(', '[', '.', '*', '?', '$']).next().unwrap_or_default()
            }
        };
        front.trim_end_matches('/') == path.trim_end_matches('/')
    }

    /// Whether the front page has only sent the visitor on, perhaps to a login page that fails.
    fn is_front_page_redirect(&self, path: &str, status: u16) -> bool {
        matches!(status, 301..=303 | 307 | 308) && self.is_front_page(path)
    }
}

/// Consecutive failures.
#[derive(Clone)]
pub struct Streak {
    /// Its rule and backend.
    pub key: StreakKey,
    epoch: u64,
    reason: FailureReason,
    status: u16,
    failures: u64,
    first: Instant,
    latest: Instant,
    longest_gap: Duration,
    has_front_page: bool,
    /// Whether the failing paths are those that the rule's visitors use.
    has_usual_paths: bool,
    /// The hashes of the first distinct paths.
    paths: [Option<u64>; ENOUGH_PATHS],
}

impl Streak {
    /// The report, without the names. `None` if the backend has changed since the latest failure, and may be repaired.
    pub fn report(&self, epoch: u64, now: Instant) -> Option<FailureStreak> {
        let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        let has_enough_paths = self.has_usual_paths || self.paths.iter().all(Option::is_some);

        (self.epoch == epoch).then(|| FailureStreak {
            reason: self.reason,
            status: self.status,
            failures: self.failures,
            affects_whole_rule: self.reason.is_independent_of_path() || self.has_front_page || has_enough_paths,
            age_ms: millis(now.duration_since(self.first)),
            idle_ms: millis(now.duration_since(self.latest)),
            longest_gap_ms: millis(self.longest_gap),
            ..FailureStreak::default()
        })
    }

    /// Whether another failure at `now` would begin a new streak.
    pub fn has_expired(&self, epoch: u64, now: Instant) -> bool {
        now.duration_since(self.latest) > if self.epoch == epoch { MAX_STREAK_IDLE } else { CONTINUES_WITHIN }
    }

    /// Whether a response with a status below 500 shows that the failure is over.
    fn is_ended_by(&self, call: &BackendCall<'_>, path: &str, status: u16) -> bool {
        if self.key != call.key {
            // A request reaches the rule's other backends only through its auth server.
            return self.key.rule == call.key.rule && self.reason == FailureReason::AuthServerFailed;
        }

        if call.is_front_page_redirect(path, status) {
            return self.has_front_page || self.reason.is_independent_of_path();
        }

        // A broken app may still respond with 404 to scanners and to requests for its icon.
        status < 400
            || self.reason.is_independent_of_path()
            || call.is_front_page(path)
            || self.paths.contains(&Some(hash_of(path)))
    }
}

/// A hash that is stable within this process.
pub fn hash_of(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// The streaks of one Ingress or route.
#[derive(Default)]
pub struct Streaks {
    /// At most [`MAX_STREAKS`].
    pub all: Vec<Streak>,
    usual_paths: UsualPaths,
}

impl Streaks {
    /// Records a request that has ended with this status after `duration`.
    pub fn record(&mut self, call: &BackendCall<'_>, path: &str, status: u16, duration: Duration) {
        let reason = match call.result {
            CallResult::Responded if status < 500 => {
                if status < 400 && !call.is_front_page_redirect(path, status) {
                    self.usual_paths.record(call.key.rule, hash_of(path));
                }
                return self.all.retain(|streak| !streak.is_ended_by(call, path, status));
            }
            // The client has used a method or a protocol version that the app lacks.
            CallResult::Responded if matches!(status, 501 | 505) => return,
            CallResult::Responded => FailureReason::ServerError,
            CallResult::Abandoned if duration >= MIN_PATIENCE => FailureReason::ResponseTimeout,
            CallResult::Failed(reason) => reason,
            CallResult::Abandoned | CallResult::Inconclusive => return,
        };

        let now = call.began + duration;
        let index = self.continue_or_begin(call, now);
        let streak = &mut self.all[index];
        streak.epoch = call.epoch;
        streak.reason = reason;
        streak.status = status;
        streak.failures += 1;
        streak.longest_gap = streak.longest_gap.max(now.duration_since(streak.latest));
        streak.latest = streak.latest.max(now);

        if !reason.is_independent_of_path() {
            streak.has_front_page |= call.is_front_page(path);
            let hash = Some(hash_of(path));
            if let Some(slot) = streak.paths.iter_mut().find(|slot| slot.is_none() || **slot == hash) {
                *slot = hash;
            }

            // Long polling ends in timeouts, always at the same path.
            if reason != FailureReason::ResponseTimeout {
                let are_usual = self.usual_paths.are_mostly(call.key.rule, &streak.paths);
                let are_many = streak.failures >= ENOUGH_FAILURES && streak.paths[1].is_some();
                streak.has_usual_paths |= are_usual.unwrap_or(are_many);
            }
        }
    }

    /// Returns the index of the streak.
    fn continue_or_begin(&mut self, call: &BackendCall<'_>, now: Instant) -> usize {
        self.all.retain(|streak| streak.key != call.key || !streak.has_expired(call.epoch, now));
        if let Some(index) = self.all.iter().position(|streak| streak.key == call.key) {
            return index;
        }

        // The shortest streak makes room, so that some streaks grow even if very many rules fail.
        if self.all.len() == MAX_STREAKS
            && let Some(shortest) = (0..MAX_STREAKS).min_by_key(|index| self.all[*index].failures)
        {
            self.all.swap_remove(shortest);
        }

        let index = self.all.len();
        self.all.push(Streak {
            key: call.key,
            epoch: call.epoch,
            reason: FailureReason::default(),
            status: 0,
            failures: 0,
            first: now,
            latest: now,
            longest_gap: Duration::ZERO,
            has_front_page: false,
            has_usual_paths: false,
            paths: [None; ENOUGH_PATHS],
        });
        index
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const REFUSED: CallResult = CallResult::Failed(FailureReason::ConnectionRefused);

    fn call(rule_path: &PathMatch, began: Instant, result: CallResult) -> BackendCall<'_> {
        BackendCall { key: StreakKey { rule: 1, backend: 1 }, epoch: 1, rule_path, began, result }
    }

    /// Plays requests of the form `PATH=OUTCOME`, and returns the reason if they show that the whole rule fails.
    fn verdict(rule_path: &PathMatch, requests: &str) -> &'static str {
        let now = Instant::now();
        let mut streaks = Streaks::default();
        for request in requests.split(' ') {
            let (path, outcome) = request.split_once('=').expect("PATH=OUTCOME");
            let (result, status, seconds) = match outcome {
                "refused" => (REFUSED, 502, 0),
                "waited" => (CallResult::Abandoned, 499, 5),
                "left" => (CallResult::Abandoned, 499, 0),
                "malformed" => (CallResult::Inconclusive, 400, 0),
                status => (CallResult::Responded, status.parse().expect("a status"), 0),
            };
            streaks.record(&call(rule_path, now, result), path, status, Duration::from_secs(seconds));
        }

        let report = streaks.all.first().and_then(|streak| streak.report(1, now));
        report.filter(|report| report.affects_whole_rule).map_or("", |report| report.reason.name())
    }

    #[test]
    fn only_failures_of_a_whole_rule_count() {
        for (requests, want) in [
            ("/=500", "ServerError"),
            ("/a=500 /b=503 /c=500", "ServerError"),
            ("/=500 /favicon.ico=404 /x=malformed", "ServerError"),
            ("/odd=refused", "ConnectionRefused"),
            ("/=waited", "ResponseTimeout"),
            ("/odd=500 /odd=500 /odd=500 /odd=500", ""),
            ("/poll=waited /poll=waited /poll=waited", ""),
            ("/=refused /odd=500", ""),
            ("/=404 /a=404 /b=404", ""),
            ("/=left /=501 /=malformed", ""),
            ("/=500 /a=200", ""),
            ("/=500 /=401", ""),
            ("/=refused /a=404", ""),
        ] {
            assert_eq!(verdict(&PathMatch::default(), requests), want, "{requests}");
        }

        for rule_path in [PathMatch::Prefix("/api".into()), PathMatch::Pattern("/api(/|$)(.*)".into())] {
            assert_eq!([verdict(&rule_path, "/api/=500"), verdict(&rule_path, "/api/odd=500")], ["ServerError", ""]);
        }
    }

    #[test]
    fn errors_at_the_paths_that_visitors_use_count() {
        let many = |request: &str| [request; 20].join(" ");
        for (requests, want) in [
            ("/graphql=200 /graphql=500", "ServerError"),
            ("/a=200 /b=200 /a=500", ""),
            ("/a=200 /b=200 /a=500 /b=500", "ServerError"),
            ("/=302 /login=200 /=302 /login=500 /=302", "ServerError"),
            ("/=500 /=302", ""),
            ("/=refused /=302", ""),
            ("/poll=200 /poll=waited", ""),
            (many("/a=500 /b=500").as_str(), "ServerError"),
            (many("/odd=500").as_str(), ""),
            (format!("/=200 {}", many("/a=500 /b=500")).as_str(), ""),
            (format!("{} {} /new=500", many("/old=200"), many("/new=200")).as_str(), "ServerError"),
        ] {
            assert_eq!(verdict(&PathMatch::default(), requests), want, "{requests}");
        }
    }

    #[test]
    fn new_endpoints_end_a_streak_unless_they_fail_at_once() {
        let path = PathMatch::default();
        let start = Instant::now();
        let mut streaks = Streaks::default();
        for (second, epoch, want_failures) in [(0, 1, 1), (3_600, 1, 2), (3_601, 2, 3), (3_700, 3, 1)] {
            let now = start + Duration::from_secs(second);
            streaks.record(&BackendCall { epoch, ..call(&path, now, REFUSED) }, "/", 502, Duration::ZERO);

            assert_eq!(streaks.all[0].report(epoch, now).map(|report| report.failures), Some(want_failures));
            assert_eq!(streaks.all[0].report(epoch + 1, now), None);
        }
    }

    #[test]
    fn streaks_are_bounded_and_still_grow_when_many_rules_fail() {
        let path = PathMatch::default();
        let mut streaks = Streaks::default();
        for request in 0..1_000 {
            let key = StreakKey { rule: request % 100, backend: 1 };
            streaks.record(&BackendCall { key, ..call(&path, Instant::now(), REFUSED) }, "/", 502, Duration::ZERO);
        }

        assert_eq!(streaks.all.len(), MAX_STREAKS);
        assert!(streaks.all.iter().any(|streak| streak.failures == 10));
    }
}
