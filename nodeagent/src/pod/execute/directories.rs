//! The node agent's steps that create a pod's directories and remove its files.
//!
//! The *run directory* has the pod's spec and its *record* (the history of its containers); a reboot deletes it. The
//! *data directory* has the volumes and root file systems, and survives a reboot.

use super::{StepContext, StepError, set_mode};
use crate::pod::failpoints::failpoint;
use crate::pod::{log_retention, mirrors, record};
use crate::volumes::failed_disk::unlink_failed_volumes;
use crate::volumes::removal::{remove_pod_data, remove_tree, unmount_below};
use minipod_fs::{file_error, ignore_disk_failure, is_disk_failure};

pub(super) fn create_pod_dirs(context: &StepContext) -> Result<(), StepError> {
    let paths = context.paths();
    // This step runs only if the pod has no run directory, so the pod has not run since the last boot. If there are
    // root file systems, they belong to runs before the boot. The API server may not know of these runs, so the next
    // run can get the number of an old one. The new run must not start with the files of that old run,
    // unless its container keeps its layer.
    context.layers().set_aside()?;
    remove_tree(&paths.roots())?;
    unlink_failed_volumes(&paths)?;
    context.host.retained_logs.forget_logs(&context.uid.0);

    // /var/log may have been emptied. If the logs depend on this directory, the loop below reports a failure.
    let _ = std::fs::create_dir_all(context.host.kubelet_dirs.pod_logs());
    for dir in [&paths.run, &paths.data, &paths.etc(), &context.host.paths.logs_of(&context.pod, &context.uid)] {
        std::fs::create_dir_all(dir).map_err(file_error("create", dir))?;
    }

    // Only root may enter these directories. Containers reach the pod's data through mounts.
    for dir in [&paths.run, &paths.data] {
        set_mode(dir, 0o700)?;
    }

    context.record.save(&paths.run)?;
    failpoint("ensure-pod-dir:before-spec");

    // The spec is written last, because a restarted agent adopts a pod whose directory has a spec. If the agent dies
    // before this, the next agent removes the directory, and the pod starts from scratch. If the spec came before the
    // record, the next agent could adopt the pod without its history.
    Ok(record::save_spec(&paths.run, &context.pod)?)
}

/// Does the part of [`remove_data`] that other pods wait for. The data directory stays, so that the step is repeated.
pub(super) fn free_resources(context: &StepContext) -> Result<(), StepError> {
    context.host.supervisors.remove_cgroups(&context.uid)?;
    context.host.devices.release(&context.uid, None);

    ignore_disk_failure(context.layers().keep_if_stopped())?;

    let _lock = mirrors::remove(&context.host, &context.uid)?;
    let paths = context.paths();
    for dir in crate::volumes::empty_dirs(&context.pod, &paths).into_values().chain([paths.roots()]) {
        ignore_disk_failure(remove_tree(&dir))?;
    }

    Ok(())
}

fn remove_data(context: &StepContext) -> Result<(), StepError> {
    context.host.supervisors.remove_cgroups(&context.uid)?;
    context.host.devices.release(&context.uid, None);

    ignore_disk_failure(context.layers().keep_if_stopped())?;

    failpoint("remove-pod-data:before-files");
    let _lock = mirrors::remove(&context.host, &context.uid)?;
    crate::volumes::account::remove(&context.paths())?;

    match remove_pod_data(&context.paths()) {
        // No process, mount or file uses the pod's user ids any more.
        Ok(()) => Ok(ignore_disk_failure(context.host.security.release_users(&context.uid))?),
        // The pod must not wait for a repair. `remove_strays` takes its files and user ids when the disk works again.
        Err(error) if is_disk_failure(&error) => Ok(ignore_disk_failure(unmount_below(&context.paths().data))?),
        Err(error) => Err(error.into()),
    }
}

/// Removes the data of a finished pod. Its logs stay.
pub(super) fn remove_data_of_done_pod(context: &StepContext) -> Result<(), StepError> {
    log_retention::save_checkpoint(&context.host, &context.uid, &context.pod, &context.record);
    remove_data(context)
}

pub(super) fn remove_all(context: &StepContext) -> Result<(), StepError> {
    remove_data(context)?;
    log_retention::retain_logs(&context.host, &context.uid, &context.pod, &context.record);

    failpoint("remove-pod-dir:before-logs");
    let logs = context.host.paths.logs_of(&context.pod, &context.uid);
    ignore_disk_failure(remove_tree(&logs))?;
    context.host.kubelet_dirs.prune_log_links(Some(&logs));

    failpoint("remove-pod-dir:before-run");
    // The run directory is removed last. As long as it exists, a restarted agent finds the pod and continues.
    Ok(remove_tree(&context.paths().run)?)
}
