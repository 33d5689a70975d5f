//! Turns a pod's injected sidecars into ordinary sidecar containers. An injected sidecar (`PodSidecar` in the API) is a
//! container that a Sidecar object adds to pods, and that can be updated while the pod runs.
//!
//! Users see it as one container. On the node, each of its versions is a separate container with a versioned name
//! (`run_name`). So images, probes, logs, cgroups and the pod supervisor (shim) need not know about versions.

use minipod_proto::injected_sidecars::{self, Role};
use minipod_proto::v1::{ObjectMeta, Pod, PodSidecar, PodSpec, ResourceFieldSelector, Volume};

/// Converts a pod from the API server to versioned container names. `spec.helpers` and the status keep the user-visible
/// names.
pub fn use_versioned_names(pod: &mut Pod) {
    if pod.spec().helpers.is_empty() {
        return;
    }

    // The annotation only repeats `spec.helpers`, so the agent does not depend on it.
    let metadata = pod.metadata.replace(ObjectMeta::default());
    injected_sidecars::hide(pod).expect("a pod without annotations has no unreadable record");
    pod.metadata = metadata;

    let spec = pod.spec_mut();
    let renamed: Vec<PodSidecar> = spec.helpers.iter().map(with_versioned_names).collect();
    injected_sidecars::add_to_spec(spec, &renamed);

    for debug in &mut spec.ephemeral_containers {
        let is_target = |it: &&PodSidecar| it.role() == Role::Current && it.name() == debug.target_container_name;
        if let Some(target) = spec.helpers.iter().find(is_target) {
            debug.target_container_name.clone_from(&target.run_name);
        }
    }
}

fn with_versioned_names(sidecar: &PodSidecar) -> PodSidecar {
    let rename_volume = |name: &mut String| *name = sidecar.volume_run_name(name).to_owned();
    let rename_container = |selector: &mut ResourceFieldSelector| {
        if selector.container_name == sidecar.name() {
            selector.container_name.clone_from(&sidecar.run_name);
        }
    };

    let mut renamed = sidecar.clone();
    let container = renamed.container.get_or_insert_default();
    container.name.clone_from(&sidecar.run_name);
    container.volume_mounts.iter_mut().for_each(|mount| rename_volume(&mut mount.name));
    for source in container.env.iter_mut().flat_map(|variable| &mut variable.value_from) {
        source.resource_field_ref.iter_mut().for_each(rename_container);
        source.file_key_ref.iter_mut().for_each(|file| rename_volume(&mut file.volume_name));
    }
    if sidecar.role() != Role::Current {
        container.ports.iter_mut().for_each(|port| port.host_port = 0);
    }

    for volume in &mut renamed.volumes {
        rename_volume(&mut volume.name);
        let projected = volume.projected.iter_mut().flat_map(|projected| &mut projected.sources);
        let of_projected = projected.flat_map(|source| &mut source.downward_api).flat_map(|it| &mut it.items);
        let items = volume.downward_api.iter_mut().flat_map(|it| &mut it.items).chain(of_projected);
        items.flat_map(|item| &mut item.resource_field_ref).for_each(rename_container);
    }

    renamed
}

/// A container's user-visible name. All versions of an injected sidecar share that of the current version.
#[must_use]
pub fn public_name<'a>(spec: &'a PodSpec, name: &'a str) -> &'a str {
    let Some(sidecar) = spec.helper_run_as(name) else { return name };
    spec.helper_from(&sidecar.source, Role::Current).unwrap_or(sidecar).name()
}

/// The volumes of one version of an injected sidecar, or with `None` those of the pod itself. The ServiceAccount token
/// volume is not included, see [`crate::volumes::account`].
pub fn volumes_of<'a>(spec: &'a PodSpec, owner: Option<&'a PodSidecar>) -> impl Iterator<Item = &'a Volume> {
    spec.ordinary_volumes().filter(move |volume| {
        let has_it =
            |sidecar: &PodSidecar| sidecar.volumes.iter().any(|it| sidecar.volume_run_name(&it.name) == volume.name);
        owner.map_or_else(|| !spec.helpers.iter().any(has_it), has_it)
    })
}
