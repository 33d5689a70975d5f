//! Populates ("fills") volumes with initial content, which a pod requests with the annotation defined in
//! [`minipod_proto::fill`]. This file decides which volumes get it, and from where. [`empty`] writes to a volume, and
//! [`image`] reads the content from an image.

pub mod empty;
pub mod image;
#[cfg(test)]
mod tests;

use minipod_proto::fill::{self, FillSource};
use minipod_proto::v1::{Container, ContainerState, ContainerStatus, Pod, Volume};
use minipod_proto::{Resource, claims};

use super::is_read_only;
use crate::manifest::sidecars::volumes_of;

/// The volumes that are to get their content from `source`. An annotation that the API server would refuse has no
/// effect, because an earlier release may have stored it.
#[must_use]
pub fn volumes_to_fill(pod: &Pod, source: FillSource) -> Vec<&Volume> {
    let wanted = fill::wanted(pod.meta()).unwrap_or_default();
    let is_fillable = |volume: &Volume| volume.empty_dir.is_some() || claims::of_volume(pod, volume).is_some();
    let volumes = volumes_of(pod.spec(), None).filter(|volume| wanted.get(&volume.name) == Some(&source));
    volumes.filter(|volume| is_fillable(volume) && !is_read_only(volume)).collect()
}

/// The containers that mount the whole volume, each with its path. App containers come first, because an init container
/// often runs a utility image.
#[must_use]
pub fn whole_mounts<'a>(pod: &'a Pod, volume: &str) -> Vec<(&'a Container, &'a str)> {
    let spec = pod.spec();
    let containers = spec.containers.iter().chain(&spec.init_containers);
    let mut found = Vec::new();
    for container in containers.filter(|container| spec.helper_run_as(&container.name).is_none()) {
        let mounts = container.volume_mounts.iter().filter(|mount| mount.name == volume);
        let whole = mounts.filter(|mount| mount.sub_path.is_empty() && mount.sub_path_expr.is_empty());
        found.extend(whole.map(|mount| (container, mount.mount_path.as_str())));
    }
    found
}

/// Whether a container of the pod has ever run. Such a pod does not wait for a user to upload content: nobody is there
/// to send it after a reboot, and the pod may date from a release that ignored the annotation.
#[must_use]
pub fn has_run(pod: &Pod) -> bool {
    let shows_run = |state: &ContainerState| state.running.is_some() || state.terminated.is_some();
    let has_run = |status: &ContainerStatus| {
        status.restart_count > 0
            || status.state.as_ref().is_some_and(shows_run)
            || status.last_state.as_ref().is_some_and(shows_run)
    };
    pod.status().init_container_statuses.iter().chain(&pod.status().container_statuses).any(has_run)
}
