//! The strategy of CSIDrivers.

use super::{CheckedStrategy, drivers};
use crate::{Generation, KindFacts};

pub const STRATEGY: CheckedStrategy = CheckedStrategy {
    facts: KindFacts {
        generation: Generation::CountsSpec,
        put_needs_version: true,
        is_shown_when_gone: true,
        ..KindFacts::DEFAULT
    },
    find: drivers::driver,
    immutable: &["spec.attachRequired", "spec.volumeLifecycleModes"],
};
