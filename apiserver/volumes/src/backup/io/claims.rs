//! Has the node agents back up PVCs into a repository, as of one instant.
//!
//! The module `logic` orchestrates backups and decides which PVCs to save. `run.plan` is the BackupPlan object, which
//! specifies what to back up and when. A `CopyName` or `copy_id` identifies a directory with a PVC's data on a node,
//! and changes when the PVC moves. A `ClaimCopy` describes the PVC's saved data in a backup.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};

use futures_util::future::{join_all, try_join_all};
use minipod_backup::ClaimCopy;
use minipod_proto::{
    Resource,
    volume_work::{BackupSource, CopyName, InspectedClaim, Order, Report, Work},
};

use super::{
    run::BackupRun,
    trials::{self, TrialBackup},
};
use crate::{
    RecordedClaim,
    backup::logic::SaveClaimsRequest,
    decide::{host_paths::SavedPart, plan, retention::copies_of},
    host_paths,
    job_error::{JobError, JobResult},
    jobs::{
        cluster::{backup_lock_names, pause_at_failpoint},
        node_task::{NodeTask, unexpected_response},
    },
};

/// Time budget for measuring a PVC's size, which is only needed for progress reporting.
const MEASURE_MS: u64 = 2_000;
/// A node that reads nothing for this long is considered hung.
const STALLED: Duration = Duration::from_secs(6 * 3_600);
/// How often to check the agent's progress, and whether the BackupPlan still exists.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// The PVCs of a backup that are on one node.
struct NodePart<'a> {
    node: &'a str,
    claims: Vec<&'a RecordedClaim>,
    sources: Vec<BackupSource>,
}

pub async fn save(run: &BackupRun, request: SaveClaimsRequest<'_>) -> JobResult<Vec<ClaimCopy>> {
    let cluster = &*run.cluster;
    let namespace = request.claims.first().map_or("", |claim| claim.namespace());
    let trial = TrialBackup::of(run)?;
    let _progress_message = run.destination.step(namespace, "an automatic update is on trial");
    trials::until_test_has_ended(cluster, request.claims).await;

    let _progress_message = run.destination.step(namespace, "a move, a restore or another backup uses a PVC");
    let _guard = cluster.locks.take(backup_lock_names(request.claims)).await;
    let _progress_message = run.destination.step(namespace, "a node reads PVCs");

    // The PVCs may have moved while earlier groups were saved. If one was deleted, the next attempt skips it.
    let present = request.claims.iter().map(|cached_claim| cluster.claim(namespace, cached_claim.name()));
    let claims = present
        .collect::<JobResult<Vec<RecordedClaim>>>()
        .map_err(|error| JobError::retry(error.message().to_owned()))?;
    let parts = split_by_node(run, &request, &claims);
    let nodes: Vec<&str> = parts.iter().map(|part| part.node).collect();
    let reports = cluster.while_reachable(&nodes, save_parts(run, &request, &parts, trial.as_ref())).await?;

    // If the PVC has moved, the directory that was read lacks the writes made on the new node.
    cluster.registry().catch_up().await?;
    let has_stayed = |cached_claim: &RecordedClaim| {
        cluster
            .claim(namespace, cached_claim.name())
            .is_ok_and(|now| now.copy_name().id() == cached_claim.copy_name().id())
    };
    if !claims.iter().all(has_stayed) {
        return Err(JobError::wait("it has moved during its backup".to_owned()));
    }

    trials::check_data_stays(cluster, &claims)?;

    let mut copies = Vec::new();
    for (part, report) in parts.into_iter().zip(reports) {
        copies.extend(copies_in(part, report)?);
    }

    // The nodes' clocks differ, and equal times tell that the copies are from one instant.
    let time_ms = copies.iter().map(|copy| copy.time_ms).min().unwrap_or_default();
    Ok(copies.into_iter().map(|copy| ClaimCopy { time_ms, ..copy }).collect())
}

fn split_by_node<'a>(
    run: &BackupRun,
    request: &SaveClaimsRequest<'_>,
    claims: &'a [RecordedClaim],
) -> Vec<NodePart<'a>> {
    let mut parts = BTreeMap::new();
    for claim in claims {
        let node = claim.node().unwrap_or_default();
        let part = parts.entry(node).or_insert_with(|| NodePart { node, claims: Vec::new(), sources: Vec::new() });
        part.claims.push(claim);
        part.sources.push(source(run, request, claim, node));
    }

    parts.into_values().collect()
}

/// Returns the last report of each node.
async fn save_parts(
    run: &BackupRun,
    request: &SaveClaimsRequest<'_>,
    parts: &[NodePart<'_>],
    trial: Option<&TrialBackup<'_>>,
) -> JobResult<Vec<Option<Report>>> {
    let is_synchronized = parts.len() > 1 || trial.is_some();
    let mut agents = try_join_all(parts.iter().map(|part| start(run, request, part, is_synchronized))).await?;
    pause_at_failpoint("saving", &run.plan.metadata.name).await;

    if is_synchronized {
        expect_from_all(run, parts, &mut agents, &Report::Prepared).await?;
        if let Some(trial) = trial {
            trial.until_app_has_stopped().await?;
        }
        join_all(agents.iter().map(|agent| agent.order(Order::Freeze))).await;

        // No pod thaws before all are frozen.
        expect_from_all(run, parts, &mut agents, &Report::Frozen).await?;
        join_all(agents.iter().map(|agent| agent.order(Order::Thaw))).await;
    }

    try_join_all(agents.iter_mut().map(|agent| until_report(run, agent))).await
}

async fn expect_from_all(
    run: &BackupRun,
    parts: &[NodePart<'_>],
    agents: &mut [NodeTask],
    expected: &Report,
) -> JobResult<()> {
    let reports = try_join_all(agents.iter_mut().map(|agent| until_report(run, agent))).await?;
    match parts.iter().zip(reports).find(|(_, report)| report.as_ref() != Some(expected)) {
        Some((part, _)) => Err(unexpected_response(part.node)),
        None => Ok(()),
    }
}

async fn start(
    run: &BackupRun,
    request: &SaveClaimsRequest<'_>,
    part: &NodePart<'_>,
    is_synchronized: bool,
) -> JobResult<NodeTask> {
    let tunnels = &run.cluster.tunnels;
    let copies: Vec<CopyName> = part.sources.iter().map(|source| source.claim.clone()).collect();

    // If a PVC has its own disk image, the node knows its usage without walking the directory tree.
    let measure_ms = if copies.iter().all(|copy| copy.disk_bytes.is_some()) { 0 } else { MEASURE_MS };
    let found = NodeTask::inspect(tunnels, part.node, &copies, measure_ms).await.map_err(JobError::into_retryable)?;
    let mut total_bytes = 0;
    for (claim, found) in part.claims.iter().zip(found.claims) {
        total_bytes += size_to_save(run, claim, found).await?;
    }

    let work = Work::Backup {
        claims: part.sources.clone(),
        backup: request.backup.to_owned(),
        password: request.target.password.clone(),
        max_pause_ms: u64::from(request.max_pause_seconds) * 1_000,
        is_synchronized,
    };
    let mut agent = NodeTask::start(tunnels, part.node, &work).await.map_err(JobError::into_retryable)?;
    run.count(Arc::clone(&agent.progress), total_bytes);
    agent.serve(Arc::clone(&request.target.files));
    Ok(agent)
}

/// The copies in a node's last report.
fn copies_in(NodePart { node, sources, .. }: NodePart<'_>, report: Option<Report>) -> JobResult<Vec<ClaimCopy>> {
    let (time_ms, snapshots) = match report {
        Some(Report::Saved { time_ms, snapshots }) if snapshots.len() == sources.len() => (time_ms, snapshots),
        _ => return Err(unexpected_response(node)),
    };

    let saved = sources.into_iter().zip(snapshots).map(|(source, saved)| ClaimCopy {
        host_root: source.host_paths.map(|paths| paths.root).unwrap_or_default(),
        host_entries: saved.host_paths.map(|paths| paths.entries).unwrap_or_default(),
        host_entry_bytes: saved.entry_bytes,
        name: source.claim.name,
        uid: source.claim.uid,
        node: node.to_owned(),
        snapshot: saved.snapshot,
        time_ms,
        bytes: saved.bytes,
        files: saved.files,
        disk_bytes: saved.disk_bytes,
        excluded: source.exclude,
        ..ClaimCopy::default()
    });
    Ok(saved.collect())
}

/// Fails if the data is not there, or if the plan's author may not read it. `directory` describes the PVC's directory.
async fn size_to_save(run: &BackupRun, claim: &RecordedClaim, directory: InspectedClaim) -> JobResult<u64> {
    let node = claim.node().unwrap_or_default();
    match SavedPart::of(run.cluster.cache(), &run.plan.spec, claim).paths {
        Some(paths) => {
            host_paths::check_use(&run.cluster, &run.plan.metadata, claim, node, &paths).await?;
            Ok(host_paths::inspect(&run.cluster, claim, paths, MEASURE_MS).await?.bytes)
        }
        None if directory.exists => Ok(directory.bytes),
        None => Err(JobError::retry(format!("node {node} does not have the PVC's directory"))),
    }
}

fn source(run: &BackupRun, request: &SaveClaimsRequest<'_>, stored: &RecordedClaim, node: &str) -> BackupSource {
    let claim = stored.copy_name();
    let mut earlier = copies_of(request.earlier, &claim.name).into_iter().map(|(_, copy)| copy);
    let parent = earlier.find(|copy| copy.uid == claim.uid && copy.node == node);
    let SavedPart { paths, exclude } = SavedPart::of(run.cluster.cache(), &run.plan.spec, stored);
    BackupSource { parent: parent.map(|copy| copy.snapshot.clone()), exclude, host_paths: paths, claim }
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
