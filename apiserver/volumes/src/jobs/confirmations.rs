//! Remembers when each standby copy (a PVC's replica on a second node) was last confirmed to be current, so that
//! checking an idle volume needs no datastore write.

use std::{collections::HashMap, sync::Mutex};

use minipod_component_base::lock;
use minipod_proto::{Resource, volume_data::Standby};

use crate::RecordedClaim;

/// When this server last confirmed that each volume matches its recorded snapshot, by PVC key.
#[derive(Default)]
pub struct Confirmations(Mutex<HashMap<String, Confirmation>>);

struct Confirmation {
    copy_id: String,
    snapshot: u64,
    time_ms: i64,
}

impl Confirmations {
    /// `exists` reports whether the PVC with a given key still exists. Entries for deleted PVCs are dropped.
    pub fn remember(&self, claim: &RecordedClaim, snapshot: u64, time_ms: i64, exists: impl Fn(&str) -> bool) {
        let mut all = lock(&self.0);
        if all.insert(claim.key(), Confirmation { copy_id: claim.copy_name().id(), snapshot, time_ms }).is_none() {
            all.retain(|key, _| exists(key));
        }
    }

    /// The time of the last confirmation, if it was for this copy.
    pub fn last_ms(&self, claim: &RecordedClaim, copy: &Standby) -> Option<i64> {
        let all = lock(&self.0);
        let last = all.get(&claim.key())?;

        (last.copy_id == claim.copy_name().id() && last.snapshot == copy.snapshot).then_some(last.time_ms)
    }
}
