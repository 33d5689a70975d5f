//! Describes a pod for the node's retained logs, which stay readable after the pod is deleted. The description
//! (`RetainedPod` in the API) says how each container last exited and whether the pod failed. A *run* is one execution
//! of a container.

use minipod_diagnosis::RunOutcome;
use minipod_proto::container_reasons::WaitingReason;
use minipod_proto::disruption::DISRUPTION_TARGET;
use minipod_proto::injected_sidecars::Role;
use minipod_proto::v1::{Container, Pod, RetainedContainer, RetainedPod, RetainedRun, Time};
use minipod_proto::{Resource, node_loss, retained_logs};

use super::host::PodHost;
use super::plan::model::{Ended, RESTARTED};
use super::pods::Pods;
use super::record::Record;
use crate::clock::wall_ms;
use crate::manifest::Uid;

/// The termination reason for a run that the agent stopped.
const STOPPED: &str = "Stopped";
/// The termination reason for a run that the agent killed because a probe or postStart hook failed.
const UNHEALTHY: &str = "Unhealthy";
/// A pod has failed if it was not ready for this long before its deletion. The initial delays of probes do not count.
const UNREADY_SECONDS: i64 = 10;
/// A failure before the last restart marks a pod as failed for this long.
const RECENT_MS: u64 = 24 * 3_600_000;

/// Saves the pod's description next to its logs, because a reboot deletes the agent's other state for the pod. Blocks.
pub fn save_checkpoint(host: &PodHost, uid: &Uid, pod: &Pod, record: &Record) {
    host.retained_logs.save_checkpoint(&host.paths.logs_of(pod, uid), describe(pod, record, wall_ms()));
}

/// Retains the tails of a pod's logs. Call this before they are removed. Blocks.
pub fn retain_logs(host: &PodHost, uid: &Uid, pod: &Pod, record: &Record) {
    let now_ms = wall_ms();
    host.retained_logs.keep(&host.paths.logs_of(pod, uid), Some(describe(pod, record, now_ms)), now_ms.cast_signed());
}

/// Writes the checkpoints that could not be written when their pods started, as with retention turned off. Blocks.
pub fn add_missing_checkpoints(host: &PodHost, pods: &Pods) {
    for uid in pods.uids() {
        if let Some(pod) = pods.get(&uid).filter(|pod| !pod.is_terminating())
            && host.retained_logs.needs_checkpoint(&host.paths.logs_of(&pod, &uid), &uid.0)
        {
            save_checkpoint(host, &uid, &pod, &Record::load(&host.paths.pod(&uid).run));
        }
    }
}

/// Injected sidecars (`helpers`) appear in `pod` under their versioned container names (`run_name`).
fn describe(pod: &Pod, record: &Record, now_ms: u64) -> RetainedPod {
    let spec = pod.spec();
    let has_succeeded = record.terminal.as_ref().is_some_and(|terminal| terminal.succeeded);
    let own = spec.all_containers().map(|container| (&container.name, true));
    let mut containers: Vec<RetainedContainer> = Vec::new();
    for (run_name, can_fail) in own.chain(spec.ephemeral_containers.iter().map(|debug| (&debug.name, false))) {
        let injected = spec.helper_run_as(run_name);
        let injected = injected.map(|version| spec.helper_from(&version.source, Role::Current).unwrap_or(version));
        let (name, run_name) =
            injected.map_or((run_name.as_str(), run_name), |injected| (injected.name(), &injected.run_name));
        if containers.iter().any(|container| container.name == name) {
            continue;
        }

        let (mut last, previous) = runs_of(record, run_name, now_ms);
        let earlier_version = injected.map(|injected| &injected.previous_run_name).filter(|name| !name.is_empty());
        let mut previous = previous.or_else(|| Some(runs_of(record, earlier_version?, now_ms).0));

        // Sidecar exit codes are irrelevant if the pod has completed its work. But a hung container that exits with 0
        // on SIGTERM also gives its pod the phase Succeeded.
        last.has_failed &= can_fail && (!has_succeeded || last.reason == UNHEALTHY);
        previous.iter_mut().for_each(|run| run.has_failed &= can_fail);
        containers.push(RetainedContainer { name: name.to_owned(), last: Some(last), previous });
    }

    // A deleted pod is also Failed if a container exits non-zero on SIGTERM, but then the reason is empty.
    let failure = record.terminal.as_ref().filter(|terminal| !terminal.succeeded && !terminal.reason.is_empty());
    let failure = failure.map(|terminal| (terminal.reason.as_str(), terminal.message.as_str()));
    let failure = failure.or_else(|| failure_without_crash(pod, record));
    let (reason, message) = failure.unwrap_or_default();
    let controller = pod.meta().controller();
    RetainedPod {
        namespace: pod.namespace().to_owned(),
        name: pod.name().to_owned(),
        uid: pod.uid().to_owned(),
        workloads: controller.map(|owner| retained_logs::workload(&owner.kind, &owner.name)).into_iter().collect(),
        started_at: time(record.start_wall_ms),
        has_failed: failure.is_some(),
        reason: reason.to_owned(),
        message: message.to_owned(),
        containers,
        default_container: pod.default_container().to_owned(),
        ..RetainedPod::default()
    }
}

/// The reason and message for a pod that did not complete its work, although no exit code shows a failure.
fn failure_without_crash(pod: &Pod, record: &Record) -> Option<(&'static str, &'static str)> {
    let spec = pod.spec();
    let end_of = |container: &Container| record.containers.get(&container.name)?.run.as_ref()?.ended();
    let loops = |app: &Container| {
        let policy = if app.restart_policy.is_empty() { &spec.restart_policy } else { &app.restart_policy };
        !matches!(policy.as_str(), "Never" | "OnFailure")
            && end_of(app).is_some_and(|ended| {
                ended.outcome() == RunOutcome::Finished && !ended.is_stopped && !ended.is_unhealthy
            })
            && record.containers.get(&app.name).is_some_and(|app| app.backoff_ms > 0)
    };
    if spec.containers.iter().any(loops) {
        return Some((WaitingReason::CrashLoopBackOff.as_str(), "A container has exited again and again."));
    }

    // The agent also stops the sidecars of a pod that has done its work.
    let workers = spec.init_containers.iter().filter(|init| !init.is_sidecar()).chain(&spec.containers);
    let stopped = workers.filter_map(end_of).filter(|ended| ended.is_stopped);
    let started_ms = stopped.map(|ended| ended.started_wall_ms).min()?;
    if pod.meta().controller().is_some_and(|owner| owner.kind == "Job") {
        // After a drain or a preemption, the Job does the work in another pod.
        let is_moved = pod.condition_true(DISRUPTION_TARGET);
        return (!is_moved).then_some(("Unfinished", "The pod was deleted before it had done the work of its Job."));
    }

    let has_failed = unready_seconds(pod, time(started_ms)?)? >= UNREADY_SECONDS;
    has_failed.then_some(("NotReady", "The pod was not ready when it was deleted."))
}

/// How long the containers were unready before the pod's deletion, excluding the time allowed for startup.
fn unready_seconds(pod: &Pod, started_at: Time) -> Option<i64> {
    let meta = pod.meta();
    let deleted = meta.deletion_timestamp?.seconds.saturating_sub(meta.deletion_grace_period_seconds?);
    let unready = pod.condition("ContainersReady").filter(|condition| condition.status == "False")?;
    let delay = |container: &Container| {
        let probes = container.startup_probe.iter().chain(&container.readiness_probe);
        probes.map(|probe| i64::from(probe.initial_delay_seconds)).max()
    };
    let due = started_at.plus_seconds(pod.spec().all_containers().filter_map(delay).max().unwrap_or(0));
    Some(deleted.saturating_sub(unready.last_transition_time?.seconds.max(due.seconds)))
}

/// The last run of a container, and the one before it. Without any run, the first has only `run_name` set.
fn runs_of(record: &Record, run_name: &str, now_ms: u64) -> (RetainedRun, Option<RetainedRun>) {
    let unknown = RetainedRun { run_name: run_name.to_owned(), ..RetainedRun::default() };
    let container = record.containers.get(run_name);
    let Some(run) = container.and_then(|container| container.run.as_ref()) else { return (unknown, None) };
    let running = RetainedRun { attempt: run.attempt, started_at: time(run.started_wall_ms), ..unknown };
    let previous = container.and_then(|container| container.previous.as_ref()).zip(run.attempt.checked_sub(1));
    let previous = previous.map(|(ended, attempt)| {
        let run = ended_run(run_name, attempt, ended);
        RetainedRun { has_failed: run.has_failed && now_ms.saturating_sub(ended.finished_wall_ms) < RECENT_MS, ..run }
    });
    (run.ended().map_or(running, |ended| ended_run(run_name, run.attempt, ended)), previous)
}

fn ended_run(run_name: &str, attempt: u32, ended: &Ended) -> RetainedRun {
    // After a reboot the exits come from the pod's status, which has only the reason.
    let is_stopped = ended.is_stopped || ended.reason == node_loss::SHUTDOWN || ended.reason == RESTARTED;
    let has_plain_reason = ended.typed_reason().is_plain_exit();
    let reason = match ended.reason.as_str() {
        _ if has_plain_reason && ended.is_unhealthy => UNHEALTHY,
        _ if has_plain_reason && is_stopped => STOPPED,
        reason => reason,
    };
    RetainedRun {
        run_name: run_name.to_owned(),
        attempt,
        started_at: time(ended.started_wall_ms),
        finished_at: time(ended.finished_wall_ms),
        exit_code: Some(ended.exit_code),
        reason: reason.to_owned(),
        has_failed: ended.is_unhealthy || (ended.exit_code != 0 && !is_stopped),
        ..RetainedRun::default()
    }
}

fn time(wall_ms: u64) -> Option<Time> {
    (wall_ms > 0).then(|| Time::from_unix_ms(wall_ms.cast_signed()))
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::{OwnerReference, PodCondition, PodSidecar, Probe};

    use super::*;
    use crate::pod::plan::model::{Run, RunState, Terminal};
    use crate::pod::record::ContainerRecord;

    const NOW_MS: u64 = 10 * RECENT_MS;

    fn container(name: &str) -> Container {
        Container { name: name.into(), ..Container::default() }
    }

    fn ended(exit_code: i32, is_stopped: bool, finished_wall_ms: u64) -> Ended {
        Ended { exit_code, reason: "Error".into(), is_stopped, finished_wall_ms, ..Ended::default() }
    }

    #[test]
    fn a_pod_is_marked_as_failed_only_for_its_own_failures() {
        let mut pod = Pod::default();
        pod.spec_mut().containers.push(container("app"));
        let stopped = || ended(143, true, NOW_MS);
        let crashed = |at_ms| ended(1, false, at_ms);
        let hung = || Ended { is_unhealthy: true, ..ended(0, false, NOW_MS) };

        for (last, previous, (succeeded, reason), expected) in [
            (stopped(), None, (false, ""), (false, "exit code 143 (Stopped)")),
            (crashed(1), None, (false, ""), (true, "exit code 1")),
            (crashed(1), None, (true, ""), (false, "exit code 1")),
            (hung(), None, (true, ""), (true, "exit code 0 (Unhealthy)")),
            (stopped(), Some(hung()), (false, ""), (true, "exit code 0 (Unhealthy) before the last restart")),
            (stopped(), Some(crashed(NOW_MS - 1)), (false, ""), (true, "exit code 1 before the last restart")),
            (stopped(), Some(crashed(1)), (false, ""), (false, "exit code 143 (Stopped)")),
            (stopped(), None, (false, "Evicted"), (true, "Evicted, exit code 143 (Stopped)")),
        ] {
            let run = Some(Run { attempt: 1, sandbox: 1, started_wall_ms: 1, state: RunState::Ended(last) });
            let app = Box::new(ContainerRecord { run, previous, ..ContainerRecord::default() });
            let terminal = Terminal {
                succeeded,
                reason: reason.into(),
                message: String::new(),
                since_ms: 0,
                grace_ms: None,
                is_rejection: false,
            };
            let record =
                Record { terminal: Some(terminal), containers: [("app".into(), app)].into(), ..Record::default() };
            let deleted = describe(&pod, &record, NOW_MS);
            let mut runs = deleted.containers[0].last.iter().chain(&deleted.containers[0].previous);
            assert_eq!((deleted.has_failed || runs.any(|run| run.has_failed), deleted.ending().as_str()), expected);
        }
    }

    /// The pod starts at second 100. Its deletion at second 200 stops it.
    #[test]
    fn a_pod_that_did_not_complete_counts_as_failed_without_a_crash() {
        for (case, unready_since, expected) in [
            ("", 200, ""),
            ("", 191, ""),
            ("", 190, "NotReady"),
            ("", 90, "NotReady"),
            ("drained", 200, ""),
            ("drained", 90, "NotReady"),
            ("long-pull", 90, ""),
            ("long-delay", 90, ""),
            ("job", 200, "Unfinished"),
            ("job drained", 90, ""),
            ("job exited never", 150, ""),
            ("exited never backs-off short-run", 150, ""),
            ("exited short-run", 199, ""),
            ("exited backs-off short-run", 199, "CrashLoopBackOff"),
            ("exited backs-off", 199, ""),
        ] {
            let has = |fact| case.contains(fact);
            let mut pod = Pod::default();
            let delay = Probe { initial_delay_seconds: 95, ..Probe::default() };
            let readiness_probe = has("long-delay").then(|| delay.into());
            pod.spec_mut().containers.push(Container { readiness_probe, ..container("app") });
            pod.spec_mut().init_containers.push(Container { restart_policy: "Always".into(), ..container("side") });
            pod.spec_mut().restart_policy = if has("never") { "Never" } else { "Always" }.into();

            let kind = if has("job") { "Job" } else { "ReplicaSet" }.into();
            let meta = pod.meta_mut();
            meta.owner_references.push(OwnerReference { kind, controller: true.into(), ..OwnerReference::default() });
            (meta.deletion_timestamp, meta.deletion_grace_period_seconds) = (Some(Time::from_unix(230, 0)), Some(30));
            let condition = |kind: &str, is_true| PodCondition {
                r#type: kind.into(),
                status: if is_true { "True" } else { "False" }.into(),
                last_transition_time: Some(Time::from_unix(unready_since, 0)),
                ..PodCondition::default()
            };
            pod.status.get_or_insert_default().conditions =
                vec![condition("ContainersReady", false), condition(DISRUPTION_TARGET, has("drained"))];

            let started_wall_ms = if has("long-pull") || has("short-run") { 195_000 } else { 100_000 };
            let record = |is_stopped| {
                let ended = Ended { reason: "Completed".into(), started_wall_ms, ..ended(0, is_stopped, 230_000) };
                let run = Some(Run { attempt: 0, sandbox: 1, started_wall_ms, state: RunState::Ended(ended) });
                Box::new(ContainerRecord { run, backoff_ms: has("backs-off").into(), ..ContainerRecord::default() })
            };
            let containers = [("app".into(), record(!has("exited"))), ("side".into(), record(true))].into();
            let deleted = describe(&pod, &Record { containers, ..Record::default() }, NOW_MS);
            let found = (deleted.has_failed, deleted.reason.as_str());
            assert_eq!(found, (!expected.is_empty(), expected), "{case}, not ready since {unready_since}");
        }
    }

    #[test]
    fn the_versions_of_an_injected_sidecar_are_one_container_with_its_public_name() {
        let version = |run_name: &str, role: &str, previous_run_name: &str| PodSidecar {
            source: "Sidecar/logs".into(),
            run_name: run_name.into(),
            role: role.into(),
            previous_run_name: previous_run_name.into(),
            container: Some(container("log")),
            ..PodSidecar::default()
        };

        let mut pod = Pod::default();
        pod.spec_mut().helpers = vec![version("log-1", "Predecessor", ""), version("log-2", "Current", "log-1")];
        pod.spec_mut().init_containers = vec![container("log-1"), container("log-2")];
        let containers = describe(&pod, &Record::default(), NOW_MS).containers;
        let [injected] = &containers[..] else { panic!("{containers:?}") };
        let run_names = [false, true].map(|previous| injected.run(previous).map(|run| run.run_name.as_str()));
        assert_eq!((injected.name.as_str(), run_names), ("log", [Some("log-2"), Some("log-1")]));
    }
}
