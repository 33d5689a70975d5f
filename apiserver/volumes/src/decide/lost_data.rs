//! Finds the backups that are the last good ones with data that is gone by now, which retention must keep. Each host
//! path counts by itself, because a large one would hide the loss of a small one.

use std::collections::BTreeSet;

use minipod_backup::{ClaimCopy, Manifest};
use minipod_proto::{
    Resource,
    host_paths::is_within,
    v1::{PersistentVolumeClaim as Claim, Time},
};

use super::{host_paths::saved_in, retention::copies_of};
use crate::job_error::mebibytes;

/// How long the last backup of a deleted PVC is kept, at least.
const KEEP_DELETED_MS: i64 = 30 * 24 * 3_600_000;
/// Below this size, a volume's shrinking counts only if it has become empty.
const SIGNIFICANT_BYTES: u64 = 1 << 20;

/// The names of these backups in a repository. `all` is sorted oldest first.
///
/// That of a deleted PVC is kept for 30 days. That of a PVC which has become empty or much smaller, as when its disk is
/// not mounted, is kept until a user deletes it.
pub fn last_with_lost_data(all: &[Manifest], claims: &[Claim], now: Time) -> BTreeSet<String> {
    let names: BTreeSet<&str> = all.iter().flat_map(|backup| &backup.claims).map(|copy| &*copy.name).collect();
    let mut kept = BTreeSet::new();

    for name in names {
        let present = claims.iter().find(|claim| claim.name() == name);

        let mut found = BTreeSet::new();
        for (backup, copy) in good_copies(all, name).into_iter().filter(|(_, copy)| copy.files > 0) {
            let known = found.len();
            found.extend(deleted_parts(copy, present));

            let is_recent = now.unix_ms() - backup.time_ms < KEEP_DELETED_MS;
            kept.extend((found.len() > known && is_recent).then(|| backup.name.clone()));
        }

        let shrunk = present.map(|claim| Shrinkage::all(claim, all)).unwrap_or_default();
        kept.extend(shrunk.into_iter().map(|shrinkage| shrinkage.backup.name.clone()));
    }

    kept
}

/// Newest first.
fn good_copies<'a>(all: &'a [Manifest], claim: &str) -> Vec<(&'a Manifest, &'a ClaimCopy)> {
    let mut copies = copies_of(all, claim);
    copies.retain(|(_, copy)| copy.damage.is_none());
    copies
}

/// The host paths of a copy that no longer belong to a PVC. `None` stands for all of an ordinary PVC.
fn deleted_parts(copy: &ClaimCopy, present: Option<&Claim>) -> Vec<Option<String>> {
    match (present.filter(|claim| claim.uid() == copy.uid), saved_in(copy)) {
        (Some(claim), _) => abandoned_paths(copy, claim).into_iter().map(Some).collect(),
        (None, Some(saved)) => saved.absolute().into_iter().map(Some).collect(),
        (None, None) => vec![None],
    }
}

/// The host paths of a copy that its PVC no longer stands for, as after the deletion of a workload.
fn abandoned_paths(copy: &ClaimCopy, claim: &Claim) -> Vec<String> {
    let mut paths = saved_in(copy).map(|paths| paths.absolute()).unwrap_or_default();
    // While the record is unreadable, retention keeps all copies of the PVC.
    let Ok(Some(present)) = claim.host_paths() else { return Vec::new() };
    paths.retain(|path| !present.covers(path));
    paths
}

/// Each host path of a copy with its size, if these are recorded.
fn path_sizes(copy: &ClaimCopy) -> Vec<(String, u64)> {
    let Some(saved) = saved_in(copy) else { return Vec::new() };
    saved.entries.iter().map(|entry| saved.path_of(entry)).zip(copy.host_entry_bytes.iter().copied()).collect()
}

/// The size of a host path in a copy. `None` if the path is excluded, or only a part of an entry.
fn size_of_path(copy: &ClaimCopy, path: &str) -> Option<u64> {
    let below_root = format!("/{}", path.strip_prefix(&copy.host_root)?.trim_start_matches('/'));
    let is_excluded = copy.excluded.iter().any(|pattern| is_within(&below_root, pattern));

    let sizes = path_sizes(copy);
    let is_part = sizes.iter().any(|(outer, _)| outer != path && is_within(path, outer));
    let inner = sizes.iter().filter(|(inner, _)| is_within(inner, path));
    (!is_excluded && !is_part).then(|| inner.map(|(_, bytes)| bytes).sum())
}

/// A volume or a host path that has become empty, or has lost more than half of its size.
pub struct Shrinkage<'a> {
    /// The last backup from before that.
    backup: &'a Manifest,
    /// `None` for the whole volume.
    path: Option<String>,
    before_bytes: u64,
    after_bytes: u64,
}

impl<'a> Shrinkage<'a> {
    /// The latest shrinkage of a PVC.
    pub fn find(claim: &Claim, all: &'a [Manifest]) -> Option<Shrinkage<'a>> {
        Shrinkage::all(claim, all).into_iter().next()
    }

    /// Compares a PVC's newest good copy with the earlier ones. Returns the latest shrinkage of each path.
    fn all(claim: &Claim, all: &'a [Manifest]) -> Vec<Shrinkage<'a>> {
        let copies = good_copies(all, claim.name());
        let Some(&(_, after)) = copies.first() else { return Vec::new() };

        let mut found = BTreeSet::new();
        let shrunk = copies.into_iter().flat_map(|(backup, before)| Shrinkage::between(claim, backup, before, after));
        shrunk.filter(|shrinkage| found.insert(shrinkage.path.clone())).collect()
    }

    fn between(claim: &Claim, backup: &'a Manifest, before: &ClaimCopy, after: &ClaimCopy) -> Vec<Shrinkage<'a>> {
        let abandoned = [before, after].map(|copy| abandoned_paths(copy, claim)).concat();
        let mut changes = Vec::new();

        if !before.host_entry_bytes.is_empty() && !after.host_entry_bytes.is_empty() {
            for (path, before_bytes) in path_sizes(before).into_iter().filter(|(path, _)| !abandoned.contains(path)) {
                let Some(after_bytes) = size_of_path(after, &path) else { continue };
                changes.push(Shrinkage { backup, path: Some(path), before_bytes, after_bytes });
            }
        } else if abandoned.is_empty() {
            changes.push(Shrinkage { backup, path: None, before_bytes: before.bytes, after_bytes: after.bytes });
        }

        changes.retain(Shrinkage::is_significant);
        changes
    }

    fn is_significant(&self) -> bool {
        let is_much_smaller = self.before_bytes >= SIGNIFICANT_BYTES && self.after_bytes < self.before_bytes / 2;
        is_much_smaller || (self.before_bytes > 0 && self.after_bytes == 0)
    }

    /// The sentence for users.
    pub fn message(&self, claim: &Claim) -> String {
        format!(
            "{}PVC {} has shrunk from {} to {}: check that its disk is mounted. Schedules keep backup {} until you \
             delete it",
            self.path.as_ref().map(|path| format!("the path {path} of ")).unwrap_or_default(),
            claim.key(),
            mebibytes(self.before_bytes),
            mebibytes(self.after_bytes),
            self.backup.name
        )
    }
}

/// A message if the new copy of a PVC has shrunk since its previous backup in `earlier`.
pub fn shrinkage_note(claim: &Claim, copy: &ClaimCopy, backup: &str, earlier: &[Manifest]) -> Option<String> {
    let (previous, before) = good_copies(earlier, claim.name()).into_iter().find(|(other, _)| other.name != backup)?;
    Some(Shrinkage::between(claim, previous, before, copy).first()?.message(claim))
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

    /// One backup a day of the host paths `/a`, `/b` and `/c`, with their sizes. `None`: the path is not saved.
    fn backups_of_paths(days: &[[Option<u64>; 3]]) -> Vec<Manifest> {
        let mut all = backups(&vec![("uid", 0); days.len()]);
        for (backup, sizes) in all.iter_mut().zip(days) {
            let saved =
                ["a", "b", "c"].into_iter().zip(sizes).filter_map(|(entry, bytes)| Some((entry.into(), (*bytes)?)));
            let copy = &mut backup.claims[0];

            (copy.host_entries, copy.host_entry_bytes) = saved.unzip();
            (copy.host_root, copy.bytes) = ("/".into(), copy.host_entry_bytes.iter().sum());
        }
        all
    }

    #[test]
    fn each_host_path_keeps_its_own_last_good_backup() {
        let large = Some(100 * MIB);
        let mut all = backups_of_paths(&[
            [large, Some(9), Some(9)],
            [large, Some(9), Some(0)],
            [large, Some(9), Some(0)],
            [large, None, Some(0)],
        ]);
        let mut present = claim("uid");
        present.change_data(|data| data.host_paths = saved_in(&all[0].claims[0])).expect("readable");
        let kept = |all: &[Manifest], claim: &Claim| {
            Vec::from_iter(last_with_lost_data(all, std::slice::from_ref(claim), Time::from_unix_ms(DAY_MS)))
        };

        assert_eq!(kept(&all, &present), ["0", "2"]);
        let message = Shrinkage::find(&present, &all).expect("two have shrunk").message(&present);
        assert!(message.starts_with("the path /b of PVC shop/db has shrunk"), "{message}");

        all[3].claims[0].excluded = vec!["/b".into()];
        assert_eq!(kept(&all, &present), ["0"]);

        // The workloads of two paths were deleted on different days.
        let all = backups_of_paths(&[[large; 3], [large, large, None], [large, None, None]]);
        present.change_data(|data| data.host_paths = saved_in(&all[2].claims[0])).expect("readable");
        assert_eq!(kept(&all, &present), ["0", "1"]);
    }

    #[test]
    fn a_host_path_that_is_no_longer_used_counts_as_deleted_and_not_as_shrunk() {
        let mut all = backups(&[("uid", 10 * MIB), ("uid", MIB)]);
        for (backup, entries) in all.iter_mut().zip([&["a", "b"][..], &["a"]]) {
            backup.claims[0].host_root = "/".into();
            backup.claims[0].host_entries = entries.iter().copied().map(str::to_owned).collect();
        }
        let mut present = claim("uid");
        present.change_data(|data| data.host_paths = saved_in(&all[1].claims[0])).expect("readable");

        for (day, expected) in [(29, 1), (30, 0)] {
            let kept = last_with_lost_data(&all, std::slice::from_ref(&present), Time::from_unix_ms(day * DAY_MS));
            assert_eq!(kept.len(), expected, "{day}");
        }
    }
}
