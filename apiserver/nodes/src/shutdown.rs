//! Handles a node shutdown: records events about it, and reschedules the movable pods immediately, without waiting
//! until the node counts as lost.
//!
//! A *movable* pod, one that is recreated elsewhere when its node is lost, must never run twice. Its agent reports the
//! pod as stopped only after giving up the pod's *lease* (its permission to run), and never starts it again. A
//! restarted agent needs a new lease, which it gets only in a new *session* (control stream to an API server). The
//! move's transaction fails once such a session has started.

use minipod_apiserver_storage::{Guard, error::ApiError};
use minipod_apiserver_write::{
    events::Recorder,
    registry::{Registry, UpdateDecision},
};
use minipod_proto::{
    Kind, Resource,
    node_loss::{self, SHUTDOWN},
    v1::{Node, Object, Pod},
};

/// Records an event if a Node update marks the start or the end of a shutdown.
pub(super) fn record_change(recorder: &Recorder, was_shut_down: bool, node: &Object) {
    let (reason, message) = match (was_shut_down, node.as_node().is_some_and(node_loss::is_shut_down)) {
        (false, true) => (SHUTDOWN, "the machine shuts down: the node takes no new pods and ends its pods"),
        (true, false) => ("NodeConnected", "the node's agent is connected again after the shutdown"),
        _ => return,
    };
    recorder.of_node(node.meta(), ("Normal", reason, message.to_owned()));
}

/// Replaces a pod that its agent has reported as stopped with a new, unbound pod, if it may be rescheduled immediately.
/// `session` is the transaction guard of the session that delivered the report, and `boot_id` identifies the agent's
/// machine.
pub(super) async fn move_pod(
    (registry, recorder): (&Registry, &Recorder),
    (node, session, boot_id): (&str, &Guard, &str),
    key: &str,
    uid: &str,
) -> Result<(), ApiError> {
    // Another machine with the same node name may hold the lease and run the pod. Earlier sessions cannot change the
    // lease once this session has begun, so it is enough that the cache reaches this session's revision.
    registry.cache.wait_for_revision(session.revision).await?;
    if registry.cache.lease_of(node).is_none_or(|lease| lease.boot_id != boot_id) {
        return Ok(());
    }

    let Some(entry) = registry.cache.get(Kind::Node, node) else { return Ok(()) };
    let now = registry.now();
    let leaves = |pod: &Pod, node: &Node| node_loss::leaves_at_shutdown(pod, node, now) == Ok(true);
    let mut is_moved = false;
    let written = registry.modify_without_admission_while(Kind::Pod, key, Some(session), |object| {
        // A pod that is being deleted is not moved. It is removed when the agent reports that it has terminated.
        let pod = object.as_pod().filter(|pod| pod.uid() == uid && !pod.is_terminating());
        let pod = pod.filter(|pod| entry.object.as_node().is_some_and(|node| leaves(pod, node)));
        is_moved = pod.is_some();
        pod.map_or(Ok(UpdateDecision::Keep), |pod| {
            registry.successor_of(pod).map(|(new, _span)| UpdateDecision::put(new))
        })
    });
    let new = written.await?.object;
    if is_moved {
        let message = format!("node {node} shuts down: this pod replaces the one with the uid {uid}");
        recorder.of_pod(new.meta(), ("Normal", "Moved", message));
    }

    Ok(())
}
