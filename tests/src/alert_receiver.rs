//! A mock alert webhook that records requests and can simulate failures. The API server's tests include this file too.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use serde_json::Value as Json;
use tokio::{
    io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader},
    net::TcpListener,
    sync::watch,
    task::{JoinHandle, JoinSet},
};

/// The last segment of the receiver's URL. Tests search for it to detect that the URL has leaked.
pub const URL_SECRET: &str = "s3cr3t-t0pic";
/// Only guards against a hung test.
const DEADLINE: Duration = Duration::from_secs(120);

/// How the receiver responds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReceiverBehavior {
    /// Accepts the request with status 200.
    Taking,
    /// Responds with this status and headers, such as `429 Slow\r\nRetry-After: 7`, and this body.
    Answering(String, String),
    /// Never responds, and keeps the connection open.
    Hanging,
    /// Closes the connection without responding.
    Closing,
    /// Responds with status 200 and an endless body.
    Endless,
}

/// A recorded request.
#[derive(Debug, Clone, Default)]
pub struct ReceivedRequest {
    /// Such as `POST /hook HTTP/1.1`.
    pub line: String,
    /// The names are in lower case.
    pub headers: BTreeMap<String, String>,
    /// The body.
    pub body: String,
    /// Whether the request was accepted with status 200.
    pub is_taken: bool,
}

/// An alert that fires or resolves, from a notification in Alertmanager's format.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AlertTransition {
    /// Whether the alert has resolved.
    pub is_end: bool,
    /// Such as `NodeLost`.
    pub kind: String,
    /// Such as `node/a`.
    pub object: String,
    /// The cause.
    pub cause: String,
}

/// A running receiver. Dropping it closes all connections.
pub struct AlertReceiver {
    address: SocketAddr,
    state: Arc<ReceiverState>,
    task: JoinHandle<()>,
}

/// The configured behavior and the recorded requests. A server that terminates TLS itself passes its connections to
/// [`ReceiverState::serve`].
pub struct ReceiverState {
    behavior: watch::Sender<ReceiverBehavior>,
    requests: watch::Sender<Vec<ReceivedRequest>>,
}

impl AlertReceiver {
    /// Starts a receiver on a free loopback port.
    pub async fn start() -> AlertReceiver {
        AlertReceiver::on(TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a free port"))
    }

    /// Starts a receiver on a port that the test has opened, for API servers in other network namespaces.
    pub fn on(listener: TcpListener) -> AlertReceiver {
        let address = listener.local_addr().expect("an address");
        let behavior = watch::Sender::new(ReceiverBehavior::Taking);
        let state = Arc::new(ReceiverState { behavior, requests: watch::Sender::default() });
        let shared = Arc::clone(&state);
        let task = tokio::spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                connections.spawn(Arc::clone(&shared).serve(stream));
            }
        });
        AlertReceiver { address, state, task }
    }

    /// The URL, which ends with [`URL_SECRET`].
    pub fn url(&self) -> String {
        format!("http://{}/{URL_SECRET}", self.address)
    }

    /// The configured behavior and the recorded requests.
    pub fn state(&self) -> Arc<ReceiverState> {
        Arc::clone(&self.state)
    }

    /// Sets how to respond to subsequent requests.
    pub fn set_behavior(&self, behavior: ReceiverBehavior) {
        self.state.behavior.send_replace(behavior);
    }

    /// All requests so far.
    pub fn requests(&self) -> Vec<ReceivedRequest> {
        self.state.requests.borrow().clone()
    }

    /// Waits until the requests meet a condition, and returns them. Panics after two minutes.
    pub async fn until(&self, what: &str, holds: impl Fn(&[ReceivedRequest]) -> bool) -> Vec<ReceivedRequest> {
        let mut requests = self.state.requests.subscribe();
        let held = tokio::time::timeout(DEADLINE, requests.wait_for(|requests| holds(requests))).await.is_ok();
        assert!(held, "the receiver still waits for {what}; it has {:#?}", self.requests());
        self.requests()
    }

    /// Waits until an alert of this kind fires or resolves, and returns all transitions so far.
    pub async fn until_transition(&self, kind: &str, is_end: bool) -> Vec<AlertTransition> {
        let what = format!("the {} of {kind}", if is_end { "end" } else { "beginning" });
        let is_wanted = |news: &AlertTransition| news.kind == kind && news.is_end == is_end;
        transitions_in(&self.until(&what, |requests| transitions_in(requests).iter().any(is_wanted)).await)
    }
}

impl Drop for AlertReceiver {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// The transitions in the accepted Alertmanager notifications, excluding test messages. Each notification repeats all
/// firing alerts, but an alert counts only once. A rise in severity is no transition. Count the requests to detect
/// duplicate notifications.
pub fn transitions_in(requests: &[ReceivedRequest]) -> Vec<AlertTransition> {
    let mut open = BTreeSet::new();
    let mut news = Vec::new();
    for request in requests.iter().filter(|request| request.is_taken) {
        let body: Json = serde_json::from_str(&request.body).unwrap_or_default();
        let identity = |alert: &Json| ["alertname", "namespace", "object"].map(|key| alert["labels"][key].to_string());
        let mut alerts = body["alerts"].as_array().into_iter().flatten().peekable();
        while let Some(alert) = alerts.next() {
            // A resolved warning directly precedes the critical alert that replaces it.
            if alerts.peek().is_some_and(|next| identity(next) == identity(alert)) {
                continue;
            }

            let text = |pointer| alert.pointer(pointer).and_then(Json::as_str).unwrap_or_default().to_owned();
            let is_end = text("/status") == "resolved";
            let kind = text("/labels/alertname");
            if is_end {
                open.remove(&identity(alert));
            }

            if kind != "AlarmTest" && (is_end || open.insert(identity(alert))) {
                news.push(AlertTransition {
                    is_end,
                    kind,
                    object: text("/labels/object"),
                    cause: text("/annotations/description"),
                });
            }
        }
    }

    news
}

impl ReceiverState {
    /// Handles one request. A broken connection does not mean that the receiver has failed.
    pub async fn serve(self: Arc<Self>, stream: impl AsyncRead + AsyncWrite + Unpin) -> std::io::Result<()> {
        let mut stream = BufReader::new(stream);
        let mut request = ReceivedRequest::default();
        let mut line = String::new();
        while stream.read_line(&mut line).await? > "\r\n".len() {
            match line.split_once(": ") {
                Some((name, value)) => drop(request.headers.insert(name.to_lowercase(), value.trim().to_owned())),
                None => line.trim().clone_into(&mut request.line),
            }
            line.clear();
        }

        let length = request.headers.get("content-length").and_then(|length| length.parse().ok()).unwrap_or(0);
        (&mut stream).take(length).read_to_string(&mut request.body).await?;
        let behavior = self.behavior.borrow().clone();
        request.is_taken = matches!(behavior, ReceiverBehavior::Taking | ReceiverBehavior::Endless);
        self.requests.send_modify(|requests| requests.push(request));

        let (head, body) = match behavior {
            ReceiverBehavior::Taking => ("200 OK".to_owned(), "ok".to_owned()),
            ReceiverBehavior::Answering(head, body) => (head, body),
            ReceiverBehavior::Hanging => return stream.read_to_end(&mut Vec::new()).await.map(drop),
            ReceiverBehavior::Closing => return Ok(()),
            ReceiverBehavior::Endless => {
                stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
                loop {
                    stream.write_all(&[b'x'; 4_096]).await?;
                }
            }
        };
        let response = format!("HTTP/1.1 {head}\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        stream.write_all(response.as_bytes()).await?;
        stream.shutdown().await
    }
}
