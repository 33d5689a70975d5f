//! The target ports that the pods of a guarded revision keep when a Service moves on to the port of another revision.
//! The Deployment controller writes the record, and everything that connects to a Service's pods reads it here.

use std::collections::BTreeMap;

use minipod_api_types::{EndpointPort, IntOrString, ServicePort};
use minipod_proto::{
    Kind, Resource,
    annotation_record::{AnnotationRecord, RecordError},
    v1::{ObjectMeta, Pod, Probe, int_or_string},
};
use serde::{Deserialize, Serialize};

use crate::{ClusterView, pods::resolve_target_port};

/// ReplicaSet annotation: its [`RecordedPorts`].
pub const TARGET_PORTS: &str = "minipod.dev/revision-target-ports";
/// The cluster level from which [`TARGET_PORTS`] is stored.
pub const LEVEL: i32 = 2;

/// The ports at which Services have reached a revision's pods, by [`port_key`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordedPorts(pub BTreeMap<String, RecordedPort>);

/// The target of one port of a Service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RecordedPort {
    /// A port that the pods declare or probe.
    pub number: i64,
    /// The Service's present `targetPort`, if it belongs to another revision.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub instead_of: Option<String>,
    /// Since when the Service has had a `targetPort` that belongs to no revision, in Unix milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changed_ms: Option<i64>,
}

impl AnnotationRecord for RecordedPorts {
    const KEY: &'static str = TARGET_PORTS;
}

impl RecordedPorts {
    /// The names of the Services. One may come twice.
    pub fn services(&self) -> impl Iterator<Item = &str> {
        self.0.keys().filter_map(|key| key.split('/').next())
    }
}

/// Identifies a port of a Service within its namespace.
#[must_use]
pub fn port_key(service: &ObjectMeta, port: &ServicePort) -> String {
    format!("{}/{}", service.name, port.name)
}

/// The number that a Service's target means in this pod, if the pod declares or probes that port.
#[must_use]
pub fn known_target(port: &ServicePort, pod: &Pod) -> Option<i64> {
    resolve_target_port(port, pod)?.port.filter(|number| declares_or_probes(pod, *number))
}

/// Whether a pod's spec mentions that it listens on this port.
#[must_use]
pub fn declares_or_probes(pod: &Pod, number: i64) -> bool {
    let probes = pod
        .spec()
        .all_containers()
        .flat_map(|container| [&container.readiness_probe, &container.liveness_probe, &container.startup_probe]);
    let probed = probes.flatten().filter_map(|probe| probed_number(probe));
    pod.serving_ports().map(|port| port.container_port).chain(probed).any(|own| i64::from(own) == number)
}

/// `None` also for a named port, which the container declares.
fn probed_number(probe: &Probe) -> Option<i32> {
    if let Some(grpc) = &probe.grpc {
        return Some(grpc.port);
    }

    let of_http = probe.http_get.as_ref().map(|action| &action.port);
    let port = of_http.or(probe.tcp_socket.as_ref().map(|action| &action.port))?;
    match port.as_ref()?.value.as_ref()? {
        int_or_string::Value::Int(number) => Some(*number),
        int_or_string::Value::Str(_) => None,
    }
}

/// The port at which a Service reaches a pod; `None` for a named port that the pod lacks.
///
/// # Errors
/// If that depends on the record of the pod's ReplicaSet, which is unreadable.
pub fn of_pod(
    service: &ObjectMeta,
    port: &ServicePort,
    pod: &Pod,
    view: &dyn ClusterView,
) -> Result<Option<EndpointPort>, RecordError> {
    let owner = pod.meta().controller().filter(|owner| owner.kind == Kind::ReplicaSet.name());
    of_revision(service, port, pod, owner.map(|owner| owner.name.as_str()), view)
}

/// As [`of_pod`], for a pod that the ReplicaSet `set` would create.
///
/// # Errors
/// If the result depends on the ReplicaSet's record, which is unreadable.
pub fn of_revision(
    service: &ObjectMeta,
    port: &ServicePort,
    pod: &Pod,
    set: Option<&str>,
    view: &dyn ClusterView,
) -> Result<Option<EndpointPort>, RecordError> {
    let present = resolve_target_port(port, pod);
    if let Some(set) = set
        && !present.as_ref().is_some_and(|target| declares_or_probes(pod, target.port()))
        && let Some(set) = view.get(Kind::ReplicaSet, &format!("{}/{set}", service.namespace))
        && let Some(record) = RecordedPorts::read(set.meta())?
        && let Some(recorded) = record.0.get(&port_key(service, port))
    {
        let kept = ServicePort { target_port: Some(IntOrString::Int(recorded.number)), ..port.clone() };
        return Ok(resolve_target_port(&kept, pod));
    }

    Ok(present)
}
