//! Decides which copies of a PVC become [deleted volumes](minipod_proto::deleted_volumes), who
//! sees those, and which PVC can take one back.

use minipod_proto::{
    Resource,
    deleted_volumes::{DeletedVolume, ERASE_ON_DELETE, KEEP_HOURS},
    v1::{PersistentVolumeClaim as Claim, Time, VolumeDirectory},
    volume_data::{DataRecord, KEEP_SECONDS, Role, Spare},
};
use minipod_volume_binding::removal::is_scratch;

use super::group::{has_standby, is_ephemeral};
use crate::{
    RecordedClaim,
    job_error::{JobError, JobResult},
};

/// The hours for which the PVC itself has kept a copy that a restore replaced.
const HOURS_AS_SPARE: u32 = (KEEP_SECONDS / 3_600) as u32;

/// The record with which a node keeps the PVC's directory. `None`: it is erased at once.
pub fn record_for(claim: &Claim, namespace_uid: &str, now: Time) -> Option<DeletedVolume> {
    let has_opted_out = claim.meta().annotations.get(ERASE_ON_DELETE).is_some_and(|value| value == "true");

    (!is_scratch(claim) && !has_opted_out).then(|| DeletedVolume::new(claim, namespace_uid, now))
}

/// Whether a spare copy of a deleted PVC may have data that its directory lacks.
pub fn has_own_data(claim: &Claim, spare: &Spare) -> bool {
    match spare.role {
        Role::SetAside => true,
        Role::Replaced => spare.by_restore == Some(true) || claim.is_lost(),
        Role::Partial | Role::Unused | Role::Standby => false,
    }
}

/// The record for a spare copy that an existing PVC gives up. Only overwritten data is kept, for the rest of the week.
pub fn record_for_spare(claim: &RecordedClaim, spare: &Spare, namespace_uid: &str, now: Time) -> Option<DeletedVolume> {
    let is_overwritten =
        spare.role == Role::Replaced && spare.by_restore == Some(true) && claim.record().host_paths.is_none();
    let record = record_for(claim, namespace_uid, now).filter(|_| is_overwritten)?;

    let hours_left_as_spare = u32::try_from(spare.remaining_seconds.unwrap_or(0) / 3_600).unwrap_or(0);
    Some(DeletedVolume { remaining_hours: KEEP_HOURS - HOURS_AS_SPARE + hours_left_as_spare, ..record })
}

/// A user who asks for the deleted volumes of one namespace.
pub struct Viewer {
    /// Its name.
    pub namespace: String,
    /// Empty if the namespace does not exist.
    pub namespace_uid: String,
    /// Administrators also see the volumes of earlier namespaces with this name.
    pub is_administrator: bool,
}

impl Viewer {
    /// Whether the user may list, recover and erase this copy, given the permission in the namespace.
    pub fn sees(&self, copy: &VolumeDirectory) -> bool {
        let Some(record) = copy.deleted_volume() else { return false };
        let is_same_namespace = !self.namespace_uid.is_empty() && record.namespace_uid == self.namespace_uid;

        copy.namespace == self.namespace && (is_same_namespace || self.is_administrator)
    }
}

/// Fails unless `claim` can get the data of `volume`.
pub fn check_recovery(claim: &RecordedClaim, volume: &VolumeDirectory) -> JobResult<()> {
    let saved = volume.deleted_volume().and_then(|record| record.claim());
    let saved = saved.as_ref().map(RecordedClaim::read).transpose()?;
    let obstacle = if !claim.is_directory() || is_ephemeral(claim) || claim.record().host_paths.is_some() {
        "keeps no data in a directory of its own".to_owned()
    } else if let Some(saved) = saved.filter(|saved| has_standby(saved) != has_standby(claim)) {
        format!("has the class {:?}, and the deleted one had {:?}", claim.class(), saved.class())
    } else {
        return Ok(());
    };

    Err(JobError::fail(format!("PVC {} {obstacle}: delete it, and the undo creates it as it was", claim.name())))
}

/// The entry for `volume` among the spare copies of a PVC with this record.
pub fn as_replaced_copy(data: &DataRecord, volume: &VolumeDirectory, now: Time) -> Spare {
    let mut spare = Spare {
        node: volume.node.clone(),
        epoch: data.last_epoch.max(data.epoch) + 1,
        role: Role::Replaced,
        // With a path, no job asks the node to rename the copy.
        path: volume.path.clone(),
        by_restore: Some(true),
        ..Spare::default()
    };
    spare.keep_for(KEEP_SECONDS, now);
    spare
}

/// Makes `spare` the copy to which the PVC's next undo switches.
pub fn record_recovery(claim: &mut Claim, volume: &VolumeDirectory, spare: &Spare) -> JobResult<()> {
    let data = claim.data()?;
    if data.hold.is_some() || data.last_epoch >= spare.epoch || claim.meta().deletion_timestamp.is_some() {
        return Err(JobError::retry(format!("PVC {} is being changed or deleted: try again", claim.name())));
    }

    // Otherwise the undo would also revert the other PVCs of an unrelated restore.
    let is_of_last_restore = volume.uid == claim.uid() && data.undo_epochs.contains(&volume.epoch);
    claim.change_data(|data| {
        if !is_of_last_restore {
            data.restored_by.clear();
        }
        data.last_epoch = spare.epoch;
        data.undo_epochs = vec![spare.epoch];
        data.add_spare(spare.clone());
    })?;
    Ok(())
}

/// Reverts [`record_recovery`]. `before` is the record that it has found.
pub fn forget_recovery(data: &mut DataRecord, before: &DataRecord, spare: &Spare) {
    data.spares.retain(|other| !other.is_same_copy(spare));
    if data.undo_epochs == [spare.epoch] {
        data.undo_epochs.clone_from(&before.undo_epochs);
        data.restored_by.clone_from(&before.restored_by);
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::OwnerReference;

    use super::*;

    const NOW: Time = Time { seconds: 1_000, nanos: 0 };

    fn claim() -> Claim {
        let mut claim = Claim::default();
        claim.meta_mut().namespace = "shop".into();
        claim.meta_mut().name = "db".into();
        claim.meta_mut().uid = "new".into();
        claim.bind("a");
        claim
    }

    fn volume(uid: &str, epoch: u64, namespace_uid: &str) -> VolumeDirectory {
        let deleted = DeletedVolume::new(&claim(), namespace_uid, NOW).to_json().into();
        VolumeDirectory { namespace: "shop".into(), uid: uid.into(), epoch, deleted, ..VolumeDirectory::default() }
    }

    #[test]
    fn only_ephemeral_and_annotated_claims_are_erased_at_once() {
        let of_pod = |name: &str| {
            let mut claim = claim();
            let owner = OwnerReference { kind: "Pod".into(), name: "db-1".into(), ..OwnerReference::default() };
            claim.meta_mut().owner_references.push(OwnerReference { controller: Some(true), ..owner });
            claim.meta_mut().name = name.into();
            claim
        };
        let mut annotated = claim();
        annotated.meta_mut().annotations.insert(ERASE_ON_DELETE.into(), "true".into());

        let [of_scaled_down_set, adopted, ephemeral] = ["data-db-1", "photos", "db-1-cache"].map(of_pod);
        let claims = [claim(), of_scaled_down_set, adopted, ephemeral, annotated];
        let hours = claims.map(|claim| Some(record_for(&claim, "n", NOW)?.remaining_hours));
        assert_eq!(hours, [Some(168), Some(168), Some(168), None, None]);
    }

    #[test]
    fn overwritten_data_is_kept_for_a_week_in_all_and_a_moved_copy_is_not() {
        let hours = |by_restore, remaining_seconds| {
            let spare = Spare { role: Role::Replaced, by_restore, remaining_seconds, ..Spare::default() };
            record_for_spare(&RecordedClaim::read(&claim()).expect("readable"), &spare, "n", NOW)
                .map(|record| record.remaining_hours)
        };

        assert_eq!(hours(Some(true), Some(0)), Some(144));
        assert_eq!(hours(Some(true), Some(KEEP_SECONDS)), Some(168));
        assert_eq!(hours(Some(false), Some(0)), None);
    }

    #[test]
    fn a_tenant_sees_only_the_volumes_of_the_same_namespace_uid() {
        let sees = |namespace: &str, namespace_uid: &str, is_administrator, copy: &VolumeDirectory| {
            Viewer { namespace: namespace.into(), namespace_uid: namespace_uid.into(), is_administrator }.sees(copy)
        };
        let deleted = volume("old", 0, "n1");

        assert!(sees("shop", "n1", false, &deleted));
        assert!(!sees("shop", "n2", false, &deleted) && sees("shop", "n2", true, &deleted));
        assert!(!sees("bank", "n1", true, &deleted));
        assert!(!sees("shop", "", false, &volume("old", 0, "")), "neither uid is known");
        assert!(
            !sees("shop", "n1", true, &VolumeDirectory { namespace: "shop".into(), ..VolumeDirectory::default() }),
            "an orphan"
        );
    }

    #[test]
    fn only_the_data_of_the_last_restore_is_undone_with_that_restores_other_claims() {
        for (volume, restored_by) in
            [(volume("new", 2, "n"), "r"), (volume("new", 1, "n"), ""), (volume("old", 2, "n"), "")]
        {
            let mut claim = claim();
            claim
                .change_data(|data| {
                    (data.epoch, data.last_epoch) = (3, 4);
                    (data.restored_by, data.undo_epochs) = ("r".into(), vec![2]);
                })
                .expect("readable");
            let before = claim.data().expect("readable");
            let spare = as_replaced_copy(&before, &volume, NOW);

            record_recovery(&mut claim, &volume, &spare).expect("recorded");
            let mut data = claim.data().expect("readable");
            assert_eq!((&*data.restored_by, &data.undo_epochs[..], data.last_epoch), (restored_by, &[5][..], 5));
            assert!(record_recovery(&mut claim, &volume, &spare).is_err(), "the epoch is used");

            forget_recovery(&mut data, &before, &spare);
            assert_eq!(data, DataRecord { last_epoch: 5, ..before });
        }
    }
}
