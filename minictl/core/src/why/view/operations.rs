//! The lines of `minictl why` about the unfinished moves, restores and backups of a PVC.

use minipod_proto::Kind;
use minipod_proto::data_kinds::{BackupPlan, Phase, VolumeMove, VolumeRestore};
use minipod_proto::v1::Object;

use crate::view::text;

/// The kinds that [`lines`] reads.
pub const KINDS: [Kind; 3] = [Kind::VolumeMove, Kind::VolumeRestore, Kind::BackupPlan];
const MAX_LINES: usize = 6;

/// One line for each state, because many operations may wait for the same thing.
pub fn lines(claim: &str, operations: &[Object]) -> Vec<String> {
    let mut states: Vec<(String, &Object, usize)> = Vec::new();
    for (state, object) in operations.iter().filter_map(|object| Some((state_of(object, claim)?, object))) {
        match states.iter_mut().find(|(other, ..)| *other == state) {
            Some((_, _, more)) => *more += 1,
            None => states.push((state, object, 0)),
        }
    }

    let lines = states.iter().take(MAX_LINES).map(|(state, first, more)| {
        let kind = first.kind_of().map_or("", Kind::name).to_ascii_lowercase();
        let others = if *more == 0 { String::new() } else { format!(" and {more} more") };
        format!("  {kind}/{}{others}: {}", first.meta().name, text::line(state))
    });
    lines.collect()
}

fn state_of(object: &Object, claim: &str) -> Option<String> {
    let has_claim = |names: &[String]| names.iter().any(|name| name == claim);
    let (is_shown, phase, message) = match object.kind_of()? {
        Kind::VolumeMove => {
            let VolumeMove { spec, status, .. } = VolumeMove::read(object)?;
            (spec.claim == claim || has_claim(&status.claims), status.phase, status.message)
        }
        Kind::VolumeRestore => {
            let VolumeRestore { spec, status, .. } = VolumeRestore::read(object)?;
            let is_named = spec.claims.iter().any(|named| named.name == claim);
            (is_named || has_claim(&status.claims), status.phase, status.message)
        }
        _ => {
            let BackupPlan { metadata, spec, status } = BackupPlan::read(object)?;
            let is_saved =
                (spec.claims.is_empty() || has_claim(&spec.claims)) && !spec.excludes(&metadata.namespace, claim);
            let is_idle = status.phase == Phase::Waiting && status.message.is_empty();
            (is_saved && !is_idle, status.phase, status.message)
        }
    };
    let message = if message.is_empty() { "no API server has begun it yet" } else { &message };
    (is_shown && !phase.is_finished()).then(|| format!("{phase:?}: {message}"))
}
