//! The strategy of CSIDrivers.

use minipod_proto::problem::Problem;

use super::{drivers, problems};
use crate::{Generation, KindFacts, ObjectDraft, strategy::Strategy};

pub struct CsiDriverStrategy;

impl Strategy for CsiDriverStrategy {
    type Resource = ObjectDraft;
    const FACTS: KindFacts = KindFacts {
        generation: Generation::CountsSpec,
        put_needs_version: true,
        is_shown_when_gone: true,
        ..KindFacts::DEFAULT
    };

    fn validate(&self, old: Option<&ObjectDraft>, new: &ObjectDraft) -> Vec<Problem> {
        problems(old, new, drivers::driver, &["spec.attachRequired", "spec.volumeLifecycleModes"])
    }
}
