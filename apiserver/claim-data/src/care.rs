//! The daily job of a destination, and the record of its results.

use std::sync::Arc;

use minipod_apiserver_write::registry::Verdict;
use minipod_proto::{
    Kind,
    data_kinds::{BackupDestination, CARE, CareRecord, Phase, VolumeRestore},
    v1::Object,
};

use crate::{
    Cluster,
    destination::{self, Destination},
    protect,
    setback::Attempt,
    shelf::ClusterShelf,
};

pub async fn run(cluster: &Arc<Cluster>, object: &Object) -> Attempt<()> {
    let destination = BackupDestination::read(object).unwrap_or_default();
    let meta = &destination.metadata;
    let next = protect::care(&ClusterShelf::new(cluster, &meta.name), &destination).await;
    if !next.problem.is_empty() {
        cluster.warn(Kind::BackupDestination, meta, "BackupCareFailed", next.problem.clone());
    }
    change_record(cluster, &meta.name, |record| CareRecord { damage: record.damage, ..next.clone() }).await
}

/// Checks the damage on which a restore has failed. Otherwise the next backup would rely on the same blocks.
pub fn after_change(cluster: &Arc<Cluster>, object: &Object) {
    let stored = cluster.cache().get(Kind::VolumeRestore, &object.key());
    let restore = stored.and_then(|entry| VolumeRestore::read(&entry.object));
    let Some(VolumeRestore { metadata, spec, status }) = restore else { return };
    let Some(parts) = minipod_backup::suspect_parts(&status.message) else { return };
    let is_ours = Destination::find(cluster, &spec.destination).is_ok_and(|found| destination::is_used(&found));
    if metadata.uid == object.meta().uid && status.phase == Phase::Failed && is_ours {
        let shelf = ClusterShelf::new(cluster, &spec.destination);
        let namespace = if spec.from_namespace.is_empty() { metadata.namespace } else { spec.from_namespace };
        // The restore's message advises a full check, which reports its own failure.
        tokio::spawn(async move { drop(protect::verify_parts(&shelf, &namespace, parts).await) });
    }
}

/// Changes a destination's record, and waits until the cache has the change.
pub async fn change_record(
    cluster: &Cluster,
    destination: &str,
    change: impl Fn(CareRecord) -> CareRecord + Sync,
) -> Attempt<()> {
    let write = |stored: &Object| {
        let record = change(BackupDestination::read(stored).unwrap_or_default().care());
        let record = CareRecord { uid: stored.meta().uid.clone(), ..record };
        let mut next = stored.clone();
        if let Some(meta) = next.meta_mut() {
            meta.annotations.insert(CARE.to_owned(), serde_json::json!(record).to_string());
        }
        Ok(Verdict::put(next))
    };
    let written = cluster.registry().modify(Kind::BackupDestination, destination, write).await?;
    Ok(cluster.cache().reach(written.revision).await?)
}
