//! Protects the node's volumes and images from an API server whose datastore the node does not follow. That server's
//! records do not say what is still needed.

use minipod_proto::v1::open_stream::Request;
use minipod_proto::volume_transfer::TransferWork;
use minipod_proto::volume_work;
use tonic::Status;

use crate::api::cluster::Membership;

/// Refuses a request that may change stored data, unless the node follows the datastore.
pub(super) fn check(cluster: &Membership, node: &str, request: Option<&Request>) -> Result<(), Status> {
    match cluster.not_ready_reason(node) {
        Some(reason) if request.is_some_and(may_change_data) => {
            Err(Status::unavailable(format!("node {node} changes no volume or image: {}", reason.message)))
        }
        _ => Ok(()),
    }
}

fn may_change_data(request: &Request) -> bool {
    match request {
        Request::ClaimRemove(_)
        | Request::VolumeWork(_)
        | Request::RemoveVolumeDirectory(_)
        | Request::ImageLoad(_)
        | Request::ImagePrune(_)
        | Request::ImageRemove(_)
        | Request::ImageWork(_) => true,
        Request::VolumeTransfer(work) => {
            !matches!(volume_work::decode(work), Ok(TransferWork::SendClaim { .. } | TransferWork::SendHostPath { .. }))
        }
        _ => false,
    }
}
