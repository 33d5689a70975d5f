//! Serves exec, attach and port-forward. Their requests upgrade the connection to WebSocket or to SPDY.
//!
//! `link.rs` performs the upgrade, and carries the bytes. `exec.rs` and `ports.rs` translate between these bytes and
//! the messages on the tunnel, the node agent's stream for this request. `download.rs` sends a log or a watch over
//! WebSocket.

mod download;
mod exec;
mod framing;
mod link;
mod ports;

pub use download::{Content, download};
pub use link::MayUpgrade;
use minipod_apiserver_tunnels::streams::OUTPUT_QUEUE_CAPACITY;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

/// Forwards a client's messages to a node.
type ToNode<T> = mpsc::Sender<Result<T, Status>>;

/// Creates a channel for messages to a node. The receiving end is for the service that opens the tunnel.
fn to_node<T>() -> (ToNode<T>, ReceiverStream<Result<T, Status>>) {
    let (sender, receiver) = mpsc::channel(OUTPUT_QUEUE_CAPACITY);
    (sender, ReceiverStream::new(receiver))
}
