//! Deliberate bugs, with which the chaos tests show that they find such bugs.
//!
//! A bug is active only in a build with the feature `failpoints`, and only if the variable `FAILPOINTS` names it, as in
//! `FAILPOINTS=bug:watch-starts-late=return`. In all other builds the compiler removes the bugs.

/// A deliberate bug.
#[derive(Debug, Clone, Copy)]
pub enum Bug {
    /// A binding does not compare the node's ledger.
    LedgerNotCompared,
    /// A watch leaves out its first revision.
    WatchStartsLate,
    /// A pod is replaced as soon as its node is silent, before its supervisor has ended it.
    MoveBeforeDeadline,
    /// A standby copy is promoted although the old pod may still run.
    PromoteWithoutProof,
    /// The move of a claim with a standby copy leaves out the snapshot after the pods' end.
    LastCopySkipped,
    /// A move deletes the old directory before the new one is complete.
    OldCopyDeletedEarly,
}

impl Bug {
    /// Whether the bug is active in this process.
    #[must_use]
    pub fn is_injected(self) -> bool {
        let _name = match self {
            Bug::LedgerNotCompared => "bug:ledger-not-compared",
            Bug::WatchStartsLate => "bug:watch-starts-late",
            Bug::MoveBeforeDeadline => "bug:move-before-deadline",
            Bug::PromoteWithoutProof => "bug:promote-without-proof",
            Bug::LastCopySkipped => "bug:last-copy-skipped",
            Bug::OldCopyDeletedEarly => "bug:old-copy-deleted-early",
        };
        fail::fail_point!(_name, |_| true);
        false
    }
}

/// The directory in which a chaos test names the steps at which moves and backups must wait, as in
/// `FAILPOINTS=data-steps=return(DIR)`. Always `None` without the feature `failpoints`.
#[must_use]
pub fn steps_dir() -> Option<String> {
    fail::fail_point!("data-steps", |dir| dir);
    None
}
