//! Serves the requests behind `minictl volume orphans`: lists all volume data on the node, and deletes one copy.
//!
//! Any copy of a PVC with an unreadable record may be its current one, so these are neither listed nor deleted.

use std::sync::Arc;

use minipod_proto::v1::tunnel_frame::Frame;
use minipod_proto::v1::{RemoveVolumeDirectoryRequest, SurveyVolumesRequest, VolumeDirectoryList};
use tonic::Status;

use super::tunnel::{Tunnel, blocking};
use crate::api::sources::Sources;
use crate::volume_data::ClaimData;

pub(super) async fn survey(
    tunnel: &mut Tunnel,
    volume_data: &Arc<ClaimData>,
    sources: &Sources,
    request: SurveyVolumesRequest,
) -> Result<(), Status> {
    let volume_data = Arc::clone(volume_data);
    let mut directories = blocking(move || volume_data.survey(&request.measured_paths)).await??;

    let unreadable = sources.unreadable_claims();
    directories.retain(|directory| !unreadable.contains(&directory.uid));

    tunnel.send(Frame::VolumeDirectories(VolumeDirectoryList { directories, ..VolumeDirectoryList::default() })).await
}

pub(super) async fn remove(
    volume_data: &Arc<ClaimData>,
    sources: &Arc<Sources>,
    request: RemoveVolumeDirectoryRequest,
) -> Result<(), Status> {
    let volume_data = Arc::clone(volume_data);
    let sources = Arc::clone(sources);
    blocking(move || {
        if let Some(directory) = volume_data.survey(&[])?.iter().find(|directory| directory.path == request.path) {
            refuse_if_unreadable(&sources, &directory.uid)?;
        }
        volume_data.remove_orphan(request.path.as_ref())
    })
    .await?
}

/// Fails if the PVC with this uid has an unreadable record.
pub(super) fn refuse_if_unreadable(sources: &Sources, uid: &str) -> Result<(), Status> {
    if sources.unreadable_claims().contains(uid) {
        return Err(Status::failed_precondition("the PVC's record is unreadable, so all copies of its data stay"));
    }

    Ok(())
}
