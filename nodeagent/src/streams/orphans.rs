//! Serves the requests behind `minictl volume orphans`: lists all volume data on the node, and deletes one copy.

use std::sync::Arc;

use minipod_proto::v1::tunnel_frame::Frame;
use minipod_proto::v1::{RemoveVolumeDirectoryRequest, SurveyVolumesRequest, VolumeDirectoryList};
use tonic::Status;

use super::tunnel::{Tunnel, blocking};
use crate::volume_data::ClaimData;

pub(super) async fn survey(
    tunnel: &mut Tunnel,
    volume_data: &Arc<ClaimData>,
    request: SurveyVolumesRequest,
) -> Result<(), Status> {
    let volume_data = Arc::clone(volume_data);
    let directories = blocking(move || volume_data.survey(&request.measured_paths)).await??;

    tunnel.send(Frame::VolumeDirectories(VolumeDirectoryList { directories, ..VolumeDirectoryList::default() })).await
}

pub(super) async fn remove(volume_data: &Arc<ClaimData>, request: RemoveVolumeDirectoryRequest) -> Result<(), Status> {
    let volume_data = Arc::clone(volume_data);
    blocking(move || volume_data.remove_orphan(request.path.as_ref())).await?
}
