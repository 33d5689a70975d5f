//! Performs a BackupPlan or a ClusterBackupPlan, and keeps its status.
//!
//! | file | what it does |
//! |---|---|
//! | `run.rs` | the facts of one backup, and the rights of its author |
//! | `namespace.rs` | saves the claims and objects of a namespace |
//! | `store.rs` | saves the cluster's store and keys |
//! | `hooks.rs` | runs the plan's programs in pods |
//! | `expiry.rs` | deletes old backups |

pub mod expiry;
mod hooks;
mod namespace;
mod run;
mod store;

use std::{sync::Arc, time::Duration};

use minipod_backup::Manifest;
use minipod_controllers::cron_job;
use minipod_proto::{
    Kind,
    data_kinds::{BackupPlan, Phase, PlanStatus},
    v1::{Object, Time},
};

use self::run::Run;
pub use self::{namespace::SavedObject, run::CLUSTER_PREFIX};
use crate::{
    Cluster,
    cluster::{at_step, blocking},
    destination::Destination,
    setback::{Attempt, Setback, mebibytes},
};

/// The attempts of a plan without a schedule.
const SINGLE_ATTEMPTS: u32 = 3;
/// Pause between two writes of the progress.
const PROGRESS_EVERY: Duration = Duration::from_millis(500);
/// The event about an overdue backup is repeated this often, because events are kept for an hour.
const OVERDUE_EVERY: Duration = Duration::from_secs(1_800);
/// The status has at most so many warnings. The backup's manifest has all.
const MAX_WARNINGS: usize = 20;

fn next_time(plan: &BackupPlan, after: Time) -> Option<Time> {
    cron_job::next_time(&serde_json::json!(plan.spec), after)
}

/// Sets the time of the next backup after a change of the plan. A backup that is due stays due.
pub async fn schedule(cluster: &Cluster, object: &Object) -> Attempt<()> {
    let plan = BackupPlan::read(object).unwrap_or_default();
    let now = cluster.registry().now();
    let mut status = plan.status.clone();
    status.due_at = status.due_at.filter(|due| due.unix_ms() <= now.unix_ms()).or_else(|| next_time(&plan, now));
    status.observed_generation = plan.metadata.generation;
    // The change may have mended the cause of a failure, so the next attempt need not wait.
    status.finished_at = status.finished_at.filter(|_| status.failures == 0);
    if let Some(due) = status.due_at.filter(|_| status.failures == 0) {
        status.message = format!("the next backup is due at {due}");
    }
    if let Some(flaw) = flaw_of(cluster, &plan).await {
        cluster.warn(plan.kind(), &plan.metadata, "BackupWillFail", flaw.clone());
        status.message = flaw;
    }
    cluster.write_status(plan.kind(), &plan.metadata, &status).await
}

/// A mistake in a plan that would otherwise show only at the time of its first backup.
async fn flaw_of(cluster: &Cluster, plan: &BackupPlan) -> Option<String> {
    // The other objects of the plan's manifest may follow it.
    tokio::time::sleep(PROGRESS_EVERY).await;
    let mut claims = plan.spec.claims.iter().map(|name| cluster.claim(&plan.metadata.namespace, name));
    let setback = Destination::find(cluster, &plan.spec.destination).err().or_else(|| claims.find_map(Result::err));
    let never = next_time(plan, cluster.registry().now()).is_none().then(|| "the schedule has no next time".to_owned());
    setback.map(|it| format!("at the plan's last change: {}", it.message())).or(never)
}

/// Returns the pause until the next report.
pub fn report_overdue(cluster: &Cluster, object: &Object) -> Duration {
    let plan = BackupPlan::read(object).unwrap_or_default();
    let Some(due) = plan.status.due_at.filter(|_| plan.is_overdue(cluster.registry().now())) else {
        return Duration::ZERO;
    };
    let message = format!("the backup that was due at {due} is not complete: {}", plan.status.message);
    cluster.warn(plan.kind(), &plan.metadata, "BackupOverdue", message);
    OVERDUE_EVERY
}

/// Makes one attempt.
pub async fn run(cluster: &Arc<Cluster>, object: &Object) -> Attempt<()> {
    let plan = BackupPlan::read(object).unwrap_or_default();
    let kind = plan.kind();
    let outcome = async {
        let run = Run::open(cluster, plan.clone()).await?;
        // The writer of the progress never ends by itself.
        tokio::select! {
            outcome = Box::pin(back_up(&run)) => outcome,
            () = show_progress(&run) => Err(Setback::Wait(String::new())),
        }
    };
    let outcome = outcome.await;
    at_step("finished", &plan.metadata.name).await;
    let now = cluster.registry().now();
    let mut status =
        PlanStatus { finished_at: Some(now), observed_generation: plan.metadata.generation, ..plan.status.clone() };
    match outcome {
        Ok(done) => {
            let size = mebibytes(done.bytes);
            status.phase = Phase::Succeeded;
            status.message = format!("backup {} is complete; claims: {}, data: {size}", done.name, done.claims);
            status.due_at = next_time(&plan, now);
            status.done_bytes = done.bytes;
            status.total_bytes = done.bytes;
            status.failures = 0;
            status.last_failure.clear();
            status.last_backup = done.name;
            status.last_backup_at = Some(Time::from_unix_ms(done.time_ms));
            status.warnings = done.warnings.into_iter().take(MAX_WARNINGS).collect();
            cluster.normal(kind, &plan.metadata, "BackupCompleted", status.message.clone());
        }
        Err(setback) => {
            status.failures += 1;
            let is_last = status.failures >= SINGLE_ATTEMPTS || matches!(setback, Setback::Fail(_));
            status.phase = if is_last || !plan.spec.schedule.is_empty() { Phase::Failed } else { Phase::Waiting };
            setback.message().clone_into(&mut status.message);
            setback.message().clone_into(&mut status.last_failure);
            cluster.warn(kind, &plan.metadata, "BackupFailed", status.message.clone());
        }
    }
    cluster.write_status(kind, &plan.metadata, &status).await
}

async fn show_progress(run: &Run) {
    let mut written = run.plan.status.clone();
    loop {
        let (done_bytes, total_bytes) = run.progress();
        let message = format!("backup {} is being made", run.name);
        let status = PlanStatus { phase: Phase::Copying, message, done_bytes, total_bytes, ..written.clone() };
        if status != written && run.cluster.write_status(run.plan.kind(), &run.plan.metadata, &status).await.is_ok() {
            written = status;
        }
        tokio::time::sleep(PROGRESS_EVERY).await;
    }
}

/// A complete backup.
#[derive(Default)]
struct Done {
    name: String,
    time_ms: i64,
    claims: usize,
    bytes: u64,
    warnings: Vec<String>,
}

impl Done {
    fn add(&mut self, part: &Manifest) {
        self.name.clone_from(&part.name);
        self.time_ms = part.time_ms;
        self.claims += part.claims.len();
        self.bytes += part.claims.iter().map(|claim| claim.bytes).sum::<u64>();
        self.warnings.extend(part.left_out.iter().cloned());
    }
}

async fn back_up(run: &Run) -> Attempt<Done> {
    let own = &run.plan.metadata.namespace;
    let mut done = Done::default();
    if let Some(earlier) = made_already(run).await? {
        done.add(&earlier);
        return Ok(done);
    }
    if own.is_empty() {
        let mut failures = Vec::new();
        let mut namespaces = Vec::new();
        // One lost node must not keep the other namespaces and the store from their backup.
        for namespace in run.cluster.cache().all(Kind::Namespace) {
            match namespace::save(run, &namespace.key).await {
                Ok(part) => {
                    done.add(&part);
                    namespaces.push(part.namespace);
                }
                Err(setback) => failures.push(setback.about(&format!("namespace {}", namespace.key))),
            }
        }
        let left_out = failures.iter().map(|it| it.message().to_owned()).chain(done.warnings.iter().cloned()).collect();
        store::save(run, Manifest { is_partial: !failures.is_empty(), namespaces, left_out, ..run.manifest("") })
            .await?;
        if let Some(first) = failures.into_iter().next() {
            return Err(first);
        }
    } else {
        hooks::run_all(run).await?;
        done.add(&namespace::save(run, own).await?);
    }
    if let Err(setback) = expiry::apply(run).await {
        let message = format!("old backups are not deleted: {}", setback.message());
        run.cluster.warn(run.plan.kind(), &run.plan.metadata, "BackupCleanupFailed", message.clone());
        done.warnings.insert(0, message);
    }
    Ok(done)
}

/// The backup that is due, if it is complete although the plan's status does not say so. The API server may have died
/// in between. Or the store comes from this very backup, and a second one would lack the claims that are not restored.
async fn made_already(run: &Run) -> Attempt<Option<Manifest>> {
    let plan = &run.plan;
    let repository = run.destination.create_repository(&run.cluster, &plan.metadata.namespace).await?;
    let backups = blocking(move || repository.backups()).await?;
    if backups.iter().any(|it| it.name == run.name) {
        return Err(Setback::Wait(format!("a backup {} exists already", run.name)));
    }
    let since_ms = plan.status.due_at.or(plan.status.finished_at).map_or(0, |since| since.unix_ms());
    let is_whole = |backup: &Manifest| !(backup.is_partial && backup.namespace.is_empty());
    let is_unknown = |backup: &Manifest| backup.time_ms >= since_ms && backup.name != plan.status.last_backup;
    Ok(backups.into_iter().rfind(|it| it.plan == run.plan_id() && is_whole(it) && is_unknown(it)))
}
