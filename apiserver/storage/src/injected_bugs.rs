//! Deliberately injected bugs, which prove that the chaos tests can detect such bugs.
//!
//! A bug is active only in a build with the `failpoints` feature, and only if the environment variable `FAILPOINTS`
//! enables it, as in `FAILPOINTS=bug:watch-starts-late=return`. Other builds compile the bugs out.

/// A deliberate bug.
#[derive(Debug, Clone, Copy)]
pub enum Bug {
    /// A pod binding does not check whether the node's ledger (the stored record of its resource usage) has changed.
    LedgerNotCompared,
    /// A watch skips its first revision.
    WatchStartsLate,
    /// A pod is replaced as soon as its node is unreachable, before its supervisor (shim) has stopped it.
    MoveBeforeDeadline,
    /// A volume's standby copy (its replica on another node) is promoted while the old pod may still be running.
    PromoteWithoutProof,
    /// Moving a PVC with a standby copy skips the final snapshot after its pods have stopped.
    LastCopySkipped,
    /// Moving a PVC to another node deletes the old data directory before the new one is complete.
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

/// The directory through which a chaos test pauses PVC moves and backups at chosen steps, set by
/// `FAILPOINTS=data-steps=return(DIR)`. Always `None` without the feature `failpoints`.
#[must_use]
pub fn steps_dir() -> Option<String> {
    fail::fail_point!("data-steps", |dir| dir);
    None
}
