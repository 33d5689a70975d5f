//! The record of a machine's last switch between releases. It only informs: the links decide what happens, so a full
//! disk or a damaged record cannot prevent a rollback.

use std::fs;

use minipod_fs::replace::{Fsync, ReadableBy, replace};
use minipod_fs::{FileError, checksum, file_error};
use minipod_proto::v1::SwitchReport;
use minipod_proto::v1::switch_report::Phase;
use prost::Message as _;

use crate::{Installation, Link};

const FILE: &str = "last-switch";

impl Installation {
    /// Replaces the record. Only root can read it, because it may quote a log.
    ///
    /// # Errors
    /// When the disk cannot be written.
    pub fn save_report(&self, report: &SwitchReport) -> Result<(), FileError> {
        let path = self.root.join(FILE);
        let bytes = checksum::add(&report.encode_to_vec());
        replace(&path, &path.with_extension("new"), &bytes, ReadableBy::Owner, Fsync::ContentAndName)
            .map_err(file_error("write", &path))
    }

    /// The record as it was saved. `None` if it is missing or damaged.
    #[must_use]
    pub fn saved_report(&self) -> Option<SwitchReport> {
        let stored = fs::read(self.root.join(FILE)).ok()?;
        SwitchReport::decode(checksum::verify(&stored)?).ok()
    }

    /// The state of the last switch, even if its process could not record the outcome.
    #[must_use]
    pub fn last_switch(&self) -> Option<SwitchReport> {
        let saved = self.saved_report()?;
        if is_final(saved.phase()) {
            return Some(saved);
        }

        let Ok(Some(_lock)) = self.try_lock() else { return Some(saved) };
        // The switch may have ended since the first read.
        let report = self.saved_report()?;
        let is_switched = self.read_link(Link::Current).is_some_and(|current| current.as_str() == report.to);
        Some(without_process(report, self.read_link(Link::Fallback).is_some(), is_switched))
    }
}

/// Whether a switch in this phase has ended.
#[must_use]
pub fn is_final(phase: Phase) -> bool {
    matches!(phase, Phase::Succeeded | Phase::Refused | Phase::RolledBack)
}

/// Derives the phase of a switch that no process is running from the links.
fn without_process(mut report: SwitchReport, has_fallback: bool, is_switched: bool) -> SwitchReport {
    let phase = match report.phase() {
        phase if is_final(phase) => return report,
        // systemd is about to start the recovery.
        _ if has_fallback => Phase::RollingBack,
        _ if is_switched => Phase::Succeeded,
        Phase::Checking => Phase::Refused,
        _ => Phase::RolledBack,
    };

    report.set_phase(phase);
    if phase != Phase::Succeeded && report.cause.is_empty() {
        "the switch was interrupted".clone_into(&mut report.cause);
    }
    report
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_links_tell_how_an_interrupted_switch_has_ended() {
        for (saved, has_fallback, is_switched, expected) in [
            (Phase::Checking, false, false, Phase::Refused),
            (Phase::Starting, true, false, Phase::RollingBack),
            (Phase::Observing, true, true, Phase::RollingBack),
            (Phase::Observing, false, true, Phase::Succeeded),
            (Phase::Observing, false, false, Phase::RolledBack),
            (Phase::RollingBack, false, false, Phase::RolledBack),
            (Phase::Refused, false, true, Phase::Refused),
        ] {
            let report = SwitchReport { phase: saved.into(), ..SwitchReport::default() };
            assert_eq!(without_process(report, has_fallback, is_switched).phase(), expected, "{saved:?}");
        }
    }
}
