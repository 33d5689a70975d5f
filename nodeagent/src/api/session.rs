//! Maintains the node agent's session with an API server: one long-lived bidirectional gRPC stream. The agent registers
//! the node and opens the stream. The API server sends a snapshot of the node's pods and then all changes; the agent
//! sends reports. When a session closes, the agent opens another one.
//!
//! The session only transfers messages. A [`SessionHandler`] handles the messages from the API server, and the
//! [`Outbox`] holds the agent's reports until the API server has acknowledged them. So the node's pods never wait for
//! the session.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use minipod_client::Servers;
use minipod_identity::NODE_REMOVED;
use minipod_proto::error_reason::ErrorReason;
use minipod_proto::v1::agent_message::Message;
use minipod_proto::v1::nodes_client::NodesClient;
use minipod_proto::v1::{
    AgentHello, AgentMessage, Heartbeat, HistoryPosition, RegisterRequest, RegisterResponse, ServerMessage,
    server_message,
};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;

use super::cluster::{Membership, Mismatch};
use super::dialer::{DialError, Dialer};
use super::leases::Leases;
use super::outbox::Outbox;
use super::rotation::Rotation;
use super::routes::KnownRoutes;
use super::servers::KnownServers;
use super::sources::Sources;
use super::tokens::Tokens;
use crate::previous_release;

/// Maximum number of messages buffered between the session and the connection. The number is small, so that the reports
/// stay in the outbox while the connection stalls. In the outbox, a newer report replaces an older one.
const SEND_QUEUE: usize = 16;
/// A session that has lasted this long shows that the API server works.
const LONG_SESSION: Duration = Duration::from_secs(10);
/// Size of the largest message that the agent accepts from the API server: there is no limit. The snapshot contains all
/// pods of the node, and finished pods stay until they are deleted. A node that runs jobs can have tens of thousands of
/// them.
const MAX_MESSAGE_BYTES: usize = usize::MAX;
/// How long the agent stays with an API server whose datastore it does not follow before it tries the next server.
const WRONG_DATASTORE_TIMEOUT: Duration = Duration::from_secs(30);

/// Why a session closed.
#[derive(Debug, thiserror::Error)]
pub enum SessionError {
    /// The agent cannot connect.
    #[error(transparent)]
    Dial(#[from] DialError),
    /// The API server rejected a call, or the connection broke.
    #[error("{operation}: {}", status.message())]
    Call {
        /// The operation, such as `register node`.
        operation: &'static str,
        /// The gRPC status.
        status: Box<tonic::Status>,
    },
    /// The API server has sent nothing for too long.
    #[error("the API server was unreachable for {0} ms")]
    Timeout(u128),
    /// The API server is not renewing leases, the time-limited permissions to run that pods with failover need (see
    /// `leases.rs`).
    #[error("the API server confirms no heartbeats, which the pods with minipod.dev/on-node-loss need")]
    NoLease,
    /// The node does not follow the API server's datastore. Another API server may have the right one.
    #[error("the API server's datastore is not the one that this node's pods come from")]
    WrongDatastore,
    /// The operator has accepted the API server's datastore, so the node must register again.
    #[error("the node follows another datastore")]
    Accepted,
    /// The agent has begun or ceased to support the cluster's level, so it must register again.
    #[error("the cluster's level has changed")]
    LevelChanged,
    /// The registration has failed: the agent cannot use the address ranges that the API server has assigned.
    #[error("registration: {0}")]
    Registration(String),
}

impl SessionError {
    /// Whether the API server refuses the node's certificate because the Node object was deleted.
    fn is_node_removed(&self) -> bool {
        matches!(self, SessionError::Call { status, .. } if status.metadata().contains_key(NODE_REMOVED))
    }

    /// Whether the API server is certain that another machine runs with this node's name or WireGuard key.
    fn is_duplicate(&self) -> bool {
        let SessionError::Call { status, .. } = self else { return false };
        matches!(ErrorReason::of(status), Some(ErrorReason::DuplicateNode | ErrorReason::DuplicateKey))
    }
}

fn call(operation: &'static str) -> impl FnOnce(tonic::Status) -> SessionError {
    move |status| SessionError::Call { operation, status: Box::new(status) }
}

/// The part of the agent that registers the node and handles the messages of a session.
pub trait SessionHandler {
    /// Builds the request that registers this node. `server` is the API server's URL if a new session is about to open.
    fn registration(&self, server: Option<&str>) -> RegisterRequest;

    /// Applies the response of an API server whose datastore the node follows.
    ///
    /// # Errors
    /// When the node cannot use the address ranges in the response.
    fn use_registration(&self, server: &str, response: &RegisterResponse) -> impl Future<Output = Result<(), String>>;

    /// Called when a session opens (`true`), and when it closes or fails to open (`false`).
    fn connected(&self, is_connected: bool);

    /// Handles a message from the API server at `server`. The session handles no other message until this is done.
    fn receive(&self, server: &str, message: ServerMessage) -> impl Future<Output = ()>;

    /// Waits until the state of the pod network has changed, and reports the node's new status. Must be cancel safe.
    fn report_network(&self) -> impl Future<Output = ()>;

    /// Called before each heartbeat.
    fn heartbeat(&self);

    /// Terminates all pods, because the Node object was deleted. The API server has removed the pods too, and does not
    /// accept the node's certificate any more.
    fn node_removed(&self) -> impl Future<Output = ()>;

    /// Called when the API server rejects this machine as the copy of a node. That lasts until
    /// [`SessionHandler::use_registration`].
    fn rejected_as_duplicate(&self) -> impl Future<Output = ()>;
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mode {
    Normal,
    UntilLevelIsSupported,
}

/// The agent components that sessions use.
#[derive(Debug)]
pub struct Sessions {
    /// The addresses of the API servers.
    pub servers: Servers,
    /// Additional API servers, whose addresses the agent has received in its sessions.
    pub known: KnownServers,
    /// Whether this is the agent of an installed machine, which may have an API server of its own.
    pub is_installed: bool,
    /// The pods' service account tokens, which the agent fetches over the session's connection.
    pub tokens: Arc<Tokens>,
    /// Connects to the API servers.
    pub dialer: Dialer,
    /// The node's name.
    pub node: String,
    /// The id of the machine's current boot.
    pub boot_id: String,
    /// The reports to send.
    pub outbox: Arc<Outbox>,
    /// The pods' leases, which the session renews with each heartbeat.
    pub leases: Arc<Leases>,
    /// The ConfigMaps, Secrets and PVCs that pods refer to, which the API server sends before its pod snapshot.
    pub sources: Arc<Sources>,
    /// The routes to the other nodes, which API servers have sent.
    pub routes: KnownRoutes,
    /// The cluster that the node's pods belong to.
    pub cluster: Arc<Membership>,
}

impl Sessions {
    /// Maintains a session with one of the API servers until the future is dropped.
    pub async fn run(&self, handler: &impl SessionHandler) {
        self.run_in_mode(handler, Mode::Normal).await;
    }

    /// Maintains sessions until the cluster has a level that this agent supports. The handler gets no message that
    /// concerns pods, so they need not be adopted yet.
    pub async fn run_until_level_is_supported(&self, handler: &impl SessionHandler) {
        self.run_in_mode(handler, Mode::UntilLevelIsSupported).await;
    }

    async fn run_in_mode(&self, handler: &impl SessionHandler, mode: Mode) {
        let mut rotation = Rotation::new(&self.servers, &self.node);
        let mut last_error = String::new();

        while mode == Mode::Normal || self.cluster.level.conflict().is_some() {
            let began = Instant::now();
            let server = rotation.current().to_owned();
            let Err(error) = self.session(handler, &rotation).await;
            handler.connected(false);
            self.tokens.use_session(None);

            // The addresses in `known` are TLS ports, so only an agent with credentials can use them.
            if self.dialer.credentials.is_some() {
                let own = self.is_installed.then(super::servers::own_server).flatten();
                rotation.set_learned(&Vec::from_iter(own.into_iter().chain(self.known.urls())));
            }

            if mode == Mode::Normal && error.is_node_removed() {
                handler.node_removed().await;
            }
            if mode == Mode::Normal && error.is_duplicate() {
                handler.rejected_as_duplicate().await;
            }

            let text = format!("{server}: {}", crate::report::chain(&error));
            match error {
                SessionError::Accepted | SessionError::LevelChanged => continue,
                // `Membership` has logged this already.
                SessionError::WrongDatastore => {}
                _ if text == last_error => tracing::debug!(error = %text, "session ended"),
                _ => {
                    tracing::warn!(error = %text, "no session with the API server: it is tried again");
                    last_error = text;
                }
            }

            sleep(rotation.leave(began.elapsed() > LONG_SESSION)).await;
        }
    }

    /// Waits for a session, and registers the node once more at its API server. Returns whether that server has stored
    /// the node's current status. The agent registers for this purpose because the API server does not acknowledge a
    /// node status that is sent on the session.
    pub async fn register_again(&self, handler: &impl SessionHandler) -> bool {
        let Some(channel) = self.tokens.connection().await else { return false };
        NodesClient::new(channel).register(handler.registration(None)).await.is_ok()
    }

    /// Runs one session with the current server of `rotation`, from connect to close. If all other servers have failed,
    /// the agent stays with this one even if it has the wrong datastore.
    async fn session(&self, handler: &impl SessionHandler, rotation: &Rotation) -> Result<Infallible, SessionError> {
        let server = rotation.current();
        let limit = rotation.response_timeout();
        let channel = self.dialer.connect_within(server, limit).await?;
        let mut client = NodesClient::new(channel.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES);
        let registered = self.register(handler, rotation, &mut client).await?;

        let is_rejected = self.cluster.mismatch().is_some();
        if is_rejected && !rotation.is_last() {
            return Err(SessionError::WrongDatastore);
        }

        let heartbeat_ms = u64::try_from(registered.heartbeat_interval_ms).unwrap_or(0).clamp(100, 60_000);

        let (sender, receiver) = mpsc::channel(SEND_QUEUE);
        let hello = self.hello(if is_rejected { None } else { registered.history });

        // The channel is new, so this send does not wait.
        let _ = sender.send(wrap(Message::Hello(hello))).await;

        let open = client.session(ReceiverStream::new(receiver));
        let response = timeout(limit, open)
            .await
            .map_err(|_| SessionError::Timeout(limit.as_millis()))?
            .map_err(call("open session"))?;

        handler.connected(true);
        let incoming = response.into_inner();
        if is_rejected {
            // If there are several API servers, the agent tries the next one after a while. With a single server it
            // stays.
            let time_limit = if self.servers.as_slice().len() > 1 { WRONG_DATASTORE_TIMEOUT } else { Duration::MAX };
            let serving = self.serve(handler, server, incoming, sender, heartbeat_ms);
            return timeout(time_limit, serving).await.unwrap_or(Err(SessionError::WrongDatastore));
        }

        self.tokens.use_session(Some(channel));
        self.outbox.rewind();
        if self.cluster.is_following() {
            self.sources.begin();
        }

        tracing::info!(server, "session with the API server is up");
        self.serve(handler, server, incoming, sender, heartbeat_ms).await
    }

    /// The first message of a session, which identifies the agent.
    fn hello(&self, history: Option<HistoryPosition>) -> AgentHello {
        AgentHello {
            node: self.node.clone(),
            boot_id: self.boot_id.clone(),
            agent_version: env!("CARGO_PKG_VERSION").to_owned(),
            routes_version: Some(self.routes.version()),
            history,
            ..previous_release::hello_flags()
        }
    }

    async fn register(
        &self,
        handler: &impl SessionHandler,
        rotation: &Rotation,
        client: &mut NodesClient<Channel>,
    ) -> Result<RegisterResponse, SessionError> {
        let server = rotation.current();
        let limit = rotation.response_timeout();
        let registered = timeout(limit, client.register(handler.registration(Some(server))))
            .await
            .map_err(|_| SessionError::Timeout(limit.as_millis()))?
            .map_err(call("register node"))?
            .into_inner();

        // An API server of another cluster assigns a different pod CIDR. The node keeps its pods, and so it also keeps
        // its pod CIDR.
        let had_conflict = self.cluster.level.conflict().is_some();
        self.cluster.registered(&registered);
        if self.cluster.is_following() {
            // The registration has reported the node as not ready.
            if had_conflict {
                return Err(SessionError::LevelChanged);
            }
            handler.use_registration(server, &registered).await.map_err(SessionError::Registration)?;
        }

        Ok(registered)
    }

    /// Receives and sends messages until the session closes.
    async fn serve(
        &self,
        handler: &impl SessionHandler,
        server: &str,
        mut incoming: tonic::Streaming<ServerMessage>,
        sender: mpsc::Sender<AgentMessage>,
        heartbeat_ms: u64,
    ) -> Result<Infallible, SessionError> {
        let period = Duration::from_millis(heartbeat_ms);
        let mut heartbeats = super::heartbeats::every(period);
        let mut idle_timeout = super::idle_timeout::IdleTimeout::new(period, Instant::now());
        let mut sequence = 0;
        self.leases.begin_session();

        loop {
            tokio::select! {
                // Cancel safe: `message` keeps a partly read frame in the stream.
                message = incoming.message() => {
                    let message = message.map_err(call("session"))?;
                    let ended = || tonic::Status::unavailable("the API server ended the session");
                    idle_timeout.reset(Instant::now());

                    let message = message.ok_or_else(ended).map_err(call("session"))?;
                    self.follow_level(&message)?;
                    handler.receive(server, message).await;
                }
                // Cancel safe, as the trait requires.
                () = handler.report_network() => {}
                // Cancel safe: `Notify` keeps a wake-up.
                () = self.cluster.accepted() => return Err(SessionError::Accepted),
                // Cancel safe: the outbox keeps a wake-up, and a message is only taken after a slot in the queue is
                // reserved for it.
                permit = self.next_to_send(&sender) => match permit {
                    Some((permit, message)) => permit.send(wrap(message)),
                    None => return Err(call("session")(tonic::Status::unavailable("the connection is gone"))),
                },
                // A datastore that has gone back still fences the pods that it knows, so those need not stop.
                // Cancel safe: `due` keeps returning at once until `request` is called.
                Ok(permit) = async { self.leases.due().await; sender.reserve().await },
                    if self.cluster.mismatch() != Some(Mismatch::OtherCluster) =>
                {
                    permit.send(wrap(Message::LeaseRequest(self.leases.request(crate::clock::boot_ms()))));
                }
                // Cancel safe: a cancelled wait consumes no tick.
                _ = heartbeats.tick() => {
                    if let Some(too_long) = idle_timeout.count_heartbeat(Instant::now()) {
                        return Err(SessionError::Timeout(too_long.as_millis()));
                    }
                    if !self.leases.heartbeat(crate::clock::boot_ms()) {
                        return Err(SessionError::NoLease);
                    }
                    sequence += 1;
                    handler.heartbeat();

                    // A full queue means that the connection has stalled. The idle timeout will then close the session.
                    let _ = sender.try_send(wrap(Message::Heartbeat(Heartbeat { sequence, server_time_ms: 0 })));
                }
            }
        }
    }

    /// Records a raised level. Only a registration lowers it, because the server's routes may lag behind the datastore.
    fn follow_level(&self, message: &ServerMessage) -> Result<(), SessionError> {
        let Some(server_message::Message::Routes(routes)) = &message.message else { return Ok(()) };
        let level = &self.cluster.level;
        if routes.cluster_level <= level.get() || self.cluster.mismatch().is_some() {
            return Ok(());
        }

        let was_supported = level.conflict().is_none();
        level.record(routes.cluster_level);
        if was_supported == level.conflict().is_none() { Ok(()) } else { Err(SessionError::LevelChanged) }
    }

    /// Waits until the send queue has a free slot and the outbox has a message. `None` when the connection is gone.
    async fn next_to_send<'a>(
        &self,
        sender: &'a mpsc::Sender<AgentMessage>,
    ) -> Option<(mpsc::Permit<'a, AgentMessage>, Message)> {
        loop {
            let permit = sender.reserve().await.ok()?;
            // Reports about the pods are for the datastore that the pods come from, and in the formats of its level.
            let is_rejected = !self.cluster.is_following();
            let next = if is_rejected { self.outbox.next_node_status() } else { self.outbox.next() };
            if let Some(message) = next {
                return Some((permit, message));
            }

            drop(permit);
            if is_rejected {
                self.outbox.added().await;
            } else {
                self.outbox.changed().await;
            }
        }
    }
}

fn wrap(message: Message) -> AgentMessage {
    AgentMessage { message: Some(message) }
}
