//! Wakes a sleeping (scaled-to-zero) workload so that backup hooks can run in its pods, and keeps it awake by renewing
//! a keep-awake request (a *hold*). A *placeholder* pod represents a pod that the workload will get when it wakes.

use std::{sync::Arc, time::Duration};

use minipod_api_types::ClusterView;
use minipod_apiserver_write::registry::UpdateDecision;
use minipod_decisions::sleep::kept_awake;
use minipod_proto::{
    Kind, Resource,
    sleep::{CannotWake, DEFAULT_HOLD_S, MAX_WAKE_TIMEOUT_S, Obstacle, State},
    templates,
    v1::{Object, Pod},
};
use tokio::{task::JoinSet, time::Instant};

use super::{exec::permit_exec, run::BackupRun};
use crate::{
    Cluster,
    backup::logic::WakeOutcome,
    job_error::{JobError, JobResult},
};

/// A third of the keep-awake period, so that the workload stays awake across a leader change.
const RENEW_EVERY: Duration = Duration::from_secs(DEFAULT_HOLD_S as u64 / 3);
/// How often to check the pods.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

pub async fn wake(run: &BackupRun, placeholder: &Pod) -> WakeOutcome {
    let mut renewal = JoinSet::new();
    let failure = wake_and_renew(run, placeholder, &mut renewal).await.err();
    WakeOutcome { guard: Arc::new(renewal), failure }
}

async fn wake_and_renew(run: &BackupRun, placeholder: &Pod, renewal: &mut JoinSet<()>) -> JobResult<()> {
    let Some((kind, name)) = templates::workload_of(placeholder) else { return Ok(()) };
    // Only StatefulSet pods have predictable names that an RBAC role can list.
    permit_exec(run, placeholder.namespace(), if kind == Kind::StatefulSet { placeholder.name() } else { "" })?;
    let key = format!("{}/{name}", placeholder.namespace());
    let cluster = Arc::clone(&run.cluster);
    let held_key = key.clone();
    renewal.spawn(async move {
        loop {
            tokio::time::sleep(RENEW_EVERY).await;
            // A failure is retried at the next renewal.
            let _ = hold(&cluster, kind, &held_key).await;
        }
    });
    hold(&run.cluster, kind, &key).await?;
    until_ready(run.cluster.cache(), kind, &key).await
}

async fn hold(cluster: &Cluster, kind: Kind, key: &str) -> JobResult<()> {
    let now = cluster.registry().now();
    let change = |workload: &Object| {
        Ok(kept_awake(workload, "the hook of a backup", DEFAULT_HOLD_S, now)
            .map_or(UpdateDecision::Keep, UpdateDecision::put))
    };
    let written = cluster.registry().modify_without_admission(kind, key, change).await?;
    Ok(cluster.cache().wait_for_revision(written.revision).await?)
}

/// Allows the full wake timeout for each pod, because a StatefulSet starts them one after the other.
async fn until_ready(view: &(dyn ClusterView + Sync), kind: Kind, key: &str) -> JobResult<()> {
    let mut fewest = usize::MAX;
    let mut since = Instant::now();
    while let Some(workload) = view.get(kind, key) {
        let lacking = count_missing_pods(view, &workload);
        if lacking == 0 {
            break;
        } else if lacking < fewest {
            (fewest, since) = (lacking, Instant::now());
        }

        if let Some(blocker) = permanent_wake_error(&workload) {
            return Err(JobError::retry(blocker));
        } else if since.elapsed().as_secs() >= u64::from(MAX_WAKE_TIMEOUT_S) {
            return Err(JobError::retry(format!("a pod was not ready within {MAX_WAKE_TIMEOUT_S} s: ask minictl why")));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }

    Ok(())
}

/// The number of expected pods that are not ready yet.
fn count_missing_pods(view: &dyn ClusterView, workload: &Object) -> usize {
    // Until the controller has seen the wake request, a ready pod may be one that it is about to delete.
    let is_stopped = templates::stopped_state(workload).is_some();
    let listed = if is_stopped { Vec::new() } else { view.list(Kind::Pod, &workload.meta().namespace) };
    let ready: Vec<&Pod> =
        listed.iter().filter_map(|pod| pod.as_pod()).filter(|pod| pod.condition_true("Ready")).collect();
    templates::stand_ins([workload], &ready).len()
}

/// Why the workload failed to wake, unless its pods may just be slow.
fn permanent_wake_error(workload: &Object) -> Option<String> {
    templates::stopped_state(workload).filter(|state| *state == State::WakeFailed)?;
    let CannotWake { cause, message, .. } = CannotWake::of(&workload.to_json()["status"])?;
    (cause != Obstacle::NoReadyPod).then_some(message)
}
