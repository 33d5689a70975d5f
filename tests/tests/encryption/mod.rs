//! Tests the encrypted network between nodes, on clusters of real processes. The crate `nodeagent/network` tests its
//! routes, rules and paths. These tests show that the daemons work together.

mod anywhere;
mod boundary;
pub mod firewalls;
mod ipv6;
mod markers;
mod switch;

/// The string that must never be readable between the nodes. It is also a valid Service name and file name.
const MARKER: &str = "open-secret";

/// A capture filter for the packets that an encrypted cluster never sends in plaintext: pod traffic, traffic between
/// the nodes' auxiliary addresses (240.0.0.0/4), and the overlay tunnel.
fn plain_packets(cluster: &minipod_tests::cluster::Cluster) -> String {
    format!("net {} or net 240.0.0.0/4 or udp port 7659", cluster.local.names().cluster_cidr())
}
