//! A web site with routes and clients, for testing the gateway (the built-in reverse proxy).

pub mod client;
pub mod load;

use std::net::Ipv4Addr;
use std::process::Command;

use crate::cluster::{Cluster, text};
use crate::wait;

/// The `web` Deployment and Service. Each response is `version N for CLIENT`. `/peer` returns the source address of the
/// gateway's connection.
pub const WEB: &str = r#"
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
      - name: web
        image: minipod.local/nginx
        imagePullPolicy: Never
        command: [sh, -c, 'echo "$CONFIG" >/etc/nginx/nginx.conf; exec nginx']
        env:
        - {name: VERSION, value: "1"}
        - name: CONFIG
          value: |
            daemon off;
            events {}
            http {
              access_log off;
              server {
                listen 8080;
                location / { return 200 "version $(VERSION) for $http_x_forwarded_for"; }
                location /peer { return 200 "$remote_addr"; }
              }
            }
        ports: [{name: http, containerPort: 8080}]
        readinessProbe: {tcpSocket: {port: http}, periodSeconds: 1}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec:
  selector: {app: web}
  ports: [{port: 80, targetPort: http}]
"#;

/// The Gateway API CRDs, without schemas and defaults. The conformance suite runs with the real ones.
#[must_use]
pub fn definitions() -> String {
    let definition = |(kind, plural, scope): (&str, &str, &str)| {
        format!(
            "apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: {plural}.gateway.networking.k8s.io
  annotations: {{api-approved.kubernetes.io: 'unapproved, for tests'}}
spec:
  group: gateway.networking.k8s.io
  scope: {scope}
  names: {{kind: {kind}, plural: {plural}}}
  versions:
  - name: v1
    served: true
    storage: true
    subresources: {{status: {{}}}}
    schema: {{openAPIV3Schema: {{type: object, x-kubernetes-preserve-unknown-fields: true}}}}
"
        )
    };

    let kinds = [
        ("GatewayClass", "gatewayclasses", "Cluster"),
        ("Gateway", "gateways", "Namespaced"),
        ("HTTPRoute", "httproutes", "Namespaced"),
        ("GRPCRoute", "grpcroutes", "Namespaced"),
    ];
    kinds.map(definition).join("---\n")
}

/// The manifest of a Gateway that requests this address and routes all requests to the Service `web`.
#[must_use]
pub fn gateway(name: &str, address: Ipv4Addr) -> String {
    format!(
        "apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {{name: {name}}}
spec:
  gatewayClassName: minipod
  addresses: [{{value: {address}}}]
  listeners: [{{name: http, protocol: HTTP, port: 80}}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {{name: {name}}}
spec: {{parentRefs: [{{name: {name}}}], rules: [{{backendRefs: [{{name: web, port: 80}}]}}]}}
"
    )
}

/// The manifest of an Ingress that routes a host to the Service `web`.
#[must_use]
pub fn ingress(name: &str, host: &str) -> String {
    let path = "{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}";
    let spec = format!("{{ingressClassName: minipod, rules: [{{host: {host}, http: {{paths: [{path}]}}}}]}}");
    format!("apiVersion: networking.k8s.io/v1\nkind: Ingress\nmetadata: {{name: {name}}}\nspec: {spec}\n")
}

/// The address of the node with this index.
#[must_use]
pub fn node_ip(cluster: &Cluster, index: usize) -> Ipv4Addr {
    cluster.local.names().node_ip(index)
}

/// A free address of the nodes' network.
#[must_use]
pub fn free_address(cluster: &Cluster, last: u8) -> Ipv4Addr {
    let [a, b, c, _] = node_ip(cluster, 0).octets();
    Ipv4Addr::new(a, b, c, last)
}

/// The indexes of the nodes that currently have this virtual IP assigned.
#[must_use]
pub fn holders(cluster: &Cluster, address: Ipv4Addr) -> Vec<usize> {
    let has = |index: &usize| {
        let netns = cluster.local.names().netns(*index);
        let shown = Command::new("ip").args(["-n", &netns, "-4", "-o", "address"]).output().expect("ip starts");
        text(&shown.stdout).contains(&format!(" {address}/32 "))
    };
    (0..cluster.local.options().nodes.len()).filter(has).collect()
}

/// Waits until exactly one node owns the virtual IP, and it is not one of `others`.
pub fn until_vip_owner(cluster: &Cluster, address: Ipv4Addr, others: &[usize]) -> usize {
    wait::blocking(&format!("one holder of {address}"), || match holders(cluster, address)[..] {
        [one] if !others.contains(&one) => Ok(one),
        ref all => Err(format!("{all:?}")),
    })
}
