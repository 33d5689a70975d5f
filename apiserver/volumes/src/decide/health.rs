//! Decisions about damage in the *disks* (btrfs images) of a PVC and of its standby copy, the
//! replica on a second node. `DataRecord` is the PVC's replication state.

use minipod_proto::{
    Resource,
    v1::Time,
    volume_data::{DataRecord, Role},
    volume_work::DiskHealth,
};

use crate::RecordedClaim;

/// The node that has the standby copy, or is receiving the first one.
pub fn standby_node(data: &DataRecord) -> Option<&str> {
    if let Some(copy) = &data.standby {
        return Some(&copy.node);
    }

    let incomplete = data.spares.iter().rfind(|spare| spare.role == Role::Standby && spare.epoch == data.epoch);
    incomplete.map(|spare| spare.node.as_str())
}

/// Records the result of verifying the disk that the pods use.
pub fn record_volume_health(data: &mut DataRecord, health: &DiskHealth) {
    match health {
        DiskHealth::Intact { .. } => data.volume_damage.clear(),
        DiskHealth::Damaged { message } => data.volume_damage.clone_from(message),
    }
}

/// Records the result of verifying the standby copy on `node`: when it was intact, or `None` if it is damaged.
pub fn record_standby_health(data: &mut DataRecord, node: &str, intact_at: Option<Time>) {
    if standby_node(data) != Some(node) {
        return;
    }

    data.standby_damaged_on = if intact_at.is_some() { None } else { Some(node.to_owned()) };
    data.standby_verified_at = if data.standby.is_some() { intact_at } else { None };
}

/// Forgets the results for a standby copy that no longer exists.
pub fn forget_standby_health(data: &mut DataRecord) {
    data.standby_verified_at = None;
    data.standby_damaged_on = None;
}

/// The node whose damaged standby copy must be replaced. A damaged volume cannot supply a new copy, and the old one may
/// have the files that the volume has lost.
pub fn node_to_repair(data: &DataRecord) -> Option<&str> {
    let node = standby_node(data)?;

    (data.standby_damaged_on.as_deref() == Some(node) && data.volume_damage.is_empty()).then_some(node)
}

/// Why the standby copies of these PVCs must not be promoted automatically. The lost node may return with good data.
pub fn why_unfit_for_failover(claims: &[RecordedClaim]) -> Option<String> {
    let claim = claims.iter().find(|claim| claim.record().is_standby_damaged())?;

    Some(format!(
        "no automatic failover: the standby copy of PVC {0} is damaged; wait for node {1}, restore a backup, or \
         accept unreadable files with: minictl volume promote {0} -n {2}",
        claim.name(),
        claim.node().unwrap_or_default(),
        claim.namespace()
    ))
}

#[cfg(test)]
mod tests {
    use minipod_proto::{
        v1::PersistentVolumeClaim as Claim,
        volume_data::{Hold, Standby},
    };

    use super::*;
    use crate::decide::record::{self, Commit};

    fn read(claim: Claim) -> RecordedClaim {
        RecordedClaim::read(&claim).expect("readable")
    }

    fn copy_on(node: &str) -> Standby {
        Standby { node: node.to_owned(), snapshot: 1, ..Standby::default() }
    }

    fn with_damaged_copy() -> Claim {
        let mut claim = Claim::default();
        claim.meta_mut().name = "db".into();
        claim.bind("a");
        claim
            .change_data(|data| {
                data.standby = Some(copy_on("b"));
                record_standby_health(data, "b", None);
            })
            .expect("readable");

        claim
    }

    #[test]
    fn a_damaged_copy_is_replaced_only_from_an_intact_volume() {
        let mut data = with_damaged_copy().data().expect("readable");
        assert_eq!(node_to_repair(&data), Some("b"));

        record_volume_health(&mut data, &DiskHealth::Damaged { message: "x.img is empty".into() });
        assert_eq!(node_to_repair(&data), None);

        record_volume_health(&mut data, &DiskHealth::Intact { verified_at_ms: 0 });
        record::withdraw_standby(&mut data, "b", Time::default());
        assert_eq!(node_to_repair(&data), Some("b"), "the repair was interrupted before the deletion");
    }

    #[test]
    fn a_result_holds_only_for_the_copy_that_was_read() {
        let mut data = with_damaged_copy().data().expect("readable");
        let time = Some(Time::from_unix(7, 0));

        record_standby_health(&mut data, "c", time);
        record::renew_standby(&mut data, &copy_on("b"), Time::default());
        assert!(data.is_standby_damaged(), "neither another node nor a round repairs it");

        record_standby_health(&mut data, "b", time);
        assert_eq!((data.is_standby_damaged(), data.standby_verified_at), (false, time));

        record::renew_standby(&mut data, &copy_on("c"), Time::default());
        assert_eq!(data.standby_verified_at, None);
    }

    #[test]
    fn a_damaged_copy_is_not_promoted_automatically_and_stays_damaged_after_a_promotion() {
        let refusal = why_unfit_for_failover(&[Claim::default(), with_damaged_copy()].map(read)).expect("a refusal");
        assert!(refusal.contains("minictl volume promote db"), "{refusal}");

        for takes_standby in [true, false] {
            let mut claim = with_damaged_copy();
            let hold = Hold { node: "b".into(), epoch: 1, ..Hold::default() };
            let commit =
                Commit { hold: &hold, path: "/p", former: Role::SetAside, takes_standby, now: Time::default() };
            record::commit(&mut claim, &commit).expect("readable");

            assert_eq!(claim.data().expect("readable").volume_damage.is_empty(), !takes_standby);
            assert_eq!(claim.data().expect("readable").standby_damaged_on, None);
        }
    }
}
