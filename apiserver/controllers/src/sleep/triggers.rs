//! Determines which objects to reconcile after a change that affects a workload with sleep (pause or scale to zero
//! while idle) enabled.

use minipod_api_types::{TypedObject, service_traffic};
use minipod_apiserver_gateway_rules::ingress;
use minipod_decisions::service_selection::services_of;
use minipod_proto::{
    Kind, sidecars::Sidecar, sleep::AFTER, sleep_ignore::OF_SLICE, templates::SLEEPING_KINDS as KINDS, v1::Object,
};
use minipod_routing::{NAMESPACE, gateway_api::GROUP};

use super::workloads_of;
use crate::{ClusterView, ControllerTask, owner::StoredDocument, policies::address_of_gateway};

/// The reconcile tasks triggered by a change to an object of this kind.
pub(crate) fn after(
    view: &dyn ClusterView,
    kind: Kind,
    before: Option<&Object>,
    after: Option<&Object>,
    has_new_spec: bool,
) -> Vec<ControllerTask> {
    let states = || before.into_iter().chain(after);
    let Some(object) = states().next() else { return Vec::new() };
    let gateway_of = |node: Option<&Object>| address_of_gateway(node?.as_node()?);
    let neighbours = || sleep_enabled_in(&object.meta().namespace, view).iter().map(task_of).collect();
    let mut tasks = Vec::new();

    match kind {
        Kind::Deployment | Kind::StatefulSet => {
            // With the same spec, both states have the same Services and ReplicaSets. The view lacks the former state.
            let sleep_enabled = states().filter(|state| asks_for_sleep(state)).take(if has_new_spec { 2 } else { 1 });
            for workload in sleep_enabled.filter_map(|state| StoredDocument::of(state.clone().into())) {
                let keys = services_of(&workload, view).into_iter().map(|service| service.object().key());
                tasks.extend(keys.map(|key| ControllerTask::Control(Kind::Service, key)));
                tasks.extend(replica_sets(&workload, view));
            }
        }
        Kind::Service if has_new_spec || before.and_then(other_proxy) != after.and_then(other_proxy) => {
            let services = states().filter_map(|state| TypedObject::of(state.clone().into()));
            tasks = with_replica_sets(services.flat_map(|service| workloads_of(&service, view)).collect(), view);
        }
        Kind::Sidecar | Kind::ClusterSidecar => {
            // The counts in the status change often, and do not affect the injected sidecar of a new pod.
            let release = |state: Option<&Object>| {
                let Sidecar { status, .. } = Sidecar::read(state?.as_document()?)?;
                Some((status.revision, status.stable_revision, status.phase, status.step, status.revisions))
            };
            let sleep_enabled = sleep_enabled_in(&object.meta().namespace, view);
            if !sleep_enabled.is_empty() && (has_new_spec || release(before) != release(after)) {
                tasks = with_replica_sets(sleep_enabled, view);
            }
        }
        // A ClusterSidecar selects namespaces by their labels.
        Kind::Namespace => tasks = with_replica_sets(sleep_enabled_in(&object.meta().name, view), view),
        Kind::NetworkPolicy if object.meta().namespace == NAMESPACE => tasks = ignoring_services("", view),
        Kind::NetworkPolicy => tasks = ignoring_services(&object.meta().namespace, view),
        Kind::Node if gateway_of(before) != gateway_of(after) => tasks = ignoring_services("", view),
        // Only an Ingress of a third-party controller keeps a workload awake; one served by the gateway (the built-in
        // ingress proxy) does not.
        Kind::Ingress if states().all(|state| is_of_gateway(state, view)) => {}
        Kind::Ingress | Kind::IngressClass => tasks = neighbours(),
        Kind::Custom if object.key().starts_with(GROUP) => tasks = neighbours(),
        _ => {}
    }

    tasks
}

/// The Services for which some requests do not count as activity. The gateway answers those requests itself, but only
/// while NetworkPolicies let it wake the workload.
fn ignoring_services(namespace: &str, view: &dyn ClusterView) -> Vec<ControllerTask> {
    let slices = view.list(Kind::EndpointSlice, namespace);
    let ignoring = slices.iter().map(|slice| slice.meta()).filter(|meta| meta.annotations.contains_key(OF_SLICE));
    let keys = ignoring.filter_map(|meta| Some(format!("{}/{}", meta.namespace, meta.controller()?.name)));
    keys.map(|key| ControllerTask::Control(Kind::Service, key)).collect()
}

fn is_of_gateway(ingress: &Object, view: &dyn ClusterView) -> bool {
    ingress::classes_in(view).serves(ingress::class(ingress).as_deref())
}

fn other_proxy(service: &Object) -> Option<&'static str> {
    service_traffic::other_proxy(service.meta())
}

fn asks_for_sleep(workload: &Object) -> bool {
    workload.meta().annotations.contains_key(AFTER)
}

fn task_of(workload: &StoredDocument) -> ControllerTask {
    ControllerTask::Control(workload.kind, workload.object.key())
}

fn replica_sets(workload: &StoredDocument, view: &dyn ClusterView) -> Vec<ControllerTask> {
    let sets = workload.children(view, Kind::ReplicaSet);
    sets.iter().map(|set| ControllerTask::Control(Kind::ReplicaSet, set.key())).collect()
}

/// Includes the ReplicaSets, because they pass the Services' ports on to their pods, and those ports may belong to an
/// injected sidecar.
fn with_replica_sets(workloads: Vec<StoredDocument>, view: &dyn ClusterView) -> Vec<ControllerTask> {
    workloads.iter().map(task_of).chain(workloads.iter().flat_map(|workload| replica_sets(workload, view))).collect()
}

fn sleep_enabled_in(namespace: &str, view: &dyn ClusterView) -> Vec<StoredDocument> {
    KINDS.into_iter().flat_map(|kind| view.with_sleep_enabled(kind, namespace)).filter_map(StoredDocument::of).collect()
}
