//! Chooses the backup from which each PVC is restored. A *group* is the set of PVCs that were saved at the same
//! instant. Recency follows the API server's list order, never timestamps. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use minipod_proto::data_kinds::newest_good_copy;
use minipod_proto::host_paths::is_within;
use minipod_proto::v1::{BackupSummary, backup_summary};

/// A saved copy of a PVC, and the backup that contains it.
#[derive(Clone, Copy)]
pub struct ClaimSource<'a> {
    pub backup: &'a BackupSummary,
    pub copy: &'a backup_summary::Claim,
}

impl<'a> ClaimSource<'a> {
    /// The PVC's copy in one backup, unless it is damaged.
    pub fn within(backup: &'a BackupSummary, claim: &str) -> Option<ClaimSource<'a>> {
        let copy = backup.claims.iter().find(|copy| copy.name == claim && copy.damage.is_empty())?;
        Some(ClaimSource { backup, copy })
    }

    /// The PVC's newest intact copy. Without `allows_mixed`, prefers one whose whole group is intact.
    pub fn newest(all: &'a [BackupSummary], claim: &str, allows_mixed: bool) -> Option<ClaimSource<'a>> {
        let sources = all.iter().filter_map(|backup| ClaimSource::within(backup, claim));
        let whole = sources.filter(|source| !allows_mixed && source.group().all(|copy| copy.damage.is_empty()));
        let alone = newest_good_copy(all, claim).map(|(backup, copy)| ClaimSource { backup, copy });
        whole.max_by_key(|source| source.copy.sequence).or(alone)
    }

    /// The copies taken at the same instant, including this one.
    pub fn group(self) -> impl Iterator<Item = &'a backup_summary::Claim> {
        self.backup.claims.iter().filter(move |copy| copy.group == self.copy.group)
    }

    /// The host paths that an earlier copy has and this one lacks, each with the newest backup that has it.
    pub fn lost_paths(self, all: &'a [BackupSummary]) -> BTreeMap<&'a str, &'a str> {
        let earlier = all.iter().take_while(|backup| backup.name != self.backup.name);
        let mut lost = BTreeMap::new();
        for ClaimSource { backup, copy } in earlier.filter_map(|backup| ClaimSource::within(backup, &self.copy.name)) {
            let is_lost = |path: &&String| !self.copy.host_paths.iter().any(|saved| is_within(path, saved));
            lost.extend(copy.host_paths.iter().filter(is_lost).map(|path| (path.as_str(), backup.name.as_str())));
        }
        lost
    }

    /// A value that is equal for the copies of one group.
    pub fn instant(self) -> (&'a str, u32) {
        (&self.backup.name, self.copy.group)
    }
}

/// The newest backup that has the objects of the whole namespace, followed by all later backups. Without such a
/// backup, the result begins with the oldest one that has any objects.
pub fn since_last_full(all: &[BackupSummary]) -> &[BackupSummary] {
    let whole = all.iter().rposition(|backup| backup.damage.is_empty() && !backup.is_partial);
    let first = whole.or_else(|| all.iter().position(|backup| backup.damage.is_empty()));
    &all[first.unwrap_or(0)..]
}

/// The newest backup with all kinds of objects, if the user who created the backup `taken` lacked permission for some
/// kinds.
pub fn newest_with_all_kinds<'a>(all: &'a [BackupSummary], taken: &BackupSummary) -> Option<&'a BackupSummary> {
    let found = all.iter().rfind(|backup| !backup.is_partial && backup.damage.is_empty() && !backup.lacks_kinds);
    found.filter(|_| taken.lacks_kinds)
}

/// Whether the backup's plan included the PVC's data.
pub fn plan_included_claim(backup: &BackupSummary, claim: &str) -> bool {
    backup.claims.iter().map(|copy| &copy.name).chain(&backup.missing).any(|name| name == claim)
}

/// Finds the PVCs whose data would be from a different time than that of another PVC of their pod, and maps each to
/// that other PVC. `filled` has the PVCs that get data, and `others` the remaining PVCs of the restore.
pub fn mixed<'a>(filled: &[ClaimSource<'a>], others: &BTreeSet<&str>) -> BTreeMap<&'a str, &'a str> {
    let mut torn = BTreeMap::new();
    for source in filled {
        for sibling in source.group().map(|copy| copy.name.as_str()) {
            let apart = filled.iter().find(|other| other.copy.name == sibling && other.instant() != source.instant());
            if apart.is_some() || others.contains(sibling) {
                torn.insert(source.instant(), sibling);
            }
            torn.extend(apart.map(|other| (other.instant(), source.copy.name.as_str())));
        }
    }

    filled.iter().filter_map(|source| Some((source.copy.name.as_str(), *torn.get(&source.instant())?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds backups named 0, 1 and so on, whose times run backwards. `|` separates backups, a space separates groups,
    /// and `+` the PVCs of a group. `!` marks damage, and `*` a copy that a retry added last.
    fn backups(text: &str) -> Vec<BackupSummary> {
        let mut all = Vec::new();
        for (number, groups) in (0..).zip(text.split('|')) {
            let mut backup = BackupSummary { name: number.to_string(), time_ms: -number, ..Default::default() };
            for (group, words) in (0..).zip(groups.split_whitespace()) {
                backup.claims.extend(words.split('+').map(|word| backup_summary::Claim {
                    name: word.trim_end_matches(['!', '*']).to_owned(),
                    damage: word.matches('!').collect(),
                    sequence: u64::from(word.ends_with('*')),
                    time_ms: -number,
                    group,
                    ..Default::default()
                }));
            }
            all.push(backup);
        }

        all
    }

    #[test]
    fn a_folder_that_a_copy_lacks_is_found_in_the_newest_earlier_one() {
        let mut all = backups("paths | paths | paths | paths");
        for (backup, paths) in all.iter_mut().zip(["/a/x /b", "/a /b", "/a", "/a /c"]) {
            backup.claims[0].host_paths = paths.split(' ').map(str::to_owned).collect();
        }

        let lost = |number: usize| ClaimSource::within(&all[number], "paths").expect("a copy").lost_paths(&all);
        assert_eq!([lost(1), lost(2)], [BTreeMap::new(), [("/b", "1")].into()]);
    }

    #[test]
    fn a_claim_comes_from_its_newest_good_group() {
        for (text, allows_mixed, want) in [
            ("db | db", false, Some("1")),
            ("db | web | ", false, Some("0")),
            ("db | db!", false, Some("0")),
            ("db* | db", false, Some("0")),
            ("db web | db web!", false, Some("1")),
            ("db+log | db+log!", false, Some("0")),
            ("db+log | db+log!", true, Some("1")),
            ("db+log! | db+log!", false, Some("1")),
            ("db! | web", false, None),
        ] {
            let all = backups(text);
            let found = ClaimSource::newest(&all, "db", allows_mixed);
            assert_eq!(found.map(|source| source.backup.name.as_str()), want, "{text}");
        }
    }

    #[test]
    fn the_claims_of_a_pod_are_from_one_instant() {
        for (text, filled, others, want) in [
            ("db+log web", "db log", "web", ""),
            ("db+log web", "db web", "log", "db:log"),
            ("db+log", "db", "", ""),
            ("db+log web | db+new", "db log new web", "", "db:log log:db new:log"),
            ("db+log | db log", "db", "log", ""),
        ] {
            let all = backups(text);
            let filled = Vec::from_iter(filled.split(' ').filter_map(|name| ClaimSource::newest(&all, name, false)));
            let found = mixed(&filled, &others.split(' ').collect());
            let found = Vec::from_iter(found.iter().map(|(claim, other)| format!("{claim}:{other}")));
            assert_eq!(found.join(" "), want, "{text}");
        }
    }

    #[test]
    fn the_objects_come_from_the_newest_backup_that_has_all() {
        let mut all = backups("|||");
        all[2].damage = "a pack is missing".into();
        all[3].is_partial = true;
        all[1].lacks_kinds = true;
        assert_eq!([newest_with_all_kinds(&all, &all[1]), newest_with_all_kinds(&all, &all[0])], [Some(&all[0]), None]);
        assert_eq!(
            [since_last_full(&all), since_last_full(&all[2..]), since_last_full(&[])],
            [&all[1..], &all[3..], &[]]
        );
    }
}
