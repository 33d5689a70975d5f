//! Stops one workload, and waits until its pods are gone.

use std::convert::Infallible;
use std::time::Duration;

use minictl_core::connection::Connection;
use minictl_core::console::print_warning;
use minictl_core::error::CliError;
use minictl_core::{objects, waiting};
use minipod_proto::v1::{Object, Pod, Time};
use minipod_proto::{Kind, Resource, templates};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use super::WAIT_TIMEOUT;
use crate::daily::containers::replicas_of;
use crate::daily::deployed::is_pod_of;
use crate::daily::stopped::{self, StopRecord, StoppedPod};
use crate::exits::{DockerState, state_of};
use crate::stored;

/// The most pods that a [`StopRecord`] lists, because an annotation's size is limited.
const MAX_RECORDED_PODS: usize = 100;
/// How much longer than its grace period a pod on a reachable node takes to go.
const USUAL_DELAY: Duration = Duration::from_secs(10);

/// `grace_seconds` is `--timeout`.
pub async fn stop(connection: &Connection, workload: &Object, grace_seconds: Option<u32>) -> Result<(), CliError> {
    let own_grace = templates::pod_of(workload).unwrap_or_default().spec().grace_seconds().unsigned_abs();
    let grace = Duration::from_secs(grace_seconds.map_or(own_grace, u64::from));
    let limit = WAIT_TIMEOUT.saturating_add(grace);

    // The watch begins first, so that it sees every exit code.
    let (is_watching, watch_begun) = oneshot::channel();
    let scale_down = async {
        // Without a message, the watch has failed, and its error ends both.
        let _ = watch_begun.await;
        remove_replicas(connection, workload).await
    };
    let work = async { tokio::try_join!(scale_down, until_gone(connection, workload, is_watching)) };
    let work = async {
        tokio::select! {
            result = work => result,
            never = warn_if_overdue(workload, grace) => match never {},
        }
    };

    let Ok(result) = timeout(limit, work).await else {
        let name = objects::name(workload);
        let hint = format!("see: minictl why {name} -n {}", workload.meta().namespace);
        return Err(CliError::failed(format!("the pods of {name} have not stopped after {} s", limit.as_secs()), hint));
    };

    let (changed, pods) = result?;
    if let Some(changed) = changed
        && let Some(record) = StopRecord::of(&changed)?
    {
        let record = StopRecord { time: Some(Time::from(minipod_clock::now())), pods, ..record };
        stopped::patch(connection, workload, &record.to_patch()).await?;
    }
    Ok(())
}

async fn warn_if_overdue(workload: &Object, grace: Duration) -> Infallible {
    sleep(grace.saturating_add(USUAL_DELAY)).await;

    let name = objects::name(workload);
    print_warning!("waiting for the pods of {name}, which may still run. See: minictl compose ps");
    std::future::pending().await
}

/// Returns the changed workload, or `None` if it ran nothing.
async fn remove_replicas(connection: &Connection, workload: &Object) -> Result<Option<Object>, CliError> {
    let kind = workload.kind_of().unwrap_or(Kind::Deployment);
    let meta = workload.meta();

    waiting::retry_on_conflict(async || {
        let current = connection.client.get_object(kind, &meta.namespace, &meta.name).await?;
        match stopped::stop_patch(&current) {
            Some(patch) => Ok(Some(stopped::patch(connection, &current, &patch).await?)),
            None => Ok(None),
        }
    })
    .await
}

/// Returns the pods that the workload had at first, with their exit codes.
async fn until_gone(
    connection: &Connection,
    workload: &Object,
    is_watching: oneshot::Sender<()>,
) -> Result<Vec<StoppedPod>, CliError> {
    let mut is_watching = Some(is_watching);
    let mut stopped_pods = Vec::new();

    waiting::until_all(connection, Kind::Pod, &stored::query(&workload.meta().namespace), |watched| {
        let all = watched.by_name.values().filter_map(|object| object.as_pod());
        let own = Vec::from_iter(all.filter(|pod| is_pod_of(workload, pod)));
        if let Some(sender) = is_watching.take() {
            let replicas = replicas_of(workload, own.iter().copied());
            stopped_pods.extend(replicas.into_iter().take(MAX_RECORDED_PODS).map(without_exit_codes));
            let _ = sender.send(());
        }

        for stopped_pod in &mut stopped_pods {
            if let Some(pod) = own.iter().find(|pod| pod.uid() == stopped_pod.uid) {
                note_exit_codes(stopped_pod, pod);
            }
        }
        own.iter().all(|pod| pod.is_terminal()).then_some(())
    })
    .await?;

    Ok(stopped_pods)
}

fn without_exit_codes(pod: &Pod) -> StoppedPod {
    StoppedPod { name: pod.name().to_owned(), uid: pod.uid().to_owned(), ..StoppedPod::default() }
}

fn note_exit_codes(stopped_pod: &mut StoppedPod, pod: &Pod) {
    for container in pod.spec().all_containers() {
        if let DockerState::Exited { code, .. } | DockerState::Restarting { code, .. } = state_of(pod, &container.name)
        {
            stopped_pod.exit_codes.insert(container.name.clone(), code);
        }
    }
}
