//! Reports this node's WireGuard state in the Node's `status.network`. A *path* is the connection to one other node.
//! The *stage* is the step of the cluster's encryption rollout: Off, Prepared, Sending or On.
//!
//! A joining node changes a path on every other node twice: first it is undecided, and then it works. So changes that
//! affect only paths are debounced, and usually revert before they cost a write.

use std::net::IpAddr;
use std::path::Path;

use minipod_proto::encryption::MAX_PATHS;
use minipod_proto::v1::{self, EncryptionStage};

use crate::net::encryption::{EncryptionReport, NodeKey, PublicKey, Stage};

/// Maximum length of the error message in the node's status, in characters.
pub(super) const MAX_PROBLEM_CHARS: usize = 1_000;

/// What other nodes need to reach this node with WireGuard.
#[derive(Debug, Clone, Default)]
pub struct LocalPeer {
    /// `None` while the agent cannot write the key.
    pub key: Option<PublicKey>,
    /// The UDP port.
    pub port: u16,
    /// The machine's own addresses.
    pub addresses: Vec<IpAddr>,
    /// Set by `--behind-nat`. The API server also detects NAT itself.
    pub is_behind_nat: bool,
}

impl LocalPeer {
    /// Loads or generates the key, unless it is already known. An unencrypted cluster works without it, even on a full
    /// disk.
    pub fn load_key(&mut self, data_dir: &Path) {
        if self.key.is_none() {
            match NodeKey::load_or_create(data_dir) {
                Ok(key) => self.key = Some(key.public()),
                Err(error) => tracing::debug!(%error, "the node has no key for WireGuard"),
            }
        }
    }

    /// The value of `status.network`. The key in the report takes precedence, because the key's file may have changed.
    #[must_use]
    pub fn status(&self, report: &EncryptionReport) -> v1::NodeNetwork {
        v1::NodeNetwork {
            stage: EncryptionStage::from(report.stage).into(),
            problem: report.problem.iter().flat_map(|problem| problem.chars()).take(MAX_PROBLEM_CHARS).collect(),
            public_key: report.key.or(self.key).map(|key| key.to_string()).unwrap_or_default(),
            port: self.port.into(),
            addresses: self.addresses.iter().map(IpAddr::to_string).collect(),
            is_behind_nat: self.is_behind_nat,
            implementation: report.implementation.to_owned(),
            paths: report.paths.iter().take(MAX_PATHS).cloned().collect(),
            more_paths: i32::try_from(report.paths.len().saturating_sub(MAX_PATHS)).unwrap_or(i32::MAX),
            ..v1::NodeNetwork::default()
        }
    }
}

/// How soon a new report must appear in the node's status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReportUrgency {
    Never,
    Later,
    Now,
}

/// The network's latest report, and the one that the node's status shows.
#[derive(Debug, Default)]
pub(super) struct DebouncedReport {
    pub(super) latest: EncryptionReport,
    pub(super) shown: EncryptionReport,
    /// The stage that an unencrypted node received when it registered, kept until the API server sends its peers along
    /// with the routes. A report without peers lists no paths, which would mean that all paths work.
    pub(super) without_peers: Option<Stage>,
}

impl DebouncedReport {
    /// Records the stage from a registration response.
    pub(super) fn record_registration(&mut self, stage: Stage) {
        self.without_peers = (self.shown.wanted == Stage::Off && stage != Stage::Off).then_some(stage);
    }

    /// Records the network's latest report.
    pub(super) fn record(&mut self, report: EncryptionReport) -> ReportUrgency {
        self.latest = report;
        let summary = |report: &EncryptionReport| (report.wanted, report.stage, report.implementation, report.key);
        if summary(&self.latest) != summary(&self.shown) || self.latest.problem != self.shown.problem {
            ReportUrgency::Now
        } else if self.latest.paths == self.shown.paths {
            ReportUrgency::Never
        } else {
            ReportUrgency::Later
        }
    }

    /// Publishes the latest report, unless the node waits for its peers. Returns whether the status changes.
    pub(super) fn show_latest(&mut self) -> bool {
        let is_new = self.without_peers.is_none() && self.latest != self.shown;
        if is_new {
            self.shown.clone_from(&self.latest);
        }
        is_new
    }
}

/// The likely cause of a broken unencrypted network on a node that advertises the address `named`, but whose packets
/// come from `seen`.
pub(super) fn translated_address(named: IpAddr, seen: IpAddr) -> String {
    format!(
        "this node names the address {named}, but its packets come from {seen}: if the router passes all packets for \
         {seen} to this machine, use `minictl join --address {seen}` or the agent's --node-ip={seen}; behind any other \
         NAT, run `minictl network encrypt`"
    )
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::NodePath;

    use super::*;

    fn report(stage: Stage, paths: usize) -> EncryptionReport {
        EncryptionReport { wanted: stage, stage, paths: vec![NodePath::default(); paths], ..Default::default() }
    }

    #[test]
    fn a_briefly_pending_path_triggers_no_status_report() {
        let mut reports = DebouncedReport::default();
        assert_eq!(reports.record(report(Stage::On, 0)), ReportUrgency::Now);
        assert!(reports.show_latest());
        assert_eq!(reports.record(report(Stage::On, 1)), ReportUrgency::Later);
        assert_eq!(reports.record(report(Stage::On, 0)), ReportUrgency::Never);
        assert!(!reports.show_latest());

        let failed = EncryptionReport { problem: Some("no device".into()), ..report(Stage::On, 0) };
        assert_eq!(reports.record(failed), ReportUrgency::Now);
    }

    #[test]
    fn a_new_node_reports_its_encryption_stage_only_once_it_has_its_peers() {
        let mut reports = DebouncedReport::default();
        reports.record_registration(Stage::On);
        reports.record(report(Stage::On, 0));
        assert!(!reports.show_latest() && reports.shown.stage == Stage::Off);
        reports.without_peers = None;
        assert!(reports.show_latest());
        reports.record_registration(Stage::On);
        assert_eq!(reports.without_peers, None, "a new session must not make the node wait");
    }

    #[test]
    fn the_status_has_the_key_that_the_node_encrypts_with() {
        let read = PublicKey([1; 32]);
        let used = PublicKey([2; 32]);
        let peer = LocalPeer { key: Some(read), ..LocalPeer::default() };
        for (key, want) in [(None, read), (Some(used), used)] {
            assert_eq!(peer.status(&EncryptionReport { key, ..Default::default() }).public_key, want.to_string());
        }
    }

    #[test]
    fn the_status_has_a_bounded_size() {
        let long = EncryptionReport { problem: Some("ä".repeat(5_000)), ..report(Stage::Sending, MAX_PATHS + 3) };
        let status = LocalPeer::default().status(&long);
        assert_eq!((status.stage(), status.paths.len(), status.more_paths), (EncryptionStage::Sending, MAX_PATHS, 3));
        assert_eq!(status.problem.chars().count(), MAX_PROBLEM_CHARS);
    }
}
