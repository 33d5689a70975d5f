//! Describes what the probes from the nodes' pod networks have found: firewalls that block pods, and broken paths.

use minipod_diagnosis::network::{NetworkDiagnosis, NetworkFault};
use minipod_proto::Resource;
use minipod_proto::v1::Node;

use super::paths::PathAnomaly;
use super::{NetworkFinding, NetworkReports, Severity};

impl NetworkReports<'_> {
    /// The failures of pod traffic: all of them, or those that affect one node.
    pub(super) fn pod_traffic(&self, only: Option<&Node>) -> Vec<NetworkFinding> {
        let diagnosis = NetworkDiagnosis::new(self.present.values().copied().chain(only));
        let is_affected = |node: &&Node| only.is_none_or(|only| only.name() == node.name());
        let is_wanted = |fault: &NetworkFault<'_>| fault.nodes.iter().any(is_affected);

        let mut findings = Vec::new();
        for fault in diagnosis.blocked_nodes().into_iter().filter(is_wanted) {
            findings.push(finding(format!("blocked {}", fault.nodes[0].name()), &fault));
        }
        if let Some(fault) = diagnosis.broken_paths().filter(|fault| is_wanted(fault) && self.adds_to_paths(fault)) {
            findings.push(finding("broken paths".to_owned(), &fault));
        }

        findings
    }

    /// Whether the probes know more than the messages about WireGuard's paths.
    fn adds_to_paths(&self, fault: &NetworkFault<'_>) -> bool {
        let has_message = self.shapes(fault.nodes[0]).iter().any(|(_, shape)| *shape == PathAnomaly::Broken);
        fault.since.is_some() && !(has_message && fault.remedy.is_empty())
    }
}

fn finding(id: String, fault: &NetworkFault<'_>) -> NetworkFinding {
    let remedy = if fault.remedy.is_empty() { String::new() } else { format!("; {}", fault.remedy) };
    NetworkFinding { severity: Severity::Fault, id, text: fault.cause() + &remedy }
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::{PodPathFailure, Time};

    use super::*;
    use crate::network::view::fixture::nodes;

    fn texts(findings: Vec<NetworkFinding>) -> Vec<String> {
        findings.into_iter().map(|finding| finding.text).collect()
    }

    fn set_failure(node: &mut Node, failure: PodPathFailure) {
        let failure = PodPathFailure { since: Some(Time::default()), ..failure };
        node.status_mut().warnings.get_or_insert_default().pod_path = Some(failure);
    }

    #[test]
    fn a_blocked_node_is_shown_with_its_firewall_and_the_fix() {
        let mut nodes = nodes("a On; b On");
        let cause = "ufw".to_owned();
        let fix = "run `x`".to_owned();
        set_failure(&mut nodes[0], PodPathFailure { lacks_dns: true, cause, fix, ..PodPathFailure::default() });
        let reports = NetworkReports::new(&nodes);

        let want = [
            "pods on node a cannot reach the DNS server: ufw on node a probably drops the packets; on node a, run `x`",
        ];
        assert_eq!(texts(reports.findings()), want);
        assert_eq!(texts(reports.findings_for(&nodes[0])), want);
        assert_eq!(texts(NetworkReports::default().findings_for(&nodes[0])), want);
        assert!(reports.findings_for(&nodes[1]).is_empty());
    }

    #[test]
    fn a_path_is_shown_when_both_ends_miss_each_other() {
        let mut nodes = nodes("a On; b On; c On");
        let lacks = |name: &str| PodPathFailure { lacked_nodes: vec![name.to_owned()], ..PodPathFailure::default() };
        set_failure(&mut nodes[0], lacks("b"));
        assert!(NetworkReports::new(&nodes).findings().is_empty());

        set_failure(&mut nodes[1], lacks("a"));
        assert_eq!(
            texts(NetworkReports::new(&nodes).findings()),
            ["pods on node a and on node b cannot reach each other"]
        );
    }

    #[test]
    fn the_port_of_a_relay_that_both_ends_reach_is_not_blamed() {
        for (cluster, firewall, want) in [
            ("a On nat !b; b On nat; r On relay", "firewalld", "--zone=trusted --add-interface=mpw+"),
            ("a On nat !b; b On nat; r On relay", "", "let its firewall forward"),
            ("a On !r; b On; r On", "firewalld", "7657 on nodes a and r; if that is done, on node r, run"),
            ("a On nat !b; b On nat !r; r On relay", "firewalld", "open UDP port 7657 on node r"),
        ] {
            let mut nodes = nodes(cluster);
            firewall.clone_into(&mut nodes[2].status_mut().network.get_or_insert_default().host_firewall);
            let text = texts(NetworkReports::new(&nodes).findings_for(&nodes[0])).concat();
            assert!(text.contains(want) && text.contains("7657") == want.contains("7657"), "{text}");
        }
    }
}
