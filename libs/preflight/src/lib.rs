//! The checks that run before `minictl init`, `minictl join` or an upgrade changes a Linux machine.
//!
//! Each daemon validates its own options when it gets the flag `--check`, and prints a [`DaemonReport`] with the ports
//! and directories that it would use. minictl runs the daemons, and then checks those ports and directories.
//!
//! | module | purpose |
//! |---|---|
//! | `finding` | a problem, its severity and its remedy |
//! | `report` | what a daemon prints for `--check` |
//! | [`unit`](mod@unit) | the environment and flags that systemd gives a daemon |
//! | [`daemon`] | runs a daemon's `--check` |
//! | [`ports`] | whether a daemon can bind its ports |
//! | [`disk`] | whether its directories are writable and have free space |
//! | [`reachability`] | evaluates the connection tests between a joining API server and the cluster |
#![forbid(unsafe_code)]

pub mod daemon;
pub mod disk;
mod finding;
pub mod ports;
pub mod reachability;
mod report;
pub mod unit;

pub use finding::{Check, Finding, Severity};
pub use report::{DaemonReport, Port, PortUse};
