//! Performs a VolumeMove or VolumeRestore, together called a *change*. Both give a group of PVCs new directories, and
//! differ only in where the data comes from:
//!
//! ```text
//!  copy while the pods run ▸ lock the PVCs ▸ stop the pods ▸ copy the rest, sync ▸ commit ▸ the pods start
//! ```
//!
//! The lock (`Hold`) is stored on each PVC and keeps pods from using it. Until the commit, the old directory remains
//! the live one. After any failure the lock is released, the pods restart on the old directory, and the next attempt
//! starts from the first step.
//!
//! | file | purpose |
//! |---|---|
//! | `begin.rs`, `restore.rs` | validate the request, and open the source |
//! | `part.rs` | the same for a restore of one file or directory, after which the PVC keeps its directory |
//! | `node_selection.rs`, `images.rs` | select the node, and pull the images there |
//! | `source.rs` | fills the new directories from a node, a standby copy, a backup or a replaced copy |
//! | `host_paths.rs` | checks and completes the restore of host paths |
//! | `app_paths.rs` | copies the host paths of a whole app that moves |
//! | `verify.rs` | verifies a standby copy (a replica on a second node) before it replaces good data |
//! | `repair.rs` | does the same outside a change, for a copy that is known to be damaged |
//! | `switch.rs` | the cutover, from the lock to the commit |
//! | `together.rs` | keeps the restores of one app in step |
//! | `placement.rs` | warns if the data ends up on the same node as its backups |
//! | `status.rs` | reports progress |

mod app_paths;
mod begin;
mod held_updates;
mod host_paths;
mod images;
mod node_selection;
mod part;
mod placement;
mod repair;
mod restore;
mod source;
mod status;
mod switch;
mod together;
mod verify;

use std::{
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};

use minipod_proto::{
    Kind, Resource,
    data_kinds::{Phase, VolumeMove, VolumeRestore},
    error_reason::ErrorReason,
    v1::{Object, Pod},
};

use self::{
    begin::{BeginOutcome, ChangeRequest},
    status::ChangeStatus,
};
use crate::{
    Cluster, RecordedClaim,
    backup::maintenance,
    decide::group::ClaimGroup,
    housekeeping,
    job_error::{JobError, JobErrorKind, JobResult},
    jobs::cluster::{POLL, change_lock_names, pause_at_failpoint, request_lock_name, uids},
};

pub use self::repair::repair_standby;

/// Maximum number of attempts that fail with an error, or that fail after stopping the pods.
const MAX_ATTEMPTS: u32 = 3;
/// Minimum and maximum delay between attempts, and between PodDisruptionBudget checks.
const RETRY_DELAY: Duration = Duration::from_secs(1);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(15);
/// How long the operation waits for its pods to start. A pod that takes longer has an unrelated problem.
const START_TIMEOUT: Duration = Duration::from_secs(120);

pub async fn run(cluster: &Arc<Cluster>, object: &Object) -> JobResult<()> {
    let (request, status) = match object.kind_of() {
        Some(Kind::VolumeMove) => {
            let VolumeMove { metadata, spec, status } = VolumeMove::read(object).unwrap_or_default();
            (ChangeRequest::Move(spec), ChangeStatus::new(Kind::VolumeMove, metadata, status))
        }
        _ => {
            let VolumeRestore { metadata, spec, status } = VolumeRestore::read(object).unwrap_or_default();
            (ChangeRequest::Restore(spec), ChangeStatus::new(Kind::VolumeRestore, metadata, status))
        }
    };
    let stored = status.get();

    // The status writer never completes on its own.
    let outcome = tokio::select! {
        outcome = Box::pin(attempts(cluster, &request, &status)) => outcome,
        () = status.write_on_change(cluster, stored) => return Ok(()),
    };

    if let (ChangeRequest::Restore(spec), Some(parts)) = (&request, status.suspect_parts.get()) {
        maintenance::verify_corrupt_parts(cluster, spec, &status.meta.namespace, parts.clone());
    }

    match outcome {
        Ok(Some(message)) => {
            // Rerunning the job could repeat a restore, so it must finish even if the warning cannot be recorded.
            if let Err(error) = placement::warn_of_shared_node(cluster, &status).await {
                tracing::warn!(name = status.meta.name, reason = error.message(), "a warning is not recorded");
            }
            status.finish(cluster, Phase::Succeeded, message).await
        }
        Ok(None) => housekeeping::delete(cluster, status.kind, &status.meta).await,
        Err(error) => {
            let code = error.reason.as_ref().map_or("", ErrorReason::name);
            status.change(|progress| code.clone_into(&mut progress.reason));

            let message = error.message().to_owned();
            let reason = if status.kind == Kind::VolumeMove { "MoveFailed" } else { "RestoreFailed" };
            if let Some(claim) = cluster.stored_claim(&status.meta.namespace, request.first_claim()) {
                cluster.warn(Kind::PersistentVolumeClaim, claim.meta(), reason, message.clone());
            }
            status.finish(cluster, Phase::Failed, message).await
        }
    }
}

/// Returns the final status message. `None` means that the request was automatic and is no longer needed.
async fn attempts(cluster: &Cluster, request: &ChangeRequest, status: &ChangeStatus) -> JobResult<Option<String>> {
    let mut first_in_line = None;
    // A request that has already committed skips the queue: after a leader change, it must detect its own commit before
    // the next request commits.
    if !is_committed(cluster, request, status) {
        // Record the PVCs and their node before waiting. Any error is reported by the first attempt.
        let _ = request.group(cluster, status);
        let category = request.category();
        let name = request_lock_name(&category, &status.meta.namespace, request.first_claim());
        first_in_line = Some(status.acquire_lock(cluster, vec![name], &format!("an earlier {category}")).await);
    }

    let begun = Instant::now();
    let mut failures = 0;
    loop {
        let error = match Box::pin(attempt(cluster, request, status)).await {
            Ok(AttemptOutcome::Committed(stopped)) => {
                drop(first_in_line);
                return Box::pin(after_commit(cluster, request, status, stopped)).await.map(Some);
            }
            Ok(AttemptOutcome::Done(message)) => return Ok(Some(message)),
            Ok(AttemptOutcome::Unnecessary) => return Ok(None),
            Err(error) => error,
        };
        tracing::info!(name = status.meta.name, reason = error.message(), "an attempt to change PVCs has failed");
        let has_paused = status.get().phase == Phase::Switching;
        status.has_paused_in_vain.fetch_or(has_paused, Ordering::Relaxed);
        failures += u32::from(error.kind == JobErrorKind::Retry || has_paused);

        // The transaction may have succeeded although its response was lost. The next attempt finds that out.
        let is_certain = cluster.registry().catch_up().await.is_ok() && !is_committed(cluster, request, status);
        if is_certain && (failures >= MAX_ATTEMPTS || error.kind == JobErrorKind::Fail) {
            return Err(error);
        }

        status.set(Phase::Waiting, error.message().to_owned());
        tokio::time::sleep(if request.is_promotion() { RETRY_DELAY } else { retry_delay(begun) }).await;
    }
}

/// The delay grows with the time already waited, so that a request which waits for days costs little.
fn retry_delay(begun: Instant) -> Duration {
    (begun.elapsed() / 20).clamp(RETRY_DELAY, MAX_RETRY_DELAY)
}

fn is_committed(cluster: &Cluster, request: &ChangeRequest, status: &ChangeStatus) -> bool {
    cluster
        .claim(&status.meta.namespace, request.first_claim())
        .is_ok_and(|it| it.record().changed_by == status.meta.uid)
}

/// A move would keep the data from returning if the update fails. It waits without its locks, which that return needs.
fn check_no_trial(cluster: &Cluster, group: &ClaimGroup) -> JobResult<()> {
    match cluster.trial_phase(&group.claims) {
        Some(_) => Err(JobError::wait("it waits for the end of an automatic update".to_owned())),
        None => Ok(()),
    }
}

enum AttemptOutcome {
    /// `None` if an earlier attempt has committed.
    Committed(Option<switch::SwitchOutcome>),
    /// As in [`BeginOutcome`].
    Done(String),
    Unnecessary,
}

async fn attempt(cluster: &Cluster, request: &ChangeRequest, status: &ChangeStatus) -> JobResult<AttemptOutcome> {
    cluster.registry().catch_up().await?;
    let mut stopped = None;
    if !is_committed(cluster, request, status) {
        let wanted = request.group(cluster, status)?;
        if matches!(request, ChangeRequest::Move(_)) && !request.is_promotion() {
            check_no_trial(cluster, &wanted)?;
        }

        let _guard = if request.is_promotion() {
            status.acquire_lock(cluster, uids(&wanted.claims), "the last step of another job").await
        } else {
            status.acquire_lock(cluster, change_lock_names(&wanted.claims), "another move or restore").await
        };

        let group = request.group(cluster, status)?;
        if uids(&group.claims) != uids(&wanted.claims) {
            return Err(JobError::wait("the pods of the PVC have changed".to_owned()));
        }

        // The status of an earlier leader may lag behind its lock.
        let was_locked = group.claims.iter().any(|claim| claim.record().hold.is_some());
        status.has_paused_in_vain.fetch_or(was_locked, Ordering::Relaxed);
        switch::release(cluster, &group, request.is_promotion()).await?;
        let mut change = match Box::pin(begin::begin(cluster, request, status, group.clone())).await? {
            BeginOutcome::Change(change) => change,
            BeginOutcome::Done(message) => return Ok(AttemptOutcome::Done(message)),
            BeginOutcome::Unnecessary => return Ok(AttemptOutcome::Unnecessary),
        };
        let switched = Box::pin(switch::switch(cluster, &mut change, status)).await;
        if let Some(parts) = change.source.suspect_parts() {
            status.suspect_parts.get_or_init(|| parts);
        }
        if switched.is_err() {
            // If this fails too, the next attempt or the cleanup job unlocks the PVCs.
            let _ = switch::release(cluster, &group, request.is_promotion()).await;
        }

        stopped = Some(switched?);
        pause_at_failpoint("committed", request.first_claim()).await;
        housekeeping::remove_surplus_replaced_copies(cluster, &group.claims).await;
    }

    Ok(AttemptOutcome::Committed(stopped))
}

/// Returns the final status message. An error here is final, because another attempt would repeat the change.
async fn after_commit(
    cluster: &Cluster,
    request: &ChangeRequest,
    status: &ChangeStatus,
    stopped: Option<switch::SwitchOutcome>,
) -> JobResult<String> {
    let mut sentences = host_paths::finish(cluster, status, request.is_app_move()).await?;

    let first = cluster.claim(&status.meta.namespace, request.first_claim())?;
    sentences.insert(0, until_started(cluster, request, &first, stopped, status).await);
    Ok(sentences.join("; "))
}

/// Waits until the pods run on the new node. Returns the final status message.
async fn until_started(
    cluster: &Cluster,
    request: &ChangeRequest,
    first: &RecordedClaim,
    stopped: Option<switch::SwitchOutcome>,
    status: &ChangeStatus,
) -> String {
    let node = first.node().unwrap_or_default();
    let done = stopped.as_ref().map_or_else(|| format!("the data is on node {node}"), |it| it.message.clone());
    status.set(Phase::Starting, done.clone());
    status.change(|progress| {
        node.clone_into(&mut progress.to_node);
        progress.done_bytes = progress.total_bytes;
    });
    if stopped.as_ref().is_some_and(|stopped| stopped.lacks_images) {
        return done;
    }

    let begun = Instant::now();
    while begun.elapsed() < START_TIMEOUT {
        let group = if request.is_app_move() {
            ClaimGroup::of_app(cluster.cache(), first)
        } else {
            ClaimGroup::around(cluster.cache(), first, |_| true)
        };
        let pods: Vec<Pod> = group.real_pods().cloned().collect();
        if let Some(pod) = pods.iter().find(|pod| lacks_image(pod)) {
            return format!("{done}, but pod {} cannot get an image: ask minictl why", pod.name());
        }

        let is_running = |pod: &Pod| pod.phase() == minipod_proto::Phase::Running;
        // A controller needs a moment to replace a pod. A user may also have scaled the workload down meanwhile.
        let is_complete =
            pods.len() >= stopped.as_ref().map_or(0, |it| it.pods) || begun.elapsed() > START_TIMEOUT / 10;
        if is_complete
            && pods.iter().all(|pod| is_running(pod) || pod.node_name().is_none() && pods.iter().any(is_running))
        {
            if status.has_paused_in_vain.load(Ordering::Relaxed) {
                return format!("{done}; an interrupted attempt had stopped the pods before");
            }
            if let Some(stopped) = stopped.filter(|it| it.pods > 0) {
                let pause_ms = u64::try_from(stopped.since.elapsed().as_millis()).unwrap_or(0);
                status.change(|progress| progress.pause_milliseconds = pause_ms);
            }
            return done;
        }
        tokio::time::sleep(POLL.max(begun.elapsed() / 20)).await;
    }

    format!("{done}, but a pod of PVC {} does not run yet: ask minictl why", first.name())
}

fn lacks_image(pod: &Pod) -> bool {
    pod.phase() == minipod_proto::Phase::Pending
        && minipod_diagnosis::diagnose(pod, &minipod_diagnosis::Context::default()).missing_image().is_some()
}
