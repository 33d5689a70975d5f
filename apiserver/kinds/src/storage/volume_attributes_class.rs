//! The strategy of VolumeAttributesClasses.

use minipod_proto::problem::Problem;

use super::{drivers, problems};
use crate::{ObjectDraft, strategy::Strategy};

pub struct VolumeAttributesClassStrategy;

impl Strategy for VolumeAttributesClassStrategy {
    type Resource = ObjectDraft;

    fn validate(&self, old: Option<&ObjectDraft>, new: &ObjectDraft) -> Vec<Problem> {
        problems(old, new, drivers::attributes_class, &["driverName", "parameters"])
    }
}
