//! Prepares a pod for the clients that wait for it in a [planned gap](minipod_proto::planned_gaps). Without a probe, a
//! pod is ready as soon as its processes exist, and would refuse them all. So it stays unready until it listens.

use std::collections::BTreeSet;
use std::sync::Arc;

use minipod_podshim::cgroup::Cgroups;
use minipod_proto::Resource;
use minipod_proto::planned_gaps::MAX_WAIT;
use minipod_proto::v1::{Pod, ServiceRoute};
use tokio::task::JoinSet;

use super::Worker;
use super::app_ports::{has_probe, until_listening};
use crate::pod::execute::listener::{declared_ports, has_listener};
use crate::pod::plan::Plan;

/// How often the worker checks whether the pod listens.
const CHECK_MS: u64 = 50;

/// How far a pod is from taking the waiting connections.
#[derive(Default)]
pub(super) enum GapReadiness {
    /// Its containers are not ready.
    #[default]
    Unready,
    /// Its containers are ready. The task finishes when the pod listens, or when no client would wait any longer.
    NotListening(Box<JoinSet<()>>),
    Ready,
}

/// The sign that a pod accepts connections.
#[derive(Debug, PartialEq, Eq)]
enum AwaitedListener {
    Ports(Vec<u16>),
    AnyPort,
}

impl AwaitedListener {
    /// `None` if the pod has a probe to decide that, or may never listen. `had_listener` says whether the previous pod
    /// of a Service listened, if that is known.
    fn of(
        pod: &Pod,
        services: &[Arc<ServiceRoute>],
        had_listener: impl Fn(&str) -> Option<bool>,
    ) -> Option<AwaitedListener> {
        if pod.spec().containers.iter().any(has_probe) {
            return None;
        }

        let ports: BTreeSet<u16> = services
            .iter()
            .filter(|service| had_listener(&service.key) != Some(false))
            .flat_map(|service| target_ports(pod, service))
            .collect();
        if !ports.is_empty() {
            return Some(AwaitedListener::Ports(ports.into_iter().collect()));
        }

        services.iter().any(|service| had_listener(&service.key) == Some(true)).then_some(AwaitedListener::AnyPort)
    }
}

/// The pod's ports to which the Service leads, as far as they are known.
pub(super) fn target_ports(pod: &Pod, service: &ServiceRoute) -> Vec<u16> {
    let declared: Vec<u16> = pod.spec().containers.iter().flat_map(declared_ports).collect();
    let gap = match &service.planned_gap {
        Some(gap) if !service.forwards_all_ports => gap,
        _ => return declared,
    };

    let mut ports: Vec<u16> = gap.target_ports.iter().filter_map(|number| u16::try_from(*number).ok()).collect();
    // After a rollback, the Service's number may belong to another revision.
    if !ports.iter().all(|port| declared.contains(port)) {
        ports.extend(declared);
    }

    let named = pod
        .serving_ports()
        .filter(|port| gap.target_port_names.contains(&port.name))
        .filter_map(|port| u16::try_from(port.container_port).ok());
    ports.extend(named);
    ports
}

impl Worker {
    /// Whether clients wait for this pod to become ready.
    pub(super) fn is_awaited_in_gap(&self) -> bool {
        matches!(self.gap, GapReadiness::Unready)
            && !self.is_stopping()
            && !self.host.services.waiting_for(self.pod.meta()).is_empty()
    }

    /// Keeps the plan from reporting the pod as ready too early.
    pub(super) fn gate_readiness_in_gap(&mut self, plan: &mut Plan, now_ms: u64) {
        let mut conditions = plan.view.conditions.iter_mut();
        let Some(ready) = conditions.find(|condition| condition.kind == "Ready" && condition.status) else {
            self.gap = GapReadiness::Unready;
            return;
        };

        if matches!(self.gap, GapReadiness::Unready) {
            self.gap = self.begin_listener_check();
        }
        let GapReadiness::NotListening(task) = &mut self.gap else { return };
        if task.try_join_next().is_some() {
            self.gap = GapReadiness::Ready;
            return;
        }

        ready.status = false;
        ready.reason = "NotListening";
        "clients wait for the pod, which accepts no connection yet".clone_into(&mut ready.message);
        plan.wake_at_ms = plan.wake_at_ms.into_iter().chain([now_ms + CHECK_MS]).min();
    }

    fn begin_listener_check(&self) -> GapReadiness {
        let services = &self.host.services;
        let waiting = if self.is_stopping() { Vec::new() } else { services.waiting_for(self.pod.meta()) };

        let mut task = JoinSet::new();
        match AwaitedListener::of(&self.pod, &waiting, |key| services.had_listener(key)) {
            None => return GapReadiness::Ready,
            Some(AwaitedListener::AnyPort) => task.spawn(self.until_any_container_listens(MAX_WAIT)),
            Some(AwaitedListener::Ports(ports)) => {
                let proxied_containers = self.until_proxied_containers_listen(&ports);
                let ports = until_listening(self.address(), ports, MAX_WAIT);
                let both = async {
                    ports.await;
                    proxied_containers.await;
                };
                task.spawn(async { tokio::time::timeout(MAX_WAIT, both).await.unwrap_or_default() })
            }
        };
        GapReadiness::NotListening(Box::new(task))
    }

    /// Records for the next pod of these Services whether this one listens. A Compose file need not list the ports of a
    /// server, and a worker has a Service too.
    pub(super) fn record_listener_for_successor(&self, keys: Vec<String>) {
        if keys.is_empty()
            || !matches!(self.gap, GapReadiness::Ready)
            || self.pod.spec().containers.iter().any(has_probe)
        {
            return;
        }

        let host = Arc::clone(&self.host);
        let uid = self.uid.clone();
        let runs: Vec<String> =
            self.pod.spec().all_containers().map(|container| self.run_cgroup_name(&container.name)).collect();
        tokio::task::spawn_blocking(move || {
            let Ok(cgroups) = Cgroups::detect() else { return };
            let pod_cgroup = cgroups.pod(host.cgroup_root(), &uid.0);
            let listens = runs.iter().any(|run| has_listener(&pod_cgroup.child(run).processes(), &[]));
            host.services.record_listener(keys, listens);
        });
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::service_route::Gap;
    use serde_json::json;

    use super::AwaitedListener::{AnyPort, Ports};
    use super::*;

    #[test]
    fn only_a_pod_without_a_probe_that_should_listen_is_awaited() {
        let gap = Gap { target_ports: vec![9], target_port_names: vec!["http".into()], ..Gap::default() };
        let plain = json!({"name": "app"});
        let declaring = json!({"name": "app", "ports": [{"name": "http", "containerPort": 80}, {"containerPort": 81}]});
        let matching = json!({"name": "app", "ports": [{"containerPort": 9}, {"containerPort": 81}]});
        let named = json!({"name": "app", "ports": [{"containerPort": 9}, {"name": "http", "containerPort": 80}]});
        let probed = json!({"name": "app", "readinessProbe": {}});

        for (container, forwards_all_ports, had_listener, expected) in [
            (&plain, false, None, Some(Ports(vec![9]))),
            (&declaring, false, Some(true), Some(Ports(vec![9, 80, 81]))),
            (&matching, false, None, Some(Ports(vec![9]))),
            (&named, false, None, Some(Ports(vec![9, 80]))),
            (&declaring, false, Some(false), None),
            (&probed, false, Some(true), None),
            (&declaring, true, None, Some(Ports(vec![80, 81]))),
            (&plain, true, Some(true), Some(AnyPort)),
            (&plain, true, Some(false), None),
            (&plain, true, None, None),
        ] {
            let spec = serde_json::from_value(json!({"containers": [container]})).expect("a spec");
            let pod = Pod { spec: Some(spec), ..Pod::default() };
            let service =
                ServiceRoute { planned_gap: Some(gap.clone()), forwards_all_ports, ..ServiceRoute::default() };

            let awaited = AwaitedListener::of(&pod, &[Arc::new(service)], |_| had_listener);
            assert_eq!(awaited, expected, "{container} {forwards_all_ports} {had_listener:?}");
        }
    }
}
