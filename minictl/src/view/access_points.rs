//! Describes the addresses at which users reach the services of a Compose project.

use minipod_api_types::Service;
use minipod_compose::AccessPoint;
use minipod_compose_file::PortProtocol;

/// The ports of well-known servers that do not speak HTTP: FTP, SSH, mail, DNS, LDAP, MQTT, databases and queues.
const NOT_HTTP: [u16; 17] = [21, 22, 25, 53, 143, 389, 465, 587, 993, 1433, 1883, 3306, 5432, 5672, 6379, 9092, 27017];

/// The address of a published port. `service` is its Service, and `node` the address of any node.
pub fn published(access_point: &AccessPoint, service: &Service, node: &str) -> Option<String> {
    let AccessPoint::Published { port, target, protocol, .. } = access_point else { return None };
    let address = match port {
        Some(port) => {
            let first = service.status.load_balancer.ingress.first()?;
            format!("{}:{port}", if first.ip.is_empty() { &first.hostname } else { &first.ip })
        }
        None => {
            let own = service.spec.ports.iter().find(|port| port.port == i64::from(*target))?;
            format!("{node}:{}", own.node_port)
        }
    };
    Some(match protocol {
        PortProtocol::Udp => format!("{address} (UDP)"),
        PortProtocol::Sctp => format!("{address} (SCTP)"),
        PortProtocol::Tcp => url_if_http(address, *target),
    })
}

/// Turns a TCP address into an HTTP URL, unless the container's port `target` suggests another protocol.
pub fn url_if_http(address: String, target: u16) -> String {
    match target {
        _ if NOT_HTTP.contains(&target) => address,
        443 | 8443 => format!("https://{address}/"),
        _ => format!("http://{address}/"),
    }
}

/// Why a Service could not get a port, and whether every port is nevertheless available on some node.
pub fn port_conflict(service: &Service) -> Option<(&str, bool)> {
    let conflict = service.status.conditions.iter().find(|condition| condition.r#type == "PortConflict")?;
    Some((&conflict.message, conflict.reason == "PortTakenOnSomeNodes"))
}

#[cfg(test)]
mod tests {
    use minipod_proto::manifest;

    use super::*;

    #[test]
    fn a_published_port_gets_the_address_of_its_service() {
        let service = |status: &str| {
            let head =
                "apiVersion: v1, kind: Service, metadata: {name: a}, spec: {ports: [{port: 80, nodePort: 30001}]}";
            Service::of(&manifest::parse(&format!("{{{head}, status: {status}}}")).expect("a Service")[0])
        };
        let served = service("{loadBalancer: {ingress: [{ip: 192.0.2.1}]}}");

        for (port, target, protocol, service, expected) in [
            (Some(8080), 80, PortProtocol::Tcp, &served, Some("http://192.0.2.1:8080/")),
            (Some(8080), 443, PortProtocol::Tcp, &served, Some("https://192.0.2.1:8080/")),
            (Some(15432), 5432, PortProtocol::Tcp, &served, Some("192.0.2.1:15432")),
            (Some(53), 53, PortProtocol::Udp, &served, Some("192.0.2.1:53 (UDP)")),
            (None, 80, PortProtocol::Tcp, &served, Some("http://192.0.2.9:30001/")),
            (Some(8080), 80, PortProtocol::Tcp, &service("{}"), None),
        ] {
            let access_point = AccessPoint::Published { service_object: "a".to_owned(), port, target, protocol };
            assert_eq!(published(&access_point, service, "192.0.2.9").as_deref(), expected);
        }
    }
}
