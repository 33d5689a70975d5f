//! Computes the *agenda*: every volume and backup job that the cluster's objects require, each with its due time.
//!
//! A PVC's jobs depend on its replication state (`DataRecord`): its *standby copy* (a replica on a second node, which a
//! *promotion* makes the primary), its *spares* (partial or replaced copies), and the `hold` that locks pods out during
//! a move or restore.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use minipod_api_types::ClusterView;
use minipod_clock::Timers;
use minipod_proto::{
    Kind, Resource,
    claims::Directory,
    data_kinds::{self, BackupDestination, BackupPlan, Phase, Progress, Typed},
    node_loss::is_marked_silent,
    unwritable,
    v1::{
        Node, PersistentVolumeClaim as Claim, Time, UnwritableDisk,
        unwritable_disk::{Content, Failure},
    },
    volume_data::{DataRecord, KEEP_SECONDS, Spare},
};
use minipod_volume_binding::LEAVE_CLAIMS;
use serde::de::IgnoredAny;

use super::{
    disk::is_below_requested_size,
    health::{node_to_repair, standby_node},
    idle::may_be_idle,
    location::is_used,
    plan,
    record::{may_be_only_remaining_copy, needs_retiring, next_step_ms},
};

/// How long a failed drain or failover move is kept. The next one has the same name, so this is also the retry delay.
const AUTOMATIC_RETRY_SECONDS: i64 = 60;
/// Maximum number of finished moves and restores kept per namespace, because no quota counts them.
const MAX_FINISHED: usize = 500;
/// The interval between maintenance runs of a BackupDestination, and the retry delay after a failed run.
const MAINTENANCE_INTERVAL_SECONDS: i64 = 24 * 3_600;
const MAINTENANCE_RETRY_SECONDS: i64 = 3 * 3_600;
/// The clocks of two API servers may differ by this much.
pub(super) const SKEW_MS: i64 = 2_000;

/// The kinds that the agenda depends on.
pub const KINDS: [Kind; 7] = [
    Kind::PersistentVolumeClaim,
    Kind::Node,
    Kind::VolumeMove,
    Kind::VolumeRestore,
    Kind::BackupPlan,
    Kind::ClusterBackupPlan,
    Kind::BackupDestination,
];

/// One object, and what to do with it.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Job {
    /// The work to do.
    pub action: Action,
    /// The object's kind.
    pub kind: Kind,
    /// The object's key in the cache.
    pub key: String,
    /// The object's uid. A recreated object gets a separate job.
    pub uid: String,
}

/// The work of a [`Job`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Action {
    /// Performs a VolumeMove or a VolumeRestore.
    Change,
    /// Deletes a finished object.
    Expire,
    /// Writes the time of a plan's next backup.
    Schedule,
    /// Runs a plan's backup.
    Backup,
    /// Reports that a plan's backup is overdue.
    ReportOverdue,
    /// Daily maintenance: verifies and prunes a destination's repositories.
    Care,
    /// Brings the standby copy of a PVC up to date.
    RenewStandby,
    /// Checks that an idle (unchanging) volume still matches its standby copy.
    CheckIdle,
    /// Records when a standby copy was last current, once it stops qualifying as idle, without waiting for the next
    /// check.
    EndIdle,
    /// Fetches the results of the nodes' verifications of a volume and its standby copy.
    CheckHealth,
    /// Replaces a damaged standby copy.
    RepairStandby,
    /// Cleanup: releases a stale PVC lock, and retires (renames) or deletes spare copies.
    Tidy,
    /// Records events about writes that promotions have lost.
    TellLosses,
    /// Requests the promotion of a lost PVC's standby copy, once that is due.
    FailOver,
    /// Requests a move for a PVC whose pod is pending because the node is cordoned.
    Drain,
}

/// A job and its due time, in Unix milliseconds.
pub type ScheduledJob = (Job, i64);

/// Whether the job can be cancelled at any point without side effects, and so needs no leadership until it finds work.
pub fn is_read_only_check(action: Action) -> bool {
    matches!(action, Action::Drain | Action::FailOver | Action::CheckIdle | Action::CheckHealth)
}

/// All jobs that the cluster's objects need, now or later.
pub fn agenda(view: &dyn ClusterView, timers: Timers) -> Vec<ScheduledJob> {
    let now_ms = timers.now_ms;
    let mut all = Vec::new();
    let mut add = |action, kind, key: String, uid: &str, due_ms| {
        all.push((Job { action, kind, key, uid: uid.to_owned() }, due_ms));
    };

    let mut running = BTreeSet::new();
    let mut finished = BTreeMap::<String, Vec<_>>::new();
    for kind in [Kind::VolumeMove, Kind::VolumeRestore] {
        for object in view.list(kind, "") {
            let Some(Typed { metadata, status, .. }) = Typed::<IgnoredAny, Progress>::read(&object) else {
                continue;
            };
            if !status.phase.is_finished() {
                add(Action::Change, kind, object.key(), &metadata.uid, 0);
                running.insert(metadata.uid);
                continue;
            }

            if status.phase == Phase::Failed && metadata.labels.contains_key(data_kinds::CAUSE) {
                let due_ms = after(status.finished_at, AUTOMATIC_RETRY_SECONDS, now_ms);
                add(Action::Expire, kind, object.key(), &metadata.uid, due_ms);
            } else {
                let due_ms = expiry_ms(status.finished_at, timers);
                let order = after(status.finished_at, 0, now_ms);
                finished.entry(metadata.namespace).or_default().push((order, due_ms, kind, object));
            }
        }
    }

    for mut requests in finished.into_values() {
        requests.sort_by_key(|(order, ..)| Reverse(*order));
        for (newer, (_, due_ms, kind, object)) in requests.into_iter().enumerate() {
            add(Action::Expire, kind, object.key(), &object.meta().uid, if newer < MAX_FINISHED { due_ms } else { 0 });
        }
    }

    for kind in data_kinds::PLAN_KINDS {
        for object in view.list(kind, "") {
            for (action, due_ms) in
                BackupPlan::read(&object).map(|read| plan::jobs(view, &read, timers)).unwrap_or_default()
            {
                add(action, kind, object.key(), &object.meta().uid, due_ms);
            }
        }
    }

    for object in view.list(Kind::BackupDestination, "") {
        if let Some(due_ms) = BackupDestination::read(&object).and_then(|read| maintenance_at_ms(&read, now_ms)) {
            add(Action::Care, Kind::BackupDestination, object.key(), &object.meta().uid, due_ms);
        }
    }

    for claim in view.list(Kind::PersistentVolumeClaim, "").iter().filter_map(|object| object.as_claim()) {
        // No job touches a PVC with an unreadable record. The problem `RecordUnreadable` reports it.
        let Ok(data) = claim.data() else { continue };
        if data.standby_idle {
            let action = if may_be_idle(view, claim, &data, now_ms) { Action::CheckIdle } else { Action::EndIdle };
            add(action, Kind::PersistentVolumeClaim, claim.key(), claim.uid(), 0);
        }
        for (action, due_ms) in of_claim(view, claim, &data, &running, timers) {
            add(action, Kind::PersistentVolumeClaim, claim.key(), claim.uid(), due_ms);
        }
    }

    all
}

/// When a delay that started at `time` expires. If `time` is in the future, a clock was wrong, and the delay counts as
/// expired.
pub(super) fn after(time: Option<Time>, seconds: i64, now_ms: i64) -> i64 {
    time.filter(|time| time.unix_ms() <= now_ms + SKEW_MS).map_or(0, |time| time.plus_seconds(seconds).unix_ms())
}

/// When a finished request is deleted.
pub(super) fn expiry_ms(finished_at: Option<Time>, timers: Timers) -> i64 {
    finished_at.map_or(0, |time| timers.end_ms(time.unix_ms(), KEEP_SECONDS))
}

/// A cluster that only restores from a destination leaves its maintenance to the cluster that writes there.
/// An unreadable record stops the maintenance.
fn maintenance_at_ms(destination: &BackupDestination, now_ms: i64) -> Option<i64> {
    let Ok(record) = destination.care() else { return None };
    let seconds = if record.problem.is_empty() { MAINTENANCE_INTERVAL_SECONDS } else { MAINTENANCE_RETRY_SECONDS };
    let last = record.cared_at.or(destination.metadata.creation_timestamp);
    is_used(destination).then(|| after(last, seconds, now_ms))
}

/// Whether a node exists and is reachable.
pub fn is_reachable(view: &dyn ClusterView, node: &str) -> bool {
    view.get(Kind::Node, node).is_some_and(|it| it.as_node().is_some_and(|node| !is_marked_silent(node)))
}

/// Whether a node exists, and an agent has registered it.
pub fn has_agent(view: &dyn ClusterView, node: &str) -> bool {
    view.get(Kind::Node, node).is_some_and(|stored| stored.as_node().is_some_and(Node::has_agent))
}

/// Whether a node is reachable, and has not reported that it cannot write. Only then can it store or delete a copy.
pub fn can_write(view: &dyn ClusterView, node: &str) -> bool {
    is_reachable(view, node) && !has_failed_disk(view, node, |node| unwritable::of_node(node).is_some())
}

/// Whether a node has reported that the disk of its volumes hangs.
pub fn has_hanging_disk(view: &dyn ClusterView, node: &str) -> bool {
    let hangs = |disk: &UnwritableDisk| disk.content() == Content::Volumes && disk.failure() == Failure::Stalled;

    has_failed_disk(view, node, |node| unwritable::disks(node).iter().any(hangs))
}

/// Whether the PVC's directory exists on a reachable node, and its disk has not failed.
fn has_sound_directory(view: &dyn ClusterView, claim: &Claim) -> bool {
    let name = claim.node().unwrap_or_default();
    has_reachable_directory(view, claim)
        && !has_failed_disk(view, name, |node| unwritable::of_claim(node, claim).is_some())
}

/// Whether the PVC can do without its spare copies. They may have the files that a failed or damaged volume has lost.
pub fn has_intact_directory(view: &dyn ClusterView, claim: &Claim, data: &DataRecord) -> bool {
    has_sound_directory(view, claim) && data.volume_damage.is_empty()
}

fn has_reachable_directory(view: &dyn ClusterView, claim: &Claim) -> bool {
    matches!(claim.directory(), Directory::At(_))
        && !claim.is_lost()
        && claim.node().is_some_and(|node| is_reachable(view, node))
}

fn has_failed_disk(view: &dyn ClusterView, node: &str, is_failed: impl Fn(&Node) -> bool) -> bool {
    view.get(Kind::Node, node).is_some_and(|stored| stored.as_node().is_some_and(is_failed))
}

/// Whether a node is cordoned, and its PVCs may follow their pods.
pub fn is_drained(view: &dyn ClusterView, node: &str) -> bool {
    let node = view.get(Kind::Node, node).filter(|it| !it.meta().annotations.contains_key(LEAVE_CLAIMS));
    node.is_some_and(|it| it.as_node().is_some_and(|node| node.spec().unschedulable))
}

/// `running` has the uids of the moves and restores that have not finished.
fn of_claim(
    view: &dyn ClusterView,
    claim: &Claim,
    data: &DataRecord,
    running: &BTreeSet<String>,
    timers: Timers,
) -> Vec<(Action, i64)> {
    if let Some(hold) = &data.hold {
        let due_ms = super::import::release_at_ms(data, hold, timers.now_ms);
        return Vec::from_iter((!running.contains(&hold.by)).then_some((Action::Tidy, due_ms)));
    }
    if claim.meta().deletion_timestamp.is_some() || (data.policy.is_none() && data.spares.is_empty()) {
        return Vec::new();
    }

    let has_live_directory = has_sound_directory(view, claim);
    let is_intact = !data.spares.is_empty() && has_intact_directory(view, claim, data);
    let cleanup_ms = data.spares.iter().filter_map(|spare| cleanup_at_ms(view, spare, is_intact, timers)).min();
    let mut jobs = Vec::from_iter(cleanup_ms.map(|due_ms| (Action::Tidy, due_ms)));
    jobs.extend((!data.untold_losses.is_empty()).then_some((Action::TellLosses, 0)));

    let mut nodes = claim.node().into_iter().chain(standby_node(data));
    if data.standby_policy().is_some() && nodes.any(|node| has_agent(view, node)) {
        jobs.push((Action::CheckHealth, 0));
    }
    if has_live_directory && node_to_repair(data).is_some_and(|node| can_write(view, node)) {
        jobs.push((Action::RepairStandby, 0));
    }

    if has_live_directory {
        jobs.extend(renew_at_ms(claim, data, timers.now_ms).map(|due_ms| (Action::RenewStandby, due_ms)));
    }

    let node = claim.node().unwrap_or_default();
    let moves_on_drain = data.policy.is_some_and(|policy| policy.move_on_drain);
    if moves_on_drain && has_reachable_directory(view, claim) && is_drained(view, node) {
        jobs.push((Action::Drain, 0));
    }

    if data.fails_over() && data.standby.is_some() && !(has_live_directory && can_write(view, node)) {
        jobs.push((Action::FailOver, 0));
    }

    jobs
}

/// A sync round starts at half of the copy's target age, which leaves it the other half to finish.
fn renew_at_ms(claim: &Claim, data: &DataRecord, now_ms: i64) -> Option<i64> {
    if data.standby_idle {
        return None;
    }

    let pause_ms = i64::from(data.standby_policy()?.max_age_seconds) * 500;
    let must_grow = is_below_requested_size(claim, data) && claim.resize_problem().is_none();
    let copy = data.standby.as_ref().filter(|copy| !must_grow && copy.time_ms() <= now_ms + SKEW_MS);
    Some(copy.map_or(0, |copy| copy.time_ms() + pause_ms))
}

/// When a spare copy is due for its next cleanup step. `has_live_directory`: the PVC's own directory is known to exist.
pub fn cleanup_at_ms(view: &dyn ClusterView, spare: &Spare, has_live_directory: bool, timers: Timers) -> Option<i64> {
    let is_node_usable = can_write(view, &spare.node);
    if is_node_usable && needs_retiring(spare) {
        return Some(0);
    }
    let can_remove = is_node_usable || view.get(Kind::Node, &spare.node).is_none();
    next_step_ms(spare, timers).filter(|_| can_remove && (has_live_directory || !may_be_only_remaining_copy(spare)))
}
