//! Serves `nodes/NAME/proxy/PAGE`, the kubelet-compatible endpoints. The node agent generates the response and sends it
//! through a tunnel, a stream that it opens to the API server. So the node needs no open port, and the request cannot
//! reach any other process on the machine.

use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use minipod_apiserver_auth::Recheck;
use minipod_apiserver_http::{HttpError, HttpResponse, ResourceRequest, response};
use minipod_apiserver_tunnels::{Tenant, Tunnel};
use minipod_proto::{
    Resource,
    node_pages::{KUBELET_PORT, Page},
    v1::{Node, NodePageRequest, open_stream, tunnel_frame::Frame},
};
use tonic::{Status, codegen::http::Method};

use crate::{KubernetesApi, Request, user};

/// Timeout for each chunk of the response.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(30);

impl KubernetesApi {
    /// `port` is the port in the URL; empty if the URL has none.
    pub(super) async fn node_page(
        &self,
        node: &Node,
        port: &str,
        call: &ResourceRequest,
        mut request: Request,
    ) -> Result<HttpResponse, HttpError> {
        check_port(node, port)?;
        let page = Page::at(&call.rest).map_err(|why| HttpError::new(404, "NotFound", why))?;
        if !matches!(*request.method(), Method::GET | Method::HEAD) {
            let message = format!("method: found {}: want GET, because a node's pages only read", request.method());
            return Err(HttpError::new(405, "MethodNotAllowed", message));
        }

        let query = request.uri().query().unwrap_or_default().to_owned();
        let opening = open_stream::Request::Page(NodePageRequest { path: page.path().to_owned(), query });
        let tenant = Tenant::user(&*user(&request)?);
        let mut tunnel = self.tunnels.open_for(tenant, node.name(), opening, "").await?;

        // The HTTP status depends on the first frame, which may be an error from the agent.
        let first = next_chunk(&mut tunnel).await.map_err(|status| failure_of(node.name(), &status))?;
        let Some(first) = first.filter(|_| request.method() == Method::GET) else {
            return Ok(response::buffered(200, page.media_type(), ""));
        };

        let rest = stream::try_unfold(tunnel, |mut tunnel| async move {
            Ok(next_chunk(&mut tunnel).await?.map(|chunk| (chunk, tunnel)))
        });
        let response = response::streamed(page.media_type(), stream::iter([Ok(first)]).chain(rest));
        Ok(match request.extensions_mut().remove::<Recheck>() {
            Some(recheck) => response.map(|body| recheck.wrap_body(body)),
            None => response,
        })
    }
}

fn check_port(node: &Node, port: &str) -> Result<(), HttpError> {
    let endpoint = node.status().daemon_endpoints.as_ref().and_then(|all| all.kubelet_endpoint.as_ref());
    let is_kubelet = |number: u16| number == KUBELET_PORT || endpoint.is_some_and(|it| it.port == i32::from(number));
    if port.is_empty() || port.parse().is_ok_and(is_kubelet) {
        return Ok(());
    }
    Err(HttpError::found(
        "port",
        port,
        format!("none or {KUBELET_PORT}; for another program, use the proxy of its pod"),
    ))
}

async fn next_chunk(tunnel: &mut Tunnel) -> Result<Option<Bytes>, Status> {
    let Ok(frame) = tokio::time::timeout(CHUNK_TIMEOUT, tunnel.next()).await else {
        return Err(Status::deadline_exceeded(format!("its agent has sent nothing for {} s", CHUNK_TIMEOUT.as_secs())));
    };
    match frame? {
        Some(Frame::Data(chunk)) => Ok(Some(chunk)),
        Some(_) => Err(Status::internal("its agent has sent something that is no page")),
        None => Ok(None),
    }
}

fn failure_of(node: &str, status: &Status) -> HttpError {
    Status::new(status.code(), format!("node {node}: {}", status.message())).into()
}
