//! The changes of a claim's record.

use minipod_proto::{
    claim_data::{DataRecord, Hold, KEEP_SECONDS, Role, Spare, Standby},
    v1::{PersistentVolumeClaim as Claim, Time},
};

/// The end of a move, a promotion or a restore.
#[derive(Debug, Clone)]
pub struct Commit<'a> {
    /// The hold that the change has put on the claim.
    pub hold: &'a Hold,
    /// The new directory.
    pub path: &'a str,
    /// The role of the former directory: [`Role::Replaced`] or [`Role::SetAside`].
    pub former: Role,
    /// Whether the new directory is made from the standby copy.
    pub takes_standby: bool,
    /// The time of the commit.
    pub now: Time,
}

fn spare(node: &str, epoch: u64, role: Role, until: Option<Time>) -> Spare {
    Spare { node: node.to_owned(), epoch, role, until, path: String::new() }
}

/// Records a copy before a node begins it, so that it is deleted some day whatever happens.
pub fn announce_copy(data: &mut DataRecord, node: &str, role: Role, now: Time) {
    let announced = spare(node, data.epoch, role, Some(now.plus_seconds(KEEP_SECONDS)));
    if role != Role::Standby || data.standby.as_ref().is_none_or(|standby| standby.node != node) {
        data.add_spare(announced);
    }
}

/// Keeps pods from the claim, and uses up the hold's epoch.
pub fn hold(data: &mut DataRecord, hold: &Hold, now: Time) {
    data.last_epoch = hold.epoch;
    data.add_spare(spare(&hold.node, hold.epoch, Role::Unused, Some(now)));
    data.hold = Some(hold.clone());
}

/// Records a complete standby copy. One on another node becomes a spare.
pub fn renew_standby(data: &mut DataRecord, copy: &Standby, now: Time) {
    let epoch = data.epoch;
    data.spares.retain(|it| !(it.role == Role::Standby && it.node == copy.node && it.epoch == epoch));
    if let Some(former) = data.standby.replace(copy.clone()).filter(|former| former.node != copy.node) {
        data.add_spare(spare(&former.node, epoch, Role::Standby, Some(now)));
    }
    data.standby_problem.clear();
}

/// Gives the claim its new directory.
pub fn commit(claim: &mut Claim, commit: &Commit<'_>) {
    let Commit { hold, path, former, takes_standby, now } = *commit;
    let tomorrow = Some(now.plus_seconds(KEEP_SECONDS));
    let former_node = claim.node().map(str::to_owned);
    claim.change_data(|data| {
        let is_taken = |it: &Spare| it.role == Role::Partial || (it.role == Role::Unused && it.epoch == hold.epoch);
        data.spares.retain(|it| !(it.node == hold.node && is_taken(it)));
        if let Some(node) = &former_node {
            data.add_spare(spare(node, data.epoch, former, tomorrow.filter(|_| former != Role::SetAside)));
        }
        if let Some(standby) = data.standby.take().filter(|_| !takes_standby) {
            data.add_spare(spare(&standby.node, data.epoch, Role::Standby, tomorrow));
        }
        data.epoch = hold.epoch;
        data.changed_by.clone_from(&hold.by);
        data.hold = None;
        data.awaits_restore = false;
        data.standby_problem.clear();
        data.no_failover.clear();
    });
    claim.place(Some(&hold.node));
    claim.mark_found(path);
}

/// Whether a spare copy was the claim's directory, and still has a name that pods could get.
pub fn needs_retiring(spare: &Spare) -> bool {
    matches!(spare.role, Role::Replaced | Role::SetAside) && spare.path.is_empty()
}

/// Whether a spare copy may be all that is left of the data, if the claim's own directory is gone.
pub fn may_be_last(spare: &Spare) -> bool {
    spare.role != Role::Partial
}
