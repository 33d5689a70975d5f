//! Maps between Services and workloads that sleep (scale to zero) when idle. Such a workload may have no pods, so
//! selectors are matched against the pods that it would create.

use std::collections::BTreeSet;

use minipod_api_types::{Protocol, Service, TypedObject};
use minipod_proto::{
    Kind, Resource,
    sleep::{CannotWake, Depth, Settings, Sleeping, State},
    v1::Pod,
};

use super::{KINDS, settings_of};
use crate::{
    ClusterView, consumers,
    owner::StoredDocument,
    service_selection::{selects, services_of},
    target_ports,
};

/// A workload with the sleep mode (`depth`) `Stop`, which a connection can wake.
pub struct ScaleToZeroWorkload {
    /// The Deployment or the StatefulSet.
    pub workload: StoredDocument,
    /// From its annotations.
    pub settings: Settings,
    /// From its status.
    pub state: State,
}

impl ScaleToZeroWorkload {
    /// The workloads behind a Service.
    pub fn behind(service: &TypedObject<Service>, view: &dyn ClusterView) -> Vec<ScaleToZeroWorkload> {
        ScaleToZeroWorkload::among(workloads_of(service, view))
    }

    /// The scale-to-zero workloads among `workloads`.
    pub fn among(workloads: Vec<StoredDocument>) -> Vec<ScaleToZeroWorkload> {
        let read = |workload: StoredDocument| {
            let settings = settings_of(workload.meta()).filter(|settings| settings.depth == Depth::Stop)?;
            let state = Sleeping::of(workload.status_json())?.state;
            let has_replicas = workload.workload_fields()?.replicas > 0;
            let can_wake = has_replicas && state != State::Refused && !workload.is_terminating();
            can_wake.then_some(ScaleToZeroWorkload { workload, settings, state })
        };
        workloads.into_iter().filter_map(read).collect()
    }

    /// Whether the workload lacks pods only because it sleeps or wakes, and nothing keeps it from waking.
    pub fn is_asleep(&self) -> bool {
        let is_down = self.state.is_stopping() || self.state == State::Waking;
        is_down && CannotWake::while_down(self.workload.status_json()).is_none()
    }

    /// Whether this is a pod of the workload that must get no new connection.
    pub fn withdraws(&self, pod: &Pod) -> bool {
        self.state.is_stopping()
            && self.workload.selector().is_some_and(|selector| selector.matches(&pod.meta().labels))
    }
}

/// The workloads that have enabled sleep, and whose pods a Service selects.
pub fn workloads_of(service: &TypedObject<Service>, view: &dyn ClusterView) -> Vec<StoredDocument> {
    if service.spec.selected_labels().is_none() {
        return Vec::new();
    }
    let all = KINDS.into_iter().flat_map(|kind| view.with_sleep_enabled(kind, &service.meta().namespace));
    let sleep_enabled = all.filter(|workload| settings_of(workload.meta()).is_some()).filter_map(StoredDocument::of);
    sleep_enabled.filter(|workload| selects(service, workload)).collect()
}

/// The TCP ports of a workload's pods that its Services target. A ReplicaSet may have kept a former target port.
pub(super) fn target_ports(workload: &StoredDocument, view: &dyn ClusterView) -> Vec<u16> {
    let Some(pod) = consumers::first_pod_of(&workload.object, view) else { return Vec::new() };
    let set = (workload.kind == Kind::ReplicaSet).then_some(workload.meta().name.as_str());

    let mut numbers = BTreeSet::new();
    for service in services_of(workload, view) {
        for port in service.spec.ports.iter().filter(|port| port.protocol == Protocol::TCP) {
            let target = target_ports::of_revision(service.meta(), port, &pod, set, view);
            numbers.extend(target.ok().flatten().and_then(|target| u16::try_from(target.port?).ok()));
        }
    }
    numbers.into_iter().collect()
}
