//! Runs the jobs of a BackupPlan or ClusterBackupPlan against the real cluster. The backup logic is in
//! [`super::logic`]; this module supplies its I/O.
//!
//! | file | purpose |
//! |---|---|
//! | `run.rs` | checks the permissions of the plan's author, and reports progress |
//! | `claims.rs` | has a node back up PVCs |
//! | `trials.rs` | keeps that in step with the trial of an automatic update |
//! | `objects.rs` | backs up a namespace's API objects |
//! | `store.rs` | backs up the datastore and the cluster's keys |
//! | `exec.rs` | runs a hook in a pod |
//! | `wake.rs` | wakes a scaled-to-zero workload for its hooks |

mod claims;
mod exec;
mod objects;
mod run;
mod store;
mod trials;
mod wake;

use std::{sync::Arc, time::Duration};

use minipod_proto::{data_kinds::BackupPlan, v1::Object};

use self::run::BackupRun;
use crate::{
    Cluster,
    backup::{
        destination::{
            DestinationClient,
            survey::{Extent, survey_cluster},
        },
        logic,
    },
    decide::plan::{next_time, scheduled},
    job_error::JobResult,
    jobs::cluster::pause_at_failpoint,
};

/// How often to write the progress.
const PROGRESS_EVERY: Duration = Duration::from_millis(500);
/// How often a suspended plan checks whether its PVCs have data again.
const SUSPENDED_POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The event about an overdue backup is repeated this often, because events are kept for an hour.
const OVERDUE_EVERY: Duration = Duration::from_secs(1_800);

/// Reschedules the next backup after the plan or the clock has changed.
pub async fn schedule(cluster: &Cluster, object: &Object) -> JobResult<()> {
    // Other objects from the same manifest may be created just after the plan.
    tokio::time::sleep(PROGRESS_EVERY).await;
    let Some(plan) = read_again(cluster, object).await? else { return Ok(()) };
    let mut status = scheduled(cluster.cache(), &plan, cluster.registry().now());
    if let Some(mistake) = configuration_error(cluster, &plan).filter(|_| !plan.spec.suspend) {
        cluster.warn(plan.kind(), &plan.metadata, "BackupWillFail", mistake.clone());
        status.message = mistake;
    }
    cluster.write_status(plan.kind(), &plan.metadata, &status).await
}

/// Reads the plan's current state from the datastore.
async fn read_again(cluster: &Cluster, seen: &Object) -> JobResult<Option<BackupPlan>> {
    cluster.registry().catch_up().await?;
    let entry = seen.kind_of().and_then(|kind| cluster.cache().get(kind, &seen.key()));
    Ok(entry.and_then(|entry| BackupPlan::read(&entry.object)).filter(|plan| plan.metadata.uid == seen.meta().uid))
}

/// Detects a misconfigured plan, which would otherwise go unnoticed until its first backup.
fn configuration_error(cluster: &Cluster, plan: &BackupPlan) -> Option<String> {
    let mut claims = plan.spec.claims.iter().map(|name| cluster.claim(&plan.metadata.namespace, name));
    let error = DestinationClient::check_use(cluster, &plan.spec.destination, &plan.metadata.namespace)
        .err()
        .or_else(|| claims.find_map(Result::err));
    let never = next_time(plan, cluster.registry().now()).is_none().then(|| "the schedule has no next time".to_owned());
    error.map(|it| format!("at the plan's last change: {}", it.message())).or(never)
}

/// Returns the delay until the next report.
pub fn report_overdue(cluster: &Cluster, object: &Object) -> Duration {
    let plan = BackupPlan::read(object).unwrap_or_default();
    let Some(due) = plan.status.due_at.filter(|_| plan.is_overdue(cluster.registry().now())) else {
        return Duration::ZERO;
    };
    let message = format!("the backup that was due at {due} is not complete: {}", plan.status.message);
    cluster.warn(plan.kind(), &plan.metadata, "BackupOverdue", message);
    OVERDUE_EVERY
}

/// Runs one backup attempt.
pub async fn run(cluster: &Arc<Cluster>, object: &Object) -> JobResult<()> {
    // If the plan has changed meanwhile, the runner's next pass decides whether a backup is still due.
    let seen = BackupPlan::read(object);
    let Some(plan) = read_again(cluster, object).await?.filter(|now| Some(now) == seen.as_ref()) else { return Ok(()) };
    let run = Arc::new(BackupRun::new(cluster, plan.clone()));
    let progress = async {
        loop {
            tokio::time::sleep(PROGRESS_EVERY).await;
            run.show_progress().await;
        }
    };
    let (status, outcome) = tokio::select! {
        ended = logic::run_attempt(run.destination.clone(), run.clone(), plan.clone()) => ended,
        never = progress => never,
    };

    let kind = plan.kind();
    let meta = &plan.metadata;
    let Some(outcome) = outcome else {
        cluster.write_status(kind, meta, &status).await?;
        tokio::time::sleep(SUSPENDED_POLL_INTERVAL).await;
        return Ok(());
    };

    pause_at_failpoint("finished", &meta.name).await;
    for (reason, sentence) in outcome.warnings {
        cluster.warn(kind, meta, reason, sentence);
    }

    if !outcome.failures.is_empty() {
        cluster.warn(kind, meta, "BackupFailed", status.message.clone());
    } else if outcome.manifest.is_some_and(|manifest| !manifest.missing.is_empty()) {
        cluster.warn(kind, meta, "BackupIncomplete", status.message.clone());
    } else {
        cluster.normal(kind, meta, "BackupCompleted", status.message.clone());
    }

    cluster.write_status(kind, meta, &status).await?;

    // No plan is blamed for a gap until it is known what the other repositories have.
    let cluster = Arc::clone(cluster);
    tokio::spawn(async move { survey_cluster(&cluster, Extent::Unrecorded).await });
    Ok(())
}
