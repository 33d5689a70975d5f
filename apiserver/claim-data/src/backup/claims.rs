//! Has a node agent back up a group of PersistentVolumeClaims (PVCs) into a repository.
//!
//! The module `protect` orchestrates backups and decides which PVCs to save. `run.plan` is the BackupPlan object, which
//! specifies what to back up and when. A `CopyName` or `copy_id` identifies a directory with a PVC's data on a node,
//! and changes when the PVC moves. A `ClaimCopy` describes the PVC's saved data in a backup.

use std::{
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};

use minipod_backup::ClaimCopy;
use minipod_proto::{
    Resource,
    claim_work::{BackupSource, CopyName, InspectedClaim, Report, Work},
    v1::PersistentVolumeClaim as Claim,
};

use super::run::BackupRun;
use crate::{
    cluster::{backup_lock_names, pause_at_failpoint},
    decide::{plan, retention::copies_of},
    error::{JobError, JobResult},
    host_paths,
    node_task::{NodeTask, unexpected_response},
    protect::SaveClaimsRequest,
};

/// Time budget for measuring a PVC's size, which is only needed for progress reporting.
const MEASURE_MS: u64 = 2_000;
const DEFAULT_MAX_PAUSE_SECONDS: u32 = 30;
/// A node that reads nothing for this long is considered hung. Older agents report no progress during the final pass,
/// which rereads changed files while the pods are frozen.
const STALLED: Duration = Duration::from_secs(6 * 3_600);
/// How often to check the agent's progress, and whether the BackupPlan still exists.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

pub async fn save(run: &BackupRun, request: SaveClaimsRequest<'_>) -> JobResult<Vec<ClaimCopy>> {
    let cluster = &*run.cluster;
    let namespace = request.claims.first().map_or("", Resource::namespace);
    let _progress_message = run.destination.step(namespace, "a move, a restore or another backup uses a claim");
    let _guard = cluster.locks.take(backup_lock_names(request.claims)).await;
    let _progress_message = run.destination.step(namespace, "a node reads claims");

    // The PVCs may have moved while earlier groups were saved. If one was deleted, the next attempt skips it.
    let present = request.claims.iter().map(|cached_claim| cluster.claim(namespace, cached_claim.name()));
    let claims =
        present.collect::<JobResult<Vec<Claim>>>().map_err(|error| JobError::retry(error.message().to_owned()))?;
    let node = claims.first().and_then(Claim::node).unwrap_or_default();
    let copies: Vec<CopyName> = claims.iter().map(CopyName::of).collect();
    let sources: Vec<BackupSource> = claims.iter().map(|claim| source(run, &request, claim, node)).collect();
    let work = Work::Backup {
        claims: sources.clone(),
        backup: request.backup.to_owned(),
        password: request.target.password.clone(),
        max_pause_ms: u64::from(run.plan.spec.max_pause_seconds.unwrap_or(DEFAULT_MAX_PAUSE_SECONDS)) * 1_000,
    };

    // If a PVC has its own disk image, the node knows its usage without walking the directory tree.
    let measure_ms = if copies.iter().all(|copy| copy.disk_bytes.is_some()) { 0 } else { MEASURE_MS };
    let nodes = [node];
    let report = cluster.while_reachable(&nodes, async {
        let found =
            NodeTask::inspect(&cluster.tunnels, node, &copies, measure_ms).await.map_err(JobError::into_retryable)?;
        let mut total_bytes = 0;
        for (claim, found) in claims.iter().zip(found.claims) {
            total_bytes += size_to_save(run, claim, found).await?;
        }

        let mut agent = NodeTask::start(&cluster.tunnels, node, &work).await.map_err(JobError::into_retryable)?;
        run.count(Arc::clone(&agent.progress), total_bytes);
        agent.serve(Arc::clone(&request.target.files));
        pause_at_failpoint("saving", &run.plan.metadata.name).await;
        until_report(run, &mut agent).await
    });
    let Some(Report::Saved { time_ms, snapshots }) = report.await? else { return Err(unexpected_response(node)) };

    // If the PVC has moved, the directory that was read lacks the writes made on the new node.
    cluster.registry().catch_up().await?;
    let has_stayed = |cached_claim: &Claim| {
        cluster.claim(namespace, cached_claim.name()).is_ok_and(|now| now.copy_id() == cached_claim.copy_id())
    };
    if snapshots.len() != copies.len() || !claims.iter().all(has_stayed) {
        return Err(JobError::wait("it has moved during its backup".to_owned()));
    }

    // An older agent would have saved the PVC's empty directory.
    if sources.iter().zip(&snapshots).any(|(source, saved)| source.host_paths.is_some() != saved.host_paths.is_some()) {
        return Err(JobError::fail(format!("the agent of node {node} has not saved the host paths: upgrade it")));
    }

    let saved = sources.into_iter().zip(snapshots).map(|(source, saved)| ClaimCopy {
        host_root: source.host_paths.map(|paths| paths.root).unwrap_or_default(),
        host_entries: saved.host_paths.map(|paths| paths.entries).unwrap_or_default(),
        name: source.claim.name,
        uid: source.claim.uid,
        node: node.to_owned(),
        snapshot: saved.snapshot,
        time_ms,
        bytes: saved.bytes,
        files: saved.files,
        disk_bytes: saved.disk_bytes,
        // An older agent does not report this size, and does not support exclusions.
        excluded: if saved.disk_bytes.is_some() { source.exclude } else { Vec::new() },
        ..ClaimCopy::default()
    });
    Ok(saved.collect())
}

/// Fails if the data is not there, or if the plan's author may not read it. `directory` describes the PVC's directory.
async fn size_to_save(run: &BackupRun, claim: &Claim, directory: InspectedClaim) -> JobResult<u64> {
    let node = claim.node().unwrap_or_default();
    match claim.host_paths() {
        Some(paths) => {
            host_paths::check_use(&run.cluster, &run.plan.metadata, claim, node, &paths).await?;
            Ok(host_paths::inspect(&run.cluster, claim, paths, MEASURE_MS).await?.bytes)
        }
        None if directory.exists => Ok(directory.bytes),
        None => Err(JobError::retry(format!("node {node} does not have the claim's directory"))),
    }
}

fn source(run: &BackupRun, request: &SaveClaimsRequest<'_>, stored: &Claim, node: &str) -> BackupSource {
    let claim = CopyName::of(stored);
    let mut earlier = copies_of(request.earlier, &claim.name).into_iter().map(|(_, copy)| copy);
    let parent = earlier.find(|copy| copy.uid == claim.uid && copy.node == node);
    BackupSource {
        parent: parent.map(|copy| copy.snapshot.clone()),
        exclude: run.plan.spec.excluded_paths(&claim.namespace, &claim.name),
        host_paths: stored.host_paths(),
        claim,
    }
}

/// Waits for the agent's next report. In a cluster backup, a slow namespace continues in the background after the
/// attempt that started it has returned. So this loop must itself check whether the BackupPlan has been deleted.
async fn until_report(run: &BackupRun, agent: &mut NodeTask) -> JobResult<Option<Report>> {
    let mut seen_bytes = 0;
    let mut since = Instant::now();
    while plan::exists(run.cluster.cache(), &run.plan) {
        if let Ok(report) = tokio::time::timeout(POLL_INTERVAL, agent.next()).await {
            return report;
        }
        let bytes = agent.progress.load(Ordering::Relaxed);
        if bytes != seen_bytes {
            (seen_bytes, since) = (bytes, Instant::now());
        } else if since.elapsed() > STALLED {
            return Err(JobError::retry(format!("its node has read nothing for {} hours", STALLED.as_secs() / 3_600)));
        }
    }

    Err(JobError::retry("the plan is deleted".to_owned()))
}
