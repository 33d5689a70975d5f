//! The values of `RefusedPort.request`: the ways in which a Service can be exposed beyond its cluster IP.

/// A `nodePort`, at all addresses of each node.
pub const NODE_PORT: &str = "NodePort";
/// A port of a LoadBalancer, at all addresses of each node.
pub const LOAD_BALANCER: &str = "LoadBalancer";
/// A port at one of the `externalIPs`.
pub const EXTERNAL_IP: &str = "ExternalIP";
