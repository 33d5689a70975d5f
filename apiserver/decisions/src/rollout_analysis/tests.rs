//! Table tests of the verdicts and pacing of guarded rollouts, which roll back automatically on failure. The Sidecar
//! controller's tests cover whole rollouts.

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

/// Parses `WORKLOAD:STATE`. The workloads `sick` and `new` were not healthy before. Each state began at second 0.
fn evidence<'a>(pod: &'a Pod, word: &str) -> PodEvidence<'a> {
    let ((workload, state), since) = (word.split_once(':').expect("a colon"), Time::default());
    let before = match workload {
        "sick" => PriorHealth::Unhealthy,
        "new" => PriorHealth::New,
        _ => PriorHealth::Healthy,
    };

    let state = match state {
        "unready" => UpdatedPodState::Unready { since, why: String::new() },
        "down" => UpdatedPodState::AppDown { since, what: FailureCause::default() },
        "passed" => UpdatedPodState::Up { since, probes: ProbeResults::Passed },
        "failing" => UpdatedPodState::Up { since, probes: ProbeResults::Failing },
        "unreported" => UpdatedPodState::Up { since, probes: ProbeResults::Unreported },
        "broken" => UpdatedPodState::Settled(PodFinding::Broken(FailureCause::default())),
        "harmed" => UpdatedPodState::Settled(PodFinding::AppFailed(FailureCause::default())),
        "failed" => UpdatedPodState::Settled(PodFinding::PodFailed),
        other => panic!("{other}"),
    };
    PodEvidence { pod, workload: workload.to_owned(), before, state }
}

#[test]
fn only_regressions_that_start_with_the_change_count() {
    let pod = ready_pod();
    let rules = RolloutRules { subject: "it", pause_s: 10, deadline_s: 120, has_predecessor: true };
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
        let all: Vec<PodEvidence> = pods.split_whitespace().map(|word| evidence(&pod, word)).collect();
        let got = match evaluate(&all.iter().collect::<Vec<_>>(), false, &rules, Time::from_unix(second, 0)) {
            RolloutVerdict::Wait(PendingVerdict { until: Some(until), .. }) => &format!("until {}", until.seconds),
            RolloutVerdict::Wait(_) => "until a report",
            RolloutVerdict::Verified => "proved",
            RolloutVerdict::Failed(_) => "failed",
            RolloutVerdict::Inconclusive => "no proof",
        };
        assert_eq!(got, want, "{pods} at {second} s");
    }
}

#[test]
fn the_limit_is_rounded_down_to_at_least_one_pod() {
    let pod = ready_pod();
    let view = Objects::default();
    for (pods, limit, first, want) in [
        (1, None, UpdateSlot::Free, 1),
        (7, None, UpdateSlot::Free, 1),
        (8, None, UpdateSlot::Free, 2),
        (8, None, UpdateSlot::Taken, 1),
        (8, None, UpdateSlot::Blocking, 0),
        (8, Some(Amount::Count(3)), UpdateSlot::Free, 3),
        (8, Some(Amount::Percent(100)), UpdateSlot::Free, 8),
    ] {
        let mut pace =
            RolloutPacer::new(&view, limit, (0..pods).map(|at| ("a", if at == 0 { first } else { UpdateSlot::Free })));
        assert_eq!((0..pods).filter(|_| pace.take(&pod, Some("a")).is_ok()).count(), want, "{pods} {limit:?}");
    }
}
