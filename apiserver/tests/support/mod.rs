//! Starts a private etcd, and an API server inside the test process, on free ports. Both stop with the test, even if
//! the test fails.
#![allow(dead_code)]

#[path = "../../../tests/src/port.rs"]
mod port;

pub use port::free_port;
use std::{
    net::SocketAddr,
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use minipod_apiserver::serve::{self, Config, RunningServer, StoreBackend};
use minipod_apiserver_cache::Limits;
use minipod_apiserver_pki::SharedPki;
use minipod_apiserver_storage::{RawEvent, Storage, level};
use minipod_apiserver_write::settings::{ConfiguredSettings, Setting};
use minipod_component_base::shutdown::{Shutdown, Trigger};
use minipod_proto::v1::{
    Container, Node, Object, Pod, RegisterRequest, ResourceRequirements, nodes_client::NodesClient,
    objects_client::ObjectsClient, open_stream, scheduling_client::SchedulingClient, server_message,
};
use tempfile::TempDir;
use tonic::transport::Channel;

/// The timeout for all waits. It only guards against hangs, so it is generous enough for a busy machine.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// A small seeded random number generator. A failing test prints its seed, so that the run can be reproduced.
pub struct TestRng(pub u64);

impl TestRng {
    pub fn roll(&mut self, sides: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 % sides.max(1) as u64) as usize
    }
}

pub struct Etcd {
    child: Option<Child>,
    data: TempDir,
    client_port: u16,
    peer_port: u16,
}

impl Etcd {
    pub fn start() -> Etcd {
        let data = tempfile::tempdir().expect("a temporary directory");
        let mut etcd = Etcd { child: None, data, client_port: free_port(), peer_port: free_port() };
        etcd.run();
        etcd
    }

    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.client_port)
    }

    /// Starts etcd, or starts it again on the same data.
    pub fn run(&mut self) {
        let client = format!("http://127.0.0.1:{}", self.client_port);
        let peer = format!("http://127.0.0.1:{}", self.peer_port);
        let child = Command::new("etcd")
            .arg("--data-dir")
            .arg(self.data.path().join("etcd"))
            .args(["--listen-client-urls", &client, "--advertise-client-urls", &client])
            .args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer])
            .args(["--initial-cluster", &format!("default={peer}"), "--logger", "zap", "--log-level", "error"])
            // On a busy disk, one fsync can outlast the API server's timeouts. Tests kill only the process, and the
            // kernel then still has all that etcd has written.
            .env("ETCD_UNSAFE_NO_FSYNC", "true")
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn();
        self.child = Some(child.expect("etcd must be installed: apt-get install etcd-server"));

        let deadline = Instant::now() + WAIT_TIMEOUT;
        // Wait until etcd is healthy and not only until it listens. An etcd that is killed before it has written its
        // first entries can never elect a leader again.
        while !self.is_healthy() {
            assert!(
                Instant::now() < deadline,
                "etcd on port {} is not healthy after {WAIT_TIMEOUT:?}",
                self.client_port
            );
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    fn is_healthy(&self) -> bool {
        use std::io::{Read as _, Write as _};
        let ask = || {
            let mut stream = std::net::TcpStream::connect(("127.0.0.1", self.client_port))?;
            stream.set_read_timeout(Some(Duration::from_secs(2)))?;
            stream.write_all(b"GET /health HTTP/1.0\r\n\r\n")?;
            let mut response = String::new();
            stream.read_to_string(&mut response).map(|_| response)
        };
        ask().is_ok_and(|response: String| response.contains("\"health\":\"true\""))
    }

    /// Stops etcd and gives it an empty data directory, as if its disk were not mounted. Returns the old data, which
    /// [`Etcd::use_data`] can restore.
    pub fn lose_data(&mut self) -> TempDir {
        self.kill();
        std::mem::replace(&mut self.data, tempfile::tempdir().expect("a temporary directory"))
    }

    /// Stops etcd and gives it another data directory.
    pub fn use_data(&mut self, data: TempDir) {
        self.kill();
        self.data = data;
    }

    pub fn is_running(&self) -> bool {
        self.child.is_some()
    }

    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        self.kill();
    }
}

pub struct Cluster {
    pub etcd: Etcd,
    pub server: Server,
}

pub struct Server {
    pub address: SocketAddr,
    pub metrics: SocketAddr,
    /// The address of the secure port, if the configuration has one.
    pub secure: Option<SocketAddr>,
    pub pki: SharedPki,
    trigger: Option<Trigger>,
    running: Option<RunningServer>,
}

pub fn config(etcd: &Etcd) -> Config {
    Config {
        member: Default::default(),
        snapshots: None,
        store: StoreBackend::Etcd(vec![etcd.address()]),
        etcd: Default::default(),
        store_listen: None,
        store_quota_bytes: 2 << 30,
        max_txn_ops: 128,
        listen: Some(SocketAddr::from(([127, 0, 0, 1], 0))),
        secure: None,
        serves_both_families: false,
        pki: minipod_apiserver_pki::PkiSettings::default(),
        advertise: String::new(),
        metrics_listen: Some(SocketAddr::from(([127, 0, 0, 1], 0))),
        settings: ConfiguredSettings { named: Setting::ALL.into(), ..ConfiguredSettings::default() },
        controller_tasks: minipod_apiserver::controller_manager::TASKS_AT_ONCE,
        node_grace: Duration::from_secs(600),
        problem_time_scale: minipod_apiserver_problem_rules::TimeScale::USUAL,
        keep_history: None,
        audit: Default::default(),
        oidc: Default::default(),
        memory: serve::MemoryBudget::AMPLE,
        limits: Limits::default(),
        shown_flags: Default::default(),
        levels: minipod_apiserver_storage::level::Levels::OF_THIS_RELEASE,
        gated_features: minipod_apiserver_write::levels::GATED_FEATURES,
    }
}

impl Server {
    pub async fn start(config: Config) -> Server {
        let (trigger, shutdown) = Shutdown::manual();
        let running = serve::start(config, shutdown).await.expect("the server starts");
        let metrics = running.metrics_address.expect("it serves metrics");
        let address = running.address;
        let secure = running.secure;
        let pki = running.pki.clone();
        Server { address, metrics, secure, pki, trigger: Some(trigger), running: Some(running) }
    }

    pub async fn stop(mut self) {
        self.trigger.take();
        if let Some(running) = self.running.take() {
            running.ended.await.expect("the server ends").expect("because it was asked to");
        }
    }

    /// Polls the metrics port, because a request to the API would appear in the audit log and in the metrics.
    pub async fn until_cache_is_filled(&self) {
        use tokio::io::{AsyncReadExt, AsyncWriteExt};
        eventually("the cache is filled", || async {
            let mut stream = tokio::net::TcpStream::connect(self.metrics).await.expect("the port of the metrics");
            stream.write_all(b"GET /healthz HTTP/1.1\r\nHost: x\r\n\r\n").await.expect("sent");
            let mut response = String::new();
            stream.read_to_string(&mut response).await.expect("an answer");
            if response.starts_with("HTTP/1.1 200") { Ok(()) } else { Err(response) }
        })
        .await;
    }

    /// The server creates this namespace in the background after its start.
    pub async fn until_default_namespace(&self) {
        eventually("the namespace default is there", || async {
            self.objects().await.get(get("Namespace", "", "default")).await.map_err(|status| status.to_string())
        })
        .await;
    }

    pub async fn channel(&self) -> Channel {
        let endpoint = Channel::from_shared(format!("http://{}", self.address)).expect("an address");
        endpoint.connect().await.expect("the server is reached")
    }

    pub async fn objects(&self) -> ObjectsClient<Channel> {
        ObjectsClient::new(self.channel().await).max_decoding_message_size(64 << 20)
    }

    pub async fn scheduling(&self) -> SchedulingClient<Channel> {
        SchedulingClient::new(self.channel().await)
    }

    pub async fn nodes(&self) -> NodesClient<Channel> {
        NodesClient::new(self.channel().await)
    }
}

impl Cluster {
    pub async fn start() -> Cluster {
        Cluster::with(|_| ()).await
    }

    pub async fn with(change: impl FnOnce(&mut Config)) -> Cluster {
        let etcd = Etcd::start();
        let mut config = config(&etcd);
        change(&mut config);
        let server = Server::start(config).await;
        Cluster { etcd, server }
    }

    /// All datastore changes so far, grouped by revision.
    pub async fn history(&self) -> Vec<(i64, Vec<RawEvent>)> {
        let storage = Storage::connect(&[self.etcd.address()], &Default::default(), 128).expect("the datastore");
        let last = storage.revision().await.expect("its revision");
        let mut feed = storage.watch_from(1).await.expect("its history");
        let mut history: Vec<(i64, Vec<RawEvent>)> = Vec::new();
        while history.last().map_or(1, |(revision, _)| *revision) < last {
            for event in feed.next().await.expect("the history goes on").events {
                match history.last_mut() {
                    Some((revision, events)) if *revision == event.revision => events.push(event),
                    _ => history.push((event.revision, vec![event])),
                }
            }
        }

        history
    }
}

/// Retries `probe` until it succeeds. Panics with the last error after [`WAIT_TIMEOUT`].
pub async fn eventually<T, F: Future<Output = Result<T, String>>>(what: &str, mut probe: impl FnMut() -> F) -> T {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        match probe().await {
            Ok(value) => return value,
            Err(state) => assert!(Instant::now() < deadline, "{what}: not so after {WAIT_TIMEOUT:?}; last: {state}"),
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Waits until the object no longer exists.
pub async fn until_deleted(server: &Server, kind: &str, namespace: &str, name: &str) {
    eventually(&format!("{kind} {namespace}/{name} is gone"), || async {
        match server.objects().await.get(get(kind, namespace, name)).await {
            Err(status) if status.code() == tonic::Code::NotFound => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
}

pub fn get(kind: &str, namespace: &str, name: &str) -> minipod_proto::v1::GetRequest {
    minipod_proto::v1::GetRequest { kind: kind.into(), namespace: namespace.into(), name: name.into() }
}

pub fn list(kind: &str) -> minipod_proto::v1::ListRequest {
    minipod_proto::v1::ListRequest { kind: kind.into(), ..Default::default() }
}

pub fn watch(kind: &str, revision: i64) -> minipod_proto::v1::WatchRequest {
    minipod_proto::v1::WatchRequest { kind: kind.into(), revision, ..Default::default() }
}

pub fn delete(kind: &str, namespace: &str, name: &str) -> minipod_proto::v1::DeleteRequest {
    minipod_proto::v1::DeleteRequest {
        kind: kind.into(),
        namespace: namespace.into(),
        name: name.into(),
        ..Default::default()
    }
}

pub fn create(object: impl Into<Object>) -> minipod_proto::v1::CreateRequest {
    minipod_proto::v1::CreateRequest { object: Some(object.into()), dry_run: false }
}

pub fn pod(name: &str, cpu: &str, memory: &str) -> Pod {
    let mut pod = Pod::default();
    let meta = pod.metadata.get_or_insert_default();
    meta.name = name.into();
    meta.namespace = "default".into();
    let requests = [("cpu".to_owned(), cpu.to_owned()), ("memory".to_owned(), memory.to_owned())].into();
    pod.spec_mut().containers.push(Container {
        name: "app".into(),
        image: "minipod.local/busybox:1".into(),
        resources: Some(ResourceRequirements { requests, ..ResourceRequirements::default() }),
        ..Container::default()
    });
    pod
}

pub fn node(name: &str, cpu: &str, memory: &str, pods: &str) -> Node {
    let mut node = Node::default();
    node.metadata.get_or_insert_default().name = name.into();
    let status = node.status_mut();
    status.levels = Some(level::to_api(level::Levels::OF_THIS_RELEASE));
    for (resource, amount) in [("cpu", cpu), ("memory", memory), ("pods", pods)] {
        status.allocatable.insert(resource.into(), amount.into());
        status.capacity.insert(resource.into(), amount.into());
    }
    node
}

pub async fn register(server: &Server, node: Node) -> minipod_proto::v1::RegisterResponse {
    let request = RegisterRequest { node: Some(node), ..RegisterRequest::default() };
    server.nodes().await.register(request).await.expect("the node registers").into_inner()
}

/// Whether this is the request with which the server checks a node's volume directories when its session begins.
pub fn is_directory_check(message: &server_message::Message) -> bool {
    let server_message::Message::OpenStream(open) = message else { return false };
    matches!(open.request, Some(open_stream::Request::ClaimDirectories(_) | open_stream::Request::SurveyVolumes(_)))
}

pub async fn create_pod(server: &Server, pod: Pod) -> Pod {
    let object = server.objects().await.create(create(pod)).await.expect("the pod is created").into_inner();
    Pod::try_from(object).expect("a pod comes back")
}
