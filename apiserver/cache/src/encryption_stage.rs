//! The datastore record that tracks how far node-to-node traffic encryption has been rolled out. Its value is the name
//! of the current *stage*: Off, Prepared, Sending or On.

use minipod_proto::{
    Kind,
    encryption::{CHOICE_NAMESPACE, EncryptionChoice},
    v1::EncryptionStage,
};

use crate::Cache;

/// The cluster's stored encryption stage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoredStage {
    /// `Unspecified` if the record is corrupt, or from a newer release. Node agents then stay at their current stage.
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
    /// The current encryption stage. It is Off until the watch cache has read the datastore.
    pub fn encryption_stage(&self) -> StoredStage {
        self.read().encryption_stage
    }

    /// Whether the cluster is meant to encrypt. `None` if no valid choice is on record.
    pub fn encryption_choice(&self) -> Option<EncryptionChoice> {
        let namespace = self.get(Kind::Namespace, CHOICE_NAMESPACE)?;
        EncryptionChoice::of(namespace.object.meta()).unwrap_or_default()
    }

    /// Whether the network is not fully encrypted, and no administrator has accepted that.
    pub fn is_unencrypted_without_consent(&self) -> bool {
        self.encryption_stage().stage != EncryptionStage::On && self.encryption_choice() != Some(EncryptionChoice::Off)
    }

    /// Waits until [`Cache::encryption_stage`] may have changed. Only one task may wait. Cancel safe.
    pub async fn encryption_stage_changed(&self) {
        self.network_stage.notified().await;
    }
}
