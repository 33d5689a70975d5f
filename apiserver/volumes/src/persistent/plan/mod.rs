//! Binds PersistentVolumes to PVCs, and releases them. It also creates a PersistentVolume for
//! each node directory with which the built-in provisioner backs a PVC.
//!
//! A binding is two writes, as in Kubernetes: first the volume gets the claim's uid in `claimRef`, then the claim gets
//! `volumeName`. Each write succeeds only if its object is unchanged. So any number of API servers may plan at once: if
//! two of them reserve different volumes for one claim, the claim takes one, and the other becomes available again.

pub mod attachments;
mod claim;
mod directory;
pub mod ephemeral;
pub mod host_claims;
mod notices;
#[cfg(test)]
mod tests;
mod triggers;
mod volume;

use minipod_api_types::{ClusterView, ReclaimPolicy};
use minipod_decisions::volumes::*;
use minipod_proto::{
    Resource,
    v1::{Object, PersistentVolumeClaim, Time},
};
use minipod_volume_binding::{StorageIndex, volume::BOUND_BY_CONTROLLER};

use crate::RecordedClaim;

pub use self::{notices::StorageNotice, triggers::binding_tasks_after};

/// One write of the binder.
#[derive(Debug, Clone, PartialEq)]
pub enum BindingStep {
    /// Creates the PersistentVolume for a PVC's directory.
    Create(Object),
    /// Replaces a volume or a claim with its status, if the stored one still has this resourceVersion.
    Put(Object),
    /// Removes a volume, if the stored one still has this resourceVersion. No data is deleted.
    Remove(Object),
}

/// The plan for one volume or PVC. Executing its step triggers the next reconcile pass.
#[derive(Debug, Default, PartialEq)]
pub struct BindingPlan {
    /// The next write.
    pub step: Option<BindingStep>,
    /// A state to report to users in an event.
    pub notice: Option<StorageNotice>,
}

/// The plan for the volume with this name.
#[must_use]
pub fn plan_volume(name: &str, view: &dyn ClusterView, now: Time) -> BindingPlan {
    let Some(volume) = volume_by_name(view, name) else { return BindingPlan::default() };
    BindingPlan { step: volume::next_step(&volume, view, now), notice: notices::of_volume(&volume) }
}

/// The plan for a PVC. `index` must be at least as new as `claim`: one transaction assigns a PVC's node and reserves
/// its volume, and a plan that saw only the node would request a second volume.
#[must_use]
pub fn plan_claim(claim: &PersistentVolumeClaim, index: &StorageIndex, view: &dyn ClusterView) -> BindingPlan {
    // A terminating PVC's directory gets a PersistentVolume too, so that a user can still retain the data.
    let step = if claim.node().is_some() {
        // While the record is unreadable, the volume stays as it is.
        RecordedClaim::read(claim).map_or(None, |claim| directory::next_step(&claim, view))
    } else if claim.meta().deletion_timestamp.is_some() {
        None
    } else {
        claim::next_step(claim, index, view).or_else(|| directory::adopt(claim, view))
    };
    BindingPlan { step, notice: notices::of_claim(claim, index, view) }
}

/// Whether a deleted PVC's directory must be retained. `volume` is that directory's PersistentVolume.
#[must_use]
pub fn keeps_directory(claim: &PersistentVolumeClaim, volume: Option<&Object>, view: &dyn ClusterView) -> bool {
    let Some(volume) = volume else { return directory::first_policy(claim, view) == ReclaimPolicy::Retain };
    read(volume).is_none_or(|volume| volume.spec.persistent_volume_reclaim_policy != ReclaimPolicy::Delete)
}
