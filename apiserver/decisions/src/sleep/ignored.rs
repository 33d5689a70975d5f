//! Decides which connections to a Service do not count as activity for sleep (pausing or scaling to zero when idle), so
//! that they neither wake its workloads nor keep them awake. Also computes what the gateway (the built-in ingress
//! proxy) needs to know about that.

use std::net::Ipv4Addr;

use minipod_api_types::{Protocol, Service};
use minipod_proto::{
    Kind,
    sleep::Depth,
    sleep_ignore::{Client, Ignored, ServiceSleep},
    v1::WakeRequest,
};

use super::services::ScaleToZeroWorkload;
use crate::{ClusterView, SharedObject, consumers, owner::StoredDocument, pods};

/// Whether to ignore a connection that a node is holding until the workload wakes.
pub(super) fn is_ignored(
    request: &WakeRequest,
    workload: &StoredDocument,
    service: &Service,
    view: &dyn ClusterView,
) -> bool {
    let ignored = Ignored::of(workload.meta());
    let is_client = |client: Client| match &client {
        Client::Range(..) => {
            request.client.parse().is_ok_and(|it: Ipv4Addr| client.addresses().is_some_and(|range| range.contains(&it)))
        }
        Client::Pods(namespace, labels) => view
            .get(Kind::Pod, &request.pod)
            .is_some_and(|pod| pod.meta().namespace == *namespace && labels.matches(&pod.meta().labels)),
    };

    // The gateway requests a wake-up only for a client that counts.
    (!request.is_gateway && ignored.clients.iter().filter_map(|it| Client::parse(it)).any(is_client))
        || service_ports(&ignored, workload, service, view).into_iter().any(|port| u32::from(port) == request.port)
}

/// The requests that all `workloads` of a Service ignore. `None` without any.
pub fn common_to(workloads: &[StoredDocument], service: &Service, view: &dyn ClusterView) -> Option<ServiceSleep> {
    let each = workloads.iter().map(|workload| {
        let mut ignored = Ignored::of(workload.meta());
        ignored.clients.retain(|client| matches!(Client::parse(client), Some(Client::Range(..))));
        let ports = service_ports(&ignored, workload, service, view);
        ServiceSleep { ports, paths: ignored.paths, ranges: ignored.clients, is_asleep: false }
    });
    let common = each.reduce(|mut common, next| {
        common.ports.retain(|port| next.ports.contains(port));
        common.paths.retain(|path| next.paths.contains(path));
        common.ranges.retain(|range| next.ranges.contains(range));
        common
    });
    common.filter(|common| *common != ServiceSleep::default())
}

/// Whether sleep is the only reason that no pod serves, and a request would wake one. `selected` has the Service's
/// pods.
pub fn is_asleep(stopping: &[ScaleToZeroWorkload], selected: &[SharedObject]) -> bool {
    let ready = pods::pods(selected).map(|(_, pod)| pod).filter(|pod| pods::is_active(pod) && pods::is_ready(pod));
    let mut endpoints = ready.filter(|pod| !stopping.iter().any(|workload| workload.withdraws(pod))).peekable();
    if endpoints.peek().is_some() {
        return endpoints.all(|pod| Depth::Freeze.is_reached_by(pod));
    }
    stopping.iter().any(ScaleToZeroWorkload::is_asleep)
}

/// The TCP ports of a Service that target ignored ports of the workload or of its injected sidecars.
fn service_ports(ignored: &Ignored, workload: &StoredDocument, service: &Service, view: &dyn ClusterView) -> Vec<u16> {
    if ignored.ports.is_empty() {
        return Vec::new();
    }
    let Some(pod) = consumers::first_pod_of(&workload.object, view) else { return Vec::new() };
    let numbers: Vec<i64> = ignored.ports_of(&pod).into_iter().map(i64::from).collect();
    let tcp_ports = service.spec.ports.iter().filter(|port| port.protocol == Protocol::TCP);
    let ports = tcp_ports
        .filter(|port| pods::resolve_target_port(port, &pod).is_some_and(|target| numbers.contains(&target.port())));
    ports.filter_map(|port| u16::try_from(port.port).ok()).collect()
}
