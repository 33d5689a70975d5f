//! A *planned gap* is the time in which a Service has no ready pod, because its last one was stopped on purpose and
//! another is expected. New TCP connections and gateway requests then wait. See `docs/design/planned-gaps.md`.

use std::{net::Ipv4Addr, time::Duration};

use serde::{Deserialize, Serialize};

use crate::annotation_record::AnnotationRecord;

/// The EndpointSlice annotation that holds a [`PlannedGap`].
pub const ANNOTATION: &str = "minipod.dev/planned-gap";
/// The first cluster level with [`ANNOTATION`]. An earlier controller would never remove it.
pub const LEVEL: i32 = 2;
/// How long one connection or request may wait.
pub const MAX_WAIT: Duration = Duration::from_secs(30);
/// The reason of the true `Ready` condition of a deleted pod that ignores its stop signal. It interrupts a gap.
pub const STILL_SERVING: &str = "StillServing";

/// The record on all EndpointSlices of a Service during a planned gap.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PlannedGap {
    /// When the gap began, in milliseconds since 1970.
    pub since_ms: i64,
    /// The clients that do not wait, because the Service's next pod may need them to become ready. Sorted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub exempt_clients: Vec<Ipv4Addr>,
}

impl AnnotationRecord for PlannedGap {
    const KEY: &'static str = ANNOTATION;
}
