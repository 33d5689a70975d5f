//! The columns READY, STATUS and RESTARTS of a pod, computed as in kubectl (kubernetes/kubernetes,
//! pkg/printers/internalversion, printPod). minipod adds two cases: injected sidecars (`PodSidecar`), and idle pods that
//! are paused, which show as `Sleeping` (`Depth` is the sleep mode).

use minipod_proto::container_reasons::{TerminationReason, WaitingReason};
use minipod_proto::node_loss;
use minipod_proto::sleep::Depth;
use minipod_proto::v1::{ContainerState, ContainerStateTerminated, ContainerStatus, Pod, PodSidecar, Time};

use super::age;

const CRASH_LOOP: &str = WaitingReason::CrashLoopBackOff.as_str();

/// The values of the three columns.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Summary {
    /// Number of app containers and sidecars that are ready.
    pub ready: usize,
    /// Number of all app containers and sidecars.
    pub total: usize,
    /// The state in one word, such as `Init:1/3` or `CrashLoopBackOff`.
    pub status: String,
    /// Number of restarts of the containers.
    pub restarts: i64,
    /// The last time at which a container terminated and was restarted.
    pub last_restart: Option<Time>,
}

impl Summary {
    /// The column RESTARTS: `2 (5m ago)`.
    #[must_use]
    pub fn restarts_text(&self, now: Time) -> String {
        match self.last_restart {
            Some(_) if self.restarts > 0 => format!("{} ({} ago)", self.restarts, age::since(self.last_restart, now)),
            _ => self.restarts.to_string(),
        }
    }
}

/// Computes the columns of a pod.
#[must_use]
pub fn summary(pod: &Pod) -> Summary {
    let spec = pod.spec();
    let status = pod.status();
    let sidecars = spec.init_containers.iter().filter(|container| container.is_sidecar()).count();
    let mut summary = Summary {
        ready: 0,
        total: spec.containers.len() + sidecars,
        status: if status.phase.is_empty() { "Pending" } else { &status.phase }.to_owned(),
        restarts: 0,
        last_restart: None,
    };
    if !status.reason.is_empty() {
        summary.status.clone_from(&status.reason);
    }
    if pod.condition("PodScheduled").is_some_and(|condition| condition.reason == "SchedulingGated") {
        summary.status = "SchedulingGated".to_owned();
    }

    let initializing = init_containers(pod, &mut summary);
    if !initializing || pod.condition_true("Initialized") {
        app_containers(pod, &mut summary);
    }
    if Depth::Freeze.is_reached_by(pod) {
        summary.status = "Sleeping".to_owned();
    }

    // The container states date from before the node became unreachable. Unlike kubectl, the columns do not trust them.
    if node_loss::has_stale_status(pod) && !pod.is_terminal() {
        summary.ready = 0;
        summary.status = node_loss::NODE_NOT_READY.to_owned();
    }

    // For the user, the eviction is more important than how the containers terminated.
    if status.reason == "Evicted" || has_failed_before_start(pod) {
        summary.status.clone_from(&status.reason);
    }

    if pod.is_terminating() {
        if status.reason == "NodeLost" {
            summary.status = "Unknown".to_owned();
        } else if !pod.is_terminal() {
            summary.status = "Terminating".to_owned();
        }
    }

    summary
}

/// Whether the pod has failed for a reason of its own, such as its deadline, while its containers were still waiting.
fn has_failed_before_start(pod: &Pod) -> bool {
    let status = pod.status();
    let containers = status.init_container_statuses.iter().chain(&status.container_statuses);
    let mut terminations = containers.filter_map(|container| container.state.as_ref()?.terminated.as_ref());
    let is_waiting = status.container_statuses.iter().any(|container| !waiting_reason(container).is_empty());

    pod.is_terminal() && !status.reason.is_empty() && is_waiting && terminations.all(|ended| ended.exit_code == 0)
}

/// Fills in the columns from the init containers. Returns whether one of them still delays the app containers.
fn init_containers(pod: &Pod, summary: &mut Summary) -> bool {
    let spec = pod.spec();
    let mut restarts = 0;
    let mut sidecar_restarts = 0;
    let mut word = None;
    for (index, status) in pod.status().init_container_statuses.iter().enumerate() {
        // The status of an injected sidecar that was removed from the spec stays until the node's next report.
        let Some(container) = spec.init_containers.iter().find(|container| container.name == status.name) else {
            continue;
        };

        let sidecar = container.is_sidecar();
        restarts += i64::from(status.restart_count);
        sidecar_restarts += if sidecar { i64::from(status.restart_count) } else { 0 };
        summary.last_restart = latest_end(summary.last_restart, status);
        if let Some(helper) = spec.helper(&status.name).filter(|helper| !delays_app(pod, helper)) {
            summary.ready += usize::from(status.ready);
            if helper.required && waiting_reason(status) == CRASH_LOOP {
                CRASH_LOOP.clone_into(&mut summary.status);
            }
            continue;
        }

        if word.is_some() {
            continue;
        }

        let state = status.state.clone().unwrap_or_default();
        match (state.terminated, waiting_reason(status)) {
            (Some(ended), _) if ended.exit_code == 0 => {}
            _ if sidecar && status.started == Some(true) => summary.ready += usize::from(status.ready),
            (Some(ended), _) => word = Some(format!("Init:{}", termination_reason(&ended))),
            (None, reason) if !reason.is_empty() && reason != WaitingReason::PodInitializing.as_str() => {
                word = Some(format!("Init:{reason}"))
            }
            _ => word = Some(format!("Init:{index}/{}", spec.init_containers.len())),
        }
    }

    // Until all init containers are done, their restarts count for the pod. Afterwards only the restarts of the
    // sidecars count.
    summary.restarts = if word.is_some() && !pod.condition_true("Initialized") { restarts } else { sidecar_restarts };
    let Some(word) = word else { return false };
    summary.status = word;
    true
}

/// Whether the app containers wait until this injected sidecar has started.
fn delays_app(pod: &Pod, sidecar: &PodSidecar) -> bool {
    sidecar.required && !sidecar.starts_with_app && !pod.condition_true("Initialized")
}

fn app_containers(pod: &Pod, summary: &mut Summary) {
    let mut running = false;
    let mut failure = None;

    // The first container's state has priority, so it is written last.
    for status in pod.status().container_statuses.iter().rev() {
        summary.restarts += i64::from(status.restart_count);
        summary.last_restart = latest_end(summary.last_restart, status);
        let ContainerState { running: runs, terminated, .. } = status.state.clone().unwrap_or_default();
        let reason = waiting_reason(status);
        if !reason.is_empty() {
            reason.clone_into(&mut summary.status);
        } else if let Some(ended) = terminated {
            summary.status = termination_reason(&ended);
            if ended.exit_code != 0 {
                failure = Some(summary.status.clone());
            }
        } else if status.ready && runs.is_some() {
            running = true;
            summary.ready += 1;
        }
    }

    // One container has completed. If another has failed or still runs, the pod must not show `Completed`.
    if summary.status == TerminationReason::Completed.as_str() {
        match failure {
            _ if running && pod.condition_true("Ready") => summary.status = "Running".to_owned(),
            Some(failure) => summary.status = failure,
            None if running => summary.status = "NotReady".to_owned(),
            None => {}
        }
    }
}

fn waiting_reason(status: &ContainerStatus) -> &str {
    let waiting = status.state.as_ref().and_then(|state| state.waiting.as_ref());
    waiting.map_or("", |waiting| waiting.reason.as_str())
}

fn termination_reason(ended: &ContainerStateTerminated) -> String {
    match (ended.reason.as_str(), ended.signal) {
        ("", 0) => format!("ExitCode:{}", ended.exit_code),
        ("", signal) => format!("Signal:{signal}"),
        (reason, _) => reason.to_owned(),
    }
}

/// The later of `known` and the finish time of the container's previous run.
fn latest_end(known: Option<Time>, status: &ContainerStatus) -> Option<Time> {
    let ended = status.last_state.as_ref().and_then(|state| state.terminated.as_ref()?.finished_at);
    known.into_iter().chain(ended).max_by_key(|time| (time.seconds, time.nanos))
}

#[cfg(test)]
mod tests {
    use minipod_proto::Resource;
    use minipod_proto::v1::{
        Container, ContainerStateRunning, ContainerStateWaiting, PodCondition, PodSpec, PodStatus,
    };

    use super::*;

    /// Each line has a pod and the columns that minictl shows for it. These words describe the pod:
    ///
    /// - `phase=P`, `reason=R`: fields of its status.
    /// - `deleted`: it is terminating. `gated`: it has a scheduling gate. `silent`: its node is unreachable.
    /// - `Initialized`, `Ready`: conditions that are true.
    /// - `init:STATE`, `~init:STATE`, `app:STATE`: an init container, a sidecar, an app container.
    /// - `required`, `optional`, `with-app`: the sidecar before this word is such an injected sidecar. `left`: the spec
    ///   lacks it.
    ///
    /// STATE is `wait[=reason]`, `run` (not ready), `ready` or `end=code[/reason][*signal]`. After it, `!` means that a
    /// sidecar has started, and `^N` that the container was restarted N times.
    const TABLE: &str = "
        phase=Pending                                                       | 0/0 Pending 0
        phase=Pending app:wait                                              | 0/1 Pending 0
        phase=Pending gated app:wait                                        | 0/1 SchedulingGated 0
        phase=Pending app:wait=ContainerCreating app:wait=ErrImageNeverPull | 0/2 ContainerCreating 0
        phase=Pending init:run init:wait=PodInitializing init:wait=PodInitializing app:wait=PodInitializing | 0/1 Init:0/3 0
        phase=Pending init:end=0/Completed init:run init:wait=PodInitializing app:wait=PodInitializing      | 0/1 Init:1/3 0
        phase=Pending init:end=0/Completed init:end=1/Error^1 app:wait=PodInitializing   | 0/1 Init:Error 1
        phase=Pending init:wait=CrashLoopBackOff^3 app:wait=PodInitializing              | 0/1 Init:CrashLoopBackOff 3
        phase=Pending init:end=7 app:wait=PodInitializing                                | 0/1 Init:ExitCode:7 0
        phase=Pending init:end=137*9 app:wait=PodInitializing                            | 0/1 Init:Signal:9 0
        phase=Pending init:end=0/Completed^2 app:wait=PodInitializing                    | 0/1 PodInitializing 0
        phase=Running Initialized Ready app:ready app:ready                 | 2/2 Running 0
        phase=Running Initialized app:ready app:run                         | 1/2 Running 0
        phase=Running Initialized app:ready app:wait=CrashLoopBackOff^5     | 1/2 CrashLoopBackOff 5
        phase=Running Initialized app:end=1/Error^1 app:ready               | 1/2 Error 1
        phase=Running Initialized app:end=137/OOMKilled app:ready           | 1/2 OOMKilled 0
        phase=Running Initialized app:end=0/Completed app:ready             | 1/2 NotReady 0
        phase=Running Initialized Ready app:end=0/Completed app:ready       | 1/2 Running 0
        phase=Running Initialized Ready ~init:ready!^1 app:ready^2          | 2/2 Running 3
        phase=Pending ~init:run app:wait=PodInitializing                    | 0/2 Init:0/1 0
        phase=Running Initialized ~init:wait=CrashLoopBackOff^4 app:ready   | 1/2 Init:CrashLoopBackOff 4
        phase=Succeeded Initialized app:end=0/Completed                     | 0/1 Completed 0
        phase=Succeeded Initialized ~init:end=0/Completed app:end=0/Completed | 0/2 Completed 0
        phase=Failed Initialized app:end=3/Error                            | 0/1 Error 0
        phase=Failed Initialized app:end=0/Completed app:end=137/OOMKilled app:end=1/Error | 0/3 OOMKilled 0
        phase=Running Initialized app:end=0/Completed app:end=1/Error app:ready            | 1/3 Error 0
        phase=Failed reason=Evicted                                         | 0/0 Evicted 0
        phase=Failed reason=Evicted app:end=137/Error*9                     | 0/1 Evicted 0
        phase=Failed reason=DeadlineExceeded app:wait=ContainerCreating     | 0/1 DeadlineExceeded 0
        phase=Failed reason=DeadlineExceeded init:wait=PodInitializing app:wait=PodInitializing | 0/1 DeadlineExceeded 0
        phase=Failed reason=DeadlineExceeded init:end=137/Error app:wait=PodInitializing        | 0/1 Init:Error 0
        phase=Running Initialized deleted Ready app:ready                   | 1/1 Terminating 0
        phase=Succeeded Initialized deleted app:end=0/Completed             | 0/1 Completed 0
        phase=Running reason=NodeLost deleted app:ready                     | 1/1 Unknown 0
        phase=Running Initialized silent app:ready^1                        | 0/1 NodeNotReady 1
        phase=Running Initialized silent deleted app:ready                  | 0/1 Terminating 0
        phase=Succeeded Initialized silent app:end=0/Completed              | 0/1 Completed 0
        phase=Running Initialized ~init:wait=ContainerCreating required ~init:ready! app:ready | 2/3 Running 0
        phase=Running Initialized ~init:end=143 required app:ready                 | 1/2 Running 0
        phase=Running Initialized ~init:ready! required app:ready                  | 2/2 Running 0
        phase=Running Initialized ~init:wait=CrashLoopBackOff^2 required app:ready | 1/2 CrashLoopBackOff 2
        phase=Running Initialized ~init:wait=CrashLoopBackOff^2 optional app:ready | 1/2 Running 2
        phase=Running Initialized ~init:ready! left app:ready                      | 1/1 Running 0
        phase=Pending ~init:wait=ErrImagePull required app:wait=PodInitializing    | 0/2 Init:ErrImagePull 0
        phase=Pending ~init:wait=ErrImagePull optional init:run app:wait           | 0/2 Init:1/2 0
        phase=Pending ~init:run with-app app:wait=ContainerCreating                | 0/2 ContainerCreating 0
    ";

    fn container(text: &str) -> (bool, ContainerStatus) {
        let (sidecar, text) = text.strip_prefix('~').map_or((false, text), |rest| (true, rest));
        let (text, restarts) = text.split_once('^').unwrap_or((text, "0"));
        let (text, started) = text.strip_suffix('!').map_or((text, None), |rest| (rest, Some(true)));
        let mut status = ContainerStatus { restart_count: restarts.parse().unwrap(), started, ..Default::default() };
        let (word, detail) = text.split_once('=').unwrap_or((text, ""));
        let mut state = ContainerState::default();

        match word {
            "wait" => state.waiting = Some(ContainerStateWaiting { reason: detail.into(), message: String::new() }),
            "run" => state.running = Some(ContainerStateRunning::default()),
            "ready" => {
                state.running = Some(ContainerStateRunning::default());
                status.ready = true;
            }
            "end" => {
                let (detail, signal) = detail.split_once('*').unwrap_or((detail, "0"));
                let (code, reason) = detail.split_once('/').unwrap_or((detail, ""));
                state.terminated = Some(ContainerStateTerminated {
                    exit_code: code.parse().unwrap(),
                    signal: signal.parse().unwrap(),
                    reason: reason.into(),
                    ..Default::default()
                });
            }
            _ => panic!("container {text:?}"),
        }

        status.state = Some(state);
        (sidecar, status)
    }

    fn pod(text: &str) -> Pod {
        let mut spec = PodSpec::default();
        let mut status = PodStatus::default();
        let mut pod = Pod::default();
        let condition = |kind: &str, status: &str, reason: &str| PodCondition {
            r#type: kind.into(),
            status: status.into(),
            reason: reason.into(),
            ..Default::default()
        };

        for word in text.split_whitespace() {
            let sidecar = if word.starts_with('~') { "~" } else { "" };
            let bare = word.trim_start_matches('~');
            if let Some(phase) = word.strip_prefix("phase=") {
                status.phase = phase.into();
            } else if let Some(reason) = word.strip_prefix("reason=") {
                status.reason = reason.into();
            } else if let Some(text) = bare.strip_prefix("init:") {
                let (sidecar, mut container) = container(&format!("{sidecar}{text}"));
                container.name = format!("i{}", spec.init_containers.len());
                let policy = if sidecar { "Always" } else { "" };
                spec.init_containers.push(Container {
                    name: container.name.clone(),
                    restart_policy: policy.into(),
                    ..Default::default()
                });
                status.init_container_statuses.push(container);
            } else if let Some(text) = bare.strip_prefix("app:") {
                let (_, mut container) = container(text);
                container.name = format!("a{}", spec.containers.len());
                spec.containers.push(Container { name: container.name.clone(), ..Default::default() });
                status.container_statuses.push(container);
            } else {
                match word {
                    "deleted" => pod.meta_mut().deletion_timestamp = Some(Time::from_unix(1, 0)),
                    "required" | "optional" | "with-app" => spec.helpers.push(PodSidecar {
                        container: spec.init_containers.last().cloned(),
                        required: word != "optional",
                        starts_with_app: word == "with-app",
                        ..Default::default()
                    }),
                    "left" => drop(spec.init_containers.pop()),
                    "silent" => status.conditions.push(condition("Ready", "False", "NodeNotReady")),
                    "gated" => status.conditions.push(condition("PodScheduled", "False", "SchedulingGated")),
                    kind => status.conditions.push(condition(kind, "True", "")),
                }
            }
        }

        (pod.spec, pod.status) = (Some(spec), Some(status));
        pod
    }

    #[test]
    fn pod_status_column_cases() {
        let lines: Vec<&str> = TABLE.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
        assert_eq!(lines.len(), 46);
        for line in lines {
            let (text, expected) = line.split_once('|').unwrap();
            let summary = summary(&pod(text));
            let found = format!("{}/{} {} {}", summary.ready, summary.total, summary.status, summary.restarts);
            assert_eq!(found, expected.trim(), "{line}");
        }
    }

    #[test]
    fn the_last_restart_is_shown() {
        let mut pod = pod("phase=Running Initialized Ready app:ready^2 app:ready^1");
        for (status, end) in pod.status_mut().container_statuses.iter_mut().zip([100, 50]) {
            let ended = ContainerStateTerminated { finished_at: Some(Time::from_unix(end, 0)), ..Default::default() };
            status.last_state = Some(ContainerState { terminated: Some(ended), ..Default::default() });
        }
        let summary = summary(&pod);
        assert_eq!(summary.restarts_text(Time::from_unix(130, 0)), "3 (30s ago)");
    }
}
