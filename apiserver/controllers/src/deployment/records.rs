//! Reads the records of a Deployment and its ReplicaSets, once for each plan. If one is unreadable, only the status
//! changes: a rollout that had forgotten its last good revision could not return to it.

use std::ops::Deref;

use minipod_api_types::{
    ReplicaSet,
    image_pins::ImagePins,
    revision_record::{RevisionRequest, pins_of},
};
use minipod_decisions::target_ports::RecordedPorts;
use minipod_proto::{
    Kind,
    annotation_record::{AnnotationRecord, RecordError, RecordType},
    guarded_rollouts::{GuardVerdict, is_guarded},
    v1::ObjectMeta,
};

use super::{desired::DesiredRevision, guarded::RolloutRecord};
use crate::workload::ReconciledObject;

/// The records that only the controllers read in full.
pub const RECORDS: &[RecordType] = &[
    RecordType::on::<RolloutRecord>(Kind::Deployment),
    RecordType::on::<DesiredRevision>(Kind::Deployment),
    RecordType::on::<RecordedPorts>(Kind::ReplicaSet),
];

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
    /// The pins of each ReplicaSet, for [`StoredReplicaSet::all`].
    pub fn read_pins(sets: &[ReconciledObject<ReplicaSet>]) -> Result<Vec<ImagePins>, RecordError> {
        sets.iter().map(|set| pins_of(set.meta())).collect()
    }

    pub fn all(sets: Vec<ReconciledObject<ReplicaSet>>, pins: Vec<ImagePins>) -> Vec<StoredReplicaSet> {
        sets.into_iter().zip(pins).map(|(set, pins)| StoredReplicaSet { set, pins }).collect()
    }
}

impl Deref for StoredReplicaSet {
    type Target = ReconciledObject<ReplicaSet>;

    fn deref(&self) -> &Self::Target {
        &self.set
    }
}
