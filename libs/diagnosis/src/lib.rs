//! Explains the state of a pod: what it waits for or what has failed, since when, why, and what to change. Everything
//! that judges a pod starts from [`diagnose`], and adds only its policy: how long it waits, and what it does then.
//! [`network`] does the same for the pod network, from the nodes' reports.
//!
//! The crate does no I/O and reads no clock. A diagnosis never contains container or probe output, because it reaches
//! alert receivers and users who may not read logs. See `docs/design/diagnosis.md`.
#![forbid(unsafe_code)]

mod cause;
mod container;
mod context;
mod diagnosis;
mod exit;
mod kubernetes_messages;
mod messages;
pub mod network;
mod pod;
mod probe;
mod references;
pub mod status;

pub use cause::{Cause, Crash, Exit, MemoryLimit, RootCause};
pub use container::{diagnose_container, diagnose_containers, last_crash};
pub use context::{Context, Lookup, LookupFn, NODE_WARNINGS, node_warning};
pub use diagnosis::{Diagnosis, State};
pub use exit::{ExitDetails, FinishedRun, RunOutcome, crash_of};
pub use pod::diagnose;
pub use probe::{FailedProbe, ProbeError, ProbeKind, ProbeReport, ProbeTarget, startup_allowance_s};
pub use references::{missing_config, references};

#[cfg(test)]
mod tests;
