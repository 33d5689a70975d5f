//! The encrypted network between nodes, on clusters of real processes. The crate `nodeagent/network` tests its routes,
//! rules and paths. These tests show that the programs work together.

mod anywhere;
mod boundary;
mod markers;
mod switch;

/// The text that nobody between the nodes may read. It is also a valid name of a Service and of a file.
const MARKER: &str = "open-secret";

/// A filter for the packets that an encrypted cluster never sends in plaintext: those of its pods, those between the
/// auxiliary addresses of its nodes, and those of the tunnel.
fn plain_packets(cluster: &minipod_tests::cluster::Cluster) -> String {
    format!("net {} or net 240.0.0.0/4 or udp port 7659", cluster.local.names().cluster_cidr())
}
