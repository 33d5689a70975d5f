//! The JSON report of `minictl scrub`.

use minipod_proto::v1::scrub_request::Daemon;
use minipod_proto::v1::{DiskDamage, ScrubbedArea, Time};
use serde::Serialize;

use super::non_empty;
use crate::view::scrub::DaemonScrub;

#[derive(Debug, Serialize)]
pub struct ScrubReport<'a> {
    clean: bool,
    items: Vec<DaemonItem<'a>>,
}

#[derive(Debug, Serialize)]
struct DaemonItem<'a> {
    kind: &'static str,
    name: &'a str,
    error: Option<&'a str>,
    areas: Vec<AreaItem<'a>>,
    findings: Vec<FindingItem<'a>>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct AreaItem<'a> {
    name: &'a str,
    checked_at: Option<Time>,
    read_bytes: u64,
    running: bool,
    error: Option<&'a str>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct FindingItem<'a> {
    area: &'a str,
    path: &'a str,
    damage: &'a str,
    found_at: Option<Time>,
    repaired: bool,
    repaired_from: Option<&'a str>,
    remedy: Option<&'a str>,
}

pub fn report(scrubs: &[DaemonScrub]) -> ScrubReport<'_> {
    ScrubReport { clean: scrubs.iter().all(DaemonScrub::is_clean), items: scrubs.iter().map(daemon_item).collect() }
}

fn daemon_item(scrub: &DaemonScrub) -> DaemonItem<'_> {
    let (kind, name) = match &scrub.daemon {
        Daemon::Node(node) => ("Node", node),
        Daemon::Server(address) => ("APIServer", address),
    };

    DaemonItem {
        kind,
        name,
        error: scrub.error.as_deref(),
        areas: scrub.status.areas.iter().map(|area| area_item(area, &scrub.status.pending_areas)).collect(),
        findings: scrub.status.findings.iter().map(finding_item).collect(),
    }
}

fn area_item<'a>(area: &'a ScrubbedArea, pending: &[String]) -> AreaItem<'a> {
    AreaItem {
        name: &area.name,
        checked_at: area.completed,
        read_bytes: area.read_bytes,
        running: pending.contains(&area.name),
        error: area.failure.as_ref().map(|failure| failure.reason.as_str()),
    }
}

fn finding_item(finding: &DiskDamage) -> FindingItem<'_> {
    FindingItem {
        area: &finding.area,
        path: &finding.path,
        damage: &finding.damage,
        found_at: finding.since,
        repaired: finding.is_repaired,
        repaired_from: non_empty(&finding.source),
        remedy: non_empty(&finding.remedy),
    }
}
