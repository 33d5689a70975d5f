//! Builds the reports about recent requests. Workers record only numeric ids, and the names come from the current
//! routing table, so a rule that was changed or removed is not reported.

use std::{
    cmp::Reverse,
    collections::{HashMap, HashSet},
    time::{Duration, Instant},
};

use minipod_routing::{
    samples::EndpointSamples,
    traffic::{FailureStreak, GatewayTraffic, MAX_REPORTED_ROUTES, RouteHistory, rule_name},
};

use super::{history::minute_of, streaks::StreakKey};
use crate::worker::Shared;

/// The history and the failure streaks of the routes whose source begins with `prefix`.
pub fn report(shared: &Shared, prefix: &str) -> GatewayTraffic {
    let minute = minute_of(minipod_clock::now());
    let mut routes: Vec<RouteHistory> = shared
        .registry
        .all()
        .iter()
        .filter(|stats| !stats.source().is_empty() && stats.source().starts_with(prefix))
        .map(|stats| RouteHistory { source: stats.source().to_owned(), minutes: stats.history(minute) })
        .filter(|route| !route.minutes.is_empty())
        .collect();
    routes.sort_by_cached_key(|route| Reverse(route.minutes.iter().map(|(_, counts)| counts.requests).sum::<u64>()));
    routes.truncate(MAX_REPORTED_ROUTES);

    let mut streaks = failure_streaks(shared);
    streaks.retain(|streak| streak.source.starts_with(prefix));
    streaks.truncate(MAX_REPORTED_ROUTES);
    GatewayTraffic { routes, streaks }
}

/// The sampled requests of these backends, about `limit` in all.
pub fn samples(shared: &Shared, backends: &[String], max_age: Duration, limit: usize) -> Vec<EndpointSamples> {
    let table = shared.table.get();
    let now = Instant::now();
    backends
        .iter()
        .filter_map(|name| table.backend(name))
        .flat_map(|backend| backend.samples.report(max_age, limit / backends.len(), now))
        .collect()
}

/// All failure streaks, the oldest first. Forgets those that no longer apply.
pub fn failure_streaks(shared: &Shared) -> Vec<FailureStreak> {
    let all = shared.registry.all();
    let mut unmatched = HashMap::new();
    for stats in &all {
        unmatched.extend(stats.streaks().into_iter().map(|streak| (streak.key, (stats, streak))));
    }
    if unmatched.is_empty() {
        return Vec::new();
    }

    let table = shared.table.get();
    let now = Instant::now();
    let failing_rules: HashSet<u64> = unmatched.keys().map(|key| key.rule).collect();
    let mut reports = Vec::new();
    for (host, counted) in table.routes().filter(|(_, counted)| failing_rules.contains(&counted.id)) {
        for name in counted.route.backends() {
            let Some(backend) = table.backend(name) else { continue };
            let key = StreakKey { rule: counted.id, backend: backend.id };
            let Some((stats, streak)) = unmatched.remove(&key) else { continue };

            if streak.has_expired(backend.epoch, now) {
                stats.forget_streak(key);
            } else if let Some(report) = streak.report(backend.epoch, now) {
                reports.push(FailureStreak {
                    source: stats.source().to_owned(),
                    rule: rule_name(host, &counted.route.path),
                    backend: name.to_owned(),
                    ..report
                });
            }
        }
    }

    for (key, (stats, _)) in unmatched {
        stats.forget_streak(key);
    }
    reports.sort_by_key(|report| Reverse(report.age_ms));
    reports
}
