//! Remembers when each route and Service became misconfigured. No object records that: the cause may be a deletion.

use std::collections::BTreeMap;

use minipod_decisions::route_fault::{FaultEvidence, RouteFault};
use minipod_proto::v1::Time;

use crate::{ProblemObject, routes::object_of};

/// When an API server first saw a fault.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct FaultStart {
    pub seen_at: Time,
    /// Whether the server's first search found it, so that it may be much older.
    pub predates_server: bool,
}

/// The start of each current configuration fault. It outlives the trackers, which exist only while somebody asks.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct FaultStarts {
    starts: BTreeMap<ProblemObject, FaultStart>,
    has_searched: bool,
}

impl FaultStarts {
    /// Records the result of a search, and forgets the faults that have ended.
    pub fn update(&mut self, faults: &[RouteFault], now: Time) {
        let before = std::mem::take(&mut self.starts);
        let new = FaultStart { seen_at: now, predates_server: !self.has_searched };
        for fault in faults.iter().filter(|fault| fault.evidence == FaultEvidence::Configuration) {
            let object = object_of(&fault.object);
            let earlier = before.get(&object).filter(|start| start.seen_at.unix_ms() <= now.unix_ms());
            self.starts.insert(object, earlier.copied().unwrap_or(new));
        }
        self.has_searched = true;
    }

    pub(crate) fn of(&self, object: &ProblemObject) -> Option<FaultStart> {
        self.starts.get(object).copied()
    }
}
