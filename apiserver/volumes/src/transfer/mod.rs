//! `Volumes.Transfer`, the call behind `minictl volume import` and `export`. Every API server serves it, and
//! forwards the data itself.
//!
//! | file | purpose |
//! |---|---|
//! | `request.rs` | checks the request, the permission for a host path, and the PVC |
//! | `relay.rs` | talks to the client and the nodes |
//! | `import.rs` | locks the PVC, fills it, and switches its directory |

mod import;
mod relay;
mod request;

use std::sync::Arc;

use minipod_apiserver_auth::Caller;
use minipod_identity::User;
use minipod_proto::{
    Resource,
    v1::{
        VolumeTransferFrame, VolumeTransferReady, VolumeTransferResult, VolumeTransferStart,
        volume_transfer_frame::Frame,
    },
    volume_transfer::TransferWork,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use self::{
    relay::{ClientEnd, relay},
    request::Transfer,
};
use crate::{
    Cluster,
    job_error::{JobError, JobResult},
};

/// Maximum number of frames queued for the client: 1 MiB.
const QUEUED_FRAMES: usize = 4;

pub type TransferStream = ReceiverStream<Result<VolumeTransferFrame, Status>>;

/// Reads the first frame, and starts the transfer.
pub async fn begin(
    cluster: &Arc<Cluster>,
    request: Request<Streaming<VolumeTransferFrame>>,
) -> Result<Response<TransferStream>, Status> {
    let user = Caller::of(&request).user;
    let mut incoming = request.into_inner();
    let Some(VolumeTransferFrame { frame: Some(Frame::Start(start)) }) = incoming.message().await? else {
        return Err(Status::invalid_argument("the first frame must be start"));
    };

    let (outgoing, frames) = mpsc::channel(QUEUED_FRAMES);
    let cluster = Arc::clone(cluster);
    // The task outlives its client for a moment, so that a switch that has begun is completed or undone.
    tokio::spawn(async move {
        let mut client = ClientEnd { incoming, outgoing };
        let outcome = Box::pin(run(&cluster, &user, &start, &mut client)).await;
        let last = outcome.map(|result| VolumeTransferFrame { frame: Some(Frame::Result(result)) });
        let _ = client.outgoing.send(last.map_err(Status::from)).await;
    });

    Ok(Response::new(ReceiverStream::new(frames)))
}

async fn run(
    cluster: &Cluster,
    user: &User,
    start: &VolumeTransferStart,
    client: &mut ClientEnd,
) -> JobResult<VolumeTransferResult> {
    let transfer = Transfer::check(cluster, user, start).await?;
    if !start.is_export {
        return import::run(&transfer, client).await;
    }

    let claim = &transfer.claim;
    let node = match claim.node() {
        Some(node) if !claim.record().awaits_restore => node,
        _ => return Err(JobError::fail(format!("PVC {} has no complete data yet", claim.name()))),
    };
    let result = transfer.while_reachable(node, export(&transfer, node, client)).await?;
    Ok(VolumeTransferResult { node: node.to_owned(), ..result })
}

async fn export(transfer: &Transfer<'_>, node: &str, client: &mut ClientEnd) -> JobResult<VolumeTransferResult> {
    let Transfer { start, claim, .. } = transfer;
    if !start.is_live
        && let Some(pod) = transfer.user_pod()
    {
        return Err(transfer.in_use(&pod));
    }

    // The sender comes first, because the receiver moves an earlier export away.
    let work = TransferWork::SendClaim {
        claim: claim.copy_name(),
        sub_path: start.sub_path.clone(),
        is_live: start.is_live,
        owner: start.owner.map(|owner| (owner.user, owner.group)),
    };
    let mut sender = transfer.open(node, &work).await?;
    // Nodes store this text to recognize an earlier export.
    let mut origin = format!("claim {} {}", claim.uid(), start.sub_path);
    sender.until_measured(client, &mut origin).await?;

    let mut receiver = None;
    if let Some((host, path)) = transfer.host() {
        let work =
            TransferWork::ReceiveHostPath { path: path.to_owned(), origin: origin.clone(), replaces: start.replaces };
        receiver.insert(transfer.open(host, &work).await?).until_ready().await?;
    }

    let ready = VolumeTransferReady { is_privileged: true, origin };
    relay(client, ready, Some(&mut sender), receiver.as_mut()).await
}
