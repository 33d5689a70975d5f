//! Determines which PersistentVolumes and PVCs to reconcile after an object changes.

use std::collections::BTreeSet;

use minipod_api_types::{ClusterView, PersistentVolumePhase};
use minipod_proto::{Kind, v1::Object};
use minipod_volume_binding::{StorageIndex, StorageQuery};

use super::{get_class, read};

/// The volumes and PVCs to reconcile after a change, by kind and key. `after` is `None` for a removed object.
#[must_use]
pub fn binding_tasks_after(
    (before, after): (Option<&Object>, Option<&Object>),
    index: &StorageIndex,
    view: &dyn ClusterView,
) -> BTreeSet<(Kind, String)> {
    let claims = |group, name: &str| index.keys(group, name).map(claim_task).collect::<Vec<_>>();
    let mut tasks = BTreeSet::new();
    let Some(object) = after.or(before) else { return tasks };
    let key = object.key();
    match object.kind_of() {
        Some(Kind::PersistentVolumeClaim) => {
            let volumes = index.keys(StorageQuery::VolumesOfClaim, &key);
            tasks.extend(volumes.map(|name| (Kind::PersistentVolume, name.to_owned())));
            tasks.insert(claim_task(&key));
        }
        Some(Kind::PersistentVolume) => {
            let mut classes = BTreeSet::new();
            for volume in before.into_iter().chain(after).filter_map(read) {
                tasks.extend(volume.claim_key().as_deref().map(claim_task));
                let class = volume.spec.storage_class_name;
                // Without a provisioner, a pending PVC's event mentions an unbound volume.
                if volume.spec.claim_ref.is_none()
                    || (volume.status.phase != PersistentVolumePhase::Bound
                        && get_class(view, &class).external_provisioner().is_none())
                {
                    classes.insert(class);
                }
            }

            tasks.extend(classes.iter().flat_map(|class| claims(StorageQuery::WaitingClaims, class)));
            tasks.extend(claims(StorageQuery::ClaimsOfVolume, &key));
            tasks.insert((Kind::PersistentVolume, key));
        }
        Some(Kind::StorageClass) => tasks.extend(claims(StorageQuery::WaitingClaims, &key)),
        Some(Kind::Node) if after.is_none() => tasks.extend(claims(StorageQuery::WaitingOnNode, &key)),
        _ => {}
    }

    tasks
}

fn claim_task(key: &str) -> (Kind, String) {
    (Kind::PersistentVolumeClaim, key.to_owned())
}
