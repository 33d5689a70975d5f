//! State transitions of a PVC's `DataRecord`, which tracks where copies of its data are.
//!
//! Each directory of a PVC has an *epoch*, a generation number that every *change* (a move, a restore, or a replica's
//! promotion to primary) increments. A *spare* is any copy besides the live directory and the standby copy (its replica
//! on a second node), such as a partial or replaced one. A `Hold` locks pods out of the PVC while its directory
//! changes.

use minipod_clock::Timers;
use minipod_proto::{
    annotation_record::RecordError,
    v1::{PersistentVolumeClaim as Claim, Time},
    volume_data::{DataRecord, Hold, KEEP_SECONDS, Role, Spare, Standby},
};

use super::health::{forget_standby_health, standby_node};

/// Maximum number of replaced copies that a PVC keeps after a change. No quota counts them.
const MAX_REPLACED: usize = 2;
/// A spare copy's retention time is counted down in steps of this length. A restart or a clock jump restarts the step.
const STEP_SECONDS: i64 = 3_600;

/// The final step of a move, promotion or restore.
#[derive(Debug, Clone)]
pub struct Commit<'a> {
    /// The lock that the change has set on the PVC.
    pub hold: &'a Hold,
    /// The new directory.
    pub path: &'a str,
    /// The role of the former directory: [`Role::Replaced`] or [`Role::SetAside`].
    pub former: Role,
    /// Whether the new directory is created from the standby copy.
    pub takes_standby: bool,
    /// The time of the commit.
    pub now: Time,
}

fn spare(node: &str, epoch: u64, role: Role, remaining_seconds: Option<i64>, now: Time) -> Spare {
    let until = remaining_seconds.map(|seconds| now.plus_seconds(seconds));
    Spare { node: node.to_owned(), epoch, role, until, remaining_seconds, ..Spare::default() }
}

/// Records a copy before a node starts it, so that it is eventually deleted whatever happens.
pub fn announce_copy(data: &mut DataRecord, node: &str, role: Role, now: Time) {
    let announced = spare(node, data.epoch, role, Some(KEEP_SECONDS), now);
    if role != Role::Standby || data.standby.as_ref().is_none_or(|standby| standby.node != node) {
        data.add_spare(announced);
    }
}

/// Locks pods out of the PVC, and consumes the lock's epoch.
pub fn hold(data: &mut DataRecord, hold: &Hold, now: Time) {
    data.last_epoch = hold.epoch;
    data.add_spare(spare(&hold.node, hold.epoch, Role::Unused, Some(0), now));
    data.hold = Some(hold.clone());
}

/// As [`hold`], for undoing a restore. An undo renames the only copy of the replaced data, so a failure must not mark
/// it [`Role::Unused`]. The record gets entries for both the old and the new directory name. If the undo fails, the API
/// server asks the node to retire both, and the node reports which one exists.
pub fn lock_for_undo(data: &mut DataRecord, hold: &Hold) {
    let entries = data.spares.extract_if(.., |spare| is_for_undo(&data.undo_epochs, spare));
    let mut entries: Vec<Spare> = entries.map(|spare| Spare { path: String::new(), ..spare }).collect();
    entries.extend(entries.last().map(|last| Spare { epoch: hold.epoch, ..last.clone() }));
    data.undo_epochs = entries.iter().map(|spare| spare.epoch).collect();
    data.spares.extend(entries);
    data.last_epoch = hold.epoch;
    data.hold = Some(hold.clone());
}

/// Whether a spare copy has the data that the PVC's last restore has replaced.
pub fn is_for_undo(undo_epochs: &[u64], spare: &Spare) -> bool {
    matches!(spare.role, Role::Replaced | Role::SetAside) && undo_epochs.contains(&spare.epoch)
}

/// Records that a restore or an undo replaces the PVC's data. Call it right before [`commit`].
///
/// # Errors
/// If the record is unreadable.
pub fn record_restore(claim: &mut Claim, hold: &Hold) -> Result<(), RecordError> {
    let has_data = claim.node().is_some() && !claim.is_lost();
    claim.change_data(|data| {
        if data.undo_epochs.contains(&hold.epoch) {
            data.spares.retain(|spare| !is_for_undo(&data.undo_epochs, spare));
        }
        data.awaits_restore = false;
        data.restored_path.clear();
        data.restored_by = if has_data { hold.by.clone() } else { String::new() };
        data.undo_epochs = Vec::from_iter(has_data.then_some(data.epoch));
    })
}

/// As [`hold`], for the exchange of one path. It creates no directory.
pub fn lock_for_part(data: &mut DataRecord, hold: &Hold) {
    data.last_epoch = hold.epoch;
    data.hold = Some(hold.clone());
}

/// Records that the node has exchanged one path, and unlocks the PVC. It keeps its epoch.
pub fn commit_part(data: &mut DataRecord, hold: &Hold, path: &str) {
    forget_partial(data, &hold.node);
    data.hold = None;
    data.changed_by.clone_from(&hold.by);
    data.restored_by.clone_from(&hold.by);
    path.clone_into(&mut data.restored_path);
    data.undo_epochs.clear();
}

/// Records that nothing is staged on this node any more.
pub fn forget_partial(data: &mut DataRecord, node: &str) {
    data.spares.retain(|spare| spare.role != Role::Partial || spare.node != node);
}

/// The spare copies to delete before a change. `target` is the node that gets a new copy; an undo has none.
/// `has_live_directory`: the PVC's own directory is known to exist.
pub fn surplus(data: &DataRecord, target: Option<&str>, has_live_directory: bool) -> Vec<Spare> {
    let replaced = surplus_of_replaced(data);
    let all = data.spares.iter().filter(|spare| match spare.role {
        Role::Partial => Some(&*spare.node) != target,
        Role::Standby => Some(&*spare.node) != target || spare.epoch != data.epoch,
        Role::Replaced => replaced.contains(spare),
        Role::Unused => true,
        Role::SetAside => false,
    });
    all.filter(|spare| has_live_directory || !may_be_only_remaining_copy(spare)).cloned().collect()
}

/// The replaced copies beyond the limit. The copy for an undo has the highest priority for retention. Next is the
/// oldest one that a restore replaced: if a user tries several backups, only that one has the live data. Then come the
/// newest.
pub fn surplus_of_replaced(data: &DataRecord) -> Vec<Spare> {
    let limited = data.spares.iter().filter(|spare| spare.role == Role::Replaced && spare.by_restore.is_some());
    let (for_undo, mut others): (Vec<Spare>, Vec<_>) =
        limited.cloned().partition(|spare| is_for_undo(&data.undo_epochs, spare));
    let original = others.iter().filter(|spare| spare.by_restore == Some(true)).map(|spare| spare.epoch).min();
    others.sort_by_key(|spare| (Some(spare.epoch) == original, spare.epoch));
    others.truncate(others.len().saturating_sub(MAX_REPLACED - usize::from(!for_undo.is_empty())));
    others
}

/// When a spare copy next needs [`count_down`]; 0 if it has expired, `None` if it never expires.
pub fn next_step_ms(spare: &Spare, timers: Timers) -> Option<i64> {
    let seconds = spare.remaining_seconds?;
    let step_start = spare.until?.plus_seconds(-seconds);

    Some(if seconds > 0 { timers.end_ms(step_start.unix_ms(), seconds.min(STEP_SECONDS)) } else { 0 })
}

/// Subtracts an elapsed step from each spare copy's retention time.
pub fn count_down(data: &mut DataRecord, timers: Timers) {
    let now = Time::from_unix_ms(timers.now_ms);
    for spare in data.spares.iter_mut().filter(|spare| !is_expired(spare)) {
        if let Some(seconds) = spare.remaining_seconds
            && next_step_ms(spare, timers).is_some_and(|step_ms| step_ms <= timers.now_ms)
        {
            spare.keep_for((seconds - STEP_SECONDS).clamp(0, KEEP_SECONDS), now);
        }
    }
}

/// Whether a spare copy's retention time is over.
pub fn is_expired(spare: &Spare) -> bool {
    spare.remaining_seconds == Some(0)
}

/// Records a complete standby copy. A previous one on another node becomes a spare.
pub fn renew_standby(data: &mut DataRecord, copy: &Standby, now: Time) {
    if standby_node(data) != Some(&copy.node) {
        forget_standby_health(data);
    }

    let epoch = data.epoch;
    data.spares.retain(|it| !(it.role == Role::Standby && it.node == copy.node && it.epoch == epoch));
    if let Some(former) = data.standby.replace(copy.clone()).filter(|former| former.node != copy.node) {
        data.add_spare(spare(&former.node, epoch, Role::Standby, Some(0), now));
    }
    data.standby_idle = false;
    data.clear_standby_problem();
}

/// Whether `node` has a standby copy of the PVC's current epoch, complete or not.
pub fn has_standby_disk(data: &DataRecord, node: &str) -> bool {
    data.standby.as_ref().is_some_and(|copy| copy.node == node)
        || data
            .spares
            .iter()
            .any(|spare| spare.role == Role::Standby && spare.node == node && spare.epoch == data.epoch)
}

/// Records that the standby copy on `node` is damaged, so that nothing promotes it.
pub fn withdraw_standby(data: &mut DataRecord, node: &str, now: Time) {
    if data.standby.take_if(|copy| copy.node == node).is_some() {
        data.standby_idle = false;
        data.standby_verified_at = None;
    }

    announce_copy(data, node, Role::Standby, now);
}

/// Switches the PVC to its new directory.
///
/// # Errors
/// If the record is unreadable. The PVC then stays as it is.
pub fn commit(claim: &mut Claim, commit: &Commit<'_>) -> Result<(), RecordError> {
    let Commit { hold, path, former, takes_standby, now } = *commit;
    let former_node = claim.node().map(str::to_owned);
    claim.change_data(|data| {
        let is_taken = |it: &Spare| it.role == Role::Partial || (it.role == Role::Unused && it.epoch == hold.epoch);
        data.spares.retain(|it| !(it.node == hold.node && is_taken(it)));
        if let Some(node) = &former_node {
            let seconds = (former != Role::SetAside).then_some(KEEP_SECONDS);
            data.add_spare(Spare {
                by_restore: Some(data.restored_by == hold.by),
                ..spare(node, data.epoch, former, seconds, now)
            });
        }

        // The node's own report replaces this message.
        data.volume_damage = if takes_standby && data.is_standby_damaged() {
            "the standby copy was damaged when it was promoted".to_owned()
        } else {
            String::new()
        };
        forget_standby_health(data);

        if let Some(standby) = data.standby.take().filter(|_| !takes_standby) {
            data.add_spare(spare(&standby.node, data.epoch, Role::Standby, Some(KEEP_SECONDS), now));
        }
        for mut surplus in surplus_of_replaced(data) {
            surplus.keep_for(0, now);
            data.add_spare(surplus);
        }

        data.epoch = hold.epoch;
        data.changed_by.clone_from(&hold.by);
        data.hold = None;
        data.standby_idle = false;
        data.clear_standby_problem();
        data.no_failover.clear();
    })?;

    claim.place(Some(&hold.node));
    claim.mark_found(path);
    Ok(())
}

/// Whether a spare copy used to be the live directory, and must still be renamed (*retired*) so that no pod can mount
/// it.
pub fn needs_retiring(spare: &Spare) -> bool {
    matches!(spare.role, Role::Replaced | Role::SetAside) && spare.path.is_empty()
}

/// Whether a spare copy may be all that is left of the data, if the PVC's own directory is gone.
pub fn may_be_only_remaining_copy(spare: &Spare) -> bool {
    spare.role != Role::Partial
}
