//! Opens *tunnels*: reverse streams from a node agent that carry one request, such as exec or logs.
//!
//! Nodes do not accept connections from API servers. Instead, the API server sends a random id on the node's *session*,
//! the stream that the agent keeps open to one API server. The agent then opens a new stream that starts with this id.
//! Frames flow through small bounded queues, which provides backpressure.
//!
//! | module | purpose |
//! |---|---|
//! | `calls` | the requests that have a single response |
//! | `sessions` | the sessions on this server, and the last contact with each node |
//! | [`relay`] | forwards a request to the API server that holds the node's session |
//! | [`routing`] | finds out when all nodes have loaded a change of Service endpoints |
//! | `streams` | copies messages between a user's stream and a tunnel |
//! | `tenant` | identifies whose tunnel limit a request counts against |
//! | `servers` | lists the running API servers |
//! | `usage` | collects CPU and memory usage from nodes |
#![forbid(unsafe_code)]

mod calls;
pub mod relay;
pub mod routing;
pub mod servers;
pub mod sessions;
pub mod streams;
mod tenant;
mod usage;

use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use futures_util::future::BoxFuture;
use minipod_apiserver_cache::Cache;
use minipod_apiserver_storage::error::ApiError;
use minipod_component_base::lock;
use minipod_proto::{
    Kind,
    error_reason::ErrorReason,
    v1::{OpenStream, TunnelEnd, TunnelFrame, open_stream, tunnel_frame::Frame},
};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status, Streaming};

use crate::sessions::{Identity, SessionLocation, Sessions};
pub use calls::{CallTarget, FindRetainedPods, NodeCall};
use relay::{Dialer, RelayError};
pub use tenant::Tenant;

/// Timeout for an agent to open its stream.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of frames queued for an agent. A frame has up to 64 KiB, so the queue holds up to 1 MiB.
const MAX_QUEUED_FRAMES: usize = 16;
/// How long a request waits for a node without a session. An agent whose API server has died opens its next session in
/// a fraction of this time.
const SESSION_WAIT: Duration = Duration::from_secs(3);
/// How long a request waits for a node that is not in this server's cache. The node may have just registered.
const CACHE_DELAY: Duration = Duration::from_millis(500);
/// Interval between attempts to find the node's session.
const SESSION_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Maximum number of requests that are waiting for an agent's stream.
const MAX_WAITING: usize = 1_024;
/// Each tenant may have this many waiting requests even beyond [`MAX_WAITING`], so that one tenant's requests to a hung
/// node cannot starve the others.
const RESERVED_PER_TENANT: usize = 128;

/// A bidirectional stream from an agent.
#[derive(Debug)]
pub struct Tunnel {
    inbound: Streaming<TunnelFrame>,
    /// Frames to the agent.
    pub outbound: mpsc::Sender<Result<TunnelFrame, Status>>,
    /// The name of the node, for error messages.
    pub node: String,
}

/// Opens tunnels to nodes, and accepts the agents' streams.
pub struct Tunnels {
    sessions: Arc<Sessions>,
    cache: Arc<Cache>,
    dialer: Dialer,
    /// The requests waiting for an agent's stream, by stream id.
    waiting: Mutex<HashMap<String, PendingTunnel>>,
}

/// A stream that an agent is about to open.
struct PendingTunnel {
    node: String,
    tenant: String,
    /// Passes the stream to the request.
    sender: oneshot::Sender<Tunnel>,
}

/// Whether one more request of this tenant may wait.
fn has_capacity(waiting: &HashMap<String, PendingTunnel>, tenant: &str) -> bool {
    waiting.len() < MAX_WAITING
        || waiting.values().filter(|expected| expected.tenant == tenant).count() < RESERVED_PER_TENANT
}

/// Unregisters a request's id when dropped, so that a late stream from the agent is rejected.
struct PendingTunnelGuard<'a> {
    tunnels: &'a Tunnels,
    id: String,
}

impl Drop for PendingTunnelGuard<'_> {
    fn drop(&mut self) {
        lock(&self.tunnels.waiting).remove(&self.id);
    }
}

impl Tunnels {
    /// Requests reach the agents through `sessions` on this server, and through `dialer` on other servers.
    pub fn new(sessions: Arc<Sessions>, cache: Arc<Cache>, dialer: Dialer) -> Arc<Tunnels> {
        Arc::new(Tunnels { sessions, cache, dialer, waiting: Mutex::default() })
    }

    /// The identity of this server.
    pub fn identity(&self) -> &Identity {
        self.sessions.identity()
    }

    /// Opens a tunnel for [`Tenant::SERVER`]. A tunnel that a user can keep open needs [`Tunnels::open_for`].
    ///
    /// # Errors
    /// As [`Tunnels::open_for`].
    pub async fn open(&self, node: &str, request: open_stream::Request, pod_uid: &str) -> Result<Tunnel, ApiError> {
        self.open_for(Tenant::SERVER, node, request, pod_uid).await
    }

    /// Opens a tunnel to a node, whichever API server holds the node's session. If the node has no session at the
    /// moment, this waits a short time for the next one.
    ///
    /// # Errors
    /// When the node has no session anywhere, or does not open a stream.
    pub fn open_for<'a>(
        &'a self,
        tenant: Tenant,
        node: &'a str,
        request: open_stream::Request,
        pod_uid: &'a str,
    ) -> BoxFuture<'a, Result<Tunnel, ApiError>> {
        Box::pin(async move {
            let started = Instant::now();
            let open = OpenStream {
                stream_id: String::new(),
                request: Some(request),
                pod_uid: pod_uid.to_owned(),
                party: tenant.0,
            };

            loop {
                let reason = match self.sessions.locate(node) {
                    SessionLocation::Here => match self.open_here(node, open.clone()).await? {
                        Some(tunnel) => return Ok(tunnel),
                        None => "its session has just ended".to_owned(),
                    },
                    SessionLocation::There(record) => match self.dialer.relay(&record, node, open.clone()).await {
                        Ok(tunnel) => return Ok(tunnel),
                        Err(RelayError::Failed(status)) => return Err(ApiError::Relayed(Box::new(status))),
                        Err(RelayError::Elsewhere(why)) => format!("its agent is not connected any more: {why}"),
                    },
                    SessionLocation::Nowhere => "its agent is not connected".to_owned(),
                };

                if started.elapsed() >= self.session_wait(node) {
                    let message = format!("node {node} has no session: {reason}");
                    return Err(ApiError::Unavailable(message).with_reason(&unreachable(node)));
                }
                tokio::time::sleep(SESSION_POLL_INTERVAL).await;
            }
        })
    }

    /// The longest time to wait for a node's next session. There is no wait if the node's Ready condition is `Unknown`
    /// or missing, because the agent is then unreachable. If the condition is `False`, the agent still runs and will
    /// reconnect.
    fn session_wait(&self, node: &str) -> Duration {
        let Some(entry) = self.cache.get(Kind::Node, node) else { return CACHE_DELAY };
        let ready = entry.object.as_node().and_then(|node| node.condition("Ready"));
        if ready.is_none_or(|ready| ready.status == "Unknown") { Duration::ZERO } else { SESSION_WAIT }
    }

    /// Opens a tunnel to a node whose session is on this server. Returns `None` if the session is not here.
    ///
    /// # Errors
    /// When the node does not open a stream.
    async fn open_here(&self, node: &str, open: OpenStream) -> Result<Option<Tunnel>, ApiError> {
        let id = uuid::Uuid::new_v4().to_string();
        let (sender, receiver) = oneshot::channel();
        {
            let mut waiting = lock(&self.waiting);
            if !has_capacity(&waiting, &open.party) {
                return Err(ApiError::TooLarge(format!(
                    "{MAX_WAITING} requests wait for nodes already; try again later"
                )));
            }
            waiting.insert(id.clone(), PendingTunnel { node: node.to_owned(), tenant: open.party.clone(), sender });
        }

        let _registration = PendingTunnelGuard { tunnels: self, id: id.clone() };
        let open = OpenStream { stream_id: id, ..open };
        if !self.sessions.request_stream(node, open).await {
            return Ok(None);
        }

        match tokio::time::timeout(OPEN_TIMEOUT, receiver).await {
            Ok(Ok(tunnel)) => Ok(Some(tunnel)),
            _ => Err(ApiError::Unavailable(format!(
                "node {node} did not open a stream within {} s",
                OPEN_TIMEOUT.as_secs()
            ))
            .with_reason(&unreachable(node))),
        }
    }

    /// Accepts a stream from an agent, and passes it to the request that waits for it. `caller`: the node in the
    /// agent's certificate; `None` for an administrator, who may act for every node.
    ///
    /// # Errors
    /// When no request waits for the stream, or the request is for another node.
    pub async fn accept(
        &self,
        mut inbound: Streaming<TunnelFrame>,
        caller: Option<&str>,
    ) -> Result<ReceiverStream<Result<TunnelFrame, Status>>, ApiError> {
        let first = tokio::time::timeout(OPEN_TIMEOUT, inbound.message()).await;
        let Ok(Ok(Some(TunnelFrame { frame: Some(Frame::Open(id)) }))) = first else {
            return Err(ApiError::invalid_field("frame", "a tunnel begins with open and the id of the OpenStream"));
        };

        let mut waiting = lock(&self.waiting);
        if let Some(caller) = caller
            && let Some(expected) = waiting.get(&id)
            && expected.node != caller
        {
            return Err(ApiError::Forbidden(format!("open: the request is for another node than {caller}")));
        }

        let unexpected = || ApiError::Precondition("open: nobody waits for this stream (any more)".into());
        let PendingTunnel { node, sender, .. } = waiting.remove(&id).ok_or_else(unexpected)?;

        let (outbound, receiver) = mpsc::channel(MAX_QUEUED_FRAMES);
        sender.send(Tunnel { inbound, outbound, node }).map_err(|_| unexpected())?;
        Ok(ReceiverStream::new(receiver))
    }
}

impl Tunnel {
    /// The agent's next frame; `None` when the agent has completed the request successfully. Cancel safe.
    ///
    /// # Errors
    /// When the agent reports an error, or the stream breaks.
    pub async fn next(&mut self) -> Result<Option<Frame>, Status> {
        loop {
            match self.inbound.message().await {
                Ok(Some(TunnelFrame { frame: Some(Frame::End(TunnelEnd { code, message, details })) })) => {
                    return if code == 0 {
                        Ok(None)
                    } else {
                        Err(Status::with_details(Code::from_i32(code), message, details))
                    };
                }
                Ok(Some(TunnelFrame { frame: Some(frame) })) => return Ok(Some(frame)),
                Ok(Some(TunnelFrame { frame: None })) => {}
                Ok(None) => {
                    let status = Status::unavailable(format!("the stream from node {} has ended early", self.node));
                    return Err(unreachable(&self.node).attach(status));
                }
                Err(status) => {
                    let text = status.message();
                    let status = Status::unavailable(format!("the stream from node {} broke: {text}", self.node));
                    return Err(unreachable(&self.node).attach(status));
                }
            }
        }
    }

    /// Waits until the agent has completed the request, and returns its last frame.
    ///
    /// # Errors
    /// As [`Tunnel::next`].
    pub async fn finish(mut self) -> Result<Option<Frame>, Status> {
        let mut last_frame = None;
        while let Some(frame) = self.next().await? {
            last_frame = Some(frame);
        }
        Ok(last_frame)
    }
}

fn unreachable(node: &str) -> ErrorReason {
    ErrorReason::NodeUnreachable { node: node.to_owned() }
}

/// Wraps a frame for sending.
pub fn frame(frame: Frame) -> Result<TunnelFrame, Status> {
    Ok(TunnelFrame { frame: Some(frame) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_tenant_cannot_starve_the_others() {
        let mut waiting = HashMap::new();
        for (tenant, wanted) in
            [("ann", MAX_WAITING), ("bob", RESERVED_PER_TENANT), ("ann", 0), ("", RESERVED_PER_TENANT)]
        {
            let before = waiting.len();
            while has_capacity(&waiting, tenant) && waiting.len() - before <= wanted {
                let expected = PendingTunnel { node: "a".into(), tenant: tenant.into(), sender: oneshot::channel().0 };
                waiting.insert(waiting.len().to_string(), expected);
            }
            assert_eq!(waiting.len() - before, wanted, "{tenant:?}");
        }
    }
}
