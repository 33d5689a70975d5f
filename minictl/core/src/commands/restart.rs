//! `minictl restart`: restarts one container of a pod, and waits until it is ready again.

use std::time::Duration;

use clap::{ArgAction, Args};
use minipod_diagnosis::{Cause, Context, diagnose_container, last_crash};
use minipod_proto::v1::{ContainerStatus, Object, Pod, RestartContainerRequest};
use minipod_proto::{Kind, Resource};

use crate::args::duration;
use crate::connection::Connection;
use crate::console::print;
use crate::container_states::{is_running, status_of};
use crate::error::CliError;
use crate::view::text;
use crate::{targets, waiting};

/// The default time for the new container to become ready.
const START_TIMEOUT: Duration = Duration::from_secs(300);

/// The arguments of `minictl restart`.
#[derive(Debug, Args)]
pub struct RestartArgs {
    /// Pod name.
    pub pod: String,
    /// Name of an app container or a sidecar. Required if the pod has several app containers.
    #[arg(short, long, value_name = "NAME")]
    pub container: Option<String>,
    /// Wait until the container is ready again.
    #[arg(long, action = ArgAction::Set, default_value_t = true, num_args = 0..=1, require_equals = true,
        default_missing_value = "true", value_name = "BOOL")]
    pub wait: bool,
    /// Maximum time to wait [default: the pod's grace period plus 5m].
    #[arg(long, value_parser = duration, value_name = "DURATION")]
    pub timeout: Option<Duration>,
}

/// How far a restart has come.
#[derive(Debug, PartialEq, Eq)]
enum Progress {
    Waiting(String),
    Ready,
    Failed(String),
}

/// Restarts the container.
pub async fn run(connection: &Connection, options: &RestartArgs) -> Result<(), CliError> {
    let pod: Pod = connection.client.get(&connection.namespace, pod_name(&options.pod)?).await?;
    let name = match &options.container {
        Some(name) => name.as_str(),
        None => only_container(&pod)?,
    };

    let before = request(connection, &pod, name, None).await?;
    if options.wait {
        let grace = Duration::from_secs(pod.spec().grace_seconds().unsigned_abs());
        until_ready(connection, &pod, &before, options.timeout.unwrap_or(grace.saturating_add(START_TIMEOUT))).await?;
    }

    let result = if options.wait { "restarted" } else { "is restarting" };
    print(&format!("pod/{} container {} {result}\n", text::line(pod.name()), text::line(name)))
}

/// Asks a container's node to restart it, and returns the container's status from before that.
pub async fn request(
    connection: &Connection,
    pod: &Pod,
    container: &str,
    grace_period_seconds: Option<u32>,
) -> Result<ContainerStatus, CliError> {
    let mut before = status_of(pod, container).cloned().unwrap_or_default();
    container.clone_into(&mut before.name);

    let request = RestartContainerRequest {
        namespace: pod.namespace().to_owned(),
        pod: pod.name().to_owned(),
        container: container.to_owned(),
        container_id: before.container_id.clone(),
        grace_period_seconds,
    };
    connection.client.restart_container(request).await?;

    Ok(before)
}

fn pod_name(word: &str) -> Result<&str, CliError> {
    let kind = word.split_once('/').and_then(|(kind, _)| Kind::parse(kind));
    if matches!(kind, Some(Kind::Deployment | Kind::StatefulSet | Kind::DaemonSet | Kind::Sidecar)) {
        let hint = format!("to restart all its pods: minictl rollout restart {}", text::line(word));
        return Err(CliError::usage(format!("{word:?} is not a pod"), hint));
    }

    targets::pod_name(word)
}

fn only_container(pod: &Pod) -> Result<&str, CliError> {
    let names: Vec<&str> = pod.spec().containers.iter().map(|container| container.name.as_str()).collect();
    match names[..] {
        [only] => Ok(only),
        _ => Err(CliError::usage("the pod has several containers", format!("name one with -c: {}", names.join(", ")))),
    }
}

async fn until_ready(
    connection: &Connection,
    pod: &Pod,
    before: &ContainerStatus,
    timeout: Duration,
) -> Result<(), CliError> {
    let mut last = Progress::Waiting("the pod was not read".to_owned());
    let deadline = waiting::deadline(timeout);
    waiting::within(connection, Kind::Pod, (pod.namespace(), pod.name()), deadline, |object| {
        last = match object.and_then(Object::as_pod) {
            Some(now) if now.uid() == pod.uid() && !now.is_terminating() => progress(now, before),
            _ => Progress::Failed("the pod was deleted".to_owned()),
        };
        (!matches!(last, Progress::Waiting(_))).then_some(())
    })
    .await?;

    let what = format!("the restart of container {:?}", before.name);
    match last {
        Progress::Ready => Ok(()),
        Progress::Waiting(state) => {
            Err(CliError::Waited { what, seconds: timeout.as_secs(), last: text::line(&state).to_string() })
        }
        Progress::Failed(cause) => {
            let hint = format!("see minictl why pod/{} -n {}", pod.name(), pod.namespace());
            Err(CliError::failed(format!("{what} has failed: {}", text::line(&cause)), hint))
        }
    }
}

/// Compares the pod with the container's status from before the request.
fn progress(pod: &Pod, before: &ContainerStatus) -> Progress {
    let Some(status) = status_of(pod, &before.name) else {
        return Progress::Failed("the pod no longer has the container".to_owned());
    };

    let context = Context::default();
    let diagnosis = diagnose_container(pod, status, &context);
    let new_runs = status.restart_count.saturating_sub(before.restart_count);

    // The first restart after a crash is immediate, so the status may never show the container as down.
    let has_new_run_exited = new_runs > 1 || (new_runs == 1 && !is_running(status));
    if has_new_run_exited && let Some(crash) = last_crash(pod, status, &context) {
        return Progress::Failed(crash.message());
    }

    if new_runs > 0 && (status.ready || diagnosis.cause == Cause::Succeeded) {
        Progress::Ready
    } else if pod.is_terminal() || (diagnosis.is_fault() && is_blocked(status)) {
        Progress::Failed(diagnosis.message())
    } else if new_runs == 0 && is_running(status) {
        Progress::Waiting("the old container is still stopping".to_owned())
    } else {
        Progress::Waiting(diagnosis.message())
    }
}

/// Whether the container waits for something else than the end of its back-off, such as its image.
fn is_blocked(status: &ContainerStatus) -> bool {
    status.waiting_reason().is_some_and(|reason| !reason.is_restart_back_off())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_new_container_decides_the_result() {
        let before = ContainerStatus { name: "app".into(), restart_count: 3, ..ContainerStatus::default() };
        let running = json!({"running": {}});
        let crashed = json!({"terminated": {"exitCode": 1, "reason": "Error"}});
        let restarted = json!({"terminated": {"exitCode": 143, "reason": "Restarted"}});
        let backing_off = json!({"waiting": {"reason": "CrashLoopBackOff"}});
        let without_image = json!({"waiting": {"reason": "ErrImagePull"}});

        for (count, ready, state, last, expected) in [
            (3, true, &running, &crashed, "Waiting"),
            (3, false, &backing_off, &crashed, "Waiting"),
            (3, false, &restarted, &crashed, "Waiting"),
            (3, false, &without_image, &restarted, "Failed"),
            (4, false, &running, &restarted, "Waiting"),
            (4, true, &running, &crashed, "Ready"),
            (4, false, &crashed, &restarted, "Failed"),
            (5, true, &running, &crashed, "Failed"),
        ] {
            let status =
                json!({"name": "app", "restartCount": count, "ready": ready, "state": state, "lastState": last});
            let pod = json!({"spec": {"containers": [{"name": "app"}]}, "status": {"containerStatuses": [status]}});

            let found = progress(&serde_json::from_value(pod).unwrap(), &before);
            assert!(format!("{found:?}").starts_with(expected), "{status}: {found:?}");
        }
    }
}
