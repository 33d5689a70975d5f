//! The last part of the step `PrepareVolumes`: gives empty volumes their first content, or lets the pod wait for it.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use minipod_fs::file_error;
use minipod_podshim::protocol::IdRange;
use minipod_proto::Resource;
use minipod_proto::fill::FillSource;
use minipod_proto::v1::Volume;

use super::image::obtain_image;
use super::{Job, StepError, blocking, unless_cancelled};
use crate::volumes::fill::empty::{EmptyVolume, is_unfinished};
use crate::volumes::fill::image::{copy_directory, open_directory, stored_id};
use crate::volumes::fill::{has_run, volumes_to_fill, whole_mounts};
use crate::volumes::{VolumeError, fs_group, is_in_memory};

/// Call this when the pod's volumes exist.
pub(super) async fn fill_volumes(job: &Job) -> Result<(), StepError> {
    let uploaded = volumes_to_fill(&job.pod, FillSource::Upload);
    if !uploaded.is_empty() && !has_run(&job.pod) {
        let marker = job.paths().upload_ready_marker();
        blocking(move || Ok(std::fs::write(&marker, b"").map_err(file_error("create", &marker))?)).await?;

        for volume in uploaded {
            if lacks_content(job, volume).await? {
                let namespace = job.pod.namespace().to_owned();
                let pod = job.pod.name().to_owned();
                return Err(StepError::AwaitsUpload { namespace, pod, volume: volume.name.clone() });
            }
        }
    }

    for volume in volumes_to_fill(&job.pod, FillSource::Image) {
        for (container, path) in whole_mounts(&job.pod, &volume.name) {
            if !lacks_content(job, volume).await? {
                break;
            }

            let obtained = obtain_image(job, &container.image, &container.image_pull_policy, &container.name);
            let (image, _) = unless_cancelled(job, Box::pin(obtained)).await?;

            let layers = job.host.images.store.lower_dirs(&image);
            let pod_users = job.host.security.users_of(&job.uid);
            let users: Option<IdRange> = if is_in_memory(volume) { pod_users } else { None };
            let group = fs_group(&job.pod).map(|group| stored_id(users, group));
            let dir = job.paths().volume(&volume.name);
            let mount_point = job.paths().fill_image();
            let path = path.to_owned();

            let copy = move |stop: &AtomicBool| {
                let Some(empty) = EmptyVolume::open(&dir, group, stop)? else { return Ok(false) };
                let Some(from) = open_directory(&layers, &mount_point, &path)? else { return Ok(false) };
                copy_directory(&from, empty, users, stop).map(|()| true)
            };
            if run(job, volume, Box::new(copy)).await? {
                job.host.notify_volume_filled();
            }
        }
    }

    Ok(())
}

/// Whether the volume is empty, or somebody is still filling it.
async fn lacks_content(job: &Job, volume: &Volume) -> Result<bool, StepError> {
    let dir = job.paths().volume(&volume.name);
    let check = move |_: &AtomicBool| {
        if is_unfinished(&dir) {
            return Ok(true);
        }

        match EmptyVolume::open(&dir, None, &AtomicBool::new(true)) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(true),
            found => found.map(|empty| empty.is_some()),
        }
    };

    run(job, volume, Box::new(check)).await
}

/// Blocking work on a volume. It ends soon after its argument is set.
type VolumeWork = Box<dyn FnOnce(&AtomicBool) -> io::Result<bool> + Send>;

/// A cancelled step waits for the work's end, so that the pod's removal does not meet a copy.
async fn run(job: &Job, volume: &Volume, work: VolumeWork) -> Result<bool, StepError> {
    let stop = Arc::new(AtomicBool::new(false));
    let mut task = tokio::task::spawn_blocking({
        let stop = Arc::clone(&stop);
        move || work(&stop)
    });

    let ended = unless_cancelled(job, async { (&mut task).await.map_err(|_| StepError::Interrupted) }).await;
    if matches!(ended, Err(StepError::Cancelled)) {
        stop.store(true, Ordering::Relaxed);
        let _ = task.await;
    }

    Ok(ended?.map_err(|source| VolumeError::Fill { volume: volume.name.clone(), source })?)
}
