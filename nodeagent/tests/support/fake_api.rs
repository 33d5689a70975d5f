//! A fake API server for testing one node agent. It holds the node's pods, implements the `Nodes` gRPC service, and
//! records what the agent reports.
//!
//! The "session" is the agent's long-lived stream to the server. A "tunnel" is an additional stream that the agent
//! opens for one user request, such as `exec`.

use std::collections::HashMap;
use std::convert::Infallible;
use std::future::{Ready, ready};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use minipod_proto::conditions::after_report;
use minipod_proto::v1::agent_message::Message as FromAgent;
use minipod_proto::v1::image_blobs_server::{ImageBlobs, ImageBlobsServer};
use minipod_proto::v1::node_images_server::{NodeImages, NodeImagesServer};
use minipod_proto::v1::nodes_server::{Nodes, NodesServer};
use minipod_proto::v1::server_message::Message as ToAgent;
use minipod_proto::v1::tunnel_frame::Frame;
use minipod_proto::v1::{
    AgentMessage, BlobLossAnswer, BlobLossReport, EventReport, Heartbeat, ImageChunk, LogsRequest, NamedImages,
    NamedImagesRequest, NodeCondition, NodeStatus, OpenStream, Pod, PodGone, PodList, PodStatus, PodStatusAck,
    PodStatusReport, ReadBlobRequest, RegisterRequest, RegisterResponse, Routes, ServerMessage, Time, TunnelFrame,
    open_stream,
};
use minipod_release::levels::FIRST_LEVEL;
use tokio::sync::{Notify, mpsc, oneshot};
use tokio_stream::wrappers::{ReceiverStream, TcpListenerStream};
use tokio_stream::{Stream, StreamExt};
use tonic::{Request, Response, Status, Streaming};

/// Maximum number of messages queued for the agent. Tests send few.
const QUEUE: usize = 256;
/// The agent closes its session after three intervals without a message, and in an emulated machine this server can lag
/// by seconds.
const HEARTBEAT_INTERVAL_MS: i64 = 3000;

#[derive(Default)]
struct State {
    pods: HashMap<String, Pod>,
    /// ConfigMaps, Secrets and other inputs, by name. Each new session gets them before the snapshot of pods.
    sources: HashMap<String, ToAgent>,
    statuses: HashMap<String, PodStatus>,
    finished: Vec<String>,
    reports: Vec<PodStatusReport>,
    events: Vec<EventReport>,
    node_status: Option<NodeStatus>,
    /// The node's status from the last registration or report.
    latest_node_status: Option<NodeStatus>,
    session: Option<mpsc::Sender<Result<ServerMessage, Status>>>,
    /// The requests that wait for their tunnels. Each new session gets them again, because the previous one may have
    /// lost them.
    tunnels: HashMap<String, (OpenStream, oneshot::Sender<Tunnel>)>,
    sessions: usize,
    next_stream: usize,
    /// The images that the cluster's workloads refer to.
    named_images: Vec<String>,
    /// Whether queries for them fail.
    hides_images: bool,
    /// The image blobs that other nodes hold, by digest.
    blobs: HashMap<String, Vec<u8>>,
    loss_reports: usize,
    /// `None`: the first level.
    cluster_level: Option<i32>,
}

/// The API server's end of a tunnel.
pub struct Tunnel {
    pub incoming: Streaming<TunnelFrame>,
    pub sender: mpsc::Sender<Result<TunnelFrame, Status>>,
}

impl Tunnel {
    pub async fn send(&self, frame: Frame) {
        let _ = self.sender.send(Ok(TunnelFrame { frame: Some(frame) })).await;
    }

    pub async fn next(&mut self) -> Option<Frame> {
        let message =
            tokio::time::timeout(super::WAIT_TIMEOUT, self.incoming.message()).await.expect("tunnel is unreachable");
        message.inspect_err(|status| eprintln!("a tunnel broke: {status:?}")).ok()??.frame
    }
}

/// The server. All clones share one state.
#[derive(Clone)]
pub struct FakeApi {
    state: Arc<Mutex<State>>,
    changed: Arc<Notify>,
    pod_cidr: String,
    pub address: SocketAddr,
}

impl FakeApi {
    pub async fn start(pod_cidr: &str) -> (Self, tokio::task::JoinHandle<()>) {
        Self::start_at("127.0.0.1:0".parse().expect("address"), pod_cidr, Arc::default()).await
    }

    async fn start_at(
        bind_address: SocketAddr,
        pod_cidr: &str,
        state: Arc<Mutex<State>>,
    ) -> (Self, tokio::task::JoinHandle<()>) {
        let listener = tokio::net::TcpListener::bind(bind_address).await.expect("bind");
        let address = listener.local_addr().expect("address");
        let api = Self { state, changed: Arc::default(), pod_cidr: pod_cidr.to_owned(), address };
        let server = tonic::transport::Server::builder()
            .add_service(NodesServer::new(api.clone()))
            .add_service(NodeImagesServer::new(api.clone()))
            .add_service(ImageBlobsServer::new(api.clone()))
            .add_service(IdentitiesWithoutKeys)
            .serve_with_incoming(TcpListenerStream::new(listener));
        (api, tokio::spawn(async move { server.await.expect("serve") }))
    }

    /// Starts the server again after an outage, with the same address and state.
    pub async fn restart(&self) -> (Self, tokio::task::JoinHandle<()>) {
        self.state.lock().expect("lock").session = None;
        Self::start_at(self.address, &self.pod_cidr, self.state.clone()).await
    }

    /// Sets the images that workloads refer to. With `None`, queries for them fail.
    pub fn name_images(&self, images: Option<&[&str]>) {
        let mut state = self.state.lock().expect("lock");
        state.hides_images = images.is_none();
        state.named_images = images.unwrap_or_default().iter().map(|&image| image.to_owned()).collect();
    }

    /// Simulates another node that holds a blob of a cluster image (one loaded with `minictl image load`).
    pub fn put_blob(&self, digest: &str, content: &[u8]) {
        self.state.lock().expect("lock").blobs.insert(digest.to_owned(), content.to_vec());
    }

    /// How many times the node has reported a lost blob.
    pub fn loss_reports(&self) -> usize {
        self.state.lock().expect("lock").loss_reports
    }

    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    async fn send_to_agent(&self, message: ToAgent) {
        let session = self.state.lock().expect("lock").session.clone();
        if let Some(session) = session {
            let _ = session.send(Ok(ServerMessage { message: Some(message) })).await;
        }
    }

    pub async fn put(&self, pod: Pod) {
        let uid = pod.metadata.as_ref().expect("metadata").uid.clone();
        self.state.lock().expect("lock").pods.insert(uid, pod.clone());
        self.send_to_agent(ToAgent::PodUpsert(pod)).await;
    }

    /// Sets the cluster's level, and sends it to a connected agent.
    pub async fn set_level(&self, cluster_level: i32) {
        self.state.lock().expect("lock").cluster_level = Some(cluster_level);
        self.send_to_agent(ToAgent::Routes(Routes { cluster_level, ..Routes::default() })).await;
    }

    /// Adds or changes a ConfigMap or Secret.
    pub async fn put_source(&self, name: &str, source: ToAgent) {
        self.state.lock().expect("lock").sources.insert(name.to_owned(), source.clone());
        self.send_to_agent(source).await;
    }

    /// Marks the pod for deletion, as a normal delete request does.
    pub async fn delete(&self, uid: &str, grace_s: i64) {
        let pod = {
            let mut state = self.state.lock().expect("lock");
            let pod = state.pods.get_mut(uid).expect("known pod");
            let meta = pod.metadata.as_mut().expect("metadata");
            meta.deletion_timestamp = Some(Time::from_unix(1, 0));
            meta.deletion_grace_period_seconds = Some(grace_s);
            pod.clone()
        };
        self.send_to_agent(ToAgent::PodUpsert(pod)).await;
    }

    /// Removes the pod at once, as a delete request without a grace period does.
    pub async fn forget(&self, uid: &str) {
        let pod = self.state.lock().expect("lock").pods.remove(uid).expect("known pod");
        let meta = pod.metadata.expect("metadata");
        self.send_to_agent(ToAgent::PodGone(PodGone { namespace: meta.namespace, name: meta.name, uid: meta.uid }))
            .await;
    }

    /// The node's last status report. A registration does not count.
    pub fn node_status(&self) -> Option<NodeStatus> {
        self.state.lock().expect("lock").node_status.clone()
    }

    /// The node's status in its last registration or report.
    pub fn latest_node_status(&self) -> Option<NodeStatus> {
        self.state.lock().expect("lock").latest_node_status.clone()
    }

    /// The node's `Ready` condition.
    pub fn readiness(&self) -> Option<NodeCondition> {
        let status = self.state.lock().expect("lock").latest_node_status.clone()?;
        status.conditions.into_iter().find(|condition| condition.r#type == "Ready")
    }

    pub fn status(&self, uid: &str) -> Option<PodStatus> {
        self.state.lock().expect("lock").statuses.get(uid).cloned()
    }

    pub fn events(&self, uid: &str) -> Vec<String> {
        let state = self.state.lock().expect("lock");
        state.events.iter().filter(|event| event.uid == uid).map(|event| event.reason.clone()).collect()
    }

    /// The messages of all events with this reason.
    pub fn event_messages(&self, uid: &str, reason: &str) -> Vec<String> {
        let state = self.state.lock().expect("lock");
        let matching = state.events.iter().filter(|event| event.uid == uid && event.reason == reason);
        matching.map(|event| event.message.clone()).collect()
    }

    pub fn is_finished(&self, uid: &str) -> bool {
        self.state.lock().expect("lock").finished.iter().any(|other| other == uid)
    }

    pub fn reports(&self) -> Vec<PodStatusReport> {
        self.state.lock().expect("lock").reports.clone()
    }

    pub fn sessions(&self) -> usize {
        self.state.lock().expect("lock").sessions
    }

    /// Waits until the pod's status satisfies `good`. On a timeout, the panic shows the last status.
    pub async fn wait(&self, uid: &str, what: &str, good: impl Fn(&PodStatus) -> bool) -> PodStatus {
        let wanted = || self.status(uid).filter(|status| good(status));
        let description = || format!("{:#?}\nevents {:?}", self.status(uid), self.events(uid));
        self.wait_for(what, wanted, description).await
    }

    pub async fn wait_finished(&self, uid: &str) {
        let description = || format!("{:#?}", self.status(uid));
        self.wait_for("finished", || self.is_finished(uid).then_some(()), description).await;
    }

    pub async fn wait_for<T>(
        &self,
        what: &str,
        mut get: impl FnMut() -> Option<T>,
        describe: impl Fn() -> String,
    ) -> T {
        let deadline = Instant::now() + super::WAIT_TIMEOUT;
        loop {
            if let Some(value) = get() {
                return value;
            }
            assert!(Instant::now() < deadline, "{what} did not come to be; last state: {}", describe());
            let _ = tokio::time::timeout(Duration::from_millis(50), self.changed.notified()).await;
        }
    }

    /// Requests a stream and waits until the agent opens its tunnel.
    pub async fn open(&self, pod_uid: &str, request: open_stream::Request) -> Tunnel {
        self.open_for("", pod_uid, request).await
    }

    /// As [`Self::open`], charging the request to `tenant`'s share of the node's stream limit.
    pub async fn open_for(&self, tenant: &str, pod_uid: &str, request: open_stream::Request) -> Tunnel {
        let (sender, receiver) = oneshot::channel();
        let open = {
            let mut state = self.state.lock().expect("lock");
            state.next_stream += 1;
            let stream_id = format!("stream-{}", state.next_stream);
            let open = OpenStream { stream_id, pod_uid: pod_uid.into(), request: Some(request), party: tenant.into() };
            state.tunnels.insert(open.stream_id.clone(), (open.clone(), sender));
            open
        };
        self.send_to_agent(ToAgent::OpenStream(open)).await;

        // In an emulated machine, the agent can need seconds to connect while sixty processes start.
        tokio::time::timeout(super::WAIT_TIMEOUT, receiver).await.expect("a tunnel in time").expect("tunnel")
    }

    /// The text of a log, and the error message if the log could not be read.
    pub async fn logs(&self, uid: &str, request: LogsRequest) -> (String, String) {
        let mut tunnel = self.open(uid, open_stream::Request::Logs(request)).await;
        let mut text = Vec::new();
        loop {
            match tunnel.next().await {
                Some(Frame::Data(data)) => text.extend_from_slice(&data),
                Some(Frame::End(end)) => return (String::from_utf8(text).expect("UTF-8"), end.message),
                other => panic!("{other:?}"),
            }
        }
    }

    fn handle_message(&self, message: FromAgent) -> Option<ToAgent> {
        let mut state = self.state.lock().expect("lock");
        let response = match message {
            FromAgent::Heartbeat(Heartbeat { sequence, .. }) => Some(ToAgent::Heartbeat(Heartbeat {
                sequence,
                server_time_ms: Time::from(minipod_clock::now()).unix_ms(),
            })),
            FromAgent::PodStatus(report) => {
                let ack = PodStatusAck { uid: report.uid.clone(), sequence: report.sequence, error: String::new() };
                if let Some(status) = &report.status {
                    state.statuses.insert(report.uid.clone(), status.clone());
                    if let Some(pod) = state.pods.get_mut(&report.uid) {
                        // Like the real API server, keep the conditions that others have set.
                        let stored = pod.status.take().unwrap_or_default().conditions;
                        let conditions = after_report(&stored, status.conditions.clone());
                        pod.status = Some(PodStatus { conditions, ..status.clone() });
                    }
                }

                // Like the real API server, remove the object only if it is marked for deletion.
                let is_deleted =
                    |pod: &Pod| pod.metadata.as_ref().is_some_and(|meta| meta.deletion_timestamp.is_some());
                if report.finished && state.pods.get(&report.uid).is_none_or(is_deleted) {
                    state.pods.remove(&report.uid);
                    state.finished.push(report.uid.clone());
                }

                state.reports.push(report);
                Some(ToAgent::PodStatusAck(ack))
            }
            FromAgent::WakeRequest(_) | FromAgent::LoadedRoutingRevision(_) | FromAgent::LayerOwners(_) => None,
            FromAgent::Event(event) => {
                state.events.push(event);
                None
            }
            FromAgent::NodeStatus(status) => {
                state.latest_node_status = Some(status.clone());
                state.node_status = Some(status);
                None
            }
            FromAgent::Hello(_) | FromAgent::LeaseRequest(_) => None,
        };

        drop(state);
        self.changed.notify_waiters();
        response
    }
}

type ResponseStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

#[tonic::async_trait]
impl Nodes for FakeApi {
    async fn register(&self, request: Request<RegisterRequest>) -> Result<Response<RegisterResponse>, Status> {
        let node = request.into_inner().node;
        self.state.lock().expect("lock").latest_node_status = node.as_ref().and_then(|node| node.status.clone());
        Ok(Response::new(RegisterResponse {
            node,
            pod_cidr: self.pod_cidr.clone(),
            heartbeat_interval_ms: HEARTBEAT_INTERVAL_MS,
            cluster_id: "test-cluster".to_owned(),
            cluster_level: self.state.lock().expect("lock").cluster_level.unwrap_or(FIRST_LEVEL),
            ..RegisterResponse::default()
        }))
    }

    type SessionStream = ResponseStream<ServerMessage>;

    async fn session(
        &self,
        request: Request<Streaming<AgentMessage>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        let mut incoming = request.into_inner();
        let (sender, receiver) = mpsc::channel(QUEUE);
        let first_messages: Vec<ToAgent> = {
            let mut state = self.state.lock().expect("lock");
            state.session = Some(sender.clone());
            state.sessions += 1;
            let snapshot = PodList { items: state.pods.values().cloned().collect(), ..PodList::default() };
            let requests = state.tunnels.values().map(|(open, _)| ToAgent::OpenStream(open.clone()));
            state.sources.values().cloned().chain([ToAgent::Snapshot(snapshot)]).chain(requests).collect()
        };
        for message in first_messages {
            let _ = sender.send(Ok(ServerMessage { message: Some(message) })).await;
        }

        let api = self.clone();
        tokio::spawn(async move {
            while let Ok(Some(message)) = incoming.message().await {
                if let Some(response) = message.message.and_then(|message| api.handle_message(message)) {
                    let _ = sender.send(Ok(ServerMessage { message: Some(response) })).await;
                }
            }
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(receiver))))
    }

    type TunnelStream = ResponseStream<TunnelFrame>;

    async fn tunnel(&self, request: Request<Streaming<TunnelFrame>>) -> Result<Response<Self::TunnelStream>, Status> {
        let mut incoming = request.into_inner();
        let first = incoming.next().await.ok_or_else(|| Status::invalid_argument("no frame"))??;
        let Some(Frame::Open(id)) = first.frame else {
            return Err(Status::invalid_argument("first frame is not open"));
        };

        let (sender, receiver) = mpsc::channel(16);
        let waiting = self.state.lock().expect("lock").tunnels.remove(&id);
        let (_, waiting) = waiting.ok_or_else(|| Status::not_found("nobody waits for this stream"))?;
        let _ = waiting.send(Tunnel { incoming, sender });
        Ok(Response::new(Box::pin(ReceiverStream::new(receiver))))
    }
}

#[tonic::async_trait]
impl NodeImages for FakeApi {
    async fn named(&self, request: Request<NamedImagesRequest>) -> Result<Response<NamedImages>, Status> {
        let state = self.state.lock().expect("lock");
        if state.hides_images {
            return Err(Status::unavailable("the server does not tell"));
        }
        let mut references = request.into_inner().references;
        references.retain(|reference| state.named_images.contains(reference));
        Ok(Response::new(NamedImages { references, needed: Vec::new() }))
    }
}

#[tonic::async_trait]
impl ImageBlobs for FakeApi {
    type ReadStream = ResponseStream<ImageChunk>;

    async fn read(&self, request: Request<ReadBlobRequest>) -> Result<Response<Self::ReadStream>, Status> {
        let state = self.state.lock().expect("lock");
        let blob =
            state.blobs.get(&request.get_ref().digest).ok_or_else(|| Status::unavailable("no keeper answers"))?;
        let chunks: Vec<_> = blob.chunks(100_000).map(|data| Ok(ImageChunk { data: data.to_vec().into() })).collect();
        Ok(Response::new(Box::pin(tokio_stream::iter(chunks))))
    }

    async fn report_loss(&self, _: Request<BlobLossReport>) -> Result<Response<BlobLossAnswer>, Status> {
        self.state.lock().expect("lock").loss_reports += 1;
        Ok(Response::new(BlobLossAnswer {}))
    }
}

/// Refuses tokens, like an API server that lacks the cluster's keys.
#[derive(Clone)]
struct IdentitiesWithoutKeys;

impl tonic::server::NamedService for IdentitiesWithoutKeys {
    const NAME: &'static str = minipod_proto::v1::identities_server::SERVICE_NAME;
}

impl tower::Service<http::Request<tonic::body::Body>> for IdentitiesWithoutKeys {
    type Response = http::Response<tonic::body::Body>;
    type Error = Infallible;
    type Future = Ready<Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: http::Request<tonic::body::Body>) -> Self::Future {
        ready(Ok(Status::failed_precondition("the API server lacks the cluster's keys").into_http()))
    }
}
