//! Reads the records of a Deployment and its ReplicaSets, once for each plan. If one is unreadable, nothing is planned:
//! a rollout that had forgotten its last good revision could not return to it.

use std::ops::Deref;

use minipod_api_types::{
    ReplicaSet,
    image_pins::ImagePins,
    revision_record::{RevisionRequest, pins_of},
};
use minipod_proto::{
    Kind,
    annotation_record::{AnnotationRecord, RecordError, RecordType},
    guarded_rollouts::{GuardVerdict, is_guarded},
    v1::ObjectMeta,
};

use super::{desired::DesiredRevision, guarded::RolloutRecord};
use crate::{ControllerPlan, SharedObject, workload::ReconciledObject};

/// The records that only the controllers read in full.
pub const RECORDS: &[RecordType] =
    &[RecordType::on::<RolloutRecord>(Kind::Deployment), RecordType::on::<DesiredRevision>(Kind::Deployment)];

/// The records of a guarded Deployment. Any other Deployment has none that count.
#[derive(Default)]
pub(super) struct DeploymentRecords {
    /// The part of `rollout` that clients read; the default if the guard is new.
    pub verdict: GuardVerdict,
    pub rollout: Option<RolloutRecord>,
    pub desired: Option<DesiredRevision>,
    pub request: Option<RevisionRequest>,
}

impl DeploymentRecords {
    pub fn read(deployment: &ObjectMeta) -> Result<DeploymentRecords, RecordError> {
        if !is_guarded(deployment) {
            return Ok(DeploymentRecords::default());
        }

        let rollout = RolloutRecord::read(deployment)?;
        let verdict = rollout.as_ref().map(|record| record.verdict.clone()).unwrap_or_default();
        let desired = DesiredRevision::stored(deployment, &verdict)?;
        Ok(DeploymentRecords { verdict, rollout, desired, request: RevisionRequest::read(deployment)? })
    }
}

/// A ReplicaSet of a Deployment, with its image pins.
pub(crate) struct StoredReplicaSet {
    set: ReconciledObject<ReplicaSet>,
    pub pins: ImagePins,
}

impl StoredReplicaSet {
    /// Reads all ReplicaSets or none.
    pub fn read_all(objects: Vec<SharedObject>, plan: &mut ControllerPlan) -> Option<Vec<StoredReplicaSet>> {
        let mut sets = Vec::with_capacity(objects.len());
        for set in ReconciledObject::<ReplicaSet>::read_all(objects, plan)? {
            let pins = plan.require(pins_of(set.meta()))?;
            sets.push(StoredReplicaSet { set, pins });
        }
        Some(sets)
    }
}

impl Deref for StoredReplicaSet {
    type Target = ReconciledObject<ReplicaSet>;

    fn deref(&self) -> &Self::Target {
        &self.set
    }
}
