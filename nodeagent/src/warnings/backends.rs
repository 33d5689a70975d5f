//! Decides which of the gateway's failure streaks (consecutive failed requests for one rule) the Node's status lists.
//! An entry has no counts, so a lasting failure causes only a few writes.

use std::cmp::Reverse;

use minipod_proto::v1::{FailingBackend, Time};
use minipod_routing::traffic::FailureStreak;

/// Keeps the Node small.
const MAX_LISTED: usize = 50;
/// A streak is listed once it has this many failures, and no success has ended it for [`MIN_AGE_MS`].
const MIN_FAILURES: u64 = 3;
const MIN_AGE_MS: u64 = 2_000;
/// The values of `spanSeconds`. The last is the threshold of `RouteFailing`; the others serve shortened thresholds.
const SPAN_STEPS_S: [u32; 4] = [2, 4, 12, 120];
/// The gateway is not trusted. No valid name is longer, in bytes.
const MAX_NAME_BYTES: usize = 800;

/// The next list, with one entry per streak. See [`FailureStreak::is_current`] for `haste`.
pub(super) fn failing_backends(
    streaks: &[FailureStreak],
    before: &[FailingBackend],
    now: Time,
    haste: u32,
) -> Vec<FailingBackend> {
    let mut failing = Vec::from_iter(streaks.iter().filter(|streak| is_failing(streak, haste)));
    failing.sort_by_key(|&streak| (&streak.source, Reverse(span_step_s(streak)), &streak.rule, &streak.backend));

    // Namespaces take turns, and so do the routes of each, so that one team's or route's failures crowd out no other's.
    let namespaces =
        failing.chunk_by(|first, second| first.source.split('/').next() == second.source.split('/').next());
    let ranked = take_turns(namespaces.map(|of_namespace| {
        take_turns(of_namespace.chunk_by(|first, second| first.source == second.source).map(<[_]>::to_vec))
    }));

    ranked.into_iter().take(MAX_LISTED).map(|streak| entry_of(streak, before, now)).collect()
}

/// The first item of each group, then the second of each, and so on.
fn take_turns<T>(groups: impl Iterator<Item = Vec<T>>) -> Vec<T> {
    let mut ranked = Vec::from_iter(groups.flat_map(|group| group.into_iter().enumerate()));
    ranked.sort_by_key(|(turn, _)| *turn);
    ranked.into_iter().map(|(_, item)| item).collect()
}

fn is_failing(streak: &FailureStreak, haste: u32) -> bool {
    streak.affects_whole_rule
        && streak.failures >= MIN_FAILURES
        && streak.age_ms >= MIN_AGE_MS
        && streak.is_current(haste)
        && [&streak.source, &streak.rule, &streak.backend].iter().all(|name| name.len() <= MAX_NAME_BYTES)
}

fn span_step_s(streak: &FailureStreak) -> i64 {
    let span_s = streak.age_ms.saturating_sub(streak.idle_ms) / 1_000;
    SPAN_STEPS_S.into_iter().rfind(|step_s| u64::from(*step_s) <= span_s).map_or(0, i64::from)
}

fn entry_of(streak: &FailureStreak, before: &[FailingBackend], now: Time) -> FailingBackend {
    let span_seconds = span_step_s(streak);
    let earlier = before.iter().find(|entry| {
        (&entry.route, &entry.rule, &entry.backend) == (&streak.source, &streak.rule, &streak.backend)
            && entry.span_seconds <= span_seconds
    });

    // A backend may alternate between statuses, which is not worth a write.
    if let Some(earlier) = earlier
        && earlier.reason == streak.reason.name()
    {
        return FailingBackend { span_seconds, ..earlier.clone() };
    }

    let age_s = u32::try_from(streak.age_ms / 1_000).unwrap_or_default();
    FailingBackend {
        route: streak.source.clone(),
        rule: streak.rule.clone(),
        backend: streak.backend.clone(),
        reason: streak.reason.name().to_owned(),
        http_status: streak.status.into(),
        since: earlier.and_then(|entry| entry.since).or(Some(Time::from_unix(now.seconds - i64::from(age_s), 0))),
        span_seconds,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn streak(source: &str, failures: u64, age_s: u64, idle_s: u64) -> FailureStreak {
        FailureStreak {
            source: source.to_owned(),
            affects_whole_rule: true,
            failures,
            age_ms: age_s * 1_000,
            idle_ms: idle_s * 1_000,
            ..FailureStreak::default()
        }
    }

    #[test]
    fn an_outage_of_an_hour_causes_a_few_writes() {
        let mut listed = Vec::new();
        let mut writes = 0;
        for second in 0..3_600_u16 {
            let streak =
                FailureStreak { status: 500 + second % 4, ..streak("a/shop", second.into(), second.into(), 0) };
            let next = failing_backends(&[streak], &listed, Time::from_unix(1_000 + i64::from(second), 0), 1);
            writes += usize::from(next != listed);
            listed = next;
        }

        assert_eq!(writes, SPAN_STEPS_S.len());
        assert_eq!((listed[0].since, listed[0].span_seconds), (Some(Time::from_unix(1_000, 0)), 120));
    }

    #[test]
    fn only_repeated_recent_failures_of_a_whole_rule_are_listed() {
        for (streak, want_span_s) in [
            (streak("a/few", 2, 600, 0), None),
            (streak("a/new", 90, 1, 0), None),
            (streak("a/stale", 90, 2_000, 1_000), None),
            (FailureStreak { affects_whole_rule: false, ..streak("a/odd-path", 90, 600, 0) }, None),
            (streak("a/one-burst", 90, 600, 600), Some(0)),
            (streak("a/lasting", 3, 600, 300), Some(120)),
        ] {
            let listed = failing_backends(std::slice::from_ref(&streak), &[], Time::from_unix(9_000, 0), 1);
            assert_eq!(listed.first().map(|entry| entry.span_seconds), want_span_s, "{}", streak.source);
        }
    }

    #[test]
    fn each_failing_rule_is_listed_and_one_route_cannot_crowd_out_another() {
        let rule = |number| FailureStreak { rule: format!("shop.test/{number}"), ..streak("a/shop", 9, 9, 0) };
        let mut streaks = Vec::from_iter((0..200).map(rule));
        streaks.push(streak("a/wiki", 9, 9, 0));

        let listed = failing_backends(&streaks, &[], Time::from_unix(9_000, 0), 1);
        let first = Vec::from_iter(listed[..3].iter().map(|entry| (entry.route.as_str(), entry.rule.as_str())));
        assert_eq!(first, [("a/shop", "shop.test/0"), ("a/wiki", ""), ("a/shop", "shop.test/1")]);
    }

    #[test]
    fn one_namespace_cannot_crowd_out_another() {
        let mut streaks = Vec::from_iter((0..200).map(|number| streak(&format!("a/{number}"), 9, 9, 0)));
        streaks.push(streak("b/shop", 9, 9, 0));

        let listed = failing_backends(&streaks, &[], Time::from_unix(9_000, 0), 1);
        assert_eq!((listed.len(), listed[1].route.as_str()), (MAX_LISTED, "b/shop"));
    }
}
