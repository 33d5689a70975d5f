//! Makes node outages visible to users, through events and the transition times of node conditions.
//!
//! A node is unreachable when no API server hears from its agent. An API server then marks it as such (*silent*) by
//! setting its Ready condition to `Unknown`.

use minipod_apiserver_write::events::Recorder;
use minipod_proto::{
    node_loss::is_marked_silent,
    v1::{Node, NodeStatus, ObjectMeta, Time},
};

/// The reason in the Ready condition of a node whose agent is connected.
pub const CONNECTED_REASON: &str = "AgentReady";
/// The message in the Ready condition of a node whose agent is connected.
pub const CONNECTED_MESSAGE: &str = "the node's agent is connected";

/// For how many seconds the node has been marked as unreachable; `None` if it is not marked.
pub fn unreachable_seconds(node: &Node, now: Time) -> Option<i64> {
    let since = node.condition("Ready").filter(|_| is_marked_silent(node))?.last_transition_time?;
    Some(now.seconds.saturating_sub(since.seconds).max(0))
}

/// Records an event when an unreachable node reconnects. `seconds` is how long the node was marked; with `None`,
/// nothing is recorded.
pub fn record_reconnect(recorder: &Recorder, node: &ObjectMeta, seconds: Option<i64>) {
    if let Some(seconds) = seconds {
        let message =
            format!("the node's agent is connected again, {seconds} s after the node was marked as unreachable");
        tracing::info!(node = node.name, seconds, "the node was marked as unreachable and is connected again");
        recorder.of_node(node, ("Normal", "NodeConnected", message));
    }
}

/// Corrects the transition times in an agent's report. The agent does not know which conditions API servers have
/// written meanwhile, for example that the node was unreachable.
pub fn correct_transition_times(reported: &mut NodeStatus, before: &NodeStatus, now: Time) {
    let order = |time: Option<Time>| time.map(|time| (time.seconds, time.nanos));
    for condition in &mut reported.conditions {
        let Some(old) = before.conditions.iter().find(|old| old.r#type == condition.r#type) else { continue };
        if old.status == condition.status {
            condition.last_transition_time = old.last_transition_time.or(condition.last_transition_time);
        } else if order(condition.last_transition_time) <= order(old.last_transition_time) {
            condition.last_transition_time = Some(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each row has the status and transition time in the datastore, those in the agent's report, and the expected
    /// transition time. The current time is 100.
    #[test]
    fn a_condition_is_dated_by_its_last_change() {
        let at = |seconds| Time::from_unix(seconds, 0);
        for (old, reported, right) in [
            // The agent was stopped for a while, and does not know that the node was marked as unreachable.
            (("Unknown", 90), ("True", 5), 100),
            // The agent has restarted so quickly that the node was not marked.
            (("True", 5), ("True", 95), 5),
            // The agent reports a change some seconds later.
            (("False", 5), ("True", 95), 95),
            (("True", 5), ("False", 5), 100),
        ] {
            let status = |(status, seconds)| {
                let mut all = NodeStatus::default();
                all.set_condition("Ready", status, "", "", at(seconds));
                all
            };
            let mut new = status(reported);
            correct_transition_times(&mut new, &status(old), at(100));
            assert_eq!(new.conditions[0].last_transition_time, Some(at(right)), "{old:?} {reported:?}");
        }
    }

    #[test]
    fn only_a_node_marked_unreachable_is_recorded_as_recovered() {
        let node = |status: &str| {
            let mut node = Node::default();
            node.status_mut().set_condition("Ready", status, "", "", Time::from_unix(80, 0));
            node
        };
        let found =
            ["Unknown", "True", "False"].map(|status| unreachable_seconds(&node(status), Time::from_unix(100, 0)));
        assert_eq!(found, [Some(20), None, None]);
    }
}
