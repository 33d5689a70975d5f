//! Matches the selectors of Services against pods, and against the pods that a workload would create.

use minipod_api_types::{Service, TypedObject};
use minipod_kube_schema::selection;
use minipod_proto::{Resource, v1::Pod};

use crate::{ClusterView, owner::StoredDocument};

/// The Services that select the pods of a workload.
pub fn services_of(workload: &StoredDocument, view: &dyn ClusterView) -> Vec<TypedObject<Service>> {
    let mut services = view.list_typed::<Service>(&workload.meta().namespace);
    services.retain(|service| selects(service, workload));
    services
}

/// Whether a Service selects the pods that a workload would create.
pub fn selects(service: &Service, workload: &StoredDocument) -> bool {
    let fits = |labels| selection::selects(labels, workload.kind, workload.name(), workload.template());
    service.spec.selected_labels().is_some_and(fits)
}

/// Whether a pod has all labels of a Service's selector.
pub fn selects_pod(service: &Service, pod: &Pod) -> bool {
    let has = |(key, value)| pod.meta().labels.get::<String>(key) == Some(value);
    service.spec.selected_labels().is_some_and(|labels| labels.iter().all(has))
}
