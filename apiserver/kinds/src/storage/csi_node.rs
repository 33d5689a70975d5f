//! The strategy of CSINodes.

use minipod_proto::problem::Problem;

use super::{drivers, problems};
use crate::{KindFacts, ObjectDraft, strategy::Strategy};

pub struct CsiNodeStrategy;

impl Strategy for CsiNodeStrategy {
    type Resource = ObjectDraft;
    const FACTS: KindFacts = KindFacts { put_needs_version: true, is_shown_when_gone: true, ..KindFacts::DEFAULT };

    fn validate(&self, old: Option<&ObjectDraft>, new: &ObjectDraft) -> Vec<Problem> {
        problems(old, new, drivers::node, &[])
    }
}
