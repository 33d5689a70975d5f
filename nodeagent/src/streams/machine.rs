//! Serves a request of `minictl upgrade` about the releases on this machine.

use minipod_proto::v1::TunnelFrame;
use minipod_proto::v1::tunnel_frame::Frame;
use tonic::Status;

use super::tunnel::Tunnel;

pub(super) async fn serve(tunnel: &mut Tunnel) -> Result<(), Status> {
    let Some(TunnelFrame { frame: Some(Frame::MachineRequest(request)) }) = tunnel.incoming.message().await? else {
        return Err(Status::invalid_argument("frame: want machineRequest"));
    };

    let status = minipod_installation::serve(request).await?;
    tunnel.send(Frame::MachineStatus(status)).await
}
