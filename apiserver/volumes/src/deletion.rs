//! Completes the deletion of PVCs. First the PVC's pods must terminate and its finalizers must be removed. Then its
//! node moves the data to its trash, unless the PersistentVolume's reclaim policy is `Retain`. Finally the object is
//! removed.
//!
//! Every API server runs this controller, so each step is idempotent.

use std::{sync::Arc, time::Duration};

use minipod_apiserver_cache::entry::CachedObject;
use minipod_apiserver_runtime::{Controller, ObjectChange, Runtime, TaskOutcome, TaskQueue};
use minipod_apiserver_storage::error::{ApiError, ignore_not_found};
use minipod_apiserver_tunnels::Tunnels;
use minipod_apiserver_write::registry::{Registry, UpdateDecision};
use minipod_decisions::consumers;
use minipod_proto::{
    Kind, Resource, claims,
    references::Reference,
    v1::{ClaimRemoveRequest, Object, ObjectMeta, PersistentVolumeClaim},
};
use minipod_volume_binding::{StorageQuery, removal::keeps_claim};

use crate::{
    RecordedClaim,
    housekeeping::{deleted_volume_record, remove_spares_of_deleted},
    persistent::plan::keeps_directory,
};

/// How often to recheck a PVC that is still needed by a workload that is scaled to zero while idle.
const IN_USE_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Timeout for a node's response. The node responds as soon as it has moved the directory away, before it deletes the
/// files.
const NODE_TIMEOUT: Duration = Duration::from_secs(30);

/// Removes deleted PVCs. `tunnels` sends the requests that make node agents delete the data, including spare copies.
pub(crate) struct ClaimRemovalController {
    registry: Arc<Registry>,
    tunnels: Arc<Tunnels>,
}

impl ClaimRemovalController {
    pub fn new(runtime: &Runtime) -> ClaimRemovalController {
        ClaimRemovalController { registry: Arc::clone(&runtime.registry), tunnels: Arc::clone(&runtime.tunnels) }
    }

    fn deleted_claim(&self, key: &str) -> Option<Arc<CachedObject>> {
        self.registry.cache.get(Kind::PersistentVolumeClaim, key).filter(|entry| entry.summary.is_terminating)
    }
}

impl Controller for ClaimRemovalController {
    /// The key of a PVC.
    type Key = String;

    const NAME: &'static str = "claims";

    fn watches(kind: Kind) -> bool {
        matches!(kind, Kind::PersistentVolumeClaim | Kind::Pod)
    }

    fn on_change(&self, change: &ObjectChange, queue: &mut TaskQueue<String>) {
        if change.kind == Kind::PersistentVolumeClaim {
            return queue.extend(change.last.summary.is_terminating.then(|| change.last.key.clone()));
        }
        for reference in &change.last.summary.references {
            if let Reference::Claim(name) = reference {
                let key = format!("{}/{name}", change.last.namespace());
                queue.extend(self.deleted_claim(&key).map(|_| key));
            }
        }
    }

    async fn reconcile(&self, key: &String, _: Option<String>) -> Result<TaskOutcome, ApiError> {
        let stored = self.deleted_claim(key);
        let Some(claim) = stored.as_ref().and_then(|entry| entry.object.as_claim()) else {
            return Ok(TaskOutcome::DONE);
        };

        // A finalizer may protect the data, for example until a backup is complete.
        if has_other_finalizer(claim.meta()) || has_pod(&self.registry, claim) {
            return Ok(TaskOutcome::DONE);
        }
        if consumers::stopped_holder(&*self.registry.cache, claim).is_some() {
            return Ok(TaskOutcome::again_after(IN_USE_CHECK_INTERVAL));
        }

        // Only the record says which directory has the data, and where its other copies are. Repairing it queues the
        // PVC.
        let claim = match RecordedClaim::read(claim) {
            Ok(claim) => claim,
            Err(error) => {
                tracing::warn!(claim = key, %error, "a deleted PVC and its data are kept");
                return Ok(TaskOutcome::DONE);
            }
        };

        ignore_not_found(remove(&self.registry, &self.tunnels, &claim).await).map(|()| TaskOutcome::DONE)
    }
}

/// Whether a pod still uses the deleted PVC. The cache has seen the deletion timestamp, so it also has every pod that
/// was bound before it.
fn has_pod(registry: &Registry, claim: &PersistentVolumeClaim) -> bool {
    let key = claim.key();
    let index = registry.storage_index();
    let mut pods = index.keys(StorageQuery::PodsOfClaim, &key).filter_map(|pod| registry.cache.get(Kind::Pod, pod));
    pods.any(|entry| entry.object.as_pod().is_some_and(|pod| keeps_claim(pod, claim)))
}

/// Whether the PVC has a finalizer other than the protection finalizer, which this controller handles.
fn has_other_finalizer(meta: &ObjectMeta) -> bool {
    meta.finalizers.iter().any(|finalizer| finalizer != claims::PROTECTION)
}

async fn is_retained(registry: &Registry, claim: &PersistentVolumeClaim) -> Result<bool, ApiError> {
    let volume = registry.read(Kind::PersistentVolume, &claim.own_volume_name()).await?;
    Ok(keeps_directory(claim, volume.as_ref().map(|volume| &*volume.object), &*registry.cache))
}

async fn remove(registry: &Registry, tunnels: &Tunnels, claim: &RecordedClaim) -> Result<(), ApiError> {
    let is_retained = claim.node().is_some() && is_retained(registry, claim).await?;
    remove_spares_of_deleted(registry, tunnels, claim, is_retained).await?;
    if let Some(node) = claim.node()
        // If the node no longer exists, the PVC's data is gone with it.
        && registry.read(Kind::Node, node).await?.is_some()
        && !is_retained
    {
        let request = ClaimRemoveRequest {
            namespace: claim.namespace().to_owned(),
            name: claim.name().to_owned(),
            uid: claim.copy_name().id(),
            keep: deleted_volume_record(registry, claim).map(|record| record.to_json().into()).unwrap_or_default(),
        };
        tunnels.call(node, request, NODE_TIMEOUT).await.map_err(|status| ApiError::Relayed(Box::new(status)))?;
    }

    let decide = |stored: &Object| {
        let meta = stored.meta();
        let is_this = meta.uid == claim.uid() && meta.deletion_timestamp.is_some() && !has_other_finalizer(meta);

        // A copy of the data that was recorded meanwhile is deleted in the next pass, which that write has queued.
        let has_same_data = stored.as_claim().is_some_and(|stored| stored.data().as_ref() == Ok(claim.record()));
        Ok(if is_this && has_same_data { UpdateDecision::Delete } else { UpdateDecision::Keep })
    };
    registry.modify_without_admission(Kind::PersistentVolumeClaim, &claim.key(), decide).await.map(drop)
}
