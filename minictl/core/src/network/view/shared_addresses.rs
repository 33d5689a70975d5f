//! Finds nodes on different machines that have the same address, as in two homes that both use 192.168.1.0/24.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use minipod_proto::Resource;
use minipod_proto::v1::Node;

use super::{NetworkFinding, NetworkReports, Severity, listed};

impl NetworkReports<'_> {
    /// One finding for each address that several machines have. With `only`, just for the address of that node.
    pub(super) fn shared_addresses(&self, only: Option<&Node>) -> Vec<NetworkFinding> {
        let mut holders: BTreeMap<IpAddr, Vec<&Node>> = BTreeMap::new();
        for &node in self.present.values() {
            if let Some(address) = address_of(node)
                && only.is_none_or(|only| address_of(only) == Some(address))
            {
                holders.entry(address).or_default().push(node);
            }
        }

        let mut findings = Vec::new();
        for (address, nodes) in holders {
            // Several agents on one machine do share its address.
            let machines = BTreeSet::from_iter(nodes.iter().map(|node| boot_id(node)));
            if machines.len() > 1 {
                let text = format!(
                    "{} have the same address {address}, so other nodes do not reach their hostNetwork pods and \
                     hostPorts: give one of the machines another address",
                    listed(&Vec::from_iter(nodes.iter().map(|node| node.name())))
                );
                findings.push(NetworkFinding { severity: Severity::Risk, id: address.to_string(), text });
            }
        }
        findings
    }
}

fn address_of(node: &Node) -> Option<IpAddr> {
    node.address("InternalIP")?.parse().ok()
}

fn boot_id(node: &Node) -> &str {
    node.status().node_info.as_ref().map_or("", |info| &info.boot_id)
}

#[cfg(test)]
mod tests {
    use super::super::fixture::nodes;
    use super::*;

    #[test]
    fn only_running_nodes_on_different_machines_share_an_address() {
        for (cluster, boot_ids, want) in [
            ("a On; b On; c On ipv6", "123", Some("nodes a and b have the same address 192.0.2.1")),
            ("a On; b On; c On ipv6", "113", None),
            ("a On; b On absent; c On ipv6", "123", None),
        ] {
            let mut nodes = nodes(cluster);
            for (node, boot_id) in nodes.iter_mut().zip(boot_ids.chars()) {
                node.status_mut().node_info.get_or_insert_default().boot_id = boot_id.to_string();
            }
            let reports = NetworkReports::new(&nodes);

            for findings in [reports.findings(), reports.findings_for(&nodes[0])] {
                let starts = Vec::from_iter(findings.iter().filter_map(|finding| finding.text.split(',').next()));
                assert_eq!(starts, Vec::from_iter(want), "{cluster} {boot_ids}");
            }
            assert_eq!(reports.findings_for(&nodes[2]), []);
        }
    }
}
