//! The last part of the node agent's `PrepareVolumes` step: populates ("fills") empty volumes from a container image,
//! or makes the pod wait until a user has uploaded their initial content.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use minipod_fs::file_error;
use minipod_podshim::protocol::IdRange;
use minipod_proto::Resource;
use minipod_proto::fill::FillSource;
use minipod_proto::v1::Volume;

use super::image::obtain_image;
use super::{StepContext, StepError, blocking, unless_cancelled};
use crate::volumes::fill::empty::{EmptyVolume, is_unfinished};
use crate::volumes::fill::image::{copy_directory, open_directory, stored_id};
use crate::volumes::fill::{has_run, volumes_to_fill, whole_mounts};
use crate::volumes::{VolumeError, fs_group, is_in_memory};

/// Populates the volumes that need initial content. Call this once the pod's volumes exist.
pub(super) async fn fill_volumes(context: &StepContext) -> Result<(), StepError> {
    let uploaded = volumes_to_fill(&context.pod, FillSource::Upload);
    if !uploaded.is_empty() && !has_run(&context.pod) {
        let marker = context.paths().upload_ready_marker();
        blocking(move || Ok(std::fs::write(&marker, b"").map_err(file_error("create", &marker))?)).await?;

        for volume in uploaded {
            if lacks_content(context, volume).await? {
                let namespace = context.pod.namespace().to_owned();
                let pod = context.pod.name().to_owned();
                return Err(StepError::AwaitsUpload { namespace, pod, volume: volume.name.clone() });
            }
        }
    }

    for volume in volumes_to_fill(&context.pod, FillSource::Image) {
        for (container, path) in whole_mounts(&context.pod, &volume.name) {
            if !lacks_content(context, volume).await? {
                break;
            }

            let obtained = obtain_image(context, &container.image, &container.image_pull_policy, &container.name);
            let (image, _) = unless_cancelled(context, Box::pin(obtained)).await?;

            let layers = context.host.images.store.lower_dirs(&image);
            let pod_users = context.host.security.users_of(&context.uid);
            let users: Option<IdRange> = if is_in_memory(volume) { pod_users } else { None };
            let group = fs_group(&context.pod).map(|group| stored_id(users, group));
            let dir = context.paths().volume(&volume.name);
            let mount_point = context.paths().fill_image();
            let path = path.to_owned();

            let copy = move |stop: &AtomicBool| {
                let Some(empty) = EmptyVolume::open(&dir, group, stop)? else { return Ok(false) };
                let Some(from) = open_directory(&layers, &mount_point, &path)? else { return Ok(false) };
                copy_directory(&from, empty, users, stop).map(|()| true)
            };
            if run(context, volume, Box::new(copy)).await? {
                context.host.notify_volume_filled();
            }
        }
    }

    Ok(())
}

/// Whether the volume is empty or still being populated.
async fn lacks_content(context: &StepContext, volume: &Volume) -> Result<bool, StepError> {
    let dir = context.paths().volume(&volume.name);
    let check = move |_: &AtomicBool| {
        if is_unfinished(&dir) {
            return Ok(true);
        }

        match EmptyVolume::open(&dir, None, &AtomicBool::new(true)) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(true),
            found => found.map(|empty| empty.is_some()),
        }
    };

    run(context, volume, Box::new(check)).await
}

/// Blocking work on a volume. Its argument is a cancellation flag.
type VolumeWork = Box<dyn FnOnce(&AtomicBool) -> io::Result<bool> + Send>;

/// A cancelled step waits for the work to return, so that the pod's removal does not race with a copy.
async fn run(context: &StepContext, volume: &Volume, work: VolumeWork) -> Result<bool, StepError> {
    let stop = Arc::new(AtomicBool::new(false));
    let mut task = tokio::task::spawn_blocking({
        let stop = Arc::clone(&stop);
        move || work(&stop)
    });

    let ended = unless_cancelled(context, async { (&mut task).await.map_err(|_| StepError::Interrupted) }).await;
    if matches!(ended, Err(StepError::Cancelled)) {
        stop.store(true, Ordering::Relaxed);
        let _ = task.await;
    }

    Ok(ended?.map_err(|source| VolumeError::Fill { volume: volume.name.clone(), source })?)
}
