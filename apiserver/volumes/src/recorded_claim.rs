//! A PVC together with its data record, which says where the copies of its data are.
//!
//! A job or a decision reads the record once, at its start, and passes the [`RecordedClaim`] on. So an unreadable
//! record stops the work on that PVC before anything is deleted or overwritten, and no later step can take it for an
//! empty one.

use std::ops::Deref;

use minipod_proto::{
    annotation_record::RecordError, v1::PersistentVolumeClaim as Claim, volume_data::DataRecord, volume_work::CopyName,
};
use minipod_volume_binding::host_claims::HostClaim;

/// A PVC whose records are readable. It dereferences to the stored object.
#[derive(Debug, Clone, PartialEq)]
pub struct RecordedClaim {
    stored: Claim,
    record: DataRecord,
    copy_name: CopyName,
}

impl RecordedClaim {
    /// Reads the PVC's record.
    ///
    /// # Errors
    /// If the record is unreadable, or a host claim's list of users. Without that list, its pods are unknown.
    pub fn read(stored: &Claim) -> Result<RecordedClaim, RecordError> {
        if let Some(error) = HostClaim::of(stored).and_then(|own| own.unreadable) {
            return Err(error);
        }

        Ok(RecordedClaim { record: stored.data()?, copy_name: CopyName::of(stored)?, stored: stored.clone() })
    }

    /// The stored object.
    #[must_use]
    pub fn stored(&self) -> &Claim {
        &self.stored
    }

    /// The record. It is empty if the PVC has none.
    #[must_use]
    pub fn record(&self) -> &DataRecord {
        &self.record
    }

    /// The name by which nodes know the PVC's current directory.
    #[must_use]
    pub fn copy_name(&self) -> CopyName {
        self.copy_name.clone()
    }

    /// The volume's actual size. It differs from the requested size until a disk has grown.
    #[must_use]
    pub fn disk_bytes(&self) -> u64 {
        self.record.disk_bytes.unwrap_or_else(|| self.stored.size_bytes())
    }
}

impl Deref for RecordedClaim {
    type Target = Claim;

    fn deref(&self) -> &Claim {
        &self.stored
    }
}
