//! Problem rules for volume moves, standby promotions and restores that have failed or are stuck. A *promotion* makes a
//! PVC's standby copy (its replica on a second node) the primary.

use std::collections::BTreeMap;

use minipod_api_types::ClusterView;
use minipod_proto::{
    Kind,
    data_kinds::{CAUSE, Phase, Progress, VolumeMove, VolumeRestore},
    v1::{ObjectMeta, Time},
};

use super::{report, report_early_if_slow, report_quietly};
use crate::{Problem, ProblemKind, ProblemObject, evaluation::Evaluation, nodes::is_lost};

/// Maps the `NAMESPACE/NAME` of each recently changed PVC to when its last operation finished, or to `None` while one
/// is running.
pub(super) type ClaimChanges = BTreeMap<String, Option<Time>>;

/// A VolumeMove or a VolumeRestore.
struct Operation {
    kind: Kind,
    noun: &'static str,
    failed: ProblemKind,
    stuck: ProblemKind,
    metadata: ObjectMeta,
    status: Progress,
}

impl Operation {
    /// The operation's kind with the namespace and name of each PVC. A later success of the same task resolves a
    /// failure.
    fn tasks(&self) -> impl Iterator<Item = (&'static str, &str, &str)> {
        self.status.claims.iter().map(|claim| (self.kind.name(), &*self.metadata.namespace, &**claim))
    }

    /// Whether it is a failed move whose PVCs have left their node in another way, or have been deleted.
    fn is_obsolete_move(&self, view: &dyn ClusterView) -> bool {
        let Operation { kind, metadata, status, .. } = self;
        if *kind != Kind::VolumeMove || status.phase != Phase::Failed || status.from_node.is_empty() {
            return false;
        }

        status.claims.iter().all(|name| {
            let stored = view.get(Kind::PersistentVolumeClaim, &format!("{}/{name}", metadata.namespace));
            let claim = stored.as_ref().and_then(|object| object.as_claim());
            claim.is_none_or(|claim| claim.node().is_some_and(|node| node != status.from_node))
        })
    }

    fn ended_s(&self) -> i64 {
        self.status.finished_at.unwrap_or_default().seconds
    }
}

pub(super) fn find(evaluation: &mut Evaluation) -> ClaimChanges {
    let moves = evaluation.view.list(Kind::VolumeMove, "");
    let restores = evaluation.view.list(Kind::VolumeRestore, "");
    let moves = moves.iter().filter_map(|object| VolumeMove::read(object)).map(of_move);
    let restores = restores.iter().filter_map(|object| VolumeRestore::read(object)).map(of_restore);
    let operations = Vec::from_iter(moves.chain(restores));
    for operation in without_redone(&operations) {
        if !operation.is_obsolete_move(evaluation.view) {
            evaluate(evaluation, operation);
        }
    }
    claim_changes(operations)
}

/// Leaves out each failed operation whose tasks have all succeeded later.
fn without_redone(operations: &[Operation]) -> impl Iterator<Item = &Operation> {
    let mut successes = BTreeMap::new();
    for operation in operations.iter().filter(|operation| operation.status.phase == Phase::Succeeded) {
        for task in operation.tasks() {
            let newest = successes.entry(task).or_insert(i64::MIN);
            *newest = operation.ended_s().max(*newest);
        }
    }

    operations.iter().filter(move |operation| {
        let is_done_later = |task| successes.get(&task).is_some_and(|ended_s| *ended_s > operation.ended_s());
        let has_failed = operation.status.phase == Phase::Failed && !operation.status.claims.is_empty();
        !(has_failed && operation.tasks().all(is_done_later))
    })
}

fn claim_changes(operations: Vec<Operation>) -> ClaimChanges {
    let mut changes = ClaimChanges::new();
    for Operation { metadata, status, .. } in operations {
        let end = status.phase.is_finished().then(|| status.finished_at.unwrap_or_default());
        for claim in status.claims {
            let last = changes.entry(format!("{}/{claim}", metadata.namespace)).or_insert(end);
            *last = last.zip(end).map(|(last, end)| if last.seconds < end.seconds { end } else { last });
        }
    }
    changes
}

fn of_move(VolumeMove { metadata, spec, mut status }: VolumeMove) -> Operation {
    let (noun, stuck) =
        if spec.promote { ("promotion", ProblemKind::PromotionStuck) } else { ("move", ProblemKind::MoveStuck) };
    status.claims.insert(0, spec.claim);
    Operation { kind: Kind::VolumeMove, noun, failed: ProblemKind::MoveFailed, stuck, metadata, status }
}

fn of_restore(VolumeRestore { metadata, spec, mut status }: VolumeRestore) -> Operation {
    status.claims.splice(..0, spec.claims.into_iter().map(|claim| claim.name));
    let failed = ProblemKind::RestoreFailed;
    let stuck = ProblemKind::RestoreStuck;
    Operation { kind: Kind::VolumeRestore, noun: "restore", failed, stuck, metadata, status }
}

fn evaluate(evaluation: &mut Evaluation, operation: &Operation) {
    let Operation { kind, noun, failed, stuck, metadata, status } = operation;
    let object = ProblemObject::of(*kind, metadata);
    let problem = |kind: ProblemKind, state: &str| {
        let claim = status.claims.first().map(|claim| format!(" of PVC {claim}")).unwrap_or_default();
        let why = if status.message.is_empty() { "no API server has begun it" } else { &status.message };
        Problem::new(kind, object.clone(), &format!("the {noun}{claim} {state}: {why}"), object.command("describe"))
    };

    // A promotion is the remedy for a lost node, so it must work without that node.
    let has_lost_node = *stuck != ProblemKind::PromotionStuck
        && [&status.from_node, &status.to_node]
            .into_iter()
            .any(|node| !node.is_empty() && is_lost(evaluation.view, node));
    let next_try = problem(*failed, "has failed, and the API server tries again");
    match status.phase {
        Phase::Succeeded => {}
        Phase::Failed => report(evaluation, status.finished_at, problem(*failed, "has failed")),
        // The API server replaces its own failed move with a new one of the same name.
        _ if metadata.labels.contains_key(CAUSE) && evaluation.has_begun(&next_try.id) => {
            report(evaluation, None, next_try)
        }
        // Copying a lot of data may take arbitrarily long, and pods that do not start have a problem of their own.
        Phase::Copying => {}
        Phase::Starting => report_early_if_slow(evaluation, metadata, &problem(*stuck, "still waits")),
        Phase::Waiting | Phase::Switching => {
            // No status says when a copy finished.
            let since = metadata.creation_timestamp.filter(|_| status.done_bytes == 0);
            let problem = problem(*stuck, "still waits");
            report_early_if_slow(evaluation, metadata, &problem);
            report_quietly(evaluation, has_lost_node, since, problem);
        }
    }
}
