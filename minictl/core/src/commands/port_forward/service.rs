//! For `minictl port-forward svc/NAME`: maps a Service port to its target port.

use minipod_api_types::{EndpointPort, EndpointSlice, IntOrString, Protocol, Service, ServicePort};
use minipod_client::Query;
use minipod_proto::v1::{Object, Pod};
use minipod_proto::{Kind, Resource};

use super::ports::RemotePort;
use crate::connection::Connection;
use crate::error::CliError;
use crate::objects;

/// A TCP port of a Service.
#[derive(Debug, PartialEq, Eq)]
pub struct Port {
    /// The Service port number.
    pub number: u16,
    /// The target port on its pods.
    pub target: RemotePort,
}

/// The ports at which a Service reaches a pod. After a rollback or an undo, they may differ from its `targetPort`s.
/// Empty if the pod is no endpoint yet, or the user may not list EndpointSlices.
pub async fn endpoint_ports(connection: &Connection, service: &Object, pod: &Pod) -> Vec<EndpointPort> {
    let meta = service.meta();
    let query = Query::namespace(&meta.namespace).with_labels(format!("kubernetes.io/service-name={}", meta.name));
    let Ok(slices) = connection.client.list_objects(Kind::EndpointSlice, &query).await else { return Vec::new() };

    let mut slices = slices.items.iter().filter_map(|slice| objects::content::<EndpointSlice>(slice).ok());
    slices.find(|slice| lists_pod(slice, pod)).map(|slice| slice.ports).unwrap_or_default()
}

fn lists_pod(slice: &EndpointSlice, pod: &Pod) -> bool {
    slice.endpoints.iter().filter_map(|endpoint| endpoint.target_ref.as_ref()).any(|target| target.uid == pod.uid())
}

/// Finds the Service port with the given number or name. The pod's [`endpoint_ports`] override its `targetPort`.
pub fn port(service: &Object, wanted: &RemotePort, of_endpoint: &[EndpointPort]) -> Result<Port, CliError> {
    let mut ports = objects::content::<Service>(service)?.spec.ports;
    ports.retain(|port| port.protocol == Protocol::TCP);
    let (found, shown) = match wanted {
        RemotePort::Number(number) => (ports.iter().find(|port| port.port == i64::from(*number)), number.to_string()),
        RemotePort::Name(name) => (ports.iter().find(|port| port.name == *name), format!("{name:?}")),
    };
    let Some(found) = found else {
        let show = |port: &ServicePort| match port.name.as_str() {
            "" => port.port.to_string(),
            name => format!("{} ({name})", port.port),
        };
        let all: Vec<String> = ports.iter().map(show).collect();
        let hint = match all.as_slice() {
            [] => "it has no TCP port: name one of its pods".to_owned(),
            all => format!("its TCP ports are: {}", all.join(", ")),
        };
        return Err(CliError::usage(format!("the Service has no TCP port {shown}"), hint));
    };

    let number = u16::try_from(found.port).map_err(objects::unreadable)?;
    let in_use = of_endpoint.iter().find(|port| port.name == found.name).and_then(|port| port.port);
    if let Some(target) = in_use {
        return Ok(Port { number, target: RemotePort::Number(u16::try_from(target).map_err(objects::unreadable)?) });
    }

    let target = match found.target_port() {
        IntOrString::String(name) if !name.is_empty() => RemotePort::Name(name.clone()),
        IntOrString::Int(target @ 1..) => RemotePort::Number(u16::try_from(*target).map_err(objects::unreadable)?),
        _ => RemotePort::Number(number),
    };
    Ok(Port { number, target })
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::Document;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_port_leads_to_its_target() {
        let service = Document::from_json(json!({"kind": "Service", "metadata": {"name": "web"}, "spec": {"ports": [
            {"name": "dns", "port": 53, "protocol": "UDP", "targetPort": 5353},
            {"name": "quic", "port": 443, "protocol": "UDP", "targetPort": 1},
            {"name": "tls", "port": 443, "protocol": "TCP", "targetPort": 8443},
            {"name": "web", "port": 80, "targetPort": "http"},
            {"port": 7},
        ]}}));
        let service = Object::from(service.expect("a Service"));
        let named = |name: &str| RemotePort::Name(name.into());

        for (wanted, expected) in [
            (RemotePort::Number(443), Some(Port { number: 443, target: RemotePort::Number(8443) })),
            (named("web"), Some(Port { number: 80, target: named("http") })),
            (RemotePort::Number(7), Some(Port { number: 7, target: RemotePort::Number(7) })),
            (RemotePort::Number(53), None),
            (RemotePort::Number(8443), None),
            (named("http"), None),
        ] {
            assert_eq!(port(&service, &wanted, &[]).ok(), expected, "{wanted:?}");
        }

        let kept = [EndpointPort { name: "tls".into(), port: Some(9443), ..EndpointPort::default() }];
        for (number, target) in [(443, RemotePort::Number(9443)), (80, named("http"))] {
            assert_eq!(port(&service, &RemotePort::Number(number), &kept).ok(), Some(Port { number, target }));
        }

        let hint = port(&service, &named("x"), &[]).expect_err("no such port").hint();
        assert_eq!(hint.as_deref(), Some("its TCP ports are: 443 (tls), 80 (web), 7"));
    }
}
