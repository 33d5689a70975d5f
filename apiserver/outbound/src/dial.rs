//! Sends the API server's outgoing HTTPS requests to a host or a Service, and reads the responses.

use std::{error::Error, io, sync::Arc};

use bytes::Bytes;
use http_body_util::{BodyExt, Limited};
use hyper::{body::Incoming, client::conn::http1};
use hyper_util::rt::TokioIo;
use minipod_api_types::ServiceReference;
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_tunnels::Tenant;
use minipod_identity::tls::{self, OwnCertificate, Trust};
use minipod_proto::{Kind, Resource, base64};
use serde_json::Value as Json;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
};
use tokio_rustls::{
    TlsConnector,
    rustls::{ClientConfig, pki_types::ServerName},
};
use tonic::{
    body::Body,
    codegen::http::{self, HeaderMap, Request, Response, StatusCode},
};

use crate::{
    Outbound, ServicePodError,
    pool::{Outgoing, Peer},
};

/// Maximum size of a response that the API server reads itself.
const MAX_RESPONSE_BYTES: usize = 16 << 20;
/// Hop-by-hop headers, which a proxy must not forward.
const HOP_BY_HOP_HEADERS: [&str; 6] = ["connection", "keep-alive", "te", "trailer", "transfer-encoding", "upgrade"];

/// A connection to a server.
pub trait Connection: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Connection for T {}

/// Why a call failed.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages say what the variants are")]
pub enum CallError {
    #[error(transparent)]
    Cluster(#[from] ApiError),
    #[error(transparent)]
    Service(#[from] ServicePodError),
    #[error(transparent)]
    Connection(#[from] io::Error),
    #[error(transparent)]
    Http(#[from] hyper::Error),
    #[error(transparent)]
    Request(#[from] http::Error),
    #[error("{0:?} does not fit into a header")]
    Header(String),
    #[error("TLS to {host}: {reason}")]
    Tls { host: String, reason: String },
    #[error("{target} answers with {status}")]
    Status { target: String, status: StatusCode },
    #[error("read its response: {0}")]
    Body(Box<dyn Error + Send + Sync>),
    #[error("its response is no JSON: {0}")]
    Json(#[from] serde_json::Error),
}

impl CallError {
    /// Kubernetes' condition reason for an APIService whose availability check fails with this error.
    #[must_use]
    pub fn unavailable_reason(&self) -> &'static str {
        match self {
            Self::Service(ServicePodError::Cluster(ApiError::NotFound { kind: Kind::Service, .. })) => {
                "ServiceNotFound"
            }
            Self::Service(ServicePodError::NoReadyPod(_)) => "MissingEndpoints",
            _ => "FailedDiscoveryCheck",
        }
    }
}

/// The TLS settings for connecting to a server.
pub(crate) struct TlsSettings<'a> {
    pub host: &'a str,
    pub trust: &'a Trust,
    /// The client certificate that the API server presents.
    pub own: Option<Arc<OwnCertificate>>,
}

impl Outbound {
    pub(crate) async fn send_to_host(
        &self,
        port: u16,
        tls: TlsSettings<'_>,
        request: Outgoing,
    ) -> Result<Response<Incoming>, CallError> {
        let peer = Peer { host: tls.host.to_owned(), port: port.to_string(), tunnel: None, trust: tls.trust.clone() };
        let connect = async {
            let stream = TcpStream::connect((tls.host, port)).await?;
            stream.set_nodelay(true)?;
            secure(stream, tls).await
        };
        self.pool.send(peer, request, Box::pin(connect)).await
    }

    pub(crate) async fn send_to_service(
        &self,
        tenant: Tenant,
        service: &ServiceReference,
        tls: TlsSettings<'_>,
        request: Outgoing,
    ) -> Result<Response<Incoming>, CallError> {
        let (pod, port) = self.pod_of_service(&service.namespace, &service.name, &service.port().to_string()).await?;
        let tunnel = Some((pod.uid().to_owned(), tenant.clone()));
        let peer = Peer { host: tls.host.to_owned(), port: port.clone(), tunnel, trust: tls.trust.clone() };
        let connect = async { secure(self.to_pod(tenant, &pod, &port).await?, tls).await };
        self.pool.send(peer, request, Box::pin(connect)).await
    }
}

/// Turns a `caBundle` (PEM certificates in base64) into the CAs to trust. An empty bundle selects the system's root
/// CAs.
pub(crate) fn trust(bundle: &str) -> Trust {
    match base64::decode(bundle).unwrap_or_default().as_slice() {
        [] => Trust::System,
        pem => Trust::Authorities(String::from_utf8_lossy(pem).into_owned()),
    }
}

/// Performs the TLS handshake.
async fn secure(connection: impl Connection, tls: TlsSettings<'_>) -> Result<Box<dyn Connection>, CallError> {
    let TlsSettings { host, trust, own } = tls;
    let failed = |error: &dyn std::fmt::Display| CallError::Tls { host: host.to_owned(), reason: error.to_string() };
    let mut config = ClientConfig::clone(&*tls::client(trust, own).map_err(|error| failed(&error))?);
    // The request uses HTTP/1.1, so the client must not offer HTTP/2.
    config.alpn_protocols.clear();
    let name = ServerName::try_from(host.to_owned()).map_err(|error| failed(&error))?;
    let stream = TlsConnector::from(Arc::new(config)).connect(name, connection).await;
    Ok(Box::new(stream.map_err(|error| failed(&error))?))
}

/// Reads the body of a successful response. `target` is for the error message.
pub(crate) async fn read_json(target: &str, response: Response<Incoming>) -> Result<Json, CallError> {
    if !response.status().is_success() {
        return Err(CallError::Status { target: target.to_owned(), status: response.status() });
    }
    Ok(serde_json::from_slice(&read_body(response).await?)?)
}

pub(crate) async fn read_body(response: Response<Incoming>) -> Result<Bytes, CallError> {
    Ok(Limited::new(response.into_body(), MAX_RESPONSE_BYTES).collect().await.map_err(CallError::Body)?.to_bytes())
}

/// Removes hop-by-hop headers, and those for which `keep` returns false.
pub fn keep_headers(headers: &mut HeaderMap, keep: impl Fn(&str) -> bool) {
    let unwanted: Vec<_> = headers
        .keys()
        .filter(|name| HOP_BY_HOP_HEADERS.contains(&name.as_str()) || !keep(name.as_str()))
        .cloned()
        .collect();
    for name in unwanted {
        headers.remove(name);
    }
}

/// Sends one HTTP/1.1 request, which may upgrade the connection.
///
/// # Errors
/// When the connection breaks before the response begins.
pub async fn send(connection: impl Connection, request: Request<Body>) -> hyper::Result<Response<Incoming>> {
    let (mut sender, driver) = http1::handshake(TokioIo::new(connection)).await?;
    // The task exits when the response is complete or dropped.
    tokio::spawn(driver.with_upgrades());
    sender.send_request(request).await
}
