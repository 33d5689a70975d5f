//! The checks and node operations that backups and restores share for PVCs that stand for
//! host paths.

use minipod_apiserver_write::chain::HostPathUse;
use minipod_proto::{
    Resource,
    host_paths::HostPaths,
    v1::ObjectMeta,
    volume_work::{HostPathWork, InspectedClaim, Report, Work},
};

use crate::{
    Cluster, RecordedClaim,
    job_error::JobResult,
    jobs::node_task::{NodeTask, unexpected_response},
};

/// Checks that the author of a plan or restore may use these paths.
pub(crate) async fn check_use(
    cluster: &Cluster,
    request: &ObjectMeta,
    claim: &RecordedClaim,
    node: &str,
    paths: &HostPaths,
) -> JobResult<()> {
    let author = cluster.author(request)?;
    let paths = paths.absolute();
    let wanted = HostPathUse { user: &author, namespace: claim.namespace(), node: Some(node), paths: &paths };
    cluster.chain.check_host_paths(wanted).await?;

    Ok(())
}

/// Runs a short operation, unless the node is lost first.
pub(crate) async fn ask(cluster: &Cluster, node: &str, work: HostPathWork) -> JobResult<Option<Report>> {
    cluster.while_reachable(&[node], NodeTask::ask(&cluster.tunnels, node, &Work::HostPaths(work))).await
}

/// See [`HostPathWork::Inspect`].
pub(crate) async fn inspect(
    cluster: &Cluster,
    claim: &RecordedClaim,
    paths: HostPaths,
    measure_ms: u64,
) -> JobResult<InspectedClaim> {
    let node = claim.node().unwrap_or_default();

    match ask(cluster, node, HostPathWork::Inspect { claim: claim.copy_name(), paths, measure_ms }).await? {
        Some(Report::Inspected(mut found)) => found.claims.pop().ok_or_else(|| unexpected_response(node)),
        _ => Err(unexpected_response(node)),
    }
}
