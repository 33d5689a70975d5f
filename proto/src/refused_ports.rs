//! The ways a Service can be exposed beyond its cluster IP. When a node refuses to open a Service's port, it reports
//! one of these in `RefusedPort.request`.

/// A `nodePort`, on all addresses of each node.
pub const NODE_PORT: &str = "NodePort";
/// A LoadBalancer port, on all addresses of each node.
pub const LOAD_BALANCER: &str = "LoadBalancer";
/// A port on one of the `externalIPs`.
pub const EXTERNAL_IP: &str = "ExternalIP";
