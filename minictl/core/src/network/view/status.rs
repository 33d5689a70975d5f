//! The output of `minictl network status`, and the line about the network in `minictl describe node`.

use minipod_proto::Resource;
use minipod_proto::encryption::{is_absent, is_relay, network_word};
use minipod_proto::v1::{EncryptionStage, Node};

use super::paths::PathAnomaly;
use super::{NetworkReports, Severity, is_behind_nat, shortened};
use crate::view::table::Table;
use crate::view::text;

/// The cluster's stage of enabling WireGuard encryption, a row for each node, and the findings.
pub fn page(stage: EncryptionStage, nodes: &[Node]) -> String {
    let meaning = match stage {
        EncryptionStage::Unspecified => "the table has the stage of each node",
        EncryptionStage::Off => "nodes send unencrypted packets",
        EncryptionStage::Prepared => "nodes send unencrypted packets, and accept encrypted ones too",
        EncryptionStage::Sending => "nodes send encrypted packets, and accept unencrypted ones too",
        EncryptionStage::On => "nodes send and accept only encrypted packets",
    };
    let mut page = format!("encryption: {} ({meaning})\n", stage.name());
    let reports = NetworkReports::new(nodes);
    let mut table = Table::new(&["NAME", "STAGE", "WIREGUARD", "PORT", "NAT", "RELAY", "PATHS"]);

    for node in nodes {
        let (implementation, port) = match node.network() {
            None => (if node.has_agent() { "<unknown>" } else { "<no agent>" }, "<none>".to_owned()),
            Some(network) if network.implementation.is_empty() => ("<none>", network.port.to_string()),
            Some(network) => (network.implementation.as_str(), network.port.to_string()),
        };
        let [nat, relay] = [is_behind_nat(node), is_relay(node)].map(|holds| if holds { "yes" } else { "no" });
        let stage = node.encryption_stage().name();
        let paths = paths_cell(&reports, node);
        table.row([node.name(), stage, implementation, &port, nat, relay, &paths].map(str::to_owned));
    }

    if !table.is_empty() {
        page += &table.render(true);
    }

    for finding in shortened(reports.findings()) {
        let title = match finding.severity {
            Severity::Fault => "broken",
            Severity::Risk => "warning",
            Severity::Note => "note",
        };
        page += &format!("{title}: {}\n", text::line(&finding.text));
    }

    page
}

/// Counts the unusual paths of a node: `1 broken, 2 relayed`.
fn paths_cell(reports: &NetworkReports<'_>, node: &Node) -> String {
    if is_absent(node) {
        return "<out of contact>".to_owned();
    }

    let mut counts = [("broken", 0), ("undecided", 0), ("relayed", 0), ("narrow", 0), ("more", 0)];
    for (_, shape) in reports.shapes(node) {
        let position = match shape {
            PathAnomaly::Broken => 0,
            PathAnomaly::Undecided => 1,
            PathAnomaly::Relayed(_) => 2,
            PathAnomaly::Narrow(_) => 3,
        };
        counts[position].1 += 1;
    }

    counts[4].1 = node.network().map_or(0, |network| network.more_paths);
    let parts: Vec<String> =
        counts.iter().filter(|(_, count)| *count > 0).map(|(word, count)| format!("{count} {word}")).collect();
    match (parts.is_empty(), node.encryption_stage(), node.network_problem()) {
        (false, ..) => parts.join(", "),
        (true, _, Some(_)) if !node.is_ready() => "broken".to_owned(),
        (true, EncryptionStage::Off, _) => network_word(node).to_owned(),
        (true, ..) => "direct".to_owned(),
    }
}

/// A node's network status, in one line. `None` if its agent has reported none.
pub fn summary(node: &Node) -> Option<String> {
    let network = node.network()?;
    let mut parts = vec![format!("encryption {}", node.encryption_stage().name())];
    if !network.implementation.is_empty() {
        parts.push(format!("{} at UDP port {}", network.implementation, network.port));
    }

    parts.extend(network.is_behind_nat.then(|| "behind NAT".to_owned()));
    if !network.seen_address.is_empty() {
        parts.push(format!("seen as {}", network.seen_address));
    }

    parts.extend(is_relay(node).then(|| "may be a relay".to_owned()));
    Some(parts.join(", "))
}
