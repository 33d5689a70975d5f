//! A node agent's *session*: the long-lived gRPC stream on which the API server sends the node's pods, and the agent
//! reports their status.
//!
//! One task runs these loops. When any of them exits, the session closes:
//! - `read` receives the agent's messages. It echoes heartbeats immediately, even while the datastore is slow.
//! - `store_reports` writes the agent's status reports to the datastore.
//! - `send` sends pods (from a watch on the cache), their NetworkPolicies, cluster images (from `minictl image load`)
//!   and acknowledgements.
//! - `send_tables` sends changes to node routes, Services, ingress routes and API server addresses.
//! - `renewals` renews the lease under which the node runs pods that can fail over, see [`super::lease`].
//! - `grant_resizes` grants in-place pod resizes that are waiting for free resources.
//! - [`wakes::run`] wakes sleeping (scaled-to-zero) workloads.
//!
//! Each loop returns the error to close the stream with, or `None` if there is none to send.

use std::{
    collections::HashMap,
    pin::pin,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use futures_util::{
    StreamExt,
    future::{BoxFuture, OptionFuture},
    stream::FuturesUnordered,
};
use minipod_apiserver_cache::{Delivery, Filter, Subscription, WatchTermination, wire::EncodedMessage};
use minipod_apiserver_kinds::pod::merge_report;
use minipod_apiserver_storage::{CommitOutcome, Guard, KeyWrite, StoreError, StoreTransaction, error::ApiError, keys};
use minipod_apiserver_tunnels::{
    servers::second_addresses,
    sessions::{CloseReason, SessionSlot, Sessions},
};
use minipod_apiserver_write::{
    events::Recorder,
    registry::{Registry, RoutineReport, UpdateDecision, delete, returns_after_eviction},
};
use minipod_component_base::{backoff::Backoff, lock};
use minipod_proto::{
    Kind,
    deleted_volumes::ERASED_EARLY,
    event_sources::DAEMON_REPLACED,
    images,
    node_loss::{is_marked_silent, is_stopped_by_shutdown},
    v1::{
        AgentHello, ApiServers, Heartbeat, Node, NodeStatus, Object, Pod, PodGone, PodStatus, PodStatusAck,
        ServerMessage, Time, WakeRequest, agent_message, server_message, watch_event::Type,
    },
};
use tokio::sync::{Notify, mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use crate::{
    RouteTable, RouteTables,
    gateway::{AgentGateway, GatewayTables},
    history::AgentPosition,
    image_table::AgentImages,
    lease::LeaseRenewals,
    network::{AgentRules, RuleTables},
    origins::AgentOrigins,
    outage::{self, CONNECTED_MESSAGE, CONNECTED_REASON},
    peers,
    policies::{AgentPolicies, PolicyTables},
    pressure::sync_pressure_taints,
    register::connected_status,
    reports::{Inbound, InboundStream, Report, Reports, decode_status},
    routes::AgentRoutes,
    shutdown,
    sources::Sources,
    virtual_ips::{AgentVirtualIps, VirtualIpLists},
    wakes,
};

/// The messages to the agent.
pub type MessageStream = ReceiverStream<Result<EncodedMessage, Status>>;

/// Maximum number of messages queued for the agent's connection. Additional pod changes wait in the cache's bounded
/// queue.
const MAX_QUEUED_MESSAGES: usize = 32;
/// Maximum number of a node's reports that are written concurrently.
const MAX_CONCURRENT_WRITES: usize = 8;
/// How often to check whether a pending resize fits.
const RESIZE_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long a report's acknowledgement may wait for the resulting pod update, see [`Session::until_sent`].
const ACK_DELAY: Duration = Duration::from_millis(50);
/// Timeout for the first message of a session.
const HELLO_TIMEOUT: Duration = Duration::from_secs(10);

/// The server components that all sessions share.
pub struct SessionContext {
    /// Writes the reports.
    pub registry: Arc<Registry>,
    /// All sessions on this server.
    pub sessions: Arc<Sessions>,
    /// Records events.
    pub recorder: Recorder,
    /// Receives the name of each node whose session starts.
    pub begun_sessions: mpsc::Sender<String>,
    /// Routes to all nodes.
    pub routes: RouteTables,
    /// The Services.
    pub rules: RuleTables,
    /// The NetworkPolicies.
    pub policies: PolicyTables,
    /// The routing table of the gateway (the built-in ingress proxy).
    pub gateway: GatewayTables,
    /// The virtual IPs (*moving addresses* in the API).
    pub addresses: VirtualIpLists,
    /// A session closes when its agent sends nothing for this long.
    pub grace: Duration,
}

impl SessionContext {
    /// The addresses at which agents and pods can currently reach the API.
    pub fn api_servers(&self) -> ApiServers {
        ApiServers {
            addresses: self.sessions.servers.borrow().clone(),
            second_addresses: second_addresses(self.sessions.identity(), &self.registry.cache),
            service_address: self.registry.settings.get().services.api_address().to_string(),
        }
    }
}

/// Opens a session. `is_node`: the agent has authenticated with the node's certificate, so the session must close when
/// that certificate is revoked.
///
/// # Errors
/// When the first message is not a hello from a registered node, or the cache does not have the newest pods.
pub async fn open(
    shared: Arc<SessionContext>,
    mut inbound: InboundStream,
    is_node: bool,
) -> Result<MessageStream, ApiError> {
    let mut hello = read_hello(&mut inbound).await?;
    let node = keys::object_key(Kind::Node, "", &hello.node)?;

    // The session first sends a snapshot: the list of all pods of the node. The agent stops every pod that is not in
    // it. So the cache must have caught up with the datastore before the snapshot is taken.
    let revision = shared.registry.storage.revision().await?;
    shared.registry.cache.wait_for_revision(revision).await?;

    let position =
        hello.history.take().map(|registered| AgentPosition::new(&shared.registry, registered)).transpose()?;
    let revoked_before_us = is_node.then(|| shared.registry.cache.revoked_before_us(&node));
    if !shared.registry.cache.has(Kind::Node, &node) {
        return Err(ApiError::Precondition(format!("node {node} is not registered; call Register first")));
    }

    let filter = Filter::parse(Kind::Pod, "", "", &format!("spec.nodeName={node}"))?;
    let pods = shared.registry.cache.subscribe(Kind::Pod, filter, 0)?.without_bookmarks();

    let guard = write_record(&shared, &node).await?;
    let slot = shared.sessions.open(&node, guard.revision, revoked_before_us)?;
    tracing::info!(node, boot = hello.boot_id, version = hello.agent_version, "session");

    let (out, receiver) = mpsc::channel(MAX_QUEUED_MESSAGES);
    tokio::spawn(run(shared, slot, guard, inbound, pods, out, (hello, position)));
    Ok(ReceiverStream::new(receiver))
}

/// Reads the first message of a session, in which the agent identifies its node.
async fn read_hello(inbound: &mut InboundStream) -> Result<AgentHello, ApiError> {
    let message = match tokio::time::timeout(HELLO_TIMEOUT, inbound.next()).await {
        Ok(Some(Ok(Inbound::Decoded(first)))) => first.message,
        Ok(Some(Err(status))) => {
            return Err(ApiError::Unavailable(format!("the session broke before its hello: {status}")));
        }
        _ => None,
    };
    let Some(agent_message::Message::Hello(hello)) = message else {
        return Err(ApiError::invalid_field("message", "a session begins with hello"));
    };

    Ok(hello)
}

/// Records in the datastore that a node's session begins on this server. Returns a guard that makes transactions fail
/// once another session of the node has begun, on any API server.
async fn write_record(shared: &SessionContext, node: &str) -> Result<Guard, ApiError> {
    let write = KeyWrite::Put(keys::session(node), shared.sessions.encoded_record());
    let transaction = StoreTransaction { guards: Vec::new(), writes: vec![write] };

    match shared.registry.write_batched(transaction).await? {
        CommitOutcome::Done { revision } => Ok(Guard::new(keys::session(node), revision)),
        // Cannot happen: a transaction conflicts only if one of its guards fails, and this one has none.
        CommitOutcome::Conflict { .. } => {
            Err(ApiError::Unavailable(format!("the session of node {node} was not written")))
        }
    }
}

type MessageSender = mpsc::Sender<Result<EncodedMessage, Status>>;

async fn run(
    shared: Arc<SessionContext>,
    mut slot: SessionSlot,
    guard: Guard,
    inbound: InboundStream,
    pods: Subscription,
    out: MessageSender,
    (hello, position): (AgentHello, Option<AgentPosition>),
) {
    let node = slot.node.clone();
    // This fails only during shutdown.
    let _ = shared.begun_sessions.send(node.clone()).await;

    let reports = Reports::default();
    let resizes = WaitingResizes::default();
    let control = slot.sender.clone();
    let mut ended = slot.end.clone();
    let superseded = Notify::new();
    let (wakes, wake_requests) = mpsc::channel(wakes::MAX_WAITING);

    let tables = AgentTables {
        routes: AgentRoutes::Version(hello.routes_version.unwrap_or_default()),
        rules: AgentRules::new(shared.rules.clone(), &node),
        policies: AgentPolicies::new(shared.policies.clone()),
        gateway: AgentGateway::new(shared.gateway.clone(), &node),
    };

    let session = Session {
        shared: &shared,
        node: &node,
        reports: &reports,
        resizes: &resizes,
        renewals: LeaseRenewals::new(hello.boot_id),
        wakes,
        control,
        guard: &guard,
        superseded: &superseded,
        sent_revision: watch::Sender::new(0),
        out: &out,
        has_sent_snapshot: AtomicBool::new(false),
        position: position.as_ref(),
    };

    let superseded_elsewhere = async {
        superseded.notified().await;
        Some(Status::aborted(format!("another session of node {node} has begun at another API server")))
    };

    let closed_by_server = async {
        // The wait does not fail, because a new session sends the reason before it drops the sender.
        let reason = ended.wait_for(Option::is_some).await.ok().and_then(|reason| *reason);
        Some(close_status(&node, reason.unwrap_or(CloseReason::Replaced)))
    };

    // `FuturesUnordered` polls only the loop that was woken. There are thousands of sessions, and a new pod must not
    // poll all loops of its session. When one loop exits, the others are dropped. A transaction that is in flight may
    // or may not commit, so the agent repeats its reports in the next session.
    let mut loops: FuturesUnordered<BoxFuture<'_, Option<Status>>> = FuturesUnordered::new();
    loops.push(Box::pin(session.read(inbound)));
    loops.push(Box::pin(session.send(&mut slot, pods, tables)));
    loops.push(Box::pin(session.store_reports()));
    loops.push(Box::pin(session.grant_resizes()));
    loops.push(Box::pin(session.renewals.run(&shared.registry, (&node, &guard), shared.grace, &session.control)));
    loops.push(Box::pin(wakes::run(&shared.registry, &node, wake_requests, &session.control)));
    loops.push(Box::pin(closed_by_server));
    loops.push(Box::pin(superseded_elsewhere));

    let end = loops.next().await.flatten();
    drop(loops);
    drop(slot);

    tracing::info!(node, end = end.as_ref().map(Status::message), "session ended");
    if let Some(status) = end {
        // Do not block on an agent that has stopped reading.
        let _ = out.try_send(Err(status));
    }

    // Deletes the session's record, so that no API server relays requests for the node to this one. If another session
    // has begun meanwhile, the guard fails, and the new record stays.
    let delete_record = KeyWrite::Delete(guard.key.clone());
    if let Err(error) = shared.registry.storage.txn(vec![guard], vec![delete_record]).await {
        tracing::debug!(node, %error, "the session's end is not written");
    }

    if let Some(position) = &position {
        Box::pin(position.end_timeline(&shared.registry)).await;
    }
}

/// The gRPC status that tells the agent why this server has closed its session.
fn close_status(node: &str, reason: CloseReason) -> Status {
    match reason {
        CloseReason::Replaced => Status::aborted(format!("another session of node {node} has begun")),
        // The agent will try to register again. The API server rejects that, and the agent then stops its pods.
        CloseReason::Revoked => {
            Status::unauthenticated(format!("node {node} was deleted, and its certificate with it"))
        }
        CloseReason::NoStore => Status::unavailable("this API server cannot reach its datastore: try another one"),
        CloseReason::NewRanges => Status::unavailable("the cluster's address ranges have changed: register again"),
    }
}

/// The state of each table that the session sends.
struct AgentTables {
    routes: AgentRoutes,
    rules: AgentRules,
    policies: AgentPolicies,
    gateway: AgentGateway,
}

struct Session<'a> {
    shared: &'a SessionContext,
    node: &'a str,
    reports: &'a Reports,
    resizes: &'a WaitingResizes,
    renewals: LeaseRenewals,
    wakes: mpsc::Sender<WakeRequest>,
    control: mpsc::Sender<Box<ServerMessage>>,
    /// A transaction precondition that fails once the node opens another session on any API server. Reports are written
    /// with it, so that they cannot overwrite those of the next session.
    guard: &'a Guard,
    /// Notified when `guard` has failed.
    superseded: &'a Notify,
    /// The revision of the last pod change that `send` has forwarded.
    sent_revision: watch::Sender<i64>,
    /// The stream to the agent.
    out: &'a MessageSender,
    /// Until this is set, only `send` may write to `out`.
    has_sent_snapshot: AtomicBool,
    /// `None` if the agent does not follow the datastore's history.
    position: Option<&'a AgentPosition>,
}

impl Session<'_> {
    async fn read(&self, mut inbound: InboundStream) -> Option<Status> {
        // Resetting one timer is cheaper than starting a new one for each message.
        let mut idle_timeout = pin!(tokio::time::sleep(self.shared.grace));
        loop {
            // Both arms are cancel safe.
            let message = tokio::select! {
                biased;
                message = inbound.next() => match message? {
                    Ok(message) => message,
                    Err(status) => {
                        tracing::debug!(node = self.node, %status, "the session's stream broke");
                        return None;
                    }
                },
                () = &mut idle_timeout => {
                    let seconds = self.shared.grace.as_secs_f64();
                    return Some(Status::deadline_exceeded(format!("node {} was unreachable for {seconds} \
                        s", self.node)));
                }
            };

            idle_timeout.as_mut().reset(tokio::time::Instant::now() + self.shared.grace);
            self.shared.sessions.record_contact(self.node);

            let outcome = match message {
                Inbound::Report(report) => self.reports.pod(report),
                Inbound::Decoded(decoded) => decoded.message.map_or(Ok(()), |message| self.receive(message)),
            };
            if let Err(status) = outcome {
                return Some(status);
            }
        }
    }

    /// Handles one message from the agent. An error closes the session.
    fn receive(&self, message: agent_message::Message) -> Result<(), Status> {
        match message {
            agent_message::Message::Heartbeat(Heartbeat { sequence, .. }) => self.echo(sequence),
            agent_message::Message::LeaseRequest(request) => self.renewals.submit(request),
            agent_message::Message::WakeRequest(request) => drop(self.wakes.try_send(request)),
            agent_message::Message::LoadedRoutingRevision(revision) => {
                self.shared.sessions.record_routing(self.node, revision)
            }
            agent_message::Message::LayerOwners(owners) => self.name_gone_owners(owners),
            agent_message::Message::PodStatus(report) => self.reports.pod(report.into())?,
            agent_message::Message::NodeStatus(status) => self.reports.node(status),
            agent_message::Message::Event(event)
                if event.pod.is_empty()
                    && [images::REMOVED, DAEMON_REPLACED, ERASED_EARLY].contains(&event.reason.as_str()) =>
            {
                if let Some(node) = self.shared.registry.cache.get(Kind::Node, self.node) {
                    self.shared.recorder.of_node(node.object.meta(), (&event.r#type, &event.reason, event.message));
                }
            }
            agent_message::Message::Event(event) => match keys::object_key(Kind::Pod, &event.namespace, &event.pod) {
                Ok(_) => self.shared.recorder.reported(event, self.node),
                Err(error) => tracing::debug!(node = self.node, %error, "an event is refused"),
            },
            agent_message::Message::Hello(_) => {
                return Err(Status::invalid_argument("message: hello comes once, first"));
            }
        }

        Ok(())
    }

    /// The agent asks again, so a full channel may drop the response.
    fn name_gone_owners(&self, mut asked: minipod_proto::v1::LayerOwners) {
        let cache = &self.shared.registry.cache;
        asked.owners.retain(|owner| {
            let stored = cache.get(Kind::ReplicaSet, &format!("{}/{}", owner.namespace, owner.name));
            stored.is_none_or(|entry| *entry.summary.uid != owner.uid)
        });

        if !asked.owners.is_empty() && self.has_sent_snapshot.load(Relaxed) {
            let response = ServerMessage { message: Some(server_message::Message::GoneLayerOwners(asked)) };
            let _ = self.out.try_send(Ok(EncodedMessage::Plain(Box::new(response))));
        }
    }

    /// Echoes a heartbeat. A full channel drops the echo, but then other messages show that the server is alive.
    fn echo(&self, sequence: u64) {
        let reply = Heartbeat { sequence, server_time_ms: self.shared.registry.now().unix_ms() };
        let echo = Box::new(ServerMessage { message: Some(server_message::Message::Heartbeat(reply)) });

        if self.has_sent_snapshot.load(Relaxed) {
            let _ = self.out.try_send(Ok(EncodedMessage::Plain(echo)));
            if let Ok(permit) = self.out.try_reserve()
                && let Some(position) = self.new_position()
            {
                permit.send(Ok(position));
            }
        } else {
            let _ = self.control.try_send(echo);
        }
    }

    fn new_position(&self) -> Option<EncodedMessage> {
        self.position?.advance(&self.shared.registry)
    }

    /// Sends the node routes, Services and NetworkPolicies, then the snapshot of the node's pods, and then all changes.
    async fn send(&self, slot: &mut SessionSlot, mut pods: Subscription, tables: AgentTables) -> Option<Status> {
        let AgentTables { mut routes, mut rules, mut policies, gateway } = tables;

        // Routes go first, so that pods can reach other nodes. The table may lag behind the cache, and an outdated
        // encryption stage (WireGuard rollout phase) would let the agent send unencrypted packets.
        let cache = &self.shared.registry.cache;
        let is_current =
            |table: &RouteTable| table.stage == cache.encryption_stage() && table.level == cache.level().level;
        let mut route_tables = self.shared.routes.clone();
        let table = route_tables
            .wait_for(|table| table.as_deref().is_some_and(is_current))
            .await
            .ok()
            .and_then(|table| table.clone())?;

        self.send_all([routes.update(table, self.node)]).await?;

        // Service names and NetworkPolicies must be in place before the first pods start.
        let mut first = rules.next().await;
        // This message replaces the agent's entire state, so it must contain both tables. Protobuf merges
        // concatenated messages.
        if let EncodedMessage::NetworkRules(message) = &mut first {
            let mut parts = policies.before_pods().await;
            parts.push(message.clone());
            *message = parts.concat().into();
        }
        self.send_all([first]).await?;

        // Cluster images go before the pods, so that the agent does not try to pull them from a registry.
        let mut images = match AgentImages::new(cache, self.node) {
            Ok(images) => images,
            Err(error) => return Some(error.into()),
        };
        self.send_all(images.unsent()).await?;

        let origins = match AgentOrigins::new(cache, self.node) {
            Ok(origins) => origins,
            Err(error) => return Some(error.into()),
        };

        let mut sources = Sources::new(Arc::clone(&self.shared.registry.cache));
        match self.messages_of(pods.next().await, &mut sources, origins.as_ref(), true) {
            Ok(snapshot) => self.send_all(snapshot).await?,
            Err(error) => return Some(error.into()),
        }

        self.has_sent_snapshot.store(true, Relaxed);

        // As in `run`, only the loop that was woken is polled. So a pod change does not poll the tables.
        let mut loops: FuturesUnordered<BoxFuture<'_, Option<Status>>> = FuturesUnordered::new();
        loops.push(Box::pin(self.send_changes(slot, pods, sources, policies, images, origins)));
        loops.push(Box::pin(self.send_tables(route_tables, routes, rules, gateway)));
        loops.next().await.flatten()
    }

    /// Sends changes to the pods and to their ConfigMaps, Secrets, PVCs, policies, images and namespaces, as well as
    /// messages from other tasks.
    async fn send_changes(
        &self,
        slot: &mut SessionSlot,
        mut pods: Subscription,
        mut sources: Sources,
        mut policies: AgentPolicies,
        mut images: AgentImages,
        mut origins: Option<AgentOrigins>,
    ) -> Option<Status> {
        loop {
            // All arms are cancel safe.
            let messages = tokio::select! {
                biased;
                next = pods.next() => {
                    let first = policies.before_pods().await;
                    self.send_all(first.into_iter().map(EncodedMessage::NetworkRules)).await?;
                    self.send_all(images.unsent()).await?;
                    self.messages_of(next, &mut sources, origins.as_ref(), false)
                }
                changed = images.next() => changed.map_err(ApiError::from),
                changed = sources.changed() => changed.map_err(ApiError::from),
                Some(message) = slot.control.recv() => Ok(vec![EncodedMessage::Plain(message)]),
                messages = policies.next() => Ok(messages.into_iter().map(EncodedMessage::NetworkRules).collect()),
                Some(changed) = OptionFuture::from(origins.as_mut().map(AgentOrigins::next)) => {
                    changed.map(Vec::from_iter).map_err(ApiError::from)
                }
            };

            match messages {
                Ok(messages) => self.send_all(messages).await?,
                Err(error) => return Some(error.into()),
            }
        }
    }

    async fn send_tables(
        &self,
        mut routes: RouteTables,
        mut agent_routes: AgentRoutes,
        mut rules: AgentRules,
        mut gateway: AgentGateway,
    ) -> Option<Status> {
        let mut addresses = AgentVirtualIps::new(self.node, self.shared.addresses.clone());

        let mut servers = self.shared.sessions.servers.subscribe();
        // The agent got the list of API servers when it registered. More servers may have started since then, so the
        // session sends the list again unless this server is the only one.
        if servers.borrow().len() > 1 {
            servers.mark_changed();
        }

        let mut announcements = self.shared.sessions.table_revisions.announcements();
        let mut unsent_revision = None;

        loop {
            // All arms are cancel safe.
            let message = tokio::select! {
                biased;
                Ok(()) = routes.changed() => {
                    let table = routes.borrow_and_update().clone()?;
                    agent_routes.update(table, self.node)
                }
                message = rules.next() => message,
                messages = gateway.next() => {
                    self.send_all(messages).await?;
                    continue;
                }
                message = addresses.next() => message,
                Ok(()) = servers.changed() => {
                    let message = server_message::Message::ApiServers(self.shared.api_servers());
                    EncodedMessage::Plain(Box::new(ServerMessage { message: Some(message) }))
                }
                // A revision takes another iteration, so that the arms above first send the tables that it stands for.
                Some(revision) = std::future::ready(unsent_revision) => {
                    unsent_revision = None;
                    let message = server_message::Message::RoutingRevision(revision);
                    EncodedMessage::Plain(Box::new(ServerMessage { message: Some(message) }))
                }
                Ok(()) = announcements.changed() => {
                    unsent_revision = Some(*announcements.borrow_and_update());
                    continue;
                }
                () = self.out.closed() => return None,
            };
            self.send_all([message]).await?;
        }
    }

    /// Returns `None` if the stream is closed.
    async fn send_all(&self, messages: impl IntoIterator<Item = EncodedMessage>) -> Option<()> {
        for message in messages {
            self.out.send(Ok(message)).await.ok()?;
        }
        Some(())
    }

    /// Converts the next pod watch events into messages.
    fn messages_of(
        &self,
        next: Result<Vec<Delivery>, WatchTermination>,
        sources: &mut Sources,
        origins: Option<&AgentOrigins>,
        is_snapshot: bool,
    ) -> Result<Vec<EncodedMessage>, ApiError> {
        let deliveries = next?;
        self.resizes.observe(&deliveries);
        self.sent_revision.send_replace(deliveries.last().map_or(0, |last| last.revision));

        let origins_message = origins.and_then(|origins| origins.before(&deliveries, is_snapshot));
        let has_new_pod = deliveries.iter().any(|delivery| delivery.kind == Type::Added);
        let position_message = if has_new_pod { self.new_position() } else { None };

        let mut messages = pod_messages(sources, deliveries, is_snapshot)?;
        messages.splice(..0, position_message.into_iter().chain(origins_message));

        Ok(messages)
    }

    /// Writes the newest report of each pod. Runs until it is dropped.
    async fn store_reports(&self) -> Option<Status> {
        if !self.is_stored_as_connected().await {
            // Node writes are rare. Their future is boxed, so that it does not use memory in every session.
            Box::pin(self.retry_write(|| self.store_node(None))).await;
        }

        loop {
            let (node, pods) = self.reports.take().await;
            if let Some(status) = node {
                Box::pin(self.retry_write(|| self.store_node(Some(&status)))).await;
            }
            futures_util::stream::iter(pods)
                .for_each_concurrent(MAX_CONCURRENT_WRITES, |report| self.store_pod(report))
                .await;
        }
    }

    /// Whether the Node had a Ready condition and was not marked unreachable (*silent*) after the session record was
    /// written. If another server was about to mark it unreachable before then, that write can no longer succeed.
    async fn is_stored_as_connected(&self) -> bool {
        let cache = &self.shared.registry.cache;
        let is_connected = |node: &Node| node.condition("Ready").is_some() && !is_marked_silent(node);
        cache.wait_for_revision(self.guard.revision).await.is_ok()
            && cache.get(Kind::Node, self.node).is_some_and(|entry| entry.object.as_node().is_some_and(is_connected))
    }

    /// Grants resizes that wait for free resources, in pod priority order. It retries when the waiting resizes or the
    /// node's ledger (the datastore's record of its used resources) have changed. Runs until it is dropped.
    async fn grant_resizes(&self) -> Option<Status> {
        let registry = &self.shared.registry;
        let mut last_attempt = (0, 0);
        loop {
            let (resizes, version) = self.resizes.wait().await;
            let ledger = registry.cache.ledgers(std::iter::once(self.node)).into_iter().flatten().next();
            let ledger_revision = ledger.map_or(0, |(_, revision)| revision);

            let attempt = (ledger_revision, version);
            if attempt != last_attempt {
                for key in resizes {
                    match registry.grant_resize(&key).await {
                        Ok(true) => self.resizes.forget(&key),
                        Ok(false) => {}
                        Err(error) => tracing::debug!(node = self.node, key, %error, "a resize waits on"),
                    }
                }
                last_attempt = attempt;
            }

            tokio::time::sleep(RESIZE_POLL_INTERVAL).await;
        }
    }

    /// Retries a write until it succeeds. Returns an error only if another attempt would give the same error.
    async fn retry_write<F: Future<Output = Result<(), ApiError>>>(&self, write: impl Fn() -> F) -> Option<ApiError> {
        let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));
        loop {
            match write().await {
                Ok(()) => return None,
                Err(
                    ApiError::Unavailable(_)
                    | ApiError::Stale { .. }
                    // A full datastore will have space again, and then the report must be written.
                    | ApiError::Store(
                        StoreError::Unavailable { .. } | StoreError::Uncertain { .. } | StoreError::Full { .. },
                    ),
                ) => tokio::time::sleep(backoff.next_wait()).await,
                Err(ApiError::Overtaken(_)) => {
                    self.superseded.notify_one();
                    // The session is closing, which drops this future.
                    std::future::pending::<()>().await;
                }
                Err(error) => {
                    tracing::debug!(node = self.node, %error, "a report is refused");
                    return Some(error);
                }
            }
        }
    }

    async fn store_node(&self, reported: Option<&NodeStatus>) -> Result<(), ApiError> {
        let now = self.shared.registry.now();
        let table = self.shared.routes.borrow().clone();

        let mut outage_seconds = None;
        let mut was_shut_down = false;
        let written =
            self.shared.registry.modify_without_admission_while(Kind::Node, self.node, Some(self.guard), |object| {
                let Some(old) = object.as_node() else { return Ok(UpdateDecision::Keep) };
                outage_seconds = outage::unreachable_seconds(old, now);
                was_shut_down = minipod_proto::node_loss::is_shut_down(old);

                let mut node = old.clone();
                let status = next_node_status(old, reported, table.as_deref(), now);
                if without_heartbeats(&status) == without_heartbeats(old.status()) {
                    return Ok(UpdateDecision::Keep);
                }

                node.status = Some(status);
                minipod_proto::node_loss::clear_unreachable(&mut node);
                sync_pressure_taints(&mut node, now);
                Ok(UpdateDecision::put(node))
            });
        let node = written.await?.object;

        outage::record_reconnect(&self.shared.recorder, node.meta(), outage_seconds);
        shutdown::record_change(&self.shared.recorder, was_shut_down, &node);
        Ok(())
    }

    async fn store_pod(&self, report: Report) {
        let refused = match keys::object_key(Kind::Pod, &report.namespace, &report.name) {
            Ok(key) => self.retry_write(|| self.write_report(&key, &report)).await,
            Err(error) => Some(error),
        };
        let ack = PodStatusAck {
            uid: report.uid,
            sequence: report.sequence,
            error: refused.map(|error| error.to_string()).unwrap_or_default(),
        };

        // If the stream has ended, `send` notices it.
        let message = Box::new(ServerMessage { message: Some(server_message::Message::PodStatusAck(ack)) });
        let _ = self.control.send(message).await;
    }

    async fn write_report(&self, key: &str, report: &Report) -> Result<(), ApiError> {
        if let Some(routine) = self.as_routine(key, report)
            && let Some(revision) = self.shared.registry.write_routine_report(routine, self.guard).await?
        {
            self.until_sent(revision).await;
            return Ok(());
        }

        // The future is boxed, because otherwise its size would add to every report.
        Box::pin(self.write_any_report(key, report)).await
    }

    /// Prepares the fast path for a routine status update. `None` if the report needs [`Session::write_any_report`],
    /// which also determines why a report is rejected.
    fn as_routine(&self, key: &str, report: &Report) -> Option<RoutineReport> {
        let pod = self.shared.registry.cache.get(Kind::Pod, key)?;
        if report.finished || *pod.summary.uid != report.uid || pod.node() != self.node {
            return None;
        }

        let status = decode_status(report.status.as_ref()?).ok()?;
        if is_stopped_by_shutdown(&status) {
            return None;
        }

        RoutineReport::new(&pod, status)
    }

    async fn write_any_report(&self, key: &str, report: &Report) -> Result<(), ApiError> {
        let registry = &self.shared.registry;
        let mut is_stopped = false;
        if let Some(status) = &report.status {
            let written = registry.modify_without_admission_while(Kind::Pod, key, Some(self.guard), |object| {
                let pod = self.reported_pod(object, report)?;
                let reported = decode_status(status)?;
                is_stopped = is_stopped_by_shutdown(&reported);

                let status = merge_report(pod, reported);
                Ok(if pod.status.as_ref() == Some(&status) {
                    UpdateDecision::Keep
                } else {
                    UpdateDecision::put(with_status(pod, status))
                })
            });
            self.until_sent(written.await?.revision).await;
        }

        if !report.finished {
            let session = (self.node, self.guard, self.renewals.boot_id.as_str());
            if is_stopped {
                shutdown::move_pod((registry, &self.shared.recorder), session, key, &report.uid).await?;
            }
            return Ok(());
        }

        // The agent reports a pod's termination only once, so this decision must not rely on a cache that lacks the
        // pod's deletion timestamp. `modify_without_admission_while` ensures that: before it accepts `Keep`, it checks
        // the pod in the datastore.
        let removed = registry.modify_without_admission_while(Kind::Pod, key, Some(self.guard), |object| {
            let pod = self.reported_pod(object, report)?;
            if !pod.is_terminating() {
                return Ok(UpdateDecision::Keep);
            }

            if returns_after_eviction(pod) {
                let (replacement, ..) = registry.successor_of(pod)?;
                Ok(UpdateDecision::put(replacement))
            } else {
                Ok(delete::force_remove(object, None, registry.now()))
            }
        });
        removed.await.map(drop)
    }

    /// Waits up to `ACK_DELAY` until the session sends the pod's change with this revision to the agent. The change and
    /// the report's acknowledgement can then share one packet.
    async fn until_sent(&self, revision: i64) {
        // After the timeout, the acknowledgement is sent on its own.
        let mut sent_revision = self.sent_revision.subscribe();
        let _ = tokio::time::timeout(ACK_DELAY, sent_revision.wait_for(|sent| *sent >= revision)).await;
    }

    /// The reported pod, if it still exists and is bound to this node.
    fn reported_pod<'p>(&self, object: &'p Object, report: &Report) -> Result<&'p Pod, ApiError> {
        let uid = &object.meta().uid;
        let pod = match object.as_pod() {
            Some(pod) if *uid == report.uid => pod,
            _ => {
                let key = object.key();
                let message = format!("pod {key} has the uid {uid}, not {}: the one reported is gone", report.uid);
                return Err(ApiError::Precondition(message));
            }
        };

        if pod.node_name() != Some(self.node) {
            let key = object.key();
            let node = pod.node_name().unwrap_or("no node");
            return Err(ApiError::Precondition(format!("pod {key} is bound to {node}, not to {}", self.node)));
        }

        Ok(pod)
    }
}

/// The status to store for a connected node. `reported` is `None` at the start of a session.
fn next_node_status(old: &Node, reported: Option<&NodeStatus>, table: Option<&RouteTable>, now: Time) -> NodeStatus {
    let status = match reported {
        Some(reported) => {
            let with_resources = crate::extended_resources::with_stored(reported.clone(), old.status());
            peers::after_report(with_resources, old, table)
        }
        // The node's last status is still valid, except that the node is reachable again.
        None => {
            let mut status = old.status().clone();
            if is_marked_silent(old) {
                status.set_condition("Ready", "True", CONNECTED_REASON, CONNECTED_MESSAGE, now);
            }
            status
        }
    };

    connected_status(status, Some(old.status()), now)
}

/// The messages for pod changes. Objects that a pod refers to come before the pod. Removals of objects that no pod
/// needs any more come last.
fn pod_messages(
    sources: &mut Sources,
    deliveries: Vec<Delivery>,
    is_snapshot: bool,
) -> Result<Vec<EncodedMessage>, ApiError> {
    let mut messages = Vec::new();
    for delivery in &deliveries {
        let Some(entry) = &delivery.entry else { continue };
        if delivery.kind == Type::Deleted {
            sources.release_pod(&entry.summary.uid);
        } else {
            messages.extend(sources.track_pod(entry)?);
        }
    }

    if is_snapshot {
        messages.push(EncodedMessage::Snapshot(deliveries.into_iter().filter_map(|delivery| delivery.entry).collect()));
    } else {
        messages.extend(deliveries.into_iter().filter_map(pod_message));
    }

    messages.extend(sources.remove_unreferenced());
    Ok(messages)
}

fn pod_message(delivery: Delivery) -> Option<EncodedMessage> {
    let entry = delivery.entry?;
    if delivery.kind != Type::Deleted {
        return Some(EncodedMessage::Upsert(entry));
    }

    let meta = entry.object.meta();
    let deleted = PodGone { namespace: meta.namespace.clone(), name: meta.name.clone(), uid: meta.uid.clone() };
    Some(EncodedMessage::Plain(Box::new(ServerMessage { message: Some(server_message::Message::PodGone(deleted)) })))
}

/// A copy of the pod with another status.
fn with_status(pod: &Pod, status: PodStatus) -> Pod {
    let api_version = pod.api_version.clone();
    let kind = pod.kind.clone();
    Pod { api_version, kind, metadata: pod.metadata.clone(), spec: pod.spec.clone(), status: Some(status) }
}

/// A copy of the status without its heartbeat times, which alone are not worth a write.
fn without_heartbeats(status: &NodeStatus) -> NodeStatus {
    let mut status = status.clone();
    for condition in &mut status.conditions {
        condition.last_heartbeat_time = None;
    }
    status
}

/// The node's pods whose resize waits for free resources.
#[derive(Default)]
struct WaitingResizes {
    waiting: Mutex<ResizeQueue>,
    added: Notify,
}

#[derive(Default)]
struct ResizeQueue {
    /// The priority of each pod, by key.
    priorities: HashMap<String, i32>,
    /// Incremented whenever the watch reports a pod with a pending resize.
    version: u64,
}

impl WaitingResizes {
    fn observe(&self, deliveries: &[Delivery]) {
        let mut waiting = lock(&self.waiting);
        for delivery in deliveries {
            let Some(pod) = &delivery.entry else { continue };
            if let Some(priority) = pod.summary.waiting_resize_priority
                && delivery.kind != Type::Deleted
            {
                waiting.priorities.insert(pod.key.clone(), priority);
                waiting.version += 1;
                self.added.notify_one();
            } else if !waiting.priorities.is_empty() {
                waiting.priorities.remove(&pod.key);
            }
        }
    }

    fn forget(&self, key: &str) {
        lock(&self.waiting).priorities.remove(key);
    }

    /// Waits until there are waiting pods. Returns their keys, by descending priority, and the queue's version.
    async fn wait(&self) -> (Vec<String>, u64) {
        loop {
            {
                let waiting = lock(&self.waiting);
                if !waiting.priorities.is_empty() {
                    let mut all: Vec<(i32, &String)> =
                        waiting.priorities.iter().map(|(key, priority)| (priority.saturating_neg(), key)).collect();
                    all.sort();
                    return (all.into_iter().map(|(_, key)| key.clone()).collect(), waiting.version);
                }
            }

            self.added.notified().await;
        }
    }
}
