//! An in-memory API server for testing clients. It keeps objects, revisions and a history, and supports fault
//! injection. Submodules add the services.
//!
//! It is meant for testing connection handling, so it barely validates objects.

mod access;
mod backups;
mod cluster_images;
mod http_lists;
mod introspection;
mod network;
mod objects;
mod problems;
mod retained_logs;
mod volumes;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use minipod_component_base::window::CONNECTION_WINDOW_BYTES;
use minipod_proto::Kind;
use minipod_proto::v1::backups_server::BackupsServer;
use minipod_proto::v1::identities_server::IdentitiesServer;
use minipod_proto::v1::images_server::ImagesServer;
use minipod_proto::v1::inspections_server::InspectionsServer;
use minipod_proto::v1::network_server::NetworkServer;
use minipod_proto::v1::objects_server::ObjectsServer;
use minipod_proto::v1::pod_access_server::PodAccessServer;
use minipod_proto::v1::problems_server::ProblemsServer;
use minipod_proto::v1::scheduling_server::SchedulingServer;
use minipod_proto::v1::versions_server::VersionsServer;
use minipod_proto::v1::volumes_server::VolumesServer;
use minipod_proto::v1::{
    ImageLoadStart, LogsRequest, Object, OpenPortList, ProblemList, RetainedPodList, Time, copy_frame, watch_event,
};
use tokio::net::TcpListener;
use tokio::runtime::Runtime;
use tokio::sync::watch;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{Code, Response, Status};

use self::http_lists::HttpLists;
use crate::client::Client;
use crate::options::Options;

type RpcResult<T> = Result<Response<T>, Status>;

/// A running fake API server. Dropping it breaks every connection.
#[derive(Debug)]
pub struct Fake {
    address: SocketAddr,
    shared: Shared,
    /// The server has its own runtime. Dropping the runtime breaks all connections, as if the process had exited.
    runtime: Option<Runtime>,
}

/// The state that all services share.
#[derive(Debug, Clone)]
struct Shared {
    state: Arc<Mutex<State>>,
    /// Counts the changes of the state. Open watches wait on this channel for new events.
    changed: watch::Sender<u64>,
}

/// One change, as a watch sees it.
#[derive(Debug, Clone)]
struct Event {
    revision: i64,
    kind: watch_event::Type,
    object: Object,
    before: Option<Object>,
}

#[derive(Debug, Default)]
struct State {
    revision: i64,
    objects: BTreeMap<(Kind, String), Object>,
    history: Vec<Event>,
    /// The full result of each list that has several pages, by revision. Later pages are cut from it.
    lists: BTreeMap<i64, Vec<Object>>,
    /// The history up to this revision is forgotten, so a watch cannot resume from an older revision.
    compacted: i64,
    /// Incremented when the test breaks all streams. Watches opened at a lower value close.
    epoch: u64,
    /// Error codes to inject into the next calls.
    failures: Vec<Code>,
    /// Whether the next update fails as if another client had written first.
    loses_next_update: bool,
    lag: Duration,
    page: usize,
    calls: HashMap<&'static str, usize>,
    /// The paths of all requests, including those to services that the fake lacks.
    paths: BTreeSet<String>,
    /// The only namespace that clients may read.
    own_namespace: Option<String>,
    logs: HashMap<String, Bytes>,
    missed_lines: u64,
    log_requests: Vec<LogsRequest>,
    gone_pods: RetainedPodList,
    images: Vec<(ImageLoadStart, Vec<u8>)>,
    kept_images: cluster_images::ClusterImageState,
    backups: backups::Repositories,
    problems: ProblemList,
    open_ports: OpenPortList,
    host_path_location: minipod_proto::v1::HostPathLocation,
    drain_plan: minipod_proto::v1::DrainPlan,
    alert_tests: problems::AlertTests,
    copy_out: Vec<copy_frame::Frame>,
    copied_in: Vec<Vec<copy_frame::Frame>>,
}

impl Fake {
    /// Starts a server on a free port of the loopback interface.
    ///
    /// # Errors
    /// When no port is free.
    pub async fn start() -> std::io::Result<Fake> {
        Fake::start_on(SocketAddr::from(([127, 0, 0, 1], 0))).await
    }

    /// Starts a server on this address, for example to replace a server that has stopped.
    ///
    /// # Errors
    /// When the address is in use.
    pub async fn start_on(address: SocketAddr) -> std::io::Result<Fake> {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let listener = runtime.spawn(TcpListener::bind(address)).await.map_err(std::io::Error::other)??;
        let address = listener.local_addr()?;
        let state = State { revision: 1, page: usize::MAX, ..State::default() };
        let shared = Shared { state: Arc::new(Mutex::new(state)), changed: watch::Sender::new(0) };
        let recorder = shared.clone();
        let router = tonic::transport::Server::builder()
            .trace_fn(move |request| {
                recorder.lock().paths.insert(request.uri().path().to_owned());
                tracing::Span::none()
            })
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .add_service(ObjectsServer::new(shared.clone()))
            .add_service(SchedulingServer::new(shared.clone()))
            .add_service(PodAccessServer::new(shared.clone()))
            .add_service(VolumesServer::new(shared.clone()))
            .add_service(BackupsServer::new(shared.clone()))
            .add_service(ProblemsServer::new(shared.clone()))
            .add_service(NetworkServer::new(shared.clone()))
            .add_service(ImagesServer::new(shared.clone()))
            .add_service(VersionsServer::new(shared.clone()))
            .add_service(IdentitiesServer::new(shared.clone()))
            .add_service(InspectionsServer::new(shared.clone()))
            .add_service(HttpLists::<true>(shared.clone()))
            .add_service(HttpLists::<false>(shared.clone()));

        // If the server fails, the test's next call shows it.
        runtime.spawn(router.serve_with_incoming(TcpListenerStream::new(listener)));
        Ok(Fake { address, shared, runtime: Some(runtime) })
    }

    /// The address that the server listens on.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The server's URL.
    #[must_use]
    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// A client of this server, with a timeout of ten seconds for each call.
    ///
    /// # Errors
    /// Never, because the server's address is valid.
    pub fn client(&self) -> Result<Client, crate::ClientError> {
        let timeout = Duration::from_secs(10);
        let options = Options { connect_timeout: timeout, request_timeout: timeout, ..Options::servers(&self.url()) };
        Client::new(&options)
    }

    /// Creates or replaces an object without checks. Fills in only the uid, the creation time and the resourceVersion.
    /// Returns the revision.
    pub fn put(&self, object: impl Into<Object>) -> i64 {
        let revision = self.shared.lock().put(object.into());
        self.shared.changed();
        revision
    }

    /// Removes an object if it is there.
    pub fn remove(&self, kind: Kind, key: &str) {
        self.shared.lock().remove(kind, key);
        self.shared.changed();
    }

    /// The object as it is stored.
    #[must_use]
    pub fn stored(&self, kind: Kind, key: &str) -> Option<Object> {
        self.shared.lock().objects.get(&(kind, key.to_owned())).cloned()
    }

    /// The last revision.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.shared.lock().revision
    }

    /// Closes every open watch with UNAVAILABLE.
    pub fn break_streams(&self) {
        self.shared.lock().epoch += 1;
        self.shared.changed();
    }

    /// Forgets the history. After that, a watch can continue only from the current revision.
    pub fn compact(&self) {
        let mut state = self.shared.lock();
        state.compacted = state.revision;
        state.history.clear();
        state.lists.clear();
    }

    /// Makes the next calls fail with these codes, in order.
    pub fn fail_next(&self, codes: &[Code]) {
        self.shared.lock().failures.extend(codes);
    }

    /// Makes the next update fail as if another client had changed its object a moment before.
    pub fn lose_next_update(&self) {
        self.shared.lock().loses_next_update = true;
    }

    /// Clears all injected failures and delays.
    pub fn heal(&self) {
        let mut state = self.shared.lock();
        state.failures.clear();
        state.lag = Duration::ZERO;
    }

    /// Delays each watch event and each `prune_images` response.
    pub fn lag(&self, lag: Duration) {
        self.shared.lock().lag = lag;
    }

    /// Limits the number of objects in one page of a list.
    pub fn page(&self, objects: usize) {
        self.shared.lock().page = objects;
    }

    /// How often clients have made a call ("list", "watch", "get" …).
    #[must_use]
    pub fn calls(&self, name: &'static str) -> usize {
        self.shared.lock().calls.get(name).copied().unwrap_or(0)
    }

    /// The paths that clients have called, such as `/minipod.v1.Objects/Get`.
    #[must_use]
    pub fn called_paths(&self) -> BTreeSet<String> {
        self.shared.lock().paths.clone()
    }

    /// Denies each get, list and watch outside of this namespace, as for namespace-scoped credentials.
    pub fn allow_only(&self, namespace: &str) {
        self.shared.lock().own_namespace = Some(namespace.to_owned());
    }

    /// Sets the log of a container, by `namespace/pod/container`.
    pub fn log(&self, key: &str, text: &str) {
        self.shared.lock().logs.insert(key.to_owned(), Bytes::copy_from_slice(text.as_bytes()));
    }

    /// Makes every log end with the message that log rotation has deleted this number of lines.
    pub fn miss_lines(&self, lines: u64) {
        self.shared.lock().missed_lines = lines;
    }

    /// Sets the frames of every copy out of a container.
    pub fn copy_out(&self, frames: Vec<copy_frame::Frame>) {
        self.shared.lock().copy_out = frames;
    }

    /// All complete copies into containers, each with its start frame.
    #[must_use]
    pub fn copied_in(&self) -> Vec<Vec<copy_frame::Frame>> {
        self.shared.lock().copied_in.clone()
    }

    /// The log requests so far.
    #[must_use]
    pub fn log_requests(&self) -> Vec<LogsRequest> {
        self.shared.lock().log_requests.clone()
    }

    /// The images that were loaded completely: the request and the bytes.
    #[must_use]
    pub fn images(&self) -> Vec<(ImageLoadStart, Vec<u8>)> {
        self.shared.lock().images.clone()
    }
}

impl Drop for Fake {
    fn drop(&mut self) {
        // This runs inside the test's own runtime, where blocking is not allowed.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn changed(&self) {
        self.changed.send_modify(|count| *count += 1);
    }

    /// Counts a call, and fails it if the test has injected an error.
    fn call(&self, name: &'static str) -> Result<MutexGuard<'_, State>, Status> {
        let mut state = self.lock();
        *state.calls.entry(name).or_default() += 1;
        if state.failures.is_empty() {
            return Ok(state);
        }
        let code = state.failures.remove(0);
        Err(Status::new(code, format!("{name} was told to fail")))
    }
}

impl State {
    fn check_reading(&self, namespace: &str) -> Result<(), Status> {
        match &self.own_namespace {
            Some(own) if own != namespace => Err(Status::permission_denied(format!("you may read only {own}"))),
            _ => Ok(()),
        }
    }

    fn put(&mut self, mut object: Object) -> i64 {
        let Some(kind) = object.kind_of() else { return self.revision };
        self.revision += 1;
        let key = (kind, object.key());
        let before = self.objects.get(&key).cloned();
        let revision = self.revision;
        let uid = before.as_ref().map(|before| before.meta().uid.clone());

        if let Some(meta) = object.meta_mut() {
            meta.resource_version = revision.to_string();
            meta.creation_timestamp.get_or_insert_with(|| Time::from(minipod_clock::now()));
            if meta.uid.is_empty() {
                meta.uid = uid.unwrap_or_else(|| format!("uid-{revision}"));
            }
        }

        self.objects.insert(key, object.clone());
        let kind = if before.is_some() { watch_event::Type::Modified } else { watch_event::Type::Added };
        self.history.push(Event { revision, kind, object, before });
        revision
    }

    fn remove(&mut self, kind: Kind, key: &str) -> Option<Object> {
        let mut object = self.objects.remove(&(kind, key.to_owned()))?;
        self.revision += 1;
        let before = Some(object.clone());
        if let Some(meta) = object.meta_mut() {
            meta.resource_version = self.revision.to_string();
        }
        let event = Event { revision: self.revision, kind: watch_event::Type::Deleted, object: object.clone(), before };
        self.history.push(event);
        Some(object)
    }
}
