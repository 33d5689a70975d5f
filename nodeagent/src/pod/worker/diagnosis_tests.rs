//! Tests that the status which a worker reports gives the right diagnosis.

use std::time::Duration;

use minipod_diagnosis::{Cause, Context, Crash, Diagnosis, ProbeError, diagnose_container};
use minipod_proto::v1::{Container, PodStatus};

use super::probing::ProbeResult;
use super::tests::Fixture;
use crate::clock::boot_ms;
use crate::pod::plan::model::{Ended, Step};
use crate::pod::probe::{Failure, Kind, Outcome, Probes};
use crate::pod::record::Record;

fn running(change: impl FnOnce(&mut Container)) -> Fixture {
    let mut fixture = Fixture::new(|pod| change(&mut pod.spec_mut().containers[0]));
    let worker = &mut fixture.worker;
    worker.record_run_start("app", 0, 1, 1);

    let probes = Probes::of(&worker.pod.spec().containers[0], 0, 0, false);
    worker.probes.containers.extend(probes.map(|probes| ("app".to_owned(), probes)));
    fixture
}

fn probe(fixture: &mut Fixture, kind: Kind, outcome: Outcome) {
    let result = ProbeResult { name: "app".to_owned(), attempt: 0, kind, outcome, took: Duration::ZERO };
    fixture.worker.handle_probe_result(&result);
}

fn fail_probe(fixture: &mut Fixture, kind: Kind, times: u32) {
    for round in 0..times {
        let failure = Failure { error: ProbeError::ExitCode { code: 7 }, message: format!("output {round}") };
        probe(fixture, kind, Outcome::Failure(failure));
    }
}

fn exit(fixture: &mut Fixture, attempt: u32, exit_code: i32) {
    let reason = if exit_code == 0 { "Completed" } else { "Error" }.to_owned();
    let ended = Ended { exit_code, reason, started_wall_ms: 1_000, finished_wall_ms: 241_000, ..Ended::default() };
    fixture.worker.record_run_end("app", (attempt, 1), ended);
}

/// Keeps only those facts about the containers that the worker has saved.
fn restart_agent(fixture: &mut Fixture) {
    let saved = serde_json::to_vec(&fixture.worker.record).expect("JSON");
    let record: Record = serde_json::from_slice(&saved).expect("a record");
    fixture.worker.observed.containers.clear();
    record.restore(&mut fixture.worker.observed, boot_ms());
}

fn status(fixture: &mut Fixture) -> PodStatus {
    let plan = fixture.worker.plan(boot_ms());
    fixture.worker.status(&plan)
}

fn diagnosis(fixture: &mut Fixture) -> Diagnosis {
    let status = status(fixture);
    diagnose_container(&fixture.worker.pod, &status.container_statuses[0], &Context::default())
}

#[tokio::test]
async fn the_cause_of_a_kill_survives_an_agent_restart() {
    let mut fixture = running(|app| app.liveness_probe = Some(Box::default()));
    fail_probe(&mut fixture, Kind::Liveness, 3);
    restart_agent(&mut fixture);
    exit(&mut fixture, 0, 1);

    let expected = "container app was killed after failing its liveness probe (exec): exit code 7";
    assert_eq!(diagnosis(&mut fixture).message(), expected);

    fixture.worker.record_run_start("app", 1, 1, 1);
    exit(&mut fixture, 1, 143);
    assert_eq!(diagnosis(&mut fixture).message(), "container app has exited with code 143");
}

#[tokio::test]
async fn a_failed_post_start_hook_is_the_cause_of_its_kill() {
    let mut fixture = running(|_| {});
    let hook = Step::PostStart { name: "app".to_owned(), attempt: 0 };
    fixture.worker.handle_hook_result(&hook, Err("output".to_owned()));
    exit(&mut fixture, 0, 0);
    assert_eq!(diagnosis(&mut fixture).reason(), "PostStartHookFailed");
}

#[tokio::test]
async fn a_failing_readiness_probe_changes_the_status_once() {
    let mut fixture = running(|app| app.readiness_probe = Some(Box::default()));
    fail_probe(&mut fixture, Kind::Readiness, 2);
    assert_eq!(diagnosis(&mut fixture).reason(), "Starting");

    fail_probe(&mut fixture, Kind::Readiness, 1);
    restart_agent(&mut fixture);
    assert_eq!(diagnosis(&mut fixture).reason(), "ReadinessProbeFailed");

    let reported = status(&mut fixture).container_statuses;
    fail_probe(&mut fixture, Kind::Readiness, 100);
    assert_eq!(status(&mut fixture).container_statuses, reported);

    probe(&mut fixture, Kind::Readiness, Outcome::Success(String::new()));
    assert_eq!(status(&mut fixture).container_statuses[0].probe_failure, None);
}

#[tokio::test]
async fn a_crash_after_planned_restarts_is_the_first_one() {
    let mut fixture = running(|_| {});
    for attempt in 0..8 {
        exit(&mut fixture, attempt, 0);
        assert_eq!(diagnosis(&mut fixture).cause, Cause::PlannedRestart { run_seconds: 240 });
        fixture.worker.record_run_start("app", attempt + 1, 1, 1);
    }

    exit(&mut fixture, 8, 1);
    assert!(matches!(diagnosis(&mut fixture).cause, Cause::Crashed(Crash { exits: 1, restarts: 8, .. })));
}
