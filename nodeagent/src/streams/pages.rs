//! Sends one of the kubelet's pages to the API server, for `nodes/NAME/proxy`.

use std::sync::Arc;

use minipod_proto::node_pages::Page;
use minipod_proto::v1::NodePageRequest;
use minipod_proto::v1::tunnel_frame::Frame;
use tonic::Status;

use super::tunnel::Tunnel;
use crate::pages::Pages;

/// Maximum size of a frame's data.
const PIECE_BYTES: usize = 64 << 10;

pub(super) async fn send(tunnel: &Tunnel, pages: &Arc<Pages>, request: &NodePageRequest) -> Result<(), Status> {
    let page = Page::at(&request.path).map_err(Status::unimplemented)?;
    let content = pages.get(page, &request.query).await?;
    for piece in content.chunks(PIECE_BYTES) {
        // A copy, so that the last frames for a slow reader do not keep the whole page in memory.
        tunnel.send(Frame::Data(piece.to_vec().into())).await?;
    }
    Ok(())
}
