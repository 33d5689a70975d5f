//! Runs the daily maintenance (verify and prune; *care* in the API) of a BackupDestination, and the check after a
//! restore finds corruption.

use std::sync::Arc;

use minipod_proto::{
    Kind,
    data_kinds::{BackupDestination, CareRecord, RestoreSpec},
    v1::Object,
};

use crate::{
    Cluster,
    cluster_destination::{ClusterDestination, change_record},
    decide::{location, restore::source_namespace},
    destination::DestinationClient,
    error::JobResult,
    protect,
    survey::{Extent, survey_cluster},
};

pub async fn run(cluster: &Arc<Cluster>, object: &Object) -> JobResult<()> {
    let destination = BackupDestination::read(object).unwrap_or_default();
    let meta = &destination.metadata;
    survey_cluster(cluster, Extent::All).await;

    let next = protect::maintain(&ClusterDestination::new(cluster, &meta.name), &destination).await;
    if !next.problem.is_empty() {
        cluster.warn(Kind::BackupDestination, meta, "BackupCareFailed", next.problem.clone());
    }

    let update = |record: CareRecord| CareRecord { damage: record.damage, contents: record.contents, ..next.clone() };
    change_record(cluster, &meta.name, update).await
}

/// Verifies the data that a restore in `namespace` found corrupt. Otherwise the next backup would reuse the same
/// blocks.
pub fn verify_corrupt_parts(cluster: &Arc<Cluster>, spec: &RestoreSpec, namespace: &str, parts: Vec<u8>) {
    if DestinationClient::find(cluster, &spec.destination).is_ok_and(|found| location::is_used(&found)) {
        let destination = ClusterDestination::new(cluster, &spec.destination);
        let namespace = source_namespace(spec, namespace).to_owned();
        // The restore's message advises a full check, which reports its own failure.
        tokio::spawn(async move { drop(protect::verify_parts(&destination, &namespace, parts).await) });
    }
}
