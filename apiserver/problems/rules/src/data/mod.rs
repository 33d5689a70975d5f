//! The problem rules for PVCs, backups, certificates, images, clocks and the datastore. A
//! *problem* is a bad state that has lasted for some time. An *early report* shows such a state in `minictl check`
//! before then.
//!
//! | file | covers |
//! |---|---|
//! | `store.rs` | the datastore's members, space and snapshots |
//! | `clocks.rs` | clock skew of nodes and API servers |
//! | `upgrade.rs` | an upgrade that was not finished, and what finishing it changes |
//! | `certificates.rs` | the certificates of Ingress hosts, the CA, nodes and API servers |
//! | `space.rs` | nearly full volumes and disks |
//! | `damage.rs` | damaged and repaired files |
//! | `plans.rs`, `destinations.rs` | backups, and the daily maintenance of their destinations |
//! | `claims.rs` | lost PVCs, standby copies (replicas on a second node), and PVCs without a backup |
//! | `recovery.rs` | backup schedules that could not bring an app back |
//! | `operations.rs` | volume moves, standby promotions and restores |
//! | `images.rs` | the replicas of images from `minictl image load` |

mod certificates;
mod claims;
mod clocks;
mod damage;
mod destinations;
mod facts;
mod images;
mod operations;
mod plans;
mod recovery;
mod security;
mod space;
mod store;
#[cfg(test)]
mod tests;
mod upgrade;

use minipod_proto::{
    Kind,
    data_kinds::{BackupDestination, BackupPlan, PLAN_KINDS, scope_option},
    v1::{ObjectMeta, Time},
};

pub use self::{
    clocks::OFF_SECONDS,
    facts::{
        AccessChange, ApiServerFacts, CertificateFacts, CertificateRole, CertificateValidity, DataFacts,
        OngoingFailure, StoreFacts, StoreMemberFacts, UnfinishedUpgrade,
    },
};
use crate::{Problem, ProblemKind, evaluation::Evaluation, problem::minictl};

const DAY_S: i64 = 86_400;
/// A healthy move, restore or first standby copy may wait this long.
const SLOW_S: i64 = 600;

/// Whether these rules read objects of this kind.
pub(crate) fn follows(kind: Kind) -> bool {
    use Kind::{BackupDestination, ClusterImage, Node, PersistentVolumeClaim, VolumeMove, VolumeRestore};
    // A Secret records whether a backup password was saved.
    PLAN_KINDS.contains(&kind)
        || kind == Kind::Secret
        || matches!(kind, BackupDestination | ClusterImage | Node | PersistentVolumeClaim | VolumeMove | VolumeRestore)
}

/// Applies these rules.
pub(crate) fn find(evaluation: &mut Evaluation) {
    let view = evaluation.view;
    let nodes = view.list(Kind::Node, "");
    let claims = view.list(Kind::PersistentVolumeClaim, "");
    let nodes = Vec::from_iter(nodes.iter().filter_map(|object| object.as_node()));
    let claims = Vec::from_iter(claims.iter().filter_map(|object| object.as_claim()));
    let plans = PLAN_KINDS.into_iter().flat_map(|kind| view.list(kind, ""));
    let plans = Vec::from_iter(plans.filter_map(|object| BackupPlan::read(&object)));
    let destinations = view.list(Kind::BackupDestination, "");
    let destinations = Vec::from_iter(destinations.iter().filter_map(|object| BackupDestination::read(object)));

    store::find(evaluation);
    clocks::find(evaluation, &nodes);
    upgrade::find(evaluation);
    security::find(evaluation);
    certificates::find(evaluation, &nodes);
    space::find(evaluation, &nodes);
    damage::find(evaluation, &nodes, &claims);
    crate::node_services::find(evaluation, &nodes);
    crate::node_copies::find(evaluation, &nodes);
    crate::overcommit::find(evaluation, &nodes);
    images::find(evaluation, &nodes);
    plans::find(evaluation, &plans, &destinations);
    destinations::find(evaluation, &destinations, &plans, &claims);
    recovery::find(evaluation, &plans);
    let changes = operations::find(evaluation);
    claims::find(evaluation, &claims, &claims::Protection::new(&plans, &destinations, changes));
}

/// Reports a state, or hides it if it is only a part of another problem.
fn report_unless(
    evaluation: &mut Evaluation,
    is_symptom_of_other_problem: bool,
    since: Option<Time>,
    problem: Problem,
) {
    evaluation.report_early(&problem);
    report_quietly(evaluation, is_symptom_of_other_problem, since, problem);
}

/// Makes an early report of a state that healthy objects also pass through, unless the object is new.
fn report_early_if_slow(evaluation: &mut Evaluation, meta: &ObjectMeta, problem: &Problem) {
    let slow_ms =
        meta.creation_timestamp.map(|created| created.unix_ms().saturating_add(evaluation.time_scale.ms(SLOW_S)));
    if slow_ms.is_some_and(|slow_ms| evaluation.is_due_or_requeue_ms(slow_ms)) {
        evaluation.report_early(problem);
    }
}

/// Like [`report_unless`], but without an early report before the state becomes a problem.
fn report_quietly(
    evaluation: &mut Evaluation,
    is_symptom_of_other_problem: bool,
    since: Option<Time>,
    problem: Problem,
) {
    // While the datastore accepts no writes, all work stops and all statuses go stale.
    if is_symptom_of_other_problem
        || (store::blocks_background_work(&evaluation.facts.data.store) && !evaluation.has_begun(&problem.id))
    {
        evaluation.hide(problem.id);
    } else if problem.id.kind == ProblemKind::ClaimLost || !evaluation.may_recover(&problem.id) {
        // A standby sync, backup or move needs time to recover after its node or the datastore comes back. Lost data
        // stays lost.
        evaluation.report(since, problem);
    }
}

/// Reports a state that is recorded in API objects.
fn report(evaluation: &mut Evaluation, since: Option<Time>, problem: Problem) {
    report_unless(evaluation, false, since, problem);
}

/// Reports work that should have finished `limit_s` after `start`. After the API server starts or its clock jumps, the
/// work gets that time again.
fn report_overdue(
    evaluation: &mut Evaluation,
    is_symptom_of_other_problem: bool,
    start: Time,
    limit_s: i64,
    problem: Problem,
) {
    if evaluation.is_due_or_requeue(start.plus_seconds(limit_s)) {
        let has_had_time = evaluation.has_begun(&problem.id)
            || evaluation.is_due_or_requeue_ms(evaluation.timers.end_ms(start.unix_ms(), limit_s));
        if has_had_time || is_symptom_of_other_problem {
            report_unless(evaluation, is_symptom_of_other_problem, Some(start.plus_seconds(limit_s)), problem);
        } else {
            evaluation.report_early(&problem);
            evaluation.postpone(problem.id.clone());
            evaluation.report_pending(Some(start.plus_seconds(limit_s)), problem);
        }
    }
}

/// A `minictl backup` command line for a namespace's backups, or for the cluster's if the namespace is empty.
fn backup_command(words: &[&str], namespace: &str) -> String {
    format!("{} {}", minictl(&[&["backup"], words].concat(), ""), scope_option(namespace))
}
