//! Deletes backups, and frees their space.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use minipod_backup::{Manifest, Repository};
use minipod_proto::{Kind, data_kinds::VolumeRestore};

use super::{Attempt, LockedRepository, Shelf, UNLIMITED, attempt::Making, report};
use crate::decide::{content::claims_of, restore::source_namespace, retention::expired};

/// A repository that is busy for longer keeps its old backups until the plan's next attempt.
const PATIENCE: Duration = Duration::from_secs(30);

/// Deletes the backups that a schedule no longer keeps. It runs after each attempt, also after a failed one.
pub(super) async fn apply(making: &Making) -> Attempt<()> {
    let plan = &making.plan;
    if plan.spec.schedule.is_empty() {
        return Ok(());
    }

    let mut pinned = BTreeSet::from([making.name().to_owned(), plan.status.restored_from.clone()]);
    if !plan.metadata.namespace.is_empty() {
        return expire(making, &plan.metadata.namespace, pinned, UNLIMITED).await;
    }

    // The whole goes before its parts, so that no listed backup lacks a part.
    let namespaces = making.shelf.namespaces().await?;
    let mut outcome = expire(making, "", pinned.clone(), UNLIMITED).await;
    pinned.extend(making.shelf.backups("").await?.into_iter().map(|whole| whole.name));
    for namespace in namespaces {
        let expired = expire(making, &namespace, pinned.clone(), PATIENCE).await;
        outcome = outcome.and(expired.map_err(|setback| setback.about(&format!("namespace {namespace}"))));
    }

    outcome
}

async fn expire(making: &Making, namespace: &str, mut pinned: BTreeSet<String>, patience: Duration) -> Attempt<()> {
    let shelf = &*making.shelf;
    let locked = shelf.lock(namespace, patience).await?;
    let all = locked.call(Repository::backups).await?;
    for restore in shelf.view().list(Kind::VolumeRestore, "").iter().filter_map(|object| VolumeRestore::read(object)) {
        let VolumeRestore { metadata, spec, status } = restore;
        let source = source_namespace(&spec, &metadata.namespace);
        pinned.extend((source == namespace && !status.phase.is_finished()).then_some(spec.backup));
    }

    let claims = if namespace.is_empty() { Vec::new() } else { claims_of(shelf.view(), namespace) };
    let names = expired(&making.plan, &all, &claims, &pinned);
    if names.is_empty() {
        return Ok(());
    }

    forget(shelf, &locked, namespace, names).await?;
    locked.call(Repository::prune).await.map(drop)
}

async fn forget(shelf: &dyn Shelf, locked: &LockedRepository, namespace: &str, names: Vec<String>) -> Attempt<()> {
    locked.call(move |repository| repository.forget(&names)).await?;
    report::refresh(shelf, locked, namespace, &BTreeMap::new()).await
}

/// Deletes a backup of a repository. A backup of the cluster goes in all namespaces too.
///
/// # Errors
/// When a repository cannot be changed. The parts go first, so that a second call still finds them.
pub async fn delete(shelf: &dyn Shelf, namespace: &str, backup: &Manifest) -> Attempt<()> {
    let mut namespaces = if namespace.is_empty() { shelf.namespaces().await? } else { Vec::new() };
    namespaces.retain(|name| backup.namespaces.contains(name) || backup.missing.contains(&format!("{name}/")));
    namespaces.push(namespace.to_owned());
    for namespace in namespaces {
        let locked = shelf.lock(&namespace, UNLIMITED).await?;
        forget(shelf, &locked, &namespace, vec![backup.name.clone()]).await?;
        // The backup is deleted all the same. The daily care prunes again, and reports a failure.
        let _ = locked.call(Repository::prune).await;
    }

    Ok(())
}
