//! Keeps pods from their node while this server cannot decrypt one of their Secrets.
//!
//! An agent takes the snapshot of a session for complete: it ends all other pods, and forgets all Secrets that it did
//! not get. So a node with such a pod gets no snapshot, but its other pods one by one. The agent then keeps what it
//! has, also in version 0.1.0. The session ends when the key arrives, and the next one has a snapshot.

use std::sync::Arc;

use futures_util::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use minipod_proto::references::{Reference, references};
use tonic::Status;

use crate::{
    cache::{Cache, Locked},
    entry::Entry,
    nodes::session,
    wire::EncodedMessage,
};

/// The messages to an agent.
pub type MessageStream = BoxStream<'static, Result<EncodedMessage, Status>>;

/// Filters the messages of a session. `locked` must be from before the session began.
pub fn filter(messages: session::MessageStream, cache: Arc<Cache>, locked: Locked) -> MessageStream {
    let before = locked.clone();
    let checked = messages.map(move |message| cache.check_locked(&before).map_err(Status::from).and(message));
    if locked.is_empty() {
        return checked.boxed();
    }
    let passed = move |message| match message {
        Ok(message) => pass(message, &locked).into_iter().map(Ok).collect(),
        Err(status) => vec![Err(status)],
    };
    checked.map(passed).flat_map(stream::iter).boxed()
}

/// What the agent gets instead of a message.
fn pass(message: EncodedMessage, locked: &Locked) -> Vec<EncodedMessage> {
    let pods = match message {
        EncodedMessage::Snapshot(pods) if pods.iter().any(|pod| lacks_secret(pod, locked)) => pods,
        EncodedMessage::Upsert(pod) => vec![pod],
        other => return vec![other],
    };
    let waits = |pod: &Arc<Entry>| pod.object.meta().deletion_timestamp.is_none() && lacks_secret(pod, locked);
    let (waiting, others): (Vec<_>, Vec<_>) = pods.into_iter().partition(waits);
    for pod in waiting {
        tracing::warn!(pod = pod.key, "the node does not get this pod until this server can decrypt its Secrets");
    }
    others.into_iter().map(EncodedMessage::Upsert).collect()
}

fn lacks_secret(pod: &Entry, locked: &Locked) -> bool {
    pod.object.as_pod().into_iter().flat_map(references).any(|reference| match reference {
        Reference::Secret(name) => locked.contains(&format!("{}/{name}", pod.namespace())),
        _ => false,
    })
}
