//! Connects the API server to pods. Its host may have no route to them, so connections go through a *tunnel*, a stream
//! that the pod's node agent opens, as for port-forward. Each tunnel counts against a `Tenant`'s limit. For a Service,
//! the server uses the selector to find a ready pod.

use std::{
    io,
    pin::Pin,
    sync::{Arc, OnceLock},
    task::{Context, Poll, ready},
};

use bytes::BytesMut;
use futures_util::future::BoxFuture;
use minipod_api_types::{ParsedContent, Service, ServicePort, ServiceType};
use minipod_apiserver_cache::Filter;
use minipod_apiserver_storage::{error::ApiError, keys};
use minipod_apiserver_tunnels::{
    Tenant,
    streams::{Output, connect},
};
use minipod_decisions::target_ports;
use minipod_proto::{
    Kind, Resource,
    v1::{Pod, PortFrame, PortStart, open_stream::Request as Opening, port_frame::Frame},
};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream, ReadBuf};
use tokio_stream::StreamExt;

use crate::Outbound;

/// Maximum size of a data chunk sent to a pod.
const CHUNK_BYTES: usize = 32 << 10;

/// Why no backend pod was found for a Service.
#[derive(Debug, thiserror::Error)]
pub enum ServicePodError {
    /// The API server cannot read the Service, or the Service lacks the port or a selector.
    #[error(transparent)]
    Cluster(#[from] ApiError),
    /// The Service with this key has no ready pod.
    #[error("service {0} has no ready pod")]
    NoReadyPod(String),
}

impl From<ServicePodError> for ApiError {
    fn from(error: ServicePodError) -> ApiError {
        match error {
            ServicePodError::Cluster(error) => error,
            ServicePodError::NoReadyPod(_) => ApiError::Unavailable(error.to_string()),
        }
    }
}

impl Outbound {
    /// Picks one of a Service's ready pods at random. `port` is a Service port's number or name, or empty for the first
    /// port. Returns the pod, and the target port's number or name.
    ///
    /// # Errors
    /// When the Service lacks the port or a ready pod.
    pub async fn pod_of_service(
        &self,
        namespace: &str,
        name: &str,
        port: &str,
    ) -> Result<(Box<Pod>, String), ServicePodError> {
        let key = keys::object_key(Kind::Service, namespace, name)?;
        let stored = self.registry.get_by_key(Kind::Service, &key).await?;
        let mut service = ParsedContent::<Service>::of(&stored);

        // An ExternalName Service that has a selector is resolved to its pods too.
        service.value.spec.r#type = ServiceType::ClusterIP;
        let lacks = |what: &str| ApiError::Unavailable(format!("service {key} has no {what}"));
        let is_meant = |own: &&ServicePort| port.is_empty() || own.name == port || port.parse() == Ok(own.port);
        let meant = service.value.spec.ports.iter().find(is_meant).ok_or_else(|| lacks(&format!("port {port:.64}")))?;
        let labels = service.pod_selector().ok_or_else(|| lacks("selector"))?;
        let (entries, _) =
            self.registry.cache.list(Kind::Pod, &Filter { labels, ..Filter::parse(Kind::Pod, namespace, "", "")? });
        let pods = entries.iter().filter_map(|entry| entry.object.as_pod());
        let ready: Vec<&Pod> = pods.filter(|pod| pod.condition_true("Ready") && !pod.is_terminating()).collect();
        let random = usize::from(uuid::Uuid::new_v4().as_bytes()[0]);
        let chosen = random.checked_rem(ready.len()).ok_or_else(|| ServicePodError::NoReadyPod(key.clone()))?;
        let resolved = target_ports::of_pod(stored.meta(), meant, ready[chosen], &*self.registry.cache)
            .map_err(|error| ApiError::Unavailable(error.to_string()))?;
        let target = resolved.map_or_else(|| meant.target_port().to_string(), |resolved| resolved.port().to_string());
        Ok((Box::new(ready[chosen].clone()), target))
    }

    /// Connects to a pod. `port` is a number or a container port's name. If it is empty, the pod's first port is used,
    /// or else 80.
    ///
    /// # Errors
    /// When the pod lacks the port, or its node cannot be reached.
    pub fn to_pod<'a>(
        &'a self,
        tenant: Tenant,
        pod: &'a Pod,
        port: &'a str,
    ) -> BoxFuture<'a, Result<PodConnection, ApiError>> {
        Box::pin(async move {
            let declared = pod.serving_ports().find(|own| port.is_empty() || own.name == port);
            let declared = declared.and_then(|own| u16::try_from(own.container_port).ok());
            let number = declared.or(port.parse().ok()).or(port.is_empty().then_some(80));
            let number = number
                .ok_or_else(|| ApiError::invalid_field("port", format!("pod {} has no port {port:.64}", pod.key())))?;
            let node =
                pod.node_name().ok_or_else(|| ApiError::Unavailable(format!("pod {} has no node yet", pod.key())))?;
            let start =
                PortStart { namespace: pod.namespace().to_owned(), pod: pod.name().to_owned(), port: number.into() };
            let tunnel = self.tunnels.open_for(tenant, node, Opening::Port(start), pod.uid()).await?;
            let (near, far) = tokio::io::duplex(2 * CHUNK_BYTES);
            let (from_near, to_near) = tokio::io::split(far);

            // The sender lives as long as the local side is sending. Dropping it also cancels a pod's response that
            // nobody is reading.
            let (is_open, closed) = tokio::sync::oneshot::channel::<()>();
            let input = futures_util::stream::unfold((from_near, is_open), async |(mut from_near, is_open)| {
                let mut chunk = BytesMut::with_capacity(CHUNK_BYTES);
                from_near.read_buf(&mut chunk).await.ok().filter(|count| *count > 0)?;
                Some((Ok(PortFrame { frame: Some(Frame::Data(chunk.freeze())) }), (from_near, is_open)))
            });

            let failure = Arc::default();
            let output = forward(connect(tunnel, Box::pin(input)), to_near, Arc::clone(&failure));
            tokio::spawn(futures_util::future::select(Box::pin(output), closed));
            Ok(PodConnection { stream: near, failure })
        })
    }
}

/// Forwards a pod's data until EOF.
async fn forward(mut from_pod: Output<PortFrame>, mut to: impl AsyncWrite + Unpin, failure: Arc<OnceLock<String>>) {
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

    // Ignore the error if the reader has disconnected.
    let _ = to.shutdown().await;
}

/// A connection to a pod, tunnelled through its node.
pub struct PodConnection {
    stream: DuplexStream,
    /// The agent's error, if the connection has failed before the pod sent anything. Reads and writes then fail with
    /// this message too, but an HTTP client may replace it with its own.
    pub failure: Arc<OnceLock<String>>,
}

impl PodConnection {
    fn check(&self) -> io::Result<()> {
        self.failure.get().map_or(Ok(()), |why| Err(io::Error::other(why.clone())))
    }
}

impl AsyncRead for PodConnection {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let read = ready!(Pin::new(&mut self.stream).poll_read(context, into));
        Poll::Ready(self.check().and(read))
    }
}

impl AsyncWrite for PodConnection {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.stream).poll_write(context, bytes));
        Poll::Ready(self.check().and(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
