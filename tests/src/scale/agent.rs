//! A simulated node that loads the API server as the real node agent does.
//!
//! It has its own TLS connection and certificate, and sends heartbeats over its session, the node's control stream to
//! the API server. It reports each new pod as pending and then as running, and resends unacknowledged reports after
//! reconnecting. It sends no events and fetches no tokens.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use minipod_client::Servers;
use minipod_proto::v1::agent_message::Message;
use minipod_proto::v1::{AgentHello, AgentMessage, Heartbeat, ObjectMeta, PodStatusAck, RegisterRequest};
use prost::Message as _;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};
use tokio_stream::wrappers::UnboundedReceiverStream;

use super::dialer::Dialer;
use super::objects;
use super::rotation::Rotation;
use crate::e2e::load::node_name;
use crate::e2e::pod_tracker::PodTracker;
use crate::target::Target;
use crate::wire;

/// A session of this length resets the reconnect back-off.
const LONG_SESSION: Duration = Duration::from_secs(10);

/// The part of a `ServerMessage` that the node reads.
#[derive(Clone, PartialEq, prost::Message)]
struct PartialServerMessage {
    #[prost(message, optional, tag = "1")]
    snapshot: Option<PodNames>,
    #[prost(message, optional, tag = "2")]
    upsert: Option<NamedPod>,
    #[prost(message, optional, tag = "4")]
    ack: Option<PodStatusAck>,
    #[prost(message, optional, tag = "7")]
    routes: Option<PartialRoutes>,
}

/// The part of a `PodList` that the node reads.
#[derive(Clone, PartialEq, prost::Message)]
struct PodNames {
    #[prost(message, repeated, tag = "4")]
    items: Vec<NamedPod>,
}

/// The part of a `Pod` that the node reads.
#[derive(Clone, PartialEq, prost::Message)]
struct NamedPod {
    #[prost(message, optional, tag = "3")]
    metadata: Option<Names>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Names {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "3")]
    namespace: String,
    #[prost(string, tag = "4")]
    uid: String,
}

/// The part of `Routes` that the node reads.
#[derive(Clone, PartialEq, prost::Message)]
struct PartialRoutes {
    #[prost(string, tag = "2")]
    version: String,
}

/// The part of a `RegisterResponse` that the node reads.
#[derive(Clone, PartialEq, prost::Message)]
struct PartialRegisterResponse {
    #[prost(int64, tag = "3")]
    heartbeat_interval_ms: i64,
}

/// An `AgentMessage` with a report about a pod.
#[derive(prost::Message)]
struct WithReport {
    #[prost(message, optional, tag = "3")]
    report: Option<EncodedReport>,
}

/// A `PodStatusReport` whose status is already encoded.
#[derive(Clone, PartialEq, prost::Message)]
struct EncodedReport {
    #[prost(string, tag = "1")]
    namespace: String,
    #[prost(string, tag = "2")]
    name: String,
    #[prost(string, tag = "3")]
    uid: String,
    #[prost(bytes = "vec", tag = "4")]
    status: Vec<u8>,
    #[prost(uint64, tag = "5")]
    sequence: u64,
}

/// Counters summed over all nodes.
#[derive(Debug, Default)]
pub struct Totals {
    /// Sessions in which a node has received its pods and routes, including closed ones.
    pub sessions: AtomicUsize,
    /// Pods that the API server has stored as Running.
    pub running: AtomicUsize,
    /// Reports that the API server has refused, and pods that were missing in a snapshot.
    pub faults: AtomicUsize,
}

/// A pod of the node.
struct OwnPod {
    namespace: String,
    name: String,
    uid: String,
    /// `None` until the container runs.
    restarts: Option<i32>,
    /// The sequence number of the pod's newest report, until the API server acknowledges it.
    unacknowledged: Option<u64>,
}

/// One simulated node.
pub struct Agent {
    index: usize,
    target: Target,
    tracker: Arc<PodTracker>,
    totals: Arc<Totals>,
    pods: Vec<OwnPod>,
    /// The sequence number of the newest report.
    sequence: u64,
    routes_version: String,
    /// The pod whose container restarts next.
    next_restart: usize,
}

type Sender = mpsc::UnboundedSender<Bytes>;
type Failure = Box<dyn std::error::Error + Send + Sync>;

fn send(sender: &Sender, message: Message) {
    send_encoded(sender, &AgentMessage { message: Some(message) });
}

fn send_encoded(sender: &Sender, message: &impl prost::Message) {
    // If the connection is gone, the incoming stream ends too, and that ends the session.
    let _ = sender.send(message.encode_to_vec().into());
}

impl Agent {
    /// Creates the node with this index, which records its pods in the tracker.
    pub fn new(index: usize, target: Target, tracker: Arc<PodTracker>, totals: Arc<Totals>) -> Agent {
        let routes_version = String::new();
        Agent { index, target, tracker, totals, pods: Vec::new(), sequence: 0, routes_version, next_restart: 0 }
    }

    /// Keeps a session open until the future is dropped. For each value from `restarts`, the node reports that restart
    /// count for one of its containers.
    pub async fn run(mut self, servers: Servers, mut restarts: mpsc::UnboundedReceiver<i32>) {
        let mut rotation = Rotation::new(&servers, &node_name(self.index));
        loop {
            let began = Instant::now();
            let Err(error) = self.session(&rotation, &mut restarts).await;
            if self.index == 0 {
                eprintln!("    {} has no session: {error}", node_name(self.index));
            }
            sleep(rotation.leave(began.elapsed() > LONG_SESSION)).await;
        }
    }

    async fn session(
        &mut self,
        rotation: &Rotation,
        restarts: &mut mpsc::UnboundedReceiver<i32>,
    ) -> Result<Infallible, Failure> {
        let server = rotation.current();
        let limit = rotation.response_timeout();
        let channel = Dialer { credentials: self.target.credentials() }.connect_within(server, limit).await?;
        let node = Some(objects::node(self.index));
        let agent_id = format!("{:032x}", self.index);
        let request = RegisterRequest { node, agent_id, ..RegisterRequest::default() }.encode_to_vec();
        let register = wire::unary(channel.clone(), "/minipod.v1.Nodes/Register", request.into());
        let registered: PartialRegisterResponse = timeout(limit, register).await??;
        let (sender, receiver) = mpsc::unbounded_channel();
        let hello = AgentHello {
            wants_network_rules: true,
            selects_pods: true,
            runs_gateway: true,
            node: node_name(self.index),
            boot_id: format!("{:032x}", self.index),
            agent_version: env!("CARGO_PKG_VERSION").to_owned(),
            routes_version: Some(self.routes_version.clone()),
            ..AgentHello::default()
        };
        send(&sender, Message::Hello(hello));

        let outgoing = UnboundedReceiverStream::new(receiver);
        let open = wire::streams::<PartialServerMessage>(channel.clone(), "/minipod.v1.Nodes/Session", outgoing);
        let mut incoming = timeout(limit, open).await??;
        for slot in 0..self.pods.len() {
            if self.pods[slot].unacknowledged.is_some() {
                self.report(slot, &sender);
            }
        }

        let every = Duration::from_millis(u64::try_from(registered.heartbeat_interval_ms)?.max(100));
        let mut heartbeats = super::heartbeats::every(every);
        let mut sequence = 0;
        loop {
            // All arms are cancel safe.
            tokio::select! {
                message = incoming.message() => {
                    let mut message = message?.ok_or("the API server ended the session")?;
                    if let Some(routes) = message.routes.take() {
                        self.routes_version = routes.version;
                    }
                    if message.snapshot.is_some() {
                        self.totals.sessions.fetch_add(1, Relaxed);
                    }
                    self.receive(message, &sender);
                }
                Some(count) = restarts.recv() => self.restart(count, &sender),
                _ = heartbeats.tick() => {
                    sequence += 1;
                    send(&sender, Message::Heartbeat(Heartbeat { sequence, server_time_ms: 0 }));
                }
            }
        }
    }

    fn receive(&mut self, message: PartialServerMessage, sender: &Sender) {
        if let Some(snapshot) = message.snapshot {
            let listed: Vec<Names> = snapshot.items.into_iter().filter_map(|pod| pod.metadata).collect();
            let missing = self.pods.iter().filter(|own| listed.iter().all(|pod| pod.uid != own.uid));
            self.totals.faults.fetch_add(missing.count(), Relaxed);
            listed.into_iter().for_each(|pod| self.take_pod(pod, sender));
        }

        if let Some(pod) = message.upsert.and_then(|pod| pod.metadata) {
            self.take_pod(pod, sender);
        }
        if let Some(ack) = message.ack {
            self.take_acknowledgement(&ack, sender);
        }
    }

    fn take_pod(&mut self, pod: Names, sender: &Sender) {
        if self.pods.iter().all(|own| own.uid != pod.uid) {
            let Names { namespace, name, uid } = pod;
            self.tracker.seen(&ObjectMeta { name: name.clone(), ..ObjectMeta::default() }, self.index);
            self.pods.push(OwnPod { namespace, name, uid, restarts: None, unacknowledged: None });
            self.report(self.pods.len() - 1, sender);
        }
    }

    fn take_acknowledgement(&mut self, ack: &PodStatusAck, sender: &Sender) {
        let Some(slot) = self.pods.iter().position(|pod| pod.unacknowledged == Some(ack.sequence)) else { return };
        if !ack.error.is_empty() && self.totals.faults.fetch_add(1, Relaxed) == 0 {
            eprintln!("    the API server refuses a report: {}", ack.error);
        }

        self.pods[slot].unacknowledged = None;
        match self.pods[slot].restarts {
            None => {
                self.pods[slot].restarts = Some(0);
                self.report(slot, sender);
            }
            Some(0) => drop(self.totals.running.fetch_add(1, Relaxed)),
            Some(_) => {}
        }
    }

    fn restart(&mut self, count: i32, sender: &Sender) {
        let Some(slot) = self.next_restart.checked_rem(self.pods.len()) else { return };
        self.next_restart += 1;
        self.pods[slot].restarts = Some(count);
        self.report(slot, sender);
    }

    fn report(&mut self, slot: usize, sender: &Sender) {
        self.sequence += 1;
        let pod = &mut self.pods[slot];
        pod.unacknowledged = Some(self.sequence);
        let report = Some(EncodedReport {
            namespace: pod.namespace.clone(),
            name: pod.name.clone(),
            uid: pod.uid.clone(),
            status: objects::pod_status(&pod.uid, (self.index, slot), pod.restarts),
            sequence: self.sequence,
        });
        send_encoded(sender, &WithReport { report });
    }
}
