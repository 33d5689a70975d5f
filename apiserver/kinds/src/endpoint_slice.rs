//! The strategy of EndpointSlices.

use minipod_proto::{sleep::WAKE_TIMEOUT, sleep_ignore::OF_SLICE};

use crate::{Generation, KindFacts, shared::records};

pub const FACTS: KindFacts = KindFacts {
    generation: Generation::CountsSpec,
    immutable: &["addressType"],
    record_annotations: &[WAKE_TIMEOUT, OF_SLICE, records::COPIED_LABELS, records::COPIED_ANNOTATIONS],
    ..KindFacts::DEFAULT
};
