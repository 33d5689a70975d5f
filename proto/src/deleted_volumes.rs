//! *Deleted volumes:* the data of a deleted PVC, and data that a restore or an import has
//! overwritten. Its node keeps it for a week, unless the disk runs short. The datastore has no record of it.

use serde::{Deserialize, Serialize};

use crate::{
    v1::{PersistentVolumeClaim, Time, VolumeDirectory},
    volume_data::copy_id,
};

/// How long a deleted volume is kept. Only the hours in which its node's agent runs count.
pub const KEEP_HOURS: u32 = 7 * 24;
/// With the value `true`, this annotation has a PVC's data erased with it.
pub const ERASE_ON_DELETE: &str = "minipod.dev/erase-on-delete";
/// The reason of the Node's event about a deleted volume that was erased early.
pub const ERASED_EARLY: &str = "DeletedVolumeErased";

/// What a node stores beside a deleted volume.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct DeletedVolume {
    /// A later namespace of the same name may belong to another tenant. Empty: only administrators have access.
    pub namespace_uid: String,
    /// The PVC, as JSON.
    pub claim: String,
    /// When the volume was deleted, by the API server's clock, in seconds since the Unix epoch. 0: unknown.
    pub deleted_at_seconds: i64,
    /// The node counts these down, so that neither downtime nor a wrong clock shortens the retention.
    pub remaining_hours: u32,
    /// The Secrets of the last pod that used the volume. The node adds them.
    pub secrets: Vec<String>,
    /// The space that the volume takes, once the node has measured it.
    pub bytes: Option<u64>,
}

impl DeletedVolume {
    /// The record for a copy of `claim`.
    #[must_use]
    pub fn new(claim: &PersistentVolumeClaim, namespace_uid: &str, now: Time) -> Self {
        Self {
            namespace_uid: namespace_uid.to_owned(),
            claim: serde_json::to_string(claim).unwrap_or_default(),
            deleted_at_seconds: now.seconds,
            remaining_hours: KEEP_HOURS,
            ..Self::default()
        }
    }

    /// Stands in for a record that is missing or damaged.
    #[must_use]
    pub fn unknown() -> Self {
        Self { remaining_hours: KEEP_HOURS, ..Self::default() }
    }

    /// Parses [`Self::to_json`]. `None` for anything else, such as an empty field.
    #[must_use]
    pub fn from_json(json: &[u8]) -> Option<Self> {
        serde_json::from_slice(json).ok()
    }

    /// The form in protobuf messages and on disk.
    #[must_use]
    pub fn to_json(&self) -> Vec<u8> {
        serde_json::to_vec(self).unwrap_or_default()
    }

    /// The PVC as it was, if that is known.
    #[must_use]
    pub fn claim(&self) -> Option<PersistentVolumeClaim> {
        serde_json::from_str(&self.claim).ok()
    }
}

impl VolumeDirectory {
    /// `Some` if this copy is a deleted volume.
    #[must_use]
    pub fn deleted_volume(&self) -> Option<DeletedVolume> {
        DeletedVolume::from_json(&self.deleted)
    }

    /// The [`copy_id`].
    #[must_use]
    pub fn id(&self) -> String {
        copy_id(&self.uid, self.epoch)
    }
}
