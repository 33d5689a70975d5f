//! Streams a response body to the API server, in chunks (frames) on the request's gRPC stream (tunnel). The body comes
//! from a kubelet endpoint (a "page") for `nodes/NAME/proxy`, or from a query to the node's ingress gateway.

use std::sync::Arc;

use minipod_proto::node_pages::Page;
use minipod_proto::v1::NodePageRequest;
use minipod_proto::v1::tunnel_frame::Frame;
use prost::bytes::Bytes;
use tonic::Status;

use super::tunnel::{Tunnel, blocking};
use crate::node::gateway;
use crate::pages::KubeletPages;
use crate::paths::Paths;

/// Maximum size of a frame's data.
const CHUNK_BYTES: usize = 64 << 10;

pub(super) async fn send(tunnel: &Tunnel, pages: &Arc<KubeletPages>, request: &NodePageRequest) -> Result<(), Status> {
    let page = Page::at(&request.path).map_err(Status::unimplemented)?;
    send_content(tunnel, &pages.get(page, &request.query).await?).await
}

pub(super) async fn query_gateway(tunnel: &Tunnel, paths: Paths, request: Bytes) -> Result<(), Status> {
    let response = blocking(move || gateway::send_query(&paths, &request)).await?;
    let response =
        response.map_err(|error| Status::unavailable(format!("the node's gateway does not respond: {error}")))?;
    send_content(tunnel, &response).await
}

async fn send_content(tunnel: &Tunnel, content: &[u8]) -> Result<(), Status> {
    for chunk in content.chunks(CHUNK_BYTES) {
        // A copy, so that the last frames for a slow reader do not keep the whole page in memory.
        tunnel.send(Frame::Data(chunk.to_vec().into())).await?;
    }
    Ok(())
}
