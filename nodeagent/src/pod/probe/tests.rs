//! Tests probe scheduling against the timelines in `testdata/probe/timelines.txt`. The outcomes of each probe are
//! listed in order: `+` for success, `-` for failure, `?` if the probe could not run. The last one repeats. An *extra*
//! probe is one that runs outside the regular schedule.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;

use super::*;

fn number(text: &str) -> i32 {
    text.parse().unwrap_or_else(|error| panic!("{text}: {error}"))
}

fn run_case(input: &str) -> String {
    let mut container = Container::default();
    let mut outcomes: BTreeMap<Kind, Vec<char>> = BTreeMap::new();
    let mut until_s = 60;
    let mut ending_s = u64::MAX;
    let mut post_started_s = 0;
    let mut passed = false;

    for line in input.lines().skip(1) {
        let words: Vec<&str> = line.split_whitespace().collect();
        let kind = match words[0] {
            "startup" => Kind::Startup,
            "liveness" => Kind::Liveness,
            "readiness" => Kind::Readiness,
            "until" => {
                until_s = words[1].parse().expect("seconds");
                continue;
            }
            "ending" => {
                ending_s = words[1].parse().expect("seconds");
                continue;
            }
            "posted" => {
                post_started_s = words[1].parse().expect("seconds");
                continue;
            }
            "passed" => {
                passed = true;
                continue;
            }
            other => panic!("unknown line {other}"),
        };

        let mut probe = Probe::default();
        for word in &words[2..] {
            match word.split_once('=').expect("KEY=VALUE") {
                ("delay", value) => probe.initial_delay_seconds = number(value),
                ("period", value) => probe.period_seconds = number(value),
                ("success", value) => probe.success_threshold = number(value),
                ("failure", value) => probe.failure_threshold = number(value),
                ("grace", value) => probe.termination_grace_period_seconds = Some(number(value).into()),
                other => panic!("unknown word {other:?}"),
            }
        }

        outcomes.insert(kind, words[1].chars().rev().collect());
        match kind {
            Kind::Startup => container.startup_probe = Some(Box::new(probe)),
            Kind::Liveness => container.liveness_probe = Some(Box::new(probe)),
            Kind::Readiness => container.readiness_probe = Some(Box::new(probe)),
        }
    }

    let mut probes = Probes::of(&container, 0, 0, passed).expect("a probe");
    let mut out = String::new();
    let mut is_kill_pending = false;
    for now_s in 0..=until_s {
        let gate = Gate { post_started: now_s >= post_started_s, ending: is_kill_pending || now_s >= ending_s };
        for kind in probes.due(gate, now_s * 1000) {
            let left = outcomes.get_mut(&kind).expect("outcomes");
            let sign = if left.len() > 1 { left.pop().expect("one") } else { left[0] };
            let outcome = match sign {
                '+' => Outcome::Success(String::new()),
                '-' => Outcome::Failure(Failure::other(String::new())),
                '?' => Outcome::Unknown(String::new()),
                other => panic!("unknown outcome {other}"),
            };
            let (effect, count) = probes.record_outcome(kind, &outcome);
            let _ = write!(out, "{now_s} {} {sign}{count}", kind.as_str());
            if let Some(effect) = effect {
                is_kill_pending |= matches!(effect, ProbeEffect::Kill { .. });
                let _ = write!(out, " {effect:?}");
            }
            out.push('\n');
        }
    }

    out
}

#[test]
fn probe_timelines_match_the_tables() {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/probe/timelines.txt");
    let text = std::fs::read_to_string(&file).expect("read");
    let update = std::env::var_os("UPDATE_TESTDATA").is_some();
    let mut rewritten = Vec::new();
    let mut failures = String::new();

    for case in text.trim_end().split("\n\n") {
        let (input, expected) = case.split_once("\n----").unwrap_or((case, ""));
        let got = run_case(input);
        if got.trim_end() != expected.trim() && !update {
            let _ = writeln!(failures, "{input}\nexpected:\n{}\ngot:\n{got}", expected.trim());
        }
        rewritten.push(format!("{input}\n----\n{}", got.trim_end()));
    }

    if update {
        std::fs::write(&file, rewritten.join("\n\n") + "\n").expect("write");
    }
    assert!(failures.is_empty(), "{failures}");
}

#[test]
fn extra_probes_come_before_the_initial_delay_and_leave_the_regular_times_alone() {
    let probe = || Some(Box::new(Probe { initial_delay_seconds: 30, ..Probe::default() }));
    let container = Container { readiness_probe: probe(), liveness_probe: probe(), ..Container::default() };
    let gate = Gate { post_started: true, ending: false };
    let mut probes = Probes::of(&container, 0, 0, false).expect("probes");
    assert_eq!(probes.due(gate, 0), []);

    probes.set_expedited(true);
    for (now_ms, next_ms) in [(0, 2), (800, 900), (20_000, 21_000)] {
        assert_eq!((probes.due(gate, now_ms), probes.is_extra(Kind::Readiness)), (vec![Kind::Readiness], true));
        probes.skip(Kind::Readiness);
        assert_eq!(probes.wake_at_ms(gate), Some(next_ms));
    }

    assert_eq!(probes.due(gate, 21_000), [Kind::Readiness]);
    assert_eq!(
        probes.record_outcome(Kind::Readiness, &Outcome::Success(String::new())).0,
        Some(ProbeEffect::Ready(true))
    );
    assert_eq!(probes.wake_at_ms(gate), Some(30_000));
    assert_eq!((probes.due(gate, 30_000).len(), probes.is_extra(Kind::Readiness)), (2, false));
}

#[test]
fn after_a_stall_the_overdue_probes_must_reach_a_result() {
    let container = Container { readiness_probe: Some(Box::default()), ..Container::default() };
    let gate = Gate { post_started: true, ending: false };
    let failure = Outcome::Failure(Failure::other(String::new()));
    let success = Outcome::Success(String::new());
    let mut probes = Probes::of(&container, 0, 0, false).unwrap();

    // The period is 10 s, and the failure threshold is 3.
    for (now_s, outcome, has_caught_up) in [
        (0, &failure, true),
        (10, &success, true),
        (60, &failure, false),
        (70, &success, true),
        (120, &failure, false),
        (130, &failure, false),
        (140, &failure, true),
    ] {
        let now_ms = now_s * 1_000;
        assert_eq!(probes.due(gate, now_ms), [Kind::Readiness]);
        assert!(!probes.has_caught_up(now_ms), "the probe of {now_s} s has no result yet");

        probes.record_outcome(Kind::Readiness, outcome);
        assert_eq!(probes.has_caught_up(now_ms), has_caught_up, "at {now_s} s");
    }

    assert_eq!(probes.due(gate, 150_000), [Kind::Readiness]);
    assert!(probes.has_caught_up(145_000), "a later probe delays nothing");
}
