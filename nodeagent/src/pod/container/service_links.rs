//! Service links: the environment variables with a Service's address, such as `REDIS_SERVICE_HOST` and `REDIS_PORT`.

use std::net::SocketAddrV4;
use std::sync::Arc;

use minipod_proto::v1::{ServiceRoute, service_route::Port};

/// The Kubernetes API's Service. Pods in every namespace get its variables, but only if they can reach the API.
const API_SERVICE: &str = "default/kubernetes";

/// The environment variables for `services`, plus those that point Kubernetes client libraries at the API address
/// `api`.
pub(super) fn variables(services: &[Arc<ServiceRoute>], api: Option<SocketAddrV4>) -> Vec<(String, String)> {
    let api = api.map(|address| ServiceRoute {
        key: API_SERVICE.into(),
        cluster_ip: address.ip().to_string(),
        ports: vec![Port { name: "https".into(), protocol: "TCP".into(), port: address.port().into(), node_port: 0 }],
        ..ServiceRoute::default()
    });
    let others = services.iter().map(Arc::as_ref).filter(|service| service.key != API_SERVICE);
    // The API's variables come last, so that no Service can override them.
    others.chain(&api).flat_map(of_service).collect()
}

/// The variables of one Service. A Service without a cluster IP has none.
fn of_service(service: &ServiceRoute) -> Vec<(String, String)> {
    let host = &service.cluster_ip;
    let Some(first) = service.ports.first().filter(|_| !matches!(host.as_str(), "" | "None")) else {
        return Vec::new();
    };

    let upper = |name: &str| name.to_ascii_uppercase().replace('-', "_");
    let prefix = upper(service.key.rsplit('/').next().unwrap_or_default());
    let mut all = Vec::new();
    let mut add = |name: &str, value: String| all.push((format!("{prefix}_{name}"), value));
    add("SERVICE_HOST", host.clone());
    add("SERVICE_PORT", first.port.to_string());
    for port in service.ports.iter().filter(|port| !port.name.is_empty()) {
        add(&format!("SERVICE_PORT_{}", upper(&port.name)), port.port.to_string());
    }

    // The remaining variables use the Docker links format.
    for (index, port) in service.ports.iter().enumerate() {
        let protocol = port.protocol.to_ascii_lowercase();
        let url = format!("{protocol}://{host}:{}", port.port);
        if index == 0 {
            add("PORT", url.clone());
        }

        let stem = format!("PORT_{}_{}", port.port, port.protocol);
        add(&stem, url);
        add(&format!("{stem}_PROTO"), protocol);
        add(&format!("{stem}_PORT"), port.port.to_string());
        add(&format!("{stem}_ADDR"), host.clone());
    }

    all
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::{Container, EnvVar, Pod};

    use super::*;
    use crate::pod::container::env::environment;
    use crate::pod_context::PodContext;

    fn service(name: &str, cluster_ip: &str) -> Arc<ServiceRoute> {
        let port = |name: &str, protocol: &str, port| Port {
            name: name.into(),
            protocol: protocol.into(),
            port,
            node_port: 0,
        };
        let ports = vec![port("my-web", "TCP", 80), port("dns", "UDP", 53)];
        Arc::new(ServiceRoute {
            key: format!("shop/{name}"),
            cluster_ip: cluster_ip.into(),
            ports,
            ..Default::default()
        })
    }

    #[test]
    fn the_manifest_can_reference_and_override_service_environment_variables() {
        let services = vec![service("a-b", "10.43.0.9"), service("headless", "None"), service("external", "")];
        let variable = |name: &str, value: &str| EnvVar { name: name.into(), value: value.into(), value_from: None };
        let env = vec![variable("URL", "$(A_B_PORT)/x"), variable("A_B_SERVICE_PORT", "own")];
        let pod_context = PodContext { services, ..PodContext::default() };
        let made = environment(&Pod::default(), &Container { env, ..Container::default() }, &[], &pod_context);
        let found: Vec<String> =
            made.expect("made").own.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let expected = "A_B_PORT=tcp://10.43.0.9:80 A_B_PORT_53_UDP=udp://10.43.0.9:53 A_B_PORT_53_UDP_ADDR=10.43.0.9 \
            A_B_PORT_53_UDP_PORT=53 A_B_PORT_53_UDP_PROTO=udp A_B_PORT_80_TCP=tcp://10.43.0.9:80 \
            A_B_PORT_80_TCP_ADDR=10.43.0.9 A_B_PORT_80_TCP_PORT=80 A_B_PORT_80_TCP_PROTO=tcp \
            A_B_SERVICE_HOST=10.43.0.9 A_B_SERVICE_PORT=own A_B_SERVICE_PORT_DNS=53 A_B_SERVICE_PORT_MY_WEB=80 \
            URL=tcp://10.43.0.9:80/x";
        assert_eq!(found.join(" "), expected);
    }
}
