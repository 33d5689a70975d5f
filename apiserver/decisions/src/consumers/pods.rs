//! Builds *placeholder* pods: the pods that a sleeping workload (scaled to zero while idle) will create when it wakes.

use minipod_api_types::{ControllerRevision, KindContent, StatefulSet};
use minipod_proto::{
    Kind, Resource, templates,
    v1::{Object, Pod},
};
use serde_json::json;

use crate::{ClusterView, SharedObject, owner::count_to_usize, sidecar::Injectors};

/// Same as [`templates::pods_of`], with injected sidecars.
#[must_use]
pub fn pods_of(workload: &Object, view: &dyn ClusterView) -> Vec<Pod> {
    complete(templates::pods_of(workload), view)
}

/// The first of [`pods_of`].
#[must_use]
pub fn first_pod_of(workload: &Object, view: &dyn ClusterView) -> Option<Pod> {
    complete(Vec::from_iter(templates::first_pod_of(workload)), view).pop()
}

/// The workloads that have enabled sleep, in any state. An empty namespace means all namespaces.
#[must_use]
pub fn workloads_with_sleep(view: &dyn ClusterView, namespace: &str) -> Vec<SharedObject> {
    let all = templates::SLEEPING_KINDS.into_iter().flat_map(|kind| view.with_sleep_enabled(kind, namespace));
    all.filter(|workload| templates::is_current(workload)).collect()
}

/// The placeholders for the missing pods of a namespace's stopped and waking workloads. An empty namespace means all
/// namespaces.
#[must_use]
pub fn placeholder_pods(view: &dyn ClusterView, namespace: &str) -> Vec<Pod> {
    let workloads = workloads_with_sleep(view, namespace);
    let listed = if workloads.is_empty() { Vec::new() } else { view.list(Kind::Pod, namespace) };
    let real: Vec<&Pod> = listed.iter().filter_map(|object| object.as_pod()).collect();
    complete(templates::stand_ins(workloads.iter().map(|workload| &**workload), &real), view)
}

/// Adds to placeholders the parts that come from objects other than their workloads.
pub(super) fn complete(mut pods: Vec<Pod>, view: &dyn ClusterView) -> Vec<Pod> {
    for neighbours in pods.chunk_by_mut(|left, right| left.namespace() == right.namespace()) {
        for siblings in neighbours.chunk_by_mut(|left, right| left.meta().controller() == right.meta().controller()) {
            for former in below_partition(&siblings[0], view).unwrap_or_default() {
                if let Some(pod) = siblings.iter_mut().find(|pod| pod.name() == former.name()) {
                    *pod = former;
                }
            }
        }

        let injectors = Injectors::of(view, neighbours[0].namespace());
        for pod in neighbours {
            injectors.add_sidecars(pod, view);
        }
    }

    pods
}

/// The pods of a placeholder's StatefulSet that keep the template from before its update.
fn below_partition(placeholder: &Pod, view: &dyn ClusterView) -> Option<Vec<Pod>> {
    let (_, name) = templates::workload_of(placeholder).filter(|(kind, _)| *kind == Kind::StatefulSet)?;
    let key_of = |name: &str| format!("{}/{name}", placeholder.namespace());
    let set = view.get_typed::<StatefulSet>(&key_of(name))?;
    let partition =
        Some(set.checked().ok()?.spec.update_strategy.rolling_update().partition).filter(|first| *first > 0)?;
    let revision = view.get_typed::<ControllerRevision>(&key_of(&set.status.current_revision))?;
    let template = &revision.data["spec"]["template"];
    let mut former = StatefulSet::clone(&set);
    former.spec.template = json!({"metadata": template["metadata"], "spec": template["spec"]});

    let mut pods = templates::pods_of(&former.to_document(set.meta().clone()).into());
    pods.truncate(count_to_usize(partition));
    Some(pods)
}
