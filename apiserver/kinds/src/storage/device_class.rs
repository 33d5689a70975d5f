//! The strategy of DeviceClasses.

use minipod_proto::problem::Problem;

use super::{devices, problems};
use crate::{Generation, KindFacts, ObjectDraft, strategy::Strategy};

pub struct DeviceClassStrategy;

impl Strategy for DeviceClassStrategy {
    type Resource = ObjectDraft;
    const FACTS: KindFacts = KindFacts { generation: Generation::CountsSpec, ..KindFacts::DEFAULT };

    fn validate(&self, old: Option<&ObjectDraft>, new: &ObjectDraft) -> Vec<Problem> {
        problems(old, new, devices::class, &[])
    }
}
