//! Test support: runs a gateway (the node's ingress proxy) inside the test process, and builds rows for its routing
//! table. A *site* row holds the routes of one host.

pub mod backend;
pub mod client;

use std::{
    fs,
    net::{SocketAddr, TcpListener},
    os::unix::net::UnixListener,
    path::PathBuf,
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};

use minipod_nodeagent_gateway::{Config, InnerSockets, Limits, Tracer, run};
use minipod_routing::{
    control::{AccessLog, GatewayQuery},
    route::{AccessRules, Action, Forward, PathMatch, Route},
    table::{self, Range, Row, Site},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::UnixStream,
    sync::oneshot,
};

use self::client::{Connection, Reply, get};

/// The host of most tests.
pub const HOST: &str = "shop.test";
/// A timeout that never expires during a test.
pub const NEVER: Duration = Duration::from_secs(3_600);
/// A timeout that a test waits for.
pub const SHORT: Duration = Duration::from_millis(200);

/// Fails the test if `work` hangs. The limit is below the gateway's default limits that tests shorten.
pub async fn with_timeout<T>(work: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(50), work).await.expect("the wait must end")
}

/// Waits for a condition.
pub async fn until(mut condition: impl AsyncFnMut() -> bool) {
    with_timeout(async {
        while !condition().await {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
}

pub fn range(text: &str) -> Range {
    text.to_owned().try_into().expect("a range")
}

/// Forwards to the backend `web`.
pub fn web() -> Forward {
    Forward { backend: "web".into(), ..Forward::default() }
}

/// A route of the Ingress `team/shop`.
pub fn route(prefix: &str, forward: Forward) -> Route {
    let action = Action::Forward(Box::new(forward));
    Route { source: "team/shop".into(), path: PathMatch::Prefix(prefix.into()), action, ..Route::default() }
}

/// A route to the backend `web` with these access rules.
pub fn guarded(prefix: &str, guards: AccessRules) -> Route {
    Route { guards, ..route(prefix, web()) }
}

pub fn site(host: &str, routes: impl Into<Vec<Route>>) -> Row {
    Row::Site(Site { host: host.into(), routes: routes.into(), ..Site::default() })
}

pub fn endpoints(name: &str, endpoints: &[SocketAddr]) -> Row {
    Row::Backend(table::Backend { name: name.into(), endpoints: endpoints.into(), ..Default::default() })
}

/// The rows for [`HOST`] with these routes, and the backend `web`.
pub fn shop(routes: impl Into<Vec<Route>>, addresses: &[SocketAddr]) -> Vec<Row> {
    vec![site(HOST, routes), endpoints("web", addresses)]
}

/// A self-signed certificate.
pub fn certificate(name: &str, host: &str) -> table::Certificate {
    let made = rcgen::generate_simple_self_signed([host.to_owned()]).expect("a certificate");
    table::Certificate { name: name.into(), chain: made.cert.pem(), key: made.signing_key.serialize_pem() }
}

/// The options of a gateway.
pub struct Setup {
    pub limits: Limits,
    pub threads: usize,
    pub tracer: Option<Tracer>,
    /// For HTTP and for HTTPS.
    pub listeners: [TcpListener; 2],
    pub inner: InnerSockets,
}

impl Default for Setup {
    fn default() -> Setup {
        let listeners = [(); 2].map(|()| {
            let socket = tokio::net::TcpSocket::new_v4().expect("a socket");
            socket.bind(([127, 0, 0, 1], 0).into()).expect("a port");
            socket.listen(4_096).and_then(tokio::net::TcpListener::into_std).expect("a listener")
        });
        let inner = InnerSockets { address: [127, 0, 0, 1].into(), inherited: Vec::new() };
        Setup { limits: Limits::default(), threads: 2, tracer: None, listeners, inner }
    }
}

/// A gateway. It begins to drain when it is dropped.
pub struct Gateway {
    pub http: SocketAddr,
    pub https: SocketAddr,
    directory: tempfile::TempDir,
    version: AtomicU32,
    ending: Option<oneshot::Sender<()>>,
    ended: oneshot::Receiver<std::io::Result<()>>,
}

impl Gateway {
    pub async fn start(rows: &[Row]) -> Gateway {
        Gateway::with_limits(rows, Limits::default()).await
    }

    pub async fn with_limits(rows: &[Row], limits: Limits) -> Gateway {
        Gateway::with(rows, Setup { limits, ..Setup::default() }).await
    }

    pub async fn with(rows: &[Row], setup: Setup) -> Gateway {
        let [http, https] = setup.listeners;
        let (ending, must_stop) = oneshot::channel();
        let (has_ended, ended) = oneshot::channel();
        let gateway = Gateway {
            http: http.local_addr().expect("an address"),
            https: https.local_addr().expect("an address"),
            directory: tempfile::tempdir().expect("a directory"),
            version: AtomicU32::new(0),
            ending: Some(ending),
            ended,
        };
        gateway.write(rows, "");

        let config = Config {
            table: gateway.table(),
            http: Some(http),
            https: Some(https),
            inner: setup.inner,
            control: UnixListener::bind(gateway.directory.path().join("control")).expect("a socket"),
            threads: setup.threads,
            limits: setup.limits,
            tracer: setup.tracer,
        };

        let (is_ready, ready) = oneshot::channel();
        std::thread::spawn(move || {
            let result = run(config, || is_ready.send(()).expect("the test waits"), async { drop(must_stop.await) });
            let _ = has_ended.send(result);
        });
        with_timeout(ready).await.expect("the gateway starts");
        gateway
    }

    pub fn table(&self) -> PathBuf {
        self.directory.path().join("table")
    }

    /// Replaces the routing table file. `more` has additional lines.
    pub fn write(&self, rows: &[Row], more: &str) {
        let mut file = table::to_file(rows.iter().map(|row| (row.key(), row.to_json())));
        file.extend(more.as_bytes());
        let new = self.directory.path().join("new");
        fs::write(&new, file).and_then(|()| fs::rename(&new, self.table())).expect("a new table");
    }

    /// Replaces the table, and waits until the gateway has it.
    pub async fn change(&self, rows: &[Row], more: &str) {
        let host = format!("version-{}", self.version.fetch_add(1, Ordering::Relaxed));
        let action = Action::Redirect { status: 303, location: "/".into() };
        self.write(&[rows, &[site(&host, [Route { action, ..Route::default() }])]].concat(), more);
        let mut connection = Connection::http1(self.http).await;
        self.control(&GatewayQuery::AwaitTable).await;
        assert_eq!(connection.fetch(get("/").header("host", &host)).await.status, 303);
    }

    /// Sends one request over a new connection with HTTP/1.1.
    pub async fn fetch(&self, request: http::request::Builder) -> Reply {
        Connection::http1(self.http).await.fetch(request).await
    }

    pub async fn control(&self, query: &GatewayQuery) -> String {
        let mut stream = UnixStream::connect(self.directory.path().join("control")).await.expect("the socket");
        let line = serde_json::to_string(query).expect("JSON") + "\n";
        stream.write_all(line.as_bytes()).await.expect("a question");
        let mut response = String::new();
        with_timeout(stream.read_to_string(&mut response)).await.expect("an answer");
        response
    }

    /// The value of a metric series, given without its `minipod_gateway_` prefix.
    pub async fn metric(&self, series: &str) -> Option<f64> {
        let start = format!("minipod_gateway_{series} ");
        self.control(&GatewayQuery::Metrics).await.lines().find_map(|line| line.strip_prefix(&start)?.parse().ok())
    }

    pub async fn log(&self, source: &str, cursor: &str) -> AccessLog {
        let query = GatewayQuery::AccessLog { source: source.into(), cursor: cursor.into() };
        serde_json::from_str(&self.control(&query).await).expect("a log")
    }

    pub fn begin_drain(&mut self) {
        self.ending = None;
    }

    /// Waits until `run` has returned.
    pub async fn ended(&mut self) {
        with_timeout(&mut self.ended).await.expect("no panic").expect("no error");
    }
}
