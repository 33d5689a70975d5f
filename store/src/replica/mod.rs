//! The datastore's consensus layer. A replica owns one member's Raft node, the write-ahead log and the state machine.
//!
//! - `core` is a replica without threads, clock or network. `open` starts it, `propose` passes work to Raft, `ready`
//!   processes Raft's output, and `snapshots` decides when a snapshot is due.
//! - `log`, `members` and `pending` hold the replica's state.
//! - [`run`] is the thread that drives the replica from its [`inbox`], with the handle that implements
//!   [`Replicator`](crate::machine::Replicator).

mod core;
mod error;
pub mod inbox;
pub mod log;
pub mod members;
mod open;
pub mod pending;
mod propose;
mod ready;
pub mod run;
mod settings;
mod snapshots;

pub(crate) use core::NullSink;
pub use core::{Core, OutputSink, ReplicaReply};
pub use error::ReplicaError;
pub(crate) use open::restrict_permissions;
pub use open::{initialize, snapshot_dir, wal_dir};
#[cfg(feature = "injected-bugs")]
pub use settings::InjectedBug;
pub use settings::{BootMode, Settings};
pub use snapshots::{SnapshotDone, SnapshotJob, StoredFiles};

/// Raft logs through slog. This logger passes the messages on to tracing.
fn raft_logger() -> slog::Logger {
    slog::Logger::root(ToTracing, slog::o!())
}

struct ToTracing;

impl slog::Drain for ToTracing {
    type Ok = ();
    type Err = slog::Never;

    fn log(&self, record: &slog::Record<'_>, _values: &slog::OwnedKVList) -> Result<(), slog::Never> {
        // Raft's warnings are routine during elections, so they are logged at a lower level. The replica itself logs
        // what an operator should see.
        match record.level() {
            slog::Level::Critical | slog::Level::Error => tracing::error!(target: "raft", "{}", record.msg()),
            slog::Level::Warning | slog::Level::Info => tracing::debug!(target: "raft", "{}", record.msg()),
            slog::Level::Debug | slog::Level::Trace => tracing::trace!(target: "raft", "{}", record.msg()),
        }
        Ok(())
    }
}
