//! Maintains the [target ports](minipod_decisions::target_ports) that the revisions of a guarded Deployment record.
//!
//! A Service may get a target that a revision's pods neither declare nor probe. If the Deployment's template has that
//! port, the change is part of a rollout, and those pods keep their former target. Otherwise it is a correction, which
//! they follow.

use std::{cell::LazyCell, collections::BTreeSet};

use minipod_api_types::{Service, ServicePort, TypedObject};
use minipod_decisions::{
    service_selection::{selects, services_of},
    target_ports::{LEVEL, RecordedPort, RecordedPorts, TARGET_PORTS, declares_or_probes, known_target, port_key},
};
use minipod_proto::{
    Kind,
    annotation_record::AnnotationRecord,
    guarded_rollouts::is_guarded,
    network_names::PROJECT_LABEL,
    templates,
    v1::{Object, ObjectMeta, Pod, Time},
};

use super::{StoredDeployment, StoredReplicaSet};
use crate::{ClusterView, ControllerPlan, ControllerTask, PlanContext, owner::StoredDocument};

/// How long a new target waits for a template with that port, because one `apply` writes the Service first.
const TEMPLATE_WAIT_S: i64 = 2;

/// The inputs of the records in one reconcile pass.
pub(super) struct PortRecorder<'a> {
    /// The Services that select the Deployment's pods.
    services: Vec<TypedObject<Service>>,
    /// The pod of the Deployment's template; `None` without Services.
    wanted: Option<Pod>,
    /// The record of the last good revision.
    inherited: RecordedPorts,
    context: &'a PlanContext<'a>,
}

impl<'a> PortRecorder<'a> {
    pub fn new(deployment: &StoredDeployment, stable: Option<&StoredReplicaSet>, context: &'a PlanContext<'a>) -> Self {
        let view = context.view;
        let is_used = records_ports(deployment.meta()) && view.cluster_level() >= LEVEL;
        let services = if is_used { services_of(deployment, view) } else { Vec::new() };
        let wanted = if services.is_empty() { None } else { templates::pod_of(&deployment.object) };

        // The revision's own update reports an unreadable record.
        let inherited = stable.and_then(|set| RecordedPorts::read(set.meta()).ok().flatten()).unwrap_or_default();
        PortRecorder { services, wanted, inherited, context }
    }

    /// Updates the record in `meta`, the next metadata of `set`.
    pub fn note(&self, set: &StoredReplicaSet, meta: &mut ObjectMeta, plan: &mut ControllerPlan) {
        let Some(stored) = plan.require(RecordedPorts::read(meta)) else { return };
        let stored = stored.unwrap_or_default();
        let pod = if self.services.is_empty() { None } else { templates::pod_of(&set.object) };

        let mut next = RecordedPorts::default();
        if let Some(pod) = pod {
            for service in self.services.iter().filter(|service| selects(service, set)) {
                for port in &service.spec.ports {
                    let key = port_key(service.meta(), port);
                    let before = stored.0.get(&key).or_else(|| self.inherit(&key, &pod));
                    let Some(after) = self.next_entry(before, port, &pod, plan) else { continue };

                    let was_kept = stored.0.get(&key).is_some_and(|stored| stored.instead_of == after.instead_of);
                    if after.instead_of.is_some() && !was_kept && set.spec().replicas > 0 {
                        plan.events.push(kept_event(set.name(), service.name(), port, after.number));
                    }
                    next.0.insert(key, after);
                }
            }
        }

        if next.0.is_empty() {
            meta.annotations.remove(TARGET_PORTS);
        } else {
            next.write(meta);
        }
    }

    /// After an undo, the Service still has the undone revision's target. Later revisions need the kept port too.
    fn inherit(&self, key: &str, pod: &Pod) -> Option<&RecordedPort> {
        self.inherited.0.get(key).filter(|port| port.instead_of.is_some() && declares_or_probes(pod, port.number))
    }

    /// `None` if the revision's pods get the Service's own target.
    fn next_entry(
        &self,
        before: Option<&RecordedPort>,
        port: &ServicePort,
        pod: &Pod,
        plan: &mut ControllerPlan,
    ) -> Option<RecordedPort> {
        if let Some(number) = known_target(port, pod) {
            return Some(RecordedPort { number, ..RecordedPort::default() });
        }

        let before = before?;
        let target = Some(port.target_port().to_string());
        let is_wanted = self.wanted.as_ref().is_some_and(|wanted| known_target(port, wanted).is_some());
        if is_wanted || before.instead_of == target {
            return Some(RecordedPort { number: before.number, instead_of: target, changed_ms: None });
        }

        let context = self.context;
        let changed = before.changed_ms.map_or(context.now, |time_ms| context.corrected(Time::from_unix_ms(time_ms)));
        let is_correction = context.is_due_or_requeue(changed.plus_seconds(TEMPLATE_WAIT_S), plan);
        (!is_correction).then(|| RecordedPort { changed_ms: Some(changed.unix_ms()), ..before.clone() })
    }
}

/// Compose names its ports, and so needs no record.
fn records_ports(deployment: &ObjectMeta) -> bool {
    is_guarded(deployment) && !deployment.labels.contains_key(PROJECT_LABEL)
}

fn kept_event(set: &str, service: &str, port: &ServicePort, kept: i64) -> (&'static str, String) {
    let message = format!(
        "the Service {service} reaches the pods of replica set {set} at port {kept}, because they lack its \
         targetPort {}",
        port.target_port()
    );
    ("TargetPortKept", message)
}

/// Maps a Service's new spec to the Deployments behind it, and a changed record to its Services.
#[derive(Default)]
pub(crate) struct PortTriggers {
    /// The keys of the Deployments that record ports. Without one, a Service's change reads nothing here.
    deployments: BTreeSet<String>,
}

impl PortTriggers {
    pub fn after(
        &mut self,
        view: &dyn ClusterView,
        kind: Kind,
        before: Option<&Object>,
        after: Option<&Object>,
        has_new_spec: bool,
    ) -> Vec<ControllerTask> {
        let mut tasks = Vec::new();
        for state in before.into_iter().chain(after) {
            match kind {
                Kind::Deployment if after.is_some_and(|deployment| records_ports(deployment.meta())) => {
                    self.deployments.insert(state.key());
                }
                Kind::Deployment => {
                    self.deployments.remove(&state.key());
                }
                Kind::Service if has_new_spec => tasks.extend(self.deployments_behind(state, view)),
                Kind::ReplicaSet if record_of(before) != record_of(after) => {
                    let record = RecordedPorts::read(state.meta()).ok().flatten().unwrap_or_default();
                    let keys = record.services().map(|name| format!("{}/{name}", state.meta().namespace));
                    tasks.extend(keys.map(|key| ControllerTask::Control(Kind::Service, key)));
                }
                _ => {}
            }
        }

        tasks
    }

    fn deployments_behind(&self, service: &Object, view: &dyn ClusterView) -> Vec<ControllerTask> {
        // `0` is the character after `/`.
        let namespace = &service.meta().namespace;
        let neighbours = self.deployments.range(format!("{namespace}/")..format!("{namespace}0"));

        let service = LazyCell::new(|| Service::of(service));
        neighbours
            .filter_map(|key| StoredDocument::of(view.get(Kind::Deployment, key)?))
            .filter(|deployment| selects(&service, deployment))
            .map(|deployment| ControllerTask::Control(Kind::Deployment, deployment.object.key()))
            .collect()
    }
}

fn record_of(set: Option<&Object>) -> Option<&String> {
    set?.meta().annotations.get(TARGET_PORTS)
}
