//! Tables of verdicts and limits. `sidecar/tests` has whole releases.

use minipod_proto::{
    disruption::Amount,
    v1::{Pod, Time},
};
use serde_json::json;

use super::*;
use crate::fake::Objects;

fn ready_pod() -> Pod {
    let pod = json!({
        "spec": {"containers": [{"name": "app", "readinessProbe": {"periodSeconds": 5}, "livenessProbe": {}}]},
        "status": {"conditions": [{"type": "Ready", "status": "True"}]},
    });
    serde_json::from_value(pod).expect("a pod")
}

/// Reads `WORKLOAD:STATE`. The workloads `sick` and `new` were not well before. Each state has begun at second 0.
fn evidence<'a>(pod: &'a Pod, word: &str) -> Evidence<'a> {
    let ((workload, state), since) = (word.split_once(':').expect("a colon"), Time::default());
    let before = match workload {
        "sick" => Before::Sick,
        "new" => Before::New,
        _ => Before::Well,
    };

    let state = match state {
        "unready" => State::Unready { since, why: String::new() },
        "down" => State::AppDown { since, what: String::new() },
        "passed" => State::Up { since, probes: Probes::Passed },
        "failing" => State::Up { since, probes: Probes::Failing },
        "unreported" => State::Up { since, probes: Probes::Unreported },
        "broken" => State::Settled(Finding::Broken(String::new())),
        "harmed" => State::Settled(Finding::Harmed(String::new())),
        "failed" => State::Settled(Finding::PodFailed),
        other => panic!("{other}"),
    };
    Evidence { pod, workload: workload.to_owned(), before, state }
}

#[test]
fn only_harm_that_begins_with_the_change_counts() {
    let pod = ready_pod();
    let rules = Rules { subject: "it", pause_s: 10, deadline_s: 120, has_predecessor: true };
    for (pods, second, want) in [
        ("", 0, "no proof"),
        ("a:passed", 9, "until 10"),
        ("a:passed", 10, "proved"),
        ("a:unreported", 30, "until 31"),
        ("a:unreported", 31, "proved"),
        ("a:passed b:failing", 999, "until a report"),
        ("a:passed b:unready", 119, "until 120"),
        ("a:passed b:unready", 120, "failed"),
        ("a:down", 120, "failed"),
        ("a:passed a:passed a:passed a:harmed", 10, "failed"),
        ("a:passed a:passed a:passed a:passed a:harmed", 10, "proved"),
        ("a:passed a:passed a:passed a:passed b:harmed", 10, "failed"),
        ("a:passed sick:harmed sick:broken sick:down new:harmed new:down", 10, "proved"),
        ("a:passed new:broken", 10, "failed"),
        ("sick:harmed sick:down", 31, "no proof"),
        ("sick:passed", 10, "until 31"),
        ("sick:passed", 31, "proved"),
        ("new:failed new:failed", 0, "failed"),
        ("new:failed new:failed a:passed", 10, "proved"),
        ("sick:broken", 0, "failed"),
        ("new:harmed", 0, "failed"),
        ("a:failed", 0, "no proof"),
        ("a:failed b:failed c:passed", 0, "failed"),
    ] {
        let all: Vec<Evidence> = pods.split_whitespace().map(|word| evidence(&pod, word)).collect();
        let got = match judge(&all.iter().collect::<Vec<_>>(), false, &rules, Time::from_unix(second, 0)) {
            Verdict::Wait(Wait { until: Some(until), .. }) => &format!("until {}", until.seconds),
            Verdict::Wait(_) => "until a report",
            Verdict::Proved => "proved",
            Verdict::Failed(_) => "failed",
            Verdict::NoProof => "no proof",
        };
        assert_eq!(got, want, "{pods} at {second} s");
    }
}

#[test]
fn the_limit_is_rounded_down_to_at_least_one_pod() {
    let pod = ready_pod();
    let view = Objects::default();
    for (pods, limit, first, want) in [
        (1, None, Seat::Free, 1),
        (7, None, Seat::Free, 1),
        (8, None, Seat::Free, 2),
        (8, None, Seat::Taken, 1),
        (8, None, Seat::Blocking, 0),
        (8, Some(Amount::Count(3)), Seat::Free, 3),
        (8, Some(Amount::Percent(100)), Seat::Free, 8),
    ] {
        let mut pace = Pace::new(&view, limit, (0..pods).map(|at| ("a", if at == 0 { first } else { Seat::Free })));
        assert_eq!((0..pods).filter(|_| pace.take(&pod, Some("a")).is_ok()).count(), want, "{pods} {limit:?}");
    }
}
