//! Deletes backups from a backup destination, on request or when their plan's retention expires, and frees their space.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use minipod_backup::{Manifest, Repository};
use minipod_proto::{Kind, data_kinds::VolumeRestore};

use super::{Destination, JobResult, LockedRepository, UNLIMITED, attempt::BackupAttempt, report};
use crate::decide::{
    content::claims_of,
    lost_data::last_with_lost_data,
    restore::source_namespace,
    retention::{expired, has_retention},
};

/// A repository that is busy for longer keeps its old backups until the plan's next attempt.
const LOCK_TIMEOUT: Duration = Duration::from_secs(30);

/// Deletes the backups that a schedule no longer keeps. It runs after each attempt, even after a failed one.
pub(super) async fn apply(attempt: &BackupAttempt) -> JobResult<()> {
    let plan = &attempt.plan;
    if !has_retention(plan)? {
        return Ok(());
    }

    let mut pinned = BTreeSet::from([attempt.name().to_owned(), plan.status.restored_from.clone()]);
    if !plan.metadata.namespace.is_empty() {
        return expire(attempt, &plan.metadata.namespace, pinned, UNLIMITED).await;
    }

    // Delete the cluster backup before its per-namespace parts, so that no listed backup is incomplete.
    let namespaces = attempt.destination.namespaces().await?;
    let mut outcome = expire(attempt, "", pinned.clone(), UNLIMITED).await;
    pinned.extend(attempt.destination.backups("").await?.into_iter().map(|cluster_backup| cluster_backup.name));
    for namespace in namespaces {
        let expired = expire(attempt, &namespace, pinned.clone(), LOCK_TIMEOUT).await;
        outcome = outcome.and(expired.map_err(|error| error.context(&format!("namespace {namespace}"))));
    }

    outcome
}

async fn expire(
    attempt: &BackupAttempt,
    namespace: &str,
    mut pinned: BTreeSet<String>,
    timeout: Duration,
) -> JobResult<()> {
    let destination = &*attempt.destination;
    let locked = destination.lock(namespace, timeout).await?;
    let all = locked.call(Repository::backups).await?;
    for restore in
        destination.view().list(Kind::VolumeRestore, "").iter().filter_map(|object| VolumeRestore::read(object))
    {
        let VolumeRestore { metadata, spec, status } = restore;
        let source = source_namespace(&spec, &metadata.namespace);
        pinned.extend((source == namespace && !status.phase.is_finished()).then_some(spec.backup));
    }

    let claims = if namespace.is_empty() { Vec::new() } else { claims_of(destination.view(), namespace) };
    pinned.extend(last_with_lost_data(&all, &claims, destination.now()));
    let names = expired(&attempt.plan, &all, &claims, &pinned);
    if names.is_empty() {
        return Ok(());
    }

    forget(destination, &locked, namespace, names).await?;
    locked.call(Repository::prune).await.map(drop)
}

async fn forget(
    destination: &dyn Destination,
    locked: &LockedRepository,
    namespace: &str,
    names: Vec<String>,
) -> JobResult<()> {
    locked.call(move |repository| repository.forget(&names)).await?;
    report::refresh(destination, locked, namespace, &BTreeMap::new()).await
}

/// Deletes a backup from a repository. A cluster backup is also deleted from all namespace repositories.
///
/// # Errors
/// When a repository cannot be changed. The parts are deleted first, so that a second call still finds them.
pub async fn delete(destination: &dyn Destination, namespace: &str, backup: &Manifest) -> JobResult<()> {
    let mut namespaces = if namespace.is_empty() { destination.namespaces().await? } else { Vec::new() };
    namespaces.retain(|name| backup.namespaces.contains(name) || backup.missing.contains(&format!("{name}/")));
    namespaces.push(namespace.to_owned());
    for namespace in namespaces {
        let locked = destination.lock(&namespace, UNLIMITED).await?;
        forget(destination, &locked, &namespace, vec![backup.name.clone()]).await?;
        // The backup is deleted regardless. Daily maintenance prunes again, and reports any failure.
        let _ = locked.call(Repository::prune).await;
    }

    Ok(())
}
