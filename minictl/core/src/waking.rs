//! Wakes a sleeping (scaled-to-zero) workload for a command such as `exec`, and waits for its pods. Frozen pods need
//! none of this: the node thaws them for each stream.

use std::io::IsTerminal;
use std::time::Duration;

use minipod_client::ClientError;
use minipod_proto::sleep::{Depth, Obstacle, State};
use minipod_proto::v1::{Object, Pod, Time};
use minipod_proto::{Kind, Resource};
use tokio::time::{Instant, sleep};

use crate::connection::Connection;
use crate::console::print_stderr;
use crate::container_states::is_running;
use crate::error::CliError;
use crate::sleep_workloads::{self, SleepWorkload};
use crate::view::{pod_problem, text};
use crate::{pod_choice, targets, waiting};

/// Covers the time between the pod becoming ready and the command opening its stream, which then counts as activity.
const KEEP_AWAKE: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The pods for which a command waits.
#[derive(Debug, Clone, Copy)]
pub enum AwaitedPods<'a> {
    /// All replicas.
    All,
    /// The pod of a StatefulSet with this name.
    Named(&'a str),
    /// Any pod that this workload or Service selects.
    OneOf(&'a Object),
}

/// How a command that needs a running pod wakes its workload.
#[derive(Debug, Clone, Copy)]
pub struct WakeOptions {
    /// The command, such as `exec`. It is recorded in the workload's condition.
    pub command: &'static str,
    /// The maximum wait. `None` waits as long as an incoming connection would.
    pub timeout: Option<Duration>,
    /// Whether to leave out the note about the wait.
    pub is_quiet: bool,
}

impl WakeOptions {
    /// Like [`pod_choice::name`], but wakes the workload first if necessary.
    pub async fn pod_name(self, connection: &Connection, word: &str) -> Result<String, CliError> {
        self.wake(connection, word).await?;
        pod_choice::name(connection, word, self.timeout).await
    }

    /// Wakes the workload of `NAME` or `KIND/NAME` if it is scaled to zero. If the argument will still be valid after
    /// the next scale-down, returns the object through which it resolves.
    pub async fn wake(self, connection: &Connection, word: &str) -> Result<Option<Object>, CliError> {
        if let Ok(name) = targets::pod_name(word) {
            return self.wake_pod(connection, &connection.namespace, name).await;
        }

        let object = pod_choice::selecting(connection, word).await?;
        let found = sleep_workloads::behind(connection, &object).await;
        if let Some(workload) = found.iter().filter(|it| it.lacks_pods()).min_by_key(|it| it.cannot_wake.is_some()) {
            let stays = |pod: &Pod| is_ready(pod) && !Depth::Stop.is_reached_by(pod);
            let is_served_by_another = object.kind_of() == Some(Kind::Service)
                && pod_choice::pods_of(connection, &object).await?.iter().any(stays);
            if !is_served_by_another {
                self.wake_and_wait(connection, workload, AwaitedPods::OneOf(&object)).await?;
            }
        }

        Ok(found.iter().any(SleepWorkload::can_stop).then_some(object))
    }

    /// Like [`WakeOptions::wake`], for a pod name. Only StatefulSet pods come back under the same name.
    pub(crate) async fn wake_pod(
        self,
        connection: &Connection,
        namespace: &str,
        name: &str,
    ) -> Result<Option<Object>, CliError> {
        let Some(set) =
            sleep_workloads::stateful_set_of(connection, namespace, name).await.filter(SleepWorkload::can_stop)
        else {
            return Ok(None);
        };

        // A StatefulSet counts as woken once its first pod is up, while the others are still starting.
        let age_s = Time::from(minipod_clock::now()).seconds.abs_diff(set.sleeping.since.seconds);
        let still_starts = set.sleeping.state == State::Woken && age_s < set.time_to_wake().as_secs();
        if set.lacks_pods() || still_starts {
            self.wake_and_wait(connection, &set, AwaitedPods::Named(name)).await?;
        }

        Ok(Some(set.object))
    }

    async fn wake_and_wait(
        self,
        connection: &Connection,
        workload: &SleepWorkload,
        want: AwaitedPods<'_>,
    ) -> Result<(), CliError> {
        if workload.sleeping.state.is_stopping() {
            match request(connection, workload, KEEP_AWAKE, self.command).await {
                // The pods still run, and the command's stream keeps them awake.
                Err(_) if workload.sleeping.state == State::FallingAsleep => return Ok(()),
                Err(error @ ClientError::Denied { .. }) => {
                    let message = format!("{} has no pod, because it sleeps: {error}", workload.name());
                    return Err(CliError::failed(message, "a connection to its Service wakes it too"));
                }
                result => result?,
            }
        }

        if workload.lacks_pods() && !self.is_quiet && std::io::stderr().is_terminal() {
            print_stderr!("{} wakes", workload.name());
        }
        until_awake(connection, workload, want, self.timeout.unwrap_or_else(|| workload.time_to_wake())).await
    }
}

/// Asks the API server to wake the workload, and to keep it awake for `hold`.
pub(crate) async fn request(
    connection: &Connection,
    workload: &SleepWorkload,
    hold: Duration,
    purpose: &str,
) -> Result<(), ClientError> {
    let meta = workload.object.meta();
    connection.client.wake(workload.kind, &meta.namespace, &meta.name, hold, purpose).await.map(drop)
}

/// Waits for the pods themselves, because a sleeping workload reports its replicas as ready.
pub async fn until_awake(
    connection: &Connection,
    workload: &SleepWorkload,
    want: AwaitedPods<'_>,
    timeout: Duration,
) -> Result<(), CliError> {
    let meta = workload.object.meta();
    let begun = Instant::now();
    let selecting = if let AwaitedPods::OneOf(object) = want { object } else { &workload.object };
    let mut blocker = workload.cannot_wake.as_ref();
    loop {
        let look = async {
            let now =
                SleepWorkload::of(connection.client.get_object(workload.kind, &meta.namespace, &meta.name).await?);
            let pods = pod_choice::pods_of(connection, selecting).await?;
            let facts = WakeState { workload: now.as_ref(), replicas: now.as_ref().unwrap_or(workload).replicas, pods };
            Ok::<WaitDecision, CliError>(facts.decide(want, begun.elapsed(), timeout))
        };

        match look.await {
            Ok(WaitDecision::Go) => return Ok(()),
            Ok(WaitDecision::Fail(why)) => {
                let hint = format!("see: minictl why {}", workload.argument());
                return Err(CliError::failed(format!("{} {why}", workload.name()), hint));
            }
            Ok(WaitDecision::Wait) => {
                if let Some(blocker) = blocker.take() {
                    let name = workload.name();
                    let why = text::line(&blocker.message);
                    print_stderr!("{name} may not wake: {why}; trying for {} s", timeout.as_secs());
                }
            }
            Err(CliError::Client(error)) if waiting::is_temporary(&error) && begun.elapsed() < timeout => {}
            Err(error) => return Err(error),
        }
        sleep(POLL_INTERVAL).await;
    }
}

#[derive(Debug, PartialEq, Eq)]
enum WaitDecision {
    Go,
    Wait,
    /// The reason, phrased to follow the workload's name.
    Fail(String),
}

struct WakeState<'a> {
    /// `None` if sleep was disabled for the workload during the wait.
    workload: Option<&'a SleepWorkload>,
    replicas: u32,
    pods: Vec<Pod>,
}

impl WakeState<'_> {
    fn decide(mut self, want: AwaitedPods<'_>, waited: Duration, timeout: Duration) -> WaitDecision {
        self.pods
            .retain(|pod| !pod.is_terminating() && !matches!(want, AwaitedPods::Named(name) if name != pod.name()));
        let wants_all = matches!(want, AwaitedPods::All);
        let wanted = if wants_all { self.replicas as usize } else { 1 };
        let serves = |pod: &&Pod| is_ready(pod) && !(wants_all && Depth::Freeze.is_reached_by(pod));
        let ready = self.pods.iter().filter(serves).count();
        let state = self.workload.map_or(State::Awake, |it| it.sleeping.state);

        // Until the controller has seen the wake, it may still delete a ready pod.
        if ready >= wanted && !(state.is_down() || state.is_stopping() || state.is_asleep()) {
            return WaitDecision::Go;
        }

        let is_late = waited >= timeout;
        // The user may want to inspect the pod precisely because it is not becoming ready.
        if !wants_all && (is_late || state == State::WakeFailed) && self.pods.iter().any(has_process) {
            return WaitDecision::Go;
        }

        let blocker = self.workload.and_then(|it| it.cannot_wake.as_ref());
        match blocker.filter(|it| it.cause != Obstacle::NoReadyPod) {
            // The condition may still report a blocker that the user has just removed.
            _ if !is_late => WaitDecision::Wait,
            Some(it) => WaitDecision::Fail(format!("cannot wake: {}", it.message)),
            None => {
                let trouble = pod_problem::first_problem(&self.pods)
                    .unwrap_or_else(|| format!("{ready} of {wanted} pods are ready"));
                WaitDecision::Fail(format!("is not awake after {} s: {trouble}", timeout.as_secs()))
            }
        }
    }
}

fn is_ready(pod: &Pod) -> bool {
    pod.condition_true("Ready") && !pod.is_terminating()
}

fn has_process(pod: &Pod) -> bool {
    pod.status().init_container_statuses.iter().chain(&pod.status().container_statuses).any(is_running)
}

#[cfg(test)]
mod tests {
    use minipod_proto::sleep::{CannotWake, POD_CONDITION, Sleeping};
    use serde_json::json;

    use super::*;

    fn pod((ordinal, word): (usize, &str)) -> Pod {
        let status = json!({"phase": "Running", "containerStatuses": [{"name": "c", "state": {"running": {}}}]});
        let json = json!({"metadata": {"name": format!("db-{ordinal}")}, "status": status});
        let (mut pod, time): (Pod, _) = (serde_json::from_value(json).expect("a pod"), Time::default());
        pod.status_mut().set_condition("Ready", if word == "unready" { "False" } else { "True" }, "", "", time);
        pod.meta_mut().deletion_timestamp = (word == "ending").then_some(time);
        if word == "frozen" {
            pod.status_mut().set_condition(POD_CONDITION, "True", "Frozen", "", time);
        }
        pod
    }

    #[test]
    fn wake_wait_cases() {
        use State::{Stopped, WakeFailed, Waking, Woken};
        let object = Object::empty(Kind::StatefulSet);
        let one = AwaitedPods::OneOf(&object);
        let all = AwaitedPods::All;
        let second = AwaitedPods::Named("db-1");

        for (state, cause, pods, want, waited_s, expected) in [
            (Stopped, None, "ready ready", one, 0, "Wait"),
            (Waking, None, "unready", one, 0, "Wait"),
            (Woken, None, "ending", one, 0, "Wait"),
            (Woken, None, "ready", one, 0, "Go"),
            (Woken, None, "ready", second, 0, "Wait"),
            (Woken, None, "unready ready", second, 0, "Go"),
            (Woken, None, "ready unready", second, 60, "Go"),
            (Woken, None, "ready frozen", all, 0, "Wait"),
            (Woken, None, "ready ready", all, 0, "Go"),
            (Woken, None, "ready", all, 60, "is not awake after 60 s: 1 of 2 pods are ready"),
            (Waking, Some(Obstacle::Config), "", one, 59, "Wait"),
            (Waking, Some(Obstacle::Config), "", one, 60, "cannot wake: the cause"),
            (WakeFailed, Some(Obstacle::NoReadyPod), "unready", one, 0, "Go"),
            (WakeFailed, Some(Obstacle::NoReadyPod), "unready", all, 59, "Wait"),
            (WakeFailed, Some(Obstacle::NoReadyPod), "unready", all, 60, "after 60 s: pod db-0: "),
        ] {
            let since = Time::default();
            let workload = SleepWorkload {
                kind: Kind::StatefulSet,
                object: object.clone(),
                sleeping: Sleeping { state, since, message: String::new() },
                cannot_wake: cause.map(|cause| CannotWake { cause, since, message: "the cause".into() }),
                replicas: 2,
            };

            let made = pods.split_whitespace().enumerate().map(pod).collect();
            let facts = WakeState { workload: Some(&workload), replicas: 2, pods: made };
            let next = facts.decide(want, Duration::from_secs(waited_s), Duration::from_secs(60));
            assert!(format!("{next:?}").contains(expected), "{state:?} {pods:?} {waited_s}: {next:?}");
        }
    }
}
