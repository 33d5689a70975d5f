//! Deletes the backups that a schedule no longer keeps, and the leftovers of failed attempts.

use std::collections::BTreeSet;

use minipod_backup::Manifest;
use minipod_controllers::View;
use minipod_proto::{Kind, Resource, data_kinds::VolumeRestore};

use super::run::Run;
use crate::{
    Cluster,
    cluster::blocking,
    decide::retention::{expired, last_of_claims, plan_of},
    destination::Destination,
    setback::Attempt,
};

const DEFAULT_KEEP: u32 = 7;

/// Runs after a complete backup.
pub(super) async fn apply(run: &Run) -> Attempt<()> {
    let own = &run.plan.metadata.namespace;
    let plan = format!("{}/{}", run.plan.kind(), run.plan.metadata.name);
    let all = list(&run.destination, own).await?;
    let keep = if run.plan.spec.schedule.is_empty() { u32::MAX } else { run.plan.spec.keep.unwrap_or(DEFAULT_KEEP) };
    let expired: BTreeSet<&str> = expired(&all, &plan, keep as usize).iter().map(|it| it.name.as_str()).collect();
    // A namespace may still have a part whose backup of the cluster has gone, or was never completed.
    let is_unwanted = |backup: &Manifest| {
        let is_orphan = plan_of(backup) == plan && all.iter().all(|whole| whole.name != backup.name);
        expired.contains(backup.name.as_str()) || (own.is_empty() && is_orphan)
    };
    let parts = all.iter().filter(|it| plan_of(it) == plan).flat_map(|it| &it.namespaces);
    let namespaces: BTreeSet<&String> = parts.collect();
    for namespace in namespaces.into_iter().chain([own]) {
        let _turn = run.cluster.turn(vec![run.destination.turn_name(namespace)]).await;
        let present = list(&run.destination, namespace).await?;
        let needed = needed(&run.cluster, namespace, &present);
        let unwanted = present.iter().filter(|it| is_unwanted(it) && !needed.contains(&it.name));
        let names: Vec<String> = unwanted.map(|it| it.name.clone()).collect();
        let Some(repository) = run.destination.repository(namespace).await? else { continue };
        let finished = run.name.clone();
        let needs_prune = !names.is_empty() || run.plan.spec.schedule.is_empty();
        blocking(move || {
            repository.forget(&names, &finished)?;
            if needs_prune { repository.prune() } else { Ok(()) }
        })
        .await?;
    }
    Ok(())
}

/// The backups that a running restore names, and the last one of each claim that exists.
fn needed(cluster: &Cluster, namespace: &str, present: &[Manifest]) -> BTreeSet<String> {
    if namespace.is_empty() {
        return BTreeSet::new();
    }
    let list = |kind| View::list(cluster.cache(), kind, namespace);
    let claims: Vec<String> =
        list(Kind::PersistentVolumeClaim).iter().filter_map(|it| Some(it.as_claim()?.name().to_owned())).collect();
    let restores = list(Kind::VolumeRestore).into_iter().filter_map(|it| VolumeRestore::read(&it));
    let named = restores.filter(|it| !it.status.phase.is_finished()).map(|it| it.spec.backup);
    last_of_claims(present, &claims).into_iter().map(str::to_owned).chain(named).collect()
}

/// The complete backups in a repository, the oldest first.
pub async fn list(destination: &Destination, namespace: &str) -> Attempt<Vec<Manifest>> {
    match destination.repository(namespace).await? {
        Some(repository) => blocking(move || repository.backups()).await,
        None => Ok(Vec::new()),
    }
}
