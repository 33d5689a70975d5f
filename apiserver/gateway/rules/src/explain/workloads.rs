//! Finds the workloads behind many Services without reading the whole namespace for each.

use std::collections::HashMap;

use minipod_api_types::{ClusterView, Service, SharedObject, TypedObject};
use minipod_decisions::{owner::StoredDocument, service_selection::selects, sleep};
use minipod_proto::{
    Kind,
    selector::LabelSelector,
    templates::{self, POD_INDEX, POD_NAME},
};

/// Lists the workloads of each namespace at most once.
#[derive(Default)]
pub(super) struct WorkloadLists(HashMap<String, NamespaceWorkloads>);

impl WorkloadLists {
    /// The workloads whose pod template a Service selects.
    pub fn selected_by(&mut self, view: &dyn ClusterView, service: &TypedObject<Service>) -> Vec<&StoredDocument> {
        let namespace = &service.meta().namespace;
        let workloads = self.0.entry(namespace.clone()).or_insert_with(|| NamespaceWorkloads::read(view, namespace));

        let mut selected = workloads.candidates(service);
        selected.retain(|workload| selects(service, workload));
        selected
    }
}

struct NamespaceWorkloads {
    all: Vec<StoredDocument>,
    /// Positions in `all`, by the key and the value of each pod label.
    by_label: HashMap<(String, String), Vec<usize>>,
}

impl NamespaceWorkloads {
    fn read(view: &dyn ClusterView, namespace: &str) -> NamespaceWorkloads {
        let stored = templates::KINDS.into_iter().flat_map(|kind| view.list(kind, namespace));
        let all = Vec::from_iter(stored.filter(|object| !is_revision(object)).filter_map(StoredDocument::of));

        let mut by_label: HashMap<(String, String), Vec<usize>> = HashMap::new();
        for (position, workload) in all.iter().enumerate() {
            for (key, value) in workload.template()["metadata"]["labels"].as_object().into_iter().flatten() {
                let label = (key.clone(), value.as_str().unwrap_or_default().to_owned());
                by_label.entry(label).or_default().push(position);
            }
        }

        NamespaceWorkloads { all, by_label }
    }

    /// The workloads that have the rarest label of a Service's selector.
    fn candidates(&self, service: &Service) -> Vec<&StoredDocument> {
        // A StatefulSet's pods have two labels that its template lacks.
        let labels = service.spec.selector.iter().filter(|(key, _)| !matches!(key.as_str(), POD_NAME | POD_INDEX));
        let rarest = labels
            .map(|(key, value)| self.by_label.get(&(key.clone(), value.clone())).map(Vec::as_slice).unwrap_or_default())
            .min_by_key(|positions| positions.len());

        match rarest {
            Some(positions) => positions.iter().map(|position| &self.all[*position]).collect(),
            None => self.all.iter().collect(),
        }
    }
}

/// Whether the object's template is only a copy of its owner's, and may be outdated.
fn is_revision(object: &SharedObject) -> bool {
    let owner = object.meta().controller().and_then(|owner| Kind::from_name(&owner.kind));
    matches!(owner, Some(Kind::Deployment | Kind::CronJob))
}

/// The cluster for sleep decisions about one Service: only that Service's workloads have sleep enabled.
pub(super) struct ServiceSleepView<'a> {
    cluster: &'a dyn ClusterView,
    workloads: Vec<SharedObject>,
}

impl<'a> ServiceSleepView<'a> {
    pub fn new(cluster: &'a dyn ClusterView, service_key: &str, lists: &mut WorkloadLists) -> ServiceSleepView<'a> {
        let selected = match cluster.get_typed::<Service>(service_key) {
            Some(service) => lists.selected_by(cluster, &service),
            None => Vec::new(),
        };

        let with_sleep = selected.into_iter().filter(|workload| sleep::settings_of(workload.meta()).is_some());
        ServiceSleepView { cluster, workloads: with_sleep.map(|workload| workload.object.clone()).collect() }
    }
}

impl ClusterView for ServiceSleepView<'_> {
    fn get(&self, kind: Kind, key: &str) -> Option<SharedObject> {
        self.cluster.get(kind, key)
    }

    fn select(&self, kind: Kind, namespace: &str, labels: &LabelSelector) -> Vec<SharedObject> {
        self.cluster.select(kind, namespace, labels)
    }

    fn dependents(&self, uid: &str) -> Vec<SharedObject> {
        self.cluster.dependents(uid)
    }

    fn with_sleep_enabled(&self, kind: Kind, _namespace: &str) -> Vec<SharedObject> {
        self.workloads.iter().filter(|workload| workload.kind_of() == Some(kind)).cloned().collect()
    }
}
