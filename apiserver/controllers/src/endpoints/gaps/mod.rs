//! Decides whether a Service is in a [planned gap](minipod_proto::planned_gaps).
//!
//! A gap begins only in a pass that removes an endpoint from service: the last ready one, or a deleted pod that has
//! served in its place. So a pod that never gets ready cannot renew a gap.

#[cfg(test)]
mod tests;

use std::{collections::BTreeSet, net::Ipv4Addr};

use minipod_api_types::{DaemonSet, Endpoint, EndpointSlice, Protocol};
use minipod_apiserver_network_rules::short_names::has_short_names;
use minipod_decisions::{
    closed_apps::{self, ClosedApp},
    service_selection::selects,
};
use minipod_proto::{
    Kind,
    annotation_record::AnnotationRecord,
    container_exits::has_container_completed,
    container_reasons::{TerminationReason, WaitingReason},
    network_names::PROJECT_LABEL,
    planned_gaps::{LEVEL, PlannedGap, STILL_SERVING},
    selector::LabelSelector,
    v1::{ContainerStatus, Pod},
};

use super::{StoredService, slices};
use crate::{ClusterView, ControllerPlan, PlanContext, SharedObject, owner::StoredDocument, pods};

/// A gap ends after this time: the old pod's default grace period, and the longest wait of a connection.
const MAX_LENGTH_MS: i64 = 60_000;
/// How often a gap is evaluated, because workloads and pods without an address do not trigger their Services.
const POLL_INTERVAL_S: i64 = 1;
/// Limits the size of the record and of the nodes' rules. Further clients wait like any other.
const MAX_EXEMPT_CLIENTS: usize = 100;
/// The kinds that replace a stopped pod.
const WORKLOAD_KINDS: [Kind; 5] =
    [Kind::Deployment, Kind::StatefulSet, Kind::DaemonSet, Kind::ReplicaSet, Kind::ReplicationController];

/// The record for the slices of a Service that has no ready endpoint. `selected` are the pods of its selector.
pub(super) fn next(
    service: &StoredService,
    selected: &[SharedObject],
    context: &PlanContext,
    plan: &mut ControllerPlan,
) -> Option<PlannedGap> {
    let view = context.view;
    if view.cluster_level() < LEVEL || !can_hold_connections(service) {
        return None;
    }

    if pods::pods(selected).any(|(_, pod)| is_still_serving(pod)) {
        return None;
    }

    let now_ms = context.now.unix_ms();
    let since_ms = start_ms(&slices::stored(service, context), now_ms, view)?;

    // A start in the future comes from a clock that was ahead.
    let is_in_time = (0..MAX_LENGTH_MS).contains(&now_ms.saturating_sub(since_ms));
    if !is_in_time || !expects_ready_pod(service, selected, view) {
        return None;
    }

    plan.wake_at(context.now.plus_seconds(POLL_INTERVAL_S));
    Some(PlannedGap { since_ms, exempt_clients: exempt_clients(service, selected, view) })
}

/// The record for a Service of an app that an automatic update keeps closed. It lasts although pods are ready, and only
/// the app's own pods reach them. The old pods may serve until they stop, because their data is copied after that.
pub(super) fn of_trial(
    service: &StoredService,
    selected: &[SharedObject],
    context: &PlanContext,
    plan: &mut ControllerPlan,
) -> Option<PlannedGap> {
    let view = context.view;
    let app = ClosedApp::in_namespace(&service.meta().namespace, view)?;

    let workloads = WORKLOAD_KINDS.into_iter().flat_map(|kind| view.list(kind, &service.meta().namespace));
    let mut members =
        workloads.filter(|workload| app.trial.member(&workload.meta().uid).is_some()).filter_map(StoredDocument::of);
    if !selected.iter().any(|pod| app.has_started(pod.meta()))
        && !members.any(|member| selects(&service.typed, &member))
    {
        return None;
    }

    closed_apps::poll(context, plan);
    if app.trial.phase.has_old_pods() {
        return None;
    }

    let running = app.pods(view);
    let addresses: BTreeSet<Ipv4Addr> =
        running.iter().filter_map(|(_, pod)| pod.as_pod()?.status().pod_ip.parse().ok()).collect();
    Some(PlannedGap { since_ms: app.trial.since.unix_ms(), exempt_clients: addresses.into_iter().collect() })
}

fn can_hold_connections(service: &StoredService) -> bool {
    let spec = service.spec();
    let has_tcp_port = spec.ports.iter().any(|port| port.protocol == Protocol::TCP);
    has_tcp_port && !spec.is_headless() && !spec.publish_not_ready_addresses
}

/// Whether a deleted pod ignores its stop signal, and so can take the connections until shortly before it is killed.
fn is_still_serving(pod: &Pod) -> bool {
    pods::is_ready(pod) && pod.condition("Ready").is_some_and(|ready| ready.reason == STILL_SERVING)
}

/// When the gap has begun. `None` if none is stored, and none begins in this pass.
fn start_ms(stored: &[StoredDocument], now_ms: i64, view: &dyn ClusterView) -> Option<i64> {
    let endpoints =
        || stored.iter().filter_map(|slice| slice.object.content::<EndpointSlice>()).flat_map(|slice| &slice.endpoints);
    if endpoints().any(|endpoint| endpoint.is_ready() && is_stopped_on_purpose(endpoint, view)) {
        return Some(now_ms);
    }

    // An unreadable record ends the gap.
    if let Some(gap) = stored.iter().find_map(|slice| PlannedGap::read(slice.meta()).ok()?) {
        return Some(gap.since_ms);
    }

    endpoints().any(|endpoint| is_deleted_and_stops_serving(endpoint, view)).then_some(now_ms)
}

fn is_deleted_and_stops_serving(endpoint: &Endpoint, view: &dyn ClusterView) -> bool {
    let is_fallback = endpoint.is_terminating() && endpoint.conditions().serving();
    is_fallback && !pod_of(endpoint, view).is_some_and(|object| object.as_pod().is_some_and(pods::is_ready))
}

/// `None` if the pod is gone.
fn pod_of(endpoint: &Endpoint, view: &dyn ClusterView) -> Option<SharedObject> {
    let target = endpoint.target_ref.as_ref()?;
    view.get(Kind::Pod, &format!("{}/{}", target.namespace, target.name)).filter(|pod| pod.meta().uid == target.uid)
}

/// Whether an endpoint's pod has been deleted, or restarts at a user's request.
fn is_stopped_on_purpose(endpoint: &Endpoint, view: &dyn ClusterView) -> bool {
    let stored = pod_of(endpoint, view);
    match stored.as_ref().and_then(|object| object.as_pod()) {
        Some(pod) => pod.is_terminating() || containers(pod).any(|status| status.restarting),
        None => endpoint.target_ref.is_some(),
    }
}

/// Whether a pod is starting or has yet to be created, and nothing shows that it will fail.
fn expects_ready_pod(service: &StoredService, selected: &[SharedObject], view: &dyn ClusterView) -> bool {
    // The pods of a list may lack their containers' statuses.
    let complete: Vec<SharedObject> = pods::pods(selected)
        .filter(|(_, pod)| pods::is_active(pod))
        .filter_map(|(object, _)| view.get(Kind::Pod, &object.key()))
        .collect();
    let (failed, starting): (Vec<&Pod>, Vec<&Pod>) =
        pods::pods(&complete).map(|(_, pod)| pod).partition(|pod| has_failed(pod));
    if starting.iter().any(|pod| was_restarted(pod)) {
        return true;
    }

    let wanted = wanted_pods(service, view);
    wanted > 0 && (!starting.is_empty() || failed.len() < wanted)
}

/// The number of pods that the workloads behind a Service should have.
fn wanted_pods(service: &StoredService, view: &dyn ClusterView) -> usize {
    WORKLOAD_KINDS
        .into_iter()
        .flat_map(|kind| view.list(kind, &service.meta().namespace))
        .filter(|workload| workload.meta().controller().is_none_or(|owner| owner.kind != Kind::Deployment.name()))
        .filter_map(StoredDocument::of)
        .filter(|workload| !workload.is_terminating() && selects(&service.typed, workload))
        .map(|workload| usize::try_from(replicas_of(&workload)).unwrap_or(0))
        .sum()
}

fn replicas_of(workload: &StoredDocument) -> i64 {
    match workload.object.content::<DaemonSet>() {
        Some(set) => set.status.desired_number_scheduled,
        None => workload.workload_fields().map_or(0, |fields| fields.replicas),
    }
}

fn containers(pod: &Pod) -> impl Iterator<Item = &ContainerStatus> {
    let status = pod.status();
    status.init_container_statuses.iter().chain(&status.container_statuses)
}

/// Whether a user has restarted a container of the pod, or a rollout has replaced one, which has not exited since.
fn was_restarted(pod: &Pod) -> bool {
    use TerminationReason::{Replaced, Restarted};

    containers(pod).any(|status| status.restarting || matches!(latest_exit(status), Some(Restarted | Replaced)))
}

fn latest_exit(status: &ContainerStatus) -> Option<TerminationReason> {
    let mut states = status.state.iter().chain(&status.last_state);
    states.find_map(|state| Some(state.terminated.as_ref()?.typed_reason()))
}

/// Whether a container has crashed or cannot start.
fn has_failed(pod: &Pod) -> bool {
    // The other containers of a restarted pod may have crashed long ago, and recovered.
    let ignores_ready = was_restarted(pod);
    let status = pod.status();
    let init = status.init_container_statuses.iter().filter(|container| !container.ready);
    let apps = status.container_statuses.iter().filter(|container| !(container.ready && ignores_ready));

    init.chain(apps).any(|container| !has_container_completed(pod, container) && has_container_failed(container))
}

fn has_container_failed(status: &ContainerStatus) -> bool {
    use TerminationReason::{Replaced, Restarted};
    use WaitingReason::{ContainerCreating, HandingOver, PodInitializing};

    let is_blocked = !matches!(status.waiting_reason(), None | Some(ContainerCreating | PodInitializing | HandingOver));
    let has_crashed = !matches!(latest_exit(status), None | Some(Restarted | Replaced));
    !status.restarting && (is_blocked || has_crashed)
}

/// The Service's own pods, which would wait for themselves. The name of a Compose service also leads to a pod that is
/// not ready, so that the healthchecks of two services can depend on each other. Its project's unready pods keep that.
fn exempt_clients(service: &StoredService, selected: &[SharedObject], view: &dyn ClusterView) -> Vec<Ipv4Addr> {
    let project = project_pods(service, view);
    let unready_peers = pods::pods(&project).filter(|(_, pod)| pods::is_active(pod) && !pods::is_ready(pod));

    let addresses: BTreeSet<Ipv4Addr> = pods::pods(selected)
        .filter(|(_, pod)| !pod.is_terminal())
        .chain(unready_peers)
        .filter_map(|(_, pod)| pod.status().pod_ip.parse().ok())
        .take(MAX_EXEMPT_CLIENTS)
        .collect();
    addresses.into_iter().collect()
}

/// The pods of the Compose project in which this Service is a service's name.
fn project_pods(service: &StoredService, view: &dyn ClusterView) -> Vec<SharedObject> {
    let meta = service.meta();
    match meta.labels.get(PROJECT_LABEL) {
        Some(project) if has_short_names(meta) => LabelSelector::default()
            .and(PROJECT_LABEL, project, false)
            .map(|selector| view.select(Kind::Pod, &meta.namespace, &selector))
            .unwrap_or_default(),
        _ => Vec::new(),
    }
}
