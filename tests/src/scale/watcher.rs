//! A client that watches all pods. It receives the full objects, but decodes only their restart counts, because it
//! shares the cores with the API server.

use minipod_proto::Kind;
use minipod_proto::v1::WatchRequest;
use prost::Message;
use tonic::Streaming;

use crate::target::Target;
use crate::wire;

/// The HTTP/2 windows, in bytes: about a second of changes.
const WINDOW_BYTES: u32 = 8 << 20;

/// The part of a `WatchEvent` that the watcher reads.
#[derive(Clone, PartialEq, Message)]
struct PartialEvent {
    #[prost(message, optional, tag = "2")]
    object: Option<PartialObject>,
}

#[derive(Clone, PartialEq, Message)]
struct PartialObject {
    #[prost(message, optional, tag = "1")]
    pod: Option<PartialPod>,
}

#[derive(Clone, PartialEq, Message)]
struct PartialPod {
    #[prost(message, optional, tag = "5")]
    status: Option<PartialStatus>,
}

#[derive(Clone, PartialEq, Message)]
struct PartialStatus {
    #[prost(message, repeated, tag = "13")]
    containers: Vec<PartialContainerStatus>,
}

#[derive(Clone, PartialEq, Message)]
struct PartialContainerStatus {
    #[prost(int32, tag = "5")]
    restart_count: i32,
}

/// An open watch of all pods.
pub struct Watcher(Streaming<PartialEvent>);

impl Watcher {
    /// Watches the changes after a revision.
    pub async fn open(target: &Target, revision: i64) -> Result<Watcher, String> {
        let channel = target.channel(|endpoint| {
            endpoint.initial_stream_window_size(WINDOW_BYTES).initial_connection_window_size(WINDOW_BYTES)
        })?;
        let request = WatchRequest { kind: Kind::Pod.name().to_owned(), revision, ..WatchRequest::default() };
        let requests = tokio_stream::once(request.encode_to_vec().into());
        let events = wire::streams(channel, "/minipod.v1.Objects/Watch", requests).await;
        events.map(Watcher).map_err(|status| format!("the watcher: {status}"))
    }

    /// Waits for the next change of a pod, and returns the restart count of its first container.
    pub async fn next_restart_count(&mut self) -> Result<i32, String> {
        loop {
            let event = self.0.message().await.map_err(|status| format!("the watcher: {status}"))?;
            // A bookmark has no object.
            if let Some(object) = event.ok_or("the watch has ended")?.object {
                let container = object.pod.and_then(|pod| pod.status?.containers.into_iter().next());
                return Ok(container.ok_or("the watcher got a pod without a container's status")?.restart_count);
            }
        }
    }
}
