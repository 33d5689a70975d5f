//! The bad states in the status of a Sidecar, an object that injects a container into pods.

use minipod_decisions::sidecar::{history, versions::BlockerReason};
use minipod_proto::{
    sidecars::{Phase, Sidecar},
    v1::{Object, Time},
};

use super::{Finding, Relation};
use crate::{ProblemKind, ProblemObject};

pub(super) fn of_sidecar(object: &Object, subject: ProblemObject) -> Option<Finding> {
    let Sidecar { metadata, status, .. } = Sidecar::read(object.as_document()?)?;
    if status.observed_generation < metadata.generation {
        return None;
    }

    let changed = |name: &str| status.conditions.iter().find(|found| found.r#type == name)?.last_transition_time;
    if let Some(failure) = history::failure_summary(&status) {
        let cause = format!("revision {} has failed: {failure}", status.revision);
        let finding = Finding::new(ProblemKind::ReleaseFailed, subject, &cause, changed("Stalled"));
        let relation = if status.phase == Phase::RolledBack { Relation::Independent } else { Relation::Cause };
        return Some(Finding { relation, ..finding });
    }

    let obstacles = [BlockerReason::NoRoom, BlockerReason::Delayed, BlockerReason::DisruptionBudget];
    let obstacles = obstacles.map(|reason| format!("{reason:?}"));
    let own = status.problems.iter().find(|problem| obstacles.contains(&problem.reason));
    let of_node = format!("{:?}", BlockerReason::NodeNotReady);
    let waiting = own.or_else(|| status.problems.iter().find(|problem| problem.reason == of_node))?;
    let relation = if own.is_some() { Relation::Independent } else { Relation::OfNode };
    let cause = format!("pod {} does not get revision {}: {}", waiting.pod, status.revision, waiting.message);
    let step_began = status.step_started_at.map(|time| Time::from_unix(time.seconds, 0));
    let times = [status.find(status.revision).and_then(|revision| revision.created_at), changed("Ready"), step_began];
    let likely_since = times.into_iter().flatten().max_by_key(Time::unix_ms);
    let finding = Finding { likely_since, relation, ..Finding::new(ProblemKind::ReleaseStuck, subject, &cause, None) };
    (status.phase == Phase::Progressing).then_some(finding)
}
