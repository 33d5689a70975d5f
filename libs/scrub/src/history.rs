//! The findings and times of earlier passes, and their stored form: a `ScrubStatus` followed by its CRC-32.

use std::collections::BTreeSet;

use minipod_proto::v1::{DiskDamage, DiskReport, ScrubFailure, ScrubStatus, ScrubbedArea, Time};
use prost::Message;

use crate::area::Area;
use crate::pass::{Finding, Outcome};

/// How long a repair stays a warning that the disk is decaying.
const KEEP_REPAIRS_S: i64 = 7 * 86_400;
/// The most findings that are kept for each area. A dying disk can have millions.
const MAX_FINDINGS: usize = 200;
/// The most findings in a report, which is part of a record that the datastore rewrites often.
const MAX_REPORTED_FINDINGS: usize = 5;
const MAX_TEXT_CHARS: usize = 600;

/// The end of a pass over one area.
#[derive(Debug, Clone, Default)]
pub(crate) struct PassResult {
    pub findings: Vec<Finding>,
    pub read_bytes: u64,
    /// Why the pass is incomplete.
    pub failure: Option<String>,
    /// The paths that were known as unrepaired when the pass began. Those reported since then outlast it.
    pub known_before: BTreeSet<String>,
}

/// What a daemon knows about its files.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct History {
    areas: Vec<ScrubbedArea>,
    findings: Vec<DiskDamage>,
}

impl History {
    /// Returns `None` for damaged bytes.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (message, checksum) = bytes.split_last_chunk()?;
        if crc32fast::hash(message) != u32::from_le_bytes(*checksum) {
            return None;
        }

        let status = ScrubStatus::decode(message).ok()?;
        Some(Self { areas: status.areas, findings: status.findings })
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = self.status().encode_to_vec();
        bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
        bytes
    }

    pub fn status(&self) -> ScrubStatus {
        ScrubStatus { areas: self.areas.clone(), findings: self.findings.clone(), ..ScrubStatus::default() }
    }

    /// The part that the cluster's problems need. It is `None` and never changes on a healthy disk.
    pub fn report(&self) -> Option<DiskReport> {
        let failures: Vec<ScrubFailure> = self.areas.iter().filter_map(|area| area.failure.clone()).collect();
        if self.findings.is_empty() && failures.is_empty() {
            return None;
        }

        let repaired = self.findings.iter().filter(|finding| finding.is_repaired).count();
        Some(DiskReport {
            findings: self.findings.iter().take(MAX_REPORTED_FINDINGS).cloned().collect(),
            repaired_count: i32::try_from(repaired).unwrap_or(i32::MAX),
            unrepaired_count: i32::try_from(self.findings.len() - repaired).unwrap_or(i32::MAX),
            failures,
        })
    }

    /// Lists exactly these areas, and forgets what was found in others.
    pub fn set_areas(&mut self, areas: &[Area]) {
        self.areas = areas.iter().map(|&area| self.area(area)).collect();
        self.findings.retain(|finding| finding.is_repaired || areas.iter().any(|area| area.name() == finding.area));
    }

    pub fn unrepaired_paths(&self, area: Area) -> BTreeSet<String> {
        let unrepaired = self.findings.iter().filter(|finding| finding.area == area.name() && !finding.is_repaired);
        unrepaired.map(|finding| finding.path.clone()).collect()
    }

    /// When the area was last read, if that pass was complete and no damage remains.
    pub fn clean_at(&self, area: Area) -> Option<Time> {
        let scrubbed = self.area(area);
        let is_clean = scrubbed.failure.is_none() && self.unrepaired_paths(area).is_empty();
        if is_clean { scrubbed.completed } else { None }
    }

    /// Adds findings. Each replaces an earlier one for the same path.
    pub fn add(&mut self, area: Area, findings: &[Finding], now: Time) {
        for finding in findings {
            let mut damage = to_damage(area, finding, now);
            if let Some(index) = self.findings.iter().position(|known| known.path == damage.path) {
                let known = self.findings.remove(index);
                if !known.is_repaired && !damage.is_repaired {
                    damage.since = known.since;
                }
            }

            // Unrepaired damage comes first, so the limits drop repairs before it.
            let position = self.findings.partition_point(|known| order(known) <= order(&damage));
            self.findings.insert(position, damage);
            self.drop_excess(area);
        }
    }

    /// Records the end of a pass.
    pub fn finish(&mut self, area: Area, result: &PassResult, now: Time) {
        let mut scrubbed = self.area(area);
        if let Some(reason) = &result.failure {
            let since = scrubbed.failure.and_then(|failure| failure.since).or(Some(now));
            scrubbed.failure = Some(ScrubFailure { area: area.name().to_owned(), reason: shorten(reason), since });
        } else {
            scrubbed = ScrubbedArea { completed: Some(now), read_bytes: result.read_bytes, failure: None, ..scrubbed };

            let found: BTreeSet<String> = result.findings.iter().map(path_text).collect();
            self.findings.retain(|known| {
                known.is_repaired || found.contains(&known.path) || !result.known_before.contains(&known.path)
            });
        }

        match self.areas.iter_mut().find(|known| known.name == area.name()) {
            Some(known) => *known = scrubbed,
            None => self.areas.push(scrubbed),
        }
        self.add(area, &result.findings, now);

        // The clock may have been years ahead.
        let is_recent = |since: Time| since.seconds.abs_diff(now.seconds) < KEEP_REPAIRS_S.unsigned_abs();
        self.findings.retain(|finding| !finding.is_repaired || finding.since.is_some_and(is_recent));
    }

    pub fn forget_repairs(&mut self) {
        self.findings.retain(|finding| !finding.is_repaired);
    }

    fn area(&self, area: Area) -> ScrubbedArea {
        let known = self.areas.iter().find(|known| known.name == area.name()).cloned();
        known.unwrap_or_else(|| ScrubbedArea { name: area.name().to_owned(), ..ScrubbedArea::default() })
    }

    fn drop_excess(&mut self, area: Area) {
        let mut count = 0;
        self.findings.retain(|finding| {
            count += usize::from(finding.area == area.name());
            finding.area != area.name() || count <= MAX_FINDINGS
        });
    }
}

fn order(damage: &DiskDamage) -> (bool, &str) {
    (damage.is_repaired, &damage.path)
}

fn to_damage(area: Area, finding: &Finding, now: Time) -> DiskDamage {
    let damage = DiskDamage {
        area: area.name().to_owned(),
        path: path_text(finding),
        damage: shorten(&finding.damage),
        since: Some(now),
        ..DiskDamage::default()
    };

    match &finding.outcome {
        Outcome::Repaired { source } => DiskDamage { is_repaired: true, source: shorten(source), ..damage },
        Outcome::Unrepaired { remedy } => DiskDamage { remedy: shorten(remedy), ..damage },
    }
}

fn path_text(finding: &Finding) -> String {
    shorten(&finding.path.to_string_lossy())
}

/// The names of files in images and volumes may contain anything.
fn shorten(text: &str) -> String {
    let printable = text.chars().map(|character| if character.is_control() { ' ' } else { character });
    printable.take(MAX_TEXT_CHARS).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: i64) -> Time {
        Time::from_unix(seconds, 0)
    }

    fn broken(path: &str) -> Finding {
        Finding { path: path.into(), damage: "is empty".into(), outcome: Outcome::Unrepaired { remedy: "load".into() } }
    }

    fn repaired(path: &str) -> Finding {
        Finding { outcome: Outcome::Repaired { source: "memory".into() }, ..broken(path) }
    }

    fn run_pass(history: &mut History, findings: Vec<Finding>, failure: Option<&str>, now: Time) {
        let known_before = history.unrepaired_paths(Area::Images);
        let result = PassResult { findings, read_bytes: 1, failure: failure.map(str::to_owned), known_before };
        history.finish(Area::Images, &result, now);
    }

    #[test]
    fn damage_lasts_until_a_complete_pass_no_longer_finds_it() {
        let mut history = History::default();
        run_pass(&mut history, vec![broken("/a")], None, at(1));
        let first_report = history.report();

        run_pass(&mut history, vec![broken("/a")], None, at(2));
        assert_eq!(history.report(), first_report, "an unchanged state costs no write");

        run_pass(&mut history, Vec::new(), Some("too many open files"), at(3));
        let report = history.report().unwrap();
        assert_eq!((report.unrepaired_count, report.failures.len()), (1, 1));
        assert_eq!(history.clean_at(Area::Images), None);

        run_pass(&mut history, Vec::new(), None, at(4));
        assert_eq!(history.report(), None);
        assert_eq!(history.clean_at(Area::Images), Some(at(4)));
    }

    #[test]
    fn damage_reported_during_a_pass_outlasts_it() {
        let mut history = History::default();
        history.add(Area::Images, &[broken("/a")], at(1));
        history.finish(Area::Images, &PassResult::default(), at(2));
        assert_eq!(history.report().unwrap().unrepaired_count, 1);
    }

    #[test]
    fn a_repair_is_reported_for_a_week_whichever_way_the_clock_moves() {
        for (now, is_reported) in [(KEEP_REPAIRS_S - 1, true), (KEEP_REPAIRS_S, false), (-KEEP_REPAIRS_S, false)] {
            let mut history = History::default();
            run_pass(&mut history, vec![repaired("/a")], None, at(0));
            run_pass(&mut history, Vec::new(), None, at(now));
            assert_eq!(history.report().is_some(), is_reported, "{now}");
        }
    }

    #[test]
    fn many_repairs_do_not_push_out_unrepaired_damage() {
        let mut findings: Vec<Finding> = (0..2 * MAX_FINDINGS).map(|number| repaired(&format!("/{number}"))).collect();
        findings.push(broken("/z\n"));

        let mut history = History::default();
        run_pass(&mut history, findings, None, at(1));
        assert_eq!(history.status().findings.len(), MAX_FINDINGS);
        assert_eq!(history.report().unwrap().findings[0].path, "/z ");

        history.forget_repairs();
        assert_eq!(history.status().findings.len(), 1);
    }

    #[test]
    fn a_stored_history_with_any_changed_bit_is_rejected() {
        let mut history = History::default();
        run_pass(&mut history, vec![broken("/a"), repaired("/b")], None, at(1));
        let stored = history.encode();
        assert_eq!(History::decode(&stored), Some(history));

        for bit in 0..stored.len() * 8 {
            let mut damaged = stored.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(History::decode(&damaged), None, "bit {bit}");
        }
    }
}
