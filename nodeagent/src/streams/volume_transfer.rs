//! Runs this node's end of a volume import or export on its own thread, and connects it to the tunnel.

use std::sync::Arc;

use minipod_proto::volume_transfer::TransferWork;
use minipod_proto::volume_work;
use tonic::Status;

use super::tunnel::Tunnel;
use super::volume_work::run_on_thread;
use crate::volume_data::ClaimData;

pub(super) async fn serve(tunnel: &mut Tunnel, data: &Arc<ClaimData>, work: &[u8]) -> Result<(), Status> {
    let work: TransferWork = volume_work::decode(work)?;
    let data = data.clone();

    run_on_thread(tunnel, move |link| data.transfer(work, link)).await
}
