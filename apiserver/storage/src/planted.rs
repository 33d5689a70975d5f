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
}

impl Bug {
    /// Whether the bug is active in this process.
    #[must_use]
    pub fn is_planted(self) -> bool {
        let _name = match self {
            Bug::LedgerNotCompared => "bug:ledger-not-compared",
            Bug::WatchStartsLate => "bug:watch-starts-late",
            Bug::MoveBeforeDeadline => "bug:move-before-deadline",
        };
        fail::fail_point!(_name, |_| true);
        false
    }
}
