//! The strategy of CSIStorageCapacities.

use minipod_proto::problem::Problem;

use super::{drivers, problems};
use crate::{KindFacts, ObjectDraft, strategy::Strategy};

pub struct CsiStorageCapacityStrategy;

impl Strategy for CsiStorageCapacityStrategy {
    type Resource = ObjectDraft;
    const FACTS: KindFacts = KindFacts { put_needs_version: true, ..KindFacts::DEFAULT };

    fn validate(&self, old: Option<&ObjectDraft>, new: &ObjectDraft) -> Vec<Problem> {
        problems(old, new, drivers::capacity, &["nodeTopology", "storageClassName"])
    }
}
