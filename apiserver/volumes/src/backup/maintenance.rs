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
    backup::{
        destination::{
            DestinationClient,
            in_cluster::{ClusterDestination, change_record},
            survey::{Extent, survey_cluster},
        },
        logic,
    },
    decide::{location, restore::source_namespace},
    job_error::JobResult,
};

pub async fn run(cluster: &Arc<Cluster>, object: &Object) -> JobResult<()> {
    let destination = BackupDestination::read(object).unwrap_or_default();
    let meta = &destination.metadata;
    let record = destination.care()?;
    survey_cluster(cluster, Extent::All).await;

    let next = logic::maintain(&ClusterDestination::new(cluster, &meta.name), &destination.spec, record).await;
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
        tokio::spawn(async move { drop(logic::verify_parts(&destination, &namespace, parts).await) });
    }
}
