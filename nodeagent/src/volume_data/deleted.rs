//! Remembers recently deleted PVCs. A volume data transfer that an API server started before
//! the deletion may arrive after it, and would create a copy that nothing ever deletes.

use std::collections::HashMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use minipod_component_base::lock;

/// Longer than a request can be in flight. It is limited, because restoring the cluster's datastore can bring the same
/// uid back.
const RETENTION: Duration = Duration::from_secs(60);

/// The time of each deletion, by PVC uid.
#[derive(Debug, Default)]
pub(super) struct DeletedClaims(Mutex<HashMap<String, Instant>>);

impl DeletedClaims {
    pub fn insert(&self, uid: &str, now: Instant) {
        let mut deletions = lock(&self.0);
        deletions.retain(|_, deleted_at| now < *deleted_at + RETENTION);
        deletions.insert(uid.to_owned(), now);
    }

    pub fn contains(&self, uid: &str, now: Instant) -> bool {
        lock(&self.0).get(uid).is_some_and(|deleted_at| now < *deleted_at + RETENTION)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use minipod_proto::volume_data::Role;
    use minipod_proto::volume_work::{CopyName, Work};
    use tonic::Status;

    use super::*;
    use crate::freezer::Freezer;
    use crate::paths::Paths;
    use crate::volume_data::{ClaimData, channel};
    use crate::volumes::disk::BtrfsDisk;

    /// Performs a request whose API server has already disconnected.
    fn perform(data: &ClaimData, work: Work) -> Result<(), Status> {
        let (frames, _) = tokio::sync::mpsc::channel(1);
        let (_, link) = channel::pair(frames);

        data.perform(work, link)
    }

    fn claim(uid: &str) -> CopyName {
        CopyName { namespace: "shop".into(), name: "db".into(), uid: uid.into(), epoch: 0, disk_bytes: Some(1 << 20) }
    }

    #[test]
    fn a_late_transfer_creates_a_disk_only_if_its_claim_still_exists() {
        let dir = tempfile::tempdir().expect("a directory");
        let paths = Paths::new(dir.path(), dir.path());
        std::fs::create_dir_all(paths.claims()).expect("created");
        let scrubber = minipod_scrub::Scrubber::load(None);
        let data = ClaimData::new("node".into(), paths.clone(), Arc::default(), Freezer::new("unused"), scrubber);

        for (uid, present_epoch) in [("deleted", None), ("existing", Some(0))] {
            perform(&data, Work::Remove { claim: claim(uid), role: Role::Standby, present_epoch, keep: None })
                .expect("removed");
            perform(&data, Work::ReceiveSnapshot { claim: claim(uid), snapshot: 2, recorded: 1 }).expect_err("no data");
        }
        perform(&data, Work::Receive { claim: claim("deleted") }).expect_err("refused");

        let disks = BtrfsDisk::all(&paths.claims());
        disks.iter().try_for_each(BtrfsDisk::delete).expect("deleted");
        assert_eq!(disks, [BtrfsDisk::at(&paths.claims(), "existing")]);
    }

    #[test]
    fn a_deletion_is_forgotten_after_its_retention() {
        let deleted = DeletedClaims::default();
        let start = Instant::now();
        deleted.insert("u1", start);

        assert!(deleted.contains("u1", start + RETENTION / 2));
        assert!(!deleted.contains("u1", start + RETENTION));

        deleted.insert("u2", start + RETENTION);
        assert_eq!(lock(&deleted.0).len(), 1);
    }
}
