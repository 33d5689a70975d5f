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
    data_kinds::{BackupPlan, DEFAULT_KEEP, PlanSpec},
    v1::{PersistentVolumeClaim as Claim, Time},
};

use super::{content::awaits_data, host_paths::saved_in};
use crate::error::mebibytes;

/// How long the last backup of a deleted PVC is kept, at least.
const KEEP_DELETED_MS: i64 = 30 * 24 * 3_600_000;
/// Below this size, a volume's shrinking counts only if it has become empty.
const SIGNIFICANT_BYTES: u64 = 1 << 20;

/// The backups in a repository that are the last good ones with data that is gone by now. `all` is sorted oldest first.
///
/// That of a deleted PVC is kept for 30 days. That of a PVC which has become empty or much smaller, as when its disk is
/// not mounted, is kept until a user deletes it.
pub fn last_with_lost_data(all: &[Manifest], claims: &[Claim], now: Time) -> BTreeSet<String> {
    let names: BTreeSet<&str> = all.iter().flat_map(|backup| &backup.claims).map(|copy| &*copy.name).collect();
    let mut kept = BTreeSet::new();

    for name in names {
        let present = claims.iter().find(|claim| claim.name() == name);
        let mut copies = copies_of(all, name);
        copies.retain(|(_, copy)| copy.damage.is_none());

        let is_deleted =
            |copy: &ClaimCopy| present.is_none_or(|claim| claim.uid() != copy.uid || has_other_paths(copy, claim));
        let of_deleted = copies.iter().find(|(_, copy)| is_deleted(copy) && copy.files > 0);
        let is_recent = |(backup, _): &&(&Manifest, _)| now.unix_ms() - backup.time_ms < KEEP_DELETED_MS;
        kept.extend(of_deleted.filter(is_recent).map(|(backup, _)| backup.name.clone()));

        let shrunk = present.and_then(|claim| Shrinkage::find(claim, all));
        kept.extend(shrunk.map(|shrinkage| shrinkage.backup.name.clone()));
    }

    kept
}

/// Whether a copy has host paths that its PVC no longer stands for, as after the deletion of a workload.
fn has_other_paths(copy: &ClaimCopy, claim: &Claim) -> bool {
    let saved = saved_in(copy).map(|paths| paths.absolute()).unwrap_or_default();
    claim.host_paths().is_some_and(|present| saved.iter().any(|path| !present.covers(path)))
}

/// A volume that has become empty, or has lost more than half of its size.
pub struct Shrinkage<'a> {
    /// The last backup from before that.
    backup: &'a Manifest,
    before: &'a ClaimCopy,
    after: &'a ClaimCopy,
}

impl<'a> Shrinkage<'a> {
    /// Compares a PVC's newest good copy in `all` with the earlier ones.
    pub fn find(claim: &Claim, all: &'a [Manifest]) -> Option<Shrinkage<'a>> {
        let copies = comparable_copies(claim, all);
        let (_, after) = *copies.first()?;

        copies.into_iter().find_map(|(backup, before)| Shrinkage::between(backup, before, after))
    }

    fn between(backup: &'a Manifest, before: &'a ClaimCopy, after: &'a ClaimCopy) -> Option<Shrinkage<'a>> {
        let is_much_smaller = before.bytes >= SIGNIFICANT_BYTES && after.bytes < before.bytes / 2;
        (is_much_smaller || (before.bytes > 0 && after.bytes == 0)).then_some(Shrinkage { backup, before, after })
    }

    /// The sentence for users.
    pub fn message(&self, claim: &Claim) -> String {
        format!(
            "claim {} has shrunk from {} to {}: check that its disk is mounted. Schedules keep backup {} until you \
             delete it",
            claim.key(),
            mebibytes(self.before.bytes),
            mebibytes(self.after.bytes),
            self.backup.name
        )
    }
}

/// The good copies of a PVC's present paths, newest first.
fn comparable_copies<'a>(claim: &Claim, all: &'a [Manifest]) -> Vec<(&'a Manifest, &'a ClaimCopy)> {
    let mut copies = copies_of(all, claim.name());
    copies.retain(|(_, copy)| copy.damage.is_none() && !has_other_paths(copy, claim));
    copies
}

/// A message if the new copy of a PVC has shrunk since its previous backup in `earlier`.
pub fn shrinkage_note(claim: &Claim, copy: &ClaimCopy, backup: &str, earlier: &[Manifest]) -> Option<String> {
    let (previous, before) = comparable_copies(claim, earlier).into_iter().find(|(other, _)| other.name != backup)?;
    Some(Shrinkage::between(previous, before, copy)?.message(claim))
}

/// The names of a plan's expired backups in one repository. `all` is sorted oldest first. `claims` are the PVCs in the
/// repository's namespace. The `pinned` backups are always kept.
pub fn expired(plan: &BackupPlan, all: &[Manifest], claims: &[Claim], pinned: &BTreeSet<String>) -> Vec<String> {
    if !has_retention(plan) {
        return Vec::new();
    }
    let Some(purpose) = BackupPurpose::of(&plan.metadata) else { return beyond_counts(plan, all, claims, pinned) };

    let mut counted = plan.clone();
    counted.spec.keep = Some(KEPT_BACKUPS.into());
    beyond_counts(&counted, all, claims, &pinned.iter().cloned().chain(purpose.protected).collect())
}

/// Whether a plan deletes its old backups: it has a schedule, or runs before each automatic image update.
pub fn has_retention(plan: &BackupPlan) -> bool {
    !plan.spec.schedule.is_empty() || BackupPurpose::of(&plan.metadata).is_some()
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

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MS: i64 = 24 * 3_600_000;
    const MIB: u64 = 1 << 20;

    /// One backup a day, named by the day, with the uid and size of the PVC `db`.
    fn backups(copies: &[(&str, u64)]) -> Vec<Manifest> {
        let backup = |(day, (uid, bytes)): (i64, &(&str, u64))| {
            let copy =
                ClaimCopy { name: "db".into(), uid: (*uid).into(), bytes: *bytes, files: 1, ..Default::default() };
            Manifest { name: day.to_string(), time_ms: day * DAY_MS, claims: vec![copy], ..Manifest::default() }
        };
        (0..).zip(copies).map(backup).collect()
    }

    fn claim(uid: &str) -> Claim {
        let mut claim = Claim::default();
        let meta = claim.meta_mut();
        (meta.namespace, meta.name, meta.uid) = ("shop".into(), "db".into(), uid.into());
        claim
    }

    fn kept(all: &[Manifest], present_uid: Option<&str>, day: i64) -> Vec<String> {
        let claims = Vec::from_iter(present_uid.map(claim));
        Vec::from_iter(last_with_lost_data(all, &claims, Time::from_unix_ms(day * DAY_MS)))
    }

    #[test]
    fn the_last_backup_of_a_deleted_claim_stays_for_thirty_days() {
        let all = backups(&[("old", MIB), ("old", MIB), ("new", MIB)]);

        assert_eq!(kept(&all, Some("new"), 30), ["1"]);
        assert_eq!(kept(&all, Some("new"), 31), [""; 0]);
        assert_eq!(kept(&all[..2], None, 30), ["1"]);
        assert_eq!(kept(&all[..2], None, 31), [""; 0]);
    }

    #[test]
    fn the_last_backup_before_a_volume_shrank_stays_until_the_data_is_back() {
        for (sizes, expected) in [
            (&[9 * MIB, 10 * MIB, 4 * MIB, 3 * MIB][..], &["1"][..]),
            (&[100, 0, 0], &["0"]),
            (&[10 * MIB, 6 * MIB], &[]),
            (&[1_000, 10], &[]),
            (&[10 * MIB, 0, 10 * MIB], &[]),
        ] {
            let all = backups(&Vec::from_iter(sizes.iter().map(|bytes| ("uid", *bytes))));
            assert_eq!(kept(&all, Some("uid"), 400), expected, "{sizes:?}");
        }
    }

    #[test]
    fn only_the_first_backup_after_a_loss_warns() {
        let all = backups(&[("uid", 10 * MIB), ("uid", 0), ("uid", 0)]);
        let note = |day: usize| shrinkage_note(&claim("uid"), &all[day].claims[0], &all[day].name, &all[..=day]);

        let first = note(1).unwrap_or_default();
        assert!(first.contains("shop/db has shrunk") && first.contains("keep backup 0 "), "{first}");
        assert_eq!([note(0), note(2)], [None, None]);
    }

    #[test]
    fn a_host_path_that_is_no_longer_used_counts_as_deleted_and_not_as_shrunk() {
        let mut all = backups(&[("uid", 10 * MIB), ("uid", MIB)]);
        for (backup, entries) in all.iter_mut().zip([&["a", "b"][..], &["a"]]) {
            backup.claims[0].host_root = "/".into();
            backup.claims[0].host_entries = entries.iter().copied().map(str::to_owned).collect();
        }
        let mut present = claim("uid");
        present.change_data(|data| data.host_paths = saved_in(&all[1].claims[0]));

        for (day, expected) in [(29, 1), (30, 0)] {
            let kept = last_with_lost_data(&all, std::slice::from_ref(&present), Time::from_unix_ms(day * DAY_MS));
            assert_eq!(kept.len(), expected, "{day}");
        }
    }
}
