//! The output of `minictl scrub`.

use std::fmt::Write as _;

use minipod_columns::size;
use minipod_proto::v1::scrub_request::Daemon;
use minipod_proto::v1::{DiskDamage, ScrubStatus, ScrubbedArea, StoreMember, Time};

use super::table::Table;
use super::{age, text};

/// What one agent or API server has found in its files.
#[derive(Debug, Clone)]
pub struct DaemonScrub {
    pub daemon: Daemon,
    pub status: ScrubStatus,
    /// Why its files were not checked.
    pub error: Option<String>,
}

impl DaemonScrub {
    pub fn of_stopped_member(member: StoreMember) -> DaemonScrub {
        let error = format!("its datastore member does not work, so read its log: {}", member.problem);
        DaemonScrub { daemon: Daemon::Server(member.name), status: ScrubStatus::default(), error: Some(error) }
    }

    pub fn is_pending(&self) -> bool {
        !self.status.pending_areas.is_empty()
    }

    /// Whether nothing is known to be damaged, and no check has failed.
    pub fn is_clean(&self) -> bool {
        self.error.is_none()
            && self.status.findings.iter().all(|finding| finding.is_repaired)
            && self.status.areas.iter().all(|area| area.failure.is_none())
    }

    /// Records an error unless each area was read after `before`. A daemon that restarts forgets the request, and then
    /// shows old results.
    pub fn require_new_passes(&mut self, before: &ScrubStatus) {
        let is_old =
            |area: &ScrubbedArea| area.failure.is_none() && (area.completed.is_none() || before.areas.contains(area));
        if self.error.is_none() && self.status.areas.iter().any(is_old) {
            self.error = Some("it has restarted during the scrub; run the command again".to_owned());
        }
    }

    fn name(&self) -> String {
        match &self.daemon {
            Daemon::Node(node) => format!("node {node}"),
            Daemon::Server(address) => format!("API server {address}"),
        }
    }
}

/// One line about the passes that are still running.
pub fn progress(scrubs: &[DaemonScrub]) -> String {
    let pending = scrubs.iter().filter(|scrub| scrub.is_pending()).map(|scrub| {
        format!(
            "{} ({}: {})",
            scrub.name(),
            scrub.status.pending_areas.join(", "),
            size(scrub.status.pending_read_bytes)
        )
    });
    text::line(&format!("reading {}", Vec::from_iter(pending).join(", "))).into_owned()
}

/// A row for each area of each daemon, followed by the details of each finding and failure.
pub fn render(scrubs: &[DaemonScrub], now: Time) -> String {
    let mut table = Table::new(&["DAEMON", "FILES", "CHECKED", "READ", "RESULT"]);
    for scrub in scrubs {
        if scrub.status.areas.is_empty() {
            table.row([scrub.name(), "all".into(), "-".into(), "-".into(), "not checked".into()]);
        }

        for area in &scrub.status.areas {
            let checked = area.completed.map_or("not yet".to_owned(), |time| ago(Some(time), now));
            table.row([scrub.name(), area.name.clone(), checked, size(area.read_bytes), result(scrub, area)]);
        }
    }

    let mut output = table.render(true);
    for line in scrubs.iter().flat_map(|scrub| details(scrub, now)) {
        let _ = write!(output, "\n{}\n", text::block(&line));
    }
    output
}

fn ago(time: Option<Time>, now: Time) -> String {
    format!("{} ago", age::since(time, now))
}

fn result(scrub: &DaemonScrub, area: &ScrubbedArea) -> String {
    let findings = scrub.status.findings.iter().filter(|finding| finding.area == area.name);
    let (repaired, damaged): (Vec<&DiskDamage>, Vec<&DiskDamage>) = findings.partition(|finding| finding.is_repaired);

    let mut parts = Vec::new();
    if !damaged.is_empty() {
        parts.push(format!("{} DAMAGED", damaged.len()));
    }
    if !repaired.is_empty() {
        parts.push(format!("{} repaired", repaired.len()));
    }
    if area.failure.is_some() || scrub.error.is_some() {
        parts.push("incomplete".to_owned());
    }
    if scrub.status.pending_areas.contains(&area.name) {
        parts.push("running".to_owned());
    }

    if parts.is_empty() {
        return match (area.completed, area.read_bytes) {
            (None, _) => "-",
            (Some(_), 0) => "none stored",
            (Some(_), _) => "intact",
        }
        .to_owned();
    }
    parts.join(", ")
}

fn details(scrub: &DaemonScrub, now: Time) -> Vec<String> {
    let name = scrub.name();
    let mut lines = Vec::from_iter(scrub.error.iter().map(|error| format!("Not checked: {name}: {error}")));

    for failure in scrub.status.areas.iter().filter_map(|area| area.failure.as_ref()) {
        lines.push(format!("Incomplete: {} of {name}: {}", failure.area, failure.reason));
    }

    for DiskDamage { path, damage, is_repaired, source, remedy, since, .. } in &scrub.status.findings {
        lines.push(if *is_repaired {
            format!("Repaired on {name}: {path} {damage}\n  from {source}, {}", ago(*since, now))
        } else {
            format!("Damaged on {name}: {path} {damage}\n  fix: {remedy}")
        });
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    fn area(name: &str, completed_s: Option<i64>) -> ScrubbedArea {
        let completed = completed_s.map(|seconds| Time::from_unix(seconds, 0));
        ScrubbedArea { name: name.to_owned(), completed, read_bytes: 1, ..ScrubbedArea::default() }
    }

    fn of_node(areas: Vec<ScrubbedArea>, findings: Vec<DiskDamage>) -> DaemonScrub {
        let status = ScrubStatus { areas, findings, ..ScrubStatus::default() };
        DaemonScrub { daemon: Daemon::Node("a".to_owned()), status, error: None }
    }

    #[test]
    fn only_an_area_that_was_read_is_called_intact() {
        let damage = DiskDamage {
            area: "images".into(),
            path: "/layers/\u{1b}[2J".into(),
            damage: "is empty".into(),
            remedy: "load the image".into(),
            ..DiskDamage::default()
        };
        let scrub =
            of_node(vec![area("keys", Some(90)), area("records", None), area("images", Some(90))], vec![damage]);
        assert!(!scrub.is_clean());

        let output = render(&[scrub], Time::from_unix(100, 0));
        let lines: Vec<&str> = output.lines().collect();
        assert!(lines[1].contains("10s ago") && lines[1].ends_with("intact"), "{output}");
        assert!(lines[2].contains("not yet") && lines[2].ends_with('-'), "{output}");
        assert!(lines[3].ends_with("1 DAMAGED"), "{output}");
        assert!(output.ends_with("is empty\n  fix: load the image\n") && !output.contains('\u{1b}'), "{output}");
    }

    #[test]
    fn old_results_of_a_restarted_daemon_are_no_success() {
        let before = of_node(vec![area("keys", Some(1)), area("images", Some(1))], Vec::new()).status;
        for (keys, images, is_clean) in [(Some(2), Some(2), true), (Some(2), Some(1), false), (None, Some(2), false)] {
            let mut scrub = of_node(vec![area("keys", keys), area("images", images)], Vec::new());
            scrub.require_new_passes(&before);
            assert_eq!(scrub.is_clean(), is_clean, "{keys:?} {images:?}");
        }
    }
}
