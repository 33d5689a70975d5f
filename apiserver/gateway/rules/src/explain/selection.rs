//! Finds the pods and workloads that a Service selects, and the mistakes in its selector and its target ports.

use std::collections::BTreeSet;

use minipod_api_types::{ClusterView, IntOrString, Service, ServicePort, SharedObject, TypedObject};
use minipod_decisions::{owner::top_workload, pods};
use minipod_proto::{
    Kind, Resource,
    v1::{Pod, ProblemSubject},
};

use super::{
    inputs::{Cause, listed},
    workloads::WorkloadLists,
};

/// Only this many of a Service's pods are read for their owners and their ports.
const MAX_READ_PODS: usize = 16;

/// A Service that has a selector, and the pods that match it.
pub(super) struct ServiceSelection<'a> {
    view: &'a dyn ClusterView,
    service: TypedObject<Service>,
    matching: Vec<SharedObject>,
}

impl<'a> ServiceSelection<'a> {
    /// `None` if the Service is missing or has no selector. This decodes no pod.
    pub fn read(view: &'a dyn ClusterView, key: &str) -> Option<ServiceSelection<'a>> {
        let service = view.get_typed::<Service>(key)?;
        let matching = view.select(Kind::Pod, &service.meta().namespace, &service.parsed().pod_selector()?);
        Some(ServiceSelection { view, service, matching })
    }

    /// The pods that have neither terminated nor been deleted.
    pub fn pods(&self) -> impl Iterator<Item = &Pod> {
        self.matching.iter().filter_map(|object| object.as_pod()).filter(|pod| pods::is_active(pod))
    }

    /// The workloads and standalone pods that should serve. Empty if all are scaled to zero.
    pub fn workloads(&self, lists: &mut WorkloadLists) -> Vec<ProblemSubject> {
        let mut names = BTreeSet::new();
        for pod in self.pods().take(MAX_READ_PODS) {
            names.insert(match top_workload(pod.meta(), self.view) {
                Some(owner) => (owner.kind, owner.name),
                None => (Kind::Pod.name().to_owned(), pod.name().to_owned()),
            });
        }

        if names.is_empty() {
            let mut wanted = lists.selected_by(self.view, &self.service);
            wanted.retain(|workload| workload.workload_fields().is_some_and(|fields| fields.replicas > 0));
            names.extend(wanted.iter().map(|workload| (workload.kind.name().to_owned(), workload.name().to_owned())));
        }

        let namespace = &self.service.meta().namespace;
        names.into_iter().map(|(kind, name)| ProblemSubject { kind, namespace: namespace.clone(), name }).collect()
    }

    /// Why the port with this name or number cannot get endpoints. Without `port`, this checks all ports.
    pub fn mistake(&self, port: Option<&str>, lists: &mut WorkloadLists) -> Option<Cause> {
        if self.matching.is_empty() {
            return lists.selected_by(self.view, &self.service).is_empty().then(|| self.wrong_selector());
        }

        let ports = self.service.spec.ports.iter();
        ports
            .filter(|own| port.is_none_or(|port| own.name == port || own.port.to_string() == port))
            .find_map(|own| self.wrong_port_name(own))
    }

    fn wrong_selector(&self) -> Cause {
        let key = self.service.object().key();
        let labels = listed(self.service.spec.selector.iter().map(|(label, value)| format!("{label}={value}")));
        Cause {
            reason: "SelectorMatchesNothing",
            text: format!("the Service {key} has no ready pod: its selector {labels} matches no pod and no workload"),
            remedy: "set the Service's spec.selector to labels of the app's pod template",
        }
    }

    fn wrong_port_name(&self, port: &ServicePort) -> Option<Cause> {
        let Some(IntOrString::String(name)) = &port.target_port else { return None };
        if self.pods().next().is_none() || self.pods().any(|pod| pods::resolve_target_port(port, pod).is_some()) {
            return None;
        }

        let key = self.service.object().key();
        let declared = self.declared_ports().unwrap_or_else(|| "no ports".to_owned());
        Some(Cause {
            reason: "TargetPortMissing",
            text: format!("the Service {key} has the targetPort {name}, but its pods declare {declared}"),
            remedy: "set targetPort to the name or the number of a container port",
        })
    }

    /// The pods' container ports, such as `8080 (http), 9090`. `None` if they declare none.
    pub fn declared_ports(&self) -> Option<String> {
        let ports = self.pods().take(MAX_READ_PODS).flat_map(|pod| pod.serving_ports());
        let texts = BTreeSet::from_iter(ports.map(|port| match port.name.as_str() {
            "" => port.container_port.to_string(),
            name => format!("{} ({name})", port.container_port),
        }));
        (!texts.is_empty()).then(|| listed(texts))
    }
}
