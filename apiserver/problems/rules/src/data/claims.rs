//! Problem rules for PVCs that have lost their data, or whose backups or standby copy (a replica on a second node) give
//! less protection than their owner requested. A PVC's `DataRecord` holds its replication and backup state.

use std::collections::{BTreeMap, BTreeSet};

use minipod_proto::{
    Kind, Resource,
    claims::Directory,
    data_kinds::{BackupDestination, BackupPlan, Phase},
    v1::{Node, PersistentVolumeClaim as Claim, Time},
    volume_data::{DataRecord, Role},
};
use minipod_volume_binding::host_claims::is_unused;

use super::{
    backup_command, operations::ClaimChanges, plans::is_failing, report, report_early_if_slow, report_quietly,
    report_unless,
};
use crate::{Problem, ProblemKind, ProblemObject, evaluation::Evaluation, nodes::is_lost, problem::minictl};

/// Within this time, a PVC's standby copy is promoted automatically, or the VolumeRestore that it was created for
/// arrives.
const START_S: i64 = 600;

/// The objects that protect or change PVCs.
pub(super) struct Protection<'a> {
    /// Backup plans by namespace. Cluster-wide plans use the empty namespace.
    plans: BTreeMap<&'a str, Vec<&'a BackupPlan>>,
    /// The namespaces that have damaged backups.
    damaged: BTreeSet<String>,
    changes: ClaimChanges,
}

impl<'a> Protection<'a> {
    pub fn new(all: &'a [BackupPlan], destinations: &[BackupDestination], changes: ClaimChanges) -> Protection<'a> {
        let mut plans: BTreeMap<&str, Vec<&BackupPlan>> = BTreeMap::new();
        for plan in all {
            plans.entry(&plan.metadata.namespace).or_default().push(plan);
        }
        let readable_records = destinations.iter().flat_map(BackupDestination::care);
        let damaged = readable_records.flat_map(|maintenance| maintenance.damage.into_keys()).collect();
        Protection { plans, damaged, changes }
    }

    fn plans_of(&self, claim: &Claim) -> Vec<&'a BackupPlan> {
        let near = [claim.namespace(), ""].into_iter().filter_map(|namespace| self.plans.get(namespace));
        near.flatten().copied().filter(|plan| plan.covers(claim.meta())).collect()
    }
}

pub(super) fn find(evaluation: &mut Evaluation, claims: &[&Claim], protection: &Protection) {
    // A deleted PVC remains while pods use it, and those pods are stuck if it is `Lost`.
    for claim in claims.iter().filter(|claim| claim.is_lost() || claim.meta().deletion_timestamp.is_none()) {
        // An unreadable record is a problem of its own, but must not hide a loss.
        let Ok(data) = claim.data() else {
            if claim.is_lost() {
                report(evaluation, None, problem(ProblemKind::ClaimLost, claim, &loss_cause(claim)));
            }
            continue;
        };

        let plans = protection.plans_of(claim);
        let change = protection.changes.get(&claim.key()).copied();
        let is_changing = change == Some(None);
        if claim.is_lost() {
            find_loss(evaluation, claim, &data, &plans, is_changing);
        } else if data.awaits_restore {
            find_missing_restore(evaluation, claim, &data, &plans, change.is_some());
        } else {
            find_missing_backup(evaluation, claim, &data, &plans, protection);
            find_shrinkage(evaluation, claim, &data);
            find_newer_data(evaluation, claim, &data);
            find_superseded_data(evaluation, claim, &data);
            find_earlier_data(evaluation, claim, &data);
        }
        find_old_standby(evaluation, claim, &data, change);
    }
}

fn problem(kind: ProblemKind, claim: &Claim, cause: &str) -> Problem {
    let object = ProblemObject::of(Kind::PersistentVolumeClaim, claim.meta());
    let command = object.command("describe");
    Problem::new(kind, object, cause, command)
}

/// The suffix for the cause, and the suggested command, for a PVC that has lost its data but has backups.
fn restore_hint(claim: &Claim, data: &DataRecord, plans: &[&BackupPlan]) -> Option<(String, String)> {
    let used = data.backup.as_ref().map(|backup| &backup.destination);
    let destination = used.or_else(|| Some(&plans.first()?.spec.destination))?;
    let removal = minictl(&["delete", "pvc", claim.name()], claim.namespace());
    Some((
        format!("; its backups and their retention rest until you restore it, or give it up with {removal}"),
        backup_command(&["restore", "latest", "--from", destination, "--claim", claim.name()], claim.namespace()),
    ))
}

fn loss_cause(claim: &Claim) -> String {
    match claim.node() {
        Some(node) => format!("the PVC is Lost: node {node} is gone, or no longer has the PVC's directory"),
        None => "the PVC is Lost: its PersistentVolume is gone".to_owned(),
    }
}

fn find_loss(evaluation: &mut Evaluation, claim: &Claim, data: &DataRecord, plans: &[&BackupPlan], is_changing: bool) {
    let promotion = data.standby.as_ref().map(|copy| {
        let command = minictl(&["volume", "promote", claim.name()], claim.namespace());
        (format!("; node {} has a standby copy", copy.node), command)
    });
    let (remedy, command) = promotion.or_else(|| restore_hint(claim, data, plans)).unzip();
    let cause = loss_cause(claim) + &remedy.unwrap_or_default();
    let mut problem = problem(ProblemKind::ClaimLost, claim, &cause);
    problem.command = command.unwrap_or(problem.command);

    let automatic = data.standby.as_ref().filter(|_| data.fails_over() && data.no_failover.is_empty());
    let promoted_ms =
        automatic.map(|copy| evaluation.timers.end_ms(copy.time_ms(), evaluation.time_scale.ms(START_S) / 1_000));
    let is_taken_care_of = is_changing
        || promoted_ms.is_some_and(|time_ms| data.standby_idle || !evaluation.is_due_or_requeue_ms(time_ms));
    report_unless(evaluation, is_taken_care_of && !evaluation.has_begun(&problem.id), None, problem);
}

fn find_missing_restore(
    evaluation: &mut Evaluation,
    claim: &Claim,
    data: &DataRecord,
    plans: &[&BackupPlan],
    has_operation: bool,
) {
    let (remedy, command) = restore_hint(claim, data, plans).unzip();
    let cause = format!("the PVC waits for its restore{}", remedy.unwrap_or_default());
    let mut problem = problem(ProblemKind::RestoreIncomplete, claim, &cause);
    problem.command = command.unwrap_or(problem.command);
    evaluation.report_early(&problem);
    let created = claim.meta().creation_timestamp.filter(|created| !evaluation.timers.is_ahead(created.unix_ms()));
    if created
        .is_none_or(|created| evaluation.is_due_or_requeue_ms(created.unix_ms() + evaluation.time_scale.ms(START_S)))
    {
        report_unless(
            evaluation,
            has_operation || plans.iter().any(|plan| plan.status.awaits_claims),
            created,
            problem,
        );
    }
}

fn find_shrinkage(evaluation: &mut Evaluation, claim: &Claim, data: &DataRecord) {
    if !data.shrinkage.is_empty() {
        let command = backup_command(&["list"], claim.namespace());
        report(evaluation, None, Problem { command, ..problem(ProblemKind::ClaimShrank, claim, &data.shrinkage) });
    }
}

fn find_newer_data(evaluation: &mut Evaluation, claim: &Claim, data: &DataRecord) {
    let Some(spare) = data.spares.iter().find(|spare| data.is_newer(spare)) else { return };
    let cause = format!(
        "the PVC has newer data on node {} in {}, which no pod gets since the restore of the datastore; copy the \
         files that you need, and then discard that copy",
        spare.node, spare.path
    );
    let command = minictl(&["volume", "discard", claim.name()], claim.namespace());
    report(evaluation, None, Problem { command, ..problem(ProblemKind::RestoreIncomplete, claim, &cause) });
}

/// A node that was away during a restore may have run the PVC's pods on its former data. With a standby copy it would
/// not have, and the promotion's event says what is lost.
fn find_superseded_data(evaluation: &mut Evaluation, claim: &Claim, data: &DataRecord) {
    if data.standby_policy().is_some() || data.spares.iter().any(|spare| data.is_newer(spare)) {
        return;
    }

    let is_back = |node: &str| {
        evaluation.view.get(Kind::Node, node).is_some_and(|stored| stored.as_node().is_some_and(Node::is_ready))
    };
    let mut set_aside = data.spares.iter().filter(|spare| spare.role == Role::SetAside && !spare.path.is_empty());
    let Some(spare) = set_aside.find(|spare| spare.by_restore == Some(true) && is_back(&spare.node)) else { return };

    let cause = format!(
        "node {} was away when the PVC was restored, and has data that the backup may lack in {}; copy the files that \
         you need, and then discard that copy",
        spare.node, spare.path
    );
    let command = minictl(&["volume", "discard", claim.name()], claim.namespace());
    report(evaluation, None, Problem { command, ..problem(ProblemKind::RestoreIncomplete, claim, &cause) });
}

fn find_earlier_data(evaluation: &mut Evaluation, claim: &Claim, data: &DataRecord) {
    let Some((node, path)) = data.orphans.first_key_value() else { return };
    let cause =
        format!("the PVC has started empty, but node {node} has the data of an earlier PVC with its name in {path}");

    let place = format!("{node}:{path}");
    let import = minictl(&["volume", "import", claim.name(), "--from", &place, "--replace"], claim.namespace());
    let removal = minictl(&["volume", "remove-orphan", &place], "");

    let mut problem = problem(ProblemKind::ClaimStartedEmpty, claim, &cause);
    problem.command = minictl(&["volume", "orphans"], "");
    problem.remedy = format!("to use that data, stop the PVC's pods and run: {import}; to delete it: {removal}");
    report(evaluation, None, problem);
}

fn find_missing_backup(
    evaluation: &mut Evaluation,
    claim: &Claim,
    data: &DataRecord,
    plans: &[&BackupPlan],
    all: &Protection,
) {
    let created = claim.meta().creation_timestamp.filter(|_| data.backup.is_none() && has_data(claim));
    let has_passed = |plan: &&&BackupPlan| {
        let times = created.zip(plan.status.last_backup_at).filter(|_| !plan.spec.schedule.is_empty());
        times.is_some_and(|(created, last)| {
            created.seconds < last.seconds && !evaluation.timers.is_ahead(last.unix_ms())
        })
    };
    let cause = match plans.iter().find(has_passed) {
        // Without a backup plan, no later backup would resolve the problem.
        _ if plans.is_empty() => return,
        _ if !data.backup_problem.is_empty() => format!("the PVC's backup has a problem: {}", data.backup_problem),
        Some(plan) => {
            format!("the PVC has no backup, although {} {} has run since its creation", plan.kind(), plan.metadata.name)
        }
        None => return,
    };
    let problem = problem(ProblemKind::ClaimNotBackedUp, claim, &cause);

    // A backup attempt writes the PVC's data record before the plan's status.
    let is_open = |plan: &&BackupPlan| plan.status.phase == Phase::Copying && !evaluation.has_begun(&problem.id);
    let is_symptom_of_other_problem = plans.iter().any(|plan| is_failing(plan) || is_open(plan))
        || all.damaged.contains(claim.namespace())
        || claim.node().is_some_and(|node| is_lost(evaluation.view, node));
    let last = plans.iter().filter_map(|plan| plan.status.last_backup_at).max_by_key(|time| time.seconds);
    report_unless(evaluation, is_symptom_of_other_problem, last, problem);
}

fn has_data(claim: &Claim) -> bool {
    claim.node().is_some() && claim.directory() != Directory::NotMade && !is_unused(claim)
}

/// `change` is the PVC's entry in [`ClaimChanges`].
fn find_old_standby(evaluation: &mut Evaluation, claim: &Claim, data: &DataRecord, change: Option<Option<Time>>) {
    let Some(policy) = data.standby_policy() else { return };
    let (state, since) = match &data.standby {
        Some(_) if data.standby_idle => return,
        Some(copy) => {
            let time = Time::from_unix_ms(copy.time_ms());
            let old_ms = copy.time_ms().saturating_add(policy.old_after_ms());
            if evaluation.timers.is_ahead(copy.time_ms()) {
                (format!("has the time {time}, in the future"), None)
            } else if evaluation.is_due_or_requeue_ms(old_ms) {
                (format!("is old, from {time}"), Some(Time::from_unix_ms(old_ms)))
            } else {
                return;
            }
        }
        // No status records when the initial sync began. After a volume move, the PVC has no standby copy at first.
        None if data.standby_problem.is_empty() && !has_data(claim) => return,
        None if data.standby_problem.is_empty() => ("is missing".to_owned(), None),
        None => ("is missing".to_owned(), change.flatten().or(claim.meta().creation_timestamp)),
    };

    let why =
        if data.standby_problem.is_empty() { "the next copy is slow, or has not begun" } else { &data.standby_problem };
    let nodes = claim.node().into_iter().chain(data.standby.as_ref().map(|copy| copy.node.as_str()));
    let is_symptom_of_other_problem = claim.is_lost()
        || data.awaits_restore
        || change == Some(None)
        || nodes.into_iter().any(|node| is_lost(evaluation.view, node));

    let problem = problem(ProblemKind::ClaimCopyOld, claim, &format!("the standby copy {state}: {why}"));
    if data.standby.is_none() && data.standby_problem.is_empty() {
        report_early_if_slow(evaluation, claim.meta(), &problem);
    } else {
        evaluation.report_early(&problem);
        if !is_symptom_of_other_problem {
            evaluation.report_pending(since, problem.clone());
        }
    }

    report_quietly(evaluation, is_symptom_of_other_problem, since, problem);
}
