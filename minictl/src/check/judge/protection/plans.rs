//! Plans whose backups fail, will fail, are overdue or do not run.

use minipod_proto::Kind;
use minipod_proto::data_kinds::{BackupDestination, BackupPlan, Phase};
use minipod_proto::v1::{Object, Time};

use super::{DAY_SECONDS, is_in_future};
use crate::check::facts::Facts;
use crate::view::backups::resume_command;

pub(super) fn problems(plan: &BackupPlan, facts: &Facts, now: Time) -> Vec<String> {
    let status = &plan.status;
    if plan.spec.suspend && !plan.spec.schedule.is_empty() {
        return vec![format!("it is suspended, and makes no backups until: {}", resume_command(&plan.metadata))];
    }
    let mut found = Vec::new();
    if status.awaits_claims {
        let restore = format!("minictl backup restore latest --cluster --from {}", plan.spec.destination);
        found.push(format!("the cluster comes from a backup, and some claims are not back yet: {restore}"));
    }
    let claims = facts.objects.get(&Kind::PersistentVolumeClaim).into_iter().flatten().flatten();
    let unknown = status.unknown_claims.iter().filter(|key| !claims.clone().any(|claim| claim.key() == **key));
    for (namespace, name) in unknown.filter_map(|key| key.split_once('/')) {
        found.push(format!(
            "claim {namespace}/{name} is newer than the restored store, and only a backup has it: minictl backup \
             restore latest --claim {name} -n {namespace} --from {}. To give it up, delete that backup",
            plan.spec.destination
        ));
    }
    if let Some(due) = status.due_at.filter(|_| plan.is_overdue(now)) {
        found.push(format!("the backup of {due} is overdue"));
    }
    if status.phase == Phase::Failed || status.failures > 0 {
        let why = if status.last_failure.is_empty() { &status.message } else { &status.last_failure };
        found.push(format!("the last backup has failed: {why}"));
    } else if let Some(why) = obstacle(plan, facts) {
        found.push(format!("the next backup will fail, because {why}"));
    }
    let latest = now.plus_seconds(longest_gap_days(&plan.spec.schedule) * DAY_SECONDS);
    if let Some(due) = status.due_at.filter(|due| is_in_future(*due, latest)) {
        found
            .push(format!("the next backup is due at {due}, too far in the future for the schedule: check the clocks"));
    }
    if let Some(time) = status.last_backup_at.filter(|time| is_in_future(*time, now)) {
        found.push(format!("the last backup has the time {time}, in the future: check the clocks"));
    }
    found
}

/// An upper bound for the time between two backups. A change to summer time can skip one of them.
fn longest_gap_days(schedule: &str) -> i64 {
    match schedule.split_whitespace().collect::<Vec<_>>()[..] {
        ["@hourly" | "@daily" | "@midnight"] | [_, _, "*", "*", "*"] => 2,
        ["@weekly"] | [_, _, "*", "*", _] => 14,
        ["@monthly"] | [_, _, _, "*", _] => 122,
        // The next 29 February can be eight years away.
        _ => 8 * 366,
    }
}

/// Why a schedule cannot use the destination or a claim that it names.
fn obstacle(plan: &BackupPlan, facts: &Facts) -> Option<String> {
    let spec = Some(&plan.spec).filter(|spec| !spec.schedule.is_empty())?;
    let (name, namespace) = (&spec.destination, &plan.metadata.namespace);
    if plan.status.observed_generation > 0
        && plan.status.observed_generation == plan.metadata.generation
        && plan.status.due_at.is_none()
    {
        return Some(format!("the schedule {:?} has no next time", spec.schedule));
    }
    // A kind that minictl could not list may have any object.
    let listed = |kind: Kind| facts.objects.get(&kind).and_then(|objects| objects.as_ref().ok());
    if let Some(all) = listed(Kind::BackupDestination) {
        // The name `default` also stands for the only destination.
        let found = all.iter().find(|place| place.meta().name == *name || (name == "default" && all.len() == 1));
        let Some(found) = found else { return Some(format!("destination {name:?} does not exist")) };
        if BackupDestination::read(found).is_some_and(|place| !place.spec.admits(namespace)) {
            return Some(format!("destination {name:?} is only for other namespaces"));
        }
    }
    let own =
        listed(Kind::PersistentVolumeClaim)?.iter().map(Object::meta).filter(|claim| claim.namespace == *namespace);
    let missing = spec.claims.iter().find(|name| !own.clone().any(|claim| claim.name == **name))?;
    Some(format!("claim {missing:?} does not exist"))
}
