//! Reports the state of backup repositories on PVCs and BackupDestinations, and in backup
//! lists.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, stream};
use minipod_backup::{Manifest, VerifyReport};
use minipod_proto::{
    Resource,
    v1::{BackupSummary, Time, backup_summary},
    volume_data::{DataRecord, LastBackup},
};

use super::{
    Destination, JobErrorKind, JobResult, LockedRepository,
    contents::{WantedContents, note_check},
};
use crate::{
    RecordedClaim,
    decide::{
        content::readable_claims_of,
        host_paths::saved_in,
        lost_data::Shrinkage,
        retention::{copies_of, is_damaged, plan_of},
    },
};

/// Maximum number of backups listed in a corruption message.
const NAMED_BACKUPS: usize = 3;
/// How many repositories are read concurrently when listing cluster backups.
const CONCURRENT_LISTS: usize = 4;

/// What is wrong with a PVC's backup. The default means that nothing is.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct BackupProblem {
    /// The message for users.
    pub message: String,
    /// The destination, if the PVC's newest backup there is damaged.
    damaged_in: Option<String>,
    /// See [`DataRecord::shrinkage`]. `None` leaves it as it is.
    shrinkage: Option<String>,
}

impl BackupProblem {
    pub(super) fn failure(message: String) -> BackupProblem {
        BackupProblem { message, ..BackupProblem::default() }
    }

    fn damage(destination: &str, backup: &str, damage: &str) -> BackupProblem {
        let message = format!("its newest backup is damaged in destination {destination}: {backup}: {damage}");
        BackupProblem { message, damaged_in: Some(destination.to_owned()), shrinkage: None }
    }

    fn of(record: &DataRecord) -> BackupProblem {
        BackupProblem {
            message: record.backup_problem.clone(),
            damaged_in: record.damaged_destination().map(str::to_owned),
            shrinkage: Some(record.shrinkage.clone()),
        }
    }

    /// Writes this problem and the PVC's newest good backup to its record.
    pub fn store(&self, backup: Option<LastBackup>, record: &mut DataRecord) {
        record.backup = backup;
        record.backup_problem.clone_from(&self.message);
        record.backup_damaged_in.clone_from(&self.damaged_in);
        if let Some(shrinkage) = &self.shrinkage {
            record.shrinkage.clone_from(shrinkage);
        }
    }
}

pub(crate) fn owner(namespace: &str) -> String {
    if namespace.is_empty() { "the cluster".to_owned() } else { format!("namespace {namespace}") }
}

/// Updates the backup state recorded on a destination and on a namespace's PVCs (`DataRecord`). `results` lists the
/// PVCs that an attempt has just processed, each with its error message or an empty string.
pub(super) async fn refresh(
    destination: &dyn Destination,
    locked: &LockedRepository,
    namespace: &str,
    results: &BTreeMap<String, String>,
) -> JobResult<()> {
    refresh_after(destination, locked, namespace, results, None).await
}

/// Like [`refresh`], after a check that has read some of the stored data.
pub(super) async fn refresh_verified(
    destination: &dyn Destination,
    locked: &LockedRepository,
    namespace: &str,
    check: Option<VerifyReport>,
) -> JobResult<()> {
    refresh_after(destination, locked, namespace, &BTreeMap::new(), check).await
}

async fn refresh_after(
    destination: &dyn Destination,
    locked: &LockedRepository,
    namespace: &str,
    results: &BTreeMap<String, String>,
    check: Option<VerifyReport>,
) -> JobResult<()> {
    let wanted = WantedContents::of(destination.view(), namespace);
    let (all, mut contents) = locked.call(move |repository| wanted.find(repository)).await?;
    if let Some(check) = check {
        note_check(&mut contents, &check, destination.now());
    }

    destination.record_damage(namespace, damage(namespace, &all)).await;
    destination.record_contents(namespace, contents).await;

    let claims = if namespace.is_empty() { Vec::new() } else { readable_claims_of(destination.view(), namespace) };
    for claim in claims {
        let (backup, problem) = protection(&claim, destination.name(), &all, results.get(claim.name()));
        let record = claim.record();
        if backup != record.backup || problem != BackupProblem::of(record) {
            destination.record_backup(&claim, backup, problem).await;
        }
    }

    Ok(())
}

/// Updates the PVCs whose last backup was in a repository that no longer exists.
pub(super) async fn record_missing_repositories(destination: &dyn Destination, namespaces: &[String]) {
    for claim in readable_claims_of(destination.view(), "") {
        let was_here = claim.record().backup.as_ref().is_some_and(|last| last.destination == destination.name());
        // The namespace's first backup may have completed since the list was read.
        if was_here
            && namespaces.iter().all(|name| name != claim.namespace())
            && destination.backups(claim.namespace()).await.is_ok_and(|all| all.is_empty())
        {
            let message = format!("its repository in destination {} is gone", destination.name());
            destination.record_backup(&claim, None, BackupProblem::failure(message)).await;
        }
    }
}

fn damage(namespace: &str, all: &[Manifest]) -> Option<String> {
    let names: Vec<&str> = all.iter().rev().filter(|backup| is_damaged(backup)).map(|backup| &*backup.name).collect();
    let (named, others) = names.split_at(names.len().min(NAMED_BACKUPS));
    let more = if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
    (!named.is_empty()).then(|| format!("backups of {} are damaged: {}{more}", owner(namespace), named.join(", ")))
}

/// A PVC's newest good backup, and its backup error message.
fn protection(
    claim: &RecordedClaim,
    destination: &str,
    all: &[Manifest],
    result: Option<&String>,
) -> (Option<LastBackup>, BackupProblem) {
    let record = claim.record();
    let mut problem = result.cloned().map_or_else(|| BackupProblem::of(record), BackupProblem::failure);
    let is_elsewhere = record.backup.as_ref().is_some_and(|last| last.destination != destination);
    if is_elsewhere && !result.is_some_and(String::is_empty) {
        return (record.backup.clone(), problem);
    }

    let mut copies = copies_of(all, claim.name());
    copies.retain(|(_, copy)| copy.uid == claim.uid());
    if problem.message.is_empty() || problem.damaged_in.as_deref() == Some(destination) {
        let newest = copies.first().and_then(|(backup, copy)| Some((&backup.name, copy.damage.as_ref()?)));
        problem = newest.map(|(name, damage)| BackupProblem::damage(destination, name, damage)).unwrap_or_default();
    }

    problem.shrinkage = Some(Shrinkage::find(claim, all).map(|found| found.message(claim)).unwrap_or_default());

    let last = copies.iter().find(|(_, copy)| copy.damage.is_none()).map(|(backup, copy)| LastBackup {
        name: backup.name.clone(),
        destination: destination.to_owned(),
        time: Time::from_unix(copy.time_ms.div_euclid(1_000), 0),
    });
    (last, problem)
}

/// The backups in a repository, the oldest first. A cluster backup's state includes that of its per-namespace parts.
///
/// # Errors
/// When the repository cannot be read.
pub async fn summaries(destination: &dyn Destination, namespace: &str) -> JobResult<Vec<BackupSummary>> {
    let mut all: Vec<BackupSummary> = destination.backups(namespace).await?.into_iter().map(summary).collect();
    if !namespace.is_empty() {
        return Ok(all);
    }

    let namespaces: BTreeSet<String> =
        all.iter().flat_map(|cluster_backup| cluster_backup.namespaces.clone()).collect();
    let mut lists = Vec::new();
    for namespace in &namespaces {
        lists.push(async move { (namespace, destination.backups(namespace).await) });
    }

    let mut lists = stream::iter(lists).buffered(CONCURRENT_LISTS);
    while let Some((namespace, parts)) = lists.next().await {
        let parts = match parts {
            Err(error) if error.kind == JobErrorKind::Wait => return Err(error),
            // One repository that cannot be read must not hide the backups of all others.
            parts => parts.unwrap_or_default(),
        };
        for cluster_backup in all.iter_mut().filter(|cluster_backup| cluster_backup.namespaces.contains(namespace)) {
            add_part(cluster_backup, namespace, parts.iter().find(|part| part.name == cluster_backup.name));
        }
    }

    Ok(all)
}

fn add_part(cluster_backup: &mut BackupSummary, namespace: &str, part: Option<&Manifest>) {
    if part.is_none_or(is_damaged) {
        cluster_backup.damaged_namespaces.push(namespace.to_owned());
    }
    for copy in part.iter().flat_map(|part| &part.claims) {
        cluster_backup.total_claims += 1;
        cluster_backup.total_bytes = cluster_backup.total_bytes.saturating_add(copy.bytes);
    }
}

/// Summarizes a backup from its own manifest alone.
pub fn summary(backup: Manifest) -> BackupSummary {
    let plan = plan_of(&backup).to_owned();
    let claims = backup.claims.into_iter().map(|copy| backup_summary::Claim {
        host_paths: saved_in(&copy).map(|paths| paths.absolute()).unwrap_or_default(),
        name: copy.name,
        uid: copy.uid,
        node: copy.node,
        snapshot: copy.snapshot,
        time_ms: copy.time_ms,
        bytes: copy.bytes,
        files: copy.files,
        group: copy.group,
        damage: copy.damage.unwrap_or_default(),
        sequence: copy.sequence,
        disk_bytes: copy.disk_bytes.unwrap_or(0),
        excluded: copy.excluded,
    });
    BackupSummary {
        name: backup.name,
        plan,
        author: backup.author,
        time_ms: backup.time_ms,
        is_partial: backup.is_partial,
        claims: claims.collect(),
        objects: backup.objects,
        namespaces: backup.namespaces,
        left_out: backup.left_out,
        missing: backup.missing,
        lacks_kinds: backup.lacks_kinds,
        damage: backup.damage.unwrap_or_default(),
        ..BackupSummary::default()
    }
}
