//! For `minictl port-forward svc/NAME`: maps a Service port to its target port.

use minipod_api_types::{IntOrString, Protocol, Service, ServicePort};
use minipod_proto::v1::Object;

use super::ports::RemotePort;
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

/// Finds the Service port with the given number or name.
pub fn port(service: &Object, wanted: &RemotePort) -> Result<Port, CliError> {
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
            assert_eq!(port(&service, &wanted).ok(), expected, "{wanted:?}");
        }

        let hint = port(&service, &named("x")).expect_err("no such port").hint();
        assert_eq!(hint.as_deref(), Some("its TCP ports are: 443 (tls), 80 (web), 7"));
    }
}
