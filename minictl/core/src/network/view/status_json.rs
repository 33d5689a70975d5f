//! The JSON of `minictl network status`.

use minipod_proto::Resource;
use minipod_proto::cluster_ip_sources::AllowedSources;
use minipod_proto::encryption::{is_absent, is_relay};
use minipod_proto::v1::{EncryptionStage, Node};
use serde::Serialize;

use super::allowed_sources::{has_boundary, routing_fault};
use super::ipv6;
use super::paths::PathAnomaly;
use super::{NetworkReports, Severity, is_behind_nat};

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Report<'a> {
    /// `None` if the cluster's stage is not known.
    encryption: Option<&'static str>,
    nodes: Vec<NodeReport<'a>>,
    findings: Vec<Finding>,
    /// `None` if the user may not read them.
    cluster_ip_source_ranges: Option<Vec<String>>,
    /// `None` if the user may not read the setting.
    ipv6_egress: Option<&'static str>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct NodeReport<'a> {
    name: &'a str,
    reachable: bool,
    encryption: &'static str,
    wireguard: Option<&'a str>,
    port: Option<i32>,
    behind_nat: bool,
    relay: bool,
    can_restrict_cluster_ips: bool,
    has_ipv6_egress: bool,
    ipv6_problem: Option<&'a str>,
    /// Only the paths that are not direct and healthy.
    paths: Vec<Path<'a>>,
    omitted_path_count: i64,
}

#[derive(Serialize)]
#[serde(tag = "state", rename_all_fields = "camelCase")]
enum Path<'a> {
    Broken { node: &'a str },
    Undecided { node: &'a str },
    Relayed { node: &'a str, relay: &'a str },
    ReducedMtu { node: &'a str, mtu_bytes: i32 },
}

#[derive(Serialize)]
struct Finding {
    severity: Severity,
    message: String,
}

impl Report<'_> {
    pub fn add_note(&mut self, message: String) {
        self.findings.push(Finding { severity: Severity::Note, message });
    }
}

pub fn report<'a>(
    stage: EncryptionStage,
    nodes: &'a [Node],
    allowed: Option<&AllowedSources>,
    ipv6_setting: Option<&ipv6::Setting>,
) -> Report<'a> {
    let reports = NetworkReports::new(nodes);
    let mut findings = Vec::new();
    for finding in reports.findings() {
        findings.push(Finding { severity: finding.severity, message: finding.text });
    }
    if stage == EncryptionStage::On {
        let faults = nodes.iter().filter_map(routing_fault);
        findings.extend(faults.map(|message| Finding { severity: Severity::Fault, message }));
    }
    for problem in allowed.into_iter().flat_map(|allowed| &allowed.problems) {
        findings.push(Finding { severity: Severity::Risk, message: format!("a source range is ignored: {problem}") });
    }
    for message in ipv6::warnings(ipv6_setting, nodes) {
        findings.push(Finding { severity: Severity::Risk, message });
    }

    Report {
        encryption: (stage != EncryptionStage::Unspecified).then(|| stage.name()),
        nodes: nodes.iter().map(|node| node_report(&reports, node)).collect(),
        findings,
        cluster_ip_source_ranges: allowed.map(|allowed| allowed.ranges.iter().map(ToString::to_string).collect()),
        ipv6_egress: ipv6_setting.map(|setting| setting.as_ref().copied().unwrap_or_default().name()),
    }
}

fn node_report<'a>(reports: &NetworkReports<'_>, node: &'a Node) -> NodeReport<'a> {
    let network = node.network();
    let anomalies = if is_absent(node) { Vec::new() } else { reports.shapes(node) };
    let paths = anomalies.into_iter().map(|(node, anomaly)| match anomaly {
        PathAnomaly::Broken => Path::Broken { node },
        PathAnomaly::Undecided => Path::Undecided { node },
        PathAnomaly::Relayed(relay) => Path::Relayed { node, relay },
        PathAnomaly::Narrow(mtu_bytes) => Path::ReducedMtu { node, mtu_bytes },
    });

    NodeReport {
        name: node.name(),
        reachable: !is_absent(node),
        encryption: node.encryption_stage().name(),
        wireguard: network.map(|network| network.implementation.as_str()).filter(|name| !name.is_empty()),
        port: network.map(|network| network.port),
        behind_nat: is_behind_nat(node),
        relay: is_relay(node),
        can_restrict_cluster_ips: has_boundary(node),
        has_ipv6_egress: ipv6::has_egress(node),
        ipv6_problem: ipv6::problem(node),
        paths: paths.collect(),
        omitted_path_count: network.map_or(0, |network| network.more_paths.into()),
    }
}
