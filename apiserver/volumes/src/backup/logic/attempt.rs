//! Runs one backup attempt of a plan, and computes the plan's next status.

use std::sync::Arc;

use futures_util::{StreamExt, future::BoxFuture, stream};
use minipod_backup::{Manifest, Repository};
use minipod_proto::{
    Kind,
    claims::Directory,
    data_kinds::{BackupPlan, Phase, PlanStatus},
};
use minipod_volume_binding::removal::is_scratch;

use super::{BackupEnvironment, Destination, JobResult, UNLIMITED, cluster_backup, expiry, namespace_backup, unknown};
use crate::{
    RecordedClaim,
    decide::{
        content::{awaits_data, claims_of, is_wanted},
        plan::{self, AttemptOutcome},
        retention::{is_complete, plan_id},
    },
};

/// Maximum number of PVCs that are probed concurrently.
const CONCURRENT_PROBES: usize = 8;
const SUSPENDED: &str = "the plan rests until its PVCs have their data again: start their nodes, or restore them";

/// A backup attempt in progress.
pub(super) struct BackupAttempt {
    pub destination: Arc<dyn Destination>,
    pub environment: Arc<dyn BackupEnvironment>,
    /// The plan, with its status as of the start of the attempt.
    pub plan: BackupPlan,
    /// The name of the plan's author.
    pub author: String,
    /// Whether the previous attempt was interrupted before it had a result.
    pub was_interrupted: bool,
}

impl BackupAttempt {
    pub fn name(&self) -> &str {
        &self.plan.status.unfinished
    }

    /// The manifest of this backup in one repository, without its content.
    pub fn manifest(&self, namespace: &str) -> Manifest {
        let plan = &self.plan;
        Manifest {
            format: 1,
            name: self.name().to_owned(),
            plan: plan_id(plan),
            namespace: namespace.to_owned(),
            author: self.author.clone(),
            time_ms: plan.status.unfinished_at.unwrap_or_default().unix_ms(),
            ..Manifest::default()
        }
    }

    /// The manifest that an earlier attempt of this backup has written.
    pub fn earlier<'a>(&self, all: &'a [Manifest]) -> Option<&'a Manifest> {
        all.iter().find(|backup| backup.name == self.name())
    }
}

/// Runs one attempt, and deletes expired backups. Returns the plan's next status, and no outcome if the plan is
/// suspended.
pub fn run_attempt(
    destination: Arc<dyn Destination>,
    environment: Arc<dyn BackupEnvironment>,
    mut plan: BackupPlan,
) -> BoxFuture<'static, (PlanStatus, Option<AttemptOutcome>)> {
    Box::pin(async move {
        let was_interrupted = plan.status.phase == Phase::Copying;
        if must_suspend(&*destination, &*environment, &mut plan).await {
            return (PlanStatus { phase: Phase::Waiting, message: SUSPENDED.to_owned(), ..plan.status }, None);
        }

        let outcome = match begin(&*destination, &*environment, &mut plan).await {
            Ok((author, all)) => {
                let attempt = BackupAttempt {
                    destination: Arc::clone(&destination),
                    environment,
                    plan: plan.clone(),
                    author,
                    was_interrupted,
                };
                save(Arc::new(attempt), &all).await
            }
            Err(error) => error.into(),
        };
        (plan::status_at_end(&plan, &outcome, destination.now()), Some(outcome))
    })
}

/// Names the backup. Returns the name of its author, and the backups in the plan's own repository.
async fn begin(
    destination: &dyn Destination,
    environment: &dyn BackupEnvironment,
    plan: &mut BackupPlan,
) -> JobResult<(String, Vec<Manifest>)> {
    environment.permit(&plan.metadata.namespace)?;
    let author = plan.author()?.map(|author| author.name).unwrap_or_default();
    let all = destination.lock(&plan.metadata.namespace, UNLIMITED).await?.call(Repository::backups).await?;
    plan.status.unknown_claims = unknown::claims(destination, plan, &all).await?;
    plan.status = plan::status_at_start(plan, &all, destination.now());
    if !plan.status.awaits_claims {
        plan.status.restored_from.clear();
    }
    environment.begin(plan.status.clone()).await.map(|()| (author, all))
}

async fn save(attempt: Arc<BackupAttempt>, all: &[Manifest]) -> AttemptOutcome {
    let earlier = attempt.earlier(all).cloned();
    let mut outcome = match attempt.plan.metadata.namespace.as_str() {
        "" if earlier.as_ref().is_some_and(is_complete) => {
            AttemptOutcome { manifest: earlier, ..AttemptOutcome::default() }
        }
        "" => cluster_backup::save(&attempt, earlier).await,
        namespace => namespace_backup::save(&attempt, namespace, UNLIMITED).await,
    };
    if let Err(error) = expiry::apply(&attempt).await {
        outcome.warnings.push(("BackupCleanupFailed", format!("old backups are not deleted: {}", error.message())));
    }

    outcome
}

/// In a restored datastore, the cluster's plan is still in the state that it had while backing up that datastore.
fn suggests_restore(plan: &BackupPlan) -> bool {
    plan.metadata.namespace.is_empty() && (plan.status.awaits_claims || plan.status.phase == Phase::Copying)
}

/// Whether the cluster appears to have been restored, and the backup would have no data. Records that in the plan's
/// status.
async fn must_suspend(
    destination: &dyn Destination,
    environment: &dyn BackupEnvironment,
    plan: &mut BackupPlan,
) -> bool {
    let is_single = plan.spec.schedule.is_empty();
    let of_cluster = destination.view().list(Kind::ClusterBackupPlan, "");
    let is_restored = of_cluster.iter().filter_map(|object| BackupPlan::read(object)).any(|any| suggests_restore(&any));

    // A newly requested one-off backup always runs.
    if !is_restored || (is_single && plan.status.unfinished.is_empty()) {
        return false;
    }

    let mut probes = Vec::new();
    for claim in claims_of(destination.view(), &plan.metadata.namespace) {
        let had_data = awaits_data(&claim) || matches!(claim.directory(), Directory::At(_) | Directory::Made);
        if had_data && !is_scratch(&claim) && is_wanted(&plan.spec, &claim) {
            probes.push(async move {
                match RecordedClaim::read(&claim) {
                    Ok(claim) => !awaits_data(&claim) && environment.has_data(&claim).await,
                    Err(_) => false,
                }
            });
        }
    }

    let found: Vec<bool> = stream::iter(probes).buffer_unordered(CONCURRENT_PROBES).collect().await;
    let lacks_some = found.contains(&false);
    let lacks_all = lacks_some && !found.contains(&true);
    if lacks_all && suggests_restore(plan) && !plan.status.awaits_claims {
        plan.status.awaits_claims = true;
        plan.status.restored_from = plan.status.unfinished.clone();
    }

    plan.status.awaits_claims &= lacks_some;
    lacks_all || (is_single && plan.status.awaits_claims)
}
