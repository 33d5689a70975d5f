//! Wakes sleeping (scaled-to-zero) workloads when a node has connections waiting for them. The API server that holds
//! the node's session (control stream) writes the new state itself, so waking does not wait for the controller leader.

use minipod_apiserver_write::registry::{Registry, UpdateDecision};
use minipod_decisions::sleep::{self, WakeDecision};
use minipod_proto::Kind;
use minipod_proto::v1::{Object, ServerMessage, Time, WakeRequest, server_message::Message};
use tokio::sync::mpsc;
use tonic::Status;

/// Maximum number of queued wake requests per node. A node resends a dropped request after a second.
pub(super) const MAX_WAITING: usize = 1_024;

/// Handles a node's wake requests until the session closes.
pub(super) async fn run(
    registry: &Registry,
    node: &str,
    mut requests: mpsc::Receiver<WakeRequest>,
    to_agent: &mpsc::Sender<Box<ServerMessage>>,
) -> Option<Status> {
    loop {
        let request = requests.recv().await?;
        match sleep::decide_wake(&request, node, &*registry.cache) {
            WakeDecision::Nothing => {}
            WakeDecision::Ignored => {
                let refusal = Message::WakeDenied(WakeRequest { is_ignored: true, ..request });
                to_agent.send(Box::new(ServerMessage { message: Some(refusal) })).await.ok()?;
            }
            WakeDecision::Denied { keys, message } => {
                let denial = ServerMessage { message: Some(Message::WakeDenied(request)) };
                to_agent.send(Box::new(denial)).await.ok()?;
                write(registry, keys, &message, sleep::with_denial).await;
            }
            WakeDecision::Workloads { keys, message } => write(registry, keys, &message, sleep::woken).await,
        }
    }
}

async fn write(
    registry: &Registry,
    keys: Vec<(Kind, String)>,
    message: &str,
    change: fn(&Object, &str, Time) -> Option<Object>,
) {
    let changed = |workload: &Object| change(workload, message, registry.now());
    for (kind, key) in keys {
        // A client that is repeatedly denied must not cause datastore reads.
        if registry.cache.get(kind, &key).is_none_or(|cached| changed(&cached.object).is_none()) {
            continue;
        }

        let written = registry.modify_without_admission(kind, &key, |workload| {
            Ok(changed(workload).map_or(UpdateDecision::Keep, UpdateDecision::put))
        });

        // Boxed, so that this rare write does not use memory in every session.
        if let Err(error) = Box::pin(written).await {
            tracing::debug!(key, %error, "the status of a stopped workload is not written yet");
        }
    }
}
