//! Warns of data that is less safe than its owner has asked for. No data is lost yet, so no invariant is broken.

mod care;
mod claims;
mod plans;
#[cfg(test)]
mod tests;

use minipod_cluster_images::ClusterImage;
use minipod_proto::Kind;
use minipod_proto::data_kinds::{BackupDestination, BackupPlan, PLAN_KINDS, Phase, VolumeMove};
use minipod_proto::v1::{Object, Time};

use crate::check::facts::Facts;
use crate::check::finding::Judgement;
use crate::operations::progress;
use crate::view::{age, images};

/// The clocks of healthy machines differ by less.
const CLOCK_TOLERANCE_SECONDS: i64 = 600;
const LONG_WAIT_SECONDS: i64 = 600;
/// An application is down while its promotion waits.
const LONG_PROMOTION_SECONDS: i64 = 60;
const DAY_SECONDS: i64 = 86_400;

pub(super) fn judge(facts: &Facts, out: &mut Judgement) {
    let now = Time::from_unix_ms(facts.store.now_ms);
    let destinations =
        Vec::from_iter(facts.objects_of(Kind::BackupDestination).iter().filter_map(BackupDestination::read));
    let claims = Vec::from_iter(facts.objects_of(Kind::PersistentVolumeClaim).iter().filter_map(Object::as_claim));
    for destination in &destinations {
        let problems = care::problems(destination, &claims, now).into_iter();
        out.warnings
            .extend(problems.map(|problem| format!("BackupDestination {}: {problem}", destination.metadata.name)));
    }
    let mut plans = Vec::new();
    for kind in PLAN_KINDS.into_iter().chain([Kind::VolumeMove, Kind::VolumeRestore]) {
        for object in facts.objects_of(kind) {
            let plan = BackupPlan::read(object).filter(|_| PLAN_KINDS.contains(&kind));
            let mut problems = plan.as_ref().map(|plan| plans::problems(plan, facts, now)).unwrap_or_default();
            if plan.as_ref().is_none_or(|plan| plan.spec.schedule.is_empty() && !plan.spec.suspend) {
                problems.extend(long_wait(object, now));
            }
            out.warnings.extend(problems.iter().map(|problem| format!("{kind} {}: {problem}", object.key())));
            plans.extend(plan);
        }
    }
    for claim in claims {
        out.warnings.extend(claims::problems(claim, &plans, &destinations, now));
    }
    let loaded = facts.objects_of(Kind::ClusterImage).iter().filter_map(ClusterImage::read);
    out.warnings.extend(loaded.filter_map(|image| images::problem(&image, facts.store.nodes.values())));
}

fn is_in_future(time: Time, now: Time) -> bool {
    time.seconds.saturating_sub(now.seconds) > CLOCK_TOLERANCE_SECONDS
}

/// For a move, a promotion, a restore or a single backup. A copy of much data may take any time.
fn long_wait(operation: &Object, now: Time) -> Option<String> {
    let status = progress(operation);
    let seconds = now.seconds.saturating_sub(operation.meta().creation_timestamp?.seconds);
    let is_long = match VolumeMove::read(operation).is_some_and(|change| change.spec.promote) {
        true => seconds > LONG_PROMOTION_SECONDS,
        false => seconds > LONG_WAIT_SECONDS && status.phase != Phase::Copying,
    };
    let why = if status.message.is_empty() { "no API server has begun it" } else { &status.message };
    (is_long && !status.phase.is_finished()).then(|| format!("it still waits after {}: {why}", age::human(seconds)))
}
