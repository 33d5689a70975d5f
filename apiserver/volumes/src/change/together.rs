//! Keeps the VolumeRestores of one app in step. Otherwise pods on restored data would serve beside pods on the old
//! data, and the writes of that time would be only half there.
//!
//! Each restore waits for the others of its [`RestoreSet`] at two [`Stage`]s. They all run on the leader, so a named
//! lock shows that one has reached a stage. A new leader starts them all again, except those that have committed.

use std::time::{Duration, Instant};

use minipod_api_types::ClusterView;
use minipod_proto::{
    Kind,
    data_kinds::{Phase, RestoreSet, VolumeRestore},
};

use super::status::ChangeStatus;
use crate::{
    Cluster,
    job_error::{JobError, JobResult},
    jobs::{cluster::POLL, named_locks::NamedLockGuard},
};

/// How long a restore waits for the others to be created.
const CREATION_TIMEOUT: Duration = Duration::from_secs(60);
/// How long stopped pods wait for the pods of the others.
const STOP_TIMEOUT: Duration = Duration::from_secs(600);
const MAX_POLL: Duration = Duration::from_millis(500);

/// How far a restore has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    /// Its data is on the node, and its pods may be stopped.
    Copied,
    /// Its pods have stopped.
    Stopped,
}

/// The state of one restore of a set.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum MemberState {
    Failed,
    Copying,
    Reached(Stage),
    Committed,
}

#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Proceed,
    Wait,
    /// Another restore has started over, so the pods run again meanwhile.
    Restart,
    /// Another restore has failed or is missing, and nothing has changed yet.
    Abandon,
}

/// What a restore that has reached `stage` does. `members` are those of the set's `size` that exist, itself included.
fn verdict(stage: Stage, members: &[MemberState], size: usize, waited: Duration) -> Verdict {
    let slowest = members.iter().copied().min().unwrap_or(MemberState::Failed);
    let is_incomplete = members.len() < size;

    // After the first commit there is no way back.
    if members.contains(&MemberState::Committed) {
        Verdict::Proceed
    } else if slowest == MemberState::Failed
        || (is_incomplete && (stage == Stage::Stopped || waited > CREATION_TIMEOUT))
    {
        Verdict::Abandon
    } else if slowest >= MemberState::Reached(stage) && !is_incomplete {
        Verdict::Proceed
    } else if stage == Stage::Stopped && (slowest == MemberState::Copying || waited > STOP_TIMEOUT) {
        Verdict::Restart
    } else {
        Verdict::Wait
    }
}

fn lock_name(stage: Stage, restore_uid: &str) -> String {
    format!("together/{stage:?}/{restore_uid}")
}

fn state_of(cluster: &Cluster, restore: &VolumeRestore) -> MemberState {
    let VolumeRestore { metadata, spec, status } = restore;

    // The locks are read before the PVC, which has the commit before they are released.
    let mut stages = [Stage::Stopped, Stage::Copied].into_iter();
    if let Some(stage) = stages.find(|stage| cluster.locks.is_taken(&lock_name(*stage, &metadata.uid))) {
        return MemberState::Reached(stage);
    }

    let first = spec.claims.first().and_then(|claim| cluster.claim(&metadata.namespace, &claim.name).ok());
    if status.phase == Phase::Succeeded || first.is_some_and(|claim| claim.record().changed_by == metadata.uid) {
        MemberState::Committed
    } else if status.phase == Phase::Failed {
        MemberState::Failed
    } else {
        MemberState::Copying
    }
}

/// Waits until all restores of the set have reached `stage`. The caller holds the returned guard until its attempt
/// ends.
pub async fn reach(cluster: &Cluster, status: &ChangeStatus, stage: Stage) -> JobResult<Option<NamedLockGuard>> {
    let Some(set) = RestoreSet::of(&status.meta).filter(|_| status.kind == Kind::VolumeRestore) else {
        return Ok(None);
    };
    let guard = cluster.locks.take(vec![lock_name(stage, &status.meta.uid)]).await;
    let begun = Instant::now();

    loop {
        let all = ClusterView::list(cluster.cache(), Kind::VolumeRestore, &status.meta.namespace);
        let in_set = all.iter().filter(|object| RestoreSet::of(object.meta()).as_ref() == Some(&set));
        let restores = in_set.filter_map(|object| VolumeRestore::read(object));
        let members: Vec<MemberState> = restores.map(|restore| state_of(cluster, &restore)).collect();

        match verdict(stage, &members, set.size, begun.elapsed()) {
            Verdict::Proceed => return Ok(Some(guard)),
            Verdict::Restart => return Err(JobError::wait("the app's other volumes are not ready".to_owned())),
            Verdict::Abandon => {
                let why = "the restore of another volume of the app has failed or was cancelled";
                return Err(JobError::fail(format!("the data is unchanged, because {why}")));
            }
            Verdict::Wait if stage == Stage::Copied => {
                status.set(Phase::Waiting, "it waits for the data of the app's other volumes".to_owned());
            }
            Verdict::Wait => {}
        }
        tokio::time::sleep((begun.elapsed() / 20).clamp(POLL, MAX_POLL)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::MemberState::{Committed, Copying, Failed, Reached};
    use super::Stage::{Copied, Stopped};
    use super::*;

    #[test]
    fn no_restore_commits_before_the_pods_of_all_have_stopped() {
        for (stage, other, waited_seconds, expected) in [
            (Copied, Some(Copying), 86_400, Verdict::Wait),
            (Copied, Some(Reached(Copied)), 0, Verdict::Proceed),
            (Copied, Some(Reached(Stopped)), 0, Verdict::Proceed),
            (Copied, Some(Failed), 0, Verdict::Abandon),
            (Copied, None, 1, Verdict::Wait),
            (Copied, None, 61, Verdict::Abandon),
            (Stopped, Some(Reached(Copied)), 1, Verdict::Wait),
            (Stopped, Some(Reached(Copied)), 601, Verdict::Restart),
            (Stopped, Some(Copying), 0, Verdict::Restart),
            (Stopped, Some(Reached(Stopped)), 0, Verdict::Proceed),
            (Stopped, Some(Committed), 0, Verdict::Proceed),
            (Stopped, None, 0, Verdict::Abandon),
        ] {
            let members = Vec::from_iter(other.into_iter().chain([Reached(stage)]));
            let found = verdict(stage, &members, 2, Duration::from_secs(waited_seconds));
            assert_eq!(found, expected, "{stage:?} {other:?} {waited_seconds}");
        }
    }
}
