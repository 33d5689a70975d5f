//! The strategy of VolumeAttachments.

use minipod_proto::problem::Problem;

use super::{drivers, problems};
use crate::{KindFacts, ObjectDraft, strategy::Strategy};

pub struct VolumeAttachmentStrategy;

impl Strategy for VolumeAttachmentStrategy {
    type Resource = ObjectDraft;
    const FACTS: KindFacts = KindFacts {
        status_metadata: &[],
        record_annotations: &["minipod.dev/volume-handle"],
        put_needs_version: true,
        is_shown_when_gone: true,
        ..KindFacts::DEFAULT
    };

    fn validate(&self, old: Option<&ObjectDraft>, new: &ObjectDraft) -> Vec<Problem> {
        problems(old, new, drivers::attachment, &["spec"])
    }
}
