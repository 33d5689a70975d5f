//! Warnings of `minictl compose up` for services that will not see the data they would have under Docker. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use minipod_compose::{ComposePlan, DeclaredClaim, PlannedService};
use minipod_compose_file::ComposeProject;
use minipod_proto::v1::{Object, VolumeMount};
use minipod_proto::{Kind, templates};

use super::changes::{ServiceSelection, find_by_kind_and_name, is_workload};
use super::origin::ClaimContent;
use super::scope::ProjectScope;

/// Warns about each `VOLUME` that no mount covers. `image_volumes` lists those paths for the images on this machine.
pub fn of_image_volumes(
    plan: &ComposePlan,
    choice: &ServiceSelection,
    image_volumes: &BTreeMap<String, Vec<String>>,
) -> Vec<String> {
    let mut warnings = Vec::new();

    for service in choice.services(plan) {
        let Some(paths) = image_volumes.get(&service.image) else { continue };
        let mounts = mounts_of(service, choice.objects(plan));

        for path in paths {
            if !mounts.iter().any(|mount| Path::new("/").join(path).starts_with(&mount.mount_path)) {
                warnings.push(format!(
                    "service {}: its image has VOLUME {path}, and data there is lost whenever the container restarts \
                     or is replaced. To keep it, add that path to the service's `volumes`",
                    service.name
                ));
            }
        }
    }
    warnings
}

/// Warns about PVCs that start empty although the data exists elsewhere, and about PVCs whose data is not what the
/// Compose files specify. `engine_volumes` lists Docker's volumes, and is called only if there is a new named volume.
pub fn of_claims(
    project: &ComposeProject,
    plan: &ComposePlan,
    choice: &ServiceSelection,
    scope: &ProjectScope,
    engine_volumes: impl FnOnce() -> BTreeSet<String>,
) -> Vec<String> {
    let engine_volumes = std::cell::LazyCell::new(engine_volumes);
    let mut warnings = Vec::new();

    for claim in choice.objects(plan).filter(|object| object.kind_of() == Some(Kind::PersistentVolumeClaim)) {
        let name = &claim.meta().name;
        let Some(declared) = scope.declared_content(name) else { continue };

        if let Some(old) = find_by_kind_and_name(scope.stored, claim) {
            if ClaimContent::stored_in(old).is_some_and(|content| content != declared) {
                warnings.push(format!(
                    "the claim {name} was created for another volume or directory, and the services get that data. \
                     For a separate volume, choose another key"
                ));
            }
        } else if let Some(old) = predecessor(plan, choice, scope, name) {
            warnings.push(format!(
                "the claim {name} is new, and lacks the data of the claim {old}. To go on with that data, mount a \
                 volume declared as `{{external: true, name: {old}}}`"
            ));
        } else if let Some(DeclaredClaim::Named { key, .. }) = scope.claims.get(name) {
            warnings.extend(of_engine_volume(project, key, &engine_volumes));
        }
    }
    warnings
}

fn of_engine_volume(project: &ComposeProject, key: &str, engine_volumes: &BTreeSet<String>) -> Option<String> {
    let written = project.volumes.get(key)?.name.as_ref();
    let name = written.map_or_else(|| format!("{}_{key}", project.name), |name| name.value.clone());
    if !engine_volumes.contains(&name) {
        return None;
    }

    let shown = if written.is_some_and(|name| name.from_variable) { "of the same `name`" } else { &name };
    Some(format!(
        "the volume {key} starts empty: minipod does not copy Docker's volume {shown} on this machine. See \"Bring \
         data from Docker\" in docs/guides/compose.md"
    ))
}

/// The existing PVC that a new one replaces: Docker considers it the same volume, or it was mounted at the same path.
fn predecessor(plan: &ComposePlan, choice: &ServiceSelection, scope: &ProjectScope, new: &str) -> Option<String> {
    let mut replaced = BTreeSet::new();
    for service in choice.services(plan) {
        let mut mounts = mounts_of(service, choice.objects(plan));
        mounts.retain(|mount| mount.name == new);

        let old_mounts = mounts_of(service, scope.stored.iter()).into_iter();
        let at_same_path = old_mounts.filter(|old| mounts.iter().any(|mount| mount.mount_path == old.mount_path));
        replaced.extend(at_same_path.map(|old| old.name));
    }

    let volume = scope.declared_content(new).filter(|content| matches!(content, ClaimContent::Volume(_)));
    scope
        .stored_claims()
        .find(|old| replaced.contains(&old.meta().name) || (volume.is_some() && ClaimContent::stored_in(old) == volume))
        .map(|old| old.meta().name.clone())
}

/// The mounts of a service's container. A PVC's mount is named after the PVC.
fn mounts_of<'a>(service: &PlannedService, mut objects: impl Iterator<Item = &'a Object>) -> Vec<VolumeMount> {
    let workload = objects.find(|object| is_workload(object) && object.meta().name == service.workload);
    let Some(pod) = workload.and_then(templates::pod_of) else { return Vec::new() };

    let mut containers = pod.spec().containers.iter().chain(&pod.spec().init_containers);
    let container = containers.find(|container| container.name == service.container);
    container.map(|container| container.volume_mounts.clone()).unwrap_or_default()
}
