//! Withholds a pod from its node while the pod needs a *locked* Secret, one that this server cannot decrypt.
//!
//! A session (the stream to a node's agent) normally begins with a snapshot of all pods of the node. The agent then
//! stops the pods and forgets the Secrets that it did not receive. So if a pod must be withheld, the server sends no
//! snapshot, and sends the other pods one by one. Without a snapshot, the agent keeps its pods and Secrets.
//! The session closes when the missing key arrives, and the next session begins with a snapshot.

use std::sync::Arc;

use futures_util::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use minipod_apiserver_cache::{Cache, LockedSecrets, entry::CachedObject, wire::EncodedMessage};
use minipod_apiserver_nodes::session;
use minipod_proto::references::Reference;
use tonic::Status;

/// The messages to an agent.
pub type MessageStream = BoxStream<'static, Result<EncodedMessage, Status>>;

/// Filters the messages of a session. The caller must read `locked` before the session begins, so that the filter
/// notices every later change to the locked Secrets.
pub fn filter(messages: session::MessageStream, cache: Arc<Cache>, locked: LockedSecrets) -> MessageStream {
    let before = locked.clone();
    let checked = messages.map(move |message| cache.check_locked(&before).map_err(Status::from).and(message));
    if locked.is_empty() {
        return checked.boxed();
    }

    let filter_message = move |message| match message {
        Ok(message) => without_withheld_pods(message, &locked).into_iter().map(Ok).collect(),
        Err(status) => vec![Err(status)],
    };
    checked.map(filter_message).flat_map(stream::iter).boxed()
}

/// The messages to send in place of `message`. They leave out pods that need a locked Secret, unless such a pod is
/// being deleted.
fn without_withheld_pods(message: EncodedMessage, locked: &LockedSecrets) -> Vec<EncodedMessage> {
    let pods = match message {
        EncodedMessage::Snapshot(pods) if pods.iter().any(|pod| lacks_secret(pod, locked)) => pods,
        EncodedMessage::Upsert(pod) => vec![pod],
        other => return vec![other],
    };

    let waits = |pod: &Arc<CachedObject>| !pod.summary.is_terminating && lacks_secret(pod, locked);
    let (waiting, others): (Vec<_>, Vec<_>) = pods.into_iter().partition(waits);
    for pod in waiting {
        tracing::warn!(pod = pod.key, "the node does not get this pod until this server can decrypt its Secrets");
    }
    others.into_iter().map(EncodedMessage::Upsert).collect()
}

fn lacks_secret(pod: &CachedObject, locked: &LockedSecrets) -> bool {
    pod.summary.references.iter().any(|reference| match reference {
        Reference::Secret(name) => locked.contains(&format!("{}/{name}", pod.namespace())),
        _ => false,
    })
}
