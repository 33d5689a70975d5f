//! The daily job of a destination, and the record of its results.

use std::sync::Arc;

use minipod_apiserver_write::registry::Verdict;
use minipod_proto::{
    Kind,
    data_kinds::{BackupDestination, CARE, CareRecord},
    v1::Object,
};

use crate::{Cluster, protect, setback::Attempt, shelf::ClusterShelf};

pub async fn run(cluster: &Arc<Cluster>, object: &Object) -> Attempt<()> {
    let destination = BackupDestination::read(object).unwrap_or_default();
    let meta = &destination.metadata;
    let next = protect::care(&ClusterShelf::new(cluster, &meta.name), &destination).await;
    if !next.problem.is_empty() {
        cluster.warn(Kind::BackupDestination, meta, "BackupCareFailed", next.problem.clone());
    }
    change_record(cluster, &meta.name, |record| CareRecord { damage: record.damage, ..next.clone() }).await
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
