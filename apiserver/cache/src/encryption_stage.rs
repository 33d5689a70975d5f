//! The datastore record with the rollout stage of node-to-node traffic encryption (Off, Prepared, Sending or On). Its
//! value is the stage's name.

use minipod_proto::v1::EncryptionStage;

use crate::Cache;

/// The cluster's stage, as the datastore has it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoredStage {
    /// `Unspecified` if the record is corrupt, or from a newer release. Agents then keep their stage.
    pub stage: EncryptionStage,
    /// The revision of the record; 0 without one.
    pub revision: i64,
}

/// A cluster without the record has never enabled encryption.
impl Default for StoredStage {
    fn default() -> StoredStage {
        StoredStage { stage: EncryptionStage::Off, revision: 0 }
    }
}

impl StoredStage {
    /// Reads the record's value.
    #[must_use]
    pub fn decode(value: &[u8], revision: i64) -> StoredStage {
        let stage = EncryptionStage::ALL.into_iter().find(|stage| stage.name().as_bytes() == value);
        StoredStage { stage: stage.unwrap_or(EncryptionStage::Unspecified), revision }
    }
}

impl Cache {
    /// The stage of the encryption between nodes. It is Off in a cache that has not read the datastore yet.
    pub fn encryption_stage(&self) -> StoredStage {
        self.read().encryption_stage
    }

    /// Waits until [`Cache::encryption_stage`] may have changed. Only one task may wait. Cancel safe.
    pub async fn encryption_stage_changed(&self) {
        self.network_stage.notified().await;
    }
}
