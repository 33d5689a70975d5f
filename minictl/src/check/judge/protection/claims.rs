//! Claims whose backups or standby copy protect less than they seem to.

use minipod_proto::claims::Directory;
use minipod_proto::data_kinds::{BackupDestination, BackupPlan};
use minipod_proto::v1::{PersistentVolumeClaim as Claim, Time};
use minipod_proto::{Kind, Resource};

use super::{LONG_WAIT_SECONDS, is_in_future};
use crate::view::claim_data::{newer_data, standby_age};

pub(super) fn problems(
    claim: &Claim,
    plans: &[BackupPlan],
    destinations: &[BackupDestination],
    now: Time,
) -> Vec<String> {
    let plans = Vec::from_iter(plans.iter().filter(|plan| covers(plan, claim)));
    let has_no_data = claim.is_lost() || claim.data().awaits_restore;
    let backups = if has_no_data { resting(claim, &plans) } else { unsaved(claim, &plans) };
    let size = claim.resize_problem().map(|why| format!("claim {} cannot get its size: {why}", claim.key()));
    let spares = claim.data().spares;
    let newer = spares.iter().map(|spare| Some(format!("claim {} has {}", claim.key(), newer_data(claim, spare)?)));
    [backups, old_standby(claim, now), size, shared_machine(claim, destinations)]
        .into_iter()
        .chain(newer)
        .flatten()
        .collect()
}

/// Whether the plan's author expects the claim in its backups.
fn covers(plan: &BackupPlan, claim: &Claim) -> bool {
    ["", claim.namespace()].contains(&plan.metadata.namespace.as_str())
        && (plan.spec.claims.is_empty() || plan.spec.claims.iter().any(|name| name == claim.name()))
        && !plan.spec.excludes(claim.namespace(), claim.name())
        && claim.meta().controller().is_none_or(|owner| owner.kind != Kind::Pod.name())
}

/// Whether the claim has a directory, and was created before this time.
fn has_data_since(claim: &Claim, time: Time) -> bool {
    let is_older = claim.meta().creation_timestamp.is_some_and(|created| created.seconds < time.seconds);
    is_older && claim.node().is_some() && claim.directory() != Directory::NotMade
}

fn resting(claim: &Claim, plans: &[&BackupPlan]) -> Option<String> {
    let used = claim.data().backup.map(|backup| backup.destination);
    let destination = used.or_else(|| Some(plans.first()?.spec.destination.clone()))?;
    let state = if claim.is_lost() { "is Lost" } else { "waits for its restore" };
    let (name, namespace) = (claim.name(), claim.namespace());
    Some(format!(
        "claim {} {state}, so its backups and their retention rest until it is restored or given up. To restore it: \
         minictl backup restore latest --claim {name} -n {namespace} --from {destination}. To give it up: minictl \
         delete pvc {name} -n {namespace}",
        claim.key()
    ))
}

fn unsaved(claim: &Claim, plans: &[&BackupPlan]) -> Option<String> {
    let (key, data) = (claim.key(), claim.data());
    // Without a plan, no later backup would clear the problem.
    if !data.backup_problem.is_empty() && !plans.is_empty() {
        return Some(format!("the backup of claim {key} has a problem: {}", data.backup_problem));
    }
    plans.iter().filter(|plan| !plan.spec.schedule.is_empty()).find_map(|plan| {
        let schedule = format!("{} {}", plan.kind(), plan.metadata.name);
        if !claim.is_directory() && !claim.volume_name().is_empty() {
            return Some(format!(
                "{schedule} leaves out claim {key}, which is no directory of a node. Protect its volume with other \
                 tools, and add the claim to the plan's spec.exclude"
            ));
        }
        (data.backup.is_none() && has_data_since(claim, plan.status.last_backup_at?))
            .then(|| format!("claim {key} has no backup, although {schedule} has run since its creation"))
    })
}

fn shared_machine(claim: &Claim, destinations: &[BackupDestination]) -> Option<String> {
    let name = claim.data().backup?.destination;
    let directory = destinations.iter().find(|place| place.metadata.name == name)?.spec.directory.as_ref()?;
    (claim.node() == Some(&directory.node)).then(|| {
        format!(
            "claim {} and its backups in destination {name} are on the same node {}. Unless {} is a mount of another \
             machine, the loss of that node takes both",
            claim.key(),
            directory.node,
            directory.path
        )
    })
}

fn old_standby(claim: &Claim, now: Time) -> Option<String> {
    let data = claim.data();
    let limit_ms = data.standby_policy()?.old_after_ms();
    let state = match &data.standby {
        Some(copy) if is_in_future(Time::from_unix_ms(copy.time_ms()), now) => "has a time in the future".to_owned(),
        Some(copy) if now.unix_ms().saturating_sub(copy.time_ms()) <= limit_ms => return None,
        Some(copy) => format!("is {} old", standby_age(copy, now)),
        None if data.standby_problem.is_empty() && !has_data_since(claim, now.plus_seconds(-LONG_WAIT_SECONDS)) => {
            return None;
        }
        None => "is missing".to_owned(),
    };
    let why = match data.standby_problem.as_str() {
        _ if claim.is_lost() => "the claim is Lost",
        "" => "the next copy is slow, or has not begun",
        problem => problem,
    };
    Some(format!("the standby copy of claim {} {state}: {why}", claim.key()))
}
