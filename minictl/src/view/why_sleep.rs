//! `minictl why` for a workload that can sleep, for its Services and for its pods.

use minipod_columns::sleep::in_brief;
use minipod_proto::sleep::{Depth, FAILED, POD_CONDITION, Sleeping, State};
use minipod_proto::v1::{Pod, Time};

use super::age;

/// The state of a workload, as the end of a sentence about it.
#[must_use]
pub fn state(sleeping: &Sleeping, now: Time) -> String {
    let Sleeping { state, message, .. } = sleeping;
    let brief = in_brief(sleeping, now).unwrap_or_default();
    match state {
        State::Frozen => format!("{brief}: {message}. The next packet wakes it"),
        State::Stopped => format!("{brief}: {message}. The next connection to one of its Services wakes it"),
        State::FallingAsleep => format!("{brief}: {message}"),
        State::Waking => format!("{brief}, and connections wait for its first ready pod"),
        State::Woken => brief,
        State::Refused | State::RollingOut | State::Awake | State::WakeFailed => message.clone(),
    }
}

/// The line for a pod that rests, or has rested.
#[must_use]
pub fn of_pod(pod: &Pod, now: Time) -> Option<String> {
    let condition = pod.condition(POD_CONDITION)?;
    let age = age::since(condition.last_transition_time, now);
    if Depth::Freeze.is_reached_by(pod) {
        let since = condition.last_transition_time?;
        Some(format!("sleeping since {since}: its processes are frozen until the next packet"))
    } else if Depth::Stop.is_reached_by(pod) {
        Some("unused: it ends when all pods of its workload are unused".to_owned())
    } else {
        failure(pod).or_else(|| Some(format!("{} {age} ago", condition.message)))
    }
}

/// The reason for which the node of a pod cannot let it rest.
#[must_use]
pub fn failure(pod: &Pod) -> Option<String> {
    let condition = pod.condition(POD_CONDITION).filter(|it| it.reason == FAILED)?;
    Some(format!("the node {} cannot let pods sleep: {}", pod.node_name()?, condition.message))
}
