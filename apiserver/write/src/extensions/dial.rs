//! Sends HTTP requests to a URL or to a pod. Webhooks and APIServices keep their connections in a pool.
//!
//! The machine of an API server may have no way to pods. So the connection to a pod goes through the tunnel of its
//! node, as for port-forward. For a Service, the server finds a ready pod by the Service's selector.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use futures_util::future::BoxFuture;
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use minipod_apiserver_cache::Filter;
use minipod_apiserver_http::answer::JSON;
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_tunnels::{
    Party,
    streams::{Output, connect},
};
use minipod_identity::tls::{self, OwnCertificate, Trust};
use minipod_kube_schema::{elements, rules, text};
use minipod_proto::{
    Kind, Resource, base64,
    v1::{Pod, PortFrame, PortStart, open_stream::Request as Opening, port_frame::Frame},
};
use serde_json::{Value as Json, json};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::TcpStream,
};
use tokio_rustls::{
    TlsConnector,
    rustls::{ClientConfig, pki_types::ServerName},
};
use tokio_stream::StreamExt;
use tonic::{
    body::Body,
    codegen::http::{HeaderMap, Request, Response, Uri, header},
};

use super::{
    Extensions,
    pod_connection::PodConnection,
    pool::{Outgoing, Peer},
};

/// Maximum size of a piece of data on its way to a pod.
const PIECE_BYTES: usize = 32 << 10;
/// Maximum size of an answer that the API server reads itself.
const MAX_ANSWER_BYTES: usize = 16 << 20;
/// Headers that are about one connection, and so are not passed on.
const OF_CONNECTION: [&str; 6] = ["connection", "keep-alive", "te", "trailer", "transfer-encoding", "upgrade"];

/// A connection to a server.
pub trait Connection: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Connection for T {}

/// A ready pod of a Service, and the number or the name of the pod's port.
pub(super) struct Endpoint {
    pod: Box<Pod>,
    port: String,
}

/// The settings for TLS to a server.
pub(super) struct Tls<'a> {
    pub host: &'a str,
    pub trust: &'a Trust,
    /// The certificate that the API server shows as a client.
    pub own: Option<Arc<OwnCertificate>>,
}

impl Extensions {
    /// Sends a review to a webhook, and returns the field `response` of its answer. `config` is its `clientConfig`.
    pub(super) async fn ask(
        &self,
        config: &Json,
        (api_version, kind): (&str, &str),
        mut request: Json,
        timeout: Duration,
    ) -> Result<Json, String> {
        let uid = uuid::Uuid::new_v4().to_string();
        request["uid"] = uid.as_str().into();
        let review = json!({"apiVersion": api_version, "kind": kind, "request": request}).to_string();
        let seconds = timeout.as_secs();
        let url = url_of(config);
        // Kubernetes adds the timeout to the URL, and programs look for that form in the error. The call itself has no
        // query, because webhooks that were written for minipod may compare their whole path.
        let mut answer = match tokio::time::timeout(timeout, self.post(config, &url, review)).await {
            Ok(answer) => answer.map_err(|why| format!("failed to call webhook: Post {url:?}: {why}"))?,
            Err(_) => {
                return Err(format!(
                    "failed to call webhook: Post \"{url}?timeout={seconds}s\": context deadline exceeded: no answer \
                     within {seconds} s"
                ));
            }
        };
        // As in Kubernetes, only a review of v1 must come back with its uid.
        let is_ours =
            |response: &Json| response["uid"] == uid || (api_version.ends_with("/v1beta1") && response.is_object());
        let response = answer.get_mut("response").map(Json::take).filter(is_ours);
        response.ok_or_else(|| "its answer lacks a response with the uid of the request".to_owned())
    }

    async fn post(&self, config: &Json, url: &str, body: String) -> Result<Json, String> {
        let (service, authorities) = (&config["service"], text(&config["caBundle"]));
        let [namespace, name] = ["namespace", "name"].map(|field| text(&service[field]));
        let url: Uri = url.parse().map_err(|error| format!("it is no URL: {error}"))?;
        let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
        let request = Request::post(url.path()).header(header::HOST, url.authority().map_or(host, |it| it.as_str()));
        let request = request.header(header::CONTENT_TYPE, JSON).header(header::ACCEPT, JSON);
        // A webhook must expect a review twice anyway, because a write begins again after a conflict.
        let request = Outgoing::Repeatable(request.body(body.into()).map_err(|error| error.to_string())?);
        let tls = Tls { host, trust: &trust(authorities), own: None };
        let answer = if service.is_null() {
            self.send_to_host(url.port_u16().unwrap_or(443), tls, request).await?
        } else {
            let endpoint = self.endpoint(namespace, name, &service["port"].to_string()).await;
            let endpoint = endpoint.map_err(|error| error.to_string())?;
            self.send_to_pod(Party::webhook(namespace, name), &endpoint, tls, request).await?
        };
        read_json("the webhook", answer).await
    }

    async fn send_to_host(&self, port: u16, tls: Tls<'_>, request: Outgoing) -> Result<Response<Incoming>, String> {
        let peer = Peer { host: tls.host.to_owned(), port: port.to_string(), tunnel: None, trust: tls.trust.clone() };
        let connect = async {
            let stream = TcpStream::connect((tls.host, port)).await.map_err(|error| error.to_string())?;
            stream.set_nodelay(true).map_err(|error| error.to_string())?;
            secure(stream, tls).await
        };
        self.pool.send(peer, request, Box::pin(connect)).await
    }

    pub(super) async fn send_to_pod(
        &self,
        party: Party,
        Endpoint { pod, port }: &Endpoint,
        tls: Tls<'_>,
        request: Outgoing,
    ) -> Result<Response<Incoming>, String> {
        let tunnel = Some((pod.uid().to_owned(), party.clone()));
        let peer = Peer { host: tls.host.to_owned(), port: port.clone(), tunnel, trust: tls.trust.clone() };
        let connect =
            async { secure(self.to_pod(party, pod, port).await.map_err(|error| error.to_string())?, tls).await };
        self.pool.send(peer, request, Box::pin(connect)).await
    }

    /// Connects to a ready pod of a Service. `port` is the number or the name of one of its ports; empty: the first.
    ///
    /// # Errors
    /// When the Service lacks the port or a ready pod, or the pod's node cannot be reached.
    pub async fn to_service(
        &self,
        party: Party,
        namespace: &str,
        name: &str,
        port: &str,
    ) -> Result<PodConnection, ApiError> {
        let Endpoint { pod, port } = self.endpoint(namespace, name, port).await?;
        self.to_pod(party, &pod, &port).await
    }

    /// Chooses a ready pod of a Service at random.
    pub(super) async fn endpoint(&self, namespace: &str, name: &str, port: &str) -> Result<Endpoint, ApiError> {
        let key = minipod_apiserver_storage::keys::object_key(Kind::Service, namespace, name)?;
        let spec = self.registry.get_by_key(Kind::Service, &key).await?.to_json()["spec"].take();
        let lacks = |what: &str| ApiError::Unavailable(format!("service {key} has no {what}"));
        let is_meant =
            |one: &&Json| port.is_empty() || one["name"] == port || port.parse().ok() == one["port"].as_u64();
        let target = &elements(&spec["ports"])
            .iter()
            .find(is_meant)
            .ok_or_else(|| lacks(&format!("port {port:.64}")))?["targetPort"];
        let labels = rules::pod_selector(Kind::Service, &spec).ok().filter(|labels| !labels.is_everything());
        let filter =
            Filter { labels: labels.ok_or_else(|| lacks("selector"))?, ..Filter::parse(Kind::Pod, namespace, "", "")? };
        let (entries, _) = self.registry.cache.list(Kind::Pod, &filter);
        let pods = entries.iter().filter_map(|entry| entry.object.as_pod());
        let ready: Vec<&Pod> = pods.filter(|pod| pod.condition_true("Ready") && !pod.is_terminating()).collect();
        let chosen = usize::from(uuid::Uuid::new_v4().as_bytes()[0])
            .checked_rem(ready.len())
            .ok_or_else(|| lacks("ready pod"))?;
        let port = target.as_str().map_or_else(|| target.to_string(), str::to_owned);
        Ok(Endpoint { pod: Box::new(ready[chosen].clone()), port })
    }

    /// Connects to a pod. `port` is a number, or the name of a container's port; empty: its first port, or 80.
    ///
    /// # Errors
    /// When the pod lacks the port, or its node cannot be reached.
    pub fn to_pod<'a>(
        &'a self,
        party: Party,
        pod: &'a Pod,
        port: &'a str,
    ) -> BoxFuture<'a, Result<PodConnection, ApiError>> {
        Box::pin(async move {
            let mut ports = pod.serving_ports();
            let declared = ports
                .find(|one| port.is_empty() || one.name == port)
                .and_then(|one| u16::try_from(one.container_port).ok());
            let number = declared.or(port.parse().ok()).or(port.is_empty().then_some(80));
            let number =
                number.ok_or_else(|| ApiError::Invalid(format!("port: pod {} has no port {port:.64}", pod.key())))?;
            let node =
                pod.node_name().ok_or_else(|| ApiError::Unavailable(format!("pod {} has no node yet", pod.key())))?;
            let start =
                PortStart { namespace: pod.namespace().to_owned(), pod: pod.name().to_owned(), port: number.into() };
            let tunnel = self.tunnels.open_for(party, node, Opening::Port(start), pod.uid()).await?;
            let (near, far) = tokio::io::duplex(2 * PIECE_BYTES);
            let (from_near, to_near) = tokio::io::split(far);
            // The sender lives as long as the near end sends. Its end also ends a pod's answer that nobody reads any more.
            let (is_open, closed) = tokio::sync::oneshot::channel::<()>();
            let input = futures_util::stream::unfold((from_near, is_open), async |(mut from_near, is_open)| {
                let mut piece = BytesMut::with_capacity(PIECE_BYTES);
                from_near.read_buf(&mut piece).await.ok().filter(|count| *count > 0)?;
                Some((Ok(PortFrame { frame: Some(Frame::Data(piece.freeze())) }), (from_near, is_open)))
            });
            let failure = Arc::default();
            let output = pass_on(connect(tunnel, Box::pin(input)), to_near, Arc::clone(&failure));
            tokio::spawn(futures_util::future::select(Box::pin(output), closed));
            Ok(PodConnection { stream: near, failure })
        })
    }
}

/// The URL that a webhook's `clientConfig` stands for.
fn url_of(config: &Json) -> String {
    let service = &config["service"];
    let [namespace, name, path] = ["namespace", "name", "path"].map(|field| text(&service[field]));
    let port = service["port"].as_u64().unwrap_or(443);
    config["url"].as_str().map_or_else(|| format!("https://{name}.{namespace}.svc:{port}{path}"), str::to_owned)
}

/// Writes the data from a pod, until the pod has no more.
async fn pass_on(mut from_pod: Output<PortFrame>, mut to: impl AsyncWrite + Unpin, failure: Arc<OnceLock<String>>) {
    let first = from_pod.next().await;
    if let Some(Err(status)) = &first {
        failure.get_or_init(|| status.message().to_owned());
    }
    let mut from_pod = tokio_stream::iter(first).chain(from_pod);
    while let Some(Ok(PortFrame { frame })) = from_pod.next().await {
        match frame {
            Some(Frame::Data(data)) if to.write_all(&data).await.is_err() => break,
            Some(Frame::Closed(_)) => break,
            _ => {}
        }
    }
    // This fails if the reader is gone, which is no problem.
    let _ = to.shutdown().await;
}

/// Turns a `caBundle` (PEM certificates in base64) into the CAs to trust. An empty bundle selects the CAs of this
/// machine.
pub(super) fn trust(bundle: &str) -> Trust {
    match base64::decode(bundle).unwrap_or_default().as_slice() {
        [] => Trust::System,
        pem => Trust::Authorities(String::from_utf8_lossy(pem).into_owned()),
    }
}

/// Begins TLS.
async fn secure(connection: impl Connection, Tls { host, trust, own }: Tls<'_>) -> Result<Box<dyn Connection>, String> {
    let failed = |error: &dyn std::fmt::Display| format!("TLS to {host}: {error}");
    let mut config = ClientConfig::clone(&*tls::client(trust, own).map_err(|error| failed(&error))?);
    // The request is one of HTTP/1.1, so the client must not offer HTTP/2.
    config.alpn_protocols.clear();
    let name = ServerName::try_from(host.to_owned()).map_err(|error| failed(&error))?;
    let stream = TlsConnector::from(Arc::new(config)).connect(name, connection).await;
    Ok(Box::new(stream.map_err(|error| failed(&error))?))
}

/// Reads the body of a successful answer. `url` is for the error message.
pub(super) async fn read_json(url: &str, answer: Response<Incoming>) -> Result<Json, String> {
    if !answer.status().is_success() {
        return Err(format!("{url} answers with {}", answer.status()));
    }
    serde_json::from_slice(&read_body(answer).await?).map_err(|error| format!("its answer is no JSON: {error}"))
}

pub(super) async fn read_body(answer: Response<Incoming>) -> Result<Bytes, String> {
    let body = Limited::new(answer.into_body(), MAX_ANSWER_BYTES).collect().await;
    Ok(body.map_err(|error| format!("read its answer: {error}"))?.to_bytes())
}

/// Removes the headers that `keep` refuses, and those that are about one connection.
pub fn keep_headers(headers: &mut HeaderMap, keep: impl Fn(&str) -> bool) {
    let unwanted: Vec<_> =
        headers.keys().filter(|name| OF_CONNECTION.contains(&name.as_str()) || !keep(name.as_str())).cloned().collect();
    for name in unwanted {
        headers.remove(name);
    }
}

/// Sends one request of HTTP/1.1.
///
/// # Errors
/// When the connection breaks before the answer begins.
pub async fn send(connection: impl Connection, request: Request<Body>) -> Result<Response<Incoming>, String> {
    let (mut sender, driver) =
        hyper::client::conn::http1::handshake(TokioIo::new(connection)).await.map_err(|error| error.to_string())?;
    // The task ends when the answer has ended or is dropped.
    tokio::spawn(driver);
    sender.send_request(request).await.map_err(|error| error.to_string())
}
