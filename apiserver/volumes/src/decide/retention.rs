//! The retention policy: selects the backups that a schedule deletes.
//!
//! The plan's retention counts apply per PVC, so backups that lack a PVC never displace those that contain it. Backups
//! are ordered by sequence number. Their timestamps only determine which day they belong to.

use std::collections::BTreeSet;

use minipod_api_types::image_updates::{BackupPurpose, KEPT_BACKUPS};
use minipod_backup::{ClaimCopy, Manifest};
use minipod_decisions::timetable;
use minipod_proto::{
    Resource,
    annotation_record::{AnnotationRecord, RecordError},
    data_kinds::{BackupPlan, DEFAULT_KEEP, PlanSpec},
    v1::{PersistentVolumeClaim as Claim, Time},
};

use super::content::awaits_data;

/// The names of a plan's expired backups in one repository. `all` is sorted oldest first. `claims` are the PVCs in the
/// repository's namespace. The `pinned` backups are always kept.
pub fn expired(plan: &BackupPlan, all: &[Manifest], claims: &[Claim], pinned: &BTreeSet<String>) -> Vec<String> {
    let purpose = match BackupPurpose::read(&plan.metadata) {
        Ok(Some(purpose)) => purpose,
        Ok(None) if !plan.spec.schedule.is_empty() => return beyond_counts(plan, all, claims, pinned),
        // An unreadable record may protect any backup.
        Ok(None) | Err(_) => return Vec::new(),
    };

    let mut counted = plan.clone();
    counted.spec.keep = Some(KEPT_BACKUPS.into());
    beyond_counts(&counted, all, claims, &pinned.iter().cloned().chain(purpose.protected).collect())
}

/// Whether a plan deletes its old backups: it has a schedule, or runs before each automatic image update.
///
/// # Errors
/// If the plan's record of its purpose is unreadable.
pub fn has_retention(plan: &BackupPlan) -> Result<bool, RecordError> {
    Ok(BackupPurpose::read(&plan.metadata)?.is_some() || !plan.spec.schedule.is_empty())
}

fn beyond_counts(plan: &BackupPlan, all: &[Manifest], claims: &[Claim], pinned: &BTreeSet<String>) -> Vec<String> {
    let plan_name = format!("{}/{}", plan.kind(), plan.metadata.name);
    let own: Vec<&Manifest> = all.iter().rev().filter(|backup| plan_of(backup) == plan_name).collect();

    // A namespace's part of a cluster backup is kept as long as that backup, which the caller pins.
    let top_level = own.iter().copied().filter(|backup| backup.namespace == plan.metadata.namespace);

    // A corrupt backup does not displace a good one. It is not deleted early either, because its files may be only
    // temporarily unavailable.
    let mut retained = choose(&plan.spec, top_level.clone());
    retained.extend(choose(&plan.spec, top_level.clone().filter(|backup| backup.damage.is_none())));
    retained.extend(top_level.filter(|backup| is_complete(backup)).take(1).map(name_of));

    for claim in claims {
        let copies = copies_of(all, claim.name());
        let newest_checked = copies.iter().position(|(_, copy)| copy.sequence > 0 && copy.damage.is_none());
        let irreplaceable = newest_checked.filter(|_| !awaits_data(claim)).map_or(copies.len(), |found| found + 1);
        retained.extend(copies[..irreplaceable].iter().map(|(backup, _)| name_of(backup)));
        let is_chosen = plan.spec.claims.is_empty() || own.first().is_some_and(|last| concerns(last, claim.name()));
        if is_chosen && !plan.spec.excludes(claim.namespace(), claim.name()) {
            let good = copies.iter().filter(|(backup, copy)| copy.damage.is_none() && plan_of(backup) == plan_name);
            retained.extend(choose(&plan.spec, good.map(|(backup, _)| *backup)));
        }
    }

    for (namespace, claim) in plan.status.unknown_claims.iter().filter_map(|key| key.split_once('/')) {
        let mut copies = copies_of(all, claim).into_iter().filter(|(backup, _)| backup.namespace == namespace);
        retained.extend(copies.find(|(_, copy)| copy.damage.is_none()).map(|(backup, _)| name_of(backup)));
    }

    let names = own.into_iter().map(name_of);
    names.filter(|name| !retained.contains(name) && !pinned.contains(*name)).map(str::to_owned).collect()
}

/// The backups that the plan's retention counts keep.
fn choose<'a>(spec: &PlanSpec, newest_first: impl Iterator<Item = &'a Manifest>) -> BTreeSet<&'a str> {
    let by_age = [spec.keep_daily, spec.keep_weekly, spec.keep_monthly];
    let newest = spec.keep.unwrap_or(if by_age.iter().any(Option::is_some) { 1 } else { DEFAULT_KEEP });
    let timetable = super::plan::timetable(spec);
    let mut rules = by_age.map(|count| (count.unwrap_or(0) as usize, BTreeSet::new()));
    let mut retained = BTreeSet::new();

    for (position, backup) in (0..).zip(newest_first) {
        let mut is_kept = position < newest;
        let (day, month) = timetable::local_day(&timetable, Time::from_unix_ms(backup.time_ms));
        // Day 0 (1970-01-01) was a Thursday.
        for ((count, seen), period) in rules.iter_mut().zip([day, (day + 3).div_euclid(7), month.into()]) {
            is_kept |= seen.len() < *count && seen.insert(period);
        }
        retained.extend(is_kept.then(|| name_of(backup)));
    }

    retained
}

/// All copies of a PVC with their backups, newest first. `all` is sorted oldest first.
pub fn copies_of<'a>(all: &'a [Manifest], claim: &str) -> Vec<(&'a Manifest, &'a ClaimCopy)> {
    let copies = all.iter().rev().flat_map(|backup| backup.claims.iter().map(move |copy| (backup, copy)));
    let mut copies: Vec<_> = copies.filter(|(_, copy)| copy.name == claim).collect();
    copies.sort_by_key(|(_, copy)| std::cmp::Reverse(copy.sequence));
    copies
}

fn name_of(backup: &Manifest) -> &str {
    &backup.name
}

fn concerns(backup: &Manifest, claim: &str) -> bool {
    backup.claims.iter().map(|copy| &copy.name).chain(&backup.missing).any(|name| name == claim)
}

/// Whether the backup's files or one of its PVCs are known to be damaged.
pub fn is_damaged(backup: &Manifest) -> bool {
    backup.damage.is_some() || backup.claims.iter().any(|copy| copy.damage.is_some())
}

/// Whether the backup contains everything that its plan covers, as far as its own repository shows.
pub fn is_complete(backup: &Manifest) -> bool {
    let lacks_namespace = backup.is_partial && backup.namespace.is_empty();
    backup.missing.is_empty() && !lacks_namespace && !is_damaged(backup)
}

/// The plan's kind, name and uid, as recorded in backup manifests.
pub fn plan_id(plan: &BackupPlan) -> String {
    format!("{}/{}/{}", plan.kind(), plan.metadata.name, plan.metadata.uid)
}

/// The kind and name of a backup's plan, without the uid that follows them in the manifest.
pub fn plan_of(backup: &Manifest) -> &str {
    backup.plan.rsplit_once('/').map_or("", |(plan, _uid)| plan)
}
