//! The strategy of ResourceClaimTemplates.

use minipod_proto::problem::Problem;

use super::{devices, problems};
use crate::{ObjectDraft, strategy::Strategy};

pub struct ResourceClaimTemplateStrategy;

impl Strategy for ResourceClaimTemplateStrategy {
    type Resource = ObjectDraft;

    fn validate(&self, old: Option<&ObjectDraft>, new: &ObjectDraft) -> Vec<Problem> {
        problems(old, new, devices::template, &["spec"])
    }
}
