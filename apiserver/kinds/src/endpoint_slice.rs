//! The write rules (strategy) for EndpointSlices.

use minipod_proto::{planned_gaps, sleep::WAKE_TIMEOUT, sleep_ignore::OF_SLICE};

use crate::{Generation, KindProperties, shared::server_metadata};

pub const PROPERTIES: KindProperties = KindProperties {
    generation: Generation::CountsSpec,
    immutable: &["addressType"],
    server_annotations: &[
        WAKE_TIMEOUT,
        OF_SLICE,
        planned_gaps::ANNOTATION,
        server_metadata::COPIED_LABELS,
        server_metadata::COPIED_ANNOTATIONS,
    ],
    ..KindProperties::DEFAULT
};
