//! Warnings of `minictl compose up` for services that will not see the data they would have under Docker. No I/O.

use std::collections::BTreeSet;

use minipod_compose::{ComposePlan, PlannedService};
use minipod_proto::v1::{Object, VolumeMount};
use minipod_proto::{Kind, templates};

use super::changes::{ServiceSelection, find_by_kind_and_name, is_workload};
use super::origin::ClaimContent;
use super::scope::ProjectScope;

/// Warns about PVCs that start empty although the data exists elsewhere, and about PVCs whose data is not what the
/// Compose files specify.
pub fn of_claims(plan: &ComposePlan, choice: &ServiceSelection, scope: &ProjectScope) -> Vec<String> {
    let mut warnings = Vec::new();

    for claim in choice.objects(plan).filter(|object| object.kind_of() == Some(Kind::PersistentVolumeClaim)) {
        let name = &claim.meta().name;
        let Some(declared) = scope.declared_content(name) else { continue };

        if let Some(old) = find_by_kind_and_name(scope.stored, claim) {
            if scope.content_of(old).is_some_and(|content| content != declared) {
                warnings.push(format!(
                    "the PVC {name} was created for another volume or directory, and the services get that data. \
                     For a separate volume, choose another key"
                ));
            }
        } else if let Some(old) = predecessor(plan, choice, scope, name) {
            warnings.push(format!(
                "the PVC {name} is new, and lacks the data of the PVC {old}. To go on with that data, mount a \
                 volume declared as `{{external: true, name: {old}}}`"
            ));
        }
    }
    warnings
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
        .find(|old| replaced.contains(&old.meta().name) || (volume.is_some() && scope.content_of(old) == volume))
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
