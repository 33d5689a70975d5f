//! Tests how a worker, the node agent's task for one pod, reacts to events. It plans steps, such as starting a
//! container, but none is actually performed. The supervisor (shim) is the process that would run the containers, a run
//! is one execution of a container, and a `helper` is an injected sidecar.

use minipod_podshim::protocol::{EventKind, SandboxEnded};
use minipod_proto::annotation_record::AnnotationRecord as _;
use minipod_proto::v1::agent_message::Message;
use minipod_proto::v1::{
    Container, ContainerState, ContainerStateTerminated, ContainerStatus, ObjectMeta, PodSidecar, PodSpec, PodStatus,
    PodStatusAck, ResourceRequirements, Time,
};

use super::*;
use crate::pod::host::tests::host_in;
use crate::pod::plan::model::{Ended, PendingKill, Planned, Run, RunState, SandboxState, Shim as ShimState, Terminal};
use crate::pod::probe::{Failure, Kind, Outcome, Probes};
use crate::pod::shim::ShimError;

pub(super) const NAMESPACE: &str = "default";

/// A pod with the container `app`, and its worker.
pub(super) struct Fixture {
    pub(super) host: Arc<PodHost>,
    pub(super) worker: Worker,
    desired: watch::Sender<Desired>,
    _dir: tempfile::TempDir,
}

impl Fixture {
    pub(super) fn new(change: impl FnOnce(&mut Pod)) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let host = host_in(dir.path());
        let uid = Uid("u".to_owned());
        std::fs::create_dir_all(host.paths.pod(&uid).run).expect("the pod's directory");
        let name = "p".to_owned();
        let namespace = NAMESPACE.to_owned();
        let metadata = ObjectMeta { name, namespace, uid: uid.0.clone(), ..ObjectMeta::default() };
        let containers = vec![Container { name: "app".to_owned(), ..Container::default() }];
        let spec = PodSpec { containers, ..PodSpec::default() };
        let mut pod = Pod { metadata: Some(metadata), spec: Some(spec), ..Pod::default() };
        change(&mut pod);

        let first = Desired::from_server(Arc::new(pod));
        let (desired, wanted) = watch::channel(first);
        let worker = Worker::new(host.clone(), uid, wanted);
        Self { host, worker, desired, _dir: dir }
    }

    /// A pod whose supervisor has just started.
    fn with_supervisor() -> Self {
        let mut fixture = Self::new(|_| {});
        let observed = &mut fixture.worker.observed;
        (observed.dir, observed.volumes, observed.shim) = (true, true, ShimState::Up);
        fixture
    }

    async fn make_sandbox(&mut self, attempt: u32) {
        self.worker.handle_outcome(Step::CreateSandbox { attempt }, Ok(StepOutput::Nothing)).await;
    }

    fn end_sandbox(&mut self, sandbox: u32) {
        let message = "set sysctl net.x: Invalid argument".to_owned();
        let kind = Some(EventKind::SandboxEnded(SandboxEnded { sandbox, message }));
        self.worker.handle_shim_event(ShimEvent { sequence: 0, kind });
    }

    /// Changes the pod in the API server and sends it to the worker.
    pub(super) fn update_pod(&mut self, change: impl FnOnce(&mut Pod)) {
        self.desired.send_modify(|desired| change(Arc::make_mut(&mut desired.pod)));
        self.worker.apply_desired();
    }

    /// The steps that are planned at `now_ms`.
    fn steps(&self, now_ms: u64) -> Vec<Step> {
        plan(&self.worker.spec, &self.worker.observed, now_ms).steps.into_iter().map(|planned| planned.step).collect()
    }

    /// Returns the status that the worker reports now, if any. Acknowledges it like the API server.
    fn report(&mut self) -> Option<PodStatus> {
        let plan = self.worker.plan(boot_ms());
        self.worker.report(&plan);
        match self.host.outbox.next()? {
            Message::PodStatus(report) => {
                let ack = PodStatusAck { uid: report.uid, sequence: report.sequence, error: String::new() };
                self.host.outbox.acknowledge(&ack);
                report.status
            }
            other => panic!("{other:?}"),
        }
    }

    /// Waits for events. Returns their reasons.
    async fn events(&self) -> Vec<String> {
        let mut reasons = Vec::new();
        while reasons.is_empty() {
            self.host.outbox.changed().await;
            while let Some(message) = self.host.outbox.next() {
                if let Message::Event(event) = message {
                    reasons.push(event.reason);
                }
            }
        }

        reasons
    }
}

#[tokio::test]
async fn recreating_sandboxes_in_which_nothing_runs_backs_off() {
    let mut fixture = Fixture::with_supervisor();
    for (attempt, wait_ms) in (1..).zip([250, 500, 1_000, 2_000]) {
        let began_ms = boot_ms();
        fixture.make_sandbox(attempt).await;
        fixture.end_sandbox(attempt);
        let next = Step::CreateSandbox { attempt: attempt + 1 };
        assert!(!fixture.steps(began_ms + wait_ms - 1).contains(&next), "{next:?} is too early");
        assert!(fixture.steps(boot_ms() + wait_ms).contains(&next), "{next:?} is too late");
    }

    // If a container ran in the sandbox, the next sandbox is created at once.
    fixture.make_sandbox(5).await;
    fixture.worker.record_run_start("app", 0, 5, 1);
    fixture.worker.record_run_end("app", (0, 5), Ended { exit_code: 137, ..Ended::default() });
    fixture.end_sandbox(5);
    assert!(fixture.steps(boot_ms()).contains(&Step::CreateSandbox { attempt: 6 }));

    let failed = "FailedCreatePodSandBox";
    assert_eq!(fixture.events().await, [failed, failed, failed, "Created", "Started"]);
}

#[tokio::test]
async fn a_sandbox_exit_counts_even_if_it_arrives_before_the_creation_result() {
    for ends_first in [false, true] {
        let mut fixture = Fixture::with_supervisor();
        if ends_first {
            fixture.end_sandbox(1);
            fixture.make_sandbox(1).await;
        } else {
            fixture.make_sandbox(1).await;
            fixture.end_sandbox(1);
        }

        let observed = &fixture.worker.observed;
        assert_eq!(
            (observed.sandbox, observed.sandbox_attempt),
            (SandboxState::Ended, 1),
            "its end comes first: {ends_first}"
        );
    }
}

#[tokio::test]
async fn a_failed_kill_is_retried_with_backoff() {
    let mut fixture = Fixture::with_supervisor();
    fixture.make_sandbox(1).await;
    fixture.worker.record_run_start("app", 0, 1, 1);
    fixture.update_pod(|pod| pod.metadata.get_or_insert_default().deletion_timestamp = Some(Time::default()));
    let plans_kill = |fixture: &Fixture, now_ms| {
        let steps = fixture.steps(now_ms);
        steps.iter().any(|step| matches!(step, Step::KillContainer { .. }))
    };
    assert!(plans_kill(&fixture, boot_ms()));

    for (grace_ms, wait_ms) in [(30_000, 250), (29_700, 500), (29_100, 1_000)] {
        let began_ms = boot_ms();
        let kill = Step::KillContainer { name: "app".to_owned(), grace_ms };
        fixture.worker.handle_outcome(kill, Err(StepError::NoShim)).await;
        assert!(!plans_kill(&fixture, began_ms + wait_ms - 1), "{wait_ms} ms are to pass");
        assert!(plans_kill(&fixture, boot_ms() + wait_ms), "{wait_ms} ms are enough");
    }

    assert_eq!(fixture.events().await, ["Created", "Started", "FailedKillPod", "FailedKillPod"]);
}

#[tokio::test]
async fn a_container_killed_by_a_probe_restarts_even_after_a_clean_exit() {
    for (policy, by_probe, is_over) in
        [("OnFailure", true, false), ("OnFailure", false, true), ("Always", true, false), ("Never", true, true)]
    {
        let mut fixture = Fixture::new(|pod| pod.spec_mut().restart_policy = policy.to_owned());
        let worker = &mut fixture.worker;
        worker.record_run_start("app", 0, 1, 1);
        let app = worker.observed.containers.get_mut("app").expect("it has started");
        app.pending_kill = by_probe.then(|| PendingKill { why: String::new(), deadline_ms: 0 });
        worker.record_run_end("app", (0, 1), Ended::default());
        assert_eq!(worker.plan(boot_ms()).terminal.is_some(), is_over, "{policy}, ended by a probe: {by_probe}");
    }
}

#[tokio::test]
async fn only_a_kill_for_a_probe_or_a_hook_marks_a_run_as_unhealthy() {
    let replaced = crate::pod::plan::model::REPLACED;
    for (why, started_from, expected) in
        [(Some("probe"), "", true), (None, "", false), (Some(replaced), "", false), (Some("image"), "old:1", false)]
    {
        let mut fixture = Fixture::with_supervisor();
        fixture.worker.record_run_start("app", 0, 1, 1);
        let app = fixture.worker.observed.containers.get_mut("app").expect("the container");
        app.pending_kill = why.map(|why| PendingKill { why: why.into(), deadline_ms: 0 });
        app.started_from = started_from.into();
        fixture.worker.record_run_end("app", (0, 1), Ended::default());
        let ended = fixture.worker.observed.container("app").run.as_ref().and_then(Run::ended);
        assert_eq!(ended.map(|ended| ended.is_unhealthy), Some(expected), "{why:?}");
    }
}

#[tokio::test]
async fn a_pod_marked_as_failed_externally_is_terminated() {
    let mut fixture = Fixture::with_supervisor();
    fixture.make_sandbox(1).await;
    fixture.worker.record_run_start("app", 0, 1, 1);
    fixture.update_pod(|pod| {
        let status = pod.status_mut();
        (status.phase, status.reason) = ("Failed".to_owned(), "Unwanted".to_owned());
    });

    let terminal = fixture.worker.observed.terminal.clone().expect("it is over");
    assert_eq!((terminal.succeeded, terminal.reason.as_str()), (false, "Unwanted"));
    let kill = Step::KillContainer { name: "app".to_owned(), grace_ms: fixture.worker.spec.grace_ms };
    assert_eq!(fixture.steps(terminal.since_ms), [kill]);
}

#[tokio::test]
async fn an_overwritten_status_is_corrected() {
    let mut fixture = Fixture::new(|_| {});
    fixture.worker.reports.arrived_at = None;
    fixture.update_pod(|_| {});
    let first = fixture.report().expect("a report");
    fixture.update_pod(|pod| pod.status = Some(first.clone()));
    assert_eq!(fixture.report(), None, "it is as it was told");

    let overwrite = |pod: &mut Pod| {
        pod.status_mut().set_condition("Ready", "True", "Wished", "", Time::default());
    };

    // In the future, so that the test also passes on a slow machine.
    fixture.worker.reports.last_at_ms = boot_ms() + 60_000;
    fixture.update_pod(overwrite);
    assert_eq!(fixture.report(), None, "that may be from before the report");

    fixture.worker.reports.last_at_ms = 0;
    fixture.update_pod(overwrite);
    let again = fixture.report().expect("another report");
    let ready = |status: &PodStatus| status.conditions.iter().find(|one| one.r#type == "Ready").cloned();
    assert_eq!(ready(&again).map(|ready| ready.status), Some("False".to_owned()));
    assert_eq!(fixture.report(), None, "once is enough");
}

#[tokio::test]
async fn no_status_is_sent_or_queued_for_a_deleted_pod() {
    let mut fixture = Fixture::new(|_| {});
    fixture.worker.reports.minor_at_ms = Some(0);
    fixture.desired.send_modify(|desired| desired.is_deleted = true);
    fixture.worker.apply_desired();
    assert_eq!(fixture.report(), None);
    assert_eq!(fixture.worker.reports.minor_at_ms, None, "it would wake the worker again and again");
}

#[tokio::test]
async fn events_for_repeated_probe_results_are_throttled() {
    let mut fixture = Fixture::new(|pod| pod.spec_mut().containers[0].readiness_probe = Some(Box::default()));
    let container = fixture.worker.pod.spec().containers[0].clone();
    let probes = Probes::of(&container, 0, 0, true).expect("a probe");
    fixture.worker.probes.containers.insert("app".to_owned(), probes);
    for outcome in [Outcome::Success("it redirects".to_owned()), Outcome::Failure(Failure::other(String::new()))] {
        for _ in 0..8 {
            let name = "app".to_owned();
            let kind = Kind::Readiness;
            let outcome = outcome.clone();
            fixture.worker.handle_probe_result(&ProbeResult {
                name,
                attempt: 0,
                kind,
                outcome,
                took: Default::default(),
            });
        }
    }

    // For each kind of result: the first three, the fourth and the eighth.
    assert_eq!(fixture.events().await, [["ProbeWarning"; 5], ["Unhealthy"; 5]].concat());
}

#[tokio::test]
async fn a_wall_clock_change_moves_no_deadline() {
    let seconds = |seconds: i64| move |pod: &mut Pod| pod.spec_mut().active_deadline_seconds = Some(seconds);
    let mut fixture = Fixture::new(seconds(7_200));
    fixture.worker.record.start_wall_ms = wall_ms();
    fixture.update_pod(|_| {});
    let deadline_ms = fixture.worker.spec.deadline_ms;
    assert!(deadline_ms.is_some_and(|at_ms| at_ms > boot_ms()));

    // As if the clock had been set an hour ahead: the pod then seems to have started an hour earlier.
    fixture.worker.record.start_wall_ms -= 3_600_000;
    fixture.update_pod(|_| {});
    assert_eq!(fixture.worker.spec.deadline_ms, deadline_ms);

    fixture.update_pod(seconds(3_600));
    assert!(fixture.worker.spec.deadline_ms < deadline_ms, "another deadline is reckoned anew");
    fixture.worker.record.start_wall_ms += 86_400_000;
    fixture.update_pod(seconds(60));
    assert!(fixture.worker.spec.deadline_ms <= Some(boot_ms() + 60_000), "a start in the future delays nothing");
}

#[tokio::test]
async fn the_settings_of_a_run_are_saved_before_it_starts() {
    let mut fixture = Fixture::new(|pod| pod.spec_mut().containers[0].image = "a:1".to_owned());
    fixture.worker.observed.dir = true;
    let steps = vec![Planned { step: Step::StartContainer { name: "app".to_owned(), attempt: 0 }, why: "" }];
    fixture.worker.begin_steps(&Plan { steps, ..Plan::default() }, boot_ms());
    let saved = Record::load(&fixture.host.paths.pod(&fixture.worker.uid).run);
    assert_eq!(saved.containers["app"].started_from, "a:1");
}

fn set_pod_limit(pod: &mut Pod, memory: &str) {
    let limits = [("memory".to_owned(), memory.to_owned())].into();
    pod.spec_mut().resources = Some(Box::new(ResourceRequirements { limits, ..ResourceRequirements::default() }));
}

/// A pod with a memory limit of 64 MiB, whose running container has no limit of its own.
fn running_with_pod_limit() -> Fixture {
    let mut fixture = Fixture::new(|pod| set_pod_limit(pod, "64Mi"));
    let Worker { spec, observed, .. } = &mut fixture.worker;
    (observed.dir, observed.volumes, observed.shim, observed.sandbox) = (true, true, ShimState::Up, SandboxState::Up);
    (observed.sandbox_attempt, observed.network_attempt, observed.etc_attempt) = (1, 1, 1);
    observed.pod_applied = Some(spec.resources);
    let app = observed.containers.entry("app".to_owned()).or_default();
    app.run = Some(Run { attempt: 0, sandbox: 1, started_wall_ms: 1, state: RunState::Running });
    app.applied = Some(spec.containers[0].resources);
    fixture
}

#[tokio::test]
async fn a_resize_starts_once_despite_retries() {
    let mut fixture = running_with_pod_limit();
    let resize = Step::Resize { runs: vec![("app".to_owned(), 0)] };
    let limit_in_force = |worker: &mut Worker| {
        let plan = worker.plan(boot_ms());
        let inputs = crate::pod::status::PodStatusInputs::default();
        let status = crate::pod::status::pod_status(&worker.pod, &plan.view, &inputs, &PodStatus::default(), 1);
        assert_eq!(status.container_statuses[0].resources, Some(ResourceRequirements::default()));
        status.resources.expect("the pod's resources").limits["memory"].clone()
    };
    fixture.update_pod(|pod| set_pod_limit(pod, "1Mi"));
    for _ in 0..2 {
        fixture.worker.update_resize_state();
        fixture.worker.handle_outcome(resize.clone(), Err(StepError::NoShim)).await;
    }
    assert_eq!(fixture.events().await, ["ResizeStarted", "ResizeError", "ResizeError"]);
    assert_eq!(limit_in_force(&mut fixture.worker), "64Mi");
    assert!(fixture.worker.observed.blocked.contains_key(&resize));

    fixture.update_pod(|pod| set_pod_limit(pod, "32Mi"));
    assert_eq!(fixture.worker.observed.resize_error, "", "another wish is another change");
    assert_eq!(fixture.steps(0), std::slice::from_ref(&resize), "it does not wait for the delay of the failure");
    let runs = vec![("app".to_owned(), 0, fixture.worker.spec.containers[0].resources)];
    let done = StepOutput::Resized { pod: fixture.worker.spec.resources, runs };
    fixture.worker.handle_outcome(resize, Ok(done)).await;
    fixture.worker.update_resize_state();
    assert_eq!(fixture.events().await, ["ResizeCompleted"]);
    assert_eq!(limit_in_force(&mut fixture.worker), "32Mi");
}

#[tokio::test]
async fn a_resize_that_waits_gives_one_event_for_each_reason() {
    let mut fixture = running_with_pod_limit();
    for reason in ["Deferred", "Deferred", "Infeasible"] {
        fixture.update_pod(|pod| {
            set_pod_limit(pod, "1Gi");
            pod.set_condition(minipod_proto::resize::PENDING, "True", reason, "no room", Time::default());
        });
    }
    assert_eq!(fixture.events().await, ["ResizeDeferred", "ResizeInfeasible"]);
}

#[tokio::test]
async fn a_pod_level_resize_is_not_mistaken_for_a_sidecar_change() {
    let mut fixture = running_with_pod_limit();
    fixture.worker.observed.containers.entry("helper".to_owned()).or_default().injected = Some(Box::default());
    fixture.update_pod(|pod| {
        pod.spec_mut().resources.get_or_insert_default().requests.insert("cpu".to_owned(), "1".to_owned());
    });
    fixture.worker.update_resize_state();
    assert!(fixture.worker.observed.is_resizing);
}

#[tokio::test]
async fn each_container_exit_and_each_user_namespace_start_is_counted_once() {
    for (host_users, starts) in [(None, 0), (Some(false), 1)] {
        let mut fixture = Fixture::new(|pod| pod.spec_mut().host_users = host_users);
        fixture.worker.count_start();
        for _ in 0..2 {
            let start = Step::StartContainer { name: "app".to_owned(), attempt: 0 };
            fixture.worker.handle_outcome(start, Err(StepError::NoShim)).await;
        }
        for _ in 0..2 {
            let ended = Ended { exit_code: 139, reason: "Error".to_owned(), ..Ended::default() };
            fixture.worker.record_run_end("app", (0, 1), ended);
        }

        let counts = fixture.host.metrics.counts();
        assert_eq!((counts.starts_with_users, counts.failed_starts_with_users), (starts, starts));
        assert_eq!(counts.container_exits, BTreeMap::from([(("container", 139, "Error".to_owned()), 1)]));
    }
}

#[tokio::test]
async fn a_pod_uses_its_images_until_only_its_logs_are_left() {
    let mut fixture = Fixture::with_supervisor();
    let worker = &mut fixture.worker;
    worker.observed.data = true;
    let image = "sha256:1".to_owned();
    worker.record.containers.entry("app".to_owned()).or_default().image_id.clone_from(&image);

    let (reason, message) = Default::default();
    worker.observed.terminal =
        Some(Terminal { succeeded: true, reason, message, since_ms: 0, grace_ms: None, is_rejection: false });
    assert_eq!(worker.images_in_use(), BTreeSet::from([image]));

    worker.handle_outcome(Step::RemovePodData, Ok(StepOutput::Nothing)).await;
    assert_eq!(worker.images_in_use(), BTreeSet::new());
}

#[tokio::test]
async fn restart_counts_from_the_api_server_are_saved_with_the_first_step() {
    let mut fixture = Fixture::new(|pod| {
        let state = ContainerState { terminated: Some(ContainerStateTerminated::default()), ..Default::default() };
        let name = "app".to_owned();
        let state = Some(state);
        let status = ContainerStatus { name, restart_count: 4, state, ..ContainerStatus::default() };
        pod.status_mut().container_statuses.push(status);
    });
    std::fs::remove_dir(fixture.host.paths.pod(&fixture.worker.uid).run).expect("a boot clears it");
    fixture.worker.load_state().await;
    let context = fixture.worker.context(&Step::EnsurePodDir);
    assert_eq!(context.record.containers["app"].run.as_ref().map(|run| run.attempt), Some(4));
}

#[tokio::test]
async fn an_unresponsive_supervisor_does_not_block_termination() {
    for (is_deleted, expected) in [(false, ShimState::Up), (true, ShimState::Dead)] {
        let mut fixture = Fixture::with_supervisor();
        fixture.make_sandbox(1).await;
        fixture.worker.record_run_start("app", 0, 1, 1);
        if is_deleted {
            fixture.update_pod(|pod| pod.metadata.get_or_insert_default().deletion_timestamp = Some(Time::default()));
        }

        // No process holds the lock of this supervisor, so it counts as dead at once.
        let lock = fixture.host.paths.pod(&fixture.worker.uid).run.join(minipod_podshim::protocol::files::LOCK);
        std::fs::write(lock, b"").expect("written");
        let kill = Step::KillContainer { name: "app".to_owned(), grace_ms: 2_000 };
        let timeout_error = ShimError::Timeout { operation: "kill the container", time_limit: Duration::ZERO };
        fixture.worker.handle_outcome(kill, Err(StepError::Shim(timeout_error))).await;
        assert_eq!(fixture.worker.observed.shim, expected, "deleted: {is_deleted}");
    }
}

#[tokio::test]
async fn the_stored_status_of_a_finished_pod_is_not_reported_again() {
    let mut fixture = Fixture::new(|_| {});
    let (reason, message) = Default::default();
    fixture.worker.observed.terminal =
        Some(Terminal { succeeded: true, reason, message, since_ms: 0, grace_ms: None, is_rejection: false });
    fixture.update_pod(|_| {});
    let done = fixture.report().expect("a report");

    // Like a new agent, which has not reported anything yet.
    fixture.worker.reports.last = None;
    fixture.update_pod(|pod| {
        let status = pod.status.insert(done);
        status.set_condition("PodScheduled", "True", "", "", Time::default());
    });
    assert_eq!(fixture.report(), None);

    fixture.update_pod(|pod| pod.status_mut().host_ip = "192.0.2.1".to_owned());
    fixture.worker.reports.last = None;
    assert!(fixture.report().is_some(), "something of it is other than it was");
}

#[tokio::test]
async fn containers_count_as_stopped_once_their_supervisor_is_gone() {
    let mut fixture = Fixture::with_supervisor();
    fixture.make_sandbox(1).await;
    fixture.worker.record_run_start("app", 0, 1, 1);
    fixture.worker.find_supervisor().await;
    let ended = fixture.worker.observed.container("app").run.as_ref().and_then(Run::ended);
    assert_eq!(ended.map(|ended| ended.exit_code), Some(137));
    assert!(fixture.steps(boot_ms()).contains(&Step::SpawnShim));
}

#[tokio::test]
async fn a_sidecar_that_never_becomes_ready_keeps_its_pod_awake_only_for_a_while() {
    let mut fixture = Fixture::new(|pod| {
        let annotation = minipod_proto::sleep::PodSleep::default().to_annotation();
        pod.metadata.get_or_insert_default().annotations.insert(minipod_proto::sleep::OF_POD.into(), annotation);
        let injected = PodSidecar { run_name: "v1".into(), deadline_seconds: 10, ..PodSidecar::default() };
        pod.spec_mut().helpers.push(injected);
        crate::manifest::sidecars::use_versioned_names(pod);
    });
    fixture.update_pod(|_| {});
    let held = [1_000, 50_999, 51_000].map(|now_ms| fixture.worker.awake_for_sidecars_until_ms(now_ms));
    assert_eq!(held, [Some(51_000), Some(51_000), None], "two deadlines and the grace period");
}
