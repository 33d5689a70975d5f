//! Finds the port of a pod to which a port of a Service leads.

use minipod_proto::v1::Document;
use serde::Deserialize;

use super::ports::RemotePort;
use crate::error::CliError;
use crate::objects;

/// A TCP port of a Service.
#[derive(Debug, PartialEq, Eq)]
pub struct Port {
    /// The Service's own number.
    pub number: u16,
    /// The port of its pods.
    pub target: RemotePort,
}

#[derive(Deserialize)]
struct Service {
    spec: Spec,
}

#[derive(Deserialize)]
struct Spec {
    #[serde(default)]
    ports: Vec<ServicePort>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ServicePort {
    name: Option<String>,
    protocol: Option<String>,
    port: u16,
    target_port: Option<Target>,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Target {
    Number(u16),
    Name(String),
}

/// The port of the Service that has the wanted number or name.
pub fn port(service: &Document, wanted: &RemotePort) -> Result<Port, CliError> {
    let mut ports = service.read::<Service>().map_err(objects::unreadable)?.spec.ports;
    ports.retain(|port| matches!(port.protocol.as_deref(), None | Some("TCP")));
    let (found, shown) = match wanted {
        RemotePort::Number(number) => (ports.iter().find(|port| port.port == *number), number.to_string()),
        RemotePort::Name(name) => (ports.iter().find(|port| port.name.as_ref() == Some(name)), format!("{name:?}")),
    };
    let Some(found) = found else {
        let show = |port: &ServicePort| match &port.name {
            Some(name) => format!("{} ({name})", port.port),
            None => port.port.to_string(),
        };
        let all: Vec<String> = ports.iter().map(show).collect();
        let hint = match all.as_slice() {
            [] => "it has no TCP port: name one of its pods".to_owned(),
            all => format!("its TCP ports are: {}", all.join(", ")),
        };
        return Err(CliError::usage(format!("the Service has no TCP port {shown}"), hint));
    };
    let target = match &found.target_port {
        Some(Target::Name(name)) if !name.is_empty() => RemotePort::Name(name.clone()),
        Some(Target::Number(number @ 1..)) => RemotePort::Number(*number),
        _ => RemotePort::Number(found.port),
    };
    Ok(Port { number: found.port, target })
}

#[cfg(test)]
mod tests {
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
        let service = service.expect("a Service");
        let named = |name: &str| RemotePort::Name(name.into());
        for (wanted, expected) in [
            (RemotePort::Number(443), Some(Port { number: 443, target: RemotePort::Number(8443) })),
            (named("web"), Some(Port { number: 80, target: named("http") })),
            (RemotePort::Number(7), Some(Port { number: 7, target: RemotePort::Number(7) })),
            (RemotePort::Number(53), None),
            (RemotePort::Number(8443), None),
            (named("http"), None),
        ] {
            assert_eq!(port(&service, &wanted).ok(), expected, "{wanted:?}");
        }
        let hint = port(&service, &named("x")).expect_err("no such port").hint();
        assert_eq!(hint.as_deref(), Some("its TCP ports are: 443 (tls), 80 (web), 7"));
    }
}
