//! Decides how `minictl volume import` may write to a PVC.
//!
//! An import either *stages* a new directory and switches to it like a restore, or *updates* the directory that an
//! earlier import has left. A PVC is *locked* while it awaits its content: no pod starts on it.

use minipod_proto::{
    volume_data::{DataRecord, Hold, Role},
    volume_transfer::ClaimContent,
};

/// The `object` of an import's [`Hold`].
pub const HOLDER: &str = "minictl volume import";
/// An import has no object that shows whether it still runs. Its `Hold` covers only a rename and a transaction.
const HOLD_SECONDS: i64 = 60;

/// The state of a PVC, and what the user has asked for.
#[derive(Debug, Clone, Copy)]
pub struct ImportSituation {
    /// What the PVC's directory contains. A PVC without one counts as empty.
    pub content: ClaimContent,
    /// Whether the PVC awaits its content.
    pub is_locked: bool,
    /// Whether a pod that uses the PVC is bound to a node.
    pub has_pods: bool,
    /// Whether the PVC has a standby copy, which could capture an unfinished update.
    pub has_standby: bool,
    /// Whether the user lets the import replace other data.
    pub replaces: bool,
    /// Whether the import only prepares a later one.
    pub is_live: bool,
}

/// How an import proceeds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ImportWay {
    /// Locks the PVC, and writes to its directory.
    Update,
    /// Locks the PVC, which has nothing worth starting on, and stages a directory.
    Fill,
    /// Stages a directory. The PVC stays usable until the switch.
    Stage {
        /// Whether `minictl volume undo` should bring back the present data.
        is_undoable: bool,
    },
}

/// Why an import must not begin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ImportRefusal {
    /// A pod would lose its directory.
    InUse,
    /// The PVC has data that no import from this source has brought.
    OtherData,
}

/// # Errors
/// When the import would disturb a pod, or replace data unasked.
pub fn import_way(situation: ImportSituation) -> Result<ImportWay, ImportRefusal> {
    let ImportSituation { content, is_locked, has_pods, has_standby, replaces, is_live } = situation;
    let is_own = content == ClaimContent::Imported || (content == ClaimContent::Unfinished && is_locked);
    let has_nothing = content == ClaimContent::Empty || is_locked;

    if !is_own && !has_nothing && !replaces {
        Err(ImportRefusal::OtherData)
    } else if has_pods && !is_live {
        Err(ImportRefusal::InUse)
    } else if is_own && !has_pods && !has_standby {
        Ok(ImportWay::Update)
    } else if has_nothing && !has_pods {
        Ok(ImportWay::Fill)
    } else {
        Ok(ImportWay::Stage { is_undoable: !is_own && !has_nothing })
    }
}

/// When a `Hold` that belongs to no running move or restore is released, in Unix milliseconds.
pub fn release_at_ms(data: &DataRecord, hold: &Hold, now_ms: i64) -> i64 {
    if hold.object != HOLDER {
        return 0;
    }

    // The spare for the next epoch expires at the moment when the `Hold` was set.
    let spare = data.spares.iter().find(|spare| spare.role == Role::Unused && spare.epoch == hold.epoch);
    let end_ms = spare.and_then(|spare| spare.until).map_or(0, |since| since.plus_seconds(HOLD_SECONDS).unix_ms());
    let is_plausible = end_ms <= now_ms + 2 * HOLD_SECONDS * 1_000;
    if is_plausible { end_ms } else { 0 }
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::Time;

    use super::*;
    use crate::decide::record;

    #[test]
    fn an_import_overwrites_only_its_own_earlier_result() {
        use ClaimContent::{Empty, Imported, Other, Unfinished};
        let undoable = Ok(ImportWay::Stage { is_undoable: true });
        let staged = Ok(ImportWay::Stage { is_undoable: false });

        for (content, flags, expected) in [
            (Empty, "", Ok(ImportWay::Fill)),
            (Empty, "pods", Err(ImportRefusal::InUse)),
            (Empty, "pods live", staged),
            (Imported, "", Ok(ImportWay::Update)),
            (Imported, "standby", staged),
            (Imported, "pods", Err(ImportRefusal::InUse)),
            (Imported, "pods live", staged),
            (Unfinished, "locked", Ok(ImportWay::Update)),
            (Unfinished, "", Err(ImportRefusal::OtherData)),
            (Other, "", Err(ImportRefusal::OtherData)),
            (Other, "live", Err(ImportRefusal::OtherData)),
            (Other, "locked", Ok(ImportWay::Fill)),
            (Other, "replace", undoable),
            (Other, "replace pods", Err(ImportRefusal::InUse)),
            (Other, "replace pods live", undoable),
        ] {
            let situation = ImportSituation {
                content,
                is_locked: flags.contains("locked"),
                has_pods: flags.contains("pods"),
                has_standby: flags.contains("standby"),
                replaces: flags.contains("replace"),
                is_live: flags.contains("live"),
            };
            assert_eq!(import_way(situation), expected, "{content:?} {flags}");
        }
    }

    #[test]
    fn the_hold_of_a_dead_import_is_released_after_a_minute() {
        let since = Time::from_unix_ms(1_000_000);
        let hold = Hold { object: HOLDER.to_owned(), epoch: 1, ..Hold::default() };
        let mut data = DataRecord::default();
        record::hold(&mut data, &hold, since);

        assert_eq!(release_at_ms(&data, &hold, 1_000_000), 1_060_000);
        assert_eq!(release_at_ms(&data, &hold, 0), 0, "the clock has jumped back");
        assert_eq!(release_at_ms(&data, &Hold { object: "volumemove/a".to_owned(), ..hold }, 1_000_000), 0);
    }
}
