//! Tests how a worker, the task that runs one pod, handles restart and confirmation requests. No step is performed.

use minipod_diagnosis::{Context, FailedProbe, ProbeError, ProbeKind, crash_of};
use minipod_proto::v1::ContainerRestartStart;
use tokio::sync::oneshot;
use tonic::Status;

use super::tests::Fixture;
use super::*;
use crate::pod::plan::model::{Ended, RESTARTED};
use crate::pod::state::WorkerAction;

fn send(worker: &mut Worker, action: WorkerAction) -> oneshot::Receiver<Result<(), Status>> {
    let (response, received) = oneshot::channel();
    worker.handle_request(WorkerRequest { action, response });
    received
}

fn restart(container_id: &str) -> WorkerAction {
    let container_id = container_id.to_owned();
    let user = "ann".into();
    WorkerAction::Restart(ContainerRestartStart { container: "app".into(), container_id, user, ..Default::default() })
}

fn exit(worker: &mut Worker, attempt: u32) {
    worker.record_run_end("app", (attempt, 1), Ended { exit_code: 143, reason: "Error".into(), ..Ended::default() });
}

fn reported_pod(worker: &mut Worker) -> Pod {
    let plan = worker.plan(boot_ms());
    Pod { status: Some(worker.status(&plan)), ..Pod::clone(&worker.pod) }
}

fn crashes(worker: &mut Worker) -> i64 {
    let pod = reported_pod(worker);
    let crash = crash_of(&pod, &pod.spec().containers[0], &pod.status().container_statuses[0], &Context::default());
    crash.map_or(0, |(crash, _)| crash.exits)
}

#[tokio::test]
async fn requested_restarts_have_no_backoff_and_are_no_crashes() {
    let mut fixture = Fixture::new(|_| {});
    let worker = &mut fixture.worker;

    for attempt in 0..3 {
        worker.record_run_start("app", attempt, 1, 1);
        drop(send(worker, restart("")));

        // The next agent knows only the record.
        worker.observed = ObservedPod::default();
        worker.record.restore(&mut worker.observed, boot_ms());
        exit(worker, attempt);

        let app = worker.observed.container("app");
        assert_eq!(app.run.as_ref().unwrap().ended().unwrap().reason, RESTARTED);
        assert_eq!(app.retry_ms, 0);
        assert_eq!(crashes(worker), 0);
    }

    worker.record_run_start("app", 3, 1, 1);
    exit(worker, 3);
    assert_eq!(crashes(worker), 1);
}

#[tokio::test]
async fn a_restart_ends_a_backoff_and_its_repetition_spares_the_next_run() {
    let mut fixture = Fixture::new(|_| {});
    let worker = &mut fixture.worker;
    let refusal = send(worker, restart("")).try_recv().unwrap().unwrap_err();
    assert_eq!(refusal.message(), "container app has not started yet");

    worker.record_run_start("app", 0, 1, 1);
    exit(worker, 0);
    worker.observed.containers.get_mut("app").unwrap().retry_ms = u64::MAX;

    let id = reported_pod(worker).status().container_statuses[0].container_id.clone();
    drop(send(worker, restart(&id)));
    assert_eq!(worker.observed.container("app").retry_ms, 0);

    worker.record_run_start("app", 1, 1, 1);
    drop(send(worker, restart(&id)));
    assert!(!worker.observed.container("app").is_restarting());
}

#[tokio::test]
async fn a_confirmation_waits_for_a_pending_kill_and_a_delayed_report() {
    let mut fixture = Fixture::new(|_| {});
    let worker = &mut fixture.worker;
    worker.apply_desired();
    worker.record_run_start("app", 0, 1, 1);
    let failure = FailedProbe { kind: ProbeKind::Liveness, error: ProbeError::Timeout };
    worker.observed.containers.get_mut("app").unwrap().health.killed_for = Some(failure);

    let mut response = send(worker, WorkerAction::Confirm { as_of_ms: boot_ms() });
    worker.respond_to_requests();
    assert!(response.try_recv().is_err(), "the status does not show the failure yet");

    exit(worker, 0);
    worker.reports.minor_at_ms = Some(u64::MAX);
    worker.respond_to_requests();
    assert!(response.try_recv().is_err(), "the report is not queued yet");

    worker.reports.minor_at_ms = None;
    worker.respond_to_requests();
    assert!(matches!(response.try_recv(), Ok(Ok(()))));
}
