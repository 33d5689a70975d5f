//! The strategy of ResourceClaims.

use minipod_proto::problem::Problem;

use super::{devices, problems};
use crate::{ObjectDraft, strategy::Strategy};

pub struct ResourceClaimStrategy;

impl Strategy for ResourceClaimStrategy {
    type Resource = ObjectDraft;

    fn validate(&self, old: Option<&ObjectDraft>, new: &ObjectDraft) -> Vec<Problem> {
        problems(old, new, devices::claim, &["spec"])
    }
}
