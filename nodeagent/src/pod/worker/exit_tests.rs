//! Tests how a worker, the task that runs one pod, follows Docker's restart policies. No step is performed.

use minipod_podshim::protocol::{EventKind, SandboxEnded};
use minipod_proto::container_exits::{ANNOTATION, has_exited};
use minipod_proto::v1::{ContainerRestartStart, PodStatus};
use tokio::sync::oneshot;

use super::tests::Fixture;
use super::*;
use crate::pod::plan::model::{Ended, Shim as ShimState};
use crate::pod::state::WorkerAction;

const NEVER: &str = r#""restart": "Never""#;
const TWICE: &str = r#""restart": "OnFailure", "maxRestarts": 2"#;

/// `status` is the pod's status in the API server.
fn with_policy(policy: &str, status: Option<PodStatus>) -> Fixture {
    Fixture::new(|pod| {
        let annotations = &mut pod.metadata.get_or_insert_default().annotations;
        annotations.insert(ANNOTATION.to_owned(), format!(r#"{{"app": {{{policy}}}}}"#));
        pod.status = status;
    })
}

fn exit(worker: &mut Worker, attempt: u32, exit_code: i32) {
    let reason = if exit_code == 0 { "Completed" } else { "Error" }.to_owned();
    worker.record_run_end("app", (attempt, 1), Ended { exit_code, reason, ..Ended::default() });
}

fn reported_pod(worker: &mut Worker) -> Pod {
    let plan = worker.plan(boot_ms());
    Pod { status: Some(worker.status(&plan)), ..Pod::clone(&worker.pod) }
}

/// Lets each run exit with `exit_code`, until the status shows that the container stays exited. Stops at 10 runs.
fn count_runs(worker: &mut Worker, exit_code: i32) -> u32 {
    let first = worker.observed.container("app").run.as_ref().map_or(0, |run| run.attempt + 1);
    let mut runs = 0;
    while runs < 10 && !has_exited(&reported_pod(worker)) {
        worker.record_run_start("app", first + runs, 1, 1);
        exit(worker, first + runs, exit_code);
        runs += 1;

        // The next agent knows only the record.
        worker.record.update_from(&worker.observed);
        let record: Record = serde_json::from_str(&serde_json::to_string(&worker.record).unwrap()).unwrap();
        worker.observed = ObservedPod::default();
        record.restore(&mut worker.observed, boot_ms());
    }

    runs
}

#[tokio::test]
async fn each_policy_has_dockers_number_of_runs_and_a_restart_renews_it() {
    for (policy, exit_code, runs) in [
        (NEVER, 0, 1),
        (NEVER, 1, 1),
        (TWICE, 0, 1),
        (TWICE, 1, 3),
        (r#""restart": "OnFailure""#, 1, 10),
        (r#""restart": "Always""#, 0, 10),
    ] {
        let mut fixture = with_policy(policy, None);
        let worker = &mut fixture.worker;
        for _ in 0..2 {
            assert_eq!(count_runs(worker, exit_code), runs, "{policy} {exit_code}");
            assert_eq!(reported_pod(worker).status().phase, "Running");

            let start = ContainerRestartStart { container: "app".into(), ..ContainerRestartStart::default() };
            worker
                .handle_request(WorkerRequest { action: WorkerAction::Restart(start), response: oneshot::channel().0 });
        }
    }
}

#[tokio::test]
async fn a_container_that_was_ended_from_outside_starts_again() {
    let interruptions: [fn(&mut Worker); 3] = [
        |worker| {
            worker.spec.shutdown_ms = Some(u64::MAX);
            exit(worker, 0, 0);
        },
        |worker| {
            worker.observed.shim = ShimState::Dead;
            exit(worker, 0, 0);
        },
        |worker| {
            exit(worker, 0, 137);
            let kind = Some(EventKind::SandboxEnded(SandboxEnded { sandbox: 1, message: String::new() }));
            worker.handle_shim_event(ShimEvent { sequence: 0, kind });
        },
    ];

    for (index, interrupt) in interruptions.into_iter().enumerate() {
        let mut fixture = with_policy(NEVER, None);
        fixture.worker.record_run_start("app", 0, 1, 1);
        interrupt(&mut fixture.worker);

        assert!(!has_exited(&reported_pod(&mut fixture.worker)), "interruption {index}");
    }
}

#[tokio::test]
async fn after_a_reboot_only_a_container_that_had_exited_stays_so() {
    for (policy, exit_code, stays) in [(NEVER, None, false), (NEVER, Some(0), true), (TWICE, Some(1), false)] {
        let mut before = with_policy(policy, None);
        before.worker.record_run_start("app", 0, 1, 1);
        if let Some(exit_code) = exit_code {
            exit(&mut before.worker, 0, exit_code);
        }

        let mut after = with_policy(policy, reported_pod(&mut before.worker).status);
        std::fs::remove_dir_all(after.host.paths.pod(&after.worker.uid).run).unwrap();
        after.worker.load_state().await;

        assert_eq!(has_exited(&reported_pod(&mut after.worker)), stays, "{policy} {exit_code:?}");
    }
}
